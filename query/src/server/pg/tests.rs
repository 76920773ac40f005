//! Tests the protocol over real sockets with faulty clients: each must get a proper error and must not affect other
//! sessions.

mod client_encoding;
mod cursors;
mod secured;
mod values;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use hypertide_engine::{Engine, EngineConfig};
use hypertide_meta::MemoryCatalog;
use hypertide_proto::{client::Channels, tls::Identity};
use hypertide_runtime::Error;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinHandle,
    time::timeout,
};
use tokio_postgres::{NoTls, SimpleQueryMessage};

use super::serve_pg;

const DEADLINE: Duration = Duration::from_secs(30);

/// A server over an empty catalog.
struct Server {
    address: SocketAddr,
    engine: Arc<Engine>,
    stop: watch::Sender<bool>,
    serving: JoinHandle<Result<(), Error>>,
}

impl Server {
    async fn start() -> Self {
        Self::start_with(MemoryCatalog::default(), None).await
    }

    /// Starts a server over this catalog; with an identity, a secured one.
    async fn start_with(catalog: MemoryCatalog, identity: Option<Arc<Identity>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let catalog = Arc::new(catalog);
        let engine = Engine::new(catalog, Channels::default(), EngineConfig::default()).unwrap();
        let (stop, stopped) = watch::channel(false);
        let serving = tokio::spawn(serve_pg(listener, Arc::clone(&engine), identity, stopped));
        Self { address, engine, stop, serving }
    }

    /// Returns the number of tasks that plan or run queries.
    fn query_tasks(&self) -> usize {
        self.engine.queries.handle().metrics().num_alive_tasks()
    }

    /// Waits until no query runs.
    async fn idle(&self) {
        let idle = async {
            while self.query_tasks() > 0 {
                tokio::task::yield_now().await;
            }
        };
        timeout(DEADLINE, idle).await.expect("the query threads are free again");
    }

    /// Sends bytes on a new connection, closes the sending direction, and returns the complete response.
    async fn send(&self, bytes: &[u8]) -> Vec<u8> {
        self.exchange(bytes, true).await
    }

    /// Same as [`Server::send`]. A running statement ends when the client closes its direction, so `close` is false if
    /// all are to run; the last message must then be Terminate.
    async fn exchange(&self, bytes: &[u8], close: bool) -> Vec<u8> {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let mut answer = Vec::new();
        let talk = async {
            // Errors are ignored, since the server may close the connection first.
            let _ = stream.write_all(bytes).await;
            if close {
                let _ = stream.shutdown().await;
            }
            let _ = stream.read_to_end(&mut answer).await;
        };
        timeout(DEADLINE, talk).await.expect("the server ends the connection");
        answer
    }

    async fn connect(&self) -> tokio_postgres::Client {
        self.connect_as("user=hypertide dbname=hypertide").await.unwrap()
    }

    async fn connect_as(&self, who: &str) -> Result<tokio_postgres::Client, tokio_postgres::Error> {
        let (host, port) = (self.address.ip(), self.address.port());
        let (client, connection) =
            tokio_postgres::connect(&format!("host={host} port={port} {who}"), NoTls).await?;
        tokio::spawn(connection);
        Ok(client)
    }
}

fn startup() -> Vec<u8> {
    let body = b"\0\x03\0\0user\0hypertide\0database\0hypertide\0\0";
    let mut bytes = (body.len() as u32 + 4).to_be_bytes().to_vec();
    bytes.extend_from_slice(body);
    bytes
}

fn query(sql: &str) -> Vec<u8> {
    let mut bytes = vec![b'Q'];
    bytes.extend_from_slice(&(sql.len() as u32 + 5).to_be_bytes());
    bytes.extend_from_slice(sql.as_bytes());
    bytes.push(0);
    bytes
}

