//! Executes parsed statements: passes each kind to its module.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, StringArray},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use datafusion::common::ScalarValue;
use hypertide_planner::reusable_query::single_batch;
use hypertide_runtime::{Error, Settings, TransactionStatus, settings::summarize_setting};
use hypertide_sql::parser::{
    CheckedAt, Statement, StatementEffect, current_of,
    set::{Set, SettingScope},
};
use hypertide_system_catalog::pg_catalog::dump::RESTORE_SETTING;

use super::{lock_table, prepared, query, role, transaction};
use crate::{
    Prepared, Reply, Session,
    admin::registry::is_administrative,
    ddl,
    ddl::{
        alter_table, create_table, create_table_as, drop, materialized,
        objects::{database, temporary},
        table_options,
    },
    dml::{change, copy},
    session::{
        change_setting::set_one,
        exported_snapshots,
        notifications::ChannelChange,
        roles::{check_becoming, follow_authorization},
    },
};

/// Executes a prepared statement. Unless its kind returns a reply of its own, the reply is its command tag.
///
/// The futures of all kinds are boxed: otherwise each statement would allocate and copy the state of the largest.
#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
#[expect(clippy::too_many_lines, reason = "an arm for each kind of statement")]
pub(crate) async fn run(
    session: &mut Session,
    prepared: &Prepared,
    mut values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    let Prepared { statement, sql, .. } = prepared;
    check_access(session, statement)?;
    session.note_running(prepared);
    session.log_statement(prepared);
    if let Some(literals) = prepared.literals.as_ref().filter(|own| own.may_differ(session)) {
        Box::pin(prepared::check_literals(session, prepared, literals)).await?;
    }
    session.forget_called_routines();
    if !prepared.parameter_domains.is_empty() {
        Box::pin(prepared::apply_domains(session, prepared, &mut values)).await?;
    }
    temporary::prepare_schema(session, statement).await?;
    if statement.properties().rights == CheckedAt::Command {
        Box::pin(role::named_relations::check_named_relations(session, statement)).await?;
    }
    if session.engine.catalog.image().catalog.user_types().next().is_some() {
        Box::pin(role::named_types::check_named_types(session, statement)).await?;
    }
    lock_table::lock_changed_tables(session, statement).await?;
    let mut tag = statement.properties().tag;
    match statement.as_ref() {
        Statement::Empty => return Ok(Reply::Empty),
        Statement::Set(set) => run_set(session, set).await?,
        Statement::Reset(Some(name)) => reset(session, name)?,
        Statement::Reset(None) => session.settings.reset_all(),
        Statement::Show(name) => return show(session, prepared, name.as_deref()),
        Statement::Discard => Box::pin(discard_all(session)).await?,
        Statement::DiscardSequences => session.login.taken_values.clear(),
        Statement::DiscardTemp => Box::pin(temporary::discard(session)).await?,
        Statement::Begin(modes) | Statement::StartTransaction(modes) => {
            transaction::begin(session, modes)?;
        }
        Statement::Commit { chain: true } | Statement::Rollback { chain: true } => {
            return Err(Error::unsupported("AND CHAIN"));
        }
        Statement::Commit { chain: false } => {
            if !Box::pin(transaction::commit(session)).await? {
                tag = "ROLLBACK";
            }
        }
        Statement::Rollback { chain: false } => Box::pin(transaction::rollback(session)).await,
        Statement::Savepoint(name) => Box::pin(transaction::savepoint(session, name)).await?,
        Statement::Release(name) => transaction::release(session, name)?,
        Statement::RollbackTo(name) => Box::pin(transaction::rollback_to(session, name)).await?,
        Statement::Prepare(prepare) => Box::pin(prepared::prepare(session, prepare, sql)).await?,
        Statement::Execute(name, arguments) => {
            return Box::pin(prepared::execute(session, prepared, (name, arguments), &values))
                .await;
        }
        Statement::Deallocate(Some(name)) => prepared::deallocate(session, name)?,
        Statement::Deallocate(None) => session.named.clear(),
        Statement::Analyze(tables) | Statement::Vacuum(Some(tables)) => {
            Box::pin(session.analyze(tables)).await?
        }
        Statement::Vacuum(None) => {}
        Statement::Listen(name) => {
            Box::pin(change_channels(session, ChannelChange::Listen(name.clone()))).await?
        }
        Statement::Unlisten(name) => {
            Box::pin(change_channels(session, ChannelChange::Unlisten(name.clone()))).await?
        }
        Statement::Notify(channel, payload) => {
            let statement = transaction::AtomicStatement::begin(session, true);
            let result = session.notify(channel, payload);
            Box::pin(statement.end(session, result)).await?;
        }
        Statement::Cursor(cursor) => {
            return Box::pin(query::cursor::run(session, cursor, prepared, values)).await;
        }
        Statement::Query(tree) | Statement::Explain(tree) => {
            return Box::pin(query::run(session, tree, prepared, values)).await;
        }
        Statement::Change(change) => {
            if let Some(cursor) = current_of(&change.tree) {
                return Box::pin(change::current_row::run(
                    session,
                    change.clone(),
                    cursor,
                    prepared,
                    values,
                ))
                .await;
            }
            return Box::pin(change::run(session, &change.tree, prepared, values)).await;
        }
        Statement::CopyFrom(copy) => return Box::pin(copy::from::begin(session, copy, sql)).await,
        Statement::CopyTo(copy) => return Box::pin(copy::to::run(session, copy, prepared)).await,
        Statement::Call(function) if !is_administrative(&function.name) => {
            return Box::pin(query::user_call::run(session, function, prepared, &values)).await;
        }
        Statement::Do(block) => Box::pin(query::user_call::run_block(session, block)).await?,
        Statement::Routine(statement) => Box::pin(ddl::routines::run(session, statement)).await?,
        Statement::Call(function) => {
            Box::pin(query::run_procedure(session, function, &values)).await?
        }
        Statement::Role(statement) => {
            Box::pin(role::run(session, statement)).await?;
            role::log_change(session, sql);
        }
        Statement::Database(statement) => Box::pin(database::run(session, statement)).await?,
        Statement::Object(object) => Box::pin(ddl::objects::run(session, object)).await?,
        Statement::CreateTable(create) => Box::pin(create_table::run(session, create)).await?,
        Statement::CreateTableAs(create) => {
            return Box::pin(create_table_as::run(session, create, &values, tag)).await;
        }
        Statement::AlterTable(alter) => Box::pin(alter_table::run(session, alter)).await?,
        Statement::TableOptions(options) => Box::pin(table_options::run(session, options)).await?,
        Statement::Truncate(truncate) => Box::pin(drop::truncate(session, truncate)).await?,
        Statement::LockTable(lock) => Box::pin(lock_table::run(session, lock)).await?,
        Statement::CreateView(view) => Box::pin(ddl::create_view(session, view, sql)).await?,
        Statement::RenameView(rename) => Box::pin(ddl::rename_view(session, rename)).await?,
        Statement::CreateMaterialized(new) => {
            return Box::pin(materialized::create(session, new, sql, tag)).await;
        }
        Statement::AlterMaterialized(alter) => {
            Box::pin(materialized::alter(session, alter, sql)).await?
        }
        Statement::RefreshMaterialized(view) => {
            Box::pin(materialized::refresh(session, view)).await?
        }
        Statement::CreateSequence(new) => Box::pin(ddl::create_sequence(session, new)).await?,
        Statement::AlterSequence(alter) => Box::pin(ddl::alter_sequence(session, alter)).await?,
        Statement::Drop(kind, relations) => Box::pin(drop::run(session, *kind, relations)).await?,
        Statement::Comment(comment) => Box::pin(ddl::comment(session, comment)).await?,
        Statement::Unsupported(error) => return Err(error.as_ref().clone().into()),
    }
    Ok(Reply::Done(tag.to_owned()))
}

