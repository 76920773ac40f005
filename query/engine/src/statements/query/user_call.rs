//! CALL of a user's procedure, and DO.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::common::ScalarValue;
use hypertide_proto::routine::RoutineLanguage;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::definition::routine::DoBlock,
    pg_types::{catalog::catalog, pg_type::PgType},
};
use sqlparser::ast::{Function, Statement as Ast};

use crate::{
    Prepared, Reply, Session,
    ddl::routines::find_language,
    routines::plan_calls::finish_with_calls,
    session::{
        Frame,
        plan_query::{plan_bound, routine_texts::bind_call, values_of_row},
        routine_code::RoutineCode,
        statement_cache::{StatementForm, StatementKind, shapes::StatementShapes},
    },
    statements::{describe::Description, run::uncounted_rows},
};

/// A procedure with its inputs.
type ProcedureCall = (Arc<RoutineCode>, Vec<ScalarValue>);

pub(crate) async fn describe(
    frame: &Frame,
    call: &Function,
    hints: &[Option<PgType>],
) -> Result<Description, Error> {
    let (instance, inputs) = bind_call(frame, call, hints.to_vec()).await?;
    let fields = instance.columns.iter().map(|(name, declared)| {
        let pg_type = frame.user_types().base_type(*declared);
        pg_type.field(name, catalog().arrow_type(pg_type))
    });
    let fields: Vec<_> = fields.collect();
    Ok((inputs.parameters, (!fields.is_empty()).then(|| Arc::new(Schema::new(fields)))))
}

pub(crate) async fn run(
    session: &mut Session,
    call: &Function,
    prepared: &Prepared,
    values: &[ScalarValue],
) -> Result<Reply, Error> {
    let (code, inputs) = evaluate_call(session, call, prepared, values).await?;
    Ok(match session.call_procedure(&code, inputs).await? {
        Some(outputs) => uncounted_rows(prepared, outputs),
        None => Reply::Done(prepared.statement.properties().tag.to_owned()),
    })
}

/// Returns the procedure and its inputs. The snapshot for them ends here, since a procedure may commit for hours.
async fn evaluate_call(
    session: &mut Session,
    call: &Function,
    prepared: &Prepared,
    values: &[ScalarValue],
) -> Result<ProcedureCall, Error> {
    let mut frame = session.frame().await?;
    let compiled =
        evaluate_compiled(session, &mut frame, &Ast::Call(call.clone()), prepared, values).await?;
    prepared.count_plan(compiled.is_some());
    if let Some(compiled) = compiled {
        return Ok(compiled);
    }
    let (instance, query) = bind_call(&frame, call, frame.declared_parameters()).await?;
    let code = Arc::new(RoutineCode::of_instance(
        &frame,
        frame.bound_routine(&instance.routine),
        &instance,
    )?);
    if query.output.is_empty() {
        return Ok((code, Vec::new()));
    }
    let evaluation = async { plan_bound(&frame, query, values).await?.collect(&frame.ctx).await };
    Ok((code, values_of_row(&session.serve_calls(&frame, evaluation).await?)?))
}

/// Like [`evaluate_call`], by the statement cache; `None` if the call must be planned.
async fn evaluate_compiled(
    session: &mut Session,
    frame: &mut Frame,
    call: &Ast,
    prepared: &Prepared,
    values: &[ScalarValue],
) -> Result<Option<ProcedureCall>, Error> {
    let Some(shapes) = StatementShapes::of(session, prepared, call) else { return Ok(None) };
    let found = shapes.find_or_admit(frame, StatementKind::Call).await;
    let Some((_, hit)) = found else { return Ok(None) };
    if !hit.entry.link(frame).await {
        return Ok(None);
    }
    let StatementForm::Call(code, inputs) = &hit.entry.form else {
        unreachable!("its text is a call")
    };
    if inputs.is_none() {
        return Ok(Some((Arc::clone(code), Vec::new())));
    }
    let values = hit.values(values);
    let Some(started) = frame.start_program(inputs.as_deref(), &values).await else {
        return Ok(None);
    };
    let row = finish_with_calls(session, frame, started, &values).await?;
    Ok(Some((Arc::clone(code), values_of_row(&[row])?)))
}

pub(crate) async fn run_block(session: &mut Session, block: &DoBlock) -> Result<(), Error> {
    match block.language.as_deref().map_or(Ok(RoutineLanguage::PlPgSql), find_language)? {
        RoutineLanguage::PlPgSql => session.run_do(&block.body).await,
        RoutineLanguage::Sql => {
            Err(Error::of("0A000", "language \"sql\" does not support inline code execution"))
        }
    }
}
