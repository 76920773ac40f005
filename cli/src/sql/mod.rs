//! `hypertide sql`: runs SQL statements over Flight SQL.

mod client;
mod print;
mod shell;
mod split;

use std::{
    io::{IsTerminal, Read},
    path::Path,
};

use anyhow::Context;

pub(crate) use self::{
    client::{Client, Outcome, may_pass, sqlstate, unshared},
    split::statements,
};
use crate::{
    format::Format,
    locate::Target,
    login::{PASSWORD_FILE, ROLE_DEFAULT},
};

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Run these statements and exit. Without it, statements are read from standard input, or from an interactive shell
    /// if that is a terminal.
    #[arg(short, long, value_name = "SQL")]
    command: Option<String>,
    /// Flight SQL address of an access node [default: that of the cluster that --dir or --access selects, or
    /// 127.0.0.1:5450].
    #[arg(long, env = "HYPERTIDE_FLIGHT", value_name = "ADDR")]
    flight: Option<String>,
    #[command(flatten)]
    target: Target,
    /// Output format of results.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Print the time of each statement; outside the shell it goes to standard error.
    #[arg(long)]
    timing: bool,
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
    let address = args.target.flight(args.flight).await?;
    let mut client = Client::connect(&address).await?;
    client.open_session().await?;
    let session = client.clone();
    let printing = print::Printing { format: args.format, timing: args.timing };
    let outcome = match args.command {
        Some(text) => script(client, &text, printing).await,
        None if std::io::stdin().is_terminal() => {
            shell::run(client, &address.address, printing).await
        }
        None => {
            let mut text = String::new();
            std::io::stdin().read_to_string(&mut text).context("read standard input")?;
            script(client, &text, printing).await
        }
    };
    let closed = session.close_session().await;
    outcome.and(closed)
}

/// Runs statements one after the other, and stops at the first error.
async fn script(mut client: Client, text: &str, printing: print::Printing) -> anyhow::Result<()> {
    for statement in split::statements(text) {
        let outcome = client.run(statement).await?;
        printing.print(&outcome)?;
        if printing.timing {
            note!("{}", print::time(outcome.elapsed));
        }
    }
    Ok(())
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
