//! Certificates: the first one of a new node in exchange for a token, renewals, revocations, and the tokens themselves.
//!
//! ```text
//! CreateToken: random secret --hash--> catalog          the operator passes the secret to the new node
//! Enroll:      secret, signing request --> token is valid --> sign --> the catalog records the use --> certificate
//! ```
//!
//! Every access node has the key of the cluster's CA and signs by itself. The catalog decides who uses a token first. The
//! signature precedes the use, so that a request which cannot be signed does not cost the token.
//!
//! Anybody who reaches the port may call `Enroll`. Without a valid token, a call causes no log entry.

use std::time::{Duration, Instant};

use bytes::Bytes;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{AccessId, CertificateId},
    tls::{Authority, CertificateRequest, Holder, TlsError, random_bytes},
    wire::meta::{
        CreateTokenReply, CreateTokenRequest, EnrollReply, EnrollRequest, RenewReply, RenewRequest,
        RevokeReply, RevokeRequest, revoke_request::Target,
    },
};

use crate::{
    catalog::{Catalog, Command, Digest, Reject, RevocationTarget},
    members::members_of,
    memory::now_ms,
    node::{CatalogWriter, MetaNode},
};

/// Time limit for a request.
const TIMEOUT: Duration = Duration::from_secs(10);
const DAY_SECONDS: u64 = 24 * 60 * 60;
/// Validity of a token if the operator names none, and the maximum.
const TOKEN_SECONDS: u64 = DAY_SECONDS;
const TOKEN_SECONDS_MAX: u64 = 30 * DAY_SECONDS;

/// Creates a token.
pub(crate) async fn create_token(
    node: &MetaNode,
    request: CreateTokenRequest,
) -> Result<CreateTokenReply, RpcError> {
    let seconds = match request.ttl_seconds {
        0 => TOKEN_SECONDS,
        seconds if seconds <= TOKEN_SECONDS_MAX => seconds,
        seconds => {
            let message = format_args!(
                "a token cannot be valid for {seconds} s; the maximum is {TOKEN_SECONDS_MAX} s"
            );
            return Err(RpcError::new(Code::Invalid, message));
        }
    };
    let authority = authority(node).await?;
    let secret: [u8; 16] = random_bytes();
    let expires_ms = now_ms().max(node.image().catalog.time_ms()) + seconds * 1000;
    let command = Command::AddToken { hash: Digest::of(&secret), expires_ms };
    let (_, answer) = node.propose(command, Instant::now() + TIMEOUT).await?;
    answer.map_err(refused)?;
    Ok(CreateTokenReply {
        secret: Bytes::copy_from_slice(&secret),
        expires_ms,
        fingerprint: Bytes::copy_from_slice(&authority.fingerprint()),
        access: members_of(&node.image()),
    })
}

/// Issues the first certificate of a new node. A repeated request gets another certificate, of which the node uses one.
pub(crate) async fn enroll(
    node: &MetaNode,
    request: EnrollRequest,
) -> Result<EnrollReply, RpcError> {
    let deadline = Instant::now() + TIMEOUT;
    let token = Digest::of(&request.secret);
    let signed = Digest::of(request.csr.as_bytes());
    let image = node.barrier(deadline).await?;
    // Log time stands still while the cluster is stopped, and catches up only some seconds after its start.
    let at_ms = now_ms().max(image.catalog.time_ms());
    image.catalog.valid_token(token, signed, at_ms).map_err(refused)?;
    let holder = new_holder(&image.catalog, AccessId(request.access))?;
    let authority = authority(node).await?;
    let certificate = sign(&authority, &request.csr, &holder, &request.hosts)?;
    let command = Command::UseToken { hash: token, request: signed };
    let (_, answer) = node.propose(command, deadline).await?;
    answer.map_err(refused)?;
    tracing::info!(%holder, hosts = ?request.hosts, "issued the first certificate of a new node");
    let ca_key = match holder {
        Holder::Access(_) => authority.key().pem().to_owned(),
        _ => String::new(),
    };
    Ok(EnrollReply {
        certificate,
        ca: authority.certificates().to_owned(),
        ca_key,
        access: members_of(&image),
    })
}

