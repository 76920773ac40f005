//! Registers the data node with the cluster, at its start and whenever the cluster no longer trusts the disk.
//!
//! The node reports how much its disk holds of every chunk. If the reply has the node's present incarnation, the disk
//! missed nothing that it acknowledged. A new incarnation means that the disk was empty, rolled back to an earlier
//! state, or is suspect. The node then keeps only the chunks named in the reply, which it proved to hold completely.
//! All others are set aside before the identity changes, so that an interrupted change is repeated.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, ClusterId, Csn, Rid},
    version::ClusterVersion,
    wire,
};

use super::{AccessClient, DataNode, RETRY_PAUSE, heartbeat};
use crate::{
    Error,
    store::directory_format::format_of,
    tables::{Identity, Member},
};

/// Longest time to try all access nodes before an error is logged.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time for one answer of an access node that refused this node's certificate.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

impl DataNode {
    /// Registers the node and saves the identity that the cluster assigned; retries until an access node replies. An
    /// error is a refusal.
    pub(super) async fn register(
        &self,
        adopter: Option<ClusterId>,
        name: &str,
    ) -> Result<(), Error> {
        let identity = self.store.identity();
        let member = identity.member.as_ref();
        self.complete_commits().await?;
        let reply = self.ask_to_register(&identity, name).await?;
        let version = ClusterVersion(reply.cluster_version);
        version.admit_node("an access node", ClusterVersion(reply.program_version))?;
        version.admit_node("this data node", ClusterVersion::CURRENT)?;
        let cluster = wire::cluster(&reply.cluster)?;
        let rid: Rid = wire::required(reply.rid, "rid")?.into();
        if let Some(expected) = adopter.or(member.map(|member| member.cluster)) {
            wire::check_cluster(&reply.cluster, expected)?;
        }
        if let Some(member) = member {
            if member.rid.node != rid.node && !is_returned_name(&reply.name, &member.name) {
                let (own, given) = (member.rid, rid);
                let text = format!("the cluster registered data node {own} as {given}");
                return Err(Error::Identity(text));
            }
            if member.rid != rid {
                let kept = reply.kept.iter().copied().map(ChunkId).collect();
                self.put_aside((member.rid, rid), Csn(reply.csn), kept).await?;
            }
        }
        if let Some(revoked) = &reply.revoked {
            self.learn_revoked(revoked)?;
        }
        let access: Vec<String> = reply.access.into_iter().map(|member| member.rpc).collect();
        self.access.learn(access);
        let member = Some(Member { cluster, rid, name: reply.name });
        let identity = Identity {
            format: identity.format.max(format_of(version)),
            member,
            access: self.access.addresses(),
            revoked: self.revoked(),
            ..identity
        };
        self.save(identity).await
    }

