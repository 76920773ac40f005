//! Creates the objects at the target: tables and what they need before the rows, everything else after them.
//!
//! A rehearsal creates all of it in a transaction that rolls back, and so learns what the target lacks.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use tokio_postgres::Client;

use super::{
    progress_tables::ImportProgress,
    source_catalog::SourceCatalog,
    source_table::SourceTable,
    steps::{Remark, Stage, Step, StepRunner},
    view_rows::fill_views,
};
use crate::load::in_words;

/// SQLSTATEs for a relation, a type and a function whose name is taken.
const NAME_TAKEN: [&str; 3] = ["42P07", "42710", "42723"];
/// The Toolkit's types, which the target has with another text form.
const SUMMARY_TYPES: [&str; 7] = [
    "candlestick",
    "countersummary",
    "hyperloglog",
    "statssummary1d",
    "statssummary2d",
    "timeweightsummary",
    "uddsketch",
];

/// The outcome of a rehearsal.
pub(super) struct Rehearsal {
    /// Labels of the steps that work.
    pub(super) done: BTreeSet<String>,
    pub(super) failed: Vec<Step>,
    pub(super) remarks: Vec<Remark>,
}

impl Rehearsal {
    pub(super) async fn run(target: &Client, catalog: &SourceCatalog) -> anyhow::Result<Self> {
        target.batch_execute("BEGIN").await.map_err(in_words)?;
        let mut runner = StepRunner::in_transaction(target);
        let mut failed = create_tables(&mut runner, catalog).await?;
        let late = late_steps(catalog).filter(|step| !step.stage.processes_rows());
        failed.extend(runner.run(late.collect()).await?);
        target.batch_execute("ROLLBACK").await.map_err(in_words)?;
        // Roles and schemas are shared with the target.
        let is_taken = |step: &&Step| {
            step.stage != Stage::Schemas
                && step
                    .error
                    .as_ref()
                    .is_some_and(|error| NAME_TAKEN.contains(&error.code().code()))
        };
        let taken: Vec<&str> = failed.iter().filter(is_taken).map(|step| &*step.label).collect();
        if !taken.is_empty() {
            bail!(
                "the target already has {}\nnothing was changed; import into a new database with --database, or pass --exclude-table",
                taken.join(", ")
            );
        }
        let omissions = failed.iter().filter_map(Step::omission);
        let remarks =
            catalog.remarks.iter().cloned().chain(runner.remarks).chain(omissions).collect();
        Ok(Self { done: runner.done, failed, remarks })
    }

    /// Refuses to lose rows, or to let a function run with more rights than it had.
    pub(super) fn check_acceptable(&self, catalog: &SourceCatalog) -> anyhow::Result<()> {
        if let Some(table) = self.failed.iter().find(|step| step.stage == Stage::Tables) {
            bail!(
                "{} cannot be created, so nothing is imported; --exclude-table leaves it out",
                table.label
            );
        }
        let lends_rights = |label: &str| {
            catalog
                .steps
                .iter()
                .any(|step| step.label == label && step.sql.contains("SECURITY DEFINER"))
        };
        let refused = self.failed.iter().filter(|step| step.error.is_some());
        if let Some(label) = refused
            .filter_map(|step| step.label.strip_prefix("owner of "))
            .find(|label| lends_rights(label))
        {
            bail!(
                "{label} would run with the rights of the role that imports; --no-owner accepts that"
            );
        }
        Ok(())
    }
}

/// Runs the steps before the rows, and returns those that have failed for good.
pub(super) async fn create_tables(
    runner: &mut StepRunner<'_>,
    catalog: &SourceCatalog,
) -> anyhow::Result<Vec<Step>> {
    runner.client.batch_execute("CREATE SCHEMA hypertide_import").await.map_err(in_words)?;
    let of_stages = |first, last| {
        catalog.steps.iter().filter(move |step| (first..=last).contains(&step.stage)).cloned()
    };
    let mut steps = runner.run(of_stages(Stage::Schemas, Stage::Routines).collect()).await?;
    steps.extend(
        with_supported_types(runner, &catalog.tables).await?.iter().map(SourceTable::creation),
    );
    steps.extend(of_stages(Stage::Hypertables, Stage::Hypertables));
    let mut failed = runner.run(steps).await?;
    failed.retain(|step| step.stage != Stage::Routines);
    Ok(failed)
}

