//! Repetitions of a statement, or of one batch of a COPY, after it has lost a conflict.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_runtime::Error;
use hypertide_sql::ErrorCause;

use crate::{
    deliver::contended,
    writer::{WriteMark, Writer, undo::BufferedMark},
};

/// Maximum number of repetitions after row conflicts. Each keeps the places that it has won, so few are needed.
const ROW_RETRIES_MAX: u32 = 1000;
/// Maximum number of repetitions for other reasons, such as a closed chunk. These may last.
const OTHER_RETRIES_MAX: u32 = 7;
/// Repetitions without a pause, since most conflicts are chance.
const PROMPT_RETRIES: u32 = 2;
/// Base of the random pause before later ones, in milliseconds, and the number of times that it doubles.
const RETRY_PAUSE_MS: u64 = 10;
const PAUSE_DOUBLINGS_MAX: u32 = 4;

/// The attempts of one piece of work.
#[derive(Debug)]
pub struct WriteAttempts {
    start: BufferedMark,
    /// Keeps a rewrite from joining the parts on both sides of the mark.
    _pin: Option<Arc<WriteMark>>,
    row_retries: u32,
    other_retries: u32,
}

impl WriteAttempts {
    /// Creates the attempts of the work that follows a mark.
    pub fn since(mark: WriteMark) -> Self {
        Self { start: BufferedMark::at(mark), _pin: None, row_retries: 0, other_retries: 0 }
    }

    /// Undoes a failed attempt if another one may succeed at a new snapshot; otherwise returns the error. There is no writer if
    /// the attempt ended before its first write, or in its commit.
    pub async fn retry_after(
        &mut self,
        mut writer: Option<&mut Writer>,
        error: Error,
    ) -> Result<(), Error> {
        let may_succeed = matches!(error.state.0, "40001" | "72000")
            || error.cause == Some(ErrorCause::ScanTooLong);
        if !may_succeed || writer.as_ref().is_some_and(|writer| !writer.may_run_again()) {
            return Err(error);
        }
        let has_lost_rows = writer
            .as_mut()
            .is_some_and(|writer| std::mem::take(&mut writer.statement.places.has_lost_rows));
        let (retries, most) = match has_lost_rows {
            true => (&mut self.row_retries, ROW_RETRIES_MAX),
            false => (&mut self.other_retries, OTHER_RETRIES_MAX),
        };
        *retries += 1;
        if *retries > most {
            return Err(error);
        }
        let mut has_turn = false;
        if let Some(writer) = writer {
            has_turn = has_lost_rows && writer.has_undo_parts();
            writer.claim_won_places().await;
            writer.undo_with_buffer(&self.start);
            writer.references.forget_since(self.start.mark);
            if !has_lost_rows {
                Box::pin(writer.leave_sealed_chunks()).await?;
            }
        }
        if !has_turn && *retries > PROMPT_RETRIES {
            let longest = RETRY_PAUSE_MS << (*retries - PROMPT_RETRIES).min(PAUSE_DOUBLINGS_MAX);
            let random = uuid::Uuid::new_v4().as_u64_pair().0;
            tokio::time::sleep(Duration::from_millis(random % longest)).await;
        }
        Ok(())
    }
}

impl Writer {
    /// Begins work that may run again.
    pub async fn begin_attempts(&mut self) -> Result<WriteAttempts, Error> {
        self.statement.places.won.clear();
        let start = self.mark_with_buffer().await?;
        Ok(WriteAttempts {
            _pin: Some(self.pin_parts(start.mark)),
            start,
            row_retries: 0,
            other_retries: 0,
        })
    }

    /// Returns the error for rows that have changed since the snapshot. In READ COMMITTED, the statement then runs again.
    pub fn run_again(&mut self) -> Error {
        self.statement.places.has_lost_rows = true;
        contended("Another transaction has changed the same rows.")
    }

    /// Moves earlier appends out of sealed chunks. A running statement cannot do so, since it may be reading them.
    async fn leave_sealed_chunks(&mut self) -> Result<(), Error> {
        let deadline = self.waiter.deadline().min(Instant::now() + self.context.commit_deadline);
        self.refresh();
        let closed =
            self.shares.iter().filter(|(id, share)| !share.is_open() && self.may_leave(**id));
        for chunk in closed.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.leave(chunk, deadline).await?;
        }
        Ok(())
    }

    fn may_run_again(&self) -> bool {
        !self.repeats_reads && Instant::now() < self.waiter.deadline()
    }
}
