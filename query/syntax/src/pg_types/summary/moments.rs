//! Central moments of one or two variables, merged by the formulas of Pébay (2008).

use super::{
    EncodedSummary, FieldReader, FieldWriter, MergeableState, SummaryType, add_counts,
    invalid_argument,
};
use crate::Error;

/// Treatment of the values as a whole population, or as a sample of one.
#[derive(Clone, Copy, Debug)]
pub enum StatisticsMethod {
    Population,
    Sample,
}

impl StatisticsMethod {
    pub fn parse(name: &str) -> Result<Self, Error> {
        match name.trim().to_ascii_lowercase().as_str() {
            "population" | "pop" => Ok(Self::Population),
            "sample" | "samp" => Ok(Self::Sample),
            _ => Err(invalid_argument(format_args!("unknown analysis method \"{name}\""))
                .with_hint("Use 'population' or 'sample'.")),
        }
    }

    /// Returns the degrees of freedom of this many values.
    pub const fn divisor(self, count: i64) -> f64 {
        match self {
            Self::Population => count as f64,
            Self::Sample => (count - 1) as f64,
        }
    }
}

/// Count and sum of values, and the sums of the powers of their distances from the mean. The latter are NaN if a value is not
/// finite.
#[derive(Clone, Copy, Debug, Default)]
pub struct CentralMoments {
    pub count: i64,
    sum: f64,
    squares: f64,
    cubes: f64,
    fourths: f64,
}

impl CentralMoments {
    /// Returns the moments of a single value.
    pub const fn of(value: f64) -> Self {
        let power = if value.is_finite() { 0.0 } else { f64::NAN };
        Self { count: 1, sum: value, squares: power, cubes: power, fourths: power }
    }

    pub fn sum(&self) -> Option<f64> {
        (self.count > 0).then_some(self.sum)
    }

    pub fn average(&self) -> Option<f64> {
        Some(self.sum()? / self.count as f64)
    }

    /// Returns the variance. As in the Toolkit, that of a sample of one value is NaN.
    pub fn variance(&self, method: StatisticsMethod) -> Option<f64> {
        (self.count > 0).then(|| self.squares / method.divisor(self.count))
    }

    pub fn stddev(&self, method: StatisticsMethod) -> Option<f64> {
        self.variance(method).map(f64::sqrt)
    }

    pub fn skewness(&self, method: StatisticsMethod) -> Option<f64> {
        Some(self.cubes / method.divisor(self.count) / self.stddev(method)?.powi(3))
    }

    pub fn kurtosis(&self, method: StatisticsMethod) -> Option<f64> {
        Some(self.fourths / method.divisor(self.count) / self.stddev(method)?.powi(4))
    }

    /// Returns the distance to the mean of other values; `None` if either side is empty.
    fn distance_to(&self, other: &Self) -> Option<f64> {
        Some(other.average()? - self.average()?)
    }
}

impl MergeableState for CentralMoments {
    fn merge(&mut self, other: Self) -> Result<(), Error> {
        let own = *self;
        let Some(distance) = own.distance_to(&other) else {
            *self = if own.count == 0 { other } else { own };
            return Ok(());
        };
        self.count = add_counts(own.count, other.count)?;
        let [a, b, both] = [own.count, other.count, self.count].map(|count| count as f64);
        let step = distance / both;
        let between = a * b * distance * distance / both;
        self.sum += other.sum;
        self.squares += other.squares + between;
        self.cubes += other.cubes
            + between * step * (a - b)
            + 3.0 * step * (a * other.squares - b * own.squares);
        self.fourths += other.fourths
            + between * step * step * (a * a - a * b + b * b)
            + 6.0 * step * step * (a * a * other.squares + b * b * own.squares)
            + 4.0 * step * (a * other.cubes - b * own.cubes);
        let is_finite = |moments: &Self| moments.sum.is_finite() && moments.fourths.is_finite();
        match is_finite(&own) && is_finite(&other) && !is_finite(self) {
            true => Err(Error::of("22003", "value out of range: overflow")),
            false => Ok(()),
        }
    }
}

