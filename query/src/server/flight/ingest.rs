//! Bulk ingest: appends record batches to a table in one statement, and creates the table if the client asks for it.
//!
//! An ingest that names no transaction commits by itself, as Flight SQL demands. It joins the transaction of its connection if
//! that has changed the table's definition or truncated it: outside, it would not find the table, or COMMIT would discard its
//! rows. ADBC's driver never names its transaction, which must not take the ingest for a write of others. Its ingest also
//! joins a transaction that has written to a parent of the table, or may have freed some of its keys.

use std::sync::Arc;

use arrow::datatypes::{Schema, SchemaRef};
use arrow_flight::sql::{CommandStatementIngest, TableExistsOption, TableNotExistOption};
use datafusion::{
    error::DataFusionError, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{TryStreamExt, stream};
use hypertide_distributed::TableUses;
use hypertide_engine::Session;
use hypertide_meta::catalog::{Reject, TEMP_SCHEMA};
use hypertide_proto::schema::ColumnType;
use hypertide_runtime::{Error, SqlState, metrics};
use hypertide_sql::quoting::{qualified, quoted};
use tonic::metadata::MetadataMap;

use super::{
    input::plain_type,
    session_options::{DATABASE_HEADER, SessionOptions},
    sessions::{CallSession, SESSION_HEADER, Sessions},
    statement,
};

/// Schema used if the client names none.
const DEFAULT_SCHEMA: &str = "public";
/// Option with the number of rows that the client will send. Arrow's Rust client ends its stream regularly when its source
/// fails, so only this number tells a part from the whole.
const ROWS_OPTION: &str = "hypertide.rows";

/// Runs an ingest and returns the number of rows.
pub(super) async fn run(
    sessions: &Sessions,
    headers: &MetadataMap,
    mut command: CommandStatementIngest,
    rows: SendableRecordBatchStream,
) -> Result<i64, Error> {
    let headers = &with_database(headers, &command)?;
    if command.temporary {
        command.schema = Some(TEMP_SCHEMA.to_owned());
    }
    let rows = match command.options.get(ROWS_OPTION) {
        Some(announced) => require_rows(rows, announced)?,
        None => rows,
    };
    if command.schema.as_ref().is_none_or(String::is_empty) {
        command.schema = SessionOptions::of_call(headers)?.schema();
    }
    let transaction = command.transaction_id.as_deref().unwrap_or_default();
    let joined = match transaction.is_empty() && !headers.contains_key(SESSION_HEADER) {
        true => sessions.transaction_of_ingest(headers, schema_of(&command), &command.table)?,
        false => None,
    };
    let transaction = joined.as_ref().map_or(transaction, |id| id.as_bytes());
    let session = statement::session(sessions, headers, transaction).await?;
    let reads = sessions.reads_of_driver(headers)?.filter(|_| !session.is_named());
    if reads.is_some() {
        sessions.suspend_transaction_for(&session, schema_of(&command), &command.table)?;
    }
    let count =
        statement::while_wanted(session.deadline(), append(session, command, rows, reads)).await?;
    metrics::statement_succeeded();
    Ok(i64::try_from(count).unwrap_or(i64::MAX))
}

/// Returns the headers of a call with the database that its command names.
fn with_database(
    headers: &MetadataMap,
    command: &CommandStatementIngest,
) -> Result<MetadataMap, Error> {
    let mut headers = headers.clone();
    if let Some(name) = command.catalog.as_ref().filter(|name| !name.is_empty()) {
        let value = name.parse().map_err(|_| Reject::UnknownDatabase(name.clone()))?;
        headers.insert(DATABASE_HEADER, value);
    }
    Ok(headers)
}

/// Makes a stream end with an error unless it has the announced number of rows.
fn require_rows(
    rows: SendableRecordBatchStream,
    announced: &str,
) -> Result<SendableRecordBatchStream, Error> {
    let announced: usize = announced.parse().map_err(|_| {
        Error::of("22023", format!("invalid value for option {ROWS_OPTION}: \"{announced}\""))
    })?;
    let schema = rows.schema();
    let counted = stream::try_unfold((rows, 0), move |(mut rows, count)| async move {
        match rows.try_next().await? {
            Some(batch) => {
                let count = count + batch.num_rows();
                Ok(Some((batch, (rows, count))))
            }
            None if count == announced => Ok(None),
            None => {
                let message = format!("the ingest announced {announced} rows, but has {count}");
                Err(DataFusionError::from(Error::of("22000", message)))
            }
        }
    });
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, counted)))
}

