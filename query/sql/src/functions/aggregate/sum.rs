//! `sum` that fails when a sum of integers or decimals does not fit into its type; DataFusion's wraps around.

use std::{mem::size_of_val, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, Decimal128Array, Int64Array},
    datatypes::{ArrowPrimitiveType, DataType, Decimal128Type, FieldRef, Int64Type},
};
use datafusion::{
    common::{ScalarValue, exec_datafusion_err, internal_err},
    error::{DataFusionError, Result},
    functions_aggregate::sum::Sum,
    logical_expr::{
        Accumulator, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF, Signature,
        function::{AccumulatorArgs, StateFieldsArgs},
        utils::AggregateOrderSensitivity,
    },
};

use crate::Error;

/// The first integer with more than 38 digits.
const DECIMAL_LIMIT: u128 = 10_u128.pow(38);

/// Precision of the sums of `bigint`, which are of type `numeric`.
const BIGINT_SUM: DataType = DataType::Decimal128(38, 0);

/// The aggregate function. Sums of floats and intervals are DataFusion's.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct CheckedSum {
    inner: Sum,
    /// True if sums of `bigint` are numerics.
    widening: bool,
}

impl CheckedSum {
    /// Creates the function that returns sums of `bigint` as decimals, as PostgreSQL does.
    pub(super) fn widening() -> Self {
        Self { inner: Sum::default(), widening: true }
    }
}

fn is_exact(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Int64 | DataType::Decimal128(..))
}

impl AggregateUDFImpl for CheckedSum {
    fn name(&self) -> &str {
        if self.widening { "pg.sum_int8" } else { self.inner.name() }
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        if self.widening { Ok(BIGINT_SUM) } else { self.inner.return_type(types) }
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        let data_type = args.return_field.data_type().clone();
        let distinct = args.is_distinct;
        match is_exact(&data_type) {
            true if distinct => {
                Ok(Box::new(DistinctSum { values: self.inner.accumulator(args)?, data_type }))
            }
            true => Ok(Box::new(ExactSum::new(data_type))),
            false => self.inner.accumulator(args),
        }
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return Err(Error::unsupported("DISTINCT in a window function").into());
        }
        match is_exact(args.return_field.data_type()) {
            true => Ok(Box::new(ExactSum::new(args.return_field.data_type().clone()))),
            false => self.inner.create_sliding_accumulator(args),
        }
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        let data_type = args.return_field.data_type().clone();
        match is_exact(&data_type) {
            true => Ok(Box::new(ExactSums { sums: Vec::new(), data_type })),
            false => self.inner.create_groups_accumulator(args),
        }
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        self.inner.reverse_expr()
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.inner.order_sensitivity()
    }
}

/// Calls `add` with the number of each row and its value, unless that is NULL. Decimals are given without their scale.
fn for_each(values: &[ArrayRef], mut add: impl FnMut(usize, i128) -> Result<()>) -> Result<()> {
    fn visit<T>(values: &ArrayRef, add: &mut impl FnMut(usize, i128) -> Result<()>) -> Result<()>
    where
        T: ArrowPrimitiveType,
        T::Native: Into<i128>,
    {
        let rows = values.as_primitive::<T>().iter().enumerate();
        rows.filter_map(|(row, value)| Some((row, value?)))
            .try_for_each(|(row, value)| add(row, value.into()))
    }
    match values {
        [values] if *values.data_type() == DataType::Int64 => visit::<Int64Type>(values, &mut add),
        [values] if matches!(values.data_type(), DataType::Decimal128(..)) => {
            visit::<Decimal128Type>(values, &mut add)
        }
        _ => internal_err!("sum takes one column of integers or decimals"),
    }
}

/// Returns the values if they are integers without NULLs. The sum of a batch of them fits into 128 bits.
fn plain_integers(values: &[ArrayRef]) -> Option<&[i64]> {
    let integers = values.first()?.as_primitive_opt::<Int64Type>()?;
    (integers.null_count() == 0).then(|| integers.values().as_ref())
}

fn numeric_overflow() -> DataFusionError {
    exec_datafusion_err!("numeric field overflow")
}

fn added(sum: i128, value: i128) -> Result<i128> {
    sum.checked_add(value).ok_or_else(numeric_overflow)
}

