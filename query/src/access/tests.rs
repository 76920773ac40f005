//! Runs every kind of statement and every function as a role without privileges, over a whole cluster.

use hypertide_sql::parser::parse;
use std::collections::BTreeMap;

use super::{StatementKind as Kind, *};
use crate::tests::cluster::Cluster;

const KINDS: [Kind; 40] = [
    Kind::Empty,
    Kind::Set,
    Kind::Reset,
    Kind::Show,
    Kind::Discard,
    Kind::Begin,
    Kind::Commit,
    Kind::Rollback,
    Kind::Savepoint,
    Kind::Release,
    Kind::Prepare,
    Kind::Execute,
    Kind::Deallocate,
    Kind::Analyze,
    Kind::Vacuum,
    Kind::Unlisten,
    Kind::Close,
    Kind::CreateExtension,
    Kind::Query,
    Kind::Explain,
    Kind::Insert,
    Kind::Update,
    Kind::Delete,
    Kind::Merge,
    Kind::CopyFrom,
    Kind::CopyTo,
    Kind::Call,
    Kind::Role,
    Kind::CreateTable,
    Kind::AlterTable,
    Kind::DropTable,
    Kind::Truncate,
    Kind::CreateIndex,
    Kind::CreateView,
    Kind::AlterView,
    Kind::DropView,
    Kind::CreateSequence,
    Kind::AlterSequence,
    Kind::DropSequence,
    Kind::Comment,
];

/// Returns a statement of this kind. All that touch a table or the cluster must be refused.
fn example(kind: Kind) -> &'static str {
    match kind {
        Kind::Empty => "",
        Kind::Set => "SET timezone = 'UTC'",
        Kind::Reset => "RESET timezone",
        Kind::Show => "SHOW timezone",
        Kind::Discard => "DISCARD ALL",
        Kind::Begin => "BEGIN",
        Kind::Commit => "COMMIT",
        Kind::Rollback => "ROLLBACK",
        Kind::Savepoint => "SAVEPOINT a",
        Kind::Release => "RELEASE SAVEPOINT a",
        Kind::Prepare => "PREPARE one AS SELECT * FROM t",
        Kind::Execute => "EXECUTE reads",
        Kind::Deallocate => "DEALLOCATE ALL",
        Kind::Analyze => "ANALYZE t",
        Kind::Vacuum => "VACUUM t",
        Kind::Unlisten => "UNLISTEN *",
        Kind::Close => "CLOSE ALL",
        Kind::CreateExtension => "CREATE EXTENSION timescaledb",
        Kind::Query => "SELECT * FROM t",
        Kind::Explain => "EXPLAIN SELECT * FROM t",
        Kind::Insert => "INSERT INTO t VALUES (1)",
        Kind::Update => "UPDATE t SET i = 1",
        Kind::Delete => "DELETE FROM t",
        Kind::Merge => "MERGE INTO t USING (SELECT 1) AS s ON false WHEN MATCHED THEN DELETE",
        Kind::CopyFrom => "COPY t FROM STDIN",
        Kind::CopyTo => "COPY t TO STDOUT",
        Kind::Call => "CALL run_job(1000)",
        Kind::Role => "CREATE ROLE other",
        Kind::CreateTable => "CREATE TABLE other (i int)",
        Kind::AlterTable => "ALTER TABLE t ADD COLUMN j int",
        Kind::DropTable => "DROP TABLE t",
        Kind::Truncate => "TRUNCATE t",
        Kind::CreateIndex => "CREATE INDEX ON t (i)",
        Kind::CreateView => "CREATE VIEW v AS SELECT 1",
        Kind::AlterView => "ALTER VIEW v RENAME TO w",
        Kind::DropView => "DROP VIEW v",
        Kind::CreateSequence => "CREATE SEQUENCE s",
        Kind::AlterSequence => "ALTER SEQUENCE s RESTART",
        Kind::DropSequence => "DROP SEQUENCE s",
        Kind::Comment => "COMMENT ON TABLE t IS 'x'",
    }
}

#[test]
fn no_kind_of_statement_avoids_the_check() {
    let cluster = Cluster::start(1);
    let mut superuser = cluster.session();
    for sql in ["CREATE TABLE t (i int)", "CREATE ROLE nobody", "GRANT pg_read_all_data TO nobody"]
    {
        let answer = cluster.run(&mut superuser, sql);
        assert!(!answer.contains("ERROR"), "{answer}");
    }
    for (at, kind) in KINDS.into_iter().enumerate() {
        assert_eq!(kind as usize, at, "all kinds are listed in their order");
        let sql = example(kind);
        assert_eq!(Kind::of(&parse(sql).unwrap()), Some(kind), "{sql}");
        // The role could read once: a statement that it prepared then is no way around the check.
        let mut session = cluster.session();
        cluster.run(&mut superuser, "GRANT pg_read_all_data TO nobody");
        cluster.run(&mut session, "SET SESSION AUTHORIZATION nobody");
        let prepared = cluster.run(&mut session, "PREPARE reads AS SELECT * FROM t");
        assert_eq!(prepared, "PREPARE\n");
        cluster.run(&mut superuser, "REVOKE pg_read_all_data FROM nobody");
        let answer = cluster.run(&mut session, sql);
        let free = kind.checked_at() == CheckedAt::Nowhere;
        assert_eq!(answer.contains("ERROR 42501"), !free, "{sql}: {answer}");
    }
    assert_eq!(cluster.run(&mut superuser, "SELECT * FROM t"), "i\nSELECT 0\n");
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
    for name in AdminFunction::all() {
        let allowed: &[&str] = match right_of_function(name) {
            Right::Any => &["nobody", "reader", "monitor"],
            Right::Read => &["reader"],
            Right::Measure => &["reader", "monitor"],
            Right::Monitor => &["monitor"],
            Right::Write | Right::Define => &[],
        };
        for (role, session) in &mut sessions {
            // Without arguments, most functions fail right after the check.
            let answer = cluster.run(session, &format!("SELECT * FROM {}()", name.text()));
            let denied = answer.contains("ERROR 42501");
            assert_eq!(denied, !allowed.contains(role), "{role}: {}: {answer}", name.text());
        }
    }
}

#[test]
fn a_role_may_change_only_its_own_password() {
    let catalog = Catalog::default();
    let role = catalog.role("hypertide").expect("every catalog has it");
    let ann = Rights::of_role(Role { name: "ann".to_owned(), superuser: false, ..role });
    let alter = |name: &str, changes| {
        right_of_command(&Command::AlterRole { name: name.to_owned(), changes }, &ann)
    };
    assert_eq!(alter("ann", vec![RoleChange::Password(None)]), Right::Any);
    assert_eq!(alter("bob", vec![RoleChange::Password(None)]), Right::Define);
    let both = vec![RoleChange::Password(None), RoleChange::Superuser(true)];
    assert_eq!(alter("ann", both), Right::Define);
}
