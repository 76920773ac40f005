//! Model of a shared read barrier over the real [`LogHints`]: all interleavings of a routine with a rival at another access node, and
//! with the catalog of the routine's own node.
//!
//! The routine must see each commit of the rival that it can know of. Without any one rule, it misses one.

use std::collections::HashSet;

use hypertide_meta::{Image, LogHints, catalog::Catalog};
use hypertide_proto::{ids::Csn, wire::storage::PrepareReply};

/// Number of commits of the rival, and of answers that the routine gets.
const COMMITS: u64 = 2;
const ANSWERS: usize = 2;

/// An answer that can tell the routine of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum AnswerKind {
    /// To a command, which follows all commits in the log.
    Command,
    /// To a `Prepare`. The data node names the latest commit that it has applied.
    Prepared,
    /// A refusal, or the answer of an older data node.
    Unnamed,
}

/// A rule that a run leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum OmittedRule {
    Hint(AnswerKind),
    BarrierSettlesOnlyEarlierDoubts,
    ClientEndsSharing,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct BarrierWorld {
    omitted: Option<OmittedRule>,
    /// The last entry in the log, at the data node, and in the local catalog.
    logged: u64,
    decided: u64,
    applied: u64,
    /// The answers so far, each with the entry that it reflects.
    answers: Vec<(AnswerKind, u64)>,
    /// The last entry that the session can know of.
    known: u64,
    /// For a barrier under way, the entry that the leader has named, and the number of earlier answers.
    passing: Option<(u64, usize)>,
    /// The number of answers before the barrier that may be shared.
    shared: Option<usize>,
}

impl BarrierWorld {
    fn obeys(&self, rule: OmittedRule) -> bool {
        self.omitted != Some(rule)
    }

    /// Returns true if the next statement of the routine reads the local catalog.
    fn may_share(&self) -> bool {
        let Some(earlier) = self.shared.filter(|_| self.passing.is_none()) else { return false };
        let hints = LogHints::default();
        let note = |&(kind, entry): &(AnswerKind, u64)| match kind {
            _ if !self.obeys(OmittedRule::Hint(kind)) => {}
            AnswerKind::Command => hints.note_entry(entry),
            AnswerKind::Prepared => hints.note_prepared(Some(&PrepareReply {
                latest_csn: Some(Csn::at(entry, 0).0),
                ..PrepareReply::default()
            })),
            AnswerKind::Unnamed => hints.note_prepared(None),
        };
        let (before, after) = self.answers.split_at(earlier);
        before.iter().for_each(note);
        let settled = hints.doubts();
        after.iter().for_each(note);
        hints.are_within(&Image { applied: self.applied, catalog: Catalog::default() }, settled)
    }

    fn successors(&self) -> Vec<Self> {
        let mut next = Vec::new();
        let mut step = |is_enabled: bool, change: &dyn Fn(&mut Self)| {
            if is_enabled {
                change(next.push_mut(self.clone()));
            }
        };
        step(self.logged < COMMITS, &|world| world.logged += 1);
        step(self.decided < self.logged, &|world| world.decided += 1);
        step(self.applied < self.logged, &|world| world.applied += 1);
        for kind in [AnswerKind::Command, AnswerKind::Prepared, AnswerKind::Unnamed] {
            let entry = if kind == AnswerKind::Command { self.logged } else { self.decided };
            step(self.answers.len() < ANSWERS, &|world| {
                world.answers.push((kind, entry));
                world.known = world.known.max(entry);
            });
        }
        // The client may have heard of any commit when it sends its next message.
        step(self.passing.is_none() && self.known < self.logged, &|world| {
            world.known = world.logged;
            world.shared.take_if(|_| self.obeys(OmittedRule::ClientEndsSharing));
        });
        match self.passing {
            None => step(!self.may_share(), &|world| {
                world.passing = Some((world.logged, world.answers.len()));
            }),
            Some((entry, earlier)) => step(self.applied >= entry, &|world| {
                let settles_earlier = self.obeys(OmittedRule::BarrierSettlesOnlyEarlierDoubts);
                world.shared = Some(if settles_earlier { earlier } else { self.answers.len() });
                world.passing = None;
            }),
        }
        next
    }
}

/// Returns the number of states in which the routine shares a barrier and lacks a commit, or one in which it knows of that.
fn explore(omitted: Option<OmittedRule>) -> Result<usize, BarrierWorld> {
    let mut open = vec![BarrierWorld { omitted, ..BarrierWorld::default() }];
    let (mut seen, mut lagging) = (HashSet::new(), 0);
    while let Some(world) = open.pop() {
        if world.may_share() && world.applied < world.logged {
            if world.known > world.applied {
                return Err(world);
            }
            lagging += 1;
        }
        open.extend(world.successors().into_iter().filter(|next| seen.insert(next.clone())));
    }
    Ok(lagging)
}

#[test]
fn a_routine_sees_each_commit_that_it_can_know_of() {
    let lagging = explore(None).expect("it misses none");
    assert!(lagging > 50, "only {lagging} states lack a commit");
}

#[test]
fn each_rule_of_sharing_is_needed() {
    for rule in [
        OmittedRule::Hint(AnswerKind::Command),
        OmittedRule::Hint(AnswerKind::Prepared),
        OmittedRule::Hint(AnswerKind::Unnamed),
        OmittedRule::BarrierSettlesOnlyEarlierDoubts,
        OmittedRule::ClientEndsSharing,
    ] {
        assert!(explore(Some(rule)).is_err(), "without {rule:?}");
    }
}
