//! Runs statements that change rows, alone or in WITH.
//!
//! ```text
//! bind ── steps of WITH, in order ── the statement itself ── RETURNING ── commit
//! ```
//!
//! All parts read one snapshot and write to one transaction. Rows for the client are computed before the commit, since an
//! error in them undoes the changes.
//!
//! A statement waits for rows that another transaction holds. If that one commits, the statement is undone and runs again at a
//! new snapshot; in REPEATABLE READ it fails with SQLSTATE 40001.

mod cagg_delete;
mod conflict_retries;
mod copied_tables;
pub(crate) mod current_row;
pub(crate) mod explained;
mod function_calls;
mod newer_rows;
mod parent_keys;
pub(crate) mod part_programs;
mod point_change;
mod referential_actions;
pub(crate) mod row_by_row;
mod row_locks;
mod running_statement;
mod skip_locked;
mod unplanned;

use std::{collections::BTreeSet, ops::ControlFlow, sync::Arc, time::Instant};

use arrow::array::RecordBatch;
use cagg_delete::CaggDelete;
pub(crate) use conflict_retries::Attempts;
use copied_tables::CopiedTables;
use datafusion::{common::ScalarValue, execution::SendableRecordBatchStream};
use hypertide_distributed::Snapshot;
use hypertide_meta::{Image, catalog::Table};
use hypertide_planner::{query_plan::QueryPlan, reusable_query::in_batches};
use hypertide_runtime::{Error, TransactionStatus, access::ChangeRights};
use hypertide_sql::{
    binder::{
        is_volatile_call,
        statement::{Action, BoundChange, BoundStatement, Part, is_literal_insert},
        tree::BoundQuery,
    },
    parser::{
        Statement, first_change, table_name,
        tree_walk::{WalkStep, walk},
    },
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::search_path::SearchPath;
use hypertide_write::{kept_rows::KeptRows, writer::Writer};
use part_programs::compile_parts;
use running_statement::{PartResult, RunningStatement};
use sqlparser::ast::Statement as Ast;
use unplanned::UnplannedInsert;

use super::insert::{content_hash, literals_of};
use crate::{
    Prepared, Reply, Session,
    dml::update_delete::group_commit,
    session::{
        Frame,
        frame::CatalogUse,
        plan_query,
        resolve_table::{find_named, for_writers},
        statement_cache::{
            StatementHit,
            changes::{CompiledChange, PartPrograms},
            shapes::StatementShapes,
        },
        transaction_block::LentWriter,
        write_id::IdentifiedWrites,
        write_needs::WriteNeeds,
    },
    statements::{describe::Description, transaction::AtomicStatement},
    triggers::StatementTriggers,
};

/// A part of a statement that changes one table.
#[derive(Clone)]
pub(crate) struct TableChange<'a> {
    pub(crate) frame: &'a Frame,
    pub(crate) table: Arc<Table>,
    /// Values of the statement's parameters.
    pub(crate) values: &'a [ScalarValue],
    pub(crate) deadline: Instant,
    /// True if an earlier part of the statement changed rows of the table. This part does not see that.
    pub(crate) is_changed_already: bool,
    /// `None` unless the statement is compiled.
    pub(crate) programs: Option<&'a PartPrograms>,
    /// The rows of its source, if its program has computed them ahead.
    pub(crate) computed: Option<RecordBatch>,
}

/// Rows that a part of a statement changed.
#[derive(Debug, Default)]
pub(crate) struct ChangedRows {
    pub(crate) count: u64,
    /// The rows for RETURNING: deleted ones as they were, others in their new form.
    pub(crate) rows: KeptRows,
}

impl<'a> TableChange<'a> {
    /// Creates the only part of a statement that is not compiled.
    pub(crate) const fn new(
        frame: &'a Frame,
        table: Arc<Table>,
        values: &'a [ScalarValue],
    ) -> Self {
        Self {
            frame,
            table,
            values,
            deadline: frame.deadline,
            is_changed_already: false,
            programs: None,
            computed: None,
        }
    }

    /// Returns the rows of the source without a plan; `None` if it needs one.
    pub(crate) async fn run_source(&self) -> Result<Option<SendableRecordBatchStream>, Error> {
        match &self.computed {
            Some(rows) => Ok(Some(in_batches(rows.clone()))),
            None => {
                self.frame
                    .run_program(self.programs.and_then(|own| own.source.as_ref()), self.values)
                    .await
            }
        }
    }

