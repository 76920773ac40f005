//! Programs within a program: the whole query, a common table expression, and a relation that reads columns of outer rows.
//!
//! The last kind is a correlated subquery or a LATERAL item. It takes these columns as further parameters, and runs for all their
//! distinct values at the same time.

use std::{borrow::Cow, collections::HashMap, sync::Arc};

use arrow::{
    array::{Array as _, AsArray as _, UInt32Array, new_empty_array},
    compute::take,
    datatypes::DataType,
};
use datafusion::common::{ScalarValue, utils::SingleRowListArrayBuilder};
use futures::future::try_join_all;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        is_volatile_call,
        tree::{ColumnId, Limit, Relation, Scalar, ScalarKind, SortKey, Subquery, SubqueryKind},
    },
    pg_types::{catalog::catalog, pg_type::PgType},
};

use super::{
    compiler::{ColumnLayout, OpenPipeline, ProgramCompiler},
    steps::{Pipeline, ProgramRows, ProgramRun, ProgramStep, RowPair, check_pairs},
};
use crate::{
    catalog_function::slot::is_routine_call,
    compiled_expression::{CompiledExpression, ExecutionValues},
    table_lookup::needs_plan,
};

/// Greatest number of distinct values of the outer columns. For more, a join does better.
const OUTER_VALUES_MAX: usize = 64;

/// Pipelines that share their parameters.
#[derive(Debug)]
pub(super) struct RowSubprogram {
    pub(super) parameter_count: usize,
    /// Subqueries whose values follow the parameters, in the order in which they run. One without a column is an EXISTS.
    pub(super) subqueries: Vec<Pipeline>,
    pub(super) main: Pipeline,
    /// The expressions without columns. As in PostgreSQL, an error in them counts even if no row needs their values.
    pub(super) constants: Vec<CompiledExpression>,
}

/// A program that runs for each of some rows.
#[derive(Debug)]
pub(super) struct PerRowProgram {
    program: RowSubprogram,
    /// Positions of the outer columns, whose values are its last parameters.
    outer: Vec<usize>,
}

/// A program that runs once for some rows.
#[derive(Debug)]
pub(super) struct KeyedProgram {
    pub(super) program: RowSubprogram,
    /// Values of these rows, whose arrays are its last parameters.
    pub(super) keys: Vec<CompiledExpression>,
}

/// A step that adds the value of a subquery to each row.
#[derive(Debug)]
pub(super) struct SubqueryStep {
    rows: PerRowProgram,
    value_of: fn(&ProgramRows) -> Result<ScalarValue, Error>,
    data_type: DataType,
}

impl RowSubprogram {
    pub(super) async fn run(&self, run: ProgramRun<'_>) -> Result<ProgramRows, Error> {
        if run.execution.parameters.len() != self.parameter_count {
            return Err(needs_plan("the parameters do not fit"));
        }
        let mut parameters = Cow::Borrowed(run.execution.parameters);
        for subquery in &self.subqueries {
            let rows = subquery.run(run.with_parameters(&parameters)).await?;
            parameters.to_mut().push(only_value(&rows)?);
        }
        let run = run.with_parameters(&parameters);
        let rows = self.main.run(run).await?;
        for constant in self.constants.iter().filter(|_| rows.count == 0) {
            run.evaluate(constant, &ProgramRows::ONE).await?;
        }
        Ok(rows)
    }
}

impl PerRowProgram {
    /// Returns at least one result, and for each outer row the position of its own.
    async fn run(
        &self,
        outer: &ProgramRows,
        run: ProgramRun<'_>,
    ) -> Result<(Vec<ProgramRows>, Vec<u32>), Error> {
        let ProgramRows { count, columns } = outer.project(&self.outer);
        let mut known: HashMap<Vec<ScalarValue>, u32> = HashMap::new();
        let (mut distinct, mut positions) = (Vec::new(), Vec::with_capacity(count));
        for row in 0..count {
            let values = columns.iter().map(|values| ScalarValue::try_from_array(values, row));
            let values: Vec<_> = values.collect::<Result<_, _>>()?;
            positions.push(*known.entry(values).or_insert_with_key(|values| {
                distinct.push([run.execution.parameters, values].concat());
                distinct.len() as u32 - 1
            }));
            if distinct.len() > OUTER_VALUES_MAX {
                return Err(needs_plan("a subquery has too many outer rows"));
            }
        }
        // A transaction block must know each table that it has read.
        if count == 0 {
            let nulls = columns.iter().map(|values| ScalarValue::try_from(values.data_type()));
            let nulls: Vec<_> = nulls.collect::<Result<_, _>>()?;
            distinct.push([run.execution.parameters, &nulls].concat());
        }
        let runs = distinct.iter().map(|values| self.program.run(run.with_parameters(values)));
        Ok((try_join_all(runs).await?, positions))
    }

