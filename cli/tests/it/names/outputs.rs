//! Keys of JSON, columns of CSV, HTTP routes, metrics, and the environment variables that belong to no flag.

use std::{
    fs::{self, File},
    io::Write,
    process::{Command, Stdio},
    time::Instant,
};

use hypertide_proto::tls::TlsClient;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{NameSet, command_line, find_literals};
use crate::cluster::{Cluster, LIMIT, POLL_INTERVAL, hypertide, succeed, text};

/// Statements after which every listing has a row, and every metric a sample.
const WORKLOAD: [&str; 7] = [
    "CREATE TABLE keyed (id int PRIMARY KEY, n int)",
    "INSERT INTO keyed VALUES (1, 1)",
    "UPDATE keyed SET n = 2 WHERE id = 1",
    "CREATE TABLE copied (t int NOT NULL); \
     SELECT create_distributed_hypertable('copied', 't', chunk_time_interval => 9, data_nodes => '{d1}', replication_factor => 1)",
    "INSERT INTO copied VALUES (1); SELECT sum(t) FROM copied",
    "SELECT attach_data_node('d2', 'copied')",
    "SELECT copy_chunk(c, 'd1', 'd2') FROM show_chunks('copied') c",
];

/// Returns lines such as `json node ls: [].name` and `metric of data: hypertide_rows label node`.
pub(super) async fn collect_names(cluster: &Cluster) -> NameSet {
    let client = cluster.connect("a1").await;
    for statement in WORKLOAD {
        client.batch_execute(statement).await.expect(statement);
    }
    succeed(&mut command_on(cluster, "bench load --hosts 2 --rows 10"));
    succeed(command_on(cluster, "backup create --to").arg(cluster.dir().join("backup")));
    succeed(&mut command_on(cluster, "archive start"));
    succeed(&mut command_on(cluster, "archive sync"));
    let mut names = NameSet::new();
    add_listings(cluster, &mut names);
    for file in ["endpoints.json", "a1/endpoints.json", "d1/endpoints.json", "backup/manifest.json"]
    {
        add_json(file, &fs::read_to_string(cluster.dir().join(file)).expect(file), &mut names);
    }
    for (role, node) in [("access", "a1"), ("data", "d1")] {
        for route in find_literals("cli/src", "/") {
            let Some(body) = https_get(cluster, node, &route).await else { continue };
            names.insert(format!("route of {role}: {route}"));
            if route == "/metrics" {
                names.extend(
                    body.lines()
                        .flat_map(read_metric)
                        .map(|name| format!("metric of {role}: {name}")),
                );
            } else if body.starts_with(['{', '[']) {
                add_json(&format!("{route} of {role}"), &body, &mut names);
            }
        }
    }
    add_variables(cluster, &mut names);
    names
}

fn command_on(cluster: &Cluster, words: &str) -> Command {
    let mut command = hypertide();
    command.args(words.split_whitespace()).env("HYPERTIDE_DIR", cluster.dir());
    command.env_remove("RUST_LOG").env_remove("PGPASSWORD");
    command
}

/// Runs every command that can print JSON.
fn add_listings(cluster: &Cluster, names: &mut NameSet) {
    for line in command_line::collect_names() {
        let Some(command) = line.strip_suffix(" --format value json") else { continue };
        let command = command.trim_start_matches("hypertide ");
        let arguments = match command {
            "archive ls" => &format!("--from {}/archive", cluster.dir().display()),
            "bench query" => "constant --runs 1 --warmup 0",
            "chunk check" => "--all",
            "sql" => "-c VALUES(1)",
            _ => "",
        };
        let print = |format| {
            succeed(&mut command_on(cluster, &format!("{command} {arguments} --format {format}")))
        };
        add_json(command, &print("json"), names);
        let csv = print("csv");
        let columns = csv.lines().next().expect("it has a header").split(',').zip(1..);
        names.extend(columns.map(|(name, at)| format!("csv {command}: column {at:02} {name}")));
    }
}

