//! Arguments and results of kernels: Arrow arrays as Rust values.
//!
//! | Rust | Arrow | PostgreSQL |
//! |---|---|---|
//! | `bool` | Boolean | boolean |
//! | `i16`, `i32`, `i64` | integers; `i32` also Date32, `i64` also times and timestamps in microseconds | |
//! | `u32` | UInt32 | oid and kin |
//! | `f32`, `f64` | floats | real, double precision |
//! | `&str`, `String` | Utf8 | text, varchar, json and all types held as text |
//! | `&[u8]`, `Vec<u8>` | Binary | bytea |
//! | `IntervalMonthDayNano` | Interval | interval |
//!
//! `Option` of each is a value that may be NULL.

use std::{borrow::Cow, marker::PhantomData, ops::Range, rc::Rc, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, ArrowPrimitiveType, AsArray, BinaryArray, BinaryBuilder, BooleanArray,
        BooleanBuilder, Datum, IntervalMonthDayNanoArray, PrimitiveArray, PrimitiveBuilder, Scalar,
        StringArray, StringBuilder, UInt32Array, make_array,
    },
    buffer::{NullBuffer, ScalarBuffer},
    compute::{cast, take},
    datatypes::{
        DataType, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type, IntervalMonthDayNano,
        IntervalMonthDayNanoType, UInt32Type,
    },
};

use crate::{
    Error,
    pg_types::{pg_type::PgType, text_output::TextStyle},
};

/// Arguments of one call of a kernel.
#[derive(Debug)]
pub struct Arguments {
    columns: Vec<Column>,
    rows: usize,
    takes_null: bool,
    result: DataType,
}

/// Values of one argument.
#[derive(Debug)]
struct Column {
    array: ArrayRef,
    /// True if the array has one value, which all rows share.
    constant: bool,
}

impl Arguments {
    /// Creates the arguments. Each array has one value for each row, or one value for all if its flag is set.
    pub(super) fn new(
        arrays: Vec<(ArrayRef, bool)>,
        rows: usize,
        takes_null: bool,
        result: DataType,
    ) -> Result<Self, Error> {
        let column = |(array, constant): (ArrayRef, bool)| {
            let array = match array.data_type() {
                DataType::Utf8View | DataType::LargeUtf8 => cast(&array, &DataType::Utf8)?,
                DataType::Dictionary(_, values) => cast(&array, values)?,
                _ => array,
            };
            Ok(Column { array, constant })
        };
        let columns = arrays.into_iter().map(column).collect::<Result<_, Error>>()?;
        Ok(Self { columns, rows, takes_null, result })
    }

    /// Returns the same arguments, with one of them replaced by an array that has a value for each row.
    pub(super) fn with_argument(&self, replaced: usize, array: &ArrayRef) -> Self {
        let columns = self.columns.iter().enumerate().map(|(at, column)| Column {
            array: Arc::clone(if at == replaced { array } else { &column.array }),
            constant: column.constant && at != replaced,
        });
        Self { columns: columns.collect(), result: self.result.clone(), ..*self }
    }

    /// Returns the number of arguments.
    #[must_use]
    pub fn count(&self) -> usize {
        self.columns.len()
    }

    /// Returns the number of rows to compute.
    #[must_use]
    pub const fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the Arrow type that the result must have.
    #[must_use]
    pub const fn result_type(&self) -> &DataType {
        &self.result
    }

    /// Returns the Arrow type of an argument.
    pub fn data_type(&self, at: usize) -> Result<&DataType, Error> {
        Ok(self.column(at)?.array.data_type())
    }

    /// Returns the PostgreSQL types of the arguments, for functions with [`super::Function::typed`].
    pub fn pg_types(&self) -> Result<Vec<PgType>, Error> {
        let last = self.reader::<&str>(self.count().saturating_sub(1))?;
        let oids = last.value(0).split(',').filter(|oid| !oid.is_empty());
        let parse = |oid: &str| oid.parse().map(PgType::of);
        oids.map(parse).collect::<Result<_, _>>().map_err(|error| Error::of("XX000", error))
    }