/// Issues a new certificate for a node of the cluster, whose present one names `holder`.
pub(crate) async fn renew(
    node: &MetaNode,
    holder: Option<&Holder>,
    request: RenewRequest,
) -> Result<RenewReply, RpcError> {
    let denied = |message: &str| Err(RpcError::new(Code::Denied, message));
    let Some(holder) = holder.filter(|holder| holder.is_node()) else {
        return denied("only nodes renew their certificates here");
    };
    let image = node.barrier(Instant::now() + TIMEOUT).await?;
    let known = match holder {
        Holder::Data(id) => image.catalog.data_node_certified(*id).is_some(),
        _ => !image.catalog.is_revoked(holder),
    };
    if !known {
        return denied("the node with this certificate does not belong to the cluster");
    }
    let authority = authority(node).await?;
    let certificate = sign(&authority, &request.csr, holder, &request.hosts)?;
    tracing::info!(%holder, hosts = ?request.hosts, "renewed the certificate of a node");
    Ok(RenewReply { certificate, ca: authority.certificates().to_owned() })
}

/// Revokes certificates of roles or operators.
pub(crate) async fn revoke(
    node: &MetaNode,
    request: RevokeRequest,
) -> Result<RevokeReply, RpcError> {
    let target = request.target.and_then(|target| match target {
        Target::Key(key) => CertificateId::from_slice(&key).map(RevocationTarget::Key),
        Target::Holder(holder) => match holder.parse().ok()? {
            Holder::Operator => Some(RevocationTarget::Operators),
            Holder::Role(name) => Some(RevocationTarget::Role(name)),
            Holder::Access(_) | Holder::Data(_) => None,
        },
    });
    let target = target.ok_or_else(|| {
        RpcError::new(Code::Invalid, "a revocation names a key, a role or the operators")
    })?;
    let deadline = Instant::now() + TIMEOUT;
    let (index, answer) =
        node.propose(Command::RevokeCertificates(target.clone()), deadline).await?;
    answer.map_err(refused)?;
    node.applied(index, deadline).await?;
    tracing::info!(certificates = ?target, "revoked certificates");
    Ok(RevokeReply {})
}

/// Returns the holder of a new node's certificate: the access node `id`, or a data node if the id is zero.
fn new_holder(catalog: &Catalog, id: AccessId) -> Result<Holder, RpcError> {
    if id == AccessId(0) {
        return Ok(Holder::Data(CertificateId(random_bytes())));
    }
    if catalog.access_node(id).is_some() {
        let message = format_args!(
            "access node {id} belongs or belonged to the cluster; use an id that was never used"
        );
        return Err(RpcError::new(Code::Invalid, message));
    }
    Ok(Holder::Access(id))
}

fn sign(
    authority: &Authority,
    request: &str,
    holder: &Holder,
    hosts: &[String],
) -> Result<String, RpcError> {
    let invalid = |error: TlsError| RpcError::new(Code::Invalid, error);
    let request: CertificateRequest = request.parse().map_err(invalid)?;
    authority.issue(&request, holder, hosts).map_err(invalid)
}

/// Reads the CA's certificate and key, which an operator may have replaced.
async fn authority(node: &MetaNode) -> Result<Authority, RpcError> {
    let dir = node.config().dir.clone();
    let internal = |error: &dyn std::fmt::Display| RpcError::new(Code::Internal, error);
    let loaded = tokio::task::spawn_blocking(move || Authority::load(&dir)).await;
    let loaded = loaded.map_err(|error| internal(&error))?.map_err(|error| internal(&error))?;
    loaded.ok_or_else(|| {
        let message = format_args!(
            "access node {} has no key of a certificate authority (tls/ca.key); issue the certificates of new nodes \
             with your own one",
            node.id()
        );
        RpcError::new(Code::Invalid, message)
    })
}

fn refused(reject: Reject) -> RpcError {
    RpcError::new(Code::Invalid, reject)
}
