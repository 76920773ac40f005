//! Functions that monitoring tools call: counters of tables and their reset, positions in the log, and `pg_sleep`.

use std::{sync::Arc, time::Duration};

use arrow::{
    array::{
        ArrayRef, AsArray as _, Int64Array, StringArray, TimestampMicrosecondArray, UInt64Array,
        new_null_array,
    },
    datatypes::{DataType, Float64Type, UInt32Type},
};
use datafusion::logical_expr::ScalarUDF;
use hypertide_planner::catalog_function::CatalogFunction;
use hypertide_proto::{ids::TableId, schema::UTC};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
    statistics::{ResetTarget, TableCounters, row_counts::RowEstimate},
};
use hypertide_sql::pg_types::{catalog::catalog, pg_type::PgType};
use hypertide_system_catalog::{pg_catalog, typed_row::signed};

use crate::session::{Frame, sequences::wait_for};

const QUERY_CANCELED: &str = "57014";

type BatchResult = Result<ArrayRef, Error>;
type BatchBody = fn(&BatchCall<'_>) -> BatchResult;

const FUNCTIONS: &[(&str, BatchBody)] = &[
    ("pg_conf_load_time", start_time),
    ("pg_current_wal_flush_lsn", log_position),
    ("pg_current_wal_insert_lsn", log_position),
    ("pg_current_wal_lsn", log_position),
    ("pg_last_wal_receive_lsn", standby_state),
    ("pg_last_wal_replay_lsn", standby_state),
    ("pg_last_xact_replay_timestamp", standby_state),
    ("pg_postmaster_start_time", start_time),
    ("pg_sleep", sleep),
    // Each statement reads the newest counters.
    ("pg_stat_clear_snapshot", return_void),
    ("pg_stat_force_next_flush", return_void),
    ("pg_stat_get_blocks_fetched", |call| {
        read_counter(call, |table| table.blocks_read + table.blocks_cached)
    }),
    ("pg_stat_get_blocks_hit", |call| read_counter(call, |table| table.blocks_cached)),
    ("pg_stat_get_dead_tuples", |call| read_estimate(call, |table| table.dead_rows)),
    ("pg_stat_get_live_tuples", |call| read_estimate(call, |table| table.rows)),
    ("pg_stat_get_numscans", |call| read_counter(call, |table| table.sequential_scans())),
    ("pg_stat_get_tuples_deleted", |call| read_counter(call, |table| table.deleted)),
    ("pg_stat_get_tuples_inserted", |call| read_counter(call, |table| table.inserted)),
    ("pg_stat_get_tuples_returned", |call| read_counter(call, |table| table.sequential_rows())),
    ("pg_stat_get_tuples_updated", |call| read_counter(call, |table| table.updated)),
    ("pg_stat_reset", reset_counters),
    ("pg_stat_reset_single_table_counters", reset_counters),
    ("pg_stat_statements_reset", reset_statements),
];

/// A call for a batch of rows.
struct BatchCall<'a> {
    name: &'a str,
    frame: &'a Frame,
    argument: Option<&'a ArrayRef>,
    rows: usize,
    result: &'a DataType,
}

pub(super) fn find(name: &str, frame: &Frame) -> Option<ScalarUDF> {
    let (name, body) = *FUNCTIONS.iter().find(|(known, _)| *known == name)?;
    let declared =
        catalog().procedures(name).first().map_or(PgType::VOID, |own| PgType::of(own.result));
    // The only value of the type `void` is an empty text.
    let result =
        if declared == PgType::VOID { DataType::Utf8 } else { catalog().arrow_type(declared) };
    let frame = frame.clone();
    let return_type = result.clone();
    let apply = move |arguments: &[ArrayRef], rows| {
        Ok(body(&BatchCall {
            name,
            frame: &frame,
            argument: arguments.first(),
            rows,
            result: &result,
        })?)
    };
    Some(CatalogFunction::volatile_udf(name, return_type, Arc::new(apply)))
}

fn return_void(call: &BatchCall<'_>) -> BatchResult {
    Ok(Arc::new(StringArray::from(vec![""; call.rows])))
}

