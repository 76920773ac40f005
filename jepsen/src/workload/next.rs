//! Generator of the statements of one client.

use std::time::Duration;

use super::{
    ClientConduct, Kind, Workload,
    rows::{BASE_US, BUSY_COUNTERS, CHUNK_US, COUNTERS, DAYS, HOUR_US, SERIES, Source},
};
use crate::{
    history::{Action, EntryTable, Filter, MigrationForm, Path, RollupView, Rule},
    seed::Rng,
};

/// Number of tables that are created and dropped.
const TABLES: u64 = 4;
/// Maximum number of days to drop; the others stay.
const RETIRED_DAYS_MAX: u64 = 3;
/// Maximum distance of the statement that a read selects from the current one, so that some are still running.
const RECENT: u64 = 12;
/// Range for the longest time that a block stays open, in milliseconds. It is long enough for the replicas of a chunk to leave
/// the in-sync set and return one after the other, and shorter than the idle timeout.
const HELD_MS: (u64, u64) = (20_000, 35_000);
/// Number of statements after which the whole table is no longer read: such reads would take all the time.
const WHOLE_READS_UNTIL: u64 = 2_000;
/// Percentage of statements that a cancelling client cancels.
const CANCEL_PERCENT: u64 = 20;
/// Percentage of statements before which a crowding client goes back to the first access node, which may be down.
const REJOIN_PERCENT: u64 = 15;
/// Number of statements after which clients claim the next key.
const CLAIM_AGE: u64 = 8;
/// Maximum age of a snapshot at its INSERT, in milliseconds: enough for a failover to seal a chunk.
const SNAPSHOT_AGE_MS_MAX: u64 = 15_000;
/// Maximum pause of a reader, in milliseconds.
const STALL_MS_MAX: u64 = 3_000;
/// Maximum pause before the COMMIT of a migration or a sweep, in milliseconds.
const OPEN_MS_MAX: u64 = 150;

/// Generator of the statements of one client.
#[derive(Clone, Debug)]
pub(crate) struct Next {
    source: Source,
    mix: &'static [(Kind, u64)],
    conduct: ClientConduct,
    /// True for every other client. The others never wait for long, so that writes go on.
    holds_snapshots: bool,
    /// True for the client that runs large transactions.
    is_loader: bool,
    /// Number of counters that the client uses. No long block holds the first, so that one client never waits for them.
    counters: u64,
    rng: Rng,
}

impl Next {
    /// Creates the generator of a client.
    pub(crate) fn new(workload: &Workload, source: Source, client: u64) -> Self {
        Self {
            source,
            mix: workload.mix,
            conduct: workload.conduct,
            holds_snapshots: client % 2 == 1,
            is_loader: client == 1,
            counters: if client == 0 && workload.does(Kind::Hold) { 1 } else { BUSY_COUNTERS },
            rng: Rng::new(source.seed, 10 + client),
        }
    }

    /// Returns the random numbers of the client, for pauses and other choices.
    pub(crate) fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Returns the next statement. `wid` is the number of statements started before; it identifies a statement that
    /// writes rows.
    pub(crate) fn action(&mut self, wid: u64) -> Action {
        let insert = |path, named| Action::Insert { wid, path, named };
        match self.kind() {
            Kind::Insert if self.rng.chance(50) => insert(Path::Text, false),
            Kind::Insert => insert(Path::Bound, false),
            Kind::Named => insert(Path::Text, true),
            Kind::Copy => insert(Path::Copy, false),
            Kind::CopyCut => insert(Path::CopyCut, false),
            Kind::Flight => insert(Path::Flight, false),
            Kind::FlightCut => insert(Path::FlightCut, false),
            Kind::Read => Action::Read(self.filter(wid)),
            Kind::Aggregate => Action::Aggregate(self.window()),
            Kind::Buckets => Action::Buckets(self.window()),
            Kind::Retire => {
                let days = self.rng.range(1, RETIRED_DAYS_MAX + 1);
                Action::Retire { before_us: BASE_US + signed(days) * CHUNK_US }
            }
            Kind::Append => Action::Append { wid },
            Kind::Lists => Action::Lists(self.source.lists(wid, &mut self.rng)),
            Kind::Create => Action::Create(self.table()),
            Kind::Drop => Action::Drop(self.table()),
            Kind::Probe => Action::Probe(self.table()),
            Kind::Prepared => insert(Path::Prepared, false),
            Kind::Cancelled => insert(Path::Cancelled, false),
            Kind::Paged => Action::Paged(self.filter(wid)),
            Kind::Put => {
                let rule = self.rng.pick(&Rule::ALL).copied().unwrap_or(Rule::Upsert);
                Action::Put { wid, rule }
            }
            Kind::Keys => Action::Keys(self.source.keys(wid, &mut self.rng)),
            Kind::Transfer => Action::Transfer { wid, block: self.rng.chance(50) },
            Kind::Balances => Action::Balances,
            Kind::Hold if self.holds_snapshots => {
                let counter = self.rng.range(1, BUSY_COUNTERS);
                let held_ms = self.rng.range(HELD_MS.0, HELD_MS.1);
                Action::Count { counter, block: true, held_ms }
            }
            Kind::Count | Kind::Hold => {
                let counter = self.rng.range(0, self.counters);
                Action::Count { counter, block: self.rng.chance(50), held_ms: 0 }
            }
            Kind::Upsert => self.upsert(),
            Kind::BlockCount => self.count_in_block(),
            Kind::Counters => Action::Counters,
            Kind::Swap => Action::Swap { wid },
            Kind::Registers => Action::Registers,
            Kind::Squeeze => Action::Squeeze { salt: self.rng.next(), undo: self.rng.chance(40) },
            Kind::Batch if self.rng.chance(50) => insert(Path::Batch, true),
            Kind::Batch => insert(Path::Prepared, true),
            Kind::Savepoints => insert(Path::Savepoints, false),
            Kind::Stall => Action::Stall {
                held_ms: self.rng.range(0, STALL_MS_MAX),
                resumes: self.rng.chance(60),
            },
            Kind::Enter => Action::Enter { wid },
            Kind::Migrate => {
                let form = *self.rng.pick(&MigrationForm::ALL).expect("there are forms");
                Action::Migrate { wid, form, held_ms: self.rng.range(0, OPEN_MS_MAX) }
            }
            Kind::Ledger => Action::Entries(EntryTable::Ledger),
            Kind::Claim => Action::Claim { wid, key: wid / CLAIM_AGE, held_ms: None },
            Kind::LateClaim => self.late_claim(wid),
            Kind::Claims => Action::Entries(EntryTable::Claims),
            Kind::Revise => Action::Revise { salt: self.rng.next() },
            Kind::Refresh => Action::Refresh { view: self.view(), salt: self.rng.next() },
            Kind::Rollup => Action::Rollup(self.view()),
            Kind::Locking(kind) => kind.draw_action(wid, self.is_loader, &mut self.rng),
            Kind::Housekeeping(kind) => kind.draw_action(wid, self.is_loader, &mut self.rng),
            Kind::Collector => super::collectors::draw_action(wid, &mut self.rng),
            Kind::Sweep => Action::Sweep { held_ms: self.rng.range(0, OPEN_MS_MAX) },
        }
    }

