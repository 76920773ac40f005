//! Moves filters into the scan, which tests them on encoded columns; no filter above repeats them.
//!
//! The scan supports conjunctions of comparisons between a column and constants of its own type. The rest of a filter
//! stays above the scan.

use std::{collections::BTreeSet, sync::Arc};

use arrow::datatypes::{DataType, Schema};
use datafusion::{
    common::ScalarValue,
    error::Result,
    logical_expr::Operator,
    physical_expr::{
        PhysicalExpr, PhysicalExprRef, conjunction,
        expressions::{
            BinaryExpr, CastExpr, Column, InListExpr, IsNotNullExpr, IsNullExpr, Literal, NotExpr,
        },
        split_conjunction,
    },
    physical_plan::{
        ExecutionPlan,
        filter::{FilterExec, FilterExecBuilder},
    },
};
use hypertide_distributed::{ChunkScanExec, ScanSpec, scalar::value_of};
use hypertide_proto::predicate::{Term, Test, Value};

/// Moves as much of a filter as possible into the scan; returns `None` if nothing can move.
pub(super) fn absorb(
    filter: &FilterExec,
    scan: &ChunkScanExec,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let spec = scan.spec();
    let (mut terms, mut rest) = (Vec::new(), Vec::new());
    for part in split_conjunction(filter.predicate()) {
        match term_of(part, scan) {
            Some(term) => terms.push(term),
            None => rest.push(Arc::clone(part)),
        }
    }
    if terms.is_empty() || spec.rows_only {
        return Ok(None);
    }
    let tested: BTreeSet<&str> = terms.iter().map(|term| term.column.as_str()).collect();
    let tested = spec.columns.iter().filter(|column| tested.contains(column.name.as_str()));
    let tested = tested.filter(|column| !spec.tested.contains(column)).chain(&spec.tested);
    let mut spec = ScanSpec { tested: tested.cloned().collect(), ..spec.clone() };
    let pruning = std::mem::take(&mut spec.predicate.terms);
    spec.predicate.terms = terms;
    for term in pruning {
        if !spec.predicate.terms.contains(&term) {
            spec.predicate.terms.push(term);
        }
    }
    with_remaining(filter, rest, scan, spec).map(Some)
}

/// Replaces a filter and its scan by a scan with this specification, and by a filter with the remaining conditions, if any.
pub(super) fn with_remaining(
    filter: &FilterExec,
    rest: Vec<Arc<dyn PhysicalExpr>>,
    scan: &ChunkScanExec,
    spec: ScanSpec,
) -> Result<Arc<dyn ExecutionPlan>> {
    let projection = filter.projection().as_ref().map(|kept| kept.to_vec());
    if rest.is_empty() {
        return Ok(Arc::new(scan.with_leaf(projected(spec, projection.as_deref()))));
    }
    let rest = FilterExecBuilder::new(conjunction(rest), Arc::new(scan.with_leaf(spec)));
    Ok(Arc::new(rest.with_batch_size(filter.batch_size()).apply_projection(projection)?.build()?))
}

/// Reduces the output of the scan to these columns.
fn projected(mut spec: ScanSpec, kept: Option<&[usize]>) -> ScanSpec {
    let Some(kept) = kept else { return spec };
    if kept.is_empty() {
        spec.rows_only = true;
        spec.columns.truncate(1);
        return spec;
    }
    spec.columns = kept.iter().filter_map(|at| spec.columns.get(*at)).cloned().collect();
    spec
}

/// Converts one part of a conjunction into a term that is true for exactly the same rows.
pub(super) fn term_of(expr: &PhysicalExprRef, scan: &ChunkScanExec) -> Option<Term> {
    use DataType::{Int16, Int32, Int64};
    let (mut operand, test) = test_of(expr, &scan.schema())?;
    // Tests compare integers of all widths.
    if let Some(cast) = operand.downcast_ref::<CastExpr>()
        && let (Int16, Int32) | (Int16 | Int32, Int64) =
            (cast.expr().data_type(&scan.schema()).ok()?, cast.cast_type())
    {
        operand = cast.expr();
    }
    let column = scan.spec().columns.get(operand.downcast_ref::<Column>()?.index())?;
    Some(Term { column: column.name.clone(), test })
}

/// Converts a condition over rows of this schema into an operand and a test that it passes for exactly the same rows.
pub(in crate::rules) fn test_of<'a>(
    expr: &'a PhysicalExprRef,
    schema: &Schema,
) -> Option<(&'a PhysicalExprRef, Test)> {
    if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
        return match binary.op() {
            Operator::Or => either(binary, schema),
            _ => comparison(binary, schema),
        };
    }
    if let Some(list) = expr.downcast_ref::<InListExpr>() {
        let data_type = list.expr().data_type(schema).ok().filter(|_| !list.negated())?;
        // A comparison with NULL is never true.
        let values = list.list().iter().map(|value| match literal(value)? {
            value if value.is_null() => Some(None),
            value => constant(&data_type, value).map(Some),
        });
        let values: Vec<Option<Value>> = values.collect::<Option<_>>()?;
        return Some((list.expr(), Test::In(values.into_iter().flatten().collect())));
    }
    if let Some(test) = expr.downcast_ref::<IsNullExpr>() {
        return Some((test.arg(), Test::IsNull));
    }
    if let Some(test) = expr.downcast_ref::<IsNotNullExpr>() {
        return Some((test.arg(), Test::IsNotNull));
    }
    let (operand, value) = match expr.downcast_ref::<NotExpr>() {
        Some(not) => (not.arg(), false),
        None => (expr, true),
    };
    let is_boolean = operand.data_type(schema).ok()? == DataType::Boolean;
    is_boolean.then(|| (operand, Test::In(vec![Value::Bool(value)])))
}

/// Converts `a = 1 OR a = 2`, DataFusion's form of a short IN list, into one test.
fn either<'a>(binary: &'a BinaryExpr, schema: &Schema) -> Option<(&'a PhysicalExprRef, Test)> {
    match (test_of(binary.left(), schema)?, test_of(binary.right(), schema)?) {
        ((one, Test::In(mut values)), (other, Test::In(more))) if one == other => {
            values.extend(more);
            Some((one, Test::In(values)))
        }
        _ => None,
    }
}

fn comparison<'a>(binary: &'a BinaryExpr, schema: &Schema) -> Option<(&'a PhysicalExprRef, Test)> {
    let (operand, op, value) = match (literal(binary.left()), literal(binary.right())) {
        (None, Some(value)) => (binary.left(), *binary.op(), value),
        (Some(value), None) => (binary.right(), binary.op().swap()?, value),
        _ => return None,
    };
    let value = constant(&operand.data_type(schema).ok()?, value)?;
    let test = match op {
        Operator::Lt => Test::Lt(value),
        Operator::LtEq => Test::LtEq(value),
        Operator::Gt => Test::Gt(value),
        Operator::GtEq => Test::GtEq(value),
        Operator::Eq | Operator::IsNotDistinctFrom => Test::In(vec![value]),
        _ => return None,
    };
    Some((operand, test))
}

pub(super) fn literal(expr: &PhysicalExprRef) -> Option<&ScalarValue> {
    expr.downcast_ref::<Literal>().map(Literal::value)
}

/// Converts a constant of the operand's own type. Refuses a float zero: arrow distinguishes -0 from 0, the store does
/// not.
fn constant(operand: &DataType, value: &ScalarValue) -> Option<Value> {
    if value.data_type() != *operand {
        return None;
    }
    value_of(value).filter(|value| !matches!(value, Value::Float(float) if *float == 0.0))
}
