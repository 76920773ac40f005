//! Indexes over rows in memory, and the gathering of small parts, return the same rows as segments do.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray as _, Int64Array, RecordBatch, StringArray},
    compute::cast,
    datatypes::{DataType, TimeUnit, TimestampMicrosecondType},
};
use hypertide_proto::{
    ids::Csn,
    predicate::{Predicate, Term, Test, Value},
    time::TimeRange,
};
use hypertide_storage::{ChunkStore, RowsSince, Scan, ScanRequest, batch};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::support::{Gone, commit, config, delete, part_of, request, txn};

/// Number of devices.
const SERIES: i64 = 500;

/// Returns the rows with these times. Some devices and numbers are null.
fn rows_at(times: Range<i64>, texts: &DataType) -> RecordBatch {
    let series = || times.clone().map(|time| (time % 41 != 7).then_some(time % SERIES));
    let names: StringArray = series().map(|number| Some(format!("d{}", number?))).collect();
    let numbers: Int64Array = series().collect();
    let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
    let columns: [(&str, Result<ArrayRef, _>); 6] = [
        ("time", cast(&Int64Array::from_iter_values(times.clone()), &time)),
        ("device", cast(&names, texts)),
        ("bytes", cast(&names, &DataType::Binary)),
        ("small", cast(&numbers, &DataType::Int16)),
        ("exact", cast(&numbers, &DataType::Decimal128(9, 0))),
        ("added", cast(&numbers, &DataType::Int32)),
    ];
    let columns = columns.map(|(name, array)| (name, array.unwrap(), true));
    RecordBatch::try_from_iter_with_nullable(columns).unwrap()
}

async fn insert(store: &Arc<ChunkStore>, csn: u64, rows: &RecordBatch) {
    store.prepare(txn(csn), vec![part_of(1, 0, batch::encode(rows).unwrap())]).await.unwrap();
    store.decide(&[commit(csn, csn, &[(1, csn - 1)])]).unwrap();
}

fn open_scan(store: &ChunkStore, terms: &[Term], snapshot: u64, columns: &[usize]) -> Scan {
    let all = rows_at(0..0, &DataType::Utf8).schema();
    let columns = Arc::new(all.project(columns).unwrap());
    let predicate = Predicate { terms: terms.to_vec() };
    store.scan(ScanRequest { columns, predicate, ..request(1, snapshot) }).unwrap().knowing(all)
}

/// Returns the sorted times of a scan, each with its device if the scan has that column.
fn read_rows(scan: Scan) -> Vec<(i64, Option<String>)> {
    let mut rows = Vec::new();
    for batch in scan.map(Result::unwrap) {
        let times = batch.column(0).as_primitive::<TimestampMicrosecondType>().values();
        let mut devices =
            batch.column_by_name("device").into_iter().flat_map(|all| all.as_string::<i32>());
        rows.extend(times.iter().map(|time| (*time, devices.next().flatten().map(str::to_owned))));
    }
    rows.sort_unstable();
    rows
}

fn random_term(random: &mut StdRng) -> Term {
    let column =
        ["time", "device", "device", "bytes", "small", "exact", "added"][random.random_range(0..7)];
    let kind = random.random_range(0..11);
    let mut value = || match (column, random.random_range(-2..SERIES + 2)) {
        ("device", number) => Value::Text(format!("d{number}")),
        ("bytes", number) => Value::Bytes(format!("d{number}").into_bytes()),
        ("time", number) => Value::Int((number * 27).into()),
        (_, number) => Value::Int(number.into()),
    };
    let test = match kind {
        0 => Test::Lt(value()),
        1 => Test::LtEq(value()),
        2 => Test::Gt(value()),
        3 => Test::GtEq(value()),
        4 => Test::IsNull,
        _ => Test::In((0..[0, 1, 1, 3, 20, 300][kind - 5]).map(|_| value()).collect()),
    };
    Term { column: column.into(), test }
}

