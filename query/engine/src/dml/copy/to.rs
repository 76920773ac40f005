//! COPY … TO STDOUT, from a table or a query.

use std::sync::Arc;

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::execution::SendableRecordBatchStream;
use futures::{StreamExt as _, TryStreamExt as _};
use hypertide_meta::catalog::Table;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{
        self, Statement,
        copy::{Copy, Form, Format, Header, Source},
    },
    pg_types::{
        encoding::TextEncoding,
        pg_type::PgType,
        text_output::{TextColumn, TextStyle},
    },
};
use hypertide_system_catalog::pg_catalog::dump;
use sqlparser::ast::{Expr, Ident, ObjectName, SelectItem, SetExpr, Statement as Ast};

use super::{copied_columns, parquet_format::encode_parquet};
use crate::{
    CopyLines, CopyOut, Prepared, Reply, Session,
    admin::call,
    routines::plan_calls::start_query,
    session::{Frame, plan_query, resolve_table::find},
    statements::{query, stale_snapshot_retry::StaleSnapshotRetry},
};

/// Runs COPY … TO STDOUT.
pub(crate) async fn run(
    session: &mut Session,
    copy: &Copy,
    prepared: &Prepared,
) -> Result<Reply, Error> {
    let rows = match &copy.source {
        Source::Query(own) => {
            query::start_within(session, Ast::Query(own.clone()), prepared).await?
        }
        Source::Table(name, columns) => read_table(session, name, columns).await?,
    };
    let schema = rows.schema();
    let columns = schema.fields().len();
    let format = match &copy.form {
        Form::Lines(format) => format,
        Form::Binary => return Ok(Reply::CopyOut { columns, rows: CopyOut::Binary(rows) }),
        Form::Parquet => {
            return Ok(Reply::CopyOut { columns, rows: CopyOut::Parquet(encode_parquet(rows)?) });
        }
    };
    for name in format.force_quote.iter().filter(|name| *name != "*") {
        if schema.column_with_name(name).is_none() {
            return Err(Error::of("42703", format_args!("column \"{name}\" does not exist")));
        }
    }
    let style = session.settings.text_style();
    let lines = Arc::new(Lines::new(format.clone(), &schema, style));
    let encoding = format.encoding.unwrap_or_else(|| session.settings.client_encoding());
    let header =
        lines.header(&schema).map(|line| encoding.encode(&line).map(Vec::from)).transpose()?;
    let rows = rows
        .map_err(Error::from)
        .map(move |batch| convert_lines(lines.encode(&batch?), encoding))
        .boxed();
    Ok(Reply::CopyOut { columns, rows: CopyOut::Lines { header, rows } })
}

/// Converts lines from UTF-8 to the encoding of the data.
fn convert_lines(lines: CopyLines, encoding: TextEncoding) -> Result<CopyLines, Error> {
    if encoding == TextEncoding::Utf8 {
        return Ok(lines);
    }
    let mut converted = CopyLines { text: Vec::with_capacity(lines.text.len()), ends: Vec::new() };
    for line in lines.rows() {
        converted.text.extend_from_slice(&encoding.encode(line)?);
        converted.ends.push(converted.text.len());
    }
    Ok(converted)
}

/// Reads a table at the snapshot that has named its columns.
async fn read_table(
    session: &mut Session,
    name: &ObjectName,
    columns: &[String],
) -> Result<SendableRecordBatchStream, Error> {
    let frame = session.frame().await?;
    let ast = of_table(session, &frame, name, columns)?;
    let plan = plan_query::plan_query(&frame, &ast, &[]).await?;
    let rows = start_query(session, &frame, &plan).await?;
    let query = Arc::new(Statement::Query(Box::new(ast)));
    Ok(match session.repeats_reads() {
        true => rows,
        false => StaleSnapshotRetry::new(session, &frame, query, Vec::new()).guard(rows),
    })
}

