//! Policies: the actions of jobs.

use std::{fmt, ops::Range};

use hypertide_proto::version::ClusterVersion;
use serde::{Deserialize, Serialize};

use super::Span;

/// The action of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Policy {
    /// Drops chunks whose whole time range is older than this.
    Retention {
        /// Age.
        drop_after: Span,
    },
    /// Compresses chunks whose whole time range is older than this.
    Compression {
        /// Age.
        compress_after: Span,
    },
    /// Drops chunks that were created longer ago than this.
    RetentionByCreation {
        /// Age.
        created_before: Span,
    },
    /// Compresses chunks that were created longer ago than this.
    CompressionByCreation {
        /// Age.
        created_before: Span,
    },
    /// Makes chunks cold whose whole time range is older than this.
    Tiering {
        /// Age.
        move_after: Span,
    },
    /// Refreshes a window of the continuous aggregate that the job's table stores.
    Refresh {
        /// Age of the window's start; `None` if it has none.
        start_offset: Option<Span>,
        /// Age of the window's end; `None` if it has none.
        end_offset: Option<Span>,
        /// Number of buckets that one transaction refreshes; `None` for the default.
        buckets_per_batch: Option<u32>,
        /// Maximum number of batches in one run; `None` for the default.
        max_batches_per_execution: Option<u32>,
        /// Order of the batches; `None` for the default.
        refresh_newest_first: Option<bool>,
    },
}

/// The kind of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyKind {
    /// Drops old chunks.
    Retention,
    /// Compresses old chunks.
    Compression,
    /// Refreshes a continuous aggregate.
    Refresh,
    /// Makes old chunks cold.
    Tiering,
}

impl Policy {
    /// Returns the kind.
    #[must_use]
    pub const fn kind(self) -> PolicyKind {
        match self {
            Self::Retention { .. } | Self::RetentionByCreation { .. } => PolicyKind::Retention,
            Self::Compression { .. } | Self::CompressionByCreation { .. } => {
                PolicyKind::Compression
            }
            Self::Refresh { .. } => PolicyKind::Refresh,
            Self::Tiering { .. } => PolicyKind::Tiering,
        }
    }

    /// Returns true if the policy compares the time column with the present.
    #[must_use]
    pub const fn reads_time(self) -> bool {
        match self {
            Self::Retention { .. } | Self::Compression { .. } | Self::Tiering { .. } => true,
            Self::RetentionByCreation { .. } | Self::CompressionByCreation { .. } => false,
            Self::Refresh { start_offset, end_offset, .. } => {
                start_offset.is_some() || end_offset.is_some()
            }
        }
    }

    /// Returns true if both policies do the same to rows of exactly the same ages.
    #[must_use]
    pub fn is_equivalent(self, other: Self) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
            && self.ages() == other.ages()
    }

    /// Returns true if one table cannot have both policies, because they do the same to rows of the same age.
    pub(super) fn conflicts_with(self, other: Self) -> bool {
        self.kind() == other.kind()
            && self.ages().start < other.ages().end
            && other.ages().start < self.ages().end
    }

    /// Returns the first cluster version that has the policy.
    pub(crate) const fn since(self) -> ClusterVersion {
        match self {
            Self::Retention { .. } | Self::Compression { .. } => ClusterVersion::UNVERSIONED,
            Self::RetentionByCreation { .. }
            | Self::CompressionByCreation { .. }
            | Self::Refresh { .. } => ClusterVersion::TIMESCALE_API,
            Self::Tiering { .. } => ClusterVersion::ARCHIVE,
        }
    }

    /// Returns the ages on which the policy acts, in microseconds.
    fn ages(self) -> Range<i128> {
        match self {
            Self::Retention { drop_after: age }
            | Self::Compression { compress_after: age }
            | Self::Tiering { move_after: age }
            | Self::RetentionByCreation { created_before: age }
            | Self::CompressionByCreation { created_before: age } => {
                age.nominal_micros()..i128::MAX
            }
            Self::Refresh { start_offset, end_offset, .. } => {
                end_offset.map_or(i128::MIN, Span::nominal_micros)
                    ..start_offset.map_or(i128::MAX, Span::nominal_micros)
            }
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind();
        match *self {
            Self::Retention { drop_after: age }
            | Self::Compression { compress_after: age }
            | Self::Tiering { move_after: age } => {
                write!(f, "{kind} {age}")
            }
            Self::RetentionByCreation { created_before }
            | Self::CompressionByCreation { created_before } => {
                write!(f, "{kind} created_before={created_before}")
            }
            Self::Refresh { start_offset, end_offset, .. } => {
                write!(f, "{kind}")?;
                start_offset.iter().try_for_each(|age| write!(f, " start={age}"))?;
                end_offset.iter().try_for_each(|age| write!(f, " end={age}"))
            }
        }
    }
}

impl fmt::Display for PolicyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Retention => "retention",
            Self::Compression => "compression",
            Self::Refresh => "refresh",
            Self::Tiering => "tiering",
        })
    }
}
