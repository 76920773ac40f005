//! Subqueries in expressions: what they give is joined to the rows of the expression, once for all rows.
//!
//! | Subquery | Joined |
//! |---|---|
//! | value of a calculation or of an aggregate without GROUP BY | its groups; the calculation runs above the join |
//! | value of other relations | first value and number of rows, which must be 1 |
//! | EXISTS, IN and = ANY as a condition of its own | semi or anti join |
//! | EXISTS elsewhere | the keys of its rows |
//! | other quantified ones | numbers of rows for which the condition is true or unknown |
//! | ARRAY | the array |

mod guards;

use std::{collections::BTreeSet, sync::Arc};

use datafusion::{
    common::{Column, ScalarValue, tree_node::TreeNode as _},
    functions::expr_fn::coalesce,
    functions_aggregate::expr_fn::{array_agg, count, first_value},
    logical_expr::{
        Expr, ExprFunctionExt as _, JoinType, Limit, LogicalPlan, case, utils::conjunction, when,
    },
    prelude::lit,
};

use self::guards::SubqueryUse;
use super::{
    Lowering,
    domain::Domain,
    materialized::is_cheap,
    rows::{Rows, join},
    scalar::{Scope, SubqueryValues, has_volatile, is_volatile},
};
use crate::{
    Error,
    binder::tree::{
        Aggregate, ColumnId, Relation, Scalar, ScalarKind, SortKey, Subquery, SubqueryKind,
    },
    functions::call::TypedExpr,
    pg_types::pg_type::PgType,
};

