//! The functions `nextval`, `setval`, `currval` and `lastval`, and the values that a session has taken from sequences.
//!
//! `nextval` takes the values for a whole batch of rows at once, usually from the [`SequenceReserves`] of the access node. For a
//! sequence with CACHE or CYCLE, and one that the transaction block defines, the session asks the catalog itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch},
    datatypes::{Int64Type, Schema, UInt32Type},
};
use datafusion::datasource::MemTable;
use futures::FutureExt as _;
use hypertide_distributed::Snapshot;
use hypertide_meta::{
    Image,
    catalog::{
        Catalog, Command, Outcome, Privilege, Reject, Relation, Sequence, SequenceMove,
        SequencePosition,
    },
};
use hypertide_proto::{acl::AclMode, ids::TableId, schema::Column};
use hypertide_runtime::{
    Error,
    access::{Object, Right, Rights},
};
use hypertide_sql::pg_types::catalog::catalog;
use hypertide_system_catalog::{columns::SEQUENCE_COLUMNS, pg_catalog};
use hypertide_write::sequence_reserves::{
    SequenceReserves, ValueRequest, ValueRun, outlast_leases,
};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::Frame;
use crate::{Engine, Session};

/// The values that a session has taken. It forgets those of dropped sequences at its next `nextval` of a new one.
#[derive(Debug, Default)]
pub(crate) struct TakenValues(Mutex<TakenState>);

#[derive(Debug, Default)]
struct TakenState {
    /// The value that `currval` returns for each sequence.
    current: BTreeMap<TableId, i64>,
    /// The sequence of the last `nextval`.
    last: Option<TableId>,
    /// Values that are not used yet, with the version of their sequence.
    cached: BTreeMap<TableId, (u32, ValueRun)>,
    /// The engine of the session's open block, if that has DDL.
    staging: Weak<Engine>,
}

/// Numbers of a statement's calls for each sequence; `None` stands for that of `lastval`.
///
/// PostgreSQL alternates between `nextval` and `currval` row by row. A statement that repeats both, and cannot run
/// row by row, would get other values.
#[derive(Debug, Default)]
pub(super) struct SequenceCalls {
    counts: Mutex<BTreeMap<Option<TableId>, CallCounts>>,
    /// Texts of the defaults that the statement uses.
    defaults: Mutex<BTreeSet<String>>,
    is_row_by_row: AtomicBool,
}

#[derive(Debug, Default)]
struct CallCounts {
    taken: usize,
    read: usize,
}

impl SequenceCalls {
    pub(super) fn bound_defaults(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.defaults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts calls, and refuses them if the statement both takes and reads values of the sequence more than once.
    fn count(&self, sequence: Option<TableId>, calls: CallCounts) -> Result<(), Error> {
        let mut all = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let CallCounts { taken, read } = all.entry(sequence).or_default();
        *taken += calls.taken;
        *read += calls.read;
        match *taken > 1 && *read > 1 && !self.is_row_by_row.load(Ordering::Relaxed) {
            true => Err(Error::unsupported(
                "repeating currval or lastval in a statement that repeats nextval",
            )
            .with_hint("Call nextval in a subquery, and use its column twice.")),
            false => Ok(()),
        }
    }
}

impl Frame {
    /// Records that the calls of the statement run row by row.
    pub(crate) fn note_ordered_calls(&self) {
        self.facts.sequence_calls.is_row_by_row.store(true, Ordering::Relaxed);
    }

    /// Returns the context for a cursor whose block has begun to change definitions since its DECLARE.
    fn after_later_ddl(&self) -> Option<Self> {
        let staging = self.facts.taken_values.lock().staging.upgrade();
        let engine = staging
            .filter(|_| self.statement.is_fetched_in_parts && self.engine.staged.is_none())?;
        let mut frame = self.clone();
        frame.engine = engine;
        Some(frame)
    }
}

impl TakenValues {
    /// Notes the engine that the session uses from now on.
    pub(super) fn follow_engine(&self, engine: &Arc<Engine>) {
        self.lock().staging =
            engine.staged.as_ref().map_or_else(Weak::new, |_| Arc::downgrade(engine));
    }

    /// Forgets all values, for DISCARD.
    pub(crate) fn clear(&self) {
        *self.lock() = TakenState::default();
    }

