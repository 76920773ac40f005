//! Builds the values of a table column from texts: for COPY, and for literals of INSERT.

use std::sync::Arc;

use arrow::{
    array::{
        ArrayRef, AsArray, BinaryBuilder, BooleanBuilder, Date32Builder, Decimal128Builder,
        Float32Builder, Float64Builder, Int16Builder, Int32Builder, Int64Builder,
        IntervalMonthDayNanoBuilder, LargeBinaryBuilder, ListArray, StringArray, StringBuilder,
        Time64MicrosecondBuilder, TimestampMicrosecondBuilder, UInt32Builder, new_null_array,
    },
    buffer::OffsetBuffer,
    datatypes::{DataType, FieldRef},
};
use hypertide_proto::schema::{ColumnType, UTC};

use super::{
    array_literal::read_array,
    input::{read_column, read_timetz},
};
use crate::{
    Error,
    pg_types::{
        bit_string::{fit_bits, parse_bits},
        boolean::parse_bool,
        catalog::{catalog, format_type},
        composite::CompositeInput,
        datetime_parse::{Fault, parse_date, parse_time, parse_timestamp, parse_timestamptz},
        interval::{parse_interval, round_timestamp, round_to_precision},
        json,
        numeric::Numeric,
        pg_type::PgType,
        range::RangeType,
        text_input::{
            fit_text, invalid_syntax, parse_bytea, parse_decimal, parse_float4, parse_float8,
            parse_integer, parse_oid, parse_uuid,
        },
        text_output::TextStyle,
    },
};

/// Builder for the values of one column of a table. After an error, it must not be used any more.
#[derive(Debug)]
pub struct ValueBuilder {
    pg_type: PgType,
    data_type: DataType,
    style: TextStyle,
    values: Values,
}

#[derive(Debug)]
enum Values {
    Int16(Int16Builder),
    Int32(Int32Builder),
    Int64(Int64Builder),
    Oid(UInt32Builder),
    Float32(Float32Builder),
    Float64(Float64Builder),
    Decimal(Decimal128Builder),
    Numeric(LargeBinaryBuilder),
    Bool(BooleanBuilder),
    Text(StringBuilder),
    Timestamp(TimestampMicrosecondBuilder),
    Date(Date32Builder),
    Time(Time64MicrosecondBuilder),
    Interval(IntervalMonthDayNanoBuilder),
    Bytes(BinaryBuilder),
    Lists(Box<Lists>),
}

/// Arrays, whose elements follow one another.
#[derive(Debug)]
struct Lists {
    field: FieldRef,
    elements: ValueBuilder,
    lengths: Vec<usize>,
    present: Vec<bool>,
}

/// Evaluates an expression with the builder of any type but arrays.
macro_rules! with_builder {
    ($values:expr, $builder:ident => $result:expr, $lists:ident => $other:expr) => {
        match $values {
            Values::Int16($builder) => $result,
            Values::Int32($builder) => $result,
            Values::Int64($builder) => $result,
            Values::Oid($builder) => $result,
            Values::Float32($builder) => $result,
            Values::Float64($builder) => $result,
            Values::Decimal($builder) => $result,
            Values::Numeric($builder) => $result,
            Values::Bool($builder) => $result,
            Values::Text($builder) => $result,
            Values::Timestamp($builder) => $result,
            Values::Date($builder) => $result,
            Values::Time($builder) => $result,
            Values::Interval($builder) => $result,
            Values::Bytes($builder) => $result,
            Values::Lists($lists) => $other,
        }
    };
}

impl ValueBuilder {
    /// Creates a builder for values of this type. Dates and times are read in this style.
    #[must_use]
    pub fn new(column_type: ColumnType, style: TextStyle) -> Self {
        Self::of_type(PgType::of_column(column_type), column_type.to_arrow(), style)
    }

    pub(super) fn of_type(pg_type: PgType, data_type: DataType, style: TextStyle) -> Self {
        let values = match &data_type {
            DataType::Int16 => Values::Int16(Int16Builder::new()),
            DataType::Int32 => Values::Int32(Int32Builder::new()),
            DataType::Int64 => Values::Int64(Int64Builder::new()),
            DataType::UInt32 => Values::Oid(UInt32Builder::new()),
            DataType::Float32 => Values::Float32(Float32Builder::new()),
            DataType::Float64 => Values::Float64(Float64Builder::new()),
            DataType::Decimal128(..) => {
                Values::Decimal(Decimal128Builder::new().with_data_type(data_type.clone()))
            }
            DataType::LargeBinary => Values::Numeric(LargeBinaryBuilder::new()),
            DataType::Boolean => Values::Bool(BooleanBuilder::new()),
            DataType::Timestamp(_, None) => Values::Timestamp(TimestampMicrosecondBuilder::new()),
            DataType::Timestamp(..) => {
                Values::Timestamp(TimestampMicrosecondBuilder::new().with_timezone(UTC))
            }
            DataType::Date32 => Values::Date(Date32Builder::new()),
            DataType::Time64(_) => Values::Time(Time64MicrosecondBuilder::new()),
            DataType::Interval(_) => Values::Interval(IntervalMonthDayNanoBuilder::new()),
            DataType::Binary => Values::Bytes(BinaryBuilder::new()),
            DataType::List(field) => {
                let element = catalog().element_of(pg_type).unwrap_or(PgType::TEXT);
                let elements = Self::of_type(element, field.data_type().clone(), style);
                let (lengths, present) = (Vec::new(), Vec::new());
                let lists = Lists { field: Arc::clone(field), elements, lengths, present };
                Values::Lists(Box::new(lists))
            }
            _ => Values::Text(StringBuilder::new()),
        };
        Self { pg_type, data_type, style, values }
    }

