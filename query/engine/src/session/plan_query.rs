//! Plans queries of a session, and evaluates expressions.

mod normal_texts;
mod ordered_calls;
pub(crate) mod prepared_literals;
pub(crate) mod routine_texts;
pub(crate) mod stored_literals;

use std::sync::{Arc, atomic::Ordering};

use arrow::{
    array::{ArrayRef, RecordBatch},
    compute::concat,
    datatypes::SchemaRef,
};
use datafusion::{common::ScalarValue, error::DataFusionError};
use hypertide_meta::catalog::Table;
use hypertide_planner::{
    query_plan::QueryPlan, query_task, query_task::Work, stored_table::StoredTable,
    table_slot::link_tables,
};
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        self, Assignment, Binder, ValuePlace, label_results,
        schema::Schema as _,
        statement::{
            BoundStatement, Part, Returning, RowRule, TemporalLiteral, bind_reusable_statement,
            bind_statement, is_literal_insert,
        },
        tree::{BoundQuery, ColumnId, Relation, Scalar, ScalarKind},
    },
    functions::io::assign,
    lower,
    parser::{
        limits::check_columns, select_in, select_of, tree_walk::SyntaxTree, unsupported_statement,
    },
    pg_types::{
        catalog::catalog,
        numeric::Numeric,
        pg_type::{DECIMAL_DIGITS_MAX, PgType},
        text_output::{TextStyle, write_text},
        time_zone::Zone,
    },
};
use sqlparser::{
    ast::{Expr, Query, Statement as Ast},
    tokenizer::Location,
};

use super::{Frame, bound_caggs::use_caggs, frame::CatalogUse, session_schema::SessionSchema};

/// Maximum number of expressions that one plan evaluates.
const EVALUATED_AT_ONCE: usize = 256;
/// Greatest number of digits of a decimal.
const DIGITS_MAX: u8 = DECIMAL_DIGITS_MAX as u8;

/// Plans a query with the values of its parameters.
pub(crate) async fn plan_query(
    frame: &Frame,
    ast: &Ast,
    values: &[ScalarValue],
) -> Result<Arc<QueryPlan>, Error> {
    let owned = frame.clone();
    let ast = ast.clone();
    let values = values.to_vec();
    // One task for both steps: waking another thread takes as long as planning a short query.
    let work = async move {
        let mut query = bind_query(&owned, ast, &[], owned.declared_parameters()).await?;
        use_caggs(&owned, &mut query, &values).await?;
        Ok(plan_bound(&owned, query, &values).await?)
    };
    query_task::on_query_threads(&frame.ctx, Box::pin(work)).await
}

/// Plans a query that computes the values of table columns from the rows of `source`, which is the text after FROM.
pub(crate) async fn plan_assigned(
    frame: &Frame,
    values: Vec<(&Column, Expr)>,
    source: &str,
) -> Result<Arc<QueryPlan>, Error> {
    let frame = &frame.with_sort_keys();
    let (targets, expressions): (Vec<_>, Vec<_>) = values.into_iter().unzip();
    let query = select_in(&format!("SELECT 1 FROM {source}"), &expressions)?;
    plan_bound(frame, bind_query(frame, query, &targets, Vec::new()).await?, &[]).await
}

/// Plans a query to learn its parameter types and result columns. `hints` are the declared types.
pub(crate) async fn describe_query(
    frame: &Frame,
    ast: &Ast,
    hints: &[Option<PgType>],
) -> Result<Arc<QueryPlan>, Error> {
    let query = bind_query(frame, ast.clone(), &[], hints.to_vec()).await?;
    let values = nulls(&query.parameters)?;
    plan_bound(frame, query, &values).await
}

/// Binds a query. Its first columns get the types of the targets.
async fn bind_query(
    frame: &Frame,
    ast: Ast,
    targets: &[&Column],
    parameters: Vec<Option<PgType>>,
) -> Result<BoundQuery, Error> {
    query_task::charge_plans(&frame.ctx, &ast)?;
    let Ast::Query(query) = ast else { return Err(unsupported_statement(&ast).into()) };
    let targets: Vec<Assignment> = targets.iter().copied().map(assignment_to).collect();
    let is_for_client = targets.is_empty() && !frame.keeps_sort_keys;
    bind(frame, query, parameters, move |query, schema, environment| {
        let mut binder = Binder::new(schema, environment);
        let mut bound = binder.bind_insert_query(query, &targets)?;
        bound.parameters = binder.parameter_types()?;
        if is_for_client {
            label_results(&mut bound, schema)?;
        }
        name_objects(&mut bound, schema);
        Ok(bound)
    })
    .await
}

