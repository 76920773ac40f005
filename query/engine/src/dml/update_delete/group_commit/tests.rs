//! Statements that commit in one group have the effects and answers that they would have one after the other.

use futures::future::join_all;
use hypertide_meta::catalog::Table;

use super::*;
use crate::{Reply, Session, tests::cluster::Cluster};

fn cluster_with_counters() -> Cluster {
    let cluster = Cluster::start(2);
    let mut session = cluster.session();
    cluster.run(
        &mut session,
        "CREATE TABLE c (id int, name text, n int NOT NULL, PRIMARY KEY (name, id))",
    );
    let filled =
        cluster.run(&mut session, "INSERT INTO c SELECT id, 'a', 0 FROM generate_series(1, 4) id");
    assert_eq!(filled, "INSERT 0 4\n");
    cluster
}

fn counters(cluster: &Cluster) -> String {
    let shown = cluster.run(&mut cluster.session(), "SELECT id, n FROM c ORDER BY id");
    shown.lines().filter(|line| line.contains('|')).skip(1).collect::<Vec<_>>().join(" ")
}

fn table(cluster: &Cluster) -> Table {
    cluster.engine.catalog.image().catalog.table_named("public", "c").unwrap().clone()
}

/// Returns the command tag of a statement, or the SQLSTATE of its error.
async fn answer(mut session: Session, sql: String) -> String {
    let prepared = session.prepare(&sql, &[]).await.unwrap();
    match session.execute(&prepared, Vec::new()).await {
        Ok(Reply::Done(tag)) => tag,
        Ok(_) => panic!("{sql} returns rows"),
        Err(error) => error.state.0.to_owned(),
    }
}

/// Runs statements as one group, in this order, and returns their answers. The guards are those of the statements, and
/// `meanwhile` runs after all have been queued.
fn run_as_group(
    cluster: &Cluster,
    statements: &[&str],
    meanwhile: impl FnOnce(&[CommitGuard]),
) -> Vec<String> {
    let (queues, table) = (&cluster.engine.point_queues, table(cluster).id);
    let turn = queues.take_turn(table);
    let guards: Vec<CommitGuard> = statements.iter().map(|_| CommitGuard::default()).collect();
    let mut running = Vec::new();
    cluster.block_on(async {
        for (sql, guard) in statements.iter().zip(&guards) {
            let sql = sql.replace("WHERE", "WHERE name = 'a' AND");
            running.push(tokio::spawn(guard.over(answer(cluster.session(), sql.clone()))));
            while queues.waiting(&table).unwrap() < running.len() {
                assert!(!running.iter().any(|task| task.is_finished()), "{sql} ran alone");
                tokio::task::yield_now().await;
            }
        }
    });
    meanwhile(&guards);
    cluster.block_on(async {
        drop(turn);
        join_all(running).await.into_iter().map(Result::unwrap).collect()
    })
}

#[test]
fn statements_see_the_changes_of_those_before_them_and_write_each_row_once() {
    let cluster = cluster_with_counters();
    let statements = [
        "UPDATE c SET n = n + 1 WHERE id = 1",
        "UPDATE c SET n = n * 10 WHERE id = 1",
        "UPDATE c SET n = 5 WHERE id = 2 AND n = 0",
        "UPDATE c SET n = 6 WHERE id = 2 AND n = 0",
        "UPDATE c SET n = 7 WHERE 3 = id",
        "DELETE FROM c WHERE id = 3",
        "UPDATE c SET n = 8 WHERE id = 3",
        "DELETE FROM c WHERE id = 4 + 5",
    ];
    let answers = run_as_group(&cluster, &statements, |_| {}).join(", ");
    assert_eq!(
        answers,
        "UPDATE 1, UPDATE 1, UPDATE 1, UPDATE 0, UPDATE 1, DELETE 1, UPDATE 0, DELETE 0"
    );
    assert_eq!(counters(&cluster), "1|10 2|5 4|0");
    let image = cluster.engine.catalog.image();
    let written: u64 = image.catalog.chunks_of(table(&cluster).id).map(|chunk| chunk.rows).sum();
    assert_eq!(written, 4 + 2);
}

