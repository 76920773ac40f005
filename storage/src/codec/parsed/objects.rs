//! JSON objects in the text of `jsonb`, stored as a column for each key. A reader can skip the members that it does not need.
//!
//! ```text
//! keys: varint; each: bytes varint | key | block with the text of its values, null where an object lacks the key
//! ```

use std::cmp::Ordering;

use arrow::{
    array::{Array as _, ArrayBuilder as _, AsArray as _, BinaryBuilder, StringArray},
    datatypes::DataType,
};

use super::WantedRows;
use crate::codec::{
    CodecError, Effort, NestedBlock, Reader, put_block, put_sized, put_varint,
    strings::{Decoded, PADDING_BYTES, Strings, append_short},
};

/// Greatest number of different keys in a block.
const KEYS_MAX: usize = 256;
/// The average object must have one in this number of them.
const SPARSENESS_MAX: usize = 8;

/// Appends the encoded strings; `None` if one is no such object, or if they share too few keys. Values get `levels` of parsed blocks.
pub(in crate::codec) fn put(
    strings: &Strings<'_>,
    effort: Effort,
    levels: u8,
    out: &mut Vec<u8>,
) -> Option<()> {
    let mut columns = MemberColumns::default();
    strings.iter().flatten().try_for_each(|object| columns.add_object(object))?;
    (columns.members * SPARSENESS_MAX >= columns.objects * columns.by_key.len()).then_some(())?;
    put_varint(out, columns.by_key.len() as u128);
    for (key, mut values) in columns.by_key {
        values.append_nulls(columns.objects - values.len());
        put_sized(out, key);
        put_block(out, &StringArray::try_from_binary(values.finish()).ok()?, effort, levels)
            .ok()?;
    }
    Some(())
}

#[derive(Default)]
struct MemberColumns<'a> {
    /// In the order of `jsonb`: by length, then by bytes. A column may lack its last nulls.
    by_key: Vec<(&'a [u8], BinaryBuilder)>,
    objects: usize,
    members: usize,
}

impl<'a> MemberColumns<'a> {
    fn add_object(&mut self, object: &'a [u8]) -> Option<()> {
        let mut rest = object.strip_prefix(b"{")?.strip_suffix(b"}")?;
        let mut next = 0;
        while !rest.is_empty() {
            let member =
                if next == 0 { rest.strip_prefix(b"\"") } else { rest.strip_prefix(b", \"") }?;
            let (key, after) =
                member.split_at(member.iter().position(|own| matches!(own, b'"' | b'\\'))?);
            let after = after.strip_prefix(b"\": ")?;
            let value;
            (value, rest) = after.split_at(value_length(after));
            let at = self.column_of(key, next)?;
            let (_, values) = self.by_key.get_mut(at)?;
            if values.len() < self.objects {
                values.append_nulls(self.objects - values.len());
            }
            values.append_value(value);
            self.members += 1;
            next = at + 1;
        }
        self.objects += 1;
        Some(())
    }

    /// Finds or adds the column of a key; `None` if it belongs before the position `first`, or is one too many.
    fn column_of(&mut self, key: &'a [u8], first: usize) -> Option<usize> {
        let order = |(own, _): &(&[u8], _)| (own.len(), *own).cmp(&(key.len(), key));
        if self.by_key.get(first).map(order) == Some(Ordering::Equal) {
            return Some(first);
        }
        let at = self.by_key.binary_search_by(order).unwrap_or_else(|at| {
            self.by_key.insert(at, (key, BinaryBuilder::new()));
            at
        });
        (at >= first && self.by_key.len() <= KEYS_MAX).then_some(at)
    }
}

/// Returns the position of the first comma outside of strings and brackets, or else the end.
fn value_length(text: &[u8]) -> usize {
    let (mut depth, mut is_quoted, mut is_escaped) = (0, false, false);
    let comma = text.iter().position(|byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => return *byte == b',' && depth == 0,
        }
        false
    });
    comma.unwrap_or(text.len())
}

/// Returns the objects with those members whose keys are wanted.
#[expect(clippy::indexing_slicing, reason = "each column has a value for each object")]
pub(in crate::codec) fn decode(
    reader: &mut Reader<'_>,
    rows: &WantedRows,
    levels: u8,
    wanted: Option<&[&str]>,
) -> Result<Decoded, CodecError> {
    let keys = reader.varint_u64()?;
    if keys > KEYS_MAX as u64 {
        return Err(CodecError::Wrong("the objects have too many keys"));
    }
    let (mut columns, mut bytes_left) = (Vec::new(), rows.value_bytes);
    for _ in 0..keys {
        let key = reader.text()?;
        let block = NestedBlock::read(reader, rows.stored(), bytes_left)?;
        bytes_left -= block.shape.value_bytes;
        if wanted.is_none_or(|wanted| wanted.contains(&key)) {
            let label = [b", \"", key.as_bytes(), b"\": ", &[0; PADDING_BYTES]].concat();
            columns.push((
                label,
                block.decode(&DataType::Utf8, levels, &rows.selected)?.as_string::<i32>().clone(),
            ));
        }
    }
    rows.restore(|at, out| {
        out.push(b'{');
        let mut skipped = ", ".len();
        for (label, values) in columns.iter().filter(|(_, values)| values.is_valid(at)) {
            let ends = values.value_offsets();
            append_short(out, label, std::mem::take(&mut skipped)..label.len() - PADDING_BYTES);
            append_short(out, values.value_data(), ends[at] as usize..ends[at + 1] as usize);
        }
        out.push(b'}');
    })
}
