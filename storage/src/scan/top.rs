//! Top-k scan: skips the rows that cannot be among the first ones of an order.
//!
//! Blocks are read in order of their best possible value. In each, the column of the order is decoded first, and the others
//! only if one of its rows may be among the first k. The worst of the best k rows of a block becomes the threshold for all
//! later blocks. Rows that tie with it stay, since the reader may sort by further columns.

use std::cmp::Ordering;

use arrow::{array::ArrayRef, buffer::BooleanBuffer};
use hypertide_proto::predicate::{Term, Test, Value};

use super::{Candidate, Scan, blocks::RowChoice, numbers::NumberColumn};

/// A block with the best value that it may hold; `None` if unknown.
pub(super) type Ranked = (Option<Value>, Candidate, usize);

/// The first rows of an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Top {
    /// Column to order by: an integer, decimal, timestamp or date. Nulls come last. With another type, no row is skipped.
    pub column: String,
    /// True if the greatest values come first.
    pub descending: bool,
    /// Number of rows.
    pub rows: usize,
}

/// The state of a top-k scan.
#[derive(Debug)]
pub(super) struct BestRows {
    top: Top,
    /// A value that k returned rows reach; `None` until a block had as many.
    threshold: Option<i128>,
}

impl Scan {
    /// Reads like [`Scan::ordered`], and skips rows that are worse than `top.rows` others. The scan returns all of the first
    /// rows, but also others, and not in order. The column must be requested. Call this before taking the first batch.
    #[must_use]
    pub fn top(mut self, top: Top) -> Self {
        self = self.ordered(&top.column, top.descending);
        self.best = Some(BestRows { top, threshold: None });
        self
    }
}

impl BestRows {
    /// Returns the term that further rows must pass to be useful.
    pub(super) fn term(&self) -> Option<Term> {
        let threshold = Value::Int(self.threshold?);
        let test = if self.top.descending { Test::GtEq(threshold) } else { Test::LtEq(threshold) };
        Some(Term { column: self.top.column.clone(), test })
    }
}

impl RowChoice for BestRows {
    fn by(&self) -> Option<&str> {
        Some(&self.top.column)
    }

    fn keeps_all(&self, rows: usize) -> bool {
        rows < self.top.rows
    }

    fn useful(&mut self, left: &BooleanBuffer, values: Option<&ArrayRef>) -> BooleanBuffer {
        let Top { descending, rows, .. } = self.top;
        let values = NumberColumn::of(values.expect("the choice has a column"));
        let present = values.present(left);
        let Some(worst) = values.nth_best(&present, rows, descending) else { return left.clone() };
        self.threshold = Some(worst);
        &present & &values.reaching(worst, descending)
    }
}

/// Sorts blocks by the best value that they may hold of a column. The last ones are read first: unknown values, then
/// the best.
pub(super) fn ranked(
    blocks: Vec<(Candidate, usize)>,
    column: &str,
    descending: bool,
) -> Vec<Ranked> {
    let ranked = blocks.into_iter().map(|(candidate, block)| {
        let zone = candidate.segment.block_zone(block, column);
        let edge = zone.and_then(|zone| if descending { zone.max } else { zone.min });
        (edge.cloned(), candidate, block)
    });
    let mut ranked: Vec<Ranked> = ranked.collect();
    ranked.sort_by(|(one, ..), (other, ..)| match (one, other) {
        (Some(one), Some(other)) => order(descending, other, one),
        (one, other) => one.is_none().cmp(&other.is_none()),
    });
    ranked
}

/// Compares two values; the better one comes first.
fn order(descending: bool, one: &Value, other: &Value) -> Ordering {
    // The order of blocks decides only about speed, so a damaged zone map of another type may stand anywhere.
    let order = one.compare(other).unwrap_or(Ordering::Equal);
    if descending { order.reverse() } else { order }
}
