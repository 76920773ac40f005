//! Prepared statement handles: they contain the statement and its bound parameters, so the server keeps no state.

use arrow::{
    array::RecordBatch,
    compute::concat_batches,
    datatypes::{Schema, SchemaRef},
    ipc::{
        reader::StreamReader,
        writer::{IpcWriteOptions, StreamWriter},
    },
};
use arrow_flight::{IpcMessage, SchemaAsIpc};
use bytes::Bytes;
use datafusion::execution::SendableRecordBatchStream;
use futures::TryStreamExt;
use hypertide_engine::Prepared;
use hypertide_runtime::{Error, SqlState};
use prost::Message;

use super::sent_columns::SentColumns;

/// Greatest size of bound parameters, which are sent with every use of the handle.
const PARAMETER_BYTES_MAX: usize = 8 << 20;

/// SQLSTATE for a handle that this server did not issue.
const UNKNOWN_STATEMENT: SqlState = SqlState("26000");

/// Contents of a handle.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Handle {
    /// SQL text.
    #[prost(string, tag = "1")]
    pub(super) sql: String,
    /// Bound parameters as an Arrow IPC stream; empty if there are none.
    #[prost(bytes = "bytes", tag = "2")]
    parameters: Bytes,
    /// Id of the transaction that the statement belongs to; empty if there is none.
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) transaction: Bytes,
}

impl Handle {
    /// Creates a handle for a statement without parameters.
    pub(super) fn new(sql: String, transaction: Option<Bytes>) -> Self {
        Self { sql, parameters: Bytes::new(), transaction: transaction.unwrap_or_default() }
    }

    /// Decodes a handle.
    pub(super) fn read(bytes: &[u8]) -> Result<Self, Error> {
        Self::decode(bytes).ok().filter(|handle| !handle.sql.is_empty()).ok_or_else(|| {
            Error::new(UNKNOWN_STATEMENT, "the handle does not identify a prepared statement")
        })
    }

    /// Encodes the handle for the client.
    pub(super) fn bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Binds parameters and replaces earlier ones.
    pub(super) fn bind(&mut self, batch: &RecordBatch) -> Result<(), Error> {
        let mut bytes = Vec::new();
        let mut writer = StreamWriter::try_new(&mut bytes, &batch.schema()).map_err(arrow)?;
        writer.write(batch).and_then(|()| writer.finish()).map_err(arrow)?;
        drop(writer);
        if bytes.len() > PARAMETER_BYTES_MAX {
            let message = format!("bound parameters exceed {PARAMETER_BYTES_MAX} bytes");
            return Err(Error::new(SqlState("54000"), message));
        }
        self.parameters = bytes.into();
        Ok(())
    }

    /// Returns the bound parameters.
    pub(super) fn parameters(&self) -> Result<Option<RecordBatch>, Error> {
        if self.parameters.is_empty() {
            return Ok(None);
        }
        let reader = StreamReader::try_new(self.parameters.as_ref(), None).map_err(arrow)?;
        let schema = reader.schema();
        let batches = reader.collect::<Result<Vec<_>, _>>().map_err(arrow)?;
        concat_batches(&schema, &batches).map(Some).map_err(arrow)
    }
}

fn arrow(error: arrow::error::ArrowError) -> Error {
    Error::new(SqlState("22P03"), format!("parameters: {error}"))
}

/// Combines all parameters that a client sends into one batch.
pub(super) async fn collect(rows: SendableRecordBatchStream) -> Result<RecordBatch, Error> {
    let schema = rows.schema();
    let batches = rows
        .try_fold((Vec::new(), 0), |(mut batches, bytes), batch: RecordBatch| async move {
            let bytes = bytes + batch.get_array_memory_size();
            batches.push(batch);
            if bytes > 2 * PARAMETER_BYTES_MAX {
                let message = format!("bound parameters exceed {PARAMETER_BYTES_MAX} bytes");
                let error = Error::new(SqlState("54000"), message);
                return Err(datafusion::error::DataFusionError::from(error));
            }
            Ok((batches, bytes))
        })
        .await?;
    concat_batches(&schema, &batches.0).map_err(arrow)
}

/// Encodes a schema for Flight SQL.
pub(super) fn schema_bytes(schema: &Schema) -> Result<Bytes, Error> {
    let options = IpcWriteOptions::default();
    let message = IpcMessage::try_from(SchemaAsIpc::new(schema, &options));
    message.map(|IpcMessage(bytes)| bytes).map_err(arrow)
}

/// Returns the schema of a statement's result; empty for statements without rows.
pub(super) fn result_schema(statement: &Prepared) -> SchemaRef {
    let empty = || SchemaRef::new(Schema::empty());
    statement.columns.as_ref().map_or_else(empty, |columns| SentColumns::new(columns).schema())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::{
        array::Int64Array,
        datatypes::{DataType, Field},
    };

    use super::*;

    fn batch() -> RecordBatch {
        let schema = Arc::new(Schema::new(vec![Field::new("a", DataType::Int64, true)]));
        RecordBatch::try_new(schema, vec![Arc::new(Int64Array::from(vec![5, 6]))]).unwrap()
    }

    #[test]
    fn handles_hold_statement_and_parameters() {
        let mut handle = Handle::new("select $1".to_owned(), None);
        assert_eq!(Handle::read(&handle.bytes()).unwrap().parameters().unwrap(), None);
        handle.bind(&batch()).unwrap();
        let read = Handle::read(&handle.bytes()).unwrap();
        assert_eq!(read.sql, "select $1");
        assert_eq!(read.parameters().unwrap(), Some(batch()));
        assert_eq!(Handle::read(b"\xff\xff").unwrap_err().state, UNKNOWN_STATEMENT);
        assert_eq!(Handle::read(b"").unwrap_err().state, UNKNOWN_STATEMENT);
    }
}
