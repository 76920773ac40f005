//! Aggregates across series.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, btree_map::Entry},
};

use super::{
    context::QueryContext,
    function::check_label_name,
    series::{StepSeries, StepValue, group_series},
};
use crate::{
    ABSENT, LabelSet, Result,
    answer::{format_decimal, format_histogram},
    execution_error, format_value,
    kernel::accumulator::{FloatAccumulator, MergeableAggregate, quantile_of, variance_of},
    labels::{LabelGrouping, set_label},
    unsupported,
};

/// Memory of a series that `count_values` creates, apart from its steps.
const NEW_SERIES_POINTS: usize = 48;

#[derive(Debug)]
pub(crate) enum AggregateOperator {
    Mergeable(MergeableAggregate),
    Group,
    Stddev,
    Stdvar,
    Quantile,
    Rank { is_descending: bool },
    CountValues(String),
}

impl AggregateOperator {
    pub(crate) fn new(name: &str, label: Option<&str>) -> Result<Self> {
        Ok(match (name, label, MergeableAggregate::from_name(name)) {
            (.., Some(aggregate)) => Self::Mergeable(aggregate),
            ("group", ..) => Self::Group,
            ("stddev", ..) => Self::Stddev,
            ("stdvar", ..) => Self::Stdvar,
            ("quantile", ..) => Self::Quantile,
            ("topk" | "bottomk", ..) => Self::Rank { is_descending: name == "topk" },
            ("count_values", Some(label), _) => Self::CountValues(check_label_name(label)?),
            _ => return unsupported(&format!("the experimental aggregate {name:?}")),
        })
    }

    /// Takes a parameter for each step.
    pub(super) fn apply(
        &self,
        context: &QueryContext,
        grouping: &LabelGrouping,
        input: Vec<StepSeries>,
        parameter: &[f64],
    ) -> Result<Vec<StepSeries>> {
        let groups = SeriesGroups { context, grouping, input, steps: parameter.len() };
        match self {
            Self::Mergeable(aggregate) => {
                groups.reduce(|members, output| merge_members(context, *aggregate, members, output))
            }
            Self::Group => groups.reduce(|members, output| {
                members
                    .iter()
                    .flat_map(StepSeries::filled_steps)
                    .for_each(|step| output.values[step] = 1.0);
                Ok(())
            }),
            Self::Stddev => groups.reduce_floats(|_, values| variance_of(values).sqrt()),
            Self::Stdvar => groups.reduce_floats(|_, values| variance_of(values)),
            Self::Quantile => {
                context.check_quantiles(parameter);
                groups.reduce_floats(|step, values| quantile_of(parameter[step], values))
            }
            Self::Rank { is_descending } => groups.keep_first(parameter, *is_descending),
            Self::CountValues(label) => groups.count_values(label),
        }
    }
}

struct SeriesGroups<'a> {
    context: &'a QueryContext<'a>,
    grouping: &'a LabelGrouping,
    input: Vec<StepSeries>,
    steps: usize,
}

