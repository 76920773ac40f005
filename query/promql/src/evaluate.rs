//! Operators over series with one slot for each step. They handle labels once for a series, never for a step.
//!
//! A scalar is one series without labels and without gaps.
#![expect(clippy::indexing_slicing, reason = "all series of an operator have its number of steps")]

mod aggregate;
mod binary;
mod context;
mod distribution;
mod function;
mod series;
mod window;

use std::collections::BTreeMap;

pub(crate) use self::{
    aggregate::AggregateOperator, binary::BinaryOperation, context::QueryNotes,
    function::InstantFunction, series::StepSeries,
};
use self::{context::QueryContext, series::merge_equal_labels};
use crate::{
    LabelSet, Result, SelectedData, SeriesSamples, SeriesSelection, StepPartial, execution_error,
    is_present,
    kernel::window::{WindowFunction, WindowKernel},
    labels::{LabelGrouping, NAME_LABEL, drop_name},
    time::{StepGrid, StepWindows, to_seconds},
};

#[derive(Debug)]
pub(crate) enum PlanNode {
    Number(f64),
    Time,
    Window(Box<WindowNode>),
    /// The vector comes first, then the scalars.
    Call(InstantFunction, Vec<PlanNode>),
    /// The vector and the scalar parameter.
    Aggregate(AggregateOperator, LabelGrouping, Box<[PlanNode; 2]>),
    Binary(BinaryOperation, Box<[PlanNode; 2]>),
}

/// A selector or range function. It includes the aggregate of its selection's program.
#[derive(Debug)]
pub(crate) struct WindowNode {
    pub kernel: WindowKernel,
    pub source: WindowSource,
    pub parameter: PlanNode,
}

#[derive(Debug)]
pub(crate) enum WindowSource {
    Selection(usize),
    Subquery(PlanNode, StepGrid),
}

/// One run of a plan.
pub(crate) struct QueryEvaluator<'a> {
    selections: &'a [SeriesSelection],
    data: Vec<SelectedData>,
    context: QueryContext<'a>,
    /// True within `histogram_count` and its kin, where Prometheus warns of sums across a reset.
    derives_hints: bool,
}

impl<'a> QueryEvaluator<'a> {
    pub(crate) fn new(
        selections: &'a [SeriesSelection],
        data: Vec<SelectedData>,
        points_max: usize,
        is_cancelled: &'a dyn Fn() -> bool,
    ) -> Self {
        Self {
            selections,
            data,
            context: QueryContext::new(points_max, is_cancelled),
            derives_hints: false,
        }
    }

    pub(crate) fn into_notes(self) -> QueryNotes {
        self.context.notes.into_inner()
    }

    /// Evaluates a whole query, and drops the names of computed series.
    pub(crate) fn evaluate_root(
        &mut self,
        node: &PlanNode,
        grid: StepGrid,
    ) -> Result<Vec<StepSeries>> {
        let mut output = self.evaluate(node, grid)?;
        for series in &mut output {
            if std::mem::take(&mut series.drops_name) {
                drop_name(&mut series.labels);
            }
        }
        merge_equal_labels(output)
    }

    /// Returns the samples of a range selector that is the whole query.
    pub(crate) fn take_window(
        &mut self,
        index: usize,
        windows: StepWindows,
    ) -> Result<Vec<SeriesSamples>> {
        let SelectedData::Samples(mut output) = self.take_data(index) else {
            return execution_error("a selection without a program takes no partials");
        };
        let (start_ms, end_ms) = windows.span();
        let span = start_ms..=end_ms;
        for series in &mut output {
            let floats = series.times.iter().zip(&series.values);
            (series.times, series.values) =
                floats.filter(|(time, value)| span.contains(*time) && is_present(**value)).unzip();
            series
                .histograms
                .retain(|(time, histogram)| span.contains(time) && histogram.is_some());
            self.context.reserve(series.times.len() + series.histograms.len())?;
        }
        output.retain(|series| !series.times.is_empty() || !series.histograms.is_empty());
        Ok(output)
    }

    /// Sorts series by labels, so that neither ties nor rounding depend on the caller's order.
    fn take_data(&mut self, index: usize) -> SelectedData {
        let mut data = std::mem::replace(&mut self.data[index], SelectedData::Samples(Vec::new()));
        if let SelectedData::Samples(series) = &mut data {
            series.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
        }
        data
    }

