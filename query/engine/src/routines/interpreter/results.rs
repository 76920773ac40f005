//! The result of a routine: RETURN in its forms, and output parameters.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, StructArray, new_empty_array},
    datatypes::DataType,
};
use datafusion::execution::SendableRecordBatchStream;
use futures::TryStreamExt as _;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::plpgsql::tree::{QuerySource, Sql},
    pg_types::{
        catalog::{catalog, format_type},
        pg_type::PgType,
    },
};

use super::{
    DATATYPE_MISMATCH, Flow, Interpreter,
    assignment::{join, list_of},
    queries::rows_of,
};
use crate::session::{
    routine_code::{CodeLanguage, CodeResult, RoutineCode},
    routines::value::{
        RecordValue, RoutineValue, in_arrow_type, is_record_array, size_of_values,
        text_type_of_names,
    },
};

/// Number of arrays after which those of a set are joined, since each has a large header.
const LOOSE_PARTS_MAX: usize = 256;

/// The elements of a set so far.
#[derive(Default)]
pub(super) struct ReturnedSet {
    joined: Vec<ArrayRef>,
    loose: Vec<ArrayRef>,
    element_type: Option<DataType>,
}

impl Interpreter<'_> {
    /// Returns the result after the body has ended. A set is a list.
    pub(super) async fn finish(&mut self, flow: Flow) -> Result<RoutineValue, Error> {
        let code = &self.routine.code;
        self.reach(0, "");
        if code.returns_set {
            let none = new_empty_array(&self.element_type()?);
            let ReturnedSet { joined, loose, .. } = std::mem::take(&mut self.returned);
            return Ok(RoutineValue::Scalar(
                PgType::UNKNOWN,
                list_of(&[joined, loose, vec![none]].concat())?,
            ));
        }
        let value = match flow {
            Flow::Return(Some(value)) => value,
            _ if code.language == CodeLanguage::Sql => RoutineValue::UNASSIGNED,
            _ => self.outputs()?,
        };
        self.reach(0, "while casting return value to function's return type");
        self.convert_result(value).await
    }

    /// Returns the result of a routine whose RETURN has no expression.
    fn outputs(&self) -> Result<RoutineValue, Error> {
        let code = &self.routine.code;
        let outputs =
            code.parameters.iter().enumerate().filter(|(_, parameter)| parameter.is_output);
        let mut fields: Vec<_> = outputs
            .map(|(id, parameter)| (parameter.name.clone(), self.value_of(id).clone()))
            .collect();
        match fields.len() {
            0 if code.result == CodeResult::Void => Ok(RoutineValue::text(PgType::TEXT, "")),
            0 => Err(Error::of("2F005", "control reached end of function without RETURN")),
            _ if code.returns_only_output() => Ok(fields.remove(0).1),
            _ => Ok(RoutineValue::Record(RecordValue::new(fields, false))),
        }
    }

    async fn convert_result(&mut self, value: RoutineValue) -> Result<RoutineValue, Error> {
        let code = &self.routine.code;
        match (&value, &code.result) {
            (RoutineValue::Record(row), result)
                if (matches!(result, CodeResult::Row(_)) || composite_result(code).is_some())
                    && !row.is_null
                    && code.language == CodeLanguage::Plpgsql =>
            {
                let found: Vec<_> = row.fields.iter().map(|(_, value)| value.pg_type()).collect();
                self.check_returned(
                    &found,
                    "returned record type does not match expected record type",
                )?;
            }
            (RoutineValue::Scalar(..), CodeResult::Row(_) | CodeResult::Trigger)
                if !value.is_null() && !value.pg_type().is_composite() =>
            {
                return Err(Error::of(
                    DATATYPE_MISMATCH,
                    "cannot return non-composite value from function returning composite type",
                ));
            }
            _ => {}
        }
        let mut result = self.convert_to(value, &code.result_type()).await?;
        if let RoutineValue::Record(row) = &mut result
            && !code.returns_only_output()
        {
            let mut outputs = row.fields.iter_mut();
            for parameter in &code.parameters {
                if parameter.is_output
                    && let Some((_, value)) = outputs.next()
                    && !parameter.fields.is_empty()
                {
                    *value = self.convert_to(value.clone(), &parameter.variable_type()).await?;
                }
            }
        }
        Ok(result)
    }

    fn check_returned(&self, found: &[PgType], message: &str) -> Result<(), Error> {
        let wanted = match composite_result(&self.routine.code) {
            Some(own) => self.attributes_of(own)?.into_iter().map(|(_, own)| own).collect(),
            None => result_columns(&self.routine.code),
        };
        let wanted: Vec<_> = wanted.into_iter().map(|own| self.session.base_type(own)).collect();
        check_columns(found, &wanted, message).map_err(|error| self.session.name_types_in(error))
    }

    pub(super) async fn return_next(&mut self, value: Option<&Sql>) -> Result<(), Error> {
        let value = match value {
            Some(value) => self.evaluate(value).await?,
            None => self.outputs()?,
        };
        self.add_element(value).await
    }

    pub(super) async fn return_query(&mut self, source: &QuerySource) -> Result<(), Error> {
        self.element_type()?;
        let rows = self.start_query(source).await?;
        let found: Vec<_> =
            rows.schema().fields().iter().map(|field| PgType::of_arrow_field(field)).collect();
        self.check_returned(&found, "structure of query does not match function result type")?;
        let count = self.add_rows(rows).await?;
        self.note_rows(count);
        Ok(())
    }

    /// Runs the last statement of a body in SQL.
    pub(super) async fn return_rows(&mut self, sql: &Sql) -> Result<Flow, Error> {
        let code = &self.routine.code;
        if !sql.statement.properties().returns_rows {
            return Err(mismatch_in_sql(code));
        }
        if code.returns_set {
            let rows = rows_of(self.run_written(sql).await?)?;
            return self.add_rows(rows).await.map(|_| Flow::Next);
        }
        let (row, count) = match self.evaluate_simple(sql).await? {
            Some(value) => (RecordValue::new(vec![("f1".to_owned(), value)], false), 1),
            None => {
                let reply = self.run_for_rows(sql, 1).await?;
                self.first_row(reply, 1).await?
            }
        };
        let value = value_of_row(code, row)?;
        Ok(Flow::Return((count > 0).then_some(value)))
    }

    /// Adds the rows of a query to the set, and returns their number.
    async fn add_rows(&mut self, mut rows: SendableRecordBatchStream) -> Result<u64, Error> {
        let mut count = 0;
        while let Some(batch) = rows.try_next().await? {
            count += batch.num_rows() as u64;
            if let Some(elements) = self.unconverted_elements(&batch)? {
                self.add_elements(elements)?;
                continue;
            }
            for row in 0..batch.num_rows() {
                self.count_step().await?;
                let row = self.read_row(&batch, row).await?;
                self.add_element(value_of_row(&self.routine.code, row)?).await?;
            }
        }
        Ok(count)
    }

    /// Returns rows as elements of the set, if they have its types already.
    fn unconverted_elements(&mut self, rows: &RecordBatch) -> Result<Option<ArrayRef>, Error> {
        let wanted = result_columns(&self.routine.code);
        let fits = rows.num_columns() == wanted.len()
            && rows.schema_ref().fields().iter().zip(wanted).all(|(field, wanted)| {
                let own = PgType::of_arrow_field(field);
                [own, PgType::of(own.oid)].contains(&wanted)
                    && own != PgType::RECORD
                    && text_type_of_names(own, field.data_type()).is_none()
            });
        match self.element_type()? {
            _ if !fits => Ok(None),
            DataType::Struct(fields) => {
                let columns = rows
                    .columns()
                    .iter()
                    .zip(&fields)
                    .map(|(values, field)| in_arrow_type(values, field.data_type()));
                let columns = columns.collect::<Result<_, _>>()?;
                Ok(Some(Arc::new(StructArray::try_new_with_length(
                    fields,
                    columns,
                    None,
                    rows.num_rows(),
                )?)))
            }
            element => in_arrow_type(rows.column(0), &element).map(Some),
        }
    }

    async fn add_element(&mut self, value: RoutineValue) -> Result<(), Error> {
        let element_type = self.element_type()?;
        let value = self.convert_result(value).await?.to_array()?;
        self.add_elements(in_arrow_type(&value, &element_type)?)
    }

    fn add_elements(&mut self, elements: ArrayRef) -> Result<(), Error> {
        self.memory.replace(0, size_of_values(&elements))?;
        let ReturnedSet { joined, loose, .. } = &mut self.returned;
        loose.push(elements);
        if loose.len() >= LOOSE_PARTS_MAX {
            joined.push(join(&std::mem::take(loose))?);
        }
        Ok(())
    }

    fn element_type(&mut self) -> Result<DataType, Error> {
        if self.returned.element_type.is_none() {
            self.returned.element_type =
                element_arrow_type(&self.routine.code, &|own| self.session.base_type(own));
        }
        self.returned.element_type.clone().ok_or_else(unknown_record)
    }
}

