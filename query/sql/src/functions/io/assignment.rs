//! Converts values to the types of table columns by PostgreSQL's assignment casts, without a plan.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BooleanArray, Int32Array, ListArray, StringArray, new_null_array,
    },
    compute::cast,
    datatypes::{DataType, Field, IntervalUnit, TimeUnit},
};
use hypertide_proto::schema::Column;

use super::{conversion::relabeled, value_builder::ValueBuilder};
use crate::{
    Error,
    functions::{call::compute, find_function},
    pg_types::{
        catalog::{CastContext, CastMethod, cast_method, catalog, format_type, length_cast},
        pg_type::PgType,
        text_output::TextStyle,
    },
};

/// Converts values to the type of a table column, with the settings of a session.
///
/// The Arrow type tells the type of the values. Texts are read by the input function of the column's type, since they may
/// come from a literal. So are the texts in arrays: Arrow has no other type for the elements of `uuid[]` or `jsonb[]`.
pub fn assign(
    array: &ArrayRef,
    column: &Column,
    style: impl Into<TextStyle>,
) -> Result<ArrayRef, Error> {
    let style = style.into();
    let target = PgType::of_column(column.column_type);
    let wanted = column.column_type.to_arrow();
    let values = in_own_form(array, &wanted)?;
    match values.data_type() {
        DataType::Null => return Ok(new_null_array(&wanted, values.len())),
        DataType::Utf8 if target == PgType::TEXT => return Ok(values),
        DataType::Utf8 => return read_texts(&values, ValueBuilder::new(column.column_type, style)),
        _ => {}
    }
    if let Some(lists) = values.as_list_opt::<i32>()
        && lists.value_type() == DataType::Utf8
        && let DataType::List(field) = &wanted
        && let Some(element) = catalog().element_of(target).filter(|own| *own != PgType::TEXT)
    {
        let builder = ValueBuilder::of_type(element, field.data_type().clone(), style);
        return with_elements(lists, read_texts(lists.values(), builder)?);
    }
    let source = PgType::of_arrow_field(&Field::new("", values.data_type().clone(), true));
    let converted = convert(&values, source, PgType::of(target.oid), style)?;
    let converted = converted.ok_or_else(|| {
        let (own, given) = (format_type(PgType::of(target.oid)), format_type(source));
        let message = format_args!(
            "column \"{}\" is of type {own} but expression is of type {given}",
            column.name
        );
        Error::of("42804", message).with_hint("You will need to rewrite or cast the expression.")
    })?;
    fit(&converted, target, &wanted)
}

/// Converts values of an Arrow type that PostgreSQL's types do not use, such as a client may send, to one that they use.
fn in_own_form(array: &ArrayRef, wanted: &DataType) -> Result<ArrayRef, Error> {
    let form = match array.data_type() {
        DataType::Dictionary(_, values) => return in_own_form(&cast(array, values)?, wanted),
        DataType::RunEndEncoded(_, values) => {
            return in_own_form(&cast(array, values.data_type())?, wanted);
        }
        DataType::LargeList(field)
        | DataType::FixedSizeList(field, _)
        | DataType::ListView(field)
        | DataType::LargeListView(field) => {
            return in_own_form(&cast(array, &DataType::List(Arc::clone(field)))?, wanted);
        }
        DataType::List(_) => {
            let lists = array.as_list::<i32>();
            let element = match wanted {
                DataType::List(element) => element.data_type(),
                _ => &DataType::Null,
            };
            return with_elements(lists, in_own_form(lists.values(), element)?);
        }
        DataType::UInt32 if *wanted != DataType::UInt32 => DataType::Int64,
        DataType::Int8 | DataType::UInt8 => DataType::Int16,
        DataType::UInt16 => DataType::Int32,
        DataType::UInt64 => DataType::Decimal128(20, 0),
        DataType::Float16 => DataType::Float32,
        DataType::Decimal32(precision, scale) | DataType::Decimal64(precision, scale) => {
            DataType::Decimal128(*precision, *scale)
        }
        // Numbers of this size are read from their text.
        DataType::Decimal256(..) | DataType::LargeUtf8 | DataType::Utf8View => DataType::Utf8,
        DataType::BinaryView | DataType::FixedSizeBinary(_) => DataType::Binary,
        DataType::Date64 => DataType::Date32,
        DataType::Time32(_) | DataType::Time64(TimeUnit::Nanosecond) => {
            DataType::Time64(TimeUnit::Microsecond)
        }
        DataType::Timestamp(unit, style) if *unit != TimeUnit::Microsecond => {
            DataType::Timestamp(TimeUnit::Microsecond, style.clone())
        }
        DataType::Duration(_) | DataType::Interval(_) => {
            DataType::Interval(IntervalUnit::MonthDayNano)
        }
        _ => return Ok(Arc::clone(array)),
    };
    Ok(cast(array, &form)?)
}

