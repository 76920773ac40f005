//! Writes record batches from a client, such as Flight sends them, as one statement. Columns are matched by name and
//! cast.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch},
    compute::cast,
    datatypes::{DataType, Schema},
};
use datafusion::execution::SendableRecordBatchStream;
use futures::{StreamExt as _, TryStreamExt as _};
use hypertide_meta::catalog::{LockMode, Table};
use hypertide_proto::schema::{Column, ColumnType};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::functions::io::assign;
use hypertide_storage::batch::{DICTIONARY_ENTRIES_MAX, encode, texts_type};
use hypertide_system_catalog::user_types::read_labels;
use hypertide_write::{batches::join_batches, stored_rows::stored_rows};
use sqlparser::ast::Expr;
use xxhash_rust::xxh3::Xxh3;

use super::{
    insert::fill,
    insert_sink::{ExistingKeys, put_loaded},
    unique_keys::{self, TableKeys},
};
use crate::{
    Session,
    session::{
        Frame,
        resolve_table::{check_writable, default_of, find_named, for_writers},
        write_id::IdentifiedWrites,
    },
    triggers::loaded_rows::LoadedRows,
};

/// Batches with fewer rows are joined with the next ones.
const JOINED_ROWS_MIN: usize = 8192;
/// Maximum size of batches to which further ones are joined, in bytes.
const JOINED_BYTES_MAX: usize = 4 << 20;

/// Appends batches to a table; returns the number of rows.
pub(crate) async fn ingest(
    session: &mut Session,
    schema: &str,
    table: &str,
    rows: SendableRecordBatchStream,
    existing: ExistingKeys,
) -> Result<u64, Error> {
    let schema = Some(schema).filter(|schema| !schema.is_empty());
    session.check_locks()?;
    session.lock_named(schema, table, LockMode::RowExclusive).await?;
    let mut identified = session.take_write_id()?;
    let mut writer = session.take_writer()?;
    let mut snapshot = session.fresh_snapshot().await?;
    snapshot.own = writer.written();
    let frame = session.frame_of(snapshot)?;
    let path = &session.search_path();
    let table = for_writers(find_named(&frame.snapshot.image, schema, table, path)?);
    check_writable(&frame, Right::Insert, &table)?;
    let (mut count, mut content) = (0, Xxh3::new());
    let catalog = &frame.snapshot.image.catalog;
    if let Some(writes) = &mut identified {
        writes.add_target(catalog, &table.schema, &table.name);
        writes.detect_repetition(catalog);
    }
    let deadline = session.deadline();
    let hashed =
        identified.is_some().then(|| repeatable_columns(&table, &rows.schema())).transpose()?;
    let given: Vec<usize> = rows
        .schema()
        .fields()
        .iter()
        .filter_map(|field| table.columns.position(field.name()))
        .collect();
    let mut loaded = LoadedRows::new(session, &frame, &table, &given).await?;
    loaded.existing = existing;
    let mut rows = join_batches(rows.err_into().boxed(), JOINED_ROWS_MIN, JOINED_BYTES_MAX);
    while let Some(batch) = rows.try_next().await? {
        let batch = fitted(&frame, &table, &loaded, &batch).await?;
        if let Some(hashed) = &hashed {
            content.update(&encode(&stored_rows(&batch.project(hashed)?)?)?.hash.to_be_bytes());
        }
        count += batch.num_rows() as u64;
        if !identified.as_ref().is_some_and(IdentifiedWrites::is_repetition)
            && let Some(batch) = loaded.pass(&frame, batch).await?
        {
            let written = put_loaded(&frame, &table, &mut writer, batch, deadline, existing).await;
            written.or_else(|error| excuse_repetition(&frame, identified.as_mut(), error))?;
        }
    }
    let identified = identified.map(|writes| writes.with_statement(content.digest128()));
    loaded.end_write(session, writer, count, identified).await
}

