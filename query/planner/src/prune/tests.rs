//! Tests the rule of chunk exclusion: no row that passes the filters lies in an excluded chunk.

use std::sync::Arc;

use arrow::array::{BooleanArray, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use datafusion::{
    common::cast::as_boolean_array,
    logical_expr::{Expr, LogicalPlan, expr_rewriter::unnormalize_col, lit, utils::conjunction},
    physical_expr::planner::logical2physical,
};
use hypertide_meta::catalog::{Dimension, Hypertable, Rule, Table, TableKind};
use hypertide_proto::{
    ids::{DimensionId, NodeId, TableId},
    partition::{HashKey, bucket, bucket_range, hash},
    schema::{Column, ColumnType, TableSchema},
    time::{DAY_MICROS, TimeRange},
};
use hypertide_sql::{
    Error,
    binder::{
        self, bind_query,
        schema::{Schema, TableDefinition},
    },
    lower::{self, Strictness, lower_query, optimize},
    parser::one_statement,
};
use proptest::prelude::*;
use sqlparser::ast::Statement as Ast;

use super::{Predicate, condition, implied_terms, predicate};
use crate::stored_table::StoredTable;

const PARTITIONS: u16 = 3;
const INTERVAL: i64 = DAY_MICROS;

fn table() -> Table {
    let column = |name: &str, column_type| Column::new(name, column_type);
    let dimension =
        |id, name: &str, rule| Dimension { id: DimensionId(id), column: name.to_owned(), rule };
    let buckets = vec![vec![NodeId(1)]; usize::from(PARTITIONS)];
    let columns = vec![
        column("time", ColumnType::TimestampTz),
        column("location", ColumnType::Text),
        column("value", ColumnType::BigInt),
    ];
    Table {
        id: TableId(1),
        schema: "public".to_owned(),
        name: "t".to_owned(),
        owner: "hypertide".to_owned(),
        columns: TableSchema::of(columns),
        version: 1,
        oldest: 1,
        trial: None,
        materialized: None,
        foreign_keys: Vec::new(),
        referenced_by: Vec::new(),
        replaced_up_to: None,
        triggers: Vec::new(),
        disabled_keys: Vec::new(),
        security: Default::default(),
        copies: None,
        dropped: Vec::new(),
        kind: TableKind::Hypertable(Hypertable {
            attached_unasked: Vec::new(),
            blocked: Vec::new(),
            compression: None,
            distributed: true,
            dimensions: vec![
                dimension(1, "time", Rule::Time { interval: INTERVAL, now_function: None }),
                dimension(2, "location", Rule::Hash { buckets }),
            ],
            replication_factor: 1,
            inherits_factor: false,
            min_in_sync: 1,
            data_nodes: vec![NodeId(1)],
            chunk_schema: "s".to_owned(),
            chunk_prefix: "p".to_owned(),
            next_chunk: 1,
        }),
        created_ms: 0,
    }
}

/// Schema in which every name stands for [`table`].
struct OneTable;

impl Schema for OneTable {
    fn table(
        &self,
        _schema: Option<&str>,
        _name: &str,
    ) -> Result<Option<Arc<TableDefinition>>, Error> {
        Ok(Some(StoredTable::definition(&table())))
    }
}

/// Returns a condition as the scan gets it from the optimizer: with casts and folded constants.
fn filter(sql: &str) -> Expr {
    let text = format!("SELECT * FROM t WHERE {sql}");
    let Ast::Query(query) = one_statement(&text).unwrap() else { panic!("{text} is no query") };
    let session =
        binder::Environment { text: &text, style: Default::default(), ..Default::default() };
    let query = bind_query(&query, &OneTable, &session).unwrap();
    let environment = lower::Environment {
        parameters: Vec::new(),
        transaction_start: 1000 * DAY_MICROS,
        statement_start: 1000 * DAY_MICROS,
        style: Default::default(),
    };
    let plan = lower_query(&query, &environment, Strictness::Eager).unwrap().plan;
    let mut plan = &optimize(plan, Arc::default()).unwrap();
    while let [input] = plan.inputs()[..] {
        plan = input;
    }
    match plan {
        LogicalPlan::TableScan(scan) => {
            unnormalize_col(conjunction(scan.filters.clone()).unwrap_or(lit(true)))
        }
        LogicalPlan::EmptyRelation(_) => lit(false),
        other => panic!("{other} is no scan"),
    }
}

#[derive(Clone, Debug)]
struct Row {
    time: i64,
    location: Option<String>,
    value: i64,
}

impl Row {
    fn slices(&self) -> Vec<TimeRange> {
        let hashed = hash(self.location.as_deref().map_or(HashKey::Null, HashKey::Text));
        let bucket = bucket_range(bucket(hashed, PARTITIONS), PARTITIONS);
        vec![TimeRange::aligned(self.time, INTERVAL), bucket]
    }
}

fn passes(filter: &Expr, row: &Row) -> bool {
    let time = TimestampMicrosecondArray::from(vec![row.time]).with_timezone("UTC");
    let batch = RecordBatch::try_new(
        table().columns.to_arrow(),
        vec![
            Arc::new(time),
            Arc::new(StringArray::from(vec![row.location.as_deref()])),
            Arc::new(Int64Array::from(vec![row.value])),
        ],
    );
    let expr = logical2physical(filter, &table().columns.to_arrow());
    let result = expr.evaluate(&batch.expect("a row")).expect("it is evaluated");
    let array = result.into_array(1).expect("one row");
    let array: &BooleanArray = as_boolean_array(&array).expect("a filter is boolean");
    array.iter().next().flatten().unwrap_or(false)
}

fn rows() -> impl Strategy<Value = Row> {
    let location = prop_oneof![
        Just(None),
        prop::sample::select(vec!["Seattle", "New York", "Berlin", "x"])
            .prop_map(|l| Some(l.to_owned())),
    ];
    // Times before and after 1970, on full hours and between them.
    let time = (-100i64..100, prop::sample::select(vec![0i64, 1, -1, 1_800_000_000]));
    (time, location, -3i64..3).prop_map(|((hour, off), location, value)| Row {
        time: hour * 3_600_000_000 + off,
        location,
        value,
    })
}

fn terms() -> impl Strategy<Value = String> {
    let op = prop::sample::select(vec!["<", "<=", "=", ">=", ">", "<>"]);
    let stamp = (-4i64..4, 0i64..24).prop_map(|(day, hour)| {
        let time = chrono::DateTime::from_timestamp(day * 86_400 + hour * 3600, 0);
        time.expect("in range").format("%Y-%m-%d %H:%M:%S").to_string()
    });
    let day = (-4i64..4).prop_map(|day| {
        let time = chrono::DateTime::from_timestamp(day * 86_400, 0).expect("in range");
        time.format("%Y-%m-%d").to_string()
    });
    let place = prop::sample::select(vec!["Seattle", "New York", "Berlin", "y"]);
    prop_oneof![
        (op.clone(), stamp.clone()).prop_map(|(op, t)| format!("time {op} TIMESTAMPTZ '{t}Z'")),
        (op.clone(), stamp.clone()).prop_map(|(op, t)| format!("TIMESTAMP '{t}' {op} time")),
        (op.clone(), stamp.clone()).prop_map(|(op, t)| format!("time {op} '{t}'")),
        (op.clone(), day.clone()).prop_map(|(op, d)| format!("time {op} DATE '{d}'")),
        (op.clone(), day.clone()).prop_map(|(op, d)| format!("CAST(time AS DATE) {op} DATE '{d}'")),
        (op.clone(), stamp.clone())
            .prop_map(|(op, t)| format!("time_bucket('7 hours', time) {op} TIMESTAMPTZ '{t}Z'")),
        (op.clone(), stamp.clone()).prop_map(|(op, t)| format!(
            "time_bucket('1 day', time, 'Europe/Berlin') {op} TIMESTAMPTZ '{t}Z'"
        )),
        (op.clone(), stamp.clone())
            .prop_map(|(op, t)| format!("time_bucket('1 month', time) {op} TIMESTAMPTZ '{t}Z'")),
        (op.clone(), day).prop_map(|(op, d)| format!("date_trunc('week', time) {op} DATE '{d}'")),
        (stamp.clone(), stamp).prop_map(|(a, b)| format!("time BETWEEN '{a}' AND '{b}'")),
        (op.clone(), "extract\\(epoch FROM|date_part\\('epoch',", -100i64..100, "|\\.000001|\\.5")
            .prop_map(|(op, call, hour, rest)| format!("{call} time) {op} {}{rest}", hour * 3600)),
        (op.clone(), place.clone()).prop_map(|(op, place)| format!("location {op} '{place}'")),
        (place.clone(), place)
            .prop_map(|(a, b)| format!("location IN ('{a}', '{b}', 'p', 'q', 'r')")),
        Just("location IS NULL".to_owned()),
        Just("location IS NOT NULL".to_owned()),
        (op, -3i64..3).prop_map(|(op, value)| format!("value {op} {value}")),
    ]
}

fn filters() -> impl Strategy<Value = String> {
    terms().prop_recursive(3, 8, 2, |inner| {
        prop_oneof![
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a}) AND ({b})")),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a}) OR ({b})")),
            inner.prop_map(|a| format!("NOT ({a})")),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn pruning_never_loses_a_row(sql in filters(), rows in prop::collection::vec(rows(), 12)) {
        let (table, filter) = (table(), filter(&sql));
        let condition = condition(&table, std::slice::from_ref(&filter));
        for row in rows {
            if passes(&filter, &row) {
                prop_assert!(condition.may_hold(&row.slices()), "{sql}: {filter} loses {row:?}");
                let span = condition.time_span();
                prop_assert!(span.is_some_and(|span| span.contains(row.time)), "{sql}: {span:?}");
            }
        }
    }
}

