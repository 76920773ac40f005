//! Comparisons of an expression with constants, such as `lower(email) = 'a'`, in plans that serve all constants.
//!
//! The optimizers see only the expression, as the argument of a [`TestSlot`]. Each execution puts its comparison there.

use std::sync::Arc;

use arrow::datatypes::{DataType, Schema};
use datafusion::{
    common::{
        DFSchema, ScalarValue, internal_err,
        tree_node::{Transformed, TransformedResult as _, TreeNode as _},
    },
    error::Result,
    logical_expr::{
        BinaryExpr, ColumnarValue, Expr, ExprSchemable as _, Operator, ScalarFunctionArgs,
        ScalarUDF, ScalarUDFImpl, Signature, Volatility, binary_expr, expr::InList, ident, lit,
    },
    physical_expr::{PhysicalExprRef, ScalarFunctionExpr, expressions},
    physical_plan::{
        ExecutionPlan,
        filter::{FilterExec, FilterExecBuilder},
    },
};
use hypertide_distributed::{RemoteFragmentExec, Spread, scalar::value_of};
use hypertide_proto::predicate::Value;

use crate::{catalog_function::reads_catalog, rules::look_up_expressions};

/// Greatest number of parts of an expression. A larger one might not reach the data nodes.
const OPERAND_PARTS_MAX: usize = 32;

type Plan = Arc<dyn ExecutionPlan>;

/// A condition that compares an expression over the columns of a table with constants of its type.
#[derive(Debug)]
pub(crate) struct ExpressionTest {
    /// The expression. Its columns have no qualifier.
    pub(crate) operand: Expr,
    operator: Operator,
    /// At least one. If there are several, the operand must equal one of them.
    values: Vec<ScalarValue>,
}

/// Function that stands for the test with this position.
#[derive(Debug, PartialEq, Eq, Hash)]
struct TestSlot(usize, Signature);

impl ExpressionTest {
    /// Takes apart a condition whose constants are computed; `None` if it has another form.
    pub(super) fn of(condition: &Expr, columns: &DFSchema) -> Option<Self> {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq};
        let (operand, operator, values) = match condition {
            Expr::BinaryExpr(BinaryExpr { left, op: op @ (Eq | Lt | LtEq | Gt | GtEq), right }) => {
                match left.as_literal() {
                    Some(_) => (right, op.swap()?, std::slice::from_ref(&**left)),
                    None => (left, *op, std::slice::from_ref(&**right)),
                }
            }
            Expr::InList(InList { expr, list, negated: false }) if !list.is_empty() => {
                (expr, Eq, list.as_slice())
            }
            _ => return None,
        };
        let operand = as_operand(operand)?;
        let data_type = operand.get_type(columns).ok()?;
        // Floats are compared by rules of their own.
        let is_plain = |value: &&ScalarValue| {
            value.data_type() == data_type
                && matches!(value_of(value), Some(Value::Int(_) | Value::Text(_) | Value::Bytes(_)))
        };
        let values = values.iter().map(|value| value.as_literal().filter(is_plain).cloned());
        Some(Self { operand, operator, values: values.collect::<Option<_>>()? })
    }

    /// Returns the test as a condition.
    pub(super) fn to_condition(&self) -> Expr {
        let (operand, mut values) = (self.operand.clone(), self.values.iter().cloned().map(lit));
        match (values.len(), self.operator) {
            (1, operator) => binary_expr(operand, operator, values.next().expect("it has one")),
            _ => operand.in_list(values.collect(), false),
        }
    }

    fn applied_to(&self, operand: PhysicalExprRef, rows: &Schema) -> Result<PhysicalExprRef> {
        let mut values: Vec<_> = self.values.iter().cloned().map(expressions::lit).collect();
        match values.len() {
            1 => expressions::binary(operand, self.operator, values.remove(0), rows),
            _ => expressions::in_list(operand, values, &false, rows),
        }
    }
}

/// Returns the condition that a plan has in place of the test with this position, which must reject NULL.
pub(crate) fn test_slot(position: usize, operand: Expr) -> Expr {
    let slot = TestSlot(position, Signature::any(1, Volatility::Immutable));
    ScalarUDF::new_from_impl(slot).call(vec![operand])
}

