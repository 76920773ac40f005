//! Statements that change rows, and queries with such statements in WITH.
//!
//! ```text
//! WITH moved AS (DELETE FROM a WHERE x > 5 RETURNING *) INSERT INTO b SELECT * FROM moved
//!
//! steps  DELETE FROM a; its RETURNING fills the table `moved`
//! body   INSERT INTO b; its query scans `moved`
//! ```
//!
//! - Each part is bound to queries of its own, which run one after the other and read the same snapshot.
//! - Rows that one query computes for another are in a [`RowsTable`].
//! - A plain query in WITH belongs to the part that uses it. If several parts do, it is a step, so that all see the same
//!   rows.
//! - A query with FOR UPDATE is a step, wherever it stands.

mod conflict_target;
mod insert;
mod locking_query;
mod merge;
mod returning;
pub(super) mod row_rules;
mod trigger_value;
mod update_delete;

use std::{collections::BTreeSet, sync::Arc};

use sqlparser::ast::{Cte, Query, SetExpr, Statement, With};

pub use self::{
    insert::{Arbiter, Conflict, ConflictUpdate, Insertion, is_literal_insert},
    locking_query::{LockedTable, LockingQuery},
    merge::{MergeKind, MergedRows},
    returning::Returning,
    row_rules::{RowRule, TemporalLiteral},
    update_delete::MatchingRows,
};
use super::{
    Binder, Environment, Origin,
    operand::{BindError, Bound},
    query::uses_of,
    rows_table::RowsTable,
    schema::{Schema, TableDefinition},
    tree::{BoundQuery, Cast, OutputColumn, Relation, Scalar, ScalarKind},
};
use crate::{
    Error,
    parser::{change_in, fold},
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// A bound statement.
#[derive(Debug)]
pub struct BoundStatement {
    /// Parts of WITH that run first, in order.
    pub steps: Vec<Step>,
    /// The statement after WITH.
    pub body: Part,
    /// Types of the parameters `$1`, `$2` and so on.
    pub parameters: Vec<PgType>,
    /// False if the text may mean something else at another time.
    pub is_timeless: bool,
}

impl BoundStatement {
    /// Returns the steps, and then the body.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.steps.iter().map(|step| &step.part).chain([&self.body])
    }

    /// Like [`Self::parts`], to change them.
    pub fn parts_mut(&mut self) -> impl Iterator<Item = &mut Part> {
        self.steps.iter_mut().map(|step| &mut step.part).chain([&mut self.body])
    }

    /// Returns the query whose rows the client gets.
    #[must_use]
    pub fn result(&self) -> Option<&BoundQuery> {
        match &self.body {
            Part::Query(query) => Some(query),
            Part::Lock(_) => unreachable!("only steps lock rows"),
            Part::Change(change) => change.returning.as_ref().map(|returning| &returning.query),
        }
    }

    /// Removes the rows that an execution has computed.
    pub fn clear_rows(&self) {
        self.steps.iter().filter_map(|step| step.rows.as_ref()).for_each(|rows| rows.clear());
        for part in self.parts() {
            let Part::Change(change) = part else { continue };
            change.returning.iter().for_each(|returning| returning.rows.clear());
            if let Action::Insert(Insertion { conflict: Some(conflict), .. }) = &change.action {
                conflict.update.iter().for_each(|update| update.rows.clear());
            }
        }
    }
}

/// Part of a statement that runs by itself.
#[derive(Debug)]
pub enum Part {
    /// A query.
    Query(BoundQuery),
    /// A change of rows.
    Change(Box<BoundChange>),
    /// A query that locks its rows. It is always a step.
    Lock(Box<LockingQuery>),
}

/// Part of WITH that runs before the others.
#[derive(Debug)]
pub struct Step {
    /// The part.
    pub part: Part,
    /// Table that gets its rows; `None` for a change without RETURNING.
    pub rows: Option<Arc<RowsTable>>,
}

/// A statement that changes the rows of a table.
#[derive(Debug)]
pub struct BoundChange {
    /// The table.
    pub table: Arc<TableDefinition>,
    /// The change.
    pub action: Action,
    /// RETURNING.
    pub returning: Option<Returning>,
    /// True if the statement uses values of existing rows, for which the role needs the right to read them.
    pub reads_rows: bool,
}

/// Kind of a change.
#[derive(Debug)]
pub enum Action {
    /// INSERT.
    Insert(Insertion),
    /// UPDATE.
    Update(MatchingRows),
    /// DELETE.
    Delete(MatchingRows),
    /// MERGE.
    Merge(MergedRows),
}

/// Binds a statement that changes rows, or a query that does so in WITH.
pub fn bind_statement(
    statement: &Statement,
    schema: &dyn Schema,
    environment: &Environment<'_>,
) -> Result<BoundStatement, Error> {
    Binder::new(schema, environment).into_statement(statement)
}

/// Like [`bind_statement`], for many executions: an INSERT has a query even for rows of literals.
pub fn bind_reusable_statement(
    statement: &Statement,
    schema: &dyn Schema,
    environment: &Environment<'_>,
) -> Result<BoundStatement, Error> {
    let mut binder = Binder::new(schema, environment);
    binder.with.binds_literal_rows = true;
    binder.into_statement(statement)
}