/// Binds the running query; `None` if its text may mean something else at another time, or if binding fails. The execution
/// reports that error, unless it finds a newer catalog. Fails if the query is too large to bind.
pub(super) async fn bind_timeless(
    frame: &Frame,
    ast: &Ast,
    parameters: Vec<Option<PgType>>,
    keeps_barriers: bool,
) -> Result<Option<BoundQuery>, Error> {
    query_task::charge_plans(&frame.ctx, ast)?;
    let Ast::Query(query) = ast else { return Ok(None) };
    let is_for_client = !frame.keeps_sort_keys;
    let binding = bind(frame, query.clone(), parameters, move |query, schema, environment| {
        let mut binder = Binder::new(schema, environment);
        binder.keeps_barriers = keeps_barriers;
        let mut bound = binder.bind_query(query)?;
        check_columns(bound.output.len())?;
        bound.parameters = binder.parameter_types()?;
        if is_for_client {
            label_results(&mut bound, schema)?;
        }
        name_objects(&mut bound, schema);
        Ok((!binder.reads_clock()).then_some(bound))
    });
    Ok(binding.await.ok().flatten())
}

/// Binds the query of a statement that defines a relation. Also returns the places of the names that stand for relations.
pub(crate) async fn bind_defining_query(
    frame: &Frame,
    query: &Query,
    parameters: Vec<Option<PgType>>,
) -> Result<(BoundQuery, Vec<Location>), Error> {
    query_task::charge_plans(&frame.ctx, &Ast::Query(Box::new(query.clone())))?;
    bind(frame, query.clone(), parameters, |query, schema, environment| {
        let mut binder = Binder::new(schema, environment);
        let mut bound = binder.bind_query(query)?;
        bound.parameters = binder.parameter_types()?;
        Ok((bound, binder.relation_starts().to_vec()))
    })
    .await
}

/// Binds checks or generated columns of a table, as a query over its new rows.
pub(crate) async fn bind_row_rules(
    frame: &Frame,
    table: &Table,
    rules: Vec<RowRule>,
) -> Result<Returning, Error> {
    let table = StoredTable::definition(table);
    let expressions = rules.iter().map(|rule| rule.expression().clone());
    let expressions: Vec<Expr> = expressions.collect();
    let owned = frame.clone();
    bind(frame, expressions, Vec::new(), move |_, schema, environment| {
        let mut binder = Binder::new(schema, environment);
        let bound = binder.bind_row_rules(&table, &rules)?;
        note_clock(&owned, &binder);
        Ok(bound)
    })
    .await
}

/// Binds an expression of a trigger over the columns of NEW, followed by those of OLD: the value for the column at the position
/// `target`, or else a condition. Also returns its literals, as [`temporal_literals`] does.
pub(crate) async fn bind_trigger_value(
    frame: &Frame,
    table: &Table,
    value: Expr,
    target: Option<usize>,
) -> Result<(Returning, Vec<(Location, String)>), Error> {
    let (table, mut owned) = (StoredTable::definition(table), frame.clone());
    // They belong to the routine whose statement fires the trigger.
    owned.statement.variables = None;
    bind(&owned.clone(), value, Vec::new(), move |value, schema, environment| {
        let environment = &binder::Environment { parameters: None, ..*environment };
        let mut binder = Binder::new(schema, environment);
        let (bound, literals) = binder.bind_trigger_value(&table, value, target)?;
        note_clock(&owned, &binder);
        Ok((bound, literal_texts(literals, owned.zone)?))
    })
    .await
}

/// Keeps a text with a literal such as `'today'` out of the cache.
fn note_clock(frame: &Frame, binder: &Binder<'_>) {
    if binder.reads_clock() {
        frame.note_catalog_use(CatalogUse::Content);
    }
}

/// Returns the places of a rule's literals of dates and times, with texts that have the same values in every session.
pub(crate) async fn temporal_literals(
    frame: &Frame,
    table: &Table,
    rule: RowRule,
) -> Result<Vec<(Location, String)>, Error> {
    let table = StoredTable::definition(table);
    let literals =
        bind(frame, rule.expression().clone(), Vec::new(), move |_, schema, environment| {
            Ok(Binder::new(schema, environment).temporal_literals(&table, &rule)?)
        });
    literal_texts(literals.await?, frame.zone)
}