impl EncodedSummary for CentralMoments {
    const TYPE: SummaryType = SummaryType::OneVariable;

    fn write(&self, out: &mut FieldWriter) {
        out.put_count(self.count);
        for sum in [self.sum, self.squares, self.cubes, self.fourths] {
            out.put_float(sum);
        }
    }

    fn read(fields: &mut FieldReader<'_>) -> Option<Self> {
        Some(Self {
            count: fields.take_count()?,
            sum: fields.take_float()?,
            squares: fields.take_float().filter(|sum| sum.is_nan() || *sum >= 0.0)?,
            cubes: fields.take_float()?,
            fourths: fields.take_float()?,
        })
    }
}

/// Moments of pairs of values, and their least-squares line. Both variables have the same count.
#[derive(Clone, Copy, Debug, Default)]
pub struct PairMoments {
    pub x: CentralMoments,
    pub y: CentralMoments,
    /// Sum of the products of both distances from the means.
    products: f64,
}

impl PairMoments {
    /// Returns the moments of a single pair.
    pub fn of(y: f64, x: f64) -> Self {
        let [x, y] = [x, y].map(CentralMoments::of);
        Self { x, y, products: x.squares * y.squares }
    }

    /// Returns the moments of the same pairs with an amount added to each Y.
    pub(super) fn raised_by(mut self, amount: f64) -> Self {
        self.y.sum += amount * self.y.count as f64;
        self
    }

    pub fn covariance(&self, method: StatisticsMethod) -> f64 {
        self.products / method.divisor(self.x.count)
    }

    pub fn slope(&self) -> Option<f64> {
        (self.x.squares != 0.0).then(|| self.products / self.x.squares)
    }

    pub fn intercept(&self) -> Option<f64> {
        Some((self.y.sum - self.x.sum * self.slope()?) / self.x.count as f64)
    }

    /// Returns the X at which the line has Y = 0; `None` for a horizontal line.
    pub fn x_intercept(&self) -> Option<f64> {
        match self.slope() {
            None => self.x.average().filter(|_| self.x.count > 1),
            Some(_) if self.y.squares == 0.0 => None,
            Some(slope) => Some(-self.intercept()? / slope),
        }
    }

    pub fn correlation(&self) -> Option<f64> {
        let spread = self.x.squares * self.y.squares;
        (spread != 0.0).then(|| self.products / spread.sqrt())
    }

    /// Returns R², as `regr_r2` does.
    pub fn determination(&self) -> Option<f64> {
        match (self.x.squares, self.y.squares) {
            (0.0, _) => None,
            (_, 0.0) => Some(1.0),
            (x, y) => Some(self.products * self.products / (x * y)),
        }
    }
}

impl MergeableState for PairMoments {
    fn merge(&mut self, other: Self) -> Result<(), Error> {
        self.products += other.products;
        if let Some((x, y)) = self.x.distance_to(&other.x).zip(self.y.distance_to(&other.y)) {
            let [a, b] = [self.x.count, other.x.count].map(|count| count as f64);
            self.products += a * b * x * y / (a + b);
        }
        self.x.merge(other.x)?;
        self.y.merge(other.y)
    }
}

impl EncodedSummary for PairMoments {
    const TYPE: SummaryType = SummaryType::TwoVariables;

    fn write(&self, out: &mut FieldWriter) {
        self.x.write(out);
        self.y.write(out);
        out.put_float(self.products);
    }

    fn read(fields: &mut FieldReader<'_>) -> Option<Self> {
        let x = CentralMoments::read(fields)?;
        let y = CentralMoments::read(fields).filter(|y| y.count == x.count)?;
        Some(Self { x, y, products: fields.take_float()? })
    }
}
