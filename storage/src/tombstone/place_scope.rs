//! The scope of a reservation, and the test whether two reservations overlap.
//!
//! A place is a hash of some columns of a row. The columns depend on the keys of the table and on the cluster version, which
//! both change while transactions are open. So each reservation names its *rule*, and hashes are compared only within one rule.

use serde::{Deserialize, Serialize};

/// The rule and the times of a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceScope {
    /// Fingerprint of the function that gave the places.
    pub rule: u64,
    /// The least time of the rows.
    pub first: i64,
    /// The greatest time of the rows.
    pub last: i64,
}

impl PlaceScope {
    /// The scope of all reservations below cluster version 8, and of those of a whole chunk.
    pub const UNBOUNDED: Self = Self { rule: 0, first: i64::MIN, last: i64::MAX };

    /// Adds the times of another scope. Returns false if that has another rule, so that no list can stand for both.
    pub fn include(&mut self, other: Self) -> bool {
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
        self.rule == other.rule
    }
}

impl Default for PlaceScope {
    fn default() -> Self {
        Self::UNBOUNDED
    }
}

/// Reserved places with their scope.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScopedPlaces<'a> {
    /// In ascending order; `None` for all rows within the times of the scope.
    pub(crate) hashes: Option<&'a [u64]>,
    pub(crate) scope: PlaceScope,
}

impl ScopedPlaces<'_> {
    /// Returns true if both may stand for the same row or key.
    pub(crate) fn overlaps(self, other: ScopedPlaces<'_>) -> bool {
        if self.scope.last < other.scope.first || other.scope.last < self.scope.first {
            return false;
        }
        let (Some(own), Some(others)) = (self.hashes, other.hashes) else { return true };
        let (few, many) = if own.len() < others.len() { (own, others) } else { (others, own) };
        let is_comparable = self.scope.rule == other.scope.rule;
        few.iter().any(|place| !is_comparable || many.binary_search(place).is_ok())
    }

    /// Returns places and a scope that overlap whatever one of these does.
    pub(crate) fn merge(all: impl Iterator<Item = Self>) -> (Option<Vec<u64>>, PlaceScope) {
        let mut merged: Option<Vec<u64>> = Some(Vec::new());
        let mut scope: Option<PlaceScope> = None;
        for one in all {
            let is_comparable = scope.get_or_insert(one.scope).include(one.scope);
            match (&mut merged, one.hashes) {
                (Some(hashes), Some(more)) if is_comparable => hashes.extend(more),
                (hashes, _) => *hashes = None,
            }
        }
        if let Some(hashes) = &mut merged {
            hashes.sort_unstable();
        }
        (merged, scope.unwrap_or(PlaceScope::UNBOUNDED))
    }
}
