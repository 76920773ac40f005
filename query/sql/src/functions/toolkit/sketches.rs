//! Accessors of the sketches for percentiles and distinct values.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray as _, Float64Builder, ListBuilder},
    datatypes::Float64Type,
};

use super::{float, integer};
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::summary::{DistinctSketch, EncodedSummary as _, PercentileSketch},
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("uddsketch_approx_percentile", |args| {
        args.binary(|fraction: f64, text: &str| {
            PercentileSketch::from_text(text)?.estimate_percentile(fraction)
        })
    }),
    Function::new("uddsketch_approx_percentile_array", estimate_percentiles),
    Function::new("uddsketch_approx_percentile_rank", |args| {
        args.binary(|value: f64, text: &str| {
            Ok(PercentileSketch::from_text(text)?.estimate_rank(value))
        })
    }),
    Function::new("uddsketch_error", |args| {
        float::<PercentileSketch>(args, |own| Some(own.error()))
    }),
    Function::new("uddsketch_mean", |args| {
        float::<PercentileSketch>(args, |own| Some(own.sum / own.count as f64))
    }),
    Function::new("uddsketch_num_vals", |args| {
        float::<PercentileSketch>(args, |own| Some(own.count as f64))
    }),
    Function::new("uddsketch_total", |args| float::<PercentileSketch>(args, |own| Some(own.sum))),
    Function::new("hyperloglog_distinct_count", |args| {
        integer(args, DistinctSketch::estimate_count)
    }),
    Function::new("hyperloglog_stderror", |args| {
        float::<DistinctSketch>(args, |own| Some(own.standard_error()))
    }),
];

fn estimate_percentiles(args: &Arguments) -> Result<ArrayRef, Error> {
    let lists = args.array(0)?;
    let sketches = args.reader::<Option<&str>>(1)?;
    let mut results = ListBuilder::new(Float64Builder::new());
    for (row, fractions) in lists.as_list::<i32>().iter().enumerate() {
        let Some((fractions, text)) = fractions.zip(sketches.value(row)) else {
            results.append_null();
            continue;
        };
        let sketch = PercentileSketch::from_text(text)?;
        for fraction in fractions.as_primitive::<Float64Type>() {
            let value = fraction.map(|fraction| sketch.estimate_percentile(fraction));
            results.values().append_option(value.transpose()?);
        }
        results.append(true);
    }
    Ok(Arc::new(results.finish()))
}
