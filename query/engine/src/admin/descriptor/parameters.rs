//! Typed parameters of administrative functions, and the arguments of a call.
//!
//! - An argument is cast to the type of its parameter when the function reads it. Parameters that exist only so that scripts
//!   for TimescaleDB run therefore accept every value.
//! - NULL counts as a missing argument, and gets the default.
//! - A required argument that is missing reads as NULL. Each function answers that as TimescaleDB does.

use std::collections::HashMap;

use arrow::datatypes::{DataType, IntervalMonthDayNano, IntervalUnit, TimeUnit};
use datafusion::common::ScalarValue;
use hypertide_proto::schema::ColumnType;
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::array_literal::read_array,
    pg_types::{
        boolean::parse_bool, datetime_parse::parse_timestamptz, interval::parse_interval,
        pg_type::PgType, text_output::TextStyle,
    },
};

const DATATYPE_MISMATCH: &str = "42804";
const INVALID_DATETIME_FORMAT: &str = "22007";
const INVALID_PARAMETER_VALUE: &str = "22023";

/// A parameter of a function.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FunctionParameter {
    pub(crate) name: &'static str,
    pub(crate) kind: ParameterType,
    pub(crate) is_required: bool,
    /// Text of the default; `None` for NULL.
    pub(crate) default: Option<&'static str>,
}

/// Declares a parameter without a default.
pub(crate) const fn required(name: &'static str, kind: ParameterType) -> FunctionParameter {
    FunctionParameter { name, kind, is_required: true, default: None }
}

/// Declares a parameter whose default is NULL.
pub(crate) const fn optional(name: &'static str, kind: ParameterType) -> FunctionParameter {
    FunctionParameter { name, kind, is_required: false, default: None }
}

/// Declares a parameter with the text of its default.
pub(crate) const fn with_default(
    name: &'static str,
    kind: ParameterType,
    default: &'static str,
) -> FunctionParameter {
    FunctionParameter { name, kind, is_required: false, default: Some(default) }
}

/// Declares a boolean parameter with a default.
pub(crate) const fn flag(name: &'static str, default: bool) -> FunctionParameter {
    with_default(name, ParameterType::Boolean, if default { "true" } else { "false" })
}

/// Type of a parameter.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ParameterType {
    Text,
    Name,
    /// The name of a table or a chunk, which the function looks up itself.
    Regclass,
    /// The name or the OID of a function, as text.
    Regproc,
    Boolean,
    /// Read with 64 bits, so that the function can name its own limits in an error.
    Integer,
    Bigint,
    Interval,
    Timestamptz,
    /// Read as text, which the function parses itself.
    Jsonb,
    /// An array of names or its text, which the function converts itself.
    NameArray,
    /// Any number of texts at the end of a call, which arrive as one array.
    VariadicText,
    /// A value whose type depends on the time column of a table, so that the function converts it itself.
    Any,
}

impl ParameterType {
    pub(super) const fn pg_type(self) -> PgType {
        match self {
            Self::Text => PgType::TEXT,
            Self::Name => PgType::NAME,
            Self::Regclass => PgType::REGCLASS,
            Self::Regproc => PgType::REGPROC,
            Self::Boolean => PgType::BOOL,
            Self::Integer => PgType::INT4,
            Self::Bigint => PgType::INT8,
            Self::Interval => PgType::INTERVAL,
            Self::Timestamptz => PgType::TIMESTAMPTZ,
            Self::Jsonb => PgType::JSONB,
            Self::NameArray => PgType::of(1003),
            Self::VariadicText => PgType::of(1009),
            Self::Any => PgType::of(2276),
        }
    }

    /// Casts a value other than NULL for the parameter with this name.
    pub(crate) fn cast(
        self,
        name: &str,
        value: &ScalarValue,
        style: TextStyle,
    ) -> Result<ScalarValue, Error> {
        let text = value.try_as_str().flatten();
        let cast_to = |wanted| value.cast_to(&wanted).ok().filter(|cast| !cast.is_null());
        let invalid = |state| Error::of(state, format_args!("invalid value for parameter {name}"));
        match self {
            Self::Regproc if value.data_type().is_integer() => Ok(value.to_string().into()),
            Self::Text
            | Self::VariadicText
            | Self::Name
            | Self::Regclass
            | Self::Regproc
            | Self::Jsonb => {
                text.map(ScalarValue::from).ok_or_else(|| wrong_type(name, "text", value))
            }
            Self::Boolean if matches!(value, ScalarValue::Boolean(_)) => Ok(value.clone()),
            Self::Boolean => text
                .and_then(parse_bool)
                .map(ScalarValue::from)
                .ok_or_else(|| wrong_type(name, "boolean", value)),
            Self::Integer | Self::Bigint => cast_to(DataType::Int64)
                .filter(|_| !matches!(value, ScalarValue::Float64(_)))
                .ok_or_else(|| wrong_type(name, "integer", value)),
            // Arrow's reading comes first: to scripts for released versions, a bare number means months, not seconds.
            Self::Interval => cast_to(DataType::Interval(IntervalUnit::MonthDayNano))
                .or_else(|| {
                    let interval = parse_interval(text?, -1).ok()?.to_arrow().ok()?;
                    Some(ScalarValue::IntervalMonthDayNano(Some(interval)))
                })
                .filter(|_| {
                    matches!(value, ScalarValue::Utf8(_) | ScalarValue::IntervalMonthDayNano(_))
                })
                .ok_or_else(|| {
                    invalid(INVALID_PARAMETER_VALUE)
                        .with_hint("Use an interval, such as INTERVAL '7 days'.")
                }),
            Self::Timestamptz => match value {
                ScalarValue::Utf8(Some(text)) => parse_timestamptz(text, style)
                    .map(|micros| ScalarValue::TimestampMicrosecond(Some(micros), None))
                    .map_err(|_| invalid(INVALID_DATETIME_FORMAT)),
                _ => cast_to(DataType::Timestamp(TimeUnit::Microsecond, None))
                    .ok_or_else(|| invalid(INVALID_PARAMETER_VALUE)),
            },
            Self::NameArray | Self::Any => Ok(value.clone()),
        }
    }
}

