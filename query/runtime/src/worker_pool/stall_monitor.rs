//! Keeps a runtime polling its sockets and timers while one of its threads computes.
//!
//! In tokio, the thread that receives an event runs its task, and no sleeping thread takes over the polling. One long parse
//! would so delay all clients. The monitor wakes another thread if one stays busy for a whole [`LOOK_INTERVAL`]. A look reads a
//! counter of each thread; an idle runtime causes none.

use std::{
    io,
    sync::{Arc, OnceLock, Weak},
    thread::{self, Thread},
    time::Duration,
};

use tokio::runtime::{Builder, Handle, Runtime};

/// An event waits for at most two of these.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// Builds a runtime with a monitor thread, which ends with it.
pub(super) fn build_monitored(mut builder: Builder) -> io::Result<Runtime> {
    let monitor = Arc::new(OnceLock::<Thread>::new());
    let woken = Arc::clone(&monitor);
    let wake = move || woken.get().into_iter().for_each(Thread::unpark);
    let runtime = builder.on_thread_unpark(wake.clone()).on_thread_stop(wake).build()?;
    // The runtime drops this task before its last thread stops.
    let handle = Arc::new(runtime.handle().clone());
    let watched = Arc::downgrade(&handle);
    runtime.spawn(async move {
        let _handle = handle;
        std::future::pending::<()>().await;
    });
    let thread = thread::Builder::new()
        .name("stall-monitor".to_owned())
        .spawn(move || watch_workers(&watched))?;
    monitor.get_or_init(|| thread.thread().clone());
    Ok(runtime)
}

fn watch_workers(runtime: &Weak<Handle>) {
    let mut busy_before = Vec::new();
    loop {
        thread::sleep(LOOK_INTERVAL);
        let Some(handle) = runtime.upgrade() else { return };
        let metrics = handle.metrics();
        // The count of a thread rises when it falls asleep and when it wakes, so it is even while the thread works.
        let counts =
            (0..metrics.num_workers()).map(|at| (at, metrics.worker_park_unpark_count(at)));
        let busy: Vec<_> = counts.filter(|(_, count)| count.is_multiple_of(2)).collect();
        if busy.iter().any(|worker| busy_before.contains(worker)) {
            handle.spawn(async {});
        }
        if busy.is_empty() {
            thread::park();
        }
        busy_before = busy;
    }
}
