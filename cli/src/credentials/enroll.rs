//! Certificate of a node at its start. A new node gets it from the cluster in exchange for a token.

use std::{
    fmt, fs, io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, bail};
use bytes::Bytes;
use hypertide_client::{config::usage, entry::Entry};
use hypertide_proto::{
    client::{AccessNodes, Channels},
    error::Code,
    ids::AccessId,
    tls::{
        Authority, CertificateRequest, Credentials, Holder, Identity, JoinToken, PrivateKey,
        write_private,
    },
    wire::meta::{EnrollReply, EnrollRequest, ResolveRequest, meta_client::MetaClient},
};
use serde::Deserialize;
use tonic::{Response, transport::Channel};

use super::folder::TlsFolder;

/// Time limit for the cluster to answer a new node.
const ENROLL_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for asking whether the cluster still accepts a certificate.
const REFUSAL_LIMIT: Duration = Duration::from_secs(2);
/// Files with the new node's key and its signing request. A token serves one signing request, so the same one is sent
/// again if the node ends before it has the answer.
const KEY_FILE: &str = "join.key";
const REQUEST_FILE: &str = "join.csr";

/// Text of a token from the command line or a file. `Debug` hides it.
#[derive(Clone, Default, Deserialize)]
#[serde(transparent)]
pub(crate) struct JoinText(String);

impl From<String> for JoinText {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for JoinText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinText(hidden)")
    }
}

impl JoinText {
    /// Parses the token.
    pub(crate) fn token(&self) -> anyhow::Result<JoinToken> {
        self.0.parse().map_err(usage)
    }
}

/// A node that starts, and its claim to a certificate.
#[derive(Clone, Debug)]
pub(crate) struct Admission<'a> {
    /// Directory of the node.
    pub(crate) dir: &'a Path,
    /// Id of an access node; `None` for a data node.
    pub(crate) access: Option<AccessId>,
    /// Hosts under which others reach the node.
    pub(crate) hosts: Vec<String>,
    /// Token for a node without a certificate.
    pub(crate) token: Option<&'a JoinToken>,
    /// True if the node shall serve without encryption and passwords.
    pub(crate) insecure: bool,
}

impl Admission<'_> {
    /// Returns the identity of the node; `None` if it belongs to an open cluster.
    pub(crate) async fn identity(&self) -> anyhow::Result<Option<Arc<Identity>>> {
        let known = Identity::load(self.dir)?;
        if self.insecure && (known.is_some() || self.token.is_some()) {
            return Err(usage(
                "this node has a certificate or a token for one, and always serves encrypted: remove --insecure",
            ));
        }
        if self.insecure {
            tracing::warn!(
                "this node serves without encryption and passwords (--insecure): whoever reaches its ports can read \
                 and change all data"
            );
        }
        if let Some(identity) = &known {
            self.check_holder(&identity.holder())?;
            if let Some(token) = self.token.filter(|_| self.access.is_none())
                && is_refused(identity, token).await
            {
                // The certificate of a disk is revoked when another one replaces it. The token may be its first, used one.
                match self.enroll(token).await {
                    Ok(()) => return Ok(Identity::load(self.dir)?),
                    Err(error) => {
                        tracing::warn!("cannot replace the refused certificate: {error:#}")
                    }
                }
            }
            // An access node renews its certificate by itself, even an expired one.
            if self.access.is_some() || SystemTime::now() < identity.expires_at() {
                return Ok(known);
            }
        }
        match self.token {
            Some(token) => {
                self.enroll(token).await.context("get a certificate for the token")?;
                Ok(Identity::load(self.dir)?)
            }
            None if known.is_some() => bail!(
                "the certificate of this node has expired: run `hypertide token create` on an access node, and start \
                 this one with --join TOKEN"
            ),
            None => Ok(None),
        }
    }

    /// Refuses the certificate of another node.
    fn check_holder(&self, holder: &Holder) -> anyhow::Result<()> {
        let dir = self.dir.display();
        match (holder, self.access) {
            (Holder::Access(id), Some(own)) if *id == own => Ok(()),
            (Holder::Data(_), None) => Ok(()),
            (Holder::Access(id), Some(_)) => Err(usage(format_args!(
                "the certificate in {dir}/tls belongs to access node {id}: start the node with --id {}",
                id.0
            ))),
            _ => Err(usage(format_args!(
                "the certificate in {dir}/tls belongs to {holder}: each node needs a directory of its own"
            ))),
        }
    }

    async fn enroll(&self, token: &JoinToken) -> anyhow::Result<()> {
        let (key, request) = signing_request(self.dir)?;
        let request = EnrollRequest {
            secret: Bytes::copy_from_slice(&token.secret),
            access: self.access.map_or(0, |id| id.0),
            csr: request.to_string(),
            hosts: self.hosts.clone(),
        };
        let cluster = AccessNodes::new(Channels::joining(token), token.access.clone());
        let enroll = async |mut client: MetaClient<Channel>| {
            client.enroll(request.clone()).await.map(Response::into_inner)
        };
        let EnrollReply { certificate, ca, ca_key, access } =
            cluster.ask(Instant::now() + ENROLL_LIMIT, enroll).await?;
        let authority = match ca_key.as_str() {
            "" => None,
            ca_key => Some(Authority::from_pem(&ca, PrivateKey::from_pem(ca_key)?)?),
        };
        let members = access.into_iter().map(|member| member.rpc).collect();
        let folder = TlsFolder {
            node: Some(Credentials { certificate, key, authority: ca }),
            authority: authority.as_ref(),
            superuser: None,
            entry: Some(Entry::Join(members)),
        };
        folder.write(self.dir)?;
        for name in [KEY_FILE, REQUEST_FILE] {
            let path = self.dir.join(name);
            fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
        }
        tracing::info!("got the certificate of this node, valid for 90 days and renewed by itself");
        Ok(())
    }
}

