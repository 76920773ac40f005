//! Runs a change whose [stages](RowStages) observe each other. Each row passes all of them before the source computes the next.

use std::{collections::BTreeSet, mem::replace, ops::Range};

use arrow::{array::RecordBatch, datatypes::Schema};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hypertide_meta::catalog::Table;
use hypertide_planner::{
    catalog_function::state_use::{CallCensus, StateUse},
    rules::copy_row,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        RowsTable,
        statement::{Action, BoundChange, Part, Returning},
        tree::{BoundQuery, OutputColumn, Relation},
    },
    pg_types::pg_type::PgType,
};
use hypertide_write::{kept_rows::KeptRows, spool::RowStream, writer::Writer};
use sqlparser::ast::Values;

use super::{PartResult, RunningStatement, TableChange, function_calls::check_target, table_of};
use crate::{
    Session,
    dml::{
        insert,
        insert_sink::InsertSink,
        update_delete::triggered_rows,
        values_list::{Cell, cell},
    },
    routines::plan_calls::run_to_end,
    session::{Frame, frame::CatalogUse},
    triggers::{
        PlannedEvents, TriggerFiring,
        row_stages::{RowStages, WrittenStages},
        writer_loan::WriterLoan,
    },
};

impl RunningStatement<'_> {
    /// Returns the stages of a part that must run row by row.
    pub(super) fn find_stages(
        &self,
        session: &Session,
        part: &mut Part,
    ) -> Result<Option<RowStages>, Error> {
        let Part::Change(change) = part else { return Ok(None) };
        let table = table_of(self.frame, change)?;
        let mut written = WrittenStages::default();
        if self.frame.catalog_use() == CatalogUse::Content {
            let use_of = |query: Option<&BoundQuery>| {
                query.map(|query| StateUse::of_query(&query.relation)).unwrap_or_default()
            };
            written.source = use_of(change.action.source());
            written.returning = use_of(change.returning.as_ref().map(|own| &own.query));
            if let Action::Insert(insertion) = &mut change.action {
                let update = insertion.conflict.as_ref().and_then(|own| own.update.as_ref());
                written.conflict = use_of(update.map(|own| &own.query));
                if let Some(rows) = insertion.rows.as_mut().filter(|_| !written.source.is_empty()) {
                    compute_in_column_order(rows);
                }
            }
        }
        if let (Action::Insert(insertion), Some(list)) = (&change.action, self.literals)
            && insertion.rows.is_none()
        {
            written.defaults = used_defaults(&table, &insertion.columns, list);
        }
        Ok(RowStages::find(
            session,
            self.frame,
            &table,
            &PlannedEvents::of(&change.action),
            written,
        ))
    }

    pub(super) async fn run_row_by_row(
        &mut self,
        session: &mut Session,
        writer: &mut Writer,
        change: &BoundChange,
        stages: RowStages,
    ) -> Result<PartResult, Error> {
        self.written.extend(&writer.statement.nested_writes);
        self.programs = None;
        let target = self.target_of(change)?;
        let mut source = change.action.source().cloned();
        if let Some(query) = &mut source {
            self.frame.mark_calls(&mut query.relation, self.values, &stages.after_source);
        }
        let events = PlannedEvents::of(&change.action).with_stages(Some(stages));
        let firing = self.triggers.begin(session, writer, self.frame, &target.table, events);
        let mut firing = Box::pin(firing).await?.expect("stages need the rows");
        writer.renumber_statement();
        let mut steps = RowStepper::new(&target, change.returning.as_ref());
        let count = if let Action::Insert(insertion) = &change.action {
            match source {
                Some(query) if has_marks(&query.relation) => steps.start(query).await?,
                Some(query) => {
                    steps.rows = steps.collect(&mut firing, writer, query).await?.stream()
                }
                None => {
                    let columns = insertion.columns.as_slice();
                    steps.literals = self.literals.map(|list| (columns, list, 0..list.rows.len()));
                }
            }
            let policy = insert::policy_of(&target.table, insertion.conflict.as_ref())?;
            let mut sink = InsertSink::new(&target, writer, policy.as_ref(), steps.has_returning());
            Box::pin(sink.put_each(&mut steps, &mut firing)).await?;
            sink.finish().count
        } else {
            let query = source.expect("only INSERT has lists of literals");
            let action = &change.action;
            Box::pin(triggered_rows::change_each(
                &target, writer, firing, action, query, &mut steps,
            ))
            .await?
        };
        if count > 0 {
            self.written.insert(target.table.id);
        }
        let returned = match &change.returning {
            None => None,
            Some(returning) if steps.returns_each_row => {
                Some((target.plan(returning.query.clone()).await?.columns(), steps.returned))
            }
            Some(returning) => {
                steps.returned.fill_table(&returning.rows)?;
                let rows = self.collect_with_calls(session, writer, &returning.query, None);
                Some(Box::pin(rows).await?)
            }
        };
        Ok(PartResult { count, returned })
    }
}

