//! Numbers: integer, float and numeric arithmetic, mathematics, comparisons, and conversions between numbers and texts.

mod compare;
mod conversion;
mod decimal;
mod float;
mod integer;
mod mathematics;
mod picture;
mod picture_writer;
pub(super) mod scaled_columns;
mod series;
pub(super) mod short_columns;
mod size;
mod to_char;
mod to_number;
mod trigonometry;
pub(super) mod values;
mod width_bucket;

use super::Function;

/// Tables of the family.
pub(super) const FUNCTIONS: &[&[Function]] = &[
    compare::NUMBERS,
    compare::NUMERICS,
    compare::OTHERS,
    compare::PATTERNS,
    compare::XIDS,
    conversion::NARROWING,
    conversion::NUMERIC,
    conversion::WIDENING,
    decimal::ARITHMETIC,
    decimal::FUNCTIONS,
    float::ARITHMETIC,
    float::FUNCTIONS,
    integer::ARITHMETIC,
    integer::BIT_OPERATIONS,
    integer::FUNCTIONS,
    mathematics::FUNCTIONS,
    series::FUNCTIONS,
    size::FUNCTIONS,
    to_char::FUNCTIONS,
    to_number::FUNCTIONS,
    trigonometry::DEGREES,
    trigonometry::RADIANS,
    width_bucket::FUNCTIONS,
];

#[cfg(test)]
mod tests;
