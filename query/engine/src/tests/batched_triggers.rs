//! Tests that one call of a trigger for many rows has the effect of a call for each, and that it makes few statements.

use std::sync::atomic::Ordering;

use super::cluster::Cluster;
use crate::Session;

const TABLES: [&str; 9] = [
    "CREATE TYPE mood AS ENUM ('low', 'high')",
    "CREATE TABLE source (id int PRIMARY KEY, k int, v numeric(6, 2), m mood, tags text[], doc jsonb)",
    "CREATE TABLE log (id serial PRIMARY KEY, op text, was jsonb, now jsonb)",
    "CREATE TABLE copies (op text, LIKE source)",
    "CREATE TABLE last (k bigint PRIMARY KEY, seen text NOT NULL DEFAULT '', n int DEFAULT 0 CHECK (n < 500), code int UNIQUE)",
    "CREATE TABLE child (k bigint REFERENCES last)",
    "CREATE TABLE marks (k int, n int)",
    "INSERT INTO last (k) SELECT generate_series(0, 9)",
    "INSERT INTO marks SELECT i % 10, 0 FROM generate_series(1, 20) i",
];
const ROWS: usize = 40;
const CHANGES: [&str; 3] = [
    "INSERT INTO source SELECT i, nullif(i * 7 % 10, 3), i / 3.0, CASE WHEN i % 2 = 0 THEN 'low'::mood END, ARRAY['a', i::text], \
     jsonb_build_object('i', i) FROM generate_series(1, 40) i",
    "UPDATE source SET v = v + id % 2, m = 'high'",
    "DELETE FROM source",
];
const RESULTS: [&str; 4] = [
    "TABLE log ORDER BY 1",
    "TABLE copies ORDER BY 1, 2",
    "TABLE last ORDER BY 1",
    "TABLE marks ORDER BY 1, 2",
];

/// Two schemas with the same tables. The trigger function of the second has a variable, and so runs for each row.
struct TwinTriggers {
    cluster: Cluster,
    sessions: [Session; 2],
}

impl TwinTriggers {
    fn start() -> Self {
        let cluster = Cluster::start(1);
        let mut sessions = [cluster.session(), cluster.session()];
        for (session, schema) in sessions.iter_mut().zip(["batched", "single"]) {
            cluster.run(session, &format!("CREATE SCHEMA {schema}"));
            cluster.run(session, &format!("SET search_path = {schema}"));
        }
        let mut twins = Self { cluster, sessions };
        TABLES.iter().for_each(|sql| _ = twins.must(sql));
        twins.define("", "RETURN NULL;");
        twins.must("CREATE TRIGGER f AFTER INSERT OR UPDATE OR DELETE ON source FOR EACH ROW EXECUTE FUNCTION f('word')");
        twins
    }

    fn define(&mut self, clauses: &str, body: &str) {
        for (session, variables) in self.sessions.iter_mut().zip(["", "DECLARE unused int;"]) {
            let sql = format!(
                "CREATE OR REPLACE FUNCTION f() RETURNS trigger LANGUAGE plpgsql {clauses} AS $$ {variables} BEGIN {body} END $$"
            );
            assert_eq!(self.cluster.run(session, &sql), "CREATE FUNCTION\n", "{body}");
        }
    }

    /// Returns the common output of a statement, and the number of writes that the triggers of the first schema have made.
    fn both(&mut self, sql: &str) -> (String, usize) {
        let [batched, single] = &mut self.sessions;
        let before = batched.routines.shared.writes.load(Ordering::Relaxed);
        let output = self.cluster.run(batched, sql);
        assert_eq!(output, self.cluster.run(single, sql), "{sql}");
        (output, batched.routines.shared.writes.load(Ordering::Relaxed) - before)
    }

    fn must(&mut self, sql: &str) -> usize {
        let (output, writes) = self.both(sql);
        assert!(!output.contains("ERROR") && !output.contains("WARNING"), "{sql}: {output}");
        writes
    }

    /// Compares the effects of a body for each event, and returns the numbers of its writes.
    fn compare(&mut self, clauses: &str, body: &str) -> [usize; 3] {
        self.define(clauses, body);
        let writes = CHANGES.map(|sql| self.must(sql));
        RESULTS.iter().for_each(|sql| _ = self.must(sql));
        writes
    }
}