/// The first and the last stage of a change that runs row by row.
pub(crate) struct RowStepper<'a> {
    change: &'a TableChange<'a>,
    /// Computes a row only when it is asked for.
    pub(crate) rows: RowStream,
    /// The latest batch of `rows`, with the positions of its remaining rows.
    batch: Option<(RecordBatch, Range<usize>)>,
    /// Positions of the columns whose defaults these rows still lack.
    pub(crate) defaults: Vec<usize>,
    /// In place of `rows`: the columns of a VALUES list, the list, and the positions of its remaining rows.
    literals: Option<(&'a [usize], &'a Values, Range<usize>)>,
    returning: Option<&'a Returning>,
    /// True if `returned` has the results of RETURNING, and not yet its input.
    returns_each_row: bool,
    returned: KeptRows,
}

impl<'a> RowStepper<'a> {
    pub(crate) fn new(change: &'a TableChange<'a>, returning: Option<&'a Returning>) -> Self {
        Self {
            change,
            rows: stream::empty().boxed(),
            batch: None,
            defaults: Vec::new(),
            literals: None,
            returning,
            returns_each_row: returning
                .is_some_and(|own| !StateUse::of_query(&own.query.relation).is_empty()),
            returned: KeptRows::default(),
        }
    }

    pub(crate) const fn has_returning(&self) -> bool {
        self.returning.is_some()
    }

    /// Makes a query the source.
    pub(crate) async fn start(&mut self, query: BoundQuery) -> Result<(), Error> {
        self.rows =
            self.change.plan(query).await?.execute_on_demand(&self.change.frame.ctx).await?;
        Ok(())
    }

    /// Runs a query of the source to its end.
    pub(crate) async fn collect(
        &mut self,
        firing: &mut TriggerFiring<'_>,
        writer: &mut Writer,
        query: BoundQuery,
    ) -> Result<KeptRows, Error> {
        let change = self.change;
        let plan = change.plan(query).await?;
        let loan = WriterLoan::new(firing.session, writer).await?;
        let (_, rows) = Box::pin(run_to_end(loan.session, change.frame, &plan, None)).await?;
        check_target(loan.session, change.frame, &change.table)?;
        Ok(rows)
    }

    /// Computes the next row of the source, whose functions see all earlier writes.
    pub(crate) async fn next_row(
        &mut self,
        firing: &mut TriggerFiring<'_>,
        writer: &mut Writer,
    ) -> Result<Option<RecordBatch>, Error> {
        tokio::task::coop::consume_budget().await;
        let change = self.change;
        let loan = WriterLoan::new(firing.session, writer).await?;
        change.frame.follow_settings(loan.session);
        let row = loan.session.serve_calls(change.frame, Box::pin(self.compute_row())).await?;
        check_target(loan.session, change.frame, &change.table)?;
        Ok(row)
    }

    async fn compute_row(&mut self) -> Result<Option<RecordBatch>, Error> {
        let change = self.change;
        if let Some((columns, list, remaining)) = &mut self.literals {
            let Some(row) = remaining.next().and_then(|at| list.rows.get(at)) else {
                return Ok(None);
            };
            let one = Values { rows: vec![row.clone()], ..**list };
            return insert::literal_rows(change, columns, &one).await.map(Some);
        }
        let row = loop {
            if let Some((rows, remaining)) = &mut self.batch
                && let Some(at) = remaining.next()
            {
                break copy_row(rows, at)?;
            }
            let Some(rows) = self.rows.try_next().await? else { return Ok(None) };
            let all = 0..rows.num_rows();
            self.batch = Some((rows, all));
        };
        if self.defaults.is_empty() {
            return Ok(Some(row));
        }
        let given: Vec<_> = (row.columns().iter().cloned().enumerate())
            .map(|(at, values)| (!self.defaults.contains(&at)).then_some(values))
            .collect();
        let columns = insert::with_defaults(change.frame, &change.table, given, 1).await?;
        Ok(Some(RecordBatch::try_new(change.table.columns.to_arrow(), columns)?))
    }

    /// Runs the stages after the write. `changed` has the row for RETURNING, if there is one.
    pub(crate) async fn finish_row(
        &mut self,
        firing: &mut TriggerFiring<'_>,
        writer: &mut Writer,
        mut changed: KeptRows,
    ) -> Result<(), Error> {
        let change = self.change;
        firing.note_written_rows(writer).await?;
        if let Some(returning) = self.returning
            && self.returns_each_row
            && changed.count() > 0
        {
            changed.fill_table(&returning.rows)?;
            let plan = change.plan(returning.query.clone()).await?;
            let loan = WriterLoan::new(firing.session, writer).await?;
            changed = Box::pin(run_to_end(loan.session, change.frame, &plan, None)).await?.1;
        }
        let mut rows = changed.stream();
        while let Some(row) = rows.try_next().await? {
            self.returned.push(change.frame.engine.row_limit(), row).await?;
        }
        Ok(())
    }
}