    /// Returns the rows for all outer rows, and the pairs in ascending order.
    pub(super) async fn join(
        &self,
        outer: &ProgramRows,
        run: ProgramRun<'_>,
    ) -> Result<(ProgramRows, Vec<RowPair>), Error> {
        let (results, positions) = self.run(outer, run).await?;
        let (mut count, mut ranges) = (0, Vec::with_capacity(results.len()));
        for rows in &results {
            ranges.push(count as u32..(count + rows.count) as u32);
            count += rows.count;
        }
        let mut pairs = Vec::new();
        for (row, at) in (0..).zip(positions) {
            let range = ranges.get(at as usize).expect("each row has a result").clone();
            pairs.extend(range.map(|other| (row, Some(other))));
            check_pairs(pairs.len())?;
        }
        Ok((ProgramRows::concat(&results)?, pairs))
    }
}

impl KeyedProgram {
    pub(super) async fn run(
        &self,
        outer: &ProgramRows,
        run: ProgramRun<'_>,
    ) -> Result<ProgramRows, Error> {
        let mut parameters = run.execution.parameters.to_vec();
        for key in &self.keys {
            let values = run.evaluate(key, outer).await?;
            parameters.push(SingleRowListArrayBuilder::new(values).build_list_scalar());
        }
        self.program.run(run.with_parameters(&parameters)).await
    }
}

impl SubqueryStep {
    pub(super) async fn add_to(
        &self,
        rows: &mut ProgramRows,
        run: ProgramRun<'_>,
    ) -> Result<(), Error> {
        let (results, positions) = self.rows.run(rows, run).await?;
        if rows.count == 0 {
            rows.columns.push(new_empty_array(&self.data_type));
            return Ok(());
        }
        let values = results.iter().map(self.value_of);
        let values = ScalarValue::iter_to_array(values.collect::<Result<Vec<_>, _>>()?)?;
        rows.columns.push(take(&values, &UInt32Array::from(positions), None)?);
        Ok(())
    }
}

impl<'a> ProgramRun<'a> {
    fn with_parameters(self, parameters: &'a [ScalarValue]) -> Self {
        Self { execution: ExecutionValues { parameters, ..self.execution }, ..self }
    }
}

impl ProgramCompiler<'_> {
    /// Compiles a relation that may read the `earlier` columns. Returns its `outputs`, or else all its columns.
    pub(super) fn compile_per_row(
        &mut self,
        mut relation: Relation,
        outputs: Option<&[ColumnId]>,
        earlier: &ColumnLayout,
    ) -> Option<(PerRowProgram, Vec<(ColumnId, DataType)>)> {
        let find = |id| earlier.iter().enumerate().find(|(_, (own, _))| *own == id);
        let outer: Vec<_> =
            relation.outer_columns().into_iter().map(find).collect::<Option<_>>()?;
        let first = self.next_parameter();
        // Without outer rows, a routine would be called with NULLs.
        let mut is_fit = !relation.any(&mut |part| {
            is_volatile_call(part) || (is_routine_call(part) && !part.outer_columns().is_empty())
        });
        change_parts(&mut relation, &mut |part| {
            let is_read = |id: &ColumnId| part.kind == ScalarKind::Column(*id);
            let found = outer.iter().zip(first..).find(|((_, (id, _)), _)| is_read(id));
            if let Some(((_, (_, data_type)), at)) = found {
                is_fit &= *data_type == plain_type(part.pg_type);
                part.kind = ScalarKind::Parameter(at);
            }
        });
        is_fit.then_some(())?;
        let (mut program, columns) =
            self.compile_subprogram(relation, outputs, first + outer.len())?;
        // They may depend on outer rows.
        program.constants.clear();
        Some((PerRowProgram { program, outer: outer.iter().map(|(at, _)| *at).collect() }, columns))
    }

    /// Adds a column for each subquery of an expression, which then reads these instead.
    pub(super) fn attach_subqueries(
        &mut self,
        pipeline: &mut OpenPipeline,
        scalar: &mut Scalar,
    ) -> Option<()> {
        let ScalarKind::Subquery(subquery) = &scalar.kind else {
            let mut attached = Some(());
            scalar.each_operand_mut(&mut |operand| {
                attached = attached.and_then(|()| self.attach_subqueries(pipeline, operand));
            });
            return attached;
        };
        let id = self.new_column_id();
        let Subquery { relation, kind } = Subquery::clone(subquery);
        let is_array = matches!(kind, SubqueryKind::Array(_));
        let (relation, column, value_of): (_, _, fn(&ProgramRows) -> _) = match kind {
            SubqueryKind::Value(column) => {
                (first_rows(relation, Vec::new(), 2), Some(column), only_value)
            }
            SubqueryKind::Exists => (first_rows(relation, Vec::new(), 1), None, only_value),
            SubqueryKind::Quantified { condition, all } => {
                let tested =
                    Relation::Map { input: Box::new(relation), add: vec![(id, *condition)] };
                match all {
                    true => (tested, Some(id), |rows| quantify(rows, true)),
                    false => (tested, Some(id), |rows| quantify(rows, false)),
                }
            }
            SubqueryKind::Array(column) => (relation, Some(column), all_values),
        };
        let (rows, mut columns) =
            self.compile_per_row(relation, Some(column.as_slice()), &pipeline.columns)?;
        let data_type = columns.pop().map_or(DataType::Boolean, |(_, own)| own);
        let data_type = if is_array { DataType::new_list(data_type, true) } else { data_type };
        pipeline.columns.push((id, data_type.clone()));
        let step = SubqueryStep { rows, value_of, data_type };
        pipeline.steps.push(ProgramStep::Subquery(Box::new(step)));
        scalar.kind = ScalarKind::Column(id);
        Some(())
    }
}

