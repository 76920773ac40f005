//! Limit for functions whose results can be far longer than their arguments, such as `repeat` and `replace`.

use std::cell::Cell;

use crate::Error;

/// Bytes that one call may add, over all rows of its batch.
const ADDED_BYTES_MAX: usize = 256 << 20;

/// Bytes that a call has added so far.
#[derive(Default)]
pub(super) struct Growth(Cell<usize>);

impl Growth {
    /// Counts bytes before they are written. Fails with 54000 above the limit.
    pub(super) fn add(&self, bytes: usize) -> Result<(), Error> {
        self.0.set(self.0.get().saturating_add(bytes));
        match self.0.get() <= ADDED_BYTES_MAX {
            true => Ok(()),
            false => Err(Error::of("54000", "requested length too large")),
        }
    }
}
