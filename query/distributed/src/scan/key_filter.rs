//! Filters that the build side of a join produces for the scan on its probe side.
//!
//! The scan waits until the filter is complete. That delays nothing, since the join reads its build side first anyway.

use std::{collections::HashSet, fmt, sync::Arc};

use arrow::{
    array::ArrayRef,
    compute::{SortOptions, sort_limit},
};
use datafusion::{
    common::{ScalarValue, internal_err, tree_node::TreeNodeRecursion},
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::PhysicalExpr,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties,
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{TryStreamExt as _, stream};
use hypertide_proto::{
    predicate::{Term, Test},
    schema::Column,
};
use tokio::sync::SetOnce;

use crate::scalar::value_of;

/// Number of distinct keys up to which a filter lists them. Beyond it, the filter has their range.
const LISTED_KEYS_MAX: usize = 64;
/// The same for a column with an index.
const INDEXED_KEYS_MAX: usize = 1024;

/// The join's comparison of a column of the scan with the values of its build side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyMatch {
    Equal,
    AtLeast,
    AtMost,
}

/// Conditions on one column of a scan, known once the build side of a join is read.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyFilter {
    pub column: String,
    matching: KeyMatch,
    listed_max: usize,
    tests: Arc<SetOnce<Vec<Test>>>,
}

impl KeyFilter {
    /// Creates a filter; `None` for a column that scans do not compare as joins do.
    pub fn new(column: &Column, matching: KeyMatch, is_indexed: bool) -> Option<Self> {
        let compares_alike =
            column.column_type.is_stored_as_is() && !column.column_type.to_arrow().is_floating();
        compares_alike.then(|| Self {
            column: column.name.clone(),
            matching,
            listed_max: match matching {
                KeyMatch::Equal if is_indexed => INDEXED_KEYS_MAX,
                KeyMatch::Equal => LISTED_KEYS_MAX,
                KeyMatch::AtLeast | KeyMatch::AtMost => 0,
            },
            tests: Arc::default(),
        })
    }

    /// Waits until the build side is read. If that fails or runs out of time, the join drops the scan that waits here.
    pub(crate) async fn complete(&self) {
        self.tests.wait().await;
    }

    /// Returns the conditions; none before the filter is complete.
    pub(super) fn terms(&self) -> impl Iterator<Item = Term> {
        let tests = self.tests.get().into_iter().flatten();
        tests.map(|test| Term { column: self.column.clone(), test: test.clone() })
    }
}

impl fmt::Display for KeyFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = match self.matching {
            KeyMatch::Equal => "among the join's keys",
            KeyMatch::AtLeast => "from the join's lower bound",
            KeyMatch::AtMost => "up to the join's upper bound",
        };
        write!(f, "{} {values}", self.column)
    }
}

/// Operator that passes on the build side of a join, which has one partition, and completes a filter with its keys.
#[derive(Debug)]
pub struct JoinKeysExec {
    input: Arc<dyn ExecutionPlan>,
    key: Arc<dyn PhysicalExpr>,
    filter: KeyFilter,
}

impl JoinKeysExec {
    /// Creates the operator that collects the values of `key` in the rows of `input`.
    pub fn new(
        input: Arc<dyn ExecutionPlan>,
        key: Arc<dyn PhysicalExpr>,
        filter: KeyFilter,
    ) -> Self {
        Self { input, key, filter }
    }
}

impl DisplayAs for JoinKeysExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinKeysExec: {}", self.key)
    }
}

impl ExecutionPlan for JoinKeysExec {
    fn name(&self) -> &'static str {
        "JoinKeysExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        f(&self.key)
    }

    crate::rebuild_with_inputs!(|own, [input]| {
        Arc::new(Self::new(input, Arc::clone(&own.key), own.filter.clone()))
    });

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let input = self.input.execute(partition, context)?;
        let keys = KeyCollector {
            key: Arc::clone(&self.key),
            filter: self.filter.clone(),
            seen: HashSet::new(),
            is_unknown: false,
        };
        let rows = stream::try_unfold((input, keys), |(mut input, mut keys)| async move {
            let Some(batch) = input.try_next().await? else { return keys.finish().map(|()| None) };
            match keys.key.evaluate(&batch) {
                Ok(values) => keys.add(&values.into_array(batch.num_rows())?)?,
                // The join fails by itself, if it needs the value of that row.
                Err(_) => keys.is_unknown = true,
            }
            Ok(Some((batch, (input, keys))))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

struct KeyCollector {
    key: Arc<dyn PhysicalExpr>,
    filter: KeyFilter,
    /// All keys until there are too many to list; after that only the extremes of each batch are added.
    seen: HashSet<ScalarValue>,
    /// True if a key could not be computed.
    is_unknown: bool,
}

impl KeyCollector {
    fn add(&mut self, keys: &ArrayRef) -> Result<()> {
        for row in 0..keys.len() {
            if self.seen.len() > self.filter.listed_max {
                return self.add_extremes(keys);
            }
            self.seen.insert(ScalarValue::try_from_array(keys, row)?);
        }
        Ok(())
    }

    fn add_extremes(&mut self, keys: &ArrayRef) -> Result<()> {
        for descending in [false, true] {
            let first =
                sort_limit(keys, Some(SortOptions { descending, nulls_first: false }), Some(1))?;
            self.seen.insert(ScalarValue::try_from_array(&first, 0)?);
        }
        Ok(())
    }

    fn finish(self) -> Result<()> {
        let mut keys: Vec<&ScalarValue> = self.seen.iter().filter(|key| !key.is_null()).collect();
        keys.sort_by(|one, other| {
            one.partial_cmp(other).expect("keys have one type, and are no floats")
        });
        let values: Option<Vec<_>> = keys.into_iter().map(value_of).collect();
        let tests = match (values.as_deref().filter(|_| !self.is_unknown), self.filter.matching) {
            (None, _) => Vec::new(),
            (Some([least, ..]), KeyMatch::AtLeast) => vec![Test::GtEq(least.clone())],
            (Some([.., greatest]), KeyMatch::AtMost) => vec![Test::LtEq(greatest.clone())],
            (Some([least, .., greatest]), _) if self.seen.len() > self.filter.listed_max => {
                vec![Test::GtEq(least.clone()), Test::LtEq(greatest.clone())]
            }
            (Some(all), _) => vec![Test::In(all.to_vec())],
        };
        self.filter
            .tests
            .set(tests)
            .or_else(|_| internal_err!("a join has read its build side twice"))
    }
}
