//! PREPARE, EXECUTE and DEALLOCATE.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::parser::role::is_cut_off;
use hypertide_sql::{
    parser::{ParsedSize, PrepareStatement, Statement, fold, table_name},
    pg_types::{pg_type::PgType, type_names::named_type},
};
use hypertide_system_catalog::user_types::domains::base_type;
use sqlparser::ast::{DataType as SqlType, Expr, ObjectName, Value};

use super::{describe, run};
use crate::{
    Prepared, Reply, Session,
    session::{plan_query, plan_query::prepared_literals::PreparedLiterals},
};

/// Greatest length of a chain of prepared EXECUTE statements. By the protocol, a client can also prepare a cycle.
const EXECUTE_DEPTH_MAX: usize = 8;

/// Runs PREPARE. The prepared statement is a part of `text`.
pub(crate) async fn prepare(
    session: &mut Session,
    prepare: &PrepareStatement,
    text: &Arc<str>,
) -> Result<(), Error> {
    let PrepareStatement { name, types, statement } = prepare;
    let needs_catalog = types.iter().any(|sql_type| named_type(sql_type).is_err());
    let frame = if needs_catalog { Some(session.frame().await?) } else { None };
    let declared = |sql_type: &SqlType| {
        let pg_type = PgType::of(match &frame {
            Some(frame) => frame.user_types().named_type(sql_type)?.oid,
            None => named_type(sql_type)?.oid,
        });
        Ok(Some(pg_type).filter(|pg_type| *pg_type != PgType::UNKNOWN))
    };
    let mut hints = types.iter().map(declared).collect::<Result<Vec<_>, Error>>()?;
    let parameter_domains = take_domains(session, &mut hints).await?;
    let memory = Arc::new(session.engine.reserve_for_parsing(ParsedSize::of(text).tree)?);
    let statement = Arc::clone(statement);
    let described = Box::pin(describe::describe(session, &statement, text, &hints)).await;
    let (parameters, columns) = described?;
    let name = fold(name);
    if session.named.contains_key(&name) {
        let message = format_args!("prepared statement \"{name}\" already exists");
        return Err(Error::of("42P05", message));
    }
    let sql = Arc::clone(text);
    let mut prepared = Prepared {
        sql,
        parameters,
        columns,
        statement,
        listed: None,
        parameter_domains,
        plans: None,
        literals: None,
        is_rewritten: false,
        has_warned_of_modifier: Arc::default(),
        _memory: memory,
    };
    if !is_cut_off(text) {
        prepared.listed = session.list_described(&prepared, true);
    }
    session.keep_prepared(name, prepared, true);
    Ok(())
}

/// Warns if a literal of the running statement has changed its value since the statement was prepared.
pub(super) async fn check_literals(
    session: &mut Session,
    prepared: &Prepared,
    literals: &PreparedLiterals,
) -> Result<(), Error> {
    let whole = prepared.has_template().then(|| session.parse_whole(&prepared.sql)).transpose()?;
    let snapshot = session.near_snapshot();
    let frame = session.frame_of(snapshot)?;
    literals.warn_of_change(&frame, &whole.as_ref().unwrap_or(prepared).statement).await
}

/// Replaces the domains among the declared types of parameters by their base types, and returns them with their positions.
pub(super) async fn take_domains(
    session: &mut Session,
    hints: &mut [Option<PgType>],
) -> Result<Vec<(usize, PgType)>, Error> {
    let mut domains = Vec::new();
    if hints.iter().flatten().all(|declared| declared.enum_id().is_none()) {
        return Ok(domains);
    }
    // Another access node may just have created the type.
    let image = session.engine.catalog.barrier(session.commit_deadline()).await?;
    for (at, hint) in hints.iter_mut().enumerate() {
        if let Some(declared) = hint.filter(|own| base_type(&image.catalog, *own) != *own) {
            domains.push((at, declared));
            *hint = Some(PgType::of(base_type(&image.catalog, declared).oid));
        }
    }
    Ok(domains)
}

/// Converts the values of the running statement's parameters to their domains.
pub(super) async fn apply_domains(
    session: &mut Session,
    prepared: &Prepared,
    values: &mut [ScalarValue],
) -> Result<(), Error> {
    let frame = session.frame().await?;
    for (at, domain) in &prepared.parameter_domains {
        let parameter = [Expr::value(Value::Placeholder(format!("${}", at + 1)))];
        let fitted = plan_query::evaluate_arguments(&frame, &parameter, &[*domain], values).await?;
        let place = values.get_mut(*at).expect("the evaluation has read the parameter");
        *place = fitted.into_iter().next().expect("each argument has a value");
    }
    Ok(())
}

/// Runs DEALLOCATE of one statement.
pub(crate) fn deallocate(session: &mut Session, name: &str) -> Result<(), Error> {
    session.named.remove(name).map(drop).ok_or_else(|| no_prepared(name))
}

/// The error for a prepared statement that does not exist.
pub(crate) fn no_prepared(name: &str) -> Error {
    Error::of("26000", format_args!("prepared statement \"{name}\" does not exist"))
}

/// Runs EXECUTE, which is `outer` and has these `values` for its own parameters.
pub(crate) async fn execute(
    session: &mut Session,
    outer: &Prepared,
    (name, arguments): (&ObjectName, &[Expr]),
    values: &[ScalarValue],
) -> Result<Reply, Error> {
    let name = &table_name(name)?.1;
    let prepared = session.named.get(name).map(Arc::clone).ok_or_else(|| no_prepared(name))?;
    check_depth(session, &prepared)?;
    let (wanted, found) = (prepared.parameters.len(), arguments.len());
    if wanted != found {
        let message = format_args!("wrong number of parameters for prepared statement \"{name}\"");
        let detail = format_args!("Expected {wanted} parameters but got {found}.");
        return Err(Error::of("42601", message).with_detail(detail));
    }
    let values = match arguments {
        [] => Vec::new(),
        _ => session.compute_arguments(outer, (arguments, &prepared.parameters), values).await?,
    };
    let reply = Box::pin(run::run(session, &prepared, values)).await?;
    if let Reply::Rows { schema, .. } = &reply
        && prepared.columns.is_some()
    {
        if prepared.check_result(schema).is_ok() {
            session.warn_of_new_modifier(&prepared, schema);
        } else {
            let message = format_args!(
                "statement \"{name}\" returns other columns than when it was prepared"
            );
            session.notice("WARNING", "01000", message);
        }
    }
    Ok(reply)
}

fn check_depth<'a>(session: &'a Session, mut prepared: &'a Prepared) -> Result<(), Error> {
    for _ in 0..EXECUTE_DEPTH_MAX {
        let Statement::Execute(name, _) = prepared.statement.as_ref() else { return Ok(()) };
        let name = table_name(name)?.1;
        prepared = session.named.get(&name).ok_or_else(|| no_prepared(&name))?;
    }
    Err(Error::of("54001", format_args!("EXECUTE is nested more than {EXECUTE_DEPTH_MAX} deep")))
}
