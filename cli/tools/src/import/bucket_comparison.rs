//! Compares a view of the target with the copy of the source's rows, and decides about each time bucket.

use futures::TryStreamExt;
use hypertide_sql::functions::quote_literal;
use tokio_postgres::{Client, Error, Row};

use super::source_view::SourceView;

/// Relative differences that the order of additions explains, for `double precision` and `real`.
const FLOAT8_TOLERANCE: f64 = 1e-9;
const FLOAT4_TOLERANCE: f64 = 1e-5;

/// The decision about a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BucketVerdict {
    Equal,
    /// The raw rows do not give the source's values, which are final.
    Final,
    /// The source is about to refresh it. Closing it would shut out the rows that still arrive.
    Outdated,
    /// The source has never refreshed it, and does not show it.
    Unrefreshed,
}

/// Neighbouring buckets with one verdict.
#[derive(Debug)]
pub(super) struct BucketRun {
    pub(super) verdict: BucketVerdict,
    /// Starts of the first and the last bucket, as literals.
    pub(super) first: String,
    pub(super) last: String,
    pub(super) buckets: u64,
}

/// The queries that read both sides of one view.
pub(super) struct BucketComparison {
    /// One for each piece, in the order of time.
    queries: Vec<String>,
    /// One for each column of floats.
    tolerances: Vec<f64>,
    is_materialized_only: bool,
    /// Columns that only the copy has as text, in the source's form.
    pub(super) skipped: Vec<String>,
}

impl BucketComparison {
    /// Prepares the comparison. `pieces` are conditions that divide the buckets.
    pub(super) async fn new(
        target: &Client,
        view: &SourceView,
        pieces: &[&str],
        has_clock: bool,
    ) -> Result<Self, Error> {
        let columns = format!(
            "SELECT quote_ident(c.attname), format_type(c.atttypid, NULL), c.atttypid = v.atttypid \
             FROM pg_catalog.pg_attribute c JOIN pg_catalog.pg_attribute v USING (attnum) \
             WHERE c.attrelid = {}::regclass AND v.attrelid = {}::regclass AND attnum > 0 ORDER BY attnum",
            quote_literal(&view.copy),
            quote_literal(&view.name)
        );
        let mut exact = Vec::new();
        let mut floats = Vec::new();
        let mut skipped = Vec::new();
        for column in target.query(&columns, &[]).await? {
            let name: String = column.try_get(0)?;
            match column.try_get::<_, &str>(1)? {
                "double precision" => floats.push((name, FLOAT8_TOLERANCE)),
                "real" => floats.push((name, FLOAT4_TOLERANCE)),
                "text" if !column.try_get::<_, bool>(2)? => skipped.push(name),
                _ => exact.push(format!("{name}::text")),
            }
        }
        let (floats, tolerances): (Vec<String>, Vec<f64>) = floats.into_iter().unzip();
        let ages = match &view.buckets {
            Some(buckets) if has_clock && buckets.column.is_some() => {
                format!("{}, {}", buckets.is_running, buckets.is_refreshed)
            }
            Some(_) | None => "false, false".to_owned(),
        };
        let items = format!(
            "{}, {ages}, ARRAY[{}]::text[]::text, ARRAY[{}]::float8[]",
            view.bucket(),
            exact.join(", "),
            floats.join(", ")
        );
        let query = |piece: &&str| {
            format!(
                "SELECT bucket::text AS start, is_running, is_refreshed, exact, floats, is_source \
                 FROM (SELECT {items}, true FROM {} WHERE {piece} UNION ALL SELECT {items}, false FROM {} WHERE {piece}) \
                 AS sides (bucket, is_running, is_refreshed, exact, floats, is_source) ORDER BY bucket, exact, floats",
                view.copy, view.name
            )
        };
        let is_materialized_only =
            view.buckets.as_ref().is_some_and(|buckets| buckets.is_materialized_only);
        Ok(Self {
            queries: pieces.iter().map(query).collect(),
            tolerances,
            is_materialized_only,
            skipped,
        })
    }

