//! Runs the golden scripts of SQL, in `src/testscripts`.

use std::{collections::BTreeMap, error::Error, fs, path::Path};

use chrono::{NaiveDateTime, TimeDelta};
use goldenscript::{Command, Context};
use hypertide_sql::parser::set::SettingScope;
use test_each_file::test_each_path;

use super::{
    cluster::Cluster,
    statement_cache::{is_reusable, offer_query},
};
use crate::Session;

test_each_path! { in "./query/engine/src/testscripts/alter_table" as alter_table => run_script }
test_each_path! { in "./query/engine/src/testscripts/cagg_queries" as cagg_queries => run_script }
test_each_path! { in "./query/engine/src/testscripts/databases" as databases => run_script }
test_each_path! { in "./query/engine/src/testscripts/ddl" as ddl => run_script }
test_each_path! { in "./query/engine/src/testscripts/foreign_keys" as foreign_keys => run_script }
test_each_path! { in "./query/engine/src/testscripts/queries" as queries => run_script }
test_each_path! { in "./query/engine/src/testscripts/queries" as new_york => run_in_new_york }
test_each_path! { in "./query/engine/src/testscripts/row_locks" as row_locks => run_script }

/// The zone of New York, under a name by which no script calls it.
const NEW_YORK: &str = "US/Eastern";
/// Tag of a command whose times are moments, because the script gives them with their offsets from UTC.
const MOMENTS: &str = "moments";
/// Tag of DDL that takes no fence, as in a cluster without locks, so that the checks of its commit decide.
const UNFENCED: &str = "unfenced";

/// A cluster with three data nodes, and its sessions by the line prefix that selects them.
struct Script {
    cluster: Cluster,
    sessions: BTreeMap<String, Session>,
    zone: &'static str,
}

impl Script {
    fn new(zone: &'static str) -> Self {
        Self { cluster: Cluster::start(3), sessions: BTreeMap::new(), zone }
    }

    /// Runs `\connect DATABASE [ROLE]`.
    fn connect(&mut self, prefix: String, login: &str) -> String {
        let (database, role) = login.split_once(' ').unwrap_or((login, "hypertide"));
        match Session::connect(&self.cluster.engine, role, database) {
            Ok(session) => {
                self.sessions.insert(prefix, session);
                format!("connected to {database}\n")
            }
            Err(error) => format!("FATAL {}: {}\n", error.state.0, error.message),
        }
    }

    fn session(&self) -> Session {
        let mut session = self.cluster.session();
        let settings = session.settings_mut();
        settings.set("timezone", self.zone, SettingScope::Session).expect("it is a time zone");
        settings.keep_as_initial();
        session
    }
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String, Box<dyn Error>> {
        let prefix = context.prefix.clone().unwrap_or_default();
        if let Some(login) = command.name.strip_prefix("\\connect ") {
            return Ok(self.connect(prefix, login));
        }
        let known = self.sessions.remove(&prefix);
        let mut session = known.unwrap_or_else(|| self.session());
        session.ddl_fences.are_forbidden = context.tags.contains(UNFENCED);
        // In the second run of a script, the statement cache binds the queries.
        if self.zone == NEW_YORK {
            offer_query(&self.cluster, &mut session, &command.name);
        }
        let output = self.cluster.run(&mut session, &command.name);
        if is_reusable(&self.cluster, &mut session, &command.name) {
            let cached = self.cluster.run(&mut session, &command.name);
            assert_eq!(cached, output, "from the statement cache: {}", command.name);
        }
        let in_new_york = session.settings().get("timezone") == Some(NEW_YORK);
        self.sessions.insert(prefix, session);
        Ok(match in_new_york {
            true => as_recorded(&output, context.tags.contains(MOMENTS)),
            false => output,
        })
    }
}

fn run_script(path: &Path) {
    goldenscript::run(&mut Script::new("UTC"), path).expect("the script runs as recorded");
}

/// Runs a script in another time zone. A time without an offset is then local time there, and so is each result, except
/// those of commands with the tag [`MOMENTS`].
fn run_in_new_york(path: &Path) {
    let recorded = fs::read_to_string(path).expect("the script can be read");
    // Scripts that show the time zone have results of their own.
    if recorded.contains("SHOW timezone") {
        return;
    }
    let mut script = Script::new(NEW_YORK);
    let found = goldenscript::generate(&mut script, &recorded).expect("the script runs");
    let mut lines = found.lines().zip(recorded.lines());
    let differs = |lines: &(&str, &str)| lines.0 != lines.1;
    assert_eq!(lines.find(differs), None, "found and recorded");
    assert_eq!(found.lines().count(), recorded.lines().count());
}

/// Writes the times of an output as a session in UTC does: the moments that they stand for, or else the same local times.
fn as_recorded(output: &str, moments: bool) -> String {
    let mut out = String::new();
    let mut rest = output.chars();
    let mut in_number = false;
    loop {
        let text = rest.as_str();
        let Some(first) = rest.next() else { return out };
        let time = (first.is_ascii_digit() && !in_number).then(|| time_of_new_york(text));
        in_number = first.is_ascii_digit();
        match time.flatten() {
            Some((local, hours, after)) => {
                let shown = local + TimeDelta::hours(if moments { hours } else { 0 });
                out.push_str(&shown.format("%F %T%.f+00").to_string());
                rest = after.chars();
            }
            None => out.push(first),
        }
    }
}

/// Splits a text that begins with a time and New York's offset from UTC: into the local time, the hours that it is behind
/// UTC, and the rest.
fn time_of_new_york(text: &str) -> Option<(NaiveDateTime, i64, &str)> {
    let (local, rest) = NaiveDateTime::parse_and_remainder(text, "%F %T%.f").ok()?;
    let offsets = [("-05", 5), ("-04", 4)];
    let found =
        offsets.iter().find_map(|(offset, hours)| Some((*hours, rest.strip_prefix(offset)?)));
    found.map(|(hours, rest)| (local, hours, rest))
}

#[test]
fn a_shift_by_the_offset_is_never_as_recorded() {
    let output = "at|n\n2024-01-01 19:30:00.25-05|1\n(time)=(2024-07-01 00:00:00-04, a)\n01:00:00";
    let local = "at|n\n2024-01-01 19:30:00.250+00|1\n(time)=(2024-07-01 00:00:00+00, a)\n01:00:00";
    let moment = "at|n\n2024-01-02 00:30:00.250+00|1\n(time)=(2024-07-01 04:00:00+00, a)\n01:00:00";
    assert_eq!(as_recorded(output, false), local);
    assert_eq!(as_recorded(output, true), moment);
}
