//! `hypertide sql`: its output beside that of psql and of a release, its failures, and its keys at a terminal.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    path::{Path, PathBuf},
    process::Command,
    sync::mpsc,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::cluster::{Cluster, LIMIT, hypertide, succeed, text};

fn data_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/shell").join(name)
}

fn shell(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = hypertide();
    command.args(["sql", "--dir", "."]).args(arguments).current_dir(cluster.dir());
    command
}

#[test]
fn a_script_prints_what_psql_prints() {
    let cluster = Cluster::start(1, 1);
    let path = cluster.dir().join("printed");
    let both = File::create(&path).unwrap();
    let script = File::open(data_file("as_psql.sql")).unwrap();
    succeed(shell(&cluster, &[]).stdin(script).stdout(both.try_clone().unwrap()).stderr(both));
    assert_eq!(
        fs::read_to_string(path).unwrap(),
        fs::read_to_string(data_file("as_psql.out")).unwrap()
    );
    let sql = |sql| succeed(&mut shell(&cluster, &["-c", sql]));
    sql("CREATE TABLE h (t date NOT NULL); SELECT create_hypertable('h', 't')");
    for (command, expected) in [
        (r"\d+ h", "\"t\" by range, interval: 7 days"),
        (r"\d t_id_seq", "    t.id"),
        (r"\d t_pkey", "CREATE UNIQUE INDEX"),
        (r"\dt+ h", "0 bytes"),
        (r"\df+", "plpgsql"),
        (r"\dT+", "happy"),
        (r"\dD+", "positive"),
        (r"\du+", "Superuser"),
        (r"\l+", "other"),
        (r"\dn+", "public"),
        (r"\dp+", "t_id_seq"),
        (r"\dx+", "timescaledb"),
        (r"\dconfig+ time*", "TimeZone"),
    ] {
        let shown = sql(command);
        assert!(shown.contains(expected), "{command}: {shown}");
    }
}

#[test]
fn programs_get_the_formats_and_exit_codes_of_the_release() {
    let cluster = Cluster::start(1, 1);
    for format in ["csv", "json"] {
        let printed =
            succeed(shell(&cluster, &["--format", format, "-f"]).arg(data_file("types.sql")));
        assert_eq!(printed, fs::read_to_string(data_file(&format!("types.{format}"))).unwrap());
    }
    let print = |format, sql| succeed(&mut shell(&cluster, &["--format", format, "-c", sql]));
    let sql = "SELECT '' a, NULL b, ARRAY[1, 2] c; SELECT 1 n WHERE false";
    assert_eq!(print("csv", sql), "a,b,c\n\"\",,\"{1,2}\"\nn\n");
    assert_eq!(print("json", sql), "[{\"a\":\"\",\"b\":null,\"c\":\"[1, 2]\"}]\n[]\n");
    assert_eq!(
        print("csv", "SELECT time '24:00' t, date '300000-01-01' d"),
        "t,d\n24:00:00,300000-01-01\n"
    );
    let warn = "DO $$ BEGIN RAISE WARNING '100 %% süß'; RAISE NOTICE 'quiet'; END $$";
    let sample =
        "CREATE TABLE s (n int); SELECT count(*) FROM s TABLESAMPLE SYSTEM (1) REPEATABLE (1)";
    let warned = text(&cluster.run(&["sql", "--format", "csv", "-c", warn, "-c", sample]).stderr);
    assert!(warned.starts_with("WARNING:  100 % süß\nWARNING:  TABLESAMPLE"), "{warned}");
    assert_eq!(warned.lines().count(), 2, "{warned}");
    assert!(cluster.log_of("a1").contains("100 % süß"));
    for format in ["table", "csv"] {
        let failed = cluster.run(&["sql", "--format", format, "-c", "SELECT 1 / 0; SELECT 1"]);
        assert_eq!((failed.status.code(), failed.stdout.len()), (Some(1), 0));
        assert!(text(&failed.stderr).contains("(SQLSTATE 22012)"), "{failed:?}");
    }
    fs::write(cluster.dir().join("loop"), r"\i loop").unwrap();
    for script in [
        r"\i loop",
        r"\copy (SELECT 1) to /dev/full",
        "\\set ON_ERROR_STOP off\n\\c missing",
        "\\restrict k\n\\x",
    ] {
        assert_eq!(
            shell(&cluster, &["-c", script]).output().unwrap().status.code(),
            Some(1),
            "{script}"
        );
    }
    // More than the shell keeps in memory.
    let large = print("csv", "SELECT repeat('x', 99999) x FROM generate_series(1, 90)");
    assert_eq!(large.len(), 2 + 90 * 100_000);
}

#[test]
fn a_terminal_completes_cancels_and_reconnects() {
    let cluster = Cluster::start(1, 1);
    let terminal = nix::pty::openpty(None, None).unwrap();
    let side = || terminal.slave.try_clone().unwrap();
    let mut child = shell(&cluster, &[])
        .envs([("TERM", "xterm"), ("HYPERTIDE_HISTORY", "history"), ("PAGER", "")])
        .stdin(side())
        .stdout(side())
        .stderr(side())
        .spawn()
        .unwrap();
    let mut keyboard = File::from(terminal.master);
    let screen = std::io::BufReader::new(keyboard.try_clone().unwrap());
    let (show, shown) = mpsc::channel();
    std::thread::spawn(move || {
        screen.bytes().map_while(Result::ok).try_for_each(|byte| show.send(byte))
    });
    let mut press = |keys: &str, awaited: &[&str]| {
        keyboard.write_all(keys.as_bytes()).unwrap();
        let mut seen = Vec::new();
        for part in awaited {
            while !seen.ends_with(part.as_bytes()) {
                seen.push(
                    shown
                        .recv_timeout(LIMIT)
                        .unwrap_or_else(|_| panic!("no {part} in {}", text(&seen))),
                );
            }
        }
    };
    press("", &["hypertide=# "]);
    press("BEGIN;\rCREATE TABLE weather (humidity int);\r", &["CREATE TABLE\r\n", "=*# "]);
    press("sel\t* from wea\twhere hum\t > 0;\r", &["(0 rows)", "=*# "]);
    press("SELECT '\r", &["hypertide'*# "]);
    press("\x03", &["=*# "]);
    press("SELECT 6 * 7; SELECT pg_sleep(600);\r", &["(1 row)"]);
    let sleeping = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep%'";
    cluster.wait_for("it sleeps", |_| succeed(&mut shell(&cluster, &["-Atc", sleeping])) == "1\n");
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGINT).unwrap();
    press("", &["due to user request", "=!# "]);
    cluster.verb("restart", &["a1"]);
    press("COMMIT;\r", &["Connected again", "=# "]);
    press(
        &format!("\\c postgres://hypertide:xyzzy@{}\r", cluster.endpoint("a1", "pg")),
        &["now connected", "=# "],
    );
    press("exit\r", &[]);
    assert!(child.wait().unwrap().success());
    let history = fs::read_to_string(cluster.dir().join("history")).unwrap();
    assert!(
        history.contains("from weather where humidity") && !history.contains("xyzzy"),
        "{history}"
    );
}