/// Arguments of one call. Reading a parameter that is not declared, or as another type, is a bug and panics.
#[derive(Debug)]
pub(crate) struct Arguments {
    parameters: &'static [FunctionParameter],
    values: HashMap<&'static str, ScalarValue>,
    /// Settings by which timestamps are read.
    style: TextStyle,
}

impl Arguments {
    /// Creates arguments from values by the names of their parameters.
    pub(crate) fn new(
        parameters: &'static [FunctionParameter],
        values: HashMap<&'static str, ScalarValue>,
        style: TextStyle,
    ) -> Self {
        Self { parameters, values, style }
    }

    /// Returns the arguments of a dimension builder within the call, which has these parameters.
    pub(crate) fn of_builder(&self, parameters: &'static [FunctionParameter]) -> Self {
        Self::new(parameters, self.values.clone(), self.style)
    }

    /// Returns true if the function has a parameter of this name.
    pub(crate) fn declares(&self, name: &str) -> bool {
        self.parameters.iter().any(|parameter| parameter.name == name)
    }

    /// Returns the value as the caller gave it; `None` if it is NULL or not given.
    pub(crate) fn get(&self, name: &str) -> Option<&ScalarValue> {
        self.values.get(self.parameter(name).name).filter(|value| !value.is_null())
    }

    /// Returns true if the argument was given, even as NULL.
    pub(crate) fn given(&self, name: &str) -> bool {
        self.values.contains_key(self.parameter(name).name)
    }

    /// Returns the argument for a parameter that [`flag`] declared.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Error> {
        Ok(self.bool(name)?.expect("a flag has a default"))
    }

    /// Returns an argument of type `boolean`.
    pub(crate) fn bool(&self, name: &str) -> Result<Option<bool>, Error> {
        match self.cast(name)? {
            None => Ok(None),
            Some(ScalarValue::Boolean(value)) => Ok(value),
            Some(_) => unreachable!("parameter {name} is declared with another type"),
        }
    }

    /// Returns an argument of type `text`, or the name of an object.
    pub(crate) fn text(&self, name: &str) -> Result<Option<String>, Error> {
        match self.cast(name)? {
            None => Ok(None),
            Some(ScalarValue::Utf8(value)) => Ok(value),
            Some(_) => unreachable!("parameter {name} is declared with another type"),
        }
    }

    /// Returns the arguments for a variadic parameter, without NULLs.
    pub(crate) fn texts(&self, name: &str) -> Result<Vec<String>, Error> {
        let Some(array) = self.text(name)? else { return Ok(Vec::new()) };
        Ok(read_array(&array)?.into_iter().flatten().collect())
    }

    /// Returns an argument of type `integer` or `bigint`.
    pub(crate) fn int(&self, name: &str) -> Result<Option<i64>, Error> {
        match self.cast(name)? {
            None => Ok(None),
            Some(ScalarValue::Int64(value)) => Ok(value),
            Some(_) => unreachable!("parameter {name} is declared with another type"),
        }
    }

    /// Returns an argument of type `interval`.
    pub(crate) fn interval(&self, name: &str) -> Result<Option<IntervalMonthDayNano>, Error> {
        match self.cast(name)? {
            None => Ok(None),
            Some(ScalarValue::IntervalMonthDayNano(value)) => Ok(value),
            Some(_) => unreachable!("parameter {name} is declared with another type"),
        }
    }

    /// Returns an argument of type `timestamptz`, in microseconds since the Unix epoch.
    pub(crate) fn timestamp(&self, name: &str) -> Result<Option<i64>, Error> {
        match self.cast(name)? {
            None => Ok(None),
            Some(ScalarValue::TimestampMicrosecond(value, _)) => Ok(value),
            Some(_) => unreachable!("parameter {name} is declared with another type"),
        }
    }

    /// Casts an argument, or else its default, to the type of the parameter.
    fn cast(&self, name: &str) -> Result<Option<ScalarValue>, Error> {
        let parameter = self.parameter(name);
        let default = parameter.default.map(ScalarValue::from);
        let value = self.get(name).or(default.as_ref());
        value.map(|value| parameter.kind.cast(name, value, self.style)).transpose()
    }

    fn parameter(&self, name: &str) -> &FunctionParameter {
        let found = self.parameters.iter().find(|parameter| parameter.name == name);
        found.expect("a function reads only parameters that it declares")
    }
}

fn wrong_type(name: &str, wanted: &str, value: &ScalarValue) -> Error {
    let found = ColumnType::from_arrow(&value.data_type());
    let found = found.map_or_else(|| value.data_type().to_string(), |found| found.to_string());
    Error::of(
        DATATYPE_MISMATCH,
        format_args!("argument {name} must be of type {wanted}, not {found}"),
    )
}
