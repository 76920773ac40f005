//! Commands with connection URLs, and with roles that are no superusers, on a secured cluster.

use std::fs;

use crate::cluster::{Cluster, hypertide, occupied_port, succeed, text, wait_for_file};

const SETUP: &str = "CREATE ROLE app LOGIN PASSWORD 'xyz/zy'; CREATE TABLE t (n int NOT NULL); CREATE TABLE hidden AS SELECT 1; \
    SELECT create_hypertable('t', 'n', chunk_time_interval => 10); GRANT SELECT, INSERT ON t TO app";

#[test]
fn a_role_uses_the_commands_within_its_rights() {
    let cluster = Cluster::start_secured(1, 1);
    let home = tempfile::tempdir().unwrap();
    fs::copy(cluster.dir().join("ca.crt"), home.path().join("ca.crt")).unwrap();
    fs::write(home.path().join("rows.csv"), "1\n2\n").unwrap();
    let command = |line: &str| {
        let mut command = hypertide();
        command.args(line.split(' ')).current_dir(home.path());
        command
    };
    let ok = |line: String| succeed(&mut command(&line));
    let refusal = |line: String| text(&command(&line).output().unwrap().stderr);
    let as_operator = |line: &str| succeed(command(line).arg("--certs").arg(cluster.dir()));
    let administer = |sql| succeed(command("sql --dir").arg(cluster.dir()).args(["-c", sql]));
    administer(SETUP);
    let [pg, flight, rpc] = ["pg", "flight", "rpc"].map(|port| cluster.endpoint("a1", port));
    let url = format!("postgresql://app:xyz%2Fzy@{pg}/hypertide?sslrootcert=ca.crt");
    ok(format!("load --table t rows.csv --pg {url}"));
    assert_eq!(ok(format!("sql {url} --format csv -c VALUES(user)")), "column1\napp\n");
    for address in [format!("--access {rpc}"), format!("--flight {flight}")] {
        let mut sql = command(&format!("sql {address} --certs . --role app -c BEGIN"));
        assert_eq!(succeed(sql.env("PGPASSWORD", "xyz/zy")), "BEGIN\n");
    }
    assert!(ok(format!("chunk ls --url {url} --format json")).contains("\"rows\":2"));
    assert!(ok(format!("sql {url} -c \\dt+")).contains(" bytes"));
    assert!(refusal(format!("node ls --url {url}")).contains("pg_monitor"));
    assert!(refusal(format!("token create --url {url}")).contains("operator's certificate"));
    assert!(refusal(format!("rebalance stop --url {url}")).contains("42501"));
    assert!(refusal(format!("sql postgresql://app@{pg}")).contains("sslrootcert"));
    assert!(refusal(format!("node ls --url postgresql://app@{pg}")).contains("sslrootcert"));
    let wrong = format!("postgresql://app:wrong@{pg}?sslrootcert=ca.crt");
    for line in [format!("sql {wrong}"), format!("node ls --url {wrong}")] {
        assert!(refusal(line).contains("the password came from the URL"));
    }
    assert!(refusal(format!("sql --certs . --access {pg}")).contains("--url the PostgreSQL port"));
    administer("GRANT pg_monitor, pg_read_all_data TO app");
    assert!(ok(format!("cluster status --url {url} --format json")).contains("\"leader\":\"a1\""));
    assert!(ok(format!("node ls --url {url}")).contains("n1i1"));
    assert!(
        ok(format!("backup create --table t --to saved --url {url}"))
            .starts_with("1 table, 2 rows")
    );
    let (_listener, silent) = occupied_port();
    assert!(
        as_operator(&format!("token create --url postgres://{silent},{pg}?connect_timeout=3"))
            .starts_with("ht1-")
    );
    let log = cluster.log_of("a1");
    assert!(
        log.contains("CREATE ROLE app")
            && log.contains("GRANT pg_monitor")
            && !log.contains("xyz/"),
        "{log}"
    );
}

#[test]
fn a_removed_access_node_ends() {
    let cluster = Cluster::start_secured(3, 1);
    let leader = cluster.status()["leader"].as_str().unwrap().to_owned();
    let follower = if leader == "a3" { "a2" } else { "a3" };
    let line =
        ["node", "remove", follower, "--access", &cluster.endpoint(&leader, "rpc"), "--certs"];
    succeed(hypertide().args(line).arg(cluster.dir()));
    wait_for_file(&cluster.dir().join(follower).join("log"), |log| {
        log.lines().any(|line| line.starts_with("hypertide: ") && line.contains("was removed"))
    });
}
