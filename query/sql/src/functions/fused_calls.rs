//! Deeply nested calls of kernels as one call with many arguments.
//!
//! DataFusion names, hashes and types the whole operand again at each level of an expression, which takes time cubic in the
//! length of `a + b + c + …`. And a data node decodes only about 40 levels.
//!
//! ```text
//! int4pl(int4mul(a, b), c)    =    fused(a, b, c) with the steps: argument, argument, int4mul, argument, int4pl
//! ```
//!
//! Within a fused call, numerics pass between [short kernels](super::Function::short) as plain integers.

pub(super) mod numeric_chains;
mod numeric_choice;
pub(super) mod short_operand;

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use arrow::datatypes::{DataType, Field, FieldRef, Fields};
use datafusion::{
    error::Result,
    logical_expr::{
        ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
        TypeSignature, Volatility,
    },
};

use super::{
    Function, KERNEL_PREFIX, find_function, kernel_udf, number::short_columns::SHORT_FORM,
    udf::kernel_of,
};
use crate::Error;

/// Prefix of the names of fused calls. A hash of the steps follows, since DataFusion tells columns apart by their names.
pub(super) const FUSED_PREFIX: &str = "fused_calls_";
/// Key in the metadata of an encoded step for its kernel and the number of operands, as in `pg.int4pl/2`.
const CALL_KEY: &str = "call";
/// Depth from which calls are fused. Chunk exclusion and other rules see the calls of usual expressions.
const FUSED_DEPTH_MIN: usize = 12;
/// Steps from which a fused call takes no further calls. All its arguments are in memory at the same time.
const FUSED_STEPS_MAX: usize = 512;

/// Fuses a call with the calls below it, if they are deeply nested.
pub(crate) fn fuse_calls(expr: Expr) -> Expr {
    if !has_call_depth(&expr, FUSED_DEPTH_MIN) {
        return expr;
    }
    let mut steps = Vec::new();
    let mut arguments = Vec::new();
    add_steps(expr, &mut steps, &mut arguments);
    ScalarUDF::from(FusedCalls::new(steps).expect("they are those of a call")).call(arguments)
}

/// Applies `call` to a function and its arguments, or to each of the calls that are fused in it.
pub fn fold_calls<T>(
    function: &ScalarUDF,
    arguments: Vec<T>,
    call: &dyn Fn(&ScalarUDF, Vec<T>) -> T,
) -> T {
    let Some(fused) = FusedCalls::of(function) else { return call(function, arguments) };
    let mut arguments = arguments.into_iter();
    let mut stack = Vec::new();
    for step in &fused.steps {
        let value = match step {
            FusedStep::Argument => arguments.next().expect("the call has one for each such step"),
            FusedStep::Call { kernel, operands, .. } => {
                call(kernel, stack.split_off(stack.len() - operands))
            }
        };
        stack.push(value);
    }
    stack.pop().expect("the steps compute one value")
}

fn is_fusible(function: &ScalarUDF) -> bool {
    kernel_of(function).is_some_and(|kernel| !kernel.volatile)
}

fn has_call_depth(expr: &Expr, depth: usize) -> bool {
    depth == 0
        || matches!(expr, Expr::ScalarFunction(call)
            if is_fusible(&call.func) && call.args.iter().any(|inner| has_call_depth(inner, depth - 1)))
}

fn add_steps(expr: Expr, steps: &mut Vec<FusedStep>, arguments: &mut Vec<Expr>) {
    match expr {
        Expr::ScalarFunction(call) if is_fusible(&call.func) => {
            let operands = call.args.len();
            call.args.into_iter().for_each(|operand| add_steps(operand, steps, arguments));
            steps.push(FusedStep::call(call.func, operands));
        }
        Expr::ScalarFunction(call)
            if FusedCalls::of(&call.func)
                .is_some_and(|fused| fused.steps.len() < FUSED_STEPS_MAX) =>
        {
            steps.extend_from_slice(&FusedCalls::of(&call.func).expect("it is fused").steps);
            arguments.extend(call.args);
        }
        other => {
            steps.push(FusedStep::Argument);
            arguments.push(other);
        }
    }
}

/// Calls of kernels in postfix order. Each finds its operands on a stack, and the last leaves the only value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FusedCalls {
    name: String,
    steps: Vec<FusedStep>,
    /// The steps as they are computed.
    shortened: Vec<FusedStep>,
    result: DataType,
    signature: Signature,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum FusedStep {
    /// Pushes the next argument.
    Argument,
    /// Replaces the topmost values by the result of a kernel.
    Call { kernel: Arc<ScalarUDF>, operands: usize, result: FieldRef },
}

impl FusedStep {
    fn call(kernel: Arc<ScalarUDF>, operands: usize) -> Self {
        let result = kernel.return_type(&[]).expect("a kernel knows its type");
        let result = Arc::new(Field::new("", result, true));
        Self::Call { kernel, operands, result }
    }

