//! Bounded log of the time ranges that commits have changed.

use hypertide_proto::{ids::Csn, time::TimeRange};
use serde::{Deserialize, Serialize};

/// Time ranges, each with the CSN of its last change. The log may overstate a change, but never loses one.
///
/// - It has at most `N` entries, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RangeLog<const N: usize>(Vec<(TimeRange, Csn)>);

impl<const N: usize> RangeLog<N> {
    /// Returns true if the log has no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the parts of `range` that changed after `csn`. They may overlap.
    pub fn changed_after(&self, range: TimeRange, csn: Csn) -> impl Iterator<Item = TimeRange> {
        let later = self.0.iter().filter(move |(_, at)| *at > csn);
        later.filter_map(move |(changed, _)| changed.intersection(&range))
    }

    pub(crate) fn entries(&self) -> &[(TimeRange, Csn)] {
        &self.0
    }

    /// Records the newest change. In a full log, the two oldest entries become their hull with the later CSN.
    pub(super) fn record(&mut self, range: TimeRange, csn: Csn) {
        self.0.retain(|(older, _)| range.hull(older) != range);
        self.0.push((range, csn));
        if self.0.len() > N
            && let [(oldest, _), (next, _), ..] = self.0.as_mut_slice()
        {
            *next = next.hull(oldest);
            self.0.remove(0);
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(TimeRange, Csn) -> bool) {
        self.0.retain(|(range, csn)| keep(*range, *csn));
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.0.len() <= N && self.0.is_sorted_by_key(|(_, csn)| *csn)
    }

    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }
}