#[test]
fn an_error_concerns_only_its_own_statement() {
    let cluster = cluster_with_counters();
    let statements = [
        "UPDATE c SET n = 1 WHERE id = 1",
        "UPDATE c SET n = 1 / n WHERE id = 2",
        "UPDATE c SET n = NULL WHERE id = 3",
        "UPDATE c SET n = 4 WHERE id = 4",
    ];
    assert_eq!(
        run_as_group(&cluster, &statements, |_| {}),
        ["UPDATE 1", "22012", "23502", "UPDATE 1"]
    );
    assert_eq!(counters(&cluster), "1|1 2|0 3|0 4|4");
}

#[test]
fn a_cancelled_statement_changes_nothing() {
    let cluster = cluster_with_counters();
    let statements = ["UPDATE c SET n = 1 WHERE id = 1", "UPDATE c SET n = 2 WHERE id = 2"];
    let answers = run_as_group(&cluster, &statements, |guards| assert!(guards[1].cancel()));
    assert_eq!(answers, ["UPDATE 1", "57014"]);
    assert_eq!(counters(&cluster), "1|1 2|0 3|0 4|0");
}

#[test]
fn a_row_that_a_transaction_block_holds_delays_only_the_statement_that_changes_it() {
    let cluster = cluster_with_counters();
    let mut holder = cluster.session();
    cluster.run(&mut holder, "BEGIN");
    assert_eq!(cluster.run(&mut holder, "UPDATE c SET n = 9 WHERE id = 2"), "UPDATE 1\n");
    let statements = ["UPDATE c SET n = 1 WHERE id = 1", "UPDATE c SET n = 2 WHERE id = 2"];
    std::thread::scope(|scope| {
        let group = scope.spawn(|| run_as_group(&cluster, &statements, |_| {}));
        while counters(&cluster) != "1|1 2|0 3|0 4|0" {
            assert!(!group.is_finished());
        }
        assert_eq!(cluster.run(&mut holder, "COMMIT"), "COMMIT\n");
        assert_eq!(group.join().unwrap(), ["UPDATE 1", "UPDATE 1"]);
    });
    assert_eq!(counters(&cluster), "1|1 2|2 3|0 4|0");
}

#[test]
fn changes_of_rows_and_columns_while_a_statement_waits_are_kept() {
    let cluster = cluster_with_counters();
    let run = |sql: &str| assert!(!cluster.run(&mut cluster.session(), sql).contains("ERROR"));
    let increment = ["UPDATE c SET n = n + 1 WHERE id = 1"];
    assert_eq!(run_as_group(&cluster, &increment, |_| run("UPDATE c SET n = 10")), ["UPDATE 1"]);
    let add_column = |_: &[CommitGuard]| {
        let mut unfenced = cluster.session();
        unfenced.ddl_fences.are_forbidden = true;
        assert_eq!(
            cluster.run(&mut unfenced, "ALTER TABLE c ADD COLUMN note text"),
            "ALTER TABLE\n"
        );
        run("UPDATE c SET note = 'kept'");
    };
    assert_eq!(run_as_group(&cluster, &increment, add_column), ["UPDATE 1"]);
    let row = cluster.run(&mut cluster.session(), "SELECT n, note FROM c WHERE id = 1");
    assert!(row.contains("\n12|kept\n"), "{row}");
}

#[test]
fn no_increment_is_lost_beside_statements_that_run_alone() {
    let cluster = cluster_with_counters();
    let client = |number: usize| {
        let cluster = &cluster;
        async move {
            let mut done = 0;
            for _ in 0..10 {
                // Without the whole key, a statement runs alone.
                let name = if number == 0 { "" } else { "AND name = 'a'" };
                let sql = format!("UPDATE c SET n = n + 1 WHERE id = 1 {name}");
                let answer = answer(cluster.session(), sql).await;
                done += u32::from(answer == "UPDATE 1");
            }
            done
        }
    };
    let done: u32 = cluster.block_on(join_all((0..6).map(client))).into_iter().sum();
    assert_eq!(done, 60);
    assert_eq!(counters(&cluster), format!("1|{done} 2|0 3|0 4|0"));
}
