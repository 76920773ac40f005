//! Per-table queue of statements that change one row and wait for the next group commit.

use std::{
    collections::{BTreeMap, HashMap, VecDeque, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::Table;
use hypertide_planner::row_program::RowProgram;
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_write::commit_guard::CommitGuard;
use tokio::sync::{oneshot, watch};

use super::Frame;

/// Maximum number of statements in a group.
const GROUP_STATEMENTS_MAX: usize = 256;

/// A statement that waits for its group.
#[derive(Debug)]
pub(crate) struct PointChange {
    /// The context in which the statement was bound.
    pub(crate) frame: Frame,
    pub(crate) plan: PointPlan,
    pub(crate) guard: CommitGuard,
    pub(crate) reply: oneshot::Sender<PointOutcome>,
}

/// An UPDATE or DELETE of the row with a given primary key.
#[derive(Debug)]
pub(crate) struct PointPlan {
    /// The definition with which the statement was bound.
    pub(crate) table: Arc<Table>,
    /// Values of the primary key.
    pub(crate) key: Vec<ScalarValue>,
    /// Tests the condition, and computes the old columns followed by the new values.
    pub(crate) program: RowProgram,
    /// Positions of the columns that get the new values; `None` for DELETE.
    pub(crate) assigned: Option<Vec<usize>>,
}

/// The end of a statement's part in a group.
#[derive(Clone, Debug)]
pub(crate) enum PointOutcome {
    /// The statement changed this many rows. `index` is that of the group's log entry; 0 if the group changed nothing.
    Committed {
        rows: u64,
        index: u64,
    },
    /// The statement had no effect and must run by itself.
    Alone,
    /// The statement had no effect, because definitions have changed since it was bound.
    Outdated,
    Failed(Error),
}

/// Queues of all tables. A table has an entry exactly while a [`GroupTurn`] exists for it. A session has at most one waiting
/// statement.
#[derive(Clone, Debug, Default)]
pub struct PointQueues {
    queues: Arc<Mutex<Queues>>,
    /// Rows whose statements have left their groups. Each such statement holds a receiver until it ends.
    lone_rows: Arc<Mutex<HashMap<PointRow, watch::Sender<()>>>>,
}

/// A table and the values of its primary key.
pub(crate) type PointRow = (TableId, Vec<ScalarValue>);

type Queues = BTreeMap<TableId, VecDeque<PointChange>>;

/// The duty to commit the waiting statements of a table, one group after the other.
#[derive(Debug)]
pub(crate) struct GroupTurn {
    queues: PointQueues,
    /// `None` after the queue has run empty.
    table: Option<TableId>,
}

impl PointQueues {
    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a statement changes a row by itself, until the result is dropped.
    pub(crate) fn begin_alone(&self, row: PointRow) -> watch::Receiver<()> {
        let mut rows = self.lone_rows.lock().unwrap_or_else(PoisonError::into_inner);
        rows.retain(|_, statements| !statements.is_closed());
        rows.entry(row).or_insert_with(|| watch::Sender::new(())).subscribe()
    }

    /// Returns a channel that closes when no statement changes a row by itself any more; `None` if none does.
    pub(crate) fn lone_statements(&self, row: &PointRow) -> Option<watch::Sender<()>> {
        let rows = self.lone_rows.lock().unwrap_or_else(PoisonError::into_inner);
        rows.get(row).filter(|statements| !statements.is_closed()).cloned()
    }

    /// Adds a statement. Returns the turn if nobody works on the table's queue yet.
    pub(crate) fn join(&self, change: PointChange) -> Option<GroupTurn> {
        let table = change.plan.table.id;
        match self.lock().entry(table) {
            Entry::Occupied(queue) => {
                queue.into_mut().push_back(change);
                None
            }
            Entry::Vacant(place) => {
                place.insert([change].into());
                Some(GroupTurn { queues: self.clone(), table: Some(table) })
            }
        }
    }
}

#[cfg(test)]
impl PointQueues {
    /// Takes the turn of a table, so that its statements wait.
    pub(crate) fn take_turn(&self, table: TableId) -> Option<GroupTurn> {
        let was_free = self.lock().insert(table, VecDeque::new()).is_none();
        was_free.then(|| GroupTurn { queues: self.clone(), table: Some(table) })
    }

    /// Returns the number of waiting statements.
    pub(crate) fn waiting(&self, table: TableId) -> usize {
        self.lock().get(&table).map_or(0, VecDeque::len)
    }
}

impl GroupTurn {
    /// Returns the statements that wait now, in order of arrival; `None` ends the turn.
    pub(crate) fn next_group(&mut self) -> Option<Vec<PointChange>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&self.table?).expect("the entry lasts as long as the turn");
        if queue.is_empty() {
            queues.remove(&self.table.take()?);
            return None;
        }
        Some(queue.drain(..queue.len().min(GROUP_STATEMENTS_MAX)).collect())
    }
}

impl Drop for GroupTurn {
    /// Releases the waiting statements after a panic, or when the node stops.
    fn drop(&mut self) {
        let waiting = self.table.and_then(|table| self.queues.lock().remove(&table));
        for change in waiting.into_iter().flatten() {
            change.end(PointOutcome::Alone);
        }
    }
}

impl PointChange {
    /// Hands the outcome to the statement's session.
    pub(crate) fn end(self, outcome: PointOutcome) {
        // An error means that the statement was cancelled.
        let _ = self.reply.send(outcome);
    }
}
