//! `hypertide backup`: saves the tables of a cluster at one snapshot to files, and restores them.
//!
//! ```text
//! cluster --[snapshot: one exported snapshot, read part by part]--> [draft: DIR under a temporary name] --rename--> DIR
//! DIR --[verify: every byte, offline]--> [restore: schema, rows, the rest] --> cluster, read back and compared
//! ```
//!
//! - A backup reads one snapshot, regardless of concurrent writes: [`snapshot`] has an access node export it, and all
//!   connections read at it. Data nodes keep the rows of the snapshot as long as it is in use.
//! - DIR is complete or does not exist. [`manifest`] lists every file with its size and checksum, and for every table
//!   the number of rows and a hash of its content ([`content`]) that does not depend on their order.
//! - A restore never overwrites existing tables, and fails if the restored rows differ from the manifest. Values that
//!   older versions stored in other bytes are compared in their [`present_form`].
//!
//! A backup does not contain sessions and settings of users, names and addresses of nodes, the placement of chunks, or
//! the history of jobs.

mod content;
mod create;
mod data_file;
mod databases;
mod draft;
mod manifest;
mod present_form;
mod read;
mod rejected_rows;
mod restore;
mod restored_table;
mod roles;
mod row_loader;
mod schema_file;
mod snapshot;
mod taken_names;
mod verify;

use clap::Subcommand;
use hypertide_client::{locate::Target, login::SqlAddress};
use indicatif::{HumanCount, ProgressBar, ProgressState, ProgressStyle};

pub(crate) use self::{
    read::{RETRY_LIMIT, RETRY_PAUSE},
    snapshot::in_words,
};

/// Subcommands of `hypertide backup`.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Write the tables of a running cluster to a new directory, all at one snapshot. Reads and writes continue.
    ///
    /// The directory gets its name when all files are on disk. A backup that was killed leaves a hidden directory
    /// `.NAME.partial-...` next to it, which can be deleted. The backup consists of `manifest.json`, `schema.sql`,
    /// which creates the tables, and the rows as zstd-compressed Arrow streams. Each database
    /// other than hypertide is a backup of its own below `databases/`. A superuser's backup also has `roles.sql`, with all
    /// roles and the verifiers of their passwords.
    ///
    /// The cluster keeps the snapshot while the backup runs: rows, chunks and tables that are deleted, dropped or
    /// changed meanwhile remain readable for it, however long it takes, and data nodes may fail and return. The backup
    /// fails and must be repeated if its access node fails, or if a data node runs out of disk space and deletes old
    /// data ("snapshot too old").
    Create(create::Args),
    /// Read all files of a backup, without a cluster, and verify checksums, row counts and hashes.
    Verify(verify::Args),
    /// Create the tables of a backup in a running cluster, load their rows, then read them back and compare.
    ///
    /// The backup is verified first. If a table of the same name exists in the cluster, nothing is changed. A restore
    /// that fails later leaves tables with some of their rows; it prints their names: drop them and run it again.
    /// Policies and jobs come last. A retention policy that would drop restored rows is paused, and the command says so.
    ///
    /// Rows that a table refuses, such as a second row with the same key, go to a new table NAME_rejected without
    /// constraints. The command prints their number.
    Restore(restore::Args),
}

/// Runs the verb.
pub async fn run(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Create(args) => create::run(args).await,
        Verb::Verify(args) => verify::run(&args).await,
        Verb::Restore(args) => restore::run(args).await,
    }
}

/// Options that select the cluster. A backup uses a single access node, which holds its snapshot.
#[derive(Clone, Debug, clap::Args)]
struct Place {
    #[command(flatten)]
    target: Target,
    /// PostgreSQL address of an access node [default: that of the cluster that --dir or --access
    /// selects].
    #[arg(long, env = "HYPERTIDE_PG", value_name = "ADDR")]
    pg: Option<String>,
    /// Flight SQL address of the same access node.
    #[arg(long, env = "HYPERTIDE_FLIGHT", value_name = "ADDR")]
    flight: Option<String>,
    /// Number of connections that read or load rows.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    clients: u16,
}

/// The addresses of an access node.
struct Access {
    pg: SqlAddress,
    flight: SqlAddress,
}

impl Place {
    fn in_database(&self, name: &str) -> anyhow::Result<Self> {
        Ok(Self { target: self.target.in_database(name)?, ..self.clone() })
    }

    /// Returns the addresses given, or else those of the first access node that answers.
    async fn access(&self) -> anyhow::Result<Access> {
        let (pg, flight) = self.target.both_ports(self.pg.clone(), self.flight.clone()).await?;
        Ok(Access { pg, flight })
    }
}

/// Creates a progress bar that counts up to a number of rows.
pub(crate) fn bar(what: &'static str, rows: u64) -> ProgressBar {
    let template =
        "{prefix} {wide_bar} {human_pos} of about {human_len} rows, {rate} rows/s, {elapsed}";
    let style = ProgressStyle::with_template(template).expect("the template is valid");
    let style = style.with_key("rate", |state: &ProgressState, out: &mut dyn std::fmt::Write| {
        write!(out, "{}", HumanCount(state.per_sec() as u64)).expect("it writes to memory");
    });
    ProgressBar::new(rows).with_prefix(what).with_style(style)
}
