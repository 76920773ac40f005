//! Commands of the lock table. Each may arrive twice, or late.

use std::{collections::BTreeSet, fmt};

use hypertide_proto::{
    ids::{AccessId, Boot},
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

use super::{LockEntry, LockId, LockKey, LockMode, LockOwner, LockQueue};
use crate::catalog::{Catalog, KeyClasses, Outcome, Reject, RowKey, apply::Step, display::list};

/// A change of the lock table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum LockChange {
    /// Adds an entry. Its owner reads the result from the catalog.
    Request(LockRequest),
    /// Ends locks of an access node, and names its writers.
    Report(LockReport),
    /// Marks the access nodes as silent that have not reported to this fence.
    SkipSilent(LockId),
    /// Ends all locks of an access node that does not respond, unless it has started again.
    Expire(AccessId, Boot),
}

/// The request for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockRequest {
    /// The object.
    pub key: LockKey,
    /// The mode.
    pub mode: LockMode,
    /// The session.
    pub owner: LockOwner,
    /// Its process id in `pg_locks`.
    pub pid: i32,
    /// Number of the request at its access node.
    pub serial: u64,
    /// False to add no entry if it would wait for another one.
    pub waits: bool,
    /// True if the session holds the table in ROW EXCLUSIVE mode at its access node.
    pub is_writer: bool,
}

/// News of an access node for the lock table. The node is no longer silent after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LockReport {
    /// The node.
    pub access: AccessId,
    /// Its boot.
    pub boot: Boot,
    /// Its entries that no session wants any more.
    pub ended: Vec<LockId>,
    /// Waiting fences, each with the node's open writers of its table, except the owner of the fence.
    pub writers: Vec<(LockId, BTreeSet<LockOwner>)>,
}

impl LockChange {
    /// Returns the first cluster version that has the change.
    pub(in crate::catalog) const fn since(&self) -> ClusterVersion {
        match matches!(self, Self::Request(LockRequest { key: LockKey::Chunks(..), .. })) {
            true => ClusterVersion::SAFE_DEFAULTS,
            false => ClusterVersion::LOCKS,
        }
    }
}

impl Catalog {
    /// Changes the lock table, and grants the locks that become free.
    pub(in crate::catalog) fn change_locks(
        &mut self,
        change: &LockChange,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        match change {
            LockChange::Request(request) => self.request_lock(request, step)?,
            LockChange::Report(report) => self.take_lock_report(report, step)?,
            LockChange::SkipSilent(fence) => self.skip_silent_nodes(*fence, step),
            &LockChange::Expire(access, boot) => {
                if self.is_current_boot(access, boot) {
                    self.end_locks_of(access, step);
                    self.counters.silent.insert(access);
                }
            }
        }
        Ok(Outcome::Done)
    }

    /// Removes those of these entries that exist.
    pub(in crate::catalog) fn release_locks(&mut self, ids: &[LockId], step: &mut Step) {
        for same in ids.chunk_by(|one, next| one.key == next.key) {
            let key = same.first().expect("no run is empty").key;
            let tickets: BTreeSet<_> = same.iter().map(|id| id.ticket).collect();
            self.edit_queue(key, step, |queue| {
                queue.0.retain(|entry| !tickets.contains(&entry.ticket))
            });
        }
    }

    /// Forgets the entries, writers and temporary schemas of an access node, and that it was silent.
    pub(in crate::catalog) fn end_locks_of(&mut self, access: AccessId, step: &mut Step) {
        self.close_temp_schemas(|id, _| id.0.access == access, step);
        self.counters.silent.remove(&access);
        self.counters.silence_ends.remove(&access);
        self.retain_entries(step, |entry| {
            entry.writers.remove(&access);
            entry.owner.access != access
        });
    }

