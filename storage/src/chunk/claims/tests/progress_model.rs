//! A model of statements that compete for rows at a real replica, under a clock that the model sets.
//!
//! Each session runs one statement after the other, each a transaction of its own. Claims also arrive after their release, and one
//! session dies while it waits. The property is *progress*: every other statement commits within [`STATEMENT_TIME_MAX`].

mod point_groups;

use hypertide_proto::decision::{ChunkLink, Fate};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{model_parts::*, *};
use crate::{Tombstone, tables::PartKey};

const TICK: Duration = Duration::from_millis(20);
const TICKS: u32 = 800;
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(10);
/// Wait after which a statement releases the claims of its earlier runs.
const LOOK_TIME: Duration = Duration::from_millis(250);
const SEEDS: u64 = 8;

/// The chunks of a statement with their places, in the order in which its parts arrive.
type StatementRows = &'static [(u64, &'static [u64])];

/// A statement of two rows among many that want one of them.
const CROWD: &[StatementRows] = &[
    &[(1, &[1])],
    &[(1, &[1])],
    &[(1, &[1])],
    &[(1, &[1])],
    &[(1, &[2])],
    &[(1, &[2])],
    &[(1, &[2])],
    &[(1, &[1, 2])],
];
/// Statements that reach the same chunks in opposite orders, and the same places.
const CROSSED_CHUNKS: &[StatementRows] =
    &[&[(1, &[1])], &[(1, &[1]), (2, &[1])], &[(2, &[1]), (1, &[1])], &[(2, &[1])], &[(1, &[1])]];
const CROSSED_PLACES: &[StatementRows] =
    &[&[(1, &[1])], &[(1, &[1, 2])], &[(1, &[2, 1])], &[(1, &[2])]];

/// A rule that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClaimRule {
    ClaimsLastForStatement,
    ChunksAreClaimedInOrder,
    RefusedWriteIsReleased,
    EarlierClaimsAreReleased,
    PlacesComeAtOnce,
    NewcomersStandBack,
    ClaimsExpire,
    ReleasesAreRemembered,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StatementPhase {
    Reading,
    /// With the number of chunks that have accepted their parts.
    Reserving(usize),
    /// With the number of granted claims, and the time of the refusal.
    Claiming(usize, Instant),
}

struct ModelStatement {
    txn: TxnId,
    rows: StatementRows,
    /// The rows that the present run has found.
    found: StatementRows,
    began: Instant,
    snapshot: Csn,
    phase: StatementPhase,
    claims: BTreeMap<ChunkId, (ClaimOwner, WantedPlaces)>,
    /// Chunks whose claims are from earlier runs.
    earlier: BTreeSet<ChunkId>,
}

struct ClaimWorld {
    omitted: Option<ClaimRule>,
    random: StdRng,
    now: Instant,
    node: Replicas,
    /// Source of all numbers that must ascend: of transactions, commits, parts and claims.
    last_number: u32,
}

