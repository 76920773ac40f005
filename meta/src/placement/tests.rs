//! Laws of placement.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

fn nodes(count: u64) -> Vec<NodeId> {
    (1..=count).map(NodeId).collect()
}

fn rebucket(
    old: &[Vec<NodeId>],
    nodes: &[NodeId],
    partitions: usize,
    factor: u16,
) -> Vec<Vec<NodeId>> {
    BucketHosts { nodes, ..BucketHosts::default() }.rebucket(old, partitions, factor)
}

fn held(buckets: &[Vec<NodeId>], node: NodeId) -> usize {
    buckets.iter().filter(|bucket| bucket.contains(&node)).count()
}

fn gap(buckets: &[Vec<NodeId>], count: u64) -> usize {
    let counts = nodes(count).into_iter().map(|node| held(buckets, node));
    counts.clone().max().unwrap() - counts.min().unwrap()
}

fn candidates(replicas: &[u64]) -> Vec<Candidate> {
    let node = |(at, replicas): (usize, &u64)| Candidate {
        node: NodeId(at as u64 + 1),
        replicas: *replicas,
    };
    replicas.iter().enumerate().map(node).collect()
}

#[test]
fn buckets_are_even_and_distinct_on_all_small_clusters() {
    for (count, partitions, factor) in (1..7u64)
        .flat_map(|n| (1..20u16).map(move |p| (n, p)))
        .flat_map(|(n, p)| (1..5u16).map(move |f| (n, p, f)))
    {
        let buckets = buckets(&nodes(count), partitions, factor);
        assert_eq!(buckets.len(), usize::from(partitions));
        let (mut first, mut all) = (BTreeMap::new(), BTreeMap::new());
        for bucket in &buckets {
            let distinct: BTreeSet<_> = bucket.iter().collect();
            assert_eq!(distinct.len(), usize::from(factor).min(count as usize));
            assert_eq!(distinct.len(), bucket.len());
            *first.entry(bucket[0]).or_insert(0u64) += 1;
            bucket.iter().for_each(|node| *all.entry(*node).or_insert(0u64) += 1);
        }
        let spread = |held: &BTreeMap<NodeId, u64>| {
            let of = |node| held.get(node).copied().unwrap_or(0);
            let held: Vec<u64> = nodes(count).iter().map(of).collect();
            held.iter().max().unwrap() - held.iter().min().unwrap()
        };
        assert!(spread(&first) <= 1, "{count} nodes, {partitions} buckets: {first:?}");
        // Groups of `factor` nodes with evenly spread starts are evenly spread, except for the last, incomplete
        // round.
        assert!(spread(&all) <= u64::from(factor), "{count} nodes, factor {factor}: {all:?}");
    }
}

#[test]
fn a_node_that_comes_takes_its_share_and_nothing_else_moves() {
    for (count, partitions, factor) in (1..7u64)
        .flat_map(|n| (1..17u16).map(move |p| (n, p)))
        .flat_map(|(n, p)| (1..4u16).map(move |f| (n, p, f)))
    {
        let before = buckets(&nodes(count), partitions, factor);
        let after = rebucket(&before, &nodes(count + 1), partitions.into(), factor);
        let moved = moved(&before, &after);
        let new = held(&after, NodeId(count + 1));
        assert_even(&after, count + 1, factor);
        // With fewer nodes than replicas, the new node fills places that were empty.
        let filled = usize::from(partitions)
            * (usize::from(factor).min(count as usize + 1)
                - usize::from(factor).min(count as usize));
        let uneven_before = gap(&before, count) > 1;
        if !uneven_before {
            assert_eq!(moved, new.max(filled), "{count} {partitions} {factor}");
        }
    }
}

#[test]
fn a_node_that_goes_leaves_the_other_places_as_they_were() {
    for (count, partitions, factor) in (2..7u64)
        .flat_map(|n| (1..17u16).map(move |p| (n, p)))
        .flat_map(|(n, p)| (1..4u16).map(move |f| (n, p, f)))
    {
        let all = (1..=count).map(NodeId).collect::<Vec<_>>();
        let before = rebucket(&[], &all, partitions.into(), factor);
        let gone = NodeId(1 + u64::from(partitions) % count);
        let left: Vec<NodeId> = all.into_iter().filter(|node| *node != gone).collect();
        let after = rebucket(&before, &left, partitions.into(), factor);
        let counts: Vec<usize> = left.iter().map(|node| held(&after, *node)).collect();
        assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1);
        let (moved, lost) = (moved(&before, &after), held(&before, gone));
        assert!(moved <= lost + left.len(), "{moved} for {lost}: {before:?} {after:?}");
    }
}