    fn function(&self) -> Option<&'static Function> {
        let Self::Call { kernel, .. } = self else { return None };
        kernel_of(kernel)
    }

    fn decode(field: &FieldRef) -> Option<Self> {
        let Some(call) = field.metadata().get(CALL_KEY) else { return Some(Self::Argument) };
        let (name, operands) = call.strip_prefix(KERNEL_PREFIX)?.rsplit_once('/')?;
        let kernel = kernel_udf(find_function(name)?, field.data_type().clone());
        Some(Self::call(kernel, operands.parse().ok()?))
    }
}

/// Lets short kernels pass numerics to each other in the short form, and computes `floor(a / b)` in one step.
fn shorten(steps: &[FusedStep]) -> Vec<FusedStep> {
    let name = |step: &FusedStep| step.function().map(|function| function.name);
    let is_short = |step: &FusedStep| step.function().is_some_and(|own| own.short.is_some());
    let mut shortened: Vec<FusedStep> = Vec::with_capacity(steps.len());
    // For each value on the stack, the position of the step that computes it.
    let mut sources: Vec<usize> = Vec::new();
    for step in steps {
        if let FusedStep::Call { operands, result, .. } = step {
            if let Some(last) = shortened.last_mut()
                && (name(last), name(step)) == (Some("numeric_div"), Some("numeric_floor"))
            {
                let both = find_function("numeric_div_floor").expect("the kernel exists");
                *last = FusedStep::call(kernel_udf(both, result.data_type().clone()), 2);
                continue;
            }
            for at in sources.split_off(sources.len() - operands) {
                let source = shortened.get_mut(at).filter(|own| is_short(step) && is_short(own));
                if let Some(FusedStep::Call { result, .. }) = source
                    && *result.data_type() == DataType::LargeBinary
                {
                    *result = Arc::new(Field::new("", SHORT_FORM, true));
                }
            }
        }
        sources.push(shortened.len());
        shortened.push(step.clone());
    }
    shortened
}

impl FusedCalls {
    /// Returns `None` unless the steps compute one value.
    fn new(steps: Vec<FusedStep>) -> Option<Self> {
        let values = steps.iter().try_fold(0_usize, |values, step| match step {
            FusedStep::Argument => Some(values + 1),
            FusedStep::Call { operands, .. } => Some(values.checked_sub(*operands)? + 1),
        })?;
        let FusedStep::Call { result, .. } = steps.last().filter(|_| values == 1)? else {
            return None;
        };
        let mut hasher = DefaultHasher::new();
        steps.hash(&mut hasher);
        Some(Self {
            name: format!("{FUSED_PREFIX}{:016x}", hasher.finish()),
            result: result.data_type().clone(),
            signature: Signature::one_of(
                vec![TypeSignature::Nullary, TypeSignature::VariadicAny],
                Volatility::Immutable,
            ),
            shortened: shorten(&steps),
            steps,
        })
    }

    /// Returns the calls of a function; `None` if it is not fused.
    pub(super) fn of(function: &ScalarUDF) -> Option<&Self> {
        function.inner().downcast_ref()
    }

    /// Returns a field for each step. That of a call is the field of its kernel, with [`CALL_KEY`].
    pub(super) fn encode(
        &self,
        kernel_field: fn(&ScalarUDF) -> Option<Field>,
    ) -> Option<Vec<Field>> {
        let field = |step: &FusedStep| match step {
            FusedStep::Argument => Some(Field::new("", DataType::Null, true)),
            FusedStep::Call { kernel, operands, .. } => {
                let call = (CALL_KEY.to_owned(), format!("{}/{operands}", kernel.name()));
                Some(kernel_field(kernel)?.with_metadata(HashMap::from([call])))
            }
        };
        self.steps.iter().map(field).collect()
    }

    /// Reads the fields of [`FusedCalls::encode`]; `None` if they are damaged or name an unknown kernel.
    pub(super) fn decode(fields: &Fields) -> Option<Self> {
        Self::new(fields.iter().map(FusedStep::decode).collect::<Option<_>>()?)
    }
}

impl std::hash::Hash for FusedCalls {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for FusedCalls {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let mut arguments = call.args.into_iter();
        let mut stack = Vec::new();
        for (at, step) in self.shortened.iter().enumerate() {
            let value = match step {
                FusedStep::Argument => arguments
                    .next()
                    .ok_or_else(|| Error::of("XX000", "a fused call lacks an argument"))?,
                FusedStep::Call { kernel, operands, result } => {
                    // DataFusion would check the type of the result, which is not fixed for the short form.
                    kernel.inner().invoke_with_args(ScalarFunctionArgs {
                        args: stack.split_off(stack.len() - operands),
                        // Kernels take the types from the values.
                        arg_fields: Vec::new(),
                        number_rows: call.number_rows,
                        return_field: Arc::clone(if at + 1 == self.shortened.len() {
                            &call.return_field
                        } else {
                            result
                        }),
                        config_options: Arc::clone(&call.config_options),
                    })?
                }
            };
            stack.push(value);
        }
        Ok(stack.pop().expect("the steps compute one value"))
    }
}
