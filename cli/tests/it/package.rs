//! The files of the package agree with the binary, and nodes report their state to systemd.

use std::{fs, os::unix::net::UnixDatagram, path::Path, process::Child, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::cluster::{hypertide, run_ok, succeed};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/package");

/// A node with the packaged configuration, and the socket on which systemd would listen.
struct NotifyingNode(Child, UnixDatagram);

impl NotifyingNode {
    fn start(kind: &str, dir: &Path, options: &str) -> Self {
        let path = dir.join(format!("{kind}.socket"));
        let socket = UnixDatagram::bind(&path).expect("the path is free");
        socket.set_read_timeout(Some(Duration::from_secs(60))).expect("it is not zero");
        let mut command = hypertide();
        command
            .args([kind, "--config", &format!("{FILES}/{kind}.toml"), "--dir"])
            .arg(dir.join(kind));
        command.args(["--rpc=127.0.0.1:0", "--http=127.0.0.1:0"]).args(options.split_whitespace());
        Self(command.env("NOTIFY_SOCKET", path).spawn().expect("the binary starts"), socket)
    }

    fn expect_report(&self, start: &str) {
        let mut bytes = [0; 256];
        self.1.recv(&mut bytes).expect("the node reports");
        assert!(bytes.starts_with(start.as_bytes()), "{}", String::from_utf8_lossy(&bytes));
    }
}

impl Drop for NotifyingNode {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).expect("it is a child");
    }
}

#[test]
fn nodes_report_that_they_serve_stop_or_are_refused_for_good() {
    let dir = tempfile::tempdir().expect("there is room");
    let on_access = |words: &[&str]| {
        succeed(hypertide().args(words).arg("--dir").arg(dir.path().join("access")))
    };
    on_access(&["init"]);
    let access =
        NotifyingNode::start("access", dir.path(), "--pg=127.0.0.1:0 --flight=127.0.0.1:0");
    access.expect_report("STATUS=opening");
    access.expect_report("READY=1");
    let token = on_access(&["token", "create"]);
    let data = NotifyingNode::start("data", dir.path(), &format!("--join {token}"));
    data.expect_report("STATUS=opening");
    data.expect_report("READY=1");
    on_access(&["sql", "-c", "CREATE TABLE t AS SELECT 1"]);
    kill(Pid::from_raw(data.0.id().cast_signed()), Signal::SIGTERM).expect("it runs");
    data.expect_report("STOPPING=1");
    drop(data);

    on_access(&["sql", "-c", "DROP TABLE t"]);
    on_access(&["sql", "-c", "SELECT delete_data_node('d1')"]);
    let exit_code = |kind: &str, options| {
        fs::remove_file(dir.path().join(format!("{kind}.socket"))).expect("it was bound");
        NotifyingNode::start(kind, dir.path(), options).0.wait().expect("it is a child").code()
    };
    assert_eq!(exit_code("data", ""), Some(78));
    assert_eq!(exit_code("access", "--pg=127.0.0.1:0 --flight=127.0.0.1:0"), Some(1), "in use");
    drop(access);
    fs::write(dir.path().join("access/diverged"), "its catalog differs").expect("there is room");
    assert_eq!(exit_code("access", "--pg=127.0.0.1:0 --flight=127.0.0.1:0"), Some(78));
}

#[test]
fn the_configuration_has_exactly_the_options_of_the_help() {
    for kind in ["access", "data"] {
        let file = fs::read_to_string(format!("{FILES}/{kind}.toml")).expect("it exists");
        let settings = file.lines().filter(|line| !line.starts_with("# "));
        let settings: Vec<&str> = settings.map(|line| line.trim_start_matches('#')).collect();
        let settings: toml::Table = settings.join("\n").parse().expect("the examples are TOML");
        let help = run_ok(&[kind, "--help"]);
        let options =
            help.lines().filter_map(|line| line.trim().strip_prefix("--")?.split(' ').next());
        let mut options: Vec<&str> = options.filter(|option| *option != "config").collect();
        options.sort_unstable();
        assert_eq!(settings.keys().collect::<Vec<_>>(), options);
    }
}

#[test]
fn alerts_use_metrics_that_exist() {
    let rules = fs::read_to_string(format!("{FILES}/alerts.yml")).expect("it exists");
    let known = fs::read_to_string(Path::new(FILES).join("../..").join("docs/sql/reference.md"))
        .expect("it exists");
    let words = rules.split(|c: char| !c.is_ascii_lowercase() && c != '_');
    let metrics: Vec<&str> = words.filter(|word| word.starts_with("hypertide_")).collect();
    assert!(!metrics.is_empty());
    for metric in metrics {
        assert!(known.contains(&format!("| `{metric}` |")), "{metric}");
    }
}

#[test]
fn each_alert_has_a_test_with_its_fault() {
    let read = |name| fs::read_to_string(format!("{FILES}/{name}")).expect("it exists");
    let tests = read("alerts.test.yml");
    for alert in read("alerts.yml").lines().filter_map(|line| line.trim().strip_prefix("- alert: "))
    {
        assert!(tests.contains(&format!("alertname=\"{alert}\"")), "{alert}");
    }
}

#[test]
fn manual_pages_and_completions_know_nested_commands() {
    let dir = tempfile::tempdir().expect("there is room");
    succeed(hypertide().arg("man").arg(dir.path()));
    let page = fs::read_to_string(dir.path().join("hypertide-token-create.1")).expect("it exists");
    assert!(page.contains(r"\-\-hours"), "{page}");
    for shell in ["bash", "zsh", "fish"] {
        assert!(run_ok(&["completions", shell]).contains("hours"), "{shell}");
    }
}
