//! Connections between nodes: who may talk to whom, and what the others are told.

use std::{
    os::unix::fs::PermissionsExt as _,
    sync::Arc,
    time::{Duration, SystemTime},
};

use rustls::pki_types::ServerName;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsConnector;
use tonic::{Request, Response, Status, Streaming, transport::Server};

use super::{certificate::binding_hash, connector::FingerprintVerifier, *};
use crate::{
    client::Channels,
    error::{Code, RpcError},
    ids::{AccessId, CertificateId},
    wire::{
        meta::{
            RaftReply, RaftRequest,
            raft_server::{Raft, RaftServer},
        },
        storage::ChunksRequest,
    },
};

/// A CA and a folder for the files of its holders.
struct Cluster {
    authority: Authority,
    dir: TempDir,
}

const A1: Holder = Holder::Access(AccessId(1));
const A2: Holder = Holder::Access(AccessId(2));
const D1: Holder = Holder::Data(CertificateId([1; 16]));

impl Cluster {
    fn new() -> Self {
        let authority = Authority::create().expect("a CA is created");
        Self { authority, dir: TempDir::new().expect("a folder is created") }
    }

    fn files(&self, holder: &Holder) -> CertificateFiles {
        CertificateFiles::node(&self.dir.path().join(holder.to_string()))
    }

    fn identity(&self, holder: &Holder) -> Arc<Identity> {
        let credentials = self.authority.issue_new(holder, &[]).expect("it is issued");
        credentials.save(&self.files(holder)).expect("it is saved");
        Identity::open(self.files(holder)).expect("it is usable")
    }

    /// Returns an identity whose certificate was issued a hundred days ago.
    fn expired(&self, holder: &Holder) -> Arc<Identity> {
        let key = PrivateKey::generate().expect("a key is created");
        let then = SystemTime::now() - Duration::from_secs(100 * 24 * 60 * 60);
        let request = key.request().expect("it is signed");
        let certificate = self.authority.issue_at(then, &request, holder, &[]);
        let authority = self.authority.certificates().to_owned();
        let certificate = certificate.expect("it is issued");
        let credentials = Credentials { certificate, key, authority };
        credentials.save(&self.files(holder)).expect("it is saved");
        Identity::open(self.files(holder)).expect("a node starts with it, to renew it")
    }
}

/// Answers a vote with the holder of the caller's certificate.
struct Node(Option<Guard>);

#[tonic::async_trait]
impl Raft for Node {
    async fn append(&self, _: Request<RaftRequest>) -> Result<Response<RaftReply>, Status> {
        Err(Status::unimplemented("append"))
    }

    async fn vote(&self, request: Request<RaftRequest>) -> Result<Response<RaftReply>, Status> {
        let caller = Caller::of(&request);
        if let Some(guard) = &self.0 {
            guard.check("/hypertide.meta.Raft/Vote", caller)?;
        }
        let holder = caller.and_then(Caller::holder).map(Holder::to_string).unwrap_or_default();
        Ok(Response::new(RaftReply { body: holder.into() }))
    }

    async fn log_end(&self, _: Request<RaftRequest>) -> Result<Response<RaftReply>, Status> {
        Err(Status::unimplemented("log end"))
    }

    async fn snapshot(
        &self,
        _: Request<Streaming<RaftRequest>>,
    ) -> Result<Response<RaftReply>, Status> {
        Err(Status::unimplemented("snapshot"))
    }
}

/// Starts a node and returns its address.
async fn serve(identity: Option<&Arc<Identity>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    let incoming = Incoming::new(listener, identity.map(Identity::internal_server));
    let guard = identity.map(|identity| Guard::new(Arc::clone(identity)));
    let server = Server::builder().add_service(RaftServer::new(Node(guard)));
    tokio::spawn(server.serve_with_incoming(incoming));
    address
}

async fn vote(channels: &Channels, address: &str) -> Result<String, RpcError> {
    let answer = channels.raft(address)?.vote(RaftRequest::default()).await?;
    Ok(String::from_utf8_lossy(&answer.into_inner().body).into_owned())
}

async fn refusal(channels: &Channels, address: &str) -> (Code, String) {
    let error = vote(channels, address).await.expect_err("it is refused");
    (error.code, error.message)
}

#[tokio::test]
async fn nodes_of_one_cluster_know_each_other() {
    let cluster = Cluster::new();
    let address = serve(Some(&cluster.identity(&A1))).await;
    let channels = Channels::secured(cluster.identity(&A2));
    assert_eq!(vote(&channels, &address).await.expect("it answers"), "access/2");
    let mut client = channels.storage(&address).expect("an address");
    let answer = client.chunks(ChunksRequest::default()).await;
    let error = answer.expect_err("an access node is no data node").to_string();
    assert!(error.contains("access/1, which is of another kind"), "{error}");
}

