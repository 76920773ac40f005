//! Determines the parameter types and result columns of a statement without running it.

use std::{ops::ControlFlow, sync::Arc};

use arrow::datatypes::SchemaRef;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{
        Statement, first_change, locking_clause::first_lock, table_name,
        tree_walk::walk_expressions,
    },
    pg_types::{pg_type::PgType, type_names::named_type},
};
use sqlparser::ast::{Expr, Function, Statement as Ast, Value};

use super::{prepared, query, run};
use crate::{
    Session,
    admin::{call, call::TakenCalls, registry::is_administrative},
    dml::change,
    session::{Frame, plan_query, statement_cache::shapes::StatementShapes},
};

/// Parameter types, and the result columns if the statement returns rows.
pub(crate) type Description = (Vec<PgType>, Option<SchemaRef>);

/// Maximum number of parameters of a statement, as in PostgreSQL's protocol.
pub(crate) const PARAMETERS_MAX: usize = 65_535;

/// Describes a statement.
#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
pub(crate) async fn describe(
    session: &mut Session,
    statement: &Statement,
    sql: &str,
    hints: &[Option<PgType>],
) -> Result<Description, Error> {
    let (parameters, columns) = match statement {
        Statement::Call(function) if !is_administrative(&function.name) => {
            describe_tree(session, &Ast::Call(Function::clone(function)), sql, hints).await?
        }
        Statement::Call(function) => (procedure_parameters(function, hints)?, None),
        Statement::Query(tree) | Statement::Explain(tree) => {
            describe_tree(session, tree, sql, hints).await?
        }
        Statement::Change(change) => describe_tree(session, &change.tree, sql, hints).await?,
        Statement::Cursor(cursor) => query::cursor::describe(session, cursor, sql, hints).await?,
        Statement::Show(name) => (Vec::new(), Some(run::show_schema(name.as_deref()))),
        Statement::Execute(name, _) => {
            let name = table_name(name)?.1;
            let inner = session.named.get(&name).ok_or_else(|| prepared::no_prepared(&name))?;
            (Vec::new(), inner.columns.clone())
        }
        Statement::CreateTableAs(create) => {
            let frame = session.frame().await?;
            let (query, _) =
                plan_query::bind_defining_query(&frame, &create.query, hints.to_vec()).await?;
            (query.parameters, None)
        }
        Statement::Empty
        | Statement::Set(_)
        | Statement::Reset(_)
        | Statement::Discard
        | Statement::DiscardSequences
        | Statement::Begin(_)
        | Statement::StartTransaction(_)
        | Statement::Commit { .. }
        | Statement::Rollback { .. }
        | Statement::Savepoint(_)
        | Statement::Release(_)
        | Statement::RollbackTo(_)
        | Statement::Prepare(_)
        | Statement::Deallocate(_)
        | Statement::Analyze(_)
        | Statement::Vacuum(_)
        | Statement::Listen(_)
        | Statement::Notify(..)
        | Statement::Unlisten(_)
        | Statement::CopyFrom(_)
        | Statement::CopyTo(_)
        | Statement::Role(_)
        | Statement::Do(_)
        | Statement::Routine(_)
        | Statement::Database(_)
        | Statement::DiscardTemp
        | Statement::Object(_)
        | Statement::CreateTable(_)
        | Statement::AlterTable(_)
        | Statement::TableOptions(_)
        | Statement::Truncate(_)
        | Statement::LockTable(_)
        | Statement::CreateView(_)
        | Statement::RenameView(_)
        | Statement::CreateMaterialized(_)
        | Statement::AlterMaterialized(_)
        | Statement::RefreshMaterialized(_)
        | Statement::CreateSequence(_)
        | Statement::AlterSequence(_)
        | Statement::Drop(..)
        | Statement::Comment(_)
        | Statement::Unsupported(_) => (Vec::new(), None),
    };
    hypertide_proto::self_check!(columns.is_none() || statement.properties().returns_rows);
    Ok((parameters, columns))
}

/// Describes a query, a change of rows, the EXPLAIN of either, or the CALL of a user's procedure.
async fn describe_tree(
    session: &mut Session,
    ast: &Ast,
    sql: &str,
    hints: &[Option<PgType>],
) -> Result<Description, Error> {
    // The local copy of the catalog is usually recent enough for planning. If it refuses a name or a literal, a definition
    // may be new, and planning is repeated with a current snapshot.
    let near = session.near_snapshot();
    let frame = session.frame_of(near)?;
    if let Some(description) = describe_cached(session, &frame, sql, ast, hints) {
        return Ok(description);
    }
    match plan(&frame, ast, hints).await {
        Ok((parameters, columns)) => {
            let inferred = parameters.iter().copied().map(Some).collect();
            if let Some(shapes) = StatementShapes::of_text(session, sql, ast, inferred) {
                shapes.note_description(&frame.snapshot.image.catalog, hints, columns.as_ref());
            }
            Ok((parameters, columns))
        }
        Err(error) if ["22", "3F", "42"].iter().any(|class| error.state.0.starts_with(class)) => {
            let frame = session.frame().await?;
            plan(&frame, ast, hints).await.map_err(|error| error.at(sql))
        }
        result => result,
    }
}

