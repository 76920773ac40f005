//! Statements that create the objects at the target, and the runner that finds an order for them.
//!
//! The target itself decides what it supports: a step that still fails when no other one succeeds is left out.

use std::collections::BTreeSet;

use anyhow::Context;
use serde::Deserialize;
use tokio_postgres::{Client, error::DbError};

use super::progress_tables::record_steps;
use crate::load::{in_words, server_message};

/// Groups of steps in their order. The rows arrive after [`Stage::Hypertables`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    Schemas,
    Types,
    Routines,
    Tables,
    Hypertables,
    Columns,
    Keys,
    Dependents,
    Details,
    Compression,
    Jobs,
}

impl Stage {
    /// Returns true for steps that work on rows. They run outside a transaction, and can run twice.
    pub(super) const fn processes_rows(self) -> bool {
        matches!(self, Self::Compression)
    }
}

/// The statements for one object or property.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) stage: Stage,
    /// Unique name, such as `view public.v`.
    pub(super) label: String,
    /// Label of the object that it belongs to.
    pub(super) needs: Option<String>,
    /// Labels of the steps that are not done yet, and without which this one would open more rows than the source does.
    pub(super) guards: Vec<String>,
    pub(super) sql: String,
    /// Statements to try last, in this order, and what they change.
    pub(super) fallbacks: Vec<(String, &'static str)>,
    /// Error of the last attempt; `None` while it waits for the object that it belongs to.
    pub(super) error: Option<DbError>,
}

impl Step {
    pub(super) fn new(stage: Stage, label: String, needs: Option<String>, sql: String) -> Self {
        Self { stage, label, needs, guards: Vec::new(), sql, fallbacks: Vec::new(), error: None }
    }

    /// Returns the remark for a step that has failed by itself, or that a guard holds back.
    pub(super) fn omission(&self) -> Option<Remark> {
        let reason = match &self.error {
            Some(error) => server_message(error),
            None => format!("it could open too many rows without the {}", self.guards.first()?),
        };
        Some(Remark { is_left_out: true, label: self.label.clone(), reason })
    }
}

/// Something that the target does not get as the source has it.
#[derive(Clone, Debug)]
pub(super) struct Remark {
    pub(super) is_left_out: bool,
    pub(super) label: String,
    pub(super) reason: String,
}

impl Remark {
    pub(super) const fn changed(label: String, reason: String) -> Self {
        Self { is_left_out: false, label, reason }
    }
}

impl std::fmt::Display for Remark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "  {}",
            hypertide_client::output::escape_to_one_line(&format!(
                "{}: {}",
                self.label, self.reason
            ))
        )
    }
}

/// Runs steps on one connection.
pub(super) struct StepRunner<'a> {
    pub(super) client: &'a Client,
    /// True if the caller has a transaction open. Otherwise each step commits together with its record.
    pub(super) is_in_transaction: bool,
    /// Labels of the steps that have succeeded.
    pub(super) done: BTreeSet<String>,
    /// Effects of fallbacks.
    pub(super) remarks: Vec<Remark>,
    pub(super) progress: indicatif::ProgressBar,
}

impl<'a> StepRunner<'a> {
    pub(super) fn in_transaction(client: &'a Client) -> Self {
        let progress =
            indicatif::ProgressBar::new_spinner().with_finish(indicatif::ProgressFinish::AndClear);
        Self {
            client,
            is_in_transaction: true,
            done: ["schema public".to_owned()].into(),
            remarks: Vec::new(),
            progress,
        }
    }

    /// Returns a runner that commits each step, and skips those that are done.
    pub(super) fn after(client: &'a Client, done: &BTreeSet<String>) -> Self {
        Self { is_in_transaction: false, done: done.clone(), ..Self::in_transaction(client) }
    }

    /// Runs the steps again and again while one succeeds, and returns the others.
    pub(super) async fn run(&mut self, mut steps: Vec<Step>) -> anyhow::Result<Vec<Step>> {
        let mut falls_back = false;
        loop {
            let before = steps.len();
            for mut step in std::mem::take(&mut steps) {
                if self.run_step(&mut step, falls_back).await.with_context(|| step.label.clone())? {
                    // The next steps may have failed only for lack of this one.
                    falls_back = false;
                } else {
                    steps.push(step);
                }
            }
            if steps.is_empty() || (falls_back && steps.len() == before) {
                return Ok(steps);
            }
            falls_back = steps.len() == before;
        }
    }

    async fn run_step(&mut self, step: &mut Step, falls_back: bool) -> anyhow::Result<bool> {
        if self.done.contains(&step.label) {
            return Ok(true);
        }
        step.guards.retain(|label| !self.done.contains(label));
        if !step.guards.is_empty()
            || step.needs.as_ref().is_some_and(|label| !self.done.contains(label))
        {
            return Ok(false);
        }
        self.progress.set_message(hypertide_client::output::escape_to_one_line(&step.label));
        if !falls_back {
            let sql = step.sql.clone();
            return self.try_statements(step, &sql).await;
        }
        for (sql, effect) in step.fallbacks.clone() {
            let Some(reason) = step.error.as_ref().map(server_message) else { break };
            if self.try_statements(step, &sql).await? {
                self.remarks
                    .push(Remark::changed(step.label.clone(), format!("{effect}: {reason}")));
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn try_statements(&mut self, step: &mut Step, sql: &str) -> anyhow::Result<bool> {
        let record = record_steps([&step.label], true);
        step.error = match (self.is_in_transaction, step.stage.processes_rows()) {
            (true, _) => {
                self.attempt(
                    ["SAVEPOINT step", sql, "RELEASE step"],
                    "ROLLBACK TO step; RELEASE step",
                )
                .await?
            }
            (false, false) => self.attempt(["BEGIN", sql, &record, "COMMIT"], "ROLLBACK").await?,
            (false, true) => self.attempt([sql, &record], "").await?,
        };
        if step.error.is_none() {
            self.done.insert(step.label.clone());
        }
        Ok(step.error.is_none())
    }

    /// Returns the error with which the target refuses the statements.
    pub(super) async fn attempt<const N: usize>(
        &self,
        statements: [&str; N],
        undo: &str,
    ) -> anyhow::Result<Option<DbError>> {
        for statement in statements {
            let Err(error) = self.client.batch_execute(statement).await else { continue };
            let refusal = refusal_of(error).map_err(in_words)?;
            self.client.batch_execute(undo).await.map_err(in_words)?;
            return Ok(Some(refusal));
        }
        Ok(None)
    }
}

/// Returns the refusal that an error stands for. Trouble of the cluster is no refusal, and stays an error.
pub(super) fn refusal_of(error: tokio_postgres::Error) -> Result<DbError, tokio_postgres::Error> {
    let is_trouble = |code: &str| {
        ["08", "25P", "40", "53", "55P03", "57", "58"].iter().any(|class| code.starts_with(class))
    };
    let refusal = error.as_db_error().filter(|error| !is_trouble(error.code().code())).cloned();
    refusal.ok_or(error)
}
