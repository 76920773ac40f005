//! Secured access nodes over real TLS: tokens, first certificates, renewals, and removed nodes.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axum::{
    extract::{Request, State},
    middleware::{self, Next},
    response::Response,
};
use hypertide_meta::{
    CatalogWriter, Config, MetaNode,
    catalog::{Command, Detach, Outcome, SUPERUSER, Verifier},
    init_cluster,
};
use hypertide_proto::{
    client::Channels,
    error::{Code, RpcError},
    ids::AccessId,
    scram::ScramVerifier,
    tls::{
        Authority, CertificateFiles, Credentials, Guard, Holder, Identity, Incoming, JoinToken,
        PrivateKey,
    },
    version::ClusterVersion,
    wire::meta::{
        CreateTokenRequest, EnrollReply, EnrollRequest, HeartbeatRequest, RegisterReply,
        RegisterRequest, RenewRequest,
    },
};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tonic::service::Routes;

use crate::harness::{config, fast, soon};

/// An access node of a secured cluster.
struct Secured {
    dir: TempDir,
    address: String,
    meta: Arc<MetaNode>,
    channels: Channels,
}

fn password() -> Verifier {
    Verifier::from(&ScramVerifier::from_password("wonderland", &[1; 16]))
}

/// Refuses calls as the internal port of a running node does.
async fn check(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    match guard.check(request.uri().path(), request.extensions().get()) {
        Ok(()) => next.run(request).await,
        Err(status) => status.into_http(),
    }
}

impl Secured {
    /// Starts a node that belongs to no cluster yet.
    async fn start(authority: &Authority, id: AccessId) -> Self {
        let dir = TempDir::new().expect("a directory");
        let credentials = authority.issue_new(&Holder::Access(id), &[]).expect("a certificate");
        credentials.save(&CertificateFiles::node(dir.path())).expect("saved");
        authority.save(dir.path()).expect("saved");
        let identity = Identity::load(dir.path()).expect("readable").expect("secured");
        let channels = Channels::secured(Arc::clone(&identity));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let config = Config {
            channels: channels.clone(),
            first_password: Some(password()),
            ..config(id, dir.path(), &address)
        };
        let meta = MetaNode::start_tuned(config, fast()).await.expect("it starts");
        let known = Arc::downgrade(&meta);
        identity
            .set_revoked(move |holder| known.upgrade().is_some_and(|meta| meta.is_revoked(holder)));
        let incoming = Incoming::new(listener, Some(identity.internal_server()));
        let guard = middleware::from_fn_with_state(Guard::new(identity), check);
        let routes = Routes::from(meta.routes().into_axum_router().layer(guard));
        let server = tonic::transport::Server::builder().add_routes(routes);
        tokio::spawn(server.serve_with_incoming(incoming));
        Self { dir, address, meta, channels }
    }

    /// Starts the only node of a cluster.
    async fn first() -> Self {
        let node = Self::start(&Authority::create().expect("a CA"), AccessId(1)).await;
        form(std::slice::from_ref(&node)).await;
        node
    }

    /// Creates a token, as an operator does.
    async fn token(&self) -> JoinToken {
        let mut client = self.channels.meta(&self.address).expect("an address");
        let made = client.create_token(CreateTokenRequest::default()).await.expect("a token");
        let made = made.into_inner();
        JoinToken {
            fingerprint: made.fingerprint.as_ref().try_into().expect("32 bytes"),
            secret: made.secret.as_ref().try_into().expect("16 bytes"),
            access: made.access.into_iter().map(|member| member.rpc).collect(),
        }
    }
}

async fn form(nodes: &[Secured]) {
    let addresses: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
    let channels = &nodes.first().expect("a node").channels;
    init_cluster(channels, &addresses, soon()).await.expect("they form a cluster");
    for node in nodes {
        node.meta.ready().await.expect("it serves");
    }
}

/// Asks for the first certificate of a node, over a connection without one.
async fn enroll(token: &JoinToken, access: u64, csr: &str) -> Result<EnrollReply, RpcError> {
    let request = EnrollRequest {
        secret: token.secret.to_vec().into(),
        access,
        csr: csr.to_owned(),
        hosts: vec!["data.example".to_owned()],
    };
    let address = token.access.first().expect("an access node");
    let mut client = Channels::joining(token).meta(address)?;
    Ok(client.enroll(request).await?.into_inner())
}

