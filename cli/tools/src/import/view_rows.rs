//! Fills materialized views and continuous aggregates, so that they answer as at the source.
//!
//! A materialized view has taken over the copy of its rows by now. A continuous aggregate is computed from the raw rows, and gets
//! the source's values as closed buckets where the two differ. All of this can run twice.

use anyhow::Context;
use hypertide_client::format::count;
use hypertide_sql::functions::quote_literal;
use tokio_postgres::{Client, Error};

use super::{
    bucket_comparison::{BucketComparison, BucketRun, BucketVerdict},
    progress_tables::{Piece, record_steps},
    source_view::SourceView,
    steps::{Remark, StepRunner, refusal_of},
};
use crate::load::{in_words, server_message};

/// Number of closed windows beyond which a view gets one around them all. Each costs every query of the view a condition.
const WINDOWS_MAX: usize = 64;

/// Fills the views, each after those that it reads. Returns the failures.
pub(super) async fn fill_views(
    runner: &StepRunner<'_>,
    views: &[SourceView],
    pieces: &[Piece],
) -> anyhow::Result<Vec<Remark>> {
    let mut failures = Vec::new();
    let mut has_title = false;
    for view in views.iter().filter(|view| runner.done.contains(&view.label)) {
        let label = format!("rows of {}", view.label);
        if runner.done.contains(&label) {
            continue;
        }
        let pieces = pieces.iter().filter(|piece| piece.table == view.copy);
        let clock = view.buckets.as_ref().and_then(|buckets| buckets.clock_step.as_ref());
        let mut filler = ViewFiller {
            target: runner.client,
            view,
            pieces: pieces.map(|piece| piece.condition.as_str()).collect(),
            has_clock: clock.is_none_or(|step| runner.done.contains(step)),
            has_history: runner.done.contains(&format!("table {}", view.history)),
        };
        match filler.fill().await.with_context(|| label.clone())? {
            Ok(outcome) => {
                if !std::mem::replace(&mut has_title, true) {
                    say!("views, compared with the source:");
                }
                say!("{}", Remark::changed(view.name.clone(), outcome));
                runner
                    .client
                    .batch_execute(&record_steps([&label], true))
                    .await
                    .map_err(in_words)?;
            }
            Err(reason) => failures.push(Remark { is_left_out: true, label, reason }),
        }
    }
    Ok(failures)
}

/// The work on one view.
struct ViewFiller<'a> {
    target: &'a Client,
    view: &'a SourceView,
    /// Conditions that divide the rows of the copy.
    pieces: Vec<&'a str>,
    has_clock: bool,
    /// True if the import has created the view's table of history.
    has_history: bool,
}

