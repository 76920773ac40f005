//! FOR UPDATE and its weaker forms.
//!
//! ```text
//! read the first rows ── claim the free ones, unless the clause waits ── reserve their places ── OFFSET
//! ```
//!
//! A lock is a reservation that deletes nothing. It waits and loses like that of an UPDATE, so the statement runs again if one
//! of its rows has changed. A query with more rows than the memory has room for places locks their ranges of time.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{AsArray as _, BooleanArray, RecordBatch, RecordBatchOptions},
    compute::{cast, filter_record_batch},
    datatypes::{Int64Type, Schema, SchemaRef},
};
use datafusion::common::ScalarValue;
use futures::{FutureExt as _, TryStreamExt as _};
use hypertide_distributed::lookup::{LOOKUP_ROWS_MAX, keyed_rows::FirstRows};
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{
    ids::{ChunkId, Csn},
    row_lock::LockStrength,
    version::ClusterVersion,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::statement::{LockedTable, LockingQuery},
    parser::locking_clause::WaitPolicy,
};
use hypertide_storage::{Tombstone, TombstoneRole, batch::bytes_of};
use hypertide_write::{
    kept_rows::KeptRows,
    locks::SessionLocks,
    row_places::{PlaceSet, Places},
    split_by_chunk::split,
    writer::{Writer, compute},
};

use super::{
    PartResult, RunningStatement, TableChange, newer_rows::compare_matches,
    parent_keys::ParentKeys, skip_locked::FreeRowSearch,
};
use crate::{
    dml::update_delete::{
        taken_row::RowTaking,
        tombstones::{FEW_PLACES_MAX, place_rule},
    },
    session::{Frame, resolve_table::find_lockable, statement_cache::spare_rows::SpareRows},
};

/// Factor by which SKIP LOCKED reads more rows if too many are held.
const GROWTH_FACTOR: i64 = 8;
/// Maximum number of places in one part.
const PART_PLACES_MAX: usize = 65_536;
/// Maximum number of rows that a query locks one by one, and the bytes of the node's memory that it needs for each.
const LOCKED_ROWS_MAX: usize = 1 << 20;
const MEMORY_BYTES_PER_ROW: usize = 128;

/// The rows of one batch that a query locks.
struct RowChoice {
    mask: BooleanArray,
    /// True if it locks their range of time in each chunk.
    locks_chunks: bool,
    /// The places that are not reserved yet; `None` if they are computed again, to save memory.
    places: Option<Vec<RowPlaces>>,
}

/// The places that the rows of a query have in one of its tables.
pub(super) struct RowPlaces {
    pub(super) table: Arc<Table>,
    pub(super) strength: LockStrength,
    pub(super) policy: WaitPolicy,
    pub(super) parent_keys: ParentKeys,
    pub(super) places: Places,
    /// For each row, all generations of its chunk.
    chunks: Vec<Arc<[Chunk]>>,
    /// True if the writer holds them already.
    is_locked: bool,
}

/// Takes the table locks of a query. Returns true if it had to wait, so that the tables may have changed.
pub(super) async fn lock_tables(
    locks: &SessionLocks,
    frame: &Frame,
    query: &LockingQuery,
) -> Result<bool, Error> {
    let mut has_waited = false;
    for LockedTable { table, strength, .. } in &query.tables {
        if frame.snapshot.image.catalog.cluster_version() < ClusterVersion::LOCKS {
            let version = ClusterVersion::LOCKS.0;
            return Err(Error::unsupported(format_args!(
                "{strength} below cluster version {version}"
            )));
        }
        let table = find_lockable(frame, table)?.id;
        has_waited |= locks.lock_for_write(table).await?;
    }
    Ok(has_waited)
}

