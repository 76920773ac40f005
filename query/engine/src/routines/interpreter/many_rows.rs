//! Runs a function for many rows at once, with a column for each variable.
//!
//! It knows blocks, assignments, IF, CASE and RETURN over pure expressions. When a row reaches anything else, or fails, nothing has
//! had an effect yet. The attempt then ends, and the calls run one by one, which also gives an error its row and its place.

use std::sync::Arc;

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, BooleanArray, UInt32Array, new_null_array},
    compute::{concat, filter, not, take},
    datatypes::UInt32Type,
};
use futures::future::BoxFuture;
use hypertide_sql::{
    parser::plpgsql::tree::{Block, Branches, ProgramStep, Sql, StepKind, VariableId},
    pg_types::pg_type::PgType,
};

use super::{Interpreter, result_arrow_type};
use crate::{
    Session,
    session::{
        routine_code::{CodeLanguage, CodeResult},
        routines::{
            compiled_routine::CompiledRoutine,
            routine_scope::CallSite,
            simple_expression::{SimpleExpression, ValueNode},
            value::{RoutineValue, in_arrow_type, is_record_array, parameter_type, size_of_values},
            variable_types::VariableType,
        },
    },
};

/// Greatest size of all values that an attempt computes. Single calls count their memory.
const COMPUTED_BYTES_MAX: usize = 8 << 20;

/// The values of a variable or an expression in some rows.
type Values = (PgType, ArrayRef);

/// The calls that have reached the same statement.
#[derive(Clone)]
struct CallGroup {
    /// Their positions among all calls.
    positions: ArrayRef,
    /// The values of each variable, if it has been set.
    variables: Vec<Option<Values>>,
}

/// Each method returns `None` to end the attempt.
struct JointRun<'a> {
    interpreter: Interpreter<'a>,
    /// Positions of calls that have returned, and their results.
    returned: Vec<(ArrayRef, ArrayRef)>,
    computed_bytes: usize,
}

/// Returns the result of a function for each row of its arguments; `None` if it had no effect and must be called for each.
pub(in crate::routines) async fn run_for_many(
    session: &mut Session,
    routine: &CompiledRoutine,
    arguments: &[ArrayRef],
    rows: usize,
    site: CallSite,
) -> Option<ArrayRef> {
    let code = &routine.code;
    let has_one_value = matches!(code.result, CodeResult::Value(_)) && !code.returns_set;
    let has_outputs = code.parameters.iter().any(|own| own.is_output);
    (code.language == CodeLanguage::Plpgsql && has_one_value && !has_outputs).then_some(())?;
    let data_type = result_arrow_type(code, &|declared| session.base_type(declared))?;
    let mut variables = vec![None; routine.program.variables.len()];
    for ((place, parameter), values) in variables.iter_mut().zip(&code.parameters).zip(arguments) {
        *place = scalars(session.base_type(parameter.pg_type), values);
    }
    let nulls: Vec<_> = arguments.iter().filter_map(|values| values.logical_nulls()).collect();
    let is_called = |row| Some(!code.is_strict || nulls.iter().all(|own| own.is_valid(row)));
    let positions = Arc::new(UInt32Array::from_iter_values((0..).take(rows)));
    let calls = CallGroup { positions, variables }.filter(&(0..rows).map(is_called).collect())?;

    let entered = session.enter_routine(routine, site).ok()?;
    let interpreter = Interpreter::new(&mut *entered.session, routine, Arc::clone(&entered.scope));
    let mut run = JointRun { interpreter, returned: Vec::new(), computed_bytes: 0 };
    run.interpreter.find_types().await.ok()?;
    run.run_block(&routine.program.body, calls).await?.positions.is_empty().then_some(())?;

    let (positions, results): (Vec<_>, Vec<_>) = run.returned.into_iter().unzip();
    let mut sources = vec![None; rows];
    for (position, source) in
        join(&positions)?.as_primitive::<UInt32Type>().values().iter().zip(0..)
    {
        *sources.get_mut(*position as usize)? = Some(source);
    }
    let results = take(&join(&results)?, &UInt32Array::from(sources), None).ok()?;
    in_arrow_type(&results, &data_type).ok()
}

impl CallGroup {
    fn filter(&self, chosen: &BooleanArray) -> Option<Self> {
        let mut variables = self.variables.clone();
        for (_, values) in variables.iter_mut().flatten() {
            *values = filter(values, chosen).ok()?;
        }
        Some(Self { positions: filter(&self.positions, chosen).ok()?, variables })
    }

    /// Unites the calls that have passed different branches. A variable that only one has set is out of scope by then.
    fn union(self, other: Self) -> Option<Self> {
        if self.positions.is_empty() || other.positions.is_empty() {
            return Some(if self.positions.is_empty() { other } else { self });
        }
        let both = self.variables.into_iter().zip(other.variables).map(|(one, other)| {
            let ((pg_type, one), (other_type, other)) = one.zip(other)?;
            Some((pg_type, join(&[one, other]).filter(|_| pg_type == other_type)?))
        });
        Some(Self {
            positions: join(&[self.positions, other.positions])?,
            variables: both.collect(),
        })
    }
}

impl<'a> JointRun<'a> {
    /// Returns the calls that reach the end of a block.
    async fn run_block(&mut self, block: &'a Block, mut calls: CallGroup) -> Option<CallGroup> {
        block.exceptions.is_none().then_some(())?;
        for id in &block.variables {
            let variable = self.interpreter.declaration(*id);
            variable.cursor.is_none().then_some(())?;
            let values = match &variable.default {
                Some(default) => self.evaluate(default, &calls).await?,
                None => {
                    let VariableType::Scalar(declared) = *self.interpreter.type_of(*id) else {
                        return None;
                    };
                    let pg_type = self.interpreter.session.base_type(declared);
                    let nulls = new_null_array(&parameter_type(pg_type), calls.positions.len());
                    (pg_type, nulls)
                }
            };
            self.assign(*id, values, &mut calls).await?;
        }
        self.run_steps(&block.steps, calls).await
    }

