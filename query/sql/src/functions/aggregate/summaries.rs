//! Aggregate functions whose results are [summaries](crate::pg_types::summary). All skip rows whose time or value is NULL.

mod summary_states;

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, FixedSizeBinaryArray},
    compute::cast,
    datatypes::DataType,
};

use self::summary_states::{SummaryRows, merge_into, new_states};
use super::own_function::{AggregateDefinition, NewStates};
use crate::{
    Error,
    functions::{Arguments, Reader, Value, toolkit::CounterBounds},
    pg_types::summary::{
        CandlestickSummary, CentralMoments, CounterSummary, DistinctSketch, MergeableState,
        PairMoments, PercentileSketch, SeriesPartial, SeriesSummary, TimeWeightSummary, TimedValue,
        WeightMethod, invalid_argument,
    },
};

/// Buckets of `percentile_agg`.
const PERCENTILE_BUCKETS: i32 = 200;
/// Error with which `percentile_agg` starts.
const PERCENTILE_ERROR: f64 = 0.001;
/// Registers of `approx_count_distinct`.
const DISTINCT_REGISTERS: i32 = 32_768;

/// The functions, named after their kernels in the catalog.
pub(super) static SUMMARY_DEFINITIONS: &[AggregateDefinition] = &[
    define("pg.percentile_agg", 1, |_| new_states(add_percentile)),
    define("pg.uddsketch", 3, |_| new_states(add_percentile)),
    define("pg.stats1d_agg", 1, |_| new_states(add_value)),
    define("pg.stats2d_agg", 2, |_| new_states(add_pair)),
    define("pg.time_weight", 3, |_| new_states(add_weighted)),
    define("pg.counter_agg", 2, |_| new_states(add_counter)),
    define("pg.counter_agg_bounded", 3, |_| new_states(add_counter)),
    define("pg.candlestick_agg", 3, |_| new_states(add_trade)),
    define("pg.hyperloglog", 2, |_| new_states(add_distinct)),
    define("pg.approx_count_distinct", 1, |_| new_states(add_distinct)),
    define("pg.uddsketch_rollup", 1, |_| new_states(add_summary::<PercentileSketch>)),
    define("pg.stats1d_rollup", 1, |_| new_states(add_summary::<CentralMoments>)),
    define("pg.stats2d_rollup", 1, |_| new_states(add_summary::<PairMoments>)),
    define("pg.time_weight_rollup", 1, |_| {
        new_states(add_summary::<SeriesPartial<TimeWeightSummary>>)
    }),
    define("pg.counter_rollup", 1, |_| new_states(add_summary::<SeriesPartial<CounterSummary>>)),
    define("pg.candlestick_rollup", 1, |_| new_states(add_summary::<CandlestickSummary>)),
    define("pg.hyperloglog_rollup", 1, |_| new_states(add_summary::<DistinctSketch>)),
];

const fn define(
    name: &'static str,
    arguments: usize,
    create: fn(&[DataType]) -> NewStates,
) -> AggregateDefinition {
    AggregateDefinition::new(name, arguments, create).with_state(|_| vec![DataType::Utf8])
}

fn add_summary<S: MergeableState>(args: &Arguments, rows: SummaryRows<'_, S>) -> Result<(), Error> {
    rows.merge_texts(args, S::from_result)
}

fn add_percentile(args: &Arguments, rows: SummaryRows<'_, PercentileSketch>) -> Result<(), Error> {
    let values = args.reader::<Option<f64>>(args.count() - 1)?;
    let options = match args.count() {
        1 => None,
        _ => Some((required::<i32>(args, 0, "size")?, required::<f64>(args, 1, "max_error")?)),
    };
    rows.for_each(|state, row| {
        let Some(value) = values.value(row) else { return Ok(()) };
        let (size, error) = match &options {
            Some((sizes, errors)) => (sizes.value(row), errors.value(row)),
            None => (PERCENTILE_BUCKETS, PERCENTILE_ERROR),
        };
        let sketch = match state {
            Some(sketch) => sketch,
            None => state.insert(PercentileSketch::new(size, error)?),
        };
        sketch.check_arguments(size, error)?;
        sketch.add(value);
        Ok(())
    })
}

/// Adds values to moments. As in the Toolkit, a group of NULLs has a summary without values.
fn add_value(args: &Arguments, rows: SummaryRows<'_, CentralMoments>) -> Result<(), Error> {
    let values = args.reader::<Option<f64>>(0)?;
    rows.for_each(|state, row| {
        merge_into(
            state,
            values.value(row).map_or_else(CentralMoments::default, CentralMoments::of),
        )
    })
}

