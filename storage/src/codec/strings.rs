//! Encodes texts and byte strings: plain, or with a dictionary.
//!
//! ```text
//! plain       lengths, as integers | bytes
//! dictionary  entries u32 | lengths of the entries, as integers | bytes of the entries | ids, as integers
//! ```
//!
//! If rows are sorted by a text column, equal ids form runs, and each run stores its id only once.

use std::ops::Range;

use arrow::buffer::{BooleanBuffer, NullBuffer, OffsetBuffer};
use xxhash_rust::xxh3::xxh3_64;

use super::{CodecError, bytes::Reader, ints};

/// Length up to which [`append_short`] is fast.
pub(super) const PADDING_BYTES: usize = 16;

/// The strings of an array. Null rows count as empty.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Strings<'a> {
    /// Offsets into `bytes`: one more than there are strings.
    pub(crate) offsets: &'a [i32],
    /// The concatenated strings.
    pub(crate) bytes: &'a [u8],
    /// The null rows.
    pub(crate) nulls: Option<&'a NullBuffer>,
}

impl<'a> Strings<'a> {
    /// Returns the number of strings.
    pub(crate) const fn len(&self) -> usize {
        self.offsets.len().saturating_sub(1)
    }

    /// Iterates over the strings; `None` for null rows.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Option<&'a [u8]>> {
        let Self { offsets, bytes, nulls } = *self;
        offsets.iter().zip(offsets.iter().skip(1)).enumerate().map(move |(row, (start, end))| {
            if nulls.is_some_and(|nulls| nulls.is_null(row)) {
                return None;
            }
            // Arrow guarantees ascending offsets within the bytes.
            Some(bytes.get(*start as usize..*end as usize).unwrap_or_default())
        })
    }

    /// Returns the total size of the strings, in bytes.
    pub(crate) fn value_bytes(&self) -> u64 {
        self.iter().flatten().map(|string| string.len() as u64).sum()
    }

    /// Appends the plain form.
    pub(crate) fn put_plain(&self, out: &mut Vec<u8>) {
        let lengths: Vec<i64> =
            self.iter().map(|string| string.unwrap_or_default().len() as i64).collect();
        ints::encode(&lengths, out);
        self.iter().flatten().for_each(|string| out.extend_from_slice(string));
    }
}

/// The distinct strings in order of first appearance, and the entry of each row.
#[derive(Debug)]
pub(crate) struct Dictionary<'a> {
    entries: Vec<&'a [u8]>,
    ids: Vec<i64>,
}

impl<'a> Dictionary<'a> {
    /// Builds the dictionary of these strings; `None` if more than half of them are distinct.
    pub(crate) fn new(strings: &Strings<'a>) -> Option<Self> {
        let mut table = Table::new(strings.len());
        let mut ids = Vec::with_capacity(strings.len());
        let mut last: Option<(&[u8], u32)> = None;
        for string in strings.iter() {
            // A null repeats the previous id, so that it does not end a run.
            let Some(string) = string else {
                ids.push(last.map_or(0, |(_, id)| i64::from(id)));
                continue;
            };
            let id = match last {
                Some((before, id)) if before == string => id,
                _ => table.id_of(string),
            };
            if table.entries.len() > strings.len() / 2 + 1 {
                return None;
            }
            last = Some((string, id));
            ids.push(i64::from(id));
        }
        Some(Self { entries: table.entries, ids })
    }

    /// Returns true if the plain form cannot be much smaller.
    pub(crate) const fn is_small(&self) -> bool {
        self.entries.len() <= self.ids.len() / 16
    }

    /// Appends the encoded form.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.entries.len() as u32).to_le_bytes());
        let lengths: Vec<i64> = self.entries.iter().map(|entry| entry.len() as i64).collect();
        ints::encode(&lengths, out);
        self.entries.iter().for_each(|entry| out.extend_from_slice(entry));
        ints::encode(&self.ids, out);
    }
}

