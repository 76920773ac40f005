//! Reserves of sequence values, from which an access node serves all its sessions without a command in the log.
//!
//! ```text
//!    handed out   |     reserve     |   free
//!  ------------- last ------------- end ----------->     the catalog's position is `end`
//! ```
//!
//! - A node takes exactly the values that it needs until a *streak* of calls shows that the sequence is busy. It then also
//!   reserves as many values as the streak has used. The log has them before any session does, so a crash only leaves a gap.
//! - When the calls pause, the node gives back the rest, and the catalog's position is exact again.
//! - `setval` and ALTER SEQUENCE void all reserves by raising [`Sequence::reserve_epoch`]. A node trusts its copy of the
//!   catalog only for one [`LEASE`] after a read barrier, and these statements wait that long before they answer.
//! - A call at another node ends the streak, so that a lone client sees ascending values wherever it connects. The streak goes
//!   on for concurrent sessions and within one transaction: otherwise two busy nodes would never get a reserve.
//!
//! Each sequence in use has one task, which wakes once in each [`PAUSE`] and removes the entry of an unused sequence.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, Instant},
};

use hypertide_meta::{
    CatalogWriter,
    catalog::{Catalog, Command, Outcome, Reject, Sequence, SequenceMove, SequencePosition},
};
use hypertide_proto::{ids::TableId, version::ClusterVersion};
use hypertide_runtime::Error;

/// Calls of a streak that take no reserve.
const EXACT_CALLS: u64 = 32;
/// Maximum number of values in a reserve, and so in the gap that a crash leaves.
const RESERVE_VALUES_MAX: u64 = 4096;
/// A reserve has at most one in this many of the remaining values, so that the sequence does not end early for other nodes.
const REMAINDER_SHARE: u64 = 256;
/// Time for which a read barrier confirms a reserve.
const LEASE: Duration = Duration::from_millis(100);
/// Time without a call that ends a streak.
const PAUSE: Duration = Duration::from_millis(250);
/// Time limit for giving back a reserve after a pause.
const GIVE_BACK_TIMEOUT: Duration = Duration::from_secs(1);

/// The sequences that the sessions of an access node are using.
#[derive(Debug)]
pub struct SequenceReserves {
    /// The replicated catalog, never that of a transaction block.
    catalog: Arc<dyn CatalogWriter>,
    active: Mutex<BTreeMap<TableId, Arc<ActiveSequence>>>,
    pause: Duration,
}

/// One call for values of a sequence.
#[derive(Clone, Copy, Debug)]
pub struct ValueRequest {
    pub sequence: TableId,
    pub count: usize,
    /// Start of the calling transaction, which identifies it well enough to continue a streak.
    pub transaction_start: i64,
    pub deadline: Instant,
}

/// Successive values of a sequence.
#[derive(Clone, Copy, Debug, Default)]
pub struct ValueRun {
    first: i64,
    increment: i64,
    pub count: u64,
}

#[derive(Debug, Default)]
struct ActiveSequence {
    /// Held while the node asks the catalog, so that it hands out values in their order.
    turn: tokio::sync::Mutex<()>,
    supply: Mutex<ValueSupply>,
}

#[derive(Debug, Default)]
struct ValueSupply {
    reserve: Option<ValueReserve>,
    streak: CallStreak,
    /// True if a call was served since the last test for a pause.
    was_called: bool,
}

/// The values of the node's last command. It has no unused ones if the command took exactly those of a call.
#[derive(Clone, Copy, Debug)]
struct ValueReserve {
    unused: ValueRun,
    /// The position at which the command left the sequence.
    end: i64,
    epoch: Option<u64>,
    /// The local catalog has all commands that were committed before this time.
    confirmed: Instant,
}

/// Calls that followed each other without a pause.
#[derive(Debug, Default)]
struct CallStreak {
    calls: u64,
    values: u64,
    last_transaction: Option<i64>,
    has_concurrent_calls: bool,
}