fn add_pair(args: &Arguments, rows: SummaryRows<'_, PairMoments>) -> Result<(), Error> {
    let y = args.reader::<Option<f64>>(0)?;
    let x = args.reader::<Option<f64>>(1)?;
    rows.for_each(|state, row| {
        let pair = y.value(row).zip(x.value(row));
        merge_into(state, pair.map_or_else(PairMoments::default, |(y, x)| PairMoments::of(y, x)))
    })
}

fn add_weighted(
    args: &Arguments,
    rows: SummaryRows<'_, SeriesPartial<TimeWeightSummary>>,
) -> Result<(), Error> {
    let methods = required::<&str>(args, 0, "method")?;
    rows.for_each_point(args, 1, |state, point, row| {
        add_to_series(
            state,
            TimeWeightSummary::new(WeightMethod::parse(methods.value(row))?, point),
        )
    })
}

fn add_counter(
    args: &Arguments,
    rows: SummaryRows<'_, SeriesPartial<CounterSummary>>,
) -> Result<(), Error> {
    let bounds = (args.count() > 2).then(|| CounterBounds::of_argument(args, 2)).transpose()?;
    rows.for_each_point(args, 0, |state, point, row| {
        let bounds = bounds.as_ref().map_or(Ok(None), |bounds| bounds.get(row))?;
        if bounds.as_ref().is_some_and(|bounds| !bounds.contains(&point.time)) {
            return Err(invalid_argument("the bounds of a counter must contain all its points"));
        }
        add_to_series(state, CounterSummary::new(point, bounds))
    })
}

fn add_to_series<S: SeriesSummary>(
    state: &mut Option<SeriesPartial<S>>,
    row: S,
) -> Result<(), Error> {
    match state {
        Some(partial) => {
            partial.options.merge_options(&row)?;
            partial.points.push(row.first());
        }
        None => *state = Some(SeriesPartial::of_row(row)),
    }
    Ok(())
}

fn add_trade(args: &Arguments, rows: SummaryRows<'_, CandlestickSummary>) -> Result<(), Error> {
    let volumes = args.reader::<Option<f64>>(2)?;
    rows.for_each_point(args, 0, |state, price: TimedValue, row| {
        merge_into(state, CandlestickSummary::of_trade(price, volumes.value(row)))
    })
}

fn add_distinct(args: &Arguments, rows: SummaryRows<'_, DistinctSketch>) -> Result<(), Error> {
    let sizes = (args.count() > 1).then(|| required::<i32>(args, 0, "size")).transpose()?;
    let keys = hashed_bytes(&args.array(args.count() - 1)?)?;
    let keys = keys.as_binary::<i32>();
    rows.for_each(|state, row| {
        if keys.is_null(row) {
            return Ok(());
        }
        let size = sizes.as_ref().map_or(DISTINCT_REGISTERS, |sizes| sizes.value(row));
        let sketch = match state {
            Some(sketch) => sketch,
            None => state.insert(DistinctSketch::new(size)?),
        };
        sketch.check_size(size)?;
        sketch.add(keys.value(row));
        Ok(())
    })
}

/// Returns the bytes that a sketch hashes for comparison keys. Stored sketches depend on them. Numbers are widened, so that
/// sketches of `integer` and `bigint` columns can be merged.
fn hashed_bytes(keys: &ArrayRef) -> Result<ArrayRef, Error> {
    let wide = match keys.data_type() {
        DataType::Boolean | DataType::Int16 | DataType::Int32 => &DataType::Int64,
        DataType::Float32 => &DataType::Float64,
        other => other,
    };
    let data = cast(keys, wide)?.to_data();
    let Some((width, values)) = wide.primitive_width().zip(data.buffers().first()) else {
        return Ok(cast(keys, &DataType::Binary)?);
    };
    let values = values.slice_with_length(data.offset() * width, data.len() * width);
    let fixed = FixedSizeBinaryArray::try_new(width as i32, values, data.nulls().cloned())?;
    Ok(cast(&fixed, &DataType::Binary)?)
}

/// Opens an argument that must not be NULL.
fn required<'a, T: Value<'a>>(
    args: &'a Arguments,
    at: usize,
    name: &str,
) -> Result<Reader<'a, T>, Error> {
    match args.array(at)?.null_count() {
        0 => args.reader(at),
        _ => Err(Error::of("22004", format_args!("argument \"{name}\" must not be null"))),
    }
}
