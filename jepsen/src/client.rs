//! Connection of a client to an access node: turns an [`Action`] into a statement, and its response into an answer.
//!
//! A statement that the server refused with an SQLSTATE did not take effect. Its outcome is unknown if the SQLSTATE is
//! of class 08, if the node was shutting down (57P01, 57P02), after an internal error, after a timeout, and after a
//! lost connection.

mod bulk_load;
pub(crate) mod collectors;
mod housekeeping;
mod locking;
mod open_blocks;
pub(crate) mod paused_read;
mod rollups;
pub(crate) mod savepoints;
mod sessions;
pub(crate) mod updates;

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use chrono::DateTime;
use futures::SinkExt;
use tokio_postgres::{
    Client as Pg, SimpleQueryMessage, SimpleQueryRow,
    error::SqlState,
    types::{ToSql, Type},
};

use crate::{
    cluster::{Node, admin, certificates::Login},
    config::Config,
    flight,
    history::{Action, Answer, EntryTable, Figures, Filter, Outcome, Path, runs},
    workload::{
        caggs,
        rows::{Row, Source},
    },
};

/// Time limit for connecting.
const CONNECT_LIMIT: Duration = Duration::from_secs(4);
/// Rows in each statement of a batch.
const BATCH_ROWS: usize = 3;

/// A failed operation.
#[derive(Debug)]
pub(crate) struct Failure {
    /// [`Outcome::Fail`] or [`Outcome::Info`].
    pub(crate) outcome: Outcome,
    /// SQLSTATE, or a word for failures without one.
    pub(crate) state: String,
    /// Error message.
    pub(crate) message: String,
    /// True if the connection must be replaced.
    pub(crate) lost: bool,
}

impl Failure {
    /// Creates a failure with an unknown outcome: there was no response, or none in time.
    pub(crate) fn unknown(state: &str, message: impl ToString) -> Self {
        let (state, message) = (state.to_owned(), message.to_string());
        Self { outcome: Outcome::Info, state, message, lost: true }
    }

    /// Creates a failure of a statement that certainly did not take effect.
    pub(crate) fn never(state: &str, message: impl ToString) -> Self {
        Self { outcome: Outcome::Fail, ..Self::unknown(state, message) }
    }
}

impl From<tokio_postgres::Error> for Failure {
    fn from(error: tokio_postgres::Error) -> Self {
        let Some(server) = error.as_db_error() else {
            return Self::unknown("lost", error);
        };
        let state = server.code().code();
        let unsure = state.starts_with("08")
            || matches!(state, "57P01" | "57P02")
            || state.starts_with("XX");
        Self {
            outcome: if unsure { Outcome::Info } else { Outcome::Fail },
            state: state.to_owned(),
            message: server.message().to_owned(),
            lost: matches!(state, "57P01" | "57P02" | "XX000"),
        }
    }
}

/// A connection, over the PostgreSQL protocol and Flight SQL.
#[derive(Debug)]
pub(crate) struct Client {
    pg: Pg,
    /// Address of the access node.
    ip: std::net::Ipv4Addr,
    socket_task: tokio::task::AbortHandle,
    flight: flight::Client,
    /// Login at a secured cluster, also for requests to cancel a statement.
    login: Option<Login>,
    /// Prepared INSERT of one row, created when it is first needed.
    prepared: Option<tokio_postgres::Statement>,
    source: Source,
    /// Replication factor of the tables that the client creates.
    replication: u8,
    limit: Duration,
}

