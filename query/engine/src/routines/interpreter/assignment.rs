//! Reads and sets variables, and converts values to their types.

use std::{borrow::Cow, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray as _, ListArray, new_null_array},
    buffer::OffsetBuffer,
    compute::concat,
    datatypes::Field,
};
use hypertide_meta::catalog::Relation;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::lost_domain_warning,
    functions::io::composite::to_records,
    parser::plpgsql::tree::{Sql, VariableId, VariablePath},
    pg_types::{
        catalog::{catalog, format_type},
        composite::split_row,
        pg_type::PgType,
    },
};
use hypertide_system_catalog::columns::{column_domains, find_domain_table};

use super::{DATATYPE_MISMATCH, Interpreter, NULL_VALUE_NOT_ALLOWED, expressions::NodeInputs};
use crate::dml::row_rules::is_refusal_by_domain;
use crate::session::routines::{
    lock,
    simple_expression::SimpleExpression,
    value::{RecordValue, RoutineValue, is_record_array},
    variable_types::VariableType,
};

/// Greatest number of records within each other in a variable.
const RECORD_DEPTH_MAX: usize = 32;
/// Greatest size of a NULL in an array.
const NULL_ELEMENT_BYTES: usize = 17;

impl Interpreter<'_> {
    pub(super) fn type_of(&self, id: VariableId) -> &VariableType {
        self.types.get(id).expect("each variable has a type")
    }

    pub(super) fn value_of(&self, id: VariableId) -> &RoutineValue {
        &self.values.get(id).expect("each variable has a value").0
    }

    pub(super) fn read(&self, path: &VariablePath) -> Result<Cow<'_, RoutineValue>, Error> {
        let value = self.value_of(path.variable);
        let Some(field) = &path.field else { return Ok(Cow::Borrowed(value)) };
        let name = &self.declaration(path.variable).name;
        match value {
            RoutineValue::Scalar(own, value) if own.is_composite() => {
                self.read_attribute(*own, value, field).map(Cow::Owned)
            }
            RoutineValue::Scalar(..) => {
                Err(Error::of("42P01", format_args!("variable \"{name}\" has no fields")))
            }
            RoutineValue::Record(record) if record.is_null && record.fields.is_empty() => {
                Err(Error::of("55000", format_args!("record \"{name}\" is not assigned yet")))
            }
            RoutineValue::Record(record) => {
                let found =
                    record.fields.iter().find(|(own, _)| own == field).map(|(_, value)| value);
                found.map(Cow::Borrowed).ok_or_else(|| {
                    Error::of("42703", format_args!("record \"{name}\" has no field \"{field}\""))
                })
            }
        }
    }

    /// Sets a variable to a value of its type.
    pub(super) fn store(&mut self, id: VariableId, value: RoutineValue) -> Result<(), Error> {
        if value.depth() > RECORD_DEPTH_MAX {
            return Err(Error::of(
                "54001",
                format_args!(
                    "a variable can hold at most {RECORD_DEPTH_MAX} records within each other"
                ),
            ));
        }
        let place = self.values.get_mut(id).expect("each variable has a value");
        let size = value.size();
        self.memory.replace(place.1, size)?;
        *place = (value, size);
        Ok(())
    }

    /// Sets FOUND, which a body in SQL does not have.
    pub(super) fn set_found(&mut self, is_found: bool) {
        if let Some((found, _)) = self.values.get_mut(self.routine.given_types.len()) {
            *found = RoutineValue::boolean(is_found);
        }
    }

    /// Sets `ROW_COUNT` and FOUND.
    pub(super) fn note_rows(&mut self, count: u64) {
        self.row_count = count;
        self.set_found(count > 0);
    }

    pub(super) async fn assign_variable(
        &mut self,
        id: VariableId,
        value: RoutineValue,
    ) -> Result<(), Error> {
        let value = self.convert_to(value, &self.type_of(id).clone()).await?;
        let variable = self.declaration(id);
        if variable.refuses_null && value.is_null() {
            let name = &variable.name;
            return Err(Error::of(
                NULL_VALUE_NOT_ALLOWED,
                format_args!(
                    "null value cannot be assigned to variable \"{name}\" declared NOT NULL"
                ),
            ));
        }
        self.store(id, value)
    }

    pub(super) async fn assign(
        &mut self,
        target: &VariablePath,
        value: RoutineValue,
    ) -> Result<(), Error> {
        let Some(field) = &target.field else {
            return self.assign_variable(target.variable, value).await;
        };
        let mut pg_type = self.read(target)?.pg_type();
        if self.value_of(target.variable).pg_type().is_composite() {
            return Box::pin(self.assign_attribute(target.variable, field, value)).await;
        }
        if let VariableType::Row(columns) = self.type_of(target.variable) {
            pg_type = columns
                .iter()
                .find(|(name, _)| name == field)
                .expect("the value has the fields of its type")
                .1;
        }
        let value = self.convert(value, pg_type).await?;
        let RoutineValue::Record(mut record) = self.value_of(target.variable).clone() else {
            unreachable!("it has the field")
        };
        let at =
            record.fields.iter().position(|(name, _)| name == field).expect("it has the field");
        if matches!(self.type_of(target.variable), VariableType::Record)
            && let Some(domain) = self.domain_of_field(&record, at)
        {
            Box::pin(self.warn_of_refused_field(field, value.clone(), domain)).await?;
        }
        record.fields.get_mut(at).expect("it has the field").1 = value;
        record.is_null = false;
        self.store(target.variable, RoutineValue::Record(record))
    }

    /// Returns the domain that the query of a record gave to a field, or else that of a table with the same columns.
    fn domain_of_field(&self, record: &RecordValue, at: usize) -> Option<PgType> {
        record.domains.get(&at).copied().or_else(|| {
            let image = self.session.engine.catalog.image();
            let table =
                find_domain_table(&image.catalog, record.fields.iter().map(|(name, _)| name))?;
            let domain = (*column_domains(Relation::Table(table)).get(at)?)?;
            let own = record.fields.get(at)?.1.pg_type();
            (self.session.base_type(domain).oid == own.oid).then_some(domain)
        })
    }

    /// Warns if a field of a `record` variable gets a value that its domain refuses. PostgreSQL gives an error.
    async fn warn_of_refused_field(
        &mut self,
        field: &str,
        value: RoutineValue,
        domain: PgType,
    ) -> Result<(), Error> {
        if domain == PgType::UNKNOWN {
            let reader = format!("the query for field \"{field}\" of a record");
            self.session.waiter.warn_once(lost_domain_warning(&reader));
            return Ok(());
        }
        match self.convert(value, domain).await {
            Err(error) if is_refusal_by_domain(&error) => {
                self.session.waiter.warn_once(format!(
                    "field \"{field}\" of a record is checked only when it is stored; now: {}",
                    error.message
                ));
                Ok(())
            }
            other => other.map(drop),
        }
    }

    /// Assigns a row to one record, or its columns to as many variables. Those that are left over become NULL.
    pub(super) async fn assign_row(
        &mut self,
        targets: &[VariablePath],
        row: RecordValue,
    ) -> Result<(), Error> {
        if let [only @ VariablePath { variable, field: None }] = targets
            && (matches!(self.type_of(*variable), VariableType::Record | VariableType::Row(_))
                || self.value_of(*variable).pg_type().is_composite())
        {
            return self.assign(only, RoutineValue::Record(row)).await;
        }
        let mut fields = row.fields.into_iter();
        for target in targets {
            self.assign(target, fields.next().map_or(RoutineValue::UNASSIGNED, |(_, value)| value))
                .await?;
        }
        Ok(())
    }

    /// Sets an element of an array, which grows as far as necessary.
    pub(super) async fn assign_element(
        &mut self,
        target: &VariablePath,
        subscript: &Sql,
        value: &Sql,
    ) -> Result<(), Error> {
        let array = self.read(target)?.into_owned();
        let element_type =
            catalog().element_of(array.pg_type()).ok_or_else(|| match array.pg_type() {
                PgType::JSONB => Error::unsupported("an assignment to an element of jsonb"),
                other => Error::of(
                    DATATYPE_MISMATCH,
                    format_args!(
                        "cannot subscript type {} because it does not support subscripting",
                        format_type(other)
                    ),
                ),
            })?;
        if element_type == PgType::RECORD {
            return Err(Error::unsupported("an assignment to an element of an array of records"));
        }
        let number = self.evaluate_integer(subscript, "array subscript in assignment").await?;
        let value = self.evaluate(value).await?;
        let value = self.convert(value, element_type).await?.to_array()?;
        let old = if array.is_null() {
            value.slice(0, 0)
        } else {
            array.to_array()?.as_list::<i32>().value(0)
        };
        let at = usize::try_from(number - 1).ok().filter(|at| *at == 0 || !old.is_empty());
        let at = at.ok_or_else(|| Error::unsupported("an array whose first subscript is not 1"))?;
        let gap = at.saturating_sub(old.len());
        // Fails before the elements are allocated.
        self.memory.replace(0, gap * NULL_ELEMENT_BYTES)?;
        self.memory.replace(gap * NULL_ELEMENT_BYTES, 0)?;
        let after = old.len().min(at + 1);
        let parts = [
            old.slice(0, at - gap),
            new_null_array(value.data_type(), gap),
            value,
            old.slice(after, old.len() - after),
        ];
        self.assign(target, RoutineValue::Scalar(array.pg_type(), list_of(&parts)?)).await
    }

    /// Returns the NULL of a type, without asking the constraints of a domain.
    pub(super) fn null_of(&self, own: &VariableType) -> RoutineValue {
        let null = |declared: &PgType| RoutineValue::null(self.session.base_type(*declared));
        match own {
            VariableType::Any | VariableType::Record => RoutineValue::UNASSIGNED,
            VariableType::Scalar(declared) => null(declared),
            VariableType::Row(columns) => {
                let fields =
                    columns.iter().map(|(name, declared)| (name.clone(), null(declared))).collect();
                RoutineValue::Record(RecordValue::new(fields, true))
            }
        }
    }

    pub(super) async fn convert_to(
        &mut self,
        value: RoutineValue,
        target: &VariableType,
    ) -> Result<RoutineValue, Error> {
        let columns = match target {
            VariableType::Any => return Ok(value),
            VariableType::Scalar(pg_type) => return self.convert(value, *pg_type).await,
            VariableType::Record => return as_record(value).map(RoutineValue::Record),
            VariableType::Row(_) if value.is_null() => return Ok(self.null_of(target)),
            VariableType::Row(columns) => columns,
        };
        let given: Vec<_> = match value.pg_type() {
            own if own == PgType::RECORD || own.is_composite() => {
                as_record(value)?.fields.into_iter().map(|(_, field)| field).collect()
            }
            _ => {
                let text = self.write_text(&value)?.expect("it is not NULL");
                let texts = split_row(&text, columns.len())?.into_iter();
                texts
                    .map(|text| {
                        text.map_or(RoutineValue::UNASSIGNED, |text| {
                            RoutineValue::text(PgType::TEXT, &text)
                        })
                    })
                    .collect()
            }
        };
        let mut given = given.into_iter();
        let mut fields = Vec::with_capacity(columns.len());
        for (name, pg_type) in columns.iter() {
            let value = given.next().unwrap_or(RoutineValue::UNASSIGNED);
            fields.push((name.clone(), self.convert(value, *pg_type).await?));
        }
        let declared = columns.iter().map(|(_, pg_type)| *pg_type).enumerate();
        let domains = declared.filter(|(_, own)| self.session.base_type(*own) != *own).collect();
        Ok(RoutineValue::Record(RecordValue { fields, is_null: false, domains }))
    }

    /// Converts a value by a cast for assignments, or else through its text.
    pub(super) async fn convert(
        &mut self,
        value: RoutineValue,
        target: PgType,
    ) -> Result<RoutineValue, Error> {
        match value {
            value if target == PgType::RECORD => as_record(value).map(RoutineValue::Record),
            RoutineValue::Scalar(own, value) if own == target || PgType::of(own.oid) == target => {
                Ok(RoutineValue::Scalar(target, value))
            }
            // A domain may refuse NULL.
            value if value.is_null() && target.enum_id().is_none() => {
                Ok(RoutineValue::null(target))
            }
            row @ RoutineValue::Record(_) if target.is_composite() && !row.is_null() => {
                Box::pin(self.convert_to_composite(row, target)).await
            }
            value => Box::pin(self.run_conversion(value, target)).await,
        }
    }

    async fn run_conversion(
        &mut self,
        mut value: RoutineValue,
        target: PgType,
    ) -> Result<RoutineValue, Error> {
        if value.pg_type() == PgType::RECORD || is_record_array(value.pg_type()) {
            let text = self.write_text(&value)?;
            value = text.map_or_else(
                || RoutineValue::null(PgType::TEXT),
                |text| RoutineValue::text(PgType::TEXT, &text),
            );
        }
        let conversion = self.conversion(value.pg_type(), target).await?;
        let converted = self
            .compute(
                &conversion.root,
                NodeInputs { parameters: &[value.to_array()?], functions: &[] },
            )
            .await?;
        RoutineValue::of_row(conversion.pg_type, &converted, 0)
    }

    /// Returns the expression that converts its parameter.
    pub(super) async fn conversion(
        &mut self,
        source: PgType,
        target: PgType,
    ) -> Result<Arc<SimpleExpression>, Error> {
        let types = [PgType::of(source.oid), target];
        if let Some(known) = lock(&self.plans.conversions).get(&types) {
            return Ok(Arc::clone(known));
        }
        let new =
            Arc::new(Box::pin(SimpleExpression::of_conversion(&self.local_frame()?, types)).await?);
        lock(&self.plans.conversions).extend(new.is_reusable.then(|| (types, Arc::clone(&new))));
        Ok(new)
    }
}

