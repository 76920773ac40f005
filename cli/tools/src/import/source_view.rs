//! A materialized view or continuous aggregate of the source. Its rows are copied like those of a table, since the raw rows may
//! no longer give them.

use serde::Deserialize;

use super::steps::Step;

/// A view with stored rows. All names are SQL.
#[derive(Debug, Deserialize)]
pub(super) struct SourceView {
    pub(super) oid: u32,
    pub(super) name: String,
    /// Label of the step that creates it.
    pub(super) label: String,
    /// The table in `hypertide_import` that gets the source's rows.
    pub(super) copy: String,
    /// The table that keeps the rows which the target does not compute.
    pub(super) history: String,
    /// Statements that give the copy the name of the view.
    renaming: String,
    /// Statement that turns the renamed copy into the materialized view; `None` for a continuous aggregate.
    adoption: Option<String>,
    #[serde(skip)]
    pub(super) buckets: Option<SourceBuckets>,
}

/// The time buckets of a continuous aggregate.
#[derive(Debug, Deserialize)]
pub(super) struct SourceBuckets {
    /// `None` if the view does not show its bucket.
    pub(super) column: Option<String>,
    pub(super) is_materialized_only: bool,
    /// Condition for the buckets that have not ended.
    pub(super) is_running: String,
    /// Condition for the buckets that a policy of the source will refresh.
    pub(super) is_refreshed: String,
    /// Label of the step for the function that both conditions call, with integer time.
    pub(super) clock_step: Option<String>,
}

impl SourceView {
    pub(super) const fn is_continuous(&self) -> bool {
        self.adoption.is_none()
    }

    /// Returns the expression for the bucket of a row. A view without one counts as a single bucket.
    pub(super) fn bucket(&self) -> &str {
        self.buckets.as_ref().and_then(|buckets| buckets.column.as_deref()).unwrap_or("0")
    }

    /// Changes the step that creates the view, so that it keeps the source's rows.
    pub(super) fn keep_rows_in(&self, creation: &mut Step) {
        if let Some(adoption) = &self.adoption {
            let empty =
                std::mem::replace(&mut creation.sql, format!("{}; {adoption}", self.renaming));
            creation.fallbacks.push((empty, "it is computed again"));
        }
        let effect = "it becomes a table with its present rows, which nothing refreshes";
        creation.fallbacks.push((self.renaming.clone(), effect));
    }
}
