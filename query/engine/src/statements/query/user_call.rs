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
use sqlparser::ast::Function;

use crate::{
    Prepared, Reply, Session,
    ddl::routines::find_language,
    session::{
        plan_query::{only_row, plan_bound, routine_texts::bind_call},
        routine_code::RoutineCode,
    },
    statements::{describe::Description, run::uncounted_rows},
};

pub(crate) async fn describe(
    session: &mut Session,
    call: &Function,
    hints: &[Option<PgType>],
) -> Result<Description, Error> {
    let frame = session.frame().await?;
    let (instance, inputs) = bind_call(&frame, call, hints.to_vec()).await?;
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
    let (code, inputs) = evaluate_call(session, call, values).await?;
    Ok(match session.call_procedure(&Arc::new(code), inputs).await? {
        Some(outputs) => uncounted_rows(prepared, outputs),
        None => Reply::Done(prepared.statement.properties().tag.to_owned()),
    })
}

/// Returns the procedure and its inputs. The snapshot for them ends here, since a procedure may commit for hours.
async fn evaluate_call(
    session: &mut Session,
    call: &Function,
    values: &[ScalarValue],
) -> Result<(RoutineCode, Vec<ScalarValue>), Error> {
    let frame = session.frame().await?;
    let (instance, query) = bind_call(&frame, call, frame.declared_parameters()).await?;
    let code = RoutineCode::of_instance(&frame, frame.bound_routine(&instance.routine), &instance)?;
    if query.output.is_empty() {
        return Ok((code, Vec::new()));
    }
    let evaluation = async { plan_bound(&frame, query, values).await?.collect(&frame.ctx).await };
    let batches = session.serve_calls(&frame, evaluation).await?;
    let inputs =
        only_row(&batches)?.columns().iter().map(|column| ScalarValue::try_from_array(column, 0));
    Ok((code, inputs.collect::<Result<_, _>>()?))
}

pub(crate) async fn run_block(session: &mut Session, block: &DoBlock) -> Result<(), Error> {
    match block.language.as_deref().map_or(Ok(RoutineLanguage::PlPgSql), find_language)? {
        RoutineLanguage::PlPgSql => session.run_do(&block.body).await,
        RoutineLanguage::Sql => {
            Err(Error::of("0A000", "language \"sql\" does not support inline code execution"))
        }
    }
}
