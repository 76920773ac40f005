//! Percentiles and the most frequent value of sorted lists.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, Float64Array, ListArray, UInt64Array, make_comparator},
    buffer::{NullBuffer, OffsetBuffer},
    compute::{SortOptions, take},
    datatypes::{DataType, Float64Type},
};

use crate::{
    Error,
    functions::{Arguments, Function, Output, Value},
    pg_types::interval::Interval,
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("percentile_cont_of_values", |args| match element(args.result_type()) {
        DataType::Interval(_) => continuous(args, |low: Interval, high: Interval, share| {
            low.plus(high.minus(low)?.times(share)?)
        }),
        _ => continuous(args, |low: f64, high: f64, share| Ok(low + share * (high - low))),
    })
    .takes_null(),
    Function::new("percentile_disc_of_values", discrete).takes_null(),
    Function::new("select_percentiles", select_percentiles).takes_null(),
    Function::new("mode_of_values", mode),
];

/// Returns the type of a list's elements, or the type itself.
fn element(data_type: &DataType) -> &DataType {
    match data_type {
        DataType::List(field) => field.data_type(),
        other => other,
    }
}

/// Fractions that each row asks for, and the positions of its values.
struct Percentiles {
    /// Fraction and the values from which it chooses; `None` if the result is NULL.
    asked: Vec<Option<(f64, Range<usize>)>>,
    /// Number of fractions of each row if they come in arrays.
    lengths: Option<Vec<usize>>,
    /// Rows whose result is not NULL.
    valid: Vec<bool>,
}

impl Percentiles {
    /// Reads the first argument, a fraction or an array of fractions, for lists of values.
    fn read(args: &Arguments, values: &ListArray) -> Result<Self, Error> {
        let fractions = args.array(0)?;
        let arrays = fractions.as_list_opt::<i32>();
        let (mut asked, mut lengths) = (Vec::new(), Vec::new());
        let mut valid = Vec::with_capacity(args.rows());
        for row in 0..args.rows() {
            let own = match arrays {
                Some(arrays) if arrays.is_null(row) => fractions.slice(0, 0),
                Some(arrays) => arrays.value(row),
                None => fractions.slice(row, 1),
            };
            let start = values.value_offsets().get(row).map_or(0, |start| start.unsigned_abs());
            let all = start as usize..(start + values.value_length(row).unsigned_abs()) as usize;
            let own = own.as_primitive_opt::<Float64Type>().cloned();
            let own = own.ok_or_else(|| Error::of("XX000", "a fraction is a float"))?;
            for fraction in &own {
                if let Some(fraction) = fraction.filter(|fraction| !(0.0..=1.0).contains(fraction))
                {
                    let message =
                        format_args!("percentile value {fraction} is not between 0 and 1");
                    return Err(Error::of("22003", message));
                }
                let chosen = fraction.filter(|_| values.is_valid(row) && !all.is_empty());
                asked.push(chosen.map(|fraction| (fraction, all.clone())));
            }
            lengths.push(own.len());
            valid.push(values.is_valid(row) && fractions.is_valid(row));
        }
        Ok(Self { asked, lengths: arrays.map(|_| lengths), valid })
    }

    /// Returns the results as one value for each row, or one list.
    fn finish(self, results: ArrayRef, data_type: &DataType) -> Result<ArrayRef, Error> {
        let (Some(lengths), DataType::List(field)) = (self.lengths, data_type) else {
            return Ok(results);
        };
        let offsets = OffsetBuffer::from_lengths(lengths);
        let nulls = Some(NullBuffer::from(self.valid));
        Ok(Arc::new(ListArray::try_new(Arc::clone(field), offsets, results, nulls)?))
    }
}

fn list(array: &ArrayRef) -> Result<&ListArray, Error> {
    array.as_list_opt::<i32>().ok_or_else(|| Error::of("XX000", "a kernel expects a list"))
}

