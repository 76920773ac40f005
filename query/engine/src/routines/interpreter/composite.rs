//! Variables of composite types. Unlike a record, such a variable holds one value, which keeps its type in expressions.

use arrow::{array::ArrayRef, buffer::NullBuffer};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::composite::{join_attributes, read_attribute},
    parser::plpgsql::tree::VariableId,
    pg_types::{catalog::format_type, pg_type::PgType},
};

use super::{Interpreter, assignment::as_record};
use crate::session::routines::{
    value::RoutineValue,
    variable_types::{VariableType, attribute_fields},
};

impl Interpreter<'_> {
    pub(super) fn attributes_of(&self, pg_type: PgType) -> Result<Vec<(String, PgType)>, Error> {
        let image = self.session.engine.catalog.image();
        let found = pg_type.enum_id().and_then(|id| image.catalog.user_type(id));
        found.map(attribute_fields).ok_or_else(|| {
            Error::of("42704", format_args!("type with OID {} does not exist", pg_type.oid))
        })
    }

    pub(super) fn read_attribute(
        &self,
        pg_type: PgType,
        value: &ArrayRef,
        name: &str,
    ) -> Result<RoutineValue, Error> {
        let found =
            self.attributes_of(pg_type)?.into_iter().enumerate().find(|(_, (own, _))| own == name);
        let (at, (_, own)) = found.ok_or_else(|| {
            let message = format!("type {} has no field \"{name}\"", format_type(pg_type));
            self.session.name_types_in(Error::of("42703", message))
        })?;
        Ok(RoutineValue::Scalar(own, read_attribute(value, at, own)?))
    }

    /// Sets an attribute that the variable has.
    pub(super) async fn assign_attribute(
        &mut self,
        id: VariableId,
        name: &str,
        value: RoutineValue,
    ) -> Result<(), Error> {
        let old = self.value_of(id).clone();
        let row_type = VariableType::Row(self.attributes_of(old.pg_type())?.into());
        let mut row = as_record(if old.is_null() { self.null_of(&row_type) } else { old })?;
        row.is_null = false;
        row.fields.iter_mut().find(|(own, _)| own == name).expect("it has the attribute").1 = value;
        self.assign_variable(id, RoutineValue::Record(row)).await
    }

    /// Converts a row that is not NULL field by field.
    pub(super) async fn convert_to_composite(
        &mut self,
        row: RoutineValue,
        target: PgType,
    ) -> Result<RoutineValue, Error> {
        let attributes = self.attributes_of(target)?;
        let mut given = as_record(row)?.fields.into_iter().map(|(_, value)| value);
        let mut columns = Vec::with_capacity(attributes.len());
        for (name, pg_type) in &attributes {
            let value =
                self.convert(given.next().unwrap_or(RoutineValue::UNASSIGNED), *pg_type).await?;
            columns.push((name.as_str(), *pg_type, value.to_array()?));
        }
        Ok(RoutineValue::Scalar(target, join_attributes(&columns, &NullBuffer::new_valid(1))?))
    }
}
