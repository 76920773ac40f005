//! The steps of a row program, and their execution. All rows between two steps are in memory, and few.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use arrow::{
    array::{
        Array as _, ArrayRef, AsArray as _, BooleanArray, Int64Array, RecordBatch, UInt32Array,
        new_empty_array, new_null_array,
    },
    compute::{
        SortColumn, SortOptions, concat, concat_batches, filter, lexsort_to_indices, partition,
        take,
    },
    datatypes::{Int64Type, SchemaRef},
};
use datafusion::catalog::TableProvider;
use futures::future::BoxFuture;
use hypertide_distributed::lookup::LOOKUP_ROWS_MAX;
use hypertide_proto::predicate::Value;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::RowsTable, functions::call::comparison_keys, pg_types::pg_type::PgType,
};

use super::{
    limited_join::LimitedJoin,
    lookup_tests::LookupTests,
    operator::OperatorStep,
    recursion::RecursionStep,
    subprogram::{KeyedProgram, PerRowProgram, SubqueryStep},
};
use crate::{
    compiled_expression::{CompiledExpression, ExecutionValues},
    context::QueryContext,
    table_lookup::{TableLookup, check_count, key_values, needs_plan},
    table_slot::rows_in_memory,
};

/// Greatest number of pairs of rows that a join tests, and of the rows of an operator.
const PAIRS_MAX: usize = 4 * LOOKUP_ROWS_MAX;

/// Positions of an earlier row, and of its partner in a join if it has one.
pub(super) type RowPair = (u32, Option<u32>);

/// Steps that begin with one row without columns.
#[derive(Debug)]
pub(super) struct Pipeline {
    pub(super) steps: Vec<ProgramStep>,
    /// Positions of the columns of the result.
    pub(super) outputs: Vec<usize>,
}

#[derive(Debug)]
pub(super) enum ProgramStep {
    /// Adds the columns of another input.
    Join(Box<JoinStep>),
    LimitedJoin(Box<LimitedJoin>),
    Filter(CompiledExpression),
    /// Adds a column.
    Compute(CompiledExpression),
    /// Adds a column with the positions of the rows.
    Number,
    Subquery(Box<SubqueryStep>),
    Limit(Vec<(TypedValue, SortOptions)>, Box<RowCounts>),
}

#[derive(Debug)]
pub(super) struct JoinStep {
    pub(super) source: JoinSource,
    /// Positions of the joined columns among those of the source.
    pub(super) columns: Vec<usize>,
    /// Further columns, which are computed once for each row of the source.
    pub(super) computed: Vec<CompiledExpression>,
    /// Values that are equal in each pair: one over the earlier rows, and one over those of the source.
    pub(super) paired_by: Option<[TypedValue; 2]>,
    /// The conditions of a left join.
    pub(super) left_conditions: Option<Vec<CompiledExpression>>,
    /// True if that join also keeps the rows of the source without a partner.
    pub(super) is_full: bool,
}

#[derive(Debug)]
pub(super) enum JoinSource {
    /// An ordinary table.
    Stored(Box<TableLookup>, LookupTests),
    /// A [`RowsTable`].
    Given(Arc<dyn TableProvider>),
    /// The [slot](crate::table_slot) with this number.
    Slot(usize),
    /// VALUES with this number of rows, by columns.
    Listed(usize, Vec<Vec<CompiledExpression>>),
    Nested(Pipeline),
    Keyed(KeyedProgram),
    PerRow(PerRowProgram),
    Operator(OperatorStep),
    Recursion(RecursionStep),
    /// The rows that the recursion with this number has found last.
    LastStep(u32),
}

/// An expression whose values are compared.
#[derive(Clone, Debug)]
pub(super) struct TypedValue {
    pub(super) expression: CompiledExpression,
    pub(super) pg_type: PgType,
}

/// OFFSET and LIMIT.
#[derive(Debug)]
pub(super) struct RowCounts {
    pub(super) skip: Option<CompiledExpression>,
    pub(super) fetch: Option<CompiledExpression>,
    pub(super) with_ties: bool,
}

/// Rows between two steps.
#[derive(Clone, Debug)]
pub(super) struct ProgramRows {
    pub(super) count: usize,
    pub(super) columns: Vec<ArrayRef>,
}

/// The facts of one execution.
#[derive(Clone, Copy)]
pub(super) struct ProgramRun<'a> {
    pub(super) execution: ExecutionValues<'a>,
    pub(super) ctx: Option<&'a QueryContext>,
    /// The number of the innermost running recursion, and its last rows.
    pub(super) last_step: Option<(u32, &'a ProgramRows)>,
}

impl Pipeline {
    pub(super) async fn run(&self, run: ProgramRun<'_>) -> Result<ProgramRows, Error> {
        Ok(run_steps(&self.steps, ProgramRows::ONE, run).await?.project(&self.outputs))
    }
}

