//! Evaluates deeply nested AND and OR from left to right.
//!
//! In `WHERE b <> 0 AND a / b > 1`, DataFusion evaluates the right operand for all rows, and after a failure again for those that the
//! left one has not decided. That is fast, and usually nothing fails. But a failure deep inside doubles the work at each level around
//! it, so that such an expression would not end.

use std::{fmt, hash::Hash, sync::Arc};

use arrow::{
    array::{BooleanArray, RecordBatch},
    compute::{and_kleene, or_kleene},
    datatypes::{DataType, FieldRef, Schema},
};
use datafusion::{
    common::{
        cast::as_boolean_array,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{ColumnarValue, Operator},
    physical_expr::{
        PhysicalExpr, ScalarFunctionExpr,
        expressions::{BinaryExpr, CastExpr},
    },
};

/// Greatest factor by which a failure may multiply the work of an expression that is left to DataFusion.
const REPETITIONS_MAX: u64 = 16;

/// Replaces the outermost AND and OR of an expression in which a failure would repeat too much work.
pub(super) fn guarded(expr: &Arc<dyn PhysicalExpr>) -> Result<Transformed<Arc<dyn PhysicalExpr>>> {
    let work = Work::of(expr);
    if work.repeated <= work.once * REPETITIONS_MAX || !expr.exists(|part| Ok(may_fail(part)))? {
        return Ok(Transformed::no(Arc::clone(expr)));
    }
    Arc::clone(expr).transform_down(|part| {
        if logical(&part).is_none() {
            return Ok(Transformed::no(part));
        }
        let guarded = Arc::new(ShortCircuitExpr { inner: part });
        Ok(Transformed::new(guarded as _, true, TreeNodeRecursion::Jump))
    })
}

/// The number of operators that DataFusion evaluates for an expression.
struct Work {
    once: u64,
    /// The further ones if the worst operator fails.
    repeated: u64,
}

impl Work {
    fn of(expr: &Arc<dyn PhysicalExpr>) -> Self {
        let mut work = Self { once: 1, repeated: 0 };
        for (at, operand) in expr.children().into_iter().enumerate() {
            let Self { once, mut repeated } = Self::of(operand);
            if at > 0 && logical(expr).is_some() {
                repeated = repeated.saturating_mul(2).saturating_add(once);
            }
            work = Self { once: work.once + once, repeated: work.repeated.max(repeated) };
        }
        work
    }
}

/// Left operand, AND or OR, and right operand.
type LogicalOperands<'a> = (&'a Arc<dyn PhysicalExpr>, Operator, &'a Arc<dyn PhysicalExpr>);

/// Returns the operands of AND and OR.
fn logical(expr: &Arc<dyn PhysicalExpr>) -> Option<LogicalOperands<'_>> {
    let binary = expr.downcast_ref::<BinaryExpr>()?;
    let op = *binary.op();
    matches!(op, Operator::And | Operator::Or).then(|| (binary.left(), op, binary.right()))
}

pub(super) fn may_fail(expr: &Arc<dyn PhysicalExpr>) -> bool {
    let arithmetic = expr
        .downcast_ref::<BinaryExpr>()
        .is_some_and(|binary| binary.op().is_numerical_operators());
    arithmetic || expr.is::<ScalarFunctionExpr>() || expr.is::<CastExpr>()
}

/// AND or OR that evaluates its right operand only for the rows that the left one has not decided.
#[derive(Clone, Debug)]
struct ShortCircuitExpr {
    inner: Arc<dyn PhysicalExpr>,
}

impl PartialEq for ShortCircuitExpr {
    fn eq(&self, other: &Self) -> bool {
        self.inner.eq(&other.inner)
    }
}

impl Eq for ShortCircuitExpr {}

impl Hash for ShortCircuitExpr {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.inner.hash(state);
    }
}

impl fmt::Display for ShortCircuitExpr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.inner)
    }
}

impl PhysicalExpr for ShortCircuitExpr {
    fn data_type(&self, input: &Schema) -> Result<DataType> {
        self.inner.data_type(input)
    }

    fn nullable(&self, input: &Schema) -> Result<bool> {
        self.inner.nullable(input)
    }

