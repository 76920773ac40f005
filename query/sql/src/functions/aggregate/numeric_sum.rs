//! The value that `sum` of numerics folds.

use arrow::{
    array::{Array, ArrayRef, AsArray as _, LargeBinaryArray},
    datatypes::DataType,
};

use crate::{
    Error,
    functions::{Output, Value},
    pg_types::numeric::{Numeric, ShortNumeric},
};

/// A summand or a sum.
#[derive(Clone, Debug)]
pub(super) enum NumericSum {
    Short(ShortNumeric),
    Long(Box<Numeric>),
}

impl NumericSum {
    #[inline]
    pub(super) fn plus(self, other: Self) -> Result<Self, Error> {
        if let (Self::Short(a), Self::Short(b)) = (&self, &other)
            && let Some(sum) = a.checked_add(*b)
        {
            return Ok(Self::Short(sum));
        }
        self.plus_long(other).map(Self::Long)
    }

    #[cold]
    fn plus_long(self, other: Self) -> Result<Box<Numeric>, Error> {
        self.into_numeric().add(&other.into_numeric()).map(Box::new)
    }

    fn into_numeric(self) -> Numeric {
        match self {
            Self::Short(value) => value.into(),
            Self::Long(value) => *value,
        }
    }
}

impl<'a> Value<'a> for NumericSum {
    type Array = &'a LargeBinaryArray;

    fn open(array: &'a dyn Array) -> Option<Self::Array> {
        array.as_binary_opt()
    }

    #[inline]
    fn value(array: &Self::Array, row: usize, _null: bool) -> Self {
        let wire = array.value(row);
        let long = || Numeric::from_wire(wire).expect("arrays of numerics hold valid values");
        ShortNumeric::from_wire(wire).map_or_else(|| Self::Long(Box::new(long())), Self::Short)
    }
}

impl Output for NumericSum {
    type Builder = <Numeric as Output>::Builder;

    fn builder(rows: usize) -> Self::Builder {
        Numeric::builder(rows)
    }

    fn append(builder: &mut Self::Builder, value: Option<Self>) {
        Numeric::append(builder, value.map(Self::into_numeric));
    }

    fn finish(builder: Self::Builder, result: &DataType) -> Result<ArrayRef, Error> {
        Numeric::finish(builder, result)
    }
}