#[tokio::test]
async fn plain_and_encrypted_connections_tell_what_is_wrong() {
    let cluster = Cluster::new();
    let secured = serve(Some(&cluster.identity(&A1))).await;
    let (code, message) = refusal(&Channels::default(), &secured).await;
    assert!(code == Code::Denied && message.contains("only encrypted connections"), "{message}");

    let mut stream = TcpStream::connect(&secured).await.expect("it listens");
    stream.write_all(b"GET /health HTTP/1.1\r\n\r\n").await.expect("it is sent");
    stream.shutdown().await.expect("it is sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("there is an answer");
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("(TLS)"), "{answer}");

    let (code, message) =
        refusal(&Channels::secured(cluster.identity(&A2)), &serve(None).await).await;
    assert!(code == Code::Unavailable && message.contains("by TLS"), "{message}");
}

#[tokio::test]
async fn certificates_without_the_right_are_refused_with_the_reason() {
    let cluster = Cluster::new();
    let node = cluster.identity(&A1);
    node.set_revoked(|holder| *holder == Holder::Access(AccessId(9)));
    let address = serve(Some(&node)).await;
    let refused = [
        (cluster.identity(&Holder::Operator), "operator may not call"),
        (cluster.identity(&Holder::Role("ann".to_owned())), "role/ann may not call"),
        (cluster.identity(&D1), " may not call"),
        (cluster.identity(&Holder::Access(AccessId(9))), "access/9 was removed"),
        (cluster.expired(&A2), "it has expired"),
    ];
    for (identity, reason) in refused {
        let (code, message) = refusal(&Channels::secured(identity), &address).await;
        assert!(code == Code::Denied && message.contains(reason), "{reason}: {message}");
    }
}

#[tokio::test]
async fn a_client_refuses_foreign_expired_and_removed_nodes() {
    let cluster = Cluster::new();
    let address = serve(Some(&cluster.identity(&A1))).await;
    let foreign = Channels::secured(Cluster::new().identity(&A2));
    let late = serve(Some(&cluster.expired(&Holder::Access(AccessId(3))))).await;
    let own = cluster.identity(&A2);
    own.set_revoked(|holder| *holder == A1);
    let own = Channels::secured(own);
    let refused = [
        (&foreign, &address, "the CA of another cluster"),
        (&own, &late, "it has expired"),
        (&own, &address, "access/1 was removed"),
    ];
    for (channels, address, reason) in refused {
        let (code, message) = refusal(channels, address).await;
        assert!(code == Code::Unavailable && message.contains(reason), "{reason}: {message}");
    }
}

#[tokio::test]
async fn a_certificate_of_another_cluster_has_no_holder() {
    let cluster = Cluster::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    // The client trusts the server, but presents what it got from another CA.
    let mut config = Cluster::new().identity(&A2).loaded().client.clone();
    let verifier = FingerprintVerifier::new(cluster.authority.fingerprint());
    config.dangerous().set_certificate_verifier(Arc::new(verifier));
    let server = async {
        let (stream, _) = listener.accept().await.expect("a client connects");
        cluster.identity(&A1).internal_server().accept(stream).await
    };
    let client = async {
        let stream = TcpStream::connect(address).await.expect("it listens");
        let name = ServerName::try_from(INTERNAL_NAME).expect("it is a name");
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    };
    let (accepted, connected) = tokio::join!(server, client);
    connected.expect("the server is the right one");
    let caller = accepted.expect("the handshake succeeds").caller().clone();
    assert_eq!(caller.holder(), None);
    assert!(
        caller.refusal().is_some_and(|reason| reason.contains("another cluster")),
        "{caller:?}"
    );
}

#[tokio::test]
async fn a_new_node_recognises_the_cluster_by_its_token() {
    let cluster = Cluster::new();
    let address = serve(Some(&cluster.identity(&A1))).await;
    let access = vec![address.clone()];
    let fingerprint = cluster.authority.fingerprint();
    let token = JoinToken { fingerprint, secret: random_bytes(), access };
    let (code, message) = refusal(&Channels::joining(&token), &address).await;
    assert!(code == Code::Denied && message.contains("needs a certificate"), "{message}");
    let token = JoinToken { fingerprint: [0; 32], ..token };
    let (code, message) = refusal(&Channels::joining(&token), &address).await;
    assert!(code == Code::Unavailable && message.contains("issued the token"), "{message}");
}

