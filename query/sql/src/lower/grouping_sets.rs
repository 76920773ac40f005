//! GROUPING SETS, CUBE and ROLLUP.

use std::collections::BTreeMap;

use arrow::datatypes::DataType;
use datafusion::{
    common::{Column, ScalarValue},
    functions_aggregate::expr_fn::first_value,
    logical_expr::{
        Aggregate as AggregatePlan, Expr, GroupingSet, Operator, binary_expr, cast,
        utils::grouping_set_to_exprlist, when,
    },
    prelude::lit,
};

use super::{
    Lowering,
    comparison::is_float,
    domain::Domain,
    grouping::{Grouping, expressions},
    rows::Rows,
    scalar::{Scope, is_volatile},
};
use crate::{
    Error,
    binder::tree::{Aggregate, Relation, Scalar, ScalarKind, SetColumn, SetKind, SetOperation},
    pg_types::{catalog::catalog, pg_type::PgType},
};

impl Lowering<'_> {
    /// Plans GROUPING SETS, CUBE and ROLLUP.
    pub(super) fn grouping_sets(
        &mut self,
        aggregate: &Aggregate,
        sets: &[Vec<usize>],
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let computed = self.compute_below_groups(aggregate);
        let aggregate = computed.as_ref().unwrap_or(aggregate);
        let input = aggregate.input.outer_columns();
        if aggregate.keys.is_empty()
            || input.iter().any(|id| domain.position(*id).is_some())
            || expressions(aggregate).iter().any(|scalar| domain.reads(scalar))
        {
            return self.relation(&one_by_one(aggregate, sets)?, domain);
        }
        let rows = self.relation(&aggregate.input, domain)?;
        let (rows, subqueries) = self.attach(rows, &expressions(aggregate), domain)?;
        let scope = Scope { lowering: self, rows: &rows, domain, subqueries: &subqueries };
        let keys = aggregate.keys.iter().map(|(_, key)| scope.expression(key));
        let values = keys.collect::<Result<Vec<_>, _>>()?;
        let mut grouping = Grouping::default();
        let calls = aggregate.aggregates.iter();
        let calls = calls.map(|(id, call)| Ok((*id, scope.aggregate(call, &mut grouping)?)));
        let mut results = calls.collect::<Result<Vec<_>, Error>>()?;

        // Keys are columns of their own, also if two of them are the same expression.
        let mut by = Vec::new();
        for ((_, key), value) in aggregate.keys.iter().zip(&values) {
            let name = self.column_name();
            by.push((
                Column::new_unqualified(&name),
                self.key(&rows, value.clone(), key.pg_type)?.alias(name),
            ));
        }
        let mut input =
            rows.plan.schema().columns().into_iter().map(Expr::Column).collect::<Vec<_>>();
        input.extend(by.iter().map(|(_, expr)| expr.clone()));
        let columns: Vec<Expr> = by.into_iter().map(|(column, _)| Expr::Column(column)).collect();
        let set =
            |set: &Vec<usize>| set.iter().filter_map(|at| columns.get(*at).cloned()).collect();
        let sets: Vec<Vec<Expr>> = sets.iter().map(set).collect();
        let ids = GroupingIds::new(&sets)?;
        for (at, ((id, key), value)) in aggregate.keys.iter().zip(values).enumerate() {
            let Some(column) = columns.get(at) else { continue };
            let plain =
                is_float(key.pg_type) || self.key(&rows, value.clone(), key.pg_type)? == value;
            results.push((
                *id,
                match plain {
                    true => column.clone(),
                    false => {
                        let first = grouping.aggregates.add(first_value(value, Vec::new()));
                        when(ids.left_out(column).eq(lit(0_i64)), first).end()?
                    }
                },
            ));
        }
        for (id, asked) in &aggregate.grouping_calls {
            let asked = asked.iter().filter_map(|at| columns.get(*at));
            results.push((*id, ids.grouping(asked)));
        }
        let input = super::rows::project(rows.plan, input)?;
        let groups = Rows::new(grouping.plan(input, Some(sets))?, BTreeMap::new());
        self.extend(groups, results)
    }
}

