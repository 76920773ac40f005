//! Continuous aggregates: checks of new definitions, and refreshes. `planner/cagg` has their plans.

mod definition;
mod fold;
mod fold_batches;
mod immutability;
mod refresh;
#[cfg(test)]
mod tests;

pub(crate) use self::{
    definition::{CaggLayout, check_syntax, define},
    refresh::{RefreshRequest, WindowRounding, refresh},
};
