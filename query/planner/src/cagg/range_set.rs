//! Sets of times, as sorted ranges.

use hypertide_proto::time::TimeRange;

/// A set of times. Its ranges ascend, and neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeSet(Vec<TimeRange>);

impl RangeSet {
    /// Returns the times from `start` to before `end`.
    pub fn between(start: i64, end: i64) -> Self {
        Self(TimeRange::new(start, end).into_iter().collect())
    }

    pub fn of(ranges: &[TimeRange]) -> Self {
        ranges.iter().copied().collect()
    }

    /// Returns a superset with at most `count` ranges, in which the oldest are joined.
    pub fn coarsened(&self, count: usize) -> Self {
        let oldest = self.ranges().take((self.0.len() + 1).saturating_sub(count));
        self.ranges().chain(oldest.reduce(|one, next| one.hull(&next))).collect()
    }

    pub fn to_vec(&self) -> Vec<TimeRange> {
        self.0.clone()
    }

    pub fn ranges(&self) -> impl Iterator<Item = TimeRange> {
        self.0.iter().copied()
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the least range that contains the set.
    pub fn hull(&self) -> Option<TimeRange> {
        TimeRange::new(self.0.first()?.start(), self.0.last()?.end())
    }

    /// Returns the parts of the set that lie in a range.
    pub fn within(&self, range: TimeRange) -> impl Iterator<Item = TimeRange> {
        let first = self.0.partition_point(|own| own.end() <= range.start());
        self.0.iter().skip(first).map_while(move |own| own.intersection(&range))
    }

    pub fn union(&self, other: &Self) -> Self {
        self.ranges().chain(other.ranges()).collect()
    }

    pub fn intersection(&self, other: &Self) -> Self {
        Self(other.ranges().flat_map(|range| self.within(range)).collect())
    }

    pub fn difference(&self, other: &Self) -> Self {
        let starts = [i64::MIN].into_iter().chain(other.ranges().map(|range| range.end()));
        let ends = other.ranges().map(|range| range.start()).chain([i64::MAX]);
        let gaps = starts.zip(ends).filter_map(|(start, end)| TimeRange::new(start, end));
        self.intersection(&Self(gaps.collect()))
    }
}

impl From<TimeRange> for RangeSet {
    fn from(range: TimeRange) -> Self {
        Self(vec![range])
    }
}

impl FromIterator<TimeRange> for RangeSet {
    fn from_iter<I: IntoIterator<Item = TimeRange>>(ranges: I) -> Self {
        let mut ranges: Vec<TimeRange> = ranges.into_iter().collect();
        ranges.sort_unstable();
        ranges.dedup_by(|next, last| {
            let joins = next.start() <= last.end();
            if joins {
                *last = TimeRange::new(last.start(), last.end().max(next.end())).expect("it grows");
            }
            joins
        });
        Self(ranges)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of_bits(bits: u16) -> RangeSet {
        (0..16)
            .rev()
            .filter(|at| (bits >> at) & 1 == 1)
            .map(|at| TimeRange::aligned(at, 1))
            .collect()
    }

    proptest! {
        #[test]
        fn operations_agree_with_those_on_bits(one: u16, other: u16) {
            prop_assert_eq!(of_bits(one).union(&of_bits(other)), of_bits(one | other));
            prop_assert_eq!(of_bits(one).intersection(&of_bits(other)), of_bits(one & other));
            prop_assert_eq!(of_bits(one).difference(&of_bits(other)), of_bits(one & !other));
        }
    }
}
