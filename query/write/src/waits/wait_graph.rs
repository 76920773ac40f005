//! The graph of sessions that wait for each other, its deadlocks, and their victims.
//!
//! Every access node that sees a deadlock chooses the same victim, so that they need not agree on one.

use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry};

use super::survey::{SessionKey, SessionSurvey, WaitReport};

type SessionSet = BTreeSet<SessionKey>;

/// The waiting sessions of a survey.
#[derive(Debug)]
pub(super) struct WaitGraph<'a>(BTreeMap<SessionKey, GraphVertex<'a>>);

#[derive(Debug)]
struct GraphVertex<'a> {
    /// The oldest wait of the session. A parallel plan may have others, which take its place when it ends.
    wait: &'a WaitReport,
    blockers: SessionSet,
}

/// Sessions of which each waits, through the others, for itself.
#[derive(Debug)]
pub(super) struct FoundDeadlock {
    pub(super) victim: SessionKey,
    pub(super) members: SessionSet,
}

impl<'a> WaitGraph<'a> {
    pub(super) fn of(survey: &'a SessionSurvey) -> Self {
        let mut vertices = BTreeMap::new();
        for (session, wait) in survey.waits() {
            let holders = survey.blocking_sessions(session, &wait.blockers);
            let awaited = holders.iter().filter_map(|holder| survey.awaited_session(*holder));
            let blockers: SessionSet = awaited.chain(holders.iter().copied()).collect();
            vertices.entry(session).or_insert(GraphVertex { wait, blockers });
        }
        Self(vertices)
    }

    /// Returns the wait of a session of the graph.
    pub(super) fn wait_of(&self, session: SessionKey) -> &'a WaitReport {
        self.0.get(&session).expect("only waiting sessions are on cycles").wait
    }

    /// Returns the deadlocks, which have no members in common. One that needs several victims gets the next in a later search.
    pub(super) fn deadlocks(&self) -> Vec<FoundDeadlock> {
        let mut rest: SessionSet = self.0.keys().copied().collect();
        let mut found = Vec::new();
        while let Some(start) = self.session_on_cycle(&rest) {
            let reached = search_from(start, |session| self.blockers(session).collect());
            let waiters = |blocker| {
                let waits = |waiter: &SessionKey| {
                    self.0.get(waiter).is_some_and(|own| own.blockers.contains(&blocker))
                };
                reached.keys().copied().filter(waits).collect()
            };
            let members: SessionSet = search_from(start, waiters).into_keys().collect();
            rest.retain(|session| !members.contains(session));
            found.push(FoundDeadlock { victim: self.choose_victim(&members), members });
        }
        found
    }

    /// Returns the shortest cycle through a session, which comes first. Each waits for the next.
    pub(super) fn cycle_through(&self, start: SessionKey) -> Option<Vec<SessionKey>> {
        let reached = search_from(start, |session| self.blockers(session).collect());
        let mut cycle = vec![*reached.get(&start)?];
        while let Some(last) = cycle.last().filter(|last| **last != start) {
            cycle.push(*reached.get(last)?);
        }
        cycle.reverse();
        Some(cycle)
    }

    /// Chooses as PostgreSQL does: the first session whose `deadlock_timeout` ends after the cycle has closed. Sessions whose
    /// end would leave a cycle, such as those that only stand in a queue, count only if there are no others.
    fn choose_victim(&self, members: &SessionSet) -> SessionKey {
        let cycle = members.first().and_then(|first| self.cycle_through(*first));
        let cycle = cycle.expect("every member is on a cycle");
        let ends_all = |session: &SessionKey| {
            self.session_on_cycle(&(members - &SessionSet::from([*session]))).is_none()
        };
        let sufficient: Vec<_> = cycle.iter().copied().filter(ends_all).collect();
        let candidates = if sufficient.is_empty() { cycle } else { sufficient };
        let closed = candidates.iter().map(|session| self.wait_of(*session).began).max();
        let expiries =
            candidates.into_iter().map(|session| (self.wait_of(session).expiry, session));
        let first =
            expiries.min_by_key(|(expiry, session)| (Some(*expiry) < closed, *expiry, *session));
        first.expect("a cycle has members").1
    }

    /// Returns a session on a cycle that stays within `among`, by a depth-first search.
    fn session_on_cycle(&self, among: &SessionSet) -> Option<SessionKey> {
        let mut unvisited = among.clone();
        while let Some(root) = unvisited.pop_first() {
            let mut on_path = SessionSet::from([root]);
            let mut path = vec![(root, self.blockers(root))];
            while let Some((session, blockers)) = path.last_mut() {
                let Some(next) = blockers.next() else {
                    on_path.remove(session);
                    path.pop();
                    continue;
                };
                if on_path.contains(&next) {
                    return Some(next);
                }
                if unvisited.remove(&next) {
                    on_path.insert(next);
                    path.push((next, self.blockers(next)));
                }
            }
        }
        None
    }

    fn blockers(&self, session: SessionKey) -> impl Iterator<Item = SessionKey> {
        self.0.get(&session).into_iter().flat_map(|vertex| &vertex.blockers).copied()
    }
}

/// Returns the sessions that one or more steps lead to, each with its predecessor on a shortest path.
fn search_from(
    start: SessionKey,
    step: impl Fn(SessionKey) -> Vec<SessionKey>,
) -> BTreeMap<SessionKey, SessionKey> {
    let mut reached = BTreeMap::new();
    let mut queue = VecDeque::from([start]);
    while let Some(session) = queue.pop_front() {
        for next in step(session) {
            if let Entry::Vacant(new) = reached.entry(next) {
                new.insert(session);
                queue.push_back(next);
            }
        }
    }
    reached
}

#[cfg(test)]
mod tests;