/// Like [`temporal_literals`], for the default of a column.
pub(crate) async fn default_literals(
    frame: &Frame,
    column: &Column,
    default: Expr,
) -> Result<Vec<(Location, String)>, Error> {
    let ast = select_of(&[default])?;
    let Ast::Query(query) = ast else { return Err(unsupported_statement(&ast).into()) };
    query_literals(frame, query, vec![assignment_to(column)]).await
}

/// Like [`temporal_literals`], for a query whose first columns get the types of `targets`.
pub(crate) async fn query_literals(
    frame: &Frame,
    query: Box<Query>,
    targets: Vec<Assignment>,
) -> Result<Vec<(Location, String)>, Error> {
    let literals = bind(frame, query, Vec::new(), move |query, schema, environment| {
        Ok(Binder::new(schema, environment).query_literals(query, &targets)?)
    });
    literal_texts(literals.await?, frame.zone)
}

fn assignment_to(column: &Column) -> Assignment {
    Assignment { column: column.name.clone(), pg_type: PgType::of_column(column.column_type) }
}

/// Returns the texts that take the place of literals in a stored text, and the schemas of its calls.
pub(crate) fn literal_texts(
    mut literals: Vec<TemporalLiteral>,
    zone: Zone,
) -> Result<Vec<(Location, String)>, Error> {
    literals.retain(|literal| literal.pg_type.enum_id().is_none());
    literals.sort_by_key(|literal| literal.start);
    literals.dedup_by(|one, other| one.start == other.start && one.value == other.value);
    let mut texts = Vec::new();
    for readings in literals.chunk_by(|one, other| one.start == other.start) {
        // `'…' BETWEEN day AND moment` reads one literal as two types. The longer text in local time gives both values.
        let zone = if readings.len() > 1 { zone } else { Zone::UTC };
        let mut candidates = Vec::new();
        for literal in readings {
            candidates.extend(text_of(&literal.value, zone)?.map(|text| (literal.start, text)));
        }
        texts.extend(candidates.into_iter().max_by_key(|(_, text)| text.len()));
    }
    Ok(texts)
}

/// Refuses an expression that cannot be the value of a table column, without evaluating it.
pub(crate) async fn check_for(
    frame: &Frame,
    column: &Column,
    expression: &Expr,
) -> Result<(), Error> {
    let query = select_of(std::slice::from_ref(expression))?;
    bind_query(frame, query, &[column], Vec::new()).await.map(drop)
}

/// Binds a statement that changes rows, with the declared types of its parameters.
pub(crate) async fn bind_change(
    frame: &Frame,
    ast: &Ast,
    parameters: Vec<Option<PgType>>,
) -> Result<BoundStatement, Error> {
    // Rows of literals are no part of the plan, however many there are.
    if !is_literal_insert(ast) {
        query_task::charge_plans(&frame.ctx, ast)?;
    }
    let bind_parts = if frame.slots.is_some() { bind_reusable_statement } else { bind_statement };
    bind(frame, ast.clone(), parameters, move |ast, schema, environment| {
        let mut bound = bind_parts(ast, schema, environment)?;
        let shown = match &mut bound.body {
            Part::Query(query) => Some(query),
            Part::Lock(_) => unreachable!("only steps lock rows"),
            Part::Change(change) => change.returning.as_mut().map(|returning| &mut returning.query),
        };
        if let Some(query) = shown {
            label_results(query, schema)?;
            name_objects(query, schema);
        }
        Ok(bound)
    })
    .await
}

/// Returns the columns of the rows that a change returns.
pub(crate) async fn describe_result(
    frame: &Frame,
    bound: &BoundStatement,
) -> Result<Option<SchemaRef>, Error> {
    let Some(query) = bound.result() else { return Ok(None) };
    Ok(Some(plan_bound(frame, query.clone(), &nulls(&bound.parameters)?).await?.columns()))
}

/// Looks up the tables of a syntax tree, and binds it with them on the query threads.
pub(super) async fn bind<S: SyntaxTree + Send + 'static, T: Send + 'static>(
    frame: &Frame,
    mut syntax: S,
    parameters: Vec<Option<PgType>>,
    binding: impl FnOnce(&S, &SessionSchema<'_>, &binder::Environment<'_>) -> Result<T, Error>
    + Send
    + 'static,
) -> Result<T, Error> {
    frame.engine.statements.count_binding();
    let owned = frame.clone();
    let work: Work<T> = Box::pin(async move {
        let schema = SessionSchema::load(&owned, &mut syntax).await;
        let environment = binder::Environment {
            text: &owned.statement.text,
            style: TextStyle { date_order: owned.literal_order, ..owned.text_style() },
            transaction_start: owned.transaction_start,
            parameters: Some(parameters),
        };
        let bound = binding(&syntax, &schema, &environment);
        Ok(bound.map_err(|error| owned.user_types().name_types_in(error))?)
    });
    query_task::on_query_threads(&frame.ctx, work).await
}