    fn request_lock(&mut self, request: &LockRequest, step: &mut Step) -> Result<(), Reject> {
        let LockRequest { key, mode, owner, pid, serial, waits, is_writer } = *request;
        if !self.is_current_boot(owner.access, owner.boot) {
            return Err(Reject::LockLost);
        }
        if self.lock_queue(key).find_request(owner, serial).is_some() {
            return Ok(());
        }
        self.end_silence(owner.access, step);
        let is_fence = key.waits_for_writers(mode, self.cluster_version());
        let asked = self.access_nodes().filter(|node| is_fence && !self.is_silent(node.id));
        let writers = asked.map(|node| (node.id, None)).collect();
        let entry =
            LockEntry { owner, pid, serial, ticket: step.csn, mode, is_granted: false, writers };
        self.edit_queue(key, step, |queue| {
            queue.enqueue(entry.clone(), is_writer);
            if !waits && queue.blockers(&entry).next().is_some() {
                queue.0.retain(|other| other.ticket != entry.ticket);
            }
        });
        Ok(())
    }

    fn take_lock_report(&mut self, report: &LockReport, step: &mut Step) -> Result<(), Reject> {
        if !self.is_current_boot(report.access, report.boot) {
            return Err(Reject::LockLost);
        }
        self.end_silence(report.access, step);
        self.release_locks(&report.ended, step);
        for (fence, open) in &report.writers {
            self.edit_queue(fence.key, step, |queue| {
                if let Some(entry) = queue.0.iter_mut().find(|entry| entry.ticket == fence.ticket) {
                    entry.note_writers(report.access, open);
                }
            });
        }
        Ok(())
    }

    fn end_silence(&mut self, access: AccessId, step: &Step) {
        if self.counters.silent.remove(&access)
            && self.cluster_version() >= ClusterVersion::SAFE_DEFAULTS
        {
            self.counters.silence_ends.insert(access, step.csn);
        }
    }

    fn skip_silent_nodes(&mut self, fence: LockId, step: &mut Step) {
        let found = self
            .lock_queue(fence.key)
            .entries()
            .iter()
            .filter(|entry| entry.ticket == fence.ticket);
        let silent: Vec<AccessId> = found.flat_map(|entry| entry.unreported_nodes()).collect();
        self.retain_entries(step, |entry| {
            entry.writers.retain(|access, open| open.is_some() || !silent.contains(access));
            true
        });
        self.counters.silent.extend(silent);
    }

    fn retain_entries(&mut self, step: &mut Step, keep: impl Fn(&mut LockEntry) -> bool) {
        for key in self.locks.clone().keys() {
            self.edit_queue(*key, step, |queue| queue.0.retain_mut(&keep));
        }
    }

    fn edit_queue(&mut self, key: LockKey, step: &mut Step, edit: impl FnOnce(&mut LockQueue)) {
        let mut queue = self.lock_queue(key).clone();
        edit(&mut queue);
        if queue == *self.lock_queue(key) {
            return;
        }
        let removers = queue.key_removers();
        queue.grant();
        if let LockKey::ParentKey(table, hash) = key
            && queue.key_removers() > removers
        {
            let classes = hash.map_or(KeyClasses::ALL, |hash| KeyClasses::of([hash]));
            self.mark_key_removal(table, classes, step);
        }
        match queue.0.is_empty() {
            true => self.locks.remove(&key),
            false => self.locks.insert(key, queue),
        };
        step.changes.touch(RowKey::Lock(key));
    }
}

impl fmt::Display for LockChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(LockRequest { key, mode, owner, serial, .. }) => {
                write!(f, "lock {key} {} owner={owner} serial={serial}", mode.name())
            }
            Self::Report(LockReport { access, boot, ended, writers }) => {
                write!(f, "report locks {access}{boot} ended={}", list(ended))?;
                writers.iter().try_for_each(|(fence, open)| {
                    write!(f, " {fence}={}", list(&Vec::from_iter(open)))
                })
            }
            Self::SkipSilent(fence) => write!(f, "skip silent nodes {fence}"),
            Self::Expire(access, boot) => write!(f, "expire locks {access}{boot}"),
        }
    }
}
