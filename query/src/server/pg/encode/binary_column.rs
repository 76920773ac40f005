//! Encodes values in PostgreSQL's binary format.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Date32Array, Decimal128Array,
        Decimal256Array, Float32Array, Float64Array, Int16Array, Int32Array, Int64Array,
        IntervalMonthDayNanoArray, LargeBinaryArray, StringArray, StringViewArray,
        Time64MicrosecondArray, TimestampMicrosecondArray, UInt32Array, UInt64Array,
    },
    buffer::OffsetBuffer,
    compute::cast,
    datatypes::{DataType, IntervalUnit, TimeUnit},
};
use datafusion::error::DataFusionError;
use hypertide_proto::schema::{NUMERIC_DEFAULT, PG_TYPE_KEY};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::composite::to_records,
    pg_types::{
        binary::{EPOCH_DAYS, EPOCH_MICROS, JSONB_VERSION, write_network},
        bit_string::bits_to_wire,
        catalog::catalog,
        datetime_parse::parse_timetz,
        interval::Interval,
        numeric::Numeric,
        pg_type::{Oid, PgType},
        range::RangeType,
        text_output::TextStyle,
        time_zone::Zone,
    },
};

use super::{Column, LENGTH_BYTES, NULL, put, with_length};
use crate::server::pg::frontend::Format;

const CIDR: Oid = 650;
const INET: Oid = 869;

/// Column of a batch, prepared for writing it row by row.
pub(super) struct BinaryColumn {
    array: ArrayRef,
    values: Values,
}

/// The array with its concrete type, so that each row needs only one branch.
enum Values {
    Bool(BooleanArray),
    Int2(Int16Array),
    Int4(Int32Array),
    Int8(Int64Array),
    Oid(UInt32Array),
    Lsn(UInt64Array),
    Float4(Float32Array),
    Float8(Float64Array),
    /// Numerics in binary form.
    Numeric(LargeBinaryArray),
    /// Decimals, their scale, and whether to trim trailing zeros.
    Decimal(Decimal128Array, i8, bool),
    WideDecimal(Decimal256Array),
    Text(StringArray),
    TextView(StringViewArray),
    Char(StringArray),
    Jsonb(StringArray),
    Uuid(StringArray),
    /// Addresses, and whether their type is `cidr`.
    Network(StringArray, bool),
    Bytea(BinaryArray),
    Date(Date32Array),
    Time(Time64MicrosecondArray),
    TimeTz(StringArray),
    Timestamp(TimestampMicrosecondArray),
    Interval(IntervalMonthDayNanoArray),
    Array(ArrayValues),
    /// Types and values of the fields.
    Record(Vec<(Oid, Column)>),
}

impl BinaryColumn {
    /// Prepares a column; returns `None` if the binary form of its values is their text.
    pub(super) fn new(
        array: &ArrayRef,
        pg_type: PgType,
        style: TextStyle,
    ) -> Result<Option<Self>, Error> {
        if pg_type.is_composite() {
            return Self::new(&to_records(array)?, PgType::RECORD, style);
        }
        if let Some(bytes) = wire_values(array, pg_type)? {
            return Ok(Some(Self { array: Arc::new(bytes.clone()), values: Values::Bytea(bytes) }));
        }
        let encoded = encoded_type(array.data_type(), pg_type);
        let array = if encoded == *array.data_type() {
            Arc::clone(array)
        } else {
            cast(array, &encoded).map_err(DataFusionError::from)?
        };
        let values = Values::new(&array, pg_type, style)?;
        Ok(values.map(|values| Self { array, values }))
    }

    /// Returns all values in binary form if each takes eight bytes; `None` for other types, and if there are nulls.
    pub(super) fn words(&self) -> Option<Vec<[u8; 8]>> {
        Some(match &self.values {
            _ if self.array.null_count() > 0 => return None,
            Values::Int8(array) => array.values().iter().map(|value| value.to_be_bytes()).collect(),
            Values::Float8(array) => {
                array.values().iter().map(|value| value.to_be_bytes()).collect()
            }
            Values::Timestamp(array) => {
                array.values().iter().map(|micros| timestamp(*micros).to_be_bytes()).collect()
            }
            _ => return None,
        })
    }