/// Refuses statements after the login has become invalid, and one that writes in a read-only transaction.
fn check_access(session: &Session, statement: &Statement) -> Result<(), Error> {
    // Its own error comes first, whatever the state of the role.
    if matches!(statement, Statement::Unsupported(_)) {
        return Ok(());
    }
    let properties = statement.properties();
    let image = session.engine.catalog.image();
    session.check_scope(&image)?;
    session.check_login(&image)?;
    match properties.effect {
        StatementEffect::Writes(name) => session.check_writable(name),
        StatementEffect::Reads | StatementEffect::Session(_) => Ok(()),
    }
}

fn reset(session: &mut Session, name: &str) -> Result<(), Error> {
    session.check_role_change(name)?;
    session.settings.reset(name)?;
    follow_authorization(&mut session.settings, name, SettingScope::Session)
}

async fn change_channels(session: &mut Session, change: ChannelChange) -> Result<(), Error> {
    let statement = transaction::AtomicStatement::begin(session, true);
    let result = session.change_channels(change).await;
    statement.end(session, result).await
}

async fn discard_all(session: &mut Session) -> Result<(), Error> {
    session.settings.reset_all();
    session.reset_roles()?;
    session.named.clear();
    session.cursors.close_all();
    session.listener = Default::default();
    session.login.taken_values.clear();
    temporary::discard(session).await?;
    session.locks.release_session_locks().await
}

