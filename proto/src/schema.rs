//! Table schemas: columns, their SQL types, keys, and the mapping to Arrow.
//!
//! Arrow has fewer types than SQL, so the SQL type is also stored in the field's metadata, under [`SQL_TYPE_KEY`]:
//!
//! | SQL | Arrow | chunk store | values |
//! |---|---|---|---|
//! | smallint, integer, bigint | Int16, Int32, Int64 | the same | |
//! | real, double precision | Float32, Float64 | the same | |
//! | numeric(p, s) | Decimal128(p, s) | the same | up to 38 digits |
//! | numeric, other numeric(p, s) | LargeBinary | Binary | PostgreSQL's binary form; each value has its own scale |
//! | boolean | Boolean | the same | |
//! | text, varchar(n), name, "char" | Utf8 | the same | n counts characters |
//! | char(n) | Utf8 | the same | padded with blanks |
//! | timestamp, timestamptz | Timestamp(µs), Timestamp(µs, UTC) | the same | the precision is applied when they are assigned |
//! | date | Date32 | the same | |
//! | time | Time64(µs) | Int64 | |
//! | time with time zone | Utf8 | the same | |
//! | interval | Interval | Binary | |
//! | json, jsonb | Utf8 | the same | jsonb in canonical form |
//! | uuid, inet, cidr | Utf8 | the same | in canonical form |
//! | uddsketch and other summaries | Utf8 | the same | Base64 |
//! | enums | Utf8 | the same | the sort key of the label; see [`EnumLabel`] |
//! | composite types | Utf8 | the same | the type and the text of each attribute |
//! | bit strings | Utf8 | the same | a digit for each bit |
//! | ranges | Utf8 | the same | in canonical form, with times in UTC |
//! | bytea | Binary | the same | |
//! | oid | UInt32 | Int64 | |
//! | T[] | List(T) | Binary | one dimension |
//!
//! Tables that older versions created have Decimal128(38, 10) for `numeric` alone. Access nodes convert values to the form
//! of the chunk store before they send them, and data nodes convert them back before any operator of a query sees them:
//! see `stored_form` in the crate `hypertide-sql`.

mod catalog_type;
mod column_domain;
mod enum_type;
pub mod interval_modifier;
mod recent_schemas;
mod row_rules;
mod summary_type;
mod unique_key;
mod widening;

use std::{collections::HashMap, fmt, sync::Arc};

use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
pub use catalog_type::{CatalogType, UnknownType};
pub use column_domain::ColumnDomain;
pub use enum_type::{EnumLabel, EnumOid, LABELS_MAX};
pub use row_rules::{CheckConstraint, ColumnReference, Generated, RowExpression};
use serde::{Deserialize, Serialize};
pub use summary_type::SummaryType;
pub use unique_key::{ComputedKey, Key};

/// Field metadata key of the SQL type, as [`ColumnType`] displays it.
pub const SQL_TYPE_KEY: &str = "hypertide.type";
/// Field metadata key of the type in columns of results: its OID and modifier, such as `1043:24`.
pub const PG_TYPE_KEY: &str = "pg_type";
/// Field metadata key of the value, as text, that rows have which were written before the column was added. Without
/// the key the column is null in those rows.
pub const OLDER_ROWS_KEY: &str = "hypertide.older_rows";
/// Field metadata key with the same meaning for byte strings: a text with one character, U+0000 to U+00FF, for each byte.
pub const OLDER_BYTES_KEY: &str = "hypertide.older_bytes";
/// Time zone in the Arrow type of `timestamptz`.
pub const UTC: &str = "UTC";
/// Maximum number of columns of a table, as in PostgreSQL.
pub const COLUMNS_MAX: usize = 1600;
/// Maximum length of an identifier in bytes, as in PostgreSQL.
pub const NAME_BYTES_MAX: usize = 63;
/// Precision and scale of `numeric` without arguments in tables that older versions created. No other column has them.
pub const NUMERIC_DEFAULT: (u8, i8) = (38, 10);