pub(super) fn as_record(value: RoutineValue) -> Result<RecordValue, Error> {
    match value {
        RoutineValue::Record(record) => Ok(record),
        value if value.is_null() => Ok(RecordValue::new(Vec::new(), true)),
        RoutineValue::Scalar(own, value) if own.is_composite() => {
            as_record(RoutineValue::of_row(PgType::RECORD, &to_records(&value)?, 0)?)
        }
        RoutineValue::Scalar(PgType::TEXT, _) => {
            Err(Error::of("0A000", "input of anonymous composite types is not implemented"))
        }
        RoutineValue::Scalar(..) => {
            Err(Error::of(DATATYPE_MISMATCH, "cannot use a non-composite value as a row"))
        }
    }
}

/// Joins at least one array.
pub(super) fn join(parts: &[ArrayRef]) -> Result<ArrayRef, Error> {
    Ok(concat(&parts.iter().map(AsRef::as_ref).collect::<Vec<_>>())?)
}

/// Returns one list with the values of at least one array.
pub(super) fn list_of(parts: &[ArrayRef]) -> Result<ArrayRef, Error> {
    let elements = join(parts)?;
    let field = Arc::new(Field::new_list_field(elements.data_type().clone(), true));
    Ok(Arc::new(ListArray::try_new(
        field,
        OffsetBuffer::from_lengths([elements.len()]),
        elements,
        None,
    )?))
}