/// Adds the path of every key in a JSON text.
fn add_json(source: &str, json: &str, names: &mut NameSet) {
    let root: Value = serde_json::from_str(json).expect(source);
    let mut pending = vec![(format!("json {source}: "), &root)];
    while let Some((path, value)) = pending.pop() {
        if let Some(items) = value.as_array() {
            assert!(
                !items.is_empty(),
                "{path} is empty, which hides its keys: extend the workload"
            );
            pending.extend(items.iter().map(|item| (format!("{path}[]"), item)));
        }
        for (key, member) in value.as_object().into_iter().flatten() {
            names.insert(format!("{path}.{key}"));
            pending.push((format!("{path}.{key}"), member));
        }
    }
}

/// Returns the metric of a line of `/metrics` with its type, or with each of its labels.
fn read_metric(line: &str) -> Vec<String> {
    if let Some(comment) = line.strip_prefix("# ") {
        return comment.strip_prefix("TYPE ").map(str::to_owned).into_iter().collect();
    }
    let Some((metric, labels)) = line.split_once('{') else { return Vec::new() };
    let labels = labels.split("\",").map(|label| label.split_once('=').expect("it has a value").0);
    labels.map(|label| format!("{metric} label {label}")).collect()
}

/// Returns the body of the response, or `None` if the node has no such route.
async fn https_get(cluster: &Cluster, node: &str, route: &str) -> Option<String> {
    let authority = fs::read_to_string(cluster.dir().join("ca.crt")).expect("it is there");
    let tls = TlsClient::new(&authority).expect("it is a certificate");
    let stream = TcpStream::connect(cluster.endpoint(node, "http")).await.expect("it listens");
    let mut stream = tls.connect("127.0.0.1", stream).await.expect("it has a certificate");
    stream.write_all(format!("GET {route} HTTP/1.0\r\n\r\n").as_bytes()).await.expect("it reads");
    stream.flush().await.expect("it reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("it answers in text");
    let (head, body) = response.split_once("\r\n\r\n").expect("headers end");
    (!head.starts_with("HTTP/1.0 404")).then(|| body.to_owned())
}

/// Adds each variable that shows its effect.
fn add_variables(cluster: &Cluster, names: &mut NameSet) {
    // Without a certificate of its own, a client needs a password.
    let certs = tempfile::tempdir().expect("a temporary directory");
    fs::copy(cluster.dir().join("ca.crt"), certs.path().join("ca.crt")).expect("it is there");
    let flight = cluster.endpoint("a1", "flight");
    let login = format!("sql -c VALUES(1) --flight {flight} --certs {}", certs.path().display());
    let effects = [
        ("HYPERTIDE_LOG", "trace", "node ls", " TRACE "),
        ("HYPERTIDE_LOG_FORMAT", "xml", "node ls", "text or json"),
        ("RUST_LOG", "trace", "node ls", " TRACE "),
        ("PGPASSWORD", "wrong", login.as_str(), "authentication failed"),
    ];
    for (variable, value, words, effect) in effects {
        let output = command_on(cluster, words).env(variable, value).output().expect("it runs");
        names.extend(text(&output.stderr).contains(effect).then(|| format!("variable {variable}")));
    }
    names.extend(shell_saves_history(cluster).then(|| "variable HYPERTIDE_HISTORY".to_owned()));
}

fn shell_saves_history(cluster: &Cluster) -> bool {
    let history = cluster.dir().join("history");
    let terminal = nix::pty::openpty(None, None).expect("a terminal");
    let mut keyboard = File::from(terminal.master);
    keyboard.write_all(b"SELECT 1;\n\\q\n").expect("the terminal buffers it");
    let mut command = command_on(cluster, "sql");
    command.env("HYPERTIDE_HISTORY", &history).env("HOME", cluster.dir()).env("TERM", "dumb");
    let mut shell = command.stdin(terminal.slave).stdout(Stdio::null()).spawn().expect("it runs");
    let deadline = Instant::now() + LIMIT;
    while shell.try_wait().expect("it is our child").is_none() {
        assert!(Instant::now() < deadline, "the shell does not end");
        std::thread::sleep(POLL_INTERVAL);
    }
    history.exists()
}
