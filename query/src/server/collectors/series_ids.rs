//! Gives each series its id for a day, and its row in `prometheus.series`.
//!
//! The row commits before the samples, which keeps their transaction a plain append. If the id has other labels on that day, the series
//! takes the next one.

#![expect(clippy::indexing_slicing, reason = "series are numbered by their positions")]

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use arrow::{
    array::{BooleanArray, Int64Array, RecordBatch, StringArray},
    compute::filter_record_batch,
};
use datafusion::common::HashMap;
use hypertide_engine::{ExistingKeys, Session};
use hypertide_ingest::samples::{SampleBatch, SeriesEntry};
use hypertide_meta::catalog::{Catalog, Table};
use hypertide_proto::{
    ids::{ChunkId, Csn, TableId},
    time::TimeRange,
};
use hypertide_runtime::Error;
use serde_json::json;

use super::table_access::{KeyMatches, append, check_key, time_array, time_literal};

/// Memory of a cached series, with the free places of its map.
const ENTRY_BYTES: usize = 48;
const DAYS_MAX: usize = 64;
/// Series that one transaction registers.
const NEW_SERIES_MAX: usize = 16_384;
/// Ids that a series tries.
const PROBES_MAX: i64 = 64;
const SERIES_KEY: &[&str] = &["series_id", "day"];

type SharedDay = Arc<Mutex<KnownSeries>>;

/// The series that an access node has seen stored, by table and day, with the time of the last use.
#[derive(Debug)]
pub(super) struct SeriesCache {
    days: Mutex<BTreeMap<(TableId, i64), (SharedDay, Instant)>>,
    entries_max: usize,
}

/// The ids hold as long as these chunks exist and lose no further row.
#[derive(Debug, Default)]
struct KnownSeries {
    ids: HashMap<[u8; 16], i64>,
    /// The last commit of each chunk at the time of `deleted`.
    chunks: BTreeMap<ChunkId, Csn>,
    deleted: u64,
    /// Rises when the ids are forgotten.
    generation: u64,
}

impl SeriesCache {
    pub(super) fn new(bytes: usize) -> Self {
        Self { days: Mutex::default(), entries_max: bytes / ENTRY_BYTES }
    }

    /// Returns the ids of series on the day that starts at this time. `catalog` must be newer than their requests.
    pub(super) async fn find_ids(
        &self,
        session: &mut Session,
        catalog: &Catalog,
        table: &Table,
        day: i64,
        wanted: &[(&SampleBatch, &SeriesEntry)],
    ) -> Result<Vec<i64>, Error> {
        let known = self.open_day(table.id, day);
        forget_deleted(session, catalog, table.id, day, &known).await?;
        let (mut ids, generation) = {
            let known = lock(&known);
            (
                Vec::from_iter(
                    wanted.iter().map(|own| known.ids.get(&own.1.hash.to_le_bytes()).copied()),
                ),
                known.generation,
            )
        };
        let missing = Vec::from_iter((0..ids.len()).filter(|at| ids[*at].is_none()));
        for some in missing.chunks(NEW_SERIES_MAX) {
            register_series(session, table, day, wanted, some.to_vec(), &mut ids).await?;
            let mut known = lock(&known);
            for id in
                list_chunks(&session.engine().catalog.image().catalog, table.id, day).into_keys()
            {
                known.chunks.entry(id).or_insert(Csn(0));
            }
            if known.generation == generation && known.ids.len() < self.entries_max {
                known.ids.extend(
                    some.iter()
                        .filter_map(|at| Some((wanted[*at].1.hash.to_le_bytes(), ids[*at]?))),
                );
            }
        }
        let ids: Option<_> = ids.into_iter().collect();
        ids.ok_or_else(|| Error::of("54000", "the ids near that of a series all belong to others"))
    }

    /// Forgets the days that were unused for the longest time, while the cache is full.
    fn open_day(&self, table: TableId, day: i64) -> SharedDay {
        let mut days = lock(&self.days);
        while (days.len() > DAYS_MAX
            || days.values().map(|own| lock(&own.0).ids.len()).sum::<usize>() >= self.entries_max)
            && let Some((_, oldest)) = days.iter().map(|(key, own)| (own.1, *key)).min()
        {
            days.remove(&oldest);
        }
        let known = days.remove(&(table, day)).map_or_else(SharedDay::default, |own| own.0);
        days.insert((table, day), (Arc::clone(&known), Instant::now()));
        known
    }
}

