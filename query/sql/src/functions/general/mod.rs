//! Functions for values of any type, and for booleans, UUIDs and network addresses.

mod any_value;
pub(super) mod network;
#[cfg(test)]
mod tests;
mod uuid_v7;

use super::Function;

/// Tables of the family, one a file.
pub(super) const FUNCTIONS: &[&[Function]] = &[
    any_value::FUNCTIONS,
    uuid_v7::FUNCTIONS,
    network::ADDRESS_FUNCTIONS,
    network::COMPARISON_FUNCTIONS,
];