/// Runs [`Session::find_keys`].
pub(crate) async fn find_keys(
    session: &mut Session,
    schema: &str,
    table: &str,
    rows: &RecordBatch,
) -> Result<[RecordBatch; 2], Error> {
    let mut writer = session.take_writer()?;
    let snapshot = session.fresh_snapshot().await?;
    let frame = session.frame_of(snapshot)?;
    let table = find_named(&frame.snapshot.image, Some(schema), table, &session.search_path())?;
    check_writable(&frame, Right::Insert, &table)?;
    let all = Vec::from_iter(0..table.columns.columns.len());
    let loaded = LoadedRows::new(session, &frame, &table, &all).await?;
    let rows = unique_keys::plain(&table, &fitted(&frame, &table, &loaded, rows).await?)?;
    let keys = TableKeys::new(&frame, &table).await?;
    let found = unique_keys::existing(&frame, &keys, &mut writer, &rows).await?;
    session.end_write(writer, 0, None).await.map(|_| [rows, found])
}

/// Returns the positions of the columns that have the same values in a retry: all but those that a computed default fills.
fn repeatable_columns(table: &Table, sent: &Schema) -> Result<Vec<usize>, Error> {
    let mut positions = Vec::new();
    for (position, column) in table.columns.columns.iter().enumerate() {
        if sent.column_with_name(&column.name).is_some()
            || matches!(default_of(column)?, None | Some(Expr::Value(_)))
        {
            positions.push(position);
        }
    }
    Ok(positions)
}

/// Returns the error of a batch, unless its keys exist because a transaction with the same write id has committed meanwhile.
pub(crate) fn excuse_repetition(
    frame: &Frame,
    identified: Option<&mut IdentifiedWrites>,
    error: Error,
) -> Result<(), Error> {
    let image = frame.engine.catalog.image();
    let is_repetition = error.state.0 == "23505"
        && identified.is_some_and(|writes| writes.detect_repetition(&image.catalog));
    if is_repetition { Ok(()) } else { Err(error) }
}

/// Converts a batch to exactly the columns of the table.
async fn fitted(
    frame: &Frame,
    table: &Arc<Table>,
    loaded: &LoadedRows,
    batch: &RecordBatch,
) -> Result<RecordBatch, Error> {
    let schema = batch.schema();
    for field in schema.fields() {
        if table.columns.column(field.name()).is_none() {
            return Err(Error::no_column(field.name(), &table.name));
        }
    }
    let mut columns = Vec::with_capacity(table.columns.columns.len());
    for (at, column) in table.columns.columns.iter().enumerate() {
        columns.push(match batch.column_by_name(&column.name) {
            Some(array)
                if table.columns.has_row_expressions()
                    || !table.triggers.is_empty()
                    || table.security.is_enabled
                    || loaded.is_row_by_row()
                    || column.column_type.enum_oid().is_some() =>
            {
                let values = assign(array, column, frame.text_style())?;
                read_labels(values, frame.user_types().enum_of(column)?.as_ref())?
            }
            Some(array) => match texts(array, column)? {
                Some(texts) => texts,
                None => assign(array, column, frame.text_style())?,
            },
            None => match loaded.late_default(table, at, batch.num_rows()) {
                Some(nulls) => nulls,
                None => fill(frame, column, batch.num_rows()).await?,
            },
        });
    }
    let schema = table.columns.to_arrow();
    let fields = schema.fields().iter().zip(&columns);
    let fields = fields
        .map(|(field, array)| field.as_ref().clone().with_data_type(array.data_type().clone()));
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields.collect::<Vec<_>>())), columns)?)
}

/// Keeps the dictionary of a text column, which makes writing cheaper; returns `None` for all other columns.
fn texts(array: &ArrayRef, column: &Column) -> Result<Option<ArrayRef>, Error> {
    let Some(dictionary) = array.as_any_dictionary_opt() else { return Ok(None) };
    let entries = dictionary.values();
    let fits = matches!(column.column_type, ColumnType::Text | ColumnType::UNLIMITED_VARCHAR)
        && *entries.data_type() == DataType::Utf8
        && entries.null_count() == 0
        && entries.len() <= DICTIONARY_ENTRIES_MAX;
    Ok(if fits { Some(cast(array, &texts_type())?) } else { None })
}
