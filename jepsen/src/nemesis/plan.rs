//! Schedule of the faults, derived from the seed.

use serde::{Deserialize, Serialize};

use crate::seed::Rng;

/// Time before the first fault in milliseconds, in which the cluster is healthy.
const FIRST_MS: u64 = 2_000;
/// Percentage of faults that start before the previous one has ended.
const OVERLAP_PERCENT: u64 = 30;

const ZONES: usize = 3;

/// Returns the zone of a node by its position among the `count` of its role. Neighbours share one.
pub(crate) const fn zone_of(position: usize, count: usize) -> usize {
    position * ZONES / count
}

macro_rules! kinds {
    ($($(#[doc = $about:literal])+ $name:ident = $text:literal in $class:ident,)+) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub(crate) enum Kind {
            $($(#[doc = $about])+ #[serde(rename = $text)] $name,)+
        }

        /// Every kind, with its class.
        pub(crate) const KINDS: &[Kind] = &[$(Kind::$name,)+];

        impl Kind {
            /// Returns the name used on the command line.
            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)+ }
            }

            /// Returns the class of the fault.
            pub(crate) const fn class(self) -> Class {
                match self { $(Self::$name => Class::$class,)+ }
            }

            /// Returns the description for the command line.
            pub(crate) const fn about(self) -> &'static str {
                match self { $(Self::$name => concat!($($about),+),)+ }
            }
        }
    };
}

kinds! {
    /// SIGKILL of one node, restarted later
    Kill = "kill" in Process,
    /// SIGKILL of all nodes at once, restarted later
    KillAll = "kill-all" in Process,
    /// SIGKILL of all nodes in one of three zones, while writes and reads must go on
    Zone = "zone" in Process,
    /// SIGSTOP of one node, SIGCONT later
    Pause = "pause" in Process,
    /// SIGTERM of one node, restarted later
    Terminate = "terminate" in Process,
    /// rolling restart of all nodes with SIGTERM
    Roll = "roll" in Process,
    /// one node frozen by its control group, thawed later
    Freeze = "freeze" in Process,
    /// two data nodes paused in turn, each until no in-sync set contains it, and resumed until all do again
    Swing = "swing" in Process,
    /// power cut of one node: a random part of the unsynced sectors is lost
    Power = "power" in Process,
    /// power cut of all nodes at once
    PowerAll = "power-all" in Process,
    /// syncs of one node fail
    SyncError = "sync-error" in Process,
    /// writes to files of one node fail
    WriteError = "write-error" in Process,
    /// one node isolated from all other nodes, but not from its clients
    Isolate = "isolate" in Network,
    /// the nodes split into two halves that cannot reach each other
    Halves = "halves" in Network,
    /// each node reaches only its neighbours in a ring
    Ring = "ring" in Network,
    /// one node can send to the others but not receive
    OneWay = "one-way" in Network,
    /// two nodes that cannot reach each other
    Pair = "pair" in Network,
    /// access nodes that cannot reach the data nodes, except for one
    Roles = "roles" in Network,
    /// one node loses every fifth incoming packet
    Loss = "loss" in Network,
    /// connections of one node to the others are reset
    Reset = "reset" in Network,
    /// one node receives at most 16 KB/s from each other node
    Rate = "rate" in Network,
    /// calls between one node and the others are delayed, both ways
    Delay = "delay" in Network,
    /// calls to one node are duplicated, the copy delayed
    Duplicate = "duplicate" in Network,
    /// calls to one node are reordered
    Reorder = "reorder" in Network,
    /// the leader is cut off until only a raft snapshot can bring it back, and is then made leader again
    Depose = "depose" in Network,
    /// flipped bits in a file of a stopped data node
    Flip = "flip" in Disk,
    /// a truncated file of a stopped data node
    Truncate = "truncate" in Disk,
    /// a zeroed page in a file of a stopped data node
    Zero = "zero" in Disk,
    /// the deleted directory of a stopped data node
    Wipe = "wipe" in Disk,
    /// the directory of a data node, restored to its state of some seconds ago
    Stale = "stale" in Disk,
    /// the disk of a data node fills up, while writes must go on
    Full = "full" in Disk,
    /// the disk of a data node hangs, while writes must go on
    Hang = "hang" in Disk,
    /// one node gets a tenth of the processor time, in short intervals
    Throttle = "throttle" in Resources,
    /// one node cannot open more files than it has open
    Files = "files" in Resources,
    /// every sync of one node takes long
    SyncStall = "sync-stall" in Resources,
    /// one node gets almost no additional memory
    Memory = "memory" in Resources,
    /// an access node has all its connections in use by idle clients
    Crowd = "crowd" in Resources,
    /// two access nodes run heavy statements, while writes and reads must go on
    Heavy = "heavy" in Resources,
    /// many clients of one access node stop reading large results, while writes and reads must go on
    Unread = "unread" in Resources,
    /// the clock of one node is off, by up to an hour
    Clock = "clock" in Clock,
    /// the clock of one node jumps back and forth
    Strobe = "strobe" in Clock,
    /// a data node is paused while the leader's clock is behind, and writes must go on
    Lag = "lag" in Clock,
    /// one more data node is added
    Add = "add" in Membership,
    /// a chunk is moved to another data node
    Move = "move" in Membership,
    /// chunks are moved away from a data node and straight back
    Bounce = "bounce" in Membership,
    /// a data node is drained for a while
    Drain = "drain" in Membership,
    /// the store of the archive is gone or hangs; turns on the archive and tiering, and is not in "everything"
    Store = "store" in Store,
}

