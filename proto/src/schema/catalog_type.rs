//! Column types that PostgreSQL's system table `pg_type` identifies.
//!
//! They need no variant in [`ColumnType`]: an entry in [`TYPES`] is enough. Their serialized form is
//! the name by which SQL declares them, such as `character(5)` or `numeric[]`.

use std::{fmt, str::FromStr};

use arrow::datatypes::{DataType, Field, IntervalUnit, TimeUnit};
use serde::{Deserialize, Serialize};

use super::{
    ColumnType, EnumOid, NUMERIC_DEFAULT, SummaryType, UTC,
    interval_modifier::{interval_fields, parse_fields},
};
use crate::version::ClusterVersion;

const BOOL: u32 = 16;
const BYTEA: u32 = 17;
const CHAR: u32 = 18;
const NAME: u32 = 19;
const INT8: u32 = 20;
const INT2: u32 = 21;
const INT4: u32 = 23;
const TEXT: u32 = 25;
const OID: u32 = 26;
const JSON: u32 = 114;
const CIDR: u32 = 650;
const FLOAT4: u32 = 700;
const FLOAT8: u32 = 701;
const INET: u32 = 869;
const BPCHAR: u32 = 1042;
const VARCHAR: u32 = 1043;
const DATE: u32 = 1082;
const TIME: u32 = 1083;
const TIMESTAMP: u32 = 1114;
const TIMESTAMPTZ: u32 = 1184;
const INTERVAL: u32 = 1186;
const TIMETZ: u32 = 1266;
const BIT: u32 = 1560;
const VARBIT: u32 = 1562;
const NUMERIC: u32 = 1700;
const UUID: u32 = 2950;
const JSONB: u32 = 3802;
/// The least and the greatest OID of a range type.
const INT4RANGE: u32 = 3904;
const INT8RANGE: u32 = 3926;

/// OID, OID of the type of arrays with such elements, and name in SQL.
const TYPES: [(u32, u32, &str); 40] = [
    (BOOL, 1000, "boolean"),
    (BYTEA, 1001, "bytea"),
    (CHAR, 1002, "\"char\""),
    (NAME, 1003, "name"),
    (INT8, 1016, "bigint"),
    (INT2, 1005, "smallint"),
    (INT4, 1007, "integer"),
    (TEXT, 1009, "text"),
    (OID, 1028, "oid"),
    (JSON, 199, "json"),
    (CIDR, 651, "cidr"),
    (FLOAT4, 1021, "real"),
    (FLOAT8, 1022, "double precision"),
    (INET, 1041, "inet"),
    (BPCHAR, 1014, "character"),
    (VARCHAR, 1015, "character varying"),
    (DATE, 1182, "date"),
    (TIME, 1183, "time without time zone"),
    (TIMESTAMP, 1115, "timestamp without time zone"),
    (TIMESTAMPTZ, 1185, "timestamp with time zone"),
    (INTERVAL, 1187, "interval"),
    (TIMETZ, 1270, "time with time zone"),
    (NUMERIC, 1231, "numeric"),
    (UUID, 2951, "uuid"),
    (JSONB, 3807, "jsonb"),
    (BIT, 1561, "bit"),
    (VARBIT, 1563, "bit varying"),
    (INT4RANGE, 3905, "int4range"),
    (3906, 3907, "numrange"),
    (3908, 3909, "tsrange"),
    (3910, 3911, "tstzrange"),
    (3912, 3913, "daterange"),
    (INT8RANGE, 3927, "int8range"),
    SummaryType::Percentiles.entry(),
    SummaryType::OneVariable.entry(),
    SummaryType::TwoVariables.entry(),
    SummaryType::TimeWeight.entry(),
    SummaryType::Counter.entry(),
    SummaryType::Candlestick.entry(),
    SummaryType::DistinctValues.entry(),
];
/// Name of `character` without a length. The word `character` alone declares `character(1)`.
const BLANK_PADDED: &str = "bpchar";
/// Like [`BLANK_PADDED`], for `bit`.
const UNSIZED_BIT: &str = "\"bit\"";

/// Start of the name of an enum type, before its OID. Only the catalog knows its name in SQL.
const ENUM: &str = "enum#";

/// Number that PostgreSQL adds to the modifiers of texts and numerics.
const MODIFIER_HEADER: i32 = 4;
/// Greatest number of digits after the decimal point of a second.
const TIME_PRECISION_MAX: i32 = 6;
/// Greatest number of digits of a [`DataType::Decimal128`].
const DECIMAL_DIGITS_MAX: i32 = 38;

/// A type by its entry in `pg_type`, with the modifier of its declaration.
///
/// - It is one of `TYPES`, an enum or an array of one, and [`ColumnType`] has no variant for it.
/// - The modifier is as in `pg_attribute.atttypmod`, or -1 without one. That of an array belongs to its elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CatalogType {
    oid: u32,
    modifier: i32,
}