    /// Returns the settings of the session from the argument that [`super::Function::zoned`] adds.
    pub fn text_style(&self, at: usize) -> Result<TextStyle, Error> {
        match self.rows {
            // The argument may have no value then.
            0 => Ok(TextStyle::default()),
            _ => self.reader::<&str>(at)?.value(0).parse(),
        }
    }

    /// Returns true if an argument has one value for all rows.
    pub fn is_constant(&self, at: usize) -> bool {
        self.columns.get(at).is_some_and(|column| column.constant)
    }

    fn column(&self, at: usize) -> Result<&Column, Error> {
        self.columns
            .get(at)
            .ok_or_else(|| Error::of("XX000", format_args!("kernel has no argument {at}")))
    }

    /// Returns an argument as an array with one value for each row, for Arrow's own kernels.
    pub fn array(&self, at: usize) -> Result<ArrayRef, Error> {
        let Column { array, constant } = self.column(at)?;
        if !constant || self.rows == 1 {
            return Ok(Arc::clone(array));
        }
        let rows = UInt32Array::from(vec![0; self.rows]);
        Ok(take(array, &rows, None)?)
    }

    /// Returns an argument for Arrow's kernels that take a [`Datum`]: a scalar if all rows share its value.
    pub fn datum(&self, at: usize) -> Result<Box<dyn Datum>, Error> {
        let Column { array, constant } = self.column(at)?;
        Ok(as_datum(Arc::clone(array), *constant))
    }

    /// Returns an argument, converted to an Arrow type, for Arrow's kernels that take a [`Datum`].
    pub fn datum_as(&self, at: usize, data_type: &DataType) -> Result<Box<dyn Datum>, Error> {
        let Column { array, constant } = self.column(at)?;
        Ok(as_datum(cast(array, data_type)?, *constant))
    }

    /// Opens an argument for reading row by row.
    pub fn reader<'a, T: Value<'a>>(&'a self, at: usize) -> Result<Reader<'a, T>, Error> {
        let Column { array, constant } = self.column(at)?;
        let values = T::open(array.as_ref()).ok_or_else(|| {
            let message =
                format_args!("argument {at} of a kernel is of type {}", array.data_type());
            Error::of("XX000", message)
        })?;
        let nulls = array.logical_nulls();
        Ok(Reader { values, nulls, constant: *constant, value: PhantomData })
    }

    /// Computes a function of one argument.
    pub fn unary<'a, A: Value<'a>, R: Output>(
        &'a self,
        function: impl Fn(A) -> Result<R, Error>,
    ) -> Result<ArrayRef, Error> {
        let a = self.reader::<A>(0)?;
        self.each_row(&mut |row| function(a.value(row)))
    }

    /// Computes a function of two arguments.
    pub fn binary<'a, A: Value<'a>, B: Value<'a>, R: Output>(
        &'a self,
        function: impl Fn(A, B) -> Result<R, Error>,
    ) -> Result<ArrayRef, Error> {
        let (a, b) = (self.reader::<A>(0)?, self.reader::<B>(1)?);
        self.each_row(&mut |row| function(a.value(row), b.value(row)))
    }

    /// Computes a function of three arguments.
    pub fn ternary<'a, A: Value<'a>, B: Value<'a>, C: Value<'a>, R: Output>(
        &'a self,
        function: impl Fn(A, B, C) -> Result<R, Error>,
    ) -> Result<ArrayRef, Error> {
        let (a, b, c) = (self.reader::<A>(0)?, self.reader::<B>(1)?, self.reader::<C>(2)?);
        self.each_row(&mut |row| function(a.value(row), b.value(row), c.value(row)))
    }