impl Kind {
    /// Returns true if only the link proxy can inject this fault.
    pub(crate) const fn disturbs_calls(self) -> bool {
        matches!(self, Self::Delay | Self::Duplicate | Self::Reorder)
    }

    /// Returns true if the shim injects this fault.
    pub(crate) const fn shimmed(self) -> bool {
        matches!(
            self,
            Self::Power
                | Self::PowerAll
                | Self::SyncError
                | Self::SyncStall
                | Self::WriteError
                | Self::Hang
                | Self::Clock
                | Self::Strobe
                | Self::Lag
        )
    }

    /// Returns true if writes and reads must go on while the fault is active, and checker C21 verifies it.
    pub(crate) const fn must_serve(self) -> bool {
        matches!(self, Self::Full | Self::Hang | Self::Heavy | Self::Lag | Self::Zone)
    }

    /// Returns true if no other fault may be active at the same time.
    pub(crate) const fn alone(self) -> bool {
        matches!(self.class(), Class::Disk)
            || self.must_serve()
            || matches!(self, Self::Depose | Self::Unread)
    }
}

/// Class of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Faults of processes.
    Process,
    /// Faults of the network between nodes.
    Network,
    /// Faults of files and disks.
    Disk,
    /// Limited resources of a process.
    Resources,
    /// Faults of the clock.
    Clock,
    /// Changes of the cluster's members and of the placement of chunks.
    Membership,
    /// Faults of the store of the archive.
    Store,
}

/// Classes by the group name used on the command line.
const GROUPS: [(&str, Class); 6] = [
    ("process", Class::Process),
    ("network", Class::Network),
    ("disk", Class::Disk),
    ("resources", Class::Resources),
    ("clocks", Class::Clock),
    ("membership", Class::Membership),
];