impl Client {
    /// Connects to an access node. Statements time out after `limit`.
    pub(crate) async fn connect(
        node: &Node,
        config: &Config,
        limit: Duration,
    ) -> Result<Self, Failure> {
        let pg = admin::connect_abortable(node, CONNECT_LIMIT).await;
        let (pg, socket_task) =
            pg.map_err(|error| Failure::never("connect", format_args!("{error:#}")))?;
        // A dead node keeps its locks for 30 s. If all clients waited for one, the whole cluster would seem to pause.
        let mut set = format!(
            "SET statement_timeout = {}; SET lock_timeout = {}",
            limit.as_millis() * 3 / 4,
            limit.as_millis() / 2
        );
        if config.workload == crate::workload::aggregate::EXCHANGE.name {
            set += "; SET hypertide.exchange_min_rows = 0";
        }
        match tokio::time::timeout(CONNECT_LIMIT, pg.batch_execute(&set)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return Err(Failure::never("connect", error)),
            Err(_) => return Err(Failure::never("connect", "no answer")),
        }
        let flight = flight::Client::new(node).map_err(|error| Failure::never("connect", error))?;
        Ok(Self {
            pg,
            ip: node.ip,
            socket_task,
            flight,
            login: node.login.clone(),
            prepared: None,
            source: config.source(),
            replication: config.replication(),
            limit,
        })
    }

    /// Makes all reads reach a replica.
    pub(crate) async fn bypass_lookup_cache(&self) -> Result<(), Failure> {
        let set = self.pg.batch_execute("SET hypertide.enable_lookup_cache = off");
        match tokio::time::timeout(CONNECT_LIMIT, set).await {
            // Earlier releases have no such cache.
            Ok(Err(error)) if error.code() == Some(&SqlState::UNDEFINED_OBJECT) => Ok(()),
            Ok(result) => result.map_err(|error| Failure::never("connect", error)),
            Err(_) => Err(Failure::never("connect", "no answer")),
        }
    }

    /// Runs an action within the time limit.
    pub(crate) async fn run(&mut self, action: &Action) -> Result<Answer, Failure> {
        let (limit, writes) = (self.limit + action.held(), action.writes());
        match tokio::time::timeout(limit, self.attempt(action)).await {
            Ok(result) => result,
            Err(_) => {
                let late = Failure::unknown("late", format_args!("no answer within {limit:?}"));
                // A read has certainly not changed anything.
                let outcome = if writes { Outcome::Info } else { Outcome::Fail };
                Err(Failure { outcome, ..late })
            }
        }
    }

    async fn attempt(&mut self, action: &Action) -> Result<Answer, Failure> {
        match action {
            Action::Insert { wid, path, named } => self.insert(*wid, *path, *named).await,
            Action::Read(filter) => self.read(filter).await,
            Action::Aggregate(filter) => self.aggregate(filter).await,
            Action::Buckets(filter) => self.buckets(filter).await,
            Action::Retire { before_us } => self.retire(*before_us).await,
            Action::Append { wid } => self.append(*wid).await,
            Action::Lists(keys) => self.lists(keys).await,
            Action::Create(name) => {
                let columns = "(time timestamptz NOT NULL, n bigint)";
                self.pg.batch_execute(&format!("CREATE TABLE {name} {columns}")).await?;
                Ok(Answer::Nothing)
            }
            Action::Drop(name) => {
                self.pg.batch_execute(&format!("DROP TABLE {name}")).await?;
                Ok(Answer::Nothing)
            }
            Action::Probe(name) => {
                let query = format!(
                    "SELECT count(*) FROM information_schema.tables WHERE table_name = '{name}'"
                );
                let rows = self.query(&query).await?;
                let count = rows.first().and_then(|row| number(row, 0));
                Ok(Answer::Exists(count.is_some_and(|count| count > 0)))
            }
            Action::Paged(filter) => self.read_paged(filter).await,
            Action::Put { wid, rule } => self.put(*wid, *rule).await,
            Action::Keys(keys) => self.keys(keys).await,
            Action::Transfer { wid, block } => self.transfer(*wid, *block).await,
            Action::Balances => self.pairs("accounts", "value", "key >= 0").await,
            Action::Count { counter, block, held_ms } => {
                self.count(*counter, *block, Duration::from_millis(*held_ms)).await
            }
            Action::Counters => self.pairs("counters", "value", "key >= 0").await,
            Action::Swap { wid } => self.swap(*wid).await,
            Action::Registers => self.pairs("registers", "value", "key >= 0").await,
            Action::Squeeze { salt, undo } => self.squeeze(*salt, *undo).await,
            Action::Stall { resumes, .. } => self.stall(action.held(), *resumes).await,
            Action::Enter { wid } => self.enter(EntryTable::Ledger, *wid, *wid).await,
            Action::Migrate { wid, form, .. } => self.migrate(*wid, *form, action.held()).await,
            Action::Claim { wid, key, held_ms: None } => {
                self.enter(EntryTable::Claims, *key, *wid).await
            }
            Action::Claim { wid, key, .. } => self.claim_late(*key, *wid, action.held()).await,
            Action::Locking(action) => self.run_locking(action).await,
            Action::Housekeeping(action) => self.keep_house(*action).await,
            Action::Entries(EntryTable::Jobs) => self.read_jobs().await,
            Action::Entries(table) => {
                self.pairs(table.name(), "coalesce(value, -1)", "key >= 0").await
            }
            Action::Revise { salt } => {
                Ok(self.written(self.changed(&caggs::revision(*salt)).await?).await)
            }
            Action::Refresh { view, salt } => {
                self.changed(&caggs::refresh(*view, *salt)).await.map(|_| Answer::Nothing)
            }
            Action::Rollup(view) => self.rollup(*view).await,
            Action::Post(_) => unreachable!("a worker posts without an SQL connection"),
            Action::Points { protocol, from_uid } => self.read_points(*protocol, *from_uid).await,
            Action::Sweep { held_ms } => self.sweep(Duration::from_millis(*held_ms)).await,
        }
    }

