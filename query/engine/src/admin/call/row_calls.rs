//! Calls that run for every row of a query.

use std::{collections::HashSet, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, UInt64Array},
    compute::{concat_batches, take},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::common::ScalarValue;
use futures::TryStreamExt as _;
use hypertide_runtime::Error;
use hypertide_sql::{parser::parse_expression, pg_types::pg_type::PgType};
use sqlparser::ast::{Expr, Query, Statement as Ast};

use super::{
    bound_call::{BoundCall, function_of},
    query_split::{named_item, select_in},
};
use crate::{
    Session,
    admin::descriptor::parameters::ParameterType,
    session::{Frame, plan_query},
};

/// Calls, and the inner query that returns their arguments.
#[derive(Clone, Debug)]
pub(super) struct RowCalls {
    /// The inner query. Its last columns are the arguments; the result keeps the others.
    pub(super) query: Query,
    /// The calls, in the order of their arguments.
    pub(super) calls: Vec<BoundCall>,
    order: Vec<ColumnSource>,
    /// True if the outer query finds the results by the kept columns, and so could not tell those of equal rows apart.
    pub(super) needs_distinct_rows: bool,
}

/// The source of the next columns of the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ColumnSource {
    /// The next column of the inner query.
    Kept,
    /// The next call.
    Called,
    /// The next call, in place of the next column of the inner query.
    Replaced,
    /// The columns from the first wildcard to the last. Their number is known only after binding.
    Wildcard,
}

impl RowCalls {
    /// Appends the arguments of the calls to the select list of the inner query, under names that begin with `table`.
    pub(super) fn new(
        mut query: Query,
        calls: Vec<BoundCall>,
        order: Vec<ColumnSource>,
        table: &str,
    ) -> Result<Self, Error> {
        let items = &mut select_in(&mut query).projection;
        for (parameter, expr) in
            calls.iter().flat_map(|call| call.parameters.iter().zip(&call.expressions))
        {
            // A column of type `regclass` holds an OID, but functions take names.
            let is_relation =
                matches!(parameter.kind, ParameterType::Regclass) && function_of(expr).is_none();
            let argument = if is_relation { cast_to_text(expr)? } else { expr.clone() };
            items.push(named_item(argument, &format!("{table}_a{}", items.len())));
        }
        Ok(Self { query, calls, order, needs_distinct_rows: false })
    }

    /// Runs the inner query and calls the functions for all of its rows.
    pub(super) async fn run(
        &self,
        session: &mut Session,
        frame: &Frame,
        values: &[ScalarValue],
    ) -> Result<RecordBatch, Error> {
        let plan =
            plan_query::plan_query(&frame.with_sort_keys(), &self.statement(), values).await?;
        let found = plan.execute(&frame.ctx).await?;
        let schema: SchemaRef = found.schema();
        let result_schema = self.result_schema(&schema)?;
        let rows = concat_batches(&schema, &found.try_collect::<Vec<_>>().await?)?;
        let (kept, mut rest) = rows.columns().split_at(self.kept_count(&schema));
        if self.needs_distinct_rows
            && values_by_row(kept, rows.num_rows())?.iter().collect::<HashSet<_>>().len()
                < rows.num_rows()
        {
            return Err(Error::unsupported("repeating a call with the same arguments in FROM")
                .with_hint("Call a function that changes something in the select list."));
        }
        let mut results = Vec::with_capacity(self.calls.len());
        for call in &self.calls {
            let (columns, later) = rest.split_at(call.expressions.len());
            rest = later;
            results.push(call.run(session, frame, values_by_row(columns, rows.num_rows())?).await?);
        }
        let repeated = self.repeated_rows(&results, rows.num_rows())?;
        let repeat = |arrays: &[ArrayRef]| {
            arrays.iter().map(|array| take(array, &repeated, None)).collect::<Result<Vec<_>, _>>()
        };
        let mut called = Vec::with_capacity(results.len());
        for (call, batches) in self.calls.iter().zip(&results) {
            let all = concat_batches(&Arc::new(Schema::new(call.fields())), batches)?;
            called.push(if call.admin.returns_set() {
                all.columns().to_vec()
            } else {
                repeat(all.columns())?
            });
        }
        Ok(RecordBatch::try_new(result_schema, self.in_order(repeat(kept)?, called))?)
    }

