//! Secured clusters: real clients log in, nodes join by token, all commands work, and nobody else gets in.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::{Command, Output},
    time::Instant,
};

use hypertide_proto::{
    client::Channels,
    tls::{Authority, CertificateFiles, Holder, Identity, JoinToken},
};
use serde_json::Value;
use tokio_postgres::{NoTls, error::SqlState};
use tonic::{Code, Request, Status, codegen::http::uri::PathAndQuery, transport::Channel};

use crate::{
    cluster::{
        Cluster, LIMIT, POLL_INTERVAL, Process, hypertide,
        load::{Load, make_table},
        log_in, run, run_ok, text, wait_for_file,
    },
    loading::{answer, assert_output},
};

fn path(path: &Path) -> &str {
    path.to_str().expect("temporary directories have plain names")
}

/// Returns the SQLSTATE and the message with which the server refused a login.
fn refusal<T>(login: Result<T, tokio_postgres::Error>) -> (SqlState, String) {
    let error = login.err().expect("it is refused");
    let error = error.as_db_error().expect("the server tells the reason");
    (error.code().clone(), error.message().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_log_in_with_the_right_password_only() {
    let cluster = Cluster::start_secured(1, 1);
    let address = cluster.endpoint("a1", "pg");
    let client = cluster.connect("a1").await;
    let make = "CREATE ROLE ann LOGIN PASSWORD 'first'; CREATE TABLE t (n int)";
    client.batch_execute(make).await.expect("a superuser may");
    let ann = log_in(&address, cluster.dir(), ("ann", "first")).await.expect("it is right");
    let denied = ann.query("SELECT * FROM t", &[]).await.expect_err("ann has no privilege");
    assert_eq!(denied.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));

    let wrong = refusal(log_in(&address, cluster.dir(), ("ann", "second")).await);
    let unknown = refusal(log_in(&address, cluster.dir(), ("bob", "first")).await);
    assert_eq!(wrong.0, SqlState::INVALID_PASSWORD);
    assert_eq!(unknown.0, wrong.0);
    assert_eq!(unknown.1.replace("bob", "ann"), wrong.1, "an unknown role looks the same");

    // Without TLS, a password is taken from the same machine only.
    let (host, port) = address.rsplit_once(':').expect("host and port");
    let plain = format!("host={host} port={port} user=ann dbname=hypertide password=");
    assert!(tokio_postgres::connect(&format!("{plain}first"), NoTls).await.is_ok());
    let plain = refusal(tokio_postgres::connect(&format!("{plain}second"), NoTls).await);
    assert_eq!(plain.0, SqlState::INVALID_PASSWORD);
}

fn psql(command: &str, sql: &str) -> Output {
    let script = format!("{command} -X -w -A -t -c \"{sql}\"");
    let mut shell = Command::new("sh");
    // The user's own certificates must not affect the test.
    shell.args(["-c", &script]).env("HOME", "/nonexistent").output().expect("there is a shell")
}

#[test]
fn psql_verifies_the_server_and_logs_in() {
    let cluster = Cluster::start_secured(1, 1);
    // The second start prints the command again.
    let said = cluster.verb("start", &[]);
    let (_, command) = said.split_once("a1: ").expect("it prints how to connect");
    let command = command.lines().next().expect("it is one line");
    let found = psql(&format!("PGCHANNELBINDING=require {command}"), "SELECT current_user");
    assert_eq!(text(&found.stdout).trim(), "hypertide", "{}", text(&found.stderr));

    // A client certificate replaces the password.
    let certs = tempfile::tempdir().expect("a temporary directory");
    let (dir, to) = (path(cluster.dir()), path(certs.path()));
    run_ok(&["sql", "--dir", dir, "-c", "CREATE ROLE ann LOGIN"]);
    run_ok(&["cert", "create", "--role", "ann", "--dir", dir, "--to", to]);
    let (_, psql_part) = command.split_once("psql ").expect("it runs psql");
    let psql_part = psql_part.replace("-U hypertide", "-U ann");
    let by_certificate = |role: &str| {
        let options = format!(
            "PGSSLMODE=verify-full PGSSLROOTCERT={to}/ca.crt PGSSLCERT={to}/client.ann.crt \
             PGSSLKEY={to}/client.ann.key psql {}",
            psql_part.replace("-U ann", &format!("-U {role}"))
        );
        psql(
            &options,
            "SELECT current_user FROM pg_stat_ssl WHERE client_dn ~ '^/CN=.*ann$' AND issuer_dn ~ '/CN=' AND client_serial > 0",
        )
    };
    let found = by_certificate("ann");
    assert_eq!(text(&found.stdout).trim(), "ann", "{}", text(&found.stderr));
    assert!(!by_certificate("hypertide").status.success(), "it is ann's certificate");

    // The CA of another cluster does not verify this one.
    let other = tempfile::tempdir().expect("a temporary directory");
    let foreign = Authority::create().expect("it can be made");
    fs::write(other.path().join("ca.crt"), foreign.certificates()).expect("it can be written");
    let wrong =
        command.replace(&format!("{dir}/ca.crt"), &format!("{}/ca.crt", path(other.path())));
    assert_ne!(wrong, command);
    let refused = psql(&wrong, "SELECT 1");
    assert!(text(&refused.stderr).contains("certificate"), "{}", text(&refused.stderr));
}

/// Starts a node on free ports of this machine.
fn start(dir: &Path, name: &str, options: &[&str]) -> Process {
    let place = dir.join(name);
    let (role, id) = match name.strip_prefix('a') {
        Some(id) => ("access", ["--id", id]),
        None => ("data", ["--name", name]),
    };
    let mut line =
        vec![role, "--dir", path(&place), "--rpc", "127.0.0.1:0", "--http", "127.0.0.1:0"];
    line.extend(id);
    if role == "access" {
        line.extend(["--pg", "127.0.0.1:0", "--flight", "127.0.0.1:0"]);
    }
    line.extend(options);
    Process::start(&line, &dir.join(format!("{name}.log")))
}

/// Waits until the access node in `dir` reports these nodes as up.
fn wait_up(dir: &Path, names: &[&str]) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let output = run(&["node", "ls", "--format", "json", "--dir", path(dir)]);
        let nodes: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let up = nodes.iter().filter(|node| node["state"] == "up");
        let up: Vec<&str> = up.filter_map(|node| node["name"].as_str()).collect();
        if up == names {
            return;
        }
        assert!(Instant::now() < deadline, "only {up:?} are up: {}", text(&output.stderr));
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[test]
fn nodes_join_by_token() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (root, first) = (root.path(), root.path().join("a1"));
    let said = run_ok(&["init", "--dir", path(&first), "--host", "127.0.0.1"]);
    let password = fs::read_to_string(first.join("password")).expect("it was written");
    assert!(said.contains("hypertide access --id 1") && !said.contains(password.trim()), "{said}");
    let again = run(&["init", "--dir", path(&first)]);
    assert_eq!(again.status.code(), Some(2), "{}", text(&again.stderr));
    let _a1 = start(root, "a1", &[]);
    wait_for_file(&first.join("endpoints.json"), |text| text.contains("\"rpc\""));
    wait_up(&first, &["a1"]);

    let token = || run_ok(&["token", "create", "--dir", path(&first)]).trim().to_owned();
    let (for_access, for_data) = (token(), token());
    let _a2 = start(root, "a2", &["--join", &for_access]);
    let d1 = start(root, "d1", &["--join", &for_data]);
    wait_up(&first, &["a1", "a2", "d1"]);
    let insert = "CREATE TABLE t (n int); INSERT INTO t VALUES (1)";
    run_ok(&["sql", "--dir", path(&first), "-c", insert]);

    // After a restart, the node has its certificate, and the token does not matter.
    assert_eq!(d1.terminate(), Some(0));
    let d1 = start(root, "d1", &["--join", &for_data]);
    wait_up(&first, &["a1", "a2", "d1"]);
    // Each access node finds its own way to administer the cluster.
    let count = ["sql", "--format", "csv", "-c", "SELECT count(*) AS n FROM t", "--dir"];
    assert_eq!(run_ok(&[&count[..], &[path(&root.join("a2"))]].concat()), "n\n1\n");

    // A node that has its certificate from a file needs no token.
    let place = root.join("d2");
    let issue = ["cert", "create", "--node", "d2", "--dir", path(&first), "--to", path(&place)];
    run_ok(&[&issue[..], &["--host", "127.0.0.1"]].concat());
    let endpoints = fs::read(first.join("endpoints.json")).expect("it is there");
    let endpoints: Value = serde_json::from_slice(&endpoints).expect("it is JSON");
    let access = endpoints["nodes"][0]["rpc"].as_str().expect("it is an address");
    let _d2 = start(root, "d2", &["--access", access]);
    wait_up(&first, &["a1", "a2", "d1", "d2"]);

    let ports = ["--rpc", "127.0.0.1:0", "--http", "127.0.0.1:0"];
    let refused = |token: &str| {
        let dir = root.join("d3");
        run(&[&["data", "--dir", path(&dir), "--join", token], &ports[..]].concat())
    };
    let used = refused(&for_data);
    assert_eq!(used.status.code(), Some(1));
    assert!(text(&used.stderr).contains("token"), "{}", text(&used.stderr));
    let torn = refused(&for_data[..for_data.len() - 2]);
    assert_eq!(torn.status.code(), Some(2));
    assert!(!text(&torn.stderr).contains(&for_data[..20]), "the token is a secret");

    // A data node at a new address gets a new certificate from an access node.
    assert_eq!(d1.terminate(), Some(0));
    let _d1 = start(root, "d1", &["--advertise", "d1.example.com"]);
    let deadline = Instant::now() + LIMIT;
    let hosts = || Identity::load(&root.join("d1")).expect("it is whole").map(|own| own.hosts());
    while !hosts().is_some_and(|hosts| hosts.iter().any(|host| host == "d1.example.com")) {
        assert!(Instant::now() < deadline, "the certificate was not renewed");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the path of every gRPC method between nodes.
fn methods() -> BTreeSet<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto/proto");
    let mut methods = BTreeSet::new();
    for file in fs::read_dir(folder).expect("it is part of the repository") {
        let text = fs::read_to_string(file.expect("it is there").path()).expect("it is text");
        let (mut package, mut service) = (String::new(), String::new());
        for line in text.lines() {
            let word = |keyword| {
                let rest = line.trim().strip_prefix(keyword)?;
                rest.split([' ', ';', '(', '{']).next().map(str::to_owned)
            };
            package = word("package ").unwrap_or(package);
            service = word("service ").unwrap_or(service);
            methods.extend(word("rpc ").map(|method| format!("/{package}.{service}/{method}")));
        }
    }
    assert!(methods.len() > 30, "{methods:?}");
    methods
}

/// Calls a method with an empty message.
async fn call(channel: Channel, method: &str) -> Result<(), Status> {
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.expect("the node takes connections");
    let method: PathAndQuery = method.parse().expect("it is a path");
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    client.unary(Request::new(()), method, codec).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_ports_refuse_everybody_else() {
    let cluster = Cluster::start_secured(1, 1);
    let certs = tempfile::tempdir().expect("a temporary directory");
    let (dir, certs) = (path(cluster.dir()), certs.path());
    run_ok(&["cert", "create", "--role", "hypertide", "--dir", dir, "--to", path(certs)]);
    let of_role = CertificateFiles {
        authority: certs.join("ca.crt"),
        certificate: certs.join("client.hypertide.crt"),
        key: certs.join("client.hypertide.key"),
    };
    // The stranger trusts both clusters, so that it gets as far as it can.
    let foreign = Authority::create().expect("it can be made");
    let stranger = CertificateFiles::operator(&certs.join("foreign"));
    let credentials = foreign.issue_new(&Holder::Operator, &[]).expect("it can be issued");
    credentials.save(&stranger).expect("it can be written");
    let own = fs::read_to_string(cluster.dir().join("ca.crt")).expect("it is there");
    let both = own + foreign.certificates();
    fs::write(&stranger.authority, both).expect("it can be written");
    let identity = |files| Identity::open(files).expect("it is complete");
    let token = run_ok(&["token", "create", "--dir", dir]);
    let token: JoinToken = token.parse().expect("it is a token");

    let callers = [
        ("without TLS", Channels::default()),
        ("without a certificate", Channels::joining(&token)),
        ("a client", Channels::secured(identity(of_role))),
        ("another cluster", Channels::secured(identity(stranger))),
    ];
    for (caller, channels) in &callers {
        for node in ["a1", "d1"] {
            let channel = channels.get(&cluster.endpoint(node, "rpc")).expect("it is an address");
            for method in methods() {
                // It names only the ports at which a client must log in.
                if method.ends_with("/SqlAddresses") && *caller != "without TLS" {
                    continue;
                }
                let refused = call(channel.clone(), &method).await.expect_err("it is refused");
                // Only a new node may call this one without a certificate, and it needs a token.
                let enrolls = method.ends_with("/Enroll") && *caller != "without TLS";
                let denied = refused.code() == Code::PermissionDenied;
                assert!(denied || enrolls, "{caller} at {node}: {method}: {refused:?}");
            }
        }
    }
    // The operator of this cluster may ask.
    let operator = Identity::operator(cluster.dir()).expect("it is complete").expect("it is there");
    let channels = Channels::secured(operator);
    let channel = channels.get(&cluster.endpoint("a1", "rpc")).expect("it is an address");
    call(channel, "/hypertide.meta.Meta/Status").await.expect("it is allowed");
}

#[test]
fn all_commands_work_on_a_secured_cluster() {
    let cluster = Cluster::start_secured(1, 3);
    let files = tempfile::tempdir().expect("a temporary directory");
    let ok = |line: &[&str]| {
        let output = cluster.run(line);
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        assert!(output.status.success(), "{line:?}: {out}\n{err}");
        out
    };
    let make = "CREATE TABLE t (time timestamptz NOT NULL, n int); \
                SELECT create_distributed_hypertable('t', 'time', replication_factor => 2)";
    ok(&["sql", "-c", make]);
    let csv = files.path().join("t.csv");
    fs::write(&csv, "2026-01-01,1\n2026-01-02,2\n").expect("it can be written");
    assert!(ok(&["load", "--table", "t", path(&csv)]).contains("2 rows"));
    for through in ["copy", "flight"] {
        ok(&["bench", "load", "--rows", "500", "--hosts", "5", "--through", through]);
    }
    ok(&["bench", "query", "latest-10", "--runs", "1", "--hosts", "5"]);
    ok(&["bench", "update", "--seconds", "1", "--rows", "5", "--clients", "1"]);
    let backup = files.path().join("backup");
    ok(&["backup", "create", "--table", "t", "--to", path(&backup)]);
    ok(&["sql", "-c", "DROP TABLE t"]);
    ok(&["backup", "restore", "--from", path(&backup)]);
    assert!(ok(&["node", "ls"]).contains("d2"));
    ok(&["node", "drain", "d1", "--no-wait"]);
    ok(&["node", "drain", "d1", "--undo"]);
    assert!(ok(&["chunk", "ls"]).contains("_chunk"));
    ok(&["chunk", "check"]);
    ok(&["rebalance", "stop"]);
    assert!(ok(&["rebalance", "status"]).contains("off"));
    assert_eq!(cluster.complaints(&[]), Vec::<String>::new());
    ok(&["cluster", "add-data"]);
    ok(&["cluster", "restart", "d1"]);
    ok(&["node", "remove", "d4"]);
    ok(&["cluster", "add-access"]);
    ok(&["node", "remove", "a2"]);
}

#[test]
fn commands_find_their_login() {
    let cluster = Cluster::start_secured(1, 1);
    let dir = path(cluster.dir());
    let elsewhere = tempfile::tempdir().expect("a temporary directory");
    let certs = path(elsewhere.path());
    let flight = cluster.endpoint("a1", "flight");
    let who = |options: &[&str]| {
        let line =
            ["sql", "--flight", &flight, "--format", "csv", "-c", "SELECT current_user AS r"];
        run(&[&line, options].concat())
    };
    // Only ca.crt: the role needs a password.
    fs::copy(cluster.dir().join("ca.crt"), elsewhere.path().join("ca.crt")).expect("it is there");
    let none = who(&["--certs", certs]);
    assert!(text(&none.stderr).contains("--password-file"), "{}", text(&none.stderr));
    let file = cluster.dir().join("password");
    let by_password = who(&["--certs", certs, "--password-file", path(&file)]);
    assert_eq!(text(&by_password.stdout), "r\nhypertide\n", "{}", text(&by_password.stderr));
    let password = fs::read_to_string(&file).expect("it is there");
    let mut by_variable = hypertide();
    by_variable.args(["sql", "--flight", &flight, "--certs", certs, "-c", "SELECT 1"]);
    let by_variable = by_variable.env("PGPASSWORD", password.trim()).output();
    assert!(by_variable.expect("it can be run").status.success());
    let beside = elsewhere.path().join("password");
    fs::copy(&file, &beside).expect("it can be copied");
    assert_eq!(text(&who(&["--certs", certs]).stdout), "r\nhypertide\n");
    fs::remove_file(&beside).expect("it is there");
    let wrong = elsewhere.path().join("wrong");
    fs::write(&wrong, "not it").expect("it can be written");
    let refused = who(&["--certs", certs, "--password-file", path(&wrong)]);
    let said = text(&refused.stderr);
    assert!(said.contains("password authentication failed") && !said.contains("not it"), "{said}");
    assert!(said.contains("the password came from"), "{said}");

    // An operator on another machine.
    run_ok(&["cert", "create", "--operator", "--dir", dir, "--to", certs]);
    let by_certificate = who(&["--certs", certs]);
    assert_eq!(text(&by_certificate.stdout), "r\nhypertide\n", "{}", text(&by_certificate.stderr));
    let rpc = cluster.endpoint("a1", "rpc");
    assert!(run_ok(&["node", "ls", "--access", &rpc, "--certs", certs]).contains("a1"));

    // Without certificates, the error tells what is missing.
    let plain = run(&["node", "ls", "--access", &rpc]);
    assert!(text(&plain.stderr).contains("--certs"), "{}", text(&plain.stderr));
    let missing = run(&["node", "ls", "--access", &rpc, "--certs", "/nonexistent"]);
    assert_eq!(missing.status.code(), Some(2));
}

#[test]
fn a_node_without_certificates_serves_this_machine_only() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let place = dir.path().join("d1");
    let line = ["data", "--dir", path(&place), "--advertise", "127.0.0.1", "--http", "127.0.0.1:0"];
    let line = [&line[..], &["--rpc", "0.0.0.0:0"]].concat();
    let refused = run(&line);
    let said = text(&refused.stderr);
    assert_eq!(refused.status.code(), Some(2), "{said}");
    assert!(said.contains("hypertide init") && said.contains("--insecure"), "{said}");
    let log = dir.path().join("log");
    let node = Process::start(&[&line[..], &["--insecure"]].concat(), &log);
    wait_for_file(&log, |log| log.contains("WARN") && log.contains("--insecure"));
    wait_for_file(&place.join("endpoints.json"), |text| text.contains("\"rpc\""));
    assert_eq!(node.terminate(), Some(0));
}

#[test]
fn a_local_cluster_stays_as_it_was_made() {
    let open = Cluster::start(1, 1);
    open.verb("stop", &[]);
    let refused = open.run(&["cluster", "start", "--secure"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains("backup"), "{}", text(&refused.stderr));
    let secured = Cluster::start_secured(1, 1);
    secured.verb("stop", &[]);
    let dir = path(secured.dir());
    let refused = hypertide().args(["dev", "--dir", dir, "--base-port", "0"]).output();
    assert_eq!(refused.expect("it can be run").status.code(), Some(2));
    // A node that lost its directory gets a new certificate.
    fs::remove_dir_all(secured.dir().join("d1")).expect("it is there");
    secured.verb("start", &[]);
    assert!(secured.dir().join("d1/tls/node.crt").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuilt_catalog_keeps_the_cluster_secured() {
    let cluster = Cluster::start_secured(1, 1);
    let client = cluster.connect("a1").await;
    client.batch_execute("CREATE TABLE t (n int); INSERT INTO t VALUES (7)").await.expect("rows");
    drop(client);
    cluster.verb("stop", &[]);
    let said = cluster.run(&["catalog", "rebuild"]);
    assert!(said.status.success(), "{}", text(&said.stderr));
    cluster.verb("start", &[]);
    let client = cluster.connect("a1").await;
    let row = client.query_one("SELECT n FROM t", &[]).await.expect("the row is there");
    assert_eq!(row.get::<_, i32>(0), 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_replaced_under_load() {
    let cluster = Cluster::start_secured(3, 3);
    let client = cluster.connect("a1").await;
    make_table(&client).await;
    let load = Load::start(&cluster, &["a1", "a2"]).await;
    load.more(5).await;
    let authority = Authority::load(cluster.dir()).expect("it is complete").expect("it is there");
    for node in cluster.endpoints() {
        let dir = cluster.dir().join(node["name"].as_str().expect("it has a name"));
        let identity = Identity::load(&dir).expect("it is complete").expect("it is there");
        let request = identity.request().expect("it can be made");
        let renewed = authority.issue(&request, &identity.holder(), &identity.hosts());
        identity.install(&renewed.expect("it can be issued")).expect("it can be written");
    }
    for node in cluster.endpoints() {
        let name = node["name"].as_str().expect("it has a name");
        let log = cluster.dir().join(name).join("log");
        wait_for_file(&log, |log| log.contains("using a new certificate"));
        load.check();
    }
    // New connections see the new certificates.
    cluster.verb("restart", &["a3"]);
    load.more(5).await;
    load.end(&client).await;
    cluster.wait_whole();
    cluster.check_chunks();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_brings_back_all_roles_with_their_logins() {
    let cluster = Cluster::start_secured(1, 1);
    let client = cluster.connect("a1").await;
    let roles = "CREATE ROLE chief SUPERUSER LOGIN PASSWORD 'saved'; CREATE ROLE plain LOGIN PASSWORD 'saved' CONNECTION LIMIT 3;
        CREATE ROLE watcher LOGIN PASSWORD 'saved' IN ROLE pg_monitor, pg_read_all_data; CREATE ROLE kept LOGIN PASSWORD 'saved';
        ALTER ROLE hypertide PASSWORD 'saved'; CREATE TABLE t (n int); ALTER TABLE t OWNER TO plain";
    client.batch_execute(roles).await.expect("a superuser may");
    let backup = cluster.dir().join("backup");
    assert_output(&cluster.run(&["backup", "create", "--to", path(&backup)]), 0, &[]);
    let changes = "DROP TABLE t; DROP ROLE chief, plain, watcher; ALTER ROLE kept PASSWORD 'newer'; ALTER ROLE hypertide PASSWORD NULL";
    client.batch_execute(changes).await.expect("a superuser may");
    assert_output(&cluster.run(&["backup", "restore", "--from", path(&backup)]), 0, &[]);

    let address = cluster.endpoint("a1", "pg");
    let state = "SELECT rolsuper, rolconnlimit, pg_has_role('pg_monitor', 'member') FROM pg_roles WHERE rolname = current_user";
    for (role, password, expected) in [
        ("hypertide", "saved", "t|-1|t"),
        ("chief", "saved", "t|-1|t"),
        ("plain", "saved", "f|3|f"),
        ("watcher", "saved", "f|-1|t"),
        ("kept", "newer", "f|-1|f"),
    ] {
        let session = log_in(&address, cluster.dir(), (role, password)).await.expect(role);
        assert_eq!(answer(&session, state).await, expected, "{role}");
        let verifiers = session.batch_execute("TABLE hypertide.role_definitions").await;
        assert_eq!(verifiers.is_ok(), expected.starts_with('t'), "{role}");
    }
    assert!(!cluster.log_of("a1").contains("SCRAM-SHA-256$"));
}
