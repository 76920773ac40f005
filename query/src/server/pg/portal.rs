//! Sends results to the client, all at once or in portions.

use std::{collections::VecDeque, fmt, panic::AssertUnwindSafe, sync::Arc};

use arrow::{array::RecordBatch, datatypes::Schema};
use datafusion::{
    common::ScalarValue, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use hypertide_engine::Prepared;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::ColumnSource,
    pg_types::{catalog::catalog, pg_type::PgType, text_output::TextStyle},
};
use pgwire::messages::{
    PgWireBackendMessage as Message,
    data::{FieldDescription, RowDescription},
};

use super::{
    backend::Writer,
    client_encoding::encode_row,
    connection::{Fault, Watch},
    encode::Rows,
    frontend::{Format, PROTOCOL_VIOLATION, Reader},
};

/// A prepared statement with its parameters.
#[derive(Debug)]
pub(super) struct Portal {
    pub(super) statement: Arc<Prepared>,
    pub(super) results: Vec<Format>,
    pub(super) state: PortalState,
}

/// Execution state of a portal.
#[derive(Debug)]
pub(super) enum PortalState {
    /// Not run yet.
    Ready(Vec<ScalarValue>),
    /// Run, with rows left to send.
    Running(Box<Cursor>),
    /// Completed. If the statement returned rows, running it again returns none, with this tag; other statements
    /// cannot run again.
    Done(Option<&'static str>),
}

/// Rows of a result and the position of the client in them.
///
/// The query threads compute the next batches meanwhile. Their task ends with the cursor.
pub(super) struct Cursor {
    batches: SendableRecordBatchStream,
    types: Vec<(PgType, Format)>,
    style: TextStyle,
    rows: VecDeque<Rows>,
    /// The batch of `rows`, and the number of rows before it.
    batch: Option<(RecordBatch, u64)>,
    /// Number of rows in earlier portions.
    sent_before: u64,
    sent: u64,
    tag: &'static str,
    counted: bool,
}

impl fmt::Debug for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} after {} rows", self.tag, self.sent)
    }
}

impl Cursor {
    /// Creates a cursor before the first row. If `counted`, the number of rows is appended to `tag`.
    pub(super) fn new(
        batches: SendableRecordBatchStream,
        types: Vec<(PgType, Format)>,
        style: TextStyle,
        (tag, counted): (&'static str, bool),
    ) -> Self {
        Self {
            batches,
            types,
            style,
            rows: VecDeque::new(),
            batch: None,
            sent_before: 0,
            sent: 0,
            tag,
            counted,
        }
    }

    /// Sends up to `most` rows; returns true if they were the last.
    pub(super) async fn send(
        &mut self,
        most: u64,
        (reader, writer): (&mut Reader, &mut Writer),
        watch: &Watch,
    ) -> Result<bool, Fault> {
        self.sent_before += std::mem::take(&mut self.sent);
        loop {
            while let Some(rows) = self.rows.front_mut() {
                if self.sent == most {
                    return Ok(false);
                }
                let start = writer.buffer().len();
                if !rows.write_next(writer.buffer()) {
                    self.rows.pop_front();
                    continue;
                }
                encode_row(writer.buffer(), start, &self.types, reader.encoding)?;
                self.sent += 1;
                if writer.large() {
                    watch.over(reader, writer.flush()).await??;
                }
            }
            self.batch = None;
            // A panic of the query leaves the session intact.
            let next = AssertUnwindSafe(self.batches.try_next()).catch_unwind();
            let next = watch.over(reader, next).await?.map_err(|_| Error::query_panicked())?;
            let Some(batch) = next.map_err(Error::from)? else { return Ok(true) };
            self.rows = Rows::in_parts(&batch, &self.types, self.style).await?;
            self.batch = Some((batch, self.sent_before + self.sent));
        }
    }

    /// Returns the rows that were not sent, and the number of the others.
    pub(super) fn into_rest(self) -> (SendableRecordBatchStream, u64) {
        let position = self.sent_before + self.sent;
        let first = self.batch.map(|(batch, before)| {
            let sent = (position - before) as usize;
            Ok(batch.slice(sent, batch.num_rows() - sent))
        });
        let schema = self.batches.schema();
        let rest = stream::iter(first).chain(self.batches);
        (Box::pin(RecordBatchStreamAdapter::new(schema, rest)), position)
    }

    /// Returns the portal's state after the last row.
    pub(super) fn done(&self) -> PortalState {
        PortalState::Done(self.counted.then_some(self.tag))
    }

    /// Returns the command tag. It counts the rows of the last portion only, as in PostgreSQL.
    pub(super) fn tag(&self) -> String {
        match self.counted {
            true => format!("{} {}", self.tag, self.sent),
            false => self.tag.to_owned(),
        }
    }
}

/// Returns the types and formats of a result. `formats` has no entry, one for all columns, or one for each.
pub(super) fn result_types(
    schema: &Schema,
    formats: &[Format],
) -> Result<Vec<(PgType, Format)>, Error> {
    let count = schema.fields().len();
    if formats.len() > 1 && formats.len() != count {
        let given = formats.len();
        let message =
            format!("bind message has {given} result formats but query has {count} columns");
        return Err(Error::new(PROTOCOL_VIOLATION, message));
    }
    let types = schema.fields().iter().enumerate().map(|(at, field)| {
        let format = if formats.len() == 1 { formats.first() } else { formats.get(at) };
        (PgType::of_arrow_field(field), format.copied().unwrap_or(Format::Text))
    });
    Ok(types.collect())
}

/// Returns the RowDescription of a result.
pub(super) fn describe(schema: &Schema, types: &[(PgType, Format)]) -> Message {
    let columns = schema.fields().iter().zip(ColumnSource::of_result(schema));
    let fields = columns.zip(types).map(|((field, source), (pg_type, format))| {
        let table = source.map_or(0, |source| source.relation.cast_signed());
        let column = source.map_or(0, |source| source.number);
        let name = field.name().replace('\0', "\u{fffd}");
        let size = catalog().type_entry(pg_type.oid).map_or(-1, |entry| entry.length);
        let format = i16::from(*format == Format::Binary);
        FieldDescription::new(name, table, column, pg_type.oid, size, pg_type.modifier, format)
    });
    Message::RowDescription(RowDescription::new(fields.collect()))
}