/// Returns how many of 30 chunks, ten days times three buckets, are read.
fn kept(sql: &str) -> usize {
    let (table, filter) = (table(), filter(sql));
    let condition = condition(&table, &[filter]);
    let days = (0..10).map(|day| TimeRange::aligned(day * INTERVAL, INTERVAL));
    let all = days.flat_map(|day| (0..PARTITIONS).map(move |b| [day, bucket_range(b, PARTITIONS)]));
    all.filter(|slices| condition.may_hold(slices)).count()
}

#[test]
fn filters_leave_chunks_out() {
    let cases = [
        ("value > 1", 30),
        ("time >= '1970-01-03'", 24),
        ("time < '1970-01-03'", 6),
        ("time <= '1970-01-03'", 9),
        ("time = '1970-01-03 12:00:00'", 3),
        ("time BETWEEN '1970-01-02' AND '1970-01-03'", 6),
        ("location = 'Seattle'", 10),
        ("location = 'Seattle' AND time < '1970-01-02'", 1),
        ("location = 'Seattle' AND location = 'New York' AND value = 1", 0),
        ("time < '1970-01-02' OR time >= '1970-01-09'", 9),
        ("time > '1970-01-05' AND time < '1970-01-04'", 0),
        ("time_bucket('1 day', time) = '1970-01-02'", 3),
        ("time_bucket('1 hour', time) < '1970-01-02'", 6),
        ("time_bucket('1 hour', time) >= '1970-01-10'", 3),
        ("CAST(time AS DATE) = '1970-01-02'", 3),
        ("extract(epoch FROM time) BETWEEN 90000 AND 93600", 3),
        ("date_part('epoch', time) < 3600", 3),
        ("time_bucket('1 hour', time, '+05:30') >= '1970-01-10'", 6),
        ("time > now()", 0),
        ("time > now() - INTERVAL '1 hour' AND value = 1", 0),
        ("location IS NULL", 10),
        ("false", 0),
        ("(location = 'Seattle' AND time < '1970-01-02') OR time >= '1970-01-10'", 4),
        ("location = 'Seattle' OR value = 1", 30),
    ];
    for (sql, expected) in cases {
        assert_eq!(kept(sql), expected, "{sql}: {}", filter(sql));
    }
}

