//! Buffer of a transaction's small appends, which become one part for each chunk.
//!
//! Rows are checked and have their chunks before they enter the buffer, so an error in them belongs to their own statement.
//! They stay until the buffer is full, or until the transaction needs a plan to read, sets a savepoint, writes other than by key or commits.
//! Rows with unique keys enter it once these are reserved, and an UPDATE by key can [replace](Writer::replace_buffered) them there.
//! The buffer is always older than the rows that the writer collects or encodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{BooleanArray, RecordBatch},
    compute::{and, concat, concat_batches, kernels::cmp::eq},
    datatypes::DataType,
};
use datafusion::common::ScalarValue;
use hypertide_distributed::snapshot::BufferedRows;
use hypertide_meta::catalog::Table;
use hypertide_proto::ids::{ChunkId, TableId};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::stored_form::from_stored;
use hypertide_storage::batch::{Encoded, encode_quickly};

use super::{LoggedPart, PartKind, Writer, blocking};
use crate::{chunk_buffer::ChunkBuffer, split_by_chunk::Group, stored_rows::stored_rows};

/// Greatest memory of an append that is buffered. A larger one is worth parts of its own.
const APPEND_BYTES_MAX: usize = 256 << 10;
/// Greatest memory of the buffer of one transaction.
const BUFFER_BYTES_MAX: usize = 4 << 20;
/// Estimated memory of an append apart from its arrays.
const APPEND_OVERHEAD_BYTES: usize = 512;
/// Number of appends that are merged into one batch. A row by itself takes many times the memory of its values.
const MERGED_APPENDS: usize = 64;
/// Memory of a buffer up to which encoding it is quicker than waking a blocking thread.
const INLINE_BYTES_MAX: usize = 128 << 10;

/// Appends that have not been encoded; those to one table are in order of arrival. Clones share the rows.
#[derive(Clone, Debug, Default)]
pub(super) struct AppendBuffer {
    appends: Vec<Arc<BufferedAppend>>,
    /// Memory of the appends.
    bytes: usize,
    /// Number of leading appends that have been merged.
    merged: usize,
}

#[derive(Debug)]
struct BufferedAppend {
    table: Arc<Table>,
    /// Rows in the form of chunk stores.
    rows: RecordBatch,
    /// Positions of the rows of each chunk. They need not ascend: after a change of the partitioning, several groups share a chunk.
    positions: Vec<(ChunkId, Vec<u32>)>,
    /// Memory of the append.
    bytes: usize,
}

/// A row that was found in the buffer. Valid until the writer changes.
#[derive(Debug)]
pub struct BufferedRow {
    /// Positions of its append, and in that.
    append: usize,
    position: usize,
    /// The row, with the columns of its table.
    pub row: RecordBatch,
}

impl AppendBuffer {
    /// Returns the chunks that the rows go to.
    pub(super) fn chunks(&self) -> BTreeSet<ChunkId> {
        self.appends.iter().flat_map(|append| &append.positions).map(|(chunk, _)| *chunk).collect()
    }

    pub(super) fn has_rows_of(&self, table: TableId) -> bool {
        self.rows_of(table).next().is_some()
    }

    /// Returns the rows of ordinary tables.
    pub(super) fn rows_for_lookups(&self) -> BufferedRows {
        let appends = self.appends.iter().filter(|append| append.table.hypertable().is_none());
        appends.map(|append| (Arc::clone(&append.table), append.rows.clone())).collect()
    }

