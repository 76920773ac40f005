//! Indexes of ordinary tables: they give the same answers as scans, read few blocks, and appear in plans.

mod branches;
mod open_keys;
mod orders;
mod time_keys;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{cluster::Cluster, series_queries::sum_counter};
use crate::Session;

/// Enough for three blocks, of which zone maps exclude none.
const ROWS: u64 = 17_000;

fn must(cluster: &Cluster, session: &mut Session, sql: &str) -> String {
    let output = cluster.run(session, sql);
    assert!(!output.contains("ERROR"), "{sql}: {output}");
    output
}

fn start() -> (Cluster, Session) {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    for sql in [
        // A repeated query must reach the index again.
        "SET hypertide.enable_lookup_cache = off",
        "CREATE TABLE t (id int PRIMARY KEY, mail text, team bigint, code char(8), gone bool)",
        &format!(
            "INSERT INTO t SELECT n, 'M' || k, k % 1000, k, false \
             FROM generate_series(1, {ROWS}) n, LATERAL (SELECT n * 7919 % {ROWS} AS k) x"
        ),
        "CREATE UNIQUE INDEX by_mail ON t (lower(mail)) WHERE NOT gone",
        "CREATE INDEX by_team ON t (team, id)",
        "CREATE INDEX by_code ON t USING hash (code)",
    ] {
        let output = must(&cluster, &mut session, sql);
        assert!(!output.contains("no effect"), "{output}");
    }
    cluster.flush();
    (cluster, session)
}

/// Runs some statements, and returns sessions that use programs, plans with indexes, and scans.
fn sessions_of(statements: &[&str]) -> (Cluster, [Session; 3]) {
    let cluster = Cluster::start(1);
    let [mut cached, mut planning, mut scanning] = [0; 3].map(|_| cluster.session());
    must(&cluster, &mut planning, "SET hypertide.enable_plan_cache = off");
    must(&cluster, &mut scanning, "SET hypertide.enable_indexes = off");
    for sql in statements {
        must(&cluster, &mut cached, sql);
    }
    cluster.flush();
    (cluster, [cached, planning, scanning])
}

fn compare(cluster: &Cluster, [cached, planning, scanning]: &mut [Session; 3], query: &str) {
    let expected = must(cluster, scanning, query);
    (0..4).for_each(|_| assert_eq!(must(cluster, cached, query), expected, "{query}"));
    assert_eq!(must(cluster, planning, query), expected, "{query}");
}

#[test]
fn binary_searches_in_ascending_columns_find_what_scans_find() {
    let (cluster, mut sessions) = sessions_of(&[
        "CREATE TABLE s (id int PRIMARY KEY, third bigint, name text, gap int, wave int)",
        "INSERT INTO s SELECT 2 * n, n / 3, lpad(n::text, 5, '0'), nullif(n, 9), n # 1 FROM generate_series(0, 8999) n",
        "CREATE INDEX ON s (third)",
        "CREATE INDEX ON s (name)",
        "CREATE INDEX ON s (gap)",
        "CREATE INDEX ON s (wave)",
    ]);
    for (condition, count) in [
        ("id IN (0, 1, 16382, 16384, 17998, 17999)", 4),
        ("id IN (8, 8, 4, 5, 5000000000)", 2),
        ("third IN (2730, 0)", 6),
        ("third = 4 AND id IN (24, 30)", 1),
        ("name IN ('08191', '0819', '08192')", 2),
        ("gap IN (0, 9, 10)", 2),
        ("wave IN (6, 7)", 2),
    ] {
        let query = format!("SELECT id FROM s WHERE {condition} ORDER BY id");
        compare(&cluster, &mut sessions, &query);
        let rows = must(&cluster, &mut sessions[0], &query);
        assert!(rows.ends_with(&format!("SELECT {count}\n")), "{query}: {rows}");
    }
}

/// Returns the number of rows that the scan of a query gives to the operators above.
fn rows_scanned(cluster: &Cluster, session: &mut Session, query: &str) -> u64 {
    let plan = must(cluster, session, &format!("EXPLAIN (ANALYZE, VERBOSE) {query}"));
    sum_counter(&plan, "ChunkScanExec", "rows=")
}