/// Returns true if the cluster of the token can be reached, and refuses the certificate of a data node.
async fn is_refused(identity: &Arc<Identity>, token: &JoinToken) -> bool {
    let cluster = AccessNodes::new(Channels::secured(Arc::clone(identity)), token.access.clone());
    // Every data node may make this call, which asks for nothing.
    let ask = async |mut client: MetaClient<Channel>| {
        client.resolve(ResolveRequest::default()).await.map(drop)
    };
    let answer = cluster.ask(Instant::now() + REFUSAL_LIMIT, ask).await;
    answer.is_err_and(|error| error.code == Code::Denied)
}

/// Returns the key and the signing request of an earlier attempt, or new ones.
fn signing_request(dir: &Path) -> anyhow::Result<(PrivateKey, CertificateRequest)> {
    let (key_path, request_path) = (dir.join(KEY_FILE), dir.join(REQUEST_FILE));
    let saved = fs::read_to_string(&request_path);
    match saved {
        Ok(request) => {
            let key = fs::read_to_string(&key_path);
            let key = key.with_context(|| format!("read {}", key_path.display()))?;
            return Ok((PrivateKey::from_pem(&key)?, request.parse()?));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            return Err(error).with_context(|| format!("read {}", request_path.display()));
        }
    }
    let key = PrivateKey::generate()?;
    let request = key.request()?;
    write_private(&key_path, key.pem())?;
    write_private(&request_path, &request.to_string())?;
    Ok((key, request))
}

#[cfg(test)]
mod tests {
    use hypertide_proto::ids::CertificateId;

    use super::*;

    fn admission(dir: &Path, access: Option<u64>) -> Admission<'_> {
        let access = access.map(AccessId);
        Admission { dir, access, hosts: Vec::new(), token: None, insecure: false }
    }

    fn certify(dir: &Path, holder: &Holder) {
        let authority = Authority::create().expect("it can be made");
        let node = authority.issue_new(holder, &[]).expect("it can be issued");
        let folder = TlsFolder { node: Some(node), ..TlsFolder::default() };
        folder.write(dir).expect("it can be written");
    }

    #[tokio::test]
    async fn a_node_starts_only_with_its_own_certificate() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let dir = dir.path();
        let open = admission(dir, Some(1)).identity().await.expect("it needs none");
        assert!(open.is_none());
        certify(dir, &Holder::Access(AccessId(2)));
        assert!(admission(dir, Some(2)).identity().await.expect("it is its own").is_some());
        let error = admission(dir, Some(1)).identity().await.expect_err("it is of another");
        assert!(error.to_string().contains("--id 2"), "{error}");
        assert!(admission(dir, None).identity().await.is_err());
        let insecure = Admission { insecure: true, ..admission(dir, Some(2)) };
        let error = insecure.identity().await.expect_err("it has a certificate").to_string();
        assert!(error.contains("remove --insecure"), "{error}");
        certify(dir, &Holder::Data(CertificateId([7; 16])));
        assert!(admission(dir, None).identity().await.expect("it is its own").is_some());
    }

    #[test]
    fn an_interrupted_attempt_sends_the_same_request_again() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let first = signing_request(dir.path()).expect("it can be made");
        assert!(signing_request(dir.path()).expect("it is there") == first);
    }
}
