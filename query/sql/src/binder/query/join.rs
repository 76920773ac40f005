//! Joins: conditions, merged columns of USING and NATURAL, and rows without a match.

use std::collections::BTreeSet;

use datafusion::common::ScalarValue;
use sqlparser::ast::{Expr, Join, JoinConstraint, JoinOperator, TableAlias};

use super::{
    asof_join::{asof_constraint, nearest_row},
    filter,
    from::{Item, Source, rename_columns},
    map,
};
use crate::{
    Error,
    binder::{
        Binder, Origin,
        expression::lookup_forms::with_address_keys,
        names::{name_parts, refuse, syntax_error},
        operand::{BindError, Bound, NOWHERE, Operand},
        query_level::Clause,
        scope::{Reach, ScopeColumn, ScopeTable, Visible},
        tree::{self, ColumnId, Expand, JoinKind, OutputColumn, Relation, Scalar, ScalarKind},
    },
    parser::fold,
    pg_types::{catalog::common_type, pg_type::PgType},
};

impl Binder<'_> {
    /// Binds a join with what stands to its left.
    pub(super) fn bind_join(&mut self, left: Source, join: &Join) -> Bound<Source> {
        let Join { relation, global, join_operator } = join;
        refuse(*global, "global")?;
        let (kind, constraint) = join_kind(join_operator)?;
        let asof = asof_constraint(constraint);
        let reach = match kind {
            JoinKind::Inner | JoinKind::Left => Reach::Lateral,
            JoinKind::Right | JoinKind::Full => Reach::Forbidden,
        };
        let scope = &mut self.level_mut().scope;
        let outer = scope.visible.len();
        scope.visible.extend(left.visible.iter().map(|entry| Visible { reach, ..*entry }));
        let mut right = self.nested(|binder| binder.bind_factor(relation))?;
        let scope = &mut self.level_mut().scope;
        scope.visible.truncate(outer);
        scope.check_conflicts(&left.visible, &right.visible)?;
        if kind != JoinKind::Inner {
            let nullable = match kind {
                JoinKind::Left => vec![&right.relation],
                JoinKind::Right => vec![&left.relation],
                _ => vec![&left.relation, &right.relation],
            };
            for relation in nullable {
                self.check_recursion(relation, "an outer join")?;
            }
        }
        let mut merged = Vec::new();
        let mut conditions = match asof.as_ref().unwrap_or(constraint) {
            JoinConstraint::On(condition) => self.bind_on(condition, &left, &right)?,
            JoinConstraint::Using(names) => {
                let names = names.iter().map(|name| match name_parts(name)?.as_slice() {
                    [name] => Ok(fold(name)),
                    _ => Err(syntax_error(".")),
                });
                let names = names.collect::<Bound<Vec<_>>>()?;
                self.bind_using(&names, kind, [&left, &right], asof.is_some(), &mut merged)?
            }
            JoinConstraint::Natural => {
                let names = self.shared_names(&left, &right);
                self.bind_using(&names, kind, [&left, &right], false, &mut merged)?
            }
            JoinConstraint::UsingAlias(_, alias) => {
                return Err(BindError::new(
                    alias.span.start,
                    Error::unsupported("an alias after USING"),
                ));
            }
            JoinConstraint::None => None,
        };
        if asof.is_some() {
            right.relation = nearest_row(&left.relation, right.relation, kind, conditions.take())?;
        }
        Ok(self.join_sources(left, right, kind, conditions, merged))
    }

    /// Binds the condition of ON, which sees only the two sides.
    fn bind_on(
        &mut self,
        condition: &Expr,
        left: &Source,
        right: &Source,
    ) -> Bound<Option<Scalar>> {
        let sides = [left.visible.as_slice(), right.visible.as_slice()].concat();
        let outer = std::mem::replace(&mut self.level_mut().scope.visible, sides);
        let condition =
            self.within(Clause::Join, |binder| binder.bind_boolean(condition, "JOIN/ON"))?;
        self.level_mut().scope.visible = outer;
        let is_true =
            matches!(condition.kind, ScalarKind::Constant(ScalarValue::Boolean(Some(true))));
        Ok((!is_true).then(|| with_address_keys(condition)))
    }

    /// Returns the columns that a side shows without the name of a table.
    fn side_columns(&self, side: &Source) -> Vec<ScopeColumn> {
        let scope = &self.level().scope;
        let tables = side.visible.iter().filter(|entry| entry.by_column);
        tables.flat_map(|entry| scope.table(entry.table).columns.iter().cloned()).collect()
    }

    fn shared_names(&self, left: &Source, right: &Source) -> Vec<String> {
        let right = self.side_columns(right);
        let mut names: Vec<String> = Vec::new();
        for column in self.side_columns(left) {
            if right.iter().any(|other| other.name == column.name) && !names.contains(&column.name)
            {
                names.push(column.name);
            }
        }
        names
    }

    /// Compares the columns of USING or NATURAL, and merges them. The last one of an ASOF JOIN is its time.
    fn bind_using(
        &mut self,
        names: &[String],
        kind: JoinKind,
        sides: [&Source; 2],
        is_asof: bool,
        merged: &mut Vec<(String, Operand)>,
    ) -> Bound<Option<Scalar>> {
        let [left, right] = sides.map(|side| self.side_columns(side));
        let mut conditions = Vec::with_capacity(names.len());
        for name in names {
            if merged.iter().any(|(other, _)| other == name) {
                let message =
                    format_args!("column name \"{name}\" appears more than once in USING clause");
                return Err(Error::of("42701", message).into());
            }
            let one = find_shared(&left, name, "left")?;
            let other = find_shared(&right, name, "right")?;
            let common = common_type(&[one.pg_type, other.pg_type], "JOIN/USING")?;
            let operand =
                |column: &ScopeColumn| Operand::column(column.id, column.pg_type, NOWHERE);
            let operator = if is_asof && names.last() == Some(name) { ">=" } else { "=" };
            let condition = self.operate(operator, operand(one), operand(other))?;
            conditions.push(condition);
            let one_value = self.agree(operand(one), common)?;
            let other_value = self.agree(operand(other), common)?;
            let is_column =
                |operand: &Operand| matches!(operand.scalar.kind, ScalarKind::Column(_));
            let value = match kind {
                JoinKind::Inner
                    if !is_asof && !is_column(&one_value) && is_column(&other_value) =>
                {
                    other_value
                }
                JoinKind::Inner | JoinKind::Left => one_value,
                JoinKind::Right => other_value,
                JoinKind::Full => {
                    let values = vec![one_value.scalar, other_value.scalar];
                    Operand::new(ScalarKind::Coalesce(values), common, NOWHERE)
                }
            };
            merged.push((name.clone(), value));
        }
        if conditions.is_empty() {
            return Ok(None);
        }
        Ok(Some(crate::binder::expression::logic(conditions, true).scalar))
    }

    /// Joins two sides, and adds the join to the scope: merged columns first, then the others.
    fn join_sources(
        &mut self,
        mut left: Source,
        mut right: Source,
        kind: JoinKind,
        condition: Option<Scalar>,
        merged: Vec<(String, Operand)>,
    ) -> Source {
        let names: BTreeSet<&String> = merged.iter().map(|(name, _)| name).collect();
        let others = [&left, &right].map(|side| self.side_columns(side)).concat();
        let others: Vec<ScopeColumn> =
            others.into_iter().filter(|column| !names.contains(&column.name)).collect();
        let order = self.join_order(&mut left, &right, kind);
        if matches!(kind, JoinKind::Right | JoinKind::Full) {
            self.mark_rows(&mut left);
        }
        if matches!(kind, JoinKind::Left | JoinKind::Full) {
            self.mark_rows(&mut right);
        }
        let level = self.levels.len() - 1;
        let mut add = Vec::new();
        let mut columns = Vec::with_capacity(merged.len() + others.len());
        for (name, value) in merged {
            let pg_type = value.pg_type();
            let id = self.column_for(value.scalar, level, &mut add);
            columns.push(ScopeColumn { name, id, pg_type });
        }
        columns.extend(others);
        let relation = map(join(left.relation, right.relation, kind, condition), add);
        let table = ScopeTable {
            name: String::new(),
            definition: None,
            has_alias: false,
            columns,
            marker: None,
            is_value: false,
            field_names: Vec::new(),
        };
        let table = self.level_mut().scope.add(table);
        let hide = |entry: Visible| Visible { by_column: false, ..entry };
        let mut visible: Vec<Visible> =
            left.visible.into_iter().chain(right.visible).map(hide).collect();
        visible.push(Visible { table, by_name: false, by_column: true, reach: Reach::Everywhere });
        Source { relation, visible, order }
    }

    /// Adds a constant to the rows of each table that an outer join may extend with NULLs, so that its row can be told from
    /// one that is full of NULLs.
    fn mark_rows(&mut self, side: &mut Source) {
        let tables: Vec<usize> = side
            .visible
            .iter()
            .filter(|entry| entry.by_name)
            .map(|entry| entry.table)
            .filter(|table| self.level().scope.table(*table).marker.is_none())
            .collect();
        // A function keeps the ordinals of its rows, so that it stays the outermost relation.
        if let Relation::Expand(expand) = &mut side.relation
            && matches!(expand.input, Relation::OneRow)
        {
            let ordinality = match expand.ordinality {
                Some(id) => id,
                None => self.add_column(Origin::Input, None),
            };
            expand.ordinality = Some(ordinality);
            for table in tables {
                self.level_mut().scope.table_mut(table).marker = Some(ordinality);
            }
            return;
        }
        let mut add: Vec<(ColumnId, Scalar)> = Vec::with_capacity(tables.len());
        for table in tables {
            let id = self.add_column(Origin::Input, None);
            self.level_mut().scope.table_mut(table).marker = Some(id);
            let kind = ScalarKind::Constant(ScalarValue::Boolean(Some(true)));
            add.push((id, Scalar { kind, pg_type: PgType::BOOL }));
        }
        let relation = std::mem::replace(&mut side.relation, Relation::OneRow);
        side.relation = map(relation, add);
    }

    /// Gives a join in parentheses an alias, which hides the tables in it.
    pub(super) fn rename_join(&mut self, source: Source, alias: &TableAlias) -> Bound<Source> {
        let TableAlias { explicit: _, name, columns: names, at } = alias;
        refuse(at.is_some(), "at")?;
        refuse(names.iter().any(|column| column.data_type.is_some()), "(")?;
        let columns = self.side_columns(&source).into_iter().map(|column| {
            let ScopeColumn { name, id, pg_type } = column;
            OutputColumn { id, name, pg_type }
        });
        let (name, mut columns) = (fold(name), columns.collect::<Vec<_>>());
        rename_columns("join expression", &name, &mut columns, names)?;
        let Source { relation, visible: _, order } = source;
        let item = Item { name, definition: None, columns, relation, order };
        Ok(self.add_named_item(item, true))
    }
}

