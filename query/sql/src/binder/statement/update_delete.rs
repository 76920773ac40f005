//! UPDATE and DELETE.

use std::{collections::BTreeSet, sync::Arc};

use hypertide_proto::row_security::PolicyCommand;
use sqlparser::ast::{
    self, Delete, Expr, FromTable, SelectItem, TableAlias, TableFactor, TableWithJoins, Update,
    UpdateTableFromKind,
};

use super::{Action, BoundChange, returning::other_columns};
use crate::{
    Error,
    binder::{
        Binder, ChangeScope, Origin, is_volatile,
        names::{name_parts, refuse, syntax_error},
        operand::{Bound, NOWHERE, PointTo as _},
        prune::prune,
        query::filter,
        query::row_policies::hide_rows,
        schema::TableDefinition,
        tree::{
            Aggregate, AggregateCall, BoundQuery, ColumnId, Join, JoinKind, OutputColumn,
            ProcedureRef, Relation, Scalar, ScalarKind, TableScan,
        },
    },
    parser::{cursor_in, fold},
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// Rows that an UPDATE or DELETE changes.
#[derive(Debug)]
pub struct MatchingRows {
    /// Query for the rows. Its columns are those of the table, then the new values, then the columns of FROM that RETURNING
    /// reads, then the [count of identical rows](Self::counts_identical), and last the [row id](Self::has_row_ids).
    pub(super) query: BoundQuery,
    /// Number of columns of the table.
    width: usize,
    /// Positions of the columns that UPDATE assigns new values to, in the order of these.
    pub assigned: Vec<usize>,
    /// True if a row may match several rows of FROM or USING. Then the query returns it once for each of them, always with the
    /// same unique id.
    pub has_row_ids: bool,
    /// True if `ctid` may choose some of several identical rows. Then each row comes with the number of these in the table.
    pub counts_identical: bool,
    /// True if the addresses that choose them come from an earlier statement.
    pub has_earlier_addresses: bool,
    /// True if the statement has a condition or joins other tables, so that it may leave out rows.
    pub is_selective: bool,
    /// Positions of the table's columns that decide if a row matches.
    pub deciding: BTreeSet<usize>,
    /// True if something else than the values of a row may decide if it matches.
    pub is_volatile: bool,
    /// Result of [`Self::count`].
    count: ColumnId,
}

impl MatchingRows {
    /// Returns the query for the rows, with only these columns of the table.
    #[must_use]
    pub fn rows(&self, columns: &[usize]) -> BoundQuery {
        let others = self.query.output.get(self.width..).unwrap_or_default();
        self.select(self.columns(columns).chain(others).cloned().collect())
    }

    /// Returns a query for these columns of the table alone.
    #[must_use]
    pub fn columns_only(&self, columns: &[usize]) -> BoundQuery {
        self.select(self.columns(columns).cloned().collect())
    }

    /// Returns a query for the number of rows.
    #[must_use]
    pub fn count(&self) -> BoundQuery {
        let count = catalog().procedures("count").iter().find(|count| count.arguments.is_empty());
        let call = AggregateCall {
            procedure: ProcedureRef(count.expect("PostgreSQL has it")),
            arguments: Vec::new(),
            distinct: false,
            order: Vec::new(),
            filter: None,
            pg_type: PgType::INT8,
        };
        let mut query = self.select(Vec::new());
        query.relation = Relation::Aggregate(Box::new(Aggregate {
            input: query.relation,
            keys: Vec::new(),
            grouping_sets: None,
            grouping_calls: Vec::new(),
            aggregates: vec![(self.count, call)],
        }));
        let name = "count".to_owned();
        query.output = vec![OutputColumn { id: self.count, name, pg_type: PgType::INT8 }];
        query
    }

    fn columns(&self, positions: &[usize]) -> impl Iterator<Item = &OutputColumn> {
        positions.iter().filter_map(|at| self.query.output.get(*at))
    }

    fn select(&self, output: Vec<OutputColumn>) -> BoundQuery {
        let mut relation = self.query.relation.clone();
        prune(&mut relation, output.iter().map(|column| column.id));
        BoundQuery::new(relation, output)
    }
}

/// Clauses that UPDATE and DELETE share.
struct Clauses<'a> {
    table: &'a TableWithJoins,
    from: &'a [TableWithJoins],
    selection: Option<&'a Expr>,
    returning: Option<&'a [SelectItem]>,
    /// SET; `None` for DELETE.
    assignments: Option<&'a [ast::Assignment]>,
}

