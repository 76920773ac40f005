//! Plans over continuous aggregates.
//!
//! A continuous aggregate is bound like any view. Its GROUP BY is then replaced by a `CaggTable`, which holds only
//! definitions. Each scan of that table reads the coverage of its own snapshot, and plans the store and the source:
//!
//! ```text
//! HAVING, select list            bound with the statement
//!   CaggTable: finish            avg := sum / count
//!     merge by bucket and keys
//!       union
//!         store                  without the partials that a delete has outdated
//!         partials of source     only the chunks that changed, and only their rows since the last fold
//! ```

pub mod bucket_grid;
pub mod bucketed_query;
pub mod cagg_state;
pub mod cagg_table;
pub mod closed_rows;
pub mod finer_cagg;
pub mod fold_plan;
mod group_rows;
pub mod group_sample;
pub mod history_delete;
pub mod kept_history;
pub(crate) mod partials;
pub(super) mod plan_capture;
pub mod range_set;
pub mod tree_builder;
