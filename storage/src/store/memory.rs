//! Memory budget for rows. Writers wait until their rows fit, and rewrites of segments for the rows that they sort.
//!
//! Only flushes free the memory of writers, and they take none from the budget. So neither writers nor rewrites can
//! block them.

use std::{
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::sync::Notify;

/// The memory budget of a store.
#[derive(Debug)]
pub(crate) struct Memory {
    limit: usize,
    used: AtomicUsize,
    waiting: AtomicUsize,
    /// Wakes writers.
    freed: Notify,
    /// Wakes threads in [`Memory::reserve`]. The lock orders their checks and the notifications.
    reserving: Mutex<()>,
    freed_for_threads: Condvar,
}

/// Bytes taken from a budget; returned on drop.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    bytes: usize,
    memory: Option<Arc<Memory>>,
}

impl Memory {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            freed: Notify::new(),
            reserving: Mutex::default(),
            freed_for_threads: Condvar::new(),
        })
    }

    /// Takes bytes regardless of the limit, for rows that are already durable or pending.
    pub(crate) fn take(self: &Arc<Self>, bytes: usize) -> Charge {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Charge { bytes, memory: Some(Arc::clone(self)) }
    }

    /// Waits until the bytes fit and takes them; `None` on timeout. The first charge always fits, whatever its size.
    pub(crate) async fn wait(self: &Arc<Self>, bytes: usize, patience: Duration) -> Option<Charge> {
        let taken = async {
            loop {
                let freed = self.freed.notified();
                let fits = |used: usize| {
                    (used == 0 || used.saturating_add(bytes) <= self.limit).then(|| used + bytes)
                };
                if self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok() {
                    return;
                }
                let _waiter = Waiter::of(self);
                freed.await;
            }
        };
        tokio::time::timeout(patience, taken).await.ok()?;
        Some(Charge { bytes, memory: Some(Arc::clone(self)) })
    }

    /// Waits until `wanted` bytes fit, and takes them. After half of `patience`, takes what fits, but no less than
    /// `least`; `None` if not even that fits in the end. The first charge always fits. Blocking.
    pub(crate) fn reserve(
        self: &Arc<Self>,
        least: usize,
        wanted: usize,
        patience: Duration,
    ) -> Option<Charge> {
        let started = Instant::now();
        let mut reserving = self.lock_reserving();
        loop {
            let waited = started.elapsed();
            let (enough, until) = match waited < patience / 2 {
                true => (wanted, patience / 2),
                false => (least, patience),
            };
            if let Some(bytes) = self.take_between(enough, wanted) {
                return Some(Charge { bytes, memory: Some(Arc::clone(self)) });
            }
            if waited >= patience {
                return None;
            }
            let woken = self.freed_for_threads.wait_timeout(reserving, until - waited);
            reserving = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Takes as many bytes as fit, within these bounds. Returns their number; `None` if too few fit.
    fn take_between(&self, least: usize, most: usize) -> Option<usize> {
        let fitting = |used: usize| match self.limit.saturating_sub(used).min(most) {
            fitting if fitting >= least => Some(fitting),
            _ => (used == 0).then_some(least),
        };
        let take = |used: usize| fitting(used).map(|bytes| used + bytes);
        let before = self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, take).ok()?;
        fitting(before)
    }

    fn lock_reserving(&self) -> MutexGuard<'_, ()> {
        self.reserving.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) const fn limit(&self) -> usize {
        self.limit
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns true if writers are waiting.
    pub(crate) fn has_waiters(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Returns true if writers are waiting, or are about to.
    pub(crate) fn scarce(&self) -> bool {
        self.has_waiters() || self.used() > self.limit / 2
    }
}

impl Charge {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes bytes from the same budget as a charge of their own; `None` if memory is scarce.
    pub(crate) fn take_spare(&self, bytes: usize) -> Option<Self> {
        self.memory.as_ref().filter(|memory| !memory.scarce()).map(|memory| memory.take(bytes))
    }

    /// Takes more bytes, regardless of the limit.
    pub(crate) fn grow(&mut self, bytes: usize) {
        if let Some(memory) = &self.memory {
            memory.used.fetch_add(bytes, Ordering::Relaxed);
            self.bytes += bytes;
        }
    }

    /// Moves `bytes` of this charge, or all of it if smaller, into a new charge.
    pub(crate) fn split(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self { bytes, memory: self.memory.as_ref().map(Arc::clone) }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if let Some(memory) = &self.memory
            && self.bytes > 0
        {
            memory.used.fetch_sub(self.bytes, Ordering::Relaxed);
            memory.freed.notify_waiters();
            let _ordered = memory.lock_reserving();
            memory.freed_for_threads.notify_all();
        }
    }
}

/// Counts a waiting writer until the wait ends in any way.
struct Waiter<'a>(&'a Memory);

impl<'a> Waiter<'a> {
    fn of(memory: &'a Memory) -> Self {
        memory.waiting.fetch_add(1, Ordering::Relaxed);
        Self(memory)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn charges_wait_for_room_and_give_it_back() {
        let memory = Memory::new(100);
        let patience = Duration::from_secs(10);
        let large = memory.wait(500, patience).await.expect("the first always fits");
        assert!(memory.scarce());
        assert!(memory.wait(1, Duration::from_millis(1)).await.is_none());
        let waiting = tokio::spawn({
            let memory = Arc::clone(&memory);
            async move { memory.wait(60, patience).await }
        });
        drop(large);
        let mut charge = waiting.await.expect("it does not panic").expect("there is room now");
        let part = charge.split(20);
        assert_eq!((charge.bytes(), part.bytes(), memory.used()), (40, 20, 60));
        drop(charge);
        assert_eq!(memory.used(), 20);
        drop(part);
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn a_rewrite_takes_what_fits_and_wakes_when_there_is_more() {
        let memory = Memory::new(100);
        let patience = Duration::from_secs(60);
        let bytes = |charge: Option<Charge>| charge.map(|charge| charge.bytes());
        assert_eq!(bytes(memory.reserve(10, 80, patience)), Some(80));
        assert_eq!(bytes(memory.reserve(500, 500, patience)), Some(500), "the first always fits");
        let rows = memory.take(70);
        assert_eq!(bytes(memory.reserve(10, 80, Duration::ZERO)), Some(30));
        assert_eq!(bytes(memory.reserve(31, 80, Duration::ZERO)), None);
        assert_eq!(memory.used(), 70);
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| bytes(memory.reserve(80, 80, patience)));
            drop(rows);
            assert_eq!(waiting.join().expect("it does not panic"), Some(80));
        });
    }
}
