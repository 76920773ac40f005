//! The keys that a transaction changes or deletes in the tables of its updatable cursors.
//!
//! Rows have no addresses, so `WHERE CURRENT OF` takes the key that its cursor has read through all later moves.
//!
//! - The *writes* of a table are numbered. The moves of one write take effect together, so two rows may swap their keys.
//! - A statement moves a row at most once, even if it writes row by row and leaves equal rows in between.
//! - A move is noted before its write, and an undo removes it with that write.
//! - Beyond a share of the memory, old moves forget their new keys, and then moves are left out. That fails only a later
//!   `WHERE CURRENT OF` that needs them, not their statement.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::replace,
};

use arrow::{
    array::{ArrayRef, RecordBatch},
    compute::cast,
    row::{RowConverter, Rows, SortField},
};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use hypertide_meta::catalog::Table;
use hypertide_proto::{ids::TableId, schema::Column};
use hypertide_runtime::Error;
use xxhash_rust::xxh3::xxh3_128;

use super::{write_context::WriteContext, writer::WriteMark};

/// The moves of one table take at most one of this many bytes of the node's memory.
const MEMORY_SHARE: usize = 8;
/// Approximate memory of a move beside its new key.
const MOVE_BYTES: usize = 128;
/// Number of the last writes that keep their new keys, since a loop may change its row several times.
const RECENT_WRITES: u64 = 16;

/// The columns that identify the rows of a table: its primary key, or else all.
#[derive(Clone, Debug)]
pub struct RowIdentity {
    pub table: TableId,
    pub columns: Vec<Column>,
}

/// The moves in each table of an updatable cursor.
#[derive(Debug, Default)]
pub struct RowMoves {
    tables: BTreeMap<TableId, TableMoves>,
    /// Number of the statements that have begun.
    statements: u64,
}

#[derive(Debug)]
struct TableMoves {
    /// Number of the next write.
    write: u64,
    /// The first write that a cursor has not seen.
    oldest_write: u64,
    /// No move has a later step.
    last_step: WriteMark,
    /// By the hash of the old key, and the write.
    moves: BTreeMap<(u128, u64), RowMove>,
    /// The last write of each changed row with its step, by the hash of the old key; `None` once they are too many.
    changed: Option<BTreeMap<u128, (u64, WriteMark)>>,
    /// The write from which on there was no attempt to forget keys.
    unswept_write: u64,
    /// The first step and the last write whose moves did not fit.
    omitted: Option<(WriteMark, u64)>,
    memory: MemoryReservation,
    bytes_max: usize,
}

#[derive(Debug)]
struct RowMove {
    step: WriteMark,
    statement: u64,
    end: MoveEnd,
}

/// The outcome of a move.
#[derive(Debug, PartialEq, Eq)]
enum MoveEnd {
    /// The values of the identity's columns in Arrow's row format.
    Key(Box<[u8]>),
    Deleted,
    /// Equal rows have come to differ.
    Ambiguous,
    Forgotten,
}

impl RowIdentity {
    pub fn of(table: &Table) -> Self {
        let schema = &table.columns;
        let primary =
            schema.keys.iter().find(|key| key.primary).map(|key| schema.key_positions(key));
        let columns = schema.columns.iter().enumerate();
        let columns = columns.filter(|(at, _)| primary.as_ref().is_none_or(|key| key.contains(at)));
        Self { table: table.id, columns: columns.map(|(_, column)| column.clone()).collect() }
    }

    /// Returns true if both have the same columns, whatever their present names are.
    pub fn matches(&self, other: &Self) -> bool {
        let [own, other] = [self, other]
            .map(|one| one.columns.iter().map(|column| (column.stored_name(), column.column_type)));
        own.eq(other)
    }

    fn converter(&self) -> Result<RowConverter, Error> {
        let fields =
            self.columns.iter().map(|column| SortField::new(column.column_type.to_arrow()));
        Ok(RowConverter::new(fields.collect())?)
    }

    fn encode_keys(&self, rows: &RecordBatch) -> Result<Rows, Error> {
        let values = self.columns.iter().map(|column| {
            let values = rows.column_by_name(&column.name).expect("a watched table is read whole");
            cast(values, &column.column_type.to_arrow())
        });
        Ok(self.converter()?.convert_columns(&values.collect::<Result<Vec<_>, _>>()?)?)
    }
}