#[tokio::test]
async fn random_scans_return_the_same_rows_before_and_after_a_flush() {
    let dir = tempfile::tempdir().unwrap();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    let mut start = 0;
    for csn in 1..=40 {
        let count = if csn == 9 { 10_000 } else { [1, 8, 9, 100, 300][csn as usize % 5] };
        let texts = if csn % 3 == 0 { batch::texts_type() } else { DataType::Utf8 };
        let mut rows = rows_at(start..start + count, &texts);
        if csn % 7 == 0 {
            rows.remove_column(5);
        }
        insert(&store, csn, &rows).await;
        start += count;
    }
    let gone = Gone { snapshot: 20, device: "d1".into(), until: start };
    store.prepare(txn(41), vec![delete(1, 0, &gone)]).await.unwrap();
    store.decide(&[commit(41, 41, &[(1, 40)])]).unwrap();
    let run_scan = |seed| {
        let mut random = StdRng::seed_from_u64(seed);
        let terms: Vec<Term> = (0..=seed % 2).map(|_| random_term(&mut random)).collect();
        let snapshot = [12, 40, 41][random.random_range(0..3)];
        let scan = open_scan(&store, &terms, snapshot, &[0, 1, 2][..random.random_range(1..4)]);
        let since = RowsSince { time: TimeRange::ALL, after: Csn(6) };
        read_rows(if seed % 5 == 0 { scan.since("time", vec![since]).unwrap() } else { scan })
    };
    let in_memory: Vec<_> = (0..200).map(run_scan).collect();
    assert!(in_memory.iter().filter(|rows| !rows.is_empty()).count() > 80);
    store.flush(&[]).unwrap();
    for (seed, rows) in (0..).zip(in_memory) {
        assert!(rows == run_scan(seed), "seed {seed}");
    }
}

#[tokio::test]
async fn the_rows_of_a_series_come_as_one_batch_and_no_other_row_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    for csn in 1..=20 {
        insert(&store, csn, &rows_at(0..2 * SERIES, &batch::texts_type())).await;
    }
    let terms = [Term { column: "device".into(), test: Test::In(vec![Value::Text("d3".into())]) }];
    let mut scan = open_scan(&store, &terms, 20, &[]);
    let sizes: Vec<usize> = scan.by_ref().map(|batch| batch.unwrap().num_rows()).collect();
    assert_eq!(sizes, [40]);
    assert_eq!(scan.stats().rows_skipped, 0);
}

#[tokio::test]
async fn a_scan_for_nulls_reads_no_part_without_one() {
    let dir = tempfile::tempdir().unwrap();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    for (csn, times) in (1..).zip([0..7, 7..8, 8..40]) {
        insert(&store, csn, &rows_at(times, &batch::texts_type())).await;
    }
    let mut scan =
        open_scan(&store, &[Term { column: "device".into(), test: Test::IsNull }], 3, &[]);
    assert_eq!(scan.by_ref().map(|batch| batch.unwrap().num_rows()).sum::<usize>(), 1);
    assert_eq!(scan.stats().rows_skipped, 0);
}

#[tokio::test]
async fn long_texts_are_not_gathered_without_bound() {
    let dir = tempfile::tempdir().unwrap();
    let store = ChunkStore::open(config(dir.path())).unwrap();
    for (csn, mebibytes) in (1..).zip([3, 3, 3, 9, 1]) {
        let (schema, mut columns, _) = rows_at(0..1, &DataType::Utf8).into_parts();
        columns[1] = Arc::new(StringArray::from(vec!["x".repeat(mebibytes << 20)]));
        insert(&store, csn, &RecordBatch::try_new(schema, columns).unwrap()).await;
    }
    let sizes = open_scan(&store, &[], 5, &[1]).map(|batch| batch.unwrap().num_rows());
    assert_eq!(sizes.collect::<Vec<_>>(), [2, 1, 1, 1]);
}