/// Forgets the ids of a day that has lost rows. The catalog tells only that it has changed, so this counts them.
async fn forget_deleted(
    session: &mut Session,
    catalog: &Catalog,
    table: TableId,
    day: i64,
    known: &SharedDay,
) -> Result<(), Error> {
    if lock(known).chunks == list_chunks(catalog, table, day) {
        return Ok(());
    }
    let condition = format!("day = {}", time_literal(day));
    let (live, image) = session.count_unseen(table, &condition).await?;
    let chunks = list_chunks(&image.catalog, table, day);
    let written: u64 =
        chunks.keys().filter_map(|id| image.catalog.chunk(*id)).map(|own| own.rows).sum();
    let (mut known, deleted) = (lock(known), written.wrapping_sub(live));
    if known.deleted != deleted || known.chunks.keys().any(|id| !chunks.contains_key(id)) {
        *known =
            KnownSeries { deleted, generation: known.generation + 1, ..KnownSeries::default() };
    }
    known.chunks = chunks;
    Ok(())
}

fn list_chunks(catalog: &Catalog, table: TableId, day: i64) -> BTreeMap<ChunkId, Csn> {
    catalog
        .chunks_overlapping(table, &TimeRange::aligned(day, 1))
        .map(|own| (own.id, own.last_csn))
        .collect()
}

/// Finds or writes the rows of the series at the `open` positions, and sets their ids.
async fn register_series(
    session: &mut Session,
    table: &Table,
    day: i64,
    wanted: &[(&SampleBatch, &SeriesEntry)],
    mut open: Vec<usize>,
    ids: &mut [Option<i64>],
) -> Result<(), Error> {
    check_key(table, SERIES_KEY)?;
    for probe in 0..PROBES_MAX {
        let id_of = |at: usize| wanted[at].1.id.wrapping_add(probe);
        let series = || open.iter().map(|at| wanted[*at]);
        let rows = RecordBatch::try_from_iter([
            ("day", time_array(series().map(|_| Some(day)))),
            ("series_id", Arc::new(Int64Array::from_iter_values(open.iter().map(|at| id_of(*at))))),
            (
                "metric",
                Arc::new(StringArray::from_iter_values(
                    series().map(|(batch, own)| batch.metric(own)),
                )),
            ),
            (
                "labels",
                Arc::new(StringArray::from_iter_values(series().map(|(batch, own)| {
                    json!(BTreeMap::from_iter(batch.labels(own))).to_string()
                }))),
            ),
        ])?;
        let found = compare_series(session, table, &rows).await?;
        let are_new = BooleanArray::from_iter(found.iter().map(|own| Some(own.is_none())));
        append_series(session, table, filter_record_batch(&rows, &are_new)?).await?;
        for (at, is_same) in open.iter().zip(found) {
            ids[*at] = (is_same != Some(false)).then(|| id_of(*at));
        }
        open.retain(|at| ids[*at].is_none());
        if open.is_empty() {
            break;
        }
    }
    Ok(())
}

/// Returns for each row whether its id belongs to the same series, or `None` if the id is free.
async fn compare_series(
    session: &mut Session,
    table: &Table,
    rows: &RecordBatch,
) -> Result<Vec<Option<bool>>, Error> {
    let found = KeyMatches::find(session, table, rows, SERIES_KEY).await?;
    let comparisons = [found.comparison_of("metric")?, found.comparison_of("labels")?];
    let is_same = |row, other| comparisons.iter().all(|compare| compare(row, other).is_eq());
    let partners = found.partners.iter().enumerate();
    Ok(partners.map(|(row, partner)| partner.map(|other| is_same(row, other))).collect())
}

/// Commits new series, unless a trigger changes or drops one: a retry would give that a second id, or no query would find its samples.
async fn append_series(
    session: &mut Session,
    table: &Table,
    rows: RecordBatch,
) -> Result<(), Error> {
    if table.triggers.is_empty() || rows.num_rows() == 0 {
        return append(session, table, rows, ExistingKeys::Refuse).await;
    }
    session.begin_together();
    append(session, table, rows.clone(), ExistingKeys::Refuse).await?;
    if compare_series(session, table, &rows).await?.iter().any(|is_same| *is_same != Some(true)) {
        return Err(Error::of(
            "27000",
            "a trigger on prometheus.series must not change or drop a series",
        ));
    }
    Box::pin(session.end_together()).await
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
