//! INSERT and its ON CONFLICT clause.

use std::{collections::BTreeSet, sync::Arc};

use arrow::datatypes::DataType;
use sqlparser::ast::{
    self, ConflictTarget, DataType as SqlType, Expr, Insert, ObjectName, OnConflict,
    OnConflictAction, OnInsert, Query, SetExpr, Spanned as _, Statement, TableAliasWithoutColumns,
    TableObject, TypedString, UnaryOperator, Value, Values,
};

use super::{
    Action, BoundChange,
    conflict_target::infer_keys,
    returning::{other_columns, types_of},
    row_rules::check_insertable,
    update_delete::{columns_of, outputs_of},
};
use crate::{
    Error,
    binder::{
        Binder, ChangeScope, Origin, RowsTable,
        change::{Assignment, find_target, is_default, target_of},
        names::{name_parts, refuse, syntax_error},
        operand::{BindError, Bound, NOWHERE, PointTo as _},
        query::filter,
        query_level::{Clause, QueryLevel},
        schema::TableDefinition,
        tree::{BoundQuery, OutputColumn, Relation, Scalar, ScalarKind, TableScan},
    },
    parser::{fold, table_name},
    pg_types::{pg_type::PgType, type_names::named_type},
};

/// Rows to insert.
#[derive(Debug)]
pub struct Insertion {
    /// Positions of the columns that the statement gives values for.
    pub columns: Vec<usize>,
    /// Query for the rows, with all columns of the table. `None` for VALUES with only literals, parameters and DEFAULT: the
    /// caller reads them from the syntax tree, since a plan would take more time than the rest of the statement.
    pub rows: Option<BoundQuery>,
    /// ON CONFLICT.
    pub conflict: Option<Conflict>,
}

/// ON CONFLICT.
#[derive(Debug)]
pub struct Conflict {
    /// Unique keys for which it holds.
    pub arbiter: Arbiter,
    /// DO UPDATE; `None` for DO NOTHING.
    pub update: Option<ConflictUpdate>,
}

/// Unique keys that ON CONFLICT names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Arbiter {
    /// All of them.
    Any,
    /// That with exactly the columns at these positions.
    Columns(BTreeSet<usize>),
    /// That of this name.
    Constraint(String),
    /// Those of these names, which have the expressions and the predicate of the clause.
    Inferred(Vec<String>),
}

/// DO UPDATE.
#[derive(Clone, Debug)]
pub struct ConflictUpdate {
    /// Table for the conflicts: a number of type int8, all columns of the existing row, then those of the excluded one.
    pub rows: Arc<RowsTable>,
    /// Query for the conflicts that the condition holds for: their numbers and the new values.
    pub query: BoundQuery,
    /// Positions of the columns that get these values.
    pub assigned: Vec<usize>,
    /// True if RETURNING reads `xmax`, which then follows the columns of each row: 0 if it is new, and else 1.
    pub returns_xmax: bool,
}

impl Insertion {
    pub(super) fn queries_mut(&mut self) -> Vec<&mut BoundQuery> {
        let update = self.conflict.as_mut().and_then(|conflict| conflict.update.as_mut());
        self.rows.iter_mut().chain(update.map(|update| &mut update.query)).collect()
    }
}

/// Returns true for an INSERT whose rows are lists of literals.
#[must_use]
pub fn is_literal_insert(statement: &Statement) -> bool {
    let Statement::Insert(Insert { source: Some(source), .. }) = statement else { return false };
    let literals = |values: &Values| {
        values.rows.iter().flat_map(|row| &row.content).all(|value| is_literal(value, None))
    };
    plain_values(source).is_some_and(literals)
}

