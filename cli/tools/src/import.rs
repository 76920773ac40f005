//! `hypertide import`: moves a database in from PostgreSQL or TimescaleDB.
//!
//! 1. [`snapshot`] and [`source_catalog`] read the definitions as [`steps`].
//! 2. [`definitions`] rehearses them at the target, and then creates the tables together with the [`progress_tables`].
//! 3. [`rows`] copies the rows and compares both sides. `--precopy` ends here, with the [`early_steps`].
//! 4. [`definitions`] adds keys, views, triggers and jobs. Before the jobs, [`view_rows`] fills and compares the views.

mod bucket_comparison;
mod checksum;
mod definitions;
mod early_steps;
mod extension_names;
mod progress_tables;
mod report;
mod rows;
mod snapshot;
mod source;
mod source_catalog;
mod source_table;
mod source_view;
mod steps;
mod view_rows;

use std::{path::PathBuf, rc::Rc, time::Instant};

use anyhow::{Context, anyhow, bail};
use hypertide_client::{
    format::count, locate::Target, locate::spread_connections, login::SqlAddress,
};
use tokio_postgres::{Client, error::SqlState};

use self::{
    definitions::Rehearsal,
    progress_tables::ImportProgress,
    rows::{ConnectionPair, RowCopier},
    snapshot::SourceSnapshot,
    source::{SourceDatabase, TEXT_SETTINGS, connect_data_nodes},
    source_catalog::SourceCatalog,
    steps::StepRunner,
};
use crate::load::in_words;

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Database to read, as `postgresql://ROLE@HOST:PORT/DATABASE?sslmode=...`.
    source: String,
    /// File with the password at the source [default: that in the URL, PGPASSWORD, or a prompt].
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// List what would be imported and what cannot be, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Copy the rows while the source is in use, and leave the import open. A further run copies only the pieces that have changed;
    /// one without this option completes the import.
    #[arg(long)]
    precopy: bool,
    /// In a further run, skip the tables and chunks for which the source's statistics show no write, and list them. This saves a
    /// scan, but is no proof: statistics lag, and can miss writes.
    #[arg(long)]
    trust_statistics: bool,
    /// A data node of a multi-node source; repeat it for all of them. A further run then reads only the chunks that have changed.
    #[arg(long, value_name = "URL")]
    source_data_node: Vec<String>,
    /// Import only this schema; can be repeated.
    #[arg(long, value_name = "NAME")]
    schema: Vec<String>,
    /// Leave out this table, view or sequence; can be repeated.
    #[arg(long, value_name = "NAME")]
    exclude_table: Vec<String>,
    /// Make an ordinary or partitioned table a hypertable with this time column; can be repeated.
    #[arg(long, value_name = "TABLE.COLUMN")]
    hypertable: Vec<String>,
    /// Store this column as text, for values that its type cannot hold here; can be repeated.
    #[arg(long, value_name = "TABLE.COLUMN")]
    as_text: Vec<String>,
    /// Replicas of each chunk [default: as at the source, else the default of the cluster].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    replication_factor: Option<i32>,
    /// Leave out roles, owners and grants: everything belongs to the role that imports.
    #[arg(long)]
    no_owner: bool,
    /// Import all policies and jobs as paused.
    #[arg(long)]
    pause_jobs: bool,
    /// Number of connections to each side that copy rows. They are spread over the access nodes.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    clients: u16,
    /// Keep all connections at one access node, such as behind a proxy.
    #[arg(long)]
    one_node: bool,
    /// Approximate size at the source of the pieces that commit on their own.
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    piece_mib: u32,
    #[command(flatten)]
    target: Target,
    /// PostgreSQL address of an access node of the target [default: that of the cluster that --dir or --access selects, or
    /// 127.0.0.1:5440].
    #[arg(long, env = "HYPERTIDE_PG", value_name = "ADDR")]
    pg: Option<String>,
}

impl Args {
    fn piece_bytes(&self) -> u64 {
        u64::from(self.piece_mib) << 20
    }
}

/// Imports the database, or continues an interrupted import of it.
pub async fn run(args: Args) -> anyhow::Result<()> {
    let start = Instant::now();
    let pauses_jobs = args.pause_jobs;
    let is_precopy = args.precopy;
    let (import, found) = Import::connect(args).await?;
    let progress = match found {
        Some(progress) => import.resume(progress).await?,
        None => import.begin().await?,
    };
    let Some(mut progress) = progress else { return Ok(()) };
    let completed = import.complete(&mut progress).await;
    let rows = completed.map_err(|error| {
        anyhow!("{error:#}\nthe import is incomplete; the same command continues it")
    })?;
    if is_precopy {
        say!(
            "the target has {} after {:.1} s; to complete the import, stop the source's writers and run the command without --precopy",
            count(rows, "row"),
            start.elapsed().as_secs_f64()
        );
        return Ok(());
    }
    if pauses_jobs {
        say!(
            "the imported jobs are paused; to resume one: SELECT alter_job(ID, scheduled => true)"
        );
    }
    let moment = progress.verified_at.expect("the rows were compared");
    say!(
        "imported {} as of {moment}, in {:.1} s",
        count(rows, "row"),
        start.elapsed().as_secs_f64()
    );
    Ok(())
}

