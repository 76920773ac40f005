//! The history of the table of measurements, grouped into statements, reads and drops.

use std::collections::BTreeMap;

use super::evidence::Evidence;
use crate::{
    history::{Action, Answer, Filter, Op, Outcome, Path, numbers},
    workload::rows::{ROWS_MAX, Row},
};

/// A statement that writes rows, with all its attempts.
#[derive(Clone, Debug)]
pub(super) struct Write {
    /// `Ok` if any attempt was, else `Info` if any was.
    pub(super) outcome: Outcome,
    /// Time at which the first attempt was sent.
    pub(super) start_us: u64,
    /// Time of the first acknowledgement.
    pub(super) acked_us: Option<u64>,
    /// Index of the Raft log entry that committed it, if known.
    pub(super) index: Option<u64>,
    /// Rows of the statement.
    pub(super) rows: Vec<Row>,
    /// Ids of its attempts.
    pub(super) ops: Vec<u64>,
    /// True if an attempt was acknowledged although the client had aborted it.
    pub(super) acked_though_cut: bool,
}

/// An answered read of rows.
#[derive(Clone, Debug)]
pub(super) struct Reading<'a> {
    /// The operation.
    pub(super) op: &'a Op,
    /// Condition of the read.
    pub(super) filter: Filter,
    /// Snapshot of the read, as a Raft log index.
    pub(super) at: Option<u64>,
    /// Uids of the returned rows, in ascending order.
    pub(super) uids: Vec<u64>,
    /// Uids that were returned more than once.
    pub(super) twice: &'a [u64],
    /// Rows that no statement wrote.
    pub(super) odd: &'a [String],
}

impl Reading<'_> {
    /// Returns true if the read returned this row.
    pub(super) fn has(&self, uid: u64) -> bool {
        self.uids.binary_search(&uid).is_ok()
    }
}

/// A drop of old chunks that took effect, or may have done so.
#[derive(Clone, Copy, Debug)]
pub(super) struct Retire {
    /// Id of the operation.
    pub(super) op: u64,
    /// True if it was acknowledged, and either its log index is known or there was nothing to drop.
    pub(super) acked: bool,
    /// Index of its Raft log entry, if known; `None` if there was nothing to drop.
    pub(super) index: Option<u64>,
    /// Upper limit of the dropped rows' times.
    pub(super) before_us: i64,
    /// Time at which it was sent.
    pub(super) start_us: u64,
}

/// The grouped history.
#[derive(Debug)]
pub(super) struct Facts<'a> {
    /// The evidence.
    pub(super) evidence: &'a Evidence,
    /// Statements by number.
    pub(super) writes: BTreeMap<u64, Write>,
    /// Answered reads.
    pub(super) reads: Vec<Reading<'a>>,
    /// Drops of old chunks.
    pub(super) retires: Vec<Retire>,
    /// Rows before this time may have been dropped.
    pub(super) retired_us: i64,
    /// All rows of all write attempts, in order of time.
    by_time: Vec<(i64, Row)>,
}

impl<'a> Facts<'a> {
    /// Groups a history.
    pub(super) fn of(evidence: &'a Evidence) -> Self {
        let mut facts = Self {
            evidence,
            writes: BTreeMap::new(),
            reads: Vec::new(),
            retires: Vec::new(),
            retired_us: i64::MIN,
            by_time: Vec::new(),
        };
        for op in &evidence.ops {
            facts.take(op);
        }
        let rows = facts.writes.values().flat_map(|write| &write.rows);
        facts.by_time = rows.map(|row| (row.time_us, *row)).collect();
        facts.by_time.sort_unstable_by_key(|(time, row)| (*time, row.uid));
        facts
    }

    fn take(&mut self, op: &'a Op) {
        match &op.action {
            Action::Insert { wid, path, .. } => self.take_write(op, *wid, *path),
            Action::Read(filter) | Action::Paged(filter) => {
                if let Answer::Rows { at, uids, twice, odd } = &op.answer {
                    let uids = numbers(uids).collect();
                    let reading = Reading { op, filter: *filter, at: *at, uids, twice, odd };
                    self.reads.push(reading);
                }
            }
            Action::Retire { before_us } if op.outcome != Outcome::Fail => {
                let (index, dropped) = match op.answer {
                    Answer::Written { index, rows } => (index, rows > 0),
                    _ => (None, true),
                };
                let acked = op.outcome == Outcome::Ok && (index.is_some() || !dropped);
                let (before_us, start_us) = (*before_us, op.start_us);
                self.retires.push(Retire { op: op.id, acked, index, before_us, start_us });
                self.retired_us = self.retired_us.max(before_us);
            }
            _ => {}
        }
    }

    fn take_write(&mut self, op: &Op, wid: u64, path: Path) {
        let source = self.evidence.config.source();
        let write = self.writes.entry(wid).or_insert_with(|| Write {
            outcome: Outcome::Fail,
            start_us: op.start_us,
            acked_us: None,
            index: None,
            rows: source.rows(wid),
            ops: Vec::new(),
            acked_though_cut: false,
        });
        write.ops.push(op.id);
        write.start_us = write.start_us.min(op.start_us);
        write.acked_though_cut |= op.state == "acked";
        match (op.outcome, write.outcome) {
            (Outcome::Ok, _) => {
                write.outcome = Outcome::Ok;
                write.acked_us = Some(write.acked_us.unwrap_or(op.end_us).min(op.end_us));
                if let Answer::Written { index: Some(index), .. } = op.answer {
                    write.index = Some(index);
                }
            }
            (Outcome::Info, Outcome::Fail) => write.outcome = Outcome::Info,
            _ => {}
        }
        // An aborted COPY must never be acknowledged, because the client has sent only half of its rows.
        hypertide_proto::self_check!(!matches!(path, Path::CopyCut) || op.outcome != Outcome::Ok);
    }

    /// Returns the rows of all write attempts that satisfy a filter.
    pub(super) fn matching(&self, filter: &Filter) -> Vec<Row> {
        if let Some(wid) = filter.wid {
            let rows = self.writes.get(&wid).map(|write| write.rows.as_slice());
            let rows = rows.unwrap_or_default().iter();
            return rows.filter(|row| filter.matches(row)).copied().collect();
        }
        let start =
            filter.from_us.map_or(0, |from| self.by_time.partition_point(|(time, _)| *time < from));
        let end = filter
            .to_us
            .map_or(self.by_time.len(), |to| self.by_time.partition_point(|(time, _)| *time < to));
        let rows = self.by_time.get(start..end).unwrap_or_default().iter().map(|(_, row)| *row);
        rows.filter(|row| filter.matches(row)).collect()
    }

    /// Returns the statement that wrote a row.
    pub(super) fn write_of(&self, uid: u64) -> Option<&Write> {
        self.writes.get(&(uid / ROWS_MAX))
    }

    /// Returns true if the row may have been dropped with its chunk.
    pub(super) const fn may_be_retired(&self, row: &Row) -> bool {
        row.time_us < self.retired_us
    }
}