impl Binder<'_> {
    /// Binds an INSERT. `is_alone` is true if the caller can read literals from the syntax tree.
    pub(super) fn bind_insert(&mut self, insert: &Insert, is_alone: bool) -> Bound<BoundChange> {
        check_clauses(insert)?;
        let Insert { table, table_alias, columns, source, on, returning, overwrite, .. } = insert;
        let TableObject::TableName(name) = table else { return Err(syntax_error(table)) };
        let definition = self.find_changed_table(name)?;
        let alias = match table_alias {
            Some(TableAliasWithoutColumns { explicit: _, alias }) => fold(alias),
            None => definition.name.clone(),
        };
        let positions = inserted_columns(&definition, columns)?;
        let mut scope = ChangeScope::open(self, &definition, &alias);
        // The query cannot use the table, but errors about missing columns name it.
        scope.show_tables(0);
        let target = InsertTarget {
            table: &definition,
            positions: &positions,
            names: columns,
            overrides: *overwrite,
        };
        let rows = scope.binder.bind_inserted_rows(source.as_deref(), &target, is_alone)?;
        scope.show_tables(1);
        let table = scope.table().clone();
        let mut read = BTreeSet::new();
        let mut conflict = match on {
            None => None,
            Some(OnInsert::OnConflict(conflict)) => {
                Some(bind_conflict(&mut scope, conflict, &mut read)?)
            }
            Some(_) => return Err(syntax_error("DUPLICATE")),
        };
        let update = conflict.as_mut().and_then(|conflict| conflict.update.as_mut());
        let kind = match update {
            Some(_) => ScalarKind::Column(scope.binder.add_column(Origin::Input, None)),
            None => ScalarKind::Constant(0_u32.into()),
        };
        scope.show_system_columns(Some(Scalar { kind, pg_type: PgType::XID }));
        let returning = returning.as_ref().map(|items| scope.bind_returning(items)).transpose()?;
        drop(scope);
        for (_, value) in returning.iter().flatten() {
            read.extend(columns_of(&table, value));
        }
        let xmax = other_columns(&table, returning.iter().flatten().map(|(_, value)| value))?;
        if let Some(update) = update {
            update.returns_xmax = !xmax.is_empty();
        }
        let returning = returning.map(|values| self.returning(&table, &xmax, values));
        let action = Action::Insert(Insertion { columns: positions, rows, conflict });
        Ok(BoundChange { table: definition, action, returning, reads_rows: !read.is_empty() })
    }

    /// Binds the source of the rows; `None` if the caller reads them from the syntax tree.
    fn bind_inserted_rows(
        &mut self,
        source: Option<&Query>,
        target: &InsertTarget<'_>,
        is_alone: bool,
    ) -> Bound<Option<BoundQuery>> {
        let nothing = BoundQuery::new(Relation::OneRow, Vec::new());
        let Some(source) = source else {
            return self.complete_rows(nothing, target.table, &[]).map(Some);
        };
        let targets = target.assignments();
        let rows = match plain_values(source) {
            Some(values) => {
                let expanded = self.expand_record_variables(values);
                let values = expanded.as_ref().unwrap_or(values);
                target.check_values(values)?;
                if is_alone && is_literal_list(values, &targets) {
                    self.bind_parameters(values, &targets)?;
                    return Ok(None);
                }
                self.bind_inserted_values(values, target)?
            }
            None => {
                let rows = self.bind_output(source, &targets)?;
                target.check_width(rows.output.len())?;
                let mut given = target.positions.iter().take(rows.output.len());
                given.try_for_each(|at| check_insertable(target.table, *at, target.overrides))?;
                rows
            }
        };
        self.complete_rows(rows, target.table, target.positions).map(Some)
    }

    /// Determines the types of parameters among literals.
    fn bind_parameters(&mut self, values: &Values, targets: &[Assignment]) -> Bound<()> {
        let pairs = values.rows.iter().flat_map(|row| row.content.iter().zip(targets));
        self.levels.push(QueryLevel { clause: Clause::Values, ..QueryLevel::default() });
        for (value, target) in pairs {
            if is_parameter(value) {
                self.bind_value(value, target)?;
            }
        }
        self.levels.pop();
        Ok(())
    }

    /// Binds VALUES as a query whose columns have the types of the target.
    fn bind_inserted_values(
        &mut self,
        values: &Values,
        target: &InsertTarget<'_>,
    ) -> Bound<BoundQuery> {
        let targets = target.assignments();
        let mut rows: Vec<Vec<Scalar>> = Vec::with_capacity(values.rows.len());
        self.levels.push(QueryLevel { clause: Clause::Values, ..QueryLevel::default() });
        for row in &values.rows {
            let mut bound = Vec::with_capacity(row.content.len());
            for ((value, assigned), at) in row.content.iter().zip(&targets).zip(target.positions) {
                bound.push(match self.bind_value(value, assigned)? {
                    Some(value) => value,
                    None => self.bind_default(target.table, *at)?,
                });
            }
            rows.push(bound);
        }
        self.levels.pop();
        let width = rows.first().map_or(0, Vec::len);
        let output = targets.iter().take(width).map(|target| OutputColumn {
            id: self.add_column(Origin::Input, None),
            name: target.column.clone(),
            pg_type: target.pg_type,
        });
        let output: Vec<OutputColumn> = output.collect();
        let columns = output.iter().map(|column| (column.id, column.pg_type)).collect();
        let relation = Relation::Values { rows, columns };
        Ok(BoundQuery::new(relation, output))
    }

    /// Arranges given columns as those of the table, and adds the default values of the others.
    fn complete_rows(
        &mut self,
        rows: BoundQuery,
        table: &TableDefinition,
        positions: &[usize],
    ) -> Bound<BoundQuery> {
        let mut add = Vec::new();
        let mut output = Vec::with_capacity(table.columns.len());
        for (at, column) in table.columns.iter().enumerate() {
            let given = positions.iter().position(|position| *position == at);
            let given = given.and_then(|number| rows.output.get(number)).map(|given| given.id);
            let id = match given {
                Some(id) => id,
                None => {
                    let value = self.bind_default(table, at)?;
                    let id = self.add_column(Origin::Input, None);
                    add.push((id, value));
                    id
                }
            };
            output.push(OutputColumn { id, name: column.name.clone(), pg_type: column.pg_type });
        }
        let relation = match add.is_empty() {
            true => rows.relation,
            false => Relation::Map { input: Box::new(rows.relation), add },
        };
        Ok(BoundQuery::new(relation, output))
    }
}