impl RunningStatement<'_> {
    /// Locks the rows of a query and returns them. As in PostgreSQL, the rows that OFFSET leaves out are locked, too.
    pub(super) async fn lock_rows(
        &self,
        writer: &mut Writer,
        query: &LockingQuery,
    ) -> Result<PartResult, Error> {
        let counts @ [skip, _] = self.compute_counts(query).await?;
        let skip = skip.unwrap_or(0);
        let skips = skips_rows(query);
        let needed =
            count_locked(counts).filter(|_| skips).map_or(usize::MAX, |rows| rows as usize);
        let initial = SpareRows::default();
        let spare = self.programs.map_or(&initial, |own| &own.spare_rows);
        let mut read = count_candidates(query, counts, spare);
        // A second choice could leave out rows that the first has locked.
        read.take_if(|_| skips && needed > self.claimed_rows_max());
        let (schema, candidates, choices) = loop {
            let with_count = [self.values, &[ScalarValue::Int64(read)]].concat();
            let reading = self.collect_source(&with_count, || query.first_candidates(read));
            let ((schema, candidates), skipped_by_replica) =
                Box::pin(self.lock_beside(writer, query, counts, reading)).await?;
            let is_locked = skipped_by_replica.is_some();
            let choices = self.choose_rows(writer, query, &candidates, needed, is_locked).await?;
            let chosen: usize = choices.iter().map(|choice| choice.mask.true_count()).sum();
            spare.note_skipped(skipped_by_replica.unwrap_or_else(|| match chosen < needed {
                true => candidates.count() - chosen,
                false => count_skipped(choices.iter().map(|choice| &choice.mask)),
            }));
            match read.filter(|read| skips && chosen < needed && candidates.count() as i64 == *read)
            {
                Some(too_few) => read = Some(too_few * GROWTH_FACTOR),
                None => break (schema, candidates, choices),
            }
        };
        let count = choices.iter().map(|choice| choice.mask.true_count() as u64).sum();
        let returned =
            self.reserve_choices(writer, query, candidates, choices, skip as usize).await;
        if returned.is_err() || writer.lost_attempts().is_some() {
            for locked in &query.tables {
                let table = find_lockable(self.frame, &locked.table)?;
                compare_matches(self.frame, writer, &table, count, returned.is_ok());
            }
        }
        let returned = returned?;
        Ok(PartResult { count: returned.count() as u64, returned: Some((schema, returned)) })
    }

    /// Awaits the candidates. If it has chosen and locked its rows meanwhile, returns only these, and the number of those that
    /// it has skipped.
    async fn lock_beside(
        &self,
        writer: &mut Writer,
        query: &LockingQuery,
        counts: [Option<i64>; 2],
        reading: impl Future<Output = Result<(SchemaRef, KeptRows), Error>> + Send,
    ) -> Result<((SchemaRef, KeptRows), Option<usize>), Error> {
        let count = count_locked(counts).map(|rows| rows as usize);
        let search = self.programs.and_then(|own| own.search.as_deref());
        let (Some(search), [locked], true) =
            (search, query.tables.as_slice(), count != Some(0) && writer.is_in_block())
        else {
            return Ok((reading.await?, None));
        };
        let table = Arc::new(find_lockable(self.frame, &locked.table)?);
        let skips_held = locked.policy == WaitPolicy::Skip;
        // A parent may be skipped for an open child, and must then stay free.
        if skips_held && (table.is_referenced() || search.order.is_none()) {
            return Ok((reading.await?, None));
        }
        let first = count.map(|count| FirstRows {
            order: search.order.clone().unwrap_or_default(),
            count,
            skips_held,
            skips_changed: !writer.repeats_reads,
        });
        let change = &TableChange::new(self.frame, table, self.values);
        let reading = async {
            let (schema, candidates) = reading.await?;
            let rows = match candidates.count() {
                ..=LOOKUP_ROWS_MAX => candidates.joined().try_next().await?,
                _ => None,
            };
            let rows = rows.filter(|own| own.num_rows() == candidates.count());
            let keys = rows.as_ref().map(|own| {
                take_keys(&change.table, locked, own, own.num_columns() - locked.columns.len())
            });
            Ok(((schema, candidates, rows), keys.transpose()?))
        };
        let role = TombstoneRole::Lock(locked.strength);
        let taking = RowTaking { change, role, search: Some(search), first };
        let ((schema, mut candidates, rows), held) =
            taking.read_and_take(writer, reading.boxed()).await?;
        if let Some((rows, chosen)) = rows.zip(held.as_ref().and_then(|own| own.chosen.as_ref())) {
            candidates = KeptRows::default();
            candidates
                .push(self.frame.engine.row_limit(), filter_record_batch(&rows, chosen)?)
                .await?;
        }
        Ok(((schema, candidates), held.map(|own| count_skipped(&own.chosen))))
    }

    /// Locks the chosen rows, and returns all but the first `skip`.
    async fn reserve_choices(
        &self,
        writer: &mut Writer,
        query: &LockingQuery,
        candidates: KeptRows,
        choices: Vec<RowChoice>,
        mut skip: usize,
    ) -> Result<KeptRows, Error> {
        let mut returned = KeptRows::default();
        let mut batches = candidates.joined();
        for RowChoice { mask, locks_chunks, places } in choices {
            let rows = batches.try_next().await?.expect("each choice has its batch");
            let tables = match places {
                Some(tables) => tables,
                None => find_places(self.frame, query, &rows).await?,
            };
            let chosen: Vec<u32> = mask.values().set_indices_u32().collect();
            self.reserve_rows(writer, tables, &chosen, locks_chunks).await?;
            let skipped = skip.min(chosen.len());
            skip -= skipped;
            let rows = filter_record_batch(&rows, &mask)?.slice(skipped, chosen.len() - skipped);
            returned.push(self.frame.engine.row_limit(), rows).await?;
        }
        Ok(returned)
    }

    async fn reserve_rows(
        &self,
        writer: &mut Writer,
        tables: Vec<RowPlaces>,
        chosen: &[u32],
        locks_chunks: bool,
    ) -> Result<(), Error> {
        for mut table in tables {
            if locks_chunks {
                table.places.widen();
            }
            if !table.is_locked {
                let locks = table.build_locks(chosen, self.frame.snapshot.csn);
                writer.replace(&table.table, locks, &[], self.deadline).await?;
            }
            table.parent_keys.lock(writer, &table.table, chosen, table.policy).await?;
        }
        Ok(())
    }

    /// Returns the number of rows beyond which each batch is locked as soon as it is chosen, if possible with its whole chunks.
    fn claimed_rows_max(&self) -> usize {
        LOCKED_ROWS_MAX.min(self.frame.engine.config.memory_bytes / MEMORY_BYTES_PER_ROW)
    }

    /// Chooses the first `needed` rows that the clause does not skip, batch by batch.
    async fn choose_rows(
        &self,
        writer: &mut Writer,
        query: &LockingQuery,
        candidates: &KeptRows,
        mut needed: usize,
        is_locked: bool,
    ) -> Result<Vec<RowChoice>, Error> {
        let frame = self.frame;
        let most = match writer.has_many_tombstones() {
            true => FEW_PLACES_MAX,
            false => self.claimed_rows_max(),
        };
        let are_many = needed.min(candidates.count()) > most;
        let mut choices = Vec::new();
        let locks_at_once = needed.min(candidates.count()) > self.claimed_rows_max();
        let mut batches = candidates.joined();
        while needed > 0
            && let Some(rows) = batches.try_next().await?
        {
            let count = rows.num_rows();
            let mut tables = find_places(frame, query, &rows).await?;
            tables.iter_mut().for_each(|table| table.is_locked = is_locked);
            let locks_chunks = are_many && claim_chunks(frame, writer, &tables).await?;
            let search = FreeRowSearch { frame, tables: &tables };
            let chosen = match locks_chunks || is_locked {
                true => (0..).take(count.min(needed)).collect(),
                false => search.claim_rows(writer, count, needed).await?,
            };
            if locks_at_once {
                self.reserve_rows(writer, std::mem::take(&mut tables), &chosen, locks_chunks)
                    .await?;
                if !locks_chunks {
                    // Data nodes neither limit the memory of claims, nor search many of them quickly.
                    writer.claims().1.release().await;
                }
            }
            needed -= chosen.len();
            let mut chosen = chosen.into_iter().peekable();
            let mask =
                (0..count as u32).map(|row| Some(chosen.next_if_eq(&row).is_some())).collect();
            let places = (locks_at_once || choices.is_empty()).then_some(tables);
            choices.push(RowChoice { mask, locks_chunks, places });
        }
        Ok(choices)
    }

    /// Returns the values of OFFSET and LIMIT.
    async fn compute_counts(&self, query: &LockingQuery) -> Result<[Option<i64>; 2], Error> {
        let counts = match query.plain_counts(self.values) {
            Some(counts) => counts,
            None => {
                let (_, rows) = self.collect(query.counts.clone()).await?;
                let row = rows.stream().try_next().await?.expect("the query has one row");
                [0, 1].map(|at| {
                    row.column(at)
                        .as_primitive::<Int64Type>()
                        .iter()
                        .next()
                        .expect("the query has one row")
                })
            }
        };
        match counts {
            [Some(..0), _] => Err(Error::of("2201X", "OFFSET must not be negative")),
            [_, Some(..0)] => Err(Error::of("2201W", "LIMIT must not be negative")),
            _ => Ok(counts),
        }
    }
}

