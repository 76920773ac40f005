//! State that all operators of a query share: the limit of points, cancellation, and notes for the client.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

use super::series::{StepSeries, StepValue, weigh_labels};
use crate::{
    ABSENT, LabelSet, NativeHistogram, PromqlError, Result, execution_error, format_value,
    histogram::ResetHint,
};

/// Points that operators visit between two checks for cancellation.
const WORK_BETWEEN_CHECKS: usize = 16_384;
/// For warnings and for infos.
const NOTES_MAX: usize = 10;

#[derive(Debug, Default)]
pub(crate) struct QueryNotes {
    pub warnings: BTreeSet<String>,
    pub infos: BTreeSet<String>,
}

pub(super) struct QueryContext<'a> {
    pub notes: RefCell<QueryNotes>,
    /// Points held now.
    pub points: Cell<usize>,
    points_max: usize,
    work_until_check: Cell<usize>,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl<'a> QueryContext<'a> {
    pub(super) fn new(points_max: usize, is_cancelled: &'a dyn Fn() -> bool) -> Self {
        Self {
            notes: RefCell::default(),
            points: Cell::new(0),
            points_max,
            work_until_check: Cell::new(0),
            is_cancelled,
        }
    }

    pub(super) fn report_work(&self, points: usize) -> Result<()> {
        let left = self.work_until_check.get().checked_sub(points);
        self.work_until_check.set(left.unwrap_or(WORK_BETWEEN_CHECKS));
        if left.is_none() && (self.is_cancelled)() { Err(PromqlError::Cancelled) } else { Ok(()) }
    }

    /// Counts points against the limit, and as work.
    pub(super) fn reserve(&self, points: usize) -> Result<()> {
        self.points.set(self.points.get().saturating_add(points));
        if self.points.get() > self.points_max {
            return execution_error(format!(
                "the query needs more than {} points; select fewer series or use a larger step",
                self.points_max
            ));
        }
        self.report_work(points)
    }

    pub(super) fn new_series(
        &self,
        labels: LabelSet,
        drops_name: bool,
        steps: usize,
    ) -> Result<StepSeries> {
        self.reserve(steps + weigh_labels(&labels))?;
        Ok(StepSeries::new(labels, drops_name, vec![ABSENT; steps]))
    }

    pub(super) fn build_scalar(
        &self,
        steps: usize,
        value_at: impl Fn(usize) -> f64,
    ) -> Result<Vec<StepSeries>> {
        self.reserve(steps)?;
        Ok(vec![StepSeries::new(LabelSet::new(), false, (0..steps).map(value_at).collect())])
    }

    /// Sets a step, and counts a histogram against the limit.
    #[inline]
    pub(super) fn store(
        &self,
        series: &mut StepSeries,
        step: usize,
        value: Option<StepValue>,
    ) -> Result<()> {
        if let Some(StepValue::Histogram(histogram)) = &value {
            self.reserve(histogram.weight())?;
        }
        series.set(step, value);
        Ok(())
    }

    /// Replaces each value in place.
    pub(super) fn map_values(
        &self,
        mut input: Vec<StepSeries>,
        drops_name: bool,
        map: impl Fn(usize, StepValue) -> Option<StepValue>,
    ) -> Result<Vec<StepSeries>> {
        for series in &mut input {
            self.report_work(series.weight())?;
            series.drops_name |= drops_name;
            for step in 0..series.values.len() {
                series.set(step, series.get(step).and_then(|value| map(step, value)));
            }
        }
        Ok(input)
    }

    pub(super) fn warn(&self, text: &str) {
        add_note(&mut self.notes.borrow_mut().warnings, text);
    }

    pub(super) fn inform(&self, text: &str) {
        add_note(&mut self.notes.borrow_mut().infos, text);
    }

    /// Warns of floats among histograms, which have no common result.
    pub(super) fn omit_mixed_types(&self) -> Option<StepValue> {
        self.warn("points are missing where floats and histograms would have to be combined");
        None
    }

    pub(super) fn note_skipped_histograms(&self) {
        self.inform("a function or aggregate that takes only floats skipped histograms");
    }

    pub(super) fn check_quantiles(&self, quantiles: &[f64]) {
        if let Some(invalid) = quantiles.iter().find(|quantile| !(0.0..=1.0).contains(*quantile)) {
            self.warn(&format!("the quantile {} is not between 0 and 1", format_value(*invalid)));
        }
    }

    /// Runs [`NativeHistogram::combine`], with notes on layouts that differ.
    pub(super) fn combine(
        &self,
        added: &[&NativeHistogram],
        subtracted: Option<&NativeHistogram>,
        divisor: f64,
    ) -> Option<NativeHistogram> {
        let Some(result) = NativeHistogram::combine(added, subtracted, divisor) else {
            self.warn(
                "points are missing where exponential and custom buckets would have to be combined",
            );
            return None;
        };
        if added.iter().chain(&subtracted).any(|term| term.bounds().len() != result.bounds().len())
        {
            self.inform("histograms with different custom buckets keep only their common bounds");
        }
        Some(result)
    }

    pub(super) fn check_hints(&self, terms: &[&NativeHistogram]) {
        let has_hint = |hint| terms.iter().any(|term| term.hint == hint);
        if has_hint(ResetHint::Reset) && has_hint(ResetHint::NoReset) {
            self.warn("combined histograms disagree on whether their counter was reset");
        }
    }

    /// Computes the sum or the mean.
    pub(super) fn sum_histograms(
        &self,
        terms: &[&NativeHistogram],
        is_mean: bool,
    ) -> Option<StepValue> {
        self.check_hints(terms);
        self.combine(terms, None, if is_mean { terms.len() as f64 } else { 1.0 }).map(Into::into)
    }
}

fn add_note(notes: &mut BTreeSet<String>, text: &str) {
    if notes.len() < NOTES_MAX && !notes.contains(text) {
        notes.insert(text.into());
    }
}