impl RowMoves {
    /// Keeps the moves of these tables, each from a write on, and forgets all others.
    pub fn watch(&mut self, tables: &BTreeMap<TableId, u64>, context: &WriteContext) {
        self.tables.retain(|table, _| tables.contains_key(table));
        for (table, first_write) in tables {
            self.tables
                .entry(*table)
                .or_insert_with(|| TableMoves::new(context))
                .forget_before(*first_write);
        }
    }

    /// Returns the number for a statement or a referential action that begins.
    pub(super) fn next_statement(&mut self) -> u64 {
        self.statements += 1;
        self.statements
    }

    /// Returns true if the changes of a table must be noted with all their columns.
    pub fn watches(&self, table: &Table) -> bool {
        self.tables.contains_key(&table.id)
    }

    /// Returns the number of the first write that a query which starts now does not see.
    pub fn next_write(&self, table: TableId) -> u64 {
        self.tables.get(&table).map_or(0, |moves| moves.write)
    }

    /// Notes rows that the next write deletes, or replaces by `new` ones in the same order.
    pub(super) fn note(
        &mut self,
        table: &Table,
        old: &RecordBatch,
        new: Option<&RecordBatch>,
        step: WriteMark,
        statement: u64,
    ) -> Result<(), Error> {
        let Some(moves) = self.tables.get_mut(&table.id).filter(|_| old.num_rows() > 0) else {
            return Ok(());
        };
        let identity = RowIdentity::of(table);
        let new = new.map(|new| identity.encode_keys(new)).transpose()?;
        let old = identity.encode_keys(old)?;
        moves.note_changed(&old, step);
        for (at, old) in old.iter().enumerate() {
            let new = new.as_ref().map(|new| new.row(at));
            if new == Some(old) {
                continue;
            }
            let end = new.map_or(MoveEnd::Deleted, |new| MoveEnd::Key(new.data().into()));
            if !moves.try_add(old.data(), RowMove { step, statement, end }) {
                break;
            }
        }
        Ok(())
    }

    /// Begins the write of the moves that were noted for a table.
    pub(super) fn count_write(&mut self, table: &Table) {
        self.tables.entry(table.id).and_modify(|moves| moves.write += 1);
    }

    /// Forgets the moves since a mark.
    pub(super) fn undo(&mut self, mark: WriteMark) {
        for moves in self.tables.values_mut().filter(|moves| moves.last_step >= mark) {
            moves.retain(|_, one| one.step < mark);
            moves.changed.iter_mut().for_each(|rows| rows.retain(|_, (_, step)| *step < mark));
            moves.omitted = moves.omitted.filter(|(step, _)| *step < mark);
        }
    }

    /// Returns true if a row with one of these keys may have been updated or deleted by a write, or by a later one.
    pub fn may_have_changed(
        &self,
        identity: &RowIdentity,
        keys: &[ArrayRef],
        write: u64,
    ) -> Result<bool, Error> {
        let Some(table) = self.tables.get(&identity.table) else { return Ok(false) };
        let Some(changed) = &table.changed else { return Ok(true) };
        let keys = identity.converter()?.convert_columns(keys)?;
        Ok(keys
            .iter()
            .any(|key| changed.get(&xxh3_128(key.data())).is_some_and(|(last, _)| *last >= write)))
    }

