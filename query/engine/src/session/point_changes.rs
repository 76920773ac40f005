//! Statements that change one row and wait for the next group commit.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
};

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::Table;
use hypertide_planner::compiled_expression::{CompiledExpression, CompiledQuery};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_write::commit_guard::CommitGuard;
use tokio::sync::{oneshot, watch};

use super::{Frame, routines::lock};

/// A statement that waits for its group.
#[derive(Debug)]
pub struct PointChange {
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
    /// Values of the statement's parameters.
    pub(crate) values: Vec<ScalarValue>,
    pub(crate) program: Arc<PointProgram>,
}

/// The part of such a statement that is the same in each execution.
#[derive(Debug)]
pub(crate) struct PointProgram {
    /// A value for each column of the primary key.
    pub(crate) key: Vec<CompiledExpression>,
    /// Tests the condition, and computes the old columns followed by the new values. `None` unless that is all its work: it
    /// has no RETURNING, and concerns no key, rule, foreign key or trigger.
    pub(crate) plain_query: Option<CompiledQuery>,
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

/// Rows whose statements have left their groups. Each such statement holds a receiver until it ends.
#[derive(Debug, Default)]
pub struct LoneRows(Mutex<HashMap<PointRow, watch::Sender<()>>>);

/// A table and the values of its primary key.
pub(crate) type PointRow = (TableId, Vec<ScalarValue>);

impl LoneRows {
    /// Notes that a statement changes a row by itself, until the result is dropped.
    pub(crate) fn begin_alone(&self, row: PointRow) -> watch::Receiver<()> {
        let mut rows = lock(&self.0);
        rows.retain(|_, statements| !statements.is_closed());
        rows.entry(row).or_insert_with(|| watch::Sender::new(())).subscribe()
    }

    /// Returns a channel that closes when no statement changes a row by itself any more; `None` if none does.
    pub(crate) fn lone_statements(&self, row: &PointRow) -> Option<watch::Sender<()>> {
        lock(&self.0).get(row).filter(|statements| !statements.is_closed()).cloned()
    }
}

impl PointChange {
    /// Hands the outcome to the statement's session.
    pub(crate) fn end(self, outcome: PointOutcome) {
        // An error means that the statement was cancelled.
        let _ = self.reply.send(outcome);
    }
}
