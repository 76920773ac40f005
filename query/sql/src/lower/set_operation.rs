//! UNION, INTERSECT and EXCEPT.
//!
//! INTERSECT and EXCEPT are semi and anti joins in which NULL equals NULL. With ALL, the n-th of several equal rows of one side
//! belongs to the n-th of the other.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    common::{Column, ScalarValue},
    functions::expr_fn::coalesce,
    functions_window::expr_fn::row_number,
    logical_expr::{Expr, ExprFunctionExt as _, JoinType, LogicalPlan, Union},
    prelude::lit,
};

use super::{
    Lowering,
    domain::{Domain, DomainColumn, DomainColumns},
    rows::{Rows, project},
    window::window_plan,
};
use crate::{
    Error,
    binder::tree::{ColumnId, Relation, Scalar, ScalarKind, SetColumn, SetKind, SetOperation},
    functions::{call::TypedExpr, io},
    pg_types::pg_type::PgType,
};

/// Side of a set operation: its rows, and its columns in the order of the result.
pub(super) struct Side {
    pub(super) rows: Rows,
    pub(super) columns: Vec<Expr>,
}

impl Lowering<'_> {
    /// Plans a set operation.
    pub(super) fn set_operation(
        &mut self,
        operation: &SetOperation,
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let SetOperation { kind, all, left, right, columns } = operation;
        let left = self.side(left, columns, |column| column.left, domain)?;
        let right = self.side(right, columns, |column| column.right, domain)?;
        let (left, right) = self.same_keys(left, right, domain)?;
        let (left, right) = self.same_types(left, right, columns)?;
        let left = self.named(left, columns)?;
        let right = self.named(right, columns)?;
        if *kind == SetKind::Union {
            let rows = union(left, right)?;
            return if *all { Ok(rows) } else { self.distinct(rows, columns) };
        }
        let (left, right) = match all {
            true => (self.numbered(left, columns)?, self.numbered(right, columns)?),
            false => (self.distinct(left, columns)?, right),
        };
        let mut conditions = self.same_domain(&left, &right, domain)?;
        for column in columns {
            let side = |rows: &Rows| self.comparable(rows.column(column.id)?, column.pg_type);
            conditions.extend(null_safe_equal((&left, side(&left)?), (&right, side(&right)?))?);
        }
        if let ([one], [other]) = (left.pending.as_slice(), right.pending.as_slice()) {
            conditions.push(Expr::Column(one.clone()).eq(Expr::Column(other.clone())));
        }
        let kind = match kind {
            SetKind::Except => JoinType::LeftAnti,
            _ => JoinType::LeftSemi,
        };
        left.join(right, kind, conditions)
    }

    /// Plans one side with its columns, which may be columns of an outer query.
    pub(super) fn side(
        &mut self,
        relation: &Relation,
        columns: &[SetColumn],
        id: impl Fn(&SetColumn) -> ColumnId,
        domain: &Domain,
    ) -> Result<Side, Error> {
        let rows = self.relation(relation, domain)?;
        let rows = self.settle(rows, domain)?;
        let column =
            |column| Scalar { kind: ScalarKind::Column(id(column)), pg_type: column.pg_type };
        let scalars: Vec<_> = columns.iter().map(column).collect();
        let (rows, columns) = self.scalars(rows, &scalars.iter().collect::<Vec<_>>(), domain)?;
        Ok(Side { rows, columns })
    }

    /// Lets both sides hold the same columns of the domain.
    fn same_keys(
        &mut self,
        mut left: Side,
        mut right: Side,
        domain: &Domain,
    ) -> Result<(Side, Side), Error> {
        let exact = |side: &Side| side.rows.domain.values().all(DomainColumn::is_exact);
        let same = left.rows.domain.keys().eq(right.rows.domain.keys());
        if !(same && exact(&left) && exact(&right)) {
            left.rows = self.complete(left.rows, domain)?;
            right.rows = self.complete(right.rows, domain)?;
        }
        Ok((left, right))
    }

    /// Gives the columns of both sides the same Arrow types. Only numerics have several.
    fn same_types(
        &self,
        mut left: Side,
        mut right: Side,
        columns: &[SetColumn],
    ) -> Result<(Side, Side), Error> {
        let pairs = left.columns.iter_mut().zip(&mut right.columns).zip(columns);
        for ((one, other), column) in pairs {
            if left.rows.data_type(one)? != right.rows.data_type(other)? {
                let target = PgType::of(column.pg_type.oid);
                for side in [one, other] {
                    let value = TypedExpr { expr: side.clone(), pg_type: column.pg_type };
                    *side = io::relabel(&self.calls, value, target)?;
                }
            }
        }
        Ok((left, right))
    }

    /// Reduces a side to the columns of the result and of the domain, with new names.
    pub(super) fn named(&mut self, side: Side, columns: &[SetColumn]) -> Result<Rows, Error> {
        let mut exprs = Vec::new();
        let mut own = BTreeMap::new();
        for (column, expr) in columns.iter().zip(side.columns) {
            let name = self.column_name();
            exprs.push(expr.alias(&name));
            own.insert(column.id, Column::new_unqualified(name));
        }
        let mut domain = DomainColumns::new();
        for (at, mut column) in side.rows.domain {
            let name = self.column_name();
            exprs.push(Expr::Column(column.column).alias(&name));
            column.column = Column::new_unqualified(name);
            domain.insert(at, column);
        }
        let mut rows = Rows::new(project(side.rows.plan, exprs)?, own);
        rows.domain = domain;
        Ok(rows)
    }

    /// Drops all but one of equal rows.
    fn distinct(&mut self, rows: Rows, columns: &[SetColumn]) -> Result<Rows, Error> {
        let keys =
            columns.iter().map(|column| self.key(&rows, rows.column(column.id)?, column.pg_type));
        let keys = keys.collect::<Result<Vec<_>, Error>>()?;
        self.first_of_each(rows, keys, &[])
    }

    /// Numbers equal rows. The number is the only pending column.
    fn numbered(&mut self, rows: Rows, columns: &[SetColumn]) -> Result<Rows, Error> {
        let keys = columns
            .iter()
            .map(|column| self.sort_key(&rows, rows.column(column.id)?, column.pg_type));
        let domain = rows.domain.values().map(|column| Ok(Expr::Column(column.column.clone())));
        let partition = keys.chain(domain).collect::<Result<Vec<_>, Error>>()?;
        let number = row_number().partition_by(partition).build()?;
        let column = Expr::Column(Column::new_unqualified(number.schema_name().to_string()));
        let plan = window_plan(rows.plan, vec![number])?;
        Ok(self.as_columns(Rows { plan, ..rows }, vec![column])?.0)
    }
}