/// Converts a list of names from the command line to kinds of faults; returns an unknown name as an error.
pub(crate) fn kinds(names: &[String]) -> Result<Vec<Kind>, String> {
    let mut found = Vec::new();
    for name in names.iter().map(String::as_str).filter(|name| *name != "none") {
        let group = GROUPS.iter().find(|(group, _)| *group == name).map(|(_, class)| *class);
        let before = found.len();
        found.extend(KINDS.iter().copied().filter(|kind| match name {
            // Earlier releases have no archive.
            "everything" => *kind != Kind::Store,
            "corruption" => matches!(kind, Kind::Flip | Kind::Truncate | Kind::Zero),
            "links" => matches!(kind, Kind::Delay | Kind::Duplicate | Kind::Reorder),
            "files-io" => kind.shimmed() && kind.class() != Class::Clock,
            _ => kind.name() == name || Some(kind.class()) == group,
        }));
        if found.len() == before {
            return Err(name.to_owned());
        }
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Target of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Target {
    /// The leader at the time of the fault.
    Leader,
    /// These nodes. For faults of a single node, it is the first one.
    Nodes(Vec<String>),
}

/// A planned fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    /// Number of the fault in the schedule.
    pub(crate) id: u64,
    /// Start time in milliseconds after the start of the load.
    pub(crate) at_ms: u64,
    /// Duration in milliseconds.
    pub(crate) for_ms: u64,
    /// Kind of fault.
    pub(crate) kind: Kind,
    /// Target of the fault.
    pub(crate) target: Target,
    /// Seed for further choices, such as the file, the bit or the chunk.
    pub(crate) salt: u64,
    /// Number of acknowledged statements to wait for, when a run is repeated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) after_acks: Option<u64>,
}

/// Result of a planned fault, stored in `schedule.jsonl`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The planned fault.
    pub(crate) event: Event,
    /// Names of the affected nodes.
    pub(crate) nodes: Vec<String>,
    /// Status of the injection.
    pub(crate) status: Status,
    /// True if the fault has a proven effect on the system.
    pub(crate) effective: bool,
    /// Start time, in microseconds since the start of the run.
    pub(crate) start_us: u64,
    /// Number of statements acknowledged before it.
    #[serde(default)]
    pub(crate) acks: u64,
    /// Time at which the fault had ended and its nodes were running again.
    pub(crate) end_us: u64,
    /// Proof of the effect, or the reason for skipping the fault.
    pub(crate) proof: String,
    /// Problem that remained after the fault, such as a node that does not start.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) trouble: String,
    /// Time in which the fault was active and the cluster had to serve nevertheless.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) trial: Option<Trial>,
}

/// Time under a fault in which the cluster has to serve, in microseconds since the start of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trial {
    /// Start of the fault.
    pub(crate) start_us: u64,
    /// End of the fault, before its node was restarted or resumed.
    pub(crate) end_us: u64,
}

/// Status of the injection of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    /// It was injected.
    Installed,
    /// It was skipped.
    Skipped,
    /// It failed, and may have been injected completely, partly or not at all.
    Indeterminate,
}

/// Parameters of a schedule.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame<'a> {
    /// Seed of the run.
    pub(crate) seed: u64,
    /// Duration of the load in milliseconds; all faults end before it is over.
    pub(crate) length_ms: u64,
    /// Names of the access nodes.
    pub(crate) access: &'a [String],
    /// Names of the data nodes.
    pub(crate) data: &'a [String],
    /// Factor for the frequency of faults.
    pub(crate) rate: f64,
}

/// Returns the schedule for these kinds of faults.
pub(crate) fn plan(frame: Frame<'_>, kinds: &[Kind]) -> Vec<Event> {
    let mut rng = Rng::new(frame.seed, 1);
    let mut events: Vec<Event> = Vec::new();
    let mut at_ms = FIRST_MS;
    let mut added = false;
    while let Some(kind) = rng.pick(kinds).copied() {
        let for_ms = duration(kind, &mut rng);
        // A shorter fault of these kinds would show nothing.
        let fixed = kind.must_serve() || matches!(kind, Kind::Depose | Kind::Store);
        let for_ms = if fixed { for_ms } else { faster(for_ms, frame.rate) };
        if at_ms + for_ms >= frame.length_ms {
            break;
        }
        // Only one data node is added per run.
        if !(kind == Kind::Add && added) {
            let target = target(kind, frame, &mut rng);
            let id = events.len() as u64;
            let salt = rng.next();
            events.push(Event { id, at_ms, for_ms, kind, target, salt, after_acks: None });
            added |= kind == Kind::Add;
        }
        let overlapping = rng.chance(OVERLAP_PERCENT) && !kind.alone();
        at_ms += if overlapping {
            faster(rng.range(300, for_ms.max(301)), frame.rate)
        } else {
            for_ms + faster(rng.range(500, 4_000), frame.rate)
        };
    }
    events
}

