//! Tests logins on a secured cluster: TLS, passwords, certificates, and what a client is told when it is refused.

use hypertide_meta::catalog::{Command, RoleChange, Verifier};
use hypertide_proto::{
    ids::AccessId,
    scram::ScramVerifier,
    tls::{Authority, CertificateFiles, Holder, Identity, PostgresTls, TlsClient},
};
use tempfile::TempDir;
use tokio_postgres::{Client, Config, config::SslMode};

use super::*;

/// A server with the roles `hypertide` and `ann`, whose passwords are their names, and some that cannot log in.
struct Secured {
    server: Server,
    authority: Authority,
    dir: TempDir,
}

impl Secured {
    async fn start() -> Self {
        let (authority, dir) = (Authority::create().unwrap(), TempDir::new().unwrap());
        authority.save(dir.path()).unwrap();
        let node = authority.issue_new(&Holder::Access(AccessId(1)), &[]).unwrap();
        node.save(&CertificateFiles::node(dir.path())).unwrap();
        let identity = Identity::load(dir.path()).unwrap();
        let catalog = MemoryCatalog::default();
        let long_ago = RoleChange::ValidUntil(Some(1));
        let apply = |command| catalog.apply(&command).1.unwrap();
        apply(Command::AlterRole {
            name: "hypertide".into(),
            changes: vec![password("hypertide")],
        });
        for (name, changes) in [
            ("ann", vec![RoleChange::Login(true), password("ann")]),
            ("expired", vec![RoleChange::Login(true), password("expired"), long_ago]),
            ("group", vec![password("group")]),
            ("silent", vec![RoleChange::Login(true)]),
            ("single", vec![RoleChange::Login(true), password("single"), limit(1)]),
        ] {
            apply(Command::CreateRole { name: name.into(), changes });
        }
        let server = Server::start_with(catalog, identity).await;
        Self { server, authority, dir }
    }

    fn tls(&self) -> PostgresTls {
        PostgresTls::new(TlsClient::new(self.authority.certificates()).unwrap())
    }

    /// Returns the client side of TLS with a certificate that `authority` issued for this holder.
    fn certified(&self, authority: &Authority, holder: &Holder) -> PostgresTls {
        let files = CertificateFiles::node(&self.dir.path().join("client"));
        let issued = authority.issue_new(holder, &[]).unwrap();
        let credentials = hypertide_proto::tls::Credentials {
            authority: [self.authority.certificates(), authority.certificates()].concat(),
            ..issued
        };
        credentials.save(&files).unwrap();
        PostgresTls::new(Identity::open(files).unwrap().client())
    }

    fn config(&self, user: &str, password: &str) -> Config {
        let mut config = Config::new();
        let address = self.server.address;
        config.host(address.ip().to_string()).port(address.port()).dbname("hypertide");
        config.user(user).password(password).ssl_mode(SslMode::Require);
        config
    }

    async fn log_in(&self, user: &str, password: &str) -> Result<Client, tokio_postgres::Error> {
        connect(&self.config(user, password), self.tls()).await
    }
}

fn password(text: &str) -> RoleChange {
    let verifier = ScramVerifier::from_password(text, &[7; 16]);
    RoleChange::Password(Some(Verifier::from(&verifier)))
}

fn limit(connections: u32) -> RoleChange {
    RoleChange::ConnectionLimit(Some(connections))
}

