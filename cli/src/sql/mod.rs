//! `hypertide sql`: a shell that answers as psql does, and the Flight SQL client of other commands.
//!
//! ```text
//! lines --[split]--> statements --[session: postgres, or client]--> [result_set] --[print]--> output
//!               \--> backslash commands --[shell, describe]--^
//! ```

mod arrow_text;
mod client;
mod describe;
mod interrupts;
mod postgres;
mod print;
mod result_set;
mod session;
mod shell;
mod split;

use std::path::{Path, PathBuf};

pub(crate) use self::{
    client::{Client, may_pass, sqlstate, unshared},
    split::statements,
};
use self::{
    print::{Layout, PrintOptions},
    session::Destination,
    shell::{Input, Shell},
};
use crate::{
    format::Format,
    locate::Target,
    login::{PASSWORD_FILE, ROLE_DEFAULT, url::is_url},
};

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Run these statements and exit; may be repeated. Without it, statements are read from standard input, or from an
    /// interactive shell if that is a terminal.
    #[arg(short, long, value_name = "SQL")]
    command: Vec<String>,
    /// Run the statements in this file and exit.
    #[arg(short, long, conflicts_with = "command")]
    file: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
    /// Connection URL, like --url.
    #[arg(id = "server", value_name = "URL")]
    _read_by_target: Option<String>,
    /// PostgreSQL address of an access node [default: that of the cluster that another option selects, HYPERTIDE_PG, or
    /// 127.0.0.1:5440].
    #[arg(long, value_name = "ADDR")]
    pg: Option<String>,
    /// Flight SQL address of an access node [default: that of the cluster that another option selects].
    #[arg(long, env = "HYPERTIDE_FLIGHT", value_name = "ADDR")]
    flight: Option<String>,
    /// Output format of results. JSON and CSV come over Flight SQL, and do not depend on settings of the session.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Print CSV with the values as PostgreSQL spells them.
    #[arg(long, conflicts_with_all = ["format", "no_align"])]
    csv: bool,
    /// Separate values by a bar, without padding.
    #[arg(short = 'A', long, conflicts_with = "format")]
    no_align: bool,
    /// Print neither the names of columns nor the number of rows.
    #[arg(short, long, conflicts_with = "format")]
    tuples_only: bool,
    /// Print each value on a line of its own.
    #[arg(short = 'x', long, conflicts_with = "format")]
    expanded: bool,
    /// Print no command tags.
    #[arg(short, long)]
    quiet: bool,
    /// Print the time of each statement; outside the shell it goes to standard error.
    #[arg(long)]
    timing: bool,
}

impl Args {
    fn print_options(&self) -> PrintOptions {
        let layout = match self.format {
            Format::Json => Layout::Json,
            Format::Csv => Layout::Csv,
            Format::Table if self.csv => Layout::Csv,
            Format::Table if self.no_align => Layout::Unaligned,
            Format::Table => Layout::Aligned,
        };
        PrintOptions {
            layout,
            is_expanded: Some(self.expanded),
            tuples_only: self.tuples_only,
            is_quiet: self.quiet || self.format != Format::Table,
            null: String::new(),
        }
    }
}

/// Returns the shell command that connects to this address with psql. `certs` is the directory with `ca.crt` and the
/// password of a secured cluster.
pub(crate) fn psql_command(pg: &str, certs: Option<&Path>) -> String {
    let (host, port) = pg.rsplit_once(':').unwrap_or((pg, "5440"));
    let host = host.trim_matches(['[', ']']);
    let psql = format!("psql -h {host} -p {port} -U {ROLE_DEFAULT} hypertide");
    let Some(certs) = certs else { return psql };
    let (password, authority) = (certs.join(PASSWORD_FILE), certs.join("ca.crt"));
    format!(
        "PGPASSWORD=$(cat {}) PGSSLMODE=verify-full PGSSLROOTCERT={} {psql}",
        shell_word(&password),
        shell_word(&authority)
    )
}

/// Quotes a path for the shell if necessary.
pub(crate) fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    let plain = |c: char| c.is_alphanumeric() || matches!(c, '/' | '.' | '_' | '-' | '+' | '=');
    if text.chars().all(plain) {
        text.into_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Options of subcommands that run SQL statements on the cluster.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Remote {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Flight SQL address of an access node [default: that of the cluster that --dir or --access selects].
    #[arg(long, env = "HYPERTIDE_FLIGHT", value_name = "ADDR")]
    pub(crate) flight: Option<String>,
}

impl Remote {
    /// Connects to the access node.
    pub(crate) async fn connect(&self) -> anyhow::Result<Client> {
        Client::connect(&self.target.flight(self.flight.clone()).await?).await
    }
}

/// Quotes a text as an SQL literal.
pub(crate) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Runs the statements.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let options = args.print_options();
    let Args { command, file, mut target, mut pg, flight, format, timing, .. } = args;
    let inputs = match file {
        Some(path) => vec![Input::open(&path)?],
        None if command.is_empty() => vec![Input::standard()?],
        None => command.into_iter().map(Input::of_command).collect(),
    };
    // Scripts set this variable for `load`, so it must not take precedence over their options here.
    if pg.is_none() && flight.is_none() && target.is_default() {
        pg = std::env::var("HYPERTIDE_PG").ok();
        if let Some(url) = pg.as_deref().filter(|pg| is_url(pg)) {
            target = target.at_url(url)?;
        }
    }
    Shell::run(Destination { target, pg, flight, format }, options, timing, inputs).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_psql_command_survives_the_shell() {
        assert_eq!(psql_command("[::1]:5440", None), "psql -h ::1 -p 5440 -U hypertide hypertide");
        let secured = psql_command("db:5441", Some(Path::new("/it's mine")));
        assert!(
            secured.starts_with(r"PGPASSWORD=$(cat '/it'\''s mine/password') PGSSLMODE="),
            "{secured}"
        );
        assert!(
            secured.ends_with("/ca.crt' psql -h db -p 5441 -U hypertide hypertide"),
            "{secured}"
        );
    }
}