    /// Builds the result from a value for each row. Rows with a NULL argument are skipped and become NULL, unless the
    /// function takes NULLs.
    pub fn each_row<R: Output>(
        &self,
        value: &mut dyn FnMut(usize) -> Result<R, Error>,
    ) -> Result<ArrayRef, Error> {
        let mut builder = R::builder(self.rows);
        let nulls = self.nulls();
        for row in 0..self.rows {
            match nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
                true => R::append(&mut builder, None),
                false => {
                    let value = value(row)?;
                    if !R::fits(&builder, &value) {
                        return Err(Error::of(
                            "54000",
                            "results of a function take more than 2 GB",
                        ));
                    }
                    R::append(&mut builder, Some(value));
                }
            }
        }
        R::finish(builder, &self.result)
    }

    /// Builds an array of numbers from a value for each row. Rows with a NULL argument are skipped like in
    /// [`Arguments::each_row`], which is slower for numbers.
    pub fn each_number<T: ArrowPrimitiveType>(
        &self,
        mut value: impl FnMut(usize) -> Result<T::Native, Error>,
    ) -> Result<PrimitiveArray<T>, Error> {
        let nulls = self.nulls();
        let mut values = Vec::with_capacity(self.rows);
        match &nulls {
            None => {
                for row in 0..self.rows {
                    values.push(value(row)?);
                }
            }
            Some(nulls) => {
                for row in 0..self.rows {
                    let null = nulls.is_null(row);
                    values.push(if null { T::Native::default() } else { value(row)? });
                }
            }
        }
        Ok(PrimitiveArray::new(values.into(), nulls))
    }

    /// Returns true if all rows have the same arguments, except for the one at this position.
    pub fn is_constant_but(&self, varying: usize) -> bool {
        (0..self.count()).all(|at| at == varying || self.is_constant(at))
    }

    /// Maps the timestamps of the second argument to the starts of their buckets. `find` gets a row and its time, and returns
    /// the start, and a range of times that have the same. Rows are mostly sorted by time, so it is called for few of them.
    pub fn each_bucket(
        &self,
        mut find: impl FnMut(usize, i64) -> Result<(i64, Range<i64>), Error>,
    ) -> Result<PrimitiveArray<Int64Type>, Error> {
        let (times, is_uniform) = (self.reader::<i64>(1)?, self.is_constant_but(1));
        if !is_uniform || times.constant || self.nulls().is_some() {
            let (mut start, mut valid) = (0, 0..0);
            return self.each_number(|row| {
                let time = times.value(row);
                if !(is_uniform && valid.contains(&time)) {
                    (start, valid) = find(row, time)?;
                }
                Ok(start)
            });
        }
        let mut starts = Vec::with_capacity(self.rows);
        while let Some([time, later @ ..]) = times.values.get(starts.len()..) {
            let (start, valid) = find(starts.len(), *time)?;
            let alike = later.iter().position(|time| !valid.contains(time)).unwrap_or(later.len());
            starts.resize(starts.len() + 1 + alike, start);
        }
        Ok(starts.into())
    }

    /// Returns numbers as values of the result type, which has the same physical form: timestamps for `Int64Type`.
    pub fn relabeled<T: ArrowPrimitiveType>(
        &self,
        numbers: PrimitiveArray<T>,
    ) -> Result<ArrayRef, Error> {
        if !accepts::<T>(&self.result) {
            return checked(Arc::new(numbers), &self.result);
        }
        Ok(make_array(numbers.into_data().into_builder().data_type(self.result.clone()).build()?))
    }

    /// Returns the rows that are NULL because an argument is.
    pub(super) fn nulls(&self) -> Option<NullBuffer> {
        if self.takes_null {
            return None;
        }
        self.columns.iter().fold(None, |nulls, Column { array, constant }| {
            let own = array.logical_nulls().filter(|own| own.null_count() > 0);
            let own = own.map(|own| match constant {
                true => NullBuffer::new_null(self.rows),
                false => own,
            });
            NullBuffer::union(nulls.as_ref(), own.as_ref())
        })
    }
}

/// An argument, opened for reading row by row.
#[derive(Debug)]
pub struct Reader<'a, T: Value<'a>> {
    values: T::Array,
    nulls: Option<NullBuffer>,
    constant: bool,
    value: PhantomData<&'a T>,
}

impl<'a, T: Value<'a>> Reader<'a, T> {
    /// Returns the value of a row. For a NULL, this is any value unless `T` is an `Option`.
    pub fn value(&self, row: usize) -> T {
        let row = if self.constant { 0 } else { row };
        let null = self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row));
        T::value(&self.values, row, null)
    }
}