    fn return_field(&self, input: &Schema) -> Result<FieldRef> {
        self.inner.return_field(input)
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        let all = BooleanArray::from(vec![true; batch.num_rows()]);
        Ok(ColumnarValue::Array(Arc::new(evaluate_in_order(&self.inner, batch, &all)?)))
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.inner]
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn PhysicalExpr>>,
    ) -> Result<Arc<dyn PhysicalExpr>> {
        let inner = children.into_iter().next().unwrap_or_else(|| Arc::clone(&self.inner));
        Ok(Arc::new(Self { inner }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt_sql(f)
    }
}

/// Evaluates a condition for the selected rows. The values of the other rows have no meaning.
fn evaluate_in_order(
    expr: &Arc<dyn PhysicalExpr>,
    batch: &RecordBatch,
    selected: &BooleanArray,
) -> Result<BooleanArray> {
    let Some((left, op, right)) = logical(expr) else {
        let expr = guarded(expr)?.data;
        let values = expr.evaluate_selection(batch, selected)?.into_array(batch.num_rows())?;
        return Ok(as_boolean_array(&values)?.clone());
    };
    let left = evaluate_in_order(left, batch, selected)?;
    // `false AND x` is false, and `true OR x` is true.
    let deciding = Some(op == Operator::Or);
    let rows = left.iter().zip(selected.values().iter());
    let undecided: BooleanArray =
        rows.map(|(left, selected)| Some(selected && left != deciding)).collect();
    let right = evaluate_in_order(right, batch, &undecided)?;
    Ok(if op == Operator::And { and_kleene(&left, &right)? } else { or_kleene(&left, &right)? })
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{ArrayRef, Int64Array},
        datatypes::Field,
    };
    use datafusion::physical_expr::expressions::{binary, col, lit};

    use super::*;

    fn batch(a: [Option<i64>; 6], b: [Option<i64>; 6]) -> RecordBatch {
        let column =
            |values: [Option<i64>; 6]| Arc::new(Int64Array::from(values.to_vec())) as ArrayRef;
        RecordBatch::try_from_iter_with_nullable([("a", column(a), true), ("b", column(b), true)])
            .unwrap()
    }

    /// Returns `b <> 0 AND a / b > 1`, with `first` and `op` in place of the operators `<>` and `AND`.
    fn condition(first: Operator, op: Operator) -> Arc<dyn PhysicalExpr> {
        let field = |name: &str| Field::new(name, DataType::Int64, true);
        let schema = Schema::new(vec![field("a"), field("b")]);
        let a = col("a", &schema).unwrap();
        let b = col("b", &schema).unwrap();
        let zero = binary(Arc::clone(&b), first, lit(0_i64), &schema).unwrap();
        let quotient = binary(a, Operator::Divide, b, &schema).unwrap();
        let large = binary(quotient, Operator::Gt, lit(1_i64), &schema).unwrap();
        binary(zero, op, large, &schema).unwrap()
    }

    /// Puts 60 levels of AND and OR around a condition. Each decides the rows whose `a` has one value, from `first` on.
    fn nested(
        inner: Arc<dyn PhysicalExpr>,
        batch: &RecordBatch,
        first: i64,
    ) -> Arc<dyn PhysicalExpr> {
        let schema = batch.schema();
        (first..first + 60).rfold(inner, |inner, value| {
            let (test, op) = match value % 2 {
                0 => (Operator::IsNotDistinctFrom, Operator::Or),
                _ => (Operator::IsDistinctFrom, Operator::And),
            };
            let test = binary(col("a", &schema).unwrap(), test, lit(value), &schema).unwrap();
            binary(test, op, inner, &schema).unwrap()
        })
    }

    fn values(expr: &Arc<dyn PhysicalExpr>, batch: &RecordBatch) -> Result<Vec<Option<bool>>> {
        let array = expr.evaluate(batch)?.into_array(batch.num_rows())?;
        Ok(as_boolean_array(&array)?.iter().collect())
    }

    #[test]
    fn an_operand_does_not_fail_for_decided_rows() {
        let a = [Some(6), Some(6), None, Some(3), Some(6), Some(9)];
        let b = [Some(3), Some(0), Some(1), Some(3), None, Some(0)];
        let batch = batch(a, b);
        let both = condition(Operator::NotEq, Operator::And);
        let either = condition(Operator::Eq, Operator::Or);
        for (plain, expected) in [
            (both, [Some(true), Some(false), None, Some(false), None, Some(false)]),
            (either, [Some(true), Some(true), None, Some(false), None, Some(true)]),
        ] {
            assert!(!guarded(&plain).unwrap().transformed);
            assert_eq!(values(&plain, &batch).unwrap(), expected, "{plain}");
            let deep = nested(plain, &batch, 100);
            let guarded = guarded(&deep).unwrap();
            assert!(guarded.transformed);
            assert_eq!(values(&guarded.data, &batch).unwrap(), expected, "{deep}");
            assert_eq!(guarded.data.to_string(), deep.to_string());
        }
    }

    #[test]
    fn an_operand_fails_for_undecided_rows() {
        let batch = batch([Some(6); 6], [Some(0), Some(1), Some(2), Some(3), Some(1), Some(1)]);
        let wrong = guarded(&condition(Operator::Eq, Operator::And)).unwrap().data;
        values(&wrong, &batch).expect_err("a row with zero is divided");
    }

    #[test]
    fn a_failure_deep_inside_ends() {
        let a = Arc::new(Int64Array::from_iter_values(0..100)) as ArrayRef;
        let b = Arc::new(Int64Array::from(vec![0; 100])) as ArrayRef;
        let batch = RecordBatch::try_from_iter([("a", a), ("b", b)]).unwrap();
        let deep = nested(condition(Operator::Eq, Operator::And), &batch, 0);
        let error = values(&guarded(&deep).unwrap().data, &batch).unwrap_err();
        assert!(error.to_string().contains("Divide by zero"), "{error}");
    }

    #[test]
    fn plain_comparisons_stay_as_they_are() {
        let schema = Schema::new(vec![Field::new("a", DataType::Int64, true)]);
        let a = || col("a", &schema).unwrap();
        let less = binary(a(), Operator::Lt, lit(9_i64), &schema).unwrap();
        let more = binary(a(), Operator::Gt, lit(1_i64), &schema).unwrap();
        let both = binary(less, Operator::And, more, &schema).unwrap();
        assert!(!guarded(&both).unwrap().transformed);
    }
}
