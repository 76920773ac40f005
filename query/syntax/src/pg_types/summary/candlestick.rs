//! Candlesticks: the opening, highest, lowest and closing price of a period, and its volume.

use std::cmp::{max_by, min_by};

use super::{EncodedSummary, FieldReader, FieldWriter, MergeableState, SummaryType, TimedValue};
use crate::Error;

/// Result of `candlestick_agg`.
///
/// Ties do not depend on the order of rows. At equal times the least price opens and the greatest closes, as with `first` and
/// `last`. Of equal extremes the earliest counts.
#[derive(Clone, Debug)]
pub struct CandlestickSummary {
    pub open: TimedValue,
    pub high: TimedValue,
    pub low: TimedValue,
    pub close: TimedValue,
    /// `None` if any row lacks a volume.
    traded: Option<TradedAmount>,
}

#[derive(Clone, Copy, Debug)]
struct TradedAmount {
    volume: f64,
    /// Sum of price times volume.
    turnover: f64,
}

impl CandlestickSummary {
    /// Creates the candlestick of one trade.
    pub fn of_trade(price: TimedValue, volume: Option<f64>) -> Self {
        let traded = volume.map(|volume| TradedAmount { volume, turnover: volume * price.value });
        Self { open: price, high: price, low: price, close: price, traded }
    }

    /// Creates a candlestick from its prices. The volume counts at the typical price: the mean of high, low and close.
    pub fn of_prices([open, high, low, close]: [TimedValue; 4], volume: Option<f64>) -> Self {
        let typical = TimedValue { value: (high.value + low.value + close.value) / 3.0, ..open };
        Self { open, high, low, close, ..Self::of_trade(typical, volume) }
    }

    pub fn volume(&self) -> Option<f64> {
        Some(self.traded?.volume)
    }

    /// Returns the volume-weighted average price.
    pub fn average_price(&self) -> Option<f64> {
        let TradedAmount { volume, turnover } = self.traded?;
        (volume > 0.0 && turnover.is_finite()).then(|| turnover / volume)
    }
}

impl MergeableState for CandlestickSummary {
    fn merge(&mut self, other: Self) -> Result<(), Error> {
        self.open = min_by(self.open, other.open, TimedValue::compare);
        self.close = max_by(self.close, other.close, TimedValue::compare);
        self.high =
            min_by(self.high, other.high, |a, b| b.value.total_cmp(&a.value).then(a.compare(b)));
        self.low =
            min_by(self.low, other.low, |a, b| a.value.total_cmp(&b.value).then(a.compare(b)));
        self.traded = self.traded.zip(other.traded).map(|(a, b)| TradedAmount {
            volume: a.volume + b.volume,
            turnover: a.turnover + b.turnover,
        });
        Ok(())
    }
}

impl EncodedSummary for CandlestickSummary {
    const TYPE: SummaryType = SummaryType::Candlestick;

    fn write(&self, out: &mut FieldWriter) {
        for point in [self.open, self.high, self.low, self.close] {
            out.put_point(point);
        }
        out.put_flag(self.traded.is_some());
        if let Some(traded) = self.traded {
            out.put_float(traded.volume);
            out.put_float(traded.turnover);
        }
    }

    fn read(fields: &mut FieldReader<'_>) -> Option<Self> {
        let read = Self {
            open: fields.take_point()?,
            high: fields.take_point()?,
            low: fields.take_point()?,
            close: fields.take_point()?,
            traded: match fields.take_flag()? {
                true => Some(TradedAmount {
                    volume: fields.take_float()?,
                    turnover: fields.take_float()?,
                }),
                false => None,
            },
        };
        let period = read.open.time..=read.close.time;
        (period.contains(&read.high.time) && period.contains(&read.low.time)).then_some(read)
    }
}
