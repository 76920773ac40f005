//! A cluster of real processes for tests, started with the binary and stopped at the end of the test.

pub(crate) mod load;
pub(crate) mod stored;

use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use hypertide_proto::tls::{PostgresTls, TlsClient};
use serde_json::Value;
use tempfile::TempDir;
use tokio_postgres::{Client, NoTls};

/// Time limit for every wait in a test.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);
/// Time between two checks of a condition.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns a command that runs the tested binary.
pub(crate) fn hypertide() -> Command {
    // Long runs of random statements take an optimized binary.
    let binary = std::env::var_os("HYPERTIDE_BIN");
    let mut command =
        Command::new(binary.unwrap_or_else(|| env!("CARGO_BIN_EXE_hypertide").into()));
    // Settings in the developer's environment must not affect the test.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("HYPERTIDE_") {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// Runs the binary and waits until it ends.
pub(crate) fn run(arguments: &[&str]) -> Output {
    hypertide().args(arguments).output().expect("the binary can be run")
}

/// Runs the binary, which must succeed. Returns its standard output.
pub(crate) fn run_ok(arguments: &[&str]) -> String {
    succeed(hypertide().args(arguments))
}

/// Runs a command, which must succeed. Returns its standard output.
pub(crate) fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("the binary can be run");
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    assert!(output.status.success(), "{command:?}: {}\n{out}\n{err}", output.status);
    out
}

/// Converts output to text.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A local cluster in a directory of its own.
#[derive(Debug)]
pub(crate) struct Cluster {
    dir: TempDir,
}

impl Cluster {
    /// Starts a cluster and waits until it serves SQL.
    pub(crate) fn start(access: u16, data: u16) -> Self {
        Self::start_with(hypertide(), access, data, &[])
    }

    /// Starts a secured cluster and waits until it serves SQL.
    pub(crate) fn start_secured(access: u16, data: u16) -> Self {
        Self::start_with(hypertide(), access, data, &["--secure"])
    }

    /// Starts a cluster whose processes load this shared library before their C library.
    pub(crate) fn start_preloading(access: u16, data: u16, library: &Path) -> Self {
        let mut command = hypertide();
        command.env("LD_PRELOAD", library);
        Self::start_with(command, access, data, &[])
    }

    /// Starts a cluster whose nodes each have this much memory for queries.
    pub(crate) fn start_with_memory(access: u16, data: u16, memory_mib: usize) -> Self {
        let mut command = hypertide();
        command.env("HYPERTIDE_MEMORY_MIB", memory_mib.to_string());
        Self::start_with(command, access, data, &[])
    }

    /// Creates the directory for a cluster that another command starts.
    pub(crate) fn empty() -> Self {
        Self { dir: tempfile::tempdir().expect("a temporary directory") }
    }

    fn start_with(mut command: Command, access: u16, data: u16, options: &[&str]) -> Self {
        let cluster = Self::empty();
        let (access, data) = (access.to_string(), data.to_string());
        let sizes = ["--access", &access, "--data", &data, "--base-port", "0"];
        command.args(["cluster", "start", "--dir", cluster.dir_argument()]);
        succeed(command.args(sizes).args(options));
        cluster
    }

