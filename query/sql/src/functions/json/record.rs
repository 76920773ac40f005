//! Objects as records: `jsonb_to_record`, `jsonb_to_recordset`, `jsonb_populate_record` and `jsonb_populate_recordset`.
//!
//! Names and types of the columns are those of the record that the call returns.

use std::{borrow::Cow, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BooleanArray, Int32Array, ListArray, StringArray, StructArray,
        UInt64Array,
    },
    buffer::{NullBuffer, OffsetBuffer},
    compute::{interleave, take},
    datatypes::{DataType, Field},
};

use crate::{
    Error,
    functions::{
        Arguments, Function, find_function,
        io::{read_array, read_column},
    },
    pg_types::{
        catalog::{catalog, length_cast},
        json::{JsonKind, JsonSlice},
        pg_type::PgType,
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("json_to_record", |args| one_record(args, &JSON, None))
        .zoned()
        .takes_now()
        .takes_null(),
    Function::new("jsonb_to_record", |args| one_record(args, &JSONB, None))
        .zoned()
        .takes_now()
        .takes_null(),
    Function::new("json_to_recordset", |args| record_set(args, &JSON, None))
        .zoned()
        .takes_now()
        .takes_null(),
    Function::new("jsonb_to_recordset", |args| record_set(args, &JSONB, None))
        .zoned()
        .takes_now()
        .takes_null(),
    Function::new("json_populate_record", |args| one_record(args, &JSON, Some(0)))
        .zoned()
        .takes_now()
        .takes_null(),
    Function::new("jsonb_populate_record", |args| one_record(args, &JSONB, Some(0)))
        .zoned()
        .takes_now()
        .takes_null(),
    Function::new("json_populate_recordset", |args| record_set(args, &JSON, Some(0)))
        .zoned()
        .takes_now()
        .takes_null(),
    Function::new("jsonb_populate_recordset", |args| record_set(args, &JSONB, Some(0)))
        .zoned()
        .takes_now()
        .takes_null(),
];

/// Differences between the functions for `json` and for `jsonb`.
struct JsonSource {
    prefix: &'static str,
    canonical: bool,
}

const JSON: JsonSource = JsonSource { prefix: "json", canonical: false };
const JSONB: JsonSource = JsonSource { prefix: "jsonb", canonical: true };

/// Objects that become records.
struct RecordObjects<'a> {
    source: &'a JsonSource,
    /// The objects; `None` stands for one without members.
    values: Vec<Option<JsonSlice<'a>>>,
    /// Row of each object.
    rows: Vec<u64>,
    /// Time zone and start of the transaction, for input functions.
    session: [ArrayRef; 2],
}

impl<'a> RecordObjects<'a> {
    fn new(args: &Arguments, source: &'a JsonSource) -> Result<Self, Error> {
        let constant = |at: usize| Ok::<_, Error>(args.array(at)?.slice(0, 1));
        let last = args.count().saturating_sub(1);
        let session = match args.rows() {
            0 => [args.array(last.saturating_sub(1))?, args.array(last)?],
            _ => [constant(last.saturating_sub(1))?, constant(last)?],
        };
        Ok(Self { source, values: Vec::new(), rows: Vec::new(), session })
    }

    fn push(&mut self, value: Option<JsonSlice<'a>>, row: usize) {
        self.values.push(value);
        self.rows.push(row as u64);
    }

    /// Returns the records. Members that are missing are those of `base`, else NULL.
    fn records(&self, data_type: &DataType, base: Option<&ArrayRef>) -> Result<ArrayRef, Error> {
        let DataType::Struct(fields) = data_type else {
            return Err(Error::of("XX000", format_args!("a record cannot be of type {data_type}")));
        };
        if fields.is_empty() {
            return Err(Error::unsupported("populating a record without a column definition list"));
        }
        let base = base.and_then(|base| base.as_struct_opt());
        if let Some(base) = base.filter(|base| base.num_columns() > 0) {
            let wanted = fields.iter().map(|field| field.data_type());
            if !wanted.eq(base.fields().iter().map(|field| field.data_type())) {
                let message = "function return row and query-specified return row do not match";
                return Err(Error::of("42804", message));
            }
        }
        let is_null = |row: u64| base.is_some_and(|base| base.is_null(row as usize));
        let rows: UInt64Array =
            self.rows.iter().map(|row| (!is_null(*row)).then_some(*row)).collect();
        let mut columns = Vec::with_capacity(fields.len());
        for (at, field) in fields.iter().enumerate() {
            let members = self.members(field)?;
            let column = self.column(field, &members)?;
            columns.push(match base.and_then(|base| base.columns().get(at)) {
                None => column,
                Some(base) => {
                    let places = members.iter().enumerate().map(|(at, member)| match member {
                        Some(_) => (0, at),
                        None => (1, at),
                    });
                    let base = take(base, &rows, None)?;
                    interleave(&[&column, &base], &places.collect::<Vec<_>>())?
                }
            });
        }
        Ok(Arc::new(StructArray::try_new_with_length(
            fields.clone(),
            columns,
            Some(
                self.values
                    .iter()
                    .zip(&rows)
                    .map(|(value, row)| value.is_some() || row.is_some())
                    .collect(),
            ),
            self.values.len(),
        )?))
    }