/// Returns the same arrays with other elements.
fn with_elements(lists: &ListArray, elements: ArrayRef) -> Result<ArrayRef, Error> {
    let field = Field::new_list_field(elements.data_type().clone(), true);
    let (offsets, nulls) = (lists.offsets().clone(), lists.nulls().cloned());
    Ok(Arc::new(ListArray::try_new(field.into(), offsets, elements, nulls)?))
}

fn read_texts(texts: &ArrayRef, mut builder: ValueBuilder) -> Result<ArrayRef, Error> {
    for text in texts.as_string::<i32>() {
        match text {
            Some(text) => builder.append_text(text)?,
            None => builder.append_null(),
        }
    }
    Ok(builder.finish())
}

/// Converts values to a type without a modifier; returns `None` if there is no cast.
pub fn convert(
    values: &ArrayRef,
    source: PgType,
    target: PgType,
    style: TextStyle,
) -> Result<Option<ArrayRef>, Error> {
    let result = catalog().arrow_type(target);
    if source.oid == target.oid {
        return relabeled(values, &result).map(Some);
    }
    let Some(method) = cast_method(source, target, CastContext::Assignment) else {
        return Ok(None);
    };
    let as_texts = || {
        let types: ArrayRef = Arc::new(StringArray::from(vec![source.oid.to_string()]));
        let texts = compute(
            "to_text",
            vec![Arc::clone(values), style_argument(style), types],
            DataType::Utf8,
        )?;
        read_texts(&texts, ValueBuilder::of_type(target, result.clone(), style))
    };
    let converted = match method {
        CastMethod::Relabel => relabeled(values, &result)?,
        CastMethod::Function(procedure) => {
            let mut arguments = vec![Arc::clone(values)];
            if find_function(procedure.kernel).is_some_and(|function| function.zoned) {
                arguments.push(style_argument(style));
            }
            compute(procedure.kernel, arguments, result)?
        }
        CastMethod::Text => as_texts()?,
        CastMethod::Elements => {
            let lists = values.as_list::<i32>();
            let types = catalog().element_of(source).zip(catalog().element_of(target));
            let Some((source, target)) = types else { return Ok(None) };
            let Some(elements) = convert(lists.values(), source, target, style)? else {
                return Ok(None);
            };
            with_elements(lists, elements)?
        }
    };
    Ok(Some(converted))
}

fn style_argument(style: TextStyle) -> ArrayRef {
    Arc::new(StringArray::from(vec![style.to_string()]))
}

/// Adjusts values to the modifier of their type, and gives them the Arrow type of the column.
fn fit(values: &ArrayRef, target: PgType, wanted: &DataType) -> Result<ArrayRef, Error> {
    let length_cast = length_cast(catalog().element_of(target).unwrap_or(target));
    let Some(procedure) = length_cast.filter(|_| target.modifier >= 0) else {
        return relabeled(values, wanted);
    };
    if let (DataType::List(element), Some(element_type)) = (wanted, catalog().element_of(target)) {
        let lists = values.as_list::<i32>();
        return with_elements(lists, fit(lists.values(), element_type, element.data_type())?);
    }
    let modifier: ArrayRef = Arc::new(Int32Array::from(vec![target.modifier]));
    let is_explicit: ArrayRef = Arc::new(BooleanArray::from(vec![false]));
    let arguments = [Arc::clone(values), modifier, is_explicit];
    let arguments = arguments.into_iter().take(procedure.arguments.len());
    compute(procedure.kernel, arguments.collect(), wanted.clone())
}

#[cfg(test)]
mod tests {
    use arrow::array::{
        Date32Array, Decimal128Array, Float64Array, Int64Array, TimestampNanosecondArray,
    };
    use hypertide_proto::schema::ColumnType;

    use super::*;
    use crate::pg_types::text_output::{TextColumn, TextStyle};

    fn assigned(array: impl Array + 'static, name: &str) -> Result<Vec<String>, Error> {
        let column_type = match name {
            "integer" => ColumnType::Integer,
            "smallint" => ColumnType::SmallInt,
            "real" => ColumnType::Real,
            "text" => ColumnType::Text,
            "boolean" => ColumnType::Boolean,
            "date" => ColumnType::Date,
            "timestamp" => ColumnType::Timestamp,
            "timestamptz" => ColumnType::TimestampTz,
            "numeric(10,2)" => ColumnType::Numeric { precision: 10, scale: 2 },
            name => ColumnType::Catalog(name.parse().expect("columns can have it")),
        };
        let zone: TextStyle = "America/New_York".parse().expect("it exists");
        let values = assign(&(Arc::new(array) as _), &Column::new("x", column_type), zone)?;
        assert_eq!(*values.data_type(), column_type.to_arrow());
        let pg_type = PgType::of_column(column_type);
        let texts = TextColumn::of_type(&values, pg_type, TextStyle::default());
        let text = |row| {
            let mut out = Vec::new();
            match texts.write(row, &mut out) {
                true => String::from_utf8(out).expect("text is UTF-8"),
                false => "NULL".to_owned(),
            }
        };
        Ok((0..values.len()).map(text).collect())
    }

