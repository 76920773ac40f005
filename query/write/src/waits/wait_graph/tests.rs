//! Victims of examples, and of all graphs of four sessions.

use chrono::{DateTime, TimeDelta};
use hypertide_meta::catalog::LockOwner;
use hypertide_proto::ids::{AccessId, Boot, TableId};

use super::*;
use crate::waits::{Blocker, LockTarget, survey::NodeReport};

/// Start of a wait in milliseconds, and the positions of its blockers. Each session has its own node.
type ExampleWait = (i64, Vec<u64>);

fn victims(waits: &[ExampleWait]) -> Vec<u64> {
    let mut survey = SessionSurvey::default();
    let blocker = |node: &u64| {
        Blocker::Session(LockOwner { access: AccessId(*node), boot: Boot(1), session: 1 })
    };
    for (node, (began_ms, blockers)) in (0..).zip(waits) {
        let began = DateTime::from_timestamp_millis(*began_ms).unwrap();
        let wait = WaitReport {
            id: 2,
            session: 1,
            target: LockTarget::Row(TableId(1)),
            blockers: blockers.iter().map(blocker).collect(),
            began,
            expiry: began + TimeDelta::seconds(1),
        };
        survey.add(AccessId(node), NodeReport { waits: vec![wait], ..NodeReport::default() });
    }
    WaitGraph::of(&survey).deadlocks().iter().map(|found| found.victim.0.0).collect()
}

#[test]
fn the_victim_is_the_first_whose_timeout_ends_after_the_cycle_closed() {
    assert_eq!(victims(&[(0, vec![1]), (900, vec![0])]), [0]);
    assert_eq!(victims(&[(0, vec![1]), (1100, vec![0])]), [1]);
    assert_eq!(victims(&[(0, vec![1]), (500, vec![2]), (1100, vec![0])]), [1]);
}

#[test]
fn sessions_in_the_queue_do_not_change_the_victim() {
    assert_eq!(victims(&[(0, vec![2]), (10, vec![2, 0]), (20, vec![1])]), [1]);
    assert_eq!(victims(&[(5000, vec![2, 1]), (10, vec![2]), (20, vec![1])]), [1]);
}

/// Returns true if all sessions get their locks once these have ended.
fn all_finish(waits: &[ExampleWait], mut ended: Vec<u64>) -> bool {
    for _ in waits {
        for (node, (_, blockers)) in (0..).zip(waits) {
            if !ended.contains(&node) && blockers.iter().all(|blocker| ended.contains(blocker)) {
                ended.push(node);
            }
        }
    }
    ended.len() == waits.len()
}

#[test]
fn every_deadlock_has_a_victim_and_only_one_if_one_suffices() {
    for edges in 0..1_u64 << 12 {
        let blockers = |node: u64| {
            (0..3)
                .filter(|at| (edges >> (3 * node + at)) & 1 == 1)
                .map(|at| (node + at + 1) % 4)
                .collect()
        };
        let waits: Vec<ExampleWait> =
            (0..4).map(|node| (400 * node as i64, blockers(node))).collect();
        let found = victims(&waits);
        assert_eq!(found.is_empty(), all_finish(&waits, Vec::new()), "{waits:?}");
        if (0..4).any(|node| all_finish(&waits, vec![node])) {
            assert!(found.len() <= 1 && all_finish(&waits, found), "{waits:?}");
        }
    }
}