async fn append(
    mut session: CallSession,
    command: CommandStatementIngest,
    rows: SendableRecordBatchStream,
    reads_of_driver: Option<Arc<TableUses>>,
) -> Result<u64, Error> {
    let definitions = plan_table(&session, &command, &rows.schema()).await?;
    let before = session.engine().catalog.image();
    session.forbid_fences(reads_of_driver.is_some());
    if !definitions.is_empty() {
        session.begin_together();
    }
    let writing = async {
        for sql in &definitions {
            run_statement(&mut session, sql).await?;
        }
        session
            .ingest(
                schema_of(&command),
                &command.table,
                rows,
                hypertide_engine::ExistingKeys::Refuse,
            )
            .await
    };
    let count = writing.await;
    session.end_together().await?;
    if let (Some(reads), Ok(count)) = (reads_of_driver, &count)
        && let Some(table) = before.catalog.table_named(schema_of(&command), &command.table)
    {
        if !definitions.is_empty() {
            reads.pass_own_replacement(table);
        }
        let after = session.engine().catalog.image();
        if let Some(commit) = after
            .catalog
            .chunks_of(table.id)
            .map(|chunk| chunk.last_csn)
            .find(|csn| csn.index() == session.last_index())
        {
            reads.pass_own_commit(table.id, commit, *count, &before.catalog, &after.catalog);
        }
    }
    session.end().await;
    count
}

fn schema_of(command: &CommandStatementIngest) -> &str {
    command.schema.as_deref().filter(|name| !name.is_empty()).unwrap_or(DEFAULT_SCHEMA)
}

/// Returns the statements that make the table, or an error, as the client's options demand for existing and missing tables.
async fn plan_table(
    session: &Session,
    command: &CommandStatementIngest,
    columns: &SchemaRef,
) -> Result<Vec<String>, Error> {
    let schema = schema_of(command);
    let table = &command.table;
    let options = command.table_definition_options.unwrap_or_default();
    let image = statement::image(session.engine()).await?;
    if image.catalog.table_named(schema, table).is_none() {
        if options.if_not_exist() != TableNotExistOption::Create {
            return Err(Error::no_relation(table));
        }
        return Ok(vec![create_table(schema, table, columns)?]);
    }
    let write_id = session.pending_write_id().or(session.taken_write_id());
    let is_repetition = write_id.is_some_and(|id| image.catalog.write(id).is_some());
    match options.if_exists() {
        // Without an option, an ingest appends.
        TableExistsOption::Append | TableExistsOption::Unspecified => Ok(Vec::new()),
        // The first attempt has created the table.
        TableExistsOption::Fail if is_repetition => Ok(Vec::new()),
        TableExistsOption::Fail => {
            Err(Error::new(SqlState("42P07"), format!("relation \"{table}\" already exists")))
        }
        TableExistsOption::Replace => Ok(vec![
            format!("DROP TABLE {}", qualified(schema, table)),
            create_table(schema, table, columns)?,
        ]),
    }
}

async fn run_statement(session: &mut Session, sql: &str) -> Result<(), Error> {
    let statement = session.prepare(sql, &[]).await?;
    session.execute(&statement, Vec::new()).await?;
    Ok(())
}

/// Returns the CREATE TABLE statement for batches with these columns.
fn create_table(schema: &str, table: &str, columns: &Schema) -> Result<String, Error> {
    let columns = columns.fields().iter().map(|field| {
        let plain = field.as_ref().clone().with_data_type(plain_type(field.data_type()).clone());
        let column = ColumnType::of_field(&plain).map(ColumnType::without_enum).ok_or_else(|| {
            let (name, data_type) = (field.name(), field.data_type());
            let message = format!(
                "column \"{name}\" has the Arrow type {data_type}, which has no matching SQL type"
            );
            Error::new(SqlState("0A000"), message)
        })?;
        let null = if field.is_nullable() { "" } else { " NOT NULL" };
        Ok(format!("{} {column}{null}", quoted(field.name())))
    });
    let columns = columns.collect::<Result<Vec<_>, Error>>()?.join(", ");
    Ok(format!("CREATE TABLE {} ({columns})", qualified(schema, table)))
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{DataType, Field, TimeUnit};

    use super::*;

    #[test]
    fn tables_are_made_from_arrow_columns() {
        let time = DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into()));
        let place = DataType::Dictionary(Box::new(DataType::Int32), Box::new(DataType::Utf8));
        let columns = Schema::new(vec![
            Field::new("time", time, false),
            Field::new("a\"b", place, true),
            Field::new("x", DataType::Float64, true),
        ]);
        assert_eq!(
            create_table("public", "t", &columns).unwrap(),
            "CREATE TABLE \"public\".\"t\" (\"time\" timestamp with time zone NOT NULL, \
             \"a\"\"b\" text, \"x\" double precision)"
        );
        let list = DataType::new_list(DataType::Int32, true);
        let columns = Schema::new(vec![Field::new("l", list, true)]);
        assert_eq!(create_table("public", "t", &columns).unwrap_err().state, SqlState("0A000"));
    }
}
