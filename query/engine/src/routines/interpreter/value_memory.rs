//! Accounts for the variables and results of routines.

use std::sync::{Arc, atomic::Ordering};

use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use hypertide_runtime::Error;

use crate::{Engine, Session, session::routines::SharedRoutineState};

/// Limit for all calls of one session, in bytes and as a share of the node's memory for queries. An expression may need several
/// times the size of its operands.
const SESSION_BYTES_MAX: usize = 256 << 20;
const MEMORY_SHARE: usize = 4;
/// Unit of reservations, so that most assignments need none.
const RESERVED_UNIT_BYTES: usize = 16 << 10;

/// The memory of one call.
pub(in crate::routines) struct ValueMemory {
    used: usize,
    reservation: Option<MemoryReservation>,
    engine: Arc<Engine>,
    shared: Arc<SharedRoutineState>,
}

impl ValueMemory {
    pub(in crate::routines) fn new(session: &Session) -> Self {
        Self {
            used: 0,
            reservation: None,
            engine: Arc::clone(&session.engine),
            shared: Arc::clone(&session.routines.shared),
        }
    }

    /// Accounts for a value of `new` bytes in the place of one of `old` bytes. Changes nothing if it fails.
    pub(in crate::routines) fn replace(&mut self, old: usize, new: usize) -> Result<(), Error> {
        let used = self.used - old + new;
        let wanted = used - used % RESERVED_UNIT_BYTES;
        let held = self.held();
        if wanted != held {
            let limit = SESSION_BYTES_MAX.min(self.engine.config.memory_bytes / MEMORY_SHARE);
            if wanted > held
                && self.shared.value_bytes.load(Ordering::Relaxed) - held + wanted > limit
            {
                let mib = limit >> 20;
                return Err(Error::of("53200", format_args!("out of memory: the variables and results of a session's routines may take {mib} MiB"))
                    .with_hint("Keep large data in a table."));
            }
            let register = || {
                MemoryConsumer::new("the variables of a routine")
                    .register(&self.engine.runtime.memory_pool)
            };
            self.reservation.get_or_insert_with(register).try_resize(wanted)?;
            self.shared.value_bytes.fetch_add(wanted.wrapping_sub(held), Ordering::Relaxed);
        }
        self.used = used;
        Ok(())
    }

    pub(super) const fn is_large(&self) -> bool {
        self.used > SESSION_BYTES_MAX / 16
    }

    fn held(&self) -> usize {
        self.reservation.as_ref().map_or(0, MemoryReservation::size)
    }
}

impl Drop for ValueMemory {
    fn drop(&mut self) {
        self.shared.value_bytes.fetch_sub(self.held(), Ordering::Relaxed);
    }
}
