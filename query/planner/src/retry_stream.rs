//! Repeats a query that fails before its first row, as long as nobody has seen any of its rows.

use arrow::array::RecordBatch;
use datafusion::{
    error::DataFusionError, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{
    StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};

/// Rows of a repeated query, or the error that counts.
pub type Repeated = Result<SendableRecordBatchStream, DataFusionError>;

/// Batches of a stream from the first row on.
type Rest = BoxStream<'static, Result<RecordBatch, DataFusionError>>;

/// Returns the rows of a stream. If it fails before the first of them, `again` gets the error; it returns that error, or the
/// rows that take the place of the others.
pub fn retry_before_rows(
    mut rows: SendableRecordBatchStream,
    again: impl FnOnce(DataFusionError) -> BoxFuture<'static, Repeated> + Send + 'static,
) -> SendableRecordBatchStream {
    let schema = rows.schema();
    let first = async move {
        let rows: Rest = loop {
            match rows.next().await {
                Some(Ok(batch)) if batch.num_rows() == 0 => {}
                Some(Err(error)) => {
                    // Frees the memory of the failed plan.
                    drop(rows);
                    break again(error).await?.boxed();
                }
                first => break stream::iter(first).chain(rows).boxed(),
            }
        };
        Ok::<_, DataFusionError>(rows)
    };
    let rows = stream::once(first).try_flatten();
    Box::pin(RecordBatchStreamAdapter::new(schema, rows))
}
