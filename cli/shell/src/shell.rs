//! Runs statements and backslash commands from a terminal, a script or `-c`.

mod arguments;
mod commands;
mod completion;
mod copy;
mod input;
mod options;
mod screen;
mod terminal;

use std::{
    fs::File,
    io::Write,
    time::{Duration, Instant},
};

use anyhow::bail;

pub(super) use self::input::Input;
use self::{copy::InlineData, input::InputLine, screen::Screen};
use super::{
    interrupts::{EXIT_CODE, Interrupts},
    postgres::ServerReport,
    print::PrintOptions,
    result_set::ResultSet,
    session::{Answer, CopyStreams, Destination, Session},
    split::{InputPiece, Scanner},
};

/// The state of `hypertide sql`.
pub(super) struct Shell {
    session: Session,
    options: PrintOptions,
    is_interactive: bool,
    /// Set by `\timing`, and by `--timing` at a terminal.
    shows_time: bool,
    /// Set by `--timing` in a script.
    logs_time: bool,
    stops_on_error: bool,
    uses_pager: bool,
    /// Columns and lines of the terminal.
    screen_size: Option<(usize, usize)>,
    /// The file of `\o`.
    output_file: Option<File>,
    /// The last statement.
    previous: Option<String>,
    /// The key of `\restrict`, with which a dump turns off backslash commands.
    restriction: Option<String>,
    /// Number of open files of `\i`.
    include_depth: usize,
}

impl Shell {
    /// Connects, and runs the inputs in one session.
    pub(super) async fn run(
        destination: Destination,
        options: PrintOptions,
        timing: bool,
        inputs: Vec<Input>,
    ) -> anyhow::Result<()> {
        let is_interactive = inputs.iter().any(Input::is_terminal);
        let interrupts = Interrupts::listen(is_interactive)?;
        let mut shell = Self {
            session: Session::open(destination, interrupts.clone()).await?,
            options,
            is_interactive,
            shows_time: timing && is_interactive,
            logs_time: timing && !is_interactive,
            stops_on_error: true,
            uses_pager: true,
            screen_size: None,
            output_file: None,
            previous: None,
            restriction: None,
            include_depth: 0,
        };
        if is_interactive {
            say!(
                "hypertide {}: {}\nType \\? for help.\n",
                env!("CARGO_PKG_VERSION"),
                shell.session.describe()
            );
        }
        let mut outcome = Ok(());
        for mut input in inputs {
            if outcome.is_ok() {
                outcome = shell.run_input(&mut input).await;
            }
        }
        let closed = shell.session.close().await;
        if !is_interactive && interrupts.check().is_err() {
            std::process::exit(EXIT_CODE);
        }
        outcome.and(closed)
    }

    async fn run_input(&mut self, input: &mut Input) -> anyhow::Result<()> {
        let mut scanner = Scanner::default();
        while !input.has_quit {
            let outcome = match scanner.next_piece() {
                Some(InputPiece::Statement(sql)) => self.run_statement(sql, input).await,
                Some(InputPiece::Command(line)) => {
                    Box::pin(self.run_command(&line, &mut scanner, input)).await
                }
                None => match input.read_line(&scanner, &mut self.session).await? {
                    InputLine::Text(line) => {
                        self.screen_size = input.screen_size().or(self.screen_size);
                        scanner.push(&line);
                        continue;
                    }
                    InputLine::Discard => {
                        scanner.take();
                        continue;
                    }
                    InputLine::End => match scanner.take().filter(|_| !input.is_terminal()) {
                        Some(sql) => self.run_statement(sql, input).await,
                        None => break,
                    },
                },
            };
            if let Err(error) = outcome {
                // The rest of the line was meant for the old session, and perhaps for its transaction.
                if self.session.is_lost() || self.session.interrupts.check().is_err() {
                    scanner = Scanner::default();
                }
                self.report(error, input).await?;
            }
        }
        Ok(())
    }

