//! Divides work among short-lived threads.
//!
//! Each thread is joined: dropping its handle would detach it, which can crash in glibc if it exits at that moment.

use std::{panic::resume_unwind, thread};

/// Applies a function to all items, on this thread and up to `helpers` others. It does their work if they cannot start.
pub(crate) fn map_in_parallel<T: Sync, R: Send>(
    thread_name: &str,
    items: &[T],
    helpers: usize,
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let run = |share: &[T]| share.iter().map(&work).collect::<Vec<_>>();
    let mut shares = items.chunks(items.len().div_ceil(helpers + 1).max(1));
    let own = shares.next().unwrap_or_default();
    thread::scope(|scope| {
        let others: Vec<_> = shares
            .map(|share| {
                (
                    share,
                    thread::Builder::new()
                        .name(thread_name.into())
                        .spawn_scoped(scope, || run(share)),
                )
            })
            .collect();
        let mut all = run(own);
        for (share, helper) in others {
            all.extend(helper.map_or_else(
                |_| run(share),
                |helper| helper.join().unwrap_or_else(|panic| resume_unwind(panic)),
            ));
        }
        all
    })
}