/// Returns the sums as an array of the result type, or an error if one of them does not fit.
fn array_of(sums: Vec<Option<i128>>, data_type: &DataType) -> Result<ArrayRef> {
    if let DataType::Decimal128(precision, scale) = data_type {
        if sums.iter().flatten().any(|sum| sum.unsigned_abs() >= DECIMAL_LIMIT) {
            return Err(numeric_overflow());
        }
        let sums = Decimal128Array::from(sums).with_precision_and_scale(*precision, *scale)?;
        return Ok(Arc::new(sums));
    }
    let fitting = |sum| i64::try_from(sum).map_err(|_| exec_datafusion_err!("bigint out of range"));
    let sums = sums.into_iter().map(|sum| sum.map(fitting).transpose());
    Ok(Arc::new(sums.collect::<Result<Int64Array>>()?))
}

/// Sum of a single group or window.
#[derive(Debug)]
struct ExactSum {
    sum: i128,
    /// Number of values; the sum of none is NULL.
    count: usize,
    data_type: DataType,
}

impl ExactSum {
    fn new(data_type: DataType) -> Self {
        Self { sum: 0, count: 0, data_type }
    }
}

impl Accumulator for ExactSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        if let Some(integers) = plain_integers(values) {
            self.sum = added(self.sum, integers.iter().copied().map(i128::from).sum())?;
            self.count += integers.len();
            return Ok(());
        }
        for_each(values, |_, value| {
            self.sum = added(self.sum, value)?;
            self.count += 1;
            Ok(())
        })
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for_each(values, |_, value| {
            self.sum = self.sum.checked_sub(value).ok_or_else(numeric_overflow)?;
            self.count -= 1;
            Ok(())
        })
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let sum = (self.count > 0).then_some(self.sum);
        ScalarValue::try_from_array(&array_of(vec![sum], &self.data_type)?, 0)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}

/// Sum of the distinct values, which DataFusion's accumulator collects.
#[derive(Debug)]
struct DistinctSum {
    values: Box<dyn Accumulator>,
    data_type: DataType,
}

impl Accumulator for DistinctSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.values.update_batch(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.values.merge_batch(states)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut sum = ExactSum::new(self.data_type.clone());
        for state in self.values.state()? {
            let ScalarValue::List(list) = state else {
                return internal_err!("the state of sum(DISTINCT) is a list");
            };
            sum.update_batch(&[Arc::clone(list.values())])?;
        }
        sum.evaluate()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.values.state()
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.size()
    }
}

/// Sums of many groups; `None` for a group without values.
#[derive(Debug)]
struct ExactSums {
    sums: Vec<Option<i128>>,
    data_type: DataType,
}

impl ExactSums {
    /// Changes the sum of a group once for each run of its rows.
    #[expect(clippy::indexing_slicing, reason = "groups are numbered below their count")]
    fn add_runs(&mut self, values: &[i64], groups: &[usize]) -> Result<()> {
        let Some(mut current) = groups.first().copied() else { return Ok(()) };
        let mut total = 0;
        for (value, group) in values.iter().zip(groups) {
            if *group != current {
                self.sums[current] = Some(added(self.sums[current].unwrap_or(0), total)?);
                current = *group;
                total = 0;
            }
            total += i128::from(*value);
        }
        self.sums[current] = Some(added(self.sums[current].unwrap_or(0), total)?);
        Ok(())
    }
}

impl GroupsAccumulator for ExactSums {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        count: usize,
    ) -> Result<()> {
        self.sums.resize(count, None);
        if let Some(integers) = plain_integers(values).filter(|_| filter.is_none()) {
            return self.add_runs(integers, groups);
        }
        for_each(values, |row, value| {
            if filter.is_some_and(|filter| !(filter.is_valid(row) && filter.value(row))) {
                return Ok(());
            }
            let Some(sum) = groups.get(row).and_then(|group| self.sums.get_mut(*group)) else {
                return internal_err!("a row of sum has no group");
            };
            *sum = Some(added(sum.unwrap_or(0), value)?);
            Ok(())
        })
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], count: usize) -> Result<()> {
        self.update_batch(states, groups, None, count)
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        array_of(emit_to.take_needed(&mut self.sums), &self.data_type)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(emit_to)?])
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        // Each row is a group of its own.
        let groups: Vec<usize> = (0..values.first().map_or(0, |values| values.len())).collect();
        let mut rows = Self { sums: Vec::new(), data_type: self.data_type.clone() };
        rows.update_batch(values, &groups, filter, groups.len())?;
        Ok(vec![array_of(rows.sums, &self.data_type)?])
    }

    fn size(&self) -> usize {
        self.sums.capacity() * size_of::<Option<i128>>()
    }
}
