//! Guard of the internal port: decides which holders of certificates may call which method.
//!
//! Each method of each service has one row in [`METHODS`]. A method without a row cannot be called on a secured node.
//! The row also applies to the call streams of its method.

use std::sync::Arc;

use tonic::Status;

use super::{Caller, ClientCertificate, Holder, Identity};
use crate::{
    error::{Code, RpcError},
    wire::STREAM_SUFFIX,
};
use Group::{Access, Anybody, Data, Operator};

/// A group of callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    /// Access nodes.
    Access,
    /// Data nodes.
    Data,
    /// Operators, that is, the command line and other tools.
    Operator,
    /// All clients, also those without a certificate.
    Anybody,
}

/// Every method with its callers.
const METHODS: [(&str, &[Group]); 44] = [
    ("/hypertide.meta.Raft/Append", &[Access]),
    ("/hypertide.meta.Raft/Vote", &[Access]),
    ("/hypertide.meta.Raft/Snapshot", &[Access]),
    ("/hypertide.meta.Raft/LogEnd", &[Access]),
    ("/hypertide.meta.Meta/Identity", &[Access, Operator]),
    ("/hypertide.meta.Meta/SqlAddresses", &[Anybody]),
    ("/hypertide.meta.Meta/Init", &[Access, Operator]),
    ("/hypertide.meta.Meta/Propose", &[Access]),
    ("/hypertide.meta.Meta/ReadBarrier", &[Access]),
    ("/hypertide.meta.Meta/Register", &[Data]),
    ("/hypertide.meta.Meta/Heartbeat", &[Data]),
    ("/hypertide.meta.Meta/Resolve", &[Data]),
    ("/hypertide.meta.Meta/StillOpen", &[Access]),
    ("/hypertide.meta.Meta/Sessions", &[Access]),
    ("/hypertide.meta.Meta/Status", &[Access, Operator]),
    ("/hypertide.meta.Meta/Join", &[Access]),
    ("/hypertide.meta.Meta/ChangeMember", &[Access, Operator]),
    ("/hypertide.meta.Meta/Enroll", &[Anybody]),
    ("/hypertide.meta.Meta/Renew", &[Access, Data]),
    ("/hypertide.meta.Meta/CreateToken", &[Access, Operator]),
    ("/hypertide.meta.Meta/Revoke", &[Access, Operator]),
    ("/hypertide.storage.Storage/Prepare", &[Access]),
    ("/hypertide.storage.Storage/Decide", &[Access]),
    ("/hypertide.storage.Storage/FindKeys", &[Access]),
    ("/hypertide.storage.Storage/Claim", &[Access]),
    ("/hypertide.storage.Storage/ClaimFree", &[Access]),
    ("/hypertide.storage.Storage/ReleaseClaims", &[Access]),
    ("/hypertide.storage.Storage/Reservations", &[Access]),
    ("/hypertide.storage.Storage/Adopt", &[Access]),
    ("/hypertide.storage.Storage/DropChunks", &[Access]),
    ("/hypertide.storage.Storage/HoldSnapshot", &[Access]),
    ("/hypertide.storage.Storage/Chunks", &[Access, Operator]),
    ("/hypertide.storage.Storage/Flush", &[Access]),
    ("/hypertide.storage.Storage/Compress", &[Access]),
    ("/hypertide.storage.Storage/Decompress", &[Access]),
    ("/hypertide.storage.Storage/CheckChunk", &[Access, Operator]),
    ("/hypertide.storage.Storage/Points", &[Access]),
    ("/hypertide.storage.Storage/Settle", &[Access]),
    ("/hypertide.storage.Storage/Archive", &[Access]),
    ("/hypertide.storage.Storage/CatchUp", &[Access]),
    ("/hypertide.storage.Storage/Fetch", &[Data]),
    ("/hypertide.query.Fragments/Execute", &[Access]),
    ("/hypertide.query.Fragments/LookUp", &[Access]),
    ("/hypertide.query.Fragments/TakeShare", &[Data]),
];

/// Decides on the calls that arrive at the internal port of a secured node.
#[derive(Clone, Debug)]
pub struct Guard {
    identity: Arc<Identity>,
}

impl Guard {
    /// Creates the guard of the node with this identity, which also knows the removed nodes.
    #[must_use]
    pub const fn new(identity: Arc<Identity>) -> Self {
        Self { identity }
    }