impl CatalogType {
    /// `numeric` without precision: each value has its own scale.
    pub const NUMERIC: Self = Self { oid: NUMERIC, modifier: -1 };

    /// Returns the type with this OID and modifier; `None` if columns cannot have it, or if
    /// [`ColumnType`] has a variant for it.
    #[must_use]
    pub fn new(oid: u32, modifier: i32) -> Option<Self> {
        let made = Self { oid, modifier: modifier.max(-1) };
        let (element, is_array, _) = made.element()?;
        let modifier_fits = match element {
            _ if made.modifier < 0 => true,
            BPCHAR | VARCHAR => made.modifier > MODIFIER_HEADER,
            TIME | TIMETZ | TIMESTAMP | TIMESTAMPTZ => made.modifier <= TIME_PRECISION_MAX,
            NUMERIC => made.modifier >= MODIFIER_HEADER,
            BIT | VARBIT => made.modifier > 0,
            INTERVAL => parse_fields(&interval_fields(made.modifier)) == Some(made.modifier),
            _ => false,
        };
        let has_variant = !is_array && variant(oid, made.modifier).is_some();
        (modifier_fits && !has_variant).then_some(made)
    }

    /// Returns OID and name of the type itself or of the elements, and true for an array.
    fn element(self) -> Option<(u32, bool, &'static str)> {
        if let Some(EnumOid { is_array, .. }) = EnumOid::of_oid(self.oid) {
            return Some((self.oid - u32::from(is_array), is_array, ENUM));
        }
        let found = TYPES.iter().find(|(oid, array, _)| [*oid, *array].contains(&self.oid));
        found.map(|(oid, array, name)| (*oid, *array == self.oid, *name))
    }

    /// Returns the Arrow type of the values.
    #[must_use]
    pub fn to_arrow(self) -> DataType {
        let (element, is_array, _) = self.element().expect("only known types are created");
        let data_type = match element {
            BOOL => DataType::Boolean,
            BYTEA => DataType::Binary,
            INT2 => DataType::Int16,
            INT4 => DataType::Int32,
            INT8 => DataType::Int64,
            OID => DataType::UInt32,
            FLOAT4 => DataType::Float32,
            FLOAT8 => DataType::Float64,
            DATE => DataType::Date32,
            TIME => DataType::Time64(TimeUnit::Microsecond),
            TIMESTAMP => DataType::Timestamp(TimeUnit::Microsecond, None),
            TIMESTAMPTZ => DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into())),
            INTERVAL => DataType::Interval(IntervalUnit::MonthDayNano),
            NUMERIC => match self.decimal() {
                Some((precision, scale)) => DataType::Decimal128(precision, scale),
                None => DataType::LargeBinary,
            },
            _ => DataType::Utf8,
        };
        match is_array {
            true => DataType::List(Field::new_list_field(data_type, true).into()),
            false => data_type,
        }
    }

    /// Returns true for timestamps with a precision, and if they have a time zone.
    pub(super) const fn timestamp_zone(self) -> Option<bool> {
        match self.oid {
            TIMESTAMP => Some(false),
            TIMESTAMPTZ => Some(true),
            _ => None,
        }
    }

    /// Returns precision and scale of numerics that are decimals in Arrow. [`NUMERIC_DEFAULT`] is left to the columns of
    /// older tables.
    fn decimal(self) -> Option<(u8, i8)> {
        let (precision, scale) = self.precision_and_scale()?;
        let fits = precision <= DECIMAL_DIGITS_MAX && (0..=precision).contains(&scale);
        let decimal = (precision as u8, scale as i8);
        (fits && decimal != NUMERIC_DEFAULT).then_some(decimal)
    }

    /// Takes apart the modifier of a numeric, whose scale has eleven bits and may be negative.
    fn precision_and_scale(self) -> Option<(i32, i32)> {
        let packed = self.modifier.checked_sub(MODIFIER_HEADER).filter(|packed| *packed >= 0)?;
        Some((packed >> 16, ((packed & 0x7ff) ^ 0x400) - 0x400))
    }
}

impl ColumnType {
    /// Returns `text` for an enum, and `text[]` for an array of one: their OIDs mean nothing in another database.
    #[must_use]
    pub fn without_enum(self) -> Self {
        match self.enum_oid() {
            Some(EnumOid { is_array: true, .. }) => {
                Self::Catalog(parse("text[]").expect("it exists"))
            }
            Some(_) => Self::Text,
            None => self,
        }
    }

    /// Returns the parts of the OID of an enum or of an array of one.
    #[must_use]
    pub fn enum_oid(self) -> Option<EnumOid> {
        if let Self::Catalog(own) = self { EnumOid::of_oid(own.oid) } else { None }
    }