/// Returns the number of rows that a query with this OFFSET and LIMIT reads at first; `None` for all.
pub(super) fn count_candidates(
    query: &LockingQuery,
    counts: [Option<i64>; 2],
    spare: &SpareRows,
) -> Option<i64> {
    Some(count_locked(counts)?.saturating_add(if skips_rows(query) { spare.get() } else { 0 }))
}

/// Returns the number of rows that are not chosen, up to the last one that is.
fn count_skipped<'a>(masks: impl IntoIterator<Item = &'a BooleanArray>) -> usize {
    let rows = masks.into_iter().flat_map(BooleanArray::values).enumerate();
    let chosen = rows.filter_map(|(at, is_chosen)| is_chosen.then_some(at));
    chosen.enumerate().last().map_or(0, |(earlier_chosen, at)| at - earlier_chosen)
}

fn count_locked([skip, fetch]: [Option<i64>; 2]) -> Option<i64> {
    fetch.map(|fetch| if fetch == 0 { 0 } else { fetch.saturating_add(skip.unwrap_or(0)) })
}

fn skips_rows(query: &LockingQuery) -> bool {
    query.tables.iter().any(|table| table.policy == WaitPolicy::Skip)
}

/// Claims the whole chunks of some rows where the clause must not wait. Returns false if another transaction is in the way.
async fn claim_chunks(
    frame: &Frame,
    writer: &mut Writer,
    tables: &[RowPlaces],
) -> Result<bool, Error> {
    for rows in
        tables.iter().filter(|rows| matches!(rows.policy, WaitPolicy::Skip | WaitPolicy::Fail))
    {
        let distinct: BTreeMap<ChunkId, &Chunk> =
            rows.chunks.iter().flat_map(|all| all.iter()).map(|chunk| (chunk.id, chunk)).collect();
        let count = distinct.len();
        let whole = [RowPlaces {
            table: Arc::clone(&rows.table),
            strength: rows.strength,
            policy: WaitPolicy::Skip,
            parent_keys: ParentKeys::default(),
            places: Places::default(),
            is_locked: false,
            chunks: distinct.into_values().map(|chunk| Arc::from([chunk.clone()])).collect(),
        }];
        let search = FreeRowSearch { frame, tables: &whole };
        if search.claim_rows(writer, count, count).await?.len() < count {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Computes the places of rows in each locked table.
async fn find_places(
    frame: &Frame,
    query: &LockingQuery,
    rows: &RecordBatch,
) -> Result<Vec<RowPlaces>, Error> {
    let mut start =
        rows.num_columns() - query.tables.iter().map(|table| table.columns.len()).sum::<usize>();
    let mut tables = Vec::with_capacity(query.tables.len());
    for locked in &query.tables {
        let LockedTable { strength, policy, .. } = *locked;
        let table = Arc::new(find_lockable(frame, &locked.table)?);
        let keys = take_keys(&table, locked, rows, start)?;
        start += keys.num_columns();
        let image = Arc::clone(&frame.snapshot.image);
        let edges = frame.engine.edges.get(&table, &image.catalog);
        let rule = place_rule(frame, &table);
        let found = compute(bytes_of(&keys), move || {
            let mut chunks = Vec::with_capacity(keys.num_rows());
            for group in split(&table, &edges, &keys)? {
                let all: Arc<[Chunk]> =
                    image.catalog.chunks_at(table.id, &group.point).cloned().collect();
                chunks.extend(group.rows.iter().map(|row| (*row, Arc::clone(&all))));
            }
            chunks.sort_by_key(|(row, _)| *row);
            let chunks = chunks.into_iter().map(|(_, chunks)| chunks).collect();
            let mut places = Places::of_existing(rule, &table, &keys)?;
            if strength == LockStrength::KeyShare && places.depends_on_values {
                // The lock admits updates, and must also hold the versions that they write.
                places.widen();
            }
            let parent_keys = ParentKeys::of(&image.catalog, &table, strength, &keys)?;
            Ok(RowPlaces { table, strength, policy, parent_keys, places, chunks, is_locked: false })
        });
        tables.push(found.await?);
    }
    Ok(tables)
}

/// Returns the columns of a locked table, which begin at `start`, with the names and types of the table.
fn take_keys(
    table: &Table,
    locked: &LockedTable,
    rows: &RecordBatch,
    start: usize,
) -> Result<RecordBatch, Error> {
    let mut fields = Vec::new();
    let mut arrays = Vec::new();
    for (column, array) in locked.columns.iter().zip(rows.columns().iter().skip(start)) {
        let column = table.columns.columns.iter().find(|own| own.name == column.name);
        let field =
            column.expect("the query was bound with this table").to_field().with_nullable(true);
        arrays.push(cast(array, field.data_type())?);
        fields.push(field);
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    Ok(RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options)?)
}

impl RowPlaces {
    /// Returns the lock of one row.
    pub(super) fn lock_of(&self, row: u32, snapshot: Csn) -> Tombstone {
        let mut places = PlaceSet::default();
        places.add(&self.places, &[row], usize::MAX);
        places.into_lock(snapshot, self.strength)
    }

    /// Returns the chunks that may have a row.
    pub(super) fn chunks_of(&self, row: u32) -> &[Chunk] {
        self.chunks.get(row as usize).expect("each row has its chunks")
    }

    fn build_locks(&self, rows: &[u32], snapshot: Csn) -> Vec<(Chunk, Tombstone)> {
        let mut chunks: BTreeMap<ChunkId, (&Chunk, PlaceSet)> = BTreeMap::new();
        let mut full = Vec::new();
        for row in rows {
            for chunk in self.chunks_of(*row) {
                let (_, places) = chunks.entry(chunk.id).or_insert((chunk, PlaceSet::default()));
                places.add(&self.places, &[*row], usize::MAX);
                if places.count() >= PART_PLACES_MAX {
                    full.extend(chunks.remove(&chunk.id));
                }
            }
        }
        let all = full.into_iter().chain(chunks.into_values());
        all.map(|(chunk, places)| (chunk.clone(), places.into_lock(snapshot, self.strength)))
            .collect()
    }
}
