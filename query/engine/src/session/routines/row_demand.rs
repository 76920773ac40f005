//! The rows of a query that its reader takes.
//!
//! A query whose routines may write runs to its end at once. It fails, and so undoes the writes, if they may belong to rows that
//! nobody reads.

use hypertide_runtime::Error;

/// The rows that the reader of the next query takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RowDemand {
    #[default]
    All,
    /// So many and no more, as with SELECT INTO.
    First(u32),
    /// So many, and perhaps more at a later time, as with a cursor.
    AtLeast(u32),
}

impl RowDemand {
    /// Refuses a result for which routines have written, unless the reader certainly needs all their calls.
    pub(crate) fn check_writes(self, rows: usize, calls_for_later_rows: bool) -> Result<(), Error> {
        let reads_none = matches!(self, Self::First(0) | Self::AtLeast(0));
        match reads_none || (calls_for_later_rows && self.leaves_some_of(rows)) {
            true => Err(unread_writes()),
            false => Ok(()),
        }
    }

    /// Returns true if the reader may stop before the last of so many rows.
    pub(crate) fn leaves_some_of(self, rows: usize) -> bool {
        matches!(self, Self::First(count) | Self::AtLeast(count) if rows > count as usize)
    }
}

/// Returns the error for writes that belong to rows that nobody may read.
pub(crate) fn unread_writes() -> Error {
    Error::unsupported("a function that writes for rows that may stay unread")
        .with_hint("Read all rows at once, or call the function after reading each row.")
}