    /// Plans a query of the change.
    pub(crate) async fn plan(&self, query: BoundQuery) -> Result<Arc<QueryPlan>, Error> {
        plan_query::plan_bound(self.frame, query, self.values).await
    }

    /// Refuses a change of existing rows if the statement has changed the table before. A tombstone could delete the new
    /// rows, too, and a row that is deleted already would be changed a second time.
    pub(crate) fn check_order(&self, changed_rows: u64) -> Result<(), Error> {
        match self.is_changed_already && changed_rows > 0 {
            true => Err(Error::unsupported(format_args!(
                "changing rows of table \"{}\" after another part of the statement wrote to it",
                self.table.name
            ))),
            false => Ok(()),
        }
    }
}

/// Runs a statement that changes rows, or a query that does so in WITH.
pub(crate) async fn run(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    let identified = session.take_write_id()?.map(|mut writes| {
        writes.returns_rows |= prepared.statement.properties().returns_rows;
        writes.with_statement(content_hash(&prepared.sql, &values))
    });
    if matches!(ast, Ast::Delete(_))
        && let Some(delete) =
            CaggDelete::of(ast, &session.engine.catalog.image(), &session.search_path())?
    {
        return Box::pin(delete.run(session, &values, identified)).await;
    }
    let before = session.status();
    let mut commits = 0;
    loop {
        let result = run_attempts(session, ast, prepared, &values, identified.as_ref()).await;
        let Some(statement) = AtomicStatement::opened_since(session, before) else { return result };
        if session.repeats_reads() {
            return Box::pin(statement.end(session, result)).await;
        }
        if let Some(reply) = Box::pin(statement.end_attempt(session, result, &mut commits)).await? {
            return Ok(reply);
        }
    }
}

/// Runs the statement until no conflict stops it.
async fn run_attempts(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: &[ScalarValue],
    identified: Option<&IdentifiedWrites>,
) -> Result<Reply, Error> {
    let unplanned = UnplannedInsert::of(session, prepared, values).await;
    let unplanned = unplanned.as_ref();
    prepared.count_plan(unplanned.is_some());
    // The local catalog suffices to choose a shortcut, since each attempt takes a read barrier.
    let table = match unplanned {
        Some(insert) => Some(Arc::clone(&insert.compiled.table)),
        None => changed_table(ast, &session.engine.catalog.image(), &session.search_path()),
    };
    if let Some(table) = table.as_ref().filter(|table| adds_rows_only(ast, table))
        && (unplanned.is_some() || reads_no_rows(session, ast))
    {
        // No other transaction can be in the way, but the table may get a dimension meanwhile.
        let is_first = session.block.writer().is_none() && !session.repeats_reads();
        match Box::pin(once(session, unplanned, prepared, values, identified.cloned())).await {
            // A migration has not waited for this node, or a constraint was added.
            Err(error)
                if error.state.0 == "40001" && session.status() == TransactionStatus::Idle => {}
            Err(error) if is_first && error.state.0 == "40001" => {
                let image = Box::pin(session.fresh_snapshot()).await?.image;
                if image.catalog.table(table.id).is_none_or(|now| now.arity() == table.arity()) {
                    return Err(error);
                }
            }
            result => return result,
        }
    }
    let mut alone = None;
    if identified.is_none()
        && matches!(ast, Ast::Update(_) | Ast::Delete(_))
        && table.is_some_and(|table| group_commit::takes_table(&table))
        && session.status() == TransactionStatus::Idle
        && !session.locks.has_claim()
        && let Some(rows) =
            Box::pin(point_change::run_in_group(session, ast, prepared, values, &mut alone)).await?
    {
        return Ok(Reply::Done(format!("{} {rows}", prepared.statement.properties().tag)));
    }
    let mut attempts = Box::pin(Attempts::begin(session)).await?;
    let last_request = session.locks.last_request();
    loop {
        match Box::pin(once(session, unplanned, prepared, values, identified.cloned())).await {
            Err(error) => {
                Box::pin(attempts.retry_after(session, error)).await?;
                Box::pin(session.locks.give_way(last_request)).await?;
                Box::pin(session.locks.await_overtaking_fences()).await?;
            }
            result => {
                session.locks.open_gates(last_request);
                return result;
            }
        }
    }
}

