//! `pg_locks` and `pg_blocking_pids`, for the sessions of all access nodes.
//!
//! As in PostgreSQL, rows have no entries: a transaction holds a lock on its own id, and a waiter for its rows asks for that lock.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_meta::catalog::{Catalog, LockEntry, LockKey, LockMode};
use hypertide_proto::ids::TxnId;
use hypertide_write::waits::{
    Blocker, LockTarget,
    survey::{SessionKey, SessionSurvey, WaitReport},
};

use crate::{
    pg_catalog::oid,
    row_source::SystemTableContext,
    typed_row::{signed, typed_row},
};

/// Size of the range of `pg_locks.transactionid` that one access node has, and the number of ranges.
const TRANSACTIONS_OF_NODE: u64 = 1_000_000_000_000;
const NODE_RANGES: u64 = 1_000_000;
/// The pid of a blocker whose access node does not respond. PostgreSQL has it for prepared transactions.
const UNKNOWN_PID: i32 = 0;

typed_row! {
    /// Row of `pg_locks`.
    pub(crate) struct LockRow {
        locktype: Text,
        database: Option<Oid>,
        relation: Option<Oid>,
        page: Option<Int4> = None,
        tuple: Option<Int2> = None,
        virtualxid: Option<Text> = None,
        transactionid: Option<Int8>,
        classid: Option<Oid>,
        objid: Option<Oid>,
        objsubid: Option<Int2>,
        virtualtransaction: Text,
        pid: Option<Int4>,
        mode: Text,
        granted: Bool,
        fastpath: Bool,
        waitstart: Option<TimestampTz>,
    }
}

pub(crate) fn locks(context: &SystemTableContext<'_>, survey: &SessionSurvey) -> Vec<LockRow> {
    let catalog = &context.catalog.image().catalog;
    // Each source knows more about a lock than the one before it.
    let mut listed = BTreeMap::new();
    for (table, owner, pid) in survey.reports.values().flat_map(|report| &report.writers) {
        let lock = ((owner.access, owner.session), LockKey::Table(*table), LockMode::RowExclusive);
        listed.insert(lock, LockRow { fastpath: true, ..key_row(catalog, lock, Some(*pid)) });
    }
    for (key, entry) in catalog.locks() {
        let session = (entry.owner.access, entry.owner.session);
        let row =
            key_row(catalog, (session, key, entry.mode), survey.pid(session).or(Some(entry.pid)));
        listed.insert((session, key, entry.mode), LockRow { granted: entry.is_granted, ..row });
    }
    let mut rows = Vec::new();
    for (session, wait) in survey.waits() {
        let pid = survey.pid(session);
        let waiting =
            |row| LockRow { granted: false, waitstart: Some(wait.began.timestamp_micros()), ..row };
        match wait.target {
            LockTarget::Key(key, mode) => {
                listed.insert(
                    (session, key, mode),
                    waiting(key_row(catalog, (session, key, mode), pid)),
                );
            }
            LockTarget::Row(_) => {
                let holder = blocking_transactions(wait).next();
                rows.push(waiting(transaction_row(session, pid, holder, LockMode::Share)));
            }
        }
    }
    for (node, report) in &survey.reports {
        for session in &report.sessions {
            rows.extend(session.transactions.iter().map(|txn| {
                transaction_row(
                    (*node, session.number),
                    Some(session.pid),
                    Some(*txn),
                    LockMode::Exclusive,
                )
            }));
        }
    }
    listed.into_values().chain(rows).collect()
}

/// Returns the pids of the sessions for which the one with this pid waits.
pub fn blocking_pids(survey: &SessionSurvey, catalog: &Catalog, pid: i32) -> BTreeSet<i32> {
    let mut pids = BTreeSet::new();
    for (waiter, wait) in survey.waits().filter(|(session, _)| survey.pid(*session) == Some(pid)) {
        let mut blockers = wait.blockers.clone();
        if let LockTarget::Key(wanted, _) = wait.target {
            // The node of the waiter may not know yet of a release that the caller has seen.
            let entries = catalog.locks().filter(|(key, _)| *key == wanted);
            let mut owners: BTreeSet<_> = entries.map(|(_, entry)| entry.owner).collect();
            let writers = survey.reports.values().flat_map(|report| &report.writers);
            let writers = writers.filter(|(table, ..)| LockKey::Table(*table) == wanted);
            owners.extend(writers.map(|(_, owner, _)| *owner));
            if !matches!(wanted, LockKey::Table(_)) {
                owners.extend(
                    catalog.lock_queue(wanted).entries().iter().flat_map(LockEntry::open_writers),
                );
            }
            blockers.retain(
                |blocker| !matches!(blocker, Blocker::Session(owner) if !owners.contains(owner)),
            );
        }
        let unknown = |node| survey.silent.contains_key(&node).then_some(UNKNOWN_PID);
        let sessions = survey.blocking_sessions(waiter, &blockers).into_iter();
        pids.extend(sessions.filter_map(|session| survey.pid(session).or(unknown(session.0))));
        pids.extend(blocking_transactions(wait).filter_map(|txn| unknown(txn.access)));
    }
    pids
}

fn blocking_transactions(wait: &WaitReport) -> impl Iterator<Item = TxnId> {
    wait.blockers.iter().filter_map(|blocker| match blocker {
        Blocker::Transaction(txn) => Some(*txn),
        Blocker::Session(_) => None,
    })
}

/// Returns the row of a granted lock on a table or an advisory key.
fn key_row(
    catalog: &Catalog,
    (session, key, mode): (SessionKey, LockKey, LockMode),
    pid: Option<i32>,
) -> LockRow {
    let row = LockRow {
        locktype: LockTarget::of(key, mode).lock_type().into(),
        ..transaction_row(session, pid, None, mode)
    };
    match key {
        LockKey::Table(table) | LockKey::ParentKey(table, _) | LockKey::Chunks(table, _) => {
            let database = Some(catalog.scope_of(table).database.oid().into());
            LockRow { database, relation: Some(oid::of_relation(table)), ..row }
        }
        LockKey::Advisory { key, is_pair, database } => LockRow {
            database: Some(database.oid().into()),
            classid: Some(i64::from((key >> 32) as u32)),
            objid: Some(i64::from(key as u32)),
            objsubid: Some(if is_pair { 2 } else { 1 }),
            ..row
        },
    }
}

/// Returns the row of a granted lock on a transaction.
fn transaction_row(
    session: SessionKey,
    pid: Option<i32>,
    txn: Option<TxnId>,
    mode: LockMode,
) -> LockRow {
    let (node, number) = session;
    LockRow {
        locktype: "transactionid".into(),
        database: None,
        relation: None,
        transactionid: txn.map(|txn| signed(transaction_number(txn))),
        classid: None,
        objid: None,
        objsubid: None,
        virtualtransaction: format!("{}/{number}", node.0),
        pid: pid.map(i64::from),
        mode: mode.name().into(),
        granted: true,
        fastpath: false,
        waitstart: None,
    }
}

/// Returns the number by which users know a transaction.
pub(super) const fn transaction_number(txn: TxnId) -> u64 {
    txn.access.0 % NODE_RANGES * TRANSACTIONS_OF_NODE + txn.seq
}
