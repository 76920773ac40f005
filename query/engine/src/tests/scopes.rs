//! No system table shows the objects of another database, or the temporary ones of another session.

use super::cluster::Cluster;
use crate::Session;

/// Part of each name that must stay hidden.
const MARK: &str = "zq_";
const OBJECTS: [&str; 9] = [
    "CREATE SCHEMA zq_s",
    "CREATE TYPE zq_e AS ENUM ('zq_label')",
    "CREATE TABLE zq_s.zq_t (zq_c timestamptz UNIQUE, zq_i serial CHECK (zq_i > 0))",
    "SELECT create_hypertable('zq_s.zq_t', 'zq_c')",
    "INSERT INTO zq_s.zq_t VALUES (now())",
    "COMMENT ON TABLE zq_s.zq_t IS 'zq_text'",
    "GRANT SELECT ON zq_s.zq_t TO PUBLIC",
    "CREATE MATERIALIZED VIEW zq_m WITH (timescaledb.continuous) AS SELECT time_bucket('1 day', zq_c) FROM zq_s.zq_t GROUP BY 1",
    "SELECT add_retention_policy('zq_s.zq_t', interval '9 years')",
];

#[test]
fn system_tables_show_only_their_scope() {
    let cluster = Cluster::start(1);
    let run = |session: &mut Session, sql: &str| {
        let output = cluster.run(session, sql);
        assert!(!output.lines().any(|line| line.starts_with("ERROR ")), "{sql}: {output}");
        output
    };
    let mut stranger = Session::connect(&cluster.engine, "hypertide", "postgres").unwrap();
    OBJECTS.iter().for_each(|sql| drop(run(&mut stranger, sql)));
    assert!(run(&mut stranger, "TABLE pg_tables").contains(MARK));
    let mut neighbour = cluster.session();
    run(&mut neighbour, "CREATE TEMP TABLE zq_temporary (zq_n serial PRIMARY KEY)");
    let mut session = cluster.session();
    let listed = run(&mut session, "SELECT 'TABLE ' || oid::regclass::text FROM pg_class");
    assert!(listed.contains("TABLE timescaledb_information.jobs"), "{listed}");
    for sql in listed.lines().filter(|line| line.starts_with("TABLE ")) {
        assert!(!run(&mut session, sql).contains(MARK), "{sql}");
    }
}
