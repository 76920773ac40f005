//! State of the cluster that one statement reads.

use std::sync::Arc;

use arrow::array::RecordBatch;
use hypertide_meta::{Image, catalog::Table};
use hypertide_proto::ids::Csn;

use crate::OwnRows;

/// Rows of ordinary tables in the form of chunk stores, each batch with the definition for which it was built.
pub type BufferedRows = Arc<[(Arc<Table>, RecordBatch)]>;

/// Snapshot that one statement reads, fixed when the statement begins.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// Catalog image that the statement is planned with.
    pub image: Arc<Image>,
    /// Rows are visible if their commit sequence number is at most this.
    pub csn: Csn,
    /// Rows of the session's open transaction that are visible too.
    pub own: Option<OwnRows>,
    /// Its further rows, which no data node has yet. Only lookups read them, so no plan may run at such a snapshot.
    pub buffered: Option<BufferedRows>,
    /// Older catalog image that `csn` belongs to; set only in a REPEATABLE READ transaction.
    pub view: Option<Arc<Image>>,
    /// True in a REPEATABLE READ transaction that changes nothing: tables are then read as they were in `view`,
    /// including chunks dropped since, which data nodes keep for a while.
    pub dropped_too: bool,
    /// True for a query of such a transaction that has changed nothing yet. It reads the dropped chunks of tables that still have
    /// the columns of `view`.
    pub is_before_writes: bool,
}

impl Snapshot {
    /// Creates the snapshot of all commits that an image has, for a statement outside of a transaction block.
    pub fn newest_of(image: Arc<Image>) -> Self {
        Self {
            csn: image.snapshot(),
            image,
            own: None,
            buffered: None,
            view: None,
            dropped_too: false,
            is_before_writes: false,
        }
    }

    /// Image that defines the tables of a query: the newest, or that of the view if dropped chunks are readable.
    pub fn defining(&self) -> &Arc<Image> {
        self.view.as_ref().filter(|_| self.dropped_too).unwrap_or(&self.image)
    }

    /// Index of the last Raft log entry that the snapshot includes.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.view.as_ref().unwrap_or(&self.image).applied
    }
}
