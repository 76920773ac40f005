//! `pg_stat_statements`: the totals of all access nodes.

use std::collections::BTreeMap;

use hypertide_runtime::{
    access::{Object, Right},
    backends::statement_totals::ShapeTotals,
};
use hypertide_write::waits::survey::SessionSurvey;

use crate::{
    row_source::SystemTableContext,
    typed_row::{signed, typed_row},
};

pub(crate) const NAME: &str = "pg_stat_statements";

typed_row! {
    /// Row of `pg_stat_statements`. Planning and I/O have no times of their own, as with PostgreSQL's defaults.
    pub(crate) struct StatementTotalsRow {
        userid: Oid,
        dbid: Oid,
        toplevel: Bool = true,
        queryid: Option<Int8>,
        query: Text,
        plans: Int8 = 0,
        total_plan_time: Float8 = 0.0,
        min_plan_time: Float8 = 0.0,
        max_plan_time: Float8 = 0.0,
        mean_plan_time: Float8 = 0.0,
        stddev_plan_time: Float8 = 0.0,
        calls: Int8,
        total_exec_time: Float8,
        min_exec_time: Float8,
        max_exec_time: Float8,
        mean_exec_time: Float8,
        stddev_exec_time: Float8,
        rows: Int8,
        shared_blks_hit: Option<Int8> = None,
        shared_blks_read: Option<Int8> = None,
        shared_blks_dirtied: Option<Int8> = None,
        shared_blks_written: Option<Int8> = None,
        local_blks_hit: Option<Int8> = None,
        local_blks_read: Option<Int8> = None,
        local_blks_dirtied: Option<Int8> = None,
        local_blks_written: Option<Int8> = None,
        temp_blks_read: Option<Int8> = None,
        temp_blks_written: Option<Int8> = None,
        blk_read_time: Float8 = 0.0,
        blk_write_time: Float8 = 0.0,
        temp_blk_read_time: Float8 = 0.0,
        temp_blk_write_time: Float8 = 0.0,
        wal_records: Option<Int8> = None,
        wal_fpi: Option<Int8> = None,
        wal_bytes: Option<Numeric> = None,
    }
}

pub(crate) fn totals(
    context: &SystemTableContext<'_>,
    survey: &SessionSurvey,
) -> Vec<StatementTotalsRow> {
    let mut sums = BTreeMap::<_, ShapeTotals>::new();
    for (key, own) in survey.reports.values().flat_map(|report| &report.totals) {
        sums.entry(key).and_modify(|sum| sum.merge(own)).or_insert_with(|| own.clone());
    }
    let sees_all = context.rights.allows(Right::Monitor, Object::View(NAME));
    let role = context.snapshot.image.catalog.role_id(context.rights.name());
    let rows = sums.into_iter().map(|(key, own)| {
        let is_visible = sees_all || role == Some(key.role);
        StatementTotalsRow {
            userid: key.role.0.into(),
            dbid: key.database.oid().into(),
            queryid: is_visible.then_some(key.shape.cast_signed()),
            calls: signed(own.calls),
            total_exec_time: own.total_ms,
            min_exec_time: own.min_ms,
            max_exec_time: own.max_ms,
            mean_exec_time: own.mean_ms(),
            stddev_exec_time: (own.deviation / own.calls as f64).sqrt(),
            rows: signed(own.rows),
            query: if is_visible { own.text } else { "<insufficient privilege>".to_owned() },
        }
    });
    rows.collect()
}