impl Lowering<'_> {
    /// Plans expressions over rows, to which it joins the values of their subqueries.
    pub(super) fn scalars(
        &mut self,
        rows: Rows,
        scalars: &[&Scalar],
        domain: &Domain,
    ) -> Result<(Rows, Vec<Expr>), Error> {
        let (rows, subqueries) = self.attach(rows, scalars, domain)?;
        let scope = Scope { lowering: self, rows: &rows, domain, subqueries: &subqueries };
        let exprs =
            scalars.iter().map(|scalar| scope.expression(scalar)).collect::<Result<_, _>>()?;
        Ok((rows, exprs))
    }

    /// Joins the values of the subqueries in expressions to the rows.
    pub(super) fn attach(
        &mut self,
        rows: Rows,
        scalars: &[&Scalar],
        domain: &Domain,
    ) -> Result<(Rows, SubqueryValues), Error> {
        let mut rows = self.reach(rows, scalars, domain)?;
        let mut values = SubqueryValues::new();
        for used in SubqueryUse::find_all(scalars) {
            let subquery = used.subquery;
            rows = self.settle(rows, domain)?;
            let outer_guards = rows.guards.len();
            if used.is_on_demand
                || has_volatile_left_side(subquery)
                || !outer_columns(subquery).is_empty()
            {
                let scope = Scope { lowering: self, rows: &rows, domain, subqueries: &values };
                for guard in used.plan_guards(&scope)? {
                    // A volatile condition cannot be computed a second time.
                    if guard.is_volatile() {
                        self.ignores_demand |= used.is_on_demand;
                    } else {
                        rows.keep(&guard);
                        rows.guards.push(guard);
                    }
                }
            }
            let was_on_demand = std::mem::replace(&mut rows.is_on_demand, used.is_on_demand);
            let (joined, value) = self.subquery_value(rows, subquery, domain)?;
            rows = joined;
            rows.is_on_demand = was_on_demand;
            rows.guards.truncate(outer_guards);
            rows.keep(&value);
            values.insert(std::ptr::from_ref(subquery), value);
        }
        Ok((rows, values))
    }

    /// Joins the value of a subquery to the rows, and returns it as an expression over them.
    fn subquery_value(
        &mut self,
        mut rows: Rows,
        subquery: &Subquery,
        domain: &Domain,
    ) -> Result<(Rows, Expr), Error> {
        let mut computed = None;
        if has_volatile_left_side(subquery) {
            let (extended, reading) = self.compute_left_side(rows, subquery, domain)?;
            rows = extended;
            computed = Some(reading);
        }
        let subquery = computed.as_ref().unwrap_or(subquery);
        match &subquery.kind {
            SubqueryKind::Value(id) if is_computed_row(subquery) => {
                let (rows, conditions) = self.one_row(rows, &subquery.relation, domain)?;
                let (rows, value) = self.column_value(rows, *id, domain)?;
                let value = match conjunction(conditions) {
                    // As in `Scope::case`: the optimizer may put the call back in the place of its column.
                    Some(condition) if subquery.relation.any(&mut is_volatile) => {
                        case(lit(true)).when(condition, value).end()?
                    }
                    Some(condition) => when(condition, value).end()?,
                    None => value,
                };
                Ok((rows, value))
            }
            SubqueryKind::Value(id) => self.only_value(rows, subquery, *id, domain),
            SubqueryKind::Exists => self.exists(rows, subquery, domain),
            SubqueryKind::Quantified { condition, all } => {
                self.quantified(rows, subquery, (condition, *all), domain)
            }
            SubqueryKind::Array(id) => self.array(rows, subquery, *id, domain),
        }
    }

    /// Returns a column that the rows or the domain hold.
    fn column_value(
        &mut self,
        rows: Rows,
        id: ColumnId,
        domain: &Domain,
    ) -> Result<(Rows, Expr), Error> {
        let column = Scalar { kind: ScalarKind::Column(id), pg_type: PgType::UNKNOWN };
        let rows = self.reach(rows, &[&column], domain)?;
        let value = self.expression(&rows, &column, domain)?;
        Ok((rows, value))
    }

    /// Extends each row by the row of a relation for which [`is_one_row`] holds. Returns the conditions under which that row
    /// exists.
    fn one_row(
        &mut self,
        rows: Rows,
        relation: &Relation,
        domain: &Domain,
    ) -> Result<(Rows, Vec<Expr>), Error> {
        match relation {
            Relation::Map { input, add } => {
                let (rows, conditions) = self.one_row(rows, input, domain)?;
                let values: Vec<_> = add.iter().map(|(_, value)| value).collect();
                let (mut rows, values) =
                    self.guarded_scalars(rows, &values, &conditions, domain)?;
                for ((id, _), value) in add.iter().zip(values) {
                    rows.define(*id, value);
                }
                Ok((rows, conditions))
            }
            Relation::Filter { input, conditions } => {
                let (mut rows, mut all) = self.one_row(rows, input, domain)?;
                for condition in conditions {
                    let planned;
                    (rows, planned) = self.guarded_scalars(rows, &[condition], &all, domain)?;
                    planned.iter().for_each(|condition| rows.keep(condition));
                    all.extend(planned);
                }
                Ok((rows, all))
            }
            Relation::Limit(limit) => self.one_row(rows, &limit.input, domain),
            Relation::Aggregate(aggregate) => {
                let wanted = relation.outer_columns();
                let (rows, inner_domain) = self.inner_domain(rows, relation, wanted, domain)?;
                let groups = self.groups(aggregate, &inner_domain)?;
                let correlated = !groups.domain.is_empty();
                let mut rows = self.join_values(rows, groups, &inner_domain)?;
                if correlated {
                    for (id, value) in filled_groups(&rows, aggregate)? {
                        rows.define(id, value);
                    }
                }
                Ok((rows, Vec::new()))
            }
            _ => Ok((rows, Vec::new())),
        }
    }

    /// Joins at most one row of a subquery to each outer row.
    pub(super) fn join_values(
        &mut self,
        rows: Rows,
        inner: Rows,
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let mut rows = self.after_subquery(rows, domain)?;
        if rows.base.is_none() && is_cheap(&rows.plan) {
            rows.base = Some(rows.plan.clone());
        }
        let conditions = self.outer_conditions(&rows, &inner, domain)?;
        // Without a domain, the inner rows are one row.
        let kind = if inner.domain.is_empty() { JoinType::Inner } else { JoinType::Left };
        rows.join(inner, kind, conditions)
    }

    /// Plans the rows of a subquery for all values of its outer columns.
    pub(super) fn inner_rows(
        &mut self,
        rows: Rows,
        subquery: &Subquery,
        domain: &Domain,
    ) -> Result<(Rows, Rows, Domain), Error> {
        let (rows, inner_domain) =
            self.inner_domain(rows, &subquery.relation, outer_columns(subquery), domain)?;
        let inner = self.relation(&subquery.relation, &inner_domain)?;
        Ok((rows, inner, inner_domain))
    }

    /// Joins the only value of a subquery.
    fn only_value(
        &mut self,
        rows: Rows,
        subquery: &Subquery,
        id: ColumnId,
        domain: &Domain,
    ) -> Result<(Rows, Expr), Error> {
        if let Some(nearest) = self
            .nearest_row(&rows, &subquery.relation)
            .filter(|_| !outer_columns(subquery).contains(&id))
        {
            let (mut rows, _) = self.join_nearest(rows, nearest)?;
            let value = rows.column(id)?;
            subquery.relation.each_definition(&mut |id| _ = rows.columns.remove(&id));
            return Ok((rows, value));
        }
        let (rows, inner, inner_domain) = self.inner_rows(rows, subquery, domain)?;
        let inner = self.settle(inner, &inner_domain)?;
        let (mut inner, value) = self.column_value(inner, id, &inner_domain)?;
        let single = self.is_at_most_one(&subquery.relation);
        if single && !inner.domain.is_empty() {
            let (with_value, columns) = self.as_columns(inner, vec![value])?;
            inner = with_value;
            inner.columns.clear();
            let rows = self.join_values(rows, inner, &inner_domain)?;
            return Ok((rows, only_column(columns)?));
        }
        let mut aggregates = vec![first_value(value, Vec::new())];
        if !single {
            aggregates.push(count(lit(1_i64)));
        }
        let (inner, columns) = self.group_by_domain(inner, Vec::new(), aggregates)?;
        let rows = self.join_values(rows, inner, &inner_domain)?;
        let mut columns = columns.into_iter().map(Expr::Column);
        let value = columns.next().ok_or_else(no_column)?;
        let Some(count) = columns.next() else { return Ok((rows, value)) };
        let result = rows.data_type(&value)?;
        let arguments = [(value, PgType::UNKNOWN), (count, PgType::INT8)];
        let arguments = arguments.map(|(expr, pg_type)| TypedExpr { expr, pg_type }).to_vec();
        let value = self.calls.call("single_row", arguments, result)?;
        Ok((rows, value))
    }

    /// Joins whether a subquery has rows.
    fn exists(
        &mut self,
        rows: Rows,
        subquery: &Subquery,
        domain: &Domain,
    ) -> Result<(Rows, Expr), Error> {
        if is_computed_row(subquery) {
            let (rows, conditions) = self.one_row(rows, &subquery.relation, domain)?;
            let exists = conjunction(conditions).map_or_else(|| lit(true), Expr::is_true);
            return Ok((rows, exists));
        }
        let (rows, inner, inner_domain) = self.inner_rows(rows, subquery, domain)?;
        self.join_existence(rows, inner, &inner_domain)
    }

    fn join_existence(
        &mut self,
        rows: Rows,
        inner: Rows,
        domain: &Domain,
    ) -> Result<(Rows, Expr), Error> {
        let mut inner = self.settle(inner, domain)?;
        if inner.domain.is_empty() {
            inner.plan = first_row(inner.plan);
            let (inner, columns) =
                self.group_by_domain(inner, Vec::new(), vec![count(lit(1_i64))])?;
            let rows = self.join_values(rows, inner, domain)?;
            return Ok((rows, only_column(columns)?.gt(lit(0_i64))));
        }
        let keyed = inner.domain.values().any(|column| column.never_null);
        let aggregates = if keyed { Vec::new() } else { vec![count(lit(1_i64))] };
        let (inner, columns) = self.group_by_domain(inner, Vec::new(), aggregates)?;
        let key = inner.domain.values().find(|column| column.never_null);
        let key = key.map(|column| column.column.clone());
        let exists = only_column(key.into_iter().chain(columns).collect())?.is_not_null();
        Ok((self.join_values(rows, inner, domain)?, exists))
    }

    /// Joins the array of all values of a subquery.
    fn array(
        &mut self,
        rows: Rows,
        subquery: &Subquery,
        id: ColumnId,
        domain: &Domain,
    ) -> Result<(Rows, Expr), Error> {
        let (rows, inner, inner_domain) = self.inner_rows(rows, subquery, domain)?;
        let inner = self.settle(inner, &inner_domain)?;
        let order = order_of(&subquery.relation);
        let (mut inner, mut order) = self.sorts(inner, order, false, &inner_domain)?;
        // A recursion gives its rows step by step, which the groups would otherwise mix.
        if order.is_empty()
            && inner.plan.exists(|node| Ok(matches!(node, LogicalPlan::RecursiveQuery(_))))?
        {
            let number;
            (inner, number) = self.number_rows(inner)?;
            order.push(inner.column(number)?.sort(true, false));
        }
        let (inner, value) = self.column_value(inner, id, &inner_domain)?;
        let item = inner.data_type(&value)?;
        let array = array_agg(value).order_by(order).build()?;
        let (inner, columns) = self.group_by_domain(inner, Vec::new(), vec![array])?;
        let rows = self.join_values(rows, inner, &inner_domain)?;
        let empty = ScalarValue::List(ScalarValue::new_list_nullable(&[], &item));
        Ok((rows, coalesce(vec![only_column(columns)?, lit(empty)])))
    }

    /// Keeps the rows for which a condition with subqueries is true.
    pub(super) fn filter_by_subquery(
        &mut self,
        rows: Rows,
        condition: &Scalar,
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let (inner, anti) = match &condition.kind {
            ScalarKind::Not(inner) => (&**inner, true),
            _ => (condition, false),
        };
        if let ScalarKind::Subquery(subquery) = &inner.kind {
            match &subquery.kind {
                SubqueryKind::Exists if !is_one_row(&subquery.relation) => {
                    return self.semi_join(rows, subquery, None, anti, domain);
                }
                SubqueryKind::Quantified { condition, all: false }
                    if !anti && !has_volatile(condition) =>
                {
                    return self.semi_join(rows, subquery, Some(condition), anti, domain);
                }
                _ => {}
            }
        }
        let (rows, conditions) = self.scalars(rows, &[condition], domain)?;
        rows.filter(conditions)
    }

    /// Keeps the rows for which a subquery has a row, or has none, that passes `condition`.
    fn semi_join(
        &mut self,
        rows: Rows,
        subquery: &Subquery,
        condition: Option<&Scalar>,
        anti: bool,
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let rows = self.settle(rows, domain)?;
        let (rows, mut inner, inner_domain) = self.inner_rows(rows, subquery, domain)?;
        if let Some(condition) = condition {
            inner = self.filter(inner, condition.conjuncts(), &inner_domain)?;
        }
        if inner.domain.is_empty() && inner.open.is_empty() {
            let (rows, exists) = self.join_existence(rows, inner, &inner_domain)?;
            return rows.filter(vec![if anti { !exists } else { exists }]);
        }
        if inner.open.is_empty() {
            // Fewer rows to send, and to join.
            inner = self.group_by_domain(inner, Vec::new(), Vec::new())?.0;
        }
        let kind = if anti { JoinType::LeftAnti } else { JoinType::LeftSemi };
        self.join_inner(rows, inner, (&inner_domain, domain), kind)
    }

    /// Joins inner rows to the outer rows to which they belong. The domains are those of the inner and of the outer rows.
    pub(super) fn join_inner(
        &mut self,
        rows: Rows,
        mut inner: Rows,
        (inner_domain, domain): (&Domain, &Domain),
        kind: JoinType,
    ) -> Result<Rows, Error> {
        let rows = self.after_subquery(rows, inner_domain)?;
        let mut conditions = self.outer_conditions(&rows, &inner, inner_domain)?;
        let open = std::mem::take(&mut inner.open);
        if !open.is_empty() {
            let mut both = rows.clone();
            both.plan = join(both.plan, inner.plan.clone(), JoinType::Inner, Vec::new())?;
            both.columns.extend(inner.columns.clone());
            for condition in &open {
                conditions.push(self.expression(&both, condition, domain)?);
            }
        }
        rows.join(inner, kind, conditions)
    }
}

