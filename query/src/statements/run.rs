//! Executes parsed statements: passes each kind to its module.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, StringArray},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::common::ScalarValue;
use hypertide_sql::{
    binder::statement::first_change,
    parser::{
        Statement, fold,
        set::{Set, SettingScope},
        table_name, unsupported_statement,
    },
};
use sqlparser::ast::{Ident, ObjectType, Statement as Ast};

use super::{
    change, copy,
    ddl::{
        self, alter_table, create_table,
        drop::{self, DropOptions},
        table_options,
    },
    prepared, query, role, transaction,
};
use crate::{
    Error, Prepared, Reply, Session, Settings, TransactionStatus,
    access::{Object, Right, tag_for_superusers},
    admin::call,
    planner::reusable_query::single_batch,
    session::{change_setting::set_one, exported_snapshots, roles::follow_authorization},
};

/// Executes a prepared statement.
///
/// The futures of all kinds are boxed: otherwise each statement would allocate and copy the state of the largest.
pub(crate) async fn run(
    session: &mut Session,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    check_access(session, &prepared.statement)?;
    if let Some(change) = change_of(&prepared.statement) {
        session.check_writable(change)?;
    }
    session.note_running(prepared);
    match prepared.statement.as_ref() {
        Statement::Empty => Ok(Reply::Empty),
        Statement::Set(set) => run_set(session, set),
        Statement::Reset(name) => {
            match name {
                Some(name) => {
                    session.settings.reset(name)?;
                    follow_authorization(&mut session.settings, name, SettingScope::Session)?;
                }
                None => session.settings.reset_all(),
            }
            Ok(Reply::Done("RESET".into()))
        }
        Statement::Show(name) => show(session, name.as_deref()),
        Statement::Discard => {
            session.settings.reset_all();
            session.reset_roles()?;
            session.named.clear();
            session.taken_values.clear();
            Ok(Reply::Done("DISCARD ALL".into()))
        }
        Statement::DiscardSequences => {
            session.taken_values.clear();
            Ok(Reply::Done("DISCARD SEQUENCES".into()))
        }
        Statement::Copy(copy) if copy.from => {
            Box::pin(copy::from::begin(session, copy, &prepared.sql)).await
        }
        Statement::Copy(copy) => Box::pin(copy::to::run(session, copy)).await,
        Statement::TableOptions(options) => Box::pin(table_options::run(session, options)).await,
        Statement::Role(statement) => Box::pin(role::run(session, statement)).await,
        Statement::Definition(definition) => {
            Box::pin(ddl::run(session, definition, &prepared.sql, &values)).await
        }
        Statement::Sql(ast) => run_sql(session, ast, prepared, values).await,
    }
}

/// Refuses a statement that is not supported, or that the session's role may not run.
fn check_access(session: &Session, statement: &Statement) -> Result<(), Error> {
    let superuser_tag = tag_for_superusers(statement)?;
    let image = session.engine.catalog.image();
    session.check_login(&image)?;
    match superuser_tag {
        Some(tag) => session.rights(&image)?.check(Right::Define, Object::Statement(tag)),
        None => Ok(()),
    }
}

/// Returns the command tag of a statement that a read-only transaction refuses.
fn change_of(statement: &Statement) -> Option<&'static str> {
    let ast = match statement {
        Statement::Copy(copy) => return copy.from.then_some("COPY FROM"),
        Statement::TableOptions(_) => return Some("ALTER TABLE"),
        Statement::Role(statement) => return Some(statement.tag()),
        Statement::Definition(definition) => return Some(definition.tag()),
        Statement::Sql(ast) => ast.as_ref(),
        _ => return None,
    };
    if let Some(change) = first_change(ast) {
        return Some(change::command_of(change).0.trim_end_matches(" 0"));
    }
    Some(match ast {
        Ast::AlterTable(_) => "ALTER TABLE",
        Ast::CreateTable(_) => "CREATE TABLE",
        Ast::CreateIndex(_) => "CREATE INDEX",
        Ast::CreateExtension(_) => "CREATE EXTENSION",
        Ast::Drop { object_type: ObjectType::Table, .. } => "DROP TABLE",
        Ast::Drop { object_type: ObjectType::View, .. } => "DROP VIEW",
        Ast::Drop { object_type: ObjectType::Sequence, .. } => "DROP SEQUENCE",
        Ast::Truncate(_) => "TRUNCATE TABLE",
        _ => return None,
    })
}

async fn run_sql(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    match ast {
        _ if first_change(ast).is_some() => {
            Box::pin(change::run(session, ast, prepared, values)).await
        }
        Ast::Query(_) | Ast::Explain { .. } => {
            Box::pin(query::run(session, ast, prepared, values)).await
        }
        _ => Box::pin(run_utility(session, ast, prepared, values)).await,
    }
}

