//! Runs every kind of statement and every function as a role without privileges, over a whole cluster.

mod recorded;

use std::{collections::BTreeMap, sync::Arc};

use hypertide_meta::{
    Image,
    catalog::{Catalog, Command, RoleChange},
};
use hypertide_runtime::access::*;
use hypertide_sql::parser::{CheckedAt, DroppedKind, Statement, parse};

use crate::{
    admin::registry::{FUNCTIONS, has_effects},
    tests::cluster::Cluster,
};

/// Lists statements by their kind. A kind without an example does not compile.
macro_rules! examples {
    ($($kind:pat => $($sql:literal),+;)*) => {
        const EXAMPLES: &[&str] = &[$($($sql),+),*];

        fn examples_of(statement: &Statement) -> &'static [&'static str] {
            match statement { $($kind => &[$($sql),+]),* }
        }
    };
}

// All that touch a table or the cluster must be refused.
examples! {
    Statement::Empty => "";
    Statement::Set(_) => "SET timezone = 'UTC'";
    Statement::Reset(_) => "RESET timezone";
    Statement::Show(_) => "SHOW timezone";
    Statement::Discard => "DISCARD ALL";
    Statement::Begin(_) => "BEGIN";
    Statement::Commit { .. } => "COMMIT";
    Statement::Rollback { .. } => "ROLLBACK";
    Statement::Savepoint(_) => "SAVEPOINT a";
    Statement::Release(_) => "RELEASE SAVEPOINT a";
    Statement::Prepare(_) => "PREPARE one AS SELECT * FROM t";
    Statement::Execute(..) => "EXECUTE reads";
    Statement::Deallocate(_) => "DEALLOCATE ALL";
    Statement::Analyze(_) => "ANALYZE t";
    Statement::Vacuum(_) => "VACUUM t";
    Statement::Listen(_) => "LISTEN x";
    Statement::Notify(..) => "NOTIFY x";
    Statement::Unlisten(_) => "UNLISTEN *";
    Statement::Cursor(_) => "CLOSE ALL", "DECLARE c CURSOR WITH HOLD FOR SELECT * FROM t";
    Statement::DiscardTemp => "DISCARD TEMP";
    Statement::Database(_) => "CREATE DATABASE d", "COMMENT ON DATABASE postgres IS NULL";
    Statement::Object(_) => "CREATE EXTENSION timescaledb",
        "CREATE EXTENSION pgcrypto",
        "CREATE INDEX ON t (i)",
        "DROP INDEX i",
        "DROP SCHEMA public CASCADE",
        "ALTER TABLE t OWNER TO nobody";
    Statement::Query(_) => "SELECT * FROM t";
    Statement::Explain(_) => "EXPLAIN SELECT * FROM t";
    Statement::Change(_) => "INSERT INTO t VALUES (1)",
        "UPDATE t SET i = 1",
        "DELETE FROM t",
        "MERGE INTO t USING (SELECT 1) AS s ON false WHEN MATCHED THEN DELETE",
        "WITH gone AS (DELETE FROM t RETURNING i) SELECT * FROM gone";
    Statement::CopyFrom(_) => "COPY t FROM STDIN";
    Statement::CopyTo(_) => "COPY t TO STDOUT";
    Statement::Call(_) => "CALL run_job(1000)";
    Statement::Do(_) => "DO 'BEGIN PERFORM run_job(1000); END'";
    Statement::Routine(_) => "CREATE FUNCTION f() RETURNS int RETURN 1";
    Statement::Role(_) => "CREATE ROLE other";
    Statement::CreateTable(_) => "CREATE TABLE other (i int)";
    Statement::AlterTable(_) => "ALTER TABLE t ADD COLUMN j int";
    Statement::Drop(DroppedKind::Table, _) => "DROP TABLE t";
    Statement::Truncate(_) => "TRUNCATE t";
    Statement::CreateView(_) => "CREATE VIEW v AS SELECT 1";
    Statement::RenameView(_) => "ALTER VIEW v RENAME TO w";
    Statement::Drop(DroppedKind::View, _) => "DROP VIEW v";
    Statement::CreateMaterialized(_) => "CREATE MATERIALIZED VIEW m AS SELECT 1";
    Statement::AlterMaterialized(_) => "ALTER MATERIALIZED VIEW m RENAME TO n";
    Statement::RefreshMaterialized(_) => "REFRESH MATERIALIZED VIEW m";
    Statement::Drop(DroppedKind::MaterializedView, _) => "DROP MATERIALIZED VIEW m";
    Statement::CreateSequence(_) => "CREATE SEQUENCE s";
    Statement::AlterSequence(_) => "ALTER SEQUENCE s RESTART";
    Statement::Drop(DroppedKind::Sequence, _) => "DROP SEQUENCE s";
    Statement::Comment(_) => "COMMENT ON TABLE t IS 'x'";
    Statement::DiscardSequences => "DISCARD SEQUENCES";
    Statement::StartTransaction(_) => "START TRANSACTION";
    Statement::RollbackTo(_) => "ROLLBACK TO a";
    Statement::CreateTableAs(_) => "CREATE TABLE other AS SELECT 1";
    Statement::TableOptions(_) => "ALTER TABLE t SET (timescaledb.compress)";
    Statement::LockTable(_) => "LOCK t", "LOCK t IN ACCESS SHARE MODE";
    Statement::Unsupported(_) => "CREATE SERVER s FOREIGN DATA WRAPPER w";
}

