//! A model of two transactions that compute places by different rules, at a real replica and its copy, in all combinations.
//!
//! The first reserves two rows in two statements, between which the cluster version or the keys may change. The second then
//! wants one row. The properties:
//!
//! - *exclusion*: it gets no row of the first;
//! - *independence*: it gets any other row if all use one key, and a row at another time unless one is of an older version.

use hypertide_proto::decision::{ChunkLink, Fate};

use super::{model_parts::*, *};
use crate::{Tombstone, chunk::Stored, tables::PartKey};

const CHUNK: ChunkId = ChunkId(1);
/// Time and device.
type ModelRow = (i64, u64);
const ROWS: [ModelRow; 3] = [(0, 0), (0, 1), (1, 0)];

/// The way in which a statement reserves a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PlaceForm {
    /// Below cluster version 8.
    Instant,
    Key(u64),
    Range,
}

/// A rule that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScopeRule {
    VersionIsNamed,
    KeysAreNamed,
    PlaceIsKey,
    RangeHasTimes,
    CopyHasScopes,
}

/// The state of the first transaction when the second one asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HolderStage {
    Pending,
    Committed,
    Copied,
}

type ModelStatement = (PlaceForm, ModelRow);

fn reserve_row((form, (time, device)): ModelStatement, omitted: Option<ScopeRule>) -> Tombstone {
    let at = |rule| PlaceScope { rule, first: time, last: time };
    let hash = |key: u64, device: u64| Some(vec![100 * key + 10 * device + time as u64]);
    let (places, scope) = match (form, omitted) {
        (PlaceForm::Instant, _) => (hash(0, 0), PlaceScope::UNBOUNDED),
        (PlaceForm::Key(key), Some(ScopeRule::VersionIsNamed)) => (hash(key, device), at(key - 1)),
        (PlaceForm::Key(key), Some(ScopeRule::KeysAreNamed)) => (hash(key, device), at(1)),
        (PlaceForm::Key(key), Some(ScopeRule::PlaceIsKey)) => (hash(key, 0), at(key)),
        (PlaceForm::Key(key), _) => (hash(key, device), at(key)),
        (PlaceForm::Range, Some(ScopeRule::RangeHasTimes)) => (None, PlaceScope::UNBOUNDED),
        (PlaceForm::Range, _) => (None, at(1)),
    };
    let sent =
        Tombstone { scope, ..Tombstone::reserving(Csn(0), places) }.encode().expect("it is small");
    Tombstone::decode(&sent.payload).expect("it is one").expect("it is whole")
}

/// Returns a replica at which the first transaction has reached a stage.
fn hold_rows(
    held: impl IntoIterator<Item = Tombstone>,
    stage: HolderStage,
    omitted: Option<ScopeRule>,
) -> Replicas {
    let now = Instant::now();
    let txn = owner(1).txn;
    let mut node = Replicas::default();
    for (number, tombstone) in (0..).zip(held) {
        let part = build_part(PartKey { txn, chunk: CHUNK, number }, Epoch(0), tombstone);
        deliver_part(&mut node, part, Csn(0), now).expect("it is alone");
    }
    if stage != HolderStage::Pending {
        let links = vec![ChunkLink { chunk: CHUNK, prev: Csn(0) }];
        deliver_fate(&mut node, txn, Fate::Committed { csn: Csn(1), links }, now);
    }
    if stage == HolderStage::Copied {
        let mut sent = node.recent_reservations(CHUNK, Csn(1)).expect("it has the chunk");
        sent.scopes.retain(|_| omitted != Some(ScopeRule::CopyHasScopes));
        let received = rmp_serde::from_slice(&crate::tables::pack(&sent)).expect("it is whole");
        node = Replicas::default();
        node.restore(CHUNK, Stored::default());
        node.chunks.get_or_create(CHUNK).inherit_reserved(received, Csn(1));
    }
    node
}

/// Returns the properties that some combination violates.
fn find_violations(omitted: Option<ScopeRule>) -> Vec<&'static str> {
    let forms = [PlaceForm::Instant, PlaceForm::Key(1), PlaceForm::Key(2), PlaceForm::Range];
    let all: Vec<ModelStatement> =
        forms.into_iter().flat_map(|form| ROWS.map(|row| (form, row))).collect();
    let mut violated = BTreeSet::new();
    for held in all.iter().flat_map(|one| all.iter().map(move |other| [*one, *other])) {
        for stage in [HolderStage::Pending, HolderStage::Committed, HolderStage::Copied] {
            let node = hold_rows(held.map(|own| reserve_row(own, omitted)), stage, omitted);
            for &(form, row) in &all {
                let key = PartKey { txn: owner(2).txn, chunk: CHUNK, number: 0 };
                let part = build_part(key, Epoch(0), reserve_row((form, row), omitted));
                let is_granted = node.check_reservation(&part, Csn(0), Instant::now()).is_ok();
                let is_held = held.iter().any(|(_, other)| *other == row);
                let has_one_key = matches!(form, PlaceForm::Key(_))
                    && held.iter().all(|(other, _)| *other == form);
                let is_at_other_time = form != PlaceForm::Instant
                    && held
                        .iter()
                        .all(|(other, (time, _))| *other != PlaceForm::Instant && *time != row.0);
                if is_held && is_granted {
                    violated.insert("exclusion");
                } else if !is_held && !is_granted && (has_one_key || is_at_other_time) {
                    violated.insert("independence");
                }
            }
        }
    }
    violated.into_iter().collect()
}

#[test]
fn places_of_any_rules_exclude_each_other_and_leave_other_rows_free() {
    assert_eq!(find_violations(None), [""; 0]);
}

#[test]
fn each_rule_of_scopes_is_needed() {
    for (rule, properties) in [
        (ScopeRule::VersionIsNamed, &["exclusion"][..]),
        (ScopeRule::KeysAreNamed, &["exclusion"][..]),
        (ScopeRule::PlaceIsKey, &["independence"][..]),
        (ScopeRule::RangeHasTimes, &["independence"][..]),
        (ScopeRule::CopyHasScopes, &["exclusion", "independence"][..]),
    ] {
        assert_eq!(find_violations(Some(rule)), properties, "{rule:?}");
    }
}

/// Returns true if a second statement on a row with two keys meets the first. Each asks for some of their places.
fn meets_holder(held: &[u64], wanted: &[u64], stage: HolderStage) -> bool {
    let reserve = |places: &[u64]| Tombstone::reserving(Csn(0), Some(places.to_vec()));
    let part = build_part(
        PartKey { txn: owner(2).txn, chunk: CHUNK, number: 0 },
        Epoch(0),
        reserve(wanted),
    );
    hold_rows([reserve(held)], stage, None)
        .check_reservation(&part, Csn(0), Instant::now())
        .is_err()
}

#[test]
fn only_one_key_of_a_row_can_stand_for_all() {
    let (primary, other, all): (&[u64], &[u64], &[u64]) = (&[1], &[2], &[1, 2]);
    for stage in [HolderStage::Pending, HolderStage::Committed, HolderStage::Copied] {
        for held in [primary, all] {
            assert!(meets_holder(held, primary, stage) && meets_holder(held, all, stage));
        }
        assert!(
            !meets_holder(primary, other, stage),
            "whoever names the other key must read the row first"
        );
    }
}
