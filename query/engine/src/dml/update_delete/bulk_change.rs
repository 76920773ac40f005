//! An UPDATE, DELETE, MERGE or upsert whose rows exceed the memory.
//!
//! ```text
//! query --> spool --> all tombstones --> the unchanged rows that they delete --> the new rows
//! ```
//!
//! The tombstones come first because they also delete the earlier rows of their own transaction. A list of rows takes memory on
//! each replica until its purge, so a chunk gets the first of these that applies:
//!
//! 1. The condition of the statement, if data nodes can evaluate it.
//! 2. A list, if the chunk has few changed rows and the statement has memory left for lists.
//! 3. The time range of the changed rows. The other rows of that range are read and written again.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch, UInt32Array},
    compute::{cast, max, min, take_record_batch},
    datatypes::{DataType, Int64Type},
};
use datafusion::{
    common::{ScalarValue, TableReference},
    logical_expr::{LogicalPlanBuilder, ident, lit},
};
use futures::TryStreamExt as _;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_planner::{chosen_chunks::ChosenChunks, query_task};
use hypertide_proto::{
    ids::ChunkId,
    predicate::{Predicate, Term, Test, Value},
    schema::Column,
};
use hypertide_runtime::Error;
use hypertide_storage::{KeyLookup, Tombstone, batch::bytes_of};
use hypertide_write::{
    batches::join_small_batches,
    kept_rows::KeptRows,
    row_checks::check_rows,
    split_by_chunk::split,
    spool::{RowStream, SpoolFile},
    writer::Writer,
};

use super::{
    matched_rows::{Matched, ROWS_MAX, stream_in_types_of, with_keys},
    predicate_delete::Exact,
    row_hashes::RowHasher,
    tombstones,
};
use crate::{
    dml::{
        change::TableChange,
        unique_keys::{check_free, free_places},
    },
    session::Frame,
};

/// Greatest memory of a statement's lists, in bytes and as a share of the node's memory.
const LISTED_BYTES_MAX: usize = 128 << 20;
const LISTED_SHARE: usize = 4;
/// Memory of a listed row on a replica before the commit, apart from its values.
const LISTED_ROW_BYTES: usize = 64;
/// A chunk gets no list if at least one of this many of its rows changes.
const DENSE_SHARE: u64 = 4;

/// The old and the new rows of a statement, in a temporary file.
pub(crate) struct BulkChange<'a> {
    change: &'a TableChange<'a>,
    file: Arc<SpoolFile>,
    /// Positions in the table of the columns that identify a row.
    by: Vec<usize>,
    /// Positions in the table of the spooled columns of old rows, and their positions in the statement's query.
    spooled: Vec<usize>,
    projection: Vec<usize>,
    condition: Option<Exact>,
    /// Empty if there is a condition.
    old: BTreeMap<ChunkId, ChunkDeletes>,
    new: KeptRows,
}

/// The old rows in the range of a chunk. Some may belong to its other generations.
struct ChunkDeletes {
    chunk: Chunk,
    rows: KeptRows,
    listed_bytes: usize,
    /// The least and the greatest value of the [`time_column`].
    times: Option<[i64; 2]>,
}

impl<'a> BulkChange<'a> {
    /// Prepares for old rows with the columns of `matched`.
    pub(crate) async fn new(
        change: &'a TableChange<'a>,
        matched: &Matched,
        condition: Option<Exact>,
    ) -> Result<Self, Error> {
        let spooled = with_keys(&change.table, &matched.by);
        Ok(Self {
            change,
            file: SpoolFile::create(&change.frame.engine.temp_files).await?,
            by: matched.by.clone(),
            projection: positions_in(&matched.columns, &spooled),
            spooled,
            condition,
            old: BTreeMap::new(),
            new: KeptRows::default(),
        })
    }

