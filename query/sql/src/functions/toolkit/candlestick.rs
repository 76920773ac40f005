//! Constructor and accessors of candlesticks.

use arrow::array::ArrayRef;

use super::{float, integer};
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::summary::{CandlestickSummary, EncodedSummary as _, TimedValue},
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("candlestick", from_prices).takes_null(),
    Function::new("candlestick_open", |args| {
        float::<CandlestickSummary>(args, |own| Some(own.open.value))
    }),
    Function::new("candlestick_high", |args| {
        float::<CandlestickSummary>(args, |own| Some(own.high.value))
    }),
    Function::new("candlestick_low", |args| {
        float::<CandlestickSummary>(args, |own| Some(own.low.value))
    }),
    Function::new("candlestick_close", |args| {
        float::<CandlestickSummary>(args, |own| Some(own.close.value))
    }),
    Function::new("candlestick_open_time", |args| {
        integer::<CandlestickSummary>(args, |own| own.open.time)
    }),
    Function::new("candlestick_high_time", |args| {
        integer::<CandlestickSummary>(args, |own| own.high.time)
    }),
    Function::new("candlestick_low_time", |args| {
        integer::<CandlestickSummary>(args, |own| own.low.time)
    }),
    Function::new("candlestick_close_time", |args| {
        integer::<CandlestickSummary>(args, |own| own.close.time)
    }),
    Function::new("candlestick_volume", |args| float(args, CandlestickSummary::volume)),
    Function::new("candlestick_vwap", |args| float(args, CandlestickSummary::average_price)),
];

/// Creates candlesticks from a time, four prices, and a volume that may be NULL.
fn from_prices(args: &Arguments) -> Result<ArrayRef, Error> {
    let times = args.reader::<Option<i64>>(0)?;
    let floats = |at| args.reader::<Option<f64>>(at);
    let prices = [floats(1)?, floats(2)?, floats(3)?, floats(4)?];
    let volumes = floats(5)?;
    args.each_row(&mut |row| {
        let points = prices
            .each_ref()
            .map(|price| Some(TimedValue::new(times.value(row)?, price.value(row)?)));
        let [Some(open), Some(high), Some(low), Some(close)] = points else { return Ok(None) };
        let points = [open?, high?, low?, close?];
        Ok(Some(CandlestickSummary::of_prices(points, volumes.value(row)).to_text()))
    })
}
