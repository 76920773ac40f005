//! Reads of a continuous aggregate together with its rows.

use super::{Client, Failure, index};
use crate::history::{Answer, RollupView};

impl Client {
    /// Reads a view and computes its definition in one statement, and so at one snapshot.
    pub(super) async fn rollup(&self, view: RollupView) -> Result<Answer, Failure> {
        let line = "concat_ws('|', bucket, key, n, total, peak)";
        let sql = format!(
            "SELECT hypertide_snapshot(), 'view', {line} FROM {} \
             UNION ALL SELECT hypertide_snapshot(), 'rows', {line} FROM ({}) AS defined",
            view.name(),
            view.over_rows()
        );
        let rows = self.query(&sql).await?;
        let lines = |side| {
            let of_side = rows.iter().filter(|row| row.get(1) == Some(side));
            let mut lines: Vec<String> =
                of_side.filter_map(|row| row.get(2)).map(str::to_owned).collect();
            lines.sort_unstable();
            lines
        };
        Ok(Answer::Rollup {
            at: rows.first().and_then(index),
            shown: lines("view"),
            defined: lines("rows"),
        })
    }
}