/// Saves the files of an enrolled node and loads its identity.
fn settle(dir: &Path, key: PrivateKey, reply: &EnrollReply) -> Arc<Identity> {
    let (certificate, authority) = (reply.certificate.clone(), reply.ca.clone());
    let credentials = Credentials { certificate, key, authority };
    credentials.save(&CertificateFiles::node(dir)).expect("saved");
    Identity::load(dir).expect("readable").expect("secured")
}

/// Returns a new key and its signing request.
fn new_key() -> (PrivateKey, String) {
    let key = PrivateKey::generate().expect("a key");
    let request = key.request().expect("a request").to_string();
    (key, request)
}

async fn register(
    first: &Secured,
    identity: &Arc<Identity>,
    disk: u8,
) -> Result<RegisterReply, RpcError> {
    let request = RegisterRequest {
        program_version: ClusterVersion::CURRENT.0,
        disk: vec![disk; 16].into(),
        ..RegisterRequest::default()
    };
    let mut client = Channels::secured(Arc::clone(identity)).meta(&first.address)?;
    Ok(client.register(request).await?.into_inner())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_node_enrolls_by_a_token_and_is_recognised_by_its_certificate() {
    let first = Secured::first().await;
    let (token, dir) = (first.token().await, TempDir::new().expect("a directory"));
    assert_eq!(token.access, [first.address.as_str()]);
    let (key, request) = new_key();
    enroll(&token, 0, &request).await.expect("the token is valid");
    // The answer may have been lost, but another node cannot use the token.
    let reply = enroll(&token, 0, &request).await.expect("it is the same request");
    assert_eq!(reply.ca_key, "", "only access nodes get it");
    let (other, other_request) = new_key();
    let error = enroll(&token, 0, &other_request).await.expect_err("it was used");
    assert!(error.code == Code::Invalid && error.message.contains("already used"), "{error}");

    let identity = settle(dir.path(), key, &reply);
    assert!(identity.hosts().contains(&"data.example".to_owned()), "{:?}", identity.hosts());
    let Holder::Data(certificate) = identity.holder() else { panic!("a data node") };
    let registered = register(&first, &identity, 1).await.expect("it is new");
    let image = first.meta.image();
    let node = image.catalog.data_node_certified(certificate).expect("it is registered");
    assert_eq!(registered.rid.map(Into::into), Some(node.rid));

    // Another node cannot report for it.
    let thief_dir = TempDir::new().expect("a directory");
    let stolen = enroll(&first.token().await, 0, &other_request).await.expect("the token is valid");
    let thief = settle(thief_dir.path(), other, &stolen);
    let heartbeat = HeartbeatRequest {
        program_version: ClusterVersion::CURRENT.0,
        cluster: registered.cluster.clone(),
        rid: registered.rid,
        full: true,
        ..HeartbeatRequest::default()
    };
    let beat = async |identity: &Arc<Identity>| {
        let mut client = Channels::secured(Arc::clone(identity)).meta(&first.address)?;
        let reply = client.heartbeat(heartbeat.clone()).await?.into_inner();
        Ok::<_, RpcError>(reply)
    };
    assert_eq!(beat(&thief).await.expect_err("refused").code, Code::Stale);
    beat(&identity).await.expect("it is its own");

    let renew = RenewRequest {
        csr: identity.request().expect("a request").to_string(),
        hosts: identity.hosts(),
    };
    let renewed = async |identity: &Arc<Identity>| {
        let mut client = Channels::secured(Arc::clone(identity)).meta(&first.address)?;
        Ok::<_, RpcError>(client.renew(renew.clone()).await?.into_inner())
    };
    identity.install(&renewed(&identity).await.expect("renewed").certificate).expect("its own");
    assert_eq!(renewed(&thief).await.expect_err("never registered").code, Code::Denied);

    // After its removal, the node is a stranger.
    let delete = Command::DeleteDataNode {
        node: registered.name.clone(),
        if_exists: false,
        how: Detach { force: true, ..Detach::default() },
    };
    let (index, answer) = first.meta.propose(delete, soon()).await.expect("proposed");
    assert!(matches!(answer, Ok(Outcome::Nodes { changed: 1, .. })), "{answer:?}");
    first.meta.applied(index, soon()).await.expect("applied");
    assert!(first.meta.is_revoked(&identity.holder()));
    let error = register(&first, &identity, 1).await.expect_err("it was removed");
    assert!(error.code == Code::Denied && error.message.contains("was removed"), "{error}");
    let told = register(&first, &thief, 2).await.expect("it is new").revoked.expect("a list");
    assert_eq!(told.data, [certificate.0.to_vec()]);
    first.meta.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_access_node_gets_the_key_of_the_authority_and_an_unused_id() {
    let first = Secured::first().await;
    // The first password is there before the first login.
    let superuser = first.meta.image().catalog.role(SUPERUSER).expect("it always exists");
    assert_eq!(superuser.password, Some(password()));
    let token = first.token().await;
    let (_, request) = new_key();
    let error = enroll(&token, 1, &request).await.expect_err("it is taken");
    assert!(error.message.contains("never used"), "{error}");
    let reply = enroll(&token, 2, &request).await.expect("a refusal does not cost the token");
    let signer = PrivateKey::from_pem(&reply.ca_key).expect("a key");
    let authority = Authority::from_pem(&reply.ca, signer).expect("they belong together");
    assert_eq!(authority.fingerprint(), token.fingerprint);
    let own = Authority::load(first.dir.path()).expect("readable").expect("it has the key");
    assert_eq!(own.key().pem(), authority.key().pem());

    let unknown = JoinToken { secret: [0; 16], ..token };
    let error = enroll(&unknown, 3, &request).await.expect_err("nobody created it");
    assert!(error.message.contains("hypertide token create"), "{error}");
    let mut client = first.channels.meta(&first.address).expect("an address");
    let year = CreateTokenRequest { ttl_seconds: 365 * 24 * 60 * 60 };
    assert!(client.create_token(year).await.is_err(), "too long");
    first.meta.shutdown().await;
}

/// A leader that removes itself has to replicate its own removal, although its certificate is about to be refused.
#[tokio::test(flavor = "multi_thread")]
async fn removed_access_nodes_are_refused_and_notice_it() {
    let authority = Authority::create().expect("a CA");
    let mut nodes = Vec::new();
    for id in 1..=3 {
        nodes.push(Secured::start(&authority, AccessId(id)).await);
    }
    form(&nodes).await;
    let leads = |node: &&Secured| node.meta.place().is_some_and(|place| place.leads);
    let leader = nodes.iter().find(leads).expect("one leads");
    let followers: Vec<&Secured> = nodes.iter().filter(|node| !leads(node)).collect();
    let [gone, left] = followers.as_slice() else { panic!("two follow") };
    let id = |node: &Secured| {
        let image = left.meta.image();
        let found = image.catalog.access_nodes().find(|known| known.rpc == node.address);
        found.expect("it is a member").id
    };
    let removed = [id(gone), id(leader)];
    for id in removed {
        leader.meta.remove_access(id, soon()).await.expect("a majority is there");
    }
    left.meta.barrier(soon()).await.expect("it leads");
    for (node, id) in [gone, &leader].into_iter().zip(removed) {
        assert!(left.meta.is_revoked(&Holder::Access(id)));
        let failed = tokio::time::timeout_at(soon().into(), node.meta.failed()).await;
        let failed = failed.expect("it asks the others").to_string();
        assert!(failed.contains("was removed from the cluster"), "{failed}");
    }
    left.meta.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_expires_while_log_time_stands_still() {
    let first = Secured::first().await;
    let other = first.token().await;
    let mut client = first.channels.meta(&first.address).expect("an address");
    let made = client.create_token(CreateTokenRequest { ttl_seconds: 2 }).await;
    let made = made.expect("a token").into_inner();
    let token = JoinToken { secret: made.secret.as_ref().try_into().expect("16 bytes"), ..other };
    let end = UNIX_EPOCH + Duration::from_millis(made.expires_ms);
    while let Ok(left) = end.duration_since(SystemTime::now()) {
        tokio::time::sleep(left).await;
    }
    // With an id that is taken, the request writes no log entry, which would advance log time.
    let error = enroll(&token, 1, &new_key().1).await.expect_err("it is refused");
    assert!(error.message.contains("has expired"), "{error}");
    first.meta.shutdown().await;
}
