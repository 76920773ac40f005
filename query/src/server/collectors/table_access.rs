//! The steps by which all endpoints define, compare and write their tables, with the rights of the sender.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::{
    array::{ArrayRef, DynComparator, RecordBatch, TimestampMicrosecondArray, make_comparator},
    compute::{SortOptions, concat_batches},
    row::{RowConverter, SortField},
};
use chrono::DateTime;
use datafusion::{
    common::{HashMap, HashSet, ScalarValue},
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{TryStreamExt as _, future::BoxFuture, stream};
use hypertide_engine::{ExistingKeys, Reply, Session};
use hypertide_meta::{
    Image,
    catalog::{Catalog, Rule, Table},
};
use hypertide_proto::{ids::TableId, schema::ColumnType};
use hypertide_runtime::{
    Error,
    access::{Object, Right, Rights},
    settings::INGEST_LIMIT_PREFIX,
};
use hypertide_sql::quoting::{quoted, standard_literal};
use hypertide_storage::batch::split_by_bytes;
use hypertide_write::commit_guard::CommitGuard;

pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const BATCH_BYTES_MAX: usize = 8 << 20;

/// Runs work until it ends, or until the time is over before it has begun to commit.
pub(super) fn within_deadline<'a>(
    work: impl Future<Output = Result<(), Error>> + Send + 'a,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(CommitGuard::run_until(work, async {
        tokio::time::sleep(WRITE_TIMEOUT).await;
        Error::of("57014", "the write did not end in time")
    }))
}

pub(super) fn limit_of(session: &Session, name: &str) -> usize {
    let text = session.settings().get(&format!("{INGEST_LIMIT_PREFIX}{name}"));
    text.and_then(|own| own.parse().ok()).expect("the setting is a natural number")
}

pub(super) async fn current_image(session: &mut Session) -> Result<Arc<Image>, Error> {
    let catalog = Arc::clone(&session.engine().catalog);
    Ok(catalog.barrier(Instant::now() + WRITE_TIMEOUT).await?)
}

/// Runs a statement, and passes on its rows.
pub(in crate::server) fn run_sql<'a>(
    session: &'a mut Session,
    sql: &'a str,
    values: Vec<ScalarValue>,
    take: &'a mut (dyn FnMut(RecordBatch) -> Result<(), Error> + Send),
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let prepared =
            if values.is_empty() { session.parse(sql)? } else { session.prepare(sql, &[]).await? };
        if let Reply::Rows { mut stream, .. } = session.execute(&prepared, values).await? {
            while let Some(rows) = stream.try_next().await? {
                take(rows)?;
            }
        }
        Ok(())
    })
}

/// Creates a schema if it is missing, and then runs definitions in one transaction.
pub(super) async fn define(
    session: &mut Session,
    schema: &str,
    statements: &[String],
) -> Result<(), Error> {
    if current_image(session).await?.catalog.schema_named(schema).is_none() {
        let sql = format!("CREATE SCHEMA IF NOT EXISTS {}", quoted(schema));
        run_sql(session, &sql, Vec::new(), &mut |_| Ok(())).await?;
    }
    session.begin_together();
    for sql in statements {
        run_sql(session, sql, Vec::new(), &mut |_| Ok(())).await?;
    }
    Box::pin(session.end_together()).await?;
    let role = session.settings().get("session_authorization");
    for statement in
        statements.iter().filter(|own| own.starts_with("CREATE") || own.contains(" ADD "))
    {
        tracing::info!(target: "statements", role, statement, "definition for a collector");
    }
    Ok(())
}

/// Returns the statements that make a new table a hypertable, which is compressed an hour after the end of each chunk.
pub(super) fn partition_table(
    table: &str,
    [time, series]: [&str; 2],
    interval: &str,
) -> [String; 3] {
    let name = standard_literal(table);
    [
        format!(
            "SELECT create_distributed_hypertable({name}, '{time}', '{series}', chunk_time_interval => interval '{interval}', create_default_indexes => false)"
        ),
        format!(
            "ALTER TABLE {table} SET (timescaledb.compress, timescaledb.compress_segmentby = '{series}', timescaledb.compress_orderby = '{time}')"
        ),
        format!(
            "SELECT add_compression_policy({name}, interval '1 hour', schedule_interval => interval '1 hour')"
        ),
    ]
}

pub(super) async fn append(
    session: &mut Session,
    table: &Table,
    rows: RecordBatch,
    existing: ExistingKeys,
) -> Result<(), Error> {
    if rows.num_rows() == 0 {
        return Ok(());
    }
    let pieces = Vec::from_iter(split_by_bytes(&rows, BATCH_BYTES_MAX).into_iter().map(Ok));
    let rows = Box::pin(RecordBatchStreamAdapter::new(rows.schema(), stream::iter(pieces)));
    match Box::pin(session.ingest(&table.schema, &table.name, rows, existing)).await {
        // A policy refuses single rows, like a check.
        Err(error)
            if error.state.0 == "42501"
                && table.security.is_enabled
                && check_insert(&rights_of(session), table).is_ok() =>
        {
            Err(Error::of("44000", &error.message))
        }
        other => other.map(drop),
    }
}

