//! C22, C23 and C35: each key is inserted once, and then keeps its one row and its value. C22 checks this for the table that
//! migrations rewrite, C23 for the keys that clients also insert under old snapshots, C35 for the log that is rotated.
//!
//! A row is certain once its statement was acknowledged or a read has returned it. A failed statement leaves no row.

use std::collections::BTreeMap;

use super::{Verdict, evidence::Evidence, violation};
use crate::{
    client::signed,
    history::{Action, Answer, EntryTable, HousekeepingAction, LockAction, Op, Outcome},
};

/// Operations by the key and the value of a row.
type OpsByRow<'a> = BTreeMap<(u64, i64), &'a Op>;

pub(super) fn check_ledger(evidence: &Evidence) -> Verdict {
    check(evidence, EntryTable::Ledger, Verdict::new("C22", "migrations lose and change no row"))
}

pub(super) fn check_claims(evidence: &Evidence) -> Verdict {
    check(evidence, EntryTable::Claims, Verdict::new("C23", "keys stay unique in REPEATABLE READ"))
}

pub(super) fn check_archive(evidence: &Evidence) -> Verdict {
    check(evidence, EntryTable::Archive, Verdict::new("C35", "DDL outside blocks loses no row"))
}

pub(super) fn check(evidence: &Evidence, table: EntryTable, mut verdict: Verdict) -> Verdict {
    let possible = evidence.ops.iter().filter(|op| op.outcome != Outcome::Fail);
    let writers: OpsByRow<'_> =
        possible.filter_map(|op| Some((written_row(op, table)?, op))).collect();
    let read = match table {
        EntryTable::Archive => Action::Housekeeping(HousekeepingAction::RotateLog),
        EntryTable::Ledger | EntryTable::Claims | EntryTable::Jobs => Action::Entries(table),
    };
    // The first operation that proved each row.
    let mut certain = OpsByRow::new();
    for op in evidence.ops.iter().filter(|op| op.outcome == Outcome::Ok) {
        if let Some(row) = written_row(op, table) {
            certain.entry(row).or_insert(op);
        } else if op.action == read
            && let Answer::Pairs { pairs, .. } = &op.answer
        {
            check_read(op, pairs, &writers, &certain, &mut verdict);
            for row in pairs.iter().filter(|row| writers.contains_key(row)) {
                certain.entry(*row).or_insert(op);
            }
        }
    }
    for (((key, _), one), ((next_key, _), next)) in certain.iter().zip(certain.iter().skip(1)) {
        verdict.fact(key != next_key, || {
            violation(format_args!("key {key} was inserted twice"), &[one.id, next.id])
        });
    }
    verdict
}

/// Returns the key and the value that an operation inserts into a table.
fn written_row(op: &Op, table: EntryTable) -> Option<(u64, i64)> {
    match (&op.action, table) {
        (Action::Enter { wid } | Action::Migrate { wid, .. }, EntryTable::Ledger)
        | (Action::Housekeeping(HousekeepingAction::AppendLog { wid, .. }), EntryTable::Archive)
        | (Action::Locking(LockAction::Enqueue { wid }), EntryTable::Jobs) => {
            Some((*wid, signed(*wid)))
        }
        (Action::Claim { wid, key, .. }, EntryTable::Claims) => Some((*key, signed(*wid))),
        _ => None,
    }
}