    /// Notes values of `nextval` for `currval` and `lastval`.
    fn note_taken(&self, catalog: &Catalog, sequence: TableId, values: &[i64]) {
        let Some(last) = values.last() else { return };
        let mut taken = self.lock();
        taken.last = Some(sequence);
        if taken.current.insert(sequence, *last).is_none() {
            taken.current.retain(|id, _| catalog.sequence(*id).is_some());
            taken.cached.retain(|id, _| catalog.sequence(*id).is_some());
        }
    }

    fn lock(&self) -> MutexGuard<'_, TakenState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the row that `SELECT * FROM sequence` reads.
pub(super) fn position_row(frame: &Frame, sequence: &Sequence) -> Result<MemTable, Error> {
    let position = frame.engine.sequences.used_position(&frame.snapshot.image.catalog, sequence.id);
    let position = position.ok_or_else(|| Reject::SequenceLost(sequence.header.name.clone()))?;
    let fields =
        SEQUENCE_COLUMNS.map(|(name, pg_type)| pg_type.field(name, catalog().arrow_type(pg_type)));
    let columns: Vec<ArrayRef> = vec![
        Arc::new(Int64Array::from(vec![position.last_value])),
        Arc::new(Int64Array::from(vec![0])),
        Arc::new(BooleanArray::from(vec![position.is_called])),
    ];
    let row = RecordBatch::try_new(Arc::new(Schema::new(fields.to_vec())), columns)?;
    Ok(MemTable::try_new(row.schema(), vec![vec![row]])?)
}

/// Takes the next `count` values of a sequence, as `nextval` does in the default of a column.
pub(crate) async fn next_values(
    frame: &Frame,
    sequence: &Sequence,
    count: usize,
) -> Result<Vec<i64>, Error> {
    check_default(&frame.rights, &frame.snapshot.image.catalog, sequence)?;
    check_change(frame, "nextval()")?;
    for counted in [Some(sequence.id), None] {
        frame.facts.sequence_calls.count(counted, CallCounts { taken: count, read: 0 })?;
    }
    let catalog = &frame.snapshot.image.catalog;
    let values = if is_shared(&frame.engine, catalog, sequence) {
        let request = ValueRequest {
            sequence: sequence.id,
            count,
            transaction_start: frame.transaction_start,
            deadline: command_deadline(frame),
        };
        frame.engine.sequences.take_values(request).await?
    } else {
        Box::pin(take_for_session(frame, sequence, count)).await?
    };
    frame.facts.taken_values.note_taken(catalog, sequence.id, &values);
    Ok(values)
}

impl Session {
    /// Like [`next_values`], for a statement that may write and calls neither `currval` nor `lastval`. Usually needs no frame.
    pub(crate) async fn next_values(
        &self,
        image: &Arc<Image>,
        sequence: &Sequence,
        count: usize,
    ) -> Result<Vec<i64>, Error> {
        if !is_shared(&self.engine, &image.catalog, sequence) {
            let frame = self.frame_of(Snapshot::newest_of(Arc::clone(image)))?;
            return Box::pin(next_values(&frame, sequence, count)).await;
        }
        check_default(&*self.rights(image)?, &image.catalog, sequence)?;
        let request = ValueRequest {
            sequence: sequence.id,
            count,
            transaction_start: self.transaction_start(),
            deadline: self.commit_deadline(),
        };
        let values = self.engine.sequences.take_values(request).await?;
        self.login.taken_values.note_taken(&image.catalog, sequence.id, &values);
        Ok(values)
    }
}

/// Returns true if the reserves of the access node serve a sequence.
fn is_shared(engine: &Engine, catalog: &Catalog, sequence: &Sequence) -> bool {
    SequenceReserves::can_serve(catalog, sequence)
        && !engine.staged.as_ref().is_some_and(|block| block.defines_sequence(sequence.id))
}

/// Takes values from the session's cache, and the missing ones from the catalog.
async fn take_for_session(
    frame: &Frame,
    sequence: &Sequence,
    count: usize,
) -> Result<Vec<i64>, Error> {
    let taken = &frame.facts.taken_values;
    let cached = taken
        .lock()
        .cached
        .remove(&sequence.id)
        .filter(|(version, _)| *version == sequence.version);
    let mut run = cached.map_or_else(ValueRun::default, |(_, run)| run);
    // A rollback of DDL can set back the sequence, after which it would return cached values again.
    let least =
        if frame.engine.staged.is_some() { 1 } else { sequence.options.cache.unsigned_abs() };
    let mut values = Vec::with_capacity(count);
    run.move_into(&mut values, count);
    while values.len() < count {
        let how = SequenceMove::Take(least.max((count - values.len()) as u64));
        run = ValueRun::of_outcome(&move_sequence(frame, sequence, how).await?)?;
        run.move_into(&mut values, count);
    }
    if run.count > 0 {
        taken.lock().cached.insert(sequence.id, (sequence.version, run));
    }
    Ok(values)
}

pub(super) fn nextval(
    frame: &Frame,
    arguments: &[ArrayRef],
    rows: usize,
) -> Result<Int64Array, Error> {
    let later = frame.after_later_ddl();
    let frame = later.as_ref().unwrap_or(frame);
    let sequences = sequences_of(frame, arguments)?;
    let mut values = Vec::with_capacity(rows);
    for same in
        sequences.chunk_by(|one, other| one.map(|one| one.id) == other.map(|other| other.id))
    {
        let Some(Some(sequence)) = same.first() else {
            values.extend(same.iter().map(|_| None));
            continue;
        };
        if !frame
            .facts
            .sequence_calls
            .bound_defaults()
            .iter()
            .any(|default| default.contains(&sequence.next_value_call()))
        {
            check_either(&frame.rights, Right::Update, sequence)?;
        }
        let mut taking = pin!(next_values(frame, sequence, same.len()));
        // The reserves usually have the values, so that no other thread has to take over.
        let taken = taking.as_mut().now_or_never().unwrap_or_else(|| wait_for(taking))?;
        values.extend(taken.into_iter().map(Some));
    }
    Ok(values.into())
}

pub(super) fn setval(
    frame: &Frame,
    arguments: &[ArrayRef],
    _rows: usize,
) -> Result<Int64Array, Error> {
    let values =
        arguments.get(1).expect("the binder has resolved the call").as_primitive::<Int64Type>();
    let called = arguments.get(2).map(|called| called.as_boolean());
    let calls = sequences_of(frame, arguments)?.into_iter().zip(values).enumerate();
    let results = calls.map(|(row, call)| {
        let is_called =
            called.map_or(Some(true), |called| called.is_valid(row).then(|| called.value(row)));
        let ((Some(sequence), Some(last_value)), Some(is_called)) = (call, is_called) else {
            return Ok(None);
        };
        set_position(frame, sequence, SequencePosition { last_value, is_called })
            .map(|()| Some(last_value))
    });
    results.collect()
}

fn set_position(
    frame: &Frame,
    sequence: &Sequence,
    position: SequencePosition,
) -> Result<(), Error> {
    frame.rights.check(Right::Update, Relation::Sequence(sequence).into())?;
    check_change(frame, "setval()")?;
    let (value, name, min, max) =
        (position.last_value, &sequence.header.name, sequence.options.min, sequence.options.max);
    if !(min..=max).contains(&value) {
        let message = format_args!(
            "setval: value {value} is out of bounds for sequence \"{name}\" ({min}..{max})"
        );
        return Err(Error::of("22003", message));
    }
    let later = frame.after_later_ddl();
    wait_for(move_sequence(
        later.as_ref().unwrap_or(frame),
        sequence,
        SequenceMove::Set(position),
    ))?;
    let mut taken = frame.facts.taken_values.lock();
    taken.cached.remove(&sequence.id);
    if position.is_called {
        taken.current.insert(sequence.id, value);
    }
    Ok(())
}

pub(super) fn currval(
    frame: &Frame,
    arguments: &[ArrayRef],
    _rows: usize,
) -> Result<Int64Array, Error> {
    let current = |sequence: &Sequence| {
        frame.facts.sequence_calls.count(Some(sequence.id), CallCounts { taken: 0, read: 1 })?;
        current_value(frame, sequence)?.ok_or_else(|| {
            let name = &sequence.header.name;
            Error::of(
                "55000",
                format_args!("currval of sequence \"{name}\" is not yet defined in this session"),
            )
        })
    };
    sequences_of(frame, arguments)?
        .into_iter()
        .map(|sequence| sequence.map(current).transpose())
        .collect()
}

pub(super) fn lastval(
    frame: &Frame,
    _arguments: &[ArrayRef],
    rows: usize,
) -> Result<Int64Array, Error> {
    frame.facts.sequence_calls.count(None, CallCounts { taken: 0, read: rows })?;
    let last = frame.facts.taken_values.lock().last;
    let sequence = last.and_then(|id| frame.snapshot.image.catalog.sequence(id));
    let value = sequence.map(|sequence| current_value(frame, sequence)).transpose()?.flatten();
    let value =
        value.ok_or_else(|| Error::of("55000", "lastval is not yet defined in this session"))?;
    Ok(Int64Array::from_value(value, rows))
}

/// Returns the value that the session has taken last. Members of `pg_write_all_data` may read it, too.
fn current_value(frame: &Frame, sequence: &Sequence) -> Result<Option<i64>, Error> {
    if !frame.rights.inherits_from(Privilege::WriteAllData.name()) {
        check_either(&frame.rights, Right::Read, sequence)?;
    }
    Ok(frame.facts.taken_values.lock().current.get(&sequence.id).copied())
}

/// Returns the sequence that the first argument names in each row; `None` for NULL.
fn sequences_of<'a>(
    frame: &'a Frame,
    arguments: &[ArrayRef],
) -> Result<Vec<Option<&'a Sequence>>, Error> {
    let find = |oid| match pg_catalog::relation(&frame.snapshot.image, oid) {
        Some(Relation::Sequence(sequence)) => Ok(sequence),
        Some(other) => Err(Error::wrong_kind(other.name(), "sequence")),
        None => Err(Error::of("42P01", format_args!("sequence with OID {oid} does not exist"))),
    };
    let oids =
        arguments.first().expect("the binder has resolved the call").as_primitive::<UInt32Type>();
    oids.iter().map(|oid| oid.map(find).transpose()).collect()
}