/// Returns true for an INSERT into a table without unique keys, triggers and policies.
fn adds_rows_only(ast: &Ast, table: &Table) -> bool {
    let WriteNeeds { unique_keys, triggers, policies, routing: _, row_rules: _, foreign_keys: _ } =
        WriteNeeds::of(table);
    matches!(ast, Ast::Insert(insert) if insert.on.is_none())
        && !unique_keys
        && !triggers
        && !policies
}

/// Returns true for an INSERT of a VALUES list without subqueries into a table without unique keys. If the local catalog lacks
/// a key, the search for it still sends the rows of the transaction first.
fn reads_no_rows(session: &Session, ast: &Ast) -> bool {
    let mut queries = 0;
    let find_subquery = |step: WalkStep<'_>| {
        queries += usize::from(matches!(step, WalkStep::Query(_)));
        if queries > 1 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    literals_of(ast).is_some()
        && changed_table(ast, &session.engine.catalog.image(), &session.search_path())
            .is_some_and(|table| adds_rows_only(ast, &table))
        && walk(ast, find_subquery).is_continue()
}

/// Finds the first table that a statement changes.
fn changed_table(ast: &Ast, image: &Image, path: &SearchPath) -> Option<Arc<Table>> {
    let name = hypertide_sql::parser::changed_table(first_change(ast)?)?;
    let (schema, name) = table_name(name).ok()?;
    find_named(image, schema.as_deref(), &name, path).map(for_writers).ok()
}

/// Runs the statement at a new snapshot.
async fn once(
    session: &mut Session,
    unplanned: Option<&UnplannedInsert<'_>>,
    prepared: &Prepared,
    values: &[ScalarValue],
    identified: Option<IdentifiedWrites>,
) -> Result<Reply, Error> {
    if let Some(insert) = unplanned
        && let Some(reply) = insert.run(session, identified.clone()).await?
    {
        return Ok(reply);
    }
    let whole = prepared.has_template().then(|| session.parse_whole(&prepared.sql)).transpose()?;
    let Statement::Change(change) = whole.as_ref().unwrap_or(prepared).statement.as_ref() else {
        unreachable!("a statement is of the same kind as its template")
    };
    Box::pin(run_planned(session, &change.tree, prepared, values, identified)).await
}

/// Binds, plans and runs the statement.
async fn run_planned(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: &[ScalarValue],
    mut identified: Option<IdentifiedWrites>,
) -> Result<Reply, Error> {
    let command = prepared.statement.properties().tag;
    let deadline = session.deadline();
    let snapshot = take_snapshot(session, ast, prepared, values, identified.is_some()).await?;
    let Some(mut snapshot) = snapshot else { return Ok(Reply::Done(format!("{command} 1"))) };
    let mut writer = session.take_writer()?;
    snapshot.own = writer.written();
    let frame = session.frame_of(snapshot)?;
    let mut frame = explained::record_attempt(session, prepared, frame);
    let (mut compiled, hit) =
        borrow_or_bind(StatementShapes::of(session, prepared, ast), &mut frame, ast, values)
            .await?;
    let values = hit.as_ref().map_or(values.into(), |hit| hit.values(values));
    let _abandon_calls = frame.link.abandoned.drop_guard_ref();
    let copies =
        begin_parts(session, &frame, &compiled.bound, &mut writer, identified.as_mut()).await?;
    if let Some(writes) = &mut identified
        && writes.detect_repetition(&frame.snapshot.image.catalog)
    {
        // A commit without row counts has also counted the rows of triggers. Within a block, the statement reports its own.
        let table = changed_table(ast, &frame.snapshot.image, &frame.path);
        if table.is_some_and(|table| !table.triggers.is_empty()) {
            let _ended_by_statement = session.begin_calling_statement();
        }
        let count = listed_rows(ast).unwrap_or_else(|| writes.unreported_rows());
        let count = session.end_write(writer, count, identified).await?;
        return Ok(Reply::Done(format!("{command} {count}")));
    }
    writer.statement.may_postpone =
        identified.is_none() && writes_once(session, &frame, &compiled.bound);
    if writes_in_parts(&compiled.bound) {
        writer.set_in_block(true);
    }
    let mut triggers = StatementTriggers::default();
    let mut statement = RunningStatement {
        triggers: &mut triggers,
        frame: &frame,
        values: &values,
        deadline,
        literals: literals_of(ast),
        written: BTreeSet::new(),
        programs: None,
    };
    let CompiledChange { bound, programs } = &mut compiled;
    let running = async {
        let result = statement.run_parts(session, &mut writer, bound, programs).await?;
        copies.note();
        let acted = run_actions(session, &mut writer, std::mem::take(statement.triggers)).await;
        acted
            .inspect_err(|_| writer.note_failed_attempt(frame.snapshot.csn, std::iter::empty()))?;
        result.check_columns(prepared)?;
        let written = session.end_postponed(&mut writer, deadline).await;
        written
            .inspect_err(|_| statement.end_attempt(&mut writer, &bound.body, false))
            .map(|()| result)
    };
    let result = running.await;
    if let Some(hit) = hit.as_ref().filter(|hit| result.is_ok() || !hit.entry.has_slots()) {
        hit.give_back(compiled);
    }
    finish(session, prepared, writer, result?, identified).await
}