/// Columns that an INSERT gives values for.
pub(super) struct InsertTarget<'a> {
    pub(super) table: &'a TableDefinition,
    pub(super) positions: &'a [usize],
    /// Their names, if the statement lists them.
    pub(super) names: &'a [ObjectName],
    /// True for OVERRIDING SYSTEM VALUE.
    pub(super) overrides: bool,
}

impl InsertTarget<'_> {
    pub(super) fn assignments(&self) -> Vec<Assignment> {
        self.positions.iter().map(|at| target_of(self.table, *at)).collect()
    }

    /// Checks that all rows of VALUES have the same length, and that they fit the columns.
    pub(super) fn check_values(&self, values: &Values) -> Bound<()> {
        let Values { explicit_row, value_keyword, rows } = values;
        refuse(*explicit_row, "ROW")?;
        refuse(*value_keyword, "VALUE")?;
        let width = rows.first().map_or(0, |row| row.content.len());
        if let Some(row) = rows.iter().find(|row| row.content.len() != width) {
            let start = row.content.first().map_or(NOWHERE, |value| value.span().start);
            let error = Error::of("42601", "VALUES lists must all be the same length");
            return Err(BindError::new(start, error));
        }
        let extra = rows.first().and_then(|row| row.content.get(self.positions.len()));
        if let Some(extra) = extra {
            let error = Error::of("42601", "INSERT has more expressions than target columns");
            return Err(BindError::new(extra.span().start, error));
        }
        self.check_width(width)?;
        for (number, at) in self.positions.iter().enumerate() {
            let mut values = rows.iter().filter_map(|row| row.content.get(number));
            if values.any(|value| !is_default(value)) {
                check_insertable(self.table, *at, self.overrides)?;
            }
        }
        Ok(())
    }

    /// Checks that there is a value for each column that the statement lists.
    fn check_width(&self, width: usize) -> Bound<()> {
        let Some(name) = self.names.get(width) else { return Ok(()) };
        let error = Error::of("42601", "INSERT has more target columns than expressions");
        Err(BindError::new(name.span().start, error))
    }
}

