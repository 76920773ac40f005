//! The replicated catalog of Hypertide: metadata, commit records and chunk placement, kept by the access nodes in one
//! Raft group.
//!
//! A change enters through [`CatalogWriter::propose`]. `commit` groups waiting commands into one proposal and forwards
//! it to the leader, which executes each forwarded call only once (`once`). `raft` makes the entry durable on a
//! majority and applies it to the [`catalog`] of every access node; the outcome travels back to the caller.
//!
//! A linearizable read first takes a barrier (`barrier`): a majority confirms that the node's catalog is current, or the
//! node waits until it has applied the leader's commit index. Then it reads an [`Image`]. [`LogHints`] tell when later
//! reads of the same statement need another one.
//!
//! The other modules:
//!
//! - `majority` notices that too few access nodes respond. `log_clock` is the leader's clock for log time.
//! - `fleet` keeps the latest reports of the data nodes; `enter` checks the disk of a data node that registers.
//! - `upgrade` raises the cluster version. `divergence` compares the catalogs of the access nodes.
//! - `enroll` issues the certificates of nodes. `session_peers` carries questions about SQL sessions.
//! - [`reconcile`] runs on the leader, and repairs, moves and balances replicas.
//! - `archive` also runs there, and has the data nodes copy their changes to an object store.
//! - `rpc` serves all of this over gRPC. [`init_cluster`] forms a Raft group out of empty nodes; `members` adds and
//!   removes access nodes.
//! - `definitions` sends a copy of the table definitions to the data nodes. If a majority of the access nodes is lost
//!   for good, [`catalog::rebuild`] builds a new catalog from these copies, from the chunks, and from the remaining
//!   access nodes ([`survivor`]); [`found`] writes it into a new directory.
//!
//! Invariants:
//!
//! - The catalog changes only through [`catalog::Catalog::apply`]. A refused command is a normal answer and changes
//!   nothing.
//! - Every wait has a deadline. A timeout after a command was sent is [`Error::Unknown`].
//! - A node that belongs to no cluster never starts Raft by itself.
//!
//! This crate knows nothing of SQL or of rows, and makes no decision that two nodes could make differently.

mod abandoned;
mod archive;
mod barrier;
pub mod catalog;
mod commit;
mod config;
mod definitions;
mod divergence;
mod encoding;
mod enroll;
mod enter;
mod error;
mod fleet;
mod init;
mod leader;
mod log_clock;
mod log_hints;
mod majority;
mod members;
mod memory;
mod node;
mod once;
mod open;
pub mod placement;
mod raft;
pub mod reconcile;
mod relays;
mod rpc;
mod session_peers;
mod status;
mod upgrade;

pub use archive::{ArchiveReader, ArchivedDrop};
pub use config::{Config, Tuning};
pub use error::Error;
pub use init::{cluster_of, init_cluster};
pub use log_hints::{LogHints, SettledDoubts};
pub use members::MemberChange;
pub use memory::MemoryCatalog;
pub use node::{Answer, CatalogWriter, Image, MetaNode};
pub use open::{OpenTxn, WatchedTxn};
pub use raft::{Founder, found, survivor};
pub use session_peers::SessionPeers;
pub use status::Place;