    async fn insert(&mut self, wid: u64, path: Path, named: bool) -> Result<Answer, Failure> {
        let rows = self.source.rows(wid);
        if named {
            let set = format!("SET hypertide.write_id = '{}'", write_id(self.source.seed, wid));
            // This is not the statement itself, which certainly did not take effect if SET fails.
            let set = self.pg.batch_execute(&set).await;
            set.map_err(|error| Failure { outcome: Outcome::Fail, ..error.into() })?;
        }
        let written = match path {
            Path::Text => self.changed(&insert_text(&rows)).await?,
            Path::Batch => {
                let statements: Vec<String> = rows.chunks(BATCH_ROWS).map(insert_text).collect();
                self.changed(&statements.join("; ")).await?
            }
            Path::Savepoints => self.insert_with_savepoints(&rows, wid).await?,
            Path::Prepared => self.insert_prepared(&rows).await?,
            Path::Cancelled => self.insert_cancelled(&insert_text(&rows), wid).await?,
            Path::Bound => self.insert_bound(&rows).await?,
            Path::Copy | Path::CopyCut => self.copy(&rows, path == Path::CopyCut).await?,
            Path::Flight => return self.flight.ingest(&rows).await,
            Path::FlightCut => return self.flight.ingest_cut(&rows).await,
        };
        // An earlier attempt may have committed the statement, and its log index is unknown.
        let index = if named { None } else { self.last_commit().await };
        Ok(Answer::Written { index, rows: written })
    }

    async fn insert_bound(&self, rows: &[Row]) -> Result<u64, Failure> {
        const COLUMNS: usize = 5;
        let mut places = Vec::new();
        let mut values: Vec<Box<dyn ToSql + Sync + Send>> = Vec::new();
        let mut types = Vec::new();
        for (at, row) in rows.iter().enumerate() {
            let place = |column: usize| format!("${}", at * COLUMNS + column);
            let list: Vec<String> = (1..=COLUMNS).map(place).collect();
            places.push(format!("({})", list.join(", ")));
            values.push(Box::new(system_time(row.time_us)));
            values.push(Box::new(format!("s{}", row.series)));
            values.push(Box::new(signed(row.uid)));
            values.push(Box::new(float(row.value)));
            values.push(Box::new(row.note_text()));
            types.extend([Type::TIMESTAMPTZ, Type::TEXT, Type::INT8, Type::FLOAT8, Type::TEXT]);
        }
        let sql = format!("INSERT INTO m VALUES {}", places.join(", "));
        let prepared = self.pg.prepare_typed(&sql, &types).await;
        // Preparing a statement changes nothing.
        let prepared =
            prepared.map_err(|error| Failure { outcome: Outcome::Fail, ..error.into() })?;
        let values: Vec<&(dyn ToSql + Sync)> =
            values.iter().map(|value| &**value as &(dyn ToSql + Sync)).collect();
        Ok(self.pg.execute(&prepared, &values).await?)
    }