/// The SQL type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ColumnType {
    /// 16-bit integer.
    SmallInt,
    /// 32-bit integer.
    Integer,
    /// 64-bit integer.
    BigInt,
    /// 32-bit float.
    Real,
    /// 64-bit float.
    Double,
    /// Decimal number with at most 38 digits.
    Numeric {
        /// Total number of digits.
        precision: u8,
        /// Number of digits after the decimal point.
        scale: i8,
    },
    /// True or false.
    Boolean,
    /// UTF-8 text of any length.
    Text,
    /// UTF-8 text with at most this many characters.
    Varchar(u32),
    /// Microseconds since 1970-01-01 00:00:00, without a time zone.
    Timestamp,
    /// Microseconds since the Unix epoch (UTC).
    TimestampTz,
    /// Days since the Unix epoch.
    Date,
    /// JSON, stored as text.
    Jsonb,
    /// UUID, stored as text in canonical form.
    Uuid,
    /// Byte string.
    Bytea,
    /// Any other type.
    Catalog(CatalogType),
}

impl fmt::Display for ColumnType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::SmallInt => "smallint",
            Self::Integer => "integer",
            Self::BigInt => "bigint",
            Self::Real => "real",
            Self::Double => "double precision",
            Self::Numeric { precision, scale } if (*precision, *scale) != NUMERIC_DEFAULT => {
                return write!(f, "numeric({precision},{scale})");
            }
            Self::Numeric { .. } => "numeric",
            Self::Boolean => "boolean",
            Self::Text => "text",
            Self::Varchar(u32::MAX) => "character varying",
            Self::Varchar(length) => return write!(f, "character varying({length})"),
            Self::Timestamp => "timestamp without time zone",
            Self::TimestampTz => "timestamp with time zone",
            Self::Date => "date",
            Self::Jsonb => "jsonb",
            Self::Uuid => "uuid",
            Self::Bytea => "bytea",
            Self::Catalog(catalog_type) => return catalog_type.fmt(f),
        };
        f.write_str(name)
    }
}

impl ColumnType {
    /// Returns the Arrow type of the values.
    #[must_use]
    pub fn to_arrow(self) -> DataType {
        match self {
            Self::SmallInt => DataType::Int16,
            Self::Integer => DataType::Int32,
            Self::BigInt => DataType::Int64,
            Self::Real => DataType::Float32,
            Self::Double => DataType::Float64,
            Self::Numeric { precision, scale } => DataType::Decimal128(precision, scale),
            Self::Boolean => DataType::Boolean,
            Self::Text | Self::Varchar(_) | Self::Jsonb | Self::Uuid => DataType::Utf8,
            Self::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
            Self::TimestampTz => DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into())),
            Self::Date => DataType::Date32,
            Self::Bytea => DataType::Binary,
            Self::Catalog(catalog_type) => catalog_type.to_arrow(),
        }
    }

    /// Returns the Arrow type in which chunk stores keep the values.
    #[must_use]
    pub fn to_stored(self) -> DataType {
        stored_type(&self.to_arrow())
    }

    /// Returns true if chunk stores keep the values in their Arrow type. Only then can they compare, order and sum them.
    #[must_use]
    pub fn is_stored_as_is(self) -> bool {
        self.to_arrow() == self.to_stored()
    }

    /// Returns the type without the precision that timestamps may have.
    #[must_use]
    pub const fn without_precision(self) -> Self {
        match self {
            Self::Catalog(catalog_type) => match catalog_type.timestamp_zone() {
                Some(true) => Self::TimestampTz,
                Some(false) => Self::Timestamp,
                None => self,
            },
            _ => self,
        }
    }

    /// Returns the SQL type for an Arrow type without metadata, such as that of a computed column, or `None` if there
    /// is
    /// no counterpart.
    #[must_use]
    pub fn from_arrow(data_type: &DataType) -> Option<Self> {
        Some(match data_type {
            DataType::Int8 | DataType::Int16 | DataType::UInt8 => Self::SmallInt,
            DataType::Int32 | DataType::UInt16 => Self::Integer,
            DataType::Int64 | DataType::UInt32 => Self::BigInt,
            DataType::UInt64 => Self::Numeric { precision: 20, scale: 0 },
            DataType::Float16 | DataType::Float32 => Self::Real,
            DataType::Float64 => Self::Double,
            DataType::Decimal128(precision, scale) => {
                Self::Numeric { precision: *precision, scale: *scale }
            }
            DataType::Boolean => Self::Boolean,
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => Self::Text,
            DataType::Timestamp(_, None) => Self::Timestamp,
            DataType::Timestamp(_, Some(_)) => Self::TimestampTz,
            DataType::Date32 | DataType::Date64 => Self::Date,
            DataType::Binary | DataType::LargeBinary | DataType::BinaryView => Self::Bytea,
            DataType::Dictionary(_, value) => return Self::from_arrow(value),
            _ => return None,
        })
    }

    /// Returns the type with this OID in `pg_type` and this modifier; `None` if columns cannot have it.
    #[must_use]
    pub fn of_catalog(oid: u32, modifier: i32) -> Option<Self> {
        if let Some(other) = CatalogType::new(oid, modifier) {
            return Some(Self::Catalog(other));
        }
        catalog_type::variant(oid, modifier)
    }

    /// Returns the OID in `pg_type` and the modifier. The numerics of older tables have no modifier, although their scale is
    /// fixed.
    #[must_use]
    pub fn oid_and_modifier(self) -> (u32, i32) {
        catalog_type::oid_and_modifier(self)
    }

    /// Returns the SQL type named in the field's metadata, or else the one that corresponds to its Arrow type.
    #[must_use]
    pub fn of_field(field: &Field) -> Option<Self> {
        let metadata = field.metadata();
        let named = metadata.get(SQL_TYPE_KEY).and_then(|name| match name.as_str() {
            "jsonb" => Some(Self::Jsonb),
            "uuid" => Some(Self::Uuid),
            "character varying" => Some(Self::UNLIMITED_VARCHAR),
            name => match name.strip_prefix("character varying(") {
                Some(length) if !length.ends_with("[]") => {
                    length.strip_suffix(')')?.parse().ok().map(Self::Varchar)
                }
                _ => name.parse().ok().map(Self::Catalog),
            },
        });
        let of_result = || {
            let (oid, modifier) = metadata.get(PG_TYPE_KEY)?.split_once(':')?;
            Self::of_catalog(oid.parse().ok()?, modifier.parse().ok()?)
        };
        // The numerics of older tables have the name of the type that replaced them.
        let is_decimal = matches!(field.data_type(), DataType::Decimal128(..));
        let declared = named.or_else(of_result).filter(|_| !is_decimal);
        declared.or_else(|| Self::from_arrow(field.data_type()))
    }

    /// Returns true if a column of this type can be the time dimension.
    #[must_use]
    pub const fn can_be_time(self) -> bool {
        matches!(
            self.without_precision(),
            Self::Timestamp
                | Self::TimestampTz
                | Self::Date
                | Self::SmallInt
                | Self::Integer
                | Self::BigInt
                | Self::Uuid
        )
    }

    /// Returns true for integer types. An integer time dimension has no default chunk interval.
    #[must_use]
    pub const fn integer(self) -> bool {
        matches!(self, Self::SmallInt | Self::Integer | Self::BigInt)
    }
}

