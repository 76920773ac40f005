//! Model of the locks of parent keys and chunks over the real lock table: all interleavings of a writer that uses a part,
//! a session that removes or locks it, and the keeper of their node. The properties:
//!
//! - *exclusion*: the remover never has its lock while the writer holds the part;
//! - *progress*: both end, although the writer also needs a row that the remover has reserved.

use hypertide_meta::catalog::{
    Command, LockChange, LockEntry, LockId, LockKey, LockMode, LockOwner, LockReport, LockRequest,
};
use hypertide_proto::{
    ids::{AccessId, Boot, TableId},
    time::TimeRange,
};

use crate::model_catalog::ModelCatalog;

const TABLE: TableId = TableId(1);
const WRITER: LockOwner = LockOwner { access: AccessId(1), boot: Boot(1), session: 1 };
const REMOVER: LockOwner = LockOwner { session: 2, ..WRITER };
/// The locks of DELETE, a large DELETE, FOR UPDATE and `drop_chunks`.
const REMOVALS: [(LockKey, LockMode); 4] = [
    (LockKey::ParentKey(TABLE, Some(77)), LockMode::RowExclusive),
    (LockKey::ParentKey(TABLE, None), LockMode::RowExclusive),
    (LockKey::ParentKey(TABLE, Some(77)), LockMode::ShareUpdateExclusive),
    (LockKey::Chunks(TABLE, TimeRange::ALL), LockMode::Share),
];

/// A rule that a run leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OmittedRule {
    ReportNamesHolders,
    WriterQueuesBehindRemover,
    RemoverGivesWay,
}

#[derive(Clone)]
struct PartWorld {
    catalog: ModelCatalog,
    omitted: Option<OmittedRule>,
    key: LockKey,
    mode: LockMode,
    holds_part: bool,
    has_written: bool,
    has_removed: bool,
}

impl PartWorld {
    fn obeys(&self, rule: OmittedRule) -> bool {
        self.omitted != Some(rule)
    }

    fn entry_of(&self, owner: LockOwner) -> Option<LockEntry> {
        let mut entries = self.catalog.part_locks(TABLE).flat_map(|(_, queue)| queue.entries());
        entries.find(|entry| entry.owner == owner).cloned()
    }

    fn request(&mut self, owner: LockOwner, mode: LockMode) {
        let request = LockRequest {
            key: self.key,
            mode,
            owner,
            pid: 1,
            serial: 1,
            waits: true,
            is_writer: false,
        };
        self.catalog.run(&Command::ChangeLocks(LockChange::Request(request)));
    }

    /// Sends a report, which ends the entry of a session.
    fn report(&mut self, ending: Option<LockOwner>) {
        let id_of = |owner| {
            self.entry_of(owner).map(|entry| LockId { key: self.key, ticket: entry.ticket })
        };
        let open =
            (self.holds_part && self.obeys(OmittedRule::ReportNamesHolders)).then_some(WRITER);
        let report = LockReport {
            access: WRITER.access,
            boot: WRITER.boot,
            ended: Vec::from_iter(ending.and_then(id_of)),
            writers: Vec::from_iter(id_of(REMOVER).map(|id| (id, open.into_iter().collect()))),
        };
        self.catalog.run(&Command::ChangeLocks(LockChange::Report(report)));
    }

    /// Each step returns false if its actor has ended or waits.
    fn step_keeper(&mut self) -> bool {
        let before = self.entry_of(REMOVER);
        self.report(None);
        self.entry_of(REMOVER) != before
    }

    fn step_writer(&mut self) -> bool {
        let mode = self.key.writer_mode().expect("parts have writers");
        let meets_remover =
            self.entry_of(REMOVER).is_some_and(|entry| entry.mode.conflicts_with(mode));
        match self.entry_of(WRITER) {
            _ if self.has_written || (self.holds_part && meets_remover) => return false,
            _ if self.holds_part => {
                self.holds_part = false;
                self.has_written = true;
                self.report(Some(WRITER));
            }
            Some(entry) if !entry.is_granted => return false,
            None if meets_remover && self.obeys(OmittedRule::WriterQueuesBehindRemover) => {
                self.request(WRITER, mode)
            }
            Some(_) | None => self.holds_part = true,
        }
        true
    }

    fn step_remover(&mut self) -> bool {
        match self.entry_of(REMOVER) {
            None if !self.has_removed => self.request(REMOVER, self.mode),
            Some(entry) if entry.is_granted => {
                self.has_removed = entry.mode == self.mode;
                self.report(Some(REMOVER));
            }
            Some(entry)
                if entry.mode == self.mode
                    && entry.open_writers().next().is_some()
                    && self.obeys(OmittedRule::RemoverGivesWay) =>
            {
                self.report(Some(REMOVER));
                self.request(REMOVER, LockMode::RowShare);
            }
            Some(_) | None => return false,
        }
        true
    }

    /// Returns the first property that a later state violates.
    fn explore(&self) -> Result<(), &'static str> {
        self.catalog.check().expect("the catalog is sound");
        if self.holds_part
            && self
                .entry_of(REMOVER)
                .is_some_and(|entry| entry.is_granted && entry.mode == self.mode)
        {
            return Err("exclusion");
        }
        let mut is_stuck = !self.has_written || !self.has_removed;
        for step in [Self::step_writer, Self::step_remover, Self::step_keeper] {
            let mut next = self.clone();
            if step(&mut next) {
                is_stuck = false;
                next.explore()?;
            }
        }
        if is_stuck { Err("progress") } else { Ok(()) }
    }
}

#[test]
fn removers_and_writers_of_a_part_take_turns_and_each_rule_is_needed() {
    for (omitted, expected) in [
        (None, Ok(())),
        (Some(OmittedRule::ReportNamesHolders), Err("exclusion")),
        (Some(OmittedRule::WriterQueuesBehindRemover), Err("exclusion")),
        (Some(OmittedRule::RemoverGivesWay), Err("progress")),
    ] {
        for (key, mode) in REMOVALS {
            let catalog = ModelCatalog::with_tables(&["t"]);
            let world = PartWorld {
                catalog,
                omitted,
                key,
                mode,
                holds_part: false,
                has_written: false,
                has_removed: false,
            };
            assert_eq!(world.explore(), expected, "{key} in {mode:?} without {omitted:?}");
        }
    }
}
