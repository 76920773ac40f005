//! `hypertide sql`: a shell that answers as psql does.
//!
//! ```text
//! lines --[split]--> statements --[session: postgres, or client]--> [result_set] --[print]--> output
//!               \--> backslash commands --[shell, describe]--^
//! ```

#[macro_use]
extern crate hypertide_client;

mod arrow_text;
mod describe;
mod interrupts;
mod postgres;
mod print;
mod result_set;
mod session;
mod shell;
mod split;

use std::path::PathBuf;

use hypertide_client::{format::Format, locate::Target, login::url::is_url};

use self::{
    print::{Layout, PrintOptions},
    session::Destination,
    shell::{Input, Shell},
};

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub struct Args {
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

/// Runs the statements.
pub async fn run(args: Args) -> anyhow::Result<()> {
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
