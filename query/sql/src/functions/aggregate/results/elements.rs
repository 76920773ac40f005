//! Aggregate functions over the elements of lists, and buckets of histograms.

use std::{iter::repeat_n, sync::Arc};

use arrow::array::ArrayRef;

use super::super::own_function::find_definition;
use crate::{
    Error,
    functions::{Arguments, Function, array::ArrayElements, find_function},
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("aggregate_elements", aggregate_elements).takes_null(),
    Function::new("histogram_bucket", histogram_bucket),
];

/// Computes an own aggregate function over the elements of each row's list, for calls with DISTINCT. The first argument is the
/// name of the function; the lists that follow are its arguments.
fn aggregate_elements(args: &Arguments) -> Result<ArrayRef, Error> {
    let name = args.reader::<&str>(0)?.value(0);
    let definition =
        find_definition(name).ok_or_else(|| Error::unsupported(format_args!("function {name}")))?;
    let lists = (1..args.count()).map(|at| ArrayElements::of(&args.array(at)?));
    let lists = lists.collect::<Result<Vec<_>, _>>()?;
    let lengths = lists.first().map_or([].as_slice(), |list| &list.lengths);
    let groups = lengths.iter().enumerate().flat_map(|(row, length)| repeat_n(row, *length));
    let groups: Vec<usize> = groups.collect();
    let columns: Vec<ArrayRef> = lists.iter().map(|list| Arc::clone(&list.values)).collect();
    let types: Vec<_> = columns.iter().map(|column| column.data_type().clone()).collect();
    let mut states = (definition.create)(&types)?;
    states.resize(args.rows());
    states.update(&columns, &groups)?;
    states.results(args.rows())
}

/// Returns the bucket of a value, as `width_bucket`. Arguments: value, lower and upper bound, number of buckets.
fn histogram_bucket(args: &Arguments) -> Result<ArrayRef, Error> {
    let (lower, upper) = (args.reader::<Option<f64>>(1)?, args.reader::<Option<f64>>(2)?);
    let buckets = args.reader::<Option<i32>>(3)?;
    for row in 0..args.rows() {
        if lower.value(row).zip(upper.value(row)).is_some_and(|(lower, upper)| lower > upper) {
            return Err(Error::of("22023", "lower bound cannot exceed upper bound"));
        }
        if buckets.value(row).is_some_and(|buckets| buckets <= 0) {
            return Err(Error::of("22023", "number of buckets must be greater than zero"));
        }
    }
    let bucket = find_function("width_bucket_float8")
        .ok_or_else(|| Error::unsupported("function width_bucket"))?;
    (bucket.kernel)(args)
}