impl SequenceReserves {
    pub fn new(catalog: Arc<dyn CatalogWriter>) -> Arc<Self> {
        Arc::new(Self { catalog, active: Mutex::default(), pause: PAUSE })
    }

    /// Returns true if a sequence can have reserves. With CACHE each session has its own values, and with CYCLE a position
    /// does not show that others have taken values.
    pub fn can_serve(catalog: &Catalog, sequence: &Sequence) -> bool {
        catalog.cluster_version() >= ClusterVersion::SMALL_WRITES
            && sequence.options.cache == 1
            && !sequence.options.cycle
    }

    /// Returns the next values of a sequence. Dropping the future can leave a gap.
    pub async fn take_values(self: &Arc<Self>, request: ValueRequest) -> Result<Vec<i64>, Error> {
        let called = Instant::now();
        let active = self.activate(request.sequence);
        let mut values = Vec::with_capacity(request.count);
        if !self.serve(&active, request, called, &mut values) {
            Box::pin(self.serve_in_turn(&active, request, called, &mut values)).await?;
        }
        Ok(values)
    }

    /// Returns the position of a sequence in `catalog`, without the values that this node has reserved and not used.
    pub fn used_position(&self, catalog: &Catalog, id: TableId) -> Option<SequencePosition> {
        let position = catalog.sequence_position(id)?;
        let reserve = self.find_active(id).and_then(|active| lock(&active.supply).reserve);
        let own = reserve.filter(|own| own.is_valid(catalog, id) && own.is_newest(catalog, id));
        Some(own.map_or(position, |own| SequencePosition { last_value: own.last(), ..position }))
    }

    /// Gives back this node's reserve and voids those of the others. ALTER SEQUENCE then continues after the last used value,
    /// and every later `nextval` moves the position, by which a transaction block detects it.
    pub async fn recall(&self, id: TableId, deadline: Instant) -> Result<(), Error> {
        if let Some(active) = self.find_active(id) {
            let _turn = active.wait_for_turn(deadline).await?;
            self.give_back(&active, id, deadline).await?;
        }
        if was_reserved(&self.catalog.image().catalog, id) {
            self.propose_move(id, SequenceMove::Recall, deadline).await?;
        }
        Ok(())
    }

    fn find_active(&self, id: TableId) -> Option<Arc<ActiveSequence>> {
        lock(&self.active).get(&id).cloned()
    }

    fn activate(self: &Arc<Self>, id: TableId) -> Arc<ActiveSequence> {
        Arc::clone(lock(&self.active).entry(id).or_insert_with(|| {
            tokio::spawn(watch_for_pauses(Arc::downgrade(self), id, self.pause));
            Arc::default()
        }))
    }

    /// Moves values from the reserve to `values`. Returns true if these are complete.
    fn serve(
        &self,
        active: &ActiveSequence,
        request: ValueRequest,
        called: Instant,
        values: &mut Vec<i64>,
    ) -> bool {
        let supply = &mut *lock(&active.supply);
        if let Some(reserve) = supply.reserve.as_mut().filter(|own| own.unused.count > 0) {
            let catalog = &self.catalog.image().catalog;
            let is_usable = reserve.is_valid(catalog, request.sequence)
                && (reserve.is_newest(catalog, request.sequence) || supply.streak.goes_on(request));
            if !is_usable {
                *supply = ValueSupply::default();
            } else if called < reserve.confirmed + LEASE {
                reserve.unused.move_into(values, request.count);
            }
        }
        supply.complete_call(request, values)
    }

    /// Completes `values` by confirming or refilling the reserve, unless an earlier call does so meanwhile.
    async fn serve_in_turn(
        &self,
        active: &ActiveSequence,
        request: ValueRequest,
        called: Instant,
        values: &mut Vec<i64>,
    ) -> Result<(), Error> {
        if active.turn.try_lock().is_err() {
            lock(&active.supply).streak.has_concurrent_calls = true;
        }
        let _turn = active.wait_for_turn(request.deadline).await?;
        // Each round but one for the barrier adds a value.
        while !self.serve(active, request, called, values) {
            let has_values = lock(&active.supply).reserve.is_some_and(|own| own.unused.count > 0);
            if has_values {
                let confirmed = Instant::now();
                self.catalog.barrier(request.deadline).await?;
                if let Some(reserve) = &mut lock(&active.supply).reserve {
                    reserve.confirmed = confirmed;
                }
            } else {
                self.refill(active, request, values).await?;
            }
        }
        Ok(())
    }