/// The query of an UPDATE, DELETE or MERGE in two parts, so that its rows can be locked before the first call.
pub(crate) struct SplitQuery {
    /// The rows below the marked calls: the columns of the table, then others, and last the row id if there is one.
    pub(crate) candidates: BoundQuery,
    /// The filters and columns above them.
    calls: BoundQuery,
}

impl SplitQuery {
    pub(crate) fn new(mut calls: BoundQuery, table: &Table) -> Self {
        let relation = take_candidates(&mut calls.relation);
        let mut defined = BTreeSet::new();
        calls.relation.each_definition(&mut |id| _ = defined.insert(id));
        let (old, others) = calls.output.split_at(table.columns.columns.len());
        let read = calls.relation.outer_columns().into_iter();
        let read =
            read.map(|id| OutputColumn { id, name: String::new(), pg_type: PgType::UNKNOWN });
        let others = others.iter().filter(|column| !defined.contains(&column.id)).cloned();
        let output = old.iter().cloned().chain(read).chain(others).collect();
        Self { candidates: BoundQuery::new(relation, output), calls }
    }

    /// Returns true if calls decide which of the candidates match.
    pub(crate) fn has_conditions(&self) -> bool {
        let mut relation = &self.calls.relation;
        while let Relation::Map { input, .. } = relation {
            relation = input;
        }
        matches!(relation, Relation::Filter { .. })
    }

    /// Returns the whole query over the rows of the candidates, which have these columns.
    pub(crate) fn join(mut self, rows: KeptRows, columns: &Schema) -> Result<BoundQuery, Error> {
        rows.fill_table(&RowsTable::in_place_of(&mut self.candidates, columns))?;
        put_candidates(&mut self.calls.relation, self.candidates.relation);
        Ok(self.calls)
    }
}

fn take_candidates(relation: &mut Relation) -> Relation {
    let is_marked = has_marks(relation);
    match relation {
        Relation::Filter { input, conditions } if is_marked && !has_marks(input) => {
            let plain = conditions.extract_if(.., |part| !CallCensus::of_scalar(part).has_marks);
            let input = Box::new(replace(input.as_mut(), Relation::OneRow));
            Relation::Filter { input, conditions: plain.collect() }
        }
        Relation::Map { input, .. } | Relation::Filter { input, .. } if is_marked => {
            take_candidates(input)
        }
        _ => replace(relation, Relation::OneRow),
    }
}

fn put_candidates(relation: &mut Relation, rows: Relation) {
    match relation {
        Relation::Map { input, .. } | Relation::Filter { input, .. } => put_candidates(input, rows),
        _ => *relation = rows,
    }
}

fn has_marks(relation: &Relation) -> bool {
    CallCensus::of(relation).has_marks
}

/// Computes the values and defaults of a single row in the order of the table's columns, as PostgreSQL does.
pub(super) fn compute_in_column_order(query: &mut BoundQuery) {
    let (source, defaults) = match &query.relation {
        Relation::Map { input, add } => (input.as_ref(), add.as_slice()),
        other => (other, [].as_slice()),
    };
    let Relation::Values { rows, columns } = source else { return };
    let [row] = rows.as_slice() else { return };
    if defaults.iter().all(|(_, value)| value.outer_columns().is_empty()) {
        let given = columns.iter().map(|(id, _)| *id).zip(row.iter().cloned());
        let mut add: Vec<_> = given.chain(defaults.iter().cloned()).collect();
        add.sort_by_cached_key(|(id, _)| query.output.iter().position(|column| column.id == *id));
        query.relation = Relation::Map { input: Box::new(Relation::OneRow), add };
    }
}

/// Returns the positions of the columns whose defaults a list of literals for the `listed` columns uses.
fn used_defaults(table: &Table, listed: &[usize], list: &Values) -> Vec<usize> {
    let used = table.columns.columns.iter().enumerate().filter(|(at, column)| {
        column.effective_default().is_some() && {
            let number = listed.iter().position(|position| position == at);
            let mut values = list.rows.iter().map(|row| row.get(number?));
            values
                .any(|value| value.is_none_or(|own| cell(own, column.column_type) == Cell::Default))
        }
    });
    used.map(|(at, _)| at).collect()
}

/// Warns if the calls of a statement's body can tell that a change in WITH has finished all of its rows.
pub(super) fn warn_of_finished_step(
    frame: &Frame,
    step: &mut Part,
    body: &mut Part,
) -> Result<(), Error> {
    let Part::Change(change) = &*step else { return Ok(()) };
    let mut done = vec![StateUse::of_write(table_of(frame, change)?.id)];
    done.extend(step.queries_mut().iter().map(|query| StateUse::of_query(&query.relation)));
    let done = StateUse::merge(&done);
    if body
        .queries_mut()
        .iter()
        .any(|query| StateUse::of_query(&query.relation).conflicts_with(&done))
    {
        frame.warn_of_batched_calls("a WITH query");
    }
    Ok(())
}