/// Returns the Arrow type in which chunk stores keep values of an Arrow type.
#[must_use]
pub fn stored_type(data_type: &DataType) -> DataType {
    match data_type {
        DataType::Time64(_) | DataType::UInt32 => DataType::Int64,
        DataType::LargeBinary | DataType::Interval(_) | DataType::List(_) => DataType::Binary,
        data_type => data_type.clone(),
    }
}

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Column {
    /// Name, unique within the table.
    pub name: String,
    /// SQL type.
    pub column_type: ColumnType,
    /// True if NULL is allowed.
    pub nullable: bool,
    /// SQL text of the default expression. The access node evaluates it.
    pub default: Option<String>,
    /// Name of the column in chunk stores, if it differs from `name`: the column was renamed, or a dropped column had
    /// its name.
    pub stored: Option<String>,
    /// Text of the value in rows that were written before the column was added; `None` for null. If chunk stores keep the
    /// values as byte strings, though they are none, it is in the form of [`OLDER_BYTES_KEY`].
    pub older: Option<String>,
    /// Source of the values, for an identity column or a generated one.
    #[serde(default)]
    pub generated: Option<Generated>,
    /// Precision by which chunk stores know a numeric column that was widened. It only labels their 128-bit values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_precision: Option<u8>,
    /// The domain with which it was declared. `column_type` is its base type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<Box<ColumnDomain>>,
}

impl Column {
    /// Creates a column that allows NULL and has no default.
    #[must_use]
    pub fn new(name: &str, column_type: ColumnType) -> Self {
        let (name, nullable) = (name.to_owned(), true);
        Self {
            name,
            column_type,
            nullable,
            default: None,
            stored: None,
            older: None,
            generated: None,
            stored_precision: None,
            domain: None,
        }
    }

    /// Returns the name of the column in chunk stores, which never changes.
    #[must_use]
    pub fn stored_name(&self) -> &str {
        self.stored.as_deref().unwrap_or(&self.name)
    }