    /// Returns the time after which the client cancels its next statement, if it does so. Every order of magnitude from
    /// 0.25 to 256 ms is equally likely, so that requests meet all phases of fast and of slow statements.
    pub(crate) fn cancel_delay(&mut self) -> Option<Duration> {
        let cancels = matches!(self.conduct, ClientConduct::Cancelling | ClientConduct::Crowding);
        (cancels && self.rng.chance(CANCEL_PERCENT)).then(|| {
            let least_us = 250 << self.rng.range(0, 10);
            Duration::from_micros(self.rng.range(least_us, 2 * least_us))
        })
    }

    /// Returns true if the client now goes back to the first access node.
    pub(crate) fn rejoins_crowd(&mut self) -> bool {
        self.conduct == ClientConduct::Crowding && self.rng.chance(REJOIN_PERCENT)
    }

    fn count_in_block(&mut self) -> Action {
        Action::Count { counter: self.rng.range(0, COUNTERS), block: true, held_ms: 0 }
    }

    /// Returns an increment of an odd counter, for which a client sends an upsert.
    fn upsert(&mut self) -> Action {
        let counter = self.rng.range(BUSY_COUNTERS, COUNTERS) | 1;
        Action::Count { counter, block: false, held_ms: 0 }
    }

    /// Returns a claim of the key that the other clients reach soon after its snapshot.
    fn late_claim(&mut self, wid: u64) -> Action {
        let longest_ms = if self.holds_snapshots { SNAPSHOT_AGE_MS_MAX } else { OPEN_MS_MAX };
        Action::Claim {
            wid,
            key: wid / CLAIM_AGE + 1,
            held_ms: Some(self.rng.range(0, longest_ms)),
        }
    }

    fn kind(&mut self) -> Kind {
        let whole: u64 = self.mix.iter().map(|(_, weight)| weight).sum();
        let mut left = self.rng.range(0, whole);
        for (kind, weight) in self.mix {
            if left < *weight {
                return *kind;
            }
            left -= weight;
        }
        Kind::Read
    }

    fn view(&mut self) -> RollupView {
        *self.rng.pick(&RollupView::REVISED).expect("there are views")
    }

    fn table(&mut self) -> String {
        format!("t{}", self.rng.range(0, TABLES))
    }

    fn filter(&mut self, wid: u64) -> Filter {
        match self.rng.range(0, 20) {
            0..10 => {
                let back = self.rng.range(0, RECENT);
                Filter { wid: Some(wid.saturating_sub(back)), ..Filter::default() }
            }
            10..14 => self.window(),
            14..19 => {
                let series = u32::try_from(self.rng.range(0, SERIES)).ok();
                Filter { series, ..self.window() }
            }
            _ if wid < WHOLE_READS_UNTIL => Filter::default(),
            _ => self.window(),
        }
    }

    /// Returns a filter for some hours of measurements, which may cross chunk boundaries.
    fn window(&mut self) -> Filter {
        if self.source.times == super::rows::Times::Edges && self.rng.chance(50) {
            return Filter::default();
        }
        let start = BASE_US + signed(self.rng.range(0, DAYS * 24)) * HOUR_US;
        let end = start + signed(self.rng.range(1, 13)) * HOUR_US;
        Filter { from_us: Some(start), to_us: Some(end), ..Filter::default() }
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{super::WORKLOADS, *};

    #[test]
    fn a_client_does_the_same_again() {
        for workload in WORKLOADS {
            let source = Source { seed: 3, times: workload.times };
            let stream = |client| {
                let mut next = Next::new(&workload, source, client);
                (0..200).map(|wid| next.action(wid)).collect::<Vec<Action>>()
            };
            assert_eq!(stream(1), stream(1));
            assert_ne!(stream(1), stream(2));
            let writes = stream(1).iter().filter(|action| action.writes()).count();
            assert!((20..180).contains(&writes), "{}: {writes} of 200 write", workload.name);
        }
    }
}