    /// `character varying` without a length. [`Self::of_catalog`] gives `text` instead, which all cluster versions have.
    pub const UNLIMITED_VARCHAR: Self = Self::Varchar(u32::MAX);

    /// Returns the first cluster version in which columns can have this type.
    #[must_use]
    pub fn since(self) -> ClusterVersion {
        if self == Self::UNLIMITED_VARCHAR {
            return ClusterVersion::DATABASES;
        }
        let Self::Catalog(catalog_type) = self else { return ClusterVersion::UNVERSIONED };
        let (element, ..) = catalog_type.element().expect("only known types are created");
        match SummaryType::of_oid(element) {
            Some(_) => ClusterVersion::TIMESCALE_API,
            None if matches!(element, BIT | VARBIT | INT4RANGE..=INT8RANGE) => {
                ClusterVersion::APPLICATIONS
            }
            None if self.enum_oid().is_some() => ClusterVersion::DATABASES,
            None if element == INTERVAL && catalog_type.modifier >= 0 => ClusterVersion::ROUTINES,
            None => ClusterVersion::UNVERSIONED,
        }
    }
}

impl fmt::Display for CatalogType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (element, is_array, name) = self.element().expect("only known types are created");
        let modifier = match element {
            _ if name == ENUM => element.to_string(),
            _ if self.modifier < 0 => String::new(),
            INTERVAL => interval_fields(self.modifier),
            BPCHAR | VARCHAR => format!("({})", self.modifier - MODIFIER_HEADER),
            NUMERIC => match self.precision_and_scale() {
                Some((precision, scale)) => format!("({precision},{scale})"),
                None => String::new(),
            },
            _ => format!("({})", self.modifier),
        };
        // The modifier stands before `with time zone`.
        match name.split_once(" with") {
            Some((name, zone)) => write!(f, "{name}{modifier} with{zone}")?,
            None if element == BPCHAR && modifier.is_empty() => f.write_str(BLANK_PADDED)?,
            None if element == BIT && modifier.is_empty() => f.write_str(UNSIZED_BIT)?,
            None => write!(f, "{name}{modifier}")?,
        }
        f.write_str(if is_array { "[]" } else { "" })
    }
}

/// Returns the variant of [`ColumnType`] for a type, if there is one.
pub(super) fn variant(oid: u32, modifier: i32) -> Option<ColumnType> {
    Some(match oid {
        INT2 => ColumnType::SmallInt,
        INT4 => ColumnType::Integer,
        INT8 => ColumnType::BigInt,
        FLOAT4 => ColumnType::Real,
        FLOAT8 => ColumnType::Double,
        NUMERIC => {
            let (precision, scale) = CatalogType { oid, modifier }.decimal()?;
            ColumnType::Numeric { precision, scale }
        }
        BOOL => ColumnType::Boolean,
        TEXT => ColumnType::Text,
        VARCHAR => match u32::try_from(modifier - MODIFIER_HEADER) {
            Ok(length) => ColumnType::Varchar(length),
            Err(_) => ColumnType::Text,
        },
        TIMESTAMP if modifier < 0 => ColumnType::Timestamp,
        TIMESTAMPTZ if modifier < 0 => ColumnType::TimestampTz,
        DATE => ColumnType::Date,
        JSONB => ColumnType::Jsonb,
        UUID => ColumnType::Uuid,
        BYTEA => ColumnType::Bytea,
        _ => return None,
    })
}

/// Returns the entry of a column type in `pg_type`, and its modifier.
pub(super) fn oid_and_modifier(column_type: ColumnType) -> (u32, i32) {
    let oid = match column_type {
        ColumnType::SmallInt => INT2,
        ColumnType::Integer => INT4,
        ColumnType::BigInt => INT8,
        ColumnType::Real => FLOAT4,
        ColumnType::Double => FLOAT8,
        ColumnType::Numeric { precision, scale } if (precision, scale) != NUMERIC_DEFAULT => {
            return (NUMERIC, numeric_modifier(precision.into(), scale.into()));
        }
        ColumnType::Numeric { .. } => NUMERIC,
        ColumnType::Boolean => BOOL,
        ColumnType::Text => TEXT,
        ColumnType::UNLIMITED_VARCHAR => VARCHAR,
        ColumnType::Varchar(length) => {
            return (VARCHAR, length.cast_signed().saturating_add(MODIFIER_HEADER));
        }
        ColumnType::Timestamp => TIMESTAMP,
        ColumnType::TimestampTz => TIMESTAMPTZ,
        ColumnType::Date => DATE,
        ColumnType::Jsonb => JSONB,
        ColumnType::Uuid => UUID,
        ColumnType::Bytea => BYTEA,
        ColumnType::Catalog(CatalogType { oid, modifier }) => return (oid, modifier),
    };
    (oid, -1)
}

