//! Dumps a database with pg_dump and restores it. `scripts/clients.sh` tries the other formats, and PostgreSQL as the other side.

use std::process::Command;

use crate::cluster::{Cluster, succeed};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/dumps");

#[test]
fn a_dump_restores_hypertables_and_continuous_aggregates() {
    let cluster = Cluster::start(1, 1);
    let run = |program: &str, database: &str, arguments: &[&str]| {
        let url = format!("postgresql://hypertide@{}/{database}", cluster.endpoint("a1", "pg"));
        succeed(Command::new(program).current_dir(SCRIPTS).args(["--dbname", &url]).args(arguments))
    };
    let psql = |database, file: &str| {
        run("psql", database, &["-XqAt", "-v", "ON_ERROR_STOP=1", "-f", file])
    };
    psql("hypertide", "objects.sql");
    psql("hypertide", "hypertables.sql");
    psql("hypertide", "aggregates.sql");
    let deleted = "CREATE TABLE visits (t int NOT NULL); SELECT create_hypertable('visits', 't', chunk_time_interval => 10); \
        INSERT INTO visits VALUES (1), (2); CREATE MATERIALIZED VIEW visit_counts WITH (tsdb.continuous, tsdb.materialized_only) \
        AS SELECT time_bucket(1, t), count(*) FROM visits GROUP BY 1";
    run("psql", "hypertide", &["-Xc", deleted, "-c", "DELETE FROM visits WHERE t = 1"]);
    let file = cluster.dir().join("dump").display().to_string();
    run("pg_dump", "hypertide", &["--format=custom", "--file", &file]);
    let script = succeed(Command::new("pg_restore").args(["--file=-", &file]));
    let mut for_postgres = script.lines().filter(|line| !line.starts_with("SET hypertide.restore"));
    assert_eq!(for_postgres.find(|line| line.contains("statssummary1d")), None);
    run("pg_restore", "postgres", &["--single-transaction", &file]);
    for report in ["contents.sql", "hypertable_settings.sql"] {
        assert_eq!(psql("postgres", report), psql("hypertide", report));
    }
    // Outside a block, an aggregate is refreshed within the statement that creates it.
    run("psql", "hypertide", &["-Xc", "CREATE DATABASE stepwise"]);
    run("pg_restore", "stepwise", &["--exit-on-error", &file]);
    assert_eq!(run("psql", "stepwise", &["-XAtc", "SELECT count(*) FROM visit_counts"]), "2\n");
}
