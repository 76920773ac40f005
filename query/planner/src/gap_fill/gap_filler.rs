//! Merges the groups of each series with the buckets of its range.

use std::sync::Arc;

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, Int64Array, RecordBatch},
    compute::cast,
    datatypes::{DataType, Int64Type, SchemaRef},
    row::{RowConverter, Rows, SortField},
};
use datafusion::{common::ScalarValue, error::Result, execution::SendableRecordBatchStream};
use futures::TryStreamExt as _;
use hypertide_sql::{
    Error,
    functions::{BucketSeries, invalid_gapfill_argument},
    lower::{GapColumn, GapFillLayout},
};

use super::{column_filler::ColumnFiller, positions_of};

/// Rows of a returned batch. Fewer than usual, since `locf` may repeat a large value in each.
const OUTPUT_ROWS: usize = 1024;

pub(super) struct GapFiller {
    /// `None` after its end.
    input: Option<SendableRecordBatchStream>,
    layout: Arc<GapFillLayout>,
    schema: SchemaRef,
    keys: RowConverter,
    bucket_column: usize,
    /// The first row that was not returned yet; `None` at the end of a batch.
    next: Option<GroupRow>,
    series: Option<OpenSeries>,
    columns: Vec<ColumnFiller>,
    /// Rows that the columns hold.
    rows: usize,
}

struct OpenSeries {
    first: GroupRow,
    buckets: BucketSeries,
    /// First bucket of the range, at which `prev` applies.
    start: Option<i64>,
}

struct GroupBatch {
    batch: RecordBatch,
    /// `None` if there is only one series.
    keys: Option<Rows>,
    times: Int64Array,
    first_argument: usize,
}

/// A row of the input.
#[derive(Clone)]
pub(super) struct GroupRow {
    of: Arc<GroupBatch>,
    row: usize,
}

/// One value of an array.
#[derive(Clone)]
pub(super) struct ArrayCell {
    pub(super) array: ArrayRef,
    pub(super) row: usize,
}

impl GapFiller {
    pub(super) fn new(
        input: SendableRecordBatchStream,
        layout: Arc<GapFillLayout>,
    ) -> Result<Self> {
        let schema = Arc::new(layout.output_schema(&input.schema()));
        let type_of = |at: usize| schema.field(at).data_type().clone();
        let keys =
            positions_of(&layout, &GapColumn::SeriesKey).map(|at| SortField::new(type_of(at)));
        let keys = RowConverter::new(keys.collect())?;
        let bucket_column =
            positions_of(&layout, &GapColumn::Bucket).next().expect("a layout has a bucket");
        let columns = layout.columns.iter().enumerate();
        let columns =
            columns.map(|(at, role)| ColumnFiller::new(at, role.clone(), type_of(at))).collect();
        Ok(Self {
            input: Some(input),
            layout,
            schema,
            keys,
            bucket_column,
            next: None,
            series: None,
            columns,
            rows: 0,
        })
    }