/// Returns the results of aggregates in rows to which an outer join gave NULLs where there was no group.
pub(super) fn filled_groups(
    rows: &Rows,
    aggregate: &Aggregate,
) -> Result<Vec<(ColumnId, Expr)>, Error> {
    let empty = aggregate
        .aggregates
        .iter()
        .filter_map(|(id, call)| Some((*id, value_without_rows(call.procedure.name)?)));
    empty.map(|(id, value)| Ok((id, coalesce(vec![rows.column(id)?, lit(value)])))).collect()
}

/// Returns the order of a relation's rows.
fn order_of(relation: &Relation) -> &[SortKey] {
    match relation {
        Relation::Limit(limit) => &limit.order,
        Relation::Map { input, .. } => order_of(input),
        _ => &[],
    }
}

/// Returns the first row of a plan only.
fn first_row(plan: LogicalPlan) -> LogicalPlan {
    let fetch = Some(Box::new(lit(1_i64)));
    LogicalPlan::Limit(Limit { skip: None, fetch, input: Arc::new(plan) })
}

fn no_column() -> Error {
    Error::of("XX000", "a subquery has no column")
}

pub(super) fn only_column(columns: Vec<Column>) -> Result<Expr, Error> {
    columns.into_iter().next().map(Expr::Column).ok_or_else(no_column)
}