/// Returns a further fault of a kind that had no effect in the schedule.
pub(crate) fn plan_repetition(frame: Frame<'_>, kind: Kind, id: u64, at_ms: u64) -> Event {
    let mut rng = Rng::new(frame.seed, 6_000_000_000 + id);
    let for_ms = duration(kind, &mut rng);
    let target = target(kind, frame, &mut rng);
    Event { id, at_ms, for_ms, kind, target, salt: rng.next(), after_acks: None }
}

/// Divides a time by the rate.
fn faster(ms: u64, rate: f64) -> u64 {
    let time = std::time::Duration::from_millis(ms).div_f64(rate);
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1)
}

fn duration(kind: Kind, rng: &mut Rng) -> u64 {
    match kind.class() {
        _ if kind == Kind::Roll => rng.range(2_000, 5_000),
        _ if kind == Kind::Swing => rng.range(20_000, 40_000),
        _ if kind == Kind::Stale => rng.range(2_000, 10_000),
        _ if kind == Kind::Depose => rng.range(20_000, 30_000),
        // Longer than a failover, so that one that does not happen shows.
        _ if kind.must_serve() => rng.range(12_000, 20_000),
        Class::Clock | Class::Store => rng.range(6_000, 15_000),
        Class::Process => rng.range(300, 7_000),
        Class::Network | Class::Resources => rng.range(1_500, 9_000),
        Class::Disk => rng.range(300, 3_000),
        Class::Membership => rng.range(2_000, 6_000),
    }
}

fn draw_zone(frame: Frame<'_>, rng: &mut Rng) -> Target {
    let zone = rng.range(0, ZONES as u64) as usize;
    // Fewer nodes would lose their majority, or their only replicas.
    let roles = [frame.access, frame.data].into_iter().filter(|names| names.len() >= ZONES);
    Target::Nodes(
        roles
            .flat_map(|names| {
                names
                    .iter()
                    .enumerate()
                    .filter(|(at, _)| zone_of(*at, names.len()) == zone)
                    .map(|(_, name)| name.clone())
            })
            .collect(),
    )
}

fn target(kind: Kind, frame: Frame<'_>, rng: &mut Rng) -> Target {
    let everyone = || frame.access.iter().chain(frame.data).cloned().collect::<Vec<String>>();
    let one = |names: &[String], rng: &mut Rng| {
        Target::Nodes(rng.pick(names).cloned().into_iter().collect())
    };
    match kind {
        Kind::Kill
        | Kind::Pause
        | Kind::Terminate
        | Kind::Isolate
        | Kind::OneWay
        | Kind::Loss
        | Kind::Reset
        | Kind::Rate
        | Kind::Delay
        | Kind::Duplicate
        | Kind::Reorder
        | Kind::Freeze
        | Kind::Power
        | Kind::SyncError
        | Kind::SyncStall
        | Kind::WriteError
        | Kind::Memory
        | Kind::Clock
        | Kind::Strobe
        | Kind::Throttle
        | Kind::Files => match rng.range(0, 10) {
            0..3 => Target::Leader,
            3..5 => one(frame.access, rng),
            _ => one(frame.data, rng),
        },
        Kind::Pair | Kind::Halves | Kind::Ring => {
            let mut names = everyone();
            shuffle(&mut names, rng);
            names.truncate(if kind == Kind::Pair { 2 } else { names.len() });
            Target::Nodes(names)
        }
        Kind::Swing | Kind::Heavy => {
            let all = if kind == Kind::Swing { frame.data } else { frame.access };
            let mut names = all.to_vec();
            shuffle(&mut names, rng);
            names.truncate(2);
            Target::Nodes(names)
        }
        Kind::Zone => draw_zone(frame, rng),
        Kind::Depose | Kind::Store => Target::Leader,
        Kind::Roles | Kind::Crowd | Kind::Unread => one(frame.access, rng),
        Kind::KillAll | Kind::PowerAll | Kind::Roll => Target::Nodes(everyone()),
        Kind::Flip
        | Kind::Truncate
        | Kind::Zero
        | Kind::Wipe
        | Kind::Stale
        | Kind::Full
        | Kind::Hang
        | Kind::Lag
        | Kind::Add
        | Kind::Move
        | Kind::Bounce
        | Kind::Drain => one(frame.data, rng),
    }
}

