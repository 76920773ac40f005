//! PostgreSQL's functions as kernels over Arrow arrays, one family a file.
//!
//! A [`Function`] carries the name that `pg_proc.prosrc` gives it (`int4pl`), so that a row of the catalog finds its
//! kernel. A row without a kernel is a function that exists but is not supported: 0A000. Access nodes and data nodes
//! compute with the same kernels; a plan names them with the prefix `pg.`.
//!
//! ```text
//! Function::new("int4pl", |args| args.binary(|a: i32, b: i32| a.checked_add(b).ok_or_else(out_of_range)))
//! ```
//!
//! A kernel sees no NULL unless it asks for them with [`Function::takes_null`].

pub mod aggregate;
mod arguments;
mod array;
pub mod call;
mod datetime;
mod expression;
pub(crate) mod float_bits;
mod function_codec;
pub(crate) mod fused_calls;
mod general;
mod growth;
pub mod io;
mod json;
mod number;
mod text;
mod text_runs;
mod toolkit;
mod udf;
mod used_zones;

use std::{collections::HashMap, sync::LazyLock};

pub use crate::quoting::{quote_identifier, quote_literal};
pub use arguments::{Arguments, Output, Reader, Value};
use arrow::array::ArrayRef;
pub use datetime::time_bucket::bucket_series::{BucketSeries, invalid_gapfill_argument};
pub use function_codec::{check_zone_rules, decode_function, encode_function};
pub use fused_calls::{
    fold_calls,
    numeric_chains::{fuse_numeric_calls, read_stored_numeric},
    short_operand::short_operand,
};
pub use text::regex_prefix;
pub use text_runs::long_runs;
pub use udf::{KERNEL_PREFIX, kernel_call, kernel_udf};

use crate::Error;

/// Computes a function for all rows of a batch.
pub type Kernel = fn(&Arguments) -> Result<ArrayRef, Error>;

/// Computes the same as a [`Kernel`] by [short numerics](crate::pg_types::numeric::ShortNumeric); `None` if a row needs more, or is an error.
pub type ShortKernel = fn(&Arguments) -> Option<ArrayRef>;

/// A function that Hypertide can compute.
#[derive(Clone, Copy, Debug)]
pub struct Function {
    /// `prosrc` of the function in `pg_proc`.
    pub name: &'static str,
    /// Computes the values.
    pub kernel: Kernel,
    /// Computes the usual values faster. Both kernels must then read and write numerics only as `Numeric` or `ShortNumeric`.
    pub short: Option<ShortKernel>,
    /// True if the kernel takes the session's time zone and its other settings for texts as an additional last argument; see
    /// [`Arguments::text_style`].
    pub zoned: bool,
    /// Position of an argument that may name a time zone.
    pub zone_argument: Option<usize>,
    /// Position of an argument that names another kernel, whose additional arguments follow.
    pub kernel_argument: Option<usize>,
    /// True if the kernel takes the start of the transaction, a timestamptz constant, as an additional last argument.
    /// It follows the time zone if the kernel takes both.
    pub takes_now: bool,
    /// True if the kernel sees NULL arguments. Otherwise the result is NULL wherever an argument is.
    pub takes_null: bool,
    /// True if two calls with the same arguments may differ.
    pub volatile: bool,
    /// True if the kernel takes the PostgreSQL types of its arguments as an additional last argument; see
    /// [`Arguments::pg_types`].
    pub typed: bool,
}

impl Function {
    /// Creates an entry for a strict and immutable function.
    pub const fn new(name: &'static str, kernel: Kernel) -> Self {
        Self {
            name,
            kernel,
            short: None,
            zoned: false,
            zone_argument: None,
            kernel_argument: None,
            takes_now: false,
            takes_null: false,
            volatile: false,
            typed: false,
        }
    }

    /// Adds a faster kernel for the usual values.
    #[must_use]
    pub const fn short(self, short: ShortKernel) -> Self {
        Self { short: Some(short), ..self }
    }

    /// Computes the values by the faster kernel that can.
    fn compute(&self, args: &Arguments) -> Result<ArrayRef, Error> {
        self.short.and_then(|short| short(args)).map_or_else(|| (self.kernel)(args), Ok)
    }

    /// Adds the session's time zone as last argument.
    #[must_use]
    pub const fn zoned(self) -> Self {
        Self { zoned: true, ..self }
    }

    /// Declares the argument that may name a time zone, so that nodes compare their rules for it.
    #[must_use]
    pub const fn names_zone(self, at: usize) -> Self {
        Self { zone_argument: Some(at), ..self }
    }

    /// Declares the argument that names a kernel to apply to the elements of arrays.
    #[must_use]
    pub const fn names_kernel(self, at: usize) -> Self {
        Self { kernel_argument: Some(at), ..self }
    }

    /// Adds the start of the transaction as last argument.
    #[must_use]
    pub const fn takes_now(self) -> Self {
        Self { takes_now: true, ..self }
    }

    /// Lets the kernel see NULL arguments.
    #[must_use]
    pub const fn takes_null(self) -> Self {
        Self { takes_null: true, ..self }
    }

    /// Marks the function as volatile, so that it is computed for every row.
    #[must_use]
    pub const fn volatile(self) -> Self {
        Self { volatile: true, ..self }
    }

    /// Adds the PostgreSQL types of the arguments as last argument.
    #[must_use]
    pub const fn typed(self) -> Self {
        Self { typed: true, ..self }
    }
}

/// Tables of all families.
const FAMILIES: [&[&[Function]]; 12] = [
    aggregate::FUNCTIONS,
    &[aggregate::range_frame::FUNCTIONS, aggregate::promql_steps::FUNCTIONS],
    array::FUNCTIONS,
    datetime::FUNCTIONS,
    expression::FUNCTIONS,
    general::FUNCTIONS,
    io::FUNCTIONS,
    json::FUNCTIONS,
    number::FUNCTIONS,
    float_bits::FUNCTIONS,
    text::FUNCTIONS,
    toolkit::FUNCTIONS,
];

/// Returns the entries of all families.
fn all() -> impl Iterator<Item = &'static Function> {
    FAMILIES.into_iter().flatten().copied().flatten()
}

static BY_NAME: LazyLock<HashMap<&'static str, &'static Function>> =
    LazyLock::new(|| all().map(|function| (function.name, function)).collect());

/// Returns true for functions such as `jsonb_populate_record`, whose results have the fields of their first argument.
pub(crate) fn populates_record(procedure: &crate::pg_types::catalog::Procedure) -> bool {
    procedure.kernel.contains("_populate_record")
}

/// Finds the kernel for a `prosrc` of the catalog; `None` if Hypertide cannot compute the function.
#[must_use]
pub fn find_function(name: &str) -> Option<&'static Function> {
    BY_NAME.get(name).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_function_has_two_kernels() {
        assert_eq!(all().count(), BY_NAME.len());
    }
}
