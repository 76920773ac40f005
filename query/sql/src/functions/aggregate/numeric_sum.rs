//! Sums of numerics in binary form, or in that of a [short operand](crate::functions::short_operand).

use std::iter::zip;

use arrow::{array::ArrayRef, datatypes::DataType};

use super::{fold::wrong_arguments, group_states::GroupStates};
use crate::{
    Error,
    functions::{Output as _, Value as _, number::values::NumericArray},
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

    /// Adds a value, of which `long` gives the general form.
    #[inline]
    fn add(
        &mut self,
        short: Option<ShortNumeric>,
        long: impl FnOnce() -> Numeric,
    ) -> Result<(), Error> {
        self.has_values = true;
        match short.and_then(|value| self.short.checked_add(value)) {
            Some(short) => self.short = short,
            None => self.add_long(&long())?,
        }
        Ok(())
    }

    #[cold]
    fn add_long(&mut self, value: &Numeric) -> Result<(), Error> {
        self.long = Some(Box::new(self.total()?.add(value)?));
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

    #[expect(clippy::indexing_slicing, reason = "groups are numbered below their count")]
    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        let column = arguments.first().ok_or_else(wrong_arguments)?;
        let values = Numeric::open(column).ok_or_else(wrong_arguments)?;
        let nulls = column.nulls();
        // With few groups, plain sums of the batch come first. They cannot overflow.
        if let NumericArray::Scaled(scaled) = values
            && self.0.len() <= groups.len()
        {
            let mut totals = vec![None; self.0.len()];
            let mut add = |from: usize, to: usize| {
                zip(&scaled.values()[from..to], &groups[from..to]).for_each(|(value, group)| {
                    *totals[*group].get_or_insert(0) += i128::from(*value)
                });
            };
            match nulls {
                Some(nulls) => nulls.valid_slices().for_each(|(from, to)| add(from, to)),
                None if self.0.len() == 1 => {
                    totals[0] = Some(scaled.values().iter().copied().map(i128::from).sum())
                }
                None => add(0, groups.len()),
            }
            return zip(&mut self.0, totals)
                .filter_map(|(sum, total)| Some((sum, total?)))
                .try_for_each(|(sum, total)| {
                    sum.add(ShortNumeric::new(total, scaled.scale().unsigned_abs().into()), || {
                        Numeric::from_decimal(total, scaled.scale())
                    })
                });
        }
        for (row, group) in
            groups.iter().enumerate().filter(|(row, _)| nulls.is_none_or(|own| own.is_valid(*row)))
        {
            self.0[*group].add(values.short(row), || Numeric::value(&values, row, false))?;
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
        arguments
            .iter()
            .all(|own| *own.data_type() == DataType::LargeBinary)
            .then(|| arguments.to_vec())
    }

    fn size(&self) -> usize {
        self.0.capacity() * size_of::<NumericSum>()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{AsArray as _, LargeBinaryArray};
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
