//! Interruption of planning, which computes without a pause and so cannot be stopped by dropping a future.
//!
//! The flag belongs to the thread, since DataFusion calls rules without any value of the statement.

use std::{
    cell::RefCell,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use crate::Error;

thread_local! {
    /// The flags of all work that this thread is inside of, the outermost first.
    static WATCHED: RefCell<Vec<InterruptFlag>> = const { RefCell::new(Vec::new()) };
}

/// Flag that says that nobody waits for a plan any more.
#[derive(Clone, Debug, Default)]
pub struct InterruptFlag(Arc<AtomicBool>);

impl InterruptFlag {
    /// Makes the work that watches this flag fail at its next check.
    pub fn raise(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Runs work in which [`check_interrupt`] tests this flag.
    pub fn watch<T>(&self, work: impl FnOnce() -> T) -> T {
        WATCHED.with_borrow_mut(|flags| flags.push(self.clone()));
        let _end = WatchGuard;
        work()
    }
}

/// Removes the innermost flag, also after a panic.
struct WatchGuard;

impl Drop for WatchGuard {
    fn drop(&mut self) {
        WATCHED.with_borrow_mut(Vec::pop);
    }
}

/// Fails if the statement that this thread plans was cancelled or has timed out.
pub fn check_interrupt() -> Result<(), Error> {
    match WATCHED.with_borrow(|flags| flags.iter().any(|flag| flag.0.load(Ordering::Relaxed))) {
        true => Err(Error::of("57014", "canceling the planning of a statement")),
        false => Ok(()),
    }
}
