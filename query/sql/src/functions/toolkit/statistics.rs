//! Accessors of `stats_agg`.

use arrow::array::ArrayRef;

use super::{float, integer};
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::summary::{CentralMoments, EncodedSummary as _, PairMoments, StatisticsMethod},
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("stats1d_num_vals", |args| integer::<CentralMoments>(args, |own| own.count)),
    Function::new("stats1d_average", |args| float(args, CentralMoments::average)),
    Function::new("stats1d_sum", |args| float(args, CentralMoments::sum)),
    Function::new("stats1d_stddev", |args| of_values(args, CentralMoments::stddev)),
    Function::new("stats1d_variance", |args| of_values(args, CentralMoments::variance)),
    Function::new("stats1d_skewness", |args| of_values(args, CentralMoments::skewness)),
    Function::new("stats1d_kurtosis", |args| of_values(args, CentralMoments::kurtosis)),
    Function::new("stats2d_num_vals", |args| integer::<PairMoments>(args, |own| own.x.count)),
    Function::new("stats2d_average_x", |args| float::<PairMoments>(args, |own| own.x.average())),
    Function::new("stats2d_average_y", |args| float::<PairMoments>(args, |own| own.y.average())),
    Function::new("stats2d_sum_x", |args| float::<PairMoments>(args, |own| own.x.sum())),
    Function::new("stats2d_sum_y", |args| float::<PairMoments>(args, |own| own.y.sum())),
    Function::new("stats2d_stddev_x", |args| of_pairs(args, |own, method| own.x.stddev(method))),
    Function::new("stats2d_stddev_y", |args| of_pairs(args, |own, method| own.y.stddev(method))),
    Function::new("stats2d_variance_x", |args| {
        of_pairs(args, |own, method| own.x.variance(method))
    }),
    Function::new("stats2d_variance_y", |args| {
        of_pairs(args, |own, method| own.y.variance(method))
    }),
    Function::new("stats2d_skewness_x", |args| {
        of_pairs(args, |own, method| own.x.skewness(method))
    }),
    Function::new("stats2d_skewness_y", |args| {
        of_pairs(args, |own, method| own.y.skewness(method))
    }),
    Function::new("stats2d_kurtosis_x", |args| {
        of_pairs(args, |own, method| own.x.kurtosis(method))
    }),
    Function::new("stats2d_kurtosis_y", |args| {
        of_pairs(args, |own, method| own.y.kurtosis(method))
    }),
    Function::new("stats2d_covariance", |args| {
        of_pairs(args, |own, method| Some(own.covariance(method)))
    }),
    Function::new("stats2d_slope", |args| float(args, PairMoments::slope)),
    Function::new("stats2d_intercept", |args| float(args, PairMoments::intercept)),
    Function::new("stats2d_x_intercept", |args| float(args, PairMoments::x_intercept)),
    Function::new("stats2d_corr", |args| float(args, PairMoments::correlation)),
    Function::new("stats2d_determination_coeff", |args| float(args, PairMoments::determination)),
];

/// Computes a statistic of one variable by the method in the second argument.
fn of_values(
    args: &Arguments,
    get: fn(&CentralMoments, StatisticsMethod) -> Option<f64>,
) -> Result<ArrayRef, Error> {
    args.binary(|text: &str, method: &str| {
        Ok(get(&CentralMoments::from_text(text)?, StatisticsMethod::parse(method)?))
    })
}

/// Computes a statistic of two variables. As in the Toolkit, it is NULL for a sample of one pair.
fn of_pairs(
    args: &Arguments,
    get: fn(&PairMoments, StatisticsMethod) -> Option<f64>,
) -> Result<ArrayRef, Error> {
    args.binary(|text: &str, method: &str| {
        let pairs = PairMoments::from_text(text)?;
        let method = StatisticsMethod::parse(method)?;
        Ok(get(&pairs, method).filter(|_| method.divisor(pairs.x.count) > 0.0))
    })
}