    /// Runs a COPY. With `cut` the client aborts it half way, and none of its rows may remain.
    async fn copy(&self, rows: &[Row], cut: bool) -> Result<u64, Failure> {
        let not_yet =
            |error: tokio_postgres::Error| Failure { outcome: Outcome::Fail, ..error.into() };
        let sink = self.pg.copy_in::<_, Bytes>("COPY m FROM STDIN").await.map_err(not_yet)?;
        let mut sink = std::pin::pin!(sink);
        let sent = if cut { rows.len().div_ceil(2) } else { rows.len() };
        for row in rows.iter().take(sent) {
            let line = format!(
                "{}\ts{}\t{}\t{}\t{}\n",
                time_text(row.time_us),
                row.series,
                row.uid,
                row.value,
                row.note_text()
            );
            let mut bytes = BytesMut::new();
            bytes.put_slice(line.as_bytes());
            sink.send(bytes.freeze()).await.map_err(not_yet)?;
        }
        if cut {
            // Dropping the sink sends CopyFail.
            return Err(Failure::never("cut", "the client aborted the COPY"));
        }
        Ok(sink.finish().await?)
    }

    /// Returns the answer of a statement that changed this many rows. Without any, the last commit belongs to an
    /// earlier statement.
    async fn written(&self, rows: u64) -> Answer {
        let index = if rows == 0 { None } else { self.last_commit().await };
        Answer::Written { index, rows }
    }

    /// Returns the log index of the session's last commit, if the node still answers.
    async fn last_commit(&self) -> Option<u64> {
        let rows = self.query("SELECT hypertide_last_commit()").await.ok()?;
        number(rows.first()?, 0).filter(|index| *index > 0).and_then(|index| index.try_into().ok())
    }

    async fn read(&self, filter: &Filter) -> Result<Answer, Failure> {
        let sql = format!(
            "SELECT hypertide_snapshot(), time, series, uid, value, note FROM m{}",
            condition(filter)
        );
        let rows = self.query(&sql).await?;
        let cells = |row: &SimpleQueryRow| {
            (0..row.len()).map(|at| row.get(at).map(str::to_owned)).collect::<Vec<_>>()
        };
        Ok(rows_answer(&self.source, &rows.iter().map(cells).collect::<Vec<_>>()))
    }

    async fn aggregate(&self, filter: &Filter) -> Result<Answer, Failure> {
        let sql = format!(
            "SELECT hypertide_snapshot(), count(*), sum(value), min(value), max(value) FROM m{}",
            condition(filter)
        );
        let rows = self.query(&sql).await?;
        let row =
            rows.first().ok_or_else(|| Failure::never("empty", "the aggregate returned no row"))?;
        let figure = |at| row.get(at).and_then(whole);
        let figures = Figures {
            count: number(row, 1).unwrap_or(-1),
            sum: figure(2),
            min: figure(3),
            max: figure(4),
        };
        Ok(Answer::Figures { at: index(row), figures })
    }

    async fn buckets(&self, filter: &Filter) -> Result<Answer, Failure> {
        let sql = format!(
            "SELECT hypertide_snapshot(), time_bucket('1 hour', time) AS hour, count(*), \
             sum(value) FROM m{} GROUP BY hour ORDER BY hour",
            condition(filter)
        );
        let rows = self.query(&sql).await?;
        let bucket = |row: &SimpleQueryRow| {
            Some((micros(row.get(1)?)?, number(row, 2)?, whole(row.get(3)?)?))
        };
        let buckets: Option<Vec<(i64, i64, i64)>> = rows.iter().map(bucket).collect();
        let buckets = buckets.ok_or_else(|| Failure::never("text", "cannot parse a bucket"))?;
        Ok(Answer::Buckets { at: rows.first().and_then(index), buckets })
    }

    async fn retire(&self, before_us: i64) -> Result<Answer, Failure> {
        let sql = format!(
            "SELECT drop_chunks('m', older_than => timestamptz '{}')",
            time_text(before_us)
        );
        let dropped = self.query(&sql).await?.len() as u64;
        Ok(self.written(dropped).await)
    }

