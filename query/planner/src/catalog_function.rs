//! Scalar functions that read the catalog image or the session. Data nodes have neither, so these functions stay where
//! the statement was planned.

pub mod call_order;
pub mod entry;
pub mod lock_calls;
pub mod slot;
pub mod state_use;
pub mod subplan;

use std::{
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, new_empty_array},
    datatypes::DataType,
};
use datafusion::{
    common::{
        ScalarValue,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{
        ColumnarValue, Expr, LogicalPlan, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
        TypeSignature, Volatility,
    },
};
use hypertide_sql::{
    binder::tree::{Scalar, ScalarKind},
    lower::CheckedValue,
};

use self::state_use::StateUse;

/// Computes the result for one row.
type Apply = Arc<dyn Fn(&[ScalarValue]) -> Result<ScalarValue> + Send + Sync>;

/// Computes the results for this number of rows, with an effect for each of them.
type ApplyToBatch = Arc<dyn Fn(&[ArrayRef], usize) -> Result<ArrayRef> + Send + Sync>;

/// Returns true if a function reads the catalog or the session.
pub(crate) fn reads_catalog(function: &ScalarUDF) -> bool {
    function.inner().downcast_ref::<CatalogFunction>().is_some()
        || function.inner().downcast_ref::<CheckedValue>().is_some()
}

/// Returns true if a plan calls a function that reads the catalog or the session.
pub(crate) fn calls_catalog_function(plan: &LogicalPlan) -> bool {
    let mut found = false;
    let mut look = |part: &Expr| {
        found |= matches!(part, Expr::ScalarFunction(call) if reads_catalog(&call.func));
        Ok(TreeNodeRecursion::Continue)
    };
    let walk = plan.apply(|node| node.apply_expressions(|expr| expr.apply(&mut look)));
    walk.expect("looking at an expression cannot fail");
    found
}

/// A function over a catalog image or a session.
#[derive(Clone)]
pub struct CatalogFunction {
    name: String,
    return_type: DataType,
    body: Arc<FunctionBody>,
    signature: Signature,
    effects: CallEffects,
    /// `None` for a built-in function, whose name tells its use.
    state: Option<StateUse>,
    /// True if it must run row by row; see [`call_order`].
    is_marked: bool,
}

/// The need of a function to run in its caller's session, exactly as often as the statement says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallEffects {
    None,
    /// It reads new snapshots, or runs statements or functions that are unknown until then.
    Possible,
    /// It writes or takes locks.
    Certain,
}

/// Returns the effects of a routine or of a function of advisory locks.
pub(crate) fn effects_of_call(function: &ScalarUDF) -> CallEffects {
    match function.inner().downcast_ref::<CatalogFunction>() {
        Some(own) if lock_calls::is_lock_function(&own.name) => CallEffects::Certain,
        Some(own) => own.effects,
        None => CallEffects::None,
    }
}

enum FunctionBody {
    /// Works value by value, since catalogs are small.
    Stable(Apply),
    Volatile(ApplyToBatch),
    /// The number of a [slot].
    Slot(usize),
}

impl CatalogFunction {
    /// Creates the function with this name and result type.
    fn udf(name: &str, return_type: DataType, apply: Apply) -> ScalarUDF {
        Self::with_body(name, return_type, FunctionBody::Stable(apply), Volatility::Stable).into()
    }

    /// Creates a function with effects, such as `nextval`.
    pub fn volatile_udf(name: &str, return_type: DataType, apply: ApplyToBatch) -> ScalarUDF {
        Self::with_body(name, return_type, FunctionBody::Volatile(apply), Volatility::Volatile)
            .into()
    }

    /// Creates the function for a user's routine. If it `is_foldable`, the optimizer calls it for constant arguments.
    pub fn routine_udf(
        name: &str,
        return_type: DataType,
        apply: ApplyToBatch,
        is_foldable: bool,
        effects: CallEffects,
        state: Option<StateUse>,
    ) -> ScalarUDF {
        let volatility = if is_foldable { Volatility::Stable } else { Volatility::Volatile };
        Self {
            effects,
            state,
            ..Self::with_body(name, return_type, FunctionBody::Volatile(apply), volatility)
        }
        .into()
    }

    fn subplan_udf(return_type: DataType, apply: ApplyToBatch, state: StateUse) -> Arc<ScalarUDF> {
        let body = FunctionBody::Volatile(apply);
        let function = Self::with_body("subplan", return_type, body, Volatility::Volatile);
        Self { state: Some(state), ..function }.to_marked()
    }

    fn called_by(call: &Scalar) -> Option<&Self> {
        let ScalarKind::External(function, _) = &call.kind else { return None };
        function.inner().downcast_ref::<Self>()
    }

    /// Returns a copy that runs row by row.
    fn to_marked(&self) -> Arc<ScalarUDF> {
        let effects = self.effects.max(CallEffects::Possible);
        let mut marked = Self { effects, is_marked: true, ..self.clone() };
        marked.signature.volatility = Volatility::Volatile;
        Arc::new(ScalarUDF::from(marked))
    }

    fn with_body(
        name: &str,
        return_type: DataType,
        body: FunctionBody,
        volatility: Volatility,
    ) -> Self {
        let any = vec![TypeSignature::Nullary, TypeSignature::VariadicAny];
        let signature = Signature::one_of(any, volatility);
        Self {
            name: name.to_owned(),
            return_type,
            body: Arc::new(body),
            signature,
            effects: CallEffects::None,
            state: None,
            is_marked: false,
        }
    }
}

impl fmt::Debug for CatalogFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl PartialEq for CatalogFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && Arc::ptr_eq(&self.body, &other.body)
    }
}

impl Eq for CatalogFunction {}

impl Hash for CatalogFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for CatalogFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(self.return_type.clone())
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = |rows| {
            arguments.args.iter().map(|value| value.to_array(rows)).collect::<Result<Vec<_>>>()
        };
        let apply = match self.body.as_ref() {
            FunctionBody::Stable(apply) => apply,
            FunctionBody::Slot(number) => return slot::call_slot(*number, arguments),
            FunctionBody::Volatile(apply) => {
                let rows = arguments.number_rows;
                return apply(&arrays(rows)?, rows).map(ColumnarValue::Array);
            }
        };
        let all_scalar =
            arguments.args.iter().all(|value| matches!(value, ColumnarValue::Scalar(_)));
        let rows = if all_scalar { 1 } else { arguments.number_rows };
        let arrays = arrays(rows)?;
        let mut results = Vec::with_capacity(rows);
        for row in 0..rows {
            let values = arrays.iter().map(|array| ScalarValue::try_from_array(array, row));
            results.push(apply(&values.collect::<Result<Vec<_>>>()?)?);
        }
        match results.pop() {
            Some(only) if all_scalar => Ok(ColumnarValue::Scalar(only)),
            last => {
                results.extend(last);
                if results.is_empty() {
                    return Ok(ColumnarValue::Array(new_empty_array(&self.return_type)));
                }
                Ok(ColumnarValue::Array(ScalarValue::iter_to_array(results)?))
            }
        }
    }
}
