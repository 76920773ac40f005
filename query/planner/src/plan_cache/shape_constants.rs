//! The constants in which the executions of a query differ, wherever they stand: a pattern, a factor, the clock. A shape has a
//! [`ConstantSlot`] for each, and each execution puts its values into the operators.
//!
//! ```text
//! SELECT max(v * 2) FROM m WHERE host LIKE 'a%'      seen first
//! SELECT max(v * 2) FROM m WHERE host LIKE 'b%'      has the shape    SELECT max(v * 2) FROM m WHERE host LIKE $1
//! ```
//!
//! A plan with slots is right for all values but NULL. It serves only if it is the plan that the optimizer made for some values.

use std::{
    collections::HashMap,
    iter::zip,
    mem::{Discriminant, discriminant},
    sync::Arc,
};

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::{
    common::{
        DFSchema, JoinType, ScalarValue, internal_err,
        tree_node::{Transformed, TransformedResult as _, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{
        ColumnarValue, Expr, ExprSchemable as _, LogicalPlan, ReturnFieldArgs, ScalarFunctionArgs,
        ScalarUDF, ScalarUDFImpl, Signature, Volatility, ident, lit,
    },
    physical_expr::{PhysicalExprRef, ScalarFunctionExpr, expressions},
    physical_plan::ExecutionPlan,
};
use hypertide_runtime::generation_cache::GenerationCache;
use hypertide_sql::lower::constant_value;

use super::{GENERATION_SHAPES, PlanKey, hash_of};
use crate::rules::OperatorRewrite;

type Plan = Arc<dyn ExecutionPlan>;

/// For the hash of each shape without its constants, the hash of each of them; `None` for one that has varied.
#[derive(Default)]
pub(super) struct ConstantHistory(GenerationCache<u64, Arc<[Option<u64>]>, GENERATION_SHAPES>);

/// A shape with slots for its varying constants, and these by the numbers of their slots.
pub(super) struct VaryingConstants {
    pub(super) key: PlanKey,
    constants: Vec<Expr>,
}

/// The value of each slot in one execution.
#[derive(Default)]
pub(super) struct ShapeConstants(Vec<ScalarValue>);

/// Stands for a constant in an optimized shape and in its operators. Before, a variable of the same name does: the optimizer moves and
/// orders that as it does a literal, but operators have no variables.
#[derive(Debug, PartialEq, Eq, Hash)]
struct ConstantSlot {
    number: usize,
    name: String,
    data_type: DataType,
    signature: Signature,
}

impl ConstantHistory {
    /// Notes the constants of a shape, and takes out those that an otherwise equal one had with other values; `None` if there are
    /// none, or if the shape is invalid with slots.
    pub(super) fn take_varying(&self, shape: &PlanKey) -> Option<VaryingConstants> {
        let mut hashes = Vec::new();
        let blank = replace_constants(&shape.plan, &mut |constant| {
            hashes.push(Some(hash_of(constant)));
            Some(hashes.len() - 1)
        });
        let blank = hash_of(&shape.with_plan(blank.ok()?));
        let earlier = self.0.get(&blank).unwrap_or_else(|| hashes.clone().into());
        let hashes: Arc<[_]> = zip(hashes, &*earlier).map(|(a, b)| a.filter(|_| a == *b)).collect();
        self.0.insert(blank, Arc::clone(&hashes));
        hashes.contains(&None).then_some(())?;

        let (mut hashes, mut constants) = (hashes.iter(), Vec::new());
        let plan = replace_constants(&shape.plan, &mut |constant| {
            hashes.next()?.is_none().then_some(())?;
            // With one slot for equal constants, the optimizer still finds equal expressions.
            let is_equal = |own: &Expr| own == constant && slot_type(own) == slot_type(constant);
            constants.iter().position(is_equal).or_else(|| {
                constants.push(constant.clone());
                Some(constants.len() - 1)
            })
        });
        Some(VaryingConstants { key: shape.with_plan(plan.ok()?), constants })
    }
}

impl VaryingConstants {
    /// Returns their values; `None` if one is NULL, or fails. Its own plan then reports the error if a row needs the value.
    pub(super) fn compute(&self) -> Option<ShapeConstants> {
        let values = self.constants.iter().map(|constant| {
            let value = constant_value(constant).ok()??;
            (!value.is_null() && slot_type(constant) == Some(value.data_type())).then_some(value)
        });
        values.collect::<Option<_>>().map(ShapeConstants)
    }
}

impl ShapeConstants {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Puts the values into the conditions of scans, and if asked into those of filters.
    pub(super) fn put_into_conditions(
        &self,
        plan: LogicalPlan,
        fills_filters: bool,
    ) -> Result<LogicalPlan> {
        let filled = plan.transform_up(|node| {
            let is_filter = matches!(node, LogicalPlan::Filter(_));
            match matches!(node, LogicalPlan::TableScan(_)) || (is_filter && fills_filters) {
                true => node.map_expressions(|expr| expr.transform_up(|part| Ok(self.fill(part)))),
                false => Ok(Transformed::no(node)),
            }
        });
        filled.data()
    }

    /// Puts them into a physical plan; `None` if a slot has reached another place, such as the key of a join.
    pub(super) fn put_into_operators(&self, plan: Plan) -> Result<Option<Plan>> {
        let fill = |part: PhysicalExprRef| {
            Ok(match physical_slot(&part) {
                Some(slot) => Transformed::yes(expressions::lit(self.value_of(slot))),
                None => Transformed::no(part),
            })
        };
        let rewrite = OperatorRewrite {
            expression: &|expr, _| Arc::clone(expr).transform_up(fill),
            argument: &|_, argument, _| Ok(argument),
        };
        let mut has_slots = false;
        let filled = plan.transform_up(|node| {
            let node =
                rewrite.apply(&node)?.map_or_else(|| Transformed::no(node), Transformed::yes);
            node.data.apply_expressions(&mut |expr| {
                has_slots |= expr.exists(|part| Ok(physical_slot(part).is_some()))?;
                Ok(TreeNodeRecursion::Continue)
            })?;
            Ok(node)
        })?;
        Ok((!has_slots).then_some(filled.data))
    }

    /// Returns true if two optimized plans differ only in names, and in slots for these values.
    pub(super) fn are_alike(&self, one: &LogicalPlan, other: &LogicalPlan) -> Result<bool> {
        Ok(self.outline(one)? == self.outline(other)?)
    }

    fn outline(&self, plan: &LogicalPlan) -> Result<Vec<OperatorOutline>> {
        let mut operators = Vec::new();
        plan.apply(|node| {
            let inputs = node.inputs().into_iter().flat_map(|input| input.schema().columns());
            let positions: HashMap<_, usize> = zip(inputs, 0..).collect();
            let without_names = |part| {
                Ok(Transformed::yes(match self.fill(part).data {
                    Expr::Column(own) if let Some(at) = positions.get(&own) => {
                        ident(at.to_string())
                    }
                    Expr::Literal(value, _) => lit(value),
                    other => other.unalias(),
                }))
            };
            let exprs = node.expressions().into_iter();
            operators.push(OperatorOutline {
                kind: discriminant(node),
                join: if let LogicalPlan::Join(own) = node { Some(own.join_type) } else { None },
                exprs: exprs
                    .map(|own| own.transform_up(without_names).data())
                    .collect::<Result<_>>()?,
            });
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(operators)
    }

    fn fill(&self, part: Expr) -> Transformed<Expr> {
        match logical_slot(&part) {
            Some(slot) => Transformed::yes(lit(self.value_of(slot))),
            None => Transformed::no(part),
        }
    }

    fn value_of(&self, slot: &ConstantSlot) -> ScalarValue {
        self.0.get(slot.number).expect("equal shapes have equal slots").clone()
    }
}

/// An operator whose expressions name the columns of its inputs by their positions.
#[derive(PartialEq)]
struct OperatorOutline {
    kind: Discriminant<LogicalPlan>,
    join: Option<JoinType>,
    exprs: Vec<Expr>,
}

/// Returns true if an expression has a slot for a constant.
pub(super) fn has_constant_slot(expr: &Expr) -> bool {
    matches!(expr.exists(|part| Ok(logical_slot(part).is_some())), Ok(true))
}

fn logical_slot(part: &Expr) -> Option<&ConstantSlot> {
    let Expr::ScalarFunction(call) = part else { return None };
    call.func.inner().downcast_ref()
}

fn physical_slot(part: &PhysicalExprRef) -> Option<&ConstantSlot> {
    part.downcast_ref::<ScalarFunctionExpr>()?.fun().inner().downcast_ref()
}

/// Returns the number of the slot for a constant; `None` to keep the constant.
type SlotChoice<'a> = dyn FnMut(&Expr) -> Option<usize> + 'a;

/// Offers each constant of a plan for replacement. The columns of aggregates get new names, since these show their expressions.
fn replace_constants(plan: &LogicalPlan, choose: &mut SlotChoice<'_>) -> Result<LogicalPlan> {
    use LogicalPlan::{Aggregate, Filter, Join, Projection};
    let mut renamed = HashMap::new();
    let plan = plan.clone().transform_up(|node| {
        let takes_slots = matches!(node, Aggregate(_) | Filter(_) | Join(_) | Projection(_));
        let old = Arc::clone(node.schema());
        let node = node.map_expressions(|expr| {
            let expr = expr.transform_up(|part| {
                Ok(match part.try_as_col().and_then(|own| renamed.get(own)).cloned() {
                    Some(column) => Transformed::yes(Expr::Column(column)),
                    None => Transformed::no(part),
                })
            })?;
            if takes_slots { expr.transform_data(|own| replace_in(own, choose)) } else { Ok(expr) }
        })?;
        if !node.transformed {
            return Ok(node);
        }
        let node = node.data.recompute_schema()?;
        renamed.extend(zip(old.columns(), node.schema().columns()).filter(|(a, b)| a != b));
        Ok(Transformed::yes(node))
    });
    plan.data()
}

fn replace_in(expr: Expr, choose: &mut SlotChoice<'_>) -> Result<Transformed<Expr>> {
    if is_constant(&expr) {
        return Ok(slot_for(&expr, choose).map_or_else(|| Transformed::no(expr), Transformed::yes));
    }
    // DataFusion builds the state of these from their literals. It cannot rebuild an aggregate whose order it has reversed.
    let keeps_literals = match &expr {
        Expr::AggregateFunction(call) if !call.params.order_by.is_empty() => {
            return Ok(Transformed::no(expr));
        }
        other => matches!(other, Expr::AggregateFunction(_) | Expr::InList(_)),
    };
    expr.map_children(|part| match keeps_literals && is_constant(&part) {
        true => Ok(Transformed::no(part)),
        false => replace_in(part, choose),
    })
}

/// Returns the replacement of a constant. That of a condition is its value, by which the optimizer drops other conditions.
fn slot_for(constant: &Expr, choose: &mut SlotChoice<'_>) -> Option<Expr> {
    let data_type = slot_type(constant)?;
    if data_type == DataType::Boolean {
        return constant_value(constant).ok()?.map(lit);
    }
    let name = format!("${}()", choose(constant)? + 1);
    Some(Expr::ScalarVariable(Arc::new(Field::new(&name, data_type, false)), vec![name]))
}

/// Turns the variables of an optimized shape into slots.
pub(super) fn with_slots(plan: LogicalPlan) -> Result<LogicalPlan> {
    let replace = |part: Expr| {
        let Expr::ScalarVariable(field, _) = &part else { return Ok(Transformed::no(part)) };
        let name = field.name().trim_end_matches("()");
        let number: usize = name.trim_start_matches('$').parse().expect("only slots are variables");
        let slot = ConstantSlot {
            number: number - 1,
            name: name.to_owned(),
            data_type: field.data_type().clone(),
            signature: Signature::nullary(Volatility::Immutable),
        };
        Ok(Transformed::yes(ScalarUDF::new_from_impl(slot).call(Vec::new())))
    };
    plan.transform_up(|node| node.map_expressions(|expr| expr.transform_up(replace))).data()
}

/// Returns the type of a constant; `None` for NULL, and if a slot would lose its metadata.
fn slot_type(constant: &Expr) -> Option<DataType> {
    let (_, field) = constant.to_field(&DFSchema::empty()).ok()?;
    let is_null = constant.as_literal().is_some_and(ScalarValue::is_null);
    (!is_null && field.metadata().is_empty()).then(|| field.data_type().clone())
}

fn is_constant(expr: &Expr) -> bool {
    let varies = expr.exists(|part| {
        Ok(match part {
            Expr::ScalarFunction(_) => part.is_volatile_node(),
            Expr::Literal(..)
            | Expr::BinaryExpr(_)
            | Expr::Case(_)
            | Expr::Cast(_)
            | Expr::InList(_)
            | Expr::Negative(_)
            | Expr::Not(_)
            | Expr::IsNull(_)
            | Expr::IsNotNull(_) => false,
            _ => true,
        })
    });
    matches!(varies, Ok(false))
}

impl ScalarUDFImpl for ConstantSlot {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(self.data_type.clone())
    }

    fn return_field_from_args(&self, _arguments: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::new(Field::new(self.name(), self.data_type.clone(), false)))
    }

    fn invoke_with_args(&self, _arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("a plan has run without one of its constants")
    }
}
