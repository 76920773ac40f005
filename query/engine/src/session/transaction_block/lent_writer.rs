//! The writer of a transaction while a statement uses it.
//!
//! A statement that fails or is cancelled drops its writer. That aborts the transaction, unless a savepoint or the statement's next
//! attempt keeps a [`WriterSlot`], to which the writer then returns.

use std::{
    ops::{Deref, DerefMut},
    sync::{Mutex, PoisonError, Weak},
};

use hypertide_write::writer::Writer;

/// The writer of a running statement.
#[derive(Debug)]
pub(crate) struct LentWriter {
    /// `None` only while it is dropped.
    writer: Option<Writer>,
    slot: Weak<WriterSlot>,
}

/// The place of a writer whose statement has failed.
#[derive(Debug, Default)]
pub(crate) struct WriterSlot(Mutex<Option<ReturnedWriter>>);

#[derive(Debug)]
pub(super) struct ReturnedWriter {
    pub(super) writer: Writer,
    /// True if the writes of that statement have been undone, so that the next attempt can use the writer.
    pub(super) is_undone: bool,
}

impl WriterSlot {
    pub(super) fn put(&self, returned: ReturnedWriter) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(returned);
    }

    pub(super) fn take_if(&self, is_wanted: impl Fn(&ReturnedWriter) -> bool) -> Option<Writer> {
        let mut slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slot.take_if(|returned| is_wanted(returned)).map(|returned| returned.writer)
    }
}

impl LentWriter {
    pub(super) const fn new(writer: Writer, slot: Weak<WriterSlot>) -> Self {
        Self { writer: Some(writer), slot }
    }

    /// Returns the writer of a statement that has succeeded.
    pub(crate) fn into_inner(mut self) -> Writer {
        self.writer.take().expect("it has not been dropped")
    }
}

impl Deref for LentWriter {
    type Target = Writer;

    fn deref(&self) -> &Writer {
        self.writer.as_ref().expect("it has not been dropped")
    }
}

impl DerefMut for LentWriter {
    fn deref_mut(&mut self) -> &mut Writer {
        self.writer.as_mut().expect("it has not been dropped")
    }
}

impl Drop for LentWriter {
    fn drop(&mut self) {
        if let Some(slot) = self.slot.upgrade()
            && let Some(writer) = self.writer.take()
        {
            slot.put(ReturnedWriter { writer, is_undone: false });
        }
    }
}
