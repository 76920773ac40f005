//! TCP relays between access nodes, which a test can cut.
//!
//! A node registers the address of a relay that all nodes share. Each ordered pair of nodes has one more relay, which
//! Raft uses while the shared one does not respond. So one node can be cut off while the others reach each other.

use std::collections::BTreeMap;

use hypertide_proto::ids::AccessId;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
};

/// Forwards connections to a node until it is cut.
struct Relay {
    address: String,
    open: watch::Sender<bool>,
}

impl Relay {
    async fn start(target: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let open = watch::Sender::new(true);
        let (target, state) = (target.to_owned(), open.subscribe());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, target.clone(), state.clone()));
            }
        });
        Self { address, open }
    }
}

/// Copies bytes in both directions until one side closes or the relay is cut.
async fn forward(mut client: TcpStream, target: String, mut open: watch::Receiver<bool>) {
    if !*open.borrow_and_update() {
        return;
    }
    let Ok(mut server) = TcpStream::connect(target).await else { return };
    tokio::select! {
        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
        _ = open.wait_for(|open| !open) => {}
    }
}

/// All relays of a cluster.
#[derive(Default)]
pub(super) struct Links {
    shared: BTreeMap<u64, Relay>,
    /// Relays by sender and receiver.
    pairs: BTreeMap<(u64, u64), Relay>,
}

impl Links {
    /// Starts the relays to the nodes that listen at these addresses.
    pub(super) async fn start(hosts: &BTreeMap<u64, String>) -> Self {
        let mut links = Self::default();
        for (to, host) in hosts {
            links.shared.insert(*to, Relay::start(host).await);
            for from in hosts.keys().filter(|from| *from != to) {
                links.pairs.insert((*from, *to), Relay::start(host).await);
            }
        }
        links
    }

    /// Returns the address that a node registers.
    pub(super) fn address(&self, id: u64) -> Option<String> {
        self.shared.get(&id).map(|relay| relay.address.clone())
    }

    /// Returns the addresses at which a node reaches the others while their registered ones do not respond.
    pub(super) fn peers(&self, from: u64) -> BTreeMap<AccessId, String> {
        let own = self.pairs.iter().filter(|((sender, _), _)| *sender == from);
        own.map(|((_, to), relay)| (AccessId(*to), relay.address.clone())).collect()
    }

    /// Cuts a node off from all others, or connects it again.
    pub(super) fn set_connected(&self, id: u64, connected: bool) {
        let own = self.pairs.iter().filter(|((from, to), _)| *from == id || *to == id);
        for relay in self.shared.values().chain(own.map(|(_, relay)| relay)) {
            relay.open.send_replace(connected);
        }
    }
}