#[test]
fn reference_tables_are_never_pruned() {
    let table = Table { kind: TableKind::Reference, ..table() };
    let condition = condition(&table, &[filter("time > now() AND location = 'x'")]);
    assert!(condition.may_hold(&[]));
    assert_eq!(condition.time_span(), Some(TimeRange::ALL));
}

#[test]
fn predicates_keep_only_what_zone_maps_can_answer() {
    let cases = [
        ("value > 1 AND location = 'x'", "value > 1 and location in ('x')"),
        ("value = 1 OR value = 2", "value in (1, 2)"),
        ("value = 1 OR location = 'x'", "true"),
        ("location IN ('a', 'b', 'c', 'd', 'e')", "location in ('a', 'b', 'c', 'd', 'e')"),
        ("value + 1 > 2 AND location IS NULL", "location is null"),
        ("time >= '1970-01-02'", "time >= 86400000000"),
    ];
    for (sql, expected) in cases {
        assert_eq!(predicate(&table(), &[filter(sql)]).to_string(), expected, "{sql}");
    }
}

#[test]
fn functions_of_time_imply_bounds() {
    for (sql, expected) in [
        ("time::date = '1970-01-02'", "time >= 86400000000 and time < 172800000000"),
        ("extract(epoch FROM time) >= 60", "time >= 58000001"),
        ("extract(hour FROM time) = 3", "true"),
        ("time >= '1970-01-02'", "true"),
    ] {
        let terms = implied_terms(&table(), &[filter(sql)]);
        assert_eq!(Predicate { terms }.to_string(), expected, "{sql}");
    }
}

#[test]
fn values_that_lie_far_from_their_time_keep_their_rows() {
    // 2025-03-30 01:00 UTC, when clocks in Berlin jump from 02:00 to 03:00.
    let row = Row { time: 1_743_296_400_000_000, location: None, value: 0 };
    for sql in [
        "time_bucket('1 hour', time, 'Europe/Berlin', \"offset\" => '30 min') >= '2025-03-30 01:30Z'",
        "time_bucket('1 hour', time, interval '1 month') < '2025-03-28 02:00Z'",
        "time_bucket('1 hour', time, 'UTC', \"offset\" => '1 month') < '2025-03-28 02:00Z'",
        "time AT TIME ZONE 'UTC+30' = '2025-03-28 19:00'",
        "time AT TIME ZONE coalesce(location, 'UTC-100') > '2025-04-03'",
    ] {
        let filter = filter(sql);
        assert!(passes(&filter, &row), "{sql}");
        assert!(condition(&table(), &[filter]).time_span().unwrap().contains(row.time), "{sql}");
    }
}
