//! Lets a stream of rows work ahead of its reader.

use datafusion::{
    execution::SendableRecordBatchStream, physical_plan::stream::RecordBatchReceiverStreamBuilder,
};
use futures::StreamExt as _;

/// Batches that a query may be ahead of its reader.
const BATCHES_AHEAD: usize = 2;

/// Computes the rows of a stream in a task on the current threads, which ends with the returned stream.
pub fn in_own_task(mut rows: SendableRecordBatchStream) -> SendableRecordBatchStream {
    let mut passed = RecordBatchReceiverStreamBuilder::new(rows.schema(), BATCHES_AHEAD);
    let output = passed.tx();
    let passing = async move {
        while let Some(batch) = rows.next().await {
            let failed = batch.is_err();
            if output.send(batch).await.is_err() || failed {
                break;
            }
        }
        Ok(())
    };
    passed.spawn(passing);
    passed.build()
}
