//! A redb database that can be closed safely even if its file is corrupt.
//!
//! redb commits once more when it closes a database. On corrupt pages this commit may panic, and panic again during
//! unwinding, which aborts the process. A database that is known to be corrupt is therefore dropped while its thread is
//! already unwinding, in which case redb skips the commit.

use std::{
    ops::Deref,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::atomic::{AtomicBool, Ordering},
};

use redb::{Database, DatabaseError};

use super::contain::contain;

/// An open database. Closing it writes to the file, which makes redb panic if the file is corrupt.
#[derive(Debug)]
pub(crate) struct Held {
    database: Option<Database>,
    wrong: AtomicBool,
}

impl Held {
    pub(crate) fn new(database: Database) -> Self {
        Self { database: Some(database), wrong: AtomicBool::new(false) }
    }

    /// Makes closing the database write nothing, because the file is corrupt or must not change.
    pub(crate) fn distrust(&self) {
        self.wrong.store(true, Ordering::Release);
    }

    /// Moves all pages to the front of the file, so that closing it can truncate the rest. Only for a file that is not
    /// in use yet.
    pub(crate) fn compact(&mut self) -> Result<(), redb::Error> {
        let Some(database) = &mut self.database else { return Ok(()) };
        while database.compact(redb::CompactionMode::Balanced)? {}
        Ok(())
    }

    /// Closes the database. The outer error is a contained panic.
    pub(crate) fn close(mut self) -> Result<Result<(), DatabaseError>, String> {
        let database = self.database.take();
        contain(|| database.map_or(Ok(()), Database::close))
    }
}

impl Deref for Held {
    type Target = Database;

    fn deref(&self) -> &Database {
        self.database.as_ref().expect("the database is present until it is dropped")
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let database = self.database.take();
        if self.wrong.load(Ordering::Acquire) {
            give_up(database);
        } else if let Err(what) = contain(|| drop(database)) {
            tracing::warn!("cannot close a database file: {what}");
        }
    }
}

/// Drops a database while this thread unwinds from a panic that is caught here.
fn give_up(database: Option<Database>) {
    let _: std::thread::Result<()> = catch_unwind(AssertUnwindSafe(move || {
        let _dropped_by_unwinding = database;
        resume_unwind(Box::new(()))
    }));
}
