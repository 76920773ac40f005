//! Converts between the sort keys of enums and their labels wherever a value is read from text or written as text.

use datafusion::common::ScalarValue;
use sqlparser::{ast::DataType as SqlType, tokenizer::Location};

use super::cast::NAMES_OF_OBJECTS;
use crate::{
    Error,
    binder::{
        Binder,
        operand::{Bound, Operand},
        schema::Schema,
        tree::{BoundQuery, ColumnId, ProcedureRef, Relation, Scalar, ScalarKind},
    },
    functions::{
        find_function,
        io::enum_labels::{ENUM_IN, ENUM_OUT, reads_labels, to_keys},
    },
    pg_types::{
        catalog::{
            CastContext, Procedure, ProcedureKind, cast_method, catalog, enums::EnumDefinition,
        },
        pg_type::PgType,
        type_names::named_type_or,
    },
};

/// Puts labels in the place of sort keys in the result of a query, whose columns keep their types.
pub fn label_results(query: &mut BoundQuery, schema: &dyn Schema) -> Result<(), Error> {
    if !query.output.iter().any(|column| may_hold_enums(column.pg_type)) {
        return Ok(());
    }
    let mut next = 0;
    query.relation.each_definition(&mut |id| next = next.max(id.0 + 1));
    let mut above = Vec::new();
    for column in &mut query.output {
        let mut value = Scalar { kind: ScalarKind::Column(column.id), pg_type: column.pg_type };
        let mut computed = &mut above;
        // RETURNING needs no plan as long as it has a single step.
        if let Relation::Map { add, .. } = &mut query.relation
            && let Some((_, copied)) = add.iter().find(|(id, _)| *id == column.id)
            && matches!(copied.kind, ScalarKind::Column(_))
        {
            value = copied.clone();
            computed = add;
        }
        let value = with_labels(value, schema)?;
        if !matches!(value.kind, ScalarKind::Column(_)) {
            column.id = ColumnId(next);
            next += 1;
            computed.push((column.id, value));
        }
    }
    if !above.is_empty() {
        let input = std::mem::replace(&mut query.relation, Relation::OneRow);
        query.relation = Relation::Map { input: Box::new(input), add: above };
    }
    Ok(())
}

impl Binder<'_> {
    /// Returns the type that a cast names.
    pub(in crate::binder) fn find_type(&self, sql_type: &SqlType) -> Result<PgType, Error> {
        let row_type = |schema: Option<&str>, name: &str| {
            self.schema.has_row_type(schema, name).then_some(PgType::RECORD)
        };
        named_type_or(sql_type, &|schema, name| self.schema.user_type(schema, name)).map_err(
            |error| match named_type_or(sql_type, &row_type) {
                Ok(_) => Error::unsupported("a cast to a relation's row type"),
                Err(_) => error,
            },
        )
    }

    /// Returns the value of a parameter. That of an enum arrives as a label.
    pub(super) fn parameter_value(
        &self,
        at: usize,
        pg_type: PgType,
        start: Location,
    ) -> Bound<Operand> {
        let parameter = Operand::new(ScalarKind::Parameter(at), pg_type, start);
        match pg_type.enum_id() {
            Some(_) => self.read_labels(parameter, pg_type),
            None => Ok(parameter),
        }
    }

    /// Converts the labels in a literal to sort keys.
    pub(super) fn literal_keys(
        &self,
        value: ScalarValue,
        pg_type: PgType,
    ) -> Result<ScalarValue, Error> {
        if pg_type.enum_id().is_none() {
            return Ok(value);
        }
        let keys = to_keys(&definition_of(pg_type, self.schema)?, &value.to_array()?)?;
        Ok(ScalarValue::try_from_array(&keys, 0)?)
    }

    /// Converts from or to an enum or an array of one. All such casts go through text.
    pub(super) fn convert_enum(
        &mut self,
        operand: Operand,
        target: PgType,
        context: CastContext,
    ) -> Bound<Option<Operand>> {
        if cast_method(operand.pg_type(), target, context).is_none() {
            return Ok(None);
        }
        if target.enum_id().is_none() {
            return self.convert(self.write_labels(operand)?, target, context);
        }
        let labels = self.cast(operand, label_type(target), context)?;
        self.read_labels(labels, target).map(Some)
    }

    /// Converts the labels in the result of a routine, whose values or fields have these types.
    pub(in crate::binder) fn with_sort_keys(
        &self,
        value: Scalar,
        types: &[PgType],
    ) -> Bound<Scalar> {
        let enums = types.iter().filter(|own| own.enum_id().is_some());
        let enums: Vec<_> =
            enums.map(|own| definition_of(*own, self.schema)).collect::<Result<_, _>>()?;
        if enums.is_empty() {
            return Ok(value);
        }
        let pg_type = value.pg_type;
        Ok(Scalar {
            kind: ScalarKind::Call(ProcedureRef(&ENUM_IN), vec![value, constant_of(&enums)]),
            pg_type,
        })
    }

    /// Prepares a value for a cast to text.
    pub(in crate::binder) fn write_labels(&self, operand: Operand) -> Bound<Operand> {
        Ok(Operand { scalar: with_labels(operand.scalar, self.schema)?, ..operand })
    }

    /// Passes labels to a function that writes its arguments as text, and the definition to one that lists an enum.
    pub(super) fn label_arguments(
        &self,
        procedure: &Procedure,
        mut arguments: Vec<Scalar>,
    ) -> Bound<Vec<Scalar>> {
        let found = arguments.iter().find(|Scalar { pg_type, .. }| {
            may_hold_enums(*pg_type) || names_objects(*pg_type) || lists_objects(*pg_type)
        });
        let Some(first) = found else { return Ok(arguments) };
        if reads_labels(procedure) {
            arguments.push(constant_of(&[definition_of(first.pg_type, self.schema)?]));
        }
        if !writes_texts(procedure) {
            return Ok(arguments);
        }
        arguments
            .into_iter()
            .map(|value| Ok(with_labels(self.with_object_names(value), self.schema)?))
            .collect()
    }

    /// Returns a value with names in the place of the OIDs of types such as `regclass`.
    pub(super) fn with_object_names(&self, value: Scalar) -> Scalar {
        if let ScalarKind::Row(fields) = value.kind {
            let fields =
                fields.into_iter().map(|(name, field)| (name, self.with_object_names(field)));
            return Scalar { kind: ScalarKind::Row(fields.collect()), pg_type: value.pg_type };
        }
        self.warn_of_numbered_elements(value.pg_type);
        let entry =
            catalog().type_entry(value.pg_type.oid).filter(|_| names_objects(value.pg_type));
        match entry
            .and_then(|entry| self.schema.function(&format!("{}out", entry.name), &[value.pg_type]))
        {
            Some(writer) => Scalar {
                kind: ScalarKind::External(writer.udf, vec![value]),
                pg_type: writer.result,
            },
            None => value,
        }
    }

    /// Warns of an array whose text has OIDs where PostgreSQL's has names.
    pub(in crate::binder) fn warn_of_numbered_elements(&self, array: PgType) {
        let element = catalog().element_of(array).and_then(|own| catalog().type_entry(own.oid));
        if let Some(element) = element.filter(|_| lists_objects(array))
            && (element.oid != PgType::REGTYPE.oid || self.schema.has_user_types())
        {
            let name = element.name;
            self.schema.warn(format!(
                "an array of {name} shows the OIDs of users' objects; cast it to text[]"
            ));
        }
    }

    pub(super) fn read_labels(&self, labels: Operand, target: PgType) -> Bound<Operand> {
        let arguments = vec![labels.scalar, constant_of(&[definition_of(target, self.schema)?])];
        Ok(Operand::new(ScalarKind::Call(ProcedureRef(&ENUM_IN), arguments), target, labels.start))
    }
}

