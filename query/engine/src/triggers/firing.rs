//! The triggers of one table during a statement.
//!
//! | BEFORE triggers | Functions run | Rows are written |
//! |---|---|---|
//! | only assign to NEW | as expressions over a batch | in batches |
//! | cannot use the table | for each row | in batches |
//! | may use the table | for each row | one by one, so that the next call sees them |

use std::{collections::BTreeMap, mem::take, ops::Range, sync::Arc};

use arrow::{
    array::{BooleanArray, RecordBatch},
    compute::{concat_batches, filter_record_batch},
};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use futures::TryStreamExt as _;
use hypertide_meta::catalog::{Relation, Table, Trigger};
use hypertide_proto::{schema::Column, trigger::TriggerEvent};
use hypertide_runtime::Error;
use hypertide_write::{kept_rows::KeptRows, spool::RowStream, writer::Writer};

use super::{
    PlannedEvents, RowVersions,
    after_queue::{AfterQueue, QueuedRows},
    prepared_trigger::{BATCH_ROWS_MIN, PreparedTrigger},
    row_stages::RowStages,
    row_versions::null_rows,
};
use crate::{
    Session,
    dml::row_rules::warn_of_replaced_values,
    session::{
        Frame,
        routines::{lock, transition_table::transition_table, value::size_of_values},
    },
};

/// Number of rows whose results are joined into one batch. Until then, each is a batch of its own.
const CALLED_ROWS_MAX: usize = 2048;
/// Greatest number of rows for which one call can stand. A plan could reorder more.
const BATCH_ROWS_MAX: usize = 4096;
/// Approximate maximum size of these rows.
const CALLED_BYTES_MAX: usize = 1 << 20;

/// The state of a table's triggers.
#[derive(Debug)]
pub(super) struct TableTriggers {
    pub(super) table: Arc<Table>,
    frame: Frame,
    is_replica: bool,
    /// The role of BEFORE triggers, unless it is the current user.
    role: Option<String>,
    /// The triggers of all parts of the statement so far. Their positions are their numbers.
    prepared: Vec<PreparedTrigger>,
    /// Numbers of the triggers of the running part, ordered by name.
    chosen: Vec<usize>,
    /// The events whose BEFORE STATEMENT triggers have fired.
    begun: Vec<TriggerEvent>,
    /// True if a BEFORE STATEMENT trigger has written to the table, and the running part changes existing rows.
    is_changed_by_trigger: bool,
    /// The stages and the frame of the running part, if it runs row by row.
    pub(super) stages: Option<(RowStages, Frame)>,
    /// Its current row, for which the conditions of AFTER triggers wait until it is written.
    unwritten: Vec<RowVersions>,
    queue: AfterQueue,
    /// The rows of transition tables, with their memory.
    transitions: BTreeMap<TriggerEvent, Vec<RowVersions>>,
    memory: MemoryReservation,
}

/// The triggers of the running part of a statement, and the session that runs their functions.
pub(crate) struct TriggerFiring<'a> {
    pub(crate) session: &'a mut Session,
    pub(super) triggers: &'a mut TableTriggers,
}

impl TableTriggers {
    pub(super) fn new(session: &Session, frame: &Frame, table: &Arc<Table>) -> Self {
        let memory = MemoryConsumer::new("the rows of a trigger");
        Self {
            table: Arc::clone(table),
            frame: frame.clone(),
            is_replica: session.is_replica(),
            role: None,
            prepared: Vec::new(),
            chosen: Vec::new(),
            begun: Vec::new(),
            is_changed_by_trigger: false,
            stages: None,
            unwritten: Vec::new(),
            queue: AfterQueue::default(),
            transitions: BTreeMap::new(),
            memory: memory.register(frame.ctx.task().memory_pool()),
        }
    }

    /// Prepares the triggers of the next part of the statement.
    pub(super) async fn choose(&mut self, planned: &PlannedEvents<'_>) -> Result<(), Error> {
        self.chosen.clear();
        for trigger in &self.table.triggers {
            for event in &planned.events {
                if !trigger.mode.fires(self.is_replica)
                    || !planned.concerns(&self.table, trigger, *event)
                {
                    continue;
                }
                let mut all = self.prepared.iter();
                let known =
                    all.position(|one| one.event == *event && one.facts.name == trigger.name);
                self.chosen.push(known.unwrap_or(self.prepared.len()));
                if known.is_none() {
                    let new = self.prepare(trigger, *event).await?;
                    self.prepared.push(new);
                }
            }
        }
        Ok(())
    }