#[tokio::test]
async fn a_renewed_certificate_is_used_without_a_restart() {
    let cluster = Cluster::new();
    let node = cluster.identity(&A1);
    let address = serve(Some(&node)).await;
    let channels = Channels::secured(cluster.identity(&A2));
    vote(&channels, &address).await.expect("it answers");
    let client = TlsClient::new(cluster.authority.certificates()).expect("it is a CA");
    let connect = async || {
        let stream = TcpStream::connect(&address).await.expect("it listens");
        client.connect("db.example.com", stream).await
    };
    let error = connect().await.expect_err("the old certificate does not name this host");
    assert!(error.to_string().contains("db.example.com"), "{error}");

    let hosts = ["db.example.com".to_owned()];
    let request = node.request().expect("it is signed");
    let renewed = cluster.authority.issue(&request, &A1, &hosts).expect("it is issued");
    node.install(&renewed).expect("it fits");
    let stream = connect().await.expect("the new one does");
    let chain = stream.get_ref().1.peer_certificates().expect("the server has one");
    assert_eq!(chain.first().and_then(binding_hash), node.loaded().binding_hash);
    vote(&channels, &address).await.expect("open connections stay");

    let other = cluster.authority.issue(&request, &A2, &[]).expect("it is issued");
    let error = node.install(&other).expect_err("it is another node's").to_string();
    assert!(error.contains("belongs to access/2, and this process is access/1"), "{error}");
    assert!(!node.reload().expect("the files are whole"), "nothing changed");
    let replaced = cluster.authority.issue_new(&A1, &[]).expect("it is issued");
    replaced.save(&cluster.files(&A1)).expect("it is saved");
    assert!(node.reload().expect("the files are whole"), "an operator replaced them");
    assert!(!node.hosts().contains(&hosts[0]));
}

#[test]
fn files_with_secrets_belong_to_their_owner_alone() {
    let cluster = Cluster::new();
    let dir = cluster.dir.path();
    assert!(Identity::load(dir).expect("an open cluster").is_none());
    assert!(Authority::load(dir).expect("an open cluster").is_none());
    cluster.authority.save(dir).expect("it is saved");
    let credentials = cluster.authority.issue_new(&A1, &[]).expect("it is issued");
    credentials.save(&CertificateFiles::node(dir)).expect("it is saved");
    for (file, expected) in [("ca.key", 0o600), ("node.key", 0o600), ("node.crt", 0o644)] {
        let metadata = dir.join("tls").join(file).metadata().expect("it exists");
        assert_eq!(metadata.permissions().mode() & 0o777, expected, "{file}");
    }
    let authority = Authority::load(dir).expect("it is whole").expect("it is there");
    assert_eq!(authority.fingerprint(), cluster.authority.fingerprint());
    let own = Identity::load(dir).expect("it is whole").expect("it is there");
    let days = |time: SystemTime| {
        time.duration_since(SystemTime::now()).expect("it is in the future").as_secs() / 86_400
    };
    assert_eq!((days(own.renew_from()), days(own.expires_at())), (44, 89));
    let key = cluster.authority.key();
    let shown = format!("{:?} {own:?} {credentials:?} {key:?}", cluster.authority);
    for secret in [key, &credentials.key] {
        let line = secret.pem().lines().nth(1).expect("it has several lines");
        assert!(!shown.contains(line), "{shown}");
    }
}

#[test]
fn only_nodes_get_hosts_and_only_valid_ones() {
    let authority = Authority::create().expect("a CA is created");
    let issue = |holder, host: &str| authority.issue_new(holder, &[host.to_owned()]);
    for host in ["db.example.com", "10.0.0.1", "[fd00::1]", "localhost"] {
        issue(&A1, host).expect(host);
    }
    for host in ["", "a b", "x,y", "host:5440"] {
        assert!(issue(&A1, host).is_err(), "{host:?}");
    }
    assert!(issue(&Holder::Operator, INTERNAL_NAME).is_err());
}

#[test]
fn trust_ends_with_the_authority_if_that_expires_first() {
    let day = Duration::from_secs(24 * 3600);
    let authority = Authority::create_at(SystemTime::now() - 3650 * day).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let files = CertificateFiles::node(dir.path());
    let mut credentials = authority.issue_new(&Holder::Access(AccessId(1)), &[]).unwrap();
    credentials.authority += Authority::create().unwrap().certificates();
    credentials.save(&files).unwrap();
    let identity = Identity::open(files).unwrap();
    assert!(identity.trusted_until() + 87 * day < identity.expires_at());
    assert!(identity.trusted_until() > SystemTime::now());
}