/// Returns the Arrow type of a routine's result; `None` if it holds a record whose fields only a call tells.
pub(in crate::routines) fn result_arrow_type(
    code: &RoutineCode,
    base_type: &dyn Fn(PgType) -> PgType,
) -> Option<DataType> {
    let element = element_arrow_type(code, base_type)?;
    Some(if code.returns_set { DataType::new_list(element, true) } else { element })
}

fn element_arrow_type(
    code: &RoutineCode,
    base_type: &dyn Fn(PgType) -> PgType,
) -> Option<DataType> {
    let arrow_type = |own: PgType| {
        (own != PgType::RECORD && !is_record_array(own))
            .then(|| catalog().arrow_type(base_type(own)))
    };
    match &code.result {
        // The only value of `void` is an empty text.
        CodeResult::Void | CodeResult::Trigger => Some(DataType::Utf8),
        CodeResult::Value(pg_type) => arrow_type(*pg_type),
        CodeResult::Row(columns) => {
            let field = |(name, own): &(String, PgType)| {
                Some(base_type(*own).field(name, arrow_type(*own)?))
            };
            let mut outputs = code.parameters.iter().filter(|own| own.is_output);
            let fields = columns.iter().map(|column| match outputs.next() {
                Some(row) if column.1 == PgType::RECORD && !row.fields.is_empty() => {
                    let inner = row.fields.iter().map(field).collect::<Option<_>>()?;
                    Some(column.1.field(&column.0, DataType::Struct(inner)))
                }
                _ => field(column),
            });
            fields.collect::<Option<_>>().map(DataType::Struct)
        }
    }
}