/// Notes that the statement uses the default of a column, whose calls of `nextval` need fewer rights than the client's.
pub(super) fn note_bound_default(frame: &Frame, column: &Column) {
    if !frame.rights.is_superuser() {
        frame.facts.sequence_calls.bound_defaults().extend(column.effective_default().cloned());
    }
}

/// Refuses a role that has neither USAGE nor the other right.
fn check_either(rights: &Rights, other: Right, sequence: &Sequence) -> Result<(), Error> {
    let object = Relation::Sequence(sequence).into();
    rights.check(if rights.allows(other, object) { other } else { Right::Usage }, object)
}

/// Refuses `nextval` in a default. It needs no USAGE on the schema, and for an identity only the right to write its table.
fn check_default(rights: &Rights, catalog: &Catalog, sequence: &Sequence) -> Result<(), Error> {
    let object: Object<'_> = Relation::Sequence(sequence).into();
    let writes_identity = || {
        let table = sequence.owned_by.as_ref().and_then(|column| catalog.relation(column.table));
        catalog.is_identity_sequence(sequence)
            && table.is_some_and(|table| {
                rights.has_any(AclMode::INSERT | AclMode::UPDATE, table.into())
            })
    };
    match rights.has_any(AclMode::USAGE | AclMode::UPDATE, object) || writes_identity() {
        true => Ok(()),
        false => Err(object.refusal(Right::Usage, rights.name())),
    }
}