pub(super) fn rights_of(session: &Session) -> Rights {
    let role = session
        .settings()
        .get("role")
        .filter(|own| *own != "none")
        .or(session.settings().get("session_authorization"));
    Rights::of_name(&session.engine().catalog.image(), role.expect("a session has a role"))
}

pub(super) fn check_insert(rights: &Rights, table: &Table) -> Result<(), Error> {
    rights.check(Right::Usage, Object::Schema(&table.schema))?;
    rights.check(Right::Insert, Object::Table(table))
}

/// Refuses a table that lacks the key which makes a retry harmless.
pub(super) fn check_key(table: &Table, columns: &[&str]) -> Result<(), Error> {
    let mut keys = table
        .columns
        .keys
        .iter()
        .filter(|key| key.is_total() && key.columns.len() == columns.len());
    match keys.any(|key| columns.iter().all(|own| table.columns.in_key(key, own))) {
        true => Ok(()),
        false => Err(Error::of(
            "55000",
            format!("table \"{}\" needs the key ({})", table.name, columns.join(", ")),
        )),
    }
}

pub(super) fn time_array(micros: impl Iterator<Item = Option<i64>>) -> ArrayRef {
    Arc::new(
        TimestampMicrosecondArray::from_iter(micros)
            .with_data_type(ColumnType::TimestampTz.to_arrow()),
    )
}

/// Returns the SQL of a time, or of the nearest one in the years 1 to 9999.
pub(in crate::server) fn time_literal(micros: i64) -> String {
    let time = DateTime::from_timestamp_micros(
        micros.clamp(-62_135_596_800_000_000, 253_402_300_799_999_999),
    );
    format!("timestamptz '{}'", time.expect("it is within the range").to_rfc3339())
}

/// New rows beside the stored ones with the same keys.
pub(super) struct KeyMatches {
    /// The new rows, and then the stored ones.
    pub(super) all: RecordBatch,
    /// For each new row, the position of the stored or earlier row with its key.
    pub(super) partners: Vec<Option<usize>>,
}

impl KeyMatches {
    pub(super) async fn find(
        session: &mut Session,
        table: &Table,
        rows: &RecordBatch,
        key: &[&str],
    ) -> Result<Self, Error> {
        let both = session.find_keys(&table.schema, &table.name, rows).await?;
        let all = concat_batches(both[0].schema_ref(), &both)?;
        let columns = key.iter().map(|own| Ok(Arc::clone(all.column(all.schema().index_of(own)?))));
        let columns = columns.collect::<Result<Vec<_>, Error>>()?;
        let fields = columns.iter().map(|own| SortField::new(own.data_type().clone())).collect();
        let keys = RowConverter::new(fields)?.convert_columns(&columns)?;
        let mut first: HashMap<_, _> = keys.iter().zip(0..).skip(rows.num_rows()).collect();
        let partners = (0..rows.num_rows())
            .map(|at| Some(*first.entry(keys.row(at)).or_insert(at)).filter(|own| *own != at));
        Ok(Self { partners: partners.collect(), all })
    }

    /// Returns the comparison of a column at two positions. NULL equals NULL.
    pub(super) fn comparison_of(&self, column: &str) -> Result<DynComparator, Error> {
        let values = self.all.column(self.all.schema().index_of(column)?);
        Ok(make_comparator(values, values, SortOptions::default())?)
    }
}

/// Bounds the chunks that one request creates, since wrong times could otherwise fill the catalog.
pub(super) struct ChunkAllowance {
    limit: usize,
    used: usize,
    /// By table and start of a time slice, the series that count as a chunk each; `None` if the slice takes any further one.
    slices: HashMap<(TableId, i64), Option<HashSet<i64>>>,
}

impl ChunkAllowance {
    pub(super) fn new(session: &Session) -> Self {
        Self { limit: limit_of(session, "new_chunks"), used: 0, slices: HashMap::new() }
    }

    pub(super) fn admit(
        &mut self,
        catalog: &Catalog,
        table: &Table,
        micros: i64,
        series: i64,
    ) -> Result<(), Error> {
        let Some([time, hashed @ ..]) = table.hypertable().map(|own| own.dimensions.as_slice())
        else {
            return Ok(());
        };
        let slice = time.slice(micros);
        let entry = self.slices.entry((table.id, slice.start())).or_insert_with(|| {
            catalog.chunks_overlapping(table.id, &slice).next().is_none().then(HashSet::new)
        });
        let Some(counted) = entry.as_mut().filter(|own| !own.contains(&series)) else {
            return Ok(());
        };
        if self.used == self.limit {
            return Err(Error::of(
                "54000",
                format!(
                    "the request needs more than {} new chunks (hypertide.ingest_max_new_chunks)",
                    self.limit
                ),
            ));
        }
        self.used += 1;
        counted.insert(series);
        let buckets = hashed
            .iter()
            .map(|own| if let Rule::Hash { buckets } = &own.rule { buckets.len() } else { 1 });
        if counted.len() >= buckets.product() {
            *entry = None;
        }
        Ok(())
    }
}
