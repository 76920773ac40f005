//! Binary operators and the matching of their vectors.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use promql_parser::parser::{
    BinaryExpr, VectorMatchCardinality,
    token::{self, TokenId},
    value::ValueType,
};

use super::{
    context::QueryContext,
    series::{
        StepSeries,
        StepValue::{self, Float, Histogram},
        group_series, merge_equal_labels,
    },
};
use crate::{
    LabelSet, Result, execution_error,
    labels::{LabelGrouping, drop_name, get_label, set_label},
    unsupported,
};

#[derive(Debug)]
pub(crate) struct BinaryOperation {
    operator: TokenId,
    /// The operator on floats, where a comparison gives 0 or 1. Set operators have none.
    compute: Option<fn(f64, f64) -> f64>,
    /// A comparison without `bool`.
    is_filter: bool,
    has_scalar: bool,
    /// The right operand gives the labels: under `group_right`, or if the left one is a scalar.
    is_swapped: bool,
    matching: LabelGrouping,
    /// The list of `group_left` or `group_right`.
    copied_labels: Option<Vec<String>>,
}

impl BinaryOperation {
    pub(crate) fn new(expr: &BinaryExpr) -> Result<Self> {
        let modifier = expr.modifier.clone().unwrap_or_default();
        if modifier.fill_values.lhs.or(modifier.fill_values.rhs).is_some() {
            return unsupported("the experimental modifier \"fill\"");
        }
        let compute: Option<fn(f64, f64) -> f64> = match expr.op.id() {
            token::T_ADD => Some(|a, b| a + b),
            token::T_SUB => Some(|a, b| a - b),
            token::T_MUL => Some(|a, b| a * b),
            token::T_DIV => Some(|a, b| a / b),
            token::T_MOD => Some(|a, b| a % b),
            token::T_POW => Some(f64::powf),
            token::T_ATAN2 => Some(f64::atan2),
            token::T_EQLC => Some(|a, b| f64::from(a == b)),
            token::T_NEQ => Some(|a, b| f64::from(a != b)),
            token::T_LSS => Some(|a, b| f64::from(a < b)),
            token::T_LTE => Some(|a, b| f64::from(a <= b)),
            token::T_GTR => Some(|a, b| f64::from(a > b)),
            token::T_GTE => Some(|a, b| f64::from(a >= b)),
            token::T_LAND | token::T_LOR | token::T_LUNLESS => None,
            _ => return unsupported(&format!("the operator \"{}\"", expr.op)),
        };
        let scalars = [&expr.lhs, &expr.rhs].map(|side| side.value_type() == ValueType::Scalar);
        let is_group_right = matches!(modifier.card, VectorMatchCardinality::OneToMany(_));
        Ok(Self {
            operator: expr.op.id(),
            compute,
            is_filter: expr.op.is_comparison_operator() && !modifier.return_bool,
            has_scalar: scalars.contains(&true),
            is_swapped: !scalars[1] && (scalars[0] || is_group_right),
            matching: LabelGrouping::new(modifier.matching.as_ref(), false),
            copied_labels: modifier.card.labels().map(|names| names.labels.clone()),
        })
    }

    pub(super) fn apply(
        &self,
        context: &QueryContext,
        steps: usize,
        left: Vec<StepSeries>,
        right: Vec<StepSeries>,
    ) -> Result<Vec<StepSeries>> {
        let (mut main, other) = if self.is_swapped { (right, left) } else { (left, right) };
        if self.has_scalar {
            let scalar = &other[0].values;
            return context.map_values(main, !self.is_filter, |step, value| {
                self.combine(context, value, Float(scalar[step]))
            });
        }
        match self.operator {
            token::T_LAND => self.filter_by_match(context, main, &other, true),
            token::T_LUNLESS => self.filter_by_match(context, main, &other, false),
            token::T_LOR => {
                main.extend(self.filter_by_match(context, other, &main, false)?);
                merge_equal_labels(main)
            }
            _ => merge_equal_labels(self.join(context, steps, main, other)?),
        }
    }

    /// Keeps the points that have a match in `others`, or those that have none.
    fn filter_by_match(
        &self,
        context: &QueryContext,
        mut input: Vec<StepSeries>,
        others: &[StepSeries],
        keeps_matched: bool,
    ) -> Result<Vec<StepSeries>> {
        let mut masks = BTreeMap::new();
        for other in others {
            context.report_work(other.values.len())?;
            let entry = masks.entry(self.matching.group_of(&other.labels));
            let mask = entry.or_insert_with(|| vec![false; other.values.len()]);
            other.filled_steps().for_each(|step| mask[step] = true);
        }
        for series in &mut input {
            context.report_work(series.values.len())?;
            let mask = masks.get(&self.matching.group_of(&series.labels));
            for step in 0..series.values.len() {
                if mask.is_some_and(|mask| mask[step]) != keeps_matched {
                    series.set(step, None);
                }
            }
        }
        Ok(input)
    }

