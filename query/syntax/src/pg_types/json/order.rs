//! Order of `jsonb` values.
//!
//! Objects are greater than arrays, then come booleans, numbers, strings and null. More members or elements are greater
//! than fewer; only then do the contents count. As a relic, an empty array that is not part of anything is the least value.

use std::cmp::Ordering;

use super::{JsonKind, JsonSlice, canonical::unquoted, escape::decode};
use crate::pg_types::numeric::Numeric;

/// Marks of the whole value.
const TOP_EMPTY_ARRAY: u8 = 0;
const TOP_SCALAR: u8 = 1;
const TOP_ARRAY: u8 = 2;
const TOP_OBJECT: u8 = 3;

/// Compares the keys of two members: by length, then by bytes.
#[must_use]
pub fn compare_keys(a: &str, b: &str) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| a.cmp(b))
}

/// Returns bytes that are equal for equal `jsonb` values, and whose order is that of the values.
#[must_use]
pub fn sort_key(canonical: &str) -> Vec<u8> {
    let value = JsonSlice::new(canonical);
    let top = match value.kind() {
        JsonKind::Object => TOP_OBJECT,
        JsonKind::Array if value.elements().next().is_none() => TOP_EMPTY_ARRAY,
        JsonKind::Array => TOP_ARRAY,
        _ => TOP_SCALAR,
    };
    let mut key = Vec::with_capacity(canonical.len() + 8);
    key.push(top);
    write_key(value, &mut key);
    key
}

fn write_key(value: JsonSlice<'_>, key: &mut Vec<u8>) {
    key.push(match value.kind() {
        JsonKind::Null => 0,
        JsonKind::String => 1,
        JsonKind::Number => 2,
        JsonKind::Boolean => 3,
        JsonKind::Array => 4,
        JsonKind::Object => 5,
    });
    match value.kind() {
        JsonKind::Null => {}
        JsonKind::String => write_string_key(value.raw(), key),
        JsonKind::Number => {
            let number = Numeric::parse(value.raw()).expect("jsonb holds valid numbers");
            key.extend(number.key());
        }
        JsonKind::Boolean => key.push(u8::from(value.raw() == "true")),
        JsonKind::Array => {
            write_count(value.elements().count(), key);
            value.elements().for_each(|element| write_key(element, key));
        }
        JsonKind::Object => {
            write_count(value.members().count(), key);
            for (name, member) in value.members() {
                write_string_key(name, key);
                write_key(member, key);
            }
        }
    }
}

fn write_count(count: usize, key: &mut Vec<u8>) {
    key.extend((count as u64).to_be_bytes());
}

/// Appends a string and a zero, which no string contains.
fn write_string_key(raw: &str, key: &mut Vec<u8>) {
    let text = decode(unquoted(raw)).expect("jsonb holds valid strings");
    key.extend(text.as_bytes());
    key.push(0);
}