    /// Returns the key of the row that had `key` before a write; `None` if it was deleted since.
    pub fn follow(
        &self,
        identity: &RowIdentity,
        key: Vec<ArrayRef>,
        mut write: u64,
    ) -> Result<Option<Vec<ArrayRef>>, Error> {
        let Some(table) = self.tables.get(&identity.table) else { return Ok(Some(key)) };
        if table.omitted.is_some_and(|(_, last)| last >= write) {
            return Err(too_many_moves());
        }
        let converter = identity.converter()?;
        let mut key: Box<[u8]> = converter.convert_columns(&key)?.row(0).data().into();
        let mut passed = BTreeSet::new();
        loop {
            let hash = xxh3_128(&key);
            let later = table.moves.range((hash, write)..=(hash, u64::MAX));
            let mut later = later.filter(|(_, one)| !passed.contains(&one.statement));
            let Some(((_, at), next)) = later.next() else { break };
            if later.any(|(_, one)| one.statement == next.statement && one.end != next.end) {
                return Err(equal_rows());
            }
            match &next.end {
                MoveEnd::Key(new) => key.clone_from(new),
                MoveEnd::Deleted => return Ok(None),
                MoveEnd::Ambiguous => return Err(equal_rows()),
                MoveEnd::Forgotten => return Err(too_many_moves()),
            }
            passed.insert(next.statement);
            write = at + 1;
        }
        Ok(Some(converter.convert_rows([converter.parser().parse(&key)])?))
    }
}

impl TableMoves {
    fn new(context: &WriteContext) -> Self {
        Self {
            write: 0,
            oldest_write: 0,
            last_step: WriteMark::START,
            moves: BTreeMap::new(),
            changed: Some(BTreeMap::new()),
            unswept_write: 0,
            omitted: None,
            memory: MemoryConsumer::new("the changed keys of a cursor")
                .register(&context.memory_pool),
            bytes_max: context.memory_bytes / MEMORY_SHARE,
        }
    }

    fn note_changed(&mut self, keys: &Rows, step: WriteMark) {
        self.last_step = step;
        self.changed.take_if(|rows| rows.len() + keys.num_rows() > self.bytes_max / MOVE_BYTES);
        if let Some(rows) = &mut self.changed {
            rows.extend(keys.iter().map(|key| (xxh3_128(key.data()), (self.write, step))));
        }
    }

    /// Returns false if there is no memory for the move.
    fn try_add(&mut self, old: &[u8], mut added: RowMove) -> bool {
        let (step, key) = (added.step, (xxh3_128(old), self.write));
        self.last_step = step;
        if let Some(equal) = self.moves.get_mut(&key) {
            if equal.end != added.end && equal.end != MoveEnd::Forgotten {
                self.memory.shrink(replace(&mut equal.end, MoveEnd::Ambiguous).key_bytes());
            }
            return true;
        }
        if !self.try_reserve(MOVE_BYTES) {
            self.omitted = Some((self.omitted.map_or(step, |(first, _)| first), self.write));
            return false;
        }
        if !self.try_reserve(added.end.key_bytes()) {
            added.end = MoveEnd::Forgotten;
        }
        self.moves.insert(key, added);
        true
    }

    fn try_reserve(&mut self, bytes: usize) -> bool {
        if self.memory.size() + bytes > self.bytes_max
            && self.write >= self.unswept_write + RECENT_WRITES
        {
            self.unswept_write = self.write;
            for ((_, write), one) in &mut self.moves {
                if write + RECENT_WRITES <= self.write && one.end.key_bytes() > 0 {
                    self.memory.shrink(replace(&mut one.end, MoveEnd::Forgotten).key_bytes());
                }
            }
        }
        self.memory.size() + bytes <= self.bytes_max && self.memory.try_grow(bytes).is_ok()
    }

    fn forget_before(&mut self, write: u64) {
        if write > self.oldest_write {
            self.oldest_write = write;
            self.retain(|at, _| at >= write);
        }
    }

    fn retain(&mut self, is_kept: impl Fn(u64, &RowMove) -> bool) {
        let dropped = self.moves.extract_if(.., |(_, write), one| !is_kept(*write, one));
        self.memory.shrink(dropped.map(|(_, one)| MOVE_BYTES + one.end.key_bytes()).sum());
    }
}

impl MoveEnd {
    fn key_bytes(&self) -> usize {
        if let Self::Key(key) = self { key.len() } else { 0 }
    }
}

fn too_many_moves() -> Error {
    Error::of("53200", "too many rows of the table have changed since the cursor was opened")
        .with_hint("Change the row by its key instead of WHERE CURRENT OF.")
}

/// Returns the error for a cursor's row that no value tells from another.
pub fn equal_rows() -> Error {
    Error::unsupported("WHERE CURRENT OF for a row that equals another row")
        .with_hint("Give the table a primary key.")
}