    /// Appends the value of a row with its length.
    pub(super) fn write(&self, row: usize, out: &mut Vec<u8>) {
        if self.array.is_null(row) {
            out.extend_from_slice(&NULL);
            return;
        }
        match &self.values {
            Values::Bool(array) => put(&[u8::from(array.value(row))], out),
            Values::Int2(array) => put(&array.value(row).to_be_bytes(), out),
            Values::Int4(array) => put(&array.value(row).to_be_bytes(), out),
            Values::Int8(array) => put(&array.value(row).to_be_bytes(), out),
            Values::Oid(array) => put(&array.value(row).to_be_bytes(), out),
            Values::Lsn(array) => put(&array.value(row).to_be_bytes(), out),
            Values::Float4(array) => put(&array.value(row).to_be_bytes(), out),
            Values::Float8(array) => put(&array.value(row).to_be_bytes(), out),
            Values::Numeric(array) => put(array.value(row), out),
            Values::Decimal(array, scale, trim) => {
                put_numeric(&trimmed(array.value(row), *scale, *trim), out);
            }
            Values::WideDecimal(array) => put_wide(&array.value_as_string(row), out),
            Values::Text(array) => put(array.value(row).as_bytes(), out),
            Values::TextView(array) => put(array.value(row).as_bytes(), out),
            Values::Char(array) => {
                put(&[array.value(row).bytes().next().unwrap_or_default()], out);
            }
            Values::Jsonb(array) => with_length(out, LENGTH_BYTES, |out| {
                out.push(JSONB_VERSION);
                out.extend_from_slice(array.value(row).as_bytes());
            }),
            Values::Uuid(array) => match uuid::Uuid::parse_str(array.value(row)) {
                Ok(id) => put(id.as_bytes(), out),
                Err(_) => out.extend_from_slice(&NULL),
            },
            Values::Network(array, is_cidr) => with_length(out, LENGTH_BYTES, |out| {
                write_network(array.value(row), *is_cidr, out);
            }),
            Values::Bytea(array) => put(array.value(row), out),
            Values::Date(array) => put(&date(array.value(row)).to_be_bytes(), out),
            Values::Time(array) => put(&array.value(row).to_be_bytes(), out),
            Values::TimeTz(array) => put_timetz(array.value(row), out),
            Values::Timestamp(array) => put(&timestamp(array.value(row)).to_be_bytes(), out),
            Values::Interval(array) => put_interval(array.value(row).into(), out),
            Values::Array(arrays) => arrays.write(row, out),
            Values::Record(fields) => put_record(fields, row, out),
        }
    }
}

/// Returns ranges or bit strings in binary form; `None` for other types.
fn wire_values(array: &ArrayRef, pg_type: PgType) -> Result<Option<BinaryArray>, Error> {
    let range = RangeType::of(pg_type);
    if range.is_none() && !matches!(PgType::of(pg_type.oid), PgType::BIT | PgType::VARBIT) {
        return Ok(None);
    }
    let encode = |text: &str| {
        Ok(match range {
            Some(own) => own.to_wire(&own.decode(text)?),
            None => bits_to_wire(text),
        })
    };
    let texts = cast(array, &DataType::Utf8).map_err(DataFusionError::from)?;
    texts
        .as_string::<i32>()
        .iter()
        .map(|text| text.map(encode).transpose())
        .collect::<Result<_, Error>>()
        .map(Some)
}

/// Returns the Arrow type from which values of a type are encoded, given the one that they have.
fn encoded_type(own: &DataType, pg_type: PgType) -> DataType {
    let declared = catalog().arrow_type(PgType::of(pg_type.oid));
    match (own, &declared) {
        (DataType::Dictionary(_, values), _) => encoded_type(values, pg_type),
        (DataType::LargeList(field) | DataType::FixedSizeList(field, _), _) => {
            DataType::List(Arc::clone(field))
        }
        (DataType::LargeUtf8, _) => DataType::Utf8,
        (DataType::Decimal128(..) | DataType::Decimal256(..), DataType::LargeBinary) => own.clone(),
        (
            DataType::Decimal32(precision, scale) | DataType::Decimal64(precision, scale),
            DataType::LargeBinary,
        ) => DataType::Decimal128(*precision, *scale),
        (DataType::UInt64, DataType::LargeBinary) => DataType::Decimal128(20, 0),
        (DataType::Timestamp(_, zone), DataType::Timestamp(..)) => {
            DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
        }
        // These have one form only, or are sent as text.
        (DataType::Null | DataType::Utf8 | DataType::Utf8View, _)
        | (DataType::List(_) | DataType::Struct(_) | DataType::LargeBinary, _)
        | (_, DataType::Utf8) => own.clone(),
        _ => declared,
    }
}

