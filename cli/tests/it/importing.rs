//! `hypertide import` from a real PostgreSQL, which also stands in for TimescaleDB.

mod postgres_server;

use self::postgres_server::PostgresServer;
use crate::{
    cluster::{Cluster, connect_to, run_ok},
    loading::{answer, assert_output},
};

fn script(name: &str) -> String {
    let path = format!("{}/tests/import/{name}.sql", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect("it exists")
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_postgres_work_as_before() {
    let server = PostgresServer::start();
    let source = server.connect().await;
    answer(&source, &script("postgres")).await;
    let cluster = Cluster::start(1, 1);
    let target = cluster.connect("a1").await;
    let url = server.url();
    let command = ["import", &url, "--hypertable", "levels.time", "--dry-run"];
    let remarks = [
        "view public.words",
        "place: it becomes text",
        "attribute CREATEDB of role visitor",
        "predefined roles of namesake",
    ];
    answer(&target, "CREATE ROLE namesake").await;
    assert_output(&cluster.run(&command), 0, &remarks);
    let traces = "SELECT nspname FROM pg_namespace WHERE nspname ~ 'import|Water' UNION SELECT rolname FROM pg_roles WHERE rolname = 'keeper' ORDER BY 1";
    assert_eq!(answer(&target, traces).await, "");
    assert_output(&cluster.run(&command[..4]), 0, &["1 hypertable", "imported 207 rows"]);
    assert_eq!(answer(&target, traces).await, "Water works keeper");
    for statement in script("postgres_uses").lines().skip(1) {
        assert_eq!(
            answer(&target, statement).await,
            answer(&source, statement).await,
            "{statement}"
        );
    }
    assert_eq!(
        answer(&target, "SELECT has_table_privilege('visitor', 'secret_notes', 'SELECT'), has_table_privilege('namesake', 'rain', 'SELECT')").await,
        "t|f"
    );
    assert_output(
        &cluster.run(&command[..4]),
        1,
        &["already has", "table public.sites", "nothing was changed"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_timescale_keep_their_settings() {
    let server = PostgresServer::start();
    let source = server.connect().await;
    let cluster = Cluster::start(1, 1);
    for (name, database) in [("timescale", "hypertide"), ("timescale_upgrade", "postgres")] {
        answer(&source, &script(name)).await;
        let output = cluster.run(&["import", &server.url(), "--database", database]);
        assert_output(
            &output,
            0,
            &["2 hypertables", "5 jobs", "policy_reorder", "daily_history: 1 row"],
        );
        if name == "timescale" {
            assert_output(
                &output,
                0,
                &["no snapshot covers", "replication factor is 1 instead of 2"],
            );
        }
        let target = connect_to(&cluster.endpoint("a1", "pg"), database).await;
        for line in script("timescale_answers").lines().skip(1) {
            let (query, expected) = line.split_once("; -- ").expect("it has an answer");
            assert_eq!(answer(&target, query).await, expected, "{query}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn views_answer_as_at_the_source_whatever_became_of_their_raw_rows() {
    let server = PostgresServer::start();
    let source = server.connect().await;
    for name in ["timescale", "timescale_upgrade", "timescale_history"] {
        answer(&source, &script(name)).await;
    }
    let cluster = Cluster::start(1, 1);
    let phrases = [
        "view public.scaled: it becomes a table",
        "public.days: equal but for 1 bucket",
        "6 buckets from '2021-04-28 00:00:00+00' to '2021-05-05 00:00:00+00'",
        "public.totals: equal",
        "a UNION ALL with public.days_history would count buckets twice",
    ];
    assert_output(&cluster.run(&["import", &server.url(), "--pause-jobs"]), 0, &phrases);
    let target = cluster.connect("a1").await;
    let alike = "SELECT b, \"Meter\", count, avg::numeric(9, 6) FROM days WHERE b < now() ORDER BY 1, 2; \
                 SELECT * FROM months WHERE b < now() ORDER BY 1; TABLE scaled ORDER BY 1; TABLE totals; TABLE peak; \
                 SELECT id::text FROM events ORDER BY 1; SELECT day_of('2021-05-06 07:00+00')";
    assert_eq!(answer(&target, alike).await, answer(&source, alike).await);

    // The bucket that has not ended takes further rows, and a refresh loses no history.
    answer(&target, "INSERT INTO power VALUES ('2200-01-01', 1, 1)").await;
    answer(&target, "CALL refresh_continuous_aggregate('days', '2000-01-01', NULL, force => true)")
        .await;
    assert_eq!(answer(&target, alike).await, answer(&source, alike).await);
    for (query, expected) in [
        ("SELECT count FROM days WHERE b > now()", "3"),
        ("SELECT count(*) FROM days_history", "13"),
        (
            "SELECT matviewname FROM pg_matviews WHERE matviewname IN ('peak', 'totals') ORDER BY 1",
            "peak totals",
        ),
        (
            "SELECT count(*), bool_or(scheduled), to_regclass('_hyper_4_1_chunk_compressed') FROM timescaledb_information.jobs",
            "5|f|",
        ),
        (
            "SELECT attname FROM timescaledb_information.compression_settings WHERE segmentby_column_index = 1 ORDER BY 1",
            "Meter Site",
        ),
    ] {
        assert_eq!(answer(&target, query).await, expected, "{query}");
    }

    let hides_bucket = "CALL pg_temp.add_aggregate('counts', 'public.power', true, \
        $$SELECT count(*) FROM public.power GROUP BY extensions.time_bucket('1 day'::interval, time)$$); \
        DELETE FROM power WHERE time < '2021-05-04'";
    answer(&source, hides_bucket).await;
    let output = cluster.run(&["import", &server.url(), "--database", "postgres"]);
    assert_output(&output, 1, &["DIFFERS, and only public.counts_history has the source's rows"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_import_ends_at_its_last_snapshot() {
    let server = PostgresServer::start();
    let source = server.connect().await;
    let tables = "CREATE TABLE keyed AS SELECT n, repeat('x', 1000) AS x FROM generate_series(1, 2000) n; \
                  CREATE TABLE paged AS TABLE keyed; ALTER TABLE keyed ADD PRIMARY KEY (n); ANALYZE keyed; \
                  CREATE TABLE grid AS SELECT '{{1}}'::int[] AS cells";
    answer(&source, tables).await;
    let cluster = Cluster::start(1, 1);
    let target = cluster.connect("a1").await;
    let import = || cluster.run(&["import", &server.url(), "--clients", "1", "--piece-mib", "1"]);
    assert_output(&import(), 1, &["copy public.grid", "the same command continues"]);
    answer(&source, "ALTER TABLE grid ADD extra int").await;
    assert_output(&import(), 1, &["with other tables"]);
    let changes = "ALTER TABLE grid DROP extra; UPDATE grid SET cells = '{1}'; UPDATE keyed SET n = 9000 WHERE n = 1; DELETE FROM paged WHERE n = 1";
    answer(&source, changes).await;
    answer(&target, "UPDATE keyed SET x = 'damaged' WHERE n = 1000").await;
    assert_output(
        &import(),
        1,
        &["snapshot is gone", "1 of 6 copied pieces", "these rows differ", "public.keyed where"],
    );
    assert_output(&import(), 0, &["imported 4,000 rows"]);
    let sums = "SELECT count(*), sum(n), min(x) FROM keyed; SELECT count(*), sum(n) FROM paged";
    assert_eq!(answer(&target, sums).await, answer(&source, sums).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_further_run_skips_only_proven_pieces() {
    play_runs("further_runs").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn visibility_maps_save_the_scan_and_miss_no_write() {
    play_runs("visibility_maps").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_between_runs_keeps_the_buckets() {
    play_runs("retention").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_of_release_0_3_continues() {
    play_runs("older_release").await;
}

/// Runs a script in the language that the head of `further_runs.txt` describes.
async fn play_runs(name: &str) {
    let server = PostgresServer::start();
    let source = server.connect().await;
    answer(&source, "CREATE DATABASE node").await;
    let node = server.connect_to("node").await;
    for client in [&source, &node] {
        answer(
            client,
            &format!("SET track_counts = off; {} RESET search_path", script("timescale")),
        )
        .await;
    }
    let cluster = Cluster::start(1, 1);
    let target = cluster.connect("a1").await;
    let path = format!("{}/tests/import/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).expect("it exists");
    for (verb, rest) in text.lines().filter_map(|line| line.split_once(' ')) {
        match verb {
            "#" => {}
            "source" => source.batch_execute(rest).await.expect(rest),
            "node" => node.batch_execute(rest).await.expect(rest),
            "target" => target.batch_execute(rest).await.expect(rest),
            "alike" => assert_eq!(answer(&target, rest).await, answer(&source, rest).await),
            "import" => {
                let parts: Vec<&str> = rest.split(" | ").collect();
                let options = parts[0].replace("NODE", &server.url_of("node"));
                let command = format!("import {} --piece-mib 1 {options}", server.url());
                let output = cluster.run(&command.split(' ').collect::<Vec<_>>());
                assert_output(&output, parts[1].parse().expect("an exit code"), &parts[2..]);
            }
            _ => panic!("unknown verb {verb}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_table_is_more_open_than_at_the_source() {
    let server = PostgresServer::start();
    let source = server.connect().await;
    answer(&source, &script("row_security")).await;
    let cluster = Cluster::start(1, 1);
    let target = cluster.connect("a1").await;
    let remarks = [
        "policy everyone on public.bans: it could open",
        "privileges of PUBLIC on table public.offers: it could open",
        "lacks its membership",
    ];
    assert_output(&cluster.run(&["import", &server.url()]), 0, &remarks);
    for role in ["ann", "bob", "keeper", "auditor"] {
        let query = format!("SET ROLE {role}; TABLE bills ORDER BY 1; TABLE large; RESET ROLE");
        assert_eq!(answer(&target, &query).await, answer(&source, &query).await, "{role}");
    }
    let closed = "SET ROLE bob; TABLE memos; SELECT reloptions FROM pg_class WHERE relname = 'large'; RESET ROLE";
    assert_eq!(answer(&target, closed).await, answer(&source, closed).await);

    // The other tools fail rather than leave rows out.
    answer(&target, "CREATE ROLE saver LOGIN IN ROLE pg_read_all_data").await;
    let dir = tempfile::tempdir().expect("a directory");
    for (name, words) in [("backup", "create"), ("export", "--table bills")] {
        let command = format!("{name} {words} --role saver --to {}/{name}", dir.path().display());
        let output = cluster.run(&command.split(' ').collect::<Vec<_>>());
        assert_output(&output, 1, &["row-level security"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_source_is_verified_and_read_whole() {
    let server = PostgresServer::start();
    server.make_certificate("other");
    let setup = "CREATE ROLE reader LOGIN PASSWORD 'p@ss' IN ROLE pg_read_all_data; \
                 CREATE TABLE hidden AS SELECT 1 AS n; ALTER TABLE hidden ENABLE ROW LEVEL SECURITY";
    answer(&server.connect().await, setup).await;
    let cluster = Cluster::start(1, 1);
    let url = |login: &str, mode: &str| {
        let mode = mode.replace(' ', &format!("&sslrootcert={}/", server.dir.path().display()));
        format!("postgresql://reader{login}:{}/postgres?sslmode={mode}", server.port)
    };
    for (login, mode, code, words) in [
        (":p%40ss@localhost", "verify-full data/server.crt", 0, "1 table"),
        (":p%40ss@127.0.0.1", "verify-ca data/server.crt", 0, "1 table"),
        (":p%40ss@127.0.0.1", "verify-full data/server.crt", 1, "no encrypted connection"),
        (":p%40ss@127.0.0.1", "require other.crt", 1, "no encrypted connection"),
        (":p%40ss@127.0.0.1", "disable", 1, "pg_hba.conf"),
        (":wrong@127.0.0.1", "require", 1, "password authentication failed"),
        ("@127.0.0.1", "require", 1, "--source-password-file"),
        (":p@ss@127.0.0.1", "require", 2, "%40"),
    ] {
        assert_output(&cluster.run(&["import", &url(login, mode), "--dry-run"]), code, &[words]);
    }
    assert_output(
        &cluster.run(&["import", &url(":p%40ss@127.0.0.1", "prefer")]),
        1,
        &["row-level security"],
    );
    // The owner of the target's database needs no further rights.
    let owner = "CREATE ROLE app LOGIN; ALTER DATABASE postgres OWNER TO app";
    answer(&cluster.connect("a1").await, owner).await;
    assert_output(
        &cluster.run(&["import", &server.url(), "--role", "app", "--database", "postgres"]),
        0,
        &["imported 1 row"],
    );
    let target = connect_to(&cluster.endpoint("a1", "pg"), "postgres").await;
    assert_eq!(answer(&target, "SELECT pg_typeof(n) FROM hidden").await, "integer");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_benchmark_loads_postgres() {
    let server = PostgresServer::start();
    let client = server.connect().await;
    answer(&client, "CREATE USER bench SUPERUSER; CREATE TABLE cpu (n int, m int)").await;
    let file = server.dir.path().join("rows.csv");
    std::fs::write(&file, "n,m\n1,2\n3,4\n").unwrap();
    let words = format!(
        "bench load --existing --role bench --database postgres --pg 127.0.0.1:{} --from",
        server.port
    );
    run_ok(&Vec::from_iter(words.split(' ').chain(file.to_str())));
    assert_eq!(answer(&client, "SELECT sum(n * m) FROM cpu").await, "14");
}
