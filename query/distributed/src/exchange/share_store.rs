//! The shares that a data node keeps for others.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use datafusion::{
    common::internal_datafusion_err,
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
};
use hypertide_proto::{
    client::Channels,
    error::{Code, RpcError},
    tls::random_bytes,
};

/// The shares of one fragment that nobody has taken yet, by number. Dropping them frees their memory and files.
pub type KeptShares = Mutex<BTreeMap<u32, SendableRecordBatchStream>>;

/// Finds shares by their ticket; an extension of a data node's session configuration.
pub struct ShareStore {
    /// To the stores of other nodes.
    pub(super) channels: Channels,
    by_ticket: Mutex<BTreeMap<String, Weak<KeptShares>>>,
}

impl ShareStore {
    pub fn new(channels: Channels) -> Self {
        Self { channels, by_ticket: Mutex::default() }
    }

    pub(super) fn of(context: &TaskContext) -> Result<Arc<Self>> {
        context
            .session_config()
            .get_extension()
            .ok_or_else(|| internal_datafusion_err!("only data nodes exchange rows"))
    }

    /// Offers shares for as long as the caller holds them, and returns their ticket.
    pub(super) fn offer(&self, shares: &Arc<KeptShares>) -> String {
        let ticket = format!("{:032x}", u128::from_le_bytes(random_bytes()));
        let mut all = lock(&self.by_ticket);
        all.retain(|_, own| own.strong_count() > 0);
        all.insert(ticket.clone(), Arc::downgrade(shares));
        ticket
    }

    pub fn take(&self, ticket: &str, share: u32) -> Result<SendableRecordBatchStream, RpcError> {
        let shares = lock(&self.by_ticket).get(ticket).and_then(Weak::upgrade);
        shares.and_then(|own| lock(&own).remove(&share)).ok_or_else(|| {
            RpcError::new(Code::NotFound, "the data node no longer has the rows of an exchange")
        })
    }
}

pub(crate) fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}
