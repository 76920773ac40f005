//! Clusters that releases stored, in `cli/tests/releases/`. `scripts/store_release.py` adds a release.
//!
//! ```text
//! RELEASE/VARIANT.tar.xz          the directory of a killed local cluster; variant `open` has a backup in `backup/`
//! RELEASE/VARIANT.answers.json    statements, each with the answer of that release
//! ```

use std::{
    collections::BTreeMap,
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    ops::Deref,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant, SystemTime},
};

use hypertide_proto::tls::{Authority, CertificateFiles, Identity};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde_json::Value;
use tokio::{
    net::{TcpListener, TcpSocket},
    task::JoinSet,
};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::{Cluster, LIMIT, POLL_INTERVAL, succeed};

/// A longer answer is recorded as its number of rows, its first row and its SHA-1.
const ANSWER_ROWS_MAX: usize = 100;
/// Time for which the stored certificates of nodes are valid.
const NODE_VALIDITY: Duration = Duration::from_secs(90 * 24 * 60 * 60);

/// A cluster in the test data.
#[derive(Clone, Debug)]
pub(crate) struct StoredCluster {
    /// Name of the release.
    pub(crate) release: String,
    /// `open` or `secured`.
    pub(crate) variant: String,
}

/// A copy of a stored cluster. `verb("start", &[])` starts it; several copies can run at once.
#[derive(Debug)]
pub(crate) struct UnpackedCluster {
    cluster: Cluster,
    /// Listeners at the addresses in the stored catalog, which nodes call until they learn the new ones. They keep these
    /// calls from the nodes of other tests, so this field is dropped after the cluster.
    _stale_listeners: JoinSet<()>,
}

impl StoredCluster {
    /// Names a stored cluster.
    pub(crate) fn new(release: &str, variant: &str) -> Self {
        Self { release: release.to_owned(), variant: variant.to_owned() }
    }

    /// Returns the clusters of all releases.
    pub(crate) fn list_all() -> Vec<Self> {
        let mut all = Vec::new();
        for release in list_names(&releases_dir()) {
            let files = list_names(&releases_dir().join(&release));
            assert!(files.iter().any(|file| file == "open.tar.xz"), "{release} has only {files:?}");
            let variants = files.iter().filter_map(|file| file.strip_suffix(".tar.xz"));
            all.extend(variants.map(|variant| Self::new(&release, variant)));
        }
        assert!(!all.is_empty(), "no release is stored");
        all
    }

    /// Extracts the files as they are.
    pub(crate) fn extract_to(&self, dir: &Path) {
        succeed(Command::new("tar").arg("-xmJf").arg(self.path("tar.xz")).arg("-C").arg(dir));
    }

    /// Makes a copy whose nodes have new addresses and do not run yet. Needs a runtime with several threads.
    pub(crate) async fn unpack(&self) -> UnpackedCluster {
        let cluster = Cluster { dir: tempfile::tempdir().expect("a temporary directory") };
        let dir = cluster.dir().canonicalize().expect("it exists");
        self.extract_to(&dir);
        replace_future_certificates(&dir);
        // Access nodes must know each other's addresses before they start, which rules out port 0. On a loopback
        // address of their own, the stored ports are free.
        let host = Ipv4Addr::from(rand::random_range(0x7f01_0000..0x7fff_0000_u32));
        self.move_endpoints(&dir.join("endpoints.json"), &dir, host);
        let mut listeners = JoinSet::new();
        let files = list_names(&dir).into_iter().map(|node| dir.join(node).join("endpoints.json"));
        for file in files.filter(|file| file.exists()) {
            for stale in self.move_endpoints(&file, &dir, host) {
                listeners.spawn(close_connections(occupy_address(stale).await));
            }
        }
        UnpackedCluster { cluster, _stale_listeners: listeners }
    }

    /// Asserts that the recorded statements that `selects` accepts have their recorded answers.
    pub(crate) async fn compare_answers(&self, client: &Client, selects: impl Fn(&str) -> bool) {
        let file = fs::read(self.path("answers.json")).expect("every archive has answers");
        let mut answers: BTreeMap<String, String> =
            serde_json::from_slice(&file).expect("it is JSON");
        answers.retain(|statement, _| selects(statement));
        assert!(!answers.is_empty(), "{self:?}: no statement is selected");
        for (statement, recorded) in answers {
            let recorded = without_store_ids(&with_normal_defaults(&with_jsonb_config(&recorded)));
            let found = without_store_ids(&format_answer(client, &statement).await);
            assert_eq!(found, recorded, "{self:?}: {statement}");
        }
    }

    fn path(&self, extension: &str) -> PathBuf {
        releases_dir().join(&self.release).join(format!("{}.{extension}", self.variant))
    }