/// Returns the number of blocks that all scans of a query read.
fn blocks_read(cluster: &Cluster, session: &mut Session, query: &str) -> u64 {
    let plan = must(cluster, session, &format!("EXPLAIN (ANALYZE, VERBOSE) {query}"));
    let number = |word: &str| word.split_once('=').unwrap().1.parse::<u64>().unwrap();
    let read = plan.lines().filter_map(|line| {
        let mut words = line.split(' ').skip_while(|word| !word.starts_with("blocks="));
        Some(number(words.next()?) - number(words.next()?))
    });
    read.sum()
}

#[test]
fn plans_name_their_indexes_and_read_only_the_blocks_with_rows() {
    let (cluster, mut session) = start();
    let join =
        "SELECT c.mail FROM t a JOIN t b ON b.id = a.team JOIN t c ON c.id = b.team WHERE a.id = 9";
    for (query, index, blocks) in [
        ("SELECT * FROM t WHERE id = 9", "t_pkey", 1),
        ("SELECT * FROM t WHERE id = ANY (ARRAY[9, 10])", "t_pkey", 1),
        ("SELECT id FROM t WHERE lower(mail) = 'm77' AND NOT gone", "by_mail", 1),
        ("SELECT count(*) FROM t WHERE lower(mail) IN ('m77', 'none')", "by_mail", 1),
        ("SELECT * FROM t WHERE id = ANY (ARRAY[9, NULL]::bigint[])", "t_pkey", 1),
        ("SELECT * FROM t WHERE id IN (9, 5000000000)", "t_pkey", 1),
        ("SELECT * FROM t WHERE id IS NOT DISTINCT FROM 9", "t_pkey", 1),
        (
            "SELECT id FROM t WHERE lower(mail) IN (SELECT unnest(ARRAY['m77', 'none']))",
            "by_mail",
            1,
        ),
        ("SELECT mail FROM t WHERE code = '77'", "by_code", 1),
        ("SELECT mail FROM t WHERE team = 1000 - 1 AND id < 8000", "by_team, t_pkey", 1),
        (join, "t_pkey", 3),
        ("SELECT * FROM t WHERE id = ANY (ARRAY(SELECT team FROM t WHERE id = 9))", "t_pkey", 2),
        (
            "SELECT b.mail FROM t a JOIN t b ON b.id = ANY (ARRAY[a.team, 5]) WHERE a.id = 9",
            "t_pkey",
            2,
        ),
        ("SELECT * FROM t WHERE ctid = (SELECT ctid FROM t WHERE id = 9)", "t_pkey", 2),
        ("SELECT * FROM t WHERE ctid = ANY (ARRAY(SELECT ctid FROM t WHERE id < 3))", "t_pkey", 2),
    ] {
        let plan = must(&cluster, &mut session, &format!("EXPLAIN {query}"));
        assert!(plan.contains(&format!("Indexes: {index}\n")), "{query}: {plan}");
        must(&cluster, &mut session, query);
        assert_eq!(blocks_read(&cluster, &mut session, query), blocks, "{query}");
    }
    let locking = "EXPLAIN SELECT id FROM t ORDER BY team LIMIT 1 FOR UPDATE SKIP LOCKED";
    assert!(must(&cluster, &mut session, locking).contains("Indexes: by_team\n"));
    let others = "SELECT FROM t WHERE id < 4 AND id <> ALL (ARRAY[1, 5000000000])";
    assert!(must(&cluster, &mut session, others).ends_with("SELECT 2\n"));
    let query = "SELECT id FROM t WHERE lower(mail) = 'm77'";
    for sql in ["SET hypertide.enable_indexes = off", "RESET ALL; DROP INDEX by_mail"] {
        sql.split("; ").for_each(|sql| _ = must(&cluster, &mut session, sql));
        assert!(!must(&cluster, &mut session, &format!("EXPLAIN {query}")).contains("Indexes"));
        assert_eq!(blocks_read(&cluster, &mut session, query), 3, "{sql}");
    }
}

