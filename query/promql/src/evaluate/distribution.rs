//! `histogram_quantile` and `histogram_fraction`, over classic and native histograms.

use std::collections::BTreeMap;

use super::{context::QueryContext, series::StepSeries};
use crate::{
    ABSENT, LabelSet, NativeHistogram, Result, histogram::estimate::ClassicHistogram, is_present,
};

/// The function, with its arguments for each step.
#[derive(Clone, Copy)]
pub(super) enum DistributionFunction<'a> {
    Quantile(&'a [f64]),
    Fraction(&'a [f64], &'a [f64]),
}

/// The series that give one series of the result.
#[derive(Default)]
struct HistogramSources<'a> {
    classic: Vec<(f64, &'a StepSeries)>,
    native: Vec<&'a StepSeries>,
}

impl DistributionFunction<'_> {
    pub(super) fn apply(
        self,
        context: &QueryContext,
        steps: usize,
        input: &[StepSeries],
    ) -> Result<Vec<StepSeries>> {
        let mut output = Vec::new();
        for (labels, mut sources) in group_sources(context, input) {
            sources.classic.sort_by(|a, b| a.0.total_cmp(&b.0));
            let mut series = context.new_series(labels, true, steps)?;
            for (step, value) in series.values.iter_mut().enumerate() {
                let native = sources.native.iter().find_map(|series| series.histogram_at(step));
                context.report_work(
                    sources.classic.len() + native.map_or(0, NativeHistogram::weight),
                )?;
                let mut buckets = Vec::with_capacity(sources.classic.len());
                buckets.extend(
                    sources.classic.iter().filter_map(|(le, s)| Some((*le, s.float_at(step)?))),
                );
                *value = match (ClassicHistogram::new(buckets), native) {
                    (None, None) => ABSENT,
                    (Some(classic), None) => self.estimate_classic(context, step, classic),
                    (None, Some(native)) => self.estimate_native(context, step, native),
                    (Some(_), Some(_)) => {
                        context.warn(
                            "points are missing where a histogram is both classic and native",
                        );
                        ABSENT
                    }
                };
            }
            output.push(series);
        }
        Ok(output)
    }

    fn estimate_classic(
        self,
        context: &QueryContext,
        step: usize,
        mut histogram: ClassicHistogram,
    ) -> f64 {
        match self {
            Self::Fraction(lower, upper) => histogram.estimate_fraction(lower[step], upper[step]),
            Self::Quantile(quantiles) => {
                if histogram.repair_counts() {
                    context.inform(
                        "histogram_quantile raised cumulative counts that fell with \"le\"",
                    );
                }
                histogram.estimate_quantile(quantiles[step])
            }
        }
    }

    fn estimate_native(
        self,
        context: &QueryContext,
        step: usize,
        histogram: &NativeHistogram,
    ) -> f64 {
        if histogram.has_nan_observations() {
            context.inform("a histogram has observed NaN, which ranks above all of its buckets");
        }
        match self {
            Self::Fraction(lower, upper) => histogram.estimate_fraction(lower[step], upper[step]),
            Self::Quantile(quantiles) => histogram.estimate_quantile(quantiles[step]),
        }
    }
}

fn group_sources<'a>(
    context: &QueryContext,
    input: &'a [StepSeries],
) -> BTreeMap<LabelSet, HistogramSources<'a>> {
    let mut groups = BTreeMap::<_, HistogramSources>::new();
    for series in input {
        if !series.histograms.is_empty() {
            groups.entry(series.labels.clone()).or_default().native.push(series);
        }
        if series.values.iter().any(|value| is_present(*value)) {
            let mut labels = series.labels.clone();
            match labels.remove("le").and_then(|bound| bound.parse().ok()) {
                Some(bound) => groups.entry(labels).or_default().classic.push((bound, series)),
                None => context.warn(
                    "series without a number in the label \"le\" are no buckets and were skipped",
                ),
            }
        }
    }
    groups
}
