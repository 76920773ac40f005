//! The command line at a terminal: control characters in its output, and the history of the shell.

use std::{
    fs::{self, File},
    io::Write as _,
};

use crate::cluster::{Cluster, hypertide, succeed, text};

#[test]
fn control_characters_are_escaped_for_people_and_kept_for_programs() {
    let cluster = Cluster::start(1, 1);
    let odd = "a\x1b[31m\r\x7f\u{9b}b";
    let said = |line: &[&str]| {
        let output = cluster.run(line);
        text(&output.stdout) + &text(&output.stderr)
    };
    let make = format!(
        "CREATE TABLE \"{odd}\" (t timestamptz NOT NULL); \
         SELECT create_distributed_hypertable('\"{odd}\"', 't'); INSERT INTO \"{odd}\" VALUES (now())"
    );
    let select = format!("SELECT '{odd}' AS \"{odd}\"");
    for shown in [
        said(&["sql", "-c", &make]),
        said(&["sql", "-c", &select]),
        said(&["sql", "-c", &format!("SELECT '{odd}'::int")]),
        said(&["chunk", "ls"]),
    ] {
        assert!(shown.contains(r"a\x1B[31m\r\x7F\u009Bb"), "{shown:?}");
        assert!(!shown.replace('\n', "").contains(char::is_control), "{shown:?}");
    }
    assert!(said(&["chunk", "ls", "--format", "csv"]).contains(odd));
    assert_eq!(said(&["sql", "--format", "csv", "-c", &select]).matches(odd).count(), 2);
    let json = said(&["sql", "--format", "json", "-c", &select]);
    assert_eq!(serde_json::from_str::<serde_json::Value>(&json).expect("JSON")[0][odd], odd);
}

#[test]
fn the_history_of_the_shell_has_no_password() {
    let cluster = Cluster::start(1, 1);
    let history = cluster.dir().join("history");
    let terminal = nix::pty::openpty(None, None).expect("a terminal");
    let mut keyboard = File::from(terminal.master);
    let typed =
        "CREATE ROLE ann PASSWORD\n'xyzzy';\nSELECT 1; ALTER ROLE ann PASSWORD xyzzy;\n\\q\n";
    keyboard.write_all(typed.as_bytes()).expect("the terminal buffers it");
    let mut shell = hypertide();
    shell.args(["sql", "--dir"]).arg(cluster.dir()).stdin(terminal.slave);
    succeed(shell.env("TERM", "dumb").env("HYPERTIDE_HISTORY", &history));
    let kept = fs::read_to_string(history).expect("the shell wrote it");
    assert!(kept.contains("CREATE ROLE ann") && !kept.contains("xyzzy"), "{kept}");
}
