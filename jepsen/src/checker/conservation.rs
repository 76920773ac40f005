//! C12: no update is lost or applied twice. The sum of all accounts is the same in every snapshot. A counter is at
//! least the number of increments acknowledged before the read, and at most the number of those started by its end.
//! The same holds for the rows of a sweep, which sees its own increment. Counters that cannot be read in the end are lost.

use std::collections::BTreeMap;

use super::{Verdict, evidence::Evidence, violation};
use crate::{
    history::{Action, Answer, Op, Outcome},
    workload::{
        rows::{ACCOUNTS, BALANCE, COUNTERS},
        tables::SKEWED_CHUNKS,
    },
};

pub(super) fn check(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("C12", "no update is lost or applied twice");
    let mut increments: BTreeMap<u64, Vec<&Op>> = BTreeMap::new();
    for op in evidence.ops.iter().filter(|op| op.outcome != Outcome::Fail) {
        if let Action::Count { counter, .. } = op.action {
            increments.entry(counter).or_default().push(op);
        }
    }
    for op in &evidence.ops {
        match (&op.action, &op.answer) {
            (Action::Balances, Answer::Pairs { pairs, .. }) => balances(op.id, pairs, &mut verdict),
            (Action::Counters, Answer::Pairs { pairs, .. }) => {
                counters(&increments, op, pairs, &mut verdict);
            }
            (Action::Transfer { .. }, Answer::Written { rows, .. }) => {
                written(op, *rows, 2, &mut verdict);
            }
            (Action::Count { .. }, Answer::Written { rows, .. }) => {
                written(op, *rows, 1, &mut verdict);
            }
            (Action::Sweep { .. }, Answer::Pairs { pairs, .. }) => {
                check_sweep(evidence, op, pairs, &mut verdict);
            }
            _ => {}
        }
    }
    let last_reads =
        || evidence.ops.iter().filter(|op| op.closing && op.action == Action::Counters);
    if let Some(last) = last_reads().next_back() {
        verdict.fact(last_reads().any(|op| op.outcome == Outcome::Ok), || {
            violation(format_args!("the counters cannot be read: {}", last.message), &[last.id])
        });
    }
    verdict
}

fn written(op: &Op, rows: u64, wanted: u64, verdict: &mut Verdict) {
    verdict.fact(rows == wanted, || {
        let name = op.action.name();
        violation(format_args!("{name} {} changed {rows} rows, expected {wanted}", op.id), &[op.id])
    });
}

fn check_sweep(evidence: &Evidence, sweep: &Op, pairs: &[(u64, i64)], verdict: &mut Verdict) {
    let mut least = 1;
    let mut most = 0;
    for op in evidence.ops.iter().filter(|op| matches!(op.action, Action::Sweep { .. })) {
        least += i64::from(op.outcome == Outcome::Ok && op.end_us < sweep.start_us);
        most += i64::from(op.outcome != Outcome::Fail && op.start_us <= sweep.end_us);
    }
    let all_have = |value| (0..SKEWED_CHUNKS).map(|key| (key, value)).eq(pairs.iter().copied());
    verdict.fact((least..=most).any(all_have), || {
        let what = format!("sweep {} saw {pairs:?} after {least} to {most} increments", sweep.id);
        violation(what, &[sweep.id])
    });
}

fn balances(id: u64, pairs: &[(u64, i64)], verdict: &mut Verdict) {
    let every: Vec<u64> = pairs.iter().map(|(key, _)| *key).collect();
    let wanted: Vec<u64> = (0..ACCOUNTS).collect();
    verdict.fact(every == wanted, || {
        violation(format_args!("read {id} returned the accounts {every:?}"), &[id])
    });
    let sum: i64 = pairs.iter().map(|(_, value)| value).sum();
    let whole = BALANCE * i64::try_from(ACCOUNTS).unwrap_or_default();
    verdict.fact(sum == whole, || {
        violation(
            format_args!("read {id} returned a sum of {sum} in all accounts, expected {whole}"),
            &[id],
        )
    });
}

