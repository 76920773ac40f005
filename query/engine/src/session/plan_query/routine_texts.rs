//! Binds CALL, and the texts in the definition of a routine.

use std::sync::Arc;

use hypertide_meta::catalog::{Routine, StoredText, TextPlace};
use hypertide_planner::query_task;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        Binder, StatementVariables, label_results,
        routine::RoutineInstance,
        statement::{TemporalLiteral, bind_statement},
        tree::BoundQuery,
    },
    lower::{Strictness, lower_query},
    parser::{definition::routine::body_statements, one_statement, parse_expression},
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::user_routines::standard_body::current_definition;
use sqlparser::{
    ast::{Expr, Function, Statement as Ast},
    tokenizer::Location,
};

use super::{bind, lowering_environment, nulls};
use crate::session::Frame;

/// Binds CALL. Returns the procedure, and the query for one row with its inputs.
pub(crate) async fn bind_call(
    frame: &Frame,
    call: &Function,
    parameters: Vec<Option<PgType>>,
) -> Result<(RoutineInstance, BoundQuery), Error> {
    Ok(bind_procedure(frame, Ast::Call(call.clone()), parameters).await?.0)
}

/// Like [`bind_call`]; `None` if the text may mean something else at another time.
pub(crate) async fn bind_timeless_call(
    frame: &Frame,
    call: &Ast,
    parameters: Vec<Option<PgType>>,
) -> Result<Option<(RoutineInstance, BoundQuery)>, Error> {
    let (bound, reads_clock) = bind_procedure(frame, call.clone(), parameters).await?;
    Ok((!reads_clock).then_some(bound))
}

/// Also returns true if a literal has read the clock.
async fn bind_procedure(
    frame: &Frame,
    tree: Ast,
    parameters: Vec<Option<PgType>>,
) -> Result<((RoutineInstance, BoundQuery), bool), Error> {
    query_task::charge_plans(&frame.ctx, &tree)?;
    let binding = bind(frame, tree, parameters, |tree, schema, environment| {
        let Ast::Call(call) = tree else { unreachable!("it was made of a call") };
        let mut binder = Binder::new(schema, environment);
        let (instance, mut inputs) = binder.bind_procedure_call(call)?;
        label_results(&mut inputs, schema)?;
        Ok(((instance, inputs), binder.reads_clock()))
    });
    binding.await
}

/// Binds a statement of a body, which needs no rights until it runs. Returns its literals and the places of the relations that it reads.
pub(crate) async fn bind_body_statement(
    frame: &Frame,
    instance: RoutineInstance,
    statement: Ast,
    is_last: bool,
) -> Result<(Vec<TemporalLiteral>, Vec<Location>), Error> {
    query_task::charge_plans(&frame.ctx, &statement)?;
    bind(&frame.for_server(), statement, Vec::new(), move |statement, schema, environment| {
        Ok(Binder::new(schema, environment).check_body_statement(&instance, statement, is_last)?)
    })
    .await
}

/// Binds the default of a parameter, and returns its literals.
pub(crate) async fn bind_default(
    frame: &Frame,
    default: Expr,
    pg_type: PgType,
) -> Result<Vec<TemporalLiteral>, Error> {
    bind(frame, default, Vec::new(), move |default, schema, environment| {
        Ok(Binder::new(schema, environment).check_parameter_default(default, pg_type)?)
    })
    .await
}

/// Binds a stored text of a routine. Returns its statements, or the default, each with its literals.
pub(super) async fn bind_stored(
    frame: &Frame,
    routine: &Routine,
    stored: &StoredText,
) -> Result<Vec<(String, Vec<TemporalLiteral>)>, Error> {
    let instance = frame.user_routines().describe(routine).as_declared();
    if let TextPlace::ParameterDefault(at) = stored.place {
        let text = stored.content.text.clone();
        let pg_type = *instance.parameters.get(at).expect("the text is from this routine");
        let literals = bind_default(frame, parse_expression(&text)?, pg_type).await?;
        return Ok(vec![(text, literals)]);
    }
    let mut parts = Vec::new();
    for sql in body_statements(&current_definition(&frame.snapshot.image.catalog, routine))? {
        let (literals, _) =
            bind_body_statement(frame, instance.clone(), one_statement(&sql)?, false).await?;
        parts.push((sql, literals));
    }
    Ok(parts)
}

/// Binds and lowers a statement of a routine for NULLs of these types. It leaves out the optimizer, which would call functions.
pub(crate) async fn try_planning(
    frame: &Frame,
    statement: Ast,
    types: Vec<PgType>,
    variables: Option<StatementVariables>,
) -> Result<(), Error> {
    let values = lowering_environment(frame, &nulls(&types)?);
    let mut frame = frame.clone();
    frame.statement.parameters = types.into();
    frame.statement.variables = variables.map(Arc::new);
    query_task::charge_plans(&frame.ctx, &statement)?;
    let planning = bind(
        &frame,
        statement,
        frame.declared_parameters(),
        move |statement, schema, environment| {
            let mut bound = bind_statement(statement, schema, environment)?;
            for part in bound.steps.iter_mut().map(|step| &mut step.part).chain([&mut bound.body]) {
                for query in part.queries_mut() {
                    lower_query(query, &values, Strictness::Eager)?;
                }
            }
            Ok(())
        },
    );
    planning.await
}
