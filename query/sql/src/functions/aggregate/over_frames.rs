//! DataFusion's `count`, `min` and `max` as window functions, without its assumption that their results are sorted.
//!
//! It takes a running `max` for ascending, and drops an ORDER BY on it. That is wrong if the first results are NULL, and for
//! frames that lose rows.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::{
    common::ScalarValue,
    error::Result,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, ReversedUDAF, SetMonotonicity, Signature,
        function::{AccumulatorArgs, StateFieldsArgs},
        utils::AggregateOrderSensitivity,
    },
};

/// An aggregate function that promises no order of its results.
#[derive(Debug, PartialEq, Eq, Hash)]
struct OverFrames {
    name: String,
    inner: Arc<AggregateUDF>,
}

/// Returns the function that a window uses in place of an aggregate function.
pub(super) fn over_frames(function: Arc<AggregateUDF>) -> Arc<AggregateUDF> {
    if function.inner().set_monotonicity(&DataType::Int64) == SetMonotonicity::NotMonotonic {
        return function;
    }
    let name = format!("pg.window_{}", function.name());
    Arc::new(AggregateUDF::from(OverFrames { name, inner: function }))
}

impl AggregateUDFImpl for OverFrames {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        self.inner.coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.inner.return_type(types)
    }

    fn return_field(&self, arguments: &[FieldRef]) -> Result<FieldRef> {
        self.inner.return_field(arguments)
    }

    fn default_value(&self, data_type: &DataType) -> Result<ScalarValue> {
        self.inner.default_value(data_type)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        self.inner.accumulator(args)
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        self.inner.create_sliding_accumulator(args)
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        self.inner.reverse_udf()
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.inner.order_sensitivity()
    }
}
