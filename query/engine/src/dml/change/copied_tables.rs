//! Notes the tables whose rows a statement of a block may have copied. The block must not discard later rows of them.

use std::collections::BTreeSet;

use hypertide_distributed::TableUses;
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::binder::statement::{Action, BoundChange};

use super::table_of;
use crate::session::Frame;

/// The reads and the targets of one statement.
pub(super) struct CopiedTables<'a> {
    frame: &'a Frame,
    /// The reads of the block, and their number before the statement; `None` outside a block.
    reads: Option<(&'a TableUses, u64)>,
    targets: BTreeSet<TableId>,
}

impl<'a> CopiedTables<'a> {
    pub(super) fn watch(frame: &'a Frame) -> Self {
        let reads = frame.ctx.statement().block_reads.as_deref();
        Self {
            frame,
            reads: reads.map(|reads| (reads, reads.read_count())),
            targets: BTreeSet::new(),
        }
    }

    pub(super) fn add_target(&mut self, change: &BoundChange) -> Result<(), Error> {
        if self.reads.is_some() && !matches!(change.action, Action::Delete(_)) {
            self.targets.insert(table_of(self.frame, change)?.id);
        }
        Ok(())
    }

    /// Ends the statement. Its own table counts only in REPEATABLE READ, where even an UPDATE behind a fence misses rows.
    pub(super) fn note(self) {
        let snapshot = &self.frame.snapshot;
        if let Some((reads, mark)) = self.reads {
            reads.note_copies(mark, snapshot.csn, |source| {
                self.targets.iter().any(|target| *target != source || snapshot.view.is_some())
            });
        }
    }
}
