//! Tests reads whose chunks are dropped meanwhile: they return all rows of their snapshot or restart with a new one,
//! and never silently miss rows.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use datafusion::execution::SendableRecordBatchStream;
use futures::TryStreamExt;
use hypertide_proto::ids::{ChunkId, Csn};
use hypertide_runtime::Error;
use hypertide_sql::parser;
use hypertide_storage::CompressionSpec;

use super::cluster::{Answer, Cluster};
use crate::{
    CopyOut, Reply, Session,
    session::{Frame, plan_query},
    statements::stale_snapshot_retry::StaleSnapshotRetry,
};

const DAYS: i64 = 4;
const ROWS: &str = "SELECT to_timestamp(d * 86400 + s * 100), 'l' || (s % 7), s / 2.0, s \
     FROM generate_series(0, 3) AS d, generate_series(1, 200) AS s";
const COUNT: &str =
    "SELECT count(*), count(DISTINCT location), min(time), sum(humidity) FROM conditions";
const WALK: &str = "SELECT time, location FROM conditions WHERE humidity > 0";

async fn filled(version_age: Duration, replicas: u16) -> Cluster {
    let cluster = Cluster::start_keeping(2, version_age).await;
    cluster.create_conditions(2, replicas).await;
    cluster.insert("conditions", ROWS).await;
    cluster
}

async fn run(session: &mut Session, sql: &str) -> Result<Vec<String>, Error> {
    let prepared = session.prepare(sql, &[]).await?;
    match session.execute(&prepared, Vec::new()).await? {
        Reply::Rows { stream, .. } => lines(stream).await,
        other => panic!("{sql} gives {other:?}"),
    }
}

async fn lines(stream: SendableRecordBatchStream) -> Result<Vec<String>, Error> {
    let rows = stream.try_collect().await?;
    let plan = Arc::new(datafusion::physical_plan::empty::EmptyExec::new(Arc::new(
        arrow::datatypes::Schema::empty(),
    )));
    Ok(Answer { plan, rows }.sorted())
}

/// Runs a query in the context of a statement that has already begun; with `again`, it may restart at a new snapshot.
async fn read_in(
    session: &Session,
    frame: &Frame,
    sql: &str,
    again: bool,
) -> Result<Vec<String>, Error> {
    let ast = parser::one_statement(sql)?;
    let mut stream = plan_query::plan_query(frame, &ast, &[]).await?.execute(&frame.ctx).await?;
    if again {
        let query = Arc::new(parser::Statement::Query(Box::new(ast)));
        stream = StaleSnapshotRetry::new(session, frame, query, Vec::new()).guard(stream);
    }
    lines(stream).await
}