fn check_change(frame: &Frame, function: &str) -> Result<(), Error> {
    match frame.facts.is_read_only {
        true => Err(Error::read_only(function)),
        false => Ok(()),
    }
}

async fn move_sequence(
    frame: &Frame,
    sequence: &Sequence,
    how: SequenceMove,
) -> Result<Outcome, Error> {
    let deadline = command_deadline(frame);
    let command = Command::MoveSequence { sequence: sequence.id, how };
    let (index, answer) = frame.engine.catalog.propose(command, deadline).await?;
    let outcome = answer?;
    if matches!(how, SequenceMove::Set(_)) {
        let image = frame.engine.catalog.applied(index, deadline).await?;
        outlast_leases(&image.catalog, &[sequence.id]).await;
    }
    Ok(outcome)
}

fn command_deadline(frame: &Frame) -> Instant {
    frame.deadline.min(Instant::now() + frame.engine.config.commit_deadline)
}

/// Waits for other nodes within a function of a query, which cannot be asynchronous. Another thread takes over the other tasks of
/// this one meanwhile.
pub(crate) fn wait_for<T>(answer: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let runtime = Handle::try_current()
        .ok()
        .filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    let runtime = runtime.ok_or_else(|| {
        Error::unsupported("a function of sequences, sizes or locks in this place")
    })?;
    tokio::task::block_in_place(|| runtime.block_on(answer))
}
