//! The values of variables.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, AsArray as _, BooleanArray, StringArray, StructArray, new_null_array,
    },
    buffer::NullBuffer,
    compute::cast,
    datatypes::{DataType, Fields},
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::VariableShape,
    functions::io::relabeled,
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// The value of a variable or an expression.
#[derive(Clone, Debug)]
pub(crate) enum RoutineValue {
    /// An array of one element, in the Arrow type of a parameter: an enum is a label, and no numeric is a decimal.
    Scalar(PgType, ArrayRef),
    Record(RecordValue),
}

/// A row. One that is NULL may still know its fields, which are NULL then.
#[derive(Clone, Debug)]
pub(crate) struct RecordValue {
    pub(crate) fields: Vec<(String, RoutineValue)>,
    pub(crate) is_null: bool,
    /// The domains of the fields that have one, by position. `unknown` stands for a lost one.
    pub(crate) domains: BTreeMap<usize, PgType>,
}

impl RecordValue {
    /// Creates a row whose fields have no domains.
    pub(crate) const fn new(fields: Vec<(String, RoutineValue)>, is_null: bool) -> Self {
        Self { fields, is_null, domains: BTreeMap::new() }
    }
}

/// The values of a statement's parameters.
#[derive(Debug, Default)]
pub(crate) struct ParameterValues {
    pub(crate) types: Vec<PgType>,
    pub(crate) values: Vec<ArrayRef>,
}

impl RoutineValue {
    /// The NULL of a record without known fields. It converts to the NULL of every type.
    pub(crate) const UNASSIGNED: Self = Self::Record(RecordValue::new(Vec::new(), true));

    pub(crate) fn null(pg_type: PgType) -> Self {
        match pg_type {
            PgType::RECORD => Self::UNASSIGNED,
            _ => Self::Scalar(pg_type, new_null_array(&parameter_type(pg_type), 1)),
        }
    }

    pub(crate) fn text(pg_type: PgType, text: &str) -> Self {
        Self::Scalar(pg_type, Arc::new(StringArray::from(vec![text])))
    }

    pub(crate) fn boolean(value: bool) -> Self {
        Self::Scalar(PgType::BOOL, Arc::new(BooleanArray::from(vec![value])))
    }

    /// Takes one of the values of a type. The name of an object, as queries return it for `regclass`, becomes a text.
    pub(crate) fn of_row(pg_type: PgType, values: &ArrayRef, row: usize) -> Result<Self, Error> {
        if let Some(records) = values.as_struct_opt() {
            let is_null = records.is_null(row);
            let fields = records.fields().iter().zip(records.columns()).map(|(field, values)| {
                let pg_type = PgType::of_arrow_field(field);
                let value =
                    if is_null { Self::null(pg_type) } else { Self::of_row(pg_type, values, row)? };
                Ok((field.name().clone(), value))
            });
            return Ok(Self::Record(RecordValue::new(
                fields.collect::<Result<_, Error>>()?,
                is_null,
            )));
        }
        let value = if values.len() == 1 { Arc::clone(values) } else { values.slice(row, 1) };
        Self::of_scalars(pg_type, value)
    }

    /// Like [`Self::of_row`] for values that are no records, of which it keeps all.
    pub(crate) fn of_scalars(pg_type: PgType, value: ArrayRef) -> Result<Self, Error> {
        Ok(match (pg_type, text_type_of_names(pg_type, value.data_type())) {
            (PgType::RECORD, _) => Self::UNASSIGNED,
            (PgType::VOID | PgType::UNKNOWN, _) => {
                Self::Scalar(PgType::TEXT, cast(&value, &DataType::Utf8)?)
            }
            (_, Some(text)) => Self::Scalar(text, value),
            _ if is_record_array(pg_type) => Self::Scalar(pg_type, value),
            _ => Self::Scalar(pg_type, in_arrow_type(&value, &parameter_type(pg_type))?),
        })
    }

