//! Summaries: the results of the mergeable aggregates that users know from the TimescaleDB Toolkit.
//!
//! A summary is held, stored and sent as the Base64 text of these bytes, which `docs/internals/storage-format.md` describes:
//!
//! ```text
//! | version: 1 | number of the type | fields of the type ... |
//! ```
//!
//! Tables and backups keep such texts, so a change of the fields needs a new version.

mod candlestick;
mod counter;
mod distinct_sketch;
mod fields;
mod moments;
mod percentile_sketch;
mod series_partial;
#[cfg(test)]
mod tests;
mod time_weight;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hypertide_proto::schema::SummaryType;

use self::fields::{FieldReader, FieldWriter};
pub use self::{
    candlestick::CandlestickSummary,
    counter::CounterSummary,
    distinct_sketch::DistinctSketch,
    moments::{CentralMoments, PairMoments, StatisticsMethod},
    percentile_sketch::PercentileSketch,
    series_partial::{SeriesPartial, SeriesSummary, TimedValue},
    time_weight::{TimeWeightSummary, WeightMethod},
};
use crate::Error;

/// Version of the format.
const FORMAT_VERSION: u8 = 1;
/// Characters of an invalid text that its error shows.
const SHOWN_CHARACTERS: usize = 40;

/// A value with the text form of a summary.
pub trait EncodedSummary: Sized + Send + Sync + 'static {
    /// Type in SQL.
    const TYPE: SummaryType;
    /// Second byte of the encoding.
    const TAG: u8 = Self::TYPE as u8;

    /// Writes the fields.
    fn write(&self, out: &mut FieldWriter);

    /// Reads the fields; `None` if they end early or break an invariant.
    fn read(fields: &mut FieldReader<'_>) -> Option<Self>;

    /// Returns the text form.
    fn to_text(&self) -> String {
        let mut out = FieldWriter(vec![FORMAT_VERSION, Self::TAG]);
        self.write(&mut out);
        STANDARD.encode(out.0)
    }

    /// Reads the text form.
    fn from_text(text: &str) -> Result<Self, Error> {
        let invalid = |detail: &str| invalid_text(Self::TYPE, text).with_detail(detail);
        let bytes = STANDARD.decode(text).map_err(|_| invalid("The text is not Base64."))?;
        let mut fields = match bytes.as_slice() {
            [FORMAT_VERSION, tag, fields @ ..] if *tag == Self::TAG => FieldReader(fields),
            [FORMAT_VERSION, _, ..] => return Err(invalid("The value has another type.")),
            [version, _, ..] => {
                return Err(invalid(&format!("Format version {version} is unknown.")));
            }
            [] | [_] => return Err(invalid("The value is too short.")),
        };
        let summary = Self::read(&mut fields).filter(|_| fields.0.is_empty());
        summary.ok_or_else(|| invalid("The value is incomplete or inconsistent."))
    }
}

/// State of an aggregate for one group. Apart from rounding, the order of merges does not change the result.
pub trait MergeableState: EncodedSummary {
    /// Adds the rows of another state.
    fn merge(&mut self, other: Self) -> Result<(), Error>;

    /// Returns the result of the aggregate.
    fn to_result(&self) -> Result<String, Error> {
        Ok(self.to_text())
    }

    /// Reads a result of the aggregate, for `rollup`.
    fn from_result(text: &str) -> Result<Self, Error> {
        Self::from_text(text)
    }

    /// Returns the memory that the state uses besides its own size.
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// Returns a text if it is a summary of this type.
pub fn check_summary(summary_type: SummaryType, text: &str) -> Result<&str, Error> {
    match summary_type {
        SummaryType::Percentiles => PercentileSketch::from_text(text).map(|_| text),
        SummaryType::OneVariable => CentralMoments::from_text(text).map(|_| text),
        SummaryType::TwoVariables => PairMoments::from_text(text).map(|_| text),
        SummaryType::TimeWeight => TimeWeightSummary::from_text(text).map(|_| text),
        SummaryType::Counter => CounterSummary::from_text(text).map(|_| text),
        SummaryType::Candlestick => CandlestickSummary::from_text(text).map(|_| text),
        SummaryType::DistinctValues => DistinctSketch::from_text(text).map(|_| text),
    }
}

fn invalid_text(summary_type: SummaryType, text: &str) -> Error {
    let name = summary_type.name();
    let shown: String = text.chars().take(SHOWN_CHARACTERS).collect();
    let dots = if shown.len() < text.len() { "..." } else { "" };
    Error::of("22P02", format_args!("invalid input syntax for type {name}: \"{shown}{dots}\""))
}

/// Error for an argument of an aggregate or accessor.
pub fn invalid_argument(message: impl std::fmt::Display) -> Error {
    Error::of("22023", message)
}

fn add_counts(one: i64, other: i64) -> Result<i64, Error> {
    one.checked_add(other).ok_or_else(|| Error::of("22003", "a summary has too many values"))
}
