//! The places that a transaction has reserved in one chunk. A key without such a place is in none of its own rows.

use std::collections::HashSet;

use hypertide_storage::Tombstone;

/// Greatest number of places that are kept. They then take 4.5 MiB.
const PLACES_MAX: usize = 450_000;
/// Greatest number of places of one tombstone. Statements with more rows gain little.
const ADDED_PLACES_MAX: usize = 1024;

/// A superset of the reserved places.
#[derive(Clone, Debug)]
pub(crate) enum ReservedPlaces {
    None,
    /// Hashes with the fingerprint of their rule.
    Listed(u64, HashSet<u64>),
    Unknown,
}

impl ReservedPlaces {
    pub(crate) fn add(&mut self, tombstone: &Tombstone) {
        let rule = tombstone.scope.rule;
        let added = tombstone.touched.as_ref().filter(|added| added.len() <= ADDED_PLACES_MAX);
        match (&mut *self, added) {
            (Self::None, Some(added)) => {
                *self = Self::Listed(rule, added.iter().copied().collect())
            }
            (Self::Listed(own, all), Some(added))
                if *own == rule && all.len() + added.len() <= PLACES_MAX =>
            {
                all.extend(added)
            }
            _ => *self = Self::Unknown,
        }
    }

    /// Returns true if a tombstone certainly has none of the places.
    pub(crate) fn excludes(&self, tombstone: &Tombstone) -> bool {
        match (self, &tombstone.touched) {
            (Self::None, Some(_)) => true,
            (Self::Listed(rule, all), Some(wanted)) => {
                *rule == tombstone.scope.rule && !wanted.iter().any(|place| all.contains(place))
            }
            (Self::Unknown, _) | (_, None) => false,
        }
    }
}
