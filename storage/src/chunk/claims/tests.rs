//! Order, expiry and late requests of claims, under a clock that the tests set.

mod model_parts;
mod place_model;
mod progress_model;
mod reservation_model;
mod sync_model;

use hypertide_proto::ids::{AccessId, Boot};

use super::*;

const GRANTED: ClaimAnswer = ClaimAnswer::Granted { changed: false };

struct TestNode {
    replicas: Replicas,
    now: Instant,
}

fn owner(seq: u64) -> ClaimOwner {
    ClaimOwner { txn: TxnId { access: AccessId(1), boot: Boot(1), seq }, statement: 1 }
}

fn behind(holders: &[u64]) -> ClaimAnswer {
    ClaimAnswer::Blocked(holders.iter().map(|seq| owner(*seq).txn).collect())
}

fn wanted(places: &[u64]) -> WantedPlaces {
    WantedPlaces {
        chunk: ChunkId(1),
        epoch: Epoch(1),
        snapshot: Csn(1),
        places: Some(places.to_vec()),
        scope: PlaceScope::UNBOUNDED,
        strength: LockStrength::Update,
    }
}

impl TestNode {
    fn new() -> Self {
        Self { replicas: Replicas::default(), now: Instant::now() }
    }

    fn claim(&mut self, seq: u64, places: &[u64]) -> ClaimAnswer {
        self.replicas.claim(owner(seq), &wanted(places), &Arc::default(), self.now)
    }

    fn release(&mut self, seq: u64) {
        self.replicas.release_claims(owner(seq), self.now);
    }
}

#[test]
fn a_place_passes_on_in_order_of_arrival() {
    let mut node = TestNode::new();
    assert_eq!(node.claim(1, &[7]), GRANTED);
    for seq in [4, 2, 3, 2, 4] {
        assert_eq!(node.claim(seq, &[7]), behind(&[1]));
    }
    node.now += PREFERENCE_TIME;
    for (holder, next) in [(1, 4), (4, 2), (2, 3)] {
        node.release(holder);
        assert_eq!(node.claim(9, &[7]), behind(&[next]));
        assert_eq!(node.claim(next, &[7]), GRANTED);
    }
}

#[test]
fn dead_waiters_and_dead_holders_expire() {
    let mut node = TestNode::new();
    node.claim(1, &[7]);
    node.claim(2, &[7]);
    node.claim(3, &[7]);
    node.release(1);
    node.now += WAITING_LEASE;
    assert_eq!(node.claim(4, &[7]), GRANTED);
    node.now += GRANTED_LEASE - WAITING_LEASE;
    assert_eq!(node.claim(5, &[7]), behind(&[4]));
    node.now += WAITING_LEASE;
    assert_eq!(node.claim(5, &[7]), GRANTED);
    assert_eq!(node.replicas.claims.claims.len(), 1);
}

#[test]
fn a_request_without_rows_renews_the_claims_of_its_transaction() {
    let mut node = TestNode::new();
    node.claim(1, &[7]);
    for _ in 0..3 {
        node.now += GRANTED_LEASE / 2;
        node.replicas.claim_free(ClaimOwner { statement: 2, ..owner(1) }, &[], 0, false, node.now);
    }
    assert_eq!(node.claim(2, &[7]), behind(&[1]));
}

#[test]
fn late_requests_neither_claim_again_nor_release_the_next_statement() {
    let mut node = TestNode::new();
    node.release(1);
    assert_eq!(node.claim(1, &[7]), behind(&[]));
    assert_eq!(node.claim(2, &[7]), GRANTED);
    node.replicas.release_claims(ClaimOwner { statement: 0, ..owner(2) }, node.now);
    assert_eq!(node.claim(3, &[7]), behind(&[2]));
}

#[test]
fn short_transactions_do_not_starve_a_large_claim() {
    let mut node = TestNode::new();
    node.claim(1, &[7]);
    assert_eq!(node.claim(2, &[7, 8, 9]), behind(&[1]));
    assert_eq!(node.claim(3, &[8]), behind(&[]));
    assert_eq!(node.claim(1, &[9]), GRANTED, "the holder must be able to finish");
    node.release(1);
    assert_eq!(node.claim(3, &[8]), behind(&[2]));
}

#[test]
fn a_waiter_behind_an_idle_holder_closes_no_other_place() {
    let mut node = TestNode::new();
    node.claim(1, &[7]);
    node.claim(2, &[7, 8]);
    node.now += PREFERENCE_TIME;
    assert_eq!(node.claim(3, &[8]), GRANTED);
    assert_eq!(node.claim(2, &[7, 8]), behind(&[1, 3]));
}

#[test]
fn free_rows_are_claimed_in_their_order() {
    let mut node = TestNode::new();
    node.claim(1, &[8]);
    let rows = [9, 8, 7, 6].map(|place| wanted(&[place]));
    for (seq, claimed) in [(2, vec![0, 2]), (2, vec![0, 2]), (3, vec![3]), (4, vec![])] {
        assert_eq!(node.replicas.claim_free(owner(seq), &rows, 2, true, node.now), claimed);
    }
}
