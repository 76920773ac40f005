//! The functions `pg_advisory_lock`, `pg_try_advisory_lock`, `pg_advisory_unlock` and their variants.
//!
//! They run within plans, and block their thread while they wait. The planner sees to it that they run for the right rows.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use arrow::{
    array::{ArrayRef, AsArray as _, BooleanArray, StringArray},
    datatypes::{DataType, Int32Type, Int64Type},
};
use datafusion::logical_expr::ScalarUDF;
use hypertide_meta::catalog::{
    DatabaseId, LockKey,
    LockMode::{self, Exclusive, Share},
};
use hypertide_planner::catalog_function::CatalogFunction;
use hypertide_runtime::Error;
use hypertide_write::{
    locks::{LockScope, SessionLocks},
    waits::LockWaiter,
};

use self::AdvisoryAction::{Lock, TryLock, Unlock, UnlockAll};
use crate::{
    Session,
    session::{Frame, sequences::wait_for},
};

#[rustfmt::skip]
const FUNCTIONS: [AdvisoryFunction; 11] = [
    function("pg_advisory_lock", Lock, Exclusive, LockScope::Session),
    function("pg_advisory_lock_shared", Lock, Share, LockScope::Session),
    function("pg_advisory_xact_lock", Lock, Exclusive, LockScope::Transaction),
    function("pg_advisory_xact_lock_shared", Lock, Share, LockScope::Transaction),
    function("pg_try_advisory_lock", TryLock, Exclusive, LockScope::Session),
    function("pg_try_advisory_lock_shared", TryLock, Share, LockScope::Session),
    function("pg_try_advisory_xact_lock", TryLock, Exclusive, LockScope::Transaction),
    function("pg_try_advisory_xact_lock_shared", TryLock, Share, LockScope::Transaction),
    function("pg_advisory_unlock", Unlock, Exclusive, LockScope::Session),
    function("pg_advisory_unlock_shared", Unlock, Share, LockScope::Session),
    function("pg_advisory_unlock_all", UnlockAll, Exclusive, LockScope::Session),
];