#[test]
fn an_index_finds_ranges_of_texts_and_the_first_rows_of_an_order() {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    // Each block has the least and the greatest values but for a few, so that zone maps exclude none.
    let rows = "SELECT n, k, 'w' || lpad(k::text, 6, '0') FROM generate_series(0, 49999) n, \
                LATERAL (SELECT CASE n % 1000 WHEN 0 THEN 500 WHEN 1 THEN 49000 ELSE n * 7 % 50000 END AS k) x";
    for sql in [
        "CREATE TABLE w (id int PRIMARY KEY, n int, word text)",
        &format!("INSERT INTO w {rows}"),
        "CREATE INDEX by_word ON w (word)",
        "CREATE INDEX by_n ON w (n)",
        "CREATE INDEX unused ON w (upper(word))",
    ] {
        must(&cluster, &mut session, sql);
    }
    cluster.flush();
    let queries = [
        ("SELECT id FROM w WHERE word BETWEEN 'w020001' AND 'w020009' ORDER BY id", "by_word"),
        ("SELECT word FROM w WHERE word > 'w030000' ORDER BY word LIMIT 3", "by_word"),
        ("SELECT word FROM w ORDER BY word DESC NULLS LAST LIMIT 3", "by_word"),
        ("SELECT n FROM w WHERE n > 20000 ORDER BY n LIMIT 3", "by_n"),
        ("SELECT n FROM w ORDER BY n LIMIT 3", "by_n"),
    ];
    let compare = |session: &mut _| {
        for (query, index) in queries {
            must(&cluster, session, "SET hypertide.enable_indexes = off");
            let expected = must(&cluster, session, query);
            must(&cluster, session, "RESET hypertide.enable_indexes");
            (0..3).for_each(|_| assert_eq!(must(&cluster, session, query), expected, "{query}"));
            let plan = must(&cluster, session, &format!("EXPLAIN {query}"));
            assert!(plan.contains(&format!("Indexes: {index}\n")), "{query}: {plan}");
        }
    };
    compare(&mut session);
    // The INSERT has checked its keys by the primary key.
    let shown = "SELECT indexrelname, idx_scan > 0 AS used, pg_relation_size(indexrelid) > 50000 * 8 AS built FROM pg_stat_user_indexes ORDER BY 1";
    assert_eq!(
        must(&cluster, &mut session, shown),
        "indexrelname|used|built\nby_n|t|t\nby_word|t|t\nunused|f|f\nw_pkey|t|f\nSELECT 4\n"
    );
    let sums = "SELECT pg_indexes_size('w') = pg_relation_size('by_n') + pg_relation_size('by_word') AS indexes, \
                pg_total_relation_size('w') > pg_indexes_size('w') AS total, idx_scan > seq_scan AS scans FROM pg_stat_user_tables";
    assert_eq!(must(&cluster, &mut session, sums), "indexes|total|scans\nt|t|t\nSELECT 1\n");
    let together = "SELECT sum(pg_relation_size(oid)) = pg_total_relation_size('w') AS same FROM pg_class WHERE relname IN ('w', 'by_n', 'by_word')";
    assert_eq!(must(&cluster, &mut session, together), "same\nt\nSELECT 1\n");
    for change in [
        "DELETE FROM w WHERE n < 300 OR n > 49700 OR n BETWEEN 30000 AND 30100",
        "UPDATE w SET n = NULL, word = NULL WHERE n <> 700",
    ] {
        must(&cluster, &mut session, change);
        compare(&mut session);
    }
}