/// One run, with both sides connected.
struct Import {
    args: Args,
    snapshot: SourceSnapshot,
    /// Further connections at the snapshot.
    readers: Vec<Client>,
    source_nodes: Vec<Rc<Client>>,
    catalog: SourceCatalog,
    address: SqlAddress,
    target: Client,
}

impl Import {
    /// Also returns the progress of earlier runs.
    async fn connect(args: Args) -> anyhow::Result<(Self, Option<ImportProgress>)> {
        let mut source = SourceDatabase::new(&args.source, args.source_password_file.as_deref())?;
        let address = args.target.pg(args.pg.clone()).await?;
        let target = connect_target(&address).await?;
        let data_nodes = claim_target(&target).await?;
        if args.replication_factor.is_some_and(|replicas| replicas > data_nodes) {
            bail!("--replication-factor exceeds the number of data nodes, which is {data_nodes}");
        }
        let found = ImportProgress::find(&target).await.map_err(in_words)?;
        let earlier_tables = found.as_ref().map(|progress| &progress.tables);
        let snapshot =
            SourceSnapshot::take(source.log_in().await?, &args).await.context("read the source")?;
        let joining =
            (0..if args.dry_run { 0 } else { args.clients }).map(|_| snapshot.join(&source));
        let readers = futures::future::try_join_all(joining).await?;
        let database = address.login.database_name();
        let catalog = SourceCatalog::read(&snapshot, &args, data_nodes, database, earlier_tables)
            .await
            .context("read the source")?;
        // The readers hold the snapshot from here on.
        snapshot.client.batch_execute("ROLLBACK").await.map_err(in_words)?;
        let password_file = args.source_password_file.as_deref();
        let source_nodes =
            connect_data_nodes(&snapshot.client, &args.source_data_node, password_file)
                .await
                .context("--source-data-node")?;
        say!("source: database {} of {}", snapshot.database, snapshot.product);
        if catalog.tables.iter().any(|table| table.is_distributed) {
            say!(
                "no snapshot covers distributed hypertables: the import completes only in a run during which they do not change"
            );
            if source_nodes.is_empty() {
                say!("without --source-data-node, each run reads all their rows twice");
            }
        }
        for table in catalog
            .tables
            .iter()
            .filter(|table| args.precopy && table.key.is_none() && table.bytes > args.piece_bytes())
        {
            say!(
                "{} is copied again as a whole after any change: ANALYZE has found no indexed NOT NULL time or integer in whose order it is stored",
                table.source_name()
            );
        }
        Ok((Self { args, snapshot, readers, source_nodes, catalog, address, target }, found))
    }

    /// Lists what can be carried over, and creates the tables unless this is a dry run.
    async fn begin(&self) -> anyhow::Result<Option<ImportProgress>> {
        let Self { catalog, target, .. } = self;
        let rehearsal = Rehearsal::run(target, catalog).await?;
        let remarks = report::list_remarks(&rehearsal.remarks);
        say!("to import: {}\n{remarks}", report::count_objects(&rehearsal.done));
        if rehearsal.done.iter().any(|label| label.starts_with("role ")) {
            say!("new roles get no passwords; set them with ALTER ROLE");
        }
        rehearsal.check_acceptable(catalog)?;
        if self.args.dry_run {
            return Ok(None);
        }
        target.batch_execute("BEGIN").await.map_err(in_words)?;
        let mut runner = StepRunner::in_transaction(target);
        let failed = definitions::create_tables(&mut runner, catalog).await?;
        if let Some(step) = failed.iter().find(|step| rehearsal.done.contains(&step.label)) {
            bail!(
                "the target has changed meanwhile, and now refuses {}; nothing was imported",
                step.label
            );
        }
        let progress = ImportProgress {
            database: self.snapshot.database.clone(),
            fingerprint: catalog.fingerprint(),
            remarks,
            verified_at: None,
            done: runner.done,
            left_out: rehearsal.failed.into_iter().map(|step| step.label).collect(),
            tables: catalog.tables.iter().map(|table| table.name.clone()).collect(),
            pieces: ImportProgress::plan_pieces(catalog, self.args.piece_bytes()),
        };
        progress
            .store(target)
            .await
            .map_err(in_words)
            .context("create the schema hypertide_import")?;
        early_steps::record_routines(target, catalog, &progress).await?;
        target.batch_execute("COMMIT").await.map_err(in_words).context("create the tables")?;
        Ok(Some(progress))
    }

