//! Tests that compiled INSERT statements have the results and errors of planned ones.

use datafusion::common::ScalarValue;
use hypertide_sql::pg_types::pg_type::PgType;

use super::cluster::Cluster;
use crate::{Session, session::compiled::EvaluatedCells};

/// Types of columns, each with cells that need no plan, and with cells that may need one or fail. A semicolon ends a cell.
const CELLS: &[(&str, &str, &str)] = &[
    ("smallint", "1;-32768;'7';1 + 2;- 3;007", "32768;1.5;1e2;true;'x';1 / 0;1 +"),
    (
        "int",
        "-2147483648;(-2147483648);length('ä''b');coalesce(NULL, 2, 1 / 0);2.5::int",
        "2147483647 + 1;$1",
    ),
    (
        "bigint",
        "9223372036854775807;4294967296 * 2;CASE WHEN 1 > 2 THEN 1 / 0 ELSE 3 END",
        "(SELECT 1);count(*);x",
    ),
    ("real", "16777217;0.1;1e-3;'NaN';-0", "1e40;1e-60"),
    (
        "float8",
        "0.12345678901234567891;-0.0;'-0';.5;5.;-1E+300;floor(random());2 ^ 0.5",
        "1e400;1e-400",
    ),
    ("numeric", "1.50;1e3;-0.00;1 / 3.0;round(1.256, 2);'1.5'::numeric(4, 2)", "'x'"),
    ("numeric(5,2)", "1.005;-999.99;1 + 0.555;greatest(1, 2.5)", "999.999;100 * 10"),
    (
        "bool",
        "true;FALSE;'yes';1 IN (1, 2);'a' LIKE 'a%';'-NaN'::float8 > 1",
        "1;'1.5' BETWEEN 1.0 AND 2;false AND 'x'",
    ),
    (
        "text",
        "'';'a''b\\';'),(';'h' || 5;upper('x');nullif('a', 'a')",
        "1.50;true;E'a\\n';'a'\n'b';current_user;concat('a', 1)",
    ),
    ("varchar(3)", "'abc  ';'abcd'::varchar(3);'a' || 'b'", "'abcd';'ab' || 'cd'"),
    ("char(3)", "'a';lower('B')", "'abcd'"),
    (
        "timestamptz",
        "'2026-03-04 05:06';date '3/4/2026' + interval '1 h';to_timestamp(1.5);'infinity'::text::timestamptz",
        "1;'x'",
    ),
    (
        "timestamp(0)",
        "'2026-01-01 00:00:00.6';timestamptz '2026-01-01 00:00:00.6+00'",
        "timestamp(0) '2026-01-01'",
    ),
    (
        "date",
        "'3/4/2026';'2026-01-31'::date + 1;CASE WHEN 1 = 2 THEN ('x' || 'y')::date END",
        "'2026-02-30'",
    ),
    (
        "interval",
        "'90 min';2 * interval '1 day';now() - 'now'::timestamptz",
        "interval '1' hour;'1'::interval hour",
    ),
    ("time", "'1:2';time '23:00' + interval '2 h'", "'25:00'"),
    (
        "jsonb",
        "'{\"b\": 1, \"a\": [2]}';'[1]'::jsonb -> 0;to_jsonb(1.50)",
        "'{';jsonb_build_object('a', 1);to_jsonb(ROW(1))",
    ),
    ("uuid", "'A0EEBC999C0B4EF8BB6D6BB9BD380A11';md5('a')::uuid", "'x'"),
    ("bytea", "'\\x00ff';'ab'::bytea", "'\\xg'"),
    ("inet", "'10.0.0.1/32';'::1'::inet", "'10.1'"),
    ("int[]", "'{1,NULL}';ARRAY[1, 2];ARRAY[]::int[];ARRAY[1.5]", "'{x}';ARRAY['a']"),
    ("numeric(4,1)[]", "'{1.25}';ARRAY[1, 2.55]", "ARRAY[1000]"),
];

/// Two clusters that get the same statements. Only one compiles them.
struct TwinClusters {
    compiled: Session,
    planned: Session,
    clusters: [Cluster; 2],
}

impl TwinClusters {
    fn start() -> Self {
        let clusters = [Cluster::start(1), Cluster::start(1)];
        let [compiled, mut planned] = clusters.each_ref().map(Cluster::session);
        clusters[1].run(&mut planned, "SET hypertide.enable_plan_cache = off");
        Self { compiled, planned, clusters }
    }

    /// Runs a statement in both clusters, and returns their common output.
    fn both(&mut self, sql: &str) -> String {
        let output = self.clusters[0].run(&mut self.compiled, sql);
        assert_eq!(output, self.clusters[1].run(&mut self.planned, sql), "{sql}");
        output
    }

