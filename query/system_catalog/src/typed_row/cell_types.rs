//! Column types of typed rows: each ties a type of PostgreSQL to the Rust type of its values and to its Arrow builder.
//!
//! Integers of all widths and OIDs are `i64`, so that one place checks their ranges.

use arrow::{
    array::{
        ArrayBuilder, BinaryBuilder, BooleanBuilder, IntervalMonthDayNanoBuilder,
        LargeBinaryBuilder, ListBuilder, PrimitiveBuilder, StringBuilder,
    },
    datatypes::{
        ArrowPrimitiveType, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type,
        IntervalMonthDayNano, TimestampMicrosecondType, UInt32Type,
    },
};
use hypertide_proto::time::DAY_MICROS;
use hypertide_sql::pg_types::{numeric, pg_type::PgType};

use crate::pg_catalog::definitions::DefinitionSource;

/// Type of a column.
pub trait CellType {
    /// Rust type of the values.
    type Value;
    /// Type in SQL.
    const PG_TYPE: PgType;
    /// True if the cells hold a [`DefinitionSource`].
    const IS_DEFINITION: bool = false;

    /// Appends a value or NULL to a builder for the Arrow type of [`Self::PG_TYPE`].
    fn append(value: Option<&Self::Value>, column: &mut dyn ArrayBuilder) -> AppendResult;
}

/// A number that does not fit into its column.
#[derive(Clone, Copy, Debug)]
pub struct OutOfRange(pub(super) i64);

type AppendResult = Result<(), OutOfRange>;

impl<T: CellType> CellType for Option<T> {
    type Value = Option<T::Value>;
    const PG_TYPE: PgType = T::PG_TYPE;
    const IS_DEFINITION: bool = T::IS_DEFINITION;

    fn append(value: Option<&Self::Value>, column: &mut dyn ArrayBuilder) -> AppendResult {
        T::append(value.and_then(Option::as_ref), column)
    }
}

/// The text of a definition, which a row only names.
pub enum Definition {}

impl CellType for Definition {
    type Value = DefinitionSource;
    const PG_TYPE: PgType = PgType::TEXT;
    const IS_DEFINITION: bool = true;

    fn append(value: Option<&Self::Value>, column: &mut dyn ArrayBuilder) -> AppendResult {
        let cell = value.map(|own| serde_json::to_string(own).expect("it has texts and numbers"));
        append_text(cell.as_ref(), column)
    }
}

