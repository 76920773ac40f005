//! CREATE TABLE AS and SELECT INTO. The table and its rows are committed together.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Command, RelationHeader, Table};
use hypertide_proto::schema::{Column, TableSchema};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{lost_domain_warning, statement::Insertion, tree::BoundQuery},
    parser::definition::CreateTableAs,
    pg_types::catalog::format_type,
};

use super::{
    column_names, create_table::check_schema, new_or_skip, table_options::CreationOptions,
};
use crate::{
    Reply, Session,
    admin::hypertables::create_hypertable::changed_table,
    dml::{change::TableChange, insert},
    routines::plan_calls::compute_ahead,
    session::{Frame, plan_query},
    statements::transaction::AtomicStatement,
};

/// Runs the statement. `values` are those of its parameters, and `tag` is its command tag if it copies no rows.
pub(crate) async fn run(
    session: &mut Session,
    create: &CreateTableAs,
    values: &[ScalarValue],
    tag: &str,
) -> Result<Reply, Error> {
    let frame = &session.frame().await?;
    refuse_write_id(session, "CREATE TABLE AS")?;
    let options = CreationOptions::of_table(&create.options, create.is_unlogged)?;
    if options.makes_hypertable {
        return Err(Error::unsupported("CREATE TABLE AS for a hypertable"));
    }
    // The query is bound first, since the new table could hide one that it reads.
    let (mut query, _) =
        plan_query::bind_defining_query(frame, &create.query, frame.declared_parameters()).await?;
    let Some(RelationHeader { schema, name, owner }) =
        new_or_skip(session, frame, &create.name, create.if_not_exists)?
    else {
        return Ok(Reply::Done(tag.into()));
    };
    let columns = columns_of(frame, &query, &create.columns)?;
    let command = Command::CreateTable { schema, name, owner, columns, if_not_exists: false };
    let statement = AtomicStatement::begin(session, create.with_data || options.has_commands());
    let result = async {
        let (table, _) = changed_table(session.propose(command).await?)?;
        options.apply(session, &table).await?;
        match create.with_data {
            true => {
                compute_ahead(session, frame, &mut query, values).await?;
                fill_table(session, frame, table, query, values).await.map(Some)
            }
            false => Ok(None),
        }
    };
    let result = Box::pin(result).await;
    let rows = statement.end(session, result).await?;
    Ok(Reply::Done(rows.map_or_else(|| tag.into(), |rows| format!("SELECT {rows}"))))
}

/// Refuses a statement that fills a table as the first write under a write id: its repetition would not be detected.
pub(super) fn refuse_write_id(session: &mut Session, statement: &str) -> Result<(), Error> {
    if session.block.identified.is_none() && session.take_write_id()?.is_some() {
        return Err(Error::unsupported(format_args!("hypertide.write_id for {statement}")));
    }
    Ok(())
}

/// Returns the columns of a table for the rows of a query. The first ones get these names.
pub(super) fn columns_of(
    frame: &Frame,
    query: &BoundQuery,
    names: &[String],
) -> Result<TableSchema, Error> {
    let columns =
        column_names(&query.output, names)?.into_iter().zip(&query.output).map(|(name, column)| {
            let unsupported = || {
                Error::unsupported(format_args!("a column of type {}", format_type(column.pg_type)))
            };
            Ok(Column::new(
                &name,
                frame.user_types().to_column(column.pg_type).ok_or_else(unsupported)?,
            ))
        });
    let mut columns = TableSchema::of(columns.collect::<Result<_, Error>>()?);
    for (at, column) in columns.columns.iter_mut().enumerate() {
        column.domain = query
            .domains
            .get(&at)
            .and_then(|own| frame.snapshot.image.catalog.column_domain(own.oid));
    }
    check_schema(&columns)?;
    if !query.lost_domains.is_empty() {
        frame.warn(lost_domain_warning("a new column"));
    }
    Ok(columns)
}

/// Writes the rows of a query to a table with its columns, and returns their number.
pub(super) async fn fill_table(
    session: &mut Session,
    frame: &Frame,
    mut table: Table,
    query: BoundQuery,
    values: &[ScalarValue],
) -> Result<u64, Error> {
    // The values have their domains already. An outer join may have made them NULL.
    table.columns.columns.iter_mut().for_each(|column| column.domain = None);
    let insertion =
        Insertion { columns: (0..query.output.len()).collect(), rows: Some(query), conflict: None };
    let change = TableChange::new(frame, Arc::new(table), values);
    let reads = session.block.reads().map(|reads| (reads.read_count(), reads));
    let mut writer = session.take_writer()?;
    let inserted = insert::insert(&change, &mut writer, &insertion, (None, false), None).await?;
    if let Some((mark, reads)) = reads {
        reads.note_copies(mark, frame.snapshot.csn, |_| true);
    }
    session.end_write(writer, inserted.count, None).await
}