    /// Returns the directory of the cluster.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn dir_argument(&self) -> &str {
        self.dir.path().to_str().expect("temporary directories have plain names")
    }

    /// Runs `hypertide cluster VERB ... --dir DIR`.
    pub(crate) fn verb(&self, verb: &str, arguments: &[&str]) -> String {
        let line = [&["cluster", verb], arguments, &["--dir", self.dir_argument()]].concat();
        run_ok(&line)
    }

    /// Runs any other subcommand with `--dir DIR`.
    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        run(&[arguments, &["--dir", self.dir_argument()]].concat())
    }

    /// Returns the nodes in `endpoints.json`.
    pub(crate) fn endpoints(&self) -> Vec<Value> {
        let file = std::fs::read(self.dir().join("endpoints.json")).expect("it was written");
        let mut file: Value = serde_json::from_slice(&file).expect("it is JSON");
        let nodes = file.get_mut("nodes").map(Value::take);
        serde_json::from_value(nodes.expect("it has nodes")).expect("they are a list")
    }

    /// Returns a field of a node in `endpoints.json`.
    pub(crate) fn endpoint(&self, node: &str, field: &str) -> String {
        let nodes = self.endpoints();
        let node = nodes.iter().find(|entry| entry["name"] == node).expect("the node is listed");
        node[field].as_str().expect("the node has this endpoint").to_owned()
    }

    /// Returns the output of `cluster status --format json`.
    pub(crate) fn status(&self) -> Value {
        let out = self.verb("status", &["--format", "json"]);
        serde_json::from_str(&out).expect("it is JSON")
    }

    /// Returns the names of the access nodes.
    pub(crate) fn access(&self) -> Vec<String> {
        let nodes = self.endpoints();
        let access = nodes.iter().filter(|node| node["role"] == "access");
        access.map(|node| node["name"].as_str().expect("it has a name").to_owned()).collect()
    }

    /// Connects to an access node, with the password if the cluster is secured.
    pub(crate) async fn connect(&self, node: &str) -> Client {
        let address = self.endpoint(node, "pg");
        match std::fs::read_to_string(self.dir().join("password")) {
            Err(_) => connect(&address).await,
            Ok(password) => {
                let login = ("hypertide", password.trim());
                log_in(&address, self.dir(), login).await.expect("the password is right")
            }
        }
    }

    /// Waits until the status of the cluster satisfies `wanted`.
    pub(crate) fn wait_for(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + LIMIT;
        loop {
            let output = self.run(&["cluster", "status", "--format", "json"]);
            let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            if output.status.success() && wanted(&status) {
                return status;
            }
            assert!(Instant::now() < deadline, "{what} did not come about: {status}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the ERROR and WARN lines in the logs of all nodes, without those that contain one of the `expected`
    /// texts.
    pub(crate) fn complaints(&self, expected: &[&str]) -> Vec<String> {
        let mut found = Vec::new();
        for node in self.endpoints() {
            let name = node["name"].as_str().expect("it has a name");
            let log = std::fs::read(self.dir().join(name).join("log")).unwrap_or_default();
            let lines = text(&log);
            let bad = lines.lines().filter(|line| {
                (line.contains(" ERROR ") || line.contains(" WARN ") || line.contains("panicked"))
                    && !expected.iter().any(|word| line.contains(word))
            });
            found.extend(bad.map(str::to_owned));
        }
        found
    }

    /// Waits until all chunks have all their replicas, and none is damaged.
    pub(crate) fn wait_whole(&self) -> Value {
        self.wait_for("every chunk in sync", |status| {
            let chunks = &status["chunks"];
            chunks["total"].as_u64() > Some(0)
                && chunks["in_sync"] == chunks["total"]
                && chunks["joining"] == 0
                && chunks["damaged"] == 0
        })
    }

    /// Runs `hypertide chunk check` with checksums, which fails if a replica is wrong.
    pub(crate) fn check_chunks(&self) {
        let output = self.run(&["chunk", "check", "--checksums", "--all"]);
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        assert!(output.status.success(), "{out}\n{err}");
        assert!(out.contains("_chunk") && !out.contains("wrong"), "{out}");
    }

    /// Returns the log of a node.
    pub(crate) fn log_of(&self, node: &str) -> String {
        text(&std::fs::read(self.dir().join(node).join("log")).unwrap_or_default())
    }

    /// Prints the bytes that a node has fetched from others; visible with `--no-capture`.
    pub(crate) fn say_fetched(&self, node: &str) {
        let log = self.log_of(node);
        for kind in ["delta of ", "whole copy of "] {
            let fetched = log.lines().filter_map(|line| line.split_once(kind));
            let bytes = fetched.filter_map(|(_, rest)| rest.split(' ').next()?.parse::<u64>().ok());
            let bytes: Vec<u64> = bytes.collect();
            eprintln!(
                "{node}: {} times {kind}{} bytes in all",
                bytes.len(),
                bytes.iter().sum::<u64>()
            );
        }
    }

    /// Returns the last lines of all logs, for the message of a failing test.
    pub(crate) fn logs(&self) -> String {
        let mut all = String::new();
        for node in self.endpoints() {
            let name = node["name"].as_str().expect("it has a name");
            let log = std::fs::read(self.dir().join(name).join("log")).unwrap_or_default();
            let log = text(&log);
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(30)..].join("\n");
            all.push_str(&format!("--- {name}\n{tail}\n"));
        }
        all
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() && self.dir().join("endpoints.json").exists() {
            eprintln!("{}", self.logs());
        }
        // Kill every node that has a directory, even one that never came up.
        for entry in std::fs::read_dir(self.dir()).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let Some(name) = name.to_str().filter(|_| entry.path().is_dir()) else { continue };
            let _ = self.run(&["cluster", "kill", name]);
        }
    }
}