#[test]
fn indexes_serve_nulls_that_come_first_floats_numerics_and_the_inner_side_of_a_join() {
    let cluster = Cluster::start(1);
    let [mut session, mut scanning] = [0; 2].map(|_| cluster.session());
    must(&cluster, &mut scanning, "SET hypertide.enable_pushdown = off");
    for sql in [
        "CREATE TABLE w (id int PRIMARY KEY, n int, f float8, r real, d numeric)",
        &format!(
            "INSERT INTO w SELECT i, k, k / 4.0, k, k / 10.0 FROM generate_series(1, {ROWS}) i, LATERAL (SELECT i * 7919 % {ROWS} - 99 AS k) x"
        ),
        "CREATE TABLE few AS SELECT generate_series(1, 3000) AS id",
    ] {
        must(&cluster, &mut session, sql);
    }
    for column in ["n", "f", "r", "d"] {
        must(&cluster, &mut session, &format!("CREATE INDEX by_{column} ON w ({column})"));
    }
    cluster.flush();
    for change in [
        "ANALYZE",
        "UPDATE w SET n = NULL, f = NULL WHERE id IN (5, 9000)",
        "INSERT INTO w (id, f, r, d) VALUES (-1, 'NaN', 'NaN', 'NaN'), (-2, '-0', '-0', 0), (-3, -'NaN'::float8, 1, 1)",
        "UPDATE w SET n = NULL WHERE id % 10 = 0",
    ] {
        must(&cluster, &mut session, change);
        for (query, index) in [
            ("n FROM w ORDER BY n DESC LIMIT 4", "by_n"),
            ("n, id FROM w ORDER BY n NULLS FIRST, id DESC LIMIT 3 OFFSET 1", "by_n"),
            ("n FROM w WHERE n < 500 ORDER BY n DESC LIMIT 3", "by_n"),
            ("f, id FROM w ORDER BY f DESC, id LIMIT 6", "by_f"),
            ("r FROM w ORDER BY r LIMIT 3", "by_r"),
            ("id FROM w WHERE f = 0 ORDER BY id", "by_f"),
            ("id FROM w WHERE f > 4224 ORDER BY id", "by_f"),
            ("id FROM w WHERE r BETWEEN -1.5 AND 2 ORDER BY id", "by_r"),
            ("id FROM w WHERE d BETWEEN -0.2 AND 0.30 ORDER BY id", "by_d"),
            ("w.* FROM few JOIN w ON w.id = few.id + 1 WHERE few.id = 7", "w_pkey"),
        ] {
            let query = &format!("SELECT {query}");
            let expected = must(&cluster, &mut scanning, query);
            (0..3)
                .for_each(|_| assert_eq!(must(&cluster, &mut session, query), expected, "{query}"));
            let plan = must(&cluster, &mut session, &format!("EXPLAIN {query}"));
            assert!(plan.contains(&format!("Indexes: {index}\n")), "{query}: {plan}");
            must(&cluster, &mut session, "SET hypertide.enable_plan_cache = off");
            assert_eq!(must(&cluster, &mut session, query), expected, "{query}");
            must(&cluster, &mut session, "RESET ALL");
        }
        let unbuilt =
            "SELECT indexrelname FROM pg_stat_user_indexes WHERE pg_relation_size(indexrelid) = 0";
        if change == "ANALYZE" {
            assert_eq!(must(&cluster, &mut session, unbuilt), "indexrelname\nw_pkey\nSELECT 1\n");
        }
    }
}

