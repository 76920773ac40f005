//! Bound form of `time_bucket_gapfill`, `locf` and `interpolate`.

use super::{Relation, Scalar};

/// Adds a row for each bucket that a series of groups lacks. It defines no columns: in an added row, those of the input are
/// NULL, except for the bucket, the keys of the series, and the filled ones.
#[derive(Clone, Debug)]
pub struct GapFill {
    /// The groups. A series that has none can be present as a placeholder row.
    pub input: Relation,
    /// Column of the bucket.
    pub bucket: Scalar,
    /// Column that is true if a group's bucket is NULL, and NULL in a placeholder row.
    pub lacks_bucket: Scalar,
    /// Columns of the other grouping keys.
    pub series: Vec<Scalar>,
    /// The buckets that each series must have.
    pub range: BucketRange<Scalar>,
    /// Columns that get values in added rows.
    pub fills: Vec<FilledColumn>,
}

/// Arguments of `time_bucket_gapfill`, as expressions or as positions of columns. They are constant within a series.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Hash)]
pub struct BucketRange<T> {
    /// Width of the buckets.
    pub width: T,
    /// Name of the time zone.
    pub zone: Option<T>,
    /// At least one start and one finish. The narrowest range counts.
    pub bounds: Vec<(RangeEnd, T)>,
}

/// Meaning of a bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Hash)]
pub struct RangeEnd {
    /// True for the start, false for the finish.
    pub is_start: bool,
    /// True if the range contains the bound.
    pub is_inclusive: bool,
}

impl RangeEnd {
    /// Returns the name of the argument.
    #[must_use]
    pub const fn name(self) -> &'static str {
        if self.is_start { "start" } else { "finish" }
    }
}

/// Call of `locf` or `interpolate`.
#[derive(Clone, Debug)]
pub struct FilledColumn {
    /// Column of the input that holds the first argument, and has no other use.
    pub column: Scalar,
    /// The other arguments.
    pub rule: FillRule<Scalar>,
}

/// Source of a column's values in gaps, with expressions or with positions of columns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Hash)]
pub struct FillRule<T> {
    /// The function.
    pub method: FillMethod,
    /// Value before the range; for interpolation a record of time and value.
    pub prev: Option<T>,
    /// Record of time and value after the range.
    pub next: Option<T>,
}

/// Function that fills gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Hash)]
pub enum FillMethod {
    /// `locf`.
    LastValue,
    /// `locf` with `treat_null_as_missing`.
    LastNonNull,
    /// `interpolate`.
    Linear,
}

/// Defines a walker over the expressions of gap filling.
macro_rules! gap_walker {
    ($name:ident $(, $mutable:ident)?) => {
        /// Calls `visit` for each expression.
        pub fn $name<'s>(&'s $($mutable)? self, visit: &mut dyn FnMut(&'s $($mutable)? Scalar)) {
            let Self { input: _, bucket, lacks_bucket, series, range, fills } = self;
            let BucketRange { width, zone, bounds } = range;
            [bucket, lacks_bucket, width].into_iter().chain(series).chain(zone).for_each(&mut *visit);
            bounds.into_iter().for_each(|(_, bound)| visit(bound));
            for FilledColumn { column, rule: FillRule { prev, next, .. } } in fills {
                [column].into_iter().chain(prev).chain(next).for_each(&mut *visit);
            }
        }
    };
}

impl GapFill {
    gap_walker!(each_scalar);
    gap_walker!(each_scalar_mut, mut);
}