const fn numeric_modifier(precision: i32, scale: i32) -> i32 {
    ((precision << 16) | (scale & 0x7ff)) + MODIFIER_HEADER
}

/// Error for a name that [`CatalogType`] does not write.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown column type \"{0}\"")]
pub struct UnknownType(String);

impl FromStr for CatalogType {
    type Err = UnknownType;

    /// Reads a name as [`CatalogType`] writes it.
    fn from_str(text: &str) -> Result<Self, UnknownType> {
        parse(text).ok_or_else(|| UnknownType(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<CatalogType> {
    let (name, is_array) = match text.strip_suffix("[]") {
        Some(name) => (name, true),
        None => (text, false),
    };
    if let Some(oid) = name.strip_prefix(ENUM) {
        let parts = EnumOid { is_array, ..EnumOid::of_oid(oid.parse().ok()?)? };
        return CatalogType::new(parts.to_oid()?, -1);
    }
    let fields = name.strip_prefix("interval").filter(|fields| !fields.is_empty());
    let (name, arguments) = match name.split_once('(') {
        _ if fields.is_some() => ("interval".to_owned(), fields),
        Some((name, rest)) => {
            let (arguments, zone) = rest.split_once(')')?;
            (format!("{name}{zone}"), Some(arguments))
        }
        None if name == BLANK_PADDED => ("character".to_owned(), None),
        None if name == "character" => return None,
        None if name == UNSIZED_BIT => ("bit".to_owned(), None),
        None => (name.to_owned(), None),
    };
    let (oid, array, _) = TYPES.iter().find(|(_, _, known)| *known == name)?;
    let modifier = match (*oid, arguments) {
        (_, None) => -1,
        (INTERVAL, Some(fields)) => parse_fields(fields)?,
        (NUMERIC, Some(arguments)) => {
            let (precision, scale) = arguments.split_once(',')?;
            let (precision, scale): (i32, i32) = (precision.parse().ok()?, scale.parse().ok()?);
            numeric_modifier(precision, scale)
        }
        (BPCHAR | VARCHAR, Some(length)) => length.parse::<i32>().ok()? + MODIFIER_HEADER,
        (_, Some(precision)) => precision.parse().ok()?,
    };
    CatalogType::new(if is_array { *array } else { *oid }, modifier)
}

impl TryFrom<String> for CatalogType {
    type Error = UnknownType;

    fn try_from(name: String) -> Result<Self, UnknownType> {
        name.parse()
    }
}

impl From<CatalogType> for String {
    fn from(catalog_type: CatalogType) -> Self {
        catalog_type.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_declarations() {
        for (oid, modifier, name) in [
            (1700, -1, "numeric"),
            (1700, numeric_modifier(50, 3), "numeric(50,3)"),
            (1700, numeric_modifier(5, -2), "numeric(5,-2)"),
            (1700, numeric_modifier(38, 10), "numeric(38,10)"),
            (1231, numeric_modifier(10, 2), "numeric(10,2)[]"),
            (1042, 9, "character(5)"),
            (1042, -1, "bpchar"),
            (1014, -1, "bpchar[]"),
            (1015, 9, "character varying(5)[]"),
            (1015, -1, "character varying[]"),
            (1184, 3, "timestamp(3) with time zone"),
            (1114, 0, "timestamp(0) without time zone"),
            (1115, -1, "timestamp without time zone[]"),
            (1083, -1, "time without time zone"),
            (1186, -1, "interval"),
            (1186, 0x7fff_0003, "interval(3)"),
            (1187, 0x0006_ffff, "interval year to month[]"),
            (1186, 0x1c08_0000, "interval day to second(0)"),
            (1009, -1, "text[]"),
            (2_010_000_003, -1, "enum#2010000002[]"),
            (18, -1, "\"char\""),
        ] {
            let made = CatalogType::new(oid, modifier).expect(name);
            assert_eq!(made.to_string(), name);
            assert_eq!(name.parse(), Ok(made));
        }
    }

    #[test]
    fn other_types_are_refused() {
        let numeric = |precision: i32, scale| ((precision << 16) | scale) + 4;
        for (oid, modifier) in
            [(23, -1), (25, -1), (1114, -1), (1700, numeric(10, 2)), (600, -1), (1186, 3), (23, 7)]
        {
            assert_eq!(CatalogType::new(oid, modifier), None, "{oid} {modifier}");
        }
        for name in ["", "integer", "character", "point", "interval(7)", "text(3)[]", "numeric(x)"]
        {
            assert!(name.parse::<CatalogType>().is_err(), "{name}");
        }
    }
}
