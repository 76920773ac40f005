//! Functions of instant vectors.

use std::sync::Arc;

use chrono::{DateTime, Datelike, Timelike, Utc};
use regex::Regex;

use super::{
    aggregate::order_floats,
    context::QueryContext,
    distribution::DistributionFunction,
    series::{
        StepSeries,
        StepValue::{Float, Histogram},
        merge_equal_labels, weigh_labels,
    },
};
use crate::{
    ABSENT, LabelSet, NativeHistogram, Result, bad_data, execution_error,
    labels::{NAME_LABEL, compile_regex, get_label, set_label},
    time::{StepGrid, to_seconds},
    unsupported,
};

/// Nested calls could otherwise multiply the length of a label at each level.
const LABEL_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) enum InstantFunction {
    Math(fn(f64) -> f64),
    Calendar(fn(DateTime<Utc>) -> f64),
    OfHistogram(fn(&NativeHistogram) -> f64),
    Negate,
    Round,
    Clamp,
    ClampMin,
    ClampMax,
    Timestamp,
    Scalar,
    HistogramQuantile,
    HistogramFraction,
    Sort {
        is_descending: bool,
    },
    Absent(LabelSet),
    /// Sets the label of that name.
    Relabel(String, Box<LabelRecipe>),
}

impl InstantFunction {
    /// Finds a function by its name and its arguments of the type string.
    pub(crate) fn new(name: &str, strings: &[&str]) -> Result<Self> {
        if let [target, arguments @ ..] = strings {
            return Ok(Self::Relabel(
                check_label_name(target)?,
                Box::new(LabelRecipe::new(name, arguments)?),
            ));
        }
        Ok(match name {
            "abs" => Self::Math(f64::abs),
            "ceil" => Self::Math(f64::ceil),
            "floor" => Self::Math(f64::floor),
            "exp" => Self::Math(f64::exp),
            "sqrt" => Self::Math(f64::sqrt),
            "ln" => Self::Math(f64::ln),
            "log2" => Self::Math(f64::log2),
            "log10" => Self::Math(f64::log10),
            "sin" => Self::Math(f64::sin),
            "cos" => Self::Math(f64::cos),
            "tan" => Self::Math(f64::tan),
            "asin" => Self::Math(f64::asin),
            "acos" => Self::Math(f64::acos),
            "atan" => Self::Math(f64::atan),
            "sinh" => Self::Math(f64::sinh),
            "cosh" => Self::Math(f64::cosh),
            "tanh" => Self::Math(f64::tanh),
            "asinh" => Self::Math(f64::asinh),
            "acosh" => Self::Math(f64::acosh),
            "atanh" => Self::Math(f64::atanh),
            "deg" => Self::Math(f64::to_degrees),
            "rad" => Self::Math(f64::to_radians),
            "sgn" => Self::Math(|value| if value == 0.0 { value } else { value.signum() }),
            "year" => Self::Calendar(|date| date.year().into()),
            "month" => Self::Calendar(|date| date.month().into()),
            "day_of_year" => Self::Calendar(|date| date.ordinal().into()),
            "day_of_month" => Self::Calendar(|date| date.day().into()),
            "day_of_week" => Self::Calendar(|date| date.weekday().num_days_from_sunday().into()),
            "days_in_month" => Self::Calendar(|date| date.num_days_in_month().into()),
            "hour" => Self::Calendar(|date| date.hour().into()),
            "minute" => Self::Calendar(|date| date.minute().into()),
            "histogram_count" => Self::OfHistogram(|histogram| histogram.count),
            "histogram_sum" => Self::OfHistogram(|histogram| histogram.sum),
            "histogram_avg" => Self::OfHistogram(|histogram| histogram.sum / histogram.count),
            "histogram_stdvar" => Self::OfHistogram(NativeHistogram::estimate_variance),
            "histogram_stddev" => Self::OfHistogram(|h| h.estimate_variance().sqrt()),
            "histogram_quantile" => Self::HistogramQuantile,
            "histogram_fraction" => Self::HistogramFraction,
            "round" => Self::Round,
            "clamp" => Self::Clamp,
            "clamp_min" => Self::ClampMin,
            "clamp_max" => Self::ClampMax,
            "timestamp" => Self::Timestamp,
            "scalar" => Self::Scalar,
            "sort" | "sort_desc" => Self::Sort { is_descending: name == "sort_desc" },
            _ => return unsupported(&format!("the function {name:?}")),
        })
    }