/// State of the WITH clause of a statement that changes rows.
#[derive(Debug, Default)]
pub(super) struct StatementWith {
    /// Steps so far.
    pub(super) steps: Vec<Step>,
    /// True if the caller runs steps, so that queries may lock rows.
    pub(super) allows_locks: bool,
    /// True if the caller cannot read rows of literals from the syntax tree.
    binds_literal_rows: bool,
    /// Names of plain queries that are steps. `None` outside of the WITH clause itself, where no change is allowed.
    pub(super) computed: Option<BTreeSet<String>>,
}

/// Result of a step, as a common table expression.
#[derive(Debug)]
pub(super) struct StepRows {
    /// Columns with their names and types.
    pub(super) columns: Vec<OutputColumn>,
    /// The table; `None` for a change without RETURNING.
    pub(super) table: Option<Arc<TableDefinition>>,
}

impl Binder<'_> {
    fn into_statement(mut self, statement: &Statement) -> Result<BoundStatement, Error> {
        let bound = self.bind_statement(statement);
        let (steps, body) = bound.map_err(|error| error.into_error(self.environment.text))?;
        let is_timeless = !self.reads_clock();
        Ok(BoundStatement { steps, body, parameters: self.parameter_types()?, is_timeless })
    }

    pub(super) fn bind_statement(&mut self, statement: &Statement) -> Bound<(Vec<Step>, Part)> {
        self.with.allows_locks = true;
        let mut body = match statement {
            Statement::Query(query) => {
                if let Some(with) = &query.with {
                    self.with.computed = Some(computed_names(with, &query.body));
                    self.bind_with(with)?;
                    self.with.computed = None;
                }
                match change_in(&query.body) {
                    Some(change) => Part::Change(Box::new(self.bind_change(change, false)?)),
                    None => {
                        let query = Query { with: None, ..Query::clone(query) };
                        Part::Query(self.bind_output(&query, &[])?)
                    }
                }
            }
            change => {
                Part::Change(Box::new(self.bind_change(change, !self.with.binds_literal_rows)?))
            }
        };
        // Only after this have common table expressions their final number of uses.
        self.common_tables.clear();
        let mut steps = std::mem::take(&mut self.with.steps);
        for part in steps.iter_mut().map(|step| &mut step.part).chain([&mut body]) {
            for query in part.queries_mut() {
                self.finish_query(query)?;
            }
        }
        locking_query::finish_locks(&mut steps)?;
        Ok((steps, body))
    }

    /// Binds a change. `is_alone` is true if it is the whole statement.
    fn bind_change(&mut self, change: &Statement, is_alone: bool) -> Bound<BoundChange> {
        match change {
            Statement::Insert(insert) => self.bind_insert(insert, is_alone),
            Statement::Update(update) => self.bind_update(update),
            Statement::Delete(delete) => self.bind_delete(delete),
            Statement::Merge(merge) => self.bind_merge(merge),
            _ => Err(Error::unsupported("this statement with parameters or WITH").into()),
        }
    }

    /// Binds a query in WITH as a step, if it has to be one. `computed` is that of [`StatementWith`].
    pub(super) fn bind_step(
        &mut self,
        table: &Cte,
        is_recursive: bool,
        computed: Option<&BTreeSet<String>>,
    ) -> Bound<Option<StepRows>> {
        let name = fold(&table.alias.name);
        let is_computed = computed.is_some_and(|computed| computed.contains(&name));
        let Some(change) = change_in(&table.query.body) else {
            return match is_computed {
                true if is_recursive => {
                    let what = "a recursive query that several parts of a statement use";
                    Err(Error::unsupported(what).into())
                }
                true => self.bind_query_step(&table.query).map(Some),
                false => Ok(None),
            };
        };
        let refusal = if computed.is_none() {
            let message =
                "WITH clause containing a data-modifying statement must be at the top level";
            Some(Error::of("0A000", message))
        } else if is_recursive {
            let message = format_args!(
                "recursive query \"{name}\" must not contain data-modifying statements"
            );
            Some(Error::of("42P19", message))
        } else {
            let is_merge = matches!(change, Statement::Merge(_));
            is_merge.then(|| Error::of("0A000", "MERGE not supported in WITH query"))
        };
        match refusal {
            Some(error) => Err(BindError::new(table.alias.name.span.start, error)),
            None => self.bind_change_step(&table.query, change).map(Some),
        }
    }

    fn bind_query_step(&mut self, query: &Query) -> Bound<StepRows> {
        let query = self.bind_output(query, &[])?;
        let query = self.in_declared_form(query)?;
        let (columns, rows) = (query.output.clone(), rows_of(&query.output));
        let table = Some(rows.definition());
        self.with.steps.push(Step { part: Part::Query(query), rows: Some(rows) });
        Ok(StepRows { columns, table })
    }

    fn bind_change_step(&mut self, query: &Query, change: &Statement) -> Bound<StepRows> {
        let visible = self.common_tables.len();
        if let Some(with) = &query.with {
            self.bind_with(with)?;
        }
        let mut change = self.bind_change(change, false)?;
        self.common_tables.truncate(visible);
        let mut step = StepRows { columns: Vec::new(), table: None };
        let mut rows = None;
        if let Some(returning) = &mut change.returning {
            let query = std::mem::replace(&mut returning.query, no_rows());
            returning.query = self.in_declared_form(query)?;
            step.columns.clone_from(&returning.query.output);
            let table = rows_of(&step.columns);
            step.table = Some(table.definition());
            rows = Some(table);
        }
        self.with.steps.push(Step { part: Part::Change(Box::new(change)), rows });
        Ok(step)
    }

    /// Gives the columns of a query the Arrow type of their PostgreSQL type. Only numerics may have another one.
    pub(super) fn in_declared_form(&mut self, mut query: BoundQuery) -> Bound<BoundQuery> {
        let mut add = Vec::new();
        for column in &mut query.output {
            let pg_type = column.pg_type;
            let element = catalog().element_of(pg_type).unwrap_or(pg_type);
            if element == PgType::RECORD {
                let what = "a record among the columns of a statement in WITH";
                return Err(Error::unsupported(what).into());
            }
            if element.oid == PgType::NUMERIC.oid {
                let value = Scalar { kind: ScalarKind::Column(column.id), pg_type };
                let kind = ScalarKind::Cast(Box::new(value), Cast::Relabel);
                column.id = self.add_column(Origin::Input, None);
                add.push((column.id, Scalar { kind, pg_type }));
            }
        }
        if !add.is_empty() {
            let input = Box::new(std::mem::replace(&mut query.relation, Relation::OneRow));
            query.relation = Relation::Map { input, add };
        }
        Ok(query)
    }
}