    /// Takes the missing values from the catalog, and a new reserve if the streak is long enough.
    async fn refill(
        &self,
        active: &ActiveSequence,
        request: ValueRequest,
        values: &mut Vec<i64>,
    ) -> Result<(), Error> {
        let ValueRequest { sequence: id, count, deadline, .. } = request;
        let confirmed = Instant::now();
        let image = self.catalog.image();
        let sequence = image.catalog.sequence(id).ok_or(Reject::UnknownTable(id))?;
        let missing = (count - values.len()) as u64;
        let spare = lock(&active.supply).next_reserve_size(sequence);
        // If the epoch rises before the command is applied, the reserve is merely void from the start.
        let (how, epoch) = match spare {
            0 => (SequenceMove::Take(missing), sequence.reserve_epoch),
            _ => (SequenceMove::Reserve(missing + spare), sequence.reserve_epoch.or(Some(0))),
        };
        let (index, outcome) = self.propose_move(id, how, deadline).await?;
        if spare > 0 {
            self.catalog.applied(index, deadline).await?;
        }
        let mut unused = ValueRun::of_outcome(&outcome)?;
        let mut supply = lock(&active.supply);
        let follows = supply.reserve.is_some_and(|old| old.unused.first == unused.first);
        if !follows && !supply.streak.goes_on(request) {
            supply.streak = CallStreak::default();
        }
        let end = unused.last();
        unused.move_into(values, count);
        supply.reserve = Some(ValueReserve { unused, end, epoch, confirmed });
        Ok(())
    }

    /// Ends the streak, and returns the unused values to the catalog. The caller holds the turn.
    async fn give_back(
        &self,
        active: &ActiveSequence,
        id: TableId,
        deadline: Instant,
    ) -> Result<(), Error> {
        let Some(how) = lock(&active.supply).end_streak() else { return Ok(()) };
        self.propose_move(id, how, deadline).await.map(drop)
    }

    /// Ends the streak of a sequence without recent calls; without a streak, removes its entry and returns false.
    async fn test_for_pause(&self, id: TableId) -> bool {
        let active = self.find_active(id).expect("only this task removes the entry");
        let Ok(_turn) = active.turn.try_lock() else { return true };
        if std::mem::take(&mut lock(&active.supply).was_called) {
            return true;
        }
        let had_streak = lock(&active.supply).streak.calls > 0;
        if let Err(error) = self.give_back(&active, id, Instant::now() + GIVE_BACK_TIMEOUT).await {
            tracing::debug!("the unused values of sequence {id} may leave a gap: {error}");
        }
        let mut all = lock(&self.active);
        // The map and this task hold one reference each; any other belongs to a call.
        let is_needed = had_streak || Arc::strong_count(&active) > 2;
        if !is_needed {
            all.remove(&id);
        }
        is_needed
    }

    async fn propose_move(
        &self,
        sequence: TableId,
        how: SequenceMove,
        deadline: Instant,
    ) -> Result<(u64, Outcome), Error> {
        let command = Command::MoveSequence { sequence, how };
        let (index, answer) = self.catalog.propose(command, deadline).await?;
        Ok((index, answer?))
    }
}

impl ActiveSequence {
    async fn wait_for_turn(
        &self,
        deadline: Instant,
    ) -> Result<tokio::sync::MutexGuard<'_, ()>, hypertide_meta::Error> {
        tokio::time::timeout_at(deadline.into(), self.turn.lock()).await.map_err(|_| {
            let reason = "an earlier request for values of the sequence has no answer";
            hypertide_meta::Error::Unavailable(reason.to_owned())
        })
    }
}