/// Checks that an index on `key` finds rows, orders and joins, in plans and in programs. `value` rises with `k`.
fn check_index(column_type: &str, value: &str, key: &str) {
    let cluster = Cluster::start(1);
    let [mut session, mut planning, mut scanning] = [0; 3].map(|_| cluster.session());
    must(&cluster, &mut planning, "SET hypertide.enable_plan_cache = off");
    must(&cluster, &mut scanning, "SET hypertide.enable_pushdown = off");
    let of = |k: &str| format!("({})::{column_type}", value.replace('k', k));
    // The first block has the least and the greatest values, and zone maps exclude none for others.
    let spread = format!(
        "(CASE WHEN i <= 300 THEN i WHEN i <= 600 THEN 30000 + i ELSE 1000 + i * 7919 % {ROWS} END)"
    );
    for sql in [
        &format!("CREATE TABLE w (id int PRIMARY KEY, old {column_type})"),
        &format!("INSERT INTO w SELECT i, {} FROM generate_series(1, {ROWS}) i", of(&spread)),
        &format!("CREATE TABLE few AS SELECT {} AS v", of("8000")),
        "ALTER TABLE w RENAME old TO v",
        &format!("CREATE INDEX by_v ON w ({key})"),
    ] {
        must(&cluster, &mut session, sql);
    }
    cluster.flush();
    let key_of = |value: &str| key.replace('v', value);
    let queries = [
        format!("SELECT * FROM w WHERE {key} = {}", key_of(&of("8000"))),
        format!("SELECT {key}, id FROM w ORDER BY 1 DESC, 2 LIMIT 3"),
        format!(
            "SELECT id FROM w WHERE {key} > {} ORDER BY {key} LIMIT 2 OFFSET 1",
            key_of(&of("50"))
        ),
        format!("SELECT id FROM few JOIN w ON {} = {}", key_of("w.v"), key_of("few.v")),
    ];
    for change in ["ANALYZE", "UPDATE w SET v = NULL WHERE id BETWEEN 40 AND 70 OR id = 9000"] {
        must(&cluster, &mut session, change);
        for query in &queries {
            let expected = must(&cluster, &mut scanning, query);
            (0..3)
                .for_each(|_| assert_eq!(must(&cluster, &mut session, query), expected, "{query}"));
            assert_eq!(must(&cluster, &mut planning, query), expected, "{query}");
            let plan = must(&cluster, &mut session, &format!("EXPLAIN {query}"));
            assert!(plan.contains("Indexes: by_v\n"), "{query}: {plan}");
            if change == "ANALYZE" {
                let tables = 1 + u64::from(query.contains("JOIN"));
                assert_eq!(blocks_read(&cluster, &mut session, query), tables, "{query}");
            }
        }
    }
}

#[test]
fn indexes_serve_times_of_day_floats_and_bytes() {
    check_index("time", "time '00:00' + k * interval '1 s'", "v");
    check_index("float8", "k", "v");
    check_index("bytea", "(100000 + k)::text", "v");
}

#[test]
fn indexes_serve_types_that_are_compared_by_a_key() {
    check_index("numeric", "k - 9.5", "v");
    check_index("interval", "k * interval '1 hour'", "v");
}

#[test]
fn indexes_serve_expressions() {
    check_index("text", "'M' || 100000 + k", "lower(v)");
}

#[test]
fn the_first_rows_of_an_expression_include_stored_nulls_and_pass_all_conditions() {
    let (cluster, mut session) = start();
    let mut scanning = cluster.session();
    must(&cluster, &mut scanning, "SET hypertide.enable_indexes = off");
    for sql in [
        "CREATE INDEX ON t (nullif(team, 7))",
        "CREATE INDEX by_gone ON t (gone)",
        "UPDATE t SET gone = id = 77",
    ] {
        must(&cluster, &mut session, sql);
    }
    cluster.flush();
    for query in [
        "SELECT id FROM t ORDER BY nullif(team, 7) DESC, id LIMIT 20",
        "SELECT id FROM t WHERE mail LIKE 'M12%' ORDER BY nullif(team, 7), id LIMIT 5",
        "SELECT id FROM t WHERE id % 4000 = 0 ORDER BY code LIMIT 5",
        "SELECT id FROM t ORDER BY gone DESC, id LIMIT 2",
        "SELECT id FROM t WHERE gone",
        "SELECT id FROM t WHERE gone IS TRUE",
        "SELECT id FROM t WHERE lower(mail) IN (SELECT 'm' || generate_series(1, 3)) ORDER BY id",
    ] {
        let expected = must(&cluster, &mut scanning, query);
        (0..4).for_each(|_| assert_eq!(must(&cluster, &mut session, query), expected, "{query}"));
        must(&cluster, &mut session, "SET hypertide.enable_plan_cache = off");
        assert_eq!(must(&cluster, &mut session, query), expected, "{query}");
        must(&cluster, &mut session, "RESET ALL");
    }
    assert!(
        must(&cluster, &mut session, "EXPLAIN SELECT id FROM t WHERE gone IS TRUE")
            .contains("Indexes: by_gone\n")
    );
}