/// Returns the columns that a subquery reads and does not define.
fn outer_columns(subquery: &Subquery) -> BTreeSet<ColumnId> {
    let mut columns = BTreeSet::new();
    subquery.relation.each_column(&mut |id| _ = columns.insert(id));
    match &subquery.kind {
        SubqueryKind::Value(id) | SubqueryKind::Array(id) => _ = columns.insert(*id),
        SubqueryKind::Quantified { condition, .. } => columns.extend(condition.outer_columns()),
        SubqueryKind::Exists => {}
    }
    subquery.relation.each_definition(&mut |id| _ = columns.remove(&id));
    columns
}

fn has_volatile_left_side(subquery: &Subquery) -> bool {
    matches!(&subquery.kind, SubqueryKind::Quantified { condition, .. } if has_volatile(condition))
}

/// Returns true if the value of a subquery can be computed in the rows around it. A volatile function of a subquery that
/// reads no outer column must give one value for all rows.
fn is_computed_row(subquery: &Subquery) -> bool {
    let volatile = || subquery.relation.any(&mut is_volatile) && outer_columns(subquery).is_empty();
    is_one_row(&subquery.relation) && !volatile()
}

/// Returns true for relations of one row, of which a filter may leave none: calculations and aggregates without GROUP BY.
fn is_one_row(relation: &Relation) -> bool {
    match relation {
        Relation::OneRow => true,
        Relation::Map { input, .. } | Relation::Filter { input, .. } => is_one_row(input),
        Relation::Limit(limit) => {
            let some = |fetch: &Scalar| {
                matches!(fetch.kind, ScalarKind::Constant(ScalarValue::Int64(Some(1..))))
            };
            limit.skip.is_none()
                && limit.fetch.as_ref().is_none_or(some)
                && is_one_row(&limit.input)
        }
        Relation::Aggregate(aggregate) => {
            aggregate.keys.is_empty() && aggregate.grouping_sets.is_none()
        }
        _ => false,
    }
}

/// Returns what an aggregate function gives for no rows, if that is not NULL.
fn value_without_rows(function: &str) -> Option<ScalarValue> {
    Some(match function {
        "count" | "regr_count" => 0_i64.into(),
        "rank" | "dense_rank" => 1_i64.into(),
        "percent_rank" => 0.0_f64.into(),
        "cume_dist" => 1.0_f64.into(),
        _ => return None,
    })
}
