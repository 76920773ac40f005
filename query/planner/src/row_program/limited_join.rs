//! A join below a LIMIT that reads only the first rows of its table, and more of them if later joins and filters leave too few.
//!
//! The table has the leading keys of the order, and its lookup returns all ties. So its other rows could only give later results.

use hypertide_distributed::lookup::LOOKUP_ROWS_MAX;
use hypertide_runtime::Error;

use super::steps::{JoinStep, ProgramRows, ProgramRun, ProgramStep, RowCounts, run_steps};
use crate::table_lookup::needs_plan;

/// Greatest factor between the rows of two attempts.
const GROWTH_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct LimitedJoin {
    pub(super) join: JoinStep,
    pub(super) limit: JoinLimit,
    /// All later steps that may drop rows. Each treats a row regardless of the others.
    pub(super) later: Vec<ProgramStep>,
}

#[derive(Debug)]
pub(super) struct JoinLimit {
    pub(super) counts: Box<RowCounts>,
    /// Number of further rows that the first attempt reads.
    pub(super) spare_rows: usize,
}

impl LimitedJoin {
    pub(super) async fn run(
        &self,
        earlier: &ProgramRows,
        run: ProgramRun<'_>,
    ) -> Result<ProgramRows, Error> {
        let (skip, fetch) = self.limit.counts.evaluate(run).await?;
        let wanted = fetch.map_or(usize::MAX, |fetch| fetch.saturating_add(skip));
        let mut count = wanted.max(earlier.count).saturating_add(self.limit.spare_rows);
        loop {
            let first = (wanted <= LOOKUP_ROWS_MAX).then_some(count.min(LOOKUP_ROWS_MAX));
            let first = if wanted == 0 { Some(0) } else { first };
            let (joined, found) = self.join.run(earlier, first, run).await?;
            let rows = run_steps(&self.later, joined, run).await?;
            if rows.count >= wanted || first.is_none_or(|first| found < first) {
                return Ok(rows);
            }
            if count >= LOOKUP_ROWS_MAX {
                return Err(needs_plan("too few of the first rows remain"));
            }
            let growth = (2 * wanted).checked_div(rows.count).unwrap_or(GROWTH_MAX);
            count = found * growth.min(GROWTH_MAX);
        }
    }
}