impl ViewFiller<'_> {
    /// Returns the outcome in words, or the reason why the view does not answer as at the source.
    async fn fill(&mut self) -> anyhow::Result<Result<String, String>> {
        let error = match self.compute_and_compare().await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => refusal_of(error).map_err(in_words)?,
        };
        self.show_raw_rows(false).await.map_err(in_words)?;
        self.keep_in_history("true").await.map_err(in_words)?;
        Ok(Err(format!(
            "{}; the source's rows are in {}",
            server_message(&error),
            self.view.history
        )))
    }

    async fn compute_and_compare(&mut self) -> Result<Result<String, String>, Error> {
        let view = self.view;
        let is_renamed = format!("SELECT to_regclass({}) IS NULL", quote_literal(&view.copy));
        if self.target.query_one(&is_renamed, &[]).await?.try_get::<_, bool>(0)? {
            return Ok(Ok("equal".to_owned()));
        }
        if !view.is_continuous() {
            self.pieces = vec!["true"];
            self.target.batch_execute(&format!("REFRESH MATERIALIZED VIEW {}", view.name)).await?;
        }
        let comparison =
            BucketComparison::new(self.target, view, &self.pieces, self.has_clock).await?;
        self.show_raw_rows(true).await?;
        let mut runs = comparison.find_runs(self.target).await?;
        self.show_raw_rows(false).await?;
        self.keep_runs(&runs, &[BucketVerdict::Final, BucketVerdict::Outdated]).await?;
        let mut notes = Vec::new();
        if view.is_continuous() {
            self.refresh_buckets(&runs).await?;
            match self.close_buckets(&runs).await {
                Ok(note) => notes.extend(note),
                Err(error) => notes.push(server_message(&refusal_of(error)?)),
            }
            runs = comparison.find_runs(self.target).await?;
            self.keep_runs(&runs, &[BucketVerdict::Final]).await?;
        }
        let differs = runs.iter().any(|run| run.verdict == BucketVerdict::Final);
        if self.has_history && !differs {
            notes.push(format!("a UNION ALL with {} would count buckets twice", view.history));
        }
        if !comparison.skipped.is_empty() {
            notes.push(format!("not compared: {}", comparison.skipped.join(", ")));
        }
        notes.insert(0, self.describe_outcome(&runs));
        Ok(if differs { Err(notes.join("; ")) } else { Ok(notes.join("; ")) })
    }

    /// Lets a view with `materialized_only` show what a refresh would compute, or ends that.
    async fn show_raw_rows(&self, shows: bool) -> Result<(), Error> {
        if !self.view.buckets.as_ref().is_some_and(|buckets| buckets.is_materialized_only) {
            return Ok(());
        }
        let sql = format!(
            "ALTER MATERIALIZED VIEW {} SET (timescaledb.materialized_only = {})",
            self.view.name, !shows
        );
        self.target.batch_execute(&sql).await
    }

    async fn keep_runs(
        &mut self,
        runs: &[BucketRun],
        verdicts: &[BucketVerdict],
    ) -> Result<(), Error> {
        let bucket = self.view.bucket();
        let kept = runs.iter().filter(|run| verdicts.contains(&run.verdict));
        let ranges: Vec<String> =
            kept.map(|run| format!("{bucket} BETWEEN {} AND {}", run.first, run.last)).collect();
        for ranges in ranges.chunks(WINDOWS_MAX) {
            self.keep_in_history(&ranges.join(" OR ")).await?;
        }
        Ok(())
    }

    /// Adds buckets of the source to the table of history, unless it has them.
    async fn keep_in_history(&mut self, condition: &str) -> Result<(), Error> {
        let SourceView { copy, history, .. } = self.view;
        if !self.has_history {
            let record = record_steps([&format!("table {history}")], true);
            self.target
                .batch_execute(&format!("CREATE TABLE {history} (LIKE {copy}); {record}"))
                .await?;
            self.has_history = true;
        }
        let bucket = self.view.bucket();
        let insert = format!(
            "INSERT INTO {history} SELECT * FROM {copy} WHERE ({condition}) AND {bucket} NOT IN (SELECT DISTINCT {bucket} FROM {history})"
        );
        self.target.batch_execute(&insert).await
    }

    /// Refreshes all buckets but those that the source has never refreshed.
    async fn refresh_buckets(&self, runs: &[BucketRun]) -> Result<(), Error> {
        let mut windows = Vec::new();
        let mut start: Option<&str> = None;
        for (at, run) in runs.iter().enumerate() {
            if run.verdict == BucketVerdict::Unrefreshed {
                windows.extend(start.take().map(|start| (start, run.first.as_str())));
            } else if start.is_none() {
                start = Some(if at == 0 { "NULL" } else { run.first.as_str() });
            }
        }
        windows.extend(start.map(|start| (start, "NULL")));
        let name = quote_literal(&self.view.name);
        for (start, end) in windows {
            self.target
                .batch_execute(&format!(
                    "CALL refresh_continuous_aggregate({name}, {start}, {end})"
                ))
                .await?;
        }
        Ok(())
    }

    /// Stores the source's final buckets in the view, and returns a note on them.
    async fn close_buckets(&self, runs: &[BucketRun]) -> Result<Option<String>, Error> {
        let closed: Vec<&BucketRun> =
            runs.iter().filter(|run| run.verdict == BucketVerdict::Final).collect();
        let (Some(first), Some(last)) = (closed.first(), closed.last()) else { return Ok(None) };
        if self.view.buckets.as_ref().is_none_or(|buckets| buckets.column.is_none()) {
            return Ok(Some("only a view that shows its bucket can take them".to_owned()));
        }
        let mut windows: Vec<_> = closed.iter().map(|run| (&run.first, &run.last)).collect();
        let mut amount = count(closed.iter().map(|run| run.buckets).sum(), "bucket");
        if windows.len() > WINDOWS_MAX {
            windows = vec![(&first.first, &last.last)];
            amount = "all buckets".to_owned();
        }
        let tables =
            format!("{}, {}", quote_literal(&self.view.name), quote_literal(&self.view.copy));
        for (start, end) in windows {
            self.target
                .batch_execute(&format!("SELECT close_buckets({tables}, {start}, {end})"))
                .await?;
        }
        Ok(Some(format!(
            "closed with the source's values, which raw rows no longer change: {amount} from {} to {}",
            first.first, last.last
        )))
    }

    fn describe_outcome(&self, runs: &[BucketRun]) -> String {
        let differing = || runs.iter().filter(|run| run.verdict != BucketVerdict::Equal);
        let buckets: u64 = differing().map(|run| run.buckets).sum();
        let history = &self.view.history;
        if buckets == 0 {
            "equal".to_owned()
        } else if differing().any(|run| run.verdict == BucketVerdict::Final) {
            format!("DIFFERS, and only {history} has the source's rows")
        } else {
            format!(
                "equal but for {} that the source has yet to refresh, kept in {history}",
                count(buckets, "bucket")
            )
        }
    }
}
