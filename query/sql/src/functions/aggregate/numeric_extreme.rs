//! `min` and `max` of numerics in binary form, or in that of a [short operand](crate::functions::short_operand).

use std::cmp::Ordering;

use arrow::{array::ArrayRef, datatypes::DataType};

use super::{fold::wrong_arguments, group_states::GroupStates};
use crate::{
    Error,
    functions::{Output as _, Value as _, number::values::NumericArray},
    pg_types::numeric::{Numeric, ShortNumeric},
};

/// The extreme of each group. Of equal values, the last one counts with its scale, as in PostgreSQL.
pub(super) struct NumericExtremes {
    /// The order in which a value stands to one that beats it.
    losing: Ordering,
    leaders: Vec<Option<LeadingNumeric>>,
}

#[derive(Clone)]
enum LeadingNumeric {
    Short(ShortNumeric),
    Long(Box<Numeric>),
}

impl LeadingNumeric {
    fn to_numeric(&self) -> Numeric {
        match self {
            Self::Short(value) => (*value).into(),
            Self::Long(value) => Numeric::clone(value),
        }
    }
}

impl NumericExtremes {
    pub(super) const LEAST: Self = Self { losing: Ordering::Greater, leaders: Vec::new() };
    pub(super) const GREATEST: Self = Self { losing: Ordering::Less, leaders: Vec::new() };

    #[inline]
    fn offer(&mut self, values: &NumericArray<'_>, row: usize, group: usize) {
        let leader = self.leaders.get_mut(group).expect("groups are numbered below their count");
        let short = values.short(row);
        let long = || Numeric::value(values, row, false);
        let order = match (short, &*leader) {
            (Some(own), Some(LeadingNumeric::Short(known))) => own.compare(*known),
            _ => None,
        };
        if order.or_else(|| Some(long().cmp(&leader.as_ref()?.to_numeric()))) != Some(self.losing) {
            *leader = Some(
                short.map_or_else(|| LeadingNumeric::Long(Box::new(long())), LeadingNumeric::Short),
            );
        }
    }
}

impl GroupStates for NumericExtremes {
    fn fresh(&self) -> Box<dyn GroupStates> {
        Box::new(Self { losing: self.losing, leaders: Vec::new() })
    }

    fn count(&self) -> usize {
        self.leaders.len()
    }

    fn resize(&mut self, count: usize) {
        self.leaders.resize(count, None);
    }

    #[expect(clippy::indexing_slicing, reason = "groups are numbered below their count")]
    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        let column = arguments.first().ok_or_else(wrong_arguments)?;
        let values = Numeric::open(column).ok_or_else(wrong_arguments)?;
        let nulls = column.nulls();
        let rows = groups
            .iter()
            .copied()
            .enumerate()
            .filter(|(row, _)| nulls.is_none_or(|own| own.is_valid(*row)));
        match values {
            // With few groups, the extremes of the batch come first. Inverting all bits reverses the order.
            NumericArray::Scaled(scaled) if self.leaders.len() <= groups.len() => {
                let (numbers, flip) = (&**scaled.values(), -i64::from(self.losing.is_gt()));
                let mut best = vec![(i64::MIN, None); self.leaders.len()];
                for (row, group) in rows {
                    if numbers[row] ^ flip >= best[group].0 {
                        best[group] = (numbers[row] ^ flip, Some(row));
                    }
                }
                let rows = best
                    .into_iter()
                    .enumerate()
                    .filter_map(|(group, (_, row))| Some((row?, group)));
                rows.for_each(|(row, group)| self.offer(&values, row, group));
            }
            _ => rows.for_each(|(row, group)| self.offer(&values, row, group)),
        }
        Ok(())
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        self.update(states, groups)
    }

    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        let values =
            self.leaders.iter().take(count).map(|own| own.as_ref().map(LeadingNumeric::to_numeric));
        Ok(vec![Numeric::finish(values.collect(), &DataType::LargeBinary)?])
    }

    fn remove(&mut self, count: usize) -> Result<(), Error> {
        self.leaders.drain(..count);
        Ok(())
    }

    fn size(&self) -> usize {
        self.leaders.capacity() * size_of::<Option<LeadingNumeric>>()
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn extremes_are_those_of_single_comparisons(texts in vec(option::of("-?[0-9]{1,35}(\\.[0-9]{1,3})?|1\\.0{1,38}|-?Infinity|NaN"), 0..6)) {
            let values: Vec<_> = texts.iter().map(|text| Some(Numeric::parse(text.as_ref()?).unwrap())).collect();
            let column = |values| Numeric::finish(values, &DataType::LargeBinary).unwrap();
            let present = || values.iter().flatten().cloned();
            for (mut extremes, expected) in [(NumericExtremes::LEAST, present().rev().min()), (NumericExtremes::GREATEST, present().max())] {
                extremes.resize(1);
                extremes.update(&[column(values.clone())], &vec![0; values.len()]).unwrap();
                prop_assert_eq!(&extremes.results(1).unwrap(), &column(vec![expected]));
            }
        }
    }
}