    fn rows_of(&self, table: TableId) -> impl Iterator<Item = &RecordBatch> {
        self.appends
            .iter()
            .filter(move |append| append.table.id == table)
            .map(|append| &append.rows)
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the appends of another buffer.
    pub(super) fn extend(&mut self, other: &Self) {
        self.appends.extend_from_slice(&other.appends);
        self.bytes += other.bytes;
    }

    /// Merges the appends since the last merge.
    fn merge_recent(&mut self) -> Result<(), Error> {
        let merged = merge_by_table(self.appends.split_at(self.merged).1)?;
        self.appends.splice(self.merged.., merged);
        self.merged = self.appends.len();
        self.bytes = self.appends.iter().map(|append| append.bytes).sum();
        Ok(())
    }

    fn encode_parts(&self) -> Result<Vec<(ChunkId, Encoded)>, Error> {
        // Another session may change the columns between two statements.
        let mut by_version: BTreeMap<(ChunkId, u32), ChunkBuffer> = BTreeMap::new();
        let mut parts = Vec::new();
        for append in merge_by_table(&self.appends)? {
            let BufferedAppend { table, rows, positions, .. } = append.as_ref();
            for (chunk, positions) in positions {
                let collected = by_version
                    .entry((*chunk, table.version))
                    .or_insert_with(|| ChunkBuffer::new(table.columns.to_stored()));
                for full in collected.add(rows, positions)? {
                    parts.push((*chunk, encode_quickly(&full)?));
                }
            }
        }
        for ((chunk, _), mut collected) in by_version {
            if let Some(rest) = collected.finish()? {
                parts.push((chunk, encode_quickly(&rest)?));
            }
        }
        Ok(parts)
    }
}

impl Writer {
    /// Adds checked rows to the buffer. Returns false if they are not small appends, or if there is no room for them.
    pub(super) fn buffer_rows(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        groups: &mut Vec<Group>,
    ) -> Result<bool, Error> {
        if groups.is_empty()
            || !self.gathers.is_empty()
            || !self.encoding.is_empty()
            || rows.get_array_memory_size() > APPEND_BYTES_MAX
        {
            return Ok(false);
        }
        let rows = stored_rows(rows)?;
        let bytes = append_bytes(&rows);
        if self.buffer.bytes + bytes > BUFFER_BYTES_MAX || self.memory.try_grow(bytes).is_err() {
            return Ok(false);
        }
        let positions = groups.drain(..).map(|group| {
            let chunk = self.found.get(&(table.id, group.key)).expect("each group has its chunk");
            (*chunk, group.rows)
        });
        let append = BufferedAppend {
            table: Arc::clone(table),
            rows,
            positions: positions.collect(),
            bytes,
        };
        self.buffer.appends.push(Arc::new(append));
        self.buffer.bytes += bytes;
        if self.buffer.appends.len() - self.buffer.merged >= MERGED_APPENDS {
            let others = self.memory.size() - self.buffer.bytes;
            self.buffer.merge_recent()?;
            self.memory.resize(others + self.buffer.bytes);
        }
        Ok(true)
    }

    /// Returns true if the rows may stay in the buffer while a statement changes others.
    pub(super) fn may_keep_buffer(&self) -> bool {
        let is_reserved = |append: &Arc<BufferedAppend>| !append.table.columns.keys.is_empty();
        // Rows without keys can leave a closed chunk only between two runs of the statement.
        let may_leave =
            || !self.repeats_reads && self.context.staged.is_none() && self.has_scopes();
        self.buffer.appends.iter().all(is_reserved) || may_leave()
    }

    /// Returns true if [`Writer::find_buffered`] searches all buffered rows of a table, since they have keys and its present columns.
    pub fn can_search_buffer(&self, table: &Table) -> bool {
        let mut tables = self.buffer.appends.iter().map(|append| &append.table);
        tables.all(|own| {
            own.id != table.id || (own.version == table.version && !own.columns.keys.is_empty())
        })
    }

    /// Finds the buffered row in which the columns at some positions have these values.
    pub fn find_buffered(
        &self,
        table: &Table,
        key: &[(usize, ScalarValue)],
    ) -> Result<Option<BufferedRow>, Error> {
        let schema = table.columns.to_arrow();
        for (append, BufferedAppend { table: own, rows, .. }) in
            self.buffer.appends.iter().map(Arc::as_ref).enumerate().rev()
        {
            if (own.id, own.version) != (table.id, table.version) {
                continue;
            }
            let mut matches = BooleanArray::from(vec![true; rows.num_rows()]);
            for (at, value) in key {
                let values = from_stored(rows.column(*at), &value.data_type())?;
                matches = and(&matches, &eq(&values, &value.to_scalar()?)?)?;
            }
            if let Some(position) = matches.iter().position(|is_equal| is_equal == Some(true)) {
                let columns = rows.columns().iter().zip(schema.fields());
                let columns = columns.map(|(values, field)| {
                    from_stored(&values.slice(position, 1), field.data_type())
                });
                let row =
                    RecordBatch::try_new(Arc::clone(&schema), columns.collect::<Result<_, _>>()?)?;
                return Ok(Some(BufferedRow { append, position, row }));
            }
        }
        Ok(None)
    }

    /// Counts the buffered rows of a table.
    pub fn count_buffered(&self, table: &Table) -> usize {
        self.buffer.rows_of(table.id).map(RecordBatch::num_rows).sum()
    }

    /// Returns some columns of these rows. There must be a row, and the writer [able to search](Self::can_search_buffer) them.
    pub fn buffered_columns<'a>(
        &self,
        table: &Table,
        names: impl Iterator<Item = &'a str>,
    ) -> Result<RecordBatch, Error> {
        let schema = table.columns.to_arrow();
        let mut columns = Vec::new();
        for name in names {
            let at = schema.index_of(name)?;
            let pieces: Vec<_> =
                self.buffer.rows_of(table.id).map(|rows| rows.column(at).as_ref()).collect();
            columns.push((name, from_stored(&concat(&pieces)?, schema.field(at).data_type())?));
        }
        Ok(RecordBatch::try_from_iter(columns)?)
    }

