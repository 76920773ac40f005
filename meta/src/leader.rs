//! The current leader of the Raft group, and clients to reach it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    client::Channels,
    error::{Code, RpcError},
    ids::AccessId,
    wire::meta::meta_client::MetaClient,
};
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::{
    log_clock::LogClock,
    majority::Majority,
    node::Image,
    raft::{Group, View},
};

/// The leader as this node knows it.
#[derive(Debug)]
pub(crate) struct Leader {
    own: AccessId,
    group: Arc<Group>,
    channels: Channels,
    images: watch::Receiver<Arc<Image>>,
    majority: Majority,
    clock: LogClock,
    /// Counter that selects the node to ask while no leader is known.
    asked: AtomicUsize,
}

impl Leader {
    pub(crate) fn new(
        own: AccessId,
        group: Arc<Group>,
        channels: Channels,
        images: watch::Receiver<Arc<Image>>,
    ) -> Self {
        Self {
            own,
            group,
            channels,
            images,
            majority: Majority::default(),
            clock: LogClock::default(),
            asked: AtomicUsize::new(0),
        }
    }

    /// Returns the id of this node.
    pub(crate) fn own(&self) -> AccessId {
        self.own
    }

    pub(crate) fn group(&self) -> &Group {
        &self.group
    }

    pub(crate) fn channels(&self) -> &Channels {
        &self.channels
    }

    pub(crate) fn majority(&self) -> &Majority {
        &self.majority
    }

    pub(crate) fn view(&self) -> View {
        self.group.view()
    }

    /// Returns true if this node leads, as far as it knows.
    pub(crate) fn here(&self) -> bool {
        self.group.leads()
    }

    /// Returns log time now, given this node's clock. Only for the node that leads.
    pub(crate) fn log_time_ms(&self, clock_ms: u64) -> u64 {
        let log_ms = self.images.borrow().catalog.time_ms();
        self.clock.read(clock_ms, log_ms, Instant::now())
    }

    /// Returns true if a leader is known.
    pub(crate) fn known(&self) -> bool {
        self.group.leader().is_some()
    }

    /// Waits until the leader changes or `within` has passed.
    pub(crate) async fn changed(&self, within: Duration) {
        self.group.changed(within).await;
    }

    /// Returns the cluster id for use in messages.
    pub(crate) fn cluster_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(&self.group.cluster().0)
    }

    /// Returns the current address of a voter: the one it registered last, or else the one from the formation of the
    /// group.
    pub(crate) fn address(&self, voter: &(AccessId, String)) -> String {
        let image = Arc::clone(&self.images.borrow());
        let registered = image.catalog.access_node(voter.0);
        registered.map_or_else(|| voter.1.clone(), |node| node.rpc.clone())
    }

    /// Returns the id and address of the leader, or, if none is known, of the other voters in turn.
    pub(crate) fn choose_target(&self) -> Result<(AccessId, String), RpcError> {
        let view = self.view();
        let others = || view.voters.iter().filter(|voter| voter.0 != self.own);
        let leading = others().find(|voter| Some(voter.0) == view.leader);
        let in_turn = || {
            let turn = self.asked.fetch_add(1, Ordering::Relaxed);
            others().nth(turn.checked_rem(others().count())?)
        };
        let Some(voter) = leading.or_else(in_turn) else {
            return Err(RpcError::new(Code::Unavailable, "no leader has been elected yet"));
        };
        Ok((voter.0, self.address(voter)))
    }

    /// Returns a client of the leader if another node leads.
    pub(crate) fn leader_client(&self) -> Result<MetaClient<Channel>, RpcError> {
        self.channels.meta(&self.leader_address()?)
    }

    /// Returns the address of the leader if another node leads.
    pub(crate) fn leader_address(&self) -> Result<String, RpcError> {
        if !self.known() {
            return Err(RpcError::new(Code::Unavailable, "no leader has been elected yet"));
        }
        self.choose_target().map(|(_, address)| address)
    }
}