    fn one(array: impl Array + 'static, name: &str) -> String {
        assigned(array, name).expect("it can be assigned").join(" ")
    }

    #[test]
    fn values_are_cast() {
        assert_eq!(one(Float64Array::from(vec![2.5, 3.5, -0.6]), "integer"), "2 4 -1");
        assert_eq!(one(Int64Array::from(vec![Some(7), None]), "text"), "7 NULL");
        assert_eq!(one(Int64Array::from(vec![7]), "numeric(10,2)"), "7.00");
        assert_eq!(one(Float64Array::from(vec![1.239]), "numeric(10,2)"), "1.24");
        assert_eq!(one(Int64Array::from(vec![7]), "numeric"), "7");
        assert_eq!(one(Int64Array::from(vec![7]), "character(3)"), "7  ");
        assert_eq!(one(BooleanArray::from(vec![true]), "text"), "true");
        assert_eq!(one(StringArray::from(vec!["1.50"]), "numeric"), "1.50");
        assert_eq!(one(StringArray::from(vec!["{1,2}"]), "integer[]"), "{1,2}");
        let decimal = Decimal128Array::from(vec![250]).with_precision_and_scale(5, 2);
        assert_eq!(one(decimal.expect("it fits"), "smallint"), "3");
        let older = Decimal128Array::from(vec![15_000_000_000]).with_precision_and_scale(38, 10);
        assert_eq!(one(older.expect("it fits"), "numeric"), "1.5");
        let elements = Int64Array::from(vec![Some(1), None]);
        let field = Arc::new(Field::new_list_field(DataType::Int64, true));
        let offsets = arrow::buffer::OffsetBuffer::from_lengths([2]);
        let lists = ListArray::new(field, offsets, Arc::new(elements), None);
        assert_eq!(one(lists, "numeric(5,1)[]"), "{1.0,NULL}");
    }

    #[test]
    fn texts_in_arrays_are_read_as_elements() {
        let array_of = |text| {
            let field = Arc::new(Field::new_list_field(DataType::Utf8, true));
            let elements = Arc::new(StringArray::from(vec![Some(text), None]));
            ListArray::new(field, arrow::buffer::OffsetBuffer::from_lengths([2]), elements, None)
        };
        assert_eq!(one(array_of("1.50"), "numeric[]"), "{1.50,NULL}");
        assert_eq!(one(array_of("1.25"), "numeric(5,1)[]"), "{1.3,NULL}");
        assert_eq!(one(array_of(" 1e2"), "jsonb[]"), "{100,NULL}");
        let state = |name| assigned(array_of("abc"), name).expect_err("it is refused").state.0;
        assert_eq!(state("uuid[]"), "22P02");
        assert_eq!(state("character varying(2)[]"), "22001");
    }

    #[test]
    fn local_times_are_those_of_the_session() {
        // 2012-01-01 12:00
        let noon = TimestampNanosecondArray::from(vec![1_325_419_200_000_000_000]);
        assert_eq!(one(noon.clone(), "timestamptz"), "2012-01-01 17:00:00+00");
        assert_eq!(one(noon.clone().with_timezone("UTC"), "timestamp"), "2012-01-01 07:00:00");
        assert_eq!(one(noon.clone(), "date"), "2012-01-01");
        assert_eq!(one(noon, "time without time zone"), "12:00:00");
        let day = Date32Array::from(vec![15_340]);
        assert_eq!(one(day, "timestamptz"), "2012-01-01 05:00:00+00");
    }

    #[test]
    fn what_does_not_fit_is_refused() {
        let state = |result: Result<Vec<String>, Error>| result.expect_err("it is refused").state.0;
        assert_eq!(state(assigned(Int64Array::from(vec![70_000]), "smallint")), "22003");
        assert_eq!(state(assigned(Float64Array::from(vec![1e300]), "real")), "22003");
        assert_eq!(state(assigned(Int64Array::from(vec![1234]), "character(3)")), "22001");
        let error = assigned(BooleanArray::from(vec![true]), "date").expect_err("there is no cast");
        assert_eq!(error.state.0, "42804");
        assert_eq!(error.message, "column \"x\" is of type date but expression is of type boolean");
    }
}