/// Refuses clauses of other databases.
fn check_clauses(insert: &Insert) -> Bound<()> {
    let Insert {
        insert_token: _,
        optimizer_hints: _,
        or,
        ignore,
        into: _,
        table: _,
        table_alias: _,
        columns: _,
        overwrite: _,
        overriding,
        by_name,
        source: _,
        assignments,
        partitioned,
        after_columns,
        has_table_keyword,
        on: _,
        returning: _,
        output,
        replace_into,
        priority,
        insert_alias,
        settings,
        format_clause,
        multi_table_insert_type,
        multi_table_into_clauses,
        multi_table_when_clauses,
        multi_table_else_clause,
    } = insert;
    refuse(or.is_some(), "OR")?;
    refuse(*ignore, "IGNORE")?;
    refuse(*by_name, "BY")?;
    // The parser passes the supported form as `overwrite`.
    refuse(overriding.is_some(), "OVERRIDING")?;
    refuse(!assignments.is_empty(), "SET")?;
    refuse(partitioned.is_some() || !after_columns.is_empty(), "PARTITION")?;
    refuse(*has_table_keyword, "TABLE")?;
    refuse(output.is_some(), "OUTPUT")?;
    refuse(*replace_into, "REPLACE")?;
    refuse(priority.is_some(), "INTO")?;
    refuse(insert_alias.is_some(), "AS")?;
    refuse(settings.is_some(), "SETTINGS")?;
    refuse(format_clause.is_some(), "FORMAT")?;
    refuse(multi_table_insert_type.is_some() || !multi_table_into_clauses.is_empty(), "ALL")?;
    refuse(!multi_table_when_clauses.is_empty() || multi_table_else_clause.is_some(), "WHEN")
}

/// Returns the positions of the columns that an INSERT lists, or of all columns.
pub(super) fn inserted_columns(table: &TableDefinition, names: &[ObjectName]) -> Bound<Vec<usize>> {
    if names.is_empty() {
        return Ok((0..table.columns.len()).collect());
    }
    let mut positions = Vec::with_capacity(names.len());
    for name in names {
        let (at, start) = find_target(table, name)?;
        if positions.contains(&at) {
            let column = target_of(table, at).column;
            let message = format_args!("column \"{column}\" specified more than once");
            return Err(Error::of("42701", message)).at(start);
        }
        positions.push(at);
    }
    Ok(positions)
}

