//! The last steps of a row program: the columns that call routines, sequences or other functions with effects.
//!
//! They begin once all rows are found, since no plan can take over after a call. So their errors are those of the statement.

use std::{collections::BTreeSet, mem::replace, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray as _, new_empty_array},
    datatypes::DataType,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        is_volatile_call,
        routine::ROUTINE_ROWS,
        tree::{ColumnId, Expand, Relation, Scalar, ScalarKind},
    },
    lower::OpenExpression,
};

use super::{
    compiler::ProgramCompiler,
    fit_forms::{has_inner_values, has_small_constants, is_constant_call, is_fit_call},
    steps::{ProgramRows, ProgramRun},
};
use crate::{
    catalog_function::{
        slot::{is_routine_call, is_slot_call},
        state_use::{CallCensus, StateUse},
    },
    compiled_expression::CompiledExpression,
};

/// Steps over the rows that a program has found.
#[derive(Debug)]
pub(super) struct FinalCalls {
    steps: Vec<FinalStep<CompiledExpression>>,
    /// Positions of the columns of the result.
    outputs: Vec<usize>,
    /// True if the calls observe each other, so that each row passes all steps before the next.
    pub(super) is_row_by_row: bool,
}

#[derive(Debug)]
enum FinalStep<V> {
    Column(V),
    /// Replaces the only row by the elements of its last column.
    Unnest,
}

/// The steps that were taken off the top of a query.
pub(super) struct TakenSteps {
    steps: Vec<FinalStep<(ColumnId, Scalar)>>,
    defined: BTreeSet<ColumnId>,
    census: CallCensus,
    /// True if the query has no FROM, or only a function there.
    has_one_input_row: bool,
    has_set: bool,
}

impl FinalCalls {
    pub(super) async fn run(
        &self,
        rows: ProgramRows,
        run: ProgramRun<'_>,
    ) -> Result<ProgramRows, Error> {
        if !self.is_row_by_row || rows.count < 2 {
            return self.run_steps(rows, run).await;
        }
        let mut results = Vec::with_capacity(rows.count);
        for at in 0..rows.count {
            let columns = rows.columns.iter().map(|values| values.slice(at, 1)).collect();
            results.push(self.run_steps(ProgramRows { count: 1, columns }, run).await?);
        }
        ProgramRows::concat(&results)
    }

    async fn run_steps(
        &self,
        mut rows: ProgramRows,
        run: ProgramRun<'_>,
    ) -> Result<ProgramRows, Error> {
        for step in &self.steps {
            match step {
                FinalStep::Column(value) => {
                    let values = run.evaluate(value, &rows).await?;
                    rows.columns.push(values);
                }
                FinalStep::Unnest => {
                    let values = elements_of(rows.columns.last().expect("it follows its call"));
                    rows = ProgramRows { count: values.len(), columns: vec![values] };
                }
            }
        }
        Ok(rows.project(&self.outputs))
    }
}

/// Returns the elements of the first list; none for NULL.
fn elements_of(lists: &ArrayRef) -> ArrayRef {
    let lists = lists.as_list::<i32>();
    lists.iter().flatten().next().unwrap_or_else(|| new_empty_array(&lists.value_type()))
}

impl TakenSteps {
    pub(super) const fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    fn any(&self, test: &mut dyn FnMut(&Scalar) -> bool) -> bool {
        self.steps.iter().any(|step| matches!(step, FinalStep::Column((_, own)) if own.any(test)))
    }

    fn is_observed(&self, part: &Scalar) -> bool {
        self.census.has_conflict(&StateUse::of_call(part))
    }

    /// Returns true for a call that cannot run before the others, or should not run twice.
    fn is_final(&self, part: &Scalar) -> bool {
        is_slot_call(part)
            && (is_volatile_call(part)
                || self.is_observed(part)
                || (is_routine_call(part) && (self.has_one_input_row || !is_constant_call(part))))
    }

    fn add_column(&mut self, id: ColumnId, value: Scalar) {
        self.defined.insert(id);
        self.steps.push(FinalStep::Column((id, value)));
    }

    fn take_columns(&mut self, columns: &mut Vec<(ColumnId, Scalar)>) -> Option<()> {
        for (id, value) in std::mem::take(columns) {
            let is_volatile = value.any(&mut is_volatile_call);
            let is_taken = value.any(&mut |part| self.is_final(part))
                || !value.outer_columns().is_disjoint(&self.defined)
                || (is_volatile && !self.is_empty());
            // A set may have too many rows for one batch of computed values.
            if self.has_set && !matches!(value.kind, ScalarKind::Column(_)) {
                return None;
            } else if !is_taken {
                columns.push((id, value));
            } else {
                self.add_column(id, value);
            }
        }
        Some(())
    }

    /// Takes a routine that is all of FROM. Its result gets the id `whole`.
    fn take_function(&mut self, expand: &Expand, whole: ColumnId) -> Option<()> {
        let ([(columns, call)], None, false) =
            (expand.calls.as_slice(), expand.ordinality, expand.outer)
        else {
            return None;
        };
        match &call.kind {
            ScalarKind::Call(function, list) if function.name == ROUTINE_ROWS.name => {
                self.add_column(whole, list.first()?.clone());
                self.steps.push(FinalStep::Unnest);
                self.has_set = true;
            }
            _ => self.add_column(whole, is_slot_call(call).then(|| call.clone())?),
        }
        let whole = Scalar { kind: ScalarKind::Column(whole), pg_type: call.pg_type };
        for (at, column) in columns.iter().enumerate() {
            let kind = match columns.len() == 1 && column.pg_type.oid == call.pg_type.oid {
                true => whole.kind.clone(),
                false => ScalarKind::Field(Box::new(whole.clone()), at),
            };
            self.add_column(column.id, Scalar { kind, pg_type: column.pg_type });
        }
        Some(())
    }
}