    pub(super) fn apply(
        &self,
        context: &QueryContext,
        grid: StepGrid,
        input: Vec<StepSeries>,
        scalars: &[Vec<f64>],
    ) -> Result<Vec<StepSeries>> {
        match self {
            Self::Math(compute) => map_floats(context, input, |_, value| Some(compute(value))),
            Self::Calendar(field) => map_floats(context, input, |_, seconds| {
                let date =
                    DateTime::from_timestamp(seconds as i64, 0).filter(|_| !seconds.is_nan());
                Some(date.map_or(f64::NAN, field))
            }),
            Self::OfHistogram(compute) => context.map_values(input, true, |_, value| match value {
                Float(_) => None,
                Histogram(histogram) => Some(Float(compute(&histogram))),
            }),
            Self::Negate => context.map_values(input, true, |_, value| match value {
                Float(value) => Some(Float(-value)),
                Histogram(h) => Some(Arc::unwrap_or_clone(h).scale(-1.0, 1.0).into()),
            }),
            Self::Round => map_floats(context, input, |step, value| {
                // The inverse of a unit such as 0.1 is exact.
                let inverse = scalars.first().map_or(1.0, |units| units[step].recip());
                Some((value * inverse + 0.5).floor() / inverse)
            }),
            Self::Clamp => {
                map_floats(context, input, |step, v| clamp(v, scalars[0][step], scalars[1][step]))
            }
            Self::ClampMin => {
                map_floats(context, input, |step, v| clamp(v, scalars[0][step], f64::INFINITY))
            }
            Self::ClampMax => {
                map_floats(context, input, |step, v| clamp(v, f64::NEG_INFINITY, scalars[0][step]))
            }
            Self::Timestamp => context
                .map_values(input, true, |step, _| Some(Float(to_seconds(grid.time_at(step))))),
            Self::Scalar => context.build_scalar(grid.count, |step| {
                let mut floats = input.iter().filter_map(|series| series.float_at(step));
                floats.next().filter(|_| floats.next().is_none()).unwrap_or(f64::NAN)
            }),
            Self::HistogramQuantile => {
                context.check_quantiles(&scalars[0]);
                DistributionFunction::Quantile(&scalars[0]).apply(context, grid.count, &input)
            }
            Self::HistogramFraction => DistributionFunction::Fraction(&scalars[0], &scalars[1])
                .apply(context, grid.count, &input),
            Self::Sort { is_descending } => Ok(sort_series(context, grid, input, *is_descending)),
            Self::Absent(labels) => {
                let mut output = context.new_series(labels.clone(), false, grid.count)?;
                output.values.fill(1.0);
                for step in input.iter().flat_map(StepSeries::filled_steps) {
                    output.values[step] = ABSENT;
                }
                Ok(vec![output])
            }
            Self::Relabel(target, recipe) => recipe.apply(context, target, input),
        }
    }
}

/// Arguments of `label_replace` or `label_join`.
#[derive(Debug)]
pub(crate) enum LabelRecipe {
    Replace { template: String, source: String, regex: Regex },
    Join { separator: String, sources: Vec<String> },
}

impl LabelRecipe {
    fn new(name: &str, arguments: &[&str]) -> Result<Self> {
        match (name, arguments) {
            ("label_replace", &[template, source, pattern]) => Ok(Self::Replace {
                template: template.into(),
                source: source.into(),
                regex: compile_regex(pattern)?,
            }),
            ("label_join", &[separator, ref sources @ ..]) => Ok(Self::Join {
                separator: separator.into(),
                sources: sources.iter().copied().map(check_label_name).collect::<Result<_>>()?,
            }),
            _ => unsupported(&format!("the function {name:?}")),
        }
    }

    fn apply(
        &self,
        context: &QueryContext,
        target: &str,
        mut input: Vec<StepSeries>,
    ) -> Result<Vec<StepSeries>> {
        for series in &mut input {
            context.report_work(series.labels.values().map(String::len).sum())?;
            if let Some(value) = self.build_value(&series.labels)? {
                set_label(&mut series.labels, target, &value);
                series.drops_name &= target != NAME_LABEL;
                context.reserve(weigh_labels(&series.labels))?;
            }
        }
        merge_equal_labels(input)
    }

    fn build_value(&self, labels: &LabelSet) -> Result<Option<String>> {
        let check_length = |bytes: usize| match bytes {
            ..=LABEL_BYTES_MAX => Ok(()),
            _ => execution_error(format!("a new label may exceed {LABEL_BYTES_MAX} bytes")),
        };
        match self {
            Self::Replace { template, source, regex } => {
                let source = get_label(labels, source);
                let Some(captures) = regex.captures(source) else { return Ok(None) };
                check_length(template.len() + template.matches('$').count() * source.len())?;
                let mut value = String::new();
                captures.expand(template, &mut value);
                Ok(Some(value))
            }
            Self::Join { separator, sources } => {
                let values: Vec<_> = sources.iter().map(|name| get_label(labels, name)).collect();
                check_length(values.iter().map(|value| value.len() + separator.len()).sum())?;
                Ok(Some(values.join(separator)))
            }
        }
    }
}

pub(super) fn check_label_name(name: &str) -> Result<String> {
    if name.is_empty() { bad_data("the name of a label is empty") } else { Ok(name.into()) }
}

/// Replaces each float, and removes histograms.
fn map_floats(
    context: &QueryContext,
    input: Vec<StepSeries>,
    map: impl Fn(usize, f64) -> Option<f64>,
) -> Result<Vec<StepSeries>> {
    context.map_values(input, true, |step, value| match value {
        Float(value) => map(step, value).map(Float),
        Histogram(_) => None,
    })
}

fn clamp(value: f64, lowest: f64, highest: f64) -> Option<f64> {
    lowest
        .partial_cmp(&highest)
        .map_or(Some(f64::NAN), |order| order.is_le().then(|| value.clamp(lowest, highest)))
}

fn sort_series(
    context: &QueryContext,
    grid: StepGrid,
    mut input: Vec<StepSeries>,
    is_descending: bool,
) -> Vec<StepSeries> {
    input.iter_mut().for_each(|series| series.histograms.clear());
    if grid.count == 1 {
        input.sort_by(|a, b| order_floats(a.values[0], b.values[0], is_descending));
    } else {
        context.warn("sort and sort_desc order only the result of an instant query");
    }
    input
}
