//! Set of a chunk's parts that one disk has acknowledged.

use std::collections::BTreeSet;

/// Set of part numbers, compact because they arrive roughly in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Acked {
    /// All numbers below this one are in the set.
    below: u32,
    /// Numbers greater than `below` that are in the set.
    beyond: BTreeSet<u32>,
}

impl Acked {
    pub(crate) const EMPTY: Self = Self { below: 0, beyond: BTreeSet::new() };

    pub(crate) fn contains(&self, number: u32) -> bool {
        number < self.below || self.beyond.contains(&number)
    }

    pub(crate) fn insert(&mut self, number: u32) {
        if number > self.below {
            self.beyond.insert(number);
        } else if number == self.below {
            self.below += 1;
            while self.beyond.remove(&self.below) {
                self.below += 1;
            }
        }
    }

    /// Removes the numbers that do not pass `keep`.
    pub(crate) fn retain(&mut self, keep: impl Fn(u32) -> bool) {
        let Self { below, beyond } = std::mem::take(self);
        (0..below)
            .chain(beyond)
            .filter(|number| keep(*number))
            .for_each(|number| self.insert(number));
    }

    /// Returns the numbers below `count` that are not in the set. The cost does not depend on `below`.
    pub(crate) fn lacking(&self, count: u32) -> impl Iterator<Item = u32> {
        (self.below..count).filter(|number| !self.beyond.contains(number))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_set_of_numbers(numbers in prop::collection::vec(0u32..40, 0..60), count in 0u32..40) {
            let mut acked = Acked::default();
            numbers.iter().for_each(|number| acked.insert(*number));
            let set: BTreeSet<u32> = numbers.into_iter().collect();
            let lacking: Vec<u32> = (0..count).filter(|number| !set.contains(number)).collect();
            prop_assert_eq!(acked.contains(count), set.contains(&count));
            prop_assert_eq!(acked.lacking(count).collect::<Vec<_>>(), lacking);
        }
    }
}