/// Hash table from strings to ids, with open addressing. It is large enough never to fill up.
#[derive(Debug)]
struct Table<'a> {
    /// Ids plus one; 0 marks a free slot.
    slots: Vec<u32>,
    entries: Vec<&'a [u8]>,
}

impl<'a> Table<'a> {
    fn new(strings: usize) -> Self {
        Self { slots: vec![0; (strings * 2 + 2).next_power_of_two()], entries: Vec::new() }
    }

    #[expect(clippy::indexing_slicing, reason = "the mask keeps slots in, ids come from entries")]
    fn id_of(&mut self, string: &'a [u8]) -> u32 {
        let mask = self.slots.len() - 1;
        let mut at = xxh3_64(string) as usize & mask;
        loop {
            match self.slots[at] {
                0 => {
                    let id = self.entries.len() as u32;
                    self.entries.push(string);
                    self.slots[at] = id + 1;
                    return id;
                }
                taken if self.entries[taken as usize - 1] == string => return taken - 1,
                _ => at = (at + 1) & mask,
            }
        }
    }
}

/// Decoded strings: offsets and bytes in Arrow's layout.
pub(crate) type Decoded = (OffsetBuffer<i32>, Vec<u8>);

/// Reads `count` strings with a total size of `value_bytes`, which the caller must limit.
pub(crate) fn decode_plain(
    reader: &mut Reader<'_>,
    count: usize,
    value_bytes: usize,
) -> Result<Decoded, CodecError> {
    let lengths = ints::decode(reader, count)?;
    let offsets = offsets_of(&lengths, value_bytes)?;
    Ok((offsets, reader.take(value_bytes)?.to_vec()))
}

/// The entries of a dictionary.
#[derive(Debug)]
pub(crate) struct DictionaryEntries<'a> {
    pub(crate) offsets: OffsetBuffer<i32>,
    pub(crate) bytes: &'a [u8],
}

impl<'a> DictionaryEntries<'a> {
    /// Reads the entries of a dictionary for `count` rows. The ids follow.
    pub(crate) fn read(reader: &mut Reader<'a>, count: usize) -> Result<Self, CodecError> {
        let entries = reader.u32()? as usize;
        if entries > count {
            return Err(CodecError::Wrong("a dictionary has more entries than rows"));
        }
        let lengths = ints::decode(reader, entries)?;
        let mut bytes = 0usize;
        for length in &lengths {
            let length = usize::try_from(*length).map_err(|_| NEGATIVE)?;
            bytes = bytes
                .checked_add(length)
                .filter(|all| *all <= reader.rest().len())
                .ok_or(OTHER_SIZE)?;
        }
        Ok(Self { offsets: offsets_of(&lengths, bytes)?, bytes: reader.take(bytes)? })
    }

    fn get(&self, id: i64) -> Result<&'a [u8], CodecError> {
        Ok(self.bytes.get(self.range(id)?).expect("the offsets lie within the bytes"))
    }

    #[inline]
    fn range(&self, id: i64) -> Result<Range<usize>, CodecError> {
        let ends = usize::try_from(id).ok().and_then(|id| self.offsets.get(id..)?.first_chunk());
        let range = ends.map(|&[start, end]| start as usize..end as usize);
        range.ok_or(CodecError::Wrong("an id is not in the dictionary"))
    }
}

/// Like [`decode_plain`], from a dictionary, and only for the selected rows: `selected` has a bit for each row. Null rows have
/// an id, too, but take no bytes.
pub(crate) fn decode_dictionary(
    reader: &mut Reader<'_>,
    selected: &BooleanBuffer,
    value_bytes: usize,
    nulls: Option<&NullBuffer>,
) -> Result<Decoded, CodecError> {
    let count = selected.len();
    let entries = DictionaryEntries::read(reader, count)?;
    let mut strings = StringWriter::new(selected, value_bytes);
    if nulls.is_none()
        && let Some(repeats) = ints::decode_repeats(reader, count)?
    {
        let mut start = 0;
        for (id, rows) in repeats {
            strings.append(entries.get(id)?, rows, selected.slice(start, rows).count_set_bits())?;
            start += rows;
        }
        return strings.finish();
    }
    let padded = [entries.bytes, &[0; PADDING_BYTES]].concat();
    for (row, id) in ints::decode(reader, count)?.into_iter().enumerate() {
        let is_null = nulls.is_some_and(|nulls| nulls.is_null(row));
        let string = if is_null { 0..0 } else { entries.range(id)? };
        strings.left = strings.left.checked_sub(string.len()).ok_or(OTHER_SIZE)?;
        if selected.value(row) {
            append_short(&mut strings.bytes, &padded, string);
            strings.ends.push(strings.bytes.len() as i32);
        }
    }
    strings.finish()
}