impl ClaimWorld {
    fn new(omitted: Option<ClaimRule>, seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed);
        Self { omitted, random, now: Instant::now(), node: Replicas::default(), last_number: 0 }
    }

    fn keeps(&self, rule: ClaimRule) -> bool {
        self.omitted != Some(rule)
    }

    fn next_number(&mut self) -> u32 {
        self.last_number += 1;
        self.last_number
    }

    fn begin(&mut self, rows: StatementRows) -> ModelStatement {
        // The first run may find fewer rows than later ones.
        let found = &rows[..self.random.random_range(1..=rows.len())];
        ModelStatement {
            txn: owner(self.next_number().into()).txn,
            rows,
            found,
            began: self.now,
            snapshot: Csn(self.last_number.into()),
            phase: StatementPhase::Reserving(0),
            claims: BTreeMap::new(),
            earlier: BTreeSet::new(),
        }
    }

    fn send(&mut self, txn: TxnId, chunk: u64, tombstone: Tombstone) -> bool {
        let key = PartKey { txn, chunk: ChunkId(chunk), number: self.next_number() };
        deliver_part(&mut self.node, build_part(key, Epoch(1), tombstone), Csn(0), self.now).is_ok()
    }

    fn advance(&mut self, statement: &mut ModelStatement) {
        statement.phase = match statement.phase {
            StatementPhase::Reading => {
                statement.found = statement.rows;
                statement.snapshot = Csn(self.last_number.into());
                StatementPhase::Reserving(0)
            }
            StatementPhase::Reserving(done) if done == statement.found.len() => {
                return self.commit(statement);
            }
            StatementPhase::Reserving(done) => self.reserve(statement, done),
            StatementPhase::Claiming(done, since) => self.claim(statement, done, since),
        };
    }

    fn reserve(&mut self, statement: &mut ModelStatement, done: usize) -> StatementPhase {
        let (chunk, places) = statement.found[done];
        if self.send(
            statement.txn,
            chunk,
            Tombstone::reserving(statement.snapshot, Some(sorted(places))),
        ) {
            return StatementPhase::Reserving(done + 1);
        }
        if self.keeps(ClaimRule::RefusedWriteIsReleased) {
            for (chunk, _) in &statement.found[..done] {
                self.send(statement.txn, *chunk, Tombstone::undoing(0));
            }
        }
        statement.earlier = statement.claims.keys().copied().collect();
        StatementPhase::Claiming(0, self.now)
    }

    fn claim(
        &mut self,
        statement: &mut ModelStatement,
        done: usize,
        since: Instant,
    ) -> StatementPhase {
        let size = if self.keeps(ClaimRule::PlacesComeAtOnce) { usize::MAX } else { 1 };
        let all = statement
            .found
            .iter()
            .flat_map(|(chunk, places)| places.chunks(size).map(|some| (ChunkId(*chunk), some)));
        let mut all: Vec<_> = all.collect();
        if self.keeps(ClaimRule::ChunksAreClaimedInOrder) {
            all.sort_by_key(|(chunk, _)| *chunk);
        }
        let Some(&(chunk, places)) = all.get(done) else {
            if !self.keeps(ClaimRule::ClaimsLastForStatement) {
                self.release(std::mem::take(&mut statement.claims).into_values());
            }
            return StatementPhase::Reading;
        };
        let wanted =
            WantedPlaces { chunk, snapshot: statement.snapshot, ..wanted(&sorted(places)) };
        let new = ClaimOwner { txn: statement.txn, statement: self.next_number().into() };
        let (owner, _) = *statement.claims.entry(chunk).or_insert((new, wanted.clone()));
        if let ClaimAnswer::Granted { .. } =
            self.node.claim(owner, &wanted, &Arc::default(), self.now)
        {
            statement.earlier.remove(&chunk);
            return StatementPhase::Claiming(done + 1, since);
        }
        if self.now >= since + LOOK_TIME && self.keeps(ClaimRule::EarlierClaimsAreReleased) {
            let earlier = std::mem::take(&mut statement.earlier);
            self.release(earlier.iter().filter_map(|chunk| statement.claims.remove(chunk)));
        }
        statement.phase
    }

    /// Releases claims, whose requests then arrive once more.
    fn release(&mut self, claims: impl Iterator<Item = (ClaimOwner, WantedPlaces)>) {
        for (owner, wanted) in claims {
            self.node.release_claims(owner, self.now);
            if !self.keeps(ClaimRule::ReleasesAreRemembered) {
                self.node.claims.released.clear();
            }
            self.node.claim(owner, &wanted, &Arc::default(), self.now);
        }
    }

    fn commit(&mut self, statement: &mut ModelStatement) {
        let link = |chunk| ChunkLink {
            chunk,
            prev: self.node.chunks.get(&chunk).expect("it has parts").applied.csn,
        };
        let links = statement.found.iter().map(|(chunk, _)| link(ChunkId(*chunk))).collect();
        let fate = Fate::Committed { csn: Csn(self.next_number().into()), links };
        deliver_fate(&mut self.node, statement.txn, fate, self.now);
        let next = self.begin(statement.rows);
        self.release(std::mem::replace(statement, next).claims.into_values());
    }

    /// Leaves out the rules of the replica that depend on time.
    fn alter_times(&mut self) {
        for claim in self.node.claims.claims.values_mut() {
            let is_large = claim.wanted.places.as_ref().is_some_and(|places| places.len() > 1);
            claim.expires = match (self.omitted, claim.state) {
                (Some(ClaimRule::ClaimsExpire), _) => self.now + GRANTED_LEASE,
                // A claim that is always the youngest is preferred to no other.
                (Some(ClaimRule::NewcomersStandBack), ClaimState::Behind { .. }) if is_large => {
                    self.now
                }
                _ => claim.expires,
            };
        }
    }
}

fn sorted(places: &[u64]) -> Vec<u64> {
    BTreeSet::from_iter(places).into_iter().copied().collect()
}

/// Runs a history, and returns true if all statements commit in time.
fn makes_progress(omitted: Option<ClaimRule>, sessions: &[StatementRows], seed: u64) -> bool {
    let mut world = ClaimWorld::new(omitted, seed);
    let mut statements: Vec<_> = sessions.iter().map(|rows| world.begin(rows)).collect();
    (0..TICKS).all(|_| {
        world.now += TICK;
        for statement in &mut statements {
            if world.random.random_bool(0.7) {
                world.advance(statement);
                world.alter_times();
            }
        }
        let first = &statements[0];
        let waits = matches!(first.phase, StatementPhase::Claiming(0, _))
            && !first.claims.is_empty()
            && first.earlier.is_empty();
        if waits && statements.len() == sessions.len() {
            statements.remove(0);
        }
        statements.iter().all(|statement| world.now < statement.began + STATEMENT_TIME_MAX)
    })
}

#[test]
fn competing_statements_all_commit() {
    for sessions in [CROWD, CROSSED_CHUNKS, CROSSED_PLACES] {
        let stuck = (0..SEEDS).find(|seed| !makes_progress(None, sessions, *seed));
        assert_eq!(stuck, None, "{sessions:?}");
    }
}

#[test]
fn each_rule_of_claims_is_needed() {
    let rules = [
        (ClaimRule::ClaimsLastForStatement, CROWD),
        (ClaimRule::ChunksAreClaimedInOrder, CROSSED_CHUNKS),
        (ClaimRule::RefusedWriteIsReleased, CROSSED_CHUNKS),
        (ClaimRule::EarlierClaimsAreReleased, CROSSED_CHUNKS),
        (ClaimRule::PlacesComeAtOnce, CROSSED_PLACES),
        (ClaimRule::NewcomersStandBack, CROWD),
        (ClaimRule::ClaimsExpire, CROWD),
        (ClaimRule::ReleasesAreRemembered, CROSSED_CHUNKS),
    ];
    let needless = rules.into_iter().filter(|(rule, sessions)| {
        (0..8 * SEEDS).all(|seed| makes_progress(Some(*rule), sessions, seed))
    });
    assert_eq!(needless.map(|(rule, _)| rule).collect::<Vec<_>>(), []);
}
