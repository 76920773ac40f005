//! Steps that run before the last rows, while the source can still change their objects: routines, and the keys and indexes that
//! `--precopy` builds ahead of the downtime. The target records their definitions, so that a later run notices a change.

use anyhow::Context;
use hypertide_sql::functions::quote_literal;
use tokio_postgres::Client;

use super::{
    progress_tables::ImportProgress,
    source_catalog::SourceCatalog,
    steps::{Remark, Step, StepRunner},
};
use crate::load::in_words;

/// Start of the label of the step that creates a role with its properties, as in `queries/rights_scope.sql`.
const ROLE_PROPERTIES: &str = "limits, settings and predefined roles of ";

fn record_step(step: &Step, removal: &str) -> String {
    let values = [&*step.label, &*step.sql, removal].map(quote_literal);
    format!("INSERT INTO hypertide_import.early_steps VALUES ({})", values.join(", "))
}

/// Records the steps that were done together with the tables, in the same transaction.
pub(super) async fn record_routines(
    target: &Client,
    catalog: &SourceCatalog,
    progress: &ImportProgress,
) -> anyhow::Result<()> {
    for step in catalog.steps.iter().filter(|step| progress.done.contains(&step.label)) {
        if let Some(removal) = catalog.removals.get(&step.label) {
            target.batch_execute(&record_step(step, &removal.sql)).await.map_err(in_words)?;
        }
    }
    Ok(())
}

/// Builds the keys and indexes, and adds new routines and row security.
/// The last run tries again those that fail here, and reports them.
pub(super) async fn create_keys(
    target: &Client,
    catalog: &SourceCatalog,
    progress: &ImportProgress,
) -> anyhow::Result<()> {
    let keys = catalog.steps.iter().filter(|step| !progress.left_out.contains(&step.label));
    let steps = keys.filter_map(|step| {
        let record = record_step(step, &catalog.removals.get(&step.label)?.sql);
        Some(Step { sql: format!("{}; {record}", step.sql), ..step.clone() })
    });
    StepRunner::after(target, &progress.done).run(steps.collect()).await.map(drop)
}

/// Replaces or drops the objects that the source has changed or dropped.
pub(super) async fn follow_source(
    target: &Client,
    catalog: &SourceCatalog,
    progress: &mut ImportProgress,
) -> anyhow::Result<()> {
    // The order puts constraints before the functions that they call.
    let query =
        "SELECT label, definition, removal FROM hypertide_import.early_steps ORDER BY label";
    let runner = StepRunner::in_transaction(target);
    for row in target.query(query, &[]).await.map_err(in_words)? {
        let label: String = row.try_get(0)?;
        let definition: &str = row.try_get(1)?;
        let step = catalog.steps.iter().find(|step| step.label == label);
        if step.is_some_and(|step| step.sql == definition) {
            continue;
        }
        let removal: String = row.try_get(2)?;
        let forget = |table: &str| {
            format!("DELETE FROM hypertide_import.{table} WHERE label = {}", quote_literal(&label))
        };
        // Other objects may depend on a routine, so it is dropped only if it cannot be replaced.
        if let Some(step) = step
            .filter(|_| catalog.removals.get(&label).is_some_and(|removal| removal.is_replaceable))
        {
            let replacement = step.sql.replacen("CREATE", "CREATE OR REPLACE", 1);
            let statements = [
                "BEGIN",
                &replacement,
                &forget("early_steps"),
                &record_step(step, &removal),
                "COMMIT",
            ];
            if runner.attempt(statements, "ROLLBACK").await?.is_none() {
                continue;
            }
        }
        let statements =
            format!("BEGIN; {removal}; {}; {}; COMMIT", forget("early_steps"), forget("steps"));
        target
            .batch_execute(&statements)
            .await
            .map_err(in_words)
            .with_context(|| format!("drop {label}, which the source has changed"))?;
        progress.done.remove(&label);
    }
    Ok(())
}

/// Leaves out the properties of the roles that an earlier run has imported without any, and returns the remarks.
///
/// The source has added them since, or that run was of release 0.3, which ignores BYPASSRLS. No record tells such a role from
/// one that the target had before, which must not gain rights in other databases.
pub(super) fn leave_out_role_properties(
    catalog: &SourceCatalog,
    progress: &mut ImportProgress,
) -> Vec<Remark> {
    let mut remarks = Vec::new();
    for Step { label, .. } in &catalog.steps {
        if let Some(role) = label.strip_prefix(ROLE_PROPERTIES)
            && progress.done.contains(&format!("role {role}"))
            && !progress.done.contains(label)
            && progress.left_out.insert(label.clone())
        {
            let steps = catalog
                .steps
                .iter()
                .filter(|step| step.label == *label || step.needs.as_ref() == Some(label));
            remarks.extend(steps.map(|step| Remark {
                is_left_out: true,
                label: step.label.clone(),
                reason: "the target already has the role; use ALTER ROLE or GRANT".to_owned(),
            }));
        }
    }
    remarks
}