#[test]
fn an_insert_runs_once_in_the_branch_of_each_event() {
    let mut twins = TwinTriggers::start();
    for body in [
        "INSERT INTO log (op, was, now) VALUES (TG_OP || TG_TABLE_NAME || TG_ARGV[0], to_jsonb(OLD), to_jsonb(NEW)); RETURN coalesce(NEW, OLD);",
        "IF (TG_OP = 'DELETE') THEN INSERT INTO copies SELECT 'D', OLD.*; RETURN OLD; \
         ELSIF TG_OP IN ('UPDATE') THEN INSERT INTO copies VALUES ('U', NEW.*); ELSE INSERT INTO log (op) SELECT NEW::text; END IF; RETURN NEW;",
        "CASE TG_OP WHEN 'INSERT', 'UPDATE' THEN INSERT INTO log (op, now) VALUES (NEW.m || (OLD.v IS DISTINCT FROM NEW.v)::text, NEW.doc -> 'i'); \
         ELSE BEGIN INSERT INTO log (op, was) VALUES (OLD.tags[2], row_to_json(OLD)); END; END CASE; RETURN NULL;",
    ] {
        assert_eq!(twins.compare("", body), [1; 3], "{body}");
    }
    let body = "INSERT INTO log (op) VALUES (current_user || OLD.k); RETURN NULL;";
    assert_eq!(twins.compare("SECURITY DEFINER SET search_path FROM CURRENT", body), [1; 3]);
}

#[test]
fn one_condition_on_the_row_chooses_the_rows_of_an_insert() {
    let mut twins = TwinTriggers::start();
    for (body, writes) in [
        (
            "IF NEW.v IS DISTINCT FROM OLD.v THEN INSERT INTO log (op) VALUES (NEW.v - OLD.v); END IF; RETURN NULL;",
            [1; 3],
        ),
        (
            "IF NEW.k = 0 THEN RETURN NULL; END IF; INSERT INTO log (op) VALUES (10 / NEW.k); RETURN NULL;",
            [1; 3],
        ),
        (
            "IF NEW.k > 99 THEN INSERT INTO log (missing) VALUES (1 / 0); END IF; RETURN NULL;",
            [0; 3],
        ),
        (
            "IF NEW.id % 2 THEN INSERT INTO log (op) VALUES (NEW.id); END IF; RETURN NULL;",
            [ROWS / 2, ROWS / 2, 0],
        ),
        (
            "IF NEW.k > 4 THEN INSERT INTO log (op) VALUES (1); ELSE INSERT INTO log (op) VALUES (2); END IF; RETURN NULL;",
            [ROWS; 3],
        ),
    ] {
        assert_eq!(twins.compare("", body), writes, "{body}");
    }
}

#[test]
fn the_updates_of_one_key_keep_their_order() {
    let mut twins = TwinTriggers::start();
    for (body, writes) in [
        (
            "UPDATE last SET n = n + 1, seen = seen || NEW.id WHERE k = NEW.k; RETURN NULL;",
            [4, 4, ROWS],
        ),
        (
            "UPDATE last AS l SET (n, seen) = (OLD.id, l.seen || OLD.v) WHERE (OLD.k = l.k) AND n < OLD.id + 5; RETURN NULL;",
            [ROWS, 4, 4],
        ),
        (
            "UPDATE marks SET n = (2 * n + NEW.id) % 1000 WHERE k = NEW.k; RETURN NULL;",
            [4, 4, ROWS],
        ),
        // A later call finds the rows that an earlier one has moved, or those of another key.
        ("UPDATE marks SET k = (k + 1) % 10 WHERE k = NEW.k; RETURN NULL;", [ROWS; 3]),
        ("UPDATE marks SET n = n + 1 WHERE k = NEW.k OR k = 0; RETURN NULL;", [ROWS; 3]),
        (
            "UPDATE marks SET n = (SELECT max(n) + 1 FROM marks) WHERE k = NEW.k; RETURN NULL;",
            [ROWS; 3],
        ),
        ("UPDATE last SET code = NEW.id WHERE k = NEW.k; RETURN NULL;", [ROWS; 3]),
    ] {
        assert_eq!(twins.compare("", body), writes, "{body}");
    }
}