    /// Returns the Arrow field of the column in chunk stores, with the name and the type that it has there.
    #[must_use]
    pub fn to_stored_field(&self) -> Field {
        let field = self.to_field().with_name(self.stored_name());
        let mut stored = self.column_type.to_stored();
        if let (DataType::Decimal128(precision, _), Some(kept)) =
            (&mut stored, self.stored_precision)
        {
            *precision = kept;
        }
        if stored == *field.data_type() {
            return field;
        }
        let mut metadata = field.metadata().clone();
        if stored == DataType::Binary
            && let Some(older) = metadata.remove(OLDER_ROWS_KEY)
        {
            metadata.insert(OLDER_BYTES_KEY.to_owned(), older);
        }
        field.with_data_type(stored).with_metadata(metadata)
    }

    /// Returns the Arrow field of the column.
    ///
    /// Every field is nullable in Arrow: a column that was added later is null in older segments. NOT NULL is enforced
    /// when
    /// rows are written.
    #[must_use]
    pub fn to_field(&self) -> Field {
        let mut metadata = HashMap::from([(SQL_TYPE_KEY.to_owned(), self.column_type.to_string())]);
        if let Some(older) = &self.older {
            metadata.insert(OLDER_ROWS_KEY.to_owned(), older.clone());
        }
        Field::new(&self.name, self.column_type.to_arrow(), true).with_metadata(metadata)
    }
}

/// Errors that [`TableSchema::check`] returns.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// Two columns have the same name.
    #[error("column \"{0}\" specified more than once")]
    DuplicateColumn(String),
    /// The table has more than [`COLUMNS_MAX`] columns.
    #[error("tables can have at most {COLUMNS_MAX} columns")]
    TooManyColumns,
    /// A name is empty or longer than [`NAME_BYTES_MAX`].
    #[error("name \"{0}\" must have 1 to {NAME_BYTES_MAX} bytes")]
    BadName(String),
    /// The precision or scale of a numeric column is out of range.
    #[error("column \"{0}\": numeric precision must be 1 to 38, scale must be 0 to the precision")]
    BadNumeric(String),
    /// The table has more than one primary key.
    #[error("multiple primary keys for table are not allowed")]
    SecondPrimaryKey,
    /// Two constraints have the same name.
    #[error("constraint \"{0}\" already exists")]
    DuplicateKey(String),
    /// A key has no columns, names a column twice, or names one that does not exist.
    #[error("constraint \"{0}\" must name one or more distinct columns of the table")]
    BadKey(String),
    /// A check or a generated column reads a column that does not exist.
    #[error("column \"{0}\" does not exist")]
    UnknownColumn(String),
}

/// The columns and keys of a table.
///
/// - Column names are unique, not empty, and at most [`NAME_BYTES_MAX`] bytes long.
/// - There are at most [`COLUMNS_MAX`] columns.
/// - Names of keys and checks are unique. A key has one or more distinct columns of the table. At most one key is primary.
/// - Checks and generated columns read only columns of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableSchema {
    /// Columns in the order of their definition.
    pub columns: Vec<Column>,
    /// Keys in the order of their definition.
    pub keys: Vec<Key>,
    /// CHECK constraints in the order of their definition.
    #[serde(default)]
    pub checks: Vec<CheckConstraint>,
}

impl TableSchema {
    /// Creates a schema without constraints.
    #[must_use]
    pub const fn of(columns: Vec<Column>) -> Self {
        Self { columns, keys: Vec::new(), checks: Vec::new() }
    }

    /// Checks the invariants of the type.
    pub fn check(&self) -> Result<(), SchemaError> {
        if self.columns.len() > COLUMNS_MAX {
            return Err(SchemaError::TooManyColumns);
        }
        let mut names = std::collections::BTreeSet::new();
        for column in &self.columns {
            let name = &column.name;
            if name.is_empty() || name.len() > NAME_BYTES_MAX {
                return Err(SchemaError::BadName(name.clone()));
            }
            if !names.insert(name) {
                return Err(SchemaError::DuplicateColumn(name.clone()));
            }
            if let ColumnType::Numeric { precision, scale } = column.column_type {
                let whole = u8::try_from(scale).is_ok_and(|scale| scale <= precision);
                if !whole || !(1..=38).contains(&precision) {
                    return Err(SchemaError::BadNumeric(name.clone()));
                }
            }
        }
        self.check_keys()?;
        self.check_row_rules()
    }

