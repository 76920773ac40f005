//! Columns of types that chunk stores keep in another form than Arrow's keep their values in segments and in the journal.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BinaryArray, Int64Array, RecordBatch, StringArray},
    compute::{concat_batches, sort_to_indices, take_record_batch},
    datatypes::{DataType, Field, SchemaRef},
};
use hypertide_proto::schema::{CatalogType, Column, ColumnType, TableSchema};
use hypertide_storage::{ChunkStore, ScanRequest, batch};

use crate::support::*;

const NAMES: [&str; 6] =
    ["oid", "numeric", "interval", "time without time zone", "text[]", "character(3)"];

fn columns() -> Vec<Column> {
    let column = |name: &&str| {
        Column::new(name, ColumnType::Catalog(name.parse().expect("columns can have it")))
    };
    NAMES.iter().map(column).collect()
}

/// Returns rows with these numbers in the form of the chunk store.
fn rows(schema: &SchemaRef, numbers: Range<i64>) -> RecordBatch {
    let text = |number: i64| format!("{number:03}\u{7f}");
    let values = |field: &Arc<Field>| -> ArrayRef {
        match field.data_type() {
            DataType::Int64 => Arc::new(Int64Array::from_iter_values(numbers.clone())),
            DataType::Binary => Arc::new(BinaryArray::from_iter_values(numbers.clone().map(text))),
            _ => Arc::new(StringArray::from_iter_values(numbers.clone().map(text))),
        }
    };
    let columns = schema.fields().iter().map(values).collect();
    RecordBatch::try_new(Arc::clone(schema), columns).unwrap()
}

#[tokio::test]
async fn values_come_back_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let schema = TableSchema::of(columns()).to_stored();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    for (number, range) in [(1, 0..100), (2, 100..120)] {
        let encoded = batch::encode(&rows(&schema, range)).unwrap();
        store.prepare(txn(number), vec![part_of(1, 0, encoded)]).await.unwrap();
        store.decide(&[commit(number, number * 10, &[(1, (number - 1) * 10)])]).unwrap();
        if number == 1 {
            store.flush(&[]).unwrap();
        }
    }
    drop(store);

    // One commit is in a segment, the other one only in the journal. Both lack the last column.
    let store = ChunkStore::open(config(dir.path())).unwrap();
    let added = ColumnType::Catalog(CatalogType::NUMERIC);
    let added = Column { older: Some("\u{0}\u{ff}".to_owned()), ..Column::new("added", added) };
    let wanted = TableSchema::of([columns(), vec![added]].concat()).to_stored();
    let scan = store.scan(ScanRequest { columns: Arc::clone(&wanted), ..request(1, 99) }).unwrap();
    let found: Vec<RecordBatch> = scan.map(Result::unwrap).collect();
    let found = concat_batches(&wanted, &found).unwrap();
    let found = take_record_batch(&found, &sort_to_indices(found.column(0), None, None).unwrap());
    let found = found.unwrap();
    let known: Vec<usize> = (0..NAMES.len()).collect();
    assert_eq!(found.project(&known).unwrap().columns(), rows(&schema, 0..120).columns());
    let older = found.column(NAMES.len()).as_binary::<i32>();
    assert!(older.len() == 120 && older.iter().all(|value| value == Some(b"\0\xff".as_slice())));
}