/// Returns the tables with `text` for each type that the target lacks.
async fn with_supported_types(
    runner: &mut StepRunner<'_>,
    tables: &[SourceTable],
) -> anyhow::Result<Vec<SourceTable>> {
    let mut tables = tables.to_vec();
    let mut is_lacking = BTreeMap::new();
    for table in &mut tables {
        let name = table.source_name().to_owned();
        for column in &mut table.columns {
            if !is_lacking.contains_key(&column.sql_type) {
                let probe =
                    format!("CREATE TABLE hypertide_import.type_probe (value {})", column.sql_type);
                let undo = "ROLLBACK TO probe; RELEASE probe";
                runner.client.batch_execute("SAVEPOINT probe").await.map_err(in_words)?;
                let refusal = runner.attempt([probe.as_str(), undo], undo).await?;
                if let Some(error) = refusal.as_ref().filter(|error| error.code().code() == "42501")
                {
                    bail!("column {name}.{}: {}", column.name, error.message());
                }
                let is_summary = column
                    .sql_type
                    .rsplit('.')
                    .next()
                    .is_some_and(|name| SUMMARY_TYPES.contains(&name));
                is_lacking.insert(column.sql_type.clone(), refusal.is_some() || is_summary);
            }
            if is_lacking.get(&column.sql_type) == Some(&true) {
                let reason = format!("it becomes text instead of {}", column.sql_type);
                let reason = match table.view {
                    Some(_) => format!("where the source's rows are kept, {reason}"),
                    None => reason,
                };
                runner
                    .remarks
                    .push(Remark::changed(format!("column {name}.{}", column.name), reason));
                column.sql_type = "text".to_owned();
            }
        }
    }
    Ok(tables)
}

/// Returns the steps after the rows. A function gets a second chance there, since it may read a view.
fn late_steps(catalog: &SourceCatalog) -> impl Iterator<Item = Step> {
    let is_late = |step: &&Step| step.stage > Stage::Hypertables || step.stage == Stage::Routines;
    catalog.steps.iter().filter(is_late).cloned()
}

/// Runs the steps after the rows, except for those that the rehearsal has left out.
pub(super) async fn create_rest(
    target: &Client,
    catalog: &SourceCatalog,
    progress: &ImportProgress,
) -> anyhow::Result<()> {
    let mut runner = StepRunner::after(target, &progress.done);
    // The source may have got schemas and roles since an interrupted run.
    let early = catalog.steps.iter().filter(|step| step.stage == Stage::Schemas).cloned();
    let mut steps: Vec<Step> = early
        .chain(late_steps(catalog))
        .filter(|step| !progress.left_out.contains(&step.label))
        .collect();
    let mut failures = Vec::new();
    // A job starts at once, and a retention policy drops rows, so all else must be tried before.
    for last in [Stage::Details, Stage::Compression, Stage::Jobs] {
        let due = steps.extract_if(.., |step| step.stage <= last).collect();
        failures.extend(runner.run(due).await?.iter().filter_map(Step::omission));
        if last == Stage::Details {
            failures.extend(fill_views(&runner, &catalog.views, &progress.pieces).await?);
            if failures.is_empty() && steps.iter().any(|step| step.stage == Stage::Compression) {
                say!(
                    "applications can use the target now; compression, jobs, settings of roles and default privileges follow"
                );
            }
        }
    }
    for remark in runner.remarks.iter().map(Remark::to_string) {
        if !progress.remarks.contains(&remark) {
            say!("also carried over with a change:\n{remark}");
        }
    }
    let failures: Vec<String> = failures.iter().map(Remark::to_string).collect();
    if !failures.is_empty() {
        bail!(
            "all rows are imported, but these failed:\n{}\nto do without them, run DROP SCHEMA hypertide_import CASCADE",
            failures.join("\n")
        );
    }
    Ok(())
}