/// Plans a bound query with the values of the statement's parameters.
pub(crate) async fn plan_bound(
    frame: &Frame,
    mut query: BoundQuery,
    values: &[ScalarValue],
) -> Result<Arc<QueryPlan>, Error> {
    frame.engine.statements.count_plan();
    let environment = lowering_environment(frame, values);
    let calling = (frame.catalog_use() == CatalogUse::Content).then(|| frame.clone());
    let tables = frame.tables.clone();
    let work: Work<QueryPlan> = Box::pin(async move {
        link_tables(&mut query.relation, &tables);
        let values = &environment.parameters;
        let between_rows = calling.as_ref().and_then(|frame| frame.use_between_rows(&query));
        let is_on_demand = between_rows.is_some();
        let calling = calling.filter(|frame| {
            let outer = between_rows.unwrap_or_default();
            frame.mark_calls(&mut query.relation, values, &outer).needs_order()
                || frame.facts.advisory.is_bound()
                || frame.link.has_calls()
        });
        let runner = calling.map(|frame| frame.subplan_runner(values));
        let plan = match runner {
            Some(runner) => QueryPlan::with_lock_calls(query, environment, &runner),
            None => QueryPlan::new(query, environment),
        };
        let mut plan = plan.map_err(|error| query_task::not_planned(error.into()))?;
        plan.is_on_demand = is_on_demand;
        Ok(plan)
    });
    let plan = query_task::on_query_threads(&frame.ctx, work).await?;
    if plan.has_surplus_calls {
        frame.link.has_surplus_calls.store(true, Ordering::Relaxed);
    }
    Ok(Arc::new(plan))
}

/// Returns the values that the plans of a statement take from its session.
pub(crate) fn lowering_environment(frame: &Frame, values: &[ScalarValue]) -> lower::Environment {
    lower::Environment {
        parameters: values.to_vec(),
        transaction_start: frame.transaction_start,
        statement_start: frame.statement.began.timestamp_micros(),
        style: frame.text_style(),
    }
}

/// Returns a NULL of each type.
pub(crate) fn nulls(types: &[PgType]) -> Result<Vec<ScalarValue>, DataFusionError> {
    types.iter().map(|pg_type| ScalarValue::try_from(&catalog().arrow_type(*pg_type))).collect()
}

/// Writes names in place of OIDs in result columns of types such as `regclass`: only the session knows these names.
pub(super) fn name_objects(query: &mut BoundQuery, schema: &SessionSchema<'_>) {
    let mut next = 0;
    query.relation.each_definition(&mut |id| next = next.max(id.0 + 1));
    let mut add = Vec::new();
    for column in &mut query.output {
        let entry = catalog().type_entry(column.pg_type.oid);
        let writer = entry.and_then(|entry| {
            let name = format!("{}out", entry.name);
            schema.function(&name, &[column.pg_type])
        });
        let Some(writer) = writer else { continue };
        let oid = Scalar { kind: ScalarKind::Column(column.id), pg_type: column.pg_type };
        let name = ScalarKind::External(writer.udf, vec![oid]);
        column.id = ColumnId(next);
        next += 1;
        add.push((column.id, Scalar { kind: name, pg_type: writer.result }));
    }
    if !add.is_empty() {
        let input = std::mem::replace(&mut query.relation, Relation::OneRow);
        query.relation = Relation::Map { input: Box::new(input), add };
    }
}

/// Evaluates the arguments of an administrative function.
pub(crate) async fn evaluate(
    frame: &Frame,
    expressions: &[Expr],
    values: &[ScalarValue],
) -> Result<Vec<ScalarValue>, Error> {
    let mut results = Vec::with_capacity(expressions.len());
    for some in expressions.chunks(EVALUATED_AT_ONCE) {
        let row = plan_query(frame, &select_of(some)?, values).await?.collect(&frame.ctx).await?;
        for column in only_row(&row)?.columns() {
            results.push(as_argument(ScalarValue::try_from_array(column, 0)?)?);
        }
    }
    Ok(results)
}

