//! FOR UPDATE among sessions that run at the same time.

use futures::future::join_all;

use super::{run, sqlstate, waiting_writers::while_blocked};
use crate::cluster::Cluster;

const CREATE: &str = "CREATE TABLE jobs (id int PRIMARY KEY, runs int); \
    INSERT INTO jobs SELECT i, 0 FROM generate_series(1, 40) i";

#[tokio::test(flavor = "multi_thread")]
async fn workers_take_each_job_once() {
    let cluster = Cluster::start(1, 2);
    run(&cluster.connect("a1").await, CREATE).await;
    let take = "UPDATE jobs SET runs = runs + 1 \
        WHERE id IN (SELECT id FROM jobs WHERE runs = 0 ORDER BY id FOR UPDATE SKIP LOCKED LIMIT $1) RETURNING id";
    let work = async |count: i64| {
        let client = cluster.connect("a1").await;
        let mut taken: Vec<i32> = Vec::new();
        loop {
            let rows = client.query(take, &[&count]).await.expect("no worker fails");
            if rows.is_empty() {
                return taken;
            }
            taken.extend(rows.iter().map(|row| row.get::<_, i32>(0)));
        }
    };
    let mut taken = join_all([1, 1, 2, 3].map(&work)).await.concat();
    taken.sort_unstable();
    assert_eq!(taken, Vec::from_iter(1..=40));
    cluster.check_chunks();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_has_waited_locks_the_row_that_matches_then() {
    let cluster = Cluster::start(1, 2);
    let holder = cluster.connect("a1").await;
    let waiter = cluster.connect("a1").await;
    run(&holder, CREATE).await;
    let first = "SELECT id FROM jobs WHERE runs = 0 ORDER BY id LIMIT 1 FOR UPDATE";
    run(&holder, &format!("BEGIN; {first}")).await;
    run(&waiter, "BEGIN").await;
    let finish = run(&holder, "UPDATE jobs SET runs = 1 WHERE id = 1; COMMIT");
    let row = while_blocked(&holder, waiter.query_one(first, &[]), finish).await;
    assert_eq!(row.expect("it runs again").get::<_, i32>(0), 2);
    run(&holder, "SELECT FROM jobs WHERE id <> 2 FOR UPDATE NOWAIT").await;
    assert_eq!(sqlstate(&holder, &format!("{first} NOWAIT")).await, "55P03");
}
