//! COPY … FROM STDIN. Blocks of data are parsed on blocking threads, and rows are sent to the data nodes of their
//! chunks while the client still sends more.

use std::{sync::Arc, time::Instant};

use arrow::array::{ArrayRef, RecordBatch};
use bytes::Bytes;
use hypertide_distributed::Snapshot;
use hypertide_meta::catalog::Table;
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::copy::{Copy, Form, Source},
    pg_types::{pg_type::PgType, text_output::TextStyle},
};
use hypertide_system_catalog::user_types::read_labels;
use hypertide_write::writer::blocking;
use xxhash_rust::xxh3::Xxh3;

use super::{
    binary_format::Tuples,
    copied_columns,
    text_format::{Field, Rows},
};
use crate::{
    Reply, Session,
    dml::{
        insert::{fill, with_defaults},
        insert_sink::put_loaded,
        record_batches::excuse_repetition,
    },
    session::{
        Frame,
        resolve_table::{default_of, find_writable},
        transaction_block::LentWriter,
        write_id::IdentifiedWrites,
    },
    triggers::loaded_rows::LoadedRows,
};

/// Number of rows to collect before they are written.
const BATCH_ROWS: usize = 1 << 16;
/// Size of the data, in full parts, at which fewer rows are written, so that wide rows take no more memory than narrow ones.
const BATCH_PARTS: usize = 2;

/// A COPY FROM STDIN that waits for data from the client. Dropping it aborts the copy: none of its rows become visible.
pub struct CopyIn {
    /// Number of columns in the data.
    pub columns: usize,
    /// True if the data is in binary format.
    pub binary: bool,
    table: Arc<Table>,
    /// Positions in the table of the columns in the data.
    positions: Vec<usize>,
    frame: Frame,
    /// The parser; `None` while it runs on another thread, and after an error.
    input: Option<Input>,
    /// Size of the data since rows were written last.
    unwritten_bytes: usize,
    writer: LentWriter,
    loaded: LoadedRows,
    count: u64,
    identified: Option<IdentifiedWrites>,
    content: Xxh3,
    deadline: Instant,
}

impl std::fmt::Debug for CopyIn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let table = &self.table.name;
        f.debug_struct("CopyIn")
            .field("table", table)
            .field("rows", &self.count)
            .finish_non_exhaustive()
    }
}

/// Parser for the format of the data.
#[derive(Debug)]
enum Input {
    Lines(Box<Rows>),
    Binary(Tuples),
}

impl Input {
    fn push(&mut self, piece: &[u8]) -> bool {
        match self {
            Self::Lines(rows) => rows.push(piece),
            Self::Binary(tuples) => tuples.push(piece),
        }
    }

    fn read(&mut self, end: bool) -> Result<(), Error> {
        match self {
            Self::Lines(rows) => rows.read(end),
            Self::Binary(tuples) => tuples.read(end),
        }
    }

    fn rows(&self) -> usize {
        match self {
            Self::Lines(rows) => rows.rows(),
            Self::Binary(tuples) => tuples.rows(),
        }
    }

    fn take(&mut self) -> Result<Vec<ArrayRef>, Error> {
        match self {
            Self::Lines(rows) => Ok(rows.take()),
            Self::Binary(tuples) => tuples.take(),
        }
    }
}

/// Starts a COPY FROM STDIN.
pub(crate) async fn begin(session: &mut Session, copy: &Copy, sql: &str) -> Result<Reply, Error> {
    let Source::Table(name, columns) = &copy.source else {
        return Err(Error::of("42601", "COPY FROM requires a table"));
    };
    let mut identified = session.take_write_id()?;
    let frame = session.frame().await?;
    let table = find_writable(&frame, name)?;
    if let Some(writes) = &mut identified {
        writes.add_target(&frame.snapshot.image.catalog, &table.schema, &table.name);
    }
    let positions = copied_columns(&table, columns)?;
    let columns = positions.iter().filter_map(|position| table.columns.columns.get(*position));
    let encoding = session.settings.client_encoding();
    let input = match &copy.form {
        Form::Binary => Input::Binary(Tuples::new(
            &table.name,
            columns.cloned().collect(),
            frame.zone,
            encoding,
        )),
        Form::Parquet => unreachable!("the parser refuses COPY FROM in this format"),
        Form::Lines(format) => {
            let mut fields = Vec::with_capacity(positions.len());
            for column in columns {
                let default = match format.default.is_some() {
                    true => default_text(&frame, column).await?,
                    false => None,
                };
                let parts = column.column_type.enum_oid();
                let is_label = parts.is_some_and(|oid| !oid.is_array && !oid.is_composite);
                let labels = frame.user_types().enum_of(column)?.filter(|_| is_label).map(|own| {
                    let texts = own.labels.iter().map(|label| label.text.clone()).collect();
                    (own, texts)
                });
                fields.push(Field { column: column.clone(), default, labels });
            }
            let style = frame.text_style();
            let rows = Rows::new(&table.name, format.clone(), fields, style, encoding)?;
            Input::Lines(Box::new(rows))
        }
    };
    let mut content = Xxh3::new();
    content.update(sql.as_bytes());
    let loaded = LoadedRows::new(session, &frame, &table, &positions).await?;
    // The writer is taken last: an error before this point must not lose the earlier writes of the block.
    let writer = session.take_writer()?;
    let frame = match table.columns.keys.is_empty() {
        true => frame,
        // The key check must also see what this transaction wrote before.
        false => {
            let snapshot = session.fresh_snapshot().await?;
            session.frame_of(Snapshot { own: writer.written(), ..snapshot })?
        }
    };
    session.copying = true;
    Ok(Reply::CopyIn(Box::new(CopyIn {
        columns: positions.len(),
        binary: copy.form == Form::Binary,
        table,
        positions,
        deadline: frame.deadline,
        frame,
        input: Some(input),
        unwritten_bytes: 0,
        writer,
        loaded,
        count: 0,
        identified,
        content,
    })))
}