fn shuffle(names: &mut [String], rng: &mut Rng) {
    for at in (1..names.len()).rev() {
        let other = rng.range(0, at as u64 + 1);
        names.swap(at, usize::try_from(other).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(prefix: &str) -> Vec<String> {
        (1..=3).map(|number| format!("{prefix}{number}")).collect()
    }

    fn list(text: &str) -> Vec<String> {
        text.split(',').map(str::to_owned).collect()
    }

    #[test]
    fn names_mean_kinds() {
        assert_eq!(kinds(&list("none")), Ok(vec![]));
        assert_eq!(kinds(&list("pause,kill,kill")), Ok(vec![Kind::Kill, Kind::Pause]));
        assert_eq!(kinds(&list("everything,store")).expect("it is known").len(), KINDS.len());
        assert_eq!(kinds(&list("kill,krill")), Err("krill".into()));
        assert!(kinds(&list("network")).expect("it is known").contains(&Kind::Ring));
    }

    #[test]
    fn a_schedule_is_a_function_of_the_seed_and_fits() {
        let (access, data) = (names("a"), names("d"));
        for seed in 0..50 {
            let frame = Frame { seed, length_ms: 120_000, access: &access, data: &data, rate: 1.0 };
            let events = plan(frame, KINDS);
            assert_eq!(events, plan(frame, KINDS));
            assert!(events.len() > 5, "seed {seed}: {} faults", events.len());
            assert!(events.iter().all(|event| event.at_ms + event.for_ms < frame.length_ms));
            assert!(events.is_sorted_by_key(|event| event.at_ms));
            let adds = events.iter().filter(|event| event.kind == Kind::Add).count();
            assert!(adds <= 1);
        }
        let frame = Frame { seed: 1, length_ms: 120_000, access: &access, data: &data, rate: 1.0 };
        assert!(plan(frame, &[]).is_empty());
    }

    #[test]
    fn faults_that_the_cluster_must_survive_outlast_a_failover() {
        let (access, data) = (names("a"), names("d"));
        let frame = Frame { seed: 3, length_ms: 600_000, access: &access, data: &data, rate: 1.0 };
        let events = plan(frame, &kinds(&list("full,hang,heavy,lag")).expect("they are known"));
        assert!(events.len() > 20 && events.iter().all(|event| event.for_ms >= 12_000));
        let clocks = plan(frame, &[Kind::Clock, Kind::Strobe]);
        assert!(clocks.iter().all(|event| event.for_ms >= 6_000));
    }

    #[test]
    fn files_of_two_nodes_are_never_touched_at_once() {
        let (access, data) = (names("a"), names("d"));
        let disk = kinds(&list("disk")).expect("it is known");
        let frame = Frame { seed: 4, length_ms: 300_000, access: &access, data: &data, rate: 1.0 };
        let events = plan(frame, &disk);
        let apart = events.iter().zip(events.iter().skip(1));
        assert!(apart.into_iter().all(|(one, next)| one.at_ms + one.for_ms < next.at_ms));
    }
}
