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

/// Number of batches that a scan may read ahead of its consumer.
const BATCHES_AHEAD: usize = 8;
/// Time that a scan and its consumer may compute before other tasks get the thread.
const YIELD_AFTER: Duration = Duration::from_millis(5);
/// Time for one step that shows that the scan waits for the disk.
const SLOW_STEP: Duration = Duration::from_millis(20);

/// A scan that reads in short, blocking steps.
pub(super) trait StepwiseScan: Send + 'static {
    /// Returns the output schema.
    fn schema(&self) -> SchemaRef;

    /// Returns true if the threshold of a sort above narrows the scan. Reading ahead would then read rows that the sort no
    /// longer needs.
    fn is_narrowed(&self) -> bool;

    /// Returns true if there are no more rows.
    fn has_ended(&self) -> bool;

    /// Reads for a short time, and returns the rows if there were any.
    fn step(&mut self) -> Result<Option<RecordBatch>>;
}

/// Returns the rows of a reader. `has_idle_cores` is true if the scan has fewer partitions than the node has cores.
pub(super) fn scan_stream(
    reader: impl StepwiseScan,
    has_idle_cores: bool,
) -> SendableRecordBatchStream {
    let schema = reader.schema();
    let state = ScanState::InTask { reader: Box::new(reader), resumed: Instant::now() };
    let batches = stream::try_unfold(state, move |state| state.next(has_idle_cores, SLOW_STEP));
    Box::pin(RecordBatchStreamAdapter::new(schema, batches))
}

enum ScanState<R> {
    InTask {
        reader: Box<R>,
        /// Time at which the scan started or last yielded.
        resumed: Instant,
    },
    /// The scan of a top-k sort waits for the disk. Reading ahead would read rows that the sort no longer needs.
    StepByStep(Box<R>),
    ReadingAhead(SendableRecordBatchStream),
}

impl<R: StepwiseScan> ScanState<R> {
    async fn next(
        mut self,
        has_idle_cores: bool,
        slow_step: Duration,
    ) -> Result<Option<(RecordBatch, Self)>> {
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
            let is_slow = began.elapsed() >= slow_step;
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

async fn next_on_blocking_thread<R: StepwiseScan>(
    mut reader: Box<R>,
) -> Result<Option<(RecordBatch, ScanState<R>)>> {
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

fn read_ahead(reader: impl StepwiseScan) -> SendableRecordBatchStream {
    let mut channel = RecordBatchReceiverStreamBuilder::new(reader.schema(), BATCHES_AHEAD);
    let output = channel.tx();
    channel.spawn_blocking(move || {
        send_all(reader, &output);
        Ok(())
    });
    channel.build()
}

/// Reads and sends all rows, until a step fails or the receiver is closed. An error follows the rows that were read before it.
fn send_all(mut reader: impl StepwiseScan, output: &mpsc::Sender<Result<RecordBatch>>) {
    while !reader.has_ended() && !output.is_closed() {
        let Some(batch) = reader.step().transpose() else { continue };
        let has_failed = batch.is_err();
        if output.blocking_send(batch).is_err() || has_failed {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::Arc,
        thread::{self, ThreadId},
    };

    use arrow::{array::RecordBatchOptions, datatypes::Schema};
    use datafusion::common::exec_err;

    use super::*;

    /// A scan of ten steps. Each even step returns its number of rows, and the last one fails.
    struct CountingScan {
        steps: usize,
        is_narrowed: bool,
        first_thread: ThreadId,
    }

    impl StepwiseScan for CountingScan {
        fn schema(&self) -> SchemaRef {
            Arc::new(Schema::empty())
        }

        fn is_narrowed(&self) -> bool {
            self.is_narrowed
        }

        fn has_ended(&self) -> bool {
            self.steps == 10
        }

        fn step(&mut self) -> Result<Option<RecordBatch>> {
            self.steps += 1;
            assert_eq!(thread::current().id() == self.first_thread, self.steps == 1);
            if self.has_ended() {
                return exec_err!("the disk failed");
            }
            let rows = RecordBatchOptions::new().with_row_count(Some(self.steps));
            let batch = RecordBatch::try_new_with_options(self.schema(), Vec::new(), &rows)?;
            Ok(self.steps.is_multiple_of(2).then_some(batch))
        }
    }

    #[tokio::test]
    async fn a_slow_scan_leaves_its_thread_and_loses_neither_rows_nor_errors() {
        for is_narrowed in [false, true] {
            let scan = CountingScan { steps: 0, is_narrowed, first_thread: thread::current().id() };
            let mut state = ScanState::InTask { reader: Box::new(scan), resumed: Instant::now() };
            for rows in [2, 4, 6, 8] {
                let batch;
                (batch, state) = state.next(false, Duration::ZERO).await.unwrap().unwrap();
                assert_eq!(batch.num_rows(), rows);
                let has_read_no_further =
                    matches!(&state, ScanState::StepByStep(scan) if scan.steps == rows);
                assert_eq!(has_read_no_further, is_narrowed);
            }
            let error = state.next(false, Duration::ZERO).await.err().unwrap();
            assert!(error.to_string().contains("the disk failed"), "{error}");
        }
    }
}
