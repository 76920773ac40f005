//! Tests the calls and habits of drivers: schemas, session options, tokens, and ADBC's transactions.

use arrow_flight::{
    FlightDescriptor,
    sql::{CommandStatementQuery, ProstMessageExt},
};
use prost::Message;
use tonic::Request;

use super::*;

/// Performs an action as a client that keeps cookies.
async fn act(client: &mut Client, cookie: &mut String, name: &str, body: Vec<u8>) -> Bytes {
    let mut request = Request::new(Action::new(name, body));
    request.metadata_mut().insert("cookie", cookie.parse().unwrap());
    let answer = client.inner_mut().do_action(request).await.unwrap();
    if let Some(new) = answer.metadata().get("set-cookie") {
        *cookie = format!("other=1; {}", new.to_str().unwrap().split(';').next().unwrap());
        client.set_header("cookie", cookie.as_str());
    }
    answer.into_inner().message().await.unwrap().unwrap().body
}

/// Encodes a short field of Protocol Buffers.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, u8::try_from(bytes.len()).unwrap()], bytes].concat()
}

fn map_entry(name: &str, value: &[u8]) -> Vec<u8> {
    field(1, &[field(1, name.as_bytes()), field(2, value)].concat())
}

#[test]
fn session_options_hold_for_calls_and_transactions_until_the_session_is_closed() {
    with_server(async |address| {
        let mut client = connect(address);
        let cookie = &mut String::new();
        let option = |name, text: &str| map_entry(name, &field(1, text.as_bytes()));
        let id = client.begin_transaction().await.unwrap();
        let zone = option("timezone", "Asia/Tokyo");
        assert_eq!(act(&mut client, cookie, "SetSessionOptions", zone.clone()).await, "");
        for (name, error) in [
            ("nonsense", 1),
            ("hypertide.write_id", 1),
            ("timezone", 2),
            ("catalog", 2),
            ("role", 2),
        ] {
            let refused = act(&mut client, cookie, "SetSessionOptions", option(name, "?")).await;
            assert_eq!(refused, map_entry(name, &[8, error]), "{name}");
        }
        let all = [option("catalog", "hypertide"), option("schema", "public"), zone].concat();
        assert_eq!(act(&mut client, cookie, "GetSessionOptions", Vec::new()).await, all);
        let sql = "SELECT 1 WHERE current_setting('timezone') = 'Asia/Tokyo'";
        for count in [1, 0] {
            for transaction in [None, Some(id.clone())] {
                assert_eq!(
                    client.execute_update(sql.to_owned(), transaction).await.unwrap(),
                    count
                );
            }
            assert_eq!(act(&mut client, cookie, "CloseSession", Vec::new()).await, "\x08\x01");
        }
    });
}

#[test]
fn get_schema_runs_nothing_and_each_answer_has_a_fresh_token() {
    with_server(async |address| {
        let mut client = connect(address);
        update(&mut client, "CREATE TABLE t (n numeric)").await.unwrap();
        client.handshake("hypertide", "").await.unwrap();
        let mut token = format!("Bearer {}", client.token().unwrap()).parse().unwrap();
        let query = "INSERT INTO t VALUES (1) RETURNING n".to_owned();
        for (command, first) in [
            (CommandStatementQuery { query, transaction_id: None }.as_any(), "n"),
            (CommandGetTables::default().as_any(), "catalog_name"),
        ] {
            let mut request = Request::new(FlightDescriptor::new_cmd(command.encode_to_vec()));
            request.metadata_mut().insert("authorization", token);
            let answer = client.inner_mut().get_schema(request).await.unwrap();
            token = answer.metadata().get("authorization").unwrap().clone();
            assert_eq!(Schema::try_from(answer.into_inner()).unwrap().field(0).name(), first);
        }
        assert_eq!(rows(&mut client, "SELECT n FROM t").await, 0);
    });
}

#[test]
fn reused_statements_of_adbc_join_the_next_transaction_and_ingests_commit_at_once() {
    with_server(async |address| {
        let mut client = connect_as_adbc(address);
        update(&mut client, "CREATE TABLE t (i bigint)").await.unwrap();
        let mut id = client.begin_transaction().await.unwrap();
        let sql = "INSERT INTO t VALUES (2)".to_owned();
        let mut insert = client.prepare(sql, Some(id.clone())).await.unwrap();
        for (end, kept) in [(EndTransaction::Commit, 2), (EndTransaction::Rollback, 3)] {
            assert_eq!(ingest(&mut client).await, Ok(1));
            assert_eq!(insert.execute_update().await.unwrap(), 1);
            client.end_transaction(id, end).await.unwrap();
            assert!(text(insert.execute_update().await.unwrap_err()).contains("08003"));
            assert_eq!(rows(&mut client, "SELECT i FROM t").await, kept);
            id = client.begin_transaction().await.unwrap();
        }
        client.set_header("x-forwarded-proto", "http");
        let mut proxied =
            client.prepare("DELETE FROM t".to_owned(), Some(id.clone())).await.unwrap();
        client.end_transaction(id, EndTransaction::Commit).await.unwrap();
        client.begin_transaction().await.unwrap();
        assert!(text(proxied.execute_update().await.unwrap_err()).contains("08003"));
    });
}