    /// Applies the commits that the disk holds as pending parts, durably. Otherwise a disk that stopped just after a commit
    /// could not prove that it is complete.
    async fn complete_commits(&self) -> Result<(), Error> {
        if self.store.pending(&[]).is_empty() {
            return Ok(());
        }
        while let Err(error) = self.resolve(Duration::ZERO).await {
            let Error::Rpc(error) = error else { return Err(error) };
            if refuses(error.code) || error.code == Code::Denied {
                // The registration meets the same refusal, and judges it.
                break;
            }
            tracing::info!("cannot resolve pending transactions yet: {error}");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let store = Arc::clone(&self.store);
        let saved = tokio::task::spawn_blocking(move || store.decide_durably(&[])).await;
        saved
            .map_err(|error| Error::Disk { action: "save decisions".into(), cause: error.into() })?
    }

    async fn ask_to_register(
        &self,
        identity: &Identity,
        name: &str,
    ) -> Result<wire::meta::RegisterReply, Error> {
        let member = identity.member.as_ref();
        let request = wire::meta::RegisterRequest {
            cluster: member.map(|member| member.cluster.0.to_vec().into()).unwrap_or_default(),
            name: member.map_or(name, |member| member.name.as_str()).to_owned(),
            disk: identity.disk.0.to_vec().into(),
            rid: member.map(|member| member.rid.into()),
            zone: self.zone.clone(),
            rpc: self.addresses.0.clone(),
            http: self.addresses.1.clone(),
            program_version: ClusterVersion::CURRENT.0,
            progress: self.store.report(&[]).iter().map(heartbeat::progress).collect(),
            damaged: self.store.damaged().into_iter().map(|chunk| chunk.0).collect(),
        };
        loop {
            let deadline = Instant::now() + REGISTER_TIMEOUT;
            let request = request.clone();
            let ask = self.access.ask(deadline, move |mut client: AccessClient| {
                let request = request.clone();
                async move { client.register(request).await.map(tonic::Response::into_inner) }
            });
            match ask.await {
                Ok(reply) => return Ok(reply),
                Err(error) if refuses(error.code) => return Err(error.into()),
                Err(error) if error.code == Code::Denied => {
                    let (denying, others) = self.ask_for_denials().await;
                    if denying.len() > others.len() {
                        return Err(error.into());
                    }
                    tracing::warn!(
                        "access node at {} refuses this node: {error}",
                        denying.join(", ")
                    );
                    self.access.learn(others);
                }
                Err(error) => tracing::info!("cannot register with an access node yet: {error}"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns the addresses of the access nodes that refuse this node's certificate, and those of the others. They
    /// differ if the clock of one is wrong.
    async fn ask_for_denials(&self) -> (Vec<String>, Vec<String>) {
        // Every data node may make this call, which asks for nothing.
        let question = wire::meta::ResolveRequest::default();
        let asked = self.access.addresses().into_iter().map(async |address| {
            let ask = async {
                let mut client = self.channels.meta(&address)?;
                client.resolve(question.clone()).await?;
                Ok::<_, RpcError>(())
            };
            let answer = tokio::time::timeout(ASK_TIMEOUT, ask).await;
            (matches!(answer, Ok(Err(error)) if error.code == Code::Denied), address)
        });
        let (denying, others): (Vec<_>, Vec<_>) =
            join_all(asked).await.into_iter().partition(|(denies, _)| *denies);
        let addresses = |nodes: Vec<(bool, String)>| nodes.into_iter().map(|node| node.1).collect();
        (addresses(denying), addresses(others))
    }

    /// Sets aside everything written under another incarnation, except for the chunks in `kept`.
    async fn put_aside(
        &self,
        (old, new): (Rid, Rid),
        csn: Csn,
        kept: BTreeSet<ChunkId>,
    ) -> Result<(), Error> {
        tracing::warn!(
            "this disk changes from {old} to {new}: it keeps {} chunks, and the others are set aside",
            kept.len()
        );
        let store = Arc::clone(&self.store);
        let work = move || store.put_aside(&old.to_string(), csn, &kept);
        let done = tokio::task::spawn_blocking(work).await;
        let (chunks, place) = done.map_err(|error| Error::Disk {
            action: "set aside the chunks of an earlier incarnation".into(),
            cause: error.into(),
        })??;
        if chunks > 0 {
            tracing::warn!("moved {chunks} chunk files of {old} to {}", place.display());
        }
        Ok(())
    }
}

/// The error that ended a registration, in a form that every waiter can copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FailedRegistration {
    pub(super) reason: String,
    /// True if the cluster refuses this node. Errors of the disk may pass, and so may those of versions during an upgrade.
    is_lasting: bool,
}

impl FailedRegistration {
    pub(super) fn new(error: &Error) -> Self {
        let is_lasting = match error {
            Error::Rpc(error) => matches!(error.code, Code::WrongNode | Code::Denied),
            other => matches!(other, Error::Identity(_)),
        };
        Self { reason: error.to_string(), is_lasting }
    }
}

impl From<FailedRegistration> for Error {
    fn from(FailedRegistration { reason, is_lasting }: FailedRegistration) -> Self {
        if is_lasting { Self::Identity(reason) } else { Self::StartFailed(reason) }
    }
}

/// Returns true if a registration error is final, so that a retry cannot succeed.
fn refuses(code: Code) -> bool {
    matches!(code, Code::Invalid | Code::WrongNode | Code::NotFound | Code::Version)
}

/// Returns true if the cluster gives this name to a replaced disk of the node `original`.
pub(super) fn is_returned_name(name: &str, original: &str) -> bool {
    name.strip_prefix(original).is_some_and(|rest| rest.starts_with(wire::RETURNED_SUFFIX))
}