    /// Lets the owner of the table run the BEFORE triggers and test the conditions from now on, as for the action of a foreign key.
    pub(super) async fn run_as_owner(&mut self, session: &Session) -> Result<(), Error> {
        if self.role.is_some() || self.table.owner == session.current_user() {
            return Ok(());
        }
        self.frame =
            self.frame.as_owner_of(Relation::Table(&self.table)).with_user_of_rights(session);
        self.role = Some(self.frame.rights.name().to_owned());
        for old in take(&mut self.prepared) {
            let trigger =
                self.table.trigger(&old.facts.name).expect("it was prepared for this table");
            let new = self.prepare(trigger, old.event).await?;
            self.prepared.push(new);
        }
        Ok(())
    }

    async fn prepare(
        &self,
        trigger: &Trigger,
        event: TriggerEvent,
    ) -> Result<PreparedTrigger, Error> {
        let mut new =
            Box::pin(PreparedTrigger::new(&self.frame, &self.table, trigger, event)).await?;
        new.facts.role = self.role.clone().filter(|_| new.clauses.is_before);
        Ok(new)
    }

    /// Returns true if any trigger needs the session.
    pub(super) fn has_calls(&self) -> bool {
        self.prepared.iter().any(PreparedTrigger::is_called)
    }

    /// Runs BEFORE ROW triggers of which none needs a call.
    pub(super) async fn assign(&self, rows: &mut RowVersions) -> Result<(), Error> {
        for trigger in self.before_row(rows.event) {
            if rows.count() > 0 {
                trigger.assign(&self.frame, rows).await?;
            }
        }
        Ok(())
    }

    /// Lets the checks and conditions of a part that runs row by row see the rows and settings as they are now.
    async fn publish_changes(&self, session: &Session, writer: &mut Writer) -> Result<(), Error> {
        let Some((stages, frame)) = &self.stages else { return Ok(()) };
        frame.follow_settings(session);
        if stages.needs_snapshots {
            let snapshot = Box::pin(frame.with_writes_of(writer)).await?.snapshot;
            *lock(&self.frame.link.written_rows) = Some(snapshot.clone());
            *lock(&frame.link.written_rows) = Some(snapshot);
        }
        Ok(())
    }

    fn get(&self, number: usize) -> &PreparedTrigger {
        self.prepared.get(number).expect("it is the number of a trigger")
    }

    fn chosen(&self) -> impl Iterator<Item = &PreparedTrigger> {
        self.chosen.iter().map(|number| self.get(*number))
    }

    fn before_row(&self, event: TriggerEvent) -> Vec<&PreparedTrigger> {
        let fits = |one: &&PreparedTrigger| {
            one.event == event && one.clauses.is_before && one.clauses.is_for_row
        };
        self.chosen().filter(fits).collect()
    }

    /// Gives the triggers their transition tables.
    fn fill_transition_tables(&mut self) -> Result<(), Error> {
        for trigger in &mut self.prepared {
            let changes = self.transitions.get(&trigger.event).map_or(&[][..], Vec::as_slice);
            for (name, is_old) in
                [(&trigger.clauses.old_table, true), (&trigger.clauses.new_table, false)]
            {
                let Some(name) = name else { continue };
                let rows = changes.iter().map(|rows| if is_old { &rows.old } else { &rows.new });
                trigger
                    .facts
                    .transition_tables
                    .push((name.clone(), transition_table(&self.table, rows)?));
            }
        }
        Ok(())
    }
}