    async fn resume(&self, mut progress: ImportProgress) -> anyhow::Result<Option<ImportProgress>> {
        if progress.database != self.snapshot.database
            || progress.fingerprint != self.catalog.fingerprint()
        {
            bail!(
                "the target has an interrupted import of the database {}, with other tables, types or options\n\
                 to start over, import into a new database, or drop the imported objects and the schema hypertide_import",
                progress.database
            );
        }
        say!("{}", progress.remarks);
        let omissions = early_steps::leave_out_role_properties(&self.catalog, &mut progress);
        if !omissions.is_empty() {
            say!("new since the first run, and {}", report::list_remarks(&omissions));
        }
        match &progress.verified_at {
            Some(moment) if self.args.precopy => bail!(
                "the import has all rows as of {moment}, and copies no more; complete it without --precopy"
            ),
            Some(moment) => say!(
                "continuing an interrupted import: it has all rows as of {moment}, and later changes are not imported"
            ),
            None => say!(
                "continuing an earlier run: its snapshot is gone, so the copied rows are checked against a new one"
            ),
        }
        if self.args.dry_run {
            return Ok(None);
        }
        progress.read_pieces(&self.target).await.map_err(in_words)?;
        if progress.verified_at.is_none() {
            early_steps::follow_source(&self.target, &self.catalog, &mut progress).await?;
        }
        Ok(Some(progress))
    }

    /// Does what is left, and returns the number of rows.
    async fn complete(self, progress: &mut ImportProgress) -> anyhow::Result<u64> {
        let mut uncompared = None;
        if progress.verified_at.is_none() {
            let mut pairs = Vec::new();
            let addresses =
                spread_connections(&self.address, self.readers.len(), self.args.one_node).await;
            for (source, address) in self.readers.into_iter().zip(addresses) {
                pairs.push(ConnectionPair { source, target: connect_target(&address).await? });
            }
            let copier =
                RowCopier::new(pairs, &self.target, &self.catalog.tables, &self.args).await?;
            uncompared = copier
                .copy_and_compare(&mut progress.pieces, &self.snapshot.counters, &self.source_nodes)
                .await?;
            if !self.args.precopy {
                progress
                    .record_verified(&self.target, &self.snapshot.taken_at, uncompared.as_deref())
                    .await?;
            }
        } else {
            drop(self.readers);
        }
        drop(self.source_nodes);
        let rows =
            report::print_checksums(&progress.pieces, &self.catalog.views, uncompared.as_deref());
        if self.args.precopy {
            early_steps::create_keys(&self.target, &self.catalog, progress).await?;
        } else {
            definitions::create_rest(&self.target, &self.catalog, progress).await?;
            ImportProgress::remove(&self.target).await?;
        }
        Ok(rows)
    }
}

async fn connect_target(address: &SqlAddress) -> anyhow::Result<Client> {
    let client = address.connect_untimed("hypertide import").await?;
    let settings = format!(
        "{TEXT_SETTINGS}; SET default_transaction_isolation = 'read committed'; SET hypertide.read_consistency = 'linearizable'"
    );
    client.batch_execute(&settings).await.map_err(in_words)?;
    // The report lists refused routines and their triggers. Earlier releases lack the setting, and always refuse.
    let refuse = "SELECT set_config(name, 'on', false) FROM pg_settings WHERE name = 'hypertide.refuse_unsupported_routines'";
    client.batch_execute(refuse).await.map_err(in_words)?;
    Ok(client)
}

/// Keeps other imports out of the database, and returns the number of data nodes.
async fn claim_target(target: &Client) -> anyhow::Result<i32> {
    let query = "SELECT count(*)::int, has_database_privilege(current_database(), 'CREATE'), hypertide_snapshot() \
                 FROM timescaledb_information.data_nodes";
    let row = target
        .query_one(query, &[])
        .await
        .map_err(in_words)
        .context("ask the target, which must be Hypertide")?;
    if !row.try_get::<_, bool>(1)? {
        bail!("the role needs the privilege CREATE on the target's database");
    }
    // The session of a killed run needs a moment to end.
    let lock = "SET lock_timeout = '10s'; SELECT pg_advisory_lock(hashtext('hypertide import')); RESET lock_timeout";
    match target.batch_execute(lock).await {
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
            bail!("another import into this database is running")
        }
        locked => locked.map_err(in_words)?,
    }
    Ok(row.try_get(0)?)
}