/// Returns the position and the operand of a [`test_slot`]; `None` for other expressions.
pub(crate) fn as_test_slot(expr: &Expr) -> Option<(usize, &Expr)> {
    let Expr::ScalarFunction(call) = expr else { return None };
    let TestSlot(position, _) = call.func.inner().downcast_ref()?;
    Some((*position, call.args.first()?))
}

/// Returns an expression in the form for a [`TestSlot`]; `None` if it belongs to one statement. Also for a cast, which the
/// optimizer may move to the constants.
fn as_operand(operand: &Expr) -> Option<Expr> {
    let is_computed =
        matches!(operand, Expr::ScalarFunction(_) | Expr::BinaryExpr(_) | Expr::Case(_));
    if !is_computed || !is_for_all_statements(operand) {
        return None;
    }
    let unqualified = operand.clone().transform_up(|part| {
        Ok(match part {
            Expr::Column(column) => Transformed::yes(ident(column.name)),
            other => Transformed::no(other),
        })
    });
    unqualified.data().ok()
}

/// Returns true if data nodes can compute an expression, with the same result for each statement.
pub(crate) fn is_for_all_statements(operand: &Expr) -> bool {
    let mut parts = 0;
    let is_unfit = operand.exists(|part| {
        parts += 1;
        Ok(parts > OPERAND_PARTS_MAX
            || match part {
                Expr::ScalarFunction(call) => part.is_volatile_node() || reads_catalog(&call.func),
                Expr::Column(_)
                | Expr::Literal(..)
                | Expr::BinaryExpr(_)
                | Expr::Case(_)
                | Expr::Cast(_)
                | Expr::Not(_)
                | Expr::IsNull(_)
                | Expr::IsNotNull(_) => false,
                _ => true,
            })
    });
    matches!(is_unfit, Ok(false))
}

/// Puts the tests into their slots in a plan and its fragments.
pub(crate) fn fill_slots(plan: Plan, tests: &[ExpressionTest]) -> Result<Plan> {
    if tests.is_empty() {
        return Ok(plan);
    }
    replace_slots(plan, &|position, operand, rows| {
        let test = tests.get(position).expect("the plan was made for the same operands");
        test.applied_to(Arc::clone(operand), rows)
    })
}

/// Returns the condition for the slot with a position and an operand, over rows with some columns.
type SlotCondition<'a> = dyn Fn(usize, &PhysicalExprRef, &Schema) -> Result<PhysicalExprRef> + 'a;

/// Like [`fill_slots`], for any conditions.
pub(crate) fn replace_slots(plan: Plan, condition: &SlotCondition<'_>) -> Result<Plan> {
    plan.transform_up(|node| {
        if let Some(fragment) = node.downcast_ref::<RemoteFragmentExec>() {
            let inner = replace_slots(Arc::clone(fragment.inner()), condition)?;
            let fragment = fragment.with_inner(look_up_expressions(inner)?, Spread::Any);
            return Ok(Transformed::yes(Arc::new(fragment) as Plan));
        }
        let Some(filter) = node.downcast_ref::<FilterExec>() else {
            return Ok(Transformed::no(node));
        };
        let predicate = fill_predicate(filter, condition)?;
        if !predicate.transformed {
            return Ok(Transformed::no(node));
        }
        let filter = FilterExecBuilder::from(filter).with_predicate(predicate.data).build()?;
        Ok(Transformed::yes(Arc::new(filter) as Plan))
    })
    .data()
}

fn fill_predicate(
    filter: &FilterExec,
    condition: &SlotCondition<'_>,
) -> Result<Transformed<PhysicalExprRef>> {
    Arc::clone(filter.predicate()).transform_up(|part| {
        let call = part.downcast_ref::<ScalarFunctionExpr>();
        let slot = call.and_then(|call| Some((call.fun().inner().downcast_ref()?, call.args())));
        let Some((TestSlot(position, _), [operand])) = slot else {
            return Ok(Transformed::no(part));
        };
        condition(*position, operand, &filter.input().schema()).map(Transformed::yes)
    })
}

impl ScalarUDFImpl for TestSlot {
    fn name(&self) -> &str {
        "test_slot"
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn is_strict(&self) -> bool {
        true
    }

    /// The optimizer tries a condition with NULL before it copies it across an outer join.
    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match arguments.args.iter().all(|operand| operand.data_type().is_null()) {
            true => Ok(ColumnarValue::Scalar(ScalarValue::Boolean(None))),
            false => internal_err!("a plan has run without one of its tests"),
        }
    }
}