/// Returns the SQLSTATEs of the errors in a server's response.
fn states(answer: &[u8]) -> Vec<String> {
    let mut states = Vec::new();
    let mut rest = answer;
    while let Some((header, more)) = rest.split_first_chunk::<5>() {
        let length = u32::from_be_bytes(header[1..].try_into().unwrap()) as usize - 4;
        let (body, more) = more.split_at(length.min(more.len()));
        if header[0] == b'E' {
            let fields = body.split(|byte| *byte == 0);
            let state = fields.filter_map(|field| field.strip_prefix(b"C")).next().unwrap();
            states.push(String::from_utf8(state.to_vec()).unwrap());
        }
        rest = more;
    }
    states
}

#[tokio::test(flavor = "multi_thread")]
async fn startups_of_every_length_end_typed_and_hurt_nobody() {
    let server = Server::start().await;
    let bystander = server.connect().await;
    for length in (0..=300_u32).chain([9_999, 10_000, 10_001, 1 << 31, u32::MAX]) {
        let mut bytes = length.to_be_bytes().to_vec();
        bytes.extend(std::iter::repeat_n(b'x', 300.min(length as usize)));
        let states = states(&server.send(&bytes).await);
        if !(8..=10_000).contains(&length) {
            assert_eq!(states, ["08P01"], "length {length}");
        }
    }
    let rows = bystander.simple_query("select 1").await.unwrap();
    assert!(matches!(&rows[1], SimpleQueryMessage::Row(row) if row.get(0) == Some("1")));
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_messages_end_only_their_connection() {
    let server = Server::start().await;
    let bystander = server.connect().await;
    let cases: [&[u8]; 9] = [
        b"~\0\0\0\x04",
        b"Q\0\0\0\x03",
        b"Q\x7f\xff\xff\xff",
        b"Q\xff\xff\xff\xff",
        b"S\0\0\0\x05x",
        b"B\0\0\0\x0a\0\0\xff\xff\0\0",
        b"B\0\0\0\x10\0\0\0\0\0\x01\x7f\xff\xff\xff\0\0",
        b"P\0\0\0\x0c\0a\0\xff\xff\0\0\0",
        b"Q\0\0\0\x05a",
    ];
    for bytes in cases {
        let mut all = startup();
        all.extend_from_slice(bytes);
        let answer = server.send(&all).await;
        assert_eq!(states(&answer), ["08P01"], "{bytes:?}");
    }
    bystander.simple_query("select 1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_are_told_why() {
    let server = Server::start().await;
    for (who, state) in [
        ("user=eve dbname=hypertide", "28000"),
        ("user=hypertide dbname=other", "3D000"),
        ("user=hypertide dbname=hypertide options='-c nonsense=1'", "42704"),
        ("user=hypertide dbname=hypertide options='-c hypertide.restore=SELECT'", "42704"),
    ] {
        let Err(error) = server.connect_as(who).await else { panic!("{who}") };
        assert_eq!(error.code().unwrap().code(), state, "{who}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_beyond_the_limit_are_told_and_places_come_back() {
    let server = Server::start().await;
    let mut clients = Vec::new();
    for _ in 0..500 {
        clients.push(server.connect().await);
    }
    let error = server.connect_as("user=hypertide dbname=hypertide").await.err().unwrap();
    assert_eq!(error.code().unwrap().code(), "53300");
    clients.truncate(400);
    let again = async {
        while server.connect_as("user=hypertide dbname=hypertide").await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    timeout(DEADLINE, again).await.expect("places come back");
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_that_are_idle_for_too_long_end() {
    let server = Server::start().await;
    for (sql, state) in [
        ("set idle_session_timeout = '20ms'", "57P05"),
        ("set idle_in_transaction_session_timeout = 20; begin", "25P03"),
        ("set idle_in_transaction_session_timeout = 20; begin; select 1/0", "25P03"),
    ] {
        let mut all = startup();
        all.extend_from_slice(&query(sql));
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&all).await.unwrap();
        let mut answer = Vec::new();
        timeout(DEADLINE, stream.read_to_end(&mut answer)).await.unwrap().unwrap();
        assert_eq!(states(&answer).last().map(String::as_str), Some(state), "{sql}");
    }
    let client = server.connect().await;
    let shown = client.query_one("show idle_in_transaction_session_timeout", &[]).await.unwrap();
    assert_eq!(shown.get::<_, String>(0), "1min");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_sessions_are_told_when_the_server_stops() {
    let server = Server::start().await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(&startup()).await.unwrap();
    let mut first = [0; 1];
    stream.read_exact(&mut first).await.unwrap();
    server.stop.send(true).unwrap();
    let mut rest = first.to_vec();
    timeout(DEADLINE, stream.read_to_end(&mut rest)).await.unwrap().unwrap();
    assert_eq!(states(&rest), ["57P01"]);
    timeout(DEADLINE, server.serving).await.unwrap().unwrap().unwrap();
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    let mut bytes = vec![kind];
    bytes.extend_from_slice(&(body.len() as u32 + 4).to_be_bytes());
    bytes.extend_from_slice(body);
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_error_everything_up_to_sync_is_discarded() {
    let server = Server::start().await;
    let mut all = startup();
    all.extend(message(b'P', b"\0select nonsense\0\0\0"));
    all.extend(query("select 1/0"));
    all.extend(message(b'S', b""));
    all.extend(query("select x"));
    all.extend(message(b'X', b""));
    assert_eq!(states(&server.exchange(&all, false).await), ["42703", "42703"], "1/0 is not run");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_has_as_many_parameters_as_the_protocol_can_number() {
    let server = Server::start().await;
    let client = server.connect().await;
    let list = |count: usize| {
        let list: Vec<String> = (1..=count).map(|number| format!("${number}::int")).collect();
        format!("select 1 where 1 in ({})", list.join(","))
    };
    let prepared = client.prepare(&list(65_535)).await.unwrap();
    assert_eq!(prepared.params().len(), 65_535);
    let error = client.prepare("select $65536::int").await.unwrap_err();
    assert_eq!(error.code().unwrap().code(), "42P02");
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_too_large_to_plan_are_refused() {
    let server = Server::start().await;
    let client = server.connect().await;
    let many = |part: &str, count: usize| part.repeat(count);
    for (sql, state) in [
        (format!("select 1{}", many(", 1", 1664)), "54011"),
        (format!("select 1 where 1 in (1{})", many(",1", 200_000)), "54001"),
        (format!("select 1{}", many("+1", 1_000_000)), "54001"),
        (format!("select {}1", many("- ", 1_000_000)), "54001"),
        (format!("select 1{}", many(" union select 1", 100_000)), "54001"),
        (format!("select {}1{}", many("(", 100_000), many(")", 100_000)), "54001"),
        // A series is held in memory as a whole.
        ("select count(*) from generate_series(1, 100000000000)".to_owned(), "0A000"),
    ] {
        let error = client.simple_query(&sql).await.unwrap_err();
        assert_eq!(error.code().unwrap().code(), state, "{}", &sql[..40]);
    }
    // The largest that pass are planned.
    for sql in [
        format!("select 1 where true{}", many(" or 1 = 2", 1_900)),
        format!("select 1{}", many("+1", 1_900)),
        format!("select 1{}", many(" union all select 1", 480)),
    ] {
        client.simple_query(&sql).await.unwrap();
    }
}

/// Compares each of many rows with each of others, without ever returning one.
const ENDLESS: &str = "select count(*) from generate_series(1, 3000000) a(x) where exists \
                       (select 1 from generate_series(1, 300) b(y) where a.x * b.y < 0)";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_query_that_never_pauses_holds_up_nobody_and_can_be_cancelled() {
    let server = Server::start().await;
    let (busy, other) = (server.connect().await, server.connect().await);
    let cancel = busy.cancel_token();
    let endless = tokio::spawn(async move { busy.simple_query(ENDLESS).await.map(drop) });
    while server.query_tasks() == 0 {
        tokio::task::yield_now().await;
    }
    for _ in 0..20 {
        other.simple_query("select 1").await.unwrap();
    }
    assert!(!endless.is_finished());
    let error = timeout(DEADLINE, async {
        cancel.cancel_query(NoTls).await.unwrap();
        endless.await.unwrap().unwrap_err()
    });
    assert_eq!(error.await.unwrap().code().unwrap().code(), "57014");
    server.idle().await;
}

/// Statements that compute for minutes, some without any output.
const LONG: [&str; 5] = [
    "select a.x from generate_series(1, 270000) a(x) where exists \
     (select 1 from generate_series(1, 270000) b(y) where a.x < b.y) order by 1 desc limit 1000",
    "select count(*) from generate_series(1, 1000000) a(x), generate_series(1, 1000000) b(y)",
    "select count(*) from generate_series(1, 1000000) a(x) join generate_series(1, 1000000) b(y) \
     on a.x % 2 = b.y % 2 and a.x + b.y < 0",
    "with recursive t(n) as (select 1 union all select n + 1 from t) select count(*) from t",
    "select x * y from generate_series(1, 100000) a(x), generate_series(1, 100000) b(y) order by 1",
];

#[tokio::test(flavor = "multi_thread")]
async fn long_statements_end_at_their_timeout() {
    let server = Server::start().await;
    let client = server.connect().await;
    client.simple_query("set statement_timeout = '200ms'").await.unwrap();
    for sql in LONG {
        let error = timeout(DEADLINE, client.simple_query(sql)).await.expect(sql).unwrap_err();
        assert_eq!(error.code().unwrap().code(), "57014", "{sql}");
        server.idle().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn prepare_and_parse_share_their_names() {
    let server = Server::start().await;
    let synced = |kind, body: String| [message(kind, body.as_bytes()), message(b'S', b"")].concat();
    let parse = |name: &str, sql: &str| synced(b'P', format!("{name}\0{sql}\0\0\0"));
    let bind = |name: &str| synced(b'B', format!("\0{name}\0\0\0\0\0\0\0"));
    let prepare = || query("PREPARE a AS SELECT 1");
    for (messages, expected) in [
        (vec![prepare(), bind("a"), parse("a", "SELECT 2")], "42P05"),
        (vec![parse("a", "SELECT 1"), query("EXECUTE a"), prepare()], "42P05"),
        (vec![prepare(), synced(b'C', "Sa\0".to_owned()), query("EXECUTE a")], "26000"),
        (
            vec![parse("A b", "SELECT 1"), query("/**/ DEALLOCATE PREPARE \"A b\""), bind("A b")],
            "26000",
        ),
        (
            vec![
                prepare(),
                parse("b", "EXECUTE a"),
                query("EXECUTE b; DEALLOCATE a"),
                parse("a", "EXECUTE b"),
                query("EXECUTE a"),
            ],
            "54001",
        ),
    ] {
        let all = [startup(), messages.concat(), message(b'X', b"")].concat();
        assert_eq!(states(&server.exchange(&all, false).await), [expected]);
    }
}

#[tokio::test]
async fn a_client_that_sends_neither_sync_nor_flush_gets_its_answers() {
    const PARSE_COMPLETE: &[u8] = b"1\0\0\0\x04";
    let server = Server::start().await;
    let sent = [startup().as_slice(), b"P\0\0\0\x0d\0BEGIN\0\0\0"].concat();
    assert!(server.send(&sent).await.ends_with(PARSE_COMPLETE));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(&sent).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(PARSE_COMPLETE) {
        assert_ne!(timeout(DEADLINE, stream.read_buf(&mut answer)).await.unwrap().unwrap(), 0);
    }
}
