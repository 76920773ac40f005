//! A bounded cache for plans. It evicts the entries that were not used during a generation.

use std::{
    collections::HashMap,
    fmt,
    hash::Hash,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// Number of entries after which a new generation usually begins.
const GENERATION_ENTRIES: usize = 256;
/// Time after which the next entry begins one, too. An entry that is used more rarely saves less than its memory is worth.
const GENERATION_TIME: Duration = Duration::from_secs(60);

/// A map with at most two generations of `N` entries, shared by threads.
pub struct GenerationCache<K, V, const N: usize = GENERATION_ENTRIES>(
    Mutex<CacheGenerations<K, V>>,
);

struct CacheGenerations<K, V> {
    current: HashMap<K, V>,
    previous: HashMap<K, V>,
    current_since: Instant,
}

impl<K: Eq + Hash, V: Clone, const N: usize> GenerationCache<K, V, N> {
    /// Returns the value of a key, and keeps it for another generation.
    pub fn get(&self, key: &K) -> Option<V> {
        let mut entries = self.lock();
        if let Some(value) = entries.current.get(key) {
            return Some(value.clone());
        }
        let (key, value) = entries.previous.remove_entry(key)?;
        drop(entries);
        self.insert(key, value.clone());
        Some(value)
    }

    /// Adds or replaces the value of a key.
    pub fn insert(&self, key: K, value: V) {
        let mut entries = self.lock();
        let CacheGenerations { current, previous, current_since } = &mut *entries;
        let is_over = current.len() >= N || current_since.elapsed() >= GENERATION_TIME;
        let evicted = is_over.then(|| {
            *current_since = Instant::now();
            std::mem::replace(previous, std::mem::take(current))
        });
        current.insert(key, value);
        // Freeing plans takes long, so other threads need not wait for it.
        drop(entries);
        drop(evicted);
    }

    fn lock(&self) -> MutexGuard<'_, CacheGenerations<K, V>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K, V, const N: usize> Default for GenerationCache<K, V, N> {
    fn default() -> Self {
        Self(Mutex::new(CacheGenerations {
            current: HashMap::new(),
            previous: HashMap::new(),
            current_since: Instant::now(),
        }))
    }
}

impl<K, V, const N: usize> fmt::Debug for GenerationCache<K, V, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GenerationCache").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_in_use_stay_and_others_go() {
        let cache = GenerationCache::<_, _>::default();
        for key in 0..5 * GENERATION_ENTRIES {
            cache.insert(key, key);
            assert_eq!(cache.get(&0), Some(0));
        }
        assert_eq!(cache.get(&1), None);
        let entries = cache.lock();
        assert!(entries.current.len() + entries.previous.len() <= 2 * GENERATION_ENTRIES);
    }

    #[test]
    fn a_cache_that_fills_slowly_keeps_only_the_last_minutes() {
        let cache = GenerationCache::<_, _>::default();
        for key in 0..4 {
            cache.insert(key, key);
            assert_eq!(cache.get(&0), Some(0));
            cache.lock().current_since -= GENERATION_TIME;
        }
        let entries = cache.lock();
        let keys = entries.current.keys().chain(entries.previous.keys());
        assert_eq!(Vec::from_iter(std::collections::BTreeSet::from_iter(keys)), [&0, &2, &3]);
    }
}
