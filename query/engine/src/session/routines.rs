//! The state of a session while routines run in it. The interpreter is in `statements/routines`.
//!
//! | File | Content |
//! |---|---|
//! | `routine_scope` | the rights, snapshot and limits of one call, and their end |
//! | `plan_link` | the way from a running plan back to its session |
//! | `notice_queue` | notices on their way to the client |
//! | `value`, `variable_types` | values and types of variables |
//! | `compiled_routine`, `simple_expression` | parsed bodies, and expressions that need no plan |

pub(crate) mod compiled_routine;
mod dependency_locks;
pub mod notice_queue;
pub(crate) mod plan_link;
pub(crate) mod routine_scope;
pub(crate) mod row_demand;
pub(crate) mod simple_expression;
pub(crate) mod transition_table;
pub(crate) mod value;
pub(crate) mod variable_types;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, AtomicUsize},
    },
};

use hypertide_proto::ids::TableId;
use hypertide_runtime::generation_cache::GenerationCache;
use tokio_util::sync::CancellationToken;

use self::{
    compiled_routine::CompiledRoutine, notice_queue::NoticeQueue, routine_scope::RoutineScope,
};
use super::routine_code::RoutineCode;

/// The part of a session that belongs to its routines.
#[derive(Debug, Default)]
pub struct SessionRoutines {
    /// The innermost running call.
    pub(crate) scope: Option<Arc<RoutineScope>>,
    pub shared: Arc<SharedRoutineState>,
    /// True for the copy of a session in which a plan calls routines while the session itself is busy. It changes nothing.
    pub(crate) is_detached: bool,
    /// Tables that nested statements have changed since a caller last emptied the set.
    pub(crate) written: BTreeSet<TableId>,
    /// The procedure that ended last, whose parameters tell a nested CALL where its outputs go.
    pub(crate) last_procedure: Option<Arc<RoutineCode>>,
    /// True if the running DO or CALL has ended a transaction, so that it must not run again.
    pub(crate) has_ended_transaction: bool,
    /// The call stack at which a cancellation has dropped the running statement.
    pub interrupted_at: Option<String>,
    /// True if the routines of the last query may have written for the rows after its first one.
    pub(crate) has_written_ahead: bool,
}

/// The state that a session shares with its detached copies.
#[derive(Debug, Default)]
pub struct SharedRoutineState {
    pub notices: NoticeQueue,
    pub(crate) compiled: GenerationCache<Arc<RoutineCode>, Arc<CompiledRoutine>>,
    /// Memory that the variables and results of all running calls have reserved.
    pub(crate) value_bytes: AtomicUsize,
    /// Number of statements that the interpreter has run.
    pub(crate) steps: AtomicU32,
    /// Number of those that write rows or the catalog.
    pub(crate) writes: AtomicUsize,
    /// Schemas and names of the routines that the new texts of the statement call, until it locks them.
    pub(crate) stored_calls: Mutex<BTreeMap<TableId, (String, String)>>,
    /// Number of cursors for which it has made a name.
    pub(crate) unnamed_cursors: AtomicUsize,
    /// Cancelled when the session ends.
    pub(crate) closed: CancellationToken,
}

impl SessionRoutines {
    /// Returns the state for a copy of the session.
    pub(super) fn share(&self) -> Self {
        Self {
            scope: self.scope.clone(),
            shared: Arc::clone(&self.shared),
            is_detached: true,
            written: BTreeSet::new(),
            last_procedure: None,
            has_ended_transaction: false,
            interrupted_at: None,
            has_written_ahead: false,
        }
    }
}

/// Locks data that no panic can leave half changed.
pub(crate) fn lock<T>(data: &Mutex<T>) -> MutexGuard<'_, T> {
    data.lock().unwrap_or_else(PoisonError::into_inner)
}
