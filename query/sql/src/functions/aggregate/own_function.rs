//! Aggregate functions that DataFusion does not have, or computes in another way than PostgreSQL.

use std::{
    fmt,
    hash::{Hash, Hasher},
    ops::{BitAnd, BitOr, BitXor},
    sync::Arc,
};

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::{
    common::plan_err,
    error::Result,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, GroupsAccumulator, Signature, TypeSignature,
        Volatility,
        function::{AccumulatorArgs, StateFieldsArgs},
        utils::{AggregateOrderSensitivity, format_state_name},
    },
};

use super::{
    collect::Collected,
    first_last::{BestRows, End},
    float_moments,
    float_sum::{FloatSums, checked_float},
    fold::{Fold, Folded, wrong_arguments},
    group_states::{FrameRows, GroupStates, ManyGroups, OneGroup},
    histogram::BucketCounts,
    numeric_extreme::NumericExtremes,
    numeric_sum::NumericSums,
    promql_steps::MergedSteps,
    stored_states::StoredStates,
    summaries::SUMMARY_DEFINITIONS,
};
use crate::{Error, pg_types::interval::Interval};

/// States without groups, or an error if there are none for the types of the arguments.
pub(super) type NewStates = Result<Box<dyn GroupStates>, Error>;

/// An own aggregate function.
pub(super) struct AggregateDefinition {
    /// Name in plans.
    pub(super) name: &'static str,
    /// Least and greatest number of arguments.
    arguments: (usize, usize),
    /// Returns the types of a state's columns for arguments of these types. The first one is that of the result.
    state: fn(&[DataType]) -> Vec<DataType>,
    /// Creates states for arguments of these types.
    pub(super) create: fn(&[DataType]) -> NewStates,
}

impl AggregateDefinition {
    /// Defines a function whose states are of the types of its arguments.
    pub(super) const fn new(
        name: &'static str,
        arguments: usize,
        create: fn(&[DataType]) -> NewStates,
    ) -> Self {
        Self { name, arguments: (arguments, arguments), state: <[DataType]>::to_vec, create }
    }

    /// Sets the types of the states' columns.
    pub(super) const fn with_state(self, state: fn(&[DataType]) -> Vec<DataType>) -> Self {
        Self { state, ..self }
    }
}

/// The own functions whose results are no summaries.
static DEFINITIONS: [AggregateDefinition; 22] = [
    AggregateDefinition::new("pg.promql_merge", 1, |_| Ok(Box::<MergedSteps>::default())),
    AggregateDefinition::new("pg.sum_float4", 1, |types| {
        fold(types, |a: f32, b: f32| {
            checked_float((a + b).into(), [a.into(), b.into()]).map(|()| a + b)
        })
    }),
    AggregateDefinition::new("pg.sum_float8", 1, |_| Ok(Box::new(FloatSums::default()))),
    AggregateDefinition::new("pg.sum_numeric", 1, |_| Ok(Box::new(NumericSums::default()))),
    AggregateDefinition::new("pg.min_numeric", 1, |_| Ok(Box::new(NumericExtremes::LEAST))),
    AggregateDefinition::new("pg.max_numeric", 1, |_| Ok(Box::new(NumericExtremes::GREATEST))),
    AggregateDefinition::new("pg.sum_interval", 1, |types| fold(types, |a: Interval, b| a.plus(b))),
    AggregateDefinition::new("pg.bool_and", 1, |types| fold(types, |a: bool, b| Ok(a && b))),
    AggregateDefinition::new("pg.bool_or", 1, |types| fold(types, |a: bool, b| Ok(a || b))),
    AggregateDefinition::new("pg.bit_and", 1, |types| match types {
        [DataType::Int16] => fold(types, |a: i16, b| Ok(a.bitand(b))),
        [DataType::Int32] => fold(types, |a: i32, b| Ok(a.bitand(b))),
        _ => fold(types, |a: i64, b| Ok(a.bitand(b))),
    }),
    AggregateDefinition::new("pg.bit_or", 1, |types| match types {
        [DataType::Int16] => fold(types, |a: i16, b| Ok(a.bitor(b))),
        [DataType::Int32] => fold(types, |a: i32, b| Ok(a.bitor(b))),
        _ => fold(types, |a: i64, b| Ok(a.bitor(b))),
    }),
    AggregateDefinition::new("pg.bit_xor", 1, |types| match types {
        [DataType::Int16] => fold(types, |a: i16, b| Ok(a.bitxor(b))),
        [DataType::Int32] => fold(types, |a: i32, b| Ok(a.bitxor(b))),
        _ => fold(types, |a: i64, b| Ok(a.bitxor(b))),
    }),
    AggregateDefinition::new("pg.float8_accum", 1, |_| Ok(Box::new(float_moments::of_values())))
        .with_state(|_| vec![list_of(&DataType::Float64)]),
    AggregateDefinition::new("pg.float8_regr_accum", 2, |_| {
        Ok(Box::new(float_moments::of_pairs()))
    })
    .with_state(|_| vec![list_of(&DataType::Float64)]),
    AggregateDefinition::new("pg.count_buckets", 2, |_| Ok(Box::<BucketCounts>::default()))
        .with_state(|_| vec![list_of(&DataType::Int32)]),
    AggregateDefinition {
        arguments: (1, 2),
        ..AggregateDefinition::new("pg.collect", 1, |types| {
            Ok(Box::new(Collected::new(types.to_vec(), false)))
        })
        .with_state(|types| types.iter().map(list_of).collect())
    },
    AggregateDefinition::new("pg.collect_distinct", 2, |types| {
        Ok(Box::new(Collected::new(types.to_vec(), true)))
    })
    .with_state(|types| types.iter().map(list_of).collect()),
    AggregateDefinition::new("pg.float8_combine", 1, |_| merging(float_moments::of_values())),
    AggregateDefinition::new("pg.float8_regr_combine", 1, |_| merging(float_moments::of_pairs())),
    AggregateDefinition::new("pg.sum_buckets", 1, |_| merging(BucketCounts::default())),
    AggregateDefinition::new("first", 2, |types| best_rows(End::First, types)),
    AggregateDefinition::new("last", 2, |types| best_rows(End::Last, types)),
];