/// Joins each row of one relation with each row of another.
pub(super) fn cross_join(left: Relation, right: Relation) -> Relation {
    join(left, right, JoinKind::Inner, None)
}

/// Joins two relations. If the right one computes its rows from a row of the left one alone, as functions over its columns do,
/// it is put on top of the left one instead.
fn join(left: Relation, right: Relation, kind: JoinKind, condition: Option<Scalar>) -> Relation {
    match (kind, right) {
        (JoinKind::Inner, right) if grows_from_row(&right) && !right.outer_columns().is_empty() => {
            filter(put_on(right, left), condition)
        }
        (JoinKind::Left, Relation::Expand(expand))
            if condition.is_none() && matches!(expand.input, Relation::OneRow) =>
        {
            let expand = Expand { input: left, outer: true, ..*expand };
            Relation::Expand(Box::new(expand))
        }
        (_, right) => {
            let conditions = match condition {
                None => Vec::new(),
                Some(Scalar { kind: ScalarKind::And(conditions), .. }) => conditions,
                Some(condition) => vec![condition],
            };
            Relation::Join(Box::new(tree::Join { left, right, kind, conditions }))
        }
    }
}

/// Returns true for a relation that computes its rows from the one row without columns.
fn grows_from_row(relation: &Relation) -> bool {
    match relation {
        Relation::OneRow => true,
        Relation::Map { input, .. } | Relation::Filter { input, .. } => grows_from_row(input),
        Relation::Expand(expand) => grows_from_row(&expand.input),
        _ => false,
    }
}