/// Builds the query that reads the columns of a table.
fn of_table(
    session: &Session,
    frame: &Frame,
    name: &ObjectName,
    columns: &[String],
) -> Result<Ast, Error> {
    let path = &session.search_path();
    let image = frame.snapshot.defining();
    let table = if let (Some(schema), name) = parser::table_name(name)?
        && let Some((store, _)) =
            dump::find_partials(&session.settings, &image.catalog, &schema, &name)
    {
        Arc::new(Table { schema, name, ..store.clone() })
    } else {
        find(image, name, path)?
    };
    let columns = copied_columns(&table, columns)?.into_iter();
    let columns = columns.filter_map(|at| table.columns.columns.get(at)).map(|column| &column.name);
    let mut ast = parser::select_of(&[])?;
    if let Ast::Query(query) = &mut ast
        && let SetExpr::Select(select) = query.body.as_mut()
    {
        let item =
            |name: &String| SelectItem::UnnamedExpr(Expr::Identifier(Ident::with_quote('"', name)));
        select.projection = columns.map(item).collect();
        let mut relation = call::table_factor("", &table.name);
        if let sqlparser::ast::TableFactor::Table { name, args, .. } = &mut relation {
            *name = ObjectName::from(vec![
                Ident::with_quote('"', &table.schema),
                Ident::with_quote('"', &table.name),
            ]);
            *args = None;
        }
        select.from = vec![sqlparser::ast::TableWithJoins { relation, joins: Vec::new() }];
    }
    Ok(ast)
}

/// Formats rows as lines of text or CSV.
struct Lines {
    format: Format,
    style: TextStyle,
    /// For each column, true if its values are always quoted.
    forced: Vec<bool>,
}

impl Lines {
    fn new(format: Format, schema: &SchemaRef, style: TextStyle) -> Self {
        let all = format.force_quote.iter().any(|name| name == "*");
        let forced =
            schema.fields().iter().map(|field| all || format.force_quote.contains(field.name()));
        Self { forced: forced.collect(), style, format }
    }

    fn header(&self, schema: &SchemaRef) -> Option<Vec<u8>> {
        if self.format.header == Header::None {
            return None;
        }
        let mut out = Vec::new();
        for (at, field) in schema.fields().iter().enumerate() {
            if at > 0 {
                out.push(self.format.delimiter);
            }
            self.value(field.name().as_bytes(), false, schema.fields().len() == 1, &mut out);
        }
        out.push(b'\n');
        Some(out)
    }

    fn encode(&self, batch: &RecordBatch) -> CopyLines {
        let schema = batch.schema();
        let columns = batch.columns().iter().zip(schema.fields()).map(|(column, field)| {
            TextColumn::of_type(column, PgType::of_arrow_field(field), self.style)
        });
        let columns: Vec<TextColumn> = columns.collect();
        let single = columns.len() == 1;
        let mut ends = Vec::with_capacity(batch.num_rows());
        let (mut out, mut value) = (Vec::with_capacity(batch.num_rows() * 64), Vec::new());
        for row in 0..batch.num_rows() {
            for (at, (column, forced)) in columns.iter().zip(&self.forced).enumerate() {
                if at > 0 {
                    out.push(self.format.delimiter);
                }
                value.clear();
                match column.write(row, &mut value) {
                    true => self.value(&value, *forced, single, &mut out),
                    false => out.extend_from_slice(self.format.null.as_bytes()),
                }
            }
            out.push(b'\n');
            ends.push(out.len());
        }
        CopyLines { text: out, ends }
    }

    fn value(&self, value: &[u8], forced: bool, single: bool, out: &mut Vec<u8>) {
        if self.format.csv {
            self.csv(value, forced, single, out);
        } else {
            self.text(value, out);
        }
    }

    fn csv(&self, value: &[u8], forced: bool, single: bool, out: &mut Vec<u8>) {
        let Format { delimiter, quote, escape, null, .. } = &self.format;
        let special =
            |byte: &u8| byte == delimiter || byte == quote || matches!(byte, b'\n' | b'\r');
        let quoted = forced
            || value == null.as_bytes()
            || (single && value == b"\\.")
            || value.iter().any(special);
        if !quoted {
            return out.extend_from_slice(value);
        }
        out.push(*quote);
        for byte in value {
            if byte == quote || byte == escape {
                out.push(*escape);
            }
            out.push(*byte);
        }
        out.push(*quote);
    }

    fn text(&self, value: &[u8], out: &mut Vec<u8>) {
        for byte in value {
            let escaped = match byte {
                b'\\' => b'\\',
                0x08 => b'b',
                0x0c => b'f',
                b'\n' => b'n',
                b'\r' => b'r',
                b'\t' => b't',
                0x0b => b'v',
                byte if *byte == self.format.delimiter => *byte,
                byte => {
                    out.push(*byte);
                    continue;
                }
            };
            out.extend_from_slice(&[b'\\', escaped]);
        }
    }
}
