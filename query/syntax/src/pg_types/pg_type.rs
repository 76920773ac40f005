//! PostgreSQL types of expressions, and the Arrow types that hold their values.

use std::collections::HashMap;

use arrow::datatypes::{DataType, Field, Fields, IntervalUnit, TimeUnit};
use hypertide_proto::{
    ids::TableId,
    schema::{Column, ColumnType, EnumOid, NUMERIC_DEFAULT, PG_TYPE_KEY, UTC},
};

use super::catalog::catalog;

/// OID of an object in the system catalog, such as a type or a function.
pub type Oid = u32;

/// Offset that PostgreSQL adds to the type modifiers of `varchar(n)`, `char(n)` and `numeric(p, s)`.
pub const MODIFIER_HEADER: i32 = 4;
/// Greatest precision of a numeric that a [`DataType::Decimal128`] holds.
pub const DECIMAL_DIGITS_MAX: i32 = 38;

/// Type of an expression: its entry in `pg_type`, and the modifier that a declaration such as `varchar(20)` gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PgType {
    /// OID in `pg_type`.
    pub oid: Oid,
    /// `atttypmod` as PostgreSQL encodes it, or -1.
    pub modifier: i32,
}

/// Defines constants for types without a modifier.
macro_rules! types {
    ($($(#[$doc:meta])* $name:ident = $oid:literal;)*) => {
        impl PgType { $($(#[$doc])* pub const $name: Self = Self::of($oid);)* }
    };
}

types! {
    /// `boolean`.
    BOOL = 16;
    /// `bytea`.
    BYTEA = 17;
    /// `"char"`, a single byte.
    CHAR = 18;
    /// `name`.
    NAME = 19;
    /// `bigint`.
    INT8 = 20;
    /// `smallint`.
    INT2 = 21;
    /// `int2vector`.
    INT2_VECTOR = 22;
    /// `integer`.
    INT4 = 23;
    /// `regproc`.
    REGPROC = 24;
    /// `text`.
    TEXT = 25;
    /// `oid`.
    OID = 26;
    /// `xid`.
    XID = 28;
    /// `oidvector`.
    OID_VECTOR = 30;
    /// `json`.
    JSON = 114;
    /// `real`.
    FLOAT4 = 700;
    /// `double precision`.
    FLOAT8 = 701;
    /// Type of a quoted literal or parameter until its use determines one.
    UNKNOWN = 705;
    /// `character(n)`.
    BPCHAR = 1042;
    /// `character varying`.
    VARCHAR = 1043;
    /// `date`.
    DATE = 1082;
    /// `time without time zone`.
    TIME = 1083;
    /// `timestamp without time zone`.
    TIMESTAMP = 1114;
    /// `timestamp with time zone`.
    TIMESTAMPTZ = 1184;
    /// `interval`.
    INTERVAL = 1186;
    /// `time with time zone`.
    TIMETZ = 1266;
    /// `bit`.
    BIT = 1560;
    /// `bit varying`.
    VARBIT = 1562;
    /// `numeric`.
    NUMERIC = 1700;
    /// `regoper`.
    REGOPER = 2203;
    /// `regoperator`.
    REGOPERATOR = 2204;
    /// `regclass`.
    REGCLASS = 2205;
    /// `regtype`.
    REGTYPE = 2206;
    /// `record`: a row whose columns are known only to the expression that makes it.
    RECORD = 2249;
    /// `void`.
    VOID = 2278;
    /// `uuid`.
    UUID = 2950;
    /// `pg_lsn`.
    LSN = 3220;
    /// `jsonb`.
    JSONB = 3802;
    /// `boolean[]`.
    BOOL_ARRAY = 1000;
    /// `smallint[]`.
    INT2_ARRAY = 1005;
    /// `integer[]`.
    INT4_ARRAY = 1007;
    /// `text[]`.
    TEXT_ARRAY = 1009;
    /// `bigint[]`.
    INT8_ARRAY = 1016;
    /// `double precision[]`.
    FLOAT8_ARRAY = 1022;
    /// `regclass[]`.
    REGCLASS_ARRAY = 2210;
}

impl PgType {
    /// Returns the type with this OID, without a modifier.
    #[must_use]
    pub const fn of(oid: Oid) -> Self {
        Self { oid, modifier: -1 }
    }

    /// Returns the type with this modifier.
    #[must_use]
    pub const fn with_modifier(self, modifier: i32) -> Self {
        Self { modifier, ..self }
    }

    /// Returns true for `int2vector` and `oidvector`: arrays whose first subscript is 0, and whose text has no braces.
    #[must_use]
    pub const fn is_vector(self) -> bool {
        matches!(self, Self::INT2_VECTOR | Self::OID_VECTOR)
    }

    /// Returns the type of a table's column. `numeric` columns of older tables have no modifier, although their scale is fixed.
    #[must_use]
    pub fn of_column(column: ColumnType) -> Self {
        let (oid, modifier) = column.oid_and_modifier();
        Self { oid, modifier }
    }

    /// Returns the type that the definition of a column names, which may be a domain.
    #[must_use]
    pub fn declared_for(column: &Column) -> Self {
        column
            .domain
            .as_ref()
            .map_or_else(|| Self::of_column(column.column_type), |domain| Self::of(domain.oid))
    }

    /// Returns the type of a table column that is declared with this type; `None` if columns cannot have it.
    #[must_use]
    pub fn to_column(self) -> Option<ColumnType> {
        ColumnType::of_catalog(self.oid, self.modifier)
    }

    /// Returns true for a type of `CREATE TYPE … AS (…)`.
    #[must_use]
    pub fn is_composite(self) -> bool {
        EnumOid::of_oid(self.oid).is_some_and(|parts| parts.is_composite && !parts.is_array)
    }

    /// Returns true for a composite type, and for arrays of one.
    #[must_use]
    pub fn holds_composites(self) -> bool {
        EnumOid::of_oid(self.oid).is_some_and(|parts| parts.is_composite)
    }

    /// Returns the id of an enum or a composite type, also for arrays of it. A declared type may be a domain instead.
    #[must_use]
    pub fn enum_id(self) -> Option<TableId> {
        EnumOid::of_oid(self.oid).map(|parts| parts.id)
    }

    /// Returns `numeric(precision, scale)`.
    #[must_use]
    pub const fn numeric(precision: i32, scale: i32) -> Self {
        Self::NUMERIC.with_modifier(((precision << 16) | (scale & 0x7ff)) + MODIFIER_HEADER)
    }

    /// Returns precision and scale of `numeric(p, s)`; `None` for `numeric` and for other types.
    #[must_use]
    pub const fn precision_and_scale(self) -> Option<(i32, i32)> {
        if self.oid != Self::NUMERIC.oid || self.modifier < MODIFIER_HEADER {
            return None;
        }
        let packed = self.modifier - MODIFIER_HEADER;
        // The scale has eleven bits and may be negative.
        Some(((packed >> 16) & 0xffff, ((packed & 0x7ff) ^ 0x400) - 0x400))
    }

    /// Returns a field of a record. Its metadata holds this type, since Arrow's type does not tell `jsonb` from `text`.
    #[must_use]
    pub fn field(self, name: &str, data_type: DataType) -> Field {
        let own = format!("{}:{}", self.oid, self.modifier);
        let metadata = HashMap::from([(PG_TYPE_KEY.to_owned(), own)]);
        Field::new(name, data_type, true).with_metadata(metadata)
    }

    /// Returns the type of a record's field; [`Self::UNKNOWN`] if the field was not made by [`Self::field`].
    #[must_use]
    pub fn of_field(field: &Field) -> Self {
        let parse = |text: &String| {
            let (oid, modifier) = text.split_once(':')?;
            Some(Self { oid: oid.parse().ok()?, modifier: modifier.parse().ok()? })
        };
        field.metadata().get(PG_TYPE_KEY).and_then(parse).unwrap_or(Self::UNKNOWN)
    }

    /// Returns the type of a column from a source that does not know PostgreSQL's types, such as a view: that of a table column
    /// with the same metadata or Arrow type, or else `text`.
    #[must_use]
    pub fn of_arrow_field(field: &Field) -> Self {
        let declared = Self::of_field(field);
        if declared != Self::UNKNOWN {
            return declared;
        }
        if let Some(column @ ColumnType::Catalog(_)) = ColumnType::of_field(field) {
            return Self::of_column(column);
        }
        match field.data_type() {
            DataType::List(element) => {
                let element = Self::of(Self::of_arrow_field(element).oid);
                catalog().array_of(element).unwrap_or(Self::TEXT)
            }
            DataType::LargeBinary | DataType::Decimal256(..) => Self::NUMERIC,
            DataType::UInt32 => Self::OID,
            DataType::Time64(_) => Self::TIME,
            DataType::Interval(_) | DataType::Duration(_) => Self::INTERVAL,
            DataType::Struct(_) => Self::RECORD,
            _ => ColumnType::of_field(field).map_or(Self::TEXT, Self::of_column),
        }
    }

    /// Returns the Arrow type of the values that functions and casts give for this type.
    ///
    /// Values of `numeric` without precision are [`DataType::LargeBinary`] in PostgreSQL's binary form, since the scale
    /// belongs to each value; no other type uses that Arrow type. Table columns, and sums of them, may be decimals instead:
    /// whatever takes a numeric accepts both. Types without an Arrow counterpart, such as `inet`, are held as text in
    /// canonical form. `element` is the element type if this is an array type.
    #[must_use]
    pub fn arrow_type(self, element: Option<Self>) -> DataType {
        if let Some(element) = element {
            return DataType::List(Field::new_list_field(element.arrow_type(None), true).into());
        }
        match self {
            Self::BOOL => DataType::Boolean,
            Self::BYTEA => DataType::Binary,
            Self::INT2 => DataType::Int16,
            Self::INT4 => DataType::Int32,
            Self::INT8 => DataType::Int64,
            Self::OID | Self::REGPROC | Self::REGCLASS | Self::REGTYPE => DataType::UInt32,
            // `regprocedure`, `regnamespace` and `regrole`.
            Self { oid: 2202 | 4089 | 4096, .. } => DataType::UInt32,
            Self::XID | Self::REGOPER | Self::REGOPERATOR => DataType::UInt32,
            Self::LSN => DataType::UInt64,
            Self::FLOAT4 => DataType::Float32,
            Self::FLOAT8 => DataType::Float64,
            Self::DATE => DataType::Date32,
            Self::UNKNOWN | Self::VOID => DataType::Null,
            Self::RECORD => DataType::Struct(Fields::empty()),
            _ => self.arrow_type_with_modifier(),
        }
    }

    /// Returns the Arrow type of a type that may have a modifier.
    fn arrow_type_with_modifier(self) -> DataType {
        match Self::of(self.oid) {
            Self::NUMERIC => match self.precision_and_scale() {
                // Decimals of the default precision are columns of older tables.
                Some((precision @ 1..=DECIMAL_DIGITS_MAX, scale @ 0..=DECIMAL_DIGITS_MAX))
                    if scale <= precision && (precision as u8, scale as i8) != NUMERIC_DEFAULT =>
                {
                    DataType::Decimal128(precision as u8, scale as i8)
                }
                _ => DataType::LargeBinary,
            },
            Self::TIME => DataType::Time64(TimeUnit::Microsecond),
            Self::TIMESTAMP => DataType::Timestamp(TimeUnit::Microsecond, None),
            Self::TIMESTAMPTZ => DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into())),
            Self::INTERVAL => DataType::Interval(IntervalUnit::MonthDayNano),
            _ => DataType::Utf8,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pg_types::catalog::{format_type, length_cast};

    #[test]
    fn numeric_modifiers_keep_precision_and_scale() {
        for (precision, scale) in [(10, 2), (38, 0), (1000, 1000), (5, -3)] {
            let declared = PgType::numeric(precision, scale);
            assert_eq!(declared.precision_and_scale(), Some((precision, scale)));
        }
        assert_eq!(PgType::NUMERIC.precision_and_scale(), None);
        assert_eq!(PgType::numeric(10, 2).modifier, 655_366, "as in pg_attribute.atttypmod");
    }

    #[test]
    fn columns_have_the_arrow_type_of_their_values() {
        for entry in catalog().types() {
            let declared = PgType::of(entry.oid);
            for modifier in
                [-1, 0, 3, 9, PgType::numeric(9, 3).modifier, PgType::numeric(50, 9).modifier]
            {
                let declared = declared.with_modifier(modifier);
                let element = catalog().element_of(declared).unwrap_or(declared);
                if modifier >= 0 && length_cast(element).is_none() {
                    continue;
                }
                let Some(column) = declared.to_column() else { continue };
                assert_eq!(column.to_arrow(), catalog().arrow_type(declared), "{column}");
                let shown = PgType::of_column(column);
                assert_eq!(shown.to_column(), Some(column));
                // PostgreSQL calls a column `bpchar` if it has no length, but the type `character`.
                let without_length = element.oid == PgType::BPCHAR.oid && shown.modifier < 0;
                let name = format_type(shown);
                let name = if without_length { name.replace("character", "bpchar") } else { name };
                let is_unsized_bit = element.oid == PgType::BIT.oid && shown.modifier < 0;
                let name = if is_unsized_bit { name.replace("bit", "\"bit\"") } else { name };
                assert_eq!(column.to_string(), name);
                let field = hypertide_proto::schema::Column::new("x", column).to_field();
                assert_eq!(PgType::of_arrow_field(&field), shown, "{column}");
            }
        }
    }

    #[test]
    fn fields_of_records_keep_their_type() {
        let price = PgType::numeric(10, 2);
        assert_eq!(PgType::of_field(&price.field("price", price.arrow_type(None))), price);
        let unknown = Field::new("price", DataType::Utf8, true);
        assert_eq!(PgType::of_field(&unknown), PgType::UNKNOWN);
        assert_eq!(PgType::of_arrow_field(&unknown), PgType::TEXT);
        let texts = Field::new("names", DataType::new_list(DataType::Utf8, true), true);
        assert_eq!(PgType::of_arrow_field(&texts), PgType::TEXT_ARRAY);
    }
}