/// Returns an instance of a statement from the cache, or else binds it for this execution.
async fn borrow_or_bind(
    shapes: Option<StatementShapes<'_>>,
    frame: &mut Frame,
    ast: &Ast,
    values: &[ScalarValue],
) -> Result<(CompiledChange, Option<StatementHit>), Error> {
    if let Some(shapes) = shapes
        && let Some((compiled, hit)) = shapes.borrow_change(frame, compile_parts).await
    {
        let source = compiled.programs.last().and_then(|part| part.source.as_ref());
        // A plan would take values of sequences before it meets a literal that does not fit its column.
        if hit.entry.link(frame).await
            && (!is_literal_insert(ast)
                || frame.start_program(source, &hit.values(values)).await.is_some())
        {
            return Ok((compiled, Some(hit)));
        }
        hit.give_back(compiled);
    }
    let bound = plan_query::bind_change(frame, ast, frame.declared_parameters()).await?;
    Ok((CompiledChange { bound, programs: Vec::new() }, None))
}

/// Returns the snapshot of a statement; `None` if it has updated its row in the buffer instead.
async fn take_snapshot(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: &[ScalarValue],
    has_write_id: bool,
) -> Result<Option<Snapshot>, Error> {
    // A function may read the rows that the transaction has buffered.
    let may_call = || session.engine.catalog.image().catalog.routines().next().is_some();
    if reads_no_rows(session, ast) && !may_call() {
        session.snapshot_for_append().await.map(Some)
    } else if matches!(ast, Ast::Update(_) | Ast::Delete(_) | Ast::Query(_)) && !has_write_id {
        Box::pin(point_change::begin_beside_buffer(session, ast, prepared, values)).await
    } else {
        session.fresh_snapshot().await.map(Some)
    }
}

/// Checks the rights for the parts of a statement, takes the table locks of its locking clauses, and notes its targets.
async fn begin_parts<'a>(
    session: &Session,
    frame: &'a Frame,
    bound: &BoundStatement,
    writer: &mut Writer,
    mut identified: Option<&mut IdentifiedWrites>,
) -> Result<CopiedTables<'a>, Error> {
    let mut copies = CopiedTables::watch(frame);
    for part in bound.parts() {
        if let Part::Change(change) = part {
            check_rights(frame, change)?;
            check_migration(session, frame, change)?;
            if let Some(writes) = &mut identified {
                writes.add_target(
                    &frame.snapshot.image.catalog,
                    &change.table.schema,
                    &change.table.name,
                );
            }
            copies.add_target(change)?;
        } else if let Part::Lock(query) = part
            && row_locks::lock_tables(&session.locks, frame, query).await?
            && !session.repeats_reads()
        {
            return Err(writer.run_again());
        }
    }
    Ok(copies)
}

