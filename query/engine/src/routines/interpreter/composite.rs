//! Variables of composite types. Unlike a record, such a variable holds one value, which keeps its type in expressions.

use arrow::{array::ArrayRef, buffer::NullBuffer};
use hypertide_meta::catalog::TypeAttribute;
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::composite::{join_attributes, read_attribute},
    parser::plpgsql::tree::VariableId,
    pg_types::{catalog::format_type, pg_type::PgType},
};
use hypertide_system_catalog::user_types::attribute_type;

use super::{Interpreter, assignment::as_record};
use crate::session::routines::{value::RoutineValue, variable_types::VariableType};

impl Interpreter<'_> {
    pub(super) fn attributes_of(&self, pg_type: PgType) -> Result<Vec<(String, PgType)>, Error> {
        let attributes = self.declared_attributes(pg_type)?.into_iter();
        Ok(attributes.map(|own| (own.name, PgType::of_column(own.column_type))).collect())
    }

    fn declared_attributes(&self, pg_type: PgType) -> Result<Vec<TypeAttribute>, Error> {
        let image = self.session.engine.catalog.image();
        let found = pg_type.enum_id().and_then(|id| image.catalog.user_type(id));
        found.map(|own| own.attributes().to_vec()).ok_or_else(|| {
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
        let target = old.pg_type();
        let row_type = VariableType::Row(self.attributes_of(target)?.into());
        let mut row = as_record(if old.is_null() { self.null_of(&row_type) } else { old })?;
        row.is_null = false;
        row.fields.iter_mut().find(|(own, _)| own == name).expect("it has the attribute").1 = value;
        // The other attributes may still be NULL, whatever their domains say.
        let mut attributes = self.declared_attributes(target)?;
        attributes.iter_mut().filter(|own| own.name != name).for_each(|own| own.domain = None);
        let value = self.join_fields(RoutineValue::Record(row), &attributes).await?;
        self.assign_variable(id, RoutineValue::Scalar(target, value)).await
    }

    /// Converts a row that is not NULL field by field.
    pub(super) async fn convert_to_composite(
        &mut self,
        row: RoutineValue,
        target: PgType,
    ) -> Result<RoutineValue, Error> {
        let attributes = self.declared_attributes(target)?;
        Ok(RoutineValue::Scalar(target, self.join_fields(row, &attributes).await?))
    }

    async fn join_fields(
        &mut self,
        row: RoutineValue,
        attributes: &[TypeAttribute],
    ) -> Result<ArrayRef, Error> {
        let mut given = as_record(row)?.fields.into_iter().map(|(_, value)| value);
        let mut columns = Vec::with_capacity(attributes.len());
        for own in attributes {
            let value = self
                .convert(given.next().unwrap_or(RoutineValue::UNASSIGNED), attribute_type(own))
                .await?;
            columns.push((
                own.name.as_str(),
                PgType::of_column(own.column_type),
                value.to_array()?,
            ));
        }
        Ok(join_attributes(&columns, &NullBuffer::new_valid(1))?)
    }
}
