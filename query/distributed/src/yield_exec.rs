//! Lets a query pause where DataFusion's joins would compute for minutes without one.
//!
//! A task can be cancelled only when it returns to the scheduler. DataFusion ensures that for scans and exchanges, but
//! a join can turn few input batches into any number of output batches, or into none for a long time.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use datafusion::{
    arrow::{array::RecordBatch, datatypes::SchemaRef},
    common::tree_node::TreeNodeRecursion,
    error::Result,
    execution::{RecordBatchStream, SendableRecordBatchStream, TaskContext},
    physical_expr::PhysicalExpr,
    physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties},
};
use futures::{Stream, StreamExt};

/// Time that a query may compute between two pauses.
const RUN_MAX: Duration = Duration::from_millis(20);
/// Least and greatest number of rows in a piece of a batch.
const PIECE_ROWS: (usize, usize) = (1, 8192);
/// Rows of the first pieces, whose cost is not known.
const FIRST_ROWS: usize = 16;
/// Pieces between two pauses, below which they get smaller and above which they get larger.
const PIECES: (usize, usize) = (2, 8);

/// Operator that passes its input on, and returns to the scheduler from time to time.
#[derive(Clone, Debug)]
pub struct YieldExec {
    input: Arc<dyn ExecutionPlan>,
    /// True if batches are cut into pieces, each as large as the operator above can take between two pauses.
    cuts: bool,
    properties: Arc<PlanProperties>,
}

impl YieldExec {
    /// Creates the operator above a join or another one that returns many batches.
    pub fn above(input: Arc<dyn ExecutionPlan>) -> Self {
        Self::new(input, false)
    }

    /// Creates the operator below one that may compute for minutes with a single batch.
    pub fn below(input: Arc<dyn ExecutionPlan>) -> Self {
        Self::new(input, true)
    }

    fn new(input: Arc<dyn ExecutionPlan>, cuts: bool) -> Self {
        let properties = Arc::clone(input.properties());
        Self { input, cuts, properties }
    }
}

impl DisplayAs for YieldExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "YieldExec: cuts={}", self.cuts)
    }
}

impl ExecutionPlan for YieldExec {
    fn name(&self) -> &'static str {
        "YieldExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    crate::rebuild_with_inputs!(|own, [input]| Arc::new(Self::new(input, own.cuts)));

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let input = self.input.execute(partition, context)?;
        let rows = if self.cuts { FIRST_ROWS } else { usize::MAX };
        Ok(Box::pin(Yielding { input, rest: None, cuts: self.cuts, rows, run: Run::begin() }))
    }
}

struct Yielding {
    input: SendableRecordBatchStream,
    /// Rows of the latest batch that were not passed on yet.
    rest: Option<RecordBatch>,
    cuts: bool,
    /// Greatest number of rows that are passed on together.
    rows: usize,
    run: Run,
}

/// The time since the query last returned to the scheduler here.
struct Run {
    begin: Instant,
    /// Pieces passed on since then.
    pieces: usize,
}

impl Run {
    fn begin() -> Self {
        Self { begin: Instant::now(), pieces: 0 }
    }
}

impl Yielding {
    /// Adapts the size of the pieces to the time that the operator above took for them.
    fn adapt(&mut self) {
        let ((least, most), (few, many)) = (PIECE_ROWS, PIECES);
        if self.run.pieces < few {
            self.rows = (self.rows / 4).max(least);
        } else if self.run.pieces > many {
            self.rows = (self.rows * 4).min(most);
        }
    }
}

impl Stream for Yielding {
    type Item = Result<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.run.begin.elapsed() >= RUN_MAX {
            if self.cuts {
                self.adapt();
            }
            self.run = Run::begin();
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let batch = match self.rest.take() {
            Some(rest) => rest,
            None => match self.input.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(batch))) => batch,
                Poll::Pending => {
                    // With an input that pauses after each batch, no run may ever last long enough.
                    if self.cuts && self.run.pieces > PIECES.1 {
                        self.adapt();
                    }
                    self.run = Run::begin();
                    return Poll::Pending;
                }
                end => return end,
            },
        };
        let passed = batch.num_rows().min(self.rows);
        if passed < batch.num_rows() {
            self.rest = Some(batch.slice(passed, batch.num_rows() - passed));
        }
        self.run.pieces += 1;
        Poll::Ready(Some(Ok(batch.slice(0, passed))))
    }
}

impl RecordBatchStream for Yielding {
    fn schema(&self) -> SchemaRef {
        self.input.schema()
    }
}

#[cfg(test)]
mod tests {
    use datafusion::{arrow::datatypes::Schema, physical_plan::stream::RecordBatchStreamAdapter};
    use futures::{FutureExt as _, stream};

    use super::*;

    #[test]
    fn pieces_grow_although_the_input_pauses() {
        let input =
            Box::pin(RecordBatchStreamAdapter::new(Arc::new(Schema::empty()), stream::pending()));
        let run = Run { pieces: PIECES.1 + 1, ..Run::begin() };
        let mut pieces = Yielding { input, rest: None, cuts: true, rows: FIRST_ROWS, run };
        assert!(pieces.next().now_or_never().is_none());
        assert_eq!(pieces.rows, 4 * FIRST_ROWS);
    }
}
