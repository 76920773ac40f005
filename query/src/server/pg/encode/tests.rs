//! Tests the encoding of values in text and binary format.

use std::sync::Arc;

use arrow::{
    array::{
        Decimal128Array, Decimal256Array, Int32Array, IntervalMonthDayNanoArray, ListArray,
        NullArray, StringArray, StructArray, TimestampMicrosecondArray, UInt64Array,
    },
    datatypes::{DataType, Field, Int16Type, Int32Type, IntervalMonthDayNano, Schema, i256},
};
use hypertide_proto::schema::{Column as TableColumn, ColumnType};
use hypertide_sql::{
    functions::io::read_constant,
    pg_types::{binary, catalog::catalog, numeric::Numeric},
};
use tokio_postgres::types::{FromSql, Type};

use super::*;

/// Returns the value of each row of a single-column batch.
fn fields(field: Field, array: ArrayRef, format: Format) -> Vec<Option<Vec<u8>>> {
    let types = [(PgType::of_arrow_field(&field), format)];
    let schema = Arc::new(Schema::new(vec![field]));
    let batch = RecordBatch::try_new(schema, vec![array]).unwrap();
    let mut rows = Rows::new(&batch, &types, TextStyle::default()).unwrap();
    let mut found = Vec::new();
    let mut out = Vec::new();
    while rows.write_next(&mut out) {
        let length = u32::from_be_bytes(out[1..5].try_into().unwrap()) as usize;
        assert_eq!((out[0], length, &out[5..7]), (b'D', out.len() - 1, &[0, 1][..]));
        let length = i32::from_be_bytes(out[7..11].try_into().unwrap());
        let value = usize::try_from(length).ok().map(|length| {
            assert_eq!(out.len(), 11 + length);
            out[11..].to_vec()
        });
        found.push(value);
        out.clear();
    }
    found
}

/// Returns the binary form of the first row.
fn first(field: Field, array: ArrayRef) -> Option<Vec<u8>> {
    fields(field, array, Format::Binary).remove(0)
}

fn plain_field(array: &ArrayRef) -> Field {
    Field::new("x", array.data_type().clone(), true)
}

fn table_field(column_type: ColumnType) -> Field {
    TableColumn::new("x", column_type).to_field()
}

/// Each line of the file has a type, the text of a value, and its binary form, as PostgreSQL sends them.
#[test]
fn values_have_the_bytes_that_postgres_sends() {
    for line in include_str!("values.tsv").lines() {
        let [name, text, bytes] = line.split('\t').collect::<Vec<_>>().try_into().unwrap();
        let pg_type = PgType::of(catalog().type_named(name).unwrap().oid);
        let value =
            read_constant(pg_type, text, TextStyle::default(), 0).unwrap().to_array().unwrap();
        let field = pg_type.field("x", value.data_type().clone());
        let written = fields(field.clone(), Arc::clone(&value), Format::Text).remove(0).unwrap();
        assert_eq!(String::from_utf8(written).unwrap(), text, "{name}");
        let encoded = first(field, Arc::clone(&value)).unwrap();
        assert_eq!(hex::encode(&encoded), bytes, "{line}");
        let excess =
            |_| hypertide_sql::Error::new(hypertide_runtime::SqlState("22P03"), "too long");
        let mut values = std::iter::once(Ok(Some(encoded.as_slice())));
        let decoded = binary::read_column(pg_type, &mut values, &excess);
        assert_eq!(decoded.unwrap().as_ref(), value.as_ref(), "{line}");
    }
}

/// Returns the numeric with this binary form as text.
fn numeric(bytes: &[u8]) -> String {
    Numeric::from_wire(bytes).unwrap().to_string()
}

#[test]
fn decimals_are_what_their_text_is() {
    for scale in [0_i8, 1, 3, 4, 5, 10, 37] {
        let values = [0_i128, 1, -1, 99, 100, 10_001, -50_000_000, 10_i128.pow(38) - 1];
        let array = Decimal128Array::from(values.to_vec());
        let array: ArrayRef = Arc::new(array.with_precision_and_scale(38, scale).unwrap());
        let texts = fields(plain_field(&array), Arc::clone(&array), Format::Text);
        let binary = fields(plain_field(&array), array, Format::Binary);
        for (text, bytes) in texts.iter().zip(binary) {
            let text = std::str::from_utf8(text.as_ref().unwrap()).unwrap();
            // Neither format has trailing zeros for a numeric without a declared scale.
            assert_eq!(numeric(&bytes.unwrap()), text, "scale {scale}");
        }
    }
}

#[test]
fn wide_and_unsigned_numbers_are_numerics() {
    let wide = i256::from_string("123456789012345678901234567890123456789012345").unwrap();
    let wide = Decimal256Array::from(vec![wide]).with_precision_and_scale(76, 2).unwrap();
    let wide: ArrayRef = Arc::new(wide);
    let bytes = first(plain_field(&wide), wide).unwrap();
    assert_eq!(numeric(&bytes), "1234567890123456789012345678901234567890123.45");
    let unsigned: ArrayRef = Arc::new(UInt64Array::from(vec![u64::MAX]));
    let bytes = first(plain_field(&unsigned), unsigned).unwrap();
    assert_eq!(numeric(&bytes), "18446744073709551615");
}