/// A Rust value that kernels read from an array.
pub trait Value<'a>: Sized + 'a {
    /// The array with its concrete type.
    type Array: std::fmt::Debug;

    /// Returns the array with its concrete type; `None` if it has another type.
    fn open(array: &'a dyn Array) -> Option<Self::Array>;

    /// Returns the value of a row.
    fn value(array: &Self::Array, row: usize, null: bool) -> Self;
}

impl<'a, T: Value<'a>> Value<'a> for Option<T> {
    type Array = T::Array;

    fn open(array: &'a dyn Array) -> Option<Self::Array> {
        T::open(array)
    }

    fn value(array: &Self::Array, row: usize, null: bool) -> Self {
        (!null).then(|| T::value(array, row, false))
    }
}

/// A Rust value that kernels return.
pub trait Output: Sized {
    /// Collects the values.
    type Builder;

    /// Creates a builder for this many rows.
    fn builder(rows: usize) -> Self::Builder;

    /// Returns true if there is room for a value.
    fn fits(_builder: &Self::Builder, _value: &Self) -> bool {
        true
    }

    /// Appends a value or NULL.
    fn append(builder: &mut Self::Builder, value: Option<Self>);

    /// Returns the array, in the Arrow type that the call must return.
    fn finish(builder: Self::Builder, result: &DataType) -> Result<ArrayRef, Error>;
}

impl<T: Output> Output for Option<T> {
    type Builder = T::Builder;

    fn builder(rows: usize) -> Self::Builder {
        T::builder(rows)
    }

    fn fits(builder: &Self::Builder, value: &Self) -> bool {
        value.as_ref().is_none_or(|value| T::fits(builder, value))
    }

    fn append(builder: &mut Self::Builder, value: Option<Self>) {
        T::append(builder, value.flatten());
    }

    fn finish(builder: Self::Builder, result: &DataType) -> Result<ArrayRef, Error> {
        T::finish(builder, result)
    }
}

fn as_datum(array: ArrayRef, constant: bool) -> Box<dyn Datum> {
    if constant { Box::new(Scalar::new(array)) } else { Box::new(array) }
}

/// Checks that an array has the type that the call must return.
pub(super) fn checked(array: ArrayRef, result: &DataType) -> Result<ArrayRef, Error> {
    if array.data_type() == result {
        return Ok(array);
    }
    let message = format_args!("a kernel returned {} instead of {result}", array.data_type());
    Err(Error::of("XX000", message))
}

/// Implements reading and building for numbers of one size. Types with the same physical form share the Rust type.
macro_rules! fixed_size_values {
    ($($native:ty => $arrow:ty),*) => { $(
        impl<'a> Value<'a> for $native {
            type Array = ScalarBuffer<$native>;

            fn open(array: &'a dyn Array) -> Option<Self::Array> {
                let data = array.to_data();
                let same_form = data.data_type().primitive_width() == Some(size_of::<$native>())
                    && accepts::<$arrow>(data.data_type());
                let values = data.buffers().first().filter(|_| same_form)?;
                Some(ScalarBuffer::new(values.clone(), data.offset(), data.len()))
            }

            fn value(array: &Self::Array, row: usize, _null: bool) -> Self {
                array.get(row).copied().unwrap_or_default()
            }
        }

        impl Output for $native {
            type Builder = PrimitiveBuilder<$arrow>;

            fn builder(rows: usize) -> Self::Builder {
                PrimitiveBuilder::with_capacity(rows)
            }

            #[inline(always)]
            fn append(builder: &mut Self::Builder, value: Option<Self>) {
                builder.append_option(value);
            }

            fn finish(mut builder: Self::Builder, result: &DataType) -> Result<ArrayRef, Error> {
                let array = builder.finish();
                if !accepts::<$arrow>(result) {
                    return checked(Arc::new(array), result);
                }
                let data = array.into_data().into_builder().data_type(result.clone()).build()?;
                Ok(make_array(data))
            }
        }
    )* };
}

