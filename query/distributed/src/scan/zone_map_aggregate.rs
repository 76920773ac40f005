//! Combines partial aggregates computed from zone maps with those computed from rows.
//!
//! For aggregates without GROUP BY. The scan below skips every block whose zone map has all that the aggregate needs,
//! and stores the block's answer here. The answers follow the aggregate's own output as further partial states, one
//! per chunk.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use datafusion::{
    arrow::{
        array::{ArrayRef, RecordBatch},
        datatypes::{DataType, SchemaRef},
    },
    common::{ScalarValue, internal_err, tree_node::TreeNodeRecursion},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::PhysicalExpr,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties,
        metrics::{ExecutionPlanMetricsSet, MetricBuilder, MetricsSet},
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{StreamExt, TryStreamExt, stream};
use hypertide_proto::predicate::Value;
use hypertide_runtime::Error;
use hypertide_storage::{Answer, ColumnAnswer};
use serde::{Deserialize, Serialize};

use crate::scalar::scalar_of;

/// Source of one column of the partial state. The numbers are positions among the columns that the aggregate reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// Number of rows.
    Rows,
    /// Number of rows in which the column is not null.
    Present(usize),
    /// Least value.
    Min(usize),
    /// Greatest value.
    Max(usize),
    /// Sum.
    Sum(usize),
}

/// Answers from zone maps, each with the partition that requested it.
#[derive(Debug, Default)]
pub(super) struct Answers(Mutex<Vec<(usize, Answer)>>);

impl Answers {
    /// Stores an answer for a partition.
    pub(super) fn add(&self, partition: usize, answer: Answer) {
        if answer.rows > 0 {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).push((partition, answer));
        }
    }

    fn take(&self, partition: usize) -> Vec<Answer> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (own, others) = kept.drain(..).partition(|(of, _)| *of == partition);
        *kept = others;
        let own: Vec<(usize, Answer)> = own;
        own.into_iter().map(|(_, answer)| answer).collect()
    }
}

/// Operator that appends the answers from zone maps to a partial aggregate.
#[derive(Clone, Debug)]
pub struct AnswerExec {
    input: Arc<dyn ExecutionPlan>,
    states: Vec<State>,
    answers: Arc<Answers>,
    metrics: ExecutionPlanMetricsSet,
}

impl AnswerExec {
    /// Creates the operator over a partial aggregate whose state has these columns.
    pub fn new(input: Arc<dyn ExecutionPlan>, states: Vec<State>) -> Self {
        let metrics = ExecutionPlanMetricsSet::new();
        Self { input, states, answers: Arc::default(), metrics }
    }

    /// Returns the partial aggregate.
    pub fn input(&self) -> &Arc<dyn ExecutionPlan> {
        &self.input
    }

    /// Returns the sources of the state's columns.
    pub(crate) fn states(&self) -> &[State] {
        &self.states
    }

    /// Returns the place where the scan below stores its answers.
    pub(super) fn answers(&self) -> &Arc<Answers> {
        &self.answers
    }
}

/// Converts answers to a batch of partial states with this schema.
fn states_of(schema: &SchemaRef, states: &[State], answers: &[Answer]) -> Result<RecordBatch> {
    if answers.is_empty() {
        return Ok(RecordBatch::new_empty(Arc::clone(schema)));
    }
    let columns = schema.fields().iter().zip(states).map(|(field, state)| -> Result<ArrayRef> {
        let values = answers.iter().map(|answer| state_of(*state, answer, field.data_type()));
        ScalarValue::iter_to_array(values.collect::<Result<Vec<_>>>()?)
    });
    Ok(RecordBatch::try_new(Arc::clone(schema), columns.collect::<Result<_>>()?)?)
}

fn state_of(state: State, answer: &Answer, data_type: &DataType) -> Result<ScalarValue> {
    let nothing = ColumnAnswer::default();
    let column = |at: usize| answer.columns.get(at).unwrap_or(&nothing);
    let present = |at: usize| answer.rows - column(at).nulls;
    let value = match state {
        State::Rows => Some(Value::Int(answer.rows.into())),
        State::Present(at) => Some(Value::Int(present(at).into())),
        State::Min(at) => column(at).min.clone(),
        State::Max(at) => column(at).max.clone(),
        State::Sum(at) => (present(at) > 0).then(|| Value::Int(column(at).sum)),
    };
    let Some(value) = value else { return ScalarValue::try_from(data_type) };
    let value = match (value, data_type) {
        (Value::Int(sum), DataType::Int64) if i64::try_from(sum).is_err() => {
            return Err(Error::of("22003", "bigint out of range").into());
        }
        (value, _) => value,
    };
    match scalar_of(&value, data_type) {
        Some(scalar) => Ok(scalar),
        None => internal_err!("a zone map holds {value}, and a state of {data_type} is wanted"),
    }
}

impl DisplayAs for AnswerExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AnswerExec: from zone maps where possible")
    }
}

impl ExecutionPlan for AnswerExec {
    fn name(&self) -> &'static str {
        "AnswerExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    crate::rebuild_with_inputs!(|own, [input]| Arc::new(Self { input, ..Self::clone(&own) }));

    fn reset_state(self: Arc<Self>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Self::new(Arc::clone(&self.input), self.states.clone())))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let schema = self.schema();
        let found = self.input.execute(partition, context)?;
        let (answers, states) = (Arc::clone(&self.answers), self.states.clone());
        let of = Arc::clone(&schema);
        let output = MetricBuilder::new(&self.metrics).output_rows(partition);
        // The scan has stored all its answers only when the aggregate has ended.
        let told = stream::once(async move {
            let answers = answers.take(partition);
            output.add(answers.len());
            states_of(&of, &states, &answers)
        });
        let told = told.try_filter(|states| futures::future::ready(states.num_rows() > 0));
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, found.chain(told))))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}