async fn connect(config: &Config, tls: PostgresTls) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = config.connect(tls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Returns SQLSTATE and message of a refused login.
fn refusal(outcome: Result<Client, tokio_postgres::Error>) -> (String, String) {
    let Err(error) = outcome else { panic!("the login succeeded") };
    let error = error.as_db_error().unwrap_or_else(|| panic!("no answer: {error:?}"));
    (error.code().code().to_owned(), error.message().to_owned())
}

async fn user_of(client: &Client) -> String {
    client.query_one("SELECT current_user", &[]).await.unwrap().get(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_log_in_by_tls_with_channel_binding_and_locally_without() {
    let secured = Secured::start().await;
    let mut config = secured.config("ann", "ann");
    config.channel_binding(tokio_postgres::config::ChannelBinding::Require);
    assert_eq!(user_of(&connect(&config, secured.tls()).await.unwrap()).await, "ann");
    let client = secured.server.connect_as("user=ann password=ann dbname=hypertide").await.unwrap();
    assert_eq!(user_of(&client).await, "ann");
    // A client that begins with the handshake has to name the protocol, which this one does not.
    let mut direct = secured.config("ann", "ann");
    direct.ssl_negotiation(tokio_postgres::config::SslNegotiation::Direct);
    assert!(connect(&direct, secured.tls()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_learns_which_roles_exist() {
    let secured = Secured::start().await;
    for user in ["ann", "hypertide", "nobody", "expired", "silent"] {
        let password = if user == "expired" { "expired" } else { "wrong" };
        let (state, message) = refusal(secured.log_in(user, password).await);
        let expected = format!("password authentication failed for user \"{user}\"");
        assert_eq!((state.as_str(), message), ("28P01", expected));
    }
    let (state, message) = refusal(secured.log_in("group", "group").await);
    assert_eq!(
        (state.as_str(), message.as_str()),
        ("28000", "role \"group\" is not permitted to log in")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_log_in_their_role_only() {
    let secured = Secured::start().await;
    let of_ann = || secured.certified(&secured.authority, &Holder::Role("ann".into()));
    let client = connect(&secured.config("ann", ""), of_ann()).await.unwrap();
    assert_eq!(user_of(&client).await, "ann");
    let outcome = connect(&secured.config("hypertide", "wrong"), of_ann()).await;
    assert_eq!(refusal(outcome).0, "28P01");
    let operator = secured.certified(&secured.authority, &Holder::Operator);
    let client = connect(&secured.config("hypertide", ""), operator).await.unwrap();
    assert_eq!(user_of(&client).await, "hypertide");
    let foreign = secured.certified(&Authority::create().unwrap(), &Holder::Role("ann".into()));
    let (state, message) = refusal(connect(&secured.config("ann", "ann"), foreign).await);
    assert_eq!(state, "28000", "{message}");
    assert!(message.starts_with("the certificate of the client is not valid"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_has_as_many_connections_as_its_limit() {
    let secured = Secured::start().await;
    let first = secured.log_in("single", "single").await.unwrap();
    assert_eq!(refusal(secured.log_in("single", "single").await).0, "53300");
    drop(first);
    let again = async { while secured.log_in("single", "single").await.is_err() {} };
    timeout(DEADLINE, again).await.expect("the place comes back");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_takes_no_other_message_than_its_proof() {
    let secured = Secured::start().await;
    let mut all = startup();
    all.extend(query("select 1"));
    assert_eq!(states(&secured.server.send(&all).await), ["08P01"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_are_listed_cancelled_and_ended() {
    let secured = Secured::start().await;
    let (superuser, ann) = (
        secured.log_in("hypertide", "hypertide").await.unwrap(),
        secured.log_in("ann", "ann").await.unwrap(),
    );
    let secret = "ALTER ROLE ann PASSWORD 'ann'";
    ann.simple_query(secret).await.unwrap();
    let row = "SELECT pid, usename, state, query, client_addr FROM pg_stat_activity";
    let shown = superuser.query_one(&format!("{row} WHERE usename = 'ann'"), &[]).await.unwrap();
    let (pid, query): (i32, String) = (shown.get(0), shown.get(3));
    assert_eq!(query, "ALTER ROLE ann PASSWORD <hidden>");
    assert_eq!((shown.get(2), shown.get(4)), (Some("idle"), Some("127.0.0.1")));
    let own: i32 = ann.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    assert_eq!(own, pid);
    let shown = ann.query_one(&format!("{row} WHERE usename = 'hypertide'"), &[]).await.unwrap();
    assert_eq!((shown.get(2), shown.get(3)), (None::<&str>, "<insufficient privilege>"));

    let end = |pid: i32| format!("SELECT pg_terminate_backend({pid})");
    let other: i32 = shown.get(0);
    let refused = ann.simple_query(&end(other)).await.unwrap_err();
    assert_eq!(refused.code().unwrap().code(), "42501");

    let cancel = ann.cancel_token();
    let endless = tokio::spawn(async move { (ann.simple_query(ENDLESS).await.map(drop), ann) });
    while secured.server.query_tasks() == 0 {
        tokio::task::yield_now().await;
    }
    cancel.cancel_query(secured.tls()).await.unwrap();
    let (cancelled, ann) = timeout(DEADLINE, endless).await.unwrap().unwrap();
    assert_eq!(cancelled.unwrap_err().code().unwrap().code(), "57014");

    superuser.simple_query(&end(pid)).await.unwrap();
    let ended = async { while ann.simple_query("SELECT 1").await.is_ok() {} };
    timeout(DEADLINE, ended).await.expect("the connection ends");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_terminated_waiter_learns_why_its_connection_ends() {
    let secured = Secured::start().await;
    let holder = secured.log_in("hypertide", "hypertide").await.unwrap();
    let waiter = secured.log_in("ann", "ann").await.unwrap();
    let lock = "SELECT pg_advisory_lock(1)";
    holder.simple_query(lock).await.unwrap();
    let end =
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    let ending = async { while holder.query(end, &[]).await.unwrap().is_empty() {} };
    let both = async { tokio::join!(waiter.simple_query(lock), ending) };
    let (waited, ()) = timeout(DEADLINE, both).await.unwrap();
    assert_eq!(waited.unwrap_err().code().unwrap().code(), "57P01");
}

#[tokio::test(flavor = "multi_thread")]
async fn both_protocols_have_the_rights_of_the_role() {
    let secured = Secured::start().await;
    let superuser = secured.log_in("hypertide", "hypertide").await.unwrap();
    let ann = secured.log_in("ann", "ann").await.unwrap();
    superuser.batch_execute("CREATE TABLE t (i int); GRANT pg_read_all_data TO ann").await.unwrap();
    let read = "SELECT i FROM t";
    let prepared = ann.prepare(read).await.unwrap();
    assert!(ann.query(&prepared, &[]).await.unwrap().is_empty());
    superuser.batch_execute("REVOKE pg_read_all_data FROM ann").await.unwrap();
    for refused in [
        ann.query(&prepared, &[]).await.map(drop),
        ann.prepare(read).await.map(drop),
        ann.simple_query(read).await.map(drop),
        ann.batch_execute("SELECT 1; SELECT i FROM t; SELECT 2").await,
    ] {
        assert_eq!(refused.unwrap_err().code().unwrap().code(), "42501");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancel_request_ends_with_the_closing_message_of_tls() {
    let secured = Secured::start().await;
    let talk = async {
        let mut stream = TcpStream::connect(secured.server.address).await.unwrap();
        stream.write_all([8, 80_877_103].map(u32::to_be_bytes).as_flattened()).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'S');
        let tls = TlsClient::new(secured.authority.certificates()).unwrap();
        let mut stream = tls.connect("localhost", stream).await.unwrap();
        stream
            .write_all([16, 80_877_102, 1, 2].map(u32::to_be_bytes).as_flattened())
            .await
            .unwrap();
        stream.flush().await.unwrap();
        stream.read_to_end(&mut Vec::new()).await
    };
    assert_eq!(timeout(DEADLINE, talk).await.unwrap().unwrap(), 0);
}