/// Returns the text of the value that stands for the DEFAULT marker in a column.
async fn default_text(frame: &Frame, column: &Column) -> Result<Option<String>, Error> {
    let Some(default) = default_of(column)? else { return Ok(None) };
    if let Some(name) = frame.volatile_function(&default) {
        return Err(Error::unsupported(format_args!(
            "the option DEFAULT for a column whose default calls {name}()"
        )));
    }
    let value = fill(frame, column, 1).await?;
    Ok(frame.user_types().value_text(
        &value,
        PgType::of_column(column.column_type),
        TextStyle::default(),
    ))
}

impl CopyIn {
    /// Adds data from the client, which may end anywhere within a row. After an error, the copy cannot continue.
    pub async fn data(&mut self, piece: Bytes) -> Result<(), Error> {
        if self.identified.is_some() {
            self.content.update(&piece);
        }
        self.unwritten_bytes += piece.len();
        let input = self.input.as_mut().ok_or_else(over)?;
        if input.push(&piece) { self.read(false).await } else { Ok(()) }
    }

    /// Parses the data received so far, and writes the rows if there are enough.
    async fn read(&mut self, end: bool) -> Result<(), Error> {
        let mut input = self.input.take().ok_or_else(over)?;
        let is_due = end || self.unwritten_bytes >= BATCH_PARTS * self.writer.part_bytes();
        let (input, ready) = blocking(move || {
            input.read(end)?;
            let enough = input.rows() >= BATCH_ROWS || (is_due && input.rows() > 0);
            let rows = input.rows();
            let ready = if enough { Some((rows, input.take()?)) } else { None };
            Ok((input, ready))
        })
        .await?;
        if let Some((count, columns)) = ready {
            self.unwritten_bytes = 0;
            let batch = self.complete(count, columns).await?;
            self.count += count as u64;
            self.write(batch).await?;
        }
        self.input = Some(input);
        Ok(())
    }

    async fn write(&mut self, rows: RecordBatch) -> Result<(), Error> {
        let catalog = &self.frame.snapshot.image.catalog;
        if self.identified.as_mut().is_some_and(|writes| writes.detect_repetition(catalog)) {
            return Ok(());
        }
        let Some(rows) = self.loaded.pass(&self.frame, rows).await? else { return Ok(()) };
        let written = put_loaded(
            &self.frame,
            &self.table,
            &mut self.writer,
            rows,
            self.deadline,
            crate::ExistingKeys::Refuse,
        )
        .await;
        written.or_else(|error| excuse_repetition(&self.frame, self.identified.as_mut(), error))
    }

    /// Arranges the columns in the table's order and fills the others with their defaults.
    async fn complete(&self, rows: usize, columns: Vec<ArrayRef>) -> Result<RecordBatch, Error> {
        let mut placed: Vec<Option<ArrayRef>> = (0..self.table.columns.columns.len())
            .map(|at| self.loaded.late_default(&self.table, at, rows))
            .collect();
        for (position, array) in self.positions.iter().zip(columns) {
            if let Some((place, column)) =
                placed.get_mut(*position).zip(self.table.columns.columns.get(*position))
            {
                let labels = self.frame.user_types().enum_of(column)?;
                *place = Some(read_labels(array, labels.as_ref()).map_err(|mut error| {
                    error.context =
                        Some(format!("COPY {}, column {}", self.table.name, column.name));
                    error
                })?);
            }
        }
        let complete = with_defaults(&self.frame, &self.table, placed, rows).await?;
        Ok(RecordBatch::try_new(self.table.columns.to_arrow(), complete)?)
    }

    /// Parses the remaining data and finishes the write; returns the number of rows.
    pub(crate) async fn finish(mut self, session: &mut Session) -> Result<u64, Error> {
        self.read(true).await?;
        if let Some(Input::Lines(rows)) = &self.input
            && let Some(warning) = rows.line_end_warning()
        {
            session.notice("WARNING", "01000", warning);
        }
        let hash = self.content.digest128();
        let identified = self.identified.map(|writes| writes.with_statement(hash));
        self.loaded.end_write(session, self.writer, self.count, identified).await
    }
}

fn over() -> Error {
    Error::of("57014", "COPY has already failed")
}
