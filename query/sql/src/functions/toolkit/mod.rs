//! Input functions and accessors of [summaries](crate::pg_types::summary).

mod candlestick;
mod series;
mod sketches;
mod statistics;

use arrow::array::ArrayRef;
use hypertide_proto::schema::SummaryType;

pub(super) use self::series::CounterBounds;
use super::{Arguments, Function};
use crate::{
    Error,
    pg_types::summary::{EncodedSummary, check_summary},
};

/// Tables of the family.
pub(super) const FUNCTIONS: &[&[Function]] = &[
    INPUT_FUNCTIONS,
    candlestick::FUNCTIONS,
    series::FUNCTIONS,
    sketches::FUNCTIONS,
    statistics::FUNCTIONS,
];

const INPUT_FUNCTIONS: &[Function] = &[
    Function::new("uddsketch_in", |args| read_text(args, SummaryType::Percentiles)),
    Function::new("statssummary1d_in", |args| read_text(args, SummaryType::OneVariable)),
    Function::new("statssummary2d_in", |args| read_text(args, SummaryType::TwoVariables)),
    Function::new("timeweightsummary_in", |args| read_text(args, SummaryType::TimeWeight)),
    Function::new("countersummary_in", |args| read_text(args, SummaryType::Counter)),
    Function::new("candlestick_in", |args| read_text(args, SummaryType::Candlestick)),
    Function::new("hyperloglog_in", |args| read_text(args, SummaryType::DistinctValues)),
];

fn read_text(args: &Arguments, summary_type: SummaryType) -> Result<ArrayRef, Error> {
    args.unary(|text: &str| check_summary(summary_type, text.trim()))
}

/// Computes a float from each summary.
fn float<S: EncodedSummary>(
    args: &Arguments,
    get: fn(&S) -> Option<f64>,
) -> Result<ArrayRef, Error> {
    args.unary(|text: &str| Ok(get(&S::from_text(text)?)))
}

/// Computes a count or a time from each summary.
fn integer<S: EncodedSummary>(args: &Arguments, get: fn(&S) -> i64) -> Result<ArrayRef, Error> {
    args.unary(|text: &str| Ok(get(&S::from_text(text)?)))
}
