//! `first_value(value ORDER BY …)`, of which DISTINCT ON consists: DataFusion's function, with [`LeadingRows`] for its groups.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::{
    error::Result,
    functions_aggregate::first_last,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, Expr, GroupsAccumulator, ReversedUDAF,
        Signature, SortExpr,
        expr::AggregateFunction,
        function::{AccumulatorArgs, StateFieldsArgs},
        utils::AggregateOrderSensitivity,
    },
};

use super::leading_rows::LeadingRows;
use crate::functions::aggregate::group_states::ManyGroups;

/// Returns the function.
pub fn first_value_udaf() -> Arc<AggregateUDF> {
    Arc::new(AggregateUDF::from(FirstValue(first_last::first_value_udaf())))
}

/// Returns a call that finds the value of the first row in an order.
pub(crate) fn first_value_by(value: Expr, order: Vec<SortExpr>) -> Expr {
    let call =
        AggregateFunction::new_udf(first_value_udaf(), vec![value], false, None, order, None);
    Expr::AggregateFunction(call)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct FirstValue(Arc<AggregateUDF>);

/// Returns states with DataFusion's columns: the value, the sort keys, and a flag for groups that have a row.
fn leading_rows(args: &AccumulatorArgs<'_>) -> Option<LeadingRows> {
    if args.ignore_nulls {
        return None;
    }
    let mut types = vec![args.return_field.data_type().clone()];
    for by in args.order_bys {
        types.push(by.expr.data_type(args.schema).ok()?);
    }
    let order = (1..).zip(args.order_bys.iter().map(|by| by.options));
    LeadingRows::new(&types, order.collect()).map(LeadingRows::with_flag)
}

impl AggregateUDFImpl for FirstValue {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn return_field(&self, fields: &[FieldRef]) -> Result<FieldRef> {
        self.0.return_field(fields)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        self.0.accumulator(args)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        self.0.state_fields(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        leading_rows(&args).is_some() || self.0.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        match leading_rows(&args) {
            Some(rows) => Ok(Box::new(ManyGroups(Box::new(rows)))),
            None => self.0.create_groups_accumulator(args),
        }
    }

    fn with_beneficial_ordering(
        self: Arc<Self>,
        is_sorted: bool,
    ) -> Result<Option<Arc<dyn AggregateUDFImpl>>> {
        let inner = AggregateUDF::clone(&self.0).with_beneficial_ordering(is_sorted)?;
        Ok(inner.map(|inner| Arc::new(Self(Arc::new(inner))) as _))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.0.order_sensitivity()
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        self.0.reverse_udf()
    }
}