impl Values {
    /// Wraps an array of the type that [`encoded_type`] returns; returns `None` if its values are sent as text.
    fn new(array: &ArrayRef, pg_type: PgType, style: TextStyle) -> Result<Option<Self>, Error> {
        Ok(Some(match array.data_type() {
            DataType::Boolean => Self::Bool(array.as_boolean().clone()),
            DataType::Int16 => Self::Int2(array.as_primitive().clone()),
            DataType::Int32 => Self::Int4(array.as_primitive().clone()),
            DataType::Int64 => Self::Int8(array.as_primitive().clone()),
            DataType::UInt32 => Self::Oid(array.as_primitive().clone()),
            DataType::UInt64 if pg_type == PgType::LSN => Self::Lsn(array.as_primitive().clone()),
            DataType::Float32 => Self::Float4(array.as_primitive().clone()),
            DataType::Float64 => Self::Float8(array.as_primitive().clone()),
            DataType::LargeBinary => Self::Numeric(array.as_binary().clone()),
            DataType::Decimal128(precision, scale) => {
                // As in text format, a numeric without a declared scale has no trailing zeros.
                let trim = (*precision, *scale) == NUMERIC_DEFAULT;
                Self::Decimal(array.as_primitive().clone(), *scale, trim)
            }
            DataType::Decimal256(..) => Self::WideDecimal(array.as_primitive().clone()),
            DataType::Utf8 => return Ok(Self::of_texts(array.as_string(), pg_type)),
            DataType::Utf8View => Self::TextView(array.as_string_view().clone()),
            DataType::Binary => Self::Bytea(array.as_binary().clone()),
            DataType::Date32 => Self::Date(array.as_primitive().clone()),
            DataType::Time64(TimeUnit::Microsecond) => Self::Time(array.as_primitive().clone()),
            DataType::Timestamp(TimeUnit::Microsecond, _) => {
                Self::Timestamp(array.as_primitive().clone())
            }
            DataType::Interval(IntervalUnit::MonthDayNano) => {
                Self::Interval(array.as_primitive().clone())
            }
            DataType::List(_) => match catalog().element_of(pg_type) {
                Some(element) => Self::Array(ArrayValues::new(array, pg_type, element, style)?),
                None => return Ok(None),
            },
            DataType::Struct(fields) if pg_type.oid == PgType::RECORD.oid => {
                let fields =
                    array.as_struct().columns().iter().zip(fields).map(|(column, field)| {
                        let pg_type = PgType::of_arrow_field(field);
                        // A literal without a type has the form of a text.
                        let oid = if field.metadata().contains_key(PG_TYPE_KEY) {
                            PgType::of_field(field).oid
                        } else {
                            pg_type.oid
                        };
                        Ok((oid, Column::new(column, pg_type, Format::Binary, style)?))
                    });
                Self::Record(fields.collect::<Result<_, Error>>()?)
            }
            _ => return Ok(None),
        }))
    }

    /// Wraps the values of a type that is held as text.
    fn of_texts(texts: &StringArray, pg_type: PgType) -> Option<Self> {
        let texts = texts.clone();
        Some(match PgType::of(pg_type.oid) {
            PgType::CHAR => Self::Char(texts),
            PgType::JSONB => Self::Jsonb(texts),
            PgType::UUID => Self::Uuid(texts),
            PgType::TIMETZ => Self::TimeTz(texts),
            PgType { oid: oid @ (INET | CIDR), .. } => Self::Network(texts, oid == CIDR),
            _ => Self::Text(texts),
        })
    }
}

