//! Continuous aggregates: checks of new definitions, and refreshes. `planner/cagg` has their plans.

mod definition;
mod fold;
mod fold_batches;
mod immutability;
mod refresh;
mod replaced_chunks;
#[cfg(test)]
mod tests;

pub(crate) use self::{
    definition::{CaggLayout, check_syntax, define},
    refresh::{RefreshRequest, WindowRounding, refresh},
    replaced_chunks::{lock_stores, reassign_partials},
};