#[test]
fn a_copy_of_unmoved_buckets_equals_new_buckets() {
    for (before, after) in (1..6).flat_map(|before| (1..6).map(move |after| (before, after))) {
        let model = buckets(&nodes(4), 7, before);
        assert_eq!(copy_buckets(&model, &nodes(4), after), buckets(&nodes(4), 7, after));
    }
}

/// Counts the places that a node holds after the change but not before.
fn moved(before: &[Vec<NodeId>], after: &[Vec<NodeId>]) -> usize {
    let fresh = |(old, new): (&Vec<NodeId>, &Vec<NodeId>)| {
        new.iter().filter(|node| !old.contains(node)).count()
    };
    before.iter().zip(after).map(fresh).sum()
}

fn assert_even(buckets: &[Vec<NodeId>], count: u64, factor: u16) {
    for bucket in buckets {
        let distinct: BTreeSet<_> = bucket.iter().collect();
        assert_eq!(distinct.len(), usize::from(factor).min(count as usize));
        assert_eq!(distinct.len(), bucket.len());
    }
    assert!(gap(buckets, count) <= 1, "{buckets:?}");
}

proptest! {
    #[test]
    fn buckets_use_as_many_zones_as_they_can(
        zones in proptest::collection::vec("[a-d]", 1..12),
        partitions in 1u16..30,
        factor in 1u16..5,
    ) {
        let nodes = nodes(zones.len() as u64);
        let count = BTreeSet::from_iter(&zones).len().min(factor.into());
        let zones = Zones(nodes.iter().copied().zip(zones.iter().map(String::as_str)).collect());
        let hosts = BucketHosts { nodes: &nodes, zones, varies_partners: true };
        for bucket in hosts.rebucket(&buckets(&nodes, partitions / 2, factor), partitions.into(), factor) {
            prop_assert_eq!(BTreeSet::from_iter(&bucket).len(), nodes.len().min(factor.into()));
            prop_assert_eq!(BTreeSet::from_iter(bucket.iter().map(|node| hosts.zones.0[node])).len(), count);
        }
    }

    #[test]
    fn chosen_nodes_are_distinct_candidates_and_enough(
        replicas in proptest::collection::vec(0u64..50, 0..8),
        bucket in proptest::sample::subsequence((1..12u64).collect::<Vec<_>>(), 0..6),
        factor in 1u16..6,
    ) {
        let candidates = candidates(&replicas);
        let bucket: Vec<NodeId> = bucket.into_iter().map(NodeId).collect();
        let chosen = choose(&bucket, &candidates, factor.into(), &[], &Zones::default());
        let distinct: BTreeSet<_> = chosen.iter().collect();
        prop_assert_eq!(distinct.len(), chosen.len());
        prop_assert_eq!(chosen.len(), candidates.len().min(usize::from(factor)));
        prop_assert!(chosen.iter().all(|node| candidates.iter().any(|c| c.node == *node)));
        // A node of the bucket is left out only if others of the bucket fill it.
        let kept = bucket.iter().filter(|node| chosen.contains(node)).count();
        let usable = bucket.iter().filter(|node| candidates.iter().any(|c| c.node == **node));
        prop_assert_eq!(kept, usable.count().min(usize::from(factor)));
    }

    #[test]
    fn round_robin_keeps_the_nodes_level(count in 1u64..7, factor in 1u16..4, chunks in 1usize..60) {
        let mut held = vec![0u64; count as usize];
        for _ in 0..chunks {
            for node in choose(&[], &candidates(&held), factor.into(), &[], &Zones::default()) {
                held[node.0 as usize - 1] += 1;
            }
        }
        prop_assert!(held.iter().max().unwrap() - held.iter().min().unwrap() <= 1, "{:?}", held);
    }
}
