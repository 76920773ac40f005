//! Moves conditions on one text column, such as `LIKE` or `lower(tag) = 'a'`, from a filter into the scan below it.
//!
//! A data node does this, since the specification of a scan has no wire format for expressions.

use std::sync::Arc;

use arrow::datatypes::{DataType, Schema};
use datafusion::{
    common::tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    error::Result,
    physical_expr::{
        PhysicalExprRef, expressions::Column, split_conjunction, utils::collect_columns,
    },
    physical_plan::{ExecutionPlan as _, filter::FilterExec},
};
use hypertide_distributed::{ChunkScanExec, ScanSpec, TextCondition, scanned_field};

use super::scan_filters::with_remaining;
use crate::rules::{Plan, column_source::has_window, json_members::members_of, prepare_expression};

/// Greatest number of conditions in a filter that is taken apart. A longer one has to remain a balanced tree.
const CONDITIONS_MAX: usize = 16;

/// Lets the scans of a fragment test conditions on texts.
pub(crate) fn filter_texts_in_scans(plan: Plan) -> Result<Plan> {
    // The sort below a window leaves out the values that a filter fixes, and the window checks its order.
    if has_window(&plan) {
        return Ok(plan);
    }
    plan.transform_up(|node| {
        Ok(match node.downcast_ref().map(absorb_texts).transpose()?.flatten() {
            Some(absorbed) => Transformed::yes(absorbed),
            None => Transformed::no(node),
        })
    })
    .data()
}

/// Moves the first conditions of a filter. One that follows another kind stays, since that may guard it against errors.
fn absorb_texts(filter: &FilterExec) -> Result<Option<Plan>> {
    let Some(scan) = filter.input().downcast_ref::<ChunkScanExec>() else { return Ok(None) };
    let parts = split_conjunction(filter.predicate());
    let moved = parts.iter().map_while(|part| as_text_condition(part, scan.spec()));
    let moved = moved.take(CONDITIONS_MAX).collect::<Result<Vec<_>>>()?;
    if moved.is_empty() || parts.len() > CONDITIONS_MAX || filter.fetch().is_some() {
        return Ok(None);
    }
    let rest = parts.into_iter().skip(moved.len()).cloned().collect();
    let mut spec = scan.spec().clone();
    spec.text_conditions.extend(moved);
    with_remaining(filter, rest, scan, spec).map(Some)
}

fn as_text_condition(part: &PhysicalExprRef, spec: &ScanSpec) -> Option<Result<TextCondition>> {
    let [read] = <[Column; 1]>::try_from(Vec::from_iter(collect_columns(part))).ok()?;
    let column = spec.columns.get(read.index())?;
    let is_text = column.column_type.to_arrow() == DataType::Utf8;
    (is_text && column.column_type.is_stored_as_is()).then(|| {
        let alone = Arc::clone(part).transform_up(|expr| {
            Ok(match expr.is::<Column>() {
                true => Transformed::yes(Arc::new(Column::new(&column.name, 0)) as PhysicalExprRef),
                false => Transformed::no(expr),
            })
        })?;
        let schema = Schema::new(vec![scanned_field(column)]);
        let condition = prepare_expression(&alone.data, &schema)?.data;
        Ok(TextCondition { column: column.clone(), condition, members: members_of(part) })
    })
}