impl SeriesGroups<'_> {
    /// Fills one series for each group.
    fn reduce(
        self,
        fill: impl Fn(&[StepSeries], &mut StepSeries) -> Result<()>,
    ) -> Result<Vec<StepSeries>> {
        let groups = group_series(self.input, |labels| self.grouping.group_of(labels));
        let reduced = groups.into_iter().map(|(labels, members)| {
            let drops_name = members.iter().any(|member| member.drops_name);
            let mut output = self.context.new_series(labels, drops_name, self.steps)?;
            fill(&members, &mut output).map(|()| output)
        });
        reduced.collect()
    }

    fn reduce_floats(
        mut self,
        compute: impl Fn(usize, &mut [f64]) -> f64,
    ) -> Result<Vec<StepSeries>> {
        self.skip_histograms();
        let context = self.context;
        self.reduce(|members, output| {
            let mut values = Vec::new();
            for step in 0..output.values.len() {
                context.report_work(members.len())?;
                values.clear();
                values.extend(members.iter().filter_map(|member| member.float_at(step)));
                if !values.is_empty() {
                    output.values[step] = compute(step, &mut values);
                }
            }
            Ok(())
        })
    }

    fn skip_histograms(&mut self) {
        for series in &mut self.input {
            if std::mem::take(&mut series.histograms).iter().any(Option::is_some) {
                self.context.note_skipped_histograms();
            }
        }
    }

    /// Runs `topk` or `bottomk`. Of equal values, the earlier series stays.
    fn keep_first(mut self, limits: &[f64], is_descending: bool) -> Result<Vec<StepSeries>> {
        if let Some(limit) = limits.iter().find(|limit| !(..i64::MAX as f64).contains(*limit)) {
            return execution_error(format!(
                "topk and bottomk cannot keep {} series",
                format_value(*limit)
            ));
        }
        self.skip_histograms();
        let mut output = Vec::new();
        let mut ranked = Vec::new();
        for (_, mut members) in group_series(self.input, |labels| self.grouping.group_of(labels)) {
            for (step, limit) in limits.iter().map(|limit| *limit as usize).enumerate() {
                self.context.report_work(members.len())?;
                ranked.clear();
                ranked.extend(
                    members.iter().enumerate().filter_map(|(at, s)| Some((s.float_at(step)?, at))),
                );
                if limit < ranked.len() {
                    ranked.select_nth_unstable_by(limit, |a, b| {
                        order_floats(a.0, b.0, is_descending).then(a.1.cmp(&b.1))
                    });
                    ranked[limit..].iter().for_each(|(_, at)| members[*at].values[step] = ABSENT);
                }
            }
            if self.steps == 1 {
                members.sort_by(|a, b| order_floats(a.values[0], b.values[0], is_descending));
            }
            output.extend(members);
        }
        Ok(output)
    }

    fn count_values(self, label: &str) -> Result<Vec<StepSeries>> {
        let key_of = |labels: &LabelSet| {
            let mut key = self.grouping.group_of(labels);
            key.remove(label);
            key
        };
        let mut output = Vec::new();
        for (key, members) in group_series(self.input, key_of) {
            let mut counts = BTreeMap::new();
            for (member, step) in
                members.iter().flat_map(|s| s.filled_steps().map(move |step| (s, step)))
            {
                self.context.report_work(1)?;
                let float = || format_decimal(member.values[step]);
                let series = match counts
                    .entry(member.histogram_at(step).map_or_else(float, format_histogram))
                {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        self.context.reserve(NEW_SERIES_POINTS)?;
                        let mut labels = key.clone();
                        set_label(&mut labels, label, entry.key());
                        entry.insert(self.context.new_series(labels, false, self.steps)?)
                    }
                };
                series.values[step] = series.float_at(step).map_or(1.0, |count| count + 1.0);
            }
            output.extend(counts.into_values());
        }
        Ok(output)
    }
}

fn merge_members(
    context: &QueryContext,
    aggregate: MergeableAggregate,
    members: &[StepSeries],
    output: &mut StepSeries,
) -> Result<()> {
    use MergeableAggregate::{Avg, Count, Max, Min, Sum};
    let mut states = vec![FloatAccumulator::default(); output.values.len()];
    for member in members {
        context.report_work(states.len())?;
        aggregate.add_steps(&mut states, &member.values);
    }
    output.values = states.iter().map(|state| aggregate.finish(state)).collect();
    if members.iter().all(|member| member.histograms.is_empty()) {
        return Ok(());
    }
    for (step, state) in states.iter().enumerate() {
        context.report_work(members.len())?;
        let histograms: Vec<_> =
            members.iter().filter_map(|member| member.histogram_at(step)).collect();
        match aggregate {
            _ if histograms.is_empty() => {}
            Min | Max => context.note_skipped_histograms(),
            Count => {
                output.set(step, Some(StepValue::Float(state.count + histograms.len() as f64)))
            }
            Sum | Avg if state.count > 0.0 => output.set(step, context.omit_mixed_types()),
            Sum | Avg => context.store(
                output,
                step,
                context.sum_histograms(&histograms, aggregate == Avg),
            )?,
        }
    }
    Ok(())
}

/// Orders NaN last in both directions.
pub(super) fn order_floats(a: f64, b: f64, is_descending: bool) -> Ordering {
    let order = if is_descending { b.partial_cmp(&a) } else { a.partial_cmp(&b) };
    order.unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
}
