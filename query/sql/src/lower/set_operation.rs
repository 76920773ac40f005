//! UNION, INTERSECT and EXCEPT.
//!
//! INTERSECT and EXCEPT are semi and anti joins in which NULL equals NULL. With ALL, the n-th of several equal rows of one side
//! belongs to the n-th of the other.
//!
//! A chain is planned as a whole, so that its plan is no deeper than that of two sides: unions become one union, and
//! `a EXCEPT b EXCEPT c` becomes `a EXCEPT (b UNION ALL c)`.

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
    record_type::{common_type, differing_records, holds_records},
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
        let SetOperation { kind, all, columns, .. } = operation;
        let mut sides = Vec::new();
        for (relation, ids) in chained_sides(operation) {
            let id = |column: &SetColumn| *ids.get(&column.id).expect("a side has all columns");
            sides.push(self.side(relation, columns, id, domain)?);
        }
        let mut sides = self.same_keys(sides, domain)?;
        self.same_types(&mut sides, columns)?;
        let sides = sides.into_iter().map(|side| self.named(side, columns));
        let mut sides = sides.collect::<Result<Vec<_>, _>>()?;
        if *kind == SetKind::Union {
            let rows = union(sides)?;
            return if *all { Ok(rows) } else { self.distinct(rows, columns) };
        }
        let left = sides.remove(0);
        let right = union(sides)?;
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

    /// Lets all sides hold the same columns of the domain.
    fn same_keys(&mut self, sides: Vec<Side>, domain: &Domain) -> Result<Vec<Side>, Error> {
        let exact = |side: &Side| side.rows.domain.values().all(DomainColumn::is_exact);
        let same = |(one, next): (&Side, &Side)| one.rows.domain.keys().eq(next.rows.domain.keys());
        if sides.iter().all(exact) && sides.iter().zip(sides.iter().skip(1)).all(same) {
            return Ok(sides);
        }
        let complete = |side: Side| Ok(Side { rows: self.complete(side.rows, domain)?, ..side });
        sides.into_iter().map(complete).collect()
    }

    /// Gives the columns of all sides the same Arrow types. Only numerics and records have several.
    #[expect(clippy::indexing_slicing, reason = "a side has all columns")]
    fn same_types(&self, sides: &mut [Side], columns: &[SetColumn]) -> Result<(), Error> {
        for (at, column) in columns.iter().enumerate() {
            let types = sides.iter().map(|side| side.rows.data_type(&side.columns[at]));
            let types = types.collect::<Result<Vec<_>, _>>()?;
            if types.iter().all(|one| *one == types[0]) {
                continue;
            }
            let common =
                types.iter().try_fold(types[0].clone(), |one, next| common_type(&one, next));
            for side in &mut *sides {
                let value = TypedExpr { expr: side.columns[at].clone(), pg_type: column.pg_type };
                side.columns[at] = match &common {
                    Some(common) if common.is_nested() => {
                        self.convert_record(value.expr, common)?
                    }
                    None if holds_records(column.pg_type) => return Err(differing_records()),
                    _ => io::relabel(&self.calls, value, PgType::of(column.pg_type.oid))?,
                };
            }
        }
        Ok(())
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
            .map(|column| self.partition_key(&rows, rows.column(column.id)?, column.pg_type));
        let domain = rows.domain.values().map(|column| Ok(Expr::Column(column.column.clone())));
        let partition = keys.chain(domain).collect::<Result<Vec<_>, Error>>()?;
        let number = row_number().partition_by(partition).build()?;
        let column = Expr::Column(Column::new_unqualified(number.schema_name().to_string()));
        let plan = window_plan(rows.plan, vec![number])?;
        Ok(self.as_columns(Rows { plan, ..rows }, vec![column])?.0)
    }
}

/// The column of a side for each column of the result.
type SideColumns = BTreeMap<ColumnId, ColumnId>;

/// Returns the sides of an operation from left to right. An operation on its left that continues the chain gives its own.
fn chained_sides(outer: &SetOperation) -> Vec<(&Relation, SideColumns)> {
    let mut sides = Vec::new();
    let mut operation = outer;
    loop {
        let ids = |id: fn(&SetColumn) -> ColumnId| -> SideColumns {
            outer
                .columns
                .iter()
                .map(|column| column.id)
                .zip(operation.columns.iter().map(id))
                .collect()
        };
        sides.push((&operation.right, ids(|column| column.right)));
        match &operation.left {
            Relation::SetOperation(inner)
                if continues(outer, inner) && passes_columns(operation, inner) =>
            {
                operation = inner;
            }
            first => {
                sides.push((first, ids(|column| column.left)));
                sides.reverse();
                return sides;
            }
        }
    }
}

fn continues(outer: &SetOperation, inner: &SetOperation) -> bool {
    outer.kind == inner.kind
        && match outer.kind {
            SetKind::Union => inner.all || !outer.all,
            SetKind::Except => inner.all == outer.all,
            SetKind::Intersect => false,
        }
}

/// Returns true if an operation takes all columns of the one on its left, in their order and with their types.
fn passes_columns(outer: &SetOperation, inner: &SetOperation) -> bool {
    let taken = outer.columns.iter().map(|column| (column.left, column.pg_type));
    taken.eq(inner.columns.iter().map(|column| (column.id, column.pg_type)))
}

/// Appends the rows of the other sides to those of the first, whose names count.
fn union(mut sides: Vec<Rows>) -> Result<Rows, Error> {
    let mut rows = sides.remove(0);
    if sides.is_empty() {
        return Ok(rows);
    }
    let never_null = |rows: &Rows, at| rows.domain.get(at).is_some_and(|column| column.never_null);
    for (at, column) in &mut rows.domain {
        column.never_null &= sides.iter().all(|side| never_null(side, at));
    }
    // The optimizer joins nested unions, and then takes all their inputs to have the same names.
    let names = rows.plan.schema().columns();
    let mut inputs = vec![Arc::new(rows.plan)];
    for side in sides {
        let columns = names.iter().zip(side.plan.schema().columns());
        let renamed = columns.map(|(name, column)| Expr::Column(column).alias(&name.name));
        inputs.push(Arc::new(project(side.plan, renamed.collect())?));
    }
    Ok(Rows { plan: LogicalPlan::Union(Union::try_new(inputs)?), ..rows })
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