    /// Evaluates a node. Afterwards only its output counts against the limit of points.
    fn evaluate(&mut self, node: &PlanNode, grid: StepGrid) -> Result<Vec<StepSeries>> {
        if grid.count == 0 {
            return Ok(Vec::new());
        }
        let points_before = self.context.points.get();
        let mut output = match node {
            PlanNode::Number(number) => self.context.build_scalar(grid.count, |_| *number),
            PlanNode::Time => {
                self.context.build_scalar(grid.count, |step| to_seconds(grid.time_at(step)))
            }
            PlanNode::Window(window) => self.evaluate_window(window),
            PlanNode::Call(function, inputs) => {
                let derived_hints = self.derives_hints;
                self.derives_hints |= matches!(function, InstantFunction::OfHistogram(_));
                let vector = self.evaluate(&inputs[0], grid)?;
                self.derives_hints = derived_hints;
                let mut scalars = Vec::new();
                for input in &inputs[1..] {
                    scalars.push(self.evaluate_scalar(input, grid)?);
                }
                function.apply(&self.context, grid, vector, &scalars)
            }
            PlanNode::Aggregate(operator, grouping, inputs) => {
                let vector = self.evaluate(&inputs[0], grid)?;
                let parameter = self.evaluate_scalar(&inputs[1], grid)?;
                operator.apply(&self.context, grouping, vector, &parameter)
            }
            PlanNode::Binary(operation, operands) => {
                let left = self.evaluate(&operands[0], grid)?;
                let right = self.evaluate(&operands[1], grid)?;
                operation.apply(&self.context, grid.count, left, right)
            }
        }?;
        output.retain(|series| series.filled_steps().next().is_some());
        self.context.points.set(points_before);
        self.context.reserve(output.iter().map(StepSeries::weight).sum())?;
        Ok(output)
    }

    fn evaluate_scalar(&mut self, node: &PlanNode, grid: StepGrid) -> Result<Vec<f64>> {
        Ok(self.evaluate(node, grid)?.pop().expect("a scalar has no gaps").values)
    }

    fn evaluate_window(&mut self, node: &WindowNode) -> Result<Vec<StepSeries>> {
        let parameter = self.evaluate_scalar(&node.parameter, node.kernel.windows.steps)?;
        if node.kernel.function == WindowFunction::Quantile {
            self.context.check_quantiles(&parameter);
        }
        match &node.source {
            WindowSource::Selection(index) => {
                self.evaluate_selection(*index, &node.kernel, &parameter)
            }
            WindowSource::Subquery(inner, grid) => {
                let inner = self.evaluate(inner, *grid)?.into_iter();
                inner
                    .map(|series| {
                        window::reduce_steps(&self.context, &node.kernel, series, *grid, &parameter)
                    })
                    .collect()
            }
        }
    }

    fn evaluate_selection(
        &mut self,
        index: usize,
        kernel: &WindowKernel,
        parameter: &[f64],
    ) -> Result<Vec<StepSeries>> {
        let selection = &self.selections[index];
        let aggregate = selection.program.as_ref().and_then(|program| program.aggregate);
        let data = self.take_data(index);
        let context = &self.context;
        let output = match data {
            SelectedData::Partials(partials) => finish_partials(context, selection, partials)?,
            SelectedData::Samples(mut samples) => {
                if self.derives_hints
                    && matches!(
                        kernel.function,
                        WindowFunction::Select | WindowFunction::OverTime(_)
                    )
                {
                    samples.iter_mut().for_each(window::derive_hints);
                }
                let reduce = |samples| window::reduce_samples(context, kernel, samples, parameter);
                let series = samples.into_iter().map(reduce).collect::<Result<_>>()?;
                match aggregate.map(AggregateOperator::Mergeable).zip(selection.grouping.as_ref()) {
                    Some((operator, grouping)) => {
                        operator.apply(context, grouping, series, parameter)?
                    }
                    None => series,
                }
            }
        };
        // The name comes from the selector, because partials have lost it.
        let mut names = selection.matchers.iter().filter(|matcher| matcher.name == NAME_LABEL);
        if matches!(kernel.function, WindowFunction::Rate | WindowFunction::Increase)
            && let Some(name) = names.find_map(|matcher| matcher.exact_value())
            && !["_total", "_sum", "_count", "_bucket"].iter().any(|suffix| name.ends_with(suffix))
            && output.iter().flat_map(|series| &series.values).any(|value| is_present(*value))
        {
            context.inform(&format!(
                "rate and increase expect a counter, and {name:?} is not named like one"
            ));
        }
        Ok(output)
    }
}

fn finish_partials(
    context: &QueryContext,
    selection: &SeriesSelection,
    partials: Vec<(LabelSet, StepPartial)>,
) -> Result<Vec<StepSeries>> {
    let Some(program) = &selection.program else {
        return execution_error("a selection without a program takes no partials");
    };
    let steps = program.kernel.windows.steps.count;
    let mut groups = BTreeMap::<LabelSet, StepPartial>::new();
    for (labels, partial) in partials {
        partial.check_shape(program.aggregate, steps)?;
        if let Some(group) = groups.get_mut(&labels) {
            group.merge(&partial)?;
        } else {
            context.reserve(steps)?;
            groups.insert(labels, partial);
        }
    }
    let drops_name = program.kernel.function.drops_name();
    let groups = groups.into_iter();
    Ok(groups
        .map(|(labels, partial)| StepSeries::new(labels, drops_name, partial.finish()))
        .collect())
}
