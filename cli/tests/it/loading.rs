//! `hypertide load` against a cluster. The spellings of files have their tests in `src/load`.

use std::{
    fs,
    io::Write,
    process::{Command, Output, Stdio},
};

use tokio_postgres::{Client, SimpleQueryMessage};

use crate::cluster::{Cluster, hypertide, text, wait_for_file};

/// Runs statements, and returns their rows with blanks between them and bars between their values.
pub(crate) async fn answer(client: &Client, sql: &str) -> String {
    let messages =
        client.simple_query(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    let rows = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|at| row.get(at).unwrap_or("")).collect::<Vec<_>>().join("|"))
        }
        _ => None,
    });
    rows.collect::<Vec<_>>().join(" ")
}

#[track_caller]
pub(crate) fn assert_output(output: &Output, code: i32, phrases: &[&str]) {
    let said = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{said}");
    assert_eq!(phrases.iter().find(|phrase| !said.contains(**phrase)), None, "{said}");
}

fn load_command(cluster: &Cluster, options: &str) -> Command {
    let mut command = hypertide();
    command.current_dir(cluster.dir()).env("XDG_STATE_HOME", cluster.dir());
    command.args(["load", "--dir", "."]).args(options.split(' '));
    command
}

fn load(cluster: &Cluster, options: &str, content: &str) -> Output {
    fs::write(cluster.dir().join("rows"), content).expect("it is written");
    load_command(cluster, options).arg("rows").output().expect("it runs")
}

fn numbers(last: u32) -> String {
    (1..=last).map(|number| number.to_string() + "\n").collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spreadsheet_becomes_a_hypertable() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    let file = "Gauges;\r\nTime;Level (cm)\r\n26.05.2031 08:00;1.200,5\r\n";
    assert_output(
        &load(&cluster, "--table \"a.b\" --create --dry-run", file),
        0,
        &["level_cm double precision"],
    );
    assert_output(&load(&cluster, "--table a.b", file), 1, &["does not exist"]);
    let output = load(&cluster, "--table \"a.b\" --create --time-zone Europe/Berlin", file);
    assert_output(
        &output,
        0,
        &[
            "delimiter ';', header in line 2",
            "a decimal comma in level_cm",
            "the day first in time",
        ],
    );
    assert_output(&load(&cluster, "--table a.b --time-zone -01:30", file), 0, &[]);
    assert_output(&load(&cluster, "--table a.b --time-zone UTC+2", file), 2, &["+02:00 for east"]);
    let output = load(&cluster, "--table sums --create --dry-run", "n,v\n1,2\n2,3\nTotal,5\n");
    assert_output(&output, 0, &["column n becomes text", "line 4 of rows has \"Total\""]);
    let rows = "SELECT time::time, level_cm FROM \"a.b\" ORDER BY 1; SELECT hypertable_name FROM timescaledb_information.hypertables";
    assert_eq!(answer(&client, rows).await, "06:00:00|1200.5 09:30:00|1200.5 a.b");
}

