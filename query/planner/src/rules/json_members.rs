//! Tells the scans of a data node which members of JSON columns the plan reads, so that they decode no others.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::array::AsArray as _;
use datafusion::{
    common::{JoinSide, ScalarValue},
    error::Result,
    physical_expr::{
        PhysicalExprRef, ScalarFunctionExpr,
        expressions::{Column, Literal},
    },
    physical_plan::{
        aggregates::{AggregateExec, AggregateInputMode},
        filter::FilterExec,
        projection::ProjectionExec,
    },
};
use hypertide_distributed::{ChunkScanExec, ScanSpec};
use hypertide_sql::pg_types::json::{JsonSlice, decode_string};

use super::{JoinParts, Plan, column_source::before_projection, with_inputs};

/// The columns that are read, by their positions: each with the keys of its members, or `None` if its whole value counts.
#[derive(Default)]
struct MemberUses(BTreeMap<usize, Option<BTreeSet<String>>>);

/// Applies the rule to a fragment.
pub(crate) fn read_used_members(plan: &Plan) -> Result<Plan> {
    apply(plan, MemberUses::whole(0..plan.schema().fields().len()))
}

/// Returns the keys that a condition on one column reads.
pub(super) fn members_of(condition: &PhysicalExprRef) -> Option<BTreeSet<String>> {
    let mut uses = MemberUses::default();
    uses.add_expression(condition);
    uses.0.pop_first()?.1
}

fn apply(plan: &Plan, above: MemberUses) -> Result<Plan> {
    if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
        let spec = scan.spec();
        let members: BTreeMap<_, _> =
            above.0.into_iter().filter_map(|(at, keys)| Some((at, keys?))).collect();
        return Ok(if members.is_empty() {
            Arc::clone(plan)
        } else {
            Arc::new(scan.with_leaf(ScanSpec { members, ..spec.clone() }))
        });
    }
    let inputs = plan.children().into_iter().enumerate().map(|(at, input)| {
        let side = if at == 0 { JoinSide::Left } else { JoinSide::Right };
        above.below(plan, side).map_or_else(|| read_used_members(input), |uses| apply(input, uses))
    });
    with_inputs(plan, inputs.collect::<Result<_>>()?)
}

impl MemberUses {
    fn whole(columns: impl IntoIterator<Item = usize>) -> Self {
        Self(columns.into_iter().map(|at| (at, None)).collect())
    }

    /// Returns the uses of an operator's input, given those of its output; `None` for an operator that may read everything.
    fn below(&self, plan: &Plan, side: JoinSide) -> Option<Self> {
        let mut uses = Self::default();
        if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
            for (at, own) in projection.expr().iter().enumerate() {
                match own.expr.downcast_ref::<Column>().zip(self.0.get(&at)) {
                    Some((column, keys)) => uses.add(column.index(), keys.clone()),
                    None => uses.add_expression(&own.expr),
                }
            }
        } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
            uses.add_expression(filter.predicate());
            for (at, keys) in &self.0 {
                uses.add(before_projection(*at, filter.projection().as_deref())?, keys.clone());
            }
        } else if let Some(join) = JoinParts::of(plan) {
            uses = Self::whole(join.compared_columns(side));
            for (at, keys) in &self.0 {
                join.source_of(*at)
                    .into_iter()
                    .filter(|(own, _)| *own == side)
                    .for_each(|(_, at)| uses.add(at, keys.clone()));
            }
        } else {
            let aggregate = plan
                .downcast_ref::<AggregateExec>()
                .filter(|own| own.mode().input_mode() == AggregateInputMode::Raw)?;
            let operands = aggregate
                .aggr_expr()
                .iter()
                .map(|own| own.all_expressions())
                .flat_map(|own| [own.args, own.order_by_exprs]);
            let filters = aggregate.filter_expr().iter().flatten().cloned();
            operands
                .flatten()
                .chain(filters)
                .chain(aggregate.group_expr().input_exprs())
                .for_each(|own| uses.add_expression(&own));
        }
        Some(uses)
    }

    fn add_expression(&mut self, expr: &PhysicalExprRef) {
        if let Some((column, keys)) = accessed_members(expr) {
            self.add(column, Some(keys));
        } else if let Some(column) = expr.downcast_ref::<Column>() {
            self.add(column.index(), None);
        } else {
            expr.children().into_iter().for_each(|own| self.add_expression(own));
        }
    }

    fn add(&mut self, column: usize, keys: Option<BTreeSet<String>>) {
        match (self.0.entry(column).or_insert(Some(BTreeSet::new())), keys) {
            (Some(known), Some(more)) => known.extend(more),
            (known, _) => *known = None,
        }
    }
}

/// Returns a column, and the keys on whose members alone a call depends if the column holds an object.
fn accessed_members(expr: &PhysicalExprRef) -> Option<(usize, BTreeSet<String>)> {
    let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
    let name = call.name().strip_prefix("pg.jsonb_")?;
    let [column, operand] = call.args() else { return None };
    let keys = match (name, operand.downcast_ref::<Literal>()?.value()) {
        (
            "object_field" | "object_field_text" | "extract_path" | "extract_path_text" | "exists",
            ScalarValue::Utf8(Some(key)),
        ) => [key.clone()].into(),
        ("extract_path" | "extract_path_text", ScalarValue::List(path)) => {
            [path.value(0).as_string_opt::<i32>()?.iter().next()??.to_owned()].into()
        }
        ("exists_any" | "exists_all", ScalarValue::List(keys)) => {
            keys.value(0).as_string_opt::<i32>()?.iter().flatten().map(String::from).collect()
        }
        ("contains", ScalarValue::Utf8(Some(part))) => JsonSlice::new(part)
            .members()
            .map(|(key, _)| decode_string(key).ok().map(String::from))
            .collect::<Option<_>>()?,
        _ => return None,
    };
    Some((column.downcast_ref::<Column>()?.index(), keys))
}
