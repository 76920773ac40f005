//! Blocks of single-row appends that roll back to savepoints and read their own rows.

use super::{Client, Failure, insert_text};
use crate::{
    history::{Answer, Filter, runs},
    seed::Rng,
    workload::rows::Row,
};

/// State of a block that the client has rolled back, because a read did not return exactly the block's rows.
pub(crate) const WRONG_OWN_ROWS: &str = "own rows";

impl Client {
    /// Inserts the rows one by one. The discarded rows have wrong values, so that any read that returns one is a violation.
    pub(super) async fn insert_with_savepoints(
        &self,
        rows: &[Row],
        wid: u64,
    ) -> Result<u64, Failure> {
        let mut rng = Rng::new(self.source.seed, 7_000_000_000 + wid);
        // About once in a block, however long it is.
        let mut is_due = || rng.range(0, rows.len() as u64 + 1) == 0;
        let mut uids = Vec::new();
        let mut count = 0;
        self.begin().await?;
        for row in rows {
            count += self.step(&insert_text(&[*row])).await?;
            uids.push(row.uid);
            if is_due() {
                self.step("SAVEPOINT s").await?;
                self.step(&insert_text(&[Row { value: row.value + 1, ..*row }])).await?;
                self.step("ROLLBACK TO s").await?;
            }
            if is_due()
                && let Err(failure) = self.check_own_rows(wid, &uids).await
            {
                return Err(self.roll_back(failure).await);
            }
        }
        self.changed("COMMIT").await?;
        Ok(count)
    }

    async fn check_own_rows(&self, wid: u64, written: &[u64]) -> Result<(), Failure> {
        match self.read(&Filter { wid: Some(wid), ..Filter::default() }).await? {
            Answer::Rows { uids, twice, odd, .. }
                if uids == runs(written) && twice.is_empty() && odd.is_empty() =>
            {
                Ok(())
            }
            other => {
                let message = format!("wrote rows {written:?} and read {other:?}");
                Err(Failure::never(WRONG_OWN_ROWS, message))
            }
        }
    }
}
