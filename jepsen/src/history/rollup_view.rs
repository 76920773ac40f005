//! The continuous aggregates of the workloads.

use serde::{Deserialize, Serialize};

/// A continuous aggregate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RollupView {
    /// One whose aggregates all have partials.
    Fine,
    /// One that reads the first.
    Stacked,
    /// One with an aggregate that has no partial.
    Recomputed,
    /// One with partials, whose rows expire.
    Retained,
    /// One with an aggregate that has no partial, whose rows expire.
    Frozen,
}

impl RollupView {
    /// The views whose rows expire.
    pub(crate) const RETAINED: [Self; 2] = [Self::Retained, Self::Frozen];
    /// The views whose rows are changed, in the order of their creation.
    pub(crate) const REVISED: [Self; 3] = [Self::Fine, Self::Stacked, Self::Recomputed];

    /// Returns the name of the view.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Fine => "fine",
            Self::Stacked => "stacked",
            Self::Recomputed => "recomputed",
            Self::Retained => "retained",
            Self::Frozen => "frozen",
        }
    }
}
