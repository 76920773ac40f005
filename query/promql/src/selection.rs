//! The data that a query asks its caller for.

use crate::{
    LabelMatcher, LabelSet, NativeHistogram, SeriesProgram, StepPartial, labels::LabelGrouping,
};

/// The series and times that one selector reads.
#[derive(Clone, Debug)]
pub struct SeriesSelection {
    pub matchers: Vec<LabelMatcher>,
    /// Inclusive.
    pub start_ms: i64,
    /// Inclusive.
    pub end_ms: i64,
    /// Work that may run beside the samples, if all of them are floats.
    pub program: Option<SeriesProgram>,
    pub(crate) grouping: Option<LabelGrouping>,
}

impl SeriesSelection {
    /// Returns the labels under which the partial of a series is merged and returned.
    pub fn group_of(&self, labels: &LabelSet) -> LabelSet {
        self.grouping.as_ref().map_or_else(|| labels.clone(), |grouping| grouping.group_of(labels))
    }
}

/// The answer to a [`SeriesSelection`], in any order.
#[derive(Clone, Debug)]
pub enum SelectedData {
    /// One entry for each label set.
    Samples(Vec<SeriesSamples>),
    /// Results of the program by group. A group may occur several times.
    Partials(Vec<(LabelSet, StepPartial)>),
}

/// Samples of one series. Floats and histograms each ascend strictly in time.
#[derive(Clone, Debug, Default)]
pub struct SeriesSamples {
    pub labels: LabelSet,
    pub times: Vec<i64>,
    /// A stale marker has [`crate::STALE_BITS`].
    pub values: Vec<f64>,
    /// A stale marker is `None`.
    pub histograms: Vec<(i64, Option<NativeHistogram>)>,
}
