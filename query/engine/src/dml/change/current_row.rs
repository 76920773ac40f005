//! UPDATE and DELETE with `WHERE CURRENT OF`.
//!
//! The present key of the cursor's row becomes the condition.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use datafusion::common::ScalarValue;
use futures::TryStreamExt as _;
use hypertide_meta::catalog::Table;
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::{quote_identifier, quote_literal},
    parser::{
        RowChange, Statement, fold, one_statement, parse_expression, plain_table, table_name,
    },
    pg_types::{
        catalog::{catalog, resolve_operator},
        pg_type::PgType,
        text_output::TextStyle,
    },
};
use hypertide_write::{
    kept_rows::KeptRows,
    row_moves::{RowIdentity, equal_rows},
};
use sqlparser::ast::{FromTable, Ident, Statement as Ast};

use crate::{
    Prepared, Reply, Session,
    session::{
        Frame, plan_query::plan_query, resolve_table::find_named, write_id::IdentifiedWrites,
    },
};

/// Changes the current row of a cursor. A cursor lives in a transaction block, so an error after the change undoes it.
pub(crate) async fn run(
    session: &mut Session,
    mut change: RowChange,
    cursor: &Ident,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    let cursor = session.cursor_named(cursor, &values)?;
    let (target, has_join, condition) = match &mut *change.tree {
        Ast::Update(own) => (Some(&own.table), own.from.is_some(), &mut own.selection),
        Ast::Delete(own) => {
            let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &own.from;
            (from.first(), own.using.is_some(), &mut own.selection)
        }
        _ => unreachable!("no other statement has the clause"),
    };
    let target = target.and_then(|target| plain_table(&target.relation));
    let (written, alias) =
        target.ok_or_else(|| Error::of("42601", "WHERE CURRENT OF needs a table"))?;
    let (schema, name) = table_name(written)?;
    let frame = session.frame().await?;
    let table = find_named(&frame.snapshot.image, schema.as_deref(), &name, &frame.path)?;
    let alias = quote_identifier(&alias.map_or(name, fold)).into_owned();
    let test = Box::pin(identify_row(session, frame, &cursor, &table, &alias)).await?;
    *condition = Some(parse_expression(test.as_deref().unwrap_or("false"))?);
    let keyed = Prepared {
        statement: Arc::new(Statement::Change(change.clone())),
        is_rewritten: true,
        ..prepared.clone()
    };
    let reply = Box::pin(super::run(session, &change.tree, &keyed, values.clone())).await?;
    if session.block.identified.as_ref().is_some_and(IdentifiedWrites::is_repetition) {
        return Ok(reply);
    }
    let (reply, count) = count_rows(session, reply).await?;
    if count > 1 {
        return Err(equal_rows());
    }
    if let Some(test) = test.filter(|_| count == 0) {
        let may_skip = has_join || !table.triggers.is_empty();
        let [schema, name] = [&table.schema, &table.name].map(|part| quote_identifier(part));
        let query = format!("SELECT 1 FROM {schema}.{name} AS {alias} WHERE {test} LIMIT 1");
        if !may_skip || !Box::pin(has_rows(session, &query, &values)).await? {
            return Err(Error::of(
                "40001",
                format_args!(
                    "the current row of cursor \"{cursor}\" was changed or deleted concurrently"
                ),
            )
            .with_hint("Declare the cursor with FOR UPDATE."));
        }
    }
    Ok(reply)
}

/// Returns the condition for the current row; `None` if the transaction has deleted that row.
async fn identify_row(
    session: &mut Session,
    frame: Frame,
    cursor: &str,
    table: &Table,
    alias: &str,
) -> Result<Option<String>, Error> {
    let (key, returned) = session.cursors.find_mut(cursor)?.current_key(table).await?;
    let identity = RowIdentity::of(table);
    if !identity.matches(&key.identity) {
        return Err(Error::of(
            "55006",
            format_args!("table \"{}\" was altered while cursor \"{cursor}\" was open", table.name),
        ));
    }
    session.warn_of_unlocked_row(cursor, &key, &frame)?;
    let stored = key.stored_values(&frame, &returned)?;
    let present = match session.block.writer() {
        Some(writer) => writer.row_moves.follow(&identity, stored, key.first_write)?,
        None => Some(stored),
    };
    Ok(present.map(|values| {
        let tests = identity.columns.iter().zip(&values);
        Vec::from_iter(tests.map(|(column, value)| test_column(&frame, alias, column, value)))
            .join(" AND ")
    }))
}

/// Returns the condition that a column has a value. Texts of the default style mean the same in every session.
fn test_column(frame: &Frame, alias: &str, column: &Column, value: &ArrayRef) -> String {
    let name = format!("{alias}.{}", quote_identifier(&column.name));
    let pg_type = PgType::of_column(column.column_type);
    let element = catalog().element_of(pg_type).unwrap_or(pg_type);
    match frame
        .user_types()
        .value_text(value, pg_type, TextStyle::default())
        .as_deref()
        .map(quote_literal)
    {
        None => format!("{name} IS NULL"),
        Some(text) if resolve_operator("=", Some(element), element).is_ok() => {
            format!("{name} = {text}")
        }
        Some(text) => format!("{name}::text = {text}"),
    }
}

/// Returns the reply of a change with the number of its rows.
async fn count_rows(session: &Session, reply: Reply) -> Result<(Reply, usize), Error> {
    match reply {
        Reply::Rows { schema, mut stream, tag, counted } => {
            let rows = KeptRows::collect(session.engine.row_limit(), &mut stream).await?;
            let count = rows.count();
            Ok((Reply::Rows { stream: rows.result_stream(&schema), schema, tag, counted }, count))
        }
        Reply::Done(tag) => {
            let count = tag.rsplit(' ').next().and_then(|count| count.parse().ok());
            Ok((Reply::Done(tag), count.expect("the tag of a change ends with its count")))
        }
        Reply::Empty | Reply::CopyIn(_) | Reply::CopyOut { .. } => {
            unreachable!("a change has rows or a tag")
        }
    }
}

async fn has_rows(session: &mut Session, sql: &str, values: &[ScalarValue]) -> Result<bool, Error> {
    let query = one_statement(sql)?;
    let frame = session.frame().await?;
    let plan = plan_query(&frame, &query, values).await?;
    let batches: Vec<RecordBatch> = plan.execute(&frame.ctx).await?.try_collect().await?;
    Ok(batches.iter().any(|batch| batch.num_rows() > 0))
}
