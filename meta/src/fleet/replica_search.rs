//! Repeated search among the replicas that a data node reports. After the first time, it visits only those that changed.

use std::collections::BTreeSet;

use hypertide_proto::ids::ChunkId;

use super::ReportedChunks;
use crate::{
    catalog::Catalog,
    reconcile::{chunk_index::changed_keys, plan::SeenChunk},
};

/// The input and the result of the last search.
#[derive(Debug, Default)]
pub(crate) struct ReplicaSearch {
    last: Option<(Catalog, ReportedChunks)>,
    found: Vec<ChunkId>,
}

impl ReplicaSearch {
    /// Returns the reported chunks for which `test` has a result, in order.
    ///
    /// Each call must have the same test. It may depend only on the report, and on the chunk's row, tail and reservation.
    pub(super) fn run<T>(
        &mut self,
        catalog: &Catalog,
        reported: &ReportedChunks,
        test: impl Fn(ChunkId, &SeenChunk) -> Option<T>,
    ) -> Vec<(ChunkId, T)> {
        let candidates: BTreeSet<ChunkId> = match &self.last {
            None => reported.keys().copied().collect(),
            Some((before, reported_before)) => changed_keys(reported_before, reported)
                .chain(changed_keys(&before.chunks, &catalog.chunks))
                .chain(changed_keys(&before.tails, &catalog.tails))
                .chain(before.counters.reserved.keys().copied())
                .chain(catalog.counters.reserved.keys().copied())
                .chain(self.found.iter().copied())
                .collect(),
        };
        let tested = candidates.into_iter();
        let found: Vec<_> =
            tested.filter_map(|id| Some((id, test(id, reported.get(&id)?)?))).collect();
        self.last = Some((catalog.clone(), reported.clone()));
        self.found = found.iter().map(|(id, _)| *id).collect();
        found
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use hypertide_proto::ids::Csn;
    use rand::{RngExt as _, SeedableRng, rngs::StdRng};

    use super::*;
    use crate::catalog::Tail;

    #[test]
    fn a_repeated_search_finds_the_same_as_a_new_one_and_tests_few_replicas() {
        let mut random = StdRng::seed_from_u64(1);
        let report = |csn| SeenChunk { csn: Csn(csn), ..SeenChunk::default() };
        let mut reported: ReportedChunks = (0..5000).map(|id| (ChunkId(id), report(0))).collect();
        let (mut catalog, mut search) = (Catalog::default(), ReplicaSearch::default());
        for round in 0..200 {
            let id = ChunkId(random.random_range(0..5100));
            match random.random_range(0..4) {
                0 => drop(reported.remove(&id)),
                1 => drop(catalog.tails.insert(id, Tail::default())),
                _ => drop(reported.insert(id, report(random.random_range(0..2)))),
            }
            let tested = Cell::new(0);
            let test = |id, report: &SeenChunk| {
                tested.set(tested.get() + 1);
                ((report.csn == Csn(1)) != catalog.tails.contains_key(&id)).then_some(())
            };
            let found = search.run(&catalog, &reported, test);
            assert!(round == 0 || tested.get() <= found.len() + 1, "{} tests", tested.get());
            assert_eq!(found, ReplicaSearch::default().run(&catalog, &reported, test));
        }
    }
}