impl ProgramCompiler<'_> {
    /// Takes the final calls out of a query. The rest of it then computes their subqueries and constants.
    pub(super) fn take_final_calls(&mut self, relation: &mut Relation) -> Option<TakenSteps> {
        let mut taken = TakenSteps {
            steps: Vec::new(),
            defined: BTreeSet::new(),
            census: CallCensus::of(relation),
            has_one_input_row: false,
            has_set: false,
        };
        self.take_steps(relation, &mut taken)?;
        if taken.is_empty() {
            return Some(taken);
        }
        // A built-in function holds the settings with which it was compiled.
        if taken
            .any(&mut |part| !is_fit_call(part) || (!is_slot_call(part) && taken.is_observed(part)))
        {
            return None;
        }
        let (mut steps, mut add) = (std::mem::take(&mut taken.steps), Vec::new());
        for step in &mut steps {
            if let FinalStep::Column((_, value)) = step {
                self.take_operands(value, &taken, &mut add);
            }
        }
        *relation = Relation::Map { input: Box::new(replace(relation, Relation::OneRow)), add };
        let earlier = StateUse::of_query(relation);
        (!taken.census.has_conflict(&earlier)).then_some(TakenSteps { steps, ..taken })
    }

    fn take_steps(&mut self, relation: &mut Relation, taken: &mut TakenSteps) -> Option<()> {
        match relation {
            Relation::OneRow => taken.has_one_input_row = true,
            Relation::Map { input, add } => {
                self.take_steps(input, taken)?;
                taken.take_columns(add)?;
            }
            Relation::Limit(limit) => {
                self.take_steps(&mut limit.input, taken)?;
                // A sort or an OFFSET may need the calls of further rows.
                let is_plain = limit.order.is_empty() && limit.skip.is_none();
                (!taken.has_set && (is_plain || !taken.any(&mut is_volatile_call))).then_some(())?;
            }
            Relation::Expand(expand)
                if matches!(expand.input, Relation::OneRow)
                    && expand.calls.iter().any(|(_, call)| call.any(&mut is_routine_call)) =>
            {
                taken.has_one_input_row = true;
                taken.take_function(expand, self.new_column_id())?;
                *relation = Relation::OneRow;
            }
            _ => {}
        }
        Some(())
    }

    /// Replaces the subqueries and the constants of a final column by `earlier` columns.
    fn take_operands(
        &mut self,
        value: &mut Scalar,
        taken: &TakenSteps,
        earlier: &mut Vec<(ColumnId, Scalar)>,
    ) {
        // An error in it counts even without rows.
        let converts_parameter = matches!(value.kind, ScalarKind::Call(..) | ScalarKind::Cast(..))
            && value.outer_columns().is_empty()
            && value.any(&mut |part| matches!(part.kind, ScalarKind::Parameter(_)))
            && !value.any(&mut |part| is_slot_call(part) || is_volatile_call(part));
        if has_inner_values(value) && !converts_parameter {
            return;
        }
        if converts_parameter
            || matches!(value.kind, ScalarKind::Subquery(_))
            || (is_constant_call(value) && !value.any(&mut |part| taken.is_final(part)))
        {
            let id = self.new_column_id();
            let column = Scalar { kind: ScalarKind::Column(id), pg_type: value.pg_type };
            earlier.push((id, replace(value, column)));
        }
        value.each_operand_mut(&mut |operand| self.take_operands(operand, taken, earlier));
    }

    /// Compiles the steps over rows with these columns. Also returns the columns of the result.
    pub(super) fn compile_final_calls(
        &self,
        taken: &TakenSteps,
        mut columns: Vec<(ColumnId, DataType)>,
        outputs: &[ColumnId],
    ) -> Option<(FinalCalls, Vec<(ColumnId, DataType)>)> {
        let mut steps = Vec::with_capacity(taken.steps.len());
        for step in &taken.steps {
            steps.push(match step {
                FinalStep::Column((id, value)) => {
                    let options = Arc::clone(&self.options);
                    let open = OpenExpression::with_records(value, &columns, self.style, options);
                    let value =
                        self.compile_open(open.ok()?.filter(has_small_constants)?, value)?;
                    columns.push((*id, value.data_type().ok()?));
                    FinalStep::Column(value)
                }
                FinalStep::Unnest => {
                    let (id, DataType::List(element)) = columns.pop()? else { return None };
                    columns = vec![(id, element.data_type().clone())];
                    FinalStep::Unnest
                }
            });
        }
        let find =
            |id: &ColumnId| columns.iter().cloned().enumerate().find(|(_, own)| own.0 == *id);
        let (outputs, columns) = outputs.iter().map(find).collect::<Option<_>>()?;
        let is_row_by_row = taken.any(&mut |part| taken.is_observed(part));
        Some((FinalCalls { steps, outputs, is_row_by_row }, columns))
    }
}