/// Returns true if values of `data_type` are read and written as the native type of `T`.
fn accepts<T: ArrowPrimitiveType>(data_type: &DataType) -> bool {
    match data_type {
        DataType::Date32 => T::DATA_TYPE == DataType::Int32,
        DataType::Timestamp(..) | DataType::Time64(_) | DataType::Duration(_) => {
            T::DATA_TYPE == DataType::Int64
        }
        other => T::DATA_TYPE == *other,
    }
}

fixed_size_values! {
    i16 => Int16Type, i32 => Int32Type, i64 => Int64Type, u32 => UInt32Type, f32 => Float32Type, f64 => Float64Type
}

impl<'a> Value<'a> for IntervalMonthDayNano {
    type Array = &'a IntervalMonthDayNanoArray;

    fn open(array: &'a dyn Array) -> Option<Self::Array> {
        array.as_primitive_opt()
    }

    fn value(array: &Self::Array, row: usize, _null: bool) -> Self {
        array.value(row)
    }
}

impl Output for IntervalMonthDayNano {
    type Builder = Vec<Option<Self>>;

    fn builder(rows: usize) -> Self::Builder {
        Vec::with_capacity(rows)
    }

    fn append(builder: &mut Self::Builder, value: Option<Self>) {
        builder.push(value);
    }

    fn finish(builder: Self::Builder, result: &DataType) -> Result<ArrayRef, Error> {
        let array = PrimitiveArray::<IntervalMonthDayNanoType>::from_iter(builder);
        checked(Arc::new(array), result)
    }
}

impl<'a> Value<'a> for bool {
    type Array = &'a BooleanArray;

    fn open(array: &'a dyn Array) -> Option<Self::Array> {
        array.as_boolean_opt()
    }

    fn value(array: &Self::Array, row: usize, _null: bool) -> Self {
        array.value(row)
    }
}

impl Output for bool {
    type Builder = BooleanBuilder;

    fn builder(rows: usize) -> Self::Builder {
        BooleanBuilder::with_capacity(rows)
    }

    fn append(builder: &mut Self::Builder, value: Option<Self>) {
        builder.append_option(value);
    }

    fn finish(mut builder: Self::Builder, result: &DataType) -> Result<ArrayRef, Error> {
        checked(Arc::new(builder.finish()), result)
    }
}

impl<'a> Value<'a> for &'a str {
    type Array = &'a StringArray;

    fn open(array: &'a dyn Array) -> Option<Self::Array> {
        array.as_string_opt()
    }

    fn value(array: &Self::Array, row: usize, _null: bool) -> Self {
        array.value(row)
    }
}

impl<'a> Value<'a> for &'a [u8] {
    type Array = &'a BinaryArray;

    fn open(array: &'a dyn Array) -> Option<Self::Array> {
        array.as_binary_opt()
    }

    fn value(array: &Self::Array, row: usize, _null: bool) -> Self {
        array.value(row)
    }
}

/// Implements building for texts and byte strings, owned or borrowed from an argument.
macro_rules! variable_size_outputs {
    ($($output:ty => $builder:ty),*) => { $(
        impl Output for $output {
            type Builder = $builder;

            fn builder(rows: usize) -> Self::Builder {
                <$builder>::with_capacity(rows, 0)
            }

            fn fits(builder: &Self::Builder, value: &Self) -> bool {
                i32::try_from(builder.values_slice().len() + value.len()).is_ok()
            }

            fn append(builder: &mut Self::Builder, value: Option<Self>) {
                builder.append_option(value);
            }

            fn finish(mut builder: Self::Builder, result: &DataType) -> Result<ArrayRef, Error> {
                checked(Arc::new(builder.finish()), result)
            }
        }
    )* };
}

variable_size_outputs! {
    String => StringBuilder, &str => StringBuilder, Cow<'_, str> => StringBuilder, Rc<str> => StringBuilder,
    Vec<u8> => BinaryBuilder, &[u8] => BinaryBuilder, Cow<'_, [u8]> => BinaryBuilder
}
