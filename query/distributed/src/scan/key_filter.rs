//! Filters that the build side of a join produces for the scan on its probe side.
//!
//! The scan waits until the filter is complete. That delays nothing, since the join reads its build side first anyway.

use std::{fmt, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray as _, RecordBatch},
    compute::partition,
};
use datafusion::{
    common::{
        HashSet, ScalarValue, internal_err,
        tree_node::{TreeNodeIterator as _, TreeNodeRecursion},
    },
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    functions_aggregate::min_max::{MaxAccumulator, MinAccumulator},
    logical_expr::Accumulator,
    physical_expr::PhysicalExpr,
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties,
        stream::RecordBatchStreamAdapter,
    },
};
use futures::{TryStreamExt as _, stream};
use hypertide_proto::{
    predicate::{Test, Value},
    schema::Column,
};
use tokio::sync::SetOnce;

use super::series_ranges::{RangeCollector, SeriesRanges};
use crate::{
    EncodedLookup, ExpressionKey, NearestRows, is_countable,
    run_aggregate::evaluate,
    scalar::{has_values, value_of},
};

/// Number of distinct keys up to which a filter lists them. Beyond it, the filter has their range.
const LISTED_KEYS_MAX: usize = 64;
/// The same for integers, and for a column with an index.
const INDEXED_KEYS_MAX: usize = 1024;

/// The join's comparison of a column of the scan with the values of its build side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyMatch {
    Equal,
    /// The values are arrays, and it equals an element of one.
    Element,
    AtLeast,
    AtMost,
}

impl KeyMatch {
    /// Returns true if the filter may list values.
    pub const fn is_equality(self) -> bool {
        matches!(self, Self::Equal | Self::Element)
    }
}

/// Conditions on a column or an indexed expression of a scan, known once the build side of a join is read.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyFilter {
    /// The column, or a description of the expression.
    pub column: String,
    pub(super) expression: Option<Arc<ExpressionKey>>,
    matching: KeyMatch,
    listed_max: usize,
    /// For a filter by ranges, their columns.
    blank: Option<SeriesRanges>,
    outcome: Arc<SetOnce<FilterOutcome>>,
}

#[derive(Debug, Default, PartialEq)]
struct FilterOutcome {
    tests: Vec<Test>,
    ranges: Option<Arc<SeriesRanges>>,
}

/// Returns true if scans compare a column as joins do.
fn compares_alike(column: &Column) -> bool {
    column.column_type.is_stored_as_is() && !column.column_type.to_arrow().is_floating()
}

impl KeyFilter {
    /// Creates a filter; `None` for a column that scans do not compare as joins do.
    pub fn new(column: &Column, matching: KeyMatch, is_indexed: bool) -> Option<Self> {
        let is_looked_up =
            is_indexed && matching.is_equality() && has_values(&column.column_type.to_arrow());
        (is_looked_up || compares_alike(column)).then(|| Self {
            expression: None,
            column: column.name.clone(),
            matching,
            listed_max: match matching {
                KeyMatch::AtLeast | KeyMatch::AtMost => 0,
                _ if is_indexed || column.column_type.integer() => INDEXED_KEYS_MAX,
                KeyMatch::Equal | KeyMatch::Element => LISTED_KEYS_MAX,
            },
            blank: None,
            outcome: Arc::default(),
        })
    }

    /// Creates a filter by equal values of an expression.
    pub fn of_expression(key: Arc<ExpressionKey>, matching: KeyMatch) -> Self {
        let names: Vec<_> = key.value.columns.iter().map(|own| own.name.as_str()).collect();
        let prefix = if key.compares_column { "" } else { "an expression of " };
        Self {
            column: format!("{prefix}{}", names.join(" and ")),
            expression: Some(key),
            matching,
            listed_max: INDEXED_KEYS_MAX,
            blank: None,
            outcome: Arc::default(),
        }
    }

    /// Creates a filter by the ranges of each key.
    pub fn of_ranges(
        keys: &[&Column],
        time: &Column,
        nearest: Option<NearestRows>,
    ) -> Option<Self> {
        let stored = |column: &&Column| column.stored_name().to_owned();
        let blank = SeriesRanges {
            keys: keys.iter().map(stored).collect(),
            time: stored(&time),
            nearest,
            series: Vec::new(),
        };
        let fits =
            keys.iter().copied().all(compares_alike) && is_countable(&time.column_type.to_arrow());
        fits.then_some(Self { blank: Some(blank), ..Self::new(time, KeyMatch::AtMost, false)? })
    }

    /// Returns the conditions on an expression, for a scan on another node.
    pub(super) fn encode_lookups(&self) -> impl Iterator<Item = EncodedLookup> {
        self.tests().iter().filter_map(|test| {
            let key = self.expression.as_ref().filter(|key| key.is_computed())?;
            Some(EncodedLookup {
                columns: key.value.columns.clone(),
                definition: key.definition.to_vec(),
                test: test.clone(),
            })
        })
    }

    pub(super) fn selects_nearest(&self) -> bool {
        self.blank.as_ref().is_some_and(|own| own.nearest.is_some())
    }

    pub(super) fn ranges(&self) -> Option<Arc<SeriesRanges>> {
        self.outcome.get()?.ranges.clone()
    }

    /// Waits until the build side is read. If that fails or runs out of time, the join drops the scan that waits here.
    pub(crate) async fn complete(&self) {
        self.outcome.wait().await;
    }

    /// Returns the conditions; none before the filter is complete.
    pub(super) fn tests(&self) -> &[Test] {
        self.outcome.get().map_or(&[], |own| &own.tests)
    }
}

