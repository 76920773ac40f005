//! `COPY … (FORMAT parquet)` and `hypertide export` against a cluster, read back by `hypertide load`.

use std::{fs, process::Output};

use bytes::Bytes;
use futures::TryStreamExt;
use serde_json::Value;
use tokio_postgres::Client;

use crate::{
    cluster::{Cluster, hypertide},
    loading::{answer, assert_output},
};

/// Column types, each with an array of its hardest values.
const TYPES: &[(&str, &str)] = &[
    ("boolean", "{t,f}"),
    ("smallint", "{-32768,32767}"),
    ("integer", "{-2147483648,2147483647}"),
    ("bigint", "{-9223372036854775808,9223372036854775807}"),
    ("oid", "{0,4294967295}"),
    ("real", "{NaN,Infinity,-Infinity,-0,1e-45,3.4028235e38,0.1}"),
    ("float8", "{NaN,Infinity,-Infinity,-0,5e-324,1.7976931348623157e308,0.1}"),
    ("numeric", "{1.234,NaN,Infinity,-Infinity,1.500,1e60,-1e-60}"),
    ("numeric(9,3)", "{-999999.999,0.001}"),
    ("numeric(38,0)", "{-99999999999999999999999999999999999999}"),
    ("numeric(50,3)", "{1e46,1.234}"),
    ("text", r#"{"","NULL"," NA ","\\N","\\.","a,\"b\"",größe}"#),
    ("varchar(4)", r#"{"",None}"#),
    ("char(3)", r#"{"",a}"#),
    ("bytea", r#"{"","\\x00ff"}"#),
    ("date", "{infinity,-infinity,4713-01-01 BC,0001-01-01,2031-05-06,5874897-12-31}"),
    ("time", "{00:00,24:00,23:59:59.999999}"),
    ("timetz", "{07:00+05:30}"),
    ("timestamp", "{infinity,-infinity,0044-03-15 BC,2031-03-30 02:30:00.000001,200000-01-01}"),
    ("timestamptz", "{infinity,-infinity,0044-03-15 BC,0012-01-02,2031-10-26 00:30Z,200000-01-01}"),
    ("interval", "{0,-1 mon +2 days -00:00:00.000001,100000 years,2000000 hours}"),
    ("uuid", "{f193a6f0-7c2e-7b41-9d55-3f8a1c6e2b90}"),
    ("json", r#"{"null"," null ","\"NA\"","{\"b\":1,  \"b\":2}"}"#),
    ("jsonb", r#"{"null","\"\"",1.50,"[1, {}]"}"#),
    ("inet", "{192.0.2.1/24,::1}"),
    ("cidr", "{192.0.2.0/24}"),
    ("name", r#"{"",NA}"#),
    ("mood", r#"{ok,NA,""}"#),
];

/// Runs a command in the directory of the cluster.
fn run_there(cluster: &Cluster, line: &str) -> Output {
    let mut command = hypertide();
    command.current_dir(cluster.dir()).env("XDG_STATE_HOME", cluster.dir());
    command.args(line.split(' ')).args(["--dir", "."]).output().expect("it runs")
}

/// Loads the files that an export lists.
fn load_export(cluster: &Cluster, folder: &str, table: &str) -> Output {
    let manifest = fs::read(cluster.dir().join(folder).join("_manifest.json")).expect("it exists");
    let manifest: Value = serde_json::from_slice(&manifest).expect("it is JSON");
    let mut line = format!("load --table {table}");
    for file in manifest["files"].as_array().expect("it lists the files") {
        let path = format!("{folder}/{}", file["path"].as_str().expect("it has a path"));
        let bytes = fs::metadata(cluster.dir().join(&path)).expect("it exists").len();
        assert_eq!(file["bytes"].as_u64(), Some(bytes));
        line = format!("{line} {path}");
    }
    run_there(cluster, &line)
}

async fn copy_out(client: &Client, sql: &str) -> Result<Vec<u8>, tokio_postgres::Error> {
    let pieces: Vec<Bytes> = client.copy_out(sql).await?.try_collect().await?;
    Ok(pieces.concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_types_return_from_parquet_unchanged() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let mut columns = vec!["n".to_owned(), "n::positive AS counted".to_owned()];
    for (at, (name, values)) in TYPES.iter().enumerate() {
        let all = format!("'{values}'::{name}[]");
        columns.push(format!("({all})[n]::{name} AS v{at}"));
        let arrays =
            format!("CASE n WHEN 1 THEN {all} WHEN 2 THEN '{{}}' WHEN 3 THEN '{{NULL}}' END");
        columns.push(format!("({arrays})::{name}[] AS a{at}"));
    }
    let fill =
        format!("CREATE TABLE t AS SELECT {} FROM generate_series(1, 8) n", columns.join(", "));
    for sql in [
        "CREATE TYPE mood AS ENUM ('ok', 'NA', '')",
        "CREATE DOMAIN positive AS integer CHECK (VALUE > 0)",
        fill.as_str(),
        "CREATE TABLE back (LIKE t)",
        "SET timezone = 'Asia/Kolkata'; SET DateStyle = 'German'; SET bytea_output = 'escape'",
    ] {
        answer(&client, sql).await;
    }
    let file = copy_out(&client, "COPY t TO STDOUT (FORMAT parquet)").await.unwrap();
    fs::write(cluster.dir().join("rows"), file).unwrap();
    let output = run_there(&cluster, "load --table back --time-zone Europe/Berlin rows");
    assert_output(&output, 0, &["8 rows"]);
    assert_eq!(
        answer(&client, "SELECT back::text FROM back ORDER BY n").await,
        answer(&client, "SELECT t::text FROM t ORDER BY n").await
    );
    let output = run_there(&cluster, "load --table new --create --dry-run rows");
    assert_output(&output, 0, &["smallint[]", "numeric(9, 3)", "bytea", "uuid[]", "jsonb"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_copy_to_parquet_leaves_the_session_usable() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    for (timeout_ms, query, state) in [
        (0, "SELECT 1 AS a, 2 AS a", "42701"),
        (0, "SELECT", "0A000"),
        (0, "SELECT 1 / (n - 50000) FROM generate_series(1, 50000) n", "22012"),
        (
            500,
            "SELECT n % 2 FROM generate_series(1, 500000) n, generate_series(1, 500000) m",
            "57014",
        ),
    ] {
        answer(&client, &format!("BEGIN; SET LOCAL statement_timeout = {timeout_ms}")).await;
        let copied = copy_out(&client, &format!("COPY ({query}) TO STDOUT (FORMAT parquet)")).await;
        assert_eq!(copied.unwrap_err().code().map(|code| code.code()), Some(state), "{query}");
        assert_eq!(answer(&client, "ROLLBACK; SELECT 1").await, "1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_a_file_for_each_part_with_rows() {
    let cluster = Cluster::start(3, 1);
    let client = cluster.connect("a1").await;
    for sql in [
        "CREATE TABLE t (n int NOT NULL, twice int GENERATED ALWAYS AS (2 * n) STORED)",
        "CREATE TABLE back (LIKE t INCLUDING GENERATED)",
        "SELECT create_hypertable('t', 'n', chunk_time_interval => 100)",
        "INSERT INTO t SELECT generate_series(0, 599)",
        "CREATE VIEW low AS SELECT n FROM t WHERE n < 200",
        "CREATE ROLE reader LOGIN; GRANT SELECT ON t TO reader",
    ] {
        answer(&client, sql).await;
    }
    for (folder, options, said, loaded) in [
        ("all", "--table t", "600 rows, 6 files", "600|359400"),
        ("some", "--table t --where (n<2)OR(n=500)", "3 rows, 2 files", "3|1002"),
        ("none", "--table t --where n<0", "0 rows, 1 file", "0|"),
        ("reader", "--table t --role reader", "600 rows, 1 file", "600|359400"),
        ("view", "--table low", "200 rows, 1 file", "200|39800"),
    ] {
        let output = run_there(&cluster, &format!("export --to {folder} {options}"));
        assert_output(&output, 0, &[said]);
        if folder == "all" {
            assert_output(&output, 0, &["3 access nodes"]);
        }
        assert_output(&load_export(&cluster, folder, "back"), 0, &[]);
        assert_eq!(answer(&client, "SELECT count(*), sum(twice) FROM back").await, loaded);
        answer(&client, "TRUNCATE back").await;
    }
    for (options, said) in [
        ("--table t --to all", "is not empty"),
        ("--table absent --to failed", "does not exist"),
        ("--table t --to failed --where absent", "42703"),
        ("--table t --to failed --where 1/(n-599)=0", "the export is incomplete"),
    ] {
        assert_output(&run_there(&cluster, &format!("export {options}")), 1, &[said]);
    }
    assert!(!cluster.dir().join("failed/_manifest.json").exists());
}