pub(in crate::routines) fn unknown_record() -> Error {
    Error::unsupported("a function result with a record of unknown fields in a query")
        .with_hint("Call the function in FROM with a list of columns, or give it an output parameter for each field.")
}

/// Refuses a row whose number of columns or whose types are not the wanted ones.
pub(in crate::routines) fn check_columns(
    found: &[PgType],
    wanted: &[PgType],
    message: &str,
) -> Result<(), Error> {
    let detail = match found
        .iter()
        .zip(wanted)
        .zip(1..)
        .find(|((found, wanted), _)| found.oid != wanted.oid)
    {
        Some(((found, wanted), number)) => {
            format!(
                "Returned type {} does not match expected type {} in column {number}.",
                format_type(*found),
                format_type(*wanted)
            )
        }
        None if found.len() == wanted.len() => return Ok(()),
        None => format!(
            "Number of returned columns ({}) does not match expected column count ({}).",
            found.len(),
            wanted.len()
        ),
    };
    Err(Error::of(DATATYPE_MISMATCH, message).with_detail(detail))
}

fn result_columns(code: &RoutineCode) -> Vec<PgType> {
    match &code.result {
        CodeResult::Void | CodeResult::Trigger => vec![PgType::VOID],
        CodeResult::Value(pg_type) => vec![*pg_type],
        CodeResult::Row(columns) => columns.iter().map(|(_, pg_type)| *pg_type).collect(),
    }
}

/// Returns the result that a row of a query stands for: its only column, or the row itself.
fn value_of_row(code: &RoutineCode, mut row: RecordValue) -> Result<RoutineValue, Error> {
    let wants_row = matches!(code.result, CodeResult::Row(_) | CodeResult::Value(PgType::RECORD))
        || composite_result(code)
            .is_some_and(|own| row.fields.iter().all(|(_, field)| field.pg_type() != own));
    let value = match row.fields.as_slice() {
        [(_, only)] if !wants_row || (only.pg_type() == PgType::RECORD && !code.is_procedure) => {
            row.fields.remove(0).1
        }
        _ if wants_row => RoutineValue::Record(row),
        _ => return Err(mismatch_in_sql(code)),
    };
    match (&value, &code.result) {
        (RoutineValue::Record(row), CodeResult::Row(columns))
            if !row.is_null && row.fields.len() != columns.len() =>
        {
            Err(mismatch_in_sql(code))
        }
        _ => Ok(value),
    }
}

fn mismatch_in_sql(code: &RoutineCode) -> Error {
    Error::of("42P13", format_args!("return type mismatch in function {}", code.signature))
}

fn composite_result(code: &RoutineCode) -> Option<PgType> {
    let CodeResult::Value(own) = code.result else { return None };
    own.is_composite().then_some(own)
}