    pub(super) async fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        while self.rows < OUTPUT_ROWS {
            match (&self.next, &mut self.input) {
                (None, Some(input)) => match input.try_next().await? {
                    Some(batch) => self.next = self.open_batch(batch)?,
                    None => self.input = None,
                },
                (None, None) if self.series.is_none() => break,
                _ => self.step()?,
            }
        }
        if std::mem::take(&mut self.rows) == 0 {
            return Ok(None);
        }
        let columns = self.columns.iter_mut().map(ColumnFiller::finish).collect::<Result<_>>()?;
        Ok(Some(RecordBatch::try_new(Arc::clone(&self.schema), columns)?))
    }

    /// Returns the first row of a batch.
    fn open_batch(&self, batch: RecordBatch) -> Result<Option<GroupRow>> {
        let keys = positions_of(&self.layout, &GapColumn::SeriesKey);
        let keys: Vec<_> = keys.map(|at| Arc::clone(batch.column(at))).collect();
        let keys = (!keys.is_empty()).then(|| self.keys.convert_columns(&keys)).transpose()?;
        let times =
            cast(batch.column(self.bucket_column), &DataType::Int64)?.as_primitive().clone();
        let of = Arc::new(GroupBatch { batch, keys, times, first_argument: self.columns.len() });
        Ok((of.batch.num_rows() > 0).then_some(GroupRow { of, row: 0 }))
    }

    /// Begins or ends a series, or adds one row.
    fn step(&mut self) -> Result<(), Error> {
        let Some(series) = &mut self.series else { return self.begin_series() };
        let next = self.next.as_ref().filter(|next| next.is_in_series_of(&series.first));
        let group_time = next.map(GroupRow::time).transpose()?;
        let bucket = series.buckets.current();
        let Some(time) = bucket.into_iter().chain(group_time).min() else {
            self.series = None;
            return Ok(());
        };
        let group = next.filter(|_| group_time == Some(time));
        for column in &mut self.columns {
            if series.start == Some(time) {
                column.begin_range(&series.first)?;
            }
            match group {
                Some(group) => column.push_group(time, group),
                None => column.push_gap(time, &series.first, next)?,
            }
        }
        self.rows += 1;
        if let Some(group) = group {
            self.next = group.following();
        }
        if bucket == Some(time) { series.buckets.advance() } else { Ok(()) }
    }

    fn begin_series(&mut self) -> Result<(), Error> {
        let first = self.next.clone().expect("a series begins with a row");
        let buckets = self.read_range(&first)?;
        for column in &mut self.columns {
            column.begin_series(&first)?;
        }
        let is_placeholder = first.argument(self.layout.lacks_bucket).is_none();
        if is_placeholder {
            self.next = first.following();
        }
        self.series = Some(OpenSeries { first, start: buckets.current(), buckets });
        Ok(())
    }

    fn read_range(&self, row: &GroupRow) -> Result<BucketSeries, Error> {
        let arguments = &self.layout.range;
        let required = |at: usize, name: &str| {
            row.argument(at)
                .ok_or_else(|| invalid_gapfill_argument(format_args!("{name} cannot be NULL")))
        };
        let width = required(arguments.width, "bucket_width")?.to_scalar()?;
        let zone = arguments.zone.map(|at| required(at, "timezone")?.to_scalar()).transpose()?;
        let mut range = i64::MIN..i64::MAX;
        for (end, at) in &arguments.bounds {
            let bound = required(*at, end.name())?.to_integer()?;
            let bound = bound.saturating_add((end.is_start != end.is_inclusive).into());
            match end.is_start {
                true => range.start = range.start.max(bound),
                false => range.end = range.end.min(bound),
            }
        }
        let zone = zone.map(|zone| zone.to_string());
        BucketSeries::new(
            self.schema.field(self.bucket_column).data_type(),
            &width,
            zone.as_deref(),
            range,
        )
    }
}

impl GroupRow {
    /// Returns the value of a returned column; `None` for NULL.
    pub(super) fn value(&self, at: usize) -> Option<ArrayCell> {
        ArrayCell::of(self.of.batch.column(at), self.row)
    }

    /// Returns the value of an argument; `None` for NULL.
    pub(super) fn argument(&self, at: usize) -> Option<ArrayCell> {
        self.value(self.of.first_argument + at)
    }

    pub(super) fn time(&self) -> Result<i64, Error> {
        match self.of.times.is_valid(self.row) {
            true => Ok(self.of.times.value(self.row)),
            false => Err(invalid_gapfill_argument("ts cannot be NULL")),
        }
    }

    fn is_in_series_of(&self, other: &Self) -> bool {
        let keys = self.of.keys.as_ref().zip(other.of.keys.as_ref());
        keys.is_none_or(|(own, others)| own.row(self.row) == others.row(other.row))
    }

    fn following(&self) -> Option<Self> {
        let row = self.row + 1;
        (row < self.of.batch.num_rows()).then(|| Self { of: Arc::clone(&self.of), row })
    }
}

impl ArrayCell {
    /// Returns a value; `None` for NULL.
    pub(super) fn of(array: &ArrayRef, row: usize) -> Option<Self> {
        let is_valid = array.is_valid(row) && !array.data_type().is_null();
        is_valid.then(|| Self { array: Arc::clone(array), row })
    }

    pub(super) fn to_scalar(&self) -> Result<ScalarValue, Error> {
        Ok(ScalarValue::try_from_array(&self.array, self.row)?)
    }

    /// Returns an integer, or a date or timestamp in its own unit.
    pub(super) fn to_integer(&self) -> Result<i64, Error> {
        let wide = cast(&self.array.slice(self.row, 1), &DataType::Int64)?;
        Ok(wide.as_primitive::<Int64Type>().value(0))
    }
}