/// Binds ON CONFLICT. `read` gets the positions of the table's columns that it reads.
fn bind_conflict(
    scope: &mut ChangeScope<'_, '_>,
    conflict: &OnConflict,
    read: &mut BTreeSet<usize>,
) -> Bound<Conflict> {
    let OnConflict { conflict_target, action } = conflict;
    let table = scope.table().clone();
    let arbiter = match conflict_target {
        None => Arbiter::Any,
        // The parser passes a target with a condition as a name.
        Some(ConflictTarget::Columns { columns: names, predicate }) => {
            refuse(predicate.is_some(), "WHERE")?;
            let first = names.first().map_or(NOWHERE, |name| name.span.start);
            let position = |name: &ast::Ident| {
                let column = fold(name);
                let mut columns = table.table.columns.iter();
                let missing =
                    || Error::of("42703", format_args!("column \"{column}\" does not exist"));
                columns
                    .position(|known| known.name == column)
                    .ok_or_else(missing)
                    .at_operator("(", first)
            };
            Arbiter::Columns(names.iter().map(position).collect::<Bound<_>>()?)
        }
        Some(ConflictTarget::OnConstraint(name)) => match name_parts(name)?.as_slice() {
            // The parser passes expressions in this form.
            [mark, list, predicate] if mark.value.is_empty() => Arbiter::Inferred(
                infer_keys(scope, &list.value, &predicate.value)
                    .map_err(BindError::without_place)?,
            ),
            _ => Arbiter::Constraint(table_name(name)?.1),
        },
    };
    let update = match action {
        OnConflictAction::DoNothing => return Ok(Conflict { arbiter, update: None }),
        OnConflictAction::DoUpdate(update) => update,
    };
    if arbiter == Arbiter::Any {
        let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
        let error = Error::of("42601", message);
        return Err(error.with_hint("For example, ON CONFLICT (column_name).").into());
    }
    let excluded = scope.add_row("excluded");
    let values = scope.bind_set(&update.assignments)?;
    let condition = update.selection.as_ref().map(|condition| scope.bind_condition(condition));
    let condition = condition.transpose()?;
    scope.show_tables(1);
    for value in values.iter().map(|(_, value)| value).chain(&condition) {
        read.extend(columns_of(&table, value));
    }
    let rows = RowsTable::new(
        [DataType::Int64].into_iter().chain(types_of(&table)).chain(types_of(&table)),
    );
    let number = scope.binder.add_column(Origin::Input, None);
    let existing = outputs_of(&table).into_iter().map(|column| column.id);
    let columns = [number].into_iter().chain(existing).chain(excluded);
    let columns = columns.enumerate().map(|(at, id)| (id, at)).collect();
    let scan = Relation::Table(TableScan { table: rows.definition(), columns });
    let mut output = vec![OutputColumn { id: number, name: String::new(), pg_type: PgType::INT8 }];
    let (mut assigned, mut add) = (Vec::new(), Vec::new());
    for (at, value) in values {
        let id = scope.binder.add_column(Origin::Input, None);
        output.push(OutputColumn { id, name: String::new(), pg_type: value.pg_type });
        assigned.push(at);
        add.push((id, value));
    }
    let relation = Relation::Map { input: Box::new(filter(scan, condition)), add };
    let query = BoundQuery::new(relation, output);
    Ok(Conflict {
        arbiter,
        update: Some(ConflictUpdate { rows, query, assigned, returns_xmax: false }),
    })
}

/// Returns the rows of a query that consists only of VALUES.
fn plain_values(query: &Query) -> Option<&Values> {
    let is_plain = query.with.is_none()
        && query.order_by.is_none()
        && query.limit_clause.is_none()
        && query.fetch.is_none()
        && query.locks.is_empty();
    match query.body.as_ref() {
        SetExpr::Values(values) if is_plain => Some(values),
        _ => None,
    }
}

fn is_literal_list(values: &Values, targets: &[Assignment]) -> bool {
    let mut rows = values.rows.iter().map(|row| row.content.iter().zip(targets));
    rows.all(|mut row| row.all(|(value, target)| is_literal(value, Some(target.pg_type))))
}

fn is_parameter(value: &Expr) -> bool {
    match value {
        Expr::Nested(inner) => is_parameter(inner),
        Expr::Value(value) => matches!(value.value, Value::Placeholder(_)),
        _ => false,
    }
}

/// Returns true for a literal, a parameter or DEFAULT, also with a cast to the type `target` of its column.
fn is_literal(value: &Expr, target: Option<PgType>) -> bool {
    let fits = |sql_type: &SqlType| {
        let named = named_type(sql_type);
        named.is_ok_and(|named| target.is_none_or(|target| named == target))
    };
    match value {
        Expr::Value(value) => matches!(
            value.value,
            Value::Number(..)
                | Value::SingleQuotedString(_)
                | Value::EscapedStringLiteral(_)
                | Value::DollarQuotedString(_)
                | Value::Boolean(_)
                | Value::Null
                | Value::Placeholder(_)
        ),
        Expr::Nested(inner) => is_literal(inner, target),
        Expr::UnaryOp { op: UnaryOperator::Minus | UnaryOperator::Plus, expr } => {
            matches!(&**expr, Expr::Value(value) if matches!(value.value, Value::Number(..)))
        }
        Expr::TypedString(TypedString { data_type, value, .. }) => {
            matches!(value.value, Value::SingleQuotedString(_)) && fits(data_type)
        }
        Expr::Cast { expr, data_type, .. } => {
            matches!(&**expr, Expr::Value(value) if matches!(value.value, Value::SingleQuotedString(_) | Value::Null))
                && fits(data_type)
        }
        value => is_default(value),
    }
}
