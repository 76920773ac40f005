//! The ends of waits, and searches for deadlocks at chosen moments.

use std::{future::pending, pin::pin, sync::Arc};

use futures::FutureExt as _;
use hypertide_meta::{CatalogWriter, MemoryCatalog, OpenTxn, catalog::Catalog};
use hypertide_runtime::backends::Protocol;
use tokio::runtime::Handle;

use super::*;
use crate::waits::{WaitRegistry, deadlock_search::search};

const ROW: LockTarget = LockTarget::Row(TableId(1));
const NEVER: Duration = Duration::from_secs(3600);

fn registry() -> Arc<WaitRegistry> {
    let catalog: Arc<dyn CatalogWriter> = Arc::new(MemoryCatalog::default());
    WaitRegistry::start(&catalog, Box::new(Vec::new), &Handle::current())
}

fn patient() -> WaitLimits {
    WaitLimits {
        deadline: Instant::now() + NEVER,
        lock_timeout: Duration::ZERO,
        deadlock_timeout: NEVER,
    }
}

fn session(registry: &Arc<WaitRegistry>) -> (LockWaiter, OpenTxn) {
    let waiter = LockWaiter::new(registry);
    waiter.set_limits(patient());
    let txn = registry.catalog.begin();
    waiter.adopt(&txn);
    (waiter, txn)
}

#[tokio::test]
async fn timeouts_and_a_cancel_request_end_a_wait() {
    let registry = registry();
    let (waiter, _txn) = session(&registry);
    let end = async |limits| {
        waiter.set_limits(limits);
        let error = waiter.begin(ROW).blocked_by(Vec::new(), pending::<()>()).await.unwrap_err();
        format!(
            "{} {}",
            error.state.0,
            error.message.trim_start_matches("canceling statement due to ")
        )
    };
    let short = WaitLimits { lock_timeout: Duration::from_millis(1), ..patient() };
    assert_eq!(end(short).await, "55P03 lock timeout");
    assert_eq!(
        end(WaitLimits { deadline: Instant::now(), ..short }).await,
        "57014 statement timeout"
    );
    let role = Catalog::default().role("hypertide").unwrap();
    let seat = registry.backends.enter(&role, Protocol::Flight, None).unwrap();
    waiter.set_backend(&seat.backend);
    seat.backend.cancel();
    assert_eq!(end(patient()).await, "57014 user request");
    assert!(registry.report().waits.is_empty());
}

#[tokio::test]
async fn a_free_turn_is_granted_even_after_the_limit() {
    let (waiter, _txn) = session(&registry());
    let deadline = Instant::now();
    waiter.set_limits(WaitLimits { deadline, ..patient() });
    let turns = tokio::sync::Mutex::new(());
    let held = turns.lock().await;
    assert_eq!(waiter.wait_for(ROW, turns.lock()).await.unwrap_err().state.0, "57014");
    drop(held);
    // These outlast the task's budget.
    for _ in 0..1000 {
        drop(waiter.wait_for(ROW, turns.lock()).await.unwrap());
    }
}

/// Event between the survey that shows a cycle and its confirmation.
#[derive(Clone, Copy, PartialEq)]
enum MeanwhileEvent {
    Nothing,
    /// A look that had begun before still shows the blocker; the next one does not.
    LateLook,
    /// A wait ends, and its session begins another.
    NewWait,
    TransactionEnds,
}

/// Returns the number of victims among two sessions whose last looks have found each other.
async fn victims_after(event: MeanwhileEvent) -> usize {
    let registry = registry();
    let (one, first) = session(&registry);
    let (other, second) = session(&registry);
    let blockers = [&second, &first].map(|txn| vec![Blocker::Transaction(txn.id())]);
    let mut waits = [one.begin(ROW), other.begin(ROW)];
    let look = |waits: &mut [LockWait; 2]| {
        waits.iter_mut().zip(&blockers).for_each(|(wait, found)| wait.note_look(found.clone()));
    };
    look(&mut waits);
    let ids: Vec<u64> = registry.report().waits.iter().map(|wait| wait.id).collect();
    let mut searching = pin!(search(&registry, &ids));
    assert!(searching.as_mut().now_or_never().is_none(), "old looks confirm nothing");
    look(&mut waits);
    let early = tokio::time::timeout(Duration::from_millis(30), &mut searching).await;
    assert!(early.is_err(), "these looks may have begun before the survey");
    match event {
        MeanwhileEvent::NewWait => waits[1] = other.begin(ROW),
        MeanwhileEvent::TransactionEnds => drop(first),
        MeanwhileEvent::Nothing | MeanwhileEvent::LateLook => {}
    }
    look(&mut waits);
    if event == MeanwhileEvent::LateLook {
        waits[1].note_look(Vec::new());
    }
    searching.await;
    let errors = waits.iter_mut().filter_map(|wait| wait.failure().now_or_never());
    errors.filter(|error| error.state.0 == "40P01").count()
}

#[tokio::test]
async fn only_a_cycle_of_the_same_waits_with_fresh_looks_has_a_victim() {
    assert_eq!(victims_after(MeanwhileEvent::Nothing).await, 1);
    assert_eq!(victims_after(MeanwhileEvent::LateLook).await, 0);
    assert_eq!(victims_after(MeanwhileEvent::NewWait).await, 0);
    assert_eq!(victims_after(MeanwhileEvent::TransactionEnds).await, 0);
}
