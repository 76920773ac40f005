//! Certificates end with their role, with their node, or by `hypertide cert revoke`.

use std::{
    path::{Path, PathBuf},
    process::Output,
    time::Instant,
};

use hypertide_proto::{
    client::Channels,
    tls::{Identity, PostgresTls, attend},
    wire::storage::ChunksRequest,
};
use tokio_postgres::Client;

use crate::cluster::{Cluster, LIMIT, POLL_INTERVAL, hypertide, text};

/// Runs a command on the cluster, and returns its messages.
fn administer(cluster: &Cluster, line: &[&str]) -> String {
    let output = cluster.run(line);
    assert!(output.status.success(), "{line:?}: {}", text(&output.stderr));
    text(&output.stderr)
}

/// Creates a certificate, and returns its directory and its id.
fn certify(cluster: &Cluster, folder: &str, owner: &str) -> (PathBuf, String) {
    let to = cluster.dir().join(folder);
    let said = administer(cluster, &["cert", "create", owner, "--to", &to.to_string_lossy()]);
    (to, said.split_whitespace().last().expect("it says something").to_owned())
}

fn is_accepted(output: &Output) -> bool {
    let said = text(&output.stderr);
    assert!(output.status.success() || said.contains("was revoked"), "{said}");
    output.status.success()
}

fn logs_in(cluster: &Cluster, certs: &Path, role: &str) -> bool {
    let flight = cluster.endpoint("a1", "flight");
    let line = ["sql", "-c", "SELECT 1", "--flight", &flight, "--role", role, "--certs"];
    is_accepted(&hypertide().args(line).arg(certs).output().expect("it can be run"))
}

async fn connect_operator(
    cluster: &Cluster,
    certs: &Path,
) -> Result<Client, tokio_postgres::Error> {
    let identity = Identity::operator(certs).expect("it is valid").expect("it is there");
    let url = format!("postgres://hypertide@{}", cluster.endpoint("a1", "pg"));
    let (client, connection) =
        tokio_postgres::connect(&url, PostgresTls::new(identity.client())).await?;
    Ok(attend(client, connection))
}

/// Checks that all ports refuse an operator.
async fn check_locked_out(cluster: &Cluster, certs: &Path) {
    assert!(!logs_in(cluster, certs, "hypertide"));
    assert!(connect_operator(cluster, certs).await.is_err());
    let line = ["token", "create", "--access", &cluster.endpoint("a1", "rpc"), "--certs"];
    assert!(!is_accepted(&hypertide().args(line).arg(certs).output().expect("it can be run")));
    let identity = Identity::operator(certs).expect("it is valid").expect("it is there");
    let mut node =
        Channels::secured(identity).storage(&cluster.endpoint("d1", "rpc")).expect("an address");
    let deadline = Instant::now() + LIMIT;
    while !node
        .chunks(ChunksRequest::default())
        .await
        .is_err_and(|status| status.message().contains("was revoked"))
    {
        assert!(Instant::now() < deadline, "the data node does not learn of it");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[test]
fn certificates_of_a_role_end_with_it_or_by_a_command() {
    let cluster = Cluster::start_secured(1, 1);
    let sql = |sql| administer(&cluster, &["sql", "-c", sql]);
    let (first, _) = certify(&cluster, "first", "--role=ann");
    sql("CREATE ROLE ann LOGIN; BEGIN; DROP ROLE ann; ROLLBACK");
    assert!(logs_in(&cluster, &first, "ann"));
    sql("BEGIN; DROP ROLE ann; CREATE ROLE ann LOGIN; COMMIT");
    let (second, _) = certify(&cluster, "second", "--role=ann");
    let (third, _) = certify(&cluster, "third", "--role=ann");
    let accepted = || [&first, &second, &third].map(|certs| logs_in(&cluster, certs, "ann"));
    assert_eq!(accepted(), [false, true, true]);
    administer(&cluster, &["cert", "revoke", &second.join("client.ann.crt").to_string_lossy()]);
    cluster.verb("restart", &["a1"]);
    assert_eq!(accepted(), [false, false, true]);
    assert!(!cluster.run(&["cert", "revoke", "--of-role", "anne"]).status.success());
    administer(&cluster, &["cert", "revoke", "--of-role", "ann"]);
    assert_eq!(accepted(), [false; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_of_operators_end_with_their_node_or_by_a_command() {
    let cluster = Cluster::start_secured(1, 1);
    cluster.verb("add-access", &[]);
    assert!(logs_in(&cluster, &cluster.dir().join("a2"), "hypertide"));
    administer(&cluster, &["node", "remove", "a2"]);
    let removed = cluster.dir().join("a2.removed-1");
    check_locked_out(&cluster, &removed).await;
    // The directory has the key of the CA, by which commands replace a missing certificate.
    std::fs::remove_file(removed.join("tls/operator.crt")).expect("it is there");
    assert!(!logs_in(&cluster, &removed, "hypertide"));

    let (first, id) = certify(&cluster, "first", "--operator");
    let (second, _) = certify(&cluster, "second", "--operator");
    let member = cluster.dir().join("a1");
    for (certs, choice) in [(first, format!("--id={id}").as_str()), (second, "--of-operators")] {
        let open = connect_operator(&cluster, &certs).await.expect("it is valid");
        administer(&cluster, &["cert", "revoke", choice]);
        let error = open.simple_query("SELECT 1").await.expect_err("it was revoked");
        assert_eq!(error.code().expect("the server sent it").code(), "28000");
        check_locked_out(&cluster, &certs).await;
        assert!(logs_in(&cluster, &member, "hypertide"));
    }
}