    /// Replaces a buffered row by a checked one with the same keys. Returns false if there is no room for it.
    pub fn replace_buffered(
        &mut self,
        old: &BufferedRow,
        new: &RecordBatch,
    ) -> Result<bool, Error> {
        let place = self.buffer.appends.get_mut(old.append).expect("the row was found there");
        let (all, new) = (&place.rows, stored_rows(new)?);
        let rows = match all.num_rows() {
            1 => new,
            count => {
                let after = old.position + 1;
                concat_batches(
                    all.schema_ref(),
                    [&all.slice(0, old.position), &new, &all.slice(after, count - after)],
                )?
            }
        };
        let bytes = append_bytes(&rows);
        let total = self.buffer.bytes - place.bytes + bytes;
        if total > BUFFER_BYTES_MAX {
            return Ok(false);
        }
        let table = Arc::clone(&place.table);
        *place = Arc::new(BufferedAppend {
            table: Arc::clone(&table),
            rows,
            positions: place.positions.clone(),
            bytes,
        });
        self.buffer.bytes = total;
        self.charge_parts();
        self.changes_of(&table).updated += 1;
        Ok(true)
    }

    /// Turns the buffer into parts, which the next flush sends. If this fails or is dropped, the buffer keeps all its rows.
    pub async fn encode_buffered(&mut self) -> Result<(), Error> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let parts = if self.buffer.bytes <= INLINE_BYTES_MAX {
            self.buffer.encode_parts()?
        } else {
            let buffer = self.buffer.clone();
            blocking(move || buffer.encode_parts()).await?
        };
        self.memory.shrink(std::mem::take(&mut self.buffer.bytes));
        parts.iter().try_for_each(|(_, part)| self.keep_bytes(part))?;
        self.buffer = AppendBuffer::default();
        for (chunk, part) in parts {
            let share = self.shares.get_mut(&chunk).expect("buffered rows have their shares");
            share.push(LoggedPart::new(self.step, PartKind::Rows, part));
        }
        Ok(())
    }

    /// Returns true if the last rows went to the buffer, so that their statement need not wait for data nodes.
    pub fn is_buffering(&self) -> bool {
        !self.buffer.is_empty() && self.gathers.is_empty() && self.encoding.is_empty()
    }

    /// Returns true if all rows are in the buffer. No other node knows of such a transaction, and it has no number.
    pub fn is_all_buffered(&self) -> bool {
        self.is_buffering()
            && !self.is_known_elsewhere
            && self.shares.values().all(|share| share.count() == 0)
    }

    /// Returns the number of rows in the buffer.
    pub(super) fn buffered_rows(&self) -> u64 {
        self.buffer.appends.iter().map(|append| append.rows.num_rows() as u64).sum()
    }
}

/// Returns the memory of an append of these rows.
fn append_bytes(rows: &RecordBatch) -> usize {
    rows.get_array_memory_size() + rows.num_rows() * size_of::<u32>() + APPEND_OVERHEAD_BYTES
}

/// Returns one append for each version of each table. Dictionaries stay apart, since their keys could overflow.
fn merge_by_table(appends: &[Arc<BufferedAppend>]) -> Result<Vec<Arc<BufferedAppend>>, Error> {
    let mut by_table: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for append in appends {
        by_table.entry((append.table.id, append.table.version)).or_default().push(append);
    }
    let has_dictionary = |append: &&Arc<BufferedAppend>| {
        let mut fields = append.rows.schema_ref().fields().iter();
        fields.any(|field| matches!(field.data_type(), DataType::Dictionary(..)))
    };
    let mut merged = Vec::new();
    for appends in by_table.into_values() {
        match appends.len() == 1 || appends.iter().any(has_dictionary) {
            true => merged.extend(appends.into_iter().cloned()),
            false => merged.push(Arc::new(concat_appends(&appends)?)),
        }
    }
    Ok(merged)
}

fn concat_appends(appends: &[&Arc<BufferedAppend>]) -> Result<BufferedAppend, Error> {
    let first = appends.first().expect("a table is listed with its first append");
    let rows = concat_batches(first.rows.schema_ref(), appends.iter().map(|append| &append.rows))?;
    let mut positions: BTreeMap<ChunkId, Vec<u32>> = BTreeMap::new();
    let mut offset = 0;
    for append in appends {
        for (chunk, own) in &append.positions {
            positions.entry(*chunk).or_default().extend(own.iter().map(|row| offset + row));
        }
        offset += u32::try_from(append.rows.num_rows()).expect("the size of a buffer is limited");
    }
    Ok(BufferedAppend {
        table: Arc::clone(&first.table),
        bytes: append_bytes(&rows),
        rows,
        positions: positions.into_iter().collect(),
    })
}
