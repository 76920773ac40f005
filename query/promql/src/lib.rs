//! Evaluator of PromQL over arrays of steps. It reads no clock, disk or network; times are milliseconds.
//!
//! ```text
//! text ──▶ PromqlQuery ──▶ SeriesSelection ──▶ the caller reads samples, or runs the SeriesProgram beside them
//!               │                                                     │
//!               └─────────── evaluate ◀────── SelectedData ◀──────────┘
//!                               └──▶ QueryAnswer
//! ```
#![allow(missing_docs, reason = "fields and variants carry the names that Prometheus' users know")]

mod answer;
mod evaluate;
mod histogram;
mod kernel;
mod labels;
mod plan;
mod selection;
mod syntax;
mod time;

// It brings the features that all crates of the workspace share.
use hypertide_proto as _;

pub use answer::{QueryAnswer, format_value};
pub use histogram::{HistogramParts, NativeHistogram};
pub use kernel::{SeriesProgram, StepPartial};
pub use labels::{LabelMatcher, LabelSet};
pub use plan::PromqlQuery;
pub use selection::{SelectedData, SeriesSamples, SeriesSelection};
pub use syntax::parse_selector;
pub use time::{StepRange, parse_bound_ms, parse_duration_ms, parse_time_ms};

/// Bits of the NaN that marks the end of a series.
pub const STALE_BITS: u64 = 0x7ff0_0000_0000_0002;

/// A step without a float. Arithmetic never yields this NaN, because it is a signalling one.
const ABSENT: f64 = f64::from_bits(STALE_BITS);

/// A failure, by the `errorType` of Prometheus' HTTP API. A retry fails again, unless the query was cancelled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromqlError {
    #[error("{0}")]
    BadData(String),
    #[error("{0}")]
    Execution(String),
    #[error("the query was cancelled")]
    Cancelled,
}

pub type Result<T, E = PromqlError> = std::result::Result<T, E>;

fn bad_data<T>(message: impl Into<String>) -> Result<T> {
    Err(PromqlError::BadData(message.into()))
}

fn execution_error<T>(message: impl Into<String>) -> Result<T> {
    Err(PromqlError::Execution(message.into()))
}

fn unsupported<T>(feature: &str) -> Result<T> {
    bad_data(format!("{feature} is not supported"))
}

fn is_present(value: f64) -> bool {
    value.to_bits() != STALE_BITS
}
