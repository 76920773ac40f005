//! CASE, COALESCE, GREATEST and LEAST of numerics as [short operands](super::short_operand).
//!
//! All branches are computed for all rows, which costs less than selecting rows and merging byte strings. A branch may then fail for a row that
//! does not take it. So after any failure the caller computes the expression itself, which reports the error if it is one.

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, RecordBatch, new_null_array},
    buffer::{BooleanBuffer, NullBuffer},
    datatypes::DataType,
};
use datafusion::{
    common::ScalarValue,
    logical_expr::ColumnarValue,
    physical_expr::{
        PhysicalExprRef, ScalarFunctionExpr,
        expressions::{CaseExpr, Literal},
    },
};

use super::{FusedCalls, FusedStep, short_operand::short_operand};
use crate::functions::{
    Arguments, Function, find_function, number::short_columns::SHORT_FORM, udf::kernel_of,
};

/// Greatest number of branches that are all computed.
const BRANCHES_MAX: usize = 6;

/// An expression whose value is one of several numerics.
pub(super) enum NumericChoice<'a> {
    Case(&'a CaseExpr),
    /// The values, and the comparison by which the first of two stays.
    Extreme(&'a [PhysicalExprRef], &'static str),
}

/// Values, and true if all rows share one.
type BranchValues = (ArrayRef, bool);

impl<'a> NumericChoice<'a> {
    pub(super) fn of(expr: &'a PhysicalExprRef) -> Option<Self> {
        let is_cheap = |part: &PhysicalExprRef| calls_only(part, |own| own.short.is_some());
        if let Some(case) = expr.downcast_ref::<CaseExpr>() {
            let branches = case.when_then_expr();
            let parts = expr.children();
            let (first, others) = parts.split_first()?;
            let fits = case.expr().is_none()
                && branches.len() <= BRANCHES_MAX
                && branches.iter().map(|(_, value)| value).chain(case.else_expr()).any(is_numeric)
                && calls_only(first, |own| !own.volatile && !own.name.ends_with("_by_key"))
                && others.iter().copied().all(is_cheap);
            return fits.then_some(Self::Case(case));
        }
        let call = expr.downcast_ref::<ScalarFunctionExpr>().filter(|_| is_numeric(expr))?;
        let comparison = match kernel_of(call.fun())?.name {
            "greatest_by_key" => "numeric_ge",
            "least_by_key" => "numeric_le",
            _ => return None,
        };
        let (values, _keys) = call.args().split_at(call.args().len() / 2);
        values.iter().all(is_cheap).then_some(Self::Extreme(values, comparison))
    }

    /// Returns `None` if a branch fails or is not short.
    pub(super) fn compute(&self, rows: &RecordBatch) -> Option<ArrayRef> {
        let count = Some(rows.num_rows()).filter(|count| *count > 1)?;
        let values_of = |branch: &PhysicalExprRef| match short_operand(branch)
            .as_ref()
            .unwrap_or(branch)
            .evaluate(rows)
            .ok()?
        {
            ColumnarValue::Array(values) => Some((values, false)),
            ColumnarValue::Scalar(value) => Some((value.to_array().ok()?, true)),
        };
        let (values, is_constant) = match self {
            Self::Case(case) => {
                let last = case.else_expr().map_or_else(
                    || Some((new_null_array(&DataType::LargeBinary, 1), true)),
                    values_of,
                )?;
                case.when_then_expr().iter().try_rfold(last, |later, (condition, value)| {
                    let passed = condition.evaluate(rows).ok()?.into_array(count).ok()?;
                    choose(&true_rows(passed)?, [values_of(value)?, later])
                })
            }
            Self::Extreme(values, comparison) => {
                let (first, others) = values.split_first()?;
                others.iter().try_fold(values_of(first)?, |best, next| {
                    let both = [best, values_of(next)?];
                    let compared =
                        Arguments::new(both.to_vec(), count, false, DataType::Boolean).ok()?;
                    let stays = true_rows(find_function(comparison)?.short?(&compared)?)?;
                    choose(&(&stays | &!&present_rows(&both[1], count)), both)
                })
            }
        }?;
        (!is_constant).then_some(values)
    }
}

fn choose(takes_first: &BooleanBuffer, both: [BranchValues; 2]) -> Option<BranchValues> {
    let [first, second] = both.each_ref().map(|own| present_rows(own, takes_first.len()));
    let nulls = NullBuffer::new(&(takes_first & &first) | &(&!takes_first & &second));
    let both = Arguments::new(both.into(), takes_first.len(), true, SHORT_FORM).ok()?;
    Some((both.short_choice(takes_first, nulls)?, false))
}

fn true_rows(outcomes: ArrayRef) -> Option<BooleanBuffer> {
    let values = outcomes.as_boolean_opt()?.values().clone();
    Some(&values & &present_rows(&(outcomes, false), values.len()))
}

fn present_rows((values, is_constant): &BranchValues, rows: usize) -> BooleanBuffer {
    match values.logical_nulls().filter(|nulls| nulls.null_count() > 0) {
        None => BooleanBuffer::new_set(rows),
        Some(_) if *is_constant => BooleanBuffer::new_unset(rows),
        Some(nulls) => nulls.into_inner(),
    }
}

fn is_numeric(expr: &PhysicalExprRef) -> bool {
    expr.downcast_ref::<ScalarFunctionExpr>()
        .is_some_and(|call| *call.return_type() == DataType::LargeBinary)
        || matches!(expr.downcast_ref().map(Literal::value), Some(ScalarValue::LargeBinary(_)))
}

/// Returns true if all functions of an expression are such kernels. It must have no CASE, since each level could double the work.
fn calls_only(expr: &PhysicalExprRef, is_allowed: fn(&Function) -> bool) -> bool {
    let fits = expr.downcast_ref::<ScalarFunctionExpr>().is_none_or(|call| {
        match FusedCalls::of(call.fun()) {
            Some(fused) => fused.steps.iter().filter_map(FusedStep::function).all(is_allowed),
            None => kernel_of(call.fun()).is_some_and(is_allowed),
        }
    });
    fits && !expr.is::<CaseExpr>()
        && !expr.is_volatile_node()
        && expr.children().into_iter().all(|own| calls_only(own, is_allowed))
}
