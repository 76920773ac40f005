//! Column types for the results of mergeable aggregates, named as in the TimescaleDB Toolkit.

/// Type of a summary. The numbers are part of the stored values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SummaryType {
    /// Result of `percentile_agg` and `uddsketch`.
    Percentiles = 1,
    /// Result of `stats_agg` for one variable.
    OneVariable = 2,
    /// Result of `stats_agg` for two variables.
    TwoVariables = 3,
    /// Result of `time_weight`.
    TimeWeight = 4,
    /// Result of `counter_agg`.
    Counter = 5,
    /// Result of `candlestick_agg`.
    Candlestick = 6,
    /// Result of `hyperloglog` and `approx_count_distinct`.
    DistinctValues = 7,
}

impl SummaryType {
    const ALL: [Self; 7] = [
        Self::Percentiles,
        Self::OneVariable,
        Self::TwoVariables,
        Self::TimeWeight,
        Self::Counter,
        Self::Candlestick,
        Self::DistinctValues,
    ];

    /// Finds a type by its OID in `pg_type`.
    #[must_use]
    pub fn of_oid(oid: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.oid() == oid)
    }

    const fn oid(self) -> u32 {
        17_000 + 2 * self as u32
    }

    /// Returns the name in SQL.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Percentiles => "uddsketch",
            Self::OneVariable => "statssummary1d",
            Self::TwoVariables => "statssummary2d",
            Self::TimeWeight => "timeweightsummary",
            Self::Counter => "countersummary",
            Self::Candlestick => "candlestick",
            Self::DistinctValues => "hyperloglog",
        }
    }

    /// Returns the OID, that of arrays, and the name.
    pub(super) const fn entry(self) -> (u32, u32, &'static str) {
        (self.oid(), self.oid() + 1, self.name())
    }
}
