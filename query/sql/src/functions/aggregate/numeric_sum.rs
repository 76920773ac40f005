//! Sums of numerics in binary form.

use std::iter::zip;

use arrow::{
    array::{ArrayRef, AsArray as _},
    datatypes::DataType,
};

use super::{fold::wrong_arguments, group_states::GroupStates};
use crate::{
    Error,
    functions::Output as _,
    pg_types::numeric::{Numeric, ShortNumeric},
};

/// The sum of each group.
#[derive(Default)]
pub(super) struct NumericSums(Vec<NumericSum>);

/// A sum in two parts.
#[derive(Clone, Default)]
struct NumericSum {
    short: ShortNumeric,
    long: Option<Box<Numeric>>,
    has_values: bool,
}

impl NumericSum {
    fn total(&self) -> Result<Numeric, Error> {
        let short = Numeric::from(self.short);
        self.long.as_ref().map_or_else(|| Ok(short.clone()), |long| long.add(&short))
    }

    #[cold]
    fn add_long(&mut self, wire: &[u8]) -> Result<(), Error> {
        self.long = Some(Box::new(self.total()?.add(&Numeric::from_wire(wire)?)?));
        self.short = ShortNumeric::default();
        Ok(())
    }
}

impl GroupStates for NumericSums {
    fn fresh(&self) -> Box<dyn GroupStates> {
        Box::new(Self::default())
    }

    fn count(&self) -> usize {
        self.0.len()
    }

    fn resize(&mut self, count: usize) {
        self.0.resize(count, NumericSum::default());
    }

    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        let values = arguments.first().and_then(|column| column.as_binary_opt::<i64>());
        for (wire, group) in zip(values.ok_or_else(wrong_arguments)?, groups) {
            let Some(wire) = wire else { continue };
            let sum = self.0.get_mut(*group).expect("groups are numbered below their count");
            sum.has_values = true;
            match ShortNumeric::from_wire(wire).and_then(|value| sum.short.checked_add(value)) {
                Some(short) => sum.short = short,
                None => sum.add_long(wire)?,
            }
        }
        Ok(())
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        self.update(states, groups)
    }

    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        let totals =
            self.0.iter().take(count).map(|sum| sum.has_values.then(|| sum.total()).transpose());
        Ok(vec![Numeric::finish(totals.collect::<Result<_, _>>()?, &DataType::LargeBinary)?])
    }

    fn remove(&mut self, count: usize) -> Result<(), Error> {
        self.0.drain(..count);
        Ok(())
    }

    fn row_states(&self, arguments: &[ArrayRef]) -> Option<Vec<ArrayRef>> {
        Some(arguments.to_vec())
    }

    fn size(&self) -> usize {
        self.0.capacity() * size_of::<NumericSum>()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::LargeBinaryArray;
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn sums_that_outgrow_the_short_form_keep_their_digits(
            texts in vec(option::of("-?[0-9]{1,29}(\\.[0-9]{1,3})?|[0-9]e-4[0-9]|[0-9]{28}|[0-9]{28}|-?Infinity"), 0..6),
        ) {
            let values: Vec<_> = texts.iter().map(|text| Some(Numeric::parse(text.as_ref()?).unwrap())).collect();
            let wires: LargeBinaryArray = values.iter().map(|value| value.as_ref().map(Numeric::to_wire)).collect();
            let mut sums = NumericSums(vec![NumericSum::default()]);
            sums.update(&[Arc::new(wires)], &vec![0; values.len()]).unwrap();
            let expected = values.into_iter().flatten().reduce(|sum, value| sum.add(&value).unwrap());
            let found = sums.results(1).unwrap();
            prop_assert_eq!(found.as_binary::<i64>().iter().next().unwrap().map(Vec::from), expected.map(|sum| sum.to_wire()));
        }
    }
}