/// Returns true for a change that is a transaction of its own, and whose other work cannot tell when it writes.
fn writes_once(session: &Session, frame: &Frame, bound: &BoundStatement) -> bool {
    let Part::Change(change) = &bound.body else { return false };
    let mut returning = change.returning.iter();
    is_whole_transaction(session)
        && bound.steps.is_empty()
        && !frame.link.has_calls()
        && (frame.catalog_use() <= CatalogUse::Definitions
            || !returning.any(|own| own.query.relation.any(&mut is_volatile_call)))
        && frame.ctx.statement().recorder.is_none()
}

/// Returns true if several parts change or lock rows. They then write as the statements of a block do.
fn writes_in_parts(bound: &BoundStatement) -> bool {
    bound.parts().filter(|part| !matches!(part, Part::Query(_))).nth(1).is_some()
}

fn is_whole_transaction(session: &Session) -> bool {
    session.status() == TransactionStatus::Idle && session.routines.scope.is_none()
}

/// Runs the referential actions and the AFTER triggers of a statement.
async fn run_actions(
    session: &mut Session,
    writer: &mut LentWriter,
    mut triggers: StatementTriggers,
) -> Result<(), Error> {
    if !writer.statement.keys.removed.is_empty() {
        Box::pin(referential_actions::run(session, writer, &mut triggers)).await?;
    }
    // A postponed write has no AFTER triggers, and checks its foreign keys later.
    if !triggers.is_empty() && !writer.has_postponed() {
        Box::pin(triggers.finish(session, writer)).await?;
    }
    Ok(())
}

/// Commits the rows of a statement or leaves them to its transaction block, and returns its reply.
async fn finish(
    session: &mut Session,
    prepared: &Prepared,
    writer: LentWriter,
    PartResult { count, returned }: PartResult,
    identified: Option<IdentifiedWrites>,
) -> Result<Reply, Error> {
    let command = prepared.statement.properties().tag;
    let count = session.end_write(writer, count, identified).await?;
    Ok(match returned {
        None => Reply::Done(format!("{command} {count}")),
        Some((schema, rows)) => {
            let stream = rows.result_stream(&schema);
            Reply::Rows { schema, stream, tag: command, counted: true }
        }
    })
}

/// Returns the number of rows of an INSERT that writes its whole VALUES list.
fn listed_rows(ast: &Ast) -> Option<u64> {
    let Ast::Insert(insert) = ast else { return None };
    let source = insert.source.as_deref()?;
    let writes_all = insert.on.is_none() && source.limit_clause.is_none() && source.fetch.is_none();
    literals_of(ast).filter(|_| writes_all).map(|list| list.rows.len() as u64)
}

/// Checks the rights for a change. As in PostgreSQL, a role that may only write can use no values of existing rows.
fn check_rights(frame: &Frame, change: &BoundChange) -> Result<(), Error> {
    let table = table_of(frame, change)?;
    frame.rights.check_change(&ChangeRights::of(change), &table)
}

/// Refuses a change by which a migration could delete rows that it has not seen.
fn check_migration(session: &Session, frame: &Frame, change: &BoundChange) -> Result<(), Error> {
    if let (Some(staged), Action::Delete(_) | Action::Merge(_)) =
        (&session.engine.staged, &change.action)
    {
        let visible = frame.snapshot.view.as_ref().unwrap_or(&frame.snapshot.image);
        staged.check_delete(&*table_of(frame, change)?, &visible.catalog)?;
    }
    Ok(())
}

fn table_of(frame: &Frame, change: &BoundChange) -> Result<Arc<Table>, Error> {
    let (schema, name) = (&change.table.schema, &change.table.name);
    find_named(&frame.snapshot.image, Some(schema), name, &frame.path).map(for_writers)
}

/// Determines the types of a statement's parameters and its result columns.
pub(crate) async fn describe(
    frame: &Frame,
    ast: &Ast,
    hints: &[Option<PgType>],
) -> Result<Description, Error> {
    if let Some(delete) = CaggDelete::of(ast, &frame.snapshot.image, &frame.path)? {
        let (query, _) =
            plan_query::bind_defining_query(frame, &delete.query, hints.to_vec()).await?;
        return Ok((query.parameters, None));
    }
    let bound = plan_query::bind_change(frame, ast, hints.to_vec()).await?;
    let columns = plan_query::describe_result(frame, &bound).await?;
    Ok((bound.parameters, columns))
}