    /// Prints an error, and fails if the input must not go on.
    async fn report(&mut self, error: anyhow::Error, input: &Input) -> anyhow::Result<()> {
        let is_over = self.session.is_lost()
            || self.session.interrupts.check().is_err()
            || hypertide_client::output::is_broken_pipe(&error);
        if !input.is_terminal() && (self.stops_on_error || is_over) {
            let Some(report) = error.downcast_ref::<ServerReport>() else { return Err(error) };
            note!("{report}");
            bail!("stopped at {} (SQLSTATE {})", input.place(), report.sqlstate());
        }
        note!("{error:#}");
        if self.session.is_lost() {
            self.session.interrupts.reset();
            match self.switch_to(self.session.destination.clone()).await {
                Ok(()) => note!(
                    "Connected again, without the transaction and the settings of the old session."
                ),
                Err(error) => note!("{error:#}"),
            }
        }
        Ok(())
    }

    /// Replaces the session, if the new one can be opened.
    async fn switch_to(&mut self, destination: Destination) -> anyhow::Result<()> {
        let session = Session::open(destination, self.session.interrupts.clone()).await?;
        std::mem::replace(&mut self.session, session).close().await
    }

    /// Runs a statement. A COPY reads the lines that follow it.
    async fn run_statement(&mut self, sql: String, input: &mut Input) -> anyhow::Result<()> {
        let goes_on = input.is_terminal() || !self.stops_on_error;
        let mut data = InlineData::new(input);
        let mut screen = self.open_screen(None)?;
        let streams =
            CopyStreams { source: &mut |is_binary| data.read_piece(is_binary), sink: &mut screen };
        let outcome = self.execute(&sql, streams, false).await;
        self.previous = Some(sql);
        if goes_on && self.session.interrupts.check().is_ok() {
            data.skip_rest()?;
        }
        outcome
    }

    /// Runs a statement, and prints its answer and its time.
    async fn execute(
        &mut self,
        sql: &str,
        mut streams: CopyStreams<'_>,
        copies_to_file: bool,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        let Answer { rows, tag, has_copied_out } = self.session.execute(sql, &mut streams).await?;
        let elapsed = start.elapsed();
        let is_change =
            ["INSERT", "UPDATE", "DELETE", "MERGE"].iter().any(|verb| tag.starts_with(verb));
        let shows_tag = is_change || (rows.is_none() && (copies_to_file || !has_copied_out));
        self.print_results(rows)?;
        if shows_tag && !tag.is_empty() && !self.options.is_quiet {
            self.print_line(&tag)?;
        }
        if self.shows_time {
            say!("{}", describe_time(elapsed));
        } else if self.logs_time {
            note!("time: {:.3} ms", elapsed.as_secs_f64() * 1000.0);
        }
        Ok(())
    }

    fn print_results(&self, results: impl IntoIterator<Item = ResultSet>) -> anyhow::Result<()> {
        let mut screen = self.open_screen(self.screen_size.filter(|_| self.uses_pager))?;
        let width = self.screen_size.map(|(columns, _)| columns);
        let printed = results
            .into_iter()
            .try_for_each(|mut result| self.options.print(&mut result, width, &mut screen));
        screen.finish(printed)
    }

    fn print_line(&self, line: &str) -> anyhow::Result<()> {
        let mut screen = self.open_screen(None)?;
        writeln!(screen, "{}", hypertide_client::output::escape_controls(line))?;
        screen.finish(Ok(()))
    }

    fn open_screen(&self, page: Option<(usize, usize)>) -> anyhow::Result<Screen> {
        let file = self.output_file.as_ref().map(File::try_clone).transpose()?;
        Ok(Screen::new(file, page, self.session.interrupts.clone()))
    }

    /// Confirms a backslash command.
    fn confirm(&self, message: &str) {
        if !self.options.is_quiet {
            say!("{message}");
        }
    }
}

fn describe_time(elapsed: Duration) -> String {
    let millis = format!("Time: {:.3} ms", elapsed.as_secs_f64() * 1000.0);
    match elapsed.as_secs() {
        0 => millis,
        seconds => format!(
            "{millis} ({:02}:{:02}.{:03})",
            seconds / 60,
            seconds % 60,
            elapsed.subsec_millis()
        ),
    }
}
