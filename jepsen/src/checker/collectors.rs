//! C38 to C40: the points of collectors are stored once and as sent, their requests are never refused, and the run shows this.
//!
//! A point is certain once a request with it was acknowledged or a read has returned it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Verdict, evidence::Evidence, violation};
use crate::{
    history::{Action, Answer, CollectorProtocol, Op, Outcome, PointBatch, numbers},
    workload::collectors::{CollectorPoint, WORKLOAD},
};

/// Number of requests of a protocol from which a mixed workload must cover all cases. Fewer may miss one by chance.
const COVERING_REQUESTS_MIN: usize = 200;

/// The first operation that sent or proved each point.
type OpsByUid<'a> = BTreeMap<u64, &'a Op>;

pub(super) fn check_points(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C38", "no point is lost, doubled, invented or changed");
    for protocol in CollectorProtocol::ALL {
        let mut sent = OpsByUid::new();
        for (op, batch) in
            find_posts(evidence, protocol).filter(|(op, _)| op.outcome != Outcome::Fail)
        {
            note_first(&mut sent, batch.uids(), op);
        }
        let mut certain = OpsByUid::new();
        for op in evidence.ops.iter().filter(|op| op.outcome == Outcome::Ok) {
            match op.action {
                Action::Post(batch) if batch.protocol == protocol => {
                    note_first(&mut certain, batch.uids(), op)
                }
                Action::Points { protocol: read, from_uid } if read == protocol => {
                    check_read(op, from_uid, &sent, &mut certain, &mut verdict);
                }
                _ => {}
            }
        }
    }
    verdict
}

pub(super) fn check_statuses(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C39", "collectors get 204, 503 or no answer");
    for op in evidence.ops.iter().filter(|op| matches!(op.action, Action::Post(_))) {
        let is_retried = matches!(op.state.as_str(), "503" | "connect" | "lost" | "late");
        verdict.fact(op.outcome == Outcome::Ok || is_retried, || {
            violation(format_args!("post {} got {}: {}", op.id, op.state, op.message), &[op.id])
        });
    }
    verdict
}

pub(super) fn check_coverage(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C40", "collectors repeated and extended their batches");
    for protocol in CollectorProtocol::ALL {
        let mut demand = |holds, what: &str| {
            verdict.fact(holds, || violation(format_args!("{protocol:?} had no {what}"), &[]));
        };
        let posts: Vec<_> =
            find_posts(evidence, protocol).filter(|(op, _)| op.outcome != Outcome::Fail).collect();
        if !posts.is_empty() {
            let read = Action::Points { protocol, from_uid: 0 };
            let is_final = |op: &Op| op.closing && op.outcome == Outcome::Ok && op.action == read;
            demand(evidence.ops.iter().any(is_final), "final read");
        }
        if evidence.config.workload != WORKLOAD.name && posts.len() < COVERING_REQUESTS_MIN {
            continue;
        }
        let mut sizes = BTreeMap::new();
        let mut growths = BTreeSet::new();
        let mut names = BTreeSet::new();
        for (op, batch) in posts {
            let before = sizes.insert(batch.wid, batch.points);
            if op.outcome == Outcome::Ok {
                growths.extend(before.map(|points| batch.points > points));
                names.insert(CollectorPoint::new(batch.uids().start).name);
            }
        }
        demand(growths.contains(&false), "acknowledged retry with the same points");
        demand(growths.contains(&true), "acknowledged retry with more points");
        demand(names.len() > 1, "new field or metric");
    }
    verdict
}

