//! Tests calls of Flight SQL against a cluster in the test process.

mod drivers;
mod exactly_once;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::{
    array::{AsArray, Int64Array, RecordBatch},
    datatypes::{DataType, Schema},
};
use arrow_flight::{
    Action, FlightInfo, IpcMessage,
    error::FlightError,
    flight_service_client::FlightServiceClient,
    sql::{
        CommandGetPrimaryKeys, CommandGetTables, CommandStatementIngest, EndTransaction,
        client::FlightSqlServiceClient,
    },
};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{TryStreamExt, stream};
use hypertide_engine::Engine;
use hypertide_meta::{Answer, CatalogWriter, Error as MetaError, Image, OpenTxn, catalog::Command};
use hypertide_proto::{
    client::Channels,
    ids::{AccessId, ClusterId},
    tls::{Authority, CertificateFiles, Holder, Identity, TlsClient},
    wire::meta::StatusReply,
};
use hypertide_runtime::TransactionStatus;
use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    sync::{Semaphore, watch},
};
use tonic::{metadata::MetadataMap, transport::Channel};

use super::{login::as_superuser, prepared::Handle, serve_flight, sessions::Sessions, statement};
use crate::test_cluster::Cluster;

type Client = FlightSqlServiceClient<Channel>;

/// Starts a cluster with its endpoint, and runs a test with the address.
fn with_server(test: impl AsyncFn(&str)) {
    with_identity(None, test);
}

/// Same as [`with_server`]; with an identity, the endpoint is that of a secured node.
fn with_identity(identity: Option<Arc<Identity>>, test: impl AsyncFn(&str)) {
    let cluster = Cluster::start(1);
    cluster.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (_stop, stopped) = watch::channel(false);
        let serving = tokio::spawn(serve_flight(
            listener,
            crate::server::CollectorEndpoints::new(&cluster.engine, identity.as_ref()),
            identity,
            stopped,
        ));
        test(&address).await;
        serving.abort();
    });
}

fn connect(address: &str) -> Client {
    let channel = Channels::default().get(address).unwrap();
    FlightSqlServiceClient::new_from_inner(FlightServiceClient::new(channel))
}

async fn update(client: &mut Client, sql: &str) -> Result<i64, String> {
    client.execute_update(sql.to_owned(), None).await.map_err(text)
}

fn text(error: FlightError) -> String {
    match error {
        FlightError::Tonic(status) => status.message().to_owned(),
        other => other.to_string(),
    }
}

async fn rows(client: &mut Client, sql: &str) -> usize {
    let info = client.execute(sql.to_owned(), None).await.unwrap();
    fetch(client, &info).await.iter().map(RecordBatch::num_rows).sum()
}

async fn fetch(client: &mut Client, info: &FlightInfo) -> Vec<RecordBatch> {
    let ticket = info.endpoint[0].ticket.clone().unwrap();
    client.do_get(ticket).await.unwrap().try_collect().await.unwrap()
}

#[test]
fn several_rows_of_parameters_are_written_together_or_not_at_all() {
    with_server(async |address| {
        let mut client = connect(address);
        update(&mut client, "CREATE TABLE t (i bigint PRIMARY KEY)").await.unwrap();
        let mut insert = async |values: &[i64]| {
            let sql = "INSERT INTO t VALUES ($1)".to_owned();
            let mut prepared = client.prepare(sql, None).await.unwrap();
            let column = Arc::new(Int64Array::from(values.to_vec()));
            prepared
                .set_parameters(RecordBatch::try_from_iter([("i", column as _)]).unwrap())
                .unwrap();
            prepared.execute_update().await.map_err(text)
        };
        assert_eq!(insert(&[1, 2]).await, Ok(2));
        let refused = insert(&[3, 2, 4]).await.unwrap_err();
        assert!(refused.contains("duplicate key"), "{refused}");
        assert_eq!(rows(&mut client, "SELECT i FROM t").await, 2);
    });
}

