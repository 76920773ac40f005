//! Upserts whose rows count as statements of their own, so that several may change one row.

use std::collections::HashMap;

use arrow::{
    array::{RecordBatch, UInt32Array},
    compute::take_record_batch,
};
use hypertide_runtime::Error;

use super::{Keyed, Policy, TableKeys, plain, sets_key};

impl Keyed<'_> {
    /// Splits rows into batches that have the effect of one statement for each row: the first row of each key, then the second,
    /// and so on. [`Self::end_turn`] must follow each.
    pub(crate) async fn turns(&self, rows: RecordBatch) -> Result<Vec<RecordBatch>, Error> {
        let Policy::Update(update) = self.policy else { return Ok(vec![rows]) };
        let key = match self.table.columns.keys.as_slice() {
            [key] if !sets_key(self.table, &update.clause.assigned) => key,
            // A row may take a key that an earlier one has given up.
            _ => return Ok((0..rows.num_rows()).map(|at| rows.slice(at, 1)).collect()),
        };
        let keys = TableKeys::new(self.frame, self.table).await?;
        let mut seen = HashMap::new();
        let mut turns: Vec<Vec<u32>> = Vec::new();
        for (value, at) in keys.values_of(key, &plain(self.table, &rows)?)?.into_iter().zip(0..) {
            let turn = value.map_or(0, |own| *seen.entry(own).and_modify(|n| *n += 1).or_insert(0));
            match turns.get_mut(turn) {
                Some(positions) => positions.push(at),
                None => turns.push(vec![at]),
            }
        }
        turns
            .into_iter()
            .map(|own| Ok(take_record_batch(&rows, &UInt32Array::from(own))?))
            .collect()
    }

    /// Lets the next rows change those that were written so far.
    pub(crate) fn end_turn(&mut self) {
        self.written.clear();
    }
}