    /// Returns the result columns without running anything.
    pub(super) async fn schema(
        &self,
        frame: &Frame,
        hints: &[Option<PgType>],
    ) -> Result<SchemaRef, Error> {
        // A parameter without a type yet occurs only outside of the inner query.
        let hints: Vec<_> = hints.iter().map(|hint| hint.or(Some(PgType::TEXT))).collect();
        self.result_schema(
            &plan_query::describe_query(frame, &self.statement(), &hints).await?.columns(),
        )
    }

    fn statement(&self) -> Ast {
        Ast::Query(Box::new(self.query.clone()))
    }

    /// Returns the row of the inner query for each row of the result. A function that returns a set repeats its row.
    fn repeated_rows(
        &self,
        results: &[Vec<RecordBatch>],
        rows: usize,
    ) -> Result<UInt64Array, Error> {
        let mut repeats: Option<Vec<usize>> = None;
        for (call, batches) in
            self.calls.iter().zip(results).filter(|(call, _)| call.admin.returns_set())
        {
            let lengths: Vec<usize> = batches.iter().map(RecordBatch::num_rows).collect();
            if repeats.as_ref().is_some_and(|known| *known != lengths) {
                let name = call.admin.name;
                return Err(Error::unsupported(format_args!(
                    "{name} next to a function that returns another number of rows"
                )));
            }
            repeats = Some(lengths);
        }
        let repeats = (0..).zip(repeats.unwrap_or_else(|| vec![1; rows]));
        Ok(UInt64Array::from_iter_values(
            repeats.flat_map(|(row, count)| std::iter::repeat_n(row, count)),
        ))
    }

    /// Returns the number of columns of the inner query that come before the arguments.
    fn kept_count(&self, inner: &Schema) -> usize {
        inner.fields().len() - self.calls.iter().map(|call| call.expressions.len()).sum::<usize>()
    }

    /// Returns the result columns. They become those of a table, so their names must differ.
    fn result_schema(&self, inner: &Schema) -> Result<SchemaRef, Error> {
        let kept =
            inner.fields().iter().take(self.kept_count(inner)).map(|field| kept_field(field));
        let fields =
            self.in_order(kept.collect(), self.calls.iter().map(BoundCall::fields).collect());
        let mut names = HashSet::new();
        if let Some(name) = fields.iter().map(Field::name).find(|name| !names.insert(*name)) {
            let error = Error::unsupported(format_args!(
                "a second column \"{name}\" next to an administration function"
            ));
            return Err(error.with_hint("Give it another name with AS."));
        }
        Ok(Arc::new(Schema::new(fields)))
    }

    /// Arranges the columns of the inner query and those of each call.
    fn in_order<T>(&self, kept: Vec<T>, called: Vec<Vec<T>>) -> Vec<T> {
        let single = self
            .order
            .iter()
            .filter(|source| matches!(source, ColumnSource::Kept | ColumnSource::Replaced));
        let starred = kept.len().saturating_sub(single.count());
        let mut kept = kept.into_iter();
        let mut called = called.into_iter();
        let mut ordered = Vec::new();
        for source in &self.order {
            if *source == ColumnSource::Replaced {
                kept.next();
            }
            match source {
                ColumnSource::Kept => ordered.extend(kept.next()),
                ColumnSource::Called | ColumnSource::Replaced => {
                    ordered.extend(called.next().expect("each call has one place"))
                }
                ColumnSource::Wildcard => ordered.extend(kept.by_ref().take(starred)),
            }
        }
        ordered
    }
}

/// Returns the result column for a column of the inner query. A query returns types such as `regclass` as names, which the
/// outer query can read only as texts.
fn kept_field(field: &Field) -> Field {
    let has_oids = PgType::of_arrow_field(field).arrow_type(None) == DataType::UInt32;
    match field.data_type() {
        DataType::Utf8 if has_oids => Field::new(field.name(), DataType::Utf8, true),
        _ => field.clone(),
    }
}

pub(super) fn cast_to_text(value: &Expr) -> Result<Expr, Error> {
    let mut cast = parse_expression("NULL::text")?;
    let Expr::Cast { expr, .. } = &mut cast else { unreachable!("the text is a cast") };
    **expr = value.clone();
    Ok(cast)
}

fn values_by_row(columns: &[ArrayRef], rows: usize) -> Result<Vec<Vec<ScalarValue>>, Error> {
    let value =
        |column: &ArrayRef, row| plan_query::as_argument(ScalarValue::try_from_array(column, row)?);
    (0..rows).map(|row| columns.iter().map(|column| value(column, row)).collect()).collect()
}
