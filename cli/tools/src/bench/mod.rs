//! `hypertide bench`: generates data like the TSBS cpu-only workload, and measures how fast it is loaded, queried
//! and updated.

mod ahead;
mod caggs;
mod chunks;
mod cpu;
mod gen_csv;
mod generate;
mod ingest;
mod load;
mod query;
mod send;
mod update;
mod usage;

use clap::Subcommand;

/// Subcommands of `hypertide bench`.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Write generated rows as CSV or Arrow: a time, the tags of a host and ten metrics. Each host has a row every ten
    /// seconds.
    Gen(generate::Args),
    /// Load rows into a table, and print the rows per second and the resource usage of each process.
    ///
    /// The table is created if it does not exist. Rows are generated, or read with --from, before the measured time.
    /// With --dir, the processor time and peak memory of the nodes are printed, too. COPY works with any server of the
    /// PostgreSQL protocol: give its address with --pg, create the table yourself, and add --existing.
    Load(load::Args),
    /// Send generated rows as a collector does, and print the rows per second.
    ///
    /// Line protocol gives one line for each row, and remote write ten samples. All requests are encoded in memory before the
    /// measured time. Any server that takes the protocol without TLS or a login will do.
    Send(send::Args),
    /// Run benchmark queries over the loaded rows, and print their execution times.
    Query(query::Args),
    /// Update single rows of an ordinary table, and print the updates per second and all errors.
    Update(update::Args),
    /// Create very many chunks, and print the times of statements on one of them and the processor time of idle nodes.
    Chunks(chunks::Args),
    /// Measure continuous aggregates: their cost for COPY, for late rows and for a policy, and their gain for queries.
    Caggs(caggs::Args),
}

/// Runs the verb.
pub async fn run(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Gen(args) => generate::run(&args),
        Verb::Load(args) => load::run(args).await,
        Verb::Send(args) => send::run(args).await,
        Verb::Query(args) => query::run(args).await,
        Verb::Update(args) => update::run(args).await,
        Verb::Chunks(args) => chunks::run(args).await,
        Verb::Caggs(args) => caggs::run(args).await,
    }
}
