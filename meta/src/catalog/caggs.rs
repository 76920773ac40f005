//! Continuous aggregates (caggs): views whose partial results are kept in a hidden hypertable, the *store*.
//!
//! There is no invalidation log, because every row has the CSN of its commit. The catalog keeps:
//!
//! - the [`Cagg`] in the row of its view, so that names, owners, comments and dependencies are those of views;
//! - its [`Coverage`]: for ranges of buckets, the CSN up to which the store holds the rows of the source;
//! - for each chunk of the source, the times in which commits have deleted rows ([`Chunk::erased`]).
//!
//! A *fold* adds partials to the store and advances the coverage with one commit record ([`Fold`]).
//!
//! The catalog never computes the edges of buckets, since they depend on time zone rules that can differ between programs.
//! Access nodes send ranges of whole buckets.
//!
//! [`Chunk::erased`]: super::Chunk::erased

mod coverage;
mod definition;
mod drops;
mod fold;
mod history;
mod range_log;
#[cfg(test)]
mod tests;

pub use self::{
    coverage::{BucketRead, Coverage, OwnChanges},
    definition::{Cagg, CaggChange, CaggView, NewCagg, StoreHistory},
    fold::Fold,
    history::{CaggAmendment, CaggHistory, DropSurvey, HistoryRevision},
    range_log::RangeLog,
};