    /// Runs a statement that must succeed.
    fn run(&mut self, sql: &str) -> String {
        let output = self.both(sql);
        assert!(!output.contains("ERROR"), "{sql}: {output}");
        output
    }

    /// Runs a statement in another session of each cluster.
    fn change(&self, sql: &str) {
        for cluster in &self.clusters {
            let output = cluster.run(&mut cluster.session(), sql);
            assert!(!output.contains("ERROR"), "{sql}: {output}");
        }
    }

    /// Like [`TwinClusters::both`], for a statement that must need no plan.
    fn unplanned(&mut self, sql: &str) -> String {
        let session = &self.compiled;
        let needs_no_plan = self.clusters[0].block_on(async {
            let listed = session.parse_ahead(sql).ok()?.listed?;
            let insert = session.compile_insert(&listed, &session.engine.catalog.image()).await?;
            EvaluatedCells::new(&insert, &listed, &session.execution(&[])).await.map(drop)
        });
        let output = self.both(sql);
        assert!(needs_no_plan.is_some(), "{sql}: {output}");
        output
    }
}

#[test]
fn cells_of_all_types_have_the_planned_values() {
    let mut twins = TwinClusters::start();
    twins.run("SET timezone = 'Asia/Tokyo'");
    twins.run("SET datestyle = 'DMY'");
    let columns = CELLS.iter().enumerate().map(|(at, (name, ..))| format!("c{at} {name}"));
    twins.run(&format!("CREATE TABLE t ({})", columns.collect::<Vec<_>>().join(", ")));
    for (at, (_, direct, others)) in CELLS.iter().enumerate() {
        let insert = |cells: &str| {
            format!("INSERT INTO t (c{at}) VALUES ({}) RETURNING c{at}", cells.replace(';', "), ("))
        };
        twins.unplanned(&insert(&format!("{direct};NULL;DEFAULT;{direct}")));
        for cell in direct.split(';').chain(others.split(';')) {
            twins.both(&insert(cell));
        }
    }
}

#[test]
fn defaults_rules_and_conflicts_are_those_of_a_plan() {
    let mut twins = TwinClusters::start();
    for constraint in ["PRIMARY KEY", "NOT NULL"] {
        compare_rules(&mut twins, constraint);
        twins.run("DROP TABLE t");
    }
}

fn compare_rules(twins: &mut TwinClusters, constraint: &str) {
    twins.run(&format!(
        "CREATE TABLE t (k int {constraint}, v numeric(6,2) DEFAULT 1 + 1 CHECK (v < 100), id serial, \
         n bigint GENERATED ALWAYS AS IDENTITY, g float8 GENERATED ALWAYS AS (coalesce(10 / v, 0)) STORED)",
    ));
    for rest in [
        "(k) VALUES (1), (2) RETURNING *",
        "VALUES (3, 4, DEFAULT), (4, DEFAULT, 50), (5, NULL, DEFAULT) RETURNING *, v * 2 AS w, 'x', NULL",
        "VALUES (6, 100)",
        "VALUES (6, 0)",
        "VALUES (NULL, 1)",
        "VALUES (1, 1)",
        "VALUES (6, 1) RETURNING 1 / (k - 6)",
        "VALUES (6, 1) ON CONFLICT (v) DO NOTHING",
        "VALUES (1, 1) ON CONFLICT DO NOTHING RETURNING k",
        "VALUES (1, 5), (7, 5), (3, 1) ON CONFLICT (k) DO UPDATE SET v = t.v + excluded.v WHERE t.v < excluded.v RETURNING *",
        "VALUES (1, 5) ON CONFLICT (k) DO UPDATE SET v = 500",
        "VALUES (1, 5), (1, 6) ON CONFLICT (k) DO UPDATE SET v = DEFAULT",
        "(k, n) OVERRIDING SYSTEM VALUE VALUES (8, 80) RETURNING *",
    ] {
        twins.unplanned(&format!("INSERT INTO t {rest}"));
    }
    for rest in
        ["(k, n) VALUES (9, 1)", "(k, g) VALUES (9, NULL)", "(k, v) VALUES (9)", "VALUES ('x')"]
    {
        assert!(twins.both(&format!("INSERT INTO t {rest}")).contains("ERROR"));
    }
    twins.run("SELECT *, currval('t_id_seq'), lastval() FROM t ORDER BY k, n");
}

