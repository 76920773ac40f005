//! Conversions between values and their text, casts that keep or adjust a value, and values for the columns of tables.

mod assignment;
pub mod composite;
mod constant;
mod conversion;
pub mod domain_check;
pub mod enum_labels;
mod input;
mod object_name;
pub(crate) mod row_address;
#[cfg(test)]
mod tests;
mod value_builder;

pub(in crate::functions) use array_literal::read_array;
pub use assignment::{assign, convert};
pub use constant::{read_constant, read_constants};
pub use conversion::{fit, from_text, relabel, relabeled, to_text};
pub(in crate::functions) use input::read_column;
pub use object_name::find_type;
pub use object_name::{parse_type_name, type_title};
pub use value_builder::ValueBuilder;

use super::Function;
pub use crate::pg_types::array_literal;

/// Tables of the family, one a file.
pub(super) const FUNCTIONS: &[&[Function]] = &[
    composite::FUNCTIONS,
    conversion::FUNCTIONS,
    domain_check::FUNCTIONS,
    enum_labels::FUNCTIONS,
    input::FUNCTIONS,
    object_name::FUNCTIONS,
    row_address::FUNCTIONS,
];