impl fmt::Display for KeyFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = match self.matching {
            _ if self.selects_nearest() => "nearest to the join's times",
            _ if self.blank.is_some() => "within the join's ranges",
            KeyMatch::Equal | KeyMatch::Element => "among the join's keys",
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
    /// The key; for ranges the keys and both ends.
    values: Vec<Arc<dyn PhysicalExpr>>,
    filter: KeyFilter,
}

impl JoinKeysExec {
    /// Creates the operator that collects these values of the rows of `input`.
    pub fn new(
        input: Arc<dyn ExecutionPlan>,
        values: Vec<Arc<dyn PhysicalExpr>>,
        filter: KeyFilter,
    ) -> Self {
        Self { input, values, filter }
    }
}

impl DisplayAs for JoinKeysExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values: Vec<_> = self.values.iter().map(ToString::to_string).collect();
        write!(f, "JoinKeysExec: {}", values.join(", "))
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
        self.values.iter().apply_until_stop(f)
    }

    crate::rebuild_with_inputs!(|own, [input]| {
        Arc::new(Self::new(input, own.values.clone(), own.filter.clone()))
    });

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let input = self.input.execute(partition, context)?;
        let keys = KeyCollector {
            values: self.values.clone(),
            ranges: self.filter.blank.clone().map(RangeCollector::new),
            filter: self.filter.clone(),
            seen: HashSet::new(),
            is_unknown: false,
        };
        let rows = stream::try_unfold((input, keys), |(mut input, mut keys)| async move {
            let Some(batch) = input.try_next().await? else { return keys.finish().map(|()| None) };
            keys.add_rows(&batch)?;
            Ok(Some((batch, (input, keys))))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

struct KeyCollector {
    values: Vec<Arc<dyn PhysicalExpr>>,
    ranges: Option<RangeCollector>,
    filter: KeyFilter,
    /// All keys until there are too many to list; after that only the extremes of each batch are added.
    seen: HashSet<ScalarValue>,
    /// True if a key could not be computed, or if the ranges have too many.
    is_unknown: bool,
}

impl KeyCollector {
    fn add_rows(&mut self, rows: &RecordBatch) -> Result<()> {
        if self.is_unknown {
            return Ok(());
        }
        match (evaluate(&self.values, rows), &mut self.ranges) {
            // The join fails by itself, if it needs the value of that row.
            (Err(_), _) => self.is_unknown = true,
            (Ok(values), Some(ranges)) => self.is_unknown = !ranges.add(&values)?,
            (Ok(values), None) if self.filter.matching == KeyMatch::Element => {
                let mut arrays =
                    values.iter().flat_map(|own| own.as_list::<i32>().iter().flatten());
                arrays.try_for_each(|keys| self.add(&keys))?;
            }
            (Ok(values), None) => values.iter().try_for_each(|keys| self.add(keys))?,
        }
        Ok(())
    }

    fn add(&mut self, keys: &ArrayRef) -> Result<()> {
        if self.seen.len() <= self.filter.listed_max {
            for run in partition(std::slice::from_ref(keys))?.ranges() {
                self.seen.insert(ScalarValue::try_from_array(keys, run.start)?);
                if self.seen.len() > self.filter.listed_max {
                    break;
                }
            }
        }
        if self.seen.len() > self.filter.listed_max {
            self.add_extremes(keys)?;
        }
        Ok(())
    }

    fn add_extremes(&mut self, keys: &ArrayRef) -> Result<()> {
        let extremes: [&mut dyn Accumulator; 2] = [
            &mut MinAccumulator::try_new(keys.data_type())?,
            &mut MaxAccumulator::try_new(keys.data_type())?,
        ];
        for extreme in extremes {
            extreme.update_batch(std::slice::from_ref(keys))?;
            self.seen.insert(extreme.evaluate()?);
        }
        Ok(())
    }

    fn finish(self) -> Result<()> {
        let outcome = match self.ranges {
            _ if self.is_unknown => FilterOutcome::default(),
            Some(ranges) => {
                FilterOutcome { tests: Vec::new(), ranges: Some(Arc::new(ranges.finish())) }
            }
            None => FilterOutcome { tests: self.tests(), ranges: None },
        };
        self.filter
            .outcome
            .set(outcome)
            .or_else(|_| internal_err!("a join has read its build side twice"))
    }

    fn tests(&self) -> Vec<Test> {
        let keys = self.seen.iter().filter(|key| !key.is_null());
        let mut values: Option<Vec<_>> = keys.map(value_of).collect();
        if let Some(all) = &mut values {
            all.sort_by(|one, other| one.compare(other).expect("keys have one type"));
        }
        match (values.as_deref(), self.filter.matching) {
            (None, _) => Vec::new(),
            // A range would rarely exclude rows, but need an index of its own.
            _ if self.filter.expression.is_some() && self.seen.len() > self.filter.listed_max => {
                Vec::new()
            }
            (Some([least, ..]), KeyMatch::AtLeast) => vec![Test::GtEq(least.clone())],
            (Some([.., greatest]), KeyMatch::AtMost) => vec![Test::LtEq(greatest.clone())],
            (Some([least, .., greatest]), _)
                if self.seen.len() > self.filter.listed_max
                    || values.as_deref().is_some_and(fills_range) =>
            {
                vec![Test::GtEq(least.clone()), Test::LtEq(greatest.clone())]
            }
            (Some(all), _) => vec![Test::In(all.to_vec())],
        }
    }
}

/// Returns true for many sorted keys that leave out no integer between them.
fn fills_range(keys: &[Value]) -> bool {
    keys.len() > LISTED_KEYS_MAX
        && matches!(keys, [Value::Int(least), .., Value::Int(greatest)] if greatest.abs_diff(*least) < keys.len() as u128)
}