impl Binder<'_> {
    pub(super) fn bind_update(&mut self, update: &Update) -> Bound<BoundChange> {
        let Update {
            update_token: _,
            optimizer_hints: _,
            table,
            assignments,
            from,
            selection,
            returning,
            output,
            or,
            order_by,
            limit,
            on_cluster,
            settings,
        } = update;
        refuse(or.is_some(), "OR")?;
        refuse(output.is_some(), "OUTPUT")?;
        refuse(!order_by.is_empty(), "ORDER")?;
        refuse(limit.is_some(), "LIMIT")?;
        refuse(on_cluster.is_some(), "ON")?;
        refuse(settings.is_some(), "SETTINGS")?;
        let from = match from {
            None => &[],
            Some(UpdateTableFromKind::AfterSet(from)) => from.as_slice(),
            Some(UpdateTableFromKind::BeforeSet(_)) => return Err(syntax_error("FROM")),
        };
        self.bind_matching(&Clauses {
            table,
            from,
            selection: selection.as_ref(),
            returning: returning.as_deref(),
            assignments: Some(assignments),
        })
    }

    pub(super) fn bind_delete(&mut self, delete: &Delete) -> Bound<BoundChange> {
        let Delete {
            delete_token: _,
            optimizer_hints: _,
            tables,
            from,
            using,
            selection,
            returning,
            output,
            order_by,
            limit,
            on_cluster,
            settings,
        } = delete;
        refuse(output.is_some(), "OUTPUT")?;
        refuse(!order_by.is_empty(), "ORDER")?;
        refuse(limit.is_some(), "LIMIT")?;
        refuse(on_cluster.is_some(), "ON")?;
        refuse(settings.is_some(), "SETTINGS")?;
        let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = from;
        if let Some(name) = tables.first() {
            return Err(syntax_error(name));
        }
        let [table] = from.as_slice() else { return Err(syntax_error(",")) };
        self.bind_matching(&Clauses {
            table,
            from: using.as_deref().unwrap_or_default(),
            selection: selection.as_ref(),
            returning: returning.as_deref(),
            assignments: None,
        })
    }

    fn bind_matching(&mut self, clauses: &Clauses<'_>) -> Bound<BoundChange> {
        refuse(!clauses.table.joins.is_empty(), "JOIN")?;
        let (definition, alias) = self.bind_changed_table(&clauses.table.relation)?;
        let mut scope = ChangeScope::open(self, &definition, &alias);
        scope.show_system_columns(None);
        scope.binder.level_mut().numbered_scans = Some(Vec::new());
        let mut from = scope.add_from(clauses.from)?;
        // The row of a cursor is known only when the statement runs.
        let no_row = Expr::value(ast::Value::Boolean(false));
        let condition = clauses.selection.map(|own| cursor_in(own).map_or(own, |_| &no_row));
        let condition = condition.map(|condition| scope.bind_condition(condition));
        let condition = condition.transpose()?.map(|own| scope.binder.for_lookups(own));
        let returning = clauses.returning.map(|items| scope.bind_returning(items)).transpose()?;
        let values = clauses.assignments.map(|assignments| scope.bind_set(assignments));
        let values = values.transpose()?;
        let table = scope.table().clone();
        let numbered = scope.binder.take_numbered_scans();
        drop(scope);
        let mut scan = Relation::Table(table.clone());
        for relation in from.iter_mut().chain([&mut scan]) {
            self.number_scans(relation, &numbered);
        }
        let returned = returning.iter().flatten().map(|(_, value)| value);
        let others = other_columns(&table, returned.clone())?;
        let read = returned.chain(values.iter().flatten().map(|(_, value)| value));
        let reads_rows = read.chain(&condition).any(|value| !columns_of(&table, value).is_empty());
        let is_update = values.is_some();
        let mut commands =
            vec![if is_update { PolicyCommand::Update } else { PolicyCommand::Delete }];
        commands.extend(reads_rows.then_some(PolicyCommand::Select));
        let allowed = self.bind_policies(&table, &commands)?;
        let rows = self.matching_rows(&table, (scan, from, condition), allowed, values, &others)?;
        let returning = returning.map(|values| self.returning(&table, &others, values));
        let action = if is_update { Action::Update(rows) } else { Action::Delete(rows) };
        Ok(BoundChange { table: definition, action, returning, reads_rows })
    }

    /// Finds the table that a statement changes. Returns it with its alias or name.
    pub(super) fn bind_changed_table(
        &mut self,
        factor: &TableFactor,
    ) -> Bound<(Arc<TableDefinition>, String)> {
        let TableFactor::Table {
            name,
            alias,
            args: None,
            with_hints,
            version: None,
            with_ordinality: false,
            partitions,
            json_path: None,
            sample: None,
            index_directives,
            inheritance: _,
        } = factor
        else {
            return Err(syntax_error(factor));
        };
        refuse(!with_hints.is_empty(), "WITH")?;
        refuse(!partitions.is_empty(), "PARTITION")?;
        refuse(!index_directives.is_empty(), "USE")?;
        let definition = self.find_changed_table(name)?;
        let Some(alias) = alias else {
            let name = definition.name.clone();
            return Ok((definition, name));
        };
        let TableAlias { explicit: _, name, columns, at } = alias;
        refuse(!columns.is_empty(), "(")?;
        refuse(at.is_some(), "AT")?;
        Ok((definition, fold(name)))
    }

    pub(super) fn find_changed_table(
        &mut self,
        name: &ast::ObjectName,
    ) -> Bound<Arc<TableDefinition>> {
        let parts = name_parts(name)?;
        let start = parts.first().map_or(NOWHERE, |first| first.span.start);
        let names: Vec<String> = parts.into_iter().map(fold).collect();
        let (schema, table) = match names.as_slice() {
            [table] => (None, table),
            [schema, table] => (Some(schema.as_str()), table),
            [database, schema, table] if database == self.schema.database_name() => {
                (Some(schema.as_str()), table)
            }
            _ => {
                let shown = names.join(".");
                let message =
                    format_args!("cross-database references are not implemented: \"{shown}\"");
                return Err(Error::of("0A000", message)).at(start);
            }
        };
        let found = self.schema.target(schema, table)?;
        found.ok_or_else(|| Error::no_relation(&names.join("."))).at(start)
    }

    /// Builds the query for the rows that a statement changes.
    fn matching_rows(
        &mut self,
        table: &TableScan,
        (mut relation, from, condition): (Relation, Option<Relation>, Option<Scalar>),
        allowed: Option<Scalar>,
        values: Option<Vec<(usize, Scalar)>>,
        others: &[OutputColumn],
    ) -> Bound<MatchingRows> {
        let is_selective = from.is_some() || condition.is_some() || allowed.is_some();
        let identical = self.count_identical_rows(&mut relation);
        let (deciding, is_volatile) = match identical {
            Some(_) => ((0..table.columns.len()).collect(), false),
            None => (
                condition
                    .iter()
                    .chain(&allowed)
                    .flat_map(|condition| columns_of(table, condition))
                    .collect(),
                condition.iter().chain(&allowed).any(is_volatile),
            ),
        };
        relation = hide_rows(relation, allowed);
        let row_id = from.is_some().then(|| self.add_row_ids(&mut relation));
        if let Some(from) = from {
            relation = Relation::Join(Box::new(Join {
                left: relation,
                right: from,
                kind: JoinKind::Inner,
                conditions: Vec::new(),
            }));
        }
        let relation = filter(relation, condition);
        let others = BoundQuery::new(relation, others.to_vec());
        let BoundQuery { relation, output: others, .. } = self.in_declared_form(others)?;
        let mut output: Vec<OutputColumn> = outputs_of(table);
        let width = output.len();
        let (mut assigned, mut add) = (Vec::new(), Vec::new());
        let mut values = values.unwrap_or_default();
        // PostgreSQL computes the values in the order of the columns.
        if values.iter().any(|(_, value)| self.has_side_effects(value)) {
            values.sort_by_key(|(at, _)| *at);
        }
        for (at, value) in values {
            let id = self.add_column(Origin::Input, None);
            output.push(OutputColumn { id, name: String::new(), pg_type: value.pg_type });
            assigned.push(at);
            add.push((id, value));
        }
        output.extend(others);
        output.extend(identical.iter().chain(&row_id).cloned());
        let relation = match add.is_empty() {
            true => relation,
            false => Relation::Map { input: Box::new(relation), add },
        };
        Ok(MatchingRows {
            query: BoundQuery::new(relation, output),
            width,
            assigned,
            has_row_ids: row_id.is_some(),
            counts_identical: identical.is_some(),
            has_earlier_addresses: identical.is_some() && self.numbered_scans == 1,
            is_selective,
            deciding,
            is_volatile,
            count: self.add_column(Origin::Input, None),
        })
    }

    /// Gives each row of a relation a unique id.
    pub(super) fn add_row_ids(&mut self, relation: &mut Relation) -> OutputColumn {
        let procedures = catalog().procedures("gen_random_uuid");
        let procedure = ProcedureRef(procedures.first().expect("PostgreSQL has it"));
        let id = self.add_column(Origin::Input, None);
        let value = Scalar { kind: ScalarKind::Call(procedure, Vec::new()), pg_type: PgType::UUID };
        let input = Box::new(std::mem::replace(relation, Relation::OneRow));
        *relation = Relation::Map { input, add: vec![(id, value)] };
        OutputColumn { id, name: String::new(), pg_type: PgType::UUID }
    }
}

/// Returns all columns of a table.
pub(super) fn outputs_of(table: &TableScan) -> Vec<OutputColumn> {
    let columns = table.columns.iter().zip(&table.table.columns);
    let output =
        |((id, _), column): (&(ColumnId, usize), &crate::binder::schema::ColumnDefinition)| {
            OutputColumn { id: *id, name: column.name.clone(), pg_type: column.pg_type }
        };
    columns.map(output).collect()
}

/// Returns the positions of a table's columns that a value reads.
pub(super) fn columns_of(table: &TableScan, value: &Scalar) -> BTreeSet<usize> {
    let read = value.outer_columns();
    let own = table.columns.iter().filter(|(id, _)| read.contains(id));
    own.map(|(_, at)| *at).collect()
}