    async fn append(&self, wid: u64) -> Result<Answer, Failure> {
        let value = |(key, value): (u64, u64)| {
            // Each list is on another day, so that lists are in different chunks.
            let day = 1 + key % 27;
            format!("('2026-02-{day:02}', {key}, {value})")
        };
        let values: Vec<String> = self.source.appends(wid).into_iter().map(value).collect();
        let sql = format!("INSERT INTO lists VALUES {}", values.join(", "));
        let rows = self.changed(&sql).await?;
        Ok(self.written(rows).await)
    }

    async fn lists(&self, keys: &[u64]) -> Result<Answer, Failure> {
        let names: Vec<String> = keys.iter().map(u64::to_string).collect();
        // The row of the count returns the snapshot even if there are no values.
        let sql = format!(
            "SELECT hypertide_snapshot(), key, value FROM lists WHERE key IN ({}) \
             UNION ALL SELECT hypertide_snapshot(), -1, count(*) FROM lists WHERE key = -1",
            names.join(", ")
        );
        let rows = self.query(&sql).await?;
        let mut lists: Vec<(u64, Vec<u64>)> = keys.iter().map(|key| (*key, Vec::new())).collect();
        for row in &rows {
            let (key, value) = (number(row, 1), number(row, 2));
            let list = lists.iter_mut().find(|(wanted, _)| key == Some(signed(*wanted)));
            let value = value.and_then(|value| u64::try_from(value).ok());
            if let (Some((_, list)), Some(value)) = (list, value) {
                list.push(value);
            }
        }
        for (_, list) in &mut lists {
            list.sort_unstable();
        }
        Ok(Answer::Lists { at: rows.first().and_then(index), lists })
    }

    async fn query(&self, sql: &str) -> Result<Vec<SimpleQueryRow>, Failure> {
        let messages = self.pg.simple_query(sql).await?;
        let rows = messages.into_iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row),
            _ => None,
        });
        Ok(rows.collect())
    }

    async fn changed(&self, sql: &str) -> Result<u64, Failure> {
        let messages = self.pg.simple_query(sql).await?;
        let counts = messages.into_iter().filter_map(|message| match message {
            SimpleQueryMessage::CommandComplete(rows) => Some(rows),
            _ => None,
        });
        Ok(counts.sum())
    }
}

/// Returns the write id of a statement.
fn write_id(seed: u64, wid: u64) -> String {
    let (high, low) = (crate::seed::mix(seed ^ 0x77), crate::seed::mix(seed).wrapping_add(wid));
    let hex = format!("{high:016x}{low:016x}");
    let part = |range: std::ops::Range<usize>| hex.get(range).unwrap_or_default().to_owned();
    [part(0..8), part(8..12), part(12..16), part(16..20), part(20..32)].join("-")
}

/// Returns an INSERT statement with literals.
fn insert_text(rows: &[Row]) -> String {
    let values: Vec<String> = rows.iter().map(literals).collect();
    format!("INSERT INTO m VALUES {}", values.join(", "))
}

/// Converts the rows of a read to an answer. The cells of a row are snapshot, time, series, uid, value and note.
pub(crate) fn rows_answer(source: &Source, rows: &[Vec<Option<String>>]) -> Answer {
    let first = rows.first().and_then(|row| row.first()).cloned().flatten();
    let rows = rows.iter().map(|row| recognise(source, row).ok_or_else(|| words(row)));
    tally_rows(first.and_then(|at| at.parse().ok()), rows)
}

/// Returns the answer of a read at snapshot `at`. Each row is its uid, or its text if no statement wrote it.
pub(crate) fn tally_rows(
    at: Option<u64>,
    rows: impl Iterator<Item = Result<u64, String>>,
) -> Answer {
    let mut uids = Vec::new();
    let mut odd = Vec::new();
    for row in rows {
        match row {
            Ok(uid) => uids.push(uid),
            Err(text) => odd.push(text),
        }
    }
    uids.sort_unstable();
    let pairs = uids.iter().zip(uids.iter().skip(1));
    let twice: Vec<u64> = pairs.filter(|(a, b)| a == b).map(|(a, _)| *a).collect();
    uids.dedup();
    Answer::Rows { at, uids: runs(&uids), twice, odd }
}