    fn check_keys(&self) -> Result<(), SchemaError> {
        for key @ Key { name, columns, .. } in &self.keys {
            let stored = |wanted: &String| self.column_stored_as(wanted).is_some();
            let different: std::collections::BTreeSet<&String> = columns.iter().collect();
            let whole = !(columns.is_empty() && key.is_total()) && key.columns_read().all(stored);
            if !whole || different.len() != columns.len() {
                return Err(SchemaError::BadKey(name.clone()));
            }
        }
        match self.keys.iter().filter(|key| key.primary).count() {
            0 | 1 => Ok(()),
            _ => Err(SchemaError::SecondPrimaryKey),
        }
    }

    /// Returns the positions of a key's columns in the table.
    #[must_use]
    pub fn key_positions(&self, key: &Key) -> Vec<usize> {
        let position =
            |stored: &String| self.columns.iter().position(|column| column.stored_name() == stored);
        key.columns.iter().filter_map(position).collect()
    }

    /// Returns true if the column `name` is part of the key.
    #[must_use]
    pub fn in_key(&self, key: &Key, name: &str) -> bool {
        key.columns.iter().any(|column| column == self.stored_name(name))
    }

    /// Returns the column of that name.
    #[must_use]
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// Returns the position of the column of that name.
    #[must_use]
    pub fn position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    /// Returns the name of a column in chunk stores, or `name` itself if there is no such column.
    #[must_use]
    pub fn stored_name<'a>(&'a self, name: &'a str) -> &'a str {
        self.column(name).map_or(name, Column::stored_name)
    }

    /// Returns the Arrow schema with the column names and types that chunk stores use.
    #[must_use]
    pub fn to_stored(&self) -> SchemaRef {
        let fields: Vec<Field> = self.columns.iter().map(Column::to_stored_field).collect();
        Arc::new(Schema::new(fields))
    }

    /// Returns the Arrow schema with the column names that users see.
    #[must_use]
    pub fn to_arrow(&self) -> SchemaRef {
        recent_schemas::find_or_derive(&self.columns, || {
            let fields: Vec<Field> = self.columns.iter().map(Column::to_field).collect();
            Arc::new(Schema::new(fields))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(name: &str, column_type: ColumnType) -> Column {
        Column::new(name, column_type)
    }

    #[test]
    fn every_type_survives_its_field() {
        use ColumnType::*;
        let numeric = Numeric { precision: 12, scale: 3 };
        let types = [
            SmallInt,
            Integer,
            BigInt,
            Real,
            Double,
            numeric,
            Boolean,
            Text,
            Varchar(20),
            Timestamp,
            TimestampTz,
            Date,
            Jsonb,
            Uuid,
            Bytea,
            Numeric { precision: 38, scale: 10 },
            Catalog(CatalogType::NUMERIC),
            Catalog("interval".parse().expect("it exists")),
            Catalog("character varying(5)[]".parse().expect("it exists")),
            Catalog("timestamp(3) with time zone".parse().expect("it exists")),
        ];
        for column_type in types {
            let field = column("x", column_type).to_field();
            assert_eq!(ColumnType::of_field(&field), Some(column_type));
        }
    }

    #[test]
    fn the_arrow_schema_follows_each_change_of_a_column() {
        let mut table = TableSchema::of(vec![column("a", ColumnType::Varchar(1))]);
        for length in (1..20).chain(1..20) {
            table.columns[0].column_type = ColumnType::Varchar(length);
            assert_eq!(*table.to_arrow().field(0), table.columns[0].to_field());
            assert!(Arc::ptr_eq(&table.to_arrow(), &table.to_arrow()));
        }
    }

    #[test]
    fn check_refuses_bad_columns() {
        let schema = TableSchema::of;
        let twice = schema(vec![column("a", ColumnType::Text), column("a", ColumnType::Date)]);
        assert_eq!(twice.check(), Err(SchemaError::DuplicateColumn("a".into())));
        let unnamed = schema(vec![column("", ColumnType::Text)]);
        assert_eq!(unnamed.check(), Err(SchemaError::BadName(String::new())));
        let wide = ColumnType::Numeric { precision: 39, scale: 0 };
        assert!(schema(vec![column("n", wide)]).check().is_err());
        let negative = ColumnType::Numeric { precision: 5, scale: -1 };
        assert!(schema(vec![column("n", negative)]).check().is_err());
        let many = (0..=COLUMNS_MAX).map(|i| column(&format!("c{i}"), ColumnType::Text)).collect();
        assert_eq!(schema(many).check(), Err(SchemaError::TooManyColumns));
    }
}