#[test]
fn each_execution_reads_the_clock_and_each_row_is_random() {
    let mut twins = TwinClusters::start();
    twins.run("CREATE TABLE t (a timestamptz CHECK (a = now()), r float8, u uuid DEFAULT gen_random_uuid(), d timestamptz DEFAULT now())");
    let insert = format!(
        "INSERT INTO t VALUES {} RETURNING d = now()",
        ["(now(), random() * 2)"; 3].join(",")
    );
    twins.unplanned(&insert);
    twins.run("BEGIN");
    twins.unplanned(&insert);
    twins.unplanned(&insert);
    twins.run("INSERT INTO t VALUES ('now', random())");
    twins.run("COMMIT");
    let counts = twins
        .run("SELECT count(DISTINCT a), count(DISTINCT r), count(DISTINCT u) FROM t WHERE a = d");
    assert!(counts.contains("\n2|10|10\n"), "{counts}");
    let rows: Vec<String> = (0..10_000).map(|row| format!("(now(), {row} + 1)")).collect();
    let large = format!("INSERT INTO t VALUES {} RETURNING r", rows.join(","));
    let output = twins.clusters[0].run(&mut twins.compiled, &large);
    assert!(output.lines().skip(1).map_while(|line| line.parse::<i32>().ok()).eq(1..=10_000));
}

#[test]
fn statements_follow_definitions_settings_and_rights() {
    let mut twins = TwinClusters::start();
    let insert = "INSERT INTO t (a, v) VALUES ('1/2/2026'::date, 5) RETURNING t.*";
    twins.run("CREATE TABLE t (a timestamptz, v int)");
    twins.run("PREPARE p AS INSERT INTO t (a, v) VALUES ('1/2/2026', $1) RETURNING a, $1 + 1");
    assert!(twins.compiled.named["p"].listed.is_some());
    for step in [
        "SET timezone = 'Asia/Tokyo'",
        "SET datestyle = 'DMY'",
        "ALTER TABLE t ADD COLUMN w int DEFAULT 1",
        "ALTER TABLE t ALTER COLUMN w SET DEFAULT 2",
        "ALTER TABLE t ADD CONSTRAINT c CHECK (w < 3)",
        "ALTER TABLE t ALTER COLUMN w SET DEFAULT 3",
        "ALTER TABLE t DROP CONSTRAINT c",
        "ALTER TABLE t ADD CONSTRAINT c CHECK (w < 4)",
        "ALTER TABLE t DROP COLUMN v",
        "ALTER TABLE t ADD COLUMN v numeric(3,1)",
        "CREATE SCHEMA s",
        "SET search_path = s, public",
        "CREATE TABLE s.t (v text UNIQUE, a timestamptz)",
        "SET search_path = public",
        "CREATE ROLE r",
        "SET ROLE r",
        "GRANT pg_write_all_data TO r",
        "GRANT pg_read_all_data TO r",
        "REVOKE pg_write_all_data FROM r",
        "SET ROLE NONE",
        "SET default_transaction_read_only = on",
        "SET default_transaction_read_only = off",
    ] {
        if step.starts_with("SET") {
            drop(twins.run(step))
        } else {
            twins.change(step)
        }
        twins.both(insert);
        twins.both("EXECUTE p (6)");
    }
    for step in ["BEGIN", "ALTER TABLE t ADD COLUMN x int DEFAULT 3", "ROLLBACK"] {
        twins.run(step);
        twins.unplanned(insert);
    }
    twins.run("SELECT * FROM t ORDER BY a, v, w");
}

#[test]
fn parameters_have_the_types_that_the_binder_gives_them() {
    let mut twins = TwinClusters::start();
    twins.run("CREATE TABLE t (a bigint, b varchar(5))");
    let numbers = |values: &[i64]| values.iter().copied().map(ScalarValue::from).collect();
    let cases: [(_, &[_], Vec<ScalarValue>); 7] = [
        (
            "($2, $1), ($3, 'x') RETURNING *",
            &[],
            vec!["a".into(), 1_i64.into(), ScalarValue::Int64(None)],
        ),
        ("($1), ($2), ($3 + 1)", &[Some(PgType::INT2)], vec![2_i16.into(), 3_i64.into(), 4.into()]),
        ("($1, $1)", &[], numbers(&[6])),
        ("($2), ($1) RETURNING a + $3", &[], numbers(&[7, 8, 9])),
        ("(1, $1)", &[], vec!["too long".into()]),
        ("($2)", &[], Vec::new()),
        ("($1)", &[Some(PgType::TEXT)], Vec::new()),
    ];
    for (rows, hints, values) in cases {
        let run = async |session: &mut Session| {
            let prepared = session.prepare(&format!("INSERT INTO t VALUES {rows}"), hints).await?;
            session.execute(&prepared, values.clone()).await?;
            Ok::<_, hypertide_runtime::Error>((prepared.parameters, prepared.columns))
        };
        let compiled = twins.clusters[0].block_on(run(&mut twins.compiled));
        assert_eq!(compiled, twins.clusters[1].block_on(run(&mut twins.planned)), "{rows}");
    }
    assert!(twins.run("SELECT * FROM t ORDER BY a").ends_with("SELECT 8\n"));
}