#[test]
fn an_update_that_misses_a_row_is_undone_before_the_single_calls() {
    let mut twins = TwinTriggers::start();
    let update = "UPDATE last SET seen = seen || NEW.id WHERE k = NEW.k";
    let insert = "INSERT INTO last (k, seen) VALUES (NEW.k, 'first')";
    let bodies = [
        format!("{update}; IF NOT FOUND THEN {insert}; END IF; RETURN NEW;"),
        format!(
            "LOOP {update}; IF found THEN RETURN NULL; END IF; BEGIN {insert}; RETURN NULL; EXCEPTION WHEN unique_violation THEN END; END LOOP;"
        ),
    ];
    for (body, start) in bodies.iter().zip([1, 3]) {
        twins.define("", body);
        let rows = |first| {
            format!(
                "INSERT INTO source SELECT {first}00 + i, i % 10 + {start} FROM generate_series(1, {ROWS}) i"
            )
        };
        twins.must("BEGIN");
        assert!(twins.must(&rows(start)) > ROWS, "{body}");
        assert_eq!(twins.must(&rows(start + 1)), 4, "{body}");
        twins.must("COMMIT");
        twins.must("TABLE last ORDER BY 1");
    }
}

#[test]
fn an_error_names_the_line_and_the_text_of_its_statement() {
    let mut twins = TwinTriggers::start();
    for write in [
        "UPDATE last\nSET n = 10 / (NEW.id - 7) -- fails\nWHERE k = NEW.k;",
        "UPDATE last SET n = 10 / (NEW.id - 7) WHERE k = NEW.k; IF NOT FOUND THEN RETURN NEW; END IF;",
        "IF NEW.id\n> 0 THEN\nINSERT INTO log (op) SELECT 10 / (NEW.id - 7); END IF;",
        "INSERT INTO log (op) VALUES (NEW.missing);",
    ] {
        twins.define("", &format!("\nIF TG_OP <> 'DELETE' THEN\n\n{write}\nEND IF; RETURN NULL;"));
        let (output, _) = twins.both(CHANGES[0]);
        assert!(output.contains("ERROR 22012") || output.contains("ERROR 42703"), "{output}");
        RESULTS.iter().for_each(|sql| _ = twins.must(sql));
    }
}

#[test]
fn a_condition_fails_only_for_the_row_of_a_key() {
    let mut twins = TwinTriggers::start();
    twins.define("", "UPDATE own SET n = n + 1 WHERE k = NEW.k AND 10 / d > 0; RETURN NULL;");
    for sql in [
        "BEGIN",
        "CREATE TABLE own (k int PRIMARY KEY, n int, d int)",
        "INSERT INTO own VALUES (1, 0, 1), (2, 0, 0), (3, 0, 1), (4, 0, 1)",
        "INSERT INTO source VALUES (1, 1), (3, 3), (4, 4)",
        "TABLE own ORDER BY 1",
    ] {
        twins.must(sql);
    }
    assert!(twins.both("INSERT INTO source VALUES (5, 1), (6, 2), (7, 4)").0.contains("22012"));
}

#[test]
fn a_write_that_would_mean_something_else_in_a_batch_runs_for_each_row() {
    let mut twins = TwinTriggers::start();
    for body in [
        "INSERT INTO log (op) VALUES (nextval('log_id_seq')); RETURN NULL;",
        "UPDATE last SET n = n + 1 WHERE k = NEW.k AND ctid IS NOT NULL; RETURN NULL;",
    ] {
        assert_eq!(twins.compare("", body), [ROWS; 3], "{body}");
    }
    twins.must("CREATE TABLE same (LIKE source)");
    twins.define("", "INSERT INTO same SELECT *; RETURN NULL;");
    assert!(twins.both(CHANGES[0]).0.contains("42601"));

    twins.define("", "INSERT INTO same VALUES (NEW.id); RETURN NULL;");
    twins.cluster.run(&mut twins.sessions[0], "CREATE ROLE writer");
    for sql in [
        "ALTER TABLE same ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY reads ON same FOR SELECT USING (true)",
        "CREATE POLICY few ON same FOR INSERT WITH CHECK ((SELECT count(*) FROM same) < 2)",
        "GRANT USAGE ON SCHEMA batched, single TO writer",
        "GRANT ALL ON source, same TO writer",
        "SET ROLE writer",
    ] {
        twins.must(sql);
    }
    assert!(twins.both(CHANGES[0]).0.contains("row-level security"));
}
