//! The translation of attributes into labels.

use std::borrow::Cow;

use crate::{
    BodyError,
    budget::{MemoryBudget, MemoryLoan},
    protobuf::{WireValue, fields, pick_fields, repeated_bytes},
    samples::builder::RawLabel,
};

const NESTING_MAX: usize = 32;
/// Bounds for the transient memory of an attribute: its entries in lists, and the growth of one byte by JSON's escapes
/// in a buffer that doubles.
const ATTRIBUTE_BYTES: usize = 256;
const GROWTH_MAX: usize = 16;

type AttributeText<'a> = Cow<'a, [u8]>;

/// The attributes that have a value, sorted. Their texts are checked when they become a series.
pub(super) struct AttributeList<'a> {
    pub pairs: Vec<(AttributeText<'a>, AttributeText<'a>)>,
    _loan: MemoryLoan<'a>,
}

impl<'a> AttributeList<'a> {
    /// Reads the `KeyValue` messages in a field.
    pub(super) fn read(
        message: &'a [u8],
        number: u32,
        budget: &'a MemoryBudget,
    ) -> Result<Self, BodyError> {
        let sizes = repeated_bytes(message, number)
            .flatten()
            .map(|own| ATTRIBUTE_BYTES + GROWTH_MAX * own.len());
        let mut list = Self { pairs: Vec::new(), _loan: budget.lend(sizes.sum())? };
        for attribute in repeated_bytes(message, number) {
            let [key, value] = pick_fields(attribute?, [1, 2])?;
            list.pairs.push((key.bytes()?.into(), value_text(value.bytes()?)?));
        }
        list.pairs.retain(|(_, value)| !value.is_empty());
        list.pairs.sort_unstable();
        Ok(list)
    }

    /// Removes an attribute and returns its value, or an empty text.
    pub(super) fn remove(&mut self, key: &str) -> AttributeText<'a> {
        let position = self.pairs.iter().position(|own| own.0 == key.as_bytes());
        position.map(|at| self.pairs.remove(at).1).unwrap_or_default()
    }

    /// Turns the keys into names of labels, and joins the values of one name with `;`.
    pub(super) fn rename_keys(mut self) -> Self {
        for (key, _) in &mut self.pairs {
            let is_valid = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
            if !key.iter().all(is_valid) {
                let first_bytes = key.iter().filter(|byte| !matches!(byte, 0x80..0xc0));
                *key = first_bytes.map(|byte| if is_valid(byte) { *byte } else { b'_' }).collect();
            }
            match **key {
                [b'_', b'_', ..] => {}
                [b'_', ..] => *key = [b"key", &**key].concat().into(),
                [b'0'..=b'9', ..] => *key = [b"key_", &**key].concat().into(),
                _ => {}
            }
        }
        self.pairs.sort_by(|a, b| a.0.cmp(&b.0));
        self.pairs.dedup_by(|later, first| {
            let collides = later.0 == first.0;
            if collides {
                first.1.to_mut().extend(b";".iter().chain(later.1.iter()));
            }
            collides
        });
        self
    }

    /// Returns the attributes as labels. Each of `overrides` that has a value replaces the attribute of its name.
    pub(super) fn to_labels<'b>(&'b self, overrides: &[RawLabel<'b>]) -> Vec<RawLabel<'b>> {
        let mut labels = Vec::with_capacity(self.pairs.len() + overrides.len());
        labels.extend(self.pairs.iter().map(|(name, value)| (&**name, &**value)));
        for label in overrides.iter().filter(|(_, value)| !value.is_empty()) {
            labels.retain(|own| own.0 != label.0);
            labels.insert(labels.partition_point(|own| own.0 < label.0), *label);
        }
        labels
    }
}

/// Returns the field that an `AnyValue` selects.
fn read_choice(message: &[u8]) -> Result<(u32, WireValue<'_>), BodyError> {
    let known = fields(message).filter(|field| !matches!(field, Ok((8.., _))));
    Ok(known.last().unwrap_or(Ok((0, WireValue::Absent)))?)
}

/// Prints an `AnyValue`: bytes in base64, arrays and maps as JSON.
fn value_text(message: &[u8]) -> Result<AttributeText<'_>, BodyError> {
    let text = match read_choice(message)? {
        (0 | 1, text) => return Ok(text.bytes()?.into()),
        (2, flag) => (flag.varint()? != 0).to_string(),
        (3, integer) => (integer.varint()? as i64).to_string(),
        (4, float) => match float.double()? {
            value if value == 0.0 || (1e-6..1e21).contains(&value.abs()) => value.to_string(),
            value if value.abs() < 1.0 => format!("{value:e}"),
            value => format!("{value:e}").replace('e', "e+").replace("inf", "Infinity"),
        },
        (7, bytes) => return Ok(bytes.bytes()?.chunks(3).flat_map(encode_base64).collect()),
        _ => {
            let mut json = Vec::new();
            return write_json(message, 0, &mut json).map(|()| json.into());
        }
    };
    Ok(text.into_bytes().into())
}

fn write_json(message: &[u8], depth: usize, out: &mut Vec<u8>) -> Result<(), BodyError> {
    if depth > NESTING_MAX {
        return Err(BodyError::Invalid(format!("an attribute has more than {NESTING_MAX} levels")));
    }
    match read_choice(message)? {
        (0, _) => out.extend(b"null"),
        (1 | 7, _) => write_string(&value_text(message)?, out),
        (5, array) => {
            out.push(b'[');
            for (position, element) in repeated_bytes(array.bytes()?, 1).enumerate() {
                out.extend((position > 0).then_some(b','));
                write_json(element?, depth + 1, out)?;
            }
            out.push(b']');
        }
        (6, map) => {
            // Sorted keys keep the series independent of the sender's order.
            let mut entries = Vec::with_capacity(repeated_bytes(map.bytes()?, 1).count());
            for entry in repeated_bytes(map.bytes()?, 1) {
                let [key, value] = pick_fields(entry?, [1, 2])?;
                entries.push((key.bytes()?, value.bytes()?));
            }
            entries.sort_unstable();
            entries.dedup_by_key(|own| own.0);
            out.push(b'{');
            for (position, (key, value)) in entries.into_iter().enumerate() {
                out.extend((position > 0).then_some(b','));
                write_string(key, out);
                out.push(b':');
                write_json(value, depth + 1, out)?;
            }
            out.push(b'}');
        }
        _ => out.extend_from_slice(&value_text(message)?),
    }
    Ok(())
}

fn write_string(text: &[u8], out: &mut Vec<u8>) {
    serde_json::to_writer(out, &String::from_utf8_lossy(text))
        .expect("a vector takes every string");
}

/// Encodes one to three bytes.
fn encode_base64(bytes: &[u8]) -> [u8; 4] {
    let digits = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let bits: usize =
        bytes.iter().zip([16, 8, 0]).map(|(byte, shift)| usize::from(*byte) << shift).sum();
    let digit = |at: usize| *digits.get((bits >> (18 - 6 * at)) & 63).expect("there are 64 digits");
    std::array::from_fn(|at| if at > bytes.len() { b'=' } else { digit(at) })
}