    /// Reads the following texts in another style.
    pub(super) fn set_style(&mut self, style: TextStyle) {
        self.style = style;
        if let Values::Lists(lists) = &mut self.values {
            lists.elements.set_style(style);
        }
    }

    /// Appends NULL.
    pub fn append_null(&mut self) {
        with_builder!(&mut self.values, builder => builder.append_null(), lists => {
            lists.lengths.push(0);
            lists.present.push(false);
        });
    }

    /// Reads a text as a value of the column's type, and adjusts it to the modifier of the type.
    pub fn append_text(&mut self, text: &str) -> Result<(), Error> {
        let (pg_type, style) = (self.pg_type, self.style);
        let data_type = &self.data_type;
        let fault = |fault: Fault| fault.error(text, data_type);
        match &mut self.values {
            Values::Int16(builder) => builder.append_value(parse_integer(text)?),
            Values::Int32(builder) => builder.append_value(parse_integer(text)?),
            Values::Int64(builder) => builder.append_value(parse_integer(text)?),
            Values::Oid(builder) => builder.append_value(parse_oid(text)?),
            Values::Float32(builder) => builder.append_value(parse_float4(text)?),
            Values::Float64(builder) => builder.append_value(parse_float8(text)?),
            Values::Decimal(builder) => {
                let DataType::Decimal128(precision, scale) = *data_type else {
                    return Err(Error::of("XX000", "a decimal without precision"));
                };
                builder.append_value(parse_decimal(text, precision, scale)?);
            }
            Values::Numeric(builder) => {
                let value = Numeric::parse(text)?;
                builder.append_value(match pg_type.precision_and_scale() {
                    Some((precision, scale)) => value.with_precision(precision, scale)?.to_wire(),
                    None => value.to_wire(),
                });
            }
            Values::Bool(builder) => {
                let value = parse_bool(text);
                builder.append_value(value.ok_or_else(|| invalid_syntax("boolean", text))?);
            }
            Values::Text(builder) => append_text(builder, text, pg_type, style)?,
            Values::Timestamp(builder) => {
                let parsed = match data_type {
                    DataType::Timestamp(_, None) => parse_timestamp(text, style),
                    _ => parse_timestamptz(text, style),
                };
                let parsed = parsed.map_err(fault)?;
                builder.append_value(match pg_type.modifier {
                    ..0 => parsed,
                    precision => round_timestamp(parsed, precision)?,
                });
            }
            Values::Date(builder) => builder.append_value(parse_date(text, style).map_err(fault)?),
            Values::Time(builder) => {
                let parsed = parse_time(text, style).map_err(fault)?;
                builder.append_value(match pg_type.modifier {
                    ..0 => parsed,
                    precision => round_to_precision(parsed, precision),
                });
            }
            Values::Interval(builder) => {
                builder.append_value(parse_interval(text, pg_type.modifier)?.to_arrow()?);
            }
            Values::Bytes(builder) => builder.append_value(parse_bytea(text)?),
            Values::Lists(lists) => {
                let elements = read_array(text)?;
                lists.lengths.push(elements.len());
                lists.present.push(true);
                for element in elements {
                    match element {
                        Some(text) => lists.elements.append_text(&text)?,
                        None => lists.elements.append_null(),
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the column and resets the builder.
    pub fn finish(&mut self) -> ArrayRef {
        with_builder!(&mut self.values, builder => Arc::new(builder.finish()), lists => {
            let offsets = OffsetBuffer::from_lengths(std::mem::take(&mut lists.lengths));
            let nulls = Some(std::mem::take(&mut lists.present).into());
            let field = Arc::clone(&lists.field);
            Arc::new(ListArray::new(field, offsets, lists.elements.finish(), nulls))
        })
    }
}

/// Appends a value of a type that is held as text.
fn append_text(
    builder: &mut StringBuilder,
    text: &str,
    pg_type: PgType,
    style: TextStyle,
) -> Result<(), Error> {
    match PgType::of(pg_type.oid) {
        PgType::TEXT => builder.append_value(text),
        PgType::VARCHAR | PgType::BPCHAR => {
            builder.append_value(fit_text(text, pg_type, false)?);
        }
        PgType::UUID => builder.append_value(parse_uuid(text)?),
        PgType::JSONB => builder.append_value(json::canonical(text)?),
        PgType::JSON => {
            json::check(text)?;
            builder.append_value(text);
        }
        PgType::TIMETZ => {
            let value = read_timetz(text, style.into());
            builder.append_value(value.map_err(|fault| fault.error(text, &DataType::Utf8))?);
        }
        PgType::BIT | PgType::VARBIT => {
            builder.append_value(fit_bits(parse_bits(text)?, pg_type, false)?)
        }
        own if let Some(range) = RangeType::of(own) => {
            builder.append_value(range.encode(&range.parse(text, style.into())?))
        }
        own if own.is_composite() && CompositeInput::decode(text).is_none() => {
            builder.append_value(CompositeInput::Literal(text, style).encode())
        }
        own if own.enum_id().is_some() => builder.append_value(text),
        plain => {
            // Rare types have only the kernel of their input function, which needs no session.
            let unused = new_null_array(&DataType::Null, 1);
            let texts = Arc::new(StringArray::from(vec![text]));
            let value = read_column(texts, plain, [Arc::clone(&unused), unused])?;
            let value = value.as_string_opt::<i32>().ok_or_else(|| {
                Error::unsupported(format_args!("a column of type {}", format_type(plain)))
            })?;
            builder.append_value(value.value(0));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pg_types::text_output::{TextColumn, TextStyle};

    fn read(name: &str, texts: &[&str]) -> Result<Vec<String>, (&'static str, String)> {
        let column_type = match name {
            "integer" => ColumnType::Integer,
            "timestamptz" => ColumnType::TimestampTz,
            "jsonb" => ColumnType::Jsonb,
            name => ColumnType::Catalog(name.parse().expect("columns can have it")),
        };
        let mut builder = ValueBuilder::new(column_type, TextStyle::default());
        for text in texts {
            builder.append_text(text).map_err(|error| (error.state.0, error.message))?;
        }
        let values = builder.finish();
        assert_eq!(*values.data_type(), column_type.to_arrow());
        let pg_type = PgType::of_column(column_type);
        let values = TextColumn::of_type(&values, pg_type, TextStyle::default());
        let text = |row| {
            let mut out = Vec::new();
            assert!(values.write(row, &mut out));
            String::from_utf8(out).expect("text is UTF-8")
        };
        Ok((0..texts.len()).map(text).collect())
    }

    #[test]
    fn texts_become_values_of_the_declared_type() {
        for (name, text, written) in [
            ("integer", " -7 ", "-7"),
            ("timestamptz", "2012-01-01 00:00:00-08", "2012-01-01 08:00:00+00"),
            ("jsonb", " {\"b\": 1, \"a\": 2} ", "{\"a\": 2, \"b\": 1}"),
            ("json", " {\"b\": 1} ", " {\"b\": 1} "),
            ("numeric", "1e-12", "0.000000000001"),
            ("numeric(50,1)", "0.25", "0.3"),
            ("numeric(38,10)", "1.5", "1.5000000000"),
            ("interval", "90 minutes", "01:30:00"),
            ("time without time zone", "23:59:59.5", "23:59:59.5"),
            ("time(0) without time zone", "1:2:3.5", "01:02:04"),
            ("time with time zone", "1:2 +3", "01:02:00+03"),
            ("timestamp(1) without time zone", "2024-01-01 00:00:00.25", "2024-01-01 00:00:00.3"),
            ("character(3)", "ä", "ä  "),
            ("name", "abc", "abc"),
            ("oid", "-1", "4294967295"),
            ("inet", "10.1.2.3/32", "10.1.2.3"),
            ("text[]", "{a, NULL, \"b c\"}", "{a,NULL,\"b c\"}"),
            ("double precision[]", "{1, 0.1}", "{1,0.1}"),
            ("numeric(5,2)[]", "{1, 0.125}", "{1.00,0.13}"),
            ("integer[]", "{}", "{}"),
        ] {
            assert_eq!(read(name, &[text]), Ok(vec![written.to_owned()]), "{name}");
        }
        assert_eq!(read("integer[]", &["{1,2}", "{3}"]), Ok(vec!["{1,2}".into(), "{3}".into()]));
    }

    #[test]
    fn faults_are_those_of_input_functions() {
        for (name, text, state) in [
            ("integer", "x", "22P02"),
            ("numeric", "1,5", "22P02"),
            ("interval", "one", "22007"),
            ("time without time zone", "25:00", "22008"),
            ("inet", "10.1", "22P02"),
            ("json", "{", "22P02"),
            ("character(1)", "ab", "22001"),
            ("integer[]", "{1,x}", "22P02"),
            ("integer[]", "1", "22P02"),
            ("integer[]", "{{1}}", "0A000"),
        ] {
            assert_eq!(
                read(name, &[text]).map_err(|(found, _)| found),
                Err(state),
                "{name} {text}"
            );
        }
    }
}
