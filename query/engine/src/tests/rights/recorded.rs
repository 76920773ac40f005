//! Compares the outcomes of statements with those of PostgreSQL. `scripts/record_privileges.py` records them, and describes the files.

use std::{fs, path::Path};

use test_each_file::test_each_path;

use crate::{Session, tests::cluster::Cluster};

test_each_path! { in "./query/engine/src/testscripts/privileges" as like_postgresql => compare_outcomes }

fn compare_outcomes(path: &Path) {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    let text = fs::read_to_string(path).unwrap();
    let mut all_roles = "";
    let mut differences = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (who, rest) = line.split_once(": ").expect(line);
        if who == "roles" {
            all_roles = rest;
            continue;
        }
        let (script, expected) = rest.split_once(" => ").expect(line);
        let mut outcome = |role| run_as(&cluster, &mut session, role, script);
        let found = if who == "*" {
            let passed = all_roles.split(' ').filter_map(|role| match outcome(role) {
                Ok(_) => Some(role.to_owned()),
                Err(state) => (state != "42501").then(|| format!("{role}={state}")),
            });
            format!("[{}]", passed.collect::<Vec<_>>().join(" "))
        } else {
            outcome(who).unwrap_or_else(|state| state)
        };
        if found != expected {
            differences.push(format!("{line}\n    found {found}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert_restorable(&cluster);
}

/// Returns the rows of the statements, or the first SQLSTATE.
fn run_as(
    cluster: &Cluster,
    session: &mut Session,
    role: &str,
    script: &str,
) -> Result<String, String> {
    cluster.run(session, "ROLLBACK");
    assert_eq!(cluster.run(session, &format!("SET SESSION AUTHORIZATION {role}")), "SET\n");
    let mut rows = Vec::new();
    for sql in script.replace(":DBNAME", "hypertide").split("; ") {
        let answer = cluster.run(session, sql);
        let lines: Vec<&str> = answer.lines().collect();
        if let Some((state, _)) =
            lines.iter().find_map(|line| line.strip_prefix("ERROR ")?.split_once(':'))
        {
            return Err(state.to_owned());
        }
        if let [_, found @ .., tag] = lines.as_slice()
            && (tag.starts_with("SELECT") || sql.contains(" RETURNING "))
        {
            rows.extend(found.iter().map(|row| (*row).to_owned()));
        }
    }
    Ok(if rows.is_empty() { "ok".to_owned() } else { rows.join(" / ") })
}

/// Asserts that the statements of a backup give another cluster the same owners, lists, memberships and settings.
fn assert_restorable(cluster: &Cluster) {
    const STATEMENTS: &str = "SELECT replace(statement, E'\\n', ' ') FROM (SELECT table_id, position, statement FROM hypertide.definitions \
        UNION ALL SELECT NULL, position, statement FROM hypertide.other_definitions) s ORDER BY table_id, position";
    const PRIVILEGES: &str = "SELECT name, owner::regrole::text, unnest(coalesce(list, '{}') || ''::text) FROM (\
        SELECT relname::text, relowner, relacl::text[] FROM pg_class WHERE oid > 16383 \
        UNION ALL SELECT nspname, nspowner, nspacl::text[] FROM pg_namespace \
        UNION ALL SELECT typname, typowner, NULL FROM pg_type WHERE typtype = 'e' \
        UNION ALL SELECT datname, datdba, datacl::text[] FROM pg_database \
        UNION ALL SELECT defaclobjtype::text || defaclnamespace, defaclrole, defaclacl::text[] FROM pg_default_acl \
        UNION ALL SELECT setdatabase::text, setrole, setconfig FROM pg_db_role_setting \
        UNION ALL SELECT pg_get_userbyid(roleid) || admin_option, member, NULL FROM pg_auth_members WHERE roleid > 16383\
        ) o (name, owner, list) ORDER BY 1, 2, 3";
    let ask = |cluster: &Cluster, sql: &str| {
        let answer = cluster.run(&mut cluster.session(), sql);
        assert!(!answer.contains("ERROR"), "{sql}: {answer}");
        answer
    };
    let restored = Cluster::start(1);
    ask(cluster, STATEMENTS).lines().skip(1).for_each(|sql| drop(ask(&restored, sql)));
    assert_eq!(ask(&restored, PRIVILEGES), ask(cluster, PRIVILEGES));
}