impl TriggerFiring<'_> {
    /// Returns true if the statement must pass its rows through the triggers.
    pub(super) fn needs_rows(&self) -> bool {
        let mut all = self.triggers.chosen();
        self.uses_table()
            || self.triggers.stages.is_some()
            || all.any(|one| one.clauses.is_for_row || one.clauses.has_transition_tables())
    }

    /// Returns true if a BEFORE ROW trigger or a function may use the table, or the rows that the statement changes may be outdated.
    pub(crate) fn uses_table(&self) -> bool {
        self.triggers.is_changed_by_trigger
            || self.triggers.stages.as_ref().is_some_and(|(stages, _)| stages.uses_table)
            || self.triggers.chosen().any(|one| one.uses_table() && one.clauses.is_for_row)
    }

    /// Returns true if a trigger fires before each row of an event.
    pub(crate) fn fires_before(&self, event: TriggerEvent) -> bool {
        !self.triggers.before_row(event).is_empty()
    }

    /// Returns true if a function runs before each row of an event.
    pub(crate) fn calls_before(&self, event: TriggerEvent) -> bool {
        self.triggers.before_row(event).iter().any(|one| one.is_called())
    }

    fn calls_before_rows(&self) -> bool {
        TriggerEvent::ALL.into_iter().any(|event| self.calls_before(event))
    }

    /// Reads all rows first if functions run between them: nested statements may move those of the transaction to other chunks.
    pub(crate) async fn read_ahead(&self, mut rows: RowStream) -> Result<RowStream, Error> {
        if !self.calls_before_rows() {
            return Ok(rows);
        }
        let kept = KeptRows::collect(self.triggers.frame.engine.row_limit(), &mut rows).await?;
        Ok(kept.stream())
    }

    /// Returns the number of rows that can pass the BEFORE triggers before the first of them is written.
    pub(crate) fn step_rows(&self, rows: &RecordBatch) -> usize {
        match (self.uses_table(), self.calls_before_rows()) {
            (true, _) => 1,
            (false, true) => (CALLED_BYTES_MAX * rows.num_rows() / size_of_rows(rows).max(1))
                .clamp(1, CALLED_ROWS_MAX),
            (false, false) => usize::MAX,
        }
    }

    pub(super) async fn before_statement(
        &mut self,
        writer: &mut Writer,
        events: &[TriggerEvent],
    ) -> Result<(), Error> {
        for event in events {
            if !self.triggers.begun.contains(event) {
                self.triggers.begun.push(*event);
                self.fire_for_statement(writer, *event, true).await?;
            }
        }
        self.triggers.is_changed_by_trigger =
            writer.statement.nested_writes.contains(&self.triggers.table.id)
                && events != [TriggerEvent::Insert];
        Ok(())
    }

    /// Fires the BEFORE ROW triggers, and leaves the rows that they return. The result marks these among the given rows.
    pub(crate) async fn before_rows(
        &mut self,
        writer: &mut Writer,
        rows: &mut RowVersions,
    ) -> Result<BooleanArray, Error> {
        if rows.event == TriggerEvent::Update {
            rows.clear_generated(&self.triggers.table)?;
        }
        let columns = &self.triggers.table.columns.columns;
        let has_domains =
            rows.event != TriggerEvent::Delete && columns.iter().any(Column::has_domain_rules);
        let given = has_domains.then(|| rows.clone());
        let kept = self.pass_rows(writer, rows).await?;
        if let Some(given) = given {
            let (frame, table) = (&self.triggers.frame, &self.triggers.table);
            Box::pin(warn_of_replaced_values(frame, table, &given, &rows.new)).await?;
        }
        Ok(kept)
    }

    async fn pass_rows(
        &mut self,
        writer: &mut Writer,
        rows: &mut RowVersions,
    ) -> Result<BooleanArray, Error> {
        self.triggers.publish_changes(self.session, writer).await?;
        if !self.calls_before(rows.event) {
            self.triggers.assign(rows).await?;
            return Ok(vec![true; rows.count()].into());
        }
        let memory = self.triggers.memory.new_empty();
        let mut kept = Vec::with_capacity(rows.count());
        let mut results = Vec::new();
        for at in 0..rows.count() {
            let result = self.before_row(writer, rows.slice(at, 1)).await?;
            memory.try_grow(result.as_ref().map_or(0, size_of_rows))?;
            kept.push(result.is_some());
            results.extend(result);
        }
        let kept = BooleanArray::from(kept);
        rows.old = filter_record_batch(&rows.old, &kept)?;
        rows.new = concat_batches(rows.new.schema_ref(), &results)?;
        Ok(kept)
    }

    /// Returns NEW; `None` if a trigger skips the row.
    async fn before_row(
        &mut self,
        writer: &mut Writer,
        mut row: RowVersions,
    ) -> Result<Option<RecordBatch>, Error> {
        for trigger in self.triggers.before_row(row.event) {
            if trigger.test(&self.triggers.frame, &row).await?.value(0) {
                match trigger.call(self.session, writer, Some(&row)).await? {
                    None => return Ok(None),
                    Some(_) if row.event == TriggerEvent::Delete => {}
                    Some(new) => row.new = new,
                }
                self.triggers.publish_changes(self.session, writer).await?;
            }
        }
        Ok(Some(row.new))
    }

    /// Keeps changed rows for the AFTER triggers.
    pub(crate) async fn note_rows(&mut self, rows: &RowVersions) -> Result<(), Error> {
        if self.triggers.stages.is_none() {
            return self.queue_rows(rows).await;
        }
        self.triggers.unwritten.push(rows.clone());
        Ok(())
    }

    /// Completes [`Self::note_rows`] for a part that runs row by row.
    pub(crate) async fn note_written_rows(&mut self, writer: &mut Writer) -> Result<(), Error> {
        self.triggers.publish_changes(self.session, writer).await?;
        for rows in take(&mut self.triggers.unwritten) {
            self.queue_rows(&rows).await?;
        }
        Ok(())
    }

    async fn queue_rows(&mut self, rows: &RowVersions) -> Result<(), Error> {
        let triggers = &mut *self.triggers;
        let mut passed = Vec::new();
        let mut has_transitions = false;
        for number in &triggers.chosen {
            let trigger = triggers.get(*number);
            if trigger.event == rows.event && !trigger.clauses.is_before && rows.count() > 0 {
                has_transitions |= trigger.clauses.has_transition_tables();
                if trigger.clauses.is_for_row {
                    passed.push((*number, trigger.test(&triggers.frame, rows).await?));
                }
            }
        }
        if has_transitions {
            triggers.memory.try_grow(size_of_rows(&rows.old) + size_of_rows(&rows.new))?;
            triggers.transitions.entry(rows.event).or_default().push(rows.clone());
        }
        if passed.is_empty() {
            Ok(())
        } else {
            triggers.queue.push(&triggers.frame, rows, &passed).await
        }
    }

    pub(super) async fn after_statement(&mut self, writer: &mut Writer) -> Result<(), Error> {
        self.triggers.fill_transition_tables()?;
        let queue = take(&mut self.triggers.queue);
        let mut portions = queue.portions(self.triggers.table.columns.to_arrow());
        while let Some(rows) = portions.try_next().await? {
            let count = rows.new.num_rows();
            for start in (0..count).step_by(BATCH_ROWS_MAX) {
                self.fire_after_rows(writer, &rows, start..count.min(start + BATCH_ROWS_MAX))
                    .await?;
            }
        }
        while let Some(event) = self.triggers.begun.pop() {
            self.fire_for_statement(writer, event, false).await?;
        }
        Ok(())
    }

    /// Fires the AFTER ROW triggers of some queued rows.
    async fn fire_after_rows(
        &mut self,
        writer: &mut Writer,
        rows: &QueuedRows,
        some: Range<usize>,
    ) -> Result<(), Error> {
        let versions = |event, start, count| RowVersions {
            event,
            old: rows.old.slice(start, count),
            new: rows.new.slice(start, count),
        };
        // Two triggers take turns, and may see each other's rows.
        if let [only] = *rows.triggers_of(some.start)
            && some.len() >= BATCH_ROWS_MIN
            && some.clone().all(|at| rows.triggers_of(at) == [only])
        {
            let trigger = self.triggers.get(only);
            let all = versions(trigger.event, some.start, some.len());
            if Box::pin(trigger.call_for_all(self.session, writer, &all)).await? {
                return Ok(());
            }
        }
        for at in some {
            for number in rows.triggers_of(at) {
                let trigger = self.triggers.get(number);
                trigger.call(self.session, writer, Some(&versions(trigger.event, at, 1))).await?;
            }
        }
        Ok(())
    }

    async fn fire_for_statement(
        &mut self,
        writer: &mut Writer,
        event: TriggerEvent,
        is_before: bool,
    ) -> Result<(), Error> {
        let TableTriggers { table, frame, prepared, .. } = &*self.triggers;
        let mut due: Vec<_> = prepared.iter().collect();
        due.retain(|one| {
            one.event == event && one.clauses.is_before == is_before && !one.clauses.is_for_row
        });
        due.sort_by_key(|one| &one.facts.name);
        for trigger in due {
            // The condition reads no column.
            let nulls = null_rows(&RecordBatch::new_empty(table.columns.to_arrow()), 1)?;
            if trigger.test(frame, &RowVersions::inserted(nulls)?).await?.value(0) {
                trigger.call(self.session, writer, None).await?;
            }
        }
        Ok(())
    }
}

/// Returns the size of a slice of rows, without the array elements of the other rows of its batch.
fn size_of_rows(rows: &RecordBatch) -> usize {
    rows.columns().iter().map(size_of_values).sum()
}

/// Returns true if an UPDATE of the columns at these positions concerns a trigger. A generated column changes with its inputs,
/// which any BEFORE trigger may set.
pub(super) fn watches(table: &Table, trigger: &Trigger, assigned: &[usize]) -> bool {
    let may_set_any = table.triggers.iter().map(|other| &other.rule.clauses).any(|other| {
        other.is_before && other.is_for_row && other.events.contains(&TriggerEvent::Update)
    });
    let is_set = |watched: &String| {
        let generated =
            table.columns.column_stored_as(watched).and_then(|own| own.generation_expression());
        let mut set = assigned.iter().filter_map(|at| table.columns.columns.get(*at));
        set.any(|set| {
            set.stored_name() == watched
                || generated.is_some_and(|value| may_set_any || value.reads(set.stored_name()))
        })
    };
    trigger.rule.columns.is_empty() || trigger.rule.columns.iter().any(is_set)
}
