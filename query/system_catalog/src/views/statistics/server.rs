//! Statistics of databases and of the whole server.

use std::time::Duration;

use hypertide_meta::Image;
use hypertide_write::waits::survey::SessionSurvey;

use crate::{
    row_source::SystemTableContext,
    typed_row::{signed, typed_row},
};

typed_row! {
    /// Row of `pg_stat_database`.
    pub(crate) struct DatabaseStatisticsRow {
        datid: Oid,
        datname: Name,
        numbackends: Int4,
        xact_commit: Int8,
        xact_rollback: Int8,
        blks_read: Int8,
        blks_hit: Int8,
        tup_returned: Int8,
        tup_fetched: Int8 = 0,
        tup_inserted: Int8,
        tup_updated: Int8,
        tup_deleted: Int8,
        conflicts: Int8 = 0,
        temp_files: Int8,
        temp_bytes: Int8,
        deadlocks: Int8,
        checksum_failures: Option<Int8> = None,
        checksum_last_failure: Option<TimestampTz> = None,
        blk_read_time: Float8 = 0.0,
        blk_write_time: Float8 = 0.0,
        session_time: Float8,
        active_time: Float8,
        idle_in_transaction_time: Float8,
        sessions: Int8,
        sessions_abandoned: Int8,
        sessions_fatal: Int8,
        sessions_killed: Int8,
        stats_reset: Option<TimestampTz>,
    }
}

pub(crate) fn databases(
    context: &SystemTableContext<'_>,
    survey: &SessionSurvey,
) -> Vec<DatabaseStatisticsRow> {
    let millis = |time: Duration| time.as_secs_f64() * 1e3;
    let rows = context.snapshot.image.catalog.databases().map(|database| {
        let counts = survey.statistics.databases.get(&database.id).copied().unwrap_or_default();
        let backends = survey.reports.values().flat_map(|report| &report.backends);
        DatabaseStatisticsRow {
            datid: database.id.oid().into(),
            datname: database.name.clone(),
            numbackends: signed(
                backends.filter(|backend| backend.activity.database == Some(database.id)).count(),
            ),
            xact_commit: signed(counts.commits),
            xact_rollback: signed(counts.rollbacks),
            blks_read: signed(counts.tables.blocks_read),
            blks_hit: signed(counts.tables.blocks_cached),
            tup_returned: signed(counts.tables.rows_read),
            tup_inserted: signed(counts.tables.inserted),
            tup_updated: signed(counts.tables.updated),
            tup_deleted: signed(counts.tables.deleted),
            deadlocks: signed(counts.deadlocks),
            session_time: millis(counts.session_time),
            active_time: millis(counts.active_time),
            idle_in_transaction_time: millis(counts.idle_in_block_time),
            sessions: signed(counts.sessions),
            sessions_abandoned: signed(counts.sessions_abandoned),
            sessions_fatal: signed(counts.sessions_fatal),
            sessions_killed: signed(counts.sessions_killed),
            temp_files: signed(counts.temp_files),
            temp_bytes: signed(counts.temp_bytes),
            stats_reset: counts.reset_at.map(|time| time.timestamp_micros()),
        }
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_stat_database_conflicts`, which only a standby server has.
    pub(crate) struct RecoveryConflictRow {
        datid: Oid,
        datname: Name,
        confl_tablespace: Int8 = 0,
        confl_lock: Int8 = 0,
        confl_snapshot: Int8 = 0,
        confl_bufferpin: Int8 = 0,
        confl_deadlock: Int8 = 0,
    }
}

pub(crate) fn conflicts(image: &Image) -> Vec<RecoveryConflictRow> {
    let databases = image.catalog.databases();
    databases
        .map(|database| RecoveryConflictRow {
            datid: database.id.oid().into(),
            datname: database.name.clone(),
        })
        .collect()
}

typed_row! {
    /// Row of `pg_stat_archiver`.
    pub(crate) struct ArchiverRow {
        archived_count: Int8 = 0,
        last_archived_wal: Option<Text> = None,
        last_archived_time: Option<TimestampTz> = None,
        failed_count: Int8 = 0,
        last_failed_wal: Option<Text> = None,
        last_failed_time: Option<TimestampTz> = None,
        stats_reset: TimestampTz,
    }
}

pub(crate) fn archiver(context: &SystemTableContext<'_>) -> Vec<ArchiverRow> {
    vec![ArchiverRow { stats_reset: context.waits.statistics.started_at.timestamp_micros() }]
}

typed_row! {
    /// Row of `pg_stat_bgwriter`.
    pub(crate) struct BackgroundWriterRow {
        checkpoints_timed: Int8 = 0,
        checkpoints_req: Int8 = 0,
        checkpoint_write_time: Float8 = 0.0,
        checkpoint_sync_time: Float8 = 0.0,
        buffers_checkpoint: Int8 = 0,
        buffers_clean: Int8 = 0,
        maxwritten_clean: Int8 = 0,
        buffers_backend: Int8 = 0,
        buffers_backend_fsync: Int8 = 0,
        buffers_alloc: Int8 = 0,
        stats_reset: TimestampTz,
    }
}

pub(crate) fn background_writer(context: &SystemTableContext<'_>) -> Vec<BackgroundWriterRow> {
    vec![BackgroundWriterRow {
        stats_reset: context.waits.statistics.started_at.timestamp_micros(),
    }]
}

typed_row! {
    /// Row of `pg_stat_wal`.
    pub(crate) struct LogWritesRow {
        wal_records: Int8 = 0,
        wal_fpi: Int8 = 0,
        wal_bytes: Numeric = 0_i64.into(),
        wal_buffers_full: Int8 = 0,
        wal_write: Int8 = 0,
        wal_sync: Int8 = 0,
        wal_write_time: Float8 = 0.0,
        wal_sync_time: Float8 = 0.0,
        stats_reset: TimestampTz,
    }
}

pub(crate) fn log_writes(context: &SystemTableContext<'_>) -> Vec<LogWritesRow> {
    vec![LogWritesRow { stats_reset: context.waits.statistics.started_at.timestamp_micros() }]
}
