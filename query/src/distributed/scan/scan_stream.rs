//! Chooses the thread on which a scan reads.
//!
//! A scan starts in the task of the operator above it. That saves waking a thread for each batch, and the operator finds the
//! decoded values in the processor's cache. A scan moves to a blocking thread and reads ahead if it runs for long while
//! cores are idle, or if it waits for the disk.

use std::time::{Duration, Instant};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::{
    common::runtime::SpawnedTask,
    error::{DataFusionError, Result},
    execution::SendableRecordBatchStream,
    physical_plan::stream::{RecordBatchReceiverStreamBuilder, RecordBatchStreamAdapter},
};
use futures::{TryStreamExt as _, stream};
use tokio::sync::mpsc;

use super::scan_reader::Reader;

/// Number of batches that a scan may read ahead of its consumer.
const BATCHES_AHEAD: usize = 8;
/// Time that a scan and its consumer may compute before other tasks get the thread.
const YIELD_AFTER: Duration = Duration::from_millis(5);
/// Time for one step that shows that the scan waits for the disk.
const SLOW_STEP: Duration = Duration::from_millis(20);

/// Returns the rows of a reader. `has_idle_cores` is true if the scan has fewer partitions than the node has cores.
pub(super) fn scan_stream(
    reader: Reader,
    schema: SchemaRef,
    has_idle_cores: bool,
) -> SendableRecordBatchStream {
    let state = ScanState::InTask { reader: Box::new(reader), resumed: Instant::now() };
    let batches = stream::try_unfold(state, move |state| state.next(has_idle_cores));
    Box::pin(RecordBatchStreamAdapter::new(schema, batches))
}

enum ScanState {
    InTask {
        reader: Box<Reader>,
        /// Time at which the scan started or last yielded.
        resumed: Instant,
    },
    /// The scan of a top-k sort waits for the disk. Reading ahead would read rows that the sort no longer needs.
    StepByStep(Box<Reader>),
    ReadingAhead(SendableRecordBatchStream),
}

impl ScanState {
    async fn next(mut self, has_idle_cores: bool) -> Result<Option<(RecordBatch, Self)>> {
        loop {
            let (mut reader, mut resumed) = match self {
                Self::InTask { reader, resumed } => (reader, resumed),
                Self::StepByStep(reader) => return next_on_blocking_thread(reader).await,
                Self::ReadingAhead(mut rows) => {
                    let batch = rows.try_next().await?;
                    return Ok(batch.map(|batch| (batch, Self::ReadingAhead(rows))));
                }
            };
            if reader.has_ended() {
                return Ok(None);
            }
            let is_long = resumed.elapsed() >= YIELD_AFTER;
            if is_long {
                tokio::task::yield_now().await;
                resumed = Instant::now();
            }
            let began = Instant::now();
            let batch = reader.step()?;
            let is_slow = began.elapsed() >= SLOW_STEP;
            self = match reader.is_narrowed() {
                true if is_slow => Self::StepByStep(reader),
                false if is_slow || (is_long && has_idle_cores) => {
                    Self::ReadingAhead(read_ahead(*reader))
                }
                _ => Self::InTask { reader, resumed },
            };
            if let Some(batch) = batch {
                return Ok(Some((batch, self)));
            }
        }
    }
}

async fn next_on_blocking_thread(
    mut reader: Box<Reader>,
) -> Result<Option<(RecordBatch, ScanState)>> {
    while !reader.has_ended() {
        let step = SpawnedTask::spawn_blocking(move || (reader.step(), reader));
        let batch;
        (batch, reader) =
            step.join().await.map_err(|error| DataFusionError::ExecutionJoin(Box::new(error)))?;
        if let Some(batch) = batch? {
            return Ok(Some((batch, ScanState::StepByStep(reader))));
        }
    }
    Ok(None)
}

fn read_ahead(reader: Reader) -> SendableRecordBatchStream {
    let mut channel = RecordBatchReceiverStreamBuilder::new(reader.schema(), BATCHES_AHEAD);
    let output = channel.tx();
    channel.spawn_blocking(move || send_all(reader, &output));
    channel.build()
}

/// Reads and sends all rows, until the receiver is closed.
fn send_all(mut reader: Reader, output: &mpsc::Sender<Result<RecordBatch>>) -> Result<()> {
    while !reader.has_ended() && !output.is_closed() {
        if let Some(batch) = reader.step()? {
            // An error means that the receiver is closed, which ends the loop.
            let _ = output.blocking_send(Ok(batch));
        }
    }
    Ok(())
}