#[test]
fn no_kind_of_statement_avoids_the_check() {
    let cluster = Cluster::start(1);
    let mut superuser = cluster.session();
    for sql in [
        "CREATE TABLE t (i int)",
        "CREATE INDEX i ON t (i)",
        "CREATE VIEW v AS SELECT 1",
        "CREATE MATERIALIZED VIEW m AS SELECT 1",
        "CREATE SEQUENCE s",
        "CREATE ROLE nobody",
        "GRANT pg_read_all_data TO nobody",
    ] {
        let answer = cluster.run(&mut superuser, sql);
        assert!(!answer.contains("ERROR"), "{answer}");
    }
    for sql in EXAMPLES {
        let statement = parse(sql, has_effects).unwrap();
        assert!(examples_of(&statement).contains(sql), "{sql}");
        // The role could read once: a statement that it prepared then is no way around the check.
        let mut session = cluster.session();
        cluster.run(&mut superuser, "GRANT pg_read_all_data TO nobody");
        cluster.run(&mut session, "SET SESSION AUTHORIZATION nobody");
        let prepared = cluster.run(&mut session, "PREPARE reads AS SELECT * FROM t");
        assert_eq!(prepared, "PREPARE\n");
        cluster.run(&mut superuser, "REVOKE pg_read_all_data FROM nobody");
        let answer = cluster.run(&mut session, sql);
        let free = statement.properties().rights == CheckedAt::Nowhere;
        assert_eq!(answer.contains("ERROR 42501"), !free, "{sql}: {answer}");
    }
    assert_eq!(cluster.run(&mut superuser, "SELECT * FROM t"), "i\nSELECT 0\n");
}

#[test]
fn a_read_only_transaction_refuses_every_statement_that_writes() {
    let cluster = Cluster::start(1);
    assert_eq!(cluster.run(&mut cluster.session(), "CREATE TABLE t (i int)"), "CREATE TABLE\n");
    let refused = EXAMPLES.iter().filter_map(|sql| {
        let mut session = cluster.session();
        cluster.run(&mut session, "BEGIN READ ONLY");
        let answer = cluster.run(&mut session, sql);
        let (_, rest) = answer.split_once("cannot execute ")?;
        Some(rest.split_once(" in a read-only transaction")?.0.to_owned())
    });
    assert_eq!(
        refused.collect::<Vec<_>>().join(", "),
        "CREATE DATABASE, COMMENT, CREATE EXTENSION, CREATE EXTENSION, CREATE INDEX, DROP INDEX, DROP SCHEMA, ALTER TABLE, \
         INSERT, UPDATE, DELETE, MERGE, DELETE, COPY FROM, run_job(), run_job(), CREATE FUNCTION, CREATE ROLE, \
         CREATE TABLE, ALTER TABLE, DROP TABLE, TRUNCATE TABLE, CREATE VIEW, ALTER VIEW, \
         DROP VIEW, CREATE MATERIALIZED VIEW, ALTER MATERIALIZED VIEW, REFRESH MATERIALIZED VIEW, DROP MATERIALIZED VIEW, \
         CREATE SEQUENCE, ALTER SEQUENCE, DROP SEQUENCE, COMMENT, CREATE TABLE AS, ALTER TABLE"
    );
}