/// Checks the sorted rows of a read.
fn check_read(
    read: &Op,
    rows: &[(u64, i64)],
    writers: &OpsByRow<'_>,
    certain: &OpsByRow<'_>,
    verdict: &mut Verdict,
) {
    let id = read.id;
    for [(key, _), (next_key, _)] in rows.array_windows() {
        verdict.fact(key != next_key, || {
            violation(format_args!("key {key} is in read {id} twice"), &[id])
        });
    }
    for row in rows {
        let written = writers.get(row).is_some_and(|writer| writer.start_us <= read.end_us);
        verdict.fact(written, || {
            violation(format_args!("read {id} has row {row:?}, which nobody committed"), &[id])
        });
    }
    for (row, proof) in certain.iter().filter(|(_, proof)| proof.end_us < read.start_us) {
        verdict.fact(rows.binary_search(row).is_ok(), || {
            violation(
                format_args!("committed row {row:?} is missing in read {id}"),
                &[proof.id, id],
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{super::plant::Plant, *};
    use crate::history::MigrationForm;

    fn read(plant: &mut Plant, table: EntryTable, start_us: u64, rows: &[(u64, i64)]) {
        let answer = Answer::Pairs { at: None, pairs: rows.to_vec() };
        plant.op((start_us, start_us + 10), Action::Entries(table), Outcome::Ok, answer);
    }

    /// Returns the number of violations in reads after a writer and a migration with this outcome.
    fn after_migration(outcome: Outcome, reads: &[&[(u64, i64)]]) -> u64 {
        let mut plant = Plant::default();
        plant.op((5, 10), Action::Enter { wid: 1 }, Outcome::Ok, Answer::Nothing);
        read(&mut plant, EntryTable::Ledger, 8, &[]);
        let migration = Action::Migrate { wid: 2, form: MigrationForm::CopyTable, held_ms: 0 };
        plant.op((0, 20), migration, outcome, Answer::Nothing);
        for (number, rows) in (1..).zip(reads) {
            read(&mut plant, EntryTable::Ledger, number * 100, rows);
        }
        plant.verdict("C22").found
    }

    #[test]
    fn a_row_that_a_migration_loses_empties_or_doubles_is_found() {
        assert_eq!(after_migration(Outcome::Ok, &[&[(1, 1), (2, 2)]]), 0);
        assert_eq!(after_migration(Outcome::Ok, &[&[(2, 2)]]), 1);
        assert_eq!(after_migration(Outcome::Ok, &[&[(1, -1), (2, 2)]]), 2);
        assert_eq!(after_migration(Outcome::Ok, &[&[(1, 1), (1, 1), (2, 2)]]), 1);
    }

    #[test]
    fn a_failed_migration_has_no_effect_and_an_unknown_one_does_not_vanish() {
        assert_eq!(after_migration(Outcome::Fail, &[&[(1, 1), (2, 2)]]), 1);
        assert_eq!(after_migration(Outcome::Info, &[&[(1, 1)], &[(1, 1), (2, 2)]]), 0);
        assert_eq!(after_migration(Outcome::Info, &[&[(1, 1), (2, 2)], &[(1, 1)]]), 1);
    }

    #[test]
    fn a_row_that_a_rotation_loses_is_found() {
        for (archive, found) in [(&[(4, 4)][..], 0), (&[], 1)] {
            let mut plant = Plant::default();
            plant.append(
                Action::Housekeeping(HousekeepingAction::AppendLog { wid: 4, held_ms: 0 }),
                Ok(&[]),
            );
            plant.append(Action::Housekeeping(HousekeepingAction::RotateLog), Ok(archive));
            assert_eq!(plant.verdict("C35").found, found, "{archive:?}");
        }
    }

    #[test]
    fn a_key_that_an_old_snapshot_inserts_again_is_found() {
        for (outcome, found) in [(Outcome::Fail, 0), (Outcome::Info, 0), (Outcome::Ok, 1)] {
            let mut plant = Plant::default();
            let claim = |wid, held_ms| Action::Claim { wid, key: 5, held_ms };
            plant.op((5, 10), claim(2, None), Outcome::Ok, Answer::Nothing);
            plant.op((0, 20), claim(1, Some(1)), outcome, Answer::Nothing);
            assert_eq!(plant.verdict("C23").found, found, "{outcome:?}");
            read(&mut plant, EntryTable::Claims, 30, &[(5, 1), (5, 2)]);
            assert_eq!(plant.verdict("C23").found, 2, "{outcome:?}");
        }
    }
}
