//! Sessions of one access node whose changes of single rows commit in groups, while a transaction block holds one row for a time.

use super::*;

const STEP: Duration = Duration::from_millis(4);
/// The block holds its row for the first third of the steps. In the last third, no statement may run alone.
const THIRD_STEPS: u32 = 600;
const HELD_ROW: u64 = 1;
const SESSION_ROWS: [u64; 8] = [1, 1, 1, 1, 1, 1, 2, 2];
const FREE_ROW_TIME_MAX: Duration = Duration::from_secs(1);
const GROUP_ATTEMPTS: u32 = 3;
const REGROUP_PATIENCE: Duration = Duration::from_millis(500);

/// A rule that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GroupRule {
    GroupsClaimNothing,
    RefusedGroupsSplit,
    NewcomersAwaitLoneStatements,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GroupViolation {
    FreeRowDelayed,
    RowStaysAlone,
}

enum PointPhase {
    Arriving,
    Queued,
    InGroup,
    Alone(ModelStatement),
}

struct PointSession {
    row: u64,
    began: Instant,
    phase: PointPhase,
}

struct GroupWorld {
    omitted: Option<GroupRule>,
    replica: ClaimWorld,
    sessions: Vec<PointSession>,
    /// The transaction of the running group, and its refusals so far.
    group: Option<(ModelStatement, u32)>,
}

impl GroupWorld {
    fn advance_session(&mut self, at: usize) {
        let row = self.sessions[at].row;
        let has_lone = self.sessions.iter().any(|other| other.row == row && other.is_alone());
        let awaits = has_lone && self.omitted != Some(GroupRule::NewcomersAwaitLoneStatements);
        let session = &mut self.sessions[at];
        match &mut session.phase {
            PointPhase::Arriving if !awaits => session.phase = PointPhase::Queued,
            PointPhase::Arriving if self.replica.now >= session.began + REGROUP_PATIENCE => {
                session.leave_groups(&mut self.replica);
            }
            PointPhase::Alone(statement) => {
                if try_commit(&mut self.replica, statement) {
                    *session = PointSession::new(row, self.replica.now);
                }
            }
            PointPhase::Arriving | PointPhase::Queued | PointPhase::InGroup => {}
        }
    }

    fn advance_group(&mut self) {
        let Some((mut statement, refusals)) = self.group.take() else { return self.begin_group() };
        let members =
            self.sessions.iter_mut().filter(|one| matches!(one.phase, PointPhase::InGroup));
        if try_commit(&mut self.replica, &mut statement) {
            members.for_each(|member| *member = PointSession::new(member.row, self.replica.now));
        } else if !matches!(statement.phase, StatementPhase::Claiming(..))
            || self.omitted == Some(GroupRule::GroupsClaimNothing)
        {
            self.group = Some((statement, refusals));
        } else if refusals + 1 < GROUP_ATTEMPTS
            || self.omitted == Some(GroupRule::RefusedGroupsSplit)
        {
            self.group = Some((self.replica.begin(statement.rows), refusals + 1));
        } else {
            members.for_each(|member| member.leave_groups(&mut self.replica));
        }
    }

    fn begin_group(&mut self) {
        let mut rows = Vec::new();
        for session in
            self.sessions.iter_mut().filter(|one| matches!(one.phase, PointPhase::Queued))
        {
            session.phase = PointPhase::InGroup;
            rows.push(session.row);
        }
        self.group = (!rows.is_empty()).then(|| (self.replica.begin(statement_of(&rows)), 0));
    }
}

impl PointSession {
    fn new(row: u64, began: Instant) -> Self {
        Self { row, began, phase: PointPhase::Arriving }
    }

    fn is_alone(&self) -> bool {
        matches!(self.phase, PointPhase::Alone(_))
    }

    fn leave_groups(&mut self, replica: &mut ClaimWorld) {
        self.phase = PointPhase::Alone(replica.begin(statement_of(&[self.row])));
    }
}

fn statement_of(rows: &[u64]) -> StatementRows {
    match sorted(rows)[..] {
        [1] => &[(1, &[1])],
        [2] => &[(1, &[2])],
        _ => &[(1, &[1, 2])],
    }
}

/// Takes the next step of a statement, and returns true if that was its commit.
fn try_commit(replica: &mut ClaimWorld, statement: &mut ModelStatement) -> bool {
    let txn = statement.txn;
    replica.advance(statement);
    statement.txn != txn
}

fn find_violation(omitted: Option<GroupRule>, seed: u64) -> Option<GroupViolation> {
    let mut replica = ClaimWorld::new(None, seed);
    let mut block = replica.begin(statement_of(&[HELD_ROW]));
    replica.advance(&mut block);
    let sessions = SESSION_ROWS.map(|row| PointSession::new(row, replica.now)).into();
    let mut world = GroupWorld { omitted, replica, sessions, group: None };
    (0..3 * THIRD_STEPS).find_map(|step| {
        world.replica.now += STEP;
        if step == THIRD_STEPS {
            assert!(try_commit(&mut world.replica, &mut block));
        }
        for at in 0..SESSION_ROWS.len() {
            if world.replica.random.random_bool(0.7) {
                world.advance_session(at);
            }
        }
        world.advance_group();
        world.sessions.iter().find_map(|session| {
            if session.row != HELD_ROW && world.replica.now >= session.began + FREE_ROW_TIME_MAX {
                return Some(GroupViolation::FreeRowDelayed);
            }
            (step >= 2 * THIRD_STEPS && session.is_alone()).then_some(GroupViolation::RowStaysAlone)
        })
    })
}

#[test]
fn a_held_row_delays_no_other_and_returns_to_groups() {
    assert_eq!((0..SEEDS).find_map(|seed| find_violation(None, seed)), None);
}

#[test]
fn each_rule_of_groups_is_needed() {
    for (rule, expected) in [
        (GroupRule::GroupsClaimNothing, GroupViolation::FreeRowDelayed),
        (GroupRule::RefusedGroupsSplit, GroupViolation::FreeRowDelayed),
        (GroupRule::NewcomersAwaitLoneStatements, GroupViolation::RowStaysAlone),
    ] {
        let found = (0..SEEDS).find_map(|seed| find_violation(Some(rule), seed));
        assert_eq!(found, Some(expected), "{rule:?}");
    }
}