/// Runs all steps, even without rows: a transaction block must know each table that it has read.
pub(super) fn run_steps<'a>(
    steps: &'a [ProgramStep],
    mut rows: ProgramRows,
    run: ProgramRun<'a>,
) -> BoxFuture<'a, Result<ProgramRows, Error>> {
    Box::pin(async move {
        for step in steps {
            match step {
                ProgramStep::Join(join) => (rows, _) = Box::pin(join.run(&rows, None, run)).await?,
                ProgramStep::LimitedJoin(join) => rows = Box::pin(join.run(&rows, run)).await?,
                ProgramStep::Filter(condition) => {
                    rows = rows.filter(&run.test(condition, &rows).await?)?;
                }
                ProgramStep::Compute(value) => {
                    let values = run.evaluate(value, &rows).await?;
                    rows.columns.push(values);
                }
                ProgramStep::Number => {
                    rows.columns
                        .push(Arc::new(Int64Array::from_iter_values((0..).take(rows.count))));
                }
                ProgramStep::Subquery(step) => Box::pin(step.add_to(&mut rows, run)).await?,
                ProgramStep::Limit(order, counts) => {
                    rows = Box::pin(limit_rows(rows, order, counts, run)).await?;
                }
            }
        }
        Ok(rows)
    })
}

impl JoinStep {
    /// Joins the rows of the source, of a table perhaps only the `first` ones. Also returns how many it has read.
    pub(super) async fn run(
        &self,
        earlier: &ProgramRows,
        first: Option<usize>,
        run: ProgramRun<'_>,
    ) -> Result<(ProgramRows, usize), Error> {
        let (found, pairs) = self.source.read(earlier, first, run).await?;
        let (mut found, count) = (found.project(&self.columns), found.count);
        for value in &self.computed {
            let values = run.evaluate(value, &found).await?;
            found.columns.push(values);
        }
        if earlier.count == 1 && earlier.columns.is_empty() && self.left_conditions.is_none() {
            return Ok((found, count));
        }
        let mut pairs = match pairs {
            Some(pairs) => pairs,
            None => self.find_pairs(earlier, &found, run).await?,
        };
        if let Some(conditions) = &self.left_conditions {
            for condition in conditions {
                let passed = run.test(condition, &earlier.join(&found, &pairs)?).await?;
                let mut passed = passed.iter();
                pairs.retain(|_| passed.next().flatten() == Some(true));
            }
            let has_pair = |row: &u32| pairs.binary_search_by_key(row, |(own, _)| *own).is_ok();
            let alone: Vec<u32> = (0..).take(earlier.count).filter(|row| !has_pair(row)).collect();
            pairs.extend(alone.into_iter().map(|row| (row, None)));
            pairs.sort_unstable();
        }
        let joined = earlier.join(&found, &pairs)?;
        if !self.is_full {
            return Ok((joined, count));
        }
        let paired: HashSet<u32> = pairs.iter().filter_map(|(_, other)| *other).collect();
        let alone = (0..).take(found.count).filter(|row| !paired.contains(row));
        let alone = UInt32Array::from_iter_values(alone);
        let mut columns = earlier.take(&UInt32Array::new_null(alone.len()))?;
        columns.extend(found.take(&alone)?);
        Ok((ProgramRows::concat(&[joined, ProgramRows { count: alone.len(), columns }])?, count))
    }

    /// Returns the positions of the rows that may match, in ascending order.
    async fn find_pairs(
        &self,
        earlier: &ProgramRows,
        found: &ProgramRows,
        run: ProgramRun<'_>,
    ) -> Result<Vec<RowPair>, Error> {
        // Without keys, all rows count as equal.
        let (mut own, mut others) =
            (vec![Some(Vec::new()); earlier.count], vec![Some(Vec::new()); found.count]);
        if let Some([of_earlier, of_found]) = self.paired_by.as_ref().filter(|_| earlier.count > 1)
        {
            let bytes =
                |keys: Vec<Option<Value>>| keys.into_iter().map(|key| key.map(key_bytes)).collect();
            own = bytes(run.compute_keys(of_earlier, earlier).await?);
            others = bytes(run.compute_keys(of_found, found).await?);
        }
        let mut partners: HashMap<Vec<u8>, Vec<u32>> = HashMap::new();
        for (key, row) in others.into_iter().zip(0..) {
            key.into_iter().for_each(|key| partners.entry(key).or_default().push(row));
        }
        let mut pairs = Vec::new();
        for (key, row) in own.into_iter().zip(0..) {
            let partners = key.and_then(|key| partners.get(&key)).into_iter().flatten();
            pairs.extend(partners.map(|other| (row, Some(*other))));
            check_pairs(pairs.len())?;
        }
        Ok(pairs)
    }
}