/// Returns lists of floats that are sorted only so far that the values near the places of the fractions are right.
#[expect(clippy::indexing_slicing, reason = "the places lie within the lists")]
fn select_percentiles(args: &Arguments) -> Result<ArrayRef, Error> {
    let lists = args.array(1)?;
    let lists = list(&lists)?;
    let mut values = lists.values().as_primitive::<Float64Type>().values().to_vec();
    // A NaN with a sign would come first.
    values.iter_mut().filter(|value| value.is_nan()).for_each(|value| *value = f64::NAN);
    let asked: Vec<_> = Percentiles::read(args, lists)?.asked.into_iter().flatten().collect();
    for of_list in asked.chunk_by(|a, b| a.1 == b.1) {
        let own = &mut values[of_list[0].1.clone()];
        let places = of_list.iter().flat_map(|(fraction, _)| {
            let place = fraction * (own.len() - 1) as f64;
            [place.floor() as usize, place.ceil() as usize, discrete_place(*fraction, own.len())]
        });
        let places = Vec::from_iter(places.collect::<BTreeSet<_>>());
        select_places(own, 0, &places);
    }
    let (field, offsets, _, nulls) = lists.clone().into_parts();
    Ok(Arc::new(ListArray::try_new(field, offsets, Arc::new(Float64Array::from(values)), nulls)?))
}

/// Puts the values at ascending places that a sort would put there. The first value has the place `first`.
fn select_places(values: &mut [f64], first: usize, places: &[usize]) {
    if let (before, [place, after @ ..]) = places.split_at(places.len() / 2) {
        let (lower, _, upper) = values.select_nth_unstable_by(place - first, f64::total_cmp);
        select_places(lower, first, before);
        select_places(upper, place + 1, after);
    }
}

fn discrete_place(fraction: f64, count: usize) -> usize {
    ((fraction * count as f64).ceil() as usize).saturating_sub(1)
}

/// Returns values that lie between two others, if no value has exactly the place of the fraction.
fn continuous<T: for<'a> Value<'a> + Output>(
    args: &Arguments,
    between: impl Fn(T, T, f64) -> Result<T, Error>,
) -> Result<ArrayRef, Error> {
    let values = args.array(1)?;
    let values = list(&values)?;
    let numbers = T::open(values.values().as_ref())
        .ok_or_else(|| Error::of("XX000", "percentile_cont has values of another type"))?;
    let percentiles = Percentiles::read(args, values)?;
    let mut builder = T::builder(percentiles.asked.len());
    for asked in &percentiles.asked {
        let Some((fraction, own)) = asked else {
            T::append(&mut builder, None);
            continue;
        };
        let place = fraction * (own.len() - 1) as f64;
        let (low, high) = (place.floor() as usize, place.ceil() as usize);
        let value = |at| T::value(&numbers, own.start + at, false);
        let result = match low == high {
            true => value(low),
            false => between(value(low), value(high), place - low as f64)?,
        };
        T::append(&mut builder, Some(result));
    }
    let results = T::finish(builder, element(args.result_type()))?;
    percentiles.finish(results, args.result_type())
}

/// Returns the first value at or after the place of the fraction.
fn discrete(args: &Arguments) -> Result<ArrayRef, Error> {
    let values = args.array(1)?;
    let values = list(&values)?;
    let percentiles = Percentiles::read(args, values)?;
    let places = percentiles.asked.iter().map(|asked| {
        let (fraction, own) = asked.as_ref()?;
        Some((own.start + discrete_place(*fraction, own.len())) as u64)
    });
    let results = take(values.values(), &UInt64Array::from_iter(places), None)?;
    percentiles.finish(results, args.result_type())
}

/// Returns the most frequent value, and the first of several such. Arguments: keys, which are equal where the values are, and
/// the values.
fn mode(args: &Arguments) -> Result<ArrayRef, Error> {
    let (keys, values) = (args.array(0)?, args.array(1)?);
    let (keys, values) = (list(&keys)?, list(&values)?);
    let places = (0..args.rows()).map(|row| {
        if keys.is_null(row) || values.is_null(row) {
            return Ok(None);
        }
        let own = keys.value(row);
        let order = make_comparator(&own, &own, SortOptions::default())?;
        let (mut best, mut run) = (0..0, 0..0);
        for at in 0..own.len() {
            run = match order(run.start, at).is_eq() {
                true => run.start..at + 1,
                false => at..at + 1,
            };
            if run.len() > best.len() {
                best = run.clone();
            }
        }
        let start =
            values.value_offsets().get(row).map_or(0, |start| start.unsigned_abs() as usize);
        Ok((!own.is_empty()).then_some((start + best.start) as u64))
    });
    let places = places.collect::<Result<Vec<Option<u64>>, Error>>()?;
    Ok(take(values.values(), &UInt64Array::from(places), None)?)
}