/// Runs a statement that is neither a query nor a change of rows.
async fn run_utility(
    session: &mut Session,
    ast: &Ast,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    let done = |tag: &str| Ok(Reply::Done(tag.to_owned()));
    match ast {
        Ast::StartTransaction { modes, begin, .. } => {
            transaction::begin(session, modes, if *begin { "BEGIN" } else { "START TRANSACTION" })
        }
        Ast::Commit { chain: false, .. } => transaction::commit(session).await,
        Ast::Rollback { chain: false, savepoint: None } => Ok(transaction::rollback(session).await),
        Ast::Rollback { savepoint: Some(name), .. } => {
            transaction::rollback_to(session, name).await
        }
        Ast::Savepoint { name } => transaction::savepoint(session, name),
        Ast::ReleaseSavepoint { name } => transaction::release(session, name),
        Ast::AlterTable(alter) => alter_table::run(session, alter).await,
        Ast::CreateTable(create) => create_table::run(session, create).await,
        Ast::Drop { object_type, if_exists, names, cascade, .. } => {
            drop::run(
                session,
                *object_type,
                names,
                DropOptions { if_exists: *if_exists, cascade: *cascade },
            )
            .await
        }
        Ast::Truncate(truncate) => drop::truncate(session, truncate).await,
        Ast::CreateIndex(index) => create_table::create_index(session, index).await,
        Ast::CreateExtension(extension) => create_extension(session, &extension.name),
        Ast::Call(function) => {
            call::procedure(session, function, &values).await?;
            done("CALL")
        }
        Ast::Analyze(_) => done("ANALYZE"),
        Ast::Vacuum(_) => done("VACUUM"),
        Ast::UNLISTEN { .. } => done("UNLISTEN"),
        Ast::Close { .. } => done("CLOSE CURSOR"),
        Ast::Prepare { name, data_types, statement } => {
            let part = (statement.as_ref(), &prepared.sql);
            prepared::prepare(session, name, data_types, part).await
        }
        Ast::Execute { name: Some(name), parameters, .. } => {
            let name = table_name(name)?.1;
            prepared::execute(session, &name, parameters, &values).await
        }
        Ast::Deallocate { name, .. } => prepared::deallocate(session, &fold(name)),
        other => Err(unsupported_statement(other).into()),
    }
}

/// Runs CREATE EXTENSION. The extensions that scripts for TimescaleDB create always exist, so that it only gives a
/// notice.
fn create_extension(session: &mut Session, name: &Ident) -> Result<Reply, Error> {
    let name = fold(name);
    if !["timescaledb", "plpgsql"].contains(&name.as_str()) {
        return Err(Error::of("0A000", format_args!("extension \"{name}\" is not available")));
    }
    let message = format_args!("extension \"{name}\" already exists, skipping");
    session.notice("NOTICE", "42710", message);
    Ok(Reply::Done("CREATE EXTENSION".into()))
}

fn run_set(session: &mut Session, set: &Set) -> Result<Reply, Error> {
    match set {
        Set::Nothing => {}
        Set::Snapshot(name) => exported_snapshots::import(session, name)?,
        Set::Values(values, scope) => {
            for (name, value) in values {
                set_one(session, (*name, Some(value.as_str())), *scope)?;
            }
            if *scope == SettingScope::Local {
                warn_outside_block(session, "SET TRANSACTION");
            }
        }
        Set::Value(name, value, scope) => {
            set_one(session, (name.as_str(), value.as_deref()), *scope)?;
            if *scope == SettingScope::Local {
                warn_outside_block(session, "SET LOCAL");
            }
        }
    }
    Ok(Reply::Done("SET".into()))
}

fn warn_outside_block(session: &mut Session, what: &str) {
    if session.status() == TransactionStatus::Idle {
        let message = format_args!("{what} can only be used in transaction blocks");
        session.notice("WARNING", "25P01", message);
    }
}

/// Result columns of SHOW.
pub(crate) fn show_schema(name: Option<&str>) -> SchemaRef {
    let text = |name: String| Field::new(name, DataType::Utf8, true);
    let fields = match name {
        Some(name) => vec![text(Settings::shown_name(name))],
        None => ["name", "setting", "description"].map(|name| text(name.to_owned())).to_vec(),
    };
    Arc::new(Schema::new(fields))
}

fn show(session: &Session, name: Option<&str>) -> Result<Reply, Error> {
    let columns: Vec<ArrayRef> = match name {
        Some(name) => vec![Arc::new(StringArray::from(vec![session.settings.show(name)?]))],
        None => {
            let (names, values): (Vec<_>, Vec<_>) = session.settings.all().unzip();
            let empty = vec![""; names.len()];
            vec![
                Arc::new(StringArray::from(names)),
                Arc::new(StringArray::from(values)),
                Arc::new(StringArray::from(empty)),
            ]
        }
    };
    let batch = RecordBatch::try_new(show_schema(name), columns)?;
    Ok(rows(batch, "SHOW", false))
}

/// Creates a reply from a single batch.
pub(crate) fn rows(batch: RecordBatch, tag: &'static str, counted: bool) -> Reply {
    let schema = batch.schema();
    Reply::Rows { schema, stream: single_batch(batch), tag, counted }
}