/// Checks a read, and adds its points to the certain ones.
fn check_read<'a>(
    read: &'a Op,
    from_uid: u64,
    sent: &OpsByUid<'_>,
    certain: &mut OpsByUid<'a>,
    verdict: &mut Verdict,
) {
    let id = read.id;
    let Answer::Rows { uids, twice, odd, .. } = &read.answer else {
        return verdict.violate(violation(format_args!("read {id} has no result"), &[id]));
    };
    for uid in twice {
        verdict.violate(violation(format_args!("point {uid} is in read {id} twice"), &[id]));
    }
    for row in odd {
        verdict.violate(violation(format_args!("read {id} has the wrong row {row}"), &[id]));
    }
    let seen: BTreeSet<u64> = numbers(uids).collect();
    for uid in &seen {
        verdict.fact(sent.get(uid).is_some_and(|post| post.start_us <= read.end_us), || {
            violation(format_args!("read {id} has point {uid}, which nobody sent"), &[id])
        });
    }
    for (uid, proof) in certain.range(from_uid..).filter(|(_, op)| op.end_us < read.start_us) {
        verdict.fact(seen.contains(uid), || {
            violation(format_args!("point {uid} is missing in read {id}"), &[proof.id, id])
        });
    }
    note_first(certain, numbers(uids).filter(|uid| sent.contains_key(uid)), read);
}

fn note_first<'a>(ops: &mut OpsByUid<'a>, uids: impl Iterator<Item = u64>, op: &'a Op) {
    for uid in uids {
        ops.entry(uid).or_insert(op);
    }
}

fn find_posts(
    evidence: &Evidence,
    protocol: CollectorProtocol,
) -> impl Iterator<Item = (&Op, PointBatch)> {
    evidence.ops.iter().filter_map(move |op| match op.action {
        Action::Post(batch) if batch.protocol == protocol => Some((op, batch)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::{super::plant::Plant, *};
    use crate::client::tally_rows;

    #[test]
    fn lost_doubled_invented_and_changed_points_are_found() {
        // Point 0 is acknowledged, 1 unknown, 2 never sent; `x` is a changed row, and a space separates reads.
        let cases = [("0 01", 0), ("1", 1), ("01 0", 1), ("00", 1), ("02", 1), ("0x", 1)];
        for protocol in CollectorProtocol::ALL {
            for (reads, found) in cases {
                let mut plant = Plant::default();
                let post = |points| Action::Post(PointBatch { protocol, wid: 0, points });
                plant.append(post(1), Ok(&[]));
                plant.append(post(2), Err(Outcome::Info));
                plant.append(post(3), Err(Outcome::Fail));
                for read in reads.split(' ') {
                    let rows = read
                        .chars()
                        .map(|row| row.to_digit(10).map(u64::from).ok_or(row.to_string()));
                    plant.append(Action::Points { protocol, from_uid: 0 }, Ok(&[])).answer =
                        tally_rows(None, rows);
                }
                assert_eq!(plant.verdict("C38").found, found, "{reads}");
            }
        }
    }

    #[test]
    fn other_statuses_are_found() {
        for (state, found) in [("503", 0), ("late", 0), ("200", 1), ("400", 1), ("500", 1)] {
            let mut plant = Plant::default();
            let batch = PointBatch { protocol: CollectorProtocol::Lines, wid: 0, points: 1 };
            plant.append(Action::Post(batch), Err(Outcome::Info)).state = state.into();
            assert_eq!(plant.verdict("C39").found, found, "{state}");
        }
    }

    #[test]
    fn each_case_that_a_run_lacks_is_found() {
        let mut plant = Plant::default();
        assert_eq!(plant.verdict("C40").found, 0);
        plant.evidence.config.workload = WORKLOAD.name.into();
        assert_eq!(plant.verdict("C40").found, 6);
        for (wid, points, found) in [(0, 1, 8), (0, 1, 6), (0, 2, 4), (99, 1, 2)] {
            for protocol in CollectorProtocol::ALL {
                plant.append(Action::Post(PointBatch { protocol, wid, points }), Ok(&[]));
            }
            assert_eq!(plant.verdict("C40").found, found);
        }
        for protocol in CollectorProtocol::ALL {
            plant.append(Action::Points { protocol, from_uid: 0 }, Ok(&[])).closing = true;
        }
        assert_eq!(plant.verdict("C40").found, 0);
    }
}