    fn run_steps<'s>(
        &'s mut self,
        steps: &'a [ProgramStep],
        mut calls: CallGroup,
    ) -> BoxFuture<'s, Option<CallGroup>> {
        Box::pin(async move {
            for step in steps {
                if calls.positions.is_empty() {
                    break;
                }
                self.interpreter.count_step().await.ok()?;
                match &step.kind {
                    StepKind::Block(block) => calls = self.run_block(block, calls).await?,
                    StepKind::Choose(choice) => calls = self.run_branches(choice, calls).await?,
                    StepKind::Assign(target, None, value) if target.field.is_none() => {
                        let values = self.evaluate(value, &calls).await?;
                        self.assign(target.variable, values, &mut calls).await?;
                    }
                    StepKind::Return(Some(value)) => {
                        let values = self.evaluate(value, &calls).await?;
                        let (_, results) = self
                            .convert_to(values, &self.interpreter.routine.code.result_type())
                            .await?;
                        let none = calls.positions.slice(0, 0);
                        self.returned.push((calls.positions, results));
                        return Some(CallGroup { positions: none, variables: Vec::new() });
                    }
                    _ => return None,
                }
            }
            Some(calls)
        })
    }

    async fn run_branches(
        &mut self,
        choice: &'a Branches,
        mut rest: CallGroup,
    ) -> Option<CallGroup> {
        if let Some((variable, value)) = &choice.subject {
            let values = self.evaluate(value, &rest).await?;
            *rest.variables.get_mut(*variable)? = Some(values);
        }
        let mut passed = CallGroup { positions: rest.positions.slice(0, 0), variables: Vec::new() };
        for (condition, steps) in &choice.branches {
            let values = self.evaluate(condition, &rest).await?;
            let (_, values) = self.convert_to(values, &VariableType::Scalar(PgType::BOOL)).await?;
            let chosen: BooleanArray =
                values.as_boolean_opt()?.iter().map(|own| Some(own == Some(true))).collect();
            passed = passed.union(self.run_steps(steps, rest.filter(&chosen)?).await?)?;
            rest = rest.filter(&not(&chosen).ok()?)?;
            if rest.positions.is_empty() {
                return Some(passed);
            }
        }
        passed.union(self.run_steps(choice.otherwise.as_ref()?, rest).await?)
    }

    async fn assign(
        &mut self,
        id: VariableId,
        values: Values,
        calls: &mut CallGroup,
    ) -> Option<()> {
        let values = self.convert_to(values, &self.interpreter.type_of(id).clone()).await?;
        let is_refused =
            self.interpreter.declaration(id).refuses_null && values.1.logical_null_count() > 0;
        *calls.variables.get_mut(id).filter(|_| !is_refused)? = Some(values);
        Some(())
    }

    async fn convert_to(&mut self, (own, values): Values, target: &VariableType) -> Option<Values> {
        let VariableType::Scalar(target) = *target else { return None };
        if own == target || PgType::of(own.oid) == target {
            return Some((target, values));
        }
        let conversion = self.interpreter.conversion(own, target).await.ok()?;
        self.compute(&conversion, values.len(), &[values]).await
    }

    async fn evaluate(&mut self, sql: &Sql, calls: &CallGroup) -> Option<Values> {
        let mut inputs = Vec::with_capacity(sql.inputs.len());
        for input in &sql.inputs {
            let known = calls.variables.get(input.variable).filter(|_| input.field.is_none());
            let (pg_type, values) = known?.clone()?;
            if sql.is_only_input {
                return Some((pg_type, values));
            }
            // The types of the interpreter's variables choose the prepared form.
            self.interpreter.store(input.variable, RoutineValue::null(pg_type)).ok()?;
            inputs.push(values);
        }
        let (prepared, _) = self.interpreter.prepare(sql).ok()?;
        let simple = self.interpreter.simple_form(&prepared).await.ok()??;
        self.compute(&simple, calls.positions.len(), &inputs).await
    }

    async fn compute(
        &mut self,
        simple: &SimpleExpression,
        rows: usize,
        inputs: &[ArrayRef],
    ) -> Option<Values> {
        let ValueNode::Computed(expression, _) = &simple.root else { return None };
        (simple.is_pure && rows > 0).then_some(())?;
        let input = |at| Ok(Arc::clone(inputs.get(at).expect("it was bound with these")));
        let execution = self.interpreter.session.execution(&[]);
        let values = expression.evaluate(rows, &[], input, &execution).await.ok()?;
        self.computed_bytes += size_of_values(&values);
        scalars(simple.pg_type, &values).filter(|_| self.computed_bytes <= COMPUTED_BYTES_MAX)
    }
}

/// Returns values in the form of variables; `None` if they hold records.
fn scalars(pg_type: PgType, values: &ArrayRef) -> Option<Values> {
    (values.as_struct_opt().is_none() && !is_record_array(pg_type)).then_some(())?;
    match RoutineValue::of_scalars(pg_type, Arc::clone(values)).ok()? {
        RoutineValue::Scalar(pg_type, values) => Some((pg_type, values)),
        RoutineValue::Record(_) => None,
    }
}

fn join(arrays: &[ArrayRef]) -> Option<ArrayRef> {
    concat(&arrays.iter().map(AsRef::as_ref).collect::<Vec<_>>()).ok()
}