    pub(crate) async fn add_old(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        if self.condition.is_some() || rows.num_rows() == 0 {
            return Ok(());
        }
        let TableChange { frame, table, .. } = self.change;
        let catalog = &frame.snapshot.image.catalog;
        let rows = rows.project(&self.projection)?;
        for group in split(table, &frame.engine.edges.get(table, catalog), &rows)? {
            let rows = take_record_batch(&rows, &UInt32Array::from(group.rows))?;
            let times = time_bounds(table, &rows)?;
            let chunks: Vec<&Chunk> = catalog.chunks_at(table.id, &group.point).collect();
            for chunk in chunks {
                let deletes = self.old.entry(chunk.id).or_insert_with(|| ChunkDeletes {
                    chunk: chunk.clone(),
                    rows: KeptRows::default(),
                    listed_bytes: 0,
                    times,
                });
                let both = deletes.times.zip(times);
                deletes.times =
                    both.map(|(one, other)| [one[0].min(other[0]), one[1].max(other[1])]);
                deletes.listed_bytes += 2 * bytes_of(&rows) + LISTED_ROW_BYTES * rows.num_rows();
                deletes.rows.push_to(&self.file, rows.clone()).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn add_new(&mut self, rows: RecordBatch) -> Result<(), Error> {
        self.new.push_to(&self.file, rows).await
    }

    /// Deletes the old rows and writes the new ones. `checks_keys` is true if these may have other unique keys.
    pub(crate) async fn write(
        mut self,
        writer: &mut Writer,
        checks_keys: bool,
    ) -> Result<(), Error> {
        let TableChange { frame, ref table, deadline, .. } = *self.change;
        // The query may have left out buffered rows that do not match. The delete of a range takes them, too.
        let whole = match table.hypertable() {
            None => &Box::pin(frame.with_writes_of(writer)).await?,
            Some(_) => frame,
        };
        for deletes in self.send_tombstones(writer).await? {
            self.write_unchanged(whole, writer, deletes).await?;
        }
        let mut new = self.new.joined();
        while let Some(rows) = new.try_next().await? {
            let mut places = Vec::new();
            if checks_keys {
                // The transaction sees neither the old rows any more, nor the later batches yet.
                check_rows(table, &rows)?;
                let newest =
                    check_free(frame, table, writer, (&[], &rows.slice(0, 0)), &rows).await?;
                let frame = newest.as_deref().unwrap_or(frame);
                places = free_places(frame, table, writer, (&rows, deadline)).await?;
            }
            writer.replace(table, places, &[rows], deadline).await?;
        }
        Ok(())
    }

    /// Deletes the old rows, and returns the chunks that lose a whole range.
    async fn send_tombstones(&mut self, writer: &mut Writer) -> Result<Vec<ChunkDeletes>, Error> {
        let TableChange { frame, ref table, deadline, .. } = *self.change;
        let mut all = self.condition.take().map_or_else(Vec::new, |exact| exact.tombstones(frame));
        let mut old: Vec<ChunkDeletes> = std::mem::take(&mut self.old).into_values().collect();
        // Lists go to the chunks where each of their rows saves the most.
        old.sort_by_key(|deletes| std::cmp::Reverse(deletes.sparseness()));
        let mut room = LISTED_BYTES_MAX.min(frame.engine.config.memory_bytes / LISTED_SHARE);
        let mut ranges = Vec::new();
        for deletes in old {
            let is_few = deletes.sparseness() >= DENSE_SHARE && deletes.rows.count() <= ROWS_MAX;
            if is_few && deletes.listed_bytes <= room {
                room -= deletes.listed_bytes;
                let batches = deletes.rows.joined().try_collect().await?;
                let rows = Matched { batches, columns: self.spooled.clone(), by: self.by.clone() };
                let lists = tombstones::taking(frame, table, &rows).await?;
                all.extend(lists.into_iter().filter(|(chunk, _)| chunk.id == deletes.chunk.id));
            } else {
                let range = Tombstone::passing(frame.snapshot.csn, deletes.predicate(table));
                all.push((deletes.chunk.clone(), range));
                ranges.push(deletes);
            }
        }
        writer.replace(table, all, &[], deadline).await?;
        Ok(ranges)
    }

    /// Writes the rows of a deleted range again that the statement does not change.
    async fn write_unchanged(
        &self,
        frame: &Frame,
        writer: &mut Writer,
        deletes: ChunkDeletes,
    ) -> Result<(), Error> {
        let TableChange { ref table, deadline, .. } = *self.change;
        let count = deletes.rows.count();
        let of_whole = RowHasher::new(self.by.clone());
        let of_spooled = of_whole.at(positions_in(&self.spooled, &self.by));
        let all = of_whole.partition(frame, self.read_range(frame, &deletes).await?, count).await?;
        let changed = of_spooled.partition(frame, deletes.rows.joined(), count).await?;
        for (mut all, changed) in all.into_iter().zip(changed) {
            let changed = of_spooled.collect(changed).await?;
            while let Some(rows) = all.try_next().await? {
                let unchanged = of_whole.filter_rows(&rows, |hash| !changed.contains(&hash))?;
                if unchanged.num_rows() > 0 {
                    writer.write_unchecked(table, unchanged, deadline).await?;
                }
            }
        }
        Ok(())
    }

    /// Reads the rows that [`ChunkDeletes::predicate`] deletes, as a frame sees them.
    async fn read_range(&self, frame: &Frame, deletes: &ChunkDeletes) -> Result<RowStream, Error> {
        let table = &self.change.table;
        let chunk = ChosenChunks::definition_of_chunk(table, &table.schema, &deletes.chunk);
        let name = TableReference::bare(table.name.as_str());
        let mut plan = LogicalPlanBuilder::scan(name, Arc::clone(&chunk.source), None)?;
        if let Some((time, bounds)) = time_column(table).zip(deletes.times) {
            let [first, last] =
                bounds.map(|bound| ScalarValue::from(bound).cast_to(&time.column_type.to_arrow()));
            plan = plan.filter(ident(&time.name).between(lit(first?), lit(last?)))?;
        }
        let rows = query_task::execute(&frame.ctx, plan.build()?).await?;
        let columns = (0..table.columns.columns.len()).collect();
        Ok(join_small_batches(stream_in_types_of(table, columns, rows)))
    }
}

impl ChunkDeletes {
    /// Returns the number of the chunk's rows for each changed one.
    fn sparseness(&self) -> u64 {
        self.chunk.rows / self.rows.count() as u64
    }

    fn predicate(&self, table: &Table) -> Predicate {
        let Some((time, [first, last])) = time_column(table).zip(self.times) else {
            return Predicate::default();
        };
        let tests = [Test::GtEq(Value::Int(first.into())), Test::LtEq(Value::Int(last.into()))];
        Predicate {
            terms: tests.map(|test| Term { column: time.stored_name().to_owned(), test }).into(),
        }
    }
}

/// Returns the time column of a hypertable, if data nodes and queries compare its values alike.
fn time_column(table: &Table) -> Option<&Column> {
    let column = table.columns.column(&table.hypertable()?.dimensions.first()?.column)?;
    let is_number = column.column_type.is_stored_as_is()
        && KeyLookup::supports_time(&column.column_type.to_arrow());
    (is_number && column.older.is_none()).then_some(column)
}

fn time_bounds(table: &Table, rows: &RecordBatch) -> Result<Option<[i64; 2]>, Error> {
    let Some(time) = time_column(table) else { return Ok(None) };
    let times = rows.column_by_name(&time.name).expect("the partitioning columns identify a row");
    let times = cast(times, &DataType::Int64)?;
    let times = times.as_primitive::<Int64Type>();
    Ok(min(times).zip(max(times)).map(Into::into))
}

/// Returns the position of each of `some` in `all`.
fn positions_in(all: &[usize], some: &[usize]) -> Vec<usize> {
    let position =
        |one: &usize| all.iter().position(|other| other == one).expect("it is among them");
    some.iter().map(position).collect()
}
