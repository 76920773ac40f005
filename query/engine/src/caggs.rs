//! Continuous aggregates: checks of definitions, refreshes and changes of history. `planner/cagg` has their plans.

pub(crate) mod called_functions;
mod definition;
mod fold;
mod fold_batches;
pub(crate) mod history;
mod immutability;
mod refresh;
mod replaced_chunks;
#[cfg(test)]
mod tests;

pub(crate) use self::{
    definition::{CaggLayout, check_syntax, define},
    fold::{amend_apart, newest_frame},
    refresh::{RefreshRequest, WindowRounding, refresh},
    replaced_chunks::{lock_stores, mark_replaceable, reassign_partials},
};
