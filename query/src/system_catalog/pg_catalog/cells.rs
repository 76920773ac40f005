//! Builds the tables of `pg_catalog` from rows of loosely typed cells.

use std::sync::Arc;

use arrow::{
    array::{
        ArrayRef, BooleanArray, Float32Array, Int16Array, Int32Array, Int64Array, ListArray,
        ListBuilder, RecordBatch, RecordBatchOptions, StringArray, StringBuilder,
        TimestampMicrosecondArray, UInt32Array, new_null_array,
    },
    datatypes::{ArrowPrimitiveType, DataType, Int16Type, Schema, UInt32Type},
};
use hypertide_proto::schema::UTC;
use hypertide_sql::pg_types::{catalog::catalog, pg_type::PgType};

/// A value in a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CatalogValue {
    Null,
    Number(i64),
    Flag(bool),
    Text(String),
    Numbers(Vec<i64>),
    Texts(Vec<&'static str>),
}

impl From<i64> for CatalogValue {
    fn from(value: i64) -> Self {
        Self::Number(value)
    }
}

impl From<bool> for CatalogValue {
    fn from(value: bool) -> Self {
        Self::Flag(value)
    }
}

impl From<Vec<i64>> for CatalogValue {
    fn from(values: Vec<i64>) -> Self {
        Self::Numbers(values)
    }
}

/// An empty list is NULL, as in PostgreSQL's lists of names.
impl From<Vec<&'static str>> for CatalogValue {
    fn from(values: Vec<&'static str>) -> Self {
        if values.is_empty() { Self::Null } else { Self::Texts(values) }
    }
}

impl From<char> for CatalogValue {
    fn from(letter: char) -> Self {
        Self::Text(letter.into())
    }
}

impl From<&str> for CatalogValue {
    fn from(value: &str) -> Self {
        Self::Text(value.to_owned())
    }
}

impl From<Option<&str>> for CatalogValue {
    fn from(value: Option<&str>) -> Self {
        value.map_or(Self::Null, Self::from)
    }
}

/// Values of the first columns of a row; the others are NULL.
pub(super) type Row = Vec<CatalogValue>;

/// Builds a table from the declaration of its columns.
pub(super) fn batch(columns: &str, rows: &[Row]) -> Option<RecordBatch> {
    let columns = columns.split_ascii_whitespace().filter_map(|column| column.split_once(':'));
    let (mut fields, mut arrays) = (Vec::new(), Vec::new());
    for (at, (name, type_name)) in columns.enumerate() {
        let pg_type = PgType::of(catalog().type_named(type_name)?.oid);
        let data_type = catalog().arrow_type(pg_type);
        let cells: Vec<&CatalogValue> =
            rows.iter().map(|row| row.get(at).unwrap_or(&CatalogValue::Null)).collect();
        arrays.push(column(&cells, &data_type));
        fields.push(pg_type.field(name, data_type));
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options).ok()
}

/// Builds a column. A cell of another type is NULL.
fn column(cells: &[&CatalogValue], data_type: &DataType) -> ArrayRef {
    let numbers = || {
        cells.iter().map(|cell| match cell {
            CatalogValue::Number(number) => Some(*number),
            _ => None,
        })
    };
    match data_type {
        DataType::Boolean => {
            let flags = cells.iter().map(|cell| match cell {
                CatalogValue::Flag(flag) => Some(*flag),
                _ => None,
            });
            Arc::new(flags.collect::<BooleanArray>())
        }
        DataType::Utf8 => {
            let texts = cells.iter().map(|cell| match cell {
                CatalogValue::Text(text) => Some(text.as_str()),
                _ => None,
            });
            Arc::new(texts.collect::<StringArray>())
        }
        DataType::Int16 => Arc::new(numbers().map(narrow::<i16>).collect::<Int16Array>()),
        DataType::Int32 => Arc::new(numbers().map(narrow::<i32>).collect::<Int32Array>()),
        DataType::Int64 => Arc::new(numbers().collect::<Int64Array>()),
        DataType::UInt32 => Arc::new(numbers().map(narrow::<u32>).collect::<UInt32Array>()),
        DataType::Float32 => {
            let floats = numbers().map(|number| number.map(|number| number as f32));
            Arc::new(floats.collect::<Float32Array>())
        }
        DataType::Timestamp(..) => {
            let times = numbers().collect::<TimestampMicrosecondArray>();
            Arc::new(times.with_timezone(UTC))
        }
        DataType::List(item) if *item.data_type() == DataType::Int16 => {
            Arc::new(number_lists::<Int16Type>(cells))
        }
        DataType::List(item) if *item.data_type() == DataType::UInt32 => {
            Arc::new(number_lists::<UInt32Type>(cells))
        }
        DataType::List(item) if *item.data_type() == DataType::Utf8 => Arc::new(text_lists(cells)),
        other => new_null_array(other, cells.len()),
    }
}

fn number_lists<T: ArrowPrimitiveType<Native: TryFrom<i64>>>(cells: &[&CatalogValue]) -> ListArray {
    let lists = cells.iter().map(|cell| match cell {
        CatalogValue::Numbers(numbers) => Some(numbers.iter().map(|number| narrow(Some(*number)))),
        _ => None,
    });
    ListArray::from_iter_primitive::<T, _, _>(lists)
}

fn text_lists(cells: &[&CatalogValue]) -> ListArray {
    let mut lists = ListBuilder::new(StringBuilder::new());
    for cell in cells {
        lists.append_option(match cell {
            CatalogValue::Texts(texts) => Some(texts.iter().map(Some)),
            _ => None,
        });
    }
    lists.finish()
}

fn narrow<T: TryFrom<i64>>(number: Option<i64>) -> Option<T> {
    number.and_then(|number| T::try_from(number).ok())
}

/// Creates a row from values of different types.
macro_rules! row {
    ($($cell:expr),* $(,)?) => { vec![$(CatalogValue::from($cell)),*] };
}

pub(super) use row;
