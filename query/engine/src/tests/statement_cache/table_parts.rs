//! Tests that the rules, policies, triggers and keys of a table are compiled once, and follow each change of their meaning.

use std::sync::atomic::Ordering;

use super::TwinSessions;

const OBJECTS: [&str; 23] = [
    "CREATE FUNCTION is_even(n int) RETURNS bool LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN n % 2 = 0; END $$",
    "CREATE TABLE checked (id int PRIMARY KEY, n int CHECK (is_even(n)), even bool GENERATED ALWAYS AS (is_even(id)) STORED)",
    "CREATE SEQUENCE version",
    "CREATE TABLE stamped (id int PRIMARY KEY, n int, at timestamptz, author text, version bigint)",
    "CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
     NEW.at := now(); NEW.author := current_user; NEW.version := nextval('version'); RETURN NEW; END $$",
    "CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON stamped FOR EACH ROW WHEN (is_even(NEW.n)) EXECUTE FUNCTION stamp()",
    "CREATE TABLE member (team int PRIMARY KEY, name text)",
    "INSERT INTO member VALUES (1, 'tenant'), (2, 'other')",
    "CREATE TABLE owned (id int PRIMARY KEY, tenant int, team int, n int)",
    "ALTER TABLE owned ENABLE ROW LEVEL SECURITY",
    "CREATE POLICY own ON owned USING (tenant = current_setting('app.tenant')::int)",
    "CREATE POLICY joined ON owned AS RESTRICTIVE USING (true) \
     WITH CHECK (EXISTS (SELECT FROM member m WHERE m.team = owned.team AND m.name = current_user))",
    "CREATE TYPE kind AS ENUM ('b', 'a')",
    "CREATE TABLE parent (id int, kind kind, UNIQUE (id), PRIMARY KEY (id, kind))",
    "INSERT INTO parent SELECT i, 'a' FROM generate_series(0, 999) i",
    "CREATE TABLE child (id int PRIMARY KEY REFERENCES parent (id) ON DELETE CASCADE)",
    "INSERT INTO child SELECT generate_series(0, 999)",
    "CREATE TABLE pair (id int, kind kind, FOREIGN KEY (id, kind) REFERENCES parent)",
    "INSERT INTO pair VALUES (999, 'a')",
    "CREATE TABLE counted (id int PRIMARY KEY, n bigint)",
    "INSERT INTO counted VALUES (1, 0)",
    "PREPARE find (int, kind, date) AS SELECT id, kind = $2 AS is_kind, $3 FROM parent WHERE id = $1",
    "SET app.tenant = 7",
];

impl TwinSessions {
    fn with_parts() -> Self {
        let mut twins = Self::with_own(&OBJECTS);
        for role in ["tenant", "other"] {
            twins
                .change(&format!("CREATE ROLE {role} IN ROLE pg_read_all_data, pg_write_all_data"));
        }
        twins.both("SET ROLE tenant");
        twins
    }

    /// Like [`Self::both`]. Also returns how often the session with the cache has bound a text, and planned a query.
    pub(super) fn count_steps(&mut self, sql: &str) -> (String, [u64; 2]) {
        let cache = &self.cluster.engine.statements;
        let count = || [&cache.bindings, &cache.plans].map(|own| own.load(Ordering::Relaxed));
        let before = count();
        let output = self.cluster.run(&mut self.cached, sql);
        let after = count();
        assert_eq!(output, self.cluster.run(&mut self.planned, sql), "{sql}");
        (output, [after[0] - before[0], after[1] - before[1]])
    }
}

#[test]
fn repeated_writes_bind_and_plan_nothing() {
    let mut twins = TwinSessions::with_parts();
    let mut compiled_again = Vec::new();
    for statement in [
        "INSERT INTO checked VALUES (#, 2) RETURNING even",
        "UPDATE checked SET n = n + 2 WHERE id = #",
        "INSERT INTO stamped VALUES (#, #) RETURNING at = now(), author, version",
        "UPDATE stamped SET n = n + 1 WHERE id = # RETURNING at = now(), author, version",
        "MERGE INTO stamped USING (VALUES (#)) v (id) ON stamped.id = v.id WHEN MATCHED THEN UPDATE SET n = 2",
        "INSERT INTO owned VALUES (#, 7, 1, 0)",
        "UPDATE owned SET n = n + 1 WHERE id = #",
        "INSERT INTO owned VALUES (#, 7, 1, 0) ON CONFLICT (id) DO UPDATE SET n = owned.n + 1 RETURNING n",
        "INSERT INTO counted VALUES (1, #) ON CONFLICT (id) DO UPDATE \
         SET n = (SELECT id FROM parent WHERE id = excluded.n) + nextval('version') WHERE is_even(excluded.id + 1) RETURNING n",
        "DELETE FROM parent WHERE id >= 50 * # AND id < 50 * # + 20 + #",
        "EXECUTE find (900 + #, 'a', '2027-01-#')",
    ] {
        for number in 1..=6 {
            let sql = statement.replace('#', &number.to_string());
            let (output, steps) = twins.count_steps(&sql);
            assert!(!output.contains("ERROR"), "{sql}: {output}");
            compiled_again.extend((number == 6 && steps != [0, 0]).then_some((sql, steps)));
        }
    }
    assert_eq!(compiled_again, []);
    assert_eq!(twins.both("SELECT count(*) FROM child"), "count\n859\nSELECT 1\n");
    assert!(twins.repeat("DELETE FROM parent WHERE id > 997").contains("(id, kind)=(999, a)"));
}