fn counters(
    increments: &BTreeMap<u64, Vec<&Op>>,
    read: &Op,
    pairs: &[(u64, i64)],
    verdict: &mut Verdict,
) {
    let every: Vec<u64> = pairs.iter().map(|(key, _)| *key).collect();
    let wanted: Vec<u64> = (0..COUNTERS).collect();
    verdict.fact(every == wanted, || {
        violation(format_args!("read {} returned the counters {every:?}", read.id), &[read.id])
    });
    for (key, value) in pairs {
        let (mut least, mut most) = (0_i64, 0_i64);
        for op in increments.get(key).into_iter().flatten().filter(|op| op.start_us <= read.end_us)
        {
            most += 1;
            least += i64::from(op.outcome == Outcome::Ok && op.end_us < read.start_us);
        }
        verdict.fact((least..=most).contains(value), || {
            let what = format!(
                "counter {key} is {value} in read {}, after {least} acknowledged increments of {most} started",
                read.id
            );
            violation(what, &[read.id])
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{super::plant::Plant, *};

    fn read(plant: &mut Plant, times: (u64, u64), action: Action, values: &[i64]) {
        let pairs = (0..).zip(values.iter().copied()).collect();
        plant.op(times, action, Outcome::Ok, Answer::Pairs { at: Some(1), pairs });
    }

    #[test]
    fn counters_that_cannot_be_read_in_the_end_are_lost() {
        let mut plant = Plant::default();
        plant.op((0, 10), Action::Counters, Outcome::Info, Answer::default());
        assert_eq!(plant.verdict("C12").found, 0);
        plant.evidence.ops[0].closing = true;
        assert_eq!(plant.verdict("C12").found, 1);
        read(&mut plant, (20, 30), Action::Counters, &[0; COUNTERS as usize]);
        plant.evidence.ops[1].closing = true;
        assert_eq!(plant.verdict("C12").found, 0);
    }

    #[test]
    fn a_sweep_that_misses_an_increment_or_a_row_is_found() {
        for (first_key, value, found) in [(0, 2, 0), (0, 1, 1), (0, 3, 1), (1, 2, 1)] {
            let mut plant = Plant::default();
            for (times, first_key, value) in [((0, 10), 0, 1), ((20, 30), first_key, value)] {
                let pairs = (first_key..SKEWED_CHUNKS).map(|key| (key, value)).collect();
                plant.op(
                    times,
                    Action::Sweep { held_ms: 0 },
                    Outcome::Ok,
                    Answer::Pairs { at: None, pairs },
                );
            }
            assert_eq!(plant.verdict("C12").found, found, "{first_key} {value}");
        }
    }

    #[test]
    fn money_that_is_made_or_lost_is_found() {
        let mut plant = Plant::default();
        read(&mut plant, (0, 1), Action::Balances, &[990, 1010, 1000, 1000, 1000, 1000]);
        assert_eq!(plant.verdict("C12").found, 0);
        read(&mut plant, (0, 1), Action::Balances, &[990, 1000, 1000, 1000, 1000, 1000]);
        assert_eq!(plant.verdict("C12").found, 1);
        read(&mut plant, (0, 1), Action::Balances, &[2000, 1000, 1000, 1000, 1000]);
        assert_eq!(plant.verdict("C12").found, 2, "an account is gone, the sum is right");
        let action = Action::Transfer { wid: 1, block: false };
        plant.op((0, 1), action, Outcome::Ok, Answer::Written { index: None, rows: 1 });
        assert_eq!(plant.verdict("C12").found, 3);
    }

    #[test]
    fn lost_and_doubled_additions_are_found() {
        let mut plant = Plant::default();
        let add = |plant: &mut Plant, times, outcome| {
            let action = Action::Count { counter: 0, block: false, held_ms: 0 };
            let answer = match outcome {
                Outcome::Ok => Answer::Written { index: None, rows: 1 },
                _ => Answer::Nothing,
            };
            plant.op(times, action, outcome, answer);
        };
        add(&mut plant, (0, 10), Outcome::Ok);
        add(&mut plant, (0, 10), Outcome::Info);
        add(&mut plant, (0, 10), Outcome::Fail);
        let all = |first| [vec![first], vec![0; COUNTERS as usize - 1]].concat();
        for value in [1, 2] {
            read(&mut plant, (20, 30), Action::Counters, &all(value));
        }
        assert_eq!(plant.verdict("C12").found, 0);
        read(&mut plant, (20, 30), Action::Counters, &all(0));
        assert_eq!(plant.verdict("C12").found, 1, "lost");
        read(&mut plant, (20, 30), Action::Counters, &all(3));
        assert_eq!(plant.verdict("C12").found, 2, "doubled, or of one that failed");
        read(&mut plant, (20, 30), Action::Counters, &[1, 0]);
        assert_eq!(plant.verdict("C12").found, 3);
    }
}