fn fold<T: Folded, F>(types: &[DataType], combine: F) -> NewStates
where
    F: Fn(T, T) -> Result<T, Error> + Clone + Send + Sync + 'static,
{
    let data_type = types.first().ok_or_else(wrong_arguments)?;
    Ok(Box::new(Fold::new(data_type.clone(), combine)))
}

fn merging(states: impl GroupStates + 'static) -> NewStates {
    Ok(Box::new(StoredStates(Box::new(states))))
}

fn best_rows(end: End, types: &[DataType]) -> NewStates {
    match types {
        [value, time] => Ok(Box::new(BestRows::new(end, (value.clone(), time.clone()))?)),
        _ => Err(wrong_arguments()),
    }
}

fn list_of(element: &DataType) -> DataType {
    DataType::new_list(element.clone(), true)
}

/// Returns all own functions.
pub(super) fn all_definitions() -> impl Iterator<Item = &'static AggregateDefinition> {
    DEFINITIONS.iter().chain(SUMMARY_DEFINITIONS)
}

/// Returns the function with this name in plans; `None` if there is none.
pub(super) fn find_definition(name: &str) -> Option<&'static AggregateDefinition> {
    all_definitions().find(|definition| definition.name == name)
}

/// An own function, as DataFusion calls it.
pub(super) struct OwnFunction {
    definition: &'static AggregateDefinition,
    signature: Signature,
}

impl OwnFunction {
    /// Creates the function.
    pub(super) fn udaf(definition: &'static AggregateDefinition) -> Arc<AggregateUDF> {
        // The binder has checked the types of the arguments.
        let signature = Signature::new(TypeSignature::VariadicAny, Volatility::Immutable);
        Arc::new(AggregateUDF::from(Self { definition, signature }))
    }

    fn states(args: &AccumulatorArgs<'_>, definition: &AggregateDefinition) -> NewStates {
        let types = args.expr_fields.iter().map(|field| field.data_type().clone());
        (definition.create)(&types.collect::<Vec<_>>())
    }
}

impl fmt::Debug for OwnFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.definition.name)
    }
}

impl PartialEq for OwnFunction {
    fn eq(&self, other: &Self) -> bool {
        self.definition.name == other.definition.name
    }
}

impl Eq for OwnFunction {}

impl Hash for OwnFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.definition.name.hash(state);
    }
}

impl AggregateUDFImpl for OwnFunction {
    fn name(&self) -> &str {
        self.definition.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        let (least, greatest) = self.definition.arguments;
        let result = (self.definition.state)(types).into_iter().next();
        match result.filter(|_| (least..=greatest).contains(&types.len())) {
            Some(result) => Ok(result),
            None if self.definition.name.starts_with("pg.") => Err(wrong_arguments().into()),
            None => plan_err!("{} takes a value and a time", self.definition.name),
        }
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        let types = args.input_fields.iter().map(|field| field.data_type().clone());
        let columns = (self.definition.state)(&types.collect::<Vec<_>>());
        let fields = columns.into_iter().enumerate().map(|(at, data_type)| {
            let name = format_state_name(args.name, &format!("state{at}"));
            Arc::new(Field::new(name, data_type, true))
        });
        Ok(fields.collect())
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(OneGroup::new(Self::states(&args, self.definition)?)))
    }

    fn create_sliding_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn Accumulator>> {
        let states = Self::states(&args, self.definition)?;
        Ok(states.for_frames().unwrap_or_else(|| Box::new(FrameRows::new(states))))
    }

    fn groups_accumulator_supported(&self, _args: AccumulatorArgs<'_>) -> bool {
        true
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs<'_>,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        let states = Self::states(&args, self.definition)?;
        Ok(Box::new(ManyGroups(states.for_many_groups().unwrap_or(states))))
    }
}