/// Returns the uid of a row if the row is exactly as it was written.
fn recognise(source: &Source, row: &[Option<String>]) -> Option<u64> {
    let cell = |at: usize| row.get(at)?.as_deref();
    let uid = cell(3)?.parse().ok()?;
    let written = source.row_of(uid)?;
    let same = micros(cell(1)?)? == written.time_us
        && cell(2)? == format!("s{}", written.series)
        && whole(cell(4)?)? == written.value
        && cell(5)? == written.note_text();
    same.then_some(uid)
}

fn literals(row: &Row) -> String {
    let Row { uid, series, time_us, value, .. } = row;
    format!("('{}', 's{series}', {uid}, {value}, '{}')", time_text(*time_us), row.note_text())
}

fn condition(filter: &Filter) -> String {
    let mut parts = Vec::new();
    if let Some(from) = filter.from_us {
        parts.push(format!("time >= '{}'", time_text(from)));
    }
    if let Some(to) = filter.to_us {
        parts.push(format!("time < '{}'", time_text(to)));
    }
    if let Some(series) = filter.series {
        parts.push(format!("series = 's{series}'"));
    }
    if let Some(wid) = filter.wid {
        let first = wid * crate::workload::rows::ROWS_MAX;
        parts.push(format!("uid >= {first} AND uid < {}", first + crate::workload::rows::ROWS_MAX));
    }
    if parts.is_empty() { String::new() } else { format!(" WHERE {}", parts.join(" AND ")) }
}

/// Formats a time for PostgreSQL, in UTC.
pub(crate) fn time_text(time_us: i64) -> String {
    let time = DateTime::from_timestamp_micros(time_us).unwrap_or_default();
    time.format("%Y-%m-%d %H:%M:%S%.6f+00").to_string()
}

/// Parses a UTC time of PostgreSQL to microseconds.
fn micros(text: &str) -> Option<i64> {
    let time = DateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S%.f%#z").ok()?;
    Some(time.timestamp_micros())
}

fn system_time(time_us: i64) -> std::time::SystemTime {
    let offset = Duration::from_micros(time_us.unsigned_abs());
    match time_us < 0 {
        true => std::time::UNIX_EPOCH - offset,
        false => std::time::UNIX_EPOCH + offset,
    }
}

fn number(row: &SimpleQueryRow, at: usize) -> Option<i64> {
    row.try_get(at).ok()??.parse().ok()
}

fn index(row: &SimpleQueryRow) -> Option<u64> {
    number(row, 0)?.try_into().ok()
}

/// Parses a double that is a whole number.
fn whole(text: &str) -> Option<i64> {
    let text = text.strip_suffix(".0").unwrap_or(text);
    text.parse().ok()
}

#[expect(clippy::cast_precision_loss, reason = "values are small whole numbers")]
pub(crate) fn float(value: i64) -> f64 {
    value as f64
}

pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn words(row: &[Option<String>]) -> String {
    let cells = row.iter().map(|cell| cell.as_deref().unwrap_or("NULL"));
    cells.collect::<Vec<&str>>().join("|")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_and_read() {
        for time in [0, -1, 1_767_225_600_000_001, -62_135_510_400_000_001] {
            assert_eq!(micros(&time_text(time)), Some(time), "{}", time_text(time));
        }
        assert_eq!(micros("2026-01-01 00:00:00.5+00"), Some(1_767_225_600_500_000));
        assert_eq!(micros("yesterday"), None);
    }

    #[test]
    fn write_ids_are_of_the_seed_and_the_statement() {
        let ids = [write_id(1, 2), write_id(1, 3), write_id(2, 2)];
        assert!(ids.iter().all(|id| id.len() == 36), "{ids:?}");
        assert!(ids[0] != ids[1] && ids[0] != ids[2]);
        assert_eq!(write_id(1, 2), ids[0]);
    }
}