/// Connects to a PostgreSQL endpoint.
pub(crate) async fn connect(address: &str) -> Client {
    connect_to(address, "hypertide").await
}

/// Connects to a database at a PostgreSQL endpoint.
pub(crate) async fn connect_to(address: &str, database: &str) -> Client {
    let (host, port) = address.rsplit_once(':').expect("it is host:port");
    let settings =
        format!("host={host} port={port} user=hypertide dbname='{database}' connect_timeout=10");
    let (client, connection) = tokio_postgres::connect(&settings, NoTls).await.expect("it serves");
    tokio::spawn(async move {
        let _ = connection.await;
    });
    client
}

/// Logs in to a PostgreSQL endpoint by TLS. `certs` is a directory with the `ca.crt` to verify it with.
pub(crate) async fn log_in(
    address: &str,
    certs: &Path,
    (role, password): (&str, &str),
) -> Result<Client, tokio_postgres::Error> {
    let authority = std::fs::read_to_string(certs.join("ca.crt")).expect("it is there");
    let tls = TlsClient::new(&authority).expect("it is a certificate");
    let (host, port) = address.rsplit_once(':').expect("it is host:port");
    let settings = format!(
        "host={host} port={port} user={role} password={password} dbname=hypertide connect_timeout=10 \
         sslmode=require channel_binding=require"
    );
    let (client, connection) = tokio_postgres::connect(&settings, PostgresTls::new(tls)).await?;
    tokio::spawn(async move {
        let _ = connection.await;
    });
    Ok(client)
}

/// A process that is killed with the test.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
}

impl Process {
    /// Starts the binary in the background; its output goes to `log`.
    pub(crate) fn start(arguments: &[&str], log: &Path) -> Self {
        let log = std::fs::File::create(log).expect("the log can be made");
        let out = log.try_clone().expect("the log can be shared");
        let child = hypertide().args(arguments).stdout(out).stderr(log).spawn();
        Self { child: child.expect("the binary can be run") }
    }

    /// Returns true if the process is running.
    pub(crate) fn alive(&mut self) -> bool {
        self.child.try_wait().expect("it is our child").is_none()
    }

    /// Sends SIGTERM to the process, and returns its exit code.
    pub(crate) fn terminate(mut self) -> Option<i32> {
        let pid = self.child.id().to_string();
        let sent = Command::new("kill").args(["-TERM", &pid]).status();
        assert!(sent.is_ok_and(|status| status.success()), "the process runs");
        let deadline = Instant::now() + LIMIT;
        loop {
            if let Some(status) = self.child.try_wait().expect("it is our child") {
                return status.code();
            }
            assert!(Instant::now() < deadline, "the process does not end");
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until the content of `path` satisfies `wanted`.
pub(crate) fn wait_for_file(path: &Path, wanted: impl Fn(&str) -> bool) -> String {
    let deadline = Instant::now() + LIMIT;
    loop {
        let found = std::fs::read_to_string(path).unwrap_or_default();
        if wanted(&found) {
            return found;
        }
        assert!(Instant::now() < deadline, "{} has only: {found}", path.display());
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Sends an HTTP request, and returns the whole response with its headers.
pub(crate) fn http_get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("it listens");
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers in text");
    answer
}

/// Binds a free port, so that nobody else can.
pub(crate) fn occupied_port() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    (listener, address)
}

/// Returns the path of the CSV file with the weather of two cities.
pub(crate) fn weather_csv() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/data/weather.csv")
}

/// One row of the weather.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    /// Name of the city.
    pub(crate) location: String,
    /// Date, such as `2012-01-31`.
    pub(crate) date: String,
    /// Mean of the day's lowest and highest temperature.
    pub(crate) temperature: f64,
    /// Precipitation in millimetres.
    pub(crate) precipitation: f64,
}

/// Reads all rows of the weather file.
pub(crate) fn observations() -> Vec<Observation> {
    let text = std::fs::read_to_string(weather_csv()).expect("the file is part of the repository");
    let mut rows = Vec::new();
    for line in text.lines().skip(1) {
        let fields: Vec<&str> = line.split(',').collect();
        let number = |at: usize| fields[at].parse::<f64>().expect("it is a number");
        rows.push(Observation {
            location: fields[0].to_owned(),
            date: fields[1].to_owned(),
            temperature: (number(3) + number(4)) / 2.0,
            precipitation: number(2),
        });
    }
    rows
}