    /// Returns the member of each object with the name of a field.
    fn members(&self, field: &Field) -> Result<Vec<Option<JsonSlice<'a>>>, Error> {
        let member = |value: &Option<JsonSlice<'a>>| match value {
            Some(value) => value.member(field.name(), self.source.canonical),
            None => Ok(None),
        };
        self.values.iter().map(member).collect()
    }

    fn column(&self, field: &Field, members: &[Option<JsonSlice<'a>>]) -> Result<ArrayRef, Error> {
        let pg_type = PgType::of_field(field);
        let DataType::List(element) = field.data_type() else {
            let texts = members.iter().map(|member| input_text(*member, pg_type));
            return self.read(texts.collect::<Result<_, _>>()?, pg_type);
        };
        let of = catalog().element_of(pg_type).unwrap_or(PgType::UNKNOWN);
        let mut texts: Vec<Option<Cow<'_, str>>> = Vec::new();
        let (mut lengths, mut valid) = (Vec::new(), Vec::new());
        for member in members {
            let before = texts.len();
            let present = member.filter(|member| member.kind() != JsonKind::Null);
            match present.map(|member| (member, member.kind())) {
                None => {}
                Some((member, JsonKind::Array)) => {
                    for element in member.elements() {
                        if element.kind() == JsonKind::Array {
                            return Err(Error::unsupported("an array of several dimensions"));
                        }
                        texts.push(input_text(Some(element), of)?);
                    }
                }
                Some((member, JsonKind::String)) => {
                    let literal = member.text()?.unwrap_or_default();
                    texts
                        .extend(read_array(&literal)?.into_iter().map(|text| text.map(Cow::Owned)));
                }
                Some(_) => {
                    let hint = format_args!("See the value of key \"{}\".", field.name());
                    return Err(Error::of("22P02", "expected JSON array").with_hint(hint));
                }
            }
            lengths.push(texts.len() - before);
            valid.push(present.is_some());
        }
        let elements = self.read(texts, of)?;
        let offsets = OffsetBuffer::from_lengths(lengths);
        let nulls = Some(NullBuffer::from(valid));
        Ok(Arc::new(ListArray::try_new(Arc::clone(element), offsets, elements, nulls)?))
    }

    /// Reads texts by the input function of a type, and adjusts the values to the type's modifier.
    fn read(&self, texts: Vec<Option<Cow<'_, str>>>, pg_type: PgType) -> Result<ArrayRef, Error> {
        let texts: ArrayRef = Arc::new(texts.iter().map(Option::as_deref).collect::<StringArray>());
        // The binder checks the labels of an enum.
        if pg_type.enum_id().is_some() && !pg_type.is_composite() {
            return Ok(texts);
        }
        let [zone, now] = &self.session;
        let values = read_column(texts, pg_type, [Arc::clone(zone), Arc::clone(now)])?;
        let adjust = length_cast(pg_type).filter(|_| pg_type.modifier >= 0);
        let Some(function) = adjust.and_then(|procedure| find_function(procedure.kernel)) else {
            return Ok(values);
        };
        let rows = values.len();
        let modifier: ArrayRef = Arc::new(Int32Array::from(vec![pg_type.modifier]));
        let explicit: ArrayRef = Arc::new(BooleanArray::from(vec![false]));
        let mut arguments = vec![(values, false), (modifier, true)];
        if adjust.is_some_and(|procedure| procedure.arguments.len() > 2) {
            arguments.push((explicit, true));
        }
        let result = catalog().arrow_type(pg_type);
        (function.kernel)(&Arguments::new(arguments, rows, function.takes_null, result)?)
    }
}

