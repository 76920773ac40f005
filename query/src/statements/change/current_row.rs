//! UPDATE and DELETE with `WHERE CURRENT OF`.
//!
//! The key of the cursor's row becomes the condition. The statement also returns the new key, so that the cursor follows its row.

use std::sync::Arc;

use arrow::{array::RecordBatch, compute::concat_batches};
use datafusion::common::ScalarValue;
use futures::TryStreamExt as _;
use hypertide_sql::{
    functions::quote_identifier,
    parser::{
        RowChange, Statement, fold, one_statement, parse_expression, plain_table, table_name,
    },
};
use sqlparser::ast::{FromTable, Ident, Statement as Ast};

use crate::{
    Error, Prepared, Reply, Session,
    planner::reusable_query::single_batch,
    session::{plan_query::plan_query, resolve_table::find_named},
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
    let is_update = matches!(*change.tree, Ast::Update(_));
    let (target, has_join, condition, returning) = match &mut *change.tree {
        Ast::Update(own) => {
            (Some(&own.table), own.from.is_some(), &mut own.selection, &mut own.returning)
        }
        Ast::Delete(own) => {
            let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &own.from;
            (from.first(), own.using.is_some(), &mut own.selection, &mut own.returning)
        }
        _ => unreachable!("no other statement has the clause"),
    };
    let target = target.and_then(|target| plain_table(&target.relation));
    let (written, alias) =
        target.ok_or_else(|| Error::of("42601", "WHERE CURRENT OF needs a table"))?;
    let (schema, name) = table_name(written)?;
    let image = session.snapshot().await?.image;
    let table = find_named(&image, schema.as_deref(), &name, &session.search_path())?;
    let source = schema
        .iter()
        .chain([&name])
        .map(|part| quote_identifier(part))
        .collect::<Vec<_>>()
        .join(".");
    let alias = alias.map_or(name, fold);
    let (key, old) = session.cursors.find_mut(&cursor)?.current_key(&table).await?;
    let test = old.as_ref().map_or_else(|| "false".to_owned(), |old| key.condition(&alias, old));
    *condition = Some(parse_expression(&test)?);
    returning.get_or_insert_default().extend(key.select_items(&alias)?);
    let keyed = Prepared {
        statement: Arc::new(Statement::Change(change.clone())),
        columns: None,
        ..prepared.clone()
    };
    let rows = match Box::pin(super::run(session, &change.tree, &keyed, values.clone())).await? {
        Reply::Rows { schema, stream, .. } => {
            concat_batches(&schema, &stream.try_collect::<Vec<_>>().await?)?
        }
        repeated => return Ok(repeated),
    };
    let shown = rows.num_columns() - key.width();
    match rows.num_rows() {
        0 if key.is_primary || old.is_none() => {}
        0 => {
            let may_skip = has_join || !table.triggers.is_empty();
            let query = format!(
                "SELECT 1 FROM {source} AS {} WHERE {test} LIMIT 1",
                quote_identifier(&alias)
            );
            if !may_skip || !Box::pin(has_rows(session, &query, &values)).await? {
                return Err(unidentified("that another statement has changed"));
            }
        }
        1 => {
            let new = is_update.then(|| key.read_values(&rows, shown)).transpose()?;
            session.cursors.find_mut(&cursor)?.note_change(
                table.id,
                new.as_ref(),
                session.block.savepoint_count(),
            );
        }
        _ => return Err(unidentified("that equals another row")),
    }
    reply(prepared, &rows, shown)
}

async fn has_rows(session: &mut Session, sql: &str, values: &[ScalarValue]) -> Result<bool, Error> {
    let query = one_statement(sql)?;
    let frame = session.frame().await?;
    let plan = plan_query(&frame, &query, values).await?;
    let batches: Vec<RecordBatch> = plan.execute(&frame.ctx).await?.try_collect().await?;
    Ok(batches.iter().any(|batch| batch.num_rows() > 0))
}

/// Returns the reply with the first `shown` columns.
fn reply(prepared: &Prepared, rows: &RecordBatch, shown: usize) -> Result<Reply, Error> {
    let tag = prepared.statement.properties().tag;
    if shown == 0 {
        return Ok(Reply::Done(format!("{tag} {}", rows.num_rows())));
    }
    let rows = rows.project(&Vec::from_iter(0..shown))?;
    if prepared.columns.is_some() {
        prepared.check_result(&rows.schema())?;
    }
    Ok(Reply::Rows { schema: rows.schema(), stream: single_batch(rows), tag, counted: true })
}

fn unidentified(row: &str) -> Error {
    Error::unsupported(format_args!("WHERE CURRENT OF for a row {row}"))
        .with_hint("Give the table a primary key.")
}
