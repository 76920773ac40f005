//! The totals of an access node's statements by their shapes, for `pg_stat_statements`.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use datafusion::common::HashMap;
use hypertide_meta::catalog::{DatabaseId, RoleId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    TEXT_BYTES_MAX,
    statement_text::{ValueMasking, mask_values, number_values},
};

/// Number of shapes at which the least used tenth is forgotten.
const SHAPES_MAX: usize = 2000;

/// The statements that are summed up together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShapeKey {
    pub role: RoleId,
    pub database: DatabaseId,
    /// Hash of the text without values, which is the same on all nodes.
    pub shape: u64,
}

/// The successful executions of a shape. Times are in milliseconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShapeTotals {
    pub text: String,
    pub calls: u64,
    pub rows: u64,
    pub total_ms: f64,
    pub min_ms: f64,
    pub max_ms: f64,
    /// Sum of the squared differences from the mean.
    pub deviation: f64,
    /// Calls plus milliseconds, which lose a tenth whenever shapes are forgotten.
    #[serde(skip)]
    usage: f64,
}

#[derive(Debug, Default)]
pub struct StatementTotals(Mutex<HashMap<ShapeKey, ShapeTotals>>);

impl ShapeTotals {
    pub fn mean_ms(&self) -> f64 {
        self.total_ms / self.calls as f64
    }

    /// Adds further executions.
    pub fn merge(&mut self, other: &Self) {
        let weight = self.calls as f64 * other.calls as f64 / (self.calls + other.calls) as f64;
        self.deviation += other.deviation + weight * (self.mean_ms() - other.mean_ms()).powi(2);
        self.calls += other.calls;
        self.rows += other.rows;
        self.total_ms += other.total_ms;
        self.min_ms = self.min_ms.min(other.min_ms);
        self.max_ms = self.max_ms.max(other.max_ms);
        self.usage += other.usage;
    }
}

impl StatementTotals {
    pub(super) fn add(
        &self,
        role: RoleId,
        database: DatabaseId,
        sql: &str,
        took: Duration,
        rows: u64,
    ) {
        let text = mask_values(sql, ValueMasking::Values);
        let key = ShapeKey { role, database, shape: xxh3_64(text.as_bytes()) };
        let ms = took.as_secs_f64() * 1000.0;
        let one = ShapeTotals {
            text: String::new(),
            calls: 1,
            rows,
            total_ms: ms,
            min_ms: ms,
            max_ms: ms,
            deviation: 0.0,
            usage: 1.0 + ms,
        };
        let mut shapes = self.lock();
        if let Some(known) = shapes.get_mut(&key) {
            return known.merge(&one);
        }
        if shapes.len() >= SHAPES_MAX {
            let mut ranked = Vec::from_iter(shapes.iter().map(|(key, own)| (own.usage, *key)));
            for (_, key) in ranked
                .select_nth_unstable_by(SHAPES_MAX / 10, |one, other| one.0.total_cmp(&other.0))
                .0
            {
                shapes.remove(key);
            }
            shapes.values_mut().for_each(|own| own.usage *= 0.9);
        }
        let mut text = number_values(&text);
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.shrink_to_fit();
        shapes.insert(key, ShapeTotals { text, ..one });
    }

    pub fn list(&self) -> Vec<(ShapeKey, ShapeTotals)> {
        self.lock().iter().map(|(key, own)| (*key, own.clone())).collect()
    }

    pub fn reset(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ShapeKey, ShapeTotals>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_costly_shape_outlasts_many_cheap_ones() {
        let totals = StatementTotals::default();
        let add = |sql: &str, ms| {
            totals.add(RoleId::default(), DatabaseId::default(), sql, Duration::from_millis(ms), 2)
        };
        add("SELECT 1", 1000);
        add("SELECT  2", 3000);
        (0..3 * SHAPES_MAX).for_each(|at| add(&format!("TABLE t{at}"), 1));
        let all = totals.list();
        assert!(all.len() <= SHAPES_MAX);
        let (_, own) = all.iter().find(|(_, own)| own.text == "SELECT $1").unwrap();
        assert_eq!(
            (own.calls, own.rows, own.min_ms, own.max_ms, own.mean_ms(), own.deviation),
            (2, 4, 1e3, 3e3, 2e3, 2e6)
        );
    }
}