/// Returns the text from which the input function of a type reads a value; `None` for null.
fn input_text(
    value: Option<JsonSlice<'_>>,
    pg_type: PgType,
) -> Result<Option<Cow<'_, str>>, Error> {
    let json = matches!(PgType::of(pg_type.oid), PgType::JSON | PgType::JSONB);
    match value {
        Some(value) if json => Ok(Some(value.raw().into())),
        Some(value) if pg_type.is_composite() && value.kind() == JsonKind::Object => {
            Err(Error::unsupported("populating a composite value within a record"))
        }
        Some(value) => value.text(),
        None => Ok(None),
    }
}

/// Returns the argument at `position`, which gives the function `name` the values of missing members.
///
/// # Errors
/// 42804 if the argument is not a record.
fn base_record(
    args: &Arguments,
    position: Option<usize>,
    name: &str,
) -> Result<Option<ArrayRef>, Error> {
    let base = position.map(|at| args.array(at)).transpose()?;
    if base.as_ref().is_some_and(|base| base.as_struct_opt().is_none()) {
        let message = format_args!("first argument of {name} must be a row type");
        return Err(Error::of("42804", message));
    }
    Ok(base)
}

/// Turns the object of each row into a record. `base` is the argument with the values of missing members.
fn one_record(
    args: &Arguments,
    source: &JsonSource,
    base: Option<usize>,
) -> Result<ArrayRef, Error> {
    let texts = args.reader::<Option<&str>>(usize::from(base.is_some()))?;
    let base = base_record(args, base, &format!("{}_populate_record", source.prefix))?;
    let mut objects = RecordObjects::new(args, source)?;
    for row in 0..args.rows() {
        let value = texts.value(row).map(JsonSlice::new);
        match value.map_or(JsonKind::Object, JsonSlice::kind) {
            JsonKind::Object => objects.push(value, row),
            kind => {
                let found = if kind == JsonKind::Array { "an array" } else { "a scalar" };
                let message = format_args!("cannot call populate_composite on {found}");
                return Err(Error::of("22023", message));
            }
        }
    }
    let DataType::List(field) = args.result_type() else {
        return objects.records(args.result_type(), base.as_ref());
    };
    let records = objects.records(field.data_type(), base.as_ref())?;
    let offsets = OffsetBuffer::from_lengths(std::iter::repeat_n(1, args.rows()));
    Ok(Arc::new(ListArray::try_new(Arc::clone(field), offsets, records, None)?))
}

/// Turns the array of objects of each row into a set of records.
fn record_set(
    args: &Arguments,
    source: &JsonSource,
    base: Option<usize>,
) -> Result<ArrayRef, Error> {
    let texts = args.reader::<Option<&str>>(usize::from(base.is_some()))?;
    let action = if base.is_some() { "populate_recordset" } else { "to_recordset" };
    let name = format!("{}_{action}", source.prefix);
    let base = base_record(args, base, &name)?;
    let mut objects = RecordObjects::new(args, source)?;
    let mut lengths = Vec::with_capacity(args.rows());
    for row in 0..args.rows() {
        let before = objects.values.len();
        if let Some(value) = texts.value(row).map(JsonSlice::new) {
            if value.kind() != JsonKind::Array {
                let found = match value.kind() {
                    _ if source.canonical => "a non-array",
                    JsonKind::Object => "an object",
                    _ => "a scalar",
                };
                return Err(Error::of("22023", format_args!("cannot call {name} on {found}")));
            }
            for element in value.elements() {
                if element.kind() != JsonKind::Object {
                    let message = format_args!("argument of {name} must be an array of objects");
                    return Err(Error::of("22023", message));
                }
                objects.push(Some(element), row);
            }
        }
        lengths.push(objects.values.len() - before);
    }
    let DataType::List(field) = args.result_type() else {
        return Err(Error::of("XX000", "a set of records is not a list"));
    };
    let records = objects.records(field.data_type(), base.as_ref())?;
    let offsets = OffsetBuffer::from_lengths(lengths);
    Ok(Arc::new(ListArray::try_new(Arc::clone(field), offsets, records, None)?))
}