#[test]
fn a_transaction_of_adbc_drops_a_table_after_its_own_ingest_but_not_after_that_of_others() {
    with_server(async |address| {
        let mut client = connect_as_adbc(address);
        for has_other_writer in [false, true] {
            update(&mut client, "CREATE TABLE t (i bigint)").await.unwrap();
            let id = client.begin_transaction().await.unwrap();
            let info = client.execute("TABLE t".to_owned(), Some(id.clone())).await.unwrap();
            fetch(&mut client, &info).await;
            if has_other_writer {
                assert_eq!(ingest(&mut connect_as_adbc(address)).await, Ok(1));
            }
            assert_eq!(ingest(&mut client).await, Ok(1));
            let dropping = async {
                client.execute_update("DROP TABLE t".to_owned(), Some(id.clone())).await?;
                client.end_transaction(id, EndTransaction::Commit).await
            };
            let is_conflict = dropping.await.err().map(|error| text(error).contains("40001"));
            assert_eq!(is_conflict, has_other_writer.then_some(true));
        }
    });
}

#[test]
fn an_ingest_of_adbc_that_waits_for_its_own_transaction_is_a_deadlock() {
    with_server(async |address| {
        let mut client = connect_as_adbc(address);
        update(&mut client, "CREATE TABLE t (i bigint PRIMARY KEY)").await.unwrap();
        let id = begin_with(&mut client, "INSERT INTO t VALUES (1)").await;
        let refused = ingest(&mut client).await.unwrap_err();
        assert!(refused.contains("40P01"), "{refused}");
        client.end_transaction(id, EndTransaction::Rollback).await.unwrap();
        assert_eq!(ingest(&mut client).await, Ok(1));
    });
}

#[test]
fn an_ingest_of_adbc_sees_the_parents_and_the_freed_keys_of_its_transaction() {
    with_server(async |address| {
        let mut client = connect_as_adbc(address);
        update(&mut client, "CREATE TABLE p (i bigint PRIMARY KEY)").await.unwrap();
        update(&mut client, "CREATE TABLE t (i bigint PRIMARY KEY REFERENCES p)").await.unwrap();
        for (sql, end, kept) in [
            ("INSERT INTO p VALUES (1)", EndTransaction::Rollback, 0),
            ("INSERT INTO p VALUES (1)", EndTransaction::Commit, 1),
            ("DELETE FROM t", EndTransaction::Commit, 1),
        ] {
            let id = begin_with(&mut client, sql).await;
            assert_eq!(ingest(&mut client).await, Ok(1), "{sql}");
            client.end_transaction(id, end).await.unwrap();
            assert_eq!(rows(&mut client, "TABLE t").await, kept, "{sql}");
        }
    });
}

#[test]
fn an_ingest_of_adbc_passes_a_migration_that_waits_for_its_transaction() {
    with_server(async |address| {
        let mut client = connect_as_adbc(address);
        let mut other = connect(address);
        update(&mut client, "CREATE TABLE t (i bigint)").await.unwrap();
        let id = begin_with(&mut client, "INSERT INTO t VALUES (2)").await;
        let (migration, ()) =
            tokio::join!(begin_with(&mut other, "ALTER TABLE t ADD x int"), async {
                await_waiter(&mut client).await;
                assert_eq!(ingest(&mut client).await, Ok(1));
                client.end_transaction(id, EndTransaction::Commit).await.unwrap();
            });
        other.end_transaction(migration, EndTransaction::Commit).await.unwrap();
        assert_eq!(rows(&mut client, "SELECT x FROM t").await, 2);
    });
}

#[test]
fn an_ingest_waits_for_the_holder_of_its_key() {
    with_server(async |address| {
        let mut client = connect(address);
        let mut holder = connect_as_adbc(address);
        update(&mut client, "CREATE TABLE t (i bigint PRIMARY KEY)").await.unwrap();
        for (sql, end, expected) in [
            ("INSERT INTO t VALUES (1)", EndTransaction::Rollback, Ok(1)),
            ("DELETE FROM t", EndTransaction::Commit, Ok(1)),
            ("DELETE FROM t", EndTransaction::Rollback, Err(true)),
        ] {
            let id = begin_with(&mut holder, sql).await;
            let (ingested, ()) = tokio::join!(ingest(&mut client), async {
                await_waiter(&mut holder).await;
                holder.end_transaction(id, end).await.unwrap();
            });
            assert_eq!(ingested.map_err(|error| error.contains("23505")), expected, "{sql}");
            assert_eq!(rows(&mut client, "TABLE t").await, 1);
        }
    });
}

/// Runs a statement in a new transaction, and returns its id.
async fn begin_with(client: &mut Client, sql: &str) -> Bytes {
    let id = client.begin_transaction().await.unwrap();
    client.execute_update(sql.to_owned(), Some(id.clone())).await.unwrap();
    id
}

async fn await_waiter(client: &mut Client) {
    let found =
        async { while rows(client, "SELECT 1 FROM pg_locks WHERE NOT granted").await == 0 {} };
    tokio::time::timeout(std::time::Duration::from_secs(60), found).await.unwrap();
}

fn connect_as_adbc(address: &str) -> Client {
    let endpoint = Channel::from_shared(format!("http://{address}")).unwrap();
    Client::new(endpoint.user_agent("ADBC Flight SQL Driver v1").unwrap().connect_lazy())
}