    /// Returns the verdicts for all buckets that either side has, in their order.
    pub(super) async fn find_runs(&self, target: &Client) -> Result<Vec<BucketRun>, Error> {
        let mut runs: Vec<BucketRun> = Vec::new();
        let mut follows_loss = false;
        for query in &self.queries {
            let mut rows = Box::pin(target.query_raw(query.as_str(), [0_i32; 0]).await?);
            let mut next = rows.try_next().await?;
            while let Some(first) = &next {
                let start: String = first.try_get("start")?;
                let mut bucket = BucketRows {
                    is_running: first.try_get("is_running")?,
                    is_refreshed: first.try_get("is_refreshed")?,
                    ..BucketRows::default()
                };
                while let Some(row) = &next
                    && row.try_get::<_, &str>("start")? == start
                {
                    bucket.add_row(row, &self.tolerances)?;
                    next = rows.try_next().await?;
                }
                bucket.end_group(&self.tolerances);
                let verdict = bucket.decide(follows_loss, self.is_materialized_only);
                follows_loss = bucket.target_rows == 0;
                let start =
                    if start.parse::<i64>().is_ok() { start } else { quote_literal(&start) };
                if let Some(run) = runs.last_mut().filter(|run| run.verdict == verdict) {
                    run.last = start;
                    run.buckets += 1;
                } else {
                    runs.push(BucketRun { verdict, first: start.clone(), last: start, buckets: 1 });
                }
            }
        }
        Ok(runs)
    }
}

/// The rows of one bucket. They arrive in groups that agree in all columns but the floats.
#[derive(Default)]
struct BucketRows {
    is_running: bool,
    is_refreshed: bool,
    source_rows: u64,
    target_rows: u64,
    differs: bool,
    group: String,
    /// The floats of each row of the present group.
    source_floats: Vec<Vec<Option<f64>>>,
    target_floats: Vec<Vec<Option<f64>>>,
}

impl BucketRows {
    fn add_row(&mut self, row: &Row, tolerances: &[f64]) -> Result<(), Error> {
        let group: &str = row.try_get("exact")?;
        if group != self.group {
            self.end_group(tolerances);
            group.clone_into(&mut self.group);
        }
        if row.try_get::<_, bool>("is_source")? {
            self.source_rows += 1;
            self.source_floats.push(row.try_get("floats")?);
        } else {
            self.target_rows += 1;
            self.target_floats.push(row.try_get("floats")?);
        }
        Ok(())
    }

    fn end_group(&mut self, tolerances: &[f64]) {
        self.differs |= self.source_floats.len() != self.target_floats.len();
        for (source, target) in self.source_floats.drain(..).zip(self.target_floats.drain(..)) {
            let mut pairs = source.into_iter().zip(target).zip(tolerances);
            self.differs |=
                !pairs.all(|((source, target), tolerance)| is_near(source, target, *tolerance));
        }
    }

    /// `follows_loss` is true if the bucket before has no raw rows left, so that this one may have lost its first ones.
    fn decide(&self, follows_loss: bool, is_materialized_only: bool) -> BucketVerdict {
        let has_lost_rows = self.target_rows == 0
            || (follows_loss && self.source_rows > 0)
            || (self.source_rows > self.target_rows && !self.is_running);
        if !self.differs {
            BucketVerdict::Equal
        } else if self.source_rows == 0 && is_materialized_only {
            BucketVerdict::Unrefreshed
        } else if (self.is_running || self.is_refreshed) && !has_lost_rows {
            BucketVerdict::Outdated
        } else {
            BucketVerdict::Final
        }
    }
}

fn is_near(source: Option<f64>, target: Option<f64>, tolerance: f64) -> bool {
    source == target
        || source.zip(target).is_some_and(|(source, target)| {
            (source.is_nan() && target.is_nan())
                || (source - target).abs() < tolerance * source.abs().min(target.abs())
        })
}