/// Returns NULL, since no node is a standby server.
fn standby_state(call: &BatchCall<'_>) -> BatchResult {
    Ok(new_null_array(call.result, call.rows))
}

fn start_time(call: &BatchCall<'_>) -> BatchResult {
    let micros = call.frame.engine.waits.statistics.started_at.timestamp_micros();
    Ok(Arc::new(TimestampMicrosecondArray::from_value(micros, call.rows).with_timezone(UTC)))
}

/// Returns the position of the statement's snapshot in the Raft log.
fn log_position(call: &BatchCall<'_>) -> BatchResult {
    Ok(Arc::new(UInt64Array::from_value(call.frame.snapshot.index(), call.rows)))
}

fn sleep(call: &BatchCall<'_>) -> BatchResult {
    let seconds =
        call.argument.expect("the binder has resolved the call").as_primitive::<Float64Type>();
    let seconds: f64 = seconds.iter().flatten().map(|seconds| seconds.max(0.0)).sum();
    let cancelled = |reason| {
        Err(Error::of(QUERY_CANCELED, format_args!("canceling statement due to {reason}")))
    };
    wait_for(async {
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs_f64(seconds.min(u32::MAX.into()))) => return_void(call),
            () = tokio::time::sleep_until(call.frame.deadline.into()) => cancelled("statement timeout"),
            () = call.frame.facts.waiter.interrupted() => cancelled("user request"),
        }
    })
}

fn read_counter(call: &BatchCall<'_>, counter: fn(TableCounters) -> u64) -> BatchResult {
    let Frame { engine, facts, .. } = call.frame;
    let ask = || engine.waits.survey_statistics(&facts.waiter);
    let survey = wait_for(async { Ok(facts.statistics.get_or_init(ask).await) })?;
    Ok(map_tables(call, |table| counter(survey.statistics.of_table(table))))
}

fn read_estimate(call: &BatchCall<'_>, figure: fn(RowEstimate) -> u64) -> BatchResult {
    let Frame { engine, snapshot, .. } = call.frame;
    Ok(map_tables(call, |table| {
        figure(engine.waits.statistics.row_counts.estimate(&snapshot.image.catalog, table))
    }))
}

/// Computes a figure for each OID. As in PostgreSQL, it is 0 for an OID without statistics.
fn map_tables(call: &BatchCall<'_>, figure: impl Fn(TableId) -> u64) -> ArrayRef {
    let oids =
        call.argument.expect("the binder has resolved the call").as_primitive::<UInt32Type>();
    Arc::new(
        oids.iter()
            .map(|oid| Some(signed(find_table(call, oid?).map_or(0, &figure))))
            .collect::<Int64Array>(),
    )
}

fn find_table(call: &BatchCall<'_>, oid: u32) -> Option<TableId> {
    Some(pg_catalog::relation(&call.frame.snapshot.image, oid)?.id())
}

fn reset_counters(call: &BatchCall<'_>) -> BatchResult {
    let Frame { engine, facts, rights, snapshot, .. } = call.frame;
    rights.check(Right::Define, Object::Function(call.name))?;
    let targets: Vec<ResetTarget> = match call.argument {
        Some(oids) => oids
            .as_primitive::<UInt32Type>()
            .iter()
            .filter_map(|oid| find_table(call, oid?))
            .map(ResetTarget::Table)
            .collect(),
        None => vec![ResetTarget::Database(snapshot.image.catalog.database_id()); call.rows.min(1)],
    };
    wait_for(async {
        for target in targets {
            engine.waits.reset_statistics(&facts.waiter, target).await;
        }
        return_void(call)
    })
}

fn reset_statements(call: &BatchCall<'_>) -> BatchResult {
    let Frame { engine, facts, rights, .. } = call.frame;
    rights.check(Right::Define, Object::Function(call.name))?;
    if call.argument.is_some() {
        return Err(Error::unsupported(format_args!("{} with arguments", call.name)));
    }
    wait_for(async {
        if call.rows > 0 {
            engine.waits.reset_statement_totals(&facts.waiter).await;
        }
        return_void(call)
    })
}
