//! The backslash commands.

use std::{fs::File, path::Path, time::Duration};

use anyhow::{Context, bail, ensure};
use hypertide_client::login::{terminal, url::is_url};
use hypertide_syntax::quoting::{quote_identifier, quote_literal};

use super::{
    Input, Shell,
    arguments::{split_all, to_name, to_path, to_switch},
};
use crate::{describe, print::Layout, split::Scanner};

pub(super) const HELP: &str = include_str!("help.txt");
/// Bound for a file that includes itself.
const INCLUDE_DEPTH_MAX: usize = 16;

impl Shell {
    /// Runs the command in the text after a backslash.
    pub(super) async fn run_command(
        &mut self,
        line: &str,
        scanner: &mut Scanner,
        input: &mut Input,
    ) -> anyhow::Result<()> {
        let line = line.trim_end_matches(';');
        let (name, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        if let Some(key) = &self.restriction {
            ensure!(
                name == "unrestrict" && rest.trim() == key,
                "backslash commands are restricted"
            );
            self.restriction = None;
            return Ok(());
        }
        if name.eq_ignore_ascii_case("copy") {
            return self.copy(rest, input).await;
        }
        let arguments = split_all(rest)?;
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let first = arguments.first().copied();
        match (name, arguments.as_slice()) {
            ("q" | "quit", []) => input.has_quit = true,
            ("?" | "h" | "help", []) => say!("{HELP}"),
            ("echo", words) => say!("{}", words.join(" ")),
            ("conninfo", []) => say!("You are connected to {}.", self.session.describe()),
            ("c" | "connect", [] | [_] | [_, _]) => {
                self.connect(first, arguments.get(1).copied()).await?
            }
            ("password", [] | [_]) => self.change_password(first).await?,
            ("x" | "t" | "timing", [] | [_]) => self.set_option(name, first)?,
            ("pset", [option] | [option, _]) => {
                self.set_option(option, arguments.get(1).copied())?
            }
            ("a", []) if self.options.layout == Layout::Aligned => {
                self.set_option("format", Some("unaligned"))?
            }
            ("a", []) => self.set_option("format", Some("aligned"))?,
            ("set", ["ON_ERROR_STOP"] | ["ON_ERROR_STOP", _]) => {
                self.stops_on_error = to_switch(arguments.get(1).copied(), false)?;
            }
            ("restrict", [key]) => self.restriction = Some((*key).to_owned()),
            ("o" | "out", [] | [_]) => self.output_file = first.map(create_file).transpose()?,
            ("i" | "include", [file]) => self.include(&to_path(file)).await?,
            ("ir" | "include_relative", [file]) => {
                let folder = input.path().and_then(Path::parent).unwrap_or(Path::new(""));
                self.include(&folder.join(to_path(file))).await?;
            }
            ("p" | "print", []) => {
                let text = scanner.pending().or(self.previous.as_deref());
                say!("{}", text.unwrap_or("Query buffer is empty."));
            }
            ("r" | "reset", []) => {
                scanner.take();
                self.confirm("Query buffer reset (cleared).");
            }
            ("g", []) => self.run_statement(self.current_statement(scanner)?, input).await?,
            ("gx", []) => self.run_expanded(self.current_statement(scanner)?, input).await?,
            ("watch", [] | [_]) => {
                self.watch(self.current_statement(scanner)?, first, input).await?
            }
            ("sf" | "sf+" | "sv" | "sv+", [_, ..]) => {
                let definition = describe::definition(&mut self.session, name, rest.trim()).await?;
                self.print_line(&definition)?;
            }
            (_, [] | [_]) if name.starts_with(['d', 'l', 'z']) => {
                let results = describe::run(&mut self.session, name, first).await?;
                self.print_results(results)?;
            }
            _ => bail!("invalid command \\{name}, or wrong arguments; try \\? for help"),
        }
        Ok(())
    }

    fn current_statement(&self, scanner: &mut Scanner) -> anyhow::Result<String> {
        scanner.take().or_else(|| self.previous.clone()).context("there is no statement to run")
    }

    async fn run_expanded(&mut self, sql: String, input: &mut Input) -> anyhow::Result<()> {
        let before = self.options.is_expanded.replace(true);
        let outcome = self.run_statement(sql, input).await;
        self.options.is_expanded = before;
        outcome
    }

    /// Repeats a statement until it fails, or until Ctrl-C.
    async fn watch(
        &mut self,
        sql: String,
        seconds: Option<&str>,
        input: &mut Input,
    ) -> anyhow::Result<()> {
        let seconds: f64 =
            seconds.map_or(Ok(2.0), str::parse).context("\\watch takes a number of seconds")?;
        let pause = Duration::try_from_secs_f64(seconds)?;
        // A pager would stop the repetition. The next prompt measures the terminal again.
        self.screen_size = None;
        loop {
            self.confirm(&format!(
                "{} (every {seconds}s)\n",
                chrono::Utc::now().format("%F %T UTC")
            ));
            self.run_statement(sql.clone(), input).await?;
            if tokio::time::timeout(pause, self.session.interrupts.exceed(0)).await.is_ok() {
                return Ok(());
            }
        }
    }

    async fn include(&mut self, path: &Path) -> anyhow::Result<()> {
        ensure!(
            self.include_depth < INCLUDE_DEPTH_MAX,
            "more than {INCLUDE_DEPTH_MAX} files include each other"
        );
        let mut input = Input::open(path)?;
        self.include_depth += 1;
        let outcome = Box::pin(self.run_input(&mut input)).await;
        self.include_depth -= 1;
        outcome
    }

    async fn connect(&mut self, database: Option<&str>, role: Option<&str>) -> anyhow::Result<()> {
        let outcome = self.try_connecting(database, role).await;
        // The rest of a script must not run in the wrong database.
        self.stops_on_error |= outcome.is_err();
        if outcome.is_err() && self.is_interactive {
            return outcome.context("the previous connection is kept");
        }
        outcome
    }

    async fn try_connecting(
        &mut self,
        database: Option<&str>,
        role: Option<&str>,
    ) -> anyhow::Result<()> {
        let mut destination = self.session.destination.clone();
        let target = &mut destination.target;
        match database {
            None | Some("-") => {}
            Some(url) if is_url(url) => *target = target.at_url(url)?,
            Some(name) => *target = target.in_database(&to_name(name))?,
        }
        if let Some(role) = role.filter(|role| *role != "-").map(to_name)
            && role != target.login()?.role()
        {
            *target = target.with_role(&role)?;
        }
        self.switch_to(destination).await?;
        let login = &self.session.at.login;
        self.confirm(&format!(
            "You are now connected to database \"{}\" as user \"{}\".",
            login.database_name(),
            login.role()
        ));
        Ok(())
    }

    /// Sends only the verifier of the new password.
    async fn change_password(&mut self, role: Option<&str>) -> anyhow::Result<()> {
        let role = match role {
            Some(role) if role.starts_with('"') => to_name(role),
            Some(role) => role.to_ascii_lowercase(),
            None => self.session.query_column("SELECT current_user").await?.concat(),
        };
        let password = terminal::ask(&format!("Enter new password for user {role:?}: "))?;
        ensure!(!password.is_empty(), "the password is empty");
        ensure!(password == terminal::ask("Enter it again: ")?, "the passwords differ");
        let verifier = postgres_protocol::password::scram_sha_256(password.as_bytes());
        let sql =
            format!("ALTER ROLE {} PASSWORD {}", quote_identifier(&role), quote_literal(&verifier));
        self.session.run(&sql).await?;
        self.session.destination.target.note_password(&role, password)
    }
}

pub(super) fn create_file(name: &str) -> anyhow::Result<File> {
    ensure!(!name.starts_with('|'), "the shell starts no programs: pipe its output instead");
    File::create(to_path(name)).with_context(|| format!("create {name}"))
}
