//! The search for deadlocks whose victims wait on this access node.
//!
//! The nodes answer a survey at different moments, and with old looks at the locks, so a cycle in it is only a suspicion. It is
//! confirmed if the same waits still form one after each has looked again. A session keeps its locks while it waits, so all those
//! edges then exist together.
//!
//! A search costs one call to each access node, for all waits of this one, and time in proportion to the edges.

use std::{sync::Arc, time::Duration};

use hypertide_meta::catalog::{Catalog, LockKey};
use hypertide_runtime::Error;

use super::{
    LockTarget, WaitRegistry,
    survey::{SessionKey, SessionQuestion, SessionSurvey},
    wait_graph::WaitGraph,
};

/// Least time between two searches.
const SEARCH_PAUSE: Duration = Duration::from_millis(50);
const DEADLOCK_DETECTED: &str = "40P01";

/// Searches whenever that is due, until no session of this node waits.
pub(super) async fn keep_searching(registry: Arc<WaitRegistry>) {
    loop {
        tokio::time::sleep(SEARCH_PAUSE).await;
        let Some(expired) = registry.take_due_waits() else { return };
        if !expired.is_empty() {
            search(&registry, &expired).await;
        }
    }
}

/// Ends those of the `expired` waits that are victims.
pub(super) async fn search(registry: &WaitRegistry, expired: &[u64]) {
    let first = registry.survey(|_| Some(SessionQuestion::Waits)).await;
    let suspected = WaitGraph::of(&first);
    let mut deadlocks = suspected.deadlocks();
    deadlocks.retain(|found| {
        found.victim.0 == registry.own && expired.contains(&suspected.wait_of(found.victim).id)
    });
    let confirm = |node| {
        let members =
            deadlocks.iter().flat_map(|found| &found.members).filter(|member| member.0 == node);
        let ids: Vec<u64> = members.map(|member| suspected.wait_of(*member).id).collect();
        (!ids.is_empty()).then_some(SessionQuestion::Confirm(ids))
    };
    let second = registry.survey(confirm).await;
    let confirmed = WaitGraph::of(&second);
    for found in deadlocks {
        let Some(cycle) = confirmed.cycle_through(found.victim) else { continue };
        let detail = describe_cycle(&cycle, &confirmed, &second, &registry.catalog.image().catalog);
        let error = Error::of(DEADLOCK_DETECTED, "deadlock detected").with_detail(&detail);
        if registry.fail_wait(confirmed.wait_of(found.victim).id, error) {
            tracing::info!(?detail, "ending a deadlock");
        }
    }
}

fn describe_cycle(
    cycle: &[SessionKey],
    graph: &WaitGraph<'_>,
    survey: &SessionSurvey,
    catalog: &Catalog,
) -> String {
    let pid = |session: &SessionKey| {
        survey.pid(*session).expect("a confirmed wait is older than its report")
    };
    let lines = cycle.iter().zip(cycle.iter().cycle().skip(1)).map(|(waiter, blocker)| {
        let lock = describe_lock(graph.wait_of(*waiter).target, catalog);
        format!("Process {} waits for {lock}; blocked by process {}.", pid(waiter), pid(blocker))
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn describe_lock(target: LockTarget, catalog: &Catalog) -> String {
    let relation = |id| match catalog.table(id) {
        Some(table) => format!("relation \"{}\"", table.name),
        None => format!("relation {id}"),
    };
    match target {
        LockTarget::Row(table) | LockTarget::Key(LockKey::ParentKey(table, _), _) => {
            format!("a row of {}", relation(table))
        }
        LockTarget::Key(LockKey::Chunks(table, _), _) => format!("chunks of {}", relation(table)),
        LockTarget::Key(LockKey::Table(table), mode) => {
            format!("{} on {}", mode.name(), relation(table))
        }
        LockTarget::Key(LockKey::Advisory { key, is_pair: false, .. }, mode) => {
            format!("{} on advisory lock {key}", mode.name())
        }
        LockTarget::Key(LockKey::Advisory { key, is_pair: true, .. }, mode) => {
            format!("{} on advisory lock ({}, {})", mode.name(), key >> 32, key as i32)
        }
    }
}