/// Puts a relation that grows from one row on top of another relation.
fn put_on(relation: Relation, base: Relation) -> Relation {
    match relation {
        Relation::Map { input, add } => {
            Relation::Map { input: Box::new(put_on(*input, base)), add }
        }
        Relation::Filter { input, conditions } => {
            Relation::Filter { input: Box::new(put_on(*input, base)), conditions }
        }
        Relation::Expand(expand) => {
            let Expand { input, calls, ordinality, outer } = *expand;
            let input = put_on(input, base);
            Relation::Expand(Box::new(Expand { input, calls, ordinality, outer }))
        }
        _ => base,
    }
}

/// Returns kind and condition of a join.
pub(super) fn join_kind(operator: &JoinOperator) -> Bound<(JoinKind, &JoinConstraint)> {
    let (kind, constraint) = match operator {
        JoinOperator::CrossJoin(JoinConstraint::None) => {
            return Ok((JoinKind::Inner, &JoinConstraint::None));
        }
        JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) => {
            (JoinKind::Inner, constraint)
        }
        JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => {
            (JoinKind::Left, constraint)
        }
        JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) => {
            (JoinKind::Right, constraint)
        }
        JoinOperator::FullOuter(constraint) => (JoinKind::Full, constraint),
        _ => return Err(syntax_error("join")),
    };
    match constraint {
        // PostgreSQL notices the missing condition at the token after the join.
        JoinConstraint::None => Err(Error::of("42601", "syntax error at end of input").into()),
        _ => Ok((kind, constraint)),
    }
}

/// Finds a column of USING on one side.
fn find_shared<'a>(columns: &'a [ScopeColumn], name: &str, side: &str) -> Bound<&'a ScopeColumn> {
    let mut named = columns.iter().filter(|column| column.name == name);
    let Some(column) = named.next() else {
        let message = format_args!(
            "column \"{name}\" specified in USING clause does not exist in {side} table"
        );
        return Err(Error::of("42703", message).into());
    };
    if named.next().is_some() {
        let message =
            format_args!("common column name \"{name}\" appears more than once in {side} table");
        return Err(Error::of("42702", message).into());
    }
    Ok(column)
}
