//! The archive and the export on an S3 server: moto, from PyPI, on the loopback interface.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
};

use super::{
    tiering::{COLD, TIER},
    *,
};
use crate::cluster::succeed;

const SECRET: &str = "made-up-secret";
/// Creates a bucket, prints the port, and serves until its input ends.
const SERVE: &str = "
import http.client, sys
from moto.server import ThreadedMotoServer
server = ThreadedMotoServer('127.0.0.1', 0, verbose=False)
server.start()
port = server.get_host_and_port()[1]
connection = http.client.HTTPConnection('127.0.0.1', port)
connection.request('PUT', '/metrics')
assert connection.getresponse().status == 200
print(port, flush=True)
sys.stdin.read()";

struct S3Server(Child);

impl S3Server {
    fn start() -> (Self, u16) {
        let tools = Path::new(env!("CARGO_TARGET_TMPDIR")).join("moto");
        let python = || Command::new(tools.join("bin/python"));
        if !tools.join("installed").exists() {
            succeed(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&tools));
            succeed(python().args([
                "-m",
                "pip",
                "install",
                "--quiet",
                "--no-compile",
                "moto[s3]==5.2.7",
                "flask",
                "flask-cors",
            ]));
            fs::write(tools.join("installed"), "").expect("the folder exists");
        }
        let child = python()
            .args(["-c", SERVE])
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut server = Self(child.expect("it was installed"));
        let mut port = String::new();
        BufReader::new(server.0.stdout.as_mut().expect("it is piped"))
            .read_line(&mut port)
            .expect("it prints its port");
        (server, port.trim().parse().expect("it has started"))
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).expect("it is our child");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_takes_the_archive_cold_chunks_and_an_export() {
    let (_server, port) = S3Server::start();
    let cluster = Cluster::start(1, 1);
    let (client, to) = (cluster.connect("a1").await, "s3://metrics/main");
    let file = cluster.dir().join("keys").display().to_string();
    fs::write(
        &file,
        format!("endpoint = 'http://127.0.0.1:{port}'\nkey = 'test'\nsecret = '{SECRET}'"),
    )
    .unwrap();
    fill(&client).await;
    assert!(refusal(&cluster, &["start", "--to", to]).contains("archive-credentials"));
    assert!(
        refusal(&cluster, &["start", "--to", "s3://missing", "--credentials", &file])
            .contains("NoSuchBucket")
    );
    archive(
        &cluster,
        &["start", "--to", to, "--credentials", &file, "--every", "1s", "--keep", "2s"],
    );
    let (_other_server, other_port) = S3Server::start();
    let (other, keys) = (format!("{file}.other"), fs::read_to_string(&file).unwrap());
    fs::write(&other, keys.replace(&format!(":{port}"), &format!(":{other_port}"))).unwrap();
    for (to, cause) in [(to, "is missing"), ("s3://metrics/new", "stop it first")] {
        assert!(refusal(&cluster, &["start", "--to", to, "--credentials", &other]).contains(cause));
    }
    assert_eq!(fs::read_to_string(cluster.dir().join("d1/archive-credentials")).unwrap(), keys);
    execute(&client, "SELECT compress_chunk(c) FROM show_chunks('m') c").await;
    execute(&client, TIER).await;
    wait_for_answer(&client, COLD, "3\n").await;
    assert_eq!(format_answer(&client, SUMS).await, FILLED);
    let export = || {
        cluster.run(&[
            "export",
            "--table",
            "m",
            "--to",
            "s3://metrics/export",
            "--credentials",
            &file,
        ])
    };
    printed(&export(), true);
    assert!(printed(&export(), false).contains("not empty"));
    cluster.verb("stop", &[]);
    let (restored, client) =
        restore(to, &["--access", "1", "--data", "2", "--credentials", &file]).await;
    assert_eq!(format_answer(&client, SUMS).await, FILLED);
    let logs = [cluster.log_of("a1"), cluster.log_of("d1"), restored.log_of("d1")].concat();
    assert!(!logs.contains(SECRET) && !logs.contains("cannot delete"), "{logs}");
}