/// Returns days since 2000; the extreme values stand for infinity.
fn date(days: i32) -> i32 {
    match days {
        i32::MIN | i32::MAX => days,
        days => days.saturating_sub(EPOCH_DAYS),
    }
}

/// Returns microseconds since 2000; the extreme values stand for infinity.
fn timestamp(micros: i64) -> i64 {
    match micros {
        i64::MIN | i64::MAX => micros,
        micros => micros.saturating_sub(EPOCH_MICROS),
    }
}

/// Returns a decimal as numeric, without zeros at its end if `trim` is true.
fn trimmed(mut unscaled: i128, mut scale: i8, trim: bool) -> Numeric {
    while trim && scale > 0 && unscaled % 10 == 0 {
        unscaled /= 10;
        scale -= 1;
    }
    Numeric::from_decimal(unscaled, scale)
}

fn put_numeric(value: &Numeric, out: &mut Vec<u8>) {
    with_length(out, LENGTH_BYTES, |out| value.write_wire(out));
}

fn put_wide(text: &str, out: &mut Vec<u8>) {
    put_numeric(&Numeric::parse(text).expect("Arrow writes decimals as numbers"), out);
}

/// Appends a time and its offset, which counts seconds west of UTC.
fn put_timetz(text: &str, out: &mut Vec<u8>) {
    let (micros, offset) = parse_timetz(text, Zone::UTC).expect("values are in canonical form");
    with_length(out, LENGTH_BYTES, |out| {
        out.extend_from_slice(&micros.to_be_bytes());
        out.extend_from_slice(&(-offset).to_be_bytes());
    });
}

fn put_interval(value: Interval, out: &mut Vec<u8>) {
    with_length(out, LENGTH_BYTES, |out| {
        out.extend_from_slice(&value.micros.to_be_bytes());
        out.extend_from_slice(&value.days.to_be_bytes());
        out.extend_from_slice(&value.months.to_be_bytes());
    });
}

fn put_record(fields: &[(Oid, Column)], row: usize, out: &mut Vec<u8>) {
    with_length(out, LENGTH_BYTES, |out| {
        out.extend_from_slice(&(fields.len() as u32).to_be_bytes());
        for (oid, column) in fields {
            out.extend_from_slice(&oid.to_be_bytes());
            column.write(row, out);
        }
    });
}

/// Values of an array type.
struct ArrayValues {
    element: Oid,
    first_subscript: u32,
    offsets: OffsetBuffer<i32>,
    elements: ArrayRef,
    column: Box<Column>,
}

impl ArrayValues {
    fn new(
        array: &ArrayRef,
        pg_type: PgType,
        element: PgType,
        style: TextStyle,
    ) -> Result<Self, Error> {
        let list = array.as_list::<i32>();
        let column = Column::new(list.values(), element, Format::Binary, style)?;
        Ok(Self {
            element: element.oid,
            first_subscript: u32::from(!pg_type.is_vector()),
            offsets: list.offsets().clone(),
            elements: Arc::clone(list.values()),
            column: Box::new(column),
        })
    }

    #[expect(clippy::indexing_slicing, reason = "there is one offset more than rows")]
    fn range(&self, row: usize) -> Range<usize> {
        self.offsets[row] as usize..self.offsets[row + 1] as usize
    }

    fn write(&self, row: usize, out: &mut Vec<u8>) {
        let range = self.range(row);
        // Unlike an empty array, an empty vector has a dimension.
        let has_dimension = !range.is_empty() || self.first_subscript == 0;
        let has_null = |nulls: &arrow::buffer::NullBuffer| {
            nulls.slice(range.start, range.len()).null_count() > 0
        };
        let has_null = self.elements.nulls().is_some_and(has_null);
        with_length(out, LENGTH_BYTES, |out| {
            out.extend_from_slice(&u32::from(has_dimension).to_be_bytes());
            out.extend_from_slice(&u32::from(has_null).to_be_bytes());
            out.extend_from_slice(&self.element.to_be_bytes());
            if has_dimension {
                out.extend_from_slice(&(range.len() as u32).to_be_bytes());
                out.extend_from_slice(&self.first_subscript.to_be_bytes());
            }
            for element in range.clone() {
                self.column.write(element, out);
            }
        });
    }
}