    /// Returns PERMISSION_DENIED, with the reason, if `caller` may not call the method at `path`.
    pub fn check(&self, path: &str, caller: Option<&Caller>) -> Result<(), Status> {
        judge(path, caller, |certificate| self.identity.is_client_revoked(certificate))
            .map_err(|reason| RpcError::new(Code::Denied, reason).into())
    }
}

fn judge(
    path: &str,
    caller: Option<&Caller>,
    is_revoked: impl Fn(&ClientCertificate) -> bool,
) -> Result<(), String> {
    let path = path.strip_suffix(STREAM_SUFFIX).unwrap_or(path);
    let groups = METHODS.iter().find(|(method, _)| *method == path).map(|(_, groups)| *groups);
    let groups = groups.ok_or_else(|| format!("this version does not know the method {path}"))?;
    if groups.contains(&Anybody) {
        return Ok(());
    }
    let Some(certificate) = caller.and_then(Caller::certificate) else {
        let refusal = caller.and_then(Caller::refusal);
        let reason = refusal.unwrap_or(
            "this call needs a certificate of the cluster; commands of hypertide find it by --dir or --certs",
        );
        return Err(reason.to_owned());
    };
    let holder = &certificate.holder;
    let group = match holder {
        Holder::Access(_) => Some(Access),
        Holder::Data(_) => Some(Data),
        Holder::Operator => Some(Operator),
        // Roles log in to SQL only.
        Holder::Role(_) => None,
    };
    if !group.is_some_and(|group| groups.contains(&group)) {
        return Err(format!("{holder} may not call {path}"));
    }
    match is_revoked(certificate) {
        true if !holder.is_node() => Err(format!("this certificate of {holder} was revoked")),
        true if matches!(holder, Holder::Data(_)) => Err(String::from(
            "this data node was removed from the cluster; if another disk replaced it, start it with a new token \
             (--join) to bring its rows back",
        )),
        true => Err(format!("{holder} was removed from the cluster")),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::ids::{AccessId, CertificateId};

    #[test]
    fn every_method_has_a_row() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/proto");
        let names = ["types.proto", "meta.proto", "storage.proto", "query.proto"];
        let descriptors = protox::compile(names, [folder]).expect("they are compiled by the build");
        let mut methods = BTreeSet::new();
        for file in &descriptors.file {
            for service in &file.service {
                let service_name = format!("/{}.{}", file.package(), service.name());
                let of_service = service.method.iter().map(|method| method.name());
                methods.extend(of_service.map(|method| format!("{service_name}/{method}")));
            }
        }
        let rows: BTreeSet<String> = METHODS.iter().map(|(path, _)| (*path).to_owned()).collect();
        assert_eq!(rows, methods);
        assert_eq!(rows.len(), METHODS.len(), "a method has two rows");
    }

    #[test]
    fn only_enrolling_and_the_sql_addresses_are_open_to_strangers() {
        let strangers = [
            None,
            Some(Caller::with(None)),
            Some(Caller::with(Some(Err("it has expired".into())))),
            Some(Caller::with(Some(Ok(Holder::Role("ann".to_owned()))))),
        ];
        for (path, _) in METHODS {
            for stranger in &strangers {
                let judged = judge(path, stranger.as_ref(), |_| false);
                let is_open = path.ends_with("/Enroll") || path.ends_with("/SqlAddresses");
                assert_eq!(judged.is_ok(), is_open, "{path} {stranger:?}");
            }
        }
    }

    #[test]
    fn a_refusal_tells_its_reason() {
        let judged = |path: &str, certificate| {
            let removed = Holder::Access(AccessId(9));
            let caller = Caller::with(Some(certificate));
            judge(path, Some(&caller), |certificate| certificate.holder == removed)
                .expect_err("it is refused")
        };
        let vote = "/hypertide.meta.Raft/Vote";
        assert_eq!(judged(vote, Err("it has expired".into())), "it has expired");
        assert_eq!(judged(vote, Ok(Holder::Operator)), format!("operator may not call {vote}"));
        let data = Holder::Data(CertificateId([1; 16]));
        assert!(judged(vote, Ok(data)).ends_with(" may not call /hypertide.meta.Raft/Vote"));
        let removed = judged(vote, Ok(Holder::Access(AccessId(9))));
        assert_eq!(removed, "access/9 was removed from the cluster");
        assert!(judged("/hypertide.meta.Meta/New", Ok(Holder::Operator)).contains("not know"));
    }
}
