//! Workloads of everyday housekeeping beside ingest: a log that is rotated, keys without a space column, retention below
//! continuous aggregates, and a long transaction on another table.

use super::{
    ClientConduct, Kind, Workload,
    rows::Times,
    tables::{KEYED_COLUMNS, PAIR_COLUMNS, define_hypertable},
};
use crate::{
    history::{Action, HousekeepingAction, RollupView},
    seed::Rng,
};

/// Longest pause of a writer of the log before its COMMIT. It often outlasts a RENAME and a copy.
const LOG_HELD_MS_MAX: u64 = 400;

/// DDL outside transaction blocks.
pub(super) const ROTATE: Workload = Workload {
    name: "rotate",
    about: "RENAME, copy and DROP outside blocks, beside open writers",
    times: Times::Spread,
    conduct: ClientConduct::Cancelling,
    mix: &[
        (Kind::Housekeeping(HousekeepingKind::AppendLog), 70),
        (Kind::Housekeeping(HousekeepingKind::RotateLog), 30),
        (Kind::Probe, 30),
    ],
};

/// Unique keys in hypertables that are cut only by time.
pub(super) const DEVICES: Workload = Workload {
    name: "devices",
    about: "devices write the same instants, and compete for keys, in tables without a space column",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[
        (Kind::Housekeeping(HousekeepingKind::Report), 50),
        (Kind::Claim, 40),
        (Kind::Claims, 30),
    ],
};

/// Retention that is shorter than a bucket.
pub(super) const EXPIRE: Workload = Workload {
    name: "expire",
    about: "a retention policy drops the rows below continuous aggregates",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[
        (Kind::Housekeeping(HousekeepingKind::Advance), 30),
        (Kind::Housekeeping(HousekeepingKind::Expire), 70),
        (Kind::Probe, 30),
    ],
};

/// Small writes whose latency is checked.
pub(super) const BYSTANDER: Workload = Workload {
    name: "bystander",
    about: "small writes beside long and large transactions on another table",
    times: Times::Spread,
    conduct: ClientConduct::Patient,
    mix: &[(Kind::Housekeeping(HousekeepingKind::Churn), 100), (Kind::Probe, 30)],
};

/// A kind of [`HousekeepingAction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HousekeepingKind {
    AppendLog,
    RotateLog,
    Report,
    Advance,
    Expire,
    Churn,
}

impl HousekeepingKind {
    /// Returns an operation of this kind. One client keeps house; the others do the work that it must not harm.
    pub(super) fn draw_action(self, wid: u64, keeps_house: bool, rng: &mut Rng) -> Action {
        Action::Housekeeping(match self {
            Self::RotateLog if keeps_house => HousekeepingAction::RotateLog,
            Self::RotateLog | Self::AppendLog => {
                HousekeepingAction::AppendLog { wid, held_ms: rng.range(0, LOG_HELD_MS_MAX) }
            }
            Self::Report => HousekeepingAction::Report { wid },
            Self::Advance => HousekeepingAction::Advance { wid },
            Self::Expire if keeps_house => HousekeepingAction::Expire,
            Self::Expire => {
                return Action::Rollup(*rng.pick(&RollupView::RETAINED).expect("there are views"));
            }
            Self::Churn if keeps_house && rng.range(0, 3) == 0 => HousekeepingAction::Churn,
            Self::Churn if keeps_house => HousekeepingAction::Refill,
            Self::Churn => HousekeepingAction::StandBy,
        })
    }
}

/// Returns the statements that create the tables.
pub(super) fn define_tables(workload: &Workload, replication: u8) -> Vec<String> {
    let does = |kind| workload.does(Kind::Housekeeping(kind));
    let pair_table = |name| format!("CREATE TABLE {name} ({PAIR_COLUMNS})");
    let mut script = Vec::new();
    if does(HousekeepingKind::RotateLog) {
        script.extend(["log", "archive"].map(pair_table));
    }
    if does(HousekeepingKind::Report) {
        script.extend(define_hypertable("readings", KEYED_COLUMNS, "", replication));
    }
    if does(HousekeepingKind::Churn) {
        script.extend(["scratch", "refilled", "bystanders"].map(pair_table));
    }
    if does(HousekeepingKind::Expire) {
        // The present time is the number of rows ever written, all of which `unexpired` keeps. So no row is late.
        script.extend([
            format!("CREATE TABLE unexpired (time bigint PRIMARY KEY, {PAIR_COLUMNS})"),
            format!("CREATE TABLE expiring (time bigint NOT NULL, {PAIR_COLUMNS})"),
            format!(
                "SELECT create_distributed_hypertable('expiring', 'time', chunk_time_interval => 4, \
                 replication_factor => {replication})"
            ),
            "CREATE FUNCTION present() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT count(*) FROM unexpired'".to_owned(),
            "SELECT set_integer_now_func('expiring', 'present')".to_owned(),
        ]);
        script.extend(RollupView::RETAINED.map(RollupView::create_statement));
        script.push("SELECT add_retention_policy('expiring', drop_after => 2)".to_owned());
    }
    script
}
