//! The queue in which large queries wait for the memory of an access node, in the order of their arrival.

use std::{sync::Arc, time::Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{Error, backends::Backend, metrics};

/// Large queries for each core that run at a time, at most.
const QUERIES_PER_CORE: usize = 2;

/// The memory for which a query waits.
#[derive(Clone, Copy, Debug)]
pub enum MemoryNeed {
    /// An estimate. It counts as half of the memory at most, since operators spill.
    Bytes(usize),
    All,
}

/// Divides the memory into equal places, of which a query takes one or more.
#[derive(Debug)]
pub struct AdmissionQueue {
    free: Arc<Semaphore>,
    places: usize,
    place_bytes: usize,
}

impl AdmissionQueue {
    pub fn new(memory_bytes: usize, cores: usize) -> Self {
        let places = cores * QUERIES_PER_CORE;
        Self {
            free: Arc::new(Semaphore::new(places)),
            places,
            place_bytes: (memory_bytes / places).max(1),
        }
    }

    /// Waits until a query may run. It keeps its places until the result is dropped.
    pub async fn enter(
        &self,
        need: MemoryNeed,
        backend: Option<&Backend>,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, Error> {
        let places = match need {
            MemoryNeed::Bytes(bytes) => bytes.div_ceil(self.place_bytes).min(self.places / 2),
            MemoryNeed::All => self.places,
        } as u32;
        if let Ok(taken) = Arc::clone(&self.free).try_acquire_many_owned(places) {
            return Ok(taken);
        }
        metrics::query_queued();
        let _shown = backend.inspect(|own| own.set_queued(true)).map(QueuedBackend);
        match tokio::time::timeout_at(
            deadline.into(),
            Arc::clone(&self.free).acquire_many_owned(places),
        )
        .await
        {
            Ok(taken) => Ok(taken.expect("the semaphore is never closed")),
            Err(_) => Err(Error::of("57014", "canceling statement due to statement timeout")),
        }
    }
}

struct QueuedBackend<'a>(&'a Backend);

impl Drop for QueuedBackend<'_> {
    fn drop(&mut self) {
        self.0.set_queued(false);
    }
}