/// Appends a part of `source`. For few bytes, copying too many and cutting the rest is faster than a copy of varying length.
#[inline(always)]
#[expect(clippy::indexing_slicing, reason = "callers pass a part of the source")]
pub(super) fn append_short(out: &mut Vec<u8>, source: &[u8], part: Range<usize>) {
    match source[part.start..].first_chunk::<PADDING_BYTES>() {
        Some(bytes) if part.len() <= PADDING_BYTES => {
            let end = out.len() + part.len();
            out.extend_from_slice(bytes);
            out.truncate(end);
        }
        _ => out.extend_from_slice(&source[part]),
    }
}

/// Collects the selected strings of a block, and checks that all of its strings together have the size that the block claims.
struct StringWriter {
    ends: Vec<i32>,
    bytes: Vec<u8>,
    /// Size of the block's strings that have not been passed yet, in bytes.
    left: usize,
}

impl StringWriter {
    /// `value_bytes` must fit into an `i32`.
    fn new(selected: &BooleanBuffer, value_bytes: usize) -> Self {
        let rows = selected.count_set_bits();
        let mut ends = Vec::with_capacity(rows + 1);
        ends.push(0);
        let bytes =
            Vec::with_capacity(value_bytes.div_ceil(selected.len().max(1)) * rows + PADDING_BYTES);
        Self { ends, bytes, left: value_bytes }
    }

    /// Passes `rows` rows with this string, of which `selected` are kept.
    #[inline]
    fn append(&mut self, string: &[u8], rows: usize, selected: usize) -> Result<(), CodecError> {
        self.left = self.left.checked_sub(string.len().saturating_mul(rows)).ok_or(OTHER_SIZE)?;
        if selected == 0 {
            return Ok(());
        }
        let start = self.bytes.len();
        self.ends.extend((1..selected + 1).map(|times| (start + times * string.len()) as i32));
        self.bytes.extend_from_slice(string);
        // Doubling takes few long copies instead of many short ones.
        let total = selected * string.len();
        while let written = self.bytes.len() - start
            && written < total
        {
            self.bytes.extend_from_within(start..start + written.min(total - written));
        }
        Ok(())
    }

    fn finish(self) -> Result<Decoded, CodecError> {
        if self.left > 0 {
            return Err(OTHER_SIZE);
        }
        Ok((OffsetBuffer::new(self.ends.into()), self.bytes))
    }
}

const NEGATIVE: CodecError = CodecError::Wrong("a length is negative");
pub(super) const OTHER_SIZE: CodecError =
    CodecError::Wrong("the strings do not have the expected total size");

/// Returns the offsets of strings with these lengths, whose sum must be exactly `value_bytes`.
fn offsets_of(lengths: &[i64], value_bytes: usize) -> Result<OffsetBuffer<i32>, CodecError> {
    let bits = lengths.iter().fold(0, |bits, length| bits | length);
    u32::try_from(bits).map_err(|_| if bits < 0 { NEGATIVE } else { OTHER_SIZE })?;
    let (mut ends, mut end) = (vec![0], 0);
    ends.extend(lengths.iter().map(|length| {
        end += length;
        end as i32
    }));
    if end != value_bytes as i64 || end > i32::MAX.into() {
        return Err(OTHER_SIZE);
    }
    Ok(OffsetBuffer::new(ends.into()))
}
