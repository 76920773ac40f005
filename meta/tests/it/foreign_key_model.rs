//! Model of foreign keys over the real catalog: all interleavings of an insert into the child, a delete of its key from the
//! parent, and one other event. No orphan may commit; without any one rule, one must.

use hypertide_meta::catalog::{
    CheckTiming, CheckedKeys, ColumnPair, Command, CommitPart, CommitRecord, ForeignKey,
    KeyClasses, LockChange, LockClaim, LockId, LockKey, LockMode, LockOwner, LockRequest,
    ReferentialAction, Reject, TableChange,
};
use hypertide_proto::ids::{AccessId, Boot, Csn, TableId, TxnId};

use crate::model_catalog::ModelCatalog;

const PARENT: TableId = TableId(1);
const CHILD: TableId = TableId(2);
/// Hash of the only key.
const HASH: u64 = 77;
const REMOVER: LockOwner = LockOwner { access: AccessId(1), boot: Boot(1), session: 1 };

/// A rule that a run leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OmittedRule {
    RecordNamesCheck,
    ChildAwaitsRemover,
    CacheObeysMarks,
    SearchFollowsLock,
    RecordNamesLock,
    VersionRises(TableId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OtherEvent {
    ExpireLock,
    TruncateBoth,
    AddForeignKey,
}

/// The next step of a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriterStep {
    Begin,
    Search,
    Commit,
    Done,
}

#[derive(Clone, Debug)]
struct ModelState {
    catalog: ModelCatalog,
    omitted: Option<OmittedRule>,
    event: Option<OtherEvent>,
    has_parent_row: bool,
    has_child_row: bool,
    /// Snapshot of the key's entry in the cache.
    cached: Option<Csn>,
    insert: WriterStep,
    child_version: u32,
    checked: Option<Csn>,
    delete: WriterStep,
    parent_version: u32,
    lock_key: LockKey,
    lock: Option<LockId>,
}

impl ModelState {
    fn new(omitted: Option<OmittedRule>, event: OtherEvent, locked: Option<u64>) -> Self {
        let mut state = Self {
            catalog: ModelCatalog::with_tables(&["parent", "child"]),
            omitted,
            event: Some(event),
            has_parent_row: true,
            has_child_row: false,
            cached: None,
            insert: WriterStep::Begin,
            child_version: 0,
            checked: None,
            delete: WriterStep::Begin,
            parent_version: 0,
            lock_key: LockKey::ParentKey(PARENT, locked),
            lock: None,
        };
        state.catalog.run(&Command::EnsureChunks { table: PARENT, points: vec![Vec::new()] });
        if event != OtherEvent::AddForeignKey {
            state.add_foreign_key();
            state.cached = Some(state.catalog.csn);
        }
        state
    }

    fn obeys(&self, rule: OmittedRule) -> bool {
        self.omitted != Some(rule)
    }

    fn version_of(&self, table: TableId) -> u32 {
        self.catalog.table(table).expect("it is never dropped").version
    }

    fn has_foreign_key(&self) -> bool {
        self.catalog.foreign_keys().next().is_some()
    }

    fn add_foreign_key(&mut self) {
        let key = ForeignKey {
            name: "fkey".into(),
            added_in: 0,
            parent: PARENT,
            columns: vec![ColumnPair { child: "id".into(), parent: "id".into(), common_type: 23 }],
            matches_full: false,
            on_delete: ReferentialAction::NoAction,
            set_on_delete: Vec::new(),
            on_update: ReferentialAction::NoAction,
            timing: CheckTiming::NotDeferrable,
            is_validated: true,
        };
        self.catalog.run(&Command::AlterTable {
            table: PARENT,
            changes: vec![TableChange::AddReferrer(CHILD)],
        });
        self.catalog.run(&Command::AlterTable {
            table: CHILD,
            changes: vec![TableChange::AddForeignKey(Box::new(key))],
        });
    }

    fn record_for(&mut self, table: TableId, version: u32) -> CommitRecord {
        self.catalog.run(&Command::EnsureChunks { table, points: vec![Vec::new()] });
        let chunk = self.catalog.chunks_of(table).next().expect("it was created");
        let table_version = if self.obeys(OmittedRule::VersionRises(table)) {
            version
        } else {
            self.version_of(table)
        };
        let part = CommitPart { table_version, ..self.catalog.part_for(chunk) };
        CommitRecord::new(
            TxnId { access: REMOVER.access, boot: REMOVER.boot, seq: table.0 },
            None,
            vec![part],
        )
    }

