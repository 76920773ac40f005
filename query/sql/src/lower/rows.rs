//! Rows of a planned relation, and the places of the bound query's columns among the columns of the plan.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use arrow::datatypes::DataType;
use datafusion::{
    common::{Column, NullEquality},
    logical_expr::{
        Expr, ExprSchemable as _, Filter, Join, JoinConstraint, JoinType, LogicalPlan, Projection,
    },
};

use super::{Lowering, connectives::filter_predicate, domain::DomainColumns};
use crate::{
    Error,
    binder::tree::{ColumnId, Scalar},
};

/// A planned relation.
#[derive(Clone, Debug)]
pub(super) struct Rows {
    /// The plan.
    pub(super) plan: LogicalPlan,
    /// Column of the plan that holds each column of the bound query. Two may share one.
    pub(super) columns: BTreeMap<ColumnId, Column>,
    /// Columns that tell to which values of the domain the rows belong.
    pub(super) domain: DomainColumns,
    /// Conditions that the rows must still pass. They read outer columns that the rows do not hold.
    pub(super) open: Vec<Scalar>,
    /// Columns of subqueries that are computed where they are used, so that a CASE around them still guards them.
    pub(super) inline: BTreeMap<ColumnId, Expr>,
    /// Columns that hold values of subqueries, until the expressions around them are computed.
    pub(super) pending: Vec<Column>,
    /// Conditions under which the subquery that is planned now is evaluated.
    pub(super) guards: Vec<Expr>,
    /// True if that subquery must call no volatile function unless a row passes the guards.
    pub(super) is_on_demand: bool,
    /// Cheap plan without the subqueries of these rows, which has at least their values in its columns.
    pub(super) base: Option<LogicalPlan>,
}

impl Rows {
    /// Creates rows that do not depend on the domain.
    pub(super) const fn new(plan: LogicalPlan, columns: BTreeMap<ColumnId, Column>) -> Self {
        Self {
            plan,
            columns,
            domain: DomainColumns::new(),
            open: Vec::new(),
            inline: BTreeMap::new(),
            pending: Vec::new(),
            guards: Vec::new(),
            is_on_demand: false,
            base: None,
        }
    }

    /// Returns a column of the bound query.
    pub(super) fn column(&self, id: ColumnId) -> Result<Expr, Error> {
        let inline = self.inline.get(&id).cloned();
        let column = inline.or_else(|| self.columns.get(&id).cloned().map(Expr::Column));
        column.ok_or_else(|| Error::of("XX000", format_args!("column {} has no source", id.0)))
    }

    /// Returns the Arrow type of an expression over the rows.
    pub(super) fn data_type(&self, expr: &Expr) -> Result<DataType, Error> {
        Ok(expr.get_type(self.plan.schema().as_ref())?)
    }

    /// Returns true if an expression over the rows can be NULL.
    pub(super) fn nullable(&self, expr: &Expr) -> Result<bool, Error> {
        Ok(expr.nullable(self.plan.schema().as_ref())?)
    }

    /// Returns the columns of the plan that are still of use, in their order.
    pub(super) fn used_columns(&self) -> Vec<Expr> {
        let domain = self.domain.values().map(|column| &column.column);
        let used = self.columns.values().chain(domain).chain(&self.pending);
        let used: HashSet<&Column> = used.collect();
        let all = self.plan.schema().columns().into_iter();
        all.filter(|column| used.contains(column)).map(Expr::Column).collect()
    }

    /// Adds a column that is computed where it is used.
    pub(super) fn define(&mut self, id: ColumnId, value: Expr) {
        self.keep(&value);
        self.inline.insert(id, value);
    }

    /// Keeps the columns that an expression reads until the rows are complete.
    pub(super) fn keep(&mut self, value: &Expr) {
        self.pending.extend(value.column_refs().into_iter().cloned());
    }

    /// Keeps the rows for which all conditions are true.
    pub(super) fn filter(mut self, conditions: Vec<Expr>) -> Result<Self, Error> {
        if let Some(condition) = filter_predicate(conditions) {
            self.plan = LogicalPlan::Filter(Filter::try_new(condition, Arc::new(self.plan))?);
        }
        Ok(self)
    }