async fn run_set(session: &mut Session, set: &Set) -> Result<(), Error> {
    match set {
        Set::Nothing => {}
        Set::Constraints { names, is_deferred } => {
            Box::pin(session.set_constraints(names, *is_deferred)).await?
        }
        Set::Snapshot(name) => exported_snapshots::import(session, name)?,
        Set::Values(values, scope) => {
            for (name, value) in values {
                set_one(session, (*name, Some(value.as_str())), *scope)?;
            }
            if *scope == SettingScope::Local {
                warn_outside_block(session, "SET TRANSACTION");
            }
        }
        Set::Value(name, Some(sql), _) if name == RESTORE_SETTING => {
            Box::pin(ddl::restore_step::run(session, sql)).await?;
        }
        Set::Value(name, value, scope) => {
            // Another access node may just have changed the roles.
            if value.as_ref().is_some_and(|value| check_becoming(session, name, value).is_err()) {
                Box::pin(session.engine.catch_up()).await;
            }
            set_one(session, (name.as_str(), value.as_deref()), *scope)?;
            if *scope == SettingScope::Local {
                warn_outside_block(session, "SET LOCAL");
            }
        }
    }
    Ok(())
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

fn show(session: &Session, prepared: &Prepared, name: Option<&str>) -> Result<Reply, Error> {
    let columns: Vec<ArrayRef> = match name {
        Some(name) => vec![Arc::new(StringArray::from(vec![session.settings.show(name)?]))],
        None => {
            let (names, values): (Vec<_>, Vec<_>) = session.settings.all().unzip();
            let summaries: Vec<&str> = names.iter().map(|name| summarize_setting(name).1).collect();
            vec![
                Arc::new(StringArray::from(names)),
                Arc::new(StringArray::from(values)),
                Arc::new(StringArray::from(summaries)),
            ]
        }
    };
    let batch = RecordBatch::try_new(show_schema(name), columns)?;
    Ok(uncounted_rows(prepared, batch))
}

/// Creates a reply from a single batch. Its command tag has no number of rows.
pub(super) fn uncounted_rows(prepared: &Prepared, batch: RecordBatch) -> Reply {
    let tag = prepared.statement.properties().tag;
    Reply::Rows { schema: batch.schema(), stream: single_batch(batch), tag, counted: false }
}