#[test]
fn functions_need_the_right_that_is_decided_for_them() {
    let cluster = Cluster::start(1);
    let mut superuser = cluster.session();
    let mut sessions = BTreeMap::new();
    for (role, privilege) in
        [("nobody", None), ("reader", Some("pg_read_all_data")), ("monitor", Some("pg_monitor"))]
    {
        cluster.run(&mut superuser, &format!("CREATE ROLE {role}"));
        if let Some(privilege) = privilege {
            cluster.run(&mut superuser, &format!("GRANT {privilege} TO {role}"));
        }
        let mut session = cluster.session();
        let answer = cluster.run(&mut session, &format!("SET SESSION AUTHORIZATION {role}"));
        assert_eq!(answer, "SET\n");
        sessions.insert(role, session);
    }
    for function in FUNCTIONS {
        let allowed: &[&str] = match function.right {
            // These test the ownership of the database themselves.
            Right::Any if function.name.ends_with("_background_workers") => &[],
            Right::Any => &["nobody", "reader", "monitor"],
            Right::Read => &["reader"],
            Right::Measure => &["reader", "monitor"],
            Right::Monitor => &["monitor"],
            Right::Own | Right::Define => &[],
            other => panic!("{} has the right {other:?}", function.name),
        };
        for (role, session) in &mut sessions {
            // Without arguments, most functions fail right after the check.
            let answer = cluster.run(session, &format!("SELECT * FROM {}()", function.name));
            let denied = answer.contains("ERROR 42501");
            assert_eq!(denied, !allowed.contains(role), "{role}: {}: {answer}", function.name);
        }
    }
}

#[test]
fn a_role_may_change_only_its_own_password() {
    let ann = Rights::of_name(&Arc::new(Image { applied: 0, catalog: Catalog::default() }), "ann");
    let may_alter = |name: &str, changes| {
        ann.check_command(&Command::AlterRole { name: name.to_owned(), changes }).is_ok()
    };
    assert!(may_alter("ann", vec![RoleChange::Password(None)]));
    assert!(!may_alter("bob", vec![RoleChange::Password(None)]));
    assert!(!may_alter("ann", vec![RoleChange::Password(None), RoleChange::Superuser(true)]));
}

#[test]
fn a_login_needs_connect_and_gets_the_most_specific_settings() {
    let cluster = Cluster::start(1);
    let run = |script: &str| {
        for sql in script.split("; ") {
            let answer = cluster.run(&mut cluster.session(), sql);
            assert!(!answer.contains("ERROR"), "{sql}: {answer}");
        }
    };
    let connect = || {
        cluster.block_on(async {
            crate::Session::connect(cluster.session().engine(), "ann", "hypertide")
        })
    };
    run(
        "CREATE ROLE team; CREATE USER ann IN ROLE team; REVOKE CONNECT ON DATABASE hypertide FROM PUBLIC",
    );
    assert_eq!(connect().unwrap_err().message, "permission denied for database hypertide");
    run("GRANT CONNECT ON DATABASE hypertide TO team; ALTER ROLE ann SET role = team");
    for target in ["ROLE ALL", "DATABASE hypertide", "ROLE ann", "ROLE ann IN DATABASE hypertide"] {
        run(&format!("ALTER {target} SET app.origin = '{target}'"));
        let mut session = connect().unwrap();
        cluster.run(&mut session, "DISCARD ALL");
        assert_eq!(
            (session.settings().get("app.origin"), session.current_user()),
            (Some(target), "team")
        );
    }
    run("GRANT CONNECT ON DATABASE hypertide TO ann; REVOKE team FROM ann");
    assert_eq!(connect().unwrap().current_user(), "ann");
}