impl JoinSource {
    /// Returns at least the rows that may match one of the `earlier` ones, and the pairs if the source knows them.
    async fn read(
        &self,
        earlier: &ProgramRows,
        first: Option<usize>,
        run: ProgramRun<'_>,
    ) -> Result<(ProgramRows, Option<Vec<RowPair>>), Error> {
        let rows = match self {
            Self::Stored(lookup, tests) => {
                let mut wanted = tests.evaluate(earlier, run).await?;
                wanted.first = if earlier.count == 0 { Some(0) } else { first };
                // The lists of several keys also find the rows that mix the values of two earlier ones.
                let is_source = lookup.is_source && (tests.joined < 2 || earlier.count < 2);
                let ctx = run.context()?;
                let filled = lookup.with_values(&run.execution, ctx).await?;
                let lookup = filled.as_deref().unwrap_or(lookup);
                Box::pin(lookup.fetch(wanted, is_source, ctx)).await?.into()
            }
            Self::Given(table) => {
                let table: &RowsTable = table.downcast_ref().expect("the compiler has checked it");
                ProgramRows::of_batches(&table.columns(), table.rows_in_memory())?
            }
            Self::Slot(number) => {
                let table = run.execution.tables.get(*number).expect("each slot has its table");
                ProgramRows::of_batches(&table.source.schema(), rows_in_memory(table))?
            }
            Self::Listed(count, cells) => {
                let mut columns = Vec::with_capacity(cells.len());
                for column in cells {
                    let mut values = Vec::with_capacity(*count);
                    for cell in column {
                        values.push(run.evaluate(cell, &ProgramRows::ONE).await?);
                    }
                    columns.push(concat(&values.iter().map(AsRef::as_ref).collect::<Vec<_>>())?);
                }
                ProgramRows { count: *count, columns }
            }
            Self::Nested(pipeline) => pipeline.run(run).await?,
            Self::Keyed(program) => Box::pin(program.run(earlier, run)).await?,
            Self::Operator(operator) => Box::pin(operator.run(run)).await?,
            Self::Recursion(recursion) => Box::pin(recursion.run(run)).await?,
            Self::LastStep(wanted) => match run.last_step {
                Some((recursion, rows)) if recursion == *wanted => rows.clone(),
                _ => return Err(needs_plan("the rows belong to an outer recursion")),
            },
            Self::PerRow(program) => {
                let (rows, pairs) = Box::pin(program.join(earlier, run)).await?;
                return Ok((rows, Some(pairs)));
            }
        };
        Ok((rows, None))
    }
}

impl RowCounts {
    /// Returns the numbers of rows to skip and to return.
    pub(super) async fn evaluate(
        &self,
        run: ProgramRun<'_>,
    ) -> Result<(usize, Option<usize>), Error> {
        let mut counts = [None; 2];
        for (count, value) in counts.iter_mut().zip([&self.skip, &self.fetch]) {
            let Some(value) = value else { continue };
            let values = run.evaluate(value, &ProgramRows::ONE).await?;
            let values = values.as_primitive_opt::<Int64Type>();
            let value =
                values.ok_or_else(|| needs_plan("a count is no bigint"))?.iter().flatten().next();
            *count = value
                .map(usize::try_from)
                .transpose()
                .map_err(|_| needs_plan("a count is negative"))?;
        }
        let [skip, fetch] = counts;
        Ok((skip.unwrap_or(0), fetch))
    }
}

async fn limit_rows(
    rows: ProgramRows,
    order: &[(TypedValue, SortOptions)],
    counts: &RowCounts,
    run: ProgramRun<'_>,
) -> Result<ProgramRows, Error> {
    let (skip, fetch) = counts.evaluate(run).await?;
    let skip = skip.min(rows.count);
    let mut count = fetch.unwrap_or(usize::MAX).min(rows.count - skip);
    let mut positions = UInt32Array::from_iter_values((0..).take(rows.count));
    if !order.is_empty() && rows.count > 0 {
        let mut keys = Vec::with_capacity(order.len() + 1);
        for (key, options) in order {
            let values =
                comparison_keys(&run.evaluate(&key.expression, &rows).await?, key.pg_type)?;
            keys.push(SortColumn { values, options: Some(*options) });
        }
        // Equal rows keep their order.
        keys.push(SortColumn { values: Arc::new(positions), options: None });
        positions = lexsort_to_indices(&keys, None)?;
        if counts.with_ties && count > 0 {
            let later = positions.slice(skip + count - 1, rows.count + 1 - skip - count);
            let keys = keys.iter().take(order.len()).map(|key| take(&key.values, &later, None));
            let runs = partition(&keys.collect::<Result<Vec<_>, _>>()?)?.ranges();
            count += runs.first().map_or(0, |equal| equal.len() - 1);
        }
    }
    Ok(ProgramRows { count, columns: rows.take(&positions.slice(skip, count))? })
}

