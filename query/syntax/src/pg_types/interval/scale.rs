//! Multiplication and division of intervals by numbers.

use super::{Interval, MONTH_DAYS, interval_out_of_range};
use crate::{Error, pg_types::calendar::SECOND_MICROS};

const DAY_SECONDS: f64 = 86_400.0;

impl Interval {
    /// Multiplies the interval. Fractions of a month become days, and fractions of a day become hours.
    pub fn times(self, factor: f64) -> Result<Self, Error> {
        self.scaled(|part| part * factor)
    }

    /// Divides the interval like [`Interval::times`].
    pub fn divided_by(self, divisor: f64) -> Result<Self, Error> {
        if divisor == 0.0 {
            return Err(Error::of("22012", "division by zero"));
        }
        self.scaled(|part| part / divisor)
    }

    fn scaled(self, scale: impl Fn(f64) -> f64) -> Result<Self, Error> {
        let exact_months = scale(self.months.into());
        let exact_days = scale(self.days.into());
        let months = whole(exact_months)?;
        let days = whole(exact_days)?;
        let month_days = cleaned((exact_months - f64::from(months)) * f64::from(MONTH_DAYS));
        let day_part = exact_days - f64::from(days) + month_days.fract();
        let seconds = cleaned(day_part * DAY_SECONDS);
        let more_days = whole(month_days + (seconds / DAY_SECONDS).trunc())?;
        let micros = (scale(self.micros as f64) + seconds % DAY_SECONDS * SECOND_MICROS as f64)
            .round_ties_even();
        // Also false for NaN.
        if !(i64::MIN as f64..i64::MAX as f64).contains(&micros) {
            return Err(interval_out_of_range());
        }
        let days = days.checked_add(more_days).ok_or_else(interval_out_of_range)?;
        Ok(Self { months, days, micros: micros as i64 })
    }
}

/// Cuts off the fraction of a number of months or days.
fn whole(value: f64) -> Result<i32, Error> {
    let fits = (f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&value);
    if fits { Ok(value as i32) } else { Err(interval_out_of_range()) }
}

/// Rounds to six decimals, so that a third of a month is exactly ten days.
fn cleaned(value: f64) -> f64 {
    (value * 1e6).round_ties_even() / 1e6
}