/// Evaluates expressions that do not refer to columns as values of a table column; returns one value for each.
pub(crate) async fn evaluate_for(
    frame: &Frame,
    column: &Column,
    expressions: &[Expr],
    values: &[ScalarValue],
) -> Result<ArrayRef, Error> {
    let mut results: Vec<ArrayRef> = Vec::with_capacity(expressions.len());
    for some in expressions.chunks(EVALUATED_AT_ONCE) {
        let targets = vec![column; some.len()];
        let query =
            bind_query(frame, select_of(some)?, &targets, frame.declared_parameters()).await?;
        let batches = plan_bound(frame, query, values).await?.collect(&frame.ctx).await?;
        for value in only_row(&batches)?.columns() {
            results.push(in_column_type(value, column, frame.zone)?);
        }
    }
    Ok(concat(&results.iter().map(AsRef::as_ref).collect::<Vec<_>>())?)
}

/// Returns the values that the binder has converted to the type of a column in the Arrow type in which the table stores them.
pub(crate) fn in_column_type(
    values: &ArrayRef,
    column: &Column,
    zone: Zone,
) -> Result<ArrayRef, Error> {
    match *values.data_type() == column.column_type.to_arrow() {
        true => Ok(Arc::clone(values)),
        false => Ok(assign(values, column, zone)?),
    }
}

/// Returns the batch with the row of a result that has one.
pub(crate) fn only_row(batches: &[RecordBatch]) -> Result<&RecordBatch, Error> {
    let batch = batches.iter().find(|batch| batch.num_rows() == 1);
    batch.ok_or_else(|| Error::unsupported("a set-returning function in place of a single value"))
}

/// Evaluates the arguments of EXECUTE as values of these types. `values` are the parameters of EXECUTE itself.
pub(crate) async fn evaluate_arguments(
    frame: &Frame,
    arguments: &[Expr],
    types: &[PgType],
    values: &[ScalarValue],
) -> Result<Vec<ScalarValue>, Error> {
    let (bound, _) =
        bind_arguments(frame, arguments.to_vec(), types, frame.declared_parameters()).await?;
    values_of_row(&plan_bound(frame, bound, values).await?.collect(&frame.ctx).await?)
}

/// Binds them as a query of one row. Also returns true unless they have a literal such as `'today'`.
pub(super) async fn bind_arguments(
    frame: &Frame,
    arguments: Vec<Expr>,
    types: &[PgType],
    parameters: Vec<Option<PgType>>,
) -> Result<(BoundQuery, bool), Error> {
    let target = |(pg_type, number): (&PgType, usize)| Assignment {
        column: format!("${number}"),
        pg_type: *pg_type,
    };
    let targets: Vec<_> = types.iter().zip(1..).map(target).collect();
    bind(frame, arguments, parameters, move |row, schema, environment| {
        let mut binder = Binder::new(schema, environment);
        let mut bound = binder.bind_row(row, &targets, ValuePlace::Execute)?;
        bound.parameters = binder.parameter_types()?;
        label_results(&mut bound, schema)?;
        Ok((bound, !binder.reads_clock()))
    })
    .await
}

/// Returns the values of a result that has one row.
pub(crate) fn values_of_row(batches: &[RecordBatch]) -> Result<Vec<ScalarValue>, Error> {
    let value = |column: &ArrayRef| Ok(ScalarValue::try_from_array(column, 0)?);
    only_row(batches)?.columns().iter().map(value).collect()
}

/// Returns the text of a value; `None` for NULL.
fn text_of(value: &ScalarValue, zone: Zone) -> Result<Option<String>, Error> {
    let (mut out, style) = (Vec::new(), TextStyle::from(zone));
    let written = write_text(&value.to_array()?, 0, style, &mut out);
    Ok(written.then(|| String::from_utf8_lossy(&out).into_owned()))
}

/// Converts a value to a type that administrative functions read: numerics to decimals, arrays to texts, and OIDs to
/// integers.
pub(crate) fn as_argument(value: ScalarValue) -> Result<ScalarValue, Error> {
    Ok(match value {
        ScalarValue::LargeBinary(None) => ScalarValue::Decimal128(None, DIGITS_MAX, 0),
        ScalarValue::LargeBinary(Some(bytes)) => {
            let number = Numeric::from_wire(&bytes)?;
            let scale = number.scale().unwrap_or_default().min(DIGITS_MAX.into()) as i8;
            let unscaled = number.to_decimal(DIGITS_MAX, scale)?;
            ScalarValue::Decimal128(Some(unscaled), DIGITS_MAX, scale)
        }
        ScalarValue::List(_) => ScalarValue::Utf8(text_of(&value, Zone::UTC)?),
        ScalarValue::UInt32(oid) => ScalarValue::Int64(oid.map(i64::from)),
        other => other,
    })
}