macro_rules! cell_types {
    ($($(#[$doc:meta])* $name:ident($value:ty) = $pg_type:expr, $append:expr;)*) => {$(
        $(#[$doc])*
        pub enum $name {}

        impl CellType for $name {
            type Value = $value;
            const PG_TYPE: PgType = $pg_type;

            fn append(value: Option<&$value>, column: &mut dyn ArrayBuilder) -> AppendResult {
                $append(value, column)
            }
        }
    )*};
}

cell_types! {
    Bool(bool) = PgType::BOOL, append_bool;
    Int2(i64) = PgType::INT2, append_integer::<Int16Type>;
    Int4(i64) = PgType::INT4, append_integer::<Int32Type>;
    Int8(i64) = PgType::INT8, append_integer::<Int64Type>;
    Oid(i64) = PgType::OID, append_integer::<UInt32Type>;
    RegClass(i64) = PgType::REGCLASS, append_integer::<UInt32Type>;
    RegProc(i64) = PgType::REGPROC, append_integer::<UInt32Type>;
    RegType(i64) = PgType::REGTYPE, append_integer::<UInt32Type>;
    Float4(f32) = PgType::FLOAT4, append_float::<Float32Type>;
    Float8(f64) = PgType::FLOAT8, append_float::<Float64Type>;
    Xid(i64) = PgType::XID, append_integer::<UInt32Type>;
    /// `"char"`. As in PostgreSQL, `'\0'` appears as an empty text.
    Char(char) = PgType::CHAR, append_char;
    Name(String) = PgType::NAME, append_text;
    Text(String) = PgType::TEXT, append_text;
    /// `pg_node_tree`, which holds SQL text here.
    NodeTree(String) = PgType::of(194), append_text;
    Numeric(numeric::Numeric) = PgType::NUMERIC, append_numeric;
    /// The canonical text of the value.
    Jsonb(String) = PgType::JSONB, append_text;
    Bytea(Vec<u8>) = PgType::BYTEA, append_bytes;
    /// Microseconds since the Unix epoch.
    TimestampTz(i64) = PgType::TIMESTAMPTZ, append_integer::<TimestampMicrosecondType>;
    /// Microseconds, which appear as days and a rest.
    Interval(i64) = PgType::INTERVAL, append_interval;
    /// An interval that may have months.
    CalendarInterval(IntervalMonthDayNano) = PgType::INTERVAL, append_calendar_interval;
    /// `aclitem[]`, as the texts of the items.
    AclArray(Vec<String>) = PgType::of(1034), append_array::<Text>;
    CharArray(Vec<char>) = PgType::of(1002), append_array::<Char>;
    Float4Array(Vec<f32>) = PgType::of(1021), append_array::<Float4>;
    Int2Array(Vec<i64>) = PgType::INT2_ARRAY, append_array::<Int2>;
    Int2Vector(Vec<i64>) = PgType::INT2_VECTOR, append_array::<Int2>;
    OidVector(Vec<i64>) = PgType::OID_VECTOR, append_array::<Oid>;
    RegTypeArray(Vec<i64>) = PgType::of(2211), append_array::<Oid>;
    NameArray(Vec<String>) = PgType::of(1003), append_array::<Name>;
    OidArray(Vec<i64>) = PgType::of(1028), append_array::<Oid>;
    TextArray(Vec<String>) = PgType::TEXT_ARRAY, append_array::<Text>;
}

fn downcast<B: ArrayBuilder>(column: &mut dyn ArrayBuilder) -> &mut B {
    column.as_any_mut().downcast_mut().expect("the builder was made for the type of the column")
}

fn append_bool(value: Option<&bool>, column: &mut dyn ArrayBuilder) -> AppendResult {
    downcast::<BooleanBuilder>(column).append_option(value.copied());
    Ok(())
}

fn append_integer<T: ArrowPrimitiveType<Native: TryFrom<i64>>>(
    value: Option<&i64>,
    column: &mut dyn ArrayBuilder,
) -> AppendResult {
    let narrowed = value.map(|&number| number.try_into().map_err(|_| OutOfRange(number)));
    downcast::<PrimitiveBuilder<T>>(column).append_option(narrowed.transpose()?);
    Ok(())
}

fn append_float<T: ArrowPrimitiveType>(
    value: Option<&T::Native>,
    column: &mut dyn ArrayBuilder,
) -> AppendResult {
    downcast::<PrimitiveBuilder<T>>(column).append_option(value.copied());
    Ok(())
}

fn append_numeric(value: Option<&numeric::Numeric>, column: &mut dyn ArrayBuilder) -> AppendResult {
    downcast::<LargeBinaryBuilder>(column).append_option(value.map(numeric::Numeric::to_wire));
    Ok(())
}

fn append_char(value: Option<&char>, column: &mut dyn ArrayBuilder) -> AppendResult {
    let text = value.map(|&letter| if letter == '\0' { String::new() } else { letter.into() });
    append_text(text.as_ref(), column)
}

fn append_text(value: Option<&String>, column: &mut dyn ArrayBuilder) -> AppendResult {
    downcast::<StringBuilder>(column).append_option(value);
    Ok(())
}

fn append_bytes(value: Option<&Vec<u8>>, column: &mut dyn ArrayBuilder) -> AppendResult {
    downcast::<BinaryBuilder>(column).append_option(value);
    Ok(())
}

fn append_interval(value: Option<&i64>, column: &mut dyn ArrayBuilder) -> AppendResult {
    let interval = value.map(|micros| {
        let days =
            i32::try_from(micros / DAY_MICROS).expect("2^63 microseconds are under 2^27 days");
        IntervalMonthDayNano::new(0, days, micros % DAY_MICROS * 1000)
    });
    append_calendar_interval(interval.as_ref(), column)
}

fn append_calendar_interval(
    value: Option<&IntervalMonthDayNano>,
    column: &mut dyn ArrayBuilder,
) -> AppendResult {
    downcast::<IntervalMonthDayNanoBuilder>(column).append_option(value.copied());
    Ok(())
}

fn append_array<T: CellType>(
    value: Option<&Vec<T::Value>>,
    column: &mut dyn ArrayBuilder,
) -> AppendResult {
    let lists = downcast::<ListBuilder<Box<dyn ArrayBuilder>>>(column);
    for element in value.into_iter().flatten() {
        T::append(Some(element), lists.values().as_mut())?;
    }
    lists.append(value.is_some());
    Ok(())
}