/// Appends the rows of the right side to those of the left, whose names count.
fn union(left: Rows, right: Rows) -> Result<Rows, Error> {
    let never_null = |rows: &Rows, at| rows.domain.get(at).is_some_and(|column| column.never_null);
    let mut rows = left.clone();
    for (at, column) in &mut rows.domain {
        column.never_null = never_null(&left, at) && never_null(&right, at);
    }
    // The optimizer joins nested unions, and then takes all their inputs to have the same names.
    let names = left.plan.schema().columns().into_iter().zip(right.plan.schema().columns());
    let renamed = names.map(|(name, column)| Expr::Column(column).alias(name.name));
    let right = project(right.plan, renamed.collect())?;
    let plan = Union::try_new(vec![Arc::new(left.plan), Arc::new(right)])?;
    Ok(Rows { plan: LogicalPlan::Union(plan), ..rows })
}

/// Compares two columns, where NULL equals NULL. Plain equations are the only conditions for which DataFusion hashes rows in
/// all joins.
pub(super) fn null_safe_equal(
    (left_rows, left): (&Rows, Expr),
    (right_rows, right): (&Rows, Expr),
) -> Result<Vec<Expr>, Error> {
    if !left_rows.nullable(&left)? || !right_rows.nullable(&right)? {
        return Ok(vec![left.eq(right)]);
    }
    let zero = lit(ScalarValue::new_default(&left_rows.data_type(&left)?)?);
    let known = |column: &Expr| coalesce(vec![column.clone(), zero.clone()]);
    Ok(vec![known(&left).eq(known(&right)), left.is_null().eq(right.is_null())])
}