#[test]
fn kept_parts_follow_definitions_roles_and_settings() {
    let mut twins = TwinSessions::with_parts();
    let owned = "INSERT INTO owned VALUES (1, 7, 1, 0)";
    let checked = "INSERT INTO checked VALUES (1, 2)";
    let stamped = "INSERT INTO stamped VALUES (1, 2) RETURNING author";
    for (sql, change, answer) in [
        (owned, "SET app.tenant = 8", "security policy for table"),
        (owned, "SET ROLE other", "security policy \"joined\""),
        (owned, "UPDATE member SET name = 'other'", "security policy \"joined\""),
        (owned, "SET row_security = off", "would be affected"),
        (owned, "RESET ROLE; ALTER POLICY own ON owned USING (n > 0); SET ROLE tenant", "42501"),
        (
            checked,
            "RESET ROLE; CREATE OR REPLACE FUNCTION is_even(n int) RETURNS bool LANGUAGE plpgsql IMMUTABLE \
             AS $$ BEGIN RETURN false; END $$; SET ROLE tenant",
            "23514",
        ),
        (
            checked,
            "RESET ROLE; REVOKE ALL ON FUNCTION is_even FROM PUBLIC; SET ROLE tenant",
            "42501",
        ),
        (stamped, "SET ROLE other", "\nother\n"),
        (
            stamped,
            "RESET ROLE; CREATE OR REPLACE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql \
             AS 'BEGIN NEW.author := 5;RETURN NEW;END'; SET ROLE tenant",
            "\n5\n",
        ),
    ] {
        for _ in 0..3 {
            twins.both("BEGIN");
            assert!(twins.both(sql).ends_with("INSERT 0 1\n"), "{sql}");
            twins.both("ROLLBACK");
        }
        twins.both("BEGIN");
        for step in change.replace("false; END", "false;END").split("; ") {
            assert!(!twins.both(step).contains("ERROR"), "{step}");
        }
        let output = twins.both(sql);
        assert!(output.contains(answer), "{change}: {output}");
        twins.both("ROLLBACK");
    }
    twins.change("ALTER POLICY own ON cached.owned USING (n > 0)");
    assert!(twins.cluster.run(&mut twins.cached, owned).contains("42501"));
}

#[test]
fn parts_check_more_rows_than_a_program_takes() {
    let mut twins = TwinSessions::with_parts();
    for (last, is_valid) in [(10, true), (20_000, false), (20_000, true), (20_010, false)] {
        let bad = if is_valid { -1 } else { last };
        for row in ["checked SELECT i, (i = #)::int", "owned SELECT i, 7, 1 + (i = #)::int"] {
            let row = row.replace('#', &bad.to_string());
            let sql = format!(
                "INSERT INTO {row} FROM generate_series(1, {last}) i ON CONFLICT DO NOTHING"
            );
            assert_eq!(twins.both(&sql).starts_with("INSERT"), is_valid, "{sql}");
        }
    }
}

#[test]
fn a_trigger_reads_a_literal_of_the_clock_in_each_statement() {
    let TwinSessions { cluster, cached, .. } = &mut TwinSessions::with_own(&[
        "CREATE TABLE t (at timestamptz)",
        "CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.at := 'now'; RETURN NEW; END $$",
        "CREATE TRIGGER stamp BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION stamp()",
    ]);
    for _ in 0..3 {
        let output = cluster.run(cached, "INSERT INTO t VALUES (NULL) RETURNING at = now()");
        assert!(output.contains("\nt\n"), "{output}");
    }
}

#[test]
fn arguments_get_the_types_of_the_statement_that_has_the_name_now() {
    let mut twins = TwinSessions::with_own(&[]);
    for (pg_type, expected) in [("int", "\n7\n"), ("text", "\n07\n"), ("date", "2200")] {
        twins.both(&format!("PREPARE p ({pg_type}) AS SELECT $1"));
        ["01", "02", "x", "04"]
            .iter()
            .for_each(|own| _ = twins.both(&format!("EXECUTE p ('{own}')")));
        assert!(twins.repeat("EXECUTE p ('07')").contains(expected), "{pg_type}");
        twins.both("DEALLOCATE p");
    }
    twins.both("PREPARE p (timestamptz) AS SELECT $1 = now()");
    for argument in ["'2027-01-01'", "'2027-01-02'", "'2027-01-03'", "'now'", "now()"] {
        let output = twins.repeat(&format!("EXECUTE p ({argument})"));
        assert_eq!(output.contains("\nt\n"), argument.contains("now"), "{argument}");
    }
}

#[test]
fn each_execution_gets_the_warning_of_its_binding() {
    let mut twins = TwinSessions::with_own(&[
        "CREATE TABLE t (id int PRIMARY KEY, shown text)",
        "INSERT INTO t SELECT generate_series(1, 6)",
        "SET timezone = 'GMT+2'",
    ]);
    for statement in [
        "SELECT to_char(to_timestamp(id), 'TZ') FROM t WHERE id = #",
        "UPDATE t SET shown = to_char(to_timestamp(id), 'TZ') WHERE id = #",
    ] {
        for number in 1..=6 {
            let (output, steps) = twins.count_steps(&statement.replace('#', &number.to_string()));
            assert!(output.starts_with("WARNING"), "{statement}: {output}");
            assert!(number < 6 || steps[0] == 0, "{statement}");
        }
    }
}