/// Describes a statement if the cache has it.
fn describe_cached(
    session: &Session,
    frame: &Frame,
    sql: &str,
    ast: &Ast,
    hints: &[Option<PgType>],
) -> Option<Description> {
    let shapes = StatementShapes::of_text(session, sql, ast, hints.to_vec())?;
    let (_, hit) = shapes
        .find(&frame.snapshot.image.catalog)
        .filter(|(_, hit)| hit.entry.is_valid_at(&frame.snapshot))?;
    let Some(query) = hit.entry.query() else {
        return Some((hit.parameters().to_vec(), hit.entry.columns.get()?.clone()));
    };
    if let Some(scan) =
        query.scan.as_ref().filter(|_| hit.parameters().is_empty() && !hit.literals.is_empty())
    {
        scan.lower_conditions(&plan_query::lowering_environment(frame, &hit.literals))?;
    }
    Some((hit.parameters().to_vec(), Some(Arc::clone(query.columns()))))
}

async fn plan(frame: &Frame, ast: &Ast, hints: &[Option<PgType>]) -> Result<Description, Error> {
    if let Ast::Call(call) = ast {
        return query::user_call::describe(frame, call, hints).await;
    }
    if first_change(ast).is_some() || first_lock(ast).is_some() {
        return change::describe(frame, ast, hints).await;
    }
    if let Ast::Explain { statement, .. } = ast {
        let (parameters, _) = Box::pin(plan(frame, statement, hints)).await?;
        return Ok((parameters, query::explain_schema(ast)?));
    }
    query::check(ast)?;
    let mut query = ast.clone();
    let calls = call::take(&mut query)?;
    let hints = with_call_parameters(&calls, ast, hints);
    call::register_empty(frame, &calls, &hints).await?;
    let plan = plan_query::describe_query(frame, &query, &hints).await?;
    Ok((plan.parameters().to_vec(), Some(plan.columns())))
}

/// Returns the types of the parameters of a CALL.
fn procedure_parameters(
    function: &Function,
    hints: &[Option<PgType>],
) -> Result<Vec<PgType>, Error> {
    let calls = [call::take_procedure(function)?];
    let types = with_call_parameters(&calls, &Ast::Call(function.clone()), hints);
    Ok(types.into_iter().map(|known| known.unwrap_or(PgType::TEXT)).collect())
}

/// Returns the types that the client declared, plus those of parameters of administrative functions, which the binder does
/// not see: that of a cast, or else text.
fn with_call_parameters(
    calls: &[TakenCalls],
    ast: &Ast,
    hints: &[Option<PgType>],
) -> Vec<Option<PgType>> {
    let (mut types, cast) = (hints.to_vec(), with_casts(ast, hints));
    for at in call::parameters(calls).filter(|at| *at < PARAMETERS_MAX) {
        if types.len() <= at {
            types.resize(at + 1, None);
        }
        if let Some(place) = types.get_mut(at) {
            let cast = cast.get(at).copied().flatten();
            place.get_or_insert(cast.unwrap_or(PgType::TEXT));
        }
    }
    types
}

/// Returns the types that the client declared, plus those of parameters with a cast such as `$1::integer`.
fn with_casts(ast: &Ast, hints: &[Option<PgType>]) -> Vec<Option<PgType>> {
    let mut types = hints.to_vec();
    let _ = walk_expressions(ast, |expr| {
        if let Expr::Cast { expr, data_type, .. } = expr
            && let Expr::Value(value) = expr.as_ref()
            && let Value::Placeholder(name) = &value.value
            && let Some(number) = name.strip_prefix('$').and_then(|number| number.parse().ok())
            && let Some(at) = usize::checked_sub(number, 1).filter(|at| *at < PARAMETERS_MAX)
            && let Ok(named) = named_type(data_type)
        {
            if types.len() <= at {
                types.resize(at + 1, None);
            }
            if let Some(place) = types.get_mut(at) {
                place.get_or_insert(PgType::of(named.oid));
            }
        }
        ControlFlow::<()>::Continue(())
    });
    types
}
