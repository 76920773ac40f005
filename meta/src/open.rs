//! Transactions that this access node coordinates and that have not ended. If a data node holds a batch for a long
//! time, it asks for the outcome; a transaction that is still open here is not aborted.
//!
//! A transaction draws its number when its id is first needed. A number that the log never decides leaves a gap in the
//! catalog's runs of ended transactions, and too many gaps fence the oldest open transaction.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak},
};

use hypertide_proto::ids::{AccessId, Boot, TxnId};

/// The open transactions of this access node.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenTxns(Arc<Mutex<DrawnIds>>);

#[derive(Debug, Default)]
struct DrawnIds {
    last_seq: u64,
    open: BTreeSet<TxnId>,
}

impl OpenTxns {
    /// Opens a transaction.
    pub(crate) fn open(&self, access: AccessId, boot: Boot) -> OpenTxn {
        OpenTxn { access, boot, id: Arc::default(), among: self.clone() }
    }

    /// Returns those of the given transactions that are open.
    pub(crate) fn of(&self, ids: impl IntoIterator<Item = TxnId>) -> Vec<TxnId> {
        let drawn = self.lock();
        ids.into_iter().filter(|id| drawn.open.contains(id)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, DrawnIds> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An open transaction. Dropping the handle marks it as ended or abandoned.
#[derive(Debug)]
pub struct OpenTxn {
    access: AccessId,
    boot: Boot,
    id: Arc<OnceLock<TxnId>>,
    among: OpenTxns,
}

impl OpenTxn {
    /// Returns a view of the transaction that neither draws its id nor keeps it open.
    #[must_use]
    pub fn watch(&self) -> WatchedTxn {
        WatchedTxn(Arc::downgrade(&self.id))
    }

    /// Returns the access node and its boot, without drawing a number.
    #[must_use]
    pub fn coordinator(&self) -> (AccessId, Boot) {
        (self.access, self.boot)
    }

    /// Returns the transaction id. After the first call, the transaction should end with a commit or an abort in the log.
    #[must_use]
    pub fn id(&self) -> TxnId {
        *self.id.get_or_init(|| {
            let mut drawn = self.among.lock();
            drawn.last_seq += 1;
            let id = TxnId { access: self.access, boot: self.boot, seq: drawn.last_seq };
            drawn.open.insert(id);
            id
        })
    }
}

impl Drop for OpenTxn {
    fn drop(&mut self) {
        if let Some(id) = self.id.get() {
            self.among.lock().open.remove(id);
        }
    }
}

/// A view of an [`OpenTxn`].
#[derive(Debug)]
pub struct WatchedTxn(Weak<OnceLock<TxnId>>);

impl WatchedTxn {
    /// Returns the id; `None` before it is drawn and after the end of the transaction.
    #[must_use]
    pub fn id(&self) -> Option<TxnId> {
        self.0.upgrade()?.get().copied()
    }

    /// Returns true if the transaction is open, and is not `other`.
    #[must_use]
    pub fn is_open_beside(&self, other: &Self) -> bool {
        self.0.strong_count() > 0 && !self.0.ptr_eq(&other.0)
    }
}