#[test]
fn a_key_of_floats_has_one_zero_and_one_nan() {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    for sql in [
        "CREATE TABLE p (f float8 PRIMARY KEY)",
        "CREATE TABLE c (f float8 REFERENCES p)",
        "INSERT INTO p VALUES ('-0'), (-'NaN'::float8), (1.5)",
    ] {
        must(&cluster, &mut session, sql);
    }
    for value in ["0", "-0", "NaN", "1.5"].repeat(2) {
        let output = cluster.run(&mut session, &format!("INSERT INTO p VALUES ('{value}')"));
        assert!(output.contains("23505"), "{value}: {output}");
        must(&cluster, &mut session, &format!("INSERT INTO c VALUES ('{value}')"));
        let update = format!("UPDATE p SET f = f WHERE f = '{value}'");
        assert_eq!(must(&cluster, &mut session, &update), "UPDATE 1\n");
        if value == "1.5" {
            cluster.flush();
        }
    }
    for _ in 0..3 {
        assert!(
            must(&cluster, &mut session, "SELECT * FROM c JOIN p USING (f)")
                .ends_with("SELECT 8\n")
        );
    }
}

fn random_change(step: u64, key: u64, below: &mut impl FnMut(u64) -> u64) -> String {
    let new =
        format!("INSERT INTO t VALUES ({}, 'm{key}', {key}, '{key}', false)", ROWS + below(9));
    match below(12) {
        0 => new,
        1 => format!("{new} ON CONFLICT DO NOTHING"),
        2 => format!("{new} ON CONFLICT (lower(mail)) WHERE NOT gone DO UPDATE SET team = {step}"),
        3 => format!("UPDATE t SET gone = true WHERE lower(mail) = 'm{key}'"),
        4 => format!("UPDATE t SET team = team + 1, code = '{}' WHERE team = {key}", key + 1),
        5 => format!("DELETE FROM t WHERE code = '{key}'"),
        6 => "BEGIN".to_owned(),
        7 => "SAVEPOINT s".to_owned(),
        8 => "ROLLBACK TO s".to_owned(),
        9 => format!("ALTER TABLE t ADD COLUMN c{step} int DEFAULT {step}"),
        _ => "COMMIT".to_owned(),
    }
}

#[test]
fn random_histories_give_the_same_answers_with_and_without_indexes() {
    let (indexed, mut indexed_session) = start();
    let (scanned, mut scanned_session) = start();
    must(&scanned, &mut scanned_session, "SET hypertide.enable_indexes = off");
    let mut compare = |sql: &str| {
        let expected = scanned.run(&mut scanned_session, sql);
        assert!(!expected.contains("XX000"), "{sql}: {expected}");
        assert_eq!(indexed.run(&mut indexed_session, sql), expected, "{sql}");
    };
    let mut draws = 0_u64;
    let mut below = |end| {
        draws += 1;
        xxh3_64_with_seed(&draws.to_le_bytes(), 1) % end
    };
    for step in 0..70 {
        let key = below(6);
        compare(&random_change(step, key, &mut below));
        let condition = match below(6) {
            0 => format!("lower(mail) = 'm{key}'"),
            1 => format!("upper(mail) IN ('M{key}', 'M9')"),
            2 => format!("team BETWEEN {key} AND 4"),
            3 => format!("team = {key} AND code = '{key}'"),
            4 => format!("code = '{key}  ' AND 1 / (id - {}) = 0", ROWS * 2),
            _ => format!("team IN (SELECT team FROM t WHERE code = '{key}')"),
        };
        compare(&format!("SELECT * FROM t WHERE {condition} ORDER BY id"));
        if below(8) == 0 {
            indexed.flush();
        }
    }
    // The names that chunk stores know are now those of other columns.
    for sql in ["COMMIT", "ALTER TABLE t RENAME id TO n", "ALTER TABLE t RENAME team TO id"] {
        compare(sql);
    }
    compare("SELECT n FROM t WHERE id = 7 ORDER BY n");
    compare("SELECT id FROM t WHERE n = 7");
}