    pub(crate) const fn pg_type(&self) -> PgType {
        match self {
            Self::Scalar(pg_type, _) => *pg_type,
            Self::Record(_) => PgType::RECORD,
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        match self {
            Self::Scalar(_, value) => value.logical_null_count() > 0,
            Self::Record(record) => record.is_null,
        }
    }

    /// Returns the value as an array of one element.
    pub(crate) fn to_array(&self) -> Result<ArrayRef, Error> {
        let record = match self {
            Self::Scalar(_, value) => return Ok(Arc::clone(value)),
            Self::Record(record) => record,
        };
        let columns = record
            .fields
            .iter()
            .map(|(_, value)| value.to_array())
            .collect::<Result<Vec<_>, _>>()?;
        let fields = record.fields.iter().zip(&columns);
        let fields: Fields = fields
            .map(|((name, value), column)| value.pg_type().field(name, column.data_type().clone()))
            .collect();
        let nulls = record.is_null.then(|| NullBuffer::new_null(1));
        Ok(Arc::new(StructArray::try_new_with_length(fields, columns, nulls, 1)?))
    }

    /// Returns the size in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Scalar(_, value) => size_of_values(value),
            Self::Record(record) => {
                record.fields.iter().map(|(_, value)| size_of::<Self>() + value.size()).sum()
            }
        }
    }

    /// Returns the number of records within each other.
    pub(crate) fn depth(&self) -> usize {
        match self {
            Self::Scalar(_, value) => depth_of_type(value.data_type()),
            Self::Record(record) => {
                1 + record.fields.iter().map(|(_, value)| value.depth()).max().unwrap_or(0)
            }
        }
    }
}

impl ParameterValues {
    /// Adds the parameters that hold a variable.
    pub(crate) fn add(&mut self, value: &RoutineValue) -> VariableShape {
        match value {
            RoutineValue::Scalar(pg_type, value) => {
                self.types.push(PgType::of(pg_type.oid));
                self.values.push(Arc::clone(value));
                VariableShape::Parameter(self.values.len() - 1)
            }
            RoutineValue::Record(RecordValue { fields, is_null, .. }) => VariableShape::Record {
                fields: fields
                    .iter()
                    .map(|(name, value)| (name.clone(), self.add(value)))
                    .collect(),
                is_null: *is_null,
            },
        }
    }
}

/// Returns the Arrow type of a parameter.
pub(crate) fn parameter_type(pg_type: PgType) -> DataType {
    catalog().arrow_type(PgType::of(pg_type.oid))
}

pub(crate) fn is_record_array(pg_type: PgType) -> bool {
    catalog().element_of(pg_type) == Some(PgType::RECORD)
}

/// Returns `text` or `text[]` if a column of a type such as `regclass` holds names instead of OIDs.
pub(crate) fn text_type_of_names(pg_type: PgType, data_type: &DataType) -> Option<PgType> {
    match data_type {
        DataType::Utf8
            if pg_type == PgType::REGCLASS_ARRAY || parameter_type(pg_type) == DataType::UInt32 =>
        {
            Some(PgType::TEXT)
        }
        DataType::List(element)
            if pg_type == PgType::REGCLASS_ARRAY && *element.data_type() == DataType::Utf8 =>
        {
            Some(PgType::TEXT_ARRAY)
        }
        _ => None,
    }
}

/// Changes the Arrow type of values that keep their type in SQL.
pub(crate) fn in_arrow_type(values: &ArrayRef, data_type: &DataType) -> Result<ArrayRef, Error> {
    if values.data_type() != data_type && values.logical_null_count() == values.len() {
        return Ok(new_null_array(data_type, values.len()));
    }
    // System views have other widths of integers, and scans may return dictionaries.
    relabeled(values, data_type).or_else(|error| match error.state.0.starts_with("22") {
        true => Err(error.into()),
        false => Ok(cast(values, data_type)?),
    })
}

/// Returns the size of the values in a slice, without the rest of its buffers.
pub(crate) fn size_of_values(values: &ArrayRef) -> usize {
    let own = match values.data_type() {
        DataType::List(_) => {
            values.as_list::<i32>().iter().flatten().map(|list| size_of_values(&list)).sum()
        }
        DataType::Struct(_) => values.as_struct().columns().iter().map(size_of_values).sum(),
        other => match other.primitive_width() {
            Some(width) => width * values.len(),
            None => values
                .to_data()
                .get_slice_memory_size()
                .unwrap_or_else(|_| values.get_buffer_memory_size()),
        },
    };
    own + values.len()
}

fn depth_of_type(data_type: &DataType) -> usize {
    match data_type {
        DataType::List(element) => depth_of_type(element.data_type()),
        DataType::Struct(fields) => {
            1 + fields.iter().map(|field| depth_of_type(field.data_type())).max().unwrap_or(0)
        }
        _ => 0,
    }
}