/// Returns a value with labels in the place of sort keys.
fn with_labels(value: Scalar, schema: &dyn Schema) -> Result<Scalar, Error> {
    if let ScalarKind::Row(fields) = &value.kind {
        // The schema has not looked up the table of a CHECK constraint.
        for (_, field) in fields.iter().filter(|(_, field)| field.pg_type.enum_id().is_some()) {
            definition_of(field.pg_type, schema)?;
        }
    }
    let (types, pg_type) = match value.pg_type {
        own if own.enum_id().is_some() => (vec![definition_of(own, schema)?], label_type(own)),
        own if may_hold_enums(own) => (schema.enums_in_use(), own),
        _ => return Ok(value),
    };
    if types.is_empty() {
        return Ok(value);
    }
    Ok(Scalar {
        kind: ScalarKind::Call(ProcedureRef(&ENUM_OUT), vec![value, constant_of(&types)]),
        pg_type,
    })
}

fn names_objects(pg_type: PgType) -> bool {
    NAMES_OF_OBJECTS.contains(&pg_type.oid) || pg_type == PgType::REGCLASS_ARRAY
}

fn lists_objects(pg_type: PgType) -> bool {
    let element = catalog().element_of(pg_type).filter(|_| pg_type != PgType::REGCLASS_ARRAY);
    element.is_some_and(|own| NAMES_OF_OBJECTS.contains(&own.oid))
}

fn may_hold_enums(pg_type: PgType) -> bool {
    pg_type.enum_id().is_some()
        || catalog().element_of(pg_type).unwrap_or(pg_type).oid == PgType::RECORD.oid
}

/// Returns true for functions such as `concat` and `to_json`. Only those need both the types and the style of texts.
fn writes_texts(procedure: &Procedure) -> bool {
    match procedure.kind {
        ProcedureKind::Function => {
            find_function(procedure.kernel).is_some_and(|kernel| kernel.typed && kernel.zoned)
        }
        ProcedureKind::Aggregate => procedure.name.starts_with("json"),
        ProcedureKind::Window => false,
    }
}

fn label_type(pg_type: PgType) -> PgType {
    if pg_type.holds_composites() {
        return pg_type;
    }
    catalog().element_of(pg_type).map_or(PgType::TEXT, |_| PgType::TEXT_ARRAY)
}

fn definition_of(pg_type: PgType, schema: &dyn Schema) -> Result<EnumDefinition, Error> {
    let missing =
        || Error::of("42704", format_args!("type with OID {} does not exist", pg_type.oid));
    schema.enum_definition(pg_type).ok_or_else(missing)
}

fn constant_of(types: &[EnumDefinition]) -> Scalar {
    let bytes = ScalarValue::Binary(Some(EnumDefinition::encode_all(types)));
    Scalar { kind: ScalarKind::Constant(bytes), pg_type: PgType::BYTEA }
}
