//! The number of rows that SKIP LOCKED reads beyond its LIMIT. It follows the rows that the last executions have skipped: too few
//! cost a further round, and each spare row may cost the visit of a block.

use std::{
    ops::RangeInclusive,
    sync::atomic::{AtomicUsize, Ordering},
};

/// Bounds of the number. The greatest leaves half of a lookup's rows for the LIMIT and for ties.
const BOUNDS: RangeInclusive<usize> = 8..=512;
/// The number for a statement that has not run yet.
const INITIAL_ROWS: usize = 128;
/// Each execution lowers the estimate by itself divided by this number.
const DECAY_SHARE: usize = 64;

/// The estimate of one statement.
#[derive(Debug)]
pub(crate) struct SpareRows(AtomicUsize);

impl Default for SpareRows {
    fn default() -> Self {
        Self(AtomicUsize::new(INITIAL_ROWS))
    }
}

impl SpareRows {
    /// Returns the number for the next execution. It is a power of two, since a plan has an entry in its cache for each LIMIT.
    pub(crate) fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed).next_power_of_two() as i64
    }

    /// Notes that an execution has passed over so many rows.
    pub(crate) fn note_skipped(&self, skipped: usize) {
        let before = self.0.load(Ordering::Relaxed);
        let wanted = (before - before.div_ceil(DECAY_SHARE)).max(skipped.saturating_mul(2));
        self.0.store(wanted.clamp(*BOUNDS.start(), *BOUNDS.end()), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_rises_at_once_and_falls_slowly() {
        let spare = SpareRows::default();
        let after = |executions, skipped| {
            (0..executions).for_each(|_| spare.note_skipped(skipped));
            spare.get()
        };
        assert_eq!([after(10, 0), after(100, 0), after(1, 20), after(5, 0)], [128, 8, 64, 64]);
        assert_eq!([after(1, usize::MAX), after(300, 7)], [512, 16]);
    }
}