impl ProgramRun<'_> {
    pub(super) fn context(&self) -> Result<&QueryContext, Error> {
        self.ctx.ok_or_else(|| needs_plan("the statement has no snapshot"))
    }

    pub(super) async fn evaluate(
        &self,
        expression: &CompiledExpression,
        rows: &ProgramRows,
    ) -> Result<ArrayRef, Error> {
        if rows.count == 0 {
            return Ok(new_empty_array(&expression.data_type()?));
        }
        let parameter = |at| Ok(self.execution.parameter(at)?.to_array_of_size(rows.count)?);
        expression.evaluate(rows.count, &rows.columns, parameter, &self.execution).await
    }

    pub(super) async fn compute_keys(
        &self,
        value: &TypedValue,
        rows: &ProgramRows,
    ) -> Result<Vec<Option<Value>>, Error> {
        key_values(&self.evaluate(&value.expression, rows).await?, value.pg_type)
    }

    pub(super) async fn test(
        &self,
        condition: &CompiledExpression,
        rows: &ProgramRows,
    ) -> Result<BooleanArray, Error> {
        let passed = self.evaluate(condition, rows).await?;
        passed.as_boolean_opt().cloned().ok_or_else(|| needs_plan("a condition has no type"))
    }
}

impl ProgramRows {
    /// One row without columns.
    pub(super) const ONE: Self = Self { count: 1, columns: Vec::new() };

    fn of_batches(columns: &SchemaRef, rows: Option<Vec<RecordBatch>>) -> Result<Self, Error> {
        let rows = rows.ok_or_else(|| needs_plan("the rows are in a file"))?;
        check_count(rows.iter().map(RecordBatch::num_rows).sum())?;
        Ok(concat_batches(columns, &rows)?.into())
    }

    pub(super) fn project(&self, positions: &[usize]) -> Self {
        let column =
            |at: &usize| Arc::clone(self.columns.get(*at).expect("it is a column's position"));
        Self { count: self.count, columns: positions.iter().map(column).collect() }
    }

    /// Appends at least one list of rows with the same columns.
    pub(super) fn concat(parts: &[Self]) -> Result<Self, Error> {
        let column = |at: usize| {
            let parts = parts.iter().filter_map(|rows| rows.columns.get(at));
            concat(&parts.map(AsRef::as_ref).collect::<Vec<_>>())
        };
        let columns = (0..parts.first().map_or(0, |rows| rows.columns.len())).map(column);
        let count = parts.iter().map(|rows| rows.count).sum();
        Ok(Self { count, columns: columns.collect::<Result<_, _>>()? })
    }

    pub(super) fn filter(&self, passed: &BooleanArray) -> Result<Self, Error> {
        let columns = self.columns.iter().map(|values| filter(values, passed));
        Ok(Self { count: passed.true_count(), columns: columns.collect::<Result<_, _>>()? })
    }

    /// Returns the columns of the rows at these positions; NULLs for a NULL.
    fn take(&self, positions: &UInt32Array) -> Result<Vec<ArrayRef>, Error> {
        let column = |values: &ArrayRef| match self.count {
            0 => Ok(new_null_array(values.data_type(), positions.len())),
            _ => take(values, positions, None),
        };
        Ok(self.columns.iter().map(column).collect::<Result<_, _>>()?)
    }

    fn join(&self, other: &Self, pairs: &[RowPair]) -> Result<Self, Error> {
        let mut columns =
            self.take(&UInt32Array::from_iter_values(pairs.iter().map(|(own, _)| *own)))?;
        columns.extend(other.take(&pairs.iter().map(|(_, other)| *other).collect())?);
        Ok(Self { count: pairs.len(), columns })
    }
}

impl From<RecordBatch> for ProgramRows {
    fn from(rows: RecordBatch) -> Self {
        let (_, columns, count) = rows.into_parts();
        Self { count, columns }
    }
}

/// Fails for more rows than a step may return.
pub(super) fn check_pairs(count: usize) -> Result<(), Error> {
    if count <= PAIRS_MAX { Ok(()) } else { Err(needs_plan("a step has too many rows")) }
}

/// Returns bytes that are equal for equal keys of one type.
fn key_bytes(key: Value) -> Vec<u8> {
    match key {
        Value::Int(number) => number.to_le_bytes().into(),
        Value::Text(text) => text.into_bytes(),
        Value::Bytes(bytes) => bytes,
        Value::Bool(truth) => vec![truth.into()],
        Value::Float(number) => number.to_le_bytes().into(),
    }
}