#[derive(Clone, Copy, Debug)]
struct AdvisoryFunction {
    name: &'static str,
    action: AdvisoryAction,
    mode: LockMode,
    scope: LockScope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AdvisoryAction {
    Lock,
    TryLock,
    Unlock,
    UnlockAll,
}

/// Numbers of successful calls, by function and key.
type SuccessCounts = BTreeMap<(&'static str, LockKey), u64>;

/// The number of a session's last statement that changed locks of the session level, and its calls. These locks outlast an
/// attempt that is undone, so the next attempt must not count them again.
#[derive(Debug, Default)]
pub(crate) struct CountedCalls(Mutex<(u64, SuccessCounts)>);

/// The calls of one attempt of a statement.
#[derive(Debug)]
pub(crate) struct AdvisoryCalls {
    locks: SessionLocks,
    waiter: LockWaiter,
    database: DatabaseId,
    statement: u64,
    ends_with_call: bool,
    is_bound: AtomicBool,
    of_attempt: Mutex<SuccessCounts>,
    of_statement: Arc<CountedCalls>,
}

/// Finds a function by its name.
pub(super) fn find(name: &str, frame: &Frame) -> Option<ScalarUDF> {
    let function = *FUNCTIONS.iter().find(|function| function.name == name)?;
    let facts = Arc::clone(&frame.facts);
    facts.advisory.is_bound.store(true, Ordering::Relaxed);
    // The only value of the type `void` is an empty text.
    let is_void = matches!(function.action, Lock | UnlockAll);
    let apply = move |arguments: &[ArrayRef], rows| {
        let results = wait_for(facts.advisory.call_in_statement(function, arguments, rows))?;
        Ok(match is_void {
            true => {
                Arc::new(results.iter().map(|done| done.and(Some(""))).collect::<StringArray>())
                    as ArrayRef
            }
            false => Arc::new(BooleanArray::from(results)),
        })
    };
    let result = if is_void { DataType::Utf8 } else { DataType::Boolean };
    Some(CatalogFunction::volatile_udf(name, result, Arc::new(apply)))
}

impl AdvisoryCalls {
    pub(super) fn of(session: &Session) -> Self {
        Self {
            locks: session.locks.clone(),
            waiter: session.waiter.clone(),
            database: session.engine.scope().database,
            statement: session.waiter.statement(),
            ends_with_call: session.login.ends_with_call,
            is_bound: AtomicBool::new(false),
            of_attempt: Mutex::default(),
            of_statement: Arc::clone(&session.current.counted_calls),
        }
    }

    /// Returns true if the statement names one of the functions.
    pub(crate) fn is_bound(&self) -> bool {
        self.is_bound.load(Ordering::Relaxed)
    }

    /// Calls a function for each row, until the statement ends: a cancel does not stop the thread that runs this.
    async fn call_in_statement(
        &self,
        function: AdvisoryFunction,
        arguments: &[ArrayRef],
        rows: usize,
    ) -> Result<Vec<Option<bool>>, Error> {
        let calls = async {
            if function.action == UnlockAll && rows > 0 {
                self.locks.release_session_locks().await?;
                self.forget_counts();
            }
            let mut results = vec![Some(true); rows];
            for (result, key) in results.iter_mut().zip(keys_of(arguments, self.database)) {
                *result = match key {
                    Some(key) => Some(self.call_once(function, key).await?),
                    None => None,
                };
            }
            Ok(results)
        };
        tokio::select! {
            biased;
            () = self.waiter.statement_ended(self.statement) => {
                Err(Error::unsupported("an advisory lock function for the rows of COPY FROM"))
            }
            results = calls => results,
        }
    }

    /// Makes a call, unless an earlier attempt of the statement has made it.
    async fn call_once(&self, function: AdvisoryFunction, key: LockKey) -> Result<bool, Error> {
        let AdvisoryFunction { name, action, mode, scope } = function;
        if scope == LockScope::Transaction {
            return self.locks.acquire(key, mode, scope, action == Lock).await;
        }
        if self.ends_with_call && action != Unlock {
            return Err(Error::unsupported(format_args!("{name} in a call without a session"))
                .with_hint("The lock would end with the call. Begin a transaction, or use the action OpenSession."));
        }
        let call = (name, key);
        let is_repeated =
            self.counts(|attempt, statement| attempt.get(&call) < statement.get(&call));
        let succeeded = match action {
            _ if is_repeated => true,
            Lock | TryLock => self.locks.acquire(key, mode, scope, action == Lock).await?,
            Unlock | UnlockAll => self.locks.release(key, mode).await?,
        };
        if succeeded {
            self.counts(|attempt, statement| {
                *attempt.entry(call).or_default() += 1;
                *statement.entry(call).or_default() += u64::from(!is_repeated);
            });
        } else if action == Unlock {
            self.waiter.warn(format!("you don't own a lock of type {}", mode.name()));
        }
        Ok(succeeded)
    }

    fn forget_counts(&self) {
        self.counts(|attempt, statement| {
            attempt.clear();
            statement.clear();
        });
    }

    /// Passes the counts of this attempt and those of the whole statement to `read`.
    fn counts<T>(&self, read: impl FnOnce(&mut SuccessCounts, &mut SuccessCounts) -> T) -> T {
        let (statement, counts) = &mut *lock(&self.of_statement.0);
        if std::mem::replace(statement, self.statement) != self.statement {
            counts.clear();
        }
        read(&mut lock(&self.of_attempt), counts)
    }
}

/// Returns the key of each row, from one bigint or two integers; `None` for NULL. `pg_advisory_unlock_all` has no keys.
fn keys_of(arguments: &[ArrayRef], database: DatabaseId) -> Vec<Option<LockKey>> {
    match arguments {
        [] => Vec::new(),
        [keys] => {
            let keys = keys.as_primitive::<Int64Type>().iter();
            keys.map(|key| Some(LockKey::Advisory { key: key?, is_pair: false, database }))
                .collect()
        }
        [high, low, ..] => {
            let pairs =
                high.as_primitive::<Int32Type>().iter().zip(low.as_primitive::<Int32Type>());
            let join =
                |high: i32, low: i32| (i64::from(high) << 32) | i64::from(low.cast_unsigned());
            pairs
                .map(|(high, low)| {
                    Some(LockKey::Advisory { key: join(high?, low?), is_pair: true, database })
                })
                .collect()
        }
    }
}

const fn function(
    name: &'static str,
    action: AdvisoryAction,
    mode: LockMode,
    scope: LockScope,
) -> AdvisoryFunction {
    AdvisoryFunction { name, action, mode, scope }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