impl Action {
    /// Returns the query for the rows that it writes or deletes.
    #[must_use]
    pub const fn source(&self) -> Option<&BoundQuery> {
        match self {
            Self::Insert(insertion) => insertion.rows.as_ref(),
            Self::Update(rows) | Self::Delete(rows) => Some(&rows.query),
            Self::Merge(rows) => Some(&rows.query),
        }
    }
}

impl Part {
    /// Returns the query for the rows that a change writes or deletes.
    pub fn source_mut(&mut self) -> Option<&mut BoundQuery> {
        let Self::Change(change) = self else { return None };
        match &mut change.action {
            Action::Insert(insertion) => insertion.rows.as_mut(),
            Action::Update(rows) | Action::Delete(rows) => Some(&mut rows.query),
            Action::Merge(rows) => Some(&mut rows.query),
        }
    }

    /// Returns the queries of the part.
    pub fn queries_mut(&mut self) -> Vec<&mut BoundQuery> {
        let change = match self {
            Self::Query(query) => return vec![query],
            Self::Lock(query) => return vec![&mut query.counts, &mut query.candidates],
            Self::Change(change) => change,
        };
        let mut queries = match &mut change.action {
            Action::Insert(insertion) => insertion.queries_mut(),
            Action::Update(rows) | Action::Delete(rows) => vec![&mut rows.query],
            Action::Merge(rows) => vec![&mut rows.query],
        };
        queries.extend(change.returning.as_mut().map(|returning| &mut returning.query));
        queries
    }
}

/// Creates a table for the rows of a query in [declared form](Binder::in_declared_form).
pub(super) fn rows_of(columns: &[OutputColumn]) -> Arc<RowsTable> {
    RowsTable::new(columns.iter().map(|column| catalog().arrow_type(column.pg_type)))
}

const fn no_rows() -> BoundQuery {
    BoundQuery::new(Relation::OneRow, Vec::new())
}

/// Returns the names of plain queries in WITH that several parts of the statement use, directly or through others.
fn computed_names(with: &With, body: &SetExpr) -> BTreeSet<String> {
    let tables = &with.cte_tables;
    let names: Vec<String> = tables.iter().map(|table| fold(&table.alias.name)).collect();
    let uses: Vec<BTreeSet<usize>> =
        tables.iter().map(|table| uses_of(&*table.query, &names)).collect();
    let is_plain =
        |at: &usize| tables.get(*at).is_some_and(|table| change_in(&table.query.body).is_none());
    let changes = (0..tables.len()).filter(|at| !is_plain(at)).filter_map(|at| uses.get(at));
    let mut parts = vec![BTreeSet::new(); tables.len()];
    for (part, own) in changes.cloned().chain([uses_of(body, &names)]).enumerate() {
        let mut open: Vec<usize> = own.into_iter().collect();
        while let Some(at) = open.pop() {
            let is_new = parts.get_mut(at).is_some_and(|parts| parts.insert(part));
            if is_new && is_plain(&at) {
                open.extend(uses.get(at).into_iter().flatten());
            }
        }
    }
    let several =
        (0..tables.len()).zip(parts).filter(|(at, parts)| is_plain(at) && parts.len() > 1);
    several.filter_map(|(at, _)| names.get(at).cloned()).collect()
}