#[tokio::test(flavor = "multi_thread")]
async fn guesses_are_shown_and_folders_give_columns() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    for (file, words) in [
        ("date,n\n24/05/13,1\n24/05/14,2", "the year may be first"),
        ("date,n\n24-May-13,1\n24-May-14,2", "the year may be first"),
        ("time,n\n6405130730,1\n6405130745,2", "more than a year ahead"),
        ("date,n\n2071070122,1\n2071070123,2", "the first time is 2071-07-01 22:00:00"),
        ("day,clock\n2031-05-06,07:00", "--time-column day,clock"),
        ("1700000000,1\n1700000060,2", "for a hypertable, pass --time-column"),
        ("a,b\n1,2\n2,#DIV/0!\n3,4", "column b becomes text"),
        ("a,b\n1,(3.75)\n2,3.75-\n3,4", "column b becomes text"),
    ] {
        assert_output(&load(&cluster, "--table t --create --dry-run", file), 0, &[words]);
    }
    for (folder, times, words) in [
        (
            "site=a%2Fb",
            "2022-03-27 02:30,1\n2022-10-30 02:30,2",
            &["clocks skip it", "time twice"][..],
        ),
        (
            "site=c",
            "2022-10-30 01:00,3\n2022-10-30 02:00,4\n2022-10-30 02:00,5",
            &["folder's value"][..],
        ),
    ] {
        fs::create_dir(cluster.dir().join(folder)).expect("it is new");
        fs::write(cluster.dir().join(folder).join("f"), format!("at,n\n{times}"))
            .expect("it is written");
        let options = format!("--table t --create --time-zone Europe/Berlin {folder}/f");
        assert_output(&load_command(&cluster, &options).output().expect("it runs"), 0, words);
    }
    assert_eq!(
        answer(&client, "SELECT site, at::time FROM t ORDER BY n").await,
        "a/b|01:30:00 a/b|01:30:00 c|23:00:00 c|00:00:00 c|01:00:00"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_that_loses_a_part_in_its_column_gives_a_warning() {
    let cluster = Cluster::start(1, 1);
    answer(&cluster.connect("a1").await, "CREATE TABLE t (day date, at timestamp(3))").await;
    let whole =
        "day,at\n2031-05-06,2031-05-06 07:00:00\n2031-05-07 00:00:00,2031-05-06T07:00:00Z\n";
    let output = load(&cluster, "--table t", whole);
    assert_output(&output, 0, &["2 rows"]);
    assert!(!String::from_utf8_lossy(&output.stderr).contains("loses"));
    let more = format!("{whole}2031-05-08 07:30:00,2031-05-06 07:00:00+02\n");
    let words = ["line 4", "loses its time of day", "loses its offset"];
    assert_output(&load(&cluster, "--table t", &more), 0, &words);
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_of_the_server_name_the_line_of_the_file() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    answer(
        &client,
        "CREATE TYPE area AS ENUM ('EU', 'NA'); CREATE DOMAIN small AS int CHECK (VALUE < 9); \
                     CREATE TABLE t (n small PRIMARY KEY, note text, area area NOT NULL)",
    )
    .await;
    for (row, words) in [
        ("x,,EU", "line 6, column n"),
        ("1,,EU", "line 6: duplicate key"),
        ("9,,EU", "line 6"),
        ("3,,XX", "line 6, column area"),
        ("3,,N/A", "line 6, column area"),
    ] {
        let file = format!("n,note,area\n1.0,\"a\nb\",NA\n\n2,,EU\n{row}\n4,,EU\n");
        assert_output(&load(&cluster, "--table t", &file), 1, &[words, "no row was loaded"]);
    }
    assert_eq!(answer(&client, "SELECT count(*) FROM t").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mended_file_is_resumed() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    answer(&client, "CREATE TABLE t (n int)").await;
    let with_line = |line| numbers(100).replace("\n35\n", line);
    let output = load(&cluster, "--table t --clients 3 --batch 10", &with_line("\nx\n"));
    assert_output(&output, 1, &["line 35, column n", "lines 1 to 30 of rows", "--resume"]);
    assert_output(
        &load(&cluster, "--table t --resume", &numbers(100)[2..]),
        1,
        &["lines 1 to 10 differ"],
    );
    assert_output(
        &load(&cluster, "--table t --resume", &with_line("\n\n")),
        0,
        &["already loaded"],
    );
    assert_output(&load(&cluster, "--table t --resume", &numbers(100)), 1, &["nothing to resume"]);
    assert_eq!(answer(&client, "SELECT count(*), sum(n) FROM t").await, "99|5015");
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_that_a_killed_load_never_heard_of_are_not_doubled() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    answer(&client, "CREATE TABLE t (n int)").await;
    let mut child = load_command(&cluster, "--table t --batch 10 --journal journal")
        .stdin(Stdio::piped())
        .spawn()
        .expect("it starts");
    child.stdin.as_mut().expect("it is piped").write_all(numbers(25).as_bytes()).expect("it reads");
    let path = cluster.dir().join("journal");
    let journal = wait_for_file(&path, |text| text.matches("Committed").count() == 2);
    child.kill().and_then(|()| child.wait()).expect("it ends");
    // Both answers are lost, and the first batch is so old that its write id may be gone.
    let journal: String =
        journal.split_inclusive('\n').filter(|line| line.contains("Unknown")).collect();
    let journal = journal.replacen("seconds\":", "seconds\":-", 1).replacen(
        "position\":",
        "position\":-999999",
        1,
    );
    fs::write(&path, journal + "{\"fi").expect("it is written");
    assert_output(
        &load(&cluster, "--table t --resume --journal journal", &numbers(40)),
        1,
        &["1: lines 1 to 10", "--committed"],
    );
    assert_output(
        &load(&cluster, "--table t --resume --journal journal --committed 1", &numbers(40)),
        0,
        &[],
    );
    assert_eq!(answer(&client, "SELECT count(*), sum(n) FROM t").await, "40|820");
    assert!(!path.exists());
}
