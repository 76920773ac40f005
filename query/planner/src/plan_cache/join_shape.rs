//! Splits a query with joins into a plan that is the same for all constants, and the conditions that its scans test.

use std::{collections::HashSet, sync::Arc};

use datafusion::{
    common::{
        Column, JoinType, TableReference,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{
        Expr, Filter, LogicalPlan,
        utils::{conjunction, split_conjunction},
    },
};

use crate::{filtered_scan::as_scan_condition, stored_table::StoredTable};

/// Greatest number of scans in a shape.
const SCANS_MAX: usize = 6;
/// Greatest number of conditions in a filter that is taken apart. A longer one has to remain a balanced tree.
const CONDITIONS_MAX: usize = 16;

/// A query over several stored tables.
pub(super) struct JoinShape {
    /// The plan without the conditions of its scans.
    pub(super) plan: LogicalPlan,
    pub(super) scans: Vec<JoinedScan>,
}

/// One scan of a shape.
pub(super) struct JoinedScan {
    /// Name in the plan, which no other scan has.
    pub(super) name: TableReference,
    pub(super) table: StoredTable,
    pub(super) conditions: Vec<Expr>,
}

impl JoinShape {
    /// Splits a plan; `None` if it has other operators or sources.
    pub(super) fn split(plan: &LogicalPlan) -> Result<Option<Self>> {
        let mut scans = Vec::new();
        if collect_scans(plan, &mut scans).is_none() || scans.len() < 2 {
            return Ok(None);
        }
        let linked = linked_columns(plan)?;
        let shape = plan.clone().transform_up(|node| {
            let LogicalPlan::Filter(filter) = &node else { return Ok(Transformed::no(node)) };
            let mut parts = split_conjunction(&filter.predicate);
            if parts.len() > CONDITIONS_MAX {
                return Ok(Transformed::no(node));
            }
            parts.retain(|part| move_to_scan(part, &filter.input, &linked, &mut scans).is_none());
            let input = Arc::clone(&filter.input);
            Ok(Transformed::yes(match conjunction(parts.into_iter().cloned()) {
                Some(rest) => LogicalPlan::Filter(Filter::try_new(rest, input)?),
                None => Arc::unwrap_or_clone(input),
            }))
        })?;
        Ok(Some(Self { plan: shape.data, scans }))
    }
}

fn collect_scans(plan: &LogicalPlan, scans: &mut Vec<JoinedScan>) -> Option<()> {
    use LogicalPlan::{Aggregate, Filter, Join, Limit, Projection, Sort, TableScan};
    match plan {
        TableScan(scan) => {
            let name = scan.table_name.clone();
            let table = StoredTable::of_scan(scan)?;
            let fits = scans.len() < SCANS_MAX && scans.iter().all(|other| other.name != name);
            fits.then(|| scans.push(JoinedScan { name, table, conditions: Vec::new() }))
        }
        Aggregate(_) | Filter(_) | Join(_) | Limit(_) | Projection(_) | Sort(_) => {
            plan.inputs().into_iter().try_for_each(|input| collect_scans(input, scans))
        }
        _ => None,
    }
}

/// Returns the columns that may become keys of joins. Their conditions stay, for the optimizer to apply them to both sides.
fn linked_columns(plan: &LogicalPlan) -> Result<HashSet<Column>> {
    let mut linked = HashSet::new();
    plan.apply(|node| {
        let is_join = matches!(node, LogicalPlan::Join(_));
        if !is_join && !matches!(node, LogicalPlan::Filter(_)) {
            return Ok(TreeNodeRecursion::Continue);
        }
        node.apply_expressions(|expr| {
            let parts = split_conjunction(expr).into_iter().map(Expr::column_refs);
            linked.extend(parts.filter(|columns| is_join || columns.len() > 1).flatten().cloned());
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(linked)
}

/// Hands a condition over `input` to the scan of its column; `None` if it has to stay.
fn move_to_scan(
    condition: &Expr,
    input: &LogicalPlan,
    linked: &HashSet<Column>,
    scans: &mut [JoinedScan],
) -> Option<()> {
    let [column] = Vec::from_iter(condition.column_refs())[..] else { return None };
    if linked.contains(column) || !reaches_scan(column, input) {
        return None;
    }
    let scan = scans.iter_mut().find(|scan| column.relation.as_ref() == Some(&scan.name))?;
    scan.conditions.push(as_scan_condition(condition, &scan.table)?);
    Some(())
}

/// Returns true if a condition on a column has the same effect at its scan as above the plan.
fn reaches_scan(column: &Column, plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::TableScan(scan) => column.relation.as_ref() == Some(&scan.table_name),
        LogicalPlan::Filter(filter) => reaches_scan(column, &filter.input),
        LogicalPlan::Projection(projection) => {
            projection.expr.iter().any(|expr| expr.try_as_col() == Some(column))
                && reaches_scan(column, &projection.input)
        }
        LogicalPlan::Join(join) => match join.join_type {
            JoinType::Inner => {
                reaches_scan(column, &join.left) || reaches_scan(column, &join.right)
            }
            JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti => {
                reaches_scan(column, &join.left)
            }
            JoinType::Right => reaches_scan(column, &join.right),
            _ => false,
        },
        _ => false,
    }
}
