//! The cursors of a session: their names, lifetimes and positions.
//!
//! - A cursor ends with its transaction, and with a rollback to a savepoint before its DECLARE.
//! - A cursor WITH HOLD reads all its rows before its transaction commits, and then needs no snapshot.
//! - No rollback moves a cursor back.

mod cursor_rows;
mod row_keys;
mod stale_rows;

use std::{collections::BTreeMap, fmt, ops::Range, sync::Arc};

use arrow::{array::ArrayRef, datatypes::SchemaRef};
use datafusion::{
    error::DataFusionError, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{StreamExt as _, TryStreamExt as _};
use hypertide_meta::catalog::{Command, Table};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::parser::FetchDirection;
use hypertide_system_catalog::views::cursors::CursorDeclaration;
use tokio::task::JoinSet;

use self::{cursor_rows::CursorRows, row_keys::CursorKey};
use crate::Engine;

/// Greatest number of cursors of a session. Each may have a running query and a file.
const CURSORS_MAX: usize = 1000;
pub(crate) const INVALID_CURSOR_NAME: &str = "34000";
const WRONG_STATE: &str = "55000";

/// The cursors of a session.
#[derive(Debug, Default)]
pub struct SessionCursors {
    by_name: BTreeMap<String, OpenCursor>,
    /// Number of cursors that the session has opened.
    pub(crate) opened: u64,
    /// True once the session has had a cursor.
    pub(crate) is_used: bool,
}

/// A cursor.
pub struct OpenCursor {
    pub declaration: Arc<CursorDeclaration>,
    pub columns: SchemaRef,
    /// For each column, true if the Execute message returns it in binary format.
    pub binary_columns: Vec<bool>,
    /// The hidden columns after `columns`; `None` if the cursor was not opened for changes.
    keys: Option<Vec<CursorKey>>,
    rows: Arc<CursorRows>,
    /// The task that reads during pauses, which ends with the cursor.
    task: JoinSet<()>,
    /// Number of the current row, from 1. It is 0 before the first row, and one more than their count after the last.
    position: u64,
    /// Number of savepoints before DECLARE that still exist; `None` once its transaction has committed.
    savepoints: Option<usize>,
    /// Number of the session's cursors before it.
    number: u64,
    /// True during a move, and so after one that failed or was cancelled: it may have discarded rows.
    is_moving: bool,
    /// True if its query may change something, and was started while that was allowed.
    pub(crate) may_write: bool,
    has_warned: bool,
}

impl SessionCursors {
    /// Refuses a new cursor if its name is taken, or if the session has too many.
    pub fn check_new(&self, name: &str) -> Result<(), Error> {
        if self.by_name.contains_key(name) {
            return Err(duplicate_cursor(name));
        }
        if self.by_name.len() >= CURSORS_MAX {
            return Err(Error::of(
                "54000",
                format_args!("a session can have at most {CURSORS_MAX} cursors"),
            ));
        }
        Ok(())
    }

    /// Adds a cursor. `savepoints` is their number in its transaction block, or `None` outside of one.
    pub fn insert(&mut self, cursor: OpenCursor, savepoints: Option<usize>) {
        self.is_used = true;
        self.by_name.insert(
            cursor.declaration.name.clone(),
            OpenCursor { savepoints, number: self.opened, ..cursor },
        );
        self.opened += 1;
    }

    pub fn get(&self, name: &str) -> Option<&OpenCursor> {
        self.by_name.get(name)
    }

    pub fn find_mut(&mut self, name: &str) -> Result<&mut OpenCursor, Error> {
        self.by_name.get_mut(name).ok_or_else(|| no_cursor(name))
    }

    /// Closes a cursor; returns false if there is none of this name.
    pub fn close(&mut self, name: &str) -> bool {
        self.by_name.remove(name).is_some()
    }

    pub(crate) fn close_all(&mut self) {
        self.by_name.clear();
    }

    /// Returns the tables that `WHERE CURRENT OF` can change, each with the first write that one of its cursors has not seen.
    pub(super) fn updatable_tables(&self) -> BTreeMap<TableId, u64> {
        let mut tables = BTreeMap::new();
        for key in self.by_name.values().flat_map(|cursor| cursor.keys.iter().flatten()) {
            let first = tables.entry(key.identity.table).or_insert(key.first_write);
            *first = key.first_write.min(*first);
        }
        tables
    }

    /// Refuses a command that removes the rows of an updatable cursor, which would then take new rows for its own.
    pub(super) fn check_command(&self, command: &Command) -> Result<(), Error> {
        let emptied = match command {
            Command::TruncateTables { tables } => tables.as_slice(),
            Command::DropChunks { table, .. } | Command::ReplaceChunks { table, .. } => {
                std::slice::from_ref(table)
            }
            _ => return Ok(()),
        };
        let is_using = |cursor: &OpenCursor| {
            cursor.keys.iter().flatten().any(|key| emptied.contains(&key.identity.table))
        };
        match self.by_name.iter().find(|(_, cursor)| is_using(cursor)) {
            Some((name, _)) => Err(Error::of(
                "55006",
                format_args!("cannot remove the rows of a table that cursor \"{name}\" uses"),
            )
            .with_hint("Close the cursor first.")),
            None => Ok(()),
        }
    }

    pub(super) fn declarations(&self) -> Vec<Arc<CursorDeclaration>> {
        self.by_name.values().map(|cursor| Arc::clone(&cursor.declaration)).collect()
    }

    /// Closes the cursors that end with the transaction, and reads the rest of the others.
    pub(crate) async fn prepare_commit(&mut self) -> Result<(), Error> {
        self.by_name.retain(|_, cursor| {
            cursor.savepoints.is_none()
                || (cursor.declaration.options.is_holdable && !cursor.is_moving)
        });
        for cursor in self.by_name.values() {
            if cursor.savepoints.is_some() {
                Box::pin(cursor.read_all()).await?;
            }
        }
        Ok(())
    }

    /// Ends the transaction. [`Self::prepare_commit`] must precede a commit.
    pub(crate) fn end_transaction(&mut self, is_committed: bool) {
        self.by_name.retain(|_, cursor| cursor.savepoints.take().is_none() || is_committed);
        // The cursor of a loop outlasts a COMMIT, but the moves of its rows end with the writer.
        for cursor in self.by_name.values_mut() {
            cursor.keys.iter_mut().for_each(Vec::clear);
        }
    }

    /// Closes the cursors after the first `opened` ones of the session.
    pub(crate) fn close_since(&mut self, opened: u64) {
        self.by_name.retain(|_, cursor| cursor.number < opened);
    }

    /// Notes a RELEASE that left this many savepoints.
    pub(crate) fn release_to(&mut self, count: usize) {
        for cursor in self.by_name.values_mut() {
            cursor.savepoints = cursor.savepoints.min(Some(count));
        }
    }

    /// Closes the cursors that were declared after the last of this many savepoints.
    pub(crate) fn roll_back_to(&mut self, count: usize) {
        self.by_name.retain(|_, cursor| cursor.savepoints < Some(count));
    }
}

impl OpenCursor {
    /// Creates a cursor over the rest of a result, of which the client has received `position` rows.
    pub fn new(
        declaration: CursorDeclaration,
        rows: SendableRecordBatchStream,
        position: u64,
        engine: &Engine,
    ) -> Self {
        let columns = rows.schema();
        Self {
            binary_columns: vec![declaration.options.is_binary; columns.fields().len()],
            columns,
            keys: None,
            rows: CursorRows::new(rows, position, declaration.options.scrolls, engine),
            declaration: Arc::new(declaration),
            task: JoinSet::new(),
            position,
            savepoints: None,
            number: 0,
            is_moving: false,
            may_write: false,
            has_warned: false,
        }
    }

    /// Hides the last columns, which identify the rows.
    pub(crate) fn with_keys(mut self, keys: Option<Vec<CursorKey>>) -> Result<Self, Error> {
        let shown = self.columns.fields().len()
            - keys.iter().flatten().map(CursorKey::width).sum::<usize>();
        self.columns = Arc::new(self.columns.project(&Vec::from_iter(0..shown))?);
        self.binary_columns.truncate(shown);
        Ok(Self { keys, ..self })
    }

    /// Returns the key of a table, with the values that the query has returned for it in the current row.
    pub(crate) async fn current_key(
        &self,
        table: &Table,
    ) -> Result<(CursorKey, Vec<ArrayRef>), Error> {
        let invalid = |state: &str| {
            Error::of("24000", format_args!("cursor \"{}\" is not {state}", self.declaration.name))
        };
        let keys = self.keys.as_ref().ok_or_else(|| {
            Error::unsupported("WHERE CURRENT OF for a cursor without FOR UPDATE")
        })?;
        let own: Vec<_> = keys.iter().filter(|key| key.identity.table == table.id).collect();
        let [key] = *own.as_slice() else {
            return Err(invalid(&format!("a simply updatable scan of table \"{}\"", table.name)));
        };
        let no_row = || invalid("positioned on a row");
        let offset = self.position.checked_sub(1).filter(|_| !self.is_moving).ok_or_else(no_row)?;
        if self.rows.read_to(self.position, offset).await? < self.position {
            return Err(no_row());
        }
        let row = self
            .rows
            .select(offset..self.position, false)
            .await
            .try_next()
            .await?
            .ok_or_else(no_row)?;
        let before: usize = keys
            .iter()
            .take_while(|key| key.identity.table != table.id)
            .map(CursorKey::width)
            .sum();
        let values = row.columns().iter().skip(self.columns.fields().len() + before);
        Ok((key.clone(), values.take(key.width()).cloned().collect()))
    }

    /// Lets the query go on whenever the client pauses.
    pub(crate) fn read_in_pauses(&mut self, engine: &Engine) {
        self.task.spawn_on(Arc::clone(&self.rows).read_ahead(), engine.sessions.handle());
    }

    /// Runs the query to its end.
    pub(crate) async fn read_all(&self) -> Result<(), Error> {
        self.rows.read_to(u64::MAX, self.position).await.map(drop)
    }

    /// Runs MOVE, and returns the number of rows that FETCH would return.
    pub(crate) async fn skip(&mut self, direction: FetchDirection) -> Result<u64, Error> {
        let visited = self.visit(direction, false).await?;
        Ok(visited.end - visited.start)
    }

    /// Runs FETCH, and returns the rows with their number. Later moves do not affect them.
    pub async fn fetch(
        &mut self,
        direction: FetchDirection,
    ) -> Result<(SendableRecordBatchStream, u64), Error> {
        let visited = self.visit(direction, true).await?;
        let count = visited.end - visited.start;
        let rows = self.rows.select(visited, matches!(direction, FetchDirection::Count(..0))).await;
        let shown = Vec::from_iter(0..self.columns.fields().len());
        let rows = rows.map(move |batch| Ok::<_, DataFusionError>(batch?.project(&shown)?));
        Ok((Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.columns), rows)), count))
    }

    /// Moves the cursor, and returns the offsets of the visited rows, from 0.
    async fn visit(
        &mut self,
        direction: FetchDirection,
        needs_rows: bool,
    ) -> Result<Range<u64>, Error> {
        use FetchDirection::{Absolute, Count, Relative};
        if std::mem::replace(&mut self.is_moving, true) {
            return Err(Error::of(
                WRONG_STATE,
                format_args!("portal \"{}\" cannot be run", self.declaration.name),
            ));
        }
        let from = self.position;
        let target = match direction {
            Count(distance) | Relative(distance) => from.saturating_add_signed(distance),
            Absolute(number @ 0..) => number.unsigned_abs(),
            Absolute(number) => {
                (self.rows.read_to(u64::MAX, u64::MAX).await? + 1).saturating_add_signed(number)
            }
        };
        let wanted = match direction {
            Count(1..) => from..target,
            Count(..0) => target.saturating_sub(1)..from.saturating_sub(1),
            Count(0) | Relative(_) | Absolute(_) => target.saturating_sub(1)..target,
        };
        let kept_from = if needs_rows {
            wanted.start
        } else {
            target.saturating_sub(self.keys.is_some().into())
        };
        let count = self.rows.read_to(target, kept_from).await?;
        let visited = wanted.start.min(count)..wanted.end.min(count);
        let reads_again = target == from && needs_rows && !visited.is_empty();
        let goes_back =
            target < from || matches!(direction, Count(..0) | Relative(..0) | Absolute(..0));
        if (reads_again || goes_back) && !self.rows.can_scroll().await {
            return Err(Error::of(WRONG_STATE, "cursor can only scan forward")
                .with_hint("Declare it with SCROLL option to enable backward scan."));
        }
        self.position = target.min(count + 1);
        self.is_moving = false;
        Ok(visited)
    }
}

impl fmt::Debug for OpenCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cursor {} at row {}", self.declaration.name, self.position)
    }
}

/// Returns the error for a name that a cursor or portal has already.
pub fn duplicate_cursor(name: &str) -> Error {
    Error::of("42P03", format_args!("cursor \"{name}\" already exists"))
}

pub(crate) fn no_cursor(name: &str) -> Error {
    Error::of(INVALID_CURSOR_NAME, format_args!("cursor \"{name}\" does not exist"))
}
