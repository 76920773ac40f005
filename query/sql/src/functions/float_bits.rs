//! Floats as the integers of their bits, also within arrays and records. Groups and joins then tell `-0` from `0`.

use std::sync::Arc;

use arrow::{
    array::{ArrayData, make_array},
    datatypes::{DataType, FieldRef},
};
use datafusion::logical_expr::Expr;

use super::{Function, kernel_call};
use crate::Error;

pub(super) const FUNCTIONS: &[&[Function]] = &[&[SAME_BITS]];

const SAME_BITS: Function = Function::new("same_bits", |args| {
    Ok(make_array(retyped(args.array(0)?.to_data(), args.result_type())?))
});

/// Returns the type that has integers in the places of floats.
pub(crate) fn without_floats(data_type: &DataType) -> DataType {
    let field = |own: &FieldRef| {
        Arc::new(own.as_ref().clone().with_data_type(without_floats(own.data_type())))
    };
    match data_type {
        DataType::Float32 => DataType::Int32,
        DataType::Float64 => DataType::Int64,
        DataType::List(element) => DataType::List(field(element)),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(field).collect()),
        other => other.clone(),
    }
}

/// Returns the same bits as a value of another type. The two must be equal [`without_floats`].
pub(crate) fn same_bits(value: Expr, result: DataType) -> Expr {
    kernel_call(&SAME_BITS, vec![value], result)
}

fn retyped(values: ArrayData, target: &DataType) -> Result<ArrayData, Error> {
    let fields: &[FieldRef] = match target {
        DataType::List(element) => std::slice::from_ref(element),
        DataType::Struct(fields) => fields,
        _ if values.data_type() == target => return Ok(values),
        _ => &[],
    };
    let children = values.child_data().iter().zip(fields);
    let children = children.map(|(child, field)| retyped(child.clone(), field.data_type()));
    let children = children.collect::<Result<_, _>>()?;
    Ok(values.into_builder().data_type(target.clone()).child_data(children).build()?)
}