/// Returns a relation with a LIMIT.
pub(super) fn first_rows(input: Relation, order: Vec<SortKey>, count: i64) -> Relation {
    let kind = ScalarKind::Constant(ScalarValue::Int64(Some(count)));
    let fetch = Some(Scalar { kind, pg_type: PgType::INT8 });
    Relation::Limit(Box::new(Limit { input, order, skip: None, fetch, with_ties: false }))
}

/// Returns the form of a type without its modifier, which parameters have.
pub(super) fn plain_type(pg_type: PgType) -> DataType {
    catalog().arrow_type(PgType::of(pg_type.oid))
}

/// Visits all parts of the expressions of a relation, its inputs and its subqueries.
fn change_parts(relation: &mut Relation, change: &mut dyn FnMut(&mut Scalar)) {
    fn change_scalar(scalar: &mut Scalar, change: &mut dyn FnMut(&mut Scalar)) {
        change(scalar);
        if let ScalarKind::Subquery(subquery) = &mut scalar.kind {
            change_parts(&mut subquery.relation, change);
        }
        scalar.each_operand_mut(&mut |operand| change_scalar(operand, change));
    }
    relation.each_scalar_mut(&mut |scalar| change_scalar(scalar, change));
    relation.each_input_mut(&mut |input| change_parts(input, change));
}

/// Returns the value of a subquery with one column, or of an EXISTS without any.
fn only_value(rows: &ProgramRows) -> Result<ScalarValue, Error> {
    match (rows.columns.first(), rows.count) {
        (None, count) => Ok(ScalarValue::from(count > 0)),
        (Some(values), 0) => Ok(ScalarValue::try_from(values.data_type())?),
        (Some(values), 1) => Ok(ScalarValue::try_from_array(values, 0)?),
        (Some(_), _) => Err(needs_plan("a subquery has several rows")),
    }
}

/// Returns the value of `ARRAY(SELECT …)`.
fn all_values(rows: &ProgramRows) -> Result<ScalarValue, Error> {
    let values = rows.columns.first().ok_or_else(|| needs_plan("a subquery has no column"))?;
    Ok(SingleRowListArrayBuilder::new(Arc::clone(values)).build_list_scalar())
}

/// Returns the value of ALL or ANY over the values of their condition.
fn quantify(rows: &ProgramRows, is_all: bool) -> Result<ScalarValue, Error> {
    let passed = rows.columns.first().and_then(|values| values.as_boolean_opt());
    let passed = passed.ok_or_else(|| needs_plan("a condition has no type"))?;
    let is_decided = passed.iter().any(|own| own == Some(!is_all));
    let is_known = is_decided || passed.null_count() == 0;
    Ok(ScalarValue::Boolean(is_known.then_some(is_all != is_decided)))
}
