//! The way from a running plan to a session in which it can call routines.
//!
//! Plans run on other threads than their session. While the session waits for a plan, it can answer the plan's calls, which then
//! write in its transaction. At other times, such as while rows stream to the client, calls run in a *detached* copy of the
//! session, which reads the plan's snapshot and changes nothing.

use std::sync::{
    Arc, Mutex, Weak,
    atomic::{AtomicBool, Ordering},
};

use arrow::array::ArrayRef;
use datafusion::logical_expr::ScalarUDF;
use hypertide_distributed::Snapshot;
use hypertide_planner::catalog_function::CallEffects;
use hypertide_runtime::{Error, Settings, backends::Backend};
use hypertide_write::locks::SessionLocks;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::{SessionRoutines, lock, routine_scope::CallSite};
use crate::{
    Session,
    session::{
        Frame, SessionLogin, routine_code::RoutineCode, row_security::PolicyNeeds,
        transaction_block::TransactionBlock,
    },
};

/// The routines that the plans of a statement call, and the parts of its session that a [`Frame`] has nowhere else.
pub(crate) struct PlanLink {
    pub(crate) routines: SessionRoutines,
    pub(crate) bound: Mutex<Vec<BoundRoutine>>,
    /// The session, while it answers calls.
    pub(crate) server: Mutex<Option<CallServer>>,
    /// Cancelled when nobody needs the results any more. Dropping a plan does not stop a thread that waits for a call.
    pub(crate) abandoned: CancellationToken,
    /// True if a plan may call a routine more often than the statement says.
    pub(crate) has_surplus_calls: AtomicBool,
    /// True if a plan calls `set_config` or `pg_notify`.
    pub(crate) changes_session: AtomicBool,
    /// The snapshot for volatile routines in a detached session, while the statement writes row by row.
    pub(crate) written_rows: Mutex<Option<Snapshot>>,
    pub(in crate::session) policy_needs: Mutex<PolicyNeeds>,
    login: SessionLogin,
    locks: SessionLocks,
    backend: Option<Weak<Backend>>,
}

/// A routine that a statement calls.
pub(crate) struct BoundRoutine {
    pub(crate) code: Arc<RoutineCode>,
    pub(crate) role: String,
    /// Weak, because the function holds the frame.
    pub(crate) udf: Weak<ScalarUDF>,
    pub(crate) effects: CallEffects,
}

/// A session that waits for calls.
#[derive(Clone)]
pub(crate) struct CallServer {
    pub(crate) requests: mpsc::Sender<(CallBatch, CallReply)>,
    /// The session's task, which must not wait for itself.
    pub(crate) task: Option<tokio::task::Id>,
}

/// The receiver of a result for each row.
pub(crate) type CallReply = oneshot::Sender<Result<ArrayRef, Error>>;

/// The calls of one routine for some rows.
pub(crate) struct CallBatch {
    /// `None` for `set_config` or `pg_notify`.
    pub(crate) code: Option<Arc<RoutineCode>>,
    pub(crate) site: CallSite,
    pub(crate) arguments: Vec<ArrayRef>,
    pub(crate) rows: usize,
}

impl PlanLink {
    pub(in crate::session) fn of(session: &Session) -> Self {
        Self {
            routines: session.routines.share(),
            bound: Mutex::default(),
            server: Mutex::default(),
            abandoned: CancellationToken::new(),
            has_surplus_calls: AtomicBool::new(false),
            changes_session: AtomicBool::new(false),
            written_rows: Mutex::default(),
            policy_needs: Mutex::default(),
            login: session.login.clone(),
            locks: session.locks.clone(),
            backend: session.backend.as_ref().map(Arc::downgrade),
        }
    }

    /// Returns the routine that a function of a bound query calls.
    pub(crate) fn code_of(&self, udf: &Arc<ScalarUDF>) -> Option<Arc<RoutineCode>> {
        let bound = lock(&self.bound);
        bound
            .iter()
            .find(|bound| bound.udf.as_ptr() == Arc::as_ptr(udf))
            .map(|bound| Arc::clone(&bound.code))
    }

    pub(crate) fn has_calls(&self) -> bool {
        self.changes_session.load(Ordering::Relaxed) || !lock(&self.bound).is_empty()
    }

    /// Returns true if the statement calls a routine that is STABLE or IMMUTABLE.
    pub(crate) fn calls_stable_routine(&self) -> bool {
        lock(&self.bound).iter().any(|bound| !bound.code.is_volatile)
    }

    /// Returns true if the statement calls a routine for which a detached session does not suffice.
    pub(crate) fn needs_session(&self) -> bool {
        self.changes_session.load(Ordering::Relaxed)
            || lock(&self.bound).iter().any(|bound| bound.effects != CallEffects::None)
    }
}

impl Frame {
    /// Creates a detached copy of the statement's session.
    pub(crate) fn detached_session(&self) -> Session {
        let Self { engine, link, facts, .. } = self;
        let mut session = Session::of_login(
            Arc::clone(engine),
            link.login.clone(),
            facts.read_settings(Settings::clone),
            facts.waiter.clone(),
        );
        session.routines = link.routines.share();
        session.locks = link.locks.clone();
        session.backend = link.backend.as_ref().and_then(Weak::upgrade);
        session.current = self.statement.clone();
        session.block = TransactionBlock::detached(
            self.transaction_start,
            self.ctx.statement().block_reads.clone(),
        );
        session
    }
}
