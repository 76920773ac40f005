//! SQL values as JSON.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray},
    buffer::OffsetBuffer,
    datatypes::DataType,
};

use crate::{
    Error,
    functions::{Arguments, io::composite::to_records},
    pg_types::{
        catalog::catalog,
        json::write_string,
        pg_type::PgType,
        text_output::{TextColumn, TextStyle},
    },
};

/// Line break that PostgreSQL puts between elements on request.
const LINE: &str = "\n ";

/// A column of values, prepared for writing it as JSON row by row.
pub(super) struct JsonColumn {
    array: ArrayRef,
    form: JsonForm,
}

/// Form of a type's values in JSON.
enum JsonForm {
    /// `true` and `false`.
    Boolean,
    /// A number, or a string if JSON has no such number.
    Number(TextColumn),
    /// The values are JSON.
    Json,
    /// A string.
    Text(TextColumn),
    /// A string in the format of ISO 8601.
    Time(TextColumn),
    Array(OffsetBuffer<i32>, Box<JsonColumn>),
    /// Names and values of fields.
    Record(Vec<(String, JsonColumn)>),
}

impl JsonColumn {
    /// Prepares a column with values of this type.
    pub(super) fn new(array: &ArrayRef, pg_type: PgType, style: TextStyle) -> Self {
        if pg_type.is_composite()
            && let Ok(records) = to_records(array)
        {
            return Self::new(&records, PgType::RECORD, style);
        }
        let of = PgType::of(pg_type.oid);
        let text = || TextColumn::of_type(array, of, style);
        let form = match of {
            PgType::BOOL => JsonForm::Boolean,
            PgType::INT2
            | PgType::INT4
            | PgType::INT8
            | PgType::FLOAT4
            | PgType::FLOAT8
            | PgType::NUMERIC => JsonForm::Number(text()),
            PgType::JSON | PgType::JSONB => JsonForm::Json,
            PgType::DATE | PgType::TIMESTAMP | PgType::TIMESTAMPTZ => {
                JsonForm::Time(TextColumn::new(array, style.zone.into()))
            }
            _ => match array.data_type() {
                DataType::List(_) => {
                    let lists = array.as_list::<i32>();
                    let element = catalog().element_of(of).unwrap_or(PgType::RECORD);
                    let elements = Self::new(lists.values(), element, style);
                    JsonForm::Array(lists.offsets().clone(), Box::new(elements))
                }
                DataType::Struct(_) => {
                    let records = array.as_struct();
                    let fields = records.fields().iter().zip(records.columns());
                    let fields = fields.map(|(field, column)| {
                        (field.name().clone(), Self::new(column, PgType::of_field(field), style))
                    });
                    JsonForm::Record(fields.collect())
                }
                _ => JsonForm::Text(text()),
            },
        };
        Self { array: Arc::clone(array), form }
    }

    /// Prepares an argument of a kernel that takes zone and types as its last arguments.
    pub(super) fn of_argument(args: &Arguments, at: usize) -> Result<Self, Error> {
        let style = args.text_style(args.count().saturating_sub(2))?;
        let pg_type = args.pg_types()?.get(at).copied().unwrap_or(PgType::UNKNOWN);
        Ok(Self::new(&args.array(at)?, pg_type, style))
    }

    /// Returns true if the value of a row is NULL.
    pub(super) fn is_null(&self, row: usize) -> bool {
        self.array.is_null(row)
    }

    /// Appends the value of a row, `null` for NULL. `lines` begins a new line for each element or field.
    pub(super) fn write(&self, row: usize, lines: bool, out: &mut String) {
        if self.array.is_null(row) {
            out.push_str("null");
            return;
        }
        match &self.form {
            JsonForm::Boolean => out.push_str(bool_text(self.array.as_boolean().value(row))),
            JsonForm::Json => out.push_str(self.array.as_string::<i32>().value(row)),
            JsonForm::Number(text) => {
                let number = written(text, row);
                // Infinity and NaN are the only ones without a last digit.
                match number.ends_with(|last: char| last.is_ascii_digit()) {
                    true => out.push_str(&number),
                    false => write_string(&number, out),
                }
            }
            JsonForm::Text(text) => write_string(&written(text, row), out),
            JsonForm::Time(text) => write_string(&iso_time(&written(text, row)), out),
            JsonForm::Array(offsets, elements) => {
                let bounds = offsets.get(row).zip(offsets.get(row + 1));
                let (start, end) = bounds.map_or((0, 0), |(start, end)| (*start, *end));
                let elements = (start as usize..end as usize)
                    .map(|at| move |out: &mut String| elements.write(at, false, out));
                write_list(['[', ']'], elements, lines, out);
            }
            JsonForm::Record(fields) => {
                let fields = fields.iter().map(|(name, column)| {
                    move |out: &mut String| {
                        write_string(name, out);
                        out.push(':');
                        column.write(row, false, out);
                    }
                });
                write_list(['{', '}'], fields, lines, out);
            }
        }
    }

    /// Appends the value of a row as the key of an object.
    pub(super) fn write_key(&self, row: usize, out: &mut String) -> Result<(), Error> {
        match &self.form {
            JsonForm::Array(..) | JsonForm::Record(_) | JsonForm::Json => {
                let message = "key value must be scalar, not array, composite, or json";
                return Err(Error::of("22023", message));
            }
            JsonForm::Boolean => {
                write_string(bool_text(self.array.as_boolean().value(row)), out);
            }
            JsonForm::Number(text) | JsonForm::Text(text) => write_string(&written(text, row), out),
            JsonForm::Time(text) => write_string(&iso_time(&written(text, row)), out),
        }
        Ok(())
    }
}

const fn bool_text(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

fn write_list<W: FnOnce(&mut String)>(
    [start, end]: [char; 2],
    parts: impl Iterator<Item = W>,
    lines: bool,
    out: &mut String,
) {
    out.push(start);
    for (at, write) in parts.enumerate() {
        if at > 0 {
            out.push(',');
            out.push_str(if lines { LINE } else { "" });
        }
        write(out);
    }
    out.push(end);
}

fn written(column: &TextColumn, row: usize) -> String {
    let mut text = Vec::new();
    column.write(row, &mut text);
    String::from_utf8(text).expect("values are written as UTF-8")
}

/// Turns `2024-05-01 10:00:00+02` into `2024-05-01T10:00:00+02:00`.
fn iso_time(text: &str) -> String {
    let (time, era) = match text.strip_suffix(" BC") {
        Some(time) => (time, " BC"),
        None => (text, ""),
    };
    let Some((date, time)) = time.split_once(' ') else { return text.to_owned() };
    let offset = time.rfind(['+', '-']).map_or("", |at| time.split_at(at).1);
    let minutes = if offset.len() == "+02".len() { ":00" } else { "" };
    format!("{date}T{time}{minutes}{era}")
}