#[test]
fn statements_without_effect_on_their_call_need_a_session() {
    with_server(async |address| {
        let mut client = connect(address);
        update(&mut client, "CREATE TABLE t (i int)").await.unwrap();
        for sql in ["BEGIN", "ROLLBACK", "COMMIT", "SET timezone = 'Asia/Tokyo'", "RESET timezone"]
        {
            let refused = update(&mut client, sql).await.unwrap_err();
            assert!(refused.contains("0A000"), "{sql}: {refused}");
        }
        let open = Action { r#type: "OpenSession".to_owned(), body: Default::default() };
        let answer = client.inner_mut().do_action(open).await.unwrap().into_inner().message().await;
        let name = String::from_utf8(answer.unwrap().unwrap().body.to_vec()).unwrap();
        client.set_header("x-session", &name);
        update(&mut client, "BEGIN").await.unwrap();
        assert_eq!(update(&mut client, "INSERT INTO t VALUES (1)").await, Ok(1));
        assert_eq!(rows(&mut client, "SELECT i FROM t").await, 1);
        assert_eq!(rows(&mut connect(address), "SELECT i FROM t").await, 0);
        update(&mut client, "DECLARE c CURSOR FOR SELECT generate_series(i, 6) FROM t")
            .await
            .unwrap();
        assert_eq!(update(&mut client, "MOVE 1 IN c").await, Ok(1));
        for count in [3, 2, 0] {
            assert_eq!(rows(&mut client, "FETCH 3 FROM c").await, count);
        }
        update(&mut client, "ROLLBACK").await.unwrap();
        assert_eq!(rows(&mut client, "SELECT i FROM t").await, 0);

        let close = Action { r#type: "CloseSession".to_owned(), body: name.into() };
        client.inner_mut().do_action(close).await.unwrap();
        let refused = update(&mut client, "BEGIN").await.unwrap_err();
        assert!(refused.contains("08003"), "{refused}");
    });
}

#[test]
fn an_advisory_lock_lasts_as_long_as_its_session_or_transaction() {
    with_server(async |address| {
        let mut client = connect(address);
        let mut other = connect(address);
        let is_free = "SELECT 1 WHERE pg_try_advisory_xact_lock(1)";
        let refused = update(&mut client, "SELECT pg_advisory_lock(1)").await.unwrap_err();
        assert!(refused.contains("0A000"), "{refused}");

        let id = client.begin_transaction().await.unwrap();
        client
            .execute("SELECT pg_advisory_xact_lock(1)".to_owned(), Some(id.clone()))
            .await
            .unwrap();
        assert_eq!(rows(&mut other, is_free).await, 0, "although nobody fetched the result");
        client.end_transaction(id, EndTransaction::Commit).await.unwrap();
        assert_eq!(rows(&mut other, "SELECT pg_advisory_xact_lock(1)").await, 1);

        let open = Action { r#type: "OpenSession".to_owned(), body: Default::default() };
        let answer = client.inner_mut().do_action(open).await.unwrap().into_inner().message().await;
        let name = String::from_utf8(answer.unwrap().unwrap().body.to_vec()).unwrap();
        client.set_header("x-session", &name);
        assert_eq!(rows(&mut client, "SELECT pg_advisory_lock(1)").await, 1);
        assert_eq!(rows(&mut client, is_free).await, 1);
        assert_eq!(rows(&mut other, is_free).await, 0);
        let close = Action { r#type: "CloseSession".to_owned(), body: name.into() };
        client.inner_mut().do_action(close).await.unwrap();
        assert_eq!(rows(&mut other, "SELECT pg_advisory_xact_lock(1)").await, 1);
    });
}

#[test]
fn transactions_end_as_their_client_says() {
    with_server(async |address| {
        let (mut client, mut other) = (connect(address), connect(address));
        update(&mut client, "CREATE TABLE t (i int PRIMARY KEY)").await.unwrap();
        let write = async |client: &mut Client, sql: &str, id: &Bytes| {
            client.execute_update(sql.to_owned(), Some(id.clone())).await.map_err(text)
        };
        for (end, left) in [(EndTransaction::Rollback, 0), (EndTransaction::Commit, 2)] {
            let id = client.begin_transaction().await.unwrap();
            assert_eq!(write(&mut client, "INSERT INTO t VALUES (1), (2)", &id).await, Ok(2));
            assert_eq!(rows(&mut other, "SELECT i FROM t").await, 0);
            client.end_transaction(id.clone(), end).await.unwrap();
            assert_eq!(rows(&mut other, "SELECT i FROM t").await, left);
            let late = write(&mut client, "INSERT INTO t VALUES (3)", &id).await.unwrap_err();
            assert!(late.contains("08003"), "{late}");
        }
        let id = client.begin_transaction().await.unwrap();
        assert_eq!(write(&mut client, "INSERT INTO t VALUES (3)", &id).await, Ok(1));
        write(&mut client, "INSERT INTO t VALUES (1)", &id).await.unwrap_err();
        let failed = client.end_transaction(id, EndTransaction::Commit).await.unwrap_err();
        assert!(text(failed).contains("25P02"));
        assert_eq!(rows(&mut other, "SELECT i FROM t").await, 2);
    });
}

/// The catalog of a cluster, which holds commits back until the test releases them.
#[derive(Debug)]
struct HeldCommits {
    catalog: Arc<dyn CatalogWriter>,
    /// Has a permit for each commit that waits.
    waiting: Semaphore,
    released: Semaphore,
}

#[async_trait]
impl CatalogWriter for HeldCommits {
    fn cluster(&self) -> Option<ClusterId> {
        self.catalog.cluster()
    }

    fn image(&self) -> Arc<Image> {
        self.catalog.image()
    }

    async fn barrier(&self, deadline: Instant) -> Result<Arc<Image>, MetaError> {
        self.catalog.barrier(deadline).await
    }

    fn hints(&self) -> &hypertide_meta::LogHints {
        self.catalog.hints()
    }

    async fn applied(&self, index: u64, deadline: Instant) -> Result<Arc<Image>, MetaError> {
        self.catalog.applied(index, deadline).await
    }

    async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(u64, Answer), MetaError> {
        if matches!(command, Command::Commit(_)) {
            self.waiting.add_permits(1);
            self.released.acquire().await.expect("it stays open").forget();
        }
        self.catalog.propose(command, deadline).await
    }

    fn begin(&self) -> OpenTxn {
        self.catalog.begin()
    }

    fn rpc(&self) -> String {
        self.catalog.rpc()
    }

    async fn status(&self) -> StatusReply {
        self.catalog.status().await
    }
}

#[test]
fn a_statement_that_commits_survives_the_end_of_its_call() {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    assert_eq!(cluster.run(&mut session, "CREATE TABLE t (i int)"), "CREATE TABLE\n");
    let held = Arc::new(HeldCommits {
        catalog: Arc::clone(&cluster.engine.catalog),
        waiting: Semaphore::new(0),
        released: Semaphore::new(0),
    });
    let catalog = Arc::<HeldCommits>::clone(&held);
    let sessions = Sessions::new(Arc::new(Engine { catalog, ..Engine::clone(&cluster.engine) }));
    cluster.block_on(as_superuser(&cluster.engine, async {
        let headers = MetadataMap::new();
        let insert = Handle::new("INSERT INTO t VALUES (1) RETURNING i".to_owned(), None);
        tokio::select! {
            _ = statement::rows(&sessions, &headers, &insert) => panic!("its commit is held back"),
            permit = held.waiting.acquire() => permit.expect("it stays open").forget(),
        }
        held.released.add_permits(1);
    }));
    let deadline = Instant::now() + Duration::from_secs(60);
    while cluster.run(&mut session, "SELECT i FROM t") != "i\n1\nSELECT 1\n" {
        assert!(Instant::now() < deadline, "the row was not committed");
    }
}

#[test]
fn a_cancelled_batch_leaves_no_transaction_block_open() {
    let cluster = Cluster::start(1);
    assert_eq!(cluster.run(&mut cluster.session(), "CREATE TABLE t (i int)"), "CREATE TABLE\n");
    let sessions = Sessions::new(Arc::clone(&cluster.engine));
    let headers = MetadataMap::new();
    let opened = cluster
        .block_on(as_superuser(&cluster.engine, async { sessions.open(&MetadataMap::new()) }));
    let name = opened.unwrap();
    let call = || {
        let call = sessions.of_call(&headers, name.as_bytes());
        cluster.block_on(as_superuser(&cluster.engine, call)).unwrap()
    };
    let mut cancelled = call();
    cancelled.begin_together();
    assert_eq!(cluster.run(&mut cancelled, "INSERT INTO t VALUES (1)"), "INSERT 0 1\n");
    drop(cancelled);
    let mut next = call();
    assert_eq!(next.status(), TransactionStatus::Idle);
    assert_eq!(cluster.run(&mut next, "SELECT i FROM t"), "i\nSELECT 0\n");

    // A transaction that the client began itself stays open between its calls.
    cluster.run(&mut next, "BEGIN");
    drop(next);
    assert_eq!(call().status(), TransactionStatus::Open);
}

/// Appends a row to table `t` by a bulk ingest.
async fn ingest(client: &mut Client) -> Result<i64, String> {
    let column = Arc::new(Int64Array::from(vec![1]));
    let batch = RecordBatch::try_from_iter([("i", column as _)]).unwrap();
    let command = CommandStatementIngest { table: "t".to_owned(), ..Default::default() };
    client.execute_ingest(command, stream::iter([Ok(batch)])).await.map_err(text)
}

#[test]
fn each_call_has_the_rights_of_its_role() {
    with_server(async |address| {
        let mut superuser = connect(address);
        for sql in [
            "CREATE TABLE t (i bigint)",
            "CREATE ROLE nobody LOGIN",
            "CREATE ROLE writer LOGIN",
            "GRANT pg_write_all_data TO writer",
        ] {
            update(&mut superuser, sql).await.unwrap();
        }
        let (mut nobody, mut writer) = (connect(address), connect(address));
        nobody.handshake("nobody", "").await.unwrap();
        writer.handshake("writer", "").await.unwrap();
        assert_eq!(ingest(&mut writer).await, Ok(1));
        assert_eq!(rows(&mut nobody, "SELECT current_user WHERE current_user = 'nobody'").await, 1);

        let denied = |answer: String| assert!(answer.contains("SQLSTATE 42501"), "{answer}");
        let read = "SELECT i FROM t".to_owned();
        for client in [&mut nobody, &mut writer] {
            denied(text(client.execute(read.clone(), None).await.unwrap_err()));
            denied(text(client.prepare(read.clone(), None).await.err().unwrap()));
            denied(update(client, "DROP TABLE t").await.unwrap_err());
        }
        denied(ingest(&mut nobody).await.unwrap_err());
        denied(update(&mut nobody, "INSERT INTO t VALUES (1)").await.unwrap_err());
        // A ticket holds the statement, but not the rights of the client that asked for it.
        let ticket = superuser.execute(read, None).await.unwrap().endpoint.remove(0).ticket;
        denied(text(nobody.do_get(ticket.unwrap()).await.err().unwrap()));
        // Neither does the name of a session or transaction.
        let transaction = superuser.begin_transaction().await.unwrap();
        let stolen = nobody.execute_update("SELECT 1".to_owned(), Some(transaction)).await;
        assert!(text(stolen.unwrap_err()).contains("08003"));
    });
}

#[test]
fn a_secured_endpoint_answers_only_after_a_login() {
    let (authority, dir) = (Authority::create().unwrap(), TempDir::new().unwrap());
    authority.save(dir.path()).unwrap();
    let node = authority.issue_new(&Holder::Access(AccessId(1)), &[]).unwrap();
    node.save(&CertificateFiles::node(dir.path())).unwrap();
    let identity = Identity::load(dir.path()).unwrap();
    let client = |address: &str, tls: TlsClient| {
        let channel = Channels::verified(tls).get(address).unwrap();
        FlightSqlServiceClient::new_from_inner(FlightServiceClient::new(channel))
    };
    with_identity(identity, async |address| {
        let stranger = || client(address, TlsClient::new(authority.certificates()).unwrap());
        let files = CertificateFiles::node(&dir.path().join("operator"));
        authority.issue_new(&Holder::Operator, &[]).unwrap().save(&files).unwrap();
        let mut operator = client(address, Identity::open(files).unwrap().client());
        update(&mut operator, "CREATE ROLE ann LOGIN PASSWORD 'secret'").await.unwrap();

        let refused = update(&mut stranger(), "SELECT 1").await.unwrap_err();
        assert!(refused.contains("SQLSTATE 28000"), "{refused}");
        let refused = stranger().get_catalogs().await.unwrap_err();
        assert!(text(refused).contains("SQLSTATE 28000"));
        for (role, password) in [("ann", "wrong"), ("nobody", "secret"), ("postgres", "")] {
            let refused = stranger().handshake(role, password).await.unwrap_err().to_string();
            assert!(refused.contains("password authentication failed"), "{role}: {refused}");
        }
        let mut ann = stranger();
        ann.handshake("ann", "secret").await.unwrap();
        assert_eq!(rows(&mut ann, "SELECT 1 WHERE current_user = 'ann'").await, 1);
        update(&mut operator, "ALTER ROLE ann PASSWORD 'other'").await.unwrap();
        let refused = update(&mut ann, "SELECT 1").await.unwrap_err();
        assert!(refused.contains("the token is not valid"), "{refused}");

        // The token of a certificate is not valid without it.
        operator.handshake("hypertide", "").await.unwrap();
        update(&mut operator, "SELECT 1").await.unwrap();
        ann.set_token(operator.token().unwrap().clone());
        assert!(update(&mut ann, "SELECT 1").await.unwrap_err().contains("the token is not valid"));

        let mut plain = connect(address);
        assert!(update(&mut plain, "SELECT 1").await.is_err(), "without TLS");
    });
}

#[test]
fn an_unknown_transaction_can_be_rolled_back_but_not_committed() {
    with_server(async |address| {
        let mut client = connect(address);
        let id = Bytes::from_static(&[7; 16]);
        client.end_transaction(id.clone(), EndTransaction::Rollback).await.unwrap();
        let refused = client.end_transaction(id, EndTransaction::Commit).await.unwrap_err();
        assert!(text(refused).contains("08003"));
    });
}

#[test]
fn a_long_error_arrives_with_its_sqlstate() {
    with_server(async |address| {
        let sql = "SELECT repeat('é', 100000)::int";
        let refused = update(&mut connect(address), sql).await.unwrap_err();
        assert!(refused.ends_with("(SQLSTATE 22P02)"), "{refused}");
    });
}

#[test]
fn metadata_has_primary_keys_and_the_types_of_results() {
    with_server(async |address| {
        let mut client = connect(address);
        let create = "CREATE TABLE t (n numeric, a int UNIQUE, b int, PRIMARY KEY (b, a))";
        update(&mut client, create).await.unwrap();
        let query = CommandGetPrimaryKeys { table: "t".to_owned(), ..Default::default() };
        let info = client.get_primary_keys(query).await.unwrap();
        let keys = fetch(&mut client, &info).await.remove(0);
        assert!(keys["column_name"].as_string::<i32>().iter().flatten().eq(["b", "a"]), "{keys:?}");

        let query = CommandGetTables { include_schema: true, ..Default::default() };
        let info = client.get_tables(query).await.unwrap();
        let tables = fetch(&mut client, &info).await.remove(0);
        let schema = Bytes::copy_from_slice(tables["table_schema"].as_binary::<i32>().value(0));
        let schema = Schema::try_from(IpcMessage(schema)).unwrap();
        assert_eq!(schema.field(0).data_type(), &DataType::Utf8);
    });
}
