//! Functions for values of any type, and for booleans, bit strings, ranges, UUIDs, hashes and network addresses.

mod acl_items;
mod any_value;
mod bit_strings;
mod catalog_types;
mod digests;
pub(super) mod network;
mod password_hashes;
mod ranges;
mod table_sample;
#[cfg(test)]
mod tests;
mod uuid_ossp;
mod uuid_v7;

use super::Function;

/// Tables of the family, one a file.
pub(super) const FUNCTIONS: &[&[Function]] = &[
    acl_items::FUNCTIONS,
    any_value::FUNCTIONS,
    bit_strings::FUNCTIONS,
    catalog_types::FUNCTIONS,
    ranges::FUNCTIONS,
    digests::FUNCTIONS,
    password_hashes::FUNCTIONS,
    uuid_ossp::FUNCTIONS,
    table_sample::FUNCTIONS,
    uuid_v7::FUNCTIONS,
    network::ADDRESS_FUNCTIONS,
    network::COMPARISON_FUNCTIONS,
];
