//! OIDs and labels of enum types.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::ids::TableId;

/// Maximum number of labels of a type.
pub const LABELS_MAX: usize = 10_000;
/// OIDs of enum types, each followed by that of its arrays. Drivers take them for signed integers.
const OIDS: Range<u32> = 2_010_000_000..2_100_000_000;
/// Like [`OIDS`], for composite types.
const COMPOSITE_OIDS: Range<u32> = 1_890_000_000..1_980_000_000;
/// Sort key of the first label of a type. All labels that can be added at either end get numbers with as many digits.
const FIRST_KEY: &str = "50000";

/// The parts of the OID of an enum type or of its array type. An OID tells its kind, so that data nodes need no catalog.
///
/// Domains have such OIDs, too. No value has the type of one, so data nodes never see these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnumOid {
    /// Id of the type. Types share their ids with relations.
    pub id: TableId,
    /// True for the array type.
    pub is_array: bool,
    /// True for a composite type. Like those of an enum, its values have one form for plans and another for clients.
    pub is_composite: bool,
}

/// A value of an enum type.
///
/// Chunks and plans hold its sort key, a text of digits that never changes. So zone maps, sorts and partials have the
/// declared order, and adding or renaming a label changes no row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EnumLabel {
    /// The text that clients send and receive.
    pub text: String,
    /// The sort key.
    pub key: String,
}

impl EnumOid {
    /// Takes an OID apart; `None` for that of another type.
    #[must_use]
    pub fn of_oid(oid: u32) -> Option<Self> {
        let is_composite = COMPOSITE_OIDS.contains(&oid);
        let oids = if is_composite { COMPOSITE_OIDS } else { OIDS };
        let number = oids.contains(&oid).then(|| oid - oids.start)?;
        Some(Self { id: TableId((number / 2).into()), is_array: number % 2 == 1, is_composite })
    }

    /// Returns the OID; `None` if the id is too large to have one.
    #[must_use]
    pub fn to_oid(self) -> Option<u32> {
        let oids = if self.is_composite { COMPOSITE_OIDS } else { OIDS };
        let oid = u128::from(oids.start) + 2 * u128::from(self.id.0) + u128::from(self.is_array);
        u32::try_from(oid).ok().filter(|oid| oids.contains(oid))
    }
}

impl EnumLabel {
    /// Creates a label that sorts between two neighbours; `None` stands for an end of the type.
    #[must_use]
    pub fn between(text: &str, before: Option<&Self>, after: Option<&Self>) -> Self {
        let number = |end: &Self| end.key.parse::<u32>().expect("the keys at the ends are short");
        let key = match (before, after) {
            (None, None) => FIRST_KEY.to_owned(),
            (Some(last), None) => (number(last) + 1).to_string(),
            (None, Some(first)) => (number(first) - 1).to_string(),
            (Some(before), Some(after)) => middle_key(&before.key, &after.key),
        };
        Self { text: text.to_owned(), key }
    }
}

/// Returns a key between two others, all read as the digits after a decimal point.
fn middle_key(low: &str, high: &str) -> String {
    let mut high = high.bytes();
    let mut key = String::new();
    for least in low.bytes().chain(std::iter::repeat(b'0')) {
        let limit = high.next().unwrap_or(b'9' + 1);
        key.push(least.midpoint(limit).into());
        match limit - least {
            0 => {}
            // The key is below `high` now, whatever follows.
            1 => high = "".bytes(),
            _ => break,
        }
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_order_of_their_labels() {
        let rules: [fn(usize) -> usize; 6] = [
            |_| 0,
            |count| count,
            |count| count / 2,
            |count| count.min(1),
            |count| count.saturating_sub(1),
            |count| 1_000_003 % (count + 1),
        ];
        for position in rules {
            let mut labels: Vec<EnumLabel> = Vec::new();
            for count in 0..500 {
                let (before, after) = labels.split_at(position(count));
                labels
                    .insert(position(count), EnumLabel::between("", before.last(), after.first()));
            }
            assert!(labels.is_sorted_by(|one, next| one.key < next.key));
        }
    }
}