#[test]
fn columns_without_a_declared_type_are_encoded_by_their_arrow_type() {
    let times = TimestampMicrosecondArray::from(vec![i64::MAX]).with_timezone("UTC");
    let encoded = first(table_field(ColumnType::TimestampTz), Arc::new(times)).unwrap();
    assert_eq!(encoded, i64::MAX.to_be_bytes());
    let value = IntervalMonthDayNano::new(14, -3, 5_000_000);
    let interval: ArrayRef = Arc::new(IntervalMonthDayNanoArray::from(vec![value]));
    let bytes = first(plain_field(&interval), interval).unwrap();
    assert_eq!(hex::encode(bytes), "0000000000001388fffffffd0000000e");
    let uuid = "6f9619ff-8b86-d011-b42d-00c04fc964ff";
    let texts: ArrayRef = Arc::new(StringArray::from(vec![uuid]));
    assert_eq!(first(table_field(ColumnType::Uuid), texts).unwrap().len(), 16);
    let nothing: ArrayRef = Arc::new(NullArray::new(1));
    assert_eq!(first(plain_field(&nothing), nothing), None);
}

#[test]
fn lists_are_arrays() {
    let rows = vec![Some(vec![Some(7), None]), None, Some(vec![])];
    let lists = ListArray::from_iter_primitive::<Int32Type, _, _>(rows);
    let lists: ArrayRef = Arc::new(lists);
    let found = fields(plain_field(&lists), Arc::clone(&lists), Format::Binary);
    let first = Vec::<Option<i32>>::from_sql(&Type::INT4_ARRAY, found[0].as_deref().unwrap());
    assert_eq!(first.unwrap(), [Some(7), None]);
    assert_eq!(found[1], None);
    let empty = Vec::<i32>::from_sql(&Type::INT4_ARRAY, found[2].as_deref().unwrap());
    assert_eq!(empty.unwrap(), [0_i32; 0]);
    let text = fields(plain_field(&lists), lists, Format::Text);
    assert_eq!(text, [Some(b"{7,NULL}".to_vec()), None, Some(b"{}".to_vec())]);
}

#[test]
fn vectors_of_the_catalog_begin_at_zero() {
    let rows = vec![Some(vec![Some(1), Some(2)])];
    let list: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Int16Type, _, _>(rows));
    let field = PgType::of(22).field("indkey", list.data_type().clone());
    assert_eq!(
        hex::encode(first(field, list).unwrap()),
        "0000000100000000000000150000000200000000000000020001000000020002"
    );
}

/// `row(1, 'x'::text, null::int8)`, as PostgreSQL sends it.
#[test]
fn records_hold_the_types_of_their_fields() {
    let columns: Vec<(PgType, ArrayRef)> = vec![
        (PgType::INT4, Arc::new(Int32Array::from(vec![1]))),
        (PgType::TEXT, Arc::new(StringArray::from(vec!["x"]))),
        (PgType::INT8, Arc::new(arrow::array::Int64Array::from(vec![None]))),
    ];
    let columns = columns.into_iter().enumerate().map(|(at, (pg_type, column))| {
        let name = format!("f{}", at + 1);
        (Arc::new(pg_type.field(&name, column.data_type().clone())), column)
    });
    let record: ArrayRef = Arc::new(StructArray::from(columns.collect::<Vec<_>>()));
    let text = fields(plain_field(&record), Arc::clone(&record), Format::Text).remove(0);
    assert_eq!(text, Some(b"(1,x,)".to_vec()));
    assert_eq!(
        hex::encode(first(plain_field(&record), record).unwrap()),
        "0000000300000017000000040000000100000019000000017800000014ffffffff"
    );
}

#[test]
fn wrong_values_are_errors_and_not_panics() {
    let nested = DataType::new_list(DataType::new_list(DataType::Int32, true), true);
    assert_eq!(PgType::of_arrow_field(&Field::new("x", nested, true)), PgType::TEXT);
    let text: ArrayRef = Arc::new(StringArray::from(vec!["not a uuid"]));
    assert_eq!(first(table_field(ColumnType::Uuid), text), None);
    let void: ArrayRef = Arc::new(NullArray::new(1));
    assert_eq!(first(PgType::VOID.field("x", DataType::Null), void), Some(Vec::new()));
}

#[tokio::test]
async fn the_parts_of_a_large_batch_give_its_rows_in_order() {
    let numbers: ArrayRef =
        Arc::new(Int32Array::from_iter((0..20_001).map(|n| (n % 7 > 0).then_some(n))));
    let texts: ArrayRef = Arc::new(StringArray::new_repeated("x".repeat(300), numbers.len()));
    let batch = RecordBatch::try_from_iter([("n", numbers), ("t", texts)]).unwrap();
    let types = [PgType::INT4, PgType::TEXT].map(|own| (own, Format::Text));
    let parts = Rows::in_parts(&batch, &types, TextStyle::default()).await.unwrap();
    assert_eq!(parts.len(), cores().min(2));
    let [found, expected] =
        [parts, [Rows::new(&batch, &types, TextStyle::default()).unwrap()].into()].map(|parts| {
            let mut out = Vec::new();
            parts.into_iter().for_each(|mut rows| while rows.write_next(&mut out) {});
            out
        });
    assert!(found == expected);
}