/// Returns grouping sets as a union of plain groupings. A set without keys then has a row for each outer row.
fn one_by_one(aggregate: &Aggregate, sets: &[Vec<usize>]) -> Result<Relation, Error> {
    let Aggregate { input, keys, grouping_calls, aggregates, .. } = aggregate;
    if sets.len() > 1 && input.any(&mut is_volatile) {
        return Err(Error::unsupported("this form of GROUPING SETS over volatile functions"));
    }
    let groups = sets.iter().map(|set| {
        let (mut grouped, mut add) = (Vec::new(), Vec::new());
        for (at, (id, key)) in keys.iter().enumerate() {
            if set.contains(&at) {
                grouped.push((*id, key.clone()));
            } else {
                let null = ScalarValue::try_from(&catalog().arrow_type(key.pg_type))?;
                add.push((*id, Scalar { kind: ScalarKind::Constant(null), pg_type: key.pg_type }));
            }
        }
        for (id, asked) in grouping_calls {
            let bits = asked.iter().fold(0, |bits, at| bits << 1 | i32::from(!set.contains(at)));
            let kind = ScalarKind::Constant(bits.into());
            add.push((*id, Scalar { kind, pg_type: PgType::INT4 }));
        }
        let aggregate = Aggregate {
            input: input.clone(),
            keys: grouped,
            grouping_sets: None,
            grouping_calls: Vec::new(),
            aggregates: aggregates.clone(),
        };
        let input = Box::new(Relation::Aggregate(Box::new(aggregate)));
        Ok(Relation::Map { input, add })
    });
    let groups = groups.collect::<Result<Vec<_>, Error>>()?;

    let keys = keys.iter().map(|(id, key)| (*id, key.pg_type));
    let calls = grouping_calls.iter().map(|(id, _)| (*id, PgType::INT4));
    let results = aggregates.iter().map(|(id, call)| (*id, call.pg_type));
    let columns = keys.chain(calls).chain(results);
    let columns = columns.map(|(id, pg_type)| SetColumn { id, left: id, right: id, pg_type });
    let columns: Vec<_> = columns.collect();
    let union = |left, right| {
        let (kind, columns) = (SetKind::Union, columns.clone());
        Relation::SetOperation(Box::new(SetOperation { kind, all: true, left, right, columns }))
    };
    groups.into_iter().reduce(union).ok_or_else(|| Error::of("XX000", "no grouping sets"))
}

/// Bits of DataFusion's column that tells which keys a grouping set leaves out.
struct GroupingIds {
    /// Keys in the order of their bits, from the highest.
    keys: Vec<Expr>,
}

impl GroupingIds {
    fn new(sets: &[Vec<Expr>]) -> Result<Self, Error> {
        let sets = [Expr::GroupingSet(GroupingSet::GroupingSets(sets.to_vec()))];
        let keys = grouping_set_to_exprlist(&sets)?;
        Ok(Self { keys: keys.into_iter().cloned().collect() })
    }

    /// Returns 1 for the rows of sets without this key, else 0.
    fn left_out(&self, key: &Expr) -> Expr {
        let Some(at) = self.keys.iter().position(|one| one == key) else { return lit(1_i64) };
        let bit = (self.keys.len() - 1 - at) as i64;
        let id = Expr::Column(Column::new_unqualified(AggregatePlan::INTERNAL_GROUPING_ID));
        let shifted = binary_expr(cast(id, DataType::Int64), Operator::BitwiseShiftRight, lit(bit));
        binary_expr(shifted, Operator::BitwiseAnd, lit(1_i64))
    }

    /// Returns the value of `grouping(...)`: one bit for each key.
    fn grouping<'e>(&self, keys: impl Iterator<Item = &'e Expr>) -> Expr {
        let bits = keys.map(|key| self.left_out(key)).reduce(|bits, next| {
            let shifted = binary_expr(bits, Operator::BitwiseShiftLeft, lit(1_i64));
            binary_expr(shifted, Operator::BitwiseOr, next)
        });
        cast(bits.unwrap_or_else(|| lit(ScalarValue::Int64(Some(0)))), DataType::Int32)
    }
}