    /// Pairs each point of `main` with its one partner. The partner's series may change from step to step.
    fn join(
        &self,
        context: &QueryContext,
        steps: usize,
        main: Vec<StepSeries>,
        other: Vec<StepSeries>,
    ) -> Result<Vec<StepSeries>> {
        let mut is_needed = vec![false; steps];
        main.iter().flat_map(StepSeries::filled_steps).for_each(|step| is_needed[step] = true);
        let mut groups = BTreeMap::new();
        for (key, members) in group_series(other, |labels| self.matching.group_of(labels)) {
            context.report_work(steps * members.len())?;
            let Some(group) = PartnerGroup::new(members, &is_needed) else {
                let side = if self.is_swapped { "left" } else { "right" };
                return execution_error(format!(
                    "several series on the {side} side match {key:?}; one side must be unique"
                ));
            };
            groups.insert(key, group);
        }
        let mut output = Vec::new();
        for series in main {
            let key = self.matching.group_of(&series.labels);
            let Some(group) = groups.get_mut(&key) else { continue };
            let mut results = BTreeMap::new();
            for step in series.filled_steps() {
                let Some(number) = group.member_at[step] else { continue };
                if self.copied_labels.is_none() && std::mem::replace(&mut group.is_used[step], true)
                {
                    return execution_error(format!(
                        "several series on the left side match {key:?}; allow that with group_left"
                    ));
                }
                let partner = &group.members[number as usize];
                let result = match results.entry(number) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        let labels = self.join_labels(&series, partner);
                        entry.insert(context.new_series(
                            labels,
                            self.is_filter && series.drops_name,
                            steps,
                        )?)
                    }
                };
                let values = series.get(step).zip(partner.get(step));
                context.store(
                    result,
                    step,
                    values.and_then(|(a, b)| self.combine(context, a, b)),
                )?;
            }
            output.extend(results.into_values());
        }
        Ok(output)
    }

    fn join_labels(&self, series: &StepSeries, partner: &StepSeries) -> LabelSet {
        let mut labels = series.labels.clone();
        if !self.is_filter {
            drop_name(&mut labels);
        }
        if self.copied_labels.is_none() {
            labels.retain(|name, _| self.matching.keeps(name));
        }
        for name in self.copied_labels.iter().flatten() {
            set_label(&mut labels, name, get_label(&partner.labels, name));
        }
        labels
    }

    #[inline]
    fn combine(
        &self,
        context: &QueryContext,
        main: StepValue,
        other: StepValue,
    ) -> Option<StepValue> {
        let (left, right) = if self.is_swapped { (&other, &main) } else { (&main, &other) };
        let result = match (left, right, self.compute) {
            (Float(a), Float(b), Some(compute)) => Float(compute(*a, *b)),
            _ => self.combine_histograms(context, left.clone(), right.clone())?,
        };
        if !self.is_filter {
            return Some(result);
        }
        matches!(result, Float(1.0)).then(|| if self.has_scalar { &main } else { left }.clone())
    }

    fn combine_histograms(
        &self,
        context: &QueryContext,
        left: StepValue,
        right: StepValue,
    ) -> Option<StepValue> {
        Some(match (self.operator, left, right) {
            (token::T_MUL, Histogram(h), Float(factor))
            | (token::T_MUL, Float(factor), Histogram(h)) => {
                Arc::unwrap_or_clone(h).scale(factor, 1.0).into()
            }
            (token::T_DIV, Histogram(h), Float(divisor)) => {
                Arc::unwrap_or_clone(h).scale(1.0, divisor).into()
            }
            (token::T_ADD, Histogram(a), Histogram(b)) => {
                context.sum_histograms(&[&a, &b], false)?
            }
            (token::T_SUB, Histogram(a), Histogram(b)) => {
                context.check_hints(&[&a, &b]);
                context.combine(&[&a], Some(&b), 1.0)?.into()
            }
            (token::T_EQLC, Histogram(a), Histogram(b)) => Float(f64::from(!a.differs_from(&b))),
            (token::T_NEQ, Histogram(a), Histogram(b)) => Float(f64::from(a.differs_from(&b))),
            _ => {
                context
                    .inform("points are missing where an operator is not defined for a histogram");
                return None;
            }
        })
    }
}

/// The series of the unique side that have the same matching labels.
struct PartnerGroup {
    members: Vec<StepSeries>,
    member_at: Vec<Option<u32>>,
    is_used: Vec<bool>,
}

impl PartnerGroup {
    /// Returns nothing if two members have a value at a needed step.
    fn new(members: Vec<StepSeries>, is_needed: &[bool]) -> Option<Self> {
        let mut member_at = vec![None; is_needed.len()];
        for (number, member) in (0..).zip(&members) {
            if member
                .filled_steps()
                .any(|step| is_needed[step] && member_at[step].replace(number).is_some())
            {
                return None;
            }
        }
        Some(Self { members, member_at, is_used: vec![false; is_needed.len()] })
    }
}
