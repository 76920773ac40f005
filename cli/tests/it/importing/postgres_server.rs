//! A PostgreSQL server in a temporary directory, with trust on its socket, and passwords over TLS on its port.

use std::{
    fs,
    os::unix::{fs::MetadataExt, process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
};

use tokio_postgres::{Client, NoTls};

use crate::cluster::{occupied_port, succeed};

/// The user `nobody`, since PostgreSQL refuses to run as root.
const UNPRIVILEGED_ID: u32 = 65_534;

pub(super) struct PostgresServer {
    pub(super) dir: tempfile::TempDir,
    pub(super) port: String,
}

impl PostgresServer {
    pub(super) fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        if dir.path().metadata().expect("it exists").uid() == 0 {
            std::os::unix::fs::chown(&dir, Some(UNPRIVILEGED_ID), None).expect("root may");
        }
        let mut server = Self { dir, port: String::new() };
        succeed(
            server
                .command(&program("initdb"))
                .args("-N -A trust -U postgres -E UTF8 --locale C data".split(' ')),
        );
        server.make_certificate("data/server");
        let rules = "local all all trust\nhost all bench 127.0.0.1/32 trust\nhostssl all all 127.0.0.1/32 scram-sha-256\n";
        fs::write(server.dir.path().join("data/pg_hba.conf"), rules).expect("it is written");
        // PostgreSQL cannot choose a port itself, and another test may take this one first.
        for _ in 0..5 {
            server.port = occupied_port().0.local_addr().expect("it is bound").port().to_string();
            let options =
                format!("-F -l -h 127.0.0.1 -p {} -k {}", server.port, server.dir.path().display());
            if server.control(&["start", "-l", "log", "-o", &options]) {
                return server;
            }
        }
        panic!(
            "PostgreSQL does not start: {:?}",
            fs::read_to_string(server.dir.path().join("log"))
        );
    }

    /// Writes a self-signed certificate for `localhost`, and its key.
    pub(super) fn make_certificate(&self, name: &str) {
        let words = format!(
            "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=localhost \
             -addext subjectAltName=DNS:localhost -keyout {name}.key -out {name}.crt"
        );
        succeed(self.command(Path::new("openssl")).args(words.split(' ')));
    }

    pub(super) fn url(&self) -> String {
        self.url_of("postgres")
    }

    pub(super) fn url_of(&self, database: &str) -> String {
        format!(
            "postgresql://postgres@/{database}?host={}&port={}",
            self.dir.path().display(),
            self.port
        )
    }

    pub(super) async fn connect(&self) -> Client {
        self.connect_to("postgres").await
    }

    pub(super) async fn connect_to(&self, database: &str) -> Client {
        let (client, connection) =
            tokio_postgres::connect(&self.url_of(database), NoTls).await.expect("it runs");
        hypertide_proto::tls::attend(client, connection)
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.dir).uid(self.dir.path().metadata().expect("it exists").uid());
        command
    }

    fn control(&self, words: &[&str]) -> bool {
        let output = self.command(&program("pg_ctl")).args(["-D", "data"]).args(words).output();
        output.is_ok_and(|output| output.status.success())
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        self.control(&["stop", "-m", "immediate"]);
    }
}

fn program(name: &str) -> PathBuf {
    let debian = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(debian.map(|version| version.path().join("bin")));
    let found = dirs.map(|dir| dir.join(name)).find(|path| path.exists());
    found.expect("these tests need a PostgreSQL server; scripts/check.sh installs one")
}