impl ValueSupply {
    /// Adds a call to the streak and returns true, if it has all its values.
    fn complete_call(&mut self, request: ValueRequest, values: &[i64]) -> bool {
        let is_complete = values.len() == request.count;
        if is_complete {
            self.was_called = true;
            self.streak.calls += 1;
            self.streak.values += request.count as u64;
            self.streak.last_transaction = Some(request.transaction_start);
        }
        is_complete
    }

    fn next_reserve_size(&self, sequence: &Sequence) -> u64 {
        let Some(old) = self.reserve.filter(|_| self.streak.calls >= EXACT_CALLS) else { return 0 };
        let options = &sequence.options;
        let remaining = old.end.abs_diff(options.end()) / options.increment.unsigned_abs();
        self.streak.values.min(RESERVE_VALUES_MAX).min(remaining / REMAINDER_SHARE)
    }

    /// Empties the reserve, and returns the command that gives back its values, if it had any.
    fn end_streak(&mut self) -> Option<SequenceMove> {
        self.streak = CallStreak::default();
        let reserve = self.reserve.as_mut().filter(|own| own.unused.count > 0)?;
        reserve.unused.count = 0;
        let epoch = reserve.epoch.expect("only `Reserve` takes spare values");
        Some(SequenceMove::GiveBack { epoch, end: reserve.end, last: reserve.last() })
    }
}

impl ValueReserve {
    /// Returns the value that was handed out last.
    const fn last(&self) -> i64 {
        self.unused.first.wrapping_sub(self.unused.increment)
    }

    fn is_valid(&self, catalog: &Catalog, id: TableId) -> bool {
        catalog.sequence(id).is_some_and(|sequence| sequence.reserve_epoch == self.epoch)
    }

    /// Returns true if nobody has taken later values.
    fn is_newest(&self, catalog: &Catalog, id: TableId) -> bool {
        catalog.sequence_position(id).is_some_and(|position| position.last_value == self.end)
    }
}

impl CallStreak {
    /// Returns true if a call continues the streak even after another node has taken values.
    fn goes_on(&self, request: ValueRequest) -> bool {
        self.has_concurrent_calls || self.last_transaction == Some(request.transaction_start)
    }
}

impl ValueRun {
    /// Returns the values with which the catalog has answered a command.
    pub fn of_outcome(outcome: &Outcome) -> Result<Self, Error> {
        let &Outcome::Values { first, increment, count } = outcome else {
            return Err(Error::of("XX000", "the catalog returned no values of the sequence"));
        };
        Ok(Self { first, increment, count })
    }

    /// Moves values to `values` until that has `wanted` of them.
    pub fn move_into(&mut self, values: &mut Vec<i64>, wanted: usize) {
        while self.count > 0 && values.len() < wanted {
            values.push(self.first);
            // Only the value after the last one can overflow.
            self.first = self.first.wrapping_add(self.increment);
            self.count -= 1;
        }
    }

    /// Returns the last value of a run that is not empty. The product may overflow, but the sum is exact.
    const fn last(&self) -> i64 {
        self.first.wrapping_add(self.increment.wrapping_mul((self.count - 1).cast_signed()))
    }
}

/// Waits until no access node uses a reserve that a committed change of these sequences has voided.
pub async fn outlast_leases(catalog: &Catalog, changed: &[TableId]) {
    if changed.iter().any(|id| was_reserved(catalog, *id)) {
        tokio::time::sleep(LEASE).await;
    }
}

fn was_reserved(catalog: &Catalog, id: TableId) -> bool {
    catalog.sequence(id).is_some_and(|sequence| sequence.reserve_epoch.is_some())
}

async fn watch_for_pauses(reserves: Weak<SequenceReserves>, id: TableId, pause: Duration) {
    loop {
        tokio::time::sleep(pause).await;
        let Some(reserves) = reserves.upgrade() else { return };
        if !reserves.test_for_pause(id).await {
            return;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