    /// Joins other rows, whose columns are added unless the join is a semi or anti join.
    pub(super) fn join(
        mut self,
        other: Self,
        kind: JoinType,
        conditions: Vec<Expr>,
    ) -> Result<Self, Error> {
        self.plan = join(self.plan, other.plan, kind, conditions)?;
        if !matches!(kind, JoinType::LeftSemi | JoinType::LeftAnti) {
            self.columns.extend(other.columns);
            self.inline.extend(other.inline);
            self.pending.extend(other.pending);
            self.open.extend(other.open);
        }
        if matches!(kind, JoinType::Right | JoinType::Full) {
            self.base = None;
        }
        Ok(self)
    }
}

impl Lowering<'_> {
    /// Adds computed columns. A plain column only gets a second id.
    pub(super) fn extend(&mut self, rows: Rows, add: Vec<(ColumnId, Expr)>) -> Result<Rows, Error> {
        let (ids, exprs): (Vec<ColumnId>, Vec<Expr>) = add.into_iter().unzip();
        let (mut rows, columns) = self.as_columns(rows, exprs)?;
        rows.columns.extend(ids.into_iter().zip(columns));
        Ok(rows)
    }

    /// Returns expressions over the rows as columns, which are computed if necessary and then pending.
    pub(super) fn as_columns(
        &mut self,
        mut rows: Rows,
        exprs: Vec<Expr>,
    ) -> Result<(Rows, Vec<Column>), Error> {
        let mut computed = Vec::new();
        let column = |expr| match expr {
            Expr::Column(column) if has_unique_name(&column) => column,
            expr => {
                let name = self.column_name();
                computed.push(expr.alias(&name));
                Column::new_unqualified(name)
            }
        };
        let columns: Vec<Column> = exprs.into_iter().map(column).collect();
        rows.pending.extend_from_slice(&columns);
        if !computed.is_empty() {
            let kept = rows.used_columns();
            rows.plan = project(rows.plan, kept.into_iter().chain(computed).collect())?;
        }
        Ok((rows, columns))
    }
}

/// Functions or keys that a node of the plan computes, each of them once.
#[derive(Debug, Default)]
pub(super) struct NodeExprs {
    exprs: Vec<Expr>,
    /// The column of each expression that was added.
    columns: HashMap<Expr, Expr>,
    taken_columns: HashSet<Expr>,
}

impl NodeExprs {
    /// Adds an expression, and returns the column that holds its value above the node.
    pub(super) fn add(&mut self, expr: Expr) -> Expr {
        if let Some(column) = self.columns.get(&expr) {
            return column.clone();
        }
        let column = column_of(&expr);
        // DataFusion leaves casts out of names, so that others may have the same one.
        let named = match self.taken_columns.contains(&column) {
            true => expr.clone().alias(format!("{} {}", column.schema_name(), self.exprs.len())),
            false => expr.clone(),
        };
        let column = column_of(&named);
        self.exprs.push(named);
        self.taken_columns.insert(column.clone());
        self.columns.insert(expr, column.clone());
        column
    }

    /// Returns true if the expression was added.
    pub(super) fn contains(&self, expr: &Expr) -> bool {
        self.exprs.contains(expr)
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.exprs.is_empty()
    }

    pub(super) fn into_vec(self) -> Vec<Expr> {
        self.exprs
    }
}

/// Returns the column in which a node gives the value of an expression.
fn column_of(expr: &Expr) -> Expr {
    let (relation, name) = expr.qualified_name();
    Expr::Column(Column::new(relation, name))
}

/// Returns true for columns of tables and for those that [`Lowering::column_name`] named. The results of functions are called
/// like `count(*)` in the node that computes them.
fn has_unique_name(column: &Column) -> bool {
    column.relation.is_some() || is_computed_name(&column.name)
}

/// Returns true for names like those of computed columns.
pub(super) fn is_computed_name(name: &str) -> bool {
    let number = name.strip_prefix('c').unwrap_or_default();
    !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns the plan with these columns only.
pub(super) fn project(plan: LogicalPlan, columns: Vec<Expr>) -> Result<LogicalPlan, Error> {
    Ok(LogicalPlan::Projection(Projection::try_new(columns, Arc::new(plan))?))
}

/// Joins two plans. Without conditions, an inner join is a cross join.
pub(super) fn join(
    left: LogicalPlan,
    right: LogicalPlan,
    kind: JoinType,
    conditions: Vec<Expr>,
) -> Result<LogicalPlan, Error> {
    Ok(LogicalPlan::Join(Join::try_new(
        Arc::new(left),
        Arc::new(right),
        Vec::new(),
        filter_predicate(conditions),
        kind,
        JoinConstraint::On,
        NullEquality::NullEqualsNothing,
        false,
    )?))
}