    /// Moves the nodes in an `endpoints.json` to a directory and a host. Returns their former internal addresses.
    fn move_endpoints(&self, file: &Path, dir: &Path, host: Ipv4Addr) -> Vec<SocketAddr> {
        let text = fs::read_to_string(file).expect("it is text");
        let text = text.replace("@CLUSTER@", dir.to_str().expect("it is plain"));
        let mut endpoints: Value = serde_json::from_str(&text).expect("it is JSON");
        let mut stale = Vec::new();
        for node in endpoints["nodes"].as_array_mut().expect("it has nodes") {
            for key in ["rpc", "http", "pg", "flight"] {
                let Some(address) = node[key].as_str() else { continue };
                let address: SocketAddr = address.parse().expect("it is an address");
                stale.extend((key == "rpc").then_some(address));
                // Clients verify the host, and the certificates name only this one.
                node[key] = match self.variant == "secured" && key != "rpc" {
                    true => "127.0.0.1:0".into(),
                    false => format!("{host}:{}", address.port()).into(),
                };
            }
        }
        fs::write(file, endpoints.to_string()).expect("it is writable");
        stale
    }
}

impl Deref for UnpackedCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

/// Removes the id from the name of a continuous aggregate's table, since a restore gives it another one.
fn without_store_ids(answer: &str) -> String {
    let lines = answer.split_inclusive('\n').map(|line| {
        match line.strip_prefix("_materialized_hypertable_") {
            Some(rest) => rest.trim_start_matches(char::is_numeric),
            None => line,
        }
    });
    lines.collect()
}

/// Puts the keys of a recorded `config` of a job into the order of `jsonb`. In the first releases, the column is `text`.
fn with_jsonb_config(recorded: &str) -> String {
    const AGE: &str = r#""compress_after": "200 years""#;
    match recorded.split_once(&format!("{{{AGE}, ")) {
        Some((before, rest)) => {
            format!("{before}{{{}", rest.replacen('}', &format!(", {AGE}}}"), 1))
        }
        None => recorded.to_owned(),
    }
}

/// Gives the recorded defaults of `orders` the texts that PostgreSQL shows. Releases up to 0.4 return them as they were written.
fn with_normal_defaults(recorded: &str) -> String {
    recorded.replace(
        "price * 2\ncode|'c'|NO|NO|\nremark|'none'|",
        "(price * (2)::numeric)\ncode|'c'::text|NO|NO|\nremark|'none'::text|",
    )
}

/// Runs a statement, and returns its rows as `psql -At` prints them, or else `ERROR` and the SQLSTATE.
pub(crate) async fn format_answer(client: &Client, statement: &str) -> String {
    let messages = match client.simple_query(statement).await {
        Ok(messages) => messages,
        Err(error) => {
            let error = error.as_db_error().unwrap_or_else(|| panic!("{statement}: {error}"));
            eprintln!("{statement}: {error}");
            return format!("ERROR {}\n", error.code().code());
        }
    };
    let mut text = String::new();
    for message in messages {
        if let SimpleQueryMessage::Row(row) = message {
            let values: Vec<&str> = (0..row.len()).map(|at| row.get(at).unwrap_or("")).collect();
            text += &(values.join("|") + "\n");
        }
    }
    let rows: Vec<&str> = text.lines().collect();
    if rows.len() <= ANSWER_ROWS_MAX {
        return text;
    }
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes());
    let hash: String = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{} rows, {} ... {hash}", rows.len(), rows[0])
}

fn releases_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases")
}

fn list_names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("it is a directory");
    let names = entries.map(|entry| entry.expect("it can be read").file_name());
    names.map(|name| name.into_string().expect("it is plain")).collect()
}

/// Issues the certificates again if this machine's clock is behind that of the release. `cluster start` renews only those
/// that are too old.
fn replace_future_certificates(dir: &Path) {
    let Some(authority) = Authority::load(dir).expect("it is valid") else { return };
    let first = Identity::load(&dir.join("a1")).expect("it is valid").expect("it is secured");
    if first.expires_at() <= SystemTime::now() + NODE_VALIDITY {
        return;
    }
    let nodes = list_names(dir).into_iter().map(|node| CertificateFiles::node(&dir.join(node)));
    let all = nodes.chain([CertificateFiles::operator(dir)]);
    for files in all.filter(|files| files.certificate.exists()) {
        let holder = Identity::open(files.clone()).expect("it is valid").holder();
        authority.issue_new(&holder, &[]).and_then(|new| new.save(&files)).expect("it is writable");
    }
}

/// Listens at an address, together with other copies of the cluster. Waits while a node of another test has the port.
async fn occupy_address(address: SocketAddr) -> TcpListener {
    let listen = || {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.set_reuseport(true)?;
        socket.bind(address)?;
        socket.listen(64)
    };
    let deadline = Instant::now() + 3 * LIMIT;
    loop {
        match listen() {
            Ok(listener) => return listener,
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Err(error) => panic!("cannot occupy {address}, which the stored nodes call: {error}"),
        }
    }
}

async fn close_connections(listener: TcpListener) {
    loop {
        drop(listener.accept().await.expect("the listener is open"));
    }
}