    /// Returns false if the insert has ended or waits.
    fn step_insert(&mut self) -> bool {
        self.insert = match self.insert {
            WriterStep::Begin => {
                self.child_version = self.version_of(CHILD);
                if self.has_foreign_key() { WriterStep::Search } else { WriterStep::Commit }
            }
            WriterStep::Search => {
                let is_marked = |seen| {
                    self.obeys(OmittedRule::CacheObeysMarks)
                        && self.catalog.key_removals(PARENT).endangers(HASH, seen)
                };
                let is_cached = self.cached.is_some_and(|seen| !is_marked(seen));
                if !is_cached
                    && self.obeys(OmittedRule::ChildAwaitsRemover)
                    && self.catalog.lock_queue(self.lock_key).key_removers() > 0
                {
                    return false;
                }
                self.checked =
                    self.obeys(OmittedRule::RecordNamesCheck).then_some(self.catalog.csn);
                if is_cached || self.has_parent_row { WriterStep::Commit } else { WriterStep::Done }
            }
            WriterStep::Commit => {
                let mut record = self.record_for(CHILD, self.child_version);
                record.checked_keys.extend(self.checked.map(|snapshot| {
                    (PARENT, CheckedKeys { snapshot, classes: KeyClasses::of([HASH]) })
                }));
                let answer = self.catalog.apply(&Command::Commit(record));
                self.has_child_row = answer.is_ok();
                if answer == Err(Reject::KeysRemoved(PARENT)) {
                    WriterStep::Search
                } else {
                    WriterStep::Done
                }
            }
            WriterStep::Done => return false,
        };
        true
    }

    fn step_delete(&mut self) -> bool {
        if self.delete == WriterStep::Begin {
            self.parent_version = self.version_of(PARENT);
        }
        let locks_first = self.obeys(OmittedRule::SearchFollowsLock);
        self.delete = match (self.delete, locks_first) {
            (WriterStep::Begin, _) if !self.has_foreign_key() => WriterStep::Commit,
            (WriterStep::Begin, true) => self.take_lock(WriterStep::Search),
            (WriterStep::Search, false) => self.take_lock(WriterStep::Commit),
            (WriterStep::Begin | WriterStep::Search, _) if self.has_child_row => WriterStep::Done,
            (WriterStep::Begin, false) => WriterStep::Search,
            (WriterStep::Search, true) => WriterStep::Commit,
            (WriterStep::Commit, _) => {
                let mut record = self.record_for(PARENT, self.parent_version);
                let lock = self.lock.filter(|_| self.obeys(OmittedRule::RecordNamesLock));
                record.locks = lock.map(|id| {
                    Box::new(LockClaim {
                        owner: REMOVER,
                        ending: vec![id],
                        lasting: None,
                        job: None,
                    })
                });
                self.has_parent_row &= self.catalog.apply(&Command::Commit(record)).is_err();
                WriterStep::Done
            }
            (WriterStep::Done, _) => return false,
        };
        true
    }

    fn take_lock(&mut self, next: WriterStep) -> WriterStep {
        let key = self.lock_key;
        let request = LockRequest {
            key,
            mode: LockMode::RowExclusive,
            owner: REMOVER,
            pid: 1,
            serial: 1,
            waits: true,
            is_writer: false,
        };
        self.catalog.run(&Command::ChangeLocks(LockChange::Request(request)));
        let id = LockId { key, ticket: self.catalog.csn };
        // No orphan may commit even if the node of the child does not report it.
        self.catalog.run(&Command::ChangeLocks(LockChange::SkipSilent(id)));
        self.lock = Some(id);
        next
    }

    fn step_event(&mut self) -> bool {
        match self.event.take() {
            Some(OtherEvent::ExpireLock) => self
                .catalog
                .run(&Command::ChangeLocks(LockChange::Expire(REMOVER.access, REMOVER.boot))),
            Some(OtherEvent::TruncateBoth) => {
                self.catalog.run(&Command::TruncateTables { tables: vec![PARENT, CHILD] });
                self.has_parent_row = false;
                self.has_child_row = false;
            }
            Some(OtherEvent::AddForeignKey) if !self.has_orphan() => self.add_foreign_key(),
            Some(OtherEvent::AddForeignKey) | None => return false,
        }
        true
    }

    fn has_orphan(&self) -> bool {
        self.has_child_row && !self.has_parent_row
    }

    fn reaches_violation(&self) -> bool {
        self.catalog.check().expect("the catalog is sound");
        (self.has_foreign_key() && self.has_orphan())
            || [Self::step_insert, Self::step_delete, Self::step_event].iter().any(|step| {
                let mut next = self.clone();
                step(&mut next) && next.reaches_violation()
            })
    }
}

fn finds_orphan(omitted: Option<OmittedRule>) -> bool {
    [OtherEvent::ExpireLock, OtherEvent::TruncateBoth, OtherEvent::AddForeignKey].into_iter().any(
        |event| {
            [Some(HASH), None]
                .into_iter()
                .any(|locked| ModelState::new(omitted, event, locked).reaches_violation())
        },
    )
}

#[test]
fn no_orphan_commits() {
    assert!(!finds_orphan(None));
}

#[test]
fn each_rule_is_needed() {
    use OmittedRule::{
        CacheObeysMarks, ChildAwaitsRemover, RecordNamesCheck, RecordNamesLock, SearchFollowsLock,
        VersionRises,
    };
    for rule in [
        RecordNamesCheck,
        ChildAwaitsRemover,
        CacheObeysMarks,
        SearchFollowsLock,
        RecordNamesLock,
        VersionRises(PARENT),
        VersionRises(CHILD),
    ] {
        assert!(finds_orphan(Some(rule)), "{rule:?}");
    }
}
