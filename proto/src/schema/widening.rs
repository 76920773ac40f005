//! Changes of a column's type that leave its stored values as they are.

use super::{Column, ColumnType};

/// OIDs of `varchar` and `text`, and of their arrays.
const TEXT_TYPES: [[u32; 2]; 2] = [[1043, 25], [1015, 1009]];
/// OIDs of the times and timestamps, whose modifier is a precision.
const TIME_TYPES: [u32; 4] = [1083, 1114, 1184, 1266];
/// Precision of a time without a modifier.
const TIME_PRECISION_MAX: i32 = 6;

impl ColumnType {
    /// Returns true if each value of this type is one of `wider`, with the same stored form, order and hash.
    #[must_use]
    pub fn widens_to(self, wider: Self) -> bool {
        if let (
            Self::Numeric { precision, scale },
            Self::Numeric { precision: digits, scale: kept },
        ) = (self, wider)
        {
            return precision <= digits && scale == kept;
        }
        let (oid, modifier) = self.oid_and_modifier();
        let (new_oid, new_modifier) = wider.oid_and_modifier();
        let is_looser = new_modifier < 0 || (0..=new_modifier).contains(&modifier);
        let are_texts =
            TEXT_TYPES.iter().any(|pair| pair.contains(&oid) && pair.contains(&new_oid));
        let are_times = oid == new_oid && TIME_TYPES.contains(&oid);
        self == wider
            || (are_texts && is_looser)
            || (are_times && (is_looser || new_modifier == TIME_PRECISION_MAX))
    }
}

impl Column {
    /// Gives the column a type to which its own [widens](ColumnType::widens_to).
    pub fn widen_to(&mut self, wider: ColumnType) {
        assert!(self.column_type.widens_to(wider), "the stored values must fit the new type");
        if let ColumnType::Numeric { precision, .. } = self.column_type
            && self.column_type != wider
        {
            self.stored_precision.get_or_insert(precision);
        }
        self.column_type = wider;
    }
}