/// Drops the chunks of all days but the last, and waits until the data nodes have removed them.
async fn drop_days(cluster: &Cluster, kept: bool) {
    let mut other = Session::new(Arc::clone(&cluster.engine), "hypertide");
    let stores = || cluster.data.values().map(|data| data.node.store());
    let before: usize = stores().map(|store| store.report(&[]).len()).sum();
    let sql = format!("SELECT drop_chunks('conditions', to_timestamp({}))", (DAYS - 1) * 86_400);
    let dropped = run(&mut other, &sql).await.expect("they are dropped");
    assert_eq!(dropped.len(), 6, "two chunks a day");
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let here: usize = stores().map(|store| store.report(&[]).len()).sum();
        let removed: usize = stores().map(|store| store.removed().len()).sum();
        let all = before - before / DAYS as usize;
        if here == before - all && removed == if kept { all } else { 0 } {
            return;
        }
        assert!(Instant::now() < deadline, "{here} of {before} are here, {removed} removed");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_a_drop_overtakes_sees_all_rows_also_after_a_restart() {
    for replicas in [1, 2] {
        let mut cluster = filled(Duration::from_secs(3600), replicas).await;
        let mut session = Session::new(Arc::clone(&cluster.engine), "hypertide");
        let expected = [
            run(&mut session, COUNT).await.expect("it is counted"),
            run(&mut session, WALK).await.expect("it is read"),
        ];
        assert_eq!(expected[1].len(), 800);
        let frame = session.frame().await.expect("a snapshot");
        drop_days(&cluster, true).await;
        for _ in 0..2 {
            for (sql, expected) in [COUNT, WALK].into_iter().zip(&expected) {
                let found = read_in(&session, &frame, sql, false).await.expect("it is read");
                assert_eq!(&found, expected, "{sql} with {replicas} replicas");
            }
            let fresh = run(&mut session, WALK).await.expect("it is read");
            assert_eq!(fresh.len(), 200);
            for name in ["d1", "d2"] {
                cluster.restart(name).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_comes_after_the_chunks_are_unlinked_reads_again() {
    let cluster = filled(Duration::ZERO, 1).await;
    let mut session = Session::new(Arc::clone(&cluster.engine), "hypertide");
    let frame = session.frame().await.expect("a snapshot");
    drop_days(&cluster, false).await;
    let refused = read_in(&session, &frame, WALK, false).await.expect_err("the rows are gone");
    assert_eq!(refused.state.0, "72000", "{refused}");
    let found = read_in(&session, &frame, WALK, true).await.expect("it reads again");
    assert_eq!(found.len(), 200);
    let counted = read_in(&session, &frame, COUNT, true).await.expect("it reads again");
    assert_eq!(counted, run(&mut session, COUNT).await.expect("it is counted"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_deleted_its_replicas_never_answers_without_their_rows() {
    for replicas in [1, 2] {
        let cluster = filled(Duration::ZERO, replicas).await;
        let mut session = Session::new(Arc::clone(&cluster.engine), "hypertide");
        let data = cluster.data.values().next().expect("there are two data nodes");
        let store = data.node.store();
        let chunks: Vec<ChunkId> = store.report(&[]).iter().map(|report| report.chunk).collect();
        store.drop_chunks(&chunks, Csn(1)).expect("they are deleted");
        assert!(store.removed().is_empty());
        let read = run(&mut session, WALK).await;
        if replicas == 2 {
            assert_eq!(read.expect("the other replicas answer").len(), 800);
        } else {
            let refused = read.expect_err("half of the rows are gone");
            assert_eq!(refused.state.0, "XX001", "{refused}");
        }
    }
}

/// Waits until every data node holds a snapshot.
async fn wait_held(cluster: &Cluster) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while cluster.data.values().any(|data| data.node.store().held_snapshot().is_none()) {
        assert!(Instant::now() < deadline, "a data node does not hold the snapshot");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exported_snapshot_keeps_what_would_be_gone_at_once() {
    let cluster = filled(Duration::ZERO, 1).await;
    let session = || Session::new(Arc::clone(&cluster.engine), "hypertide");
    let (mut holder, mut reader, mut other) = (session(), session(), session());
    let set = async |session: &mut Session, sql: &str| {
        let prepared = session.prepare(sql, &[]).await.expect("it can be planned");
        session.execute(&prepared, Vec::new()).await.expect(sql);
    };
    set(&mut holder, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await;
    let sql = "SELECT pg_export_snapshot() AS name, hypertide_snapshot() AS at";
    let exported = run(&mut holder, sql).await.expect("it is exported");
    let name: String = exported[0].chars().take_while(char::is_ascii_digit).collect();
    let expected = run(&mut holder, WALK).await.expect("it is read");
    assert_eq!(expected.len(), 800);
    wait_held(&cluster).await;
    set(&mut other, "DELETE FROM conditions WHERE humidity < 100").await;
    for data in cluster.data.values() {
        let store = data.node.store();
        store.flush(&[]).expect("it is written");
        for report in store.report(&[]) {
            store.compress(report.chunk, CompressionSpec::default()).expect("it is rewritten");
        }
    }
    drop_days(&cluster, true).await;
    set(&mut other, "DROP TABLE conditions").await;
    set(&mut reader, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await;
    set(&mut reader, &format!("SET TRANSACTION SNAPSHOT '{name}'")).await;
    for session in [&mut holder, &mut reader] {
        assert_eq!(run(session, WALK).await.expect("it is read"), expected);
    }
    assert!(run(&mut other, WALK).await.is_err());
}

async fn execute(session: &mut Session, sql: &str) -> Reply {
    let prepared = session.prepare(sql, &[]).await.expect(sql);
    session.execute(&prepared, Vec::new()).await.expect(sql)
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_to_never_leaves_the_snapshot_of_repeatable_read() {
    let cluster = filled(Duration::ZERO, 1).await;
    let session = || Session::new(Arc::clone(&cluster.engine), "hypertide");
    let (mut holder, mut other) = (session(), session());
    execute(&mut holder, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await;
    run(&mut holder, COUNT).await.expect("it is counted");
    execute(&mut other, "DELETE FROM conditions WHERE humidity < 100").await;
    for store in cluster.data.values().map(|data| data.node.store()) {
        for report in store.report(&[]) {
            store.compress(report.chunk, CompressionSpec::default()).expect("it is rewritten");
        }
    }
    let reply = execute(&mut holder, "COPY conditions TO STDOUT (FORMAT binary)").await;
    let Reply::CopyOut { rows: CopyOut::Binary(rows), .. } = reply else { panic!("{reply:?}") };
    match lines(rows).await {
        // On a slow machine, the lease reaches the data nodes before they rewrite the chunks.
        Ok(rows) => assert_eq!(rows.len(), 800),
        Err(refused) => assert_eq!(refused.state.0, "72000", "{refused}"),
    }
}

/// Returns the snapshot that data nodes would be asked to keep in half a minute.
fn leased_soon(cluster: &Cluster) -> Option<Csn> {
    cluster.engine.leases.oldest_in_long_use(Instant::now() + Duration::from_secs(30))
}

async fn wait_released(cluster: &Cluster) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while leased_soon(cluster).is_some() {
        assert!(Instant::now() < deadline, "a lease outlives its use");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_leased_for_as_long_as_it_is_used() {
    let cluster = filled(Duration::ZERO, 1).await;
    let leases = &cluster.engine.leases;
    let session = || Session::new(Arc::clone(&cluster.engine), "hypertide");
    let (mut holder, mut other) = (session(), session());
    // No cache may keep a lease.
    for sql in [COUNT, WALK].repeat(3) {
        run(&mut other, sql).await.expect(sql);
    }
    wait_released(&cluster).await;
    let long = "SELECT * FROM conditions, generate_series(1, 100000)";
    for sql in [long, &format!("COPY ({long}) TO STDOUT"), "COPY conditions FROM STDIN"] {
        let began = Instant::now();
        let mut paused = session();
        let reply = execute(&mut paused, sql).await;
        assert!(leased_soon(&cluster).is_some(), "{sql}");
        assert_eq!(leases.oldest_in_long_use(began + Duration::from_secs(10)), None);
        drop(reply);
        wait_released(&cluster).await;
    }
    execute(&mut holder, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await;
    let expected = run(&mut holder, WALK).await.expect("it is read");
    Arc::clone(leases).renew(leased_soon(&cluster).expect("the transaction has a lease")).await;
    execute(&mut other, "DELETE FROM conditions WHERE humidity < 100").await;
    for store in cluster.data.values().map(|data| data.node.store()) {
        for report in store.report(&[]) {
            store.compress(report.chunk, CompressionSpec::default()).expect("it is rewritten");
        }
    }
    drop_days(&cluster, true).await;
    assert_eq!(run(&mut holder, WALK).await.expect("it is read"), expected);
    execute(&mut holder, "COMMIT").await;
    wait_released(&cluster).await;
}
