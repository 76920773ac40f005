//! Clients of an access node that has not yet heard of the changes at another one.

use std::{
    sync::{Arc, Mutex},
    time::Instant,
};

use arrow_flight::sql::client::FlightSqlServiceClient;
use async_trait::async_trait;
use hypertide_engine::Engine;
use hypertide_meta::{Answer, CatalogWriter, Error, Image, OpenTxn, catalog::Command};
use hypertide_proto::{client::Channels, ids::ClusterId, wire::meta::StatusReply};
use tokio::{net::TcpListener, sync::watch};
use tokio_postgres::{Client, NoTls};

use super::{CollectorEndpoints, serve_flight, serve_pg};
use crate::test_cluster::Cluster;

/// A catalog that advances only when a caller waits for it.
#[derive(Debug)]
struct LaggingCatalog {
    current: Arc<dyn CatalogWriter>,
    local: Mutex<Arc<Image>>,
}

impl LaggingCatalog {
    fn advance(&self) -> Arc<Image> {
        let mut local = self.local.lock().unwrap();
        *local = self.current.image();
        Arc::clone(&local)
    }
}

#[async_trait]
impl CatalogWriter for LaggingCatalog {
    fn cluster(&self) -> Option<ClusterId> {
        self.current.cluster()
    }

    fn image(&self) -> Arc<Image> {
        Arc::clone(&self.local.lock().unwrap())
    }

    async fn barrier(&self, deadline: Instant) -> Result<Arc<Image>, Error> {
        self.current.barrier(deadline).await.map(|_| self.advance())
    }

    fn hints(&self) -> &hypertide_meta::LogHints {
        self.current.hints()
    }

    async fn applied(&self, index: u64, deadline: Instant) -> Result<Arc<Image>, Error> {
        if self.image().applied < index {
            self.current.applied(index, deadline).await?;
            self.advance();
        }
        Ok(self.image())
    }

    async fn propose(&self, command: Command, deadline: Instant) -> Result<(u64, Answer), Error> {
        self.current.propose(command, deadline).await
    }

    fn begin(&self) -> OpenTxn {
        self.current.begin()
    }

    fn rpc(&self) -> String {
        self.current.rpc()
    }

    async fn status(&self) -> StatusReply {
        self.current.status().await
    }
}

/// A cluster with the endpoints of a lagging access node.
struct LaggingNode {
    cluster: Cluster,
    pg_port: u16,
    flight: String,
    _stop: watch::Sender<bool>,
}

impl LaggingNode {
    fn start() -> Self {
        let cluster = Cluster::start(1);
        let current = Arc::clone(&cluster.engine.catalog);
        let catalog = Arc::new(LaggingCatalog { local: Mutex::new(current.image()), current });
        let (stop, stopped) = watch::channel(false);
        let (pg_port, flight) = cluster.block_on(async {
            let engine = Arc::new(Engine { catalog, ..Engine::clone(&cluster.engine) });
            let pg = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let flight = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let found = (pg.local_addr().unwrap().port(), flight.local_addr().unwrap().to_string());
            let collectors = CollectorEndpoints::new(&engine, None);
            tokio::spawn(serve_flight(flight, collectors, None, stopped.clone()));
            tokio::spawn(serve_pg(pg, engine, None, stopped));
            found
        });
        Self { cluster, pg_port, flight, _stop: stop }
    }

    fn run_elsewhere(&self, sql: &str) {
        let output = self.cluster.run(&mut self.cluster.session(), sql);
        assert!(!output.contains("ERROR"), "{sql}: {output}");
    }

    fn connect(&self, who: &str) -> Client {
        let text = format!("host=127.0.0.1 port={} dbname=hypertide {who}", self.pg_port);
        self.cluster.block_on(async {
            let (client, connection) = tokio_postgres::connect(&text, NoTls).await.unwrap();
            tokio::spawn(connection);
            client
        })
    }

    fn read_text(&self, client: &Client, sql: &str) -> String {
        self.cluster.block_on(client.query_one(sql, &[])).unwrap().get(0)
    }
}

#[test]
fn a_session_can_become_a_role_that_another_access_node_has_just_created() {
    let node = LaggingNode::start();
    for (role, statement) in [
        ("ann", "SET ROLE ann"),
        ("bob", "SET SESSION AUTHORIZATION bob"),
        ("cat", "BEGIN; SET LOCAL ROLE cat"),
    ] {
        let client = node.connect("user=hypertide");
        node.run_elsewhere(&format!("CREATE ROLE {role}"));
        node.cluster.block_on(client.batch_execute(statement)).unwrap();
        assert_eq!(node.read_text(&client, "SELECT current_user"), role);
    }
    let unknown = node.connect("user=hypertide");
    let error = node.cluster.block_on(unknown.batch_execute("SET ROLE dan")).unwrap_err();
    assert_eq!(error.code().unwrap().code(), "22023");
}

#[test]
fn a_login_follows_the_roles_of_another_access_node() {
    let node = LaggingNode::start();
    node.run_elsewhere("CREATE ROLE ann LOGIN");
    assert_eq!(node.read_text(&node.connect("user=ann"), "SELECT current_user"), "ann");
    node.run_elsewhere("ALTER ROLE ann SET search_path = own");
    assert_eq!(node.read_text(&node.connect("user=ann"), "SHOW search_path"), "own");

    node.run_elsewhere("CREATE ROLE bob LOGIN");
    node.cluster.block_on(async {
        let mut client =
            FlightSqlServiceClient::new(Channels::default().get(&node.flight).unwrap());
        client.handshake("bob", "").await.unwrap();
    });
}

#[test]
fn a_statement_is_prepared_with_the_types_of_another_access_node() {
    let node = LaggingNode::start();
    node.run_elsewhere("CREATE TYPE mood AS ENUM ('low')");
    node.run_elsewhere("CREATE TABLE t (v int)");
    let client = node.connect("user=hypertide");
    node.read_text(&client, "SELECT count(*)::text FROM t");
    for (change, statement) in [
        ("ALTER TYPE mood ADD VALUE 'high'", "SELECT 'high'::mood"),
        ("ALTER TABLE t ALTER v TYPE text", "UPDATE t SET v = 'a'"),
    ] {
        node.run_elsewhere(change);
        node.cluster.block_on(client.query(statement, &[])).unwrap();
    }
}
