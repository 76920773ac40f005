//! Calls of the functions and procedures that users define.
//!
//! ```text
//! call ─resolve─▶ instance with arguments ─┬─inline─▶ the body's expression or relation
//!                                          └────────▶ a function of the session, which runs the body
//! ```

mod aggregate;
mod body;
mod inline;
mod resolve;

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{common::ScalarValue, logical_expr::ScalarUDF};
use hypertide_proto::{
    ids::TableId,
    routine::{RoutineDefinition, RoutineKind, RoutineType, RoutineVolatility},
};
use sqlparser::{
    ast::{Function, Query},
    tokenizer::Location,
};

use self::body::BodyArguments;
use super::{
    Binder, Origin,
    expression::{CallValue, SetValue},
    operand::{BindError, Bound, Operand},
    query_level::{Clause, QueryLevel},
    statement::{TemporalLiteral, row_rules::is_mutable},
    tree::{
        BoundQuery, OutputColumn, ProcedureRef, Relation, Scalar, ScalarKind,
        evaluation::WITH_OPERANDS,
    },
};
use crate::{
    Error,
    functions::quote_identifier,
    pg_types::{
        catalog::{Procedure, ProcedureKind, catalog},
        pg_type::{Oid, PgType},
    },
};

/// The function whose rows are the elements of the list that a routine returns.
pub static ROUTINE_ROWS: Procedure = Procedure {
    oid: 0,
    name: "routine_rows",
    kernel: "",
    kind: ProcedureKind::Function,
    arguments: Vec::new(),
    argument_names: Vec::new(),
    defaults: Vec::new(),
    variadic: 0,
    result: 0,
    returns_set: true,
    columns: Vec::new(),
    strict: false,
    volatility: 'i',
    direct_arguments: None,
};

/// Names and types of the columns of a row.
pub type RowFields = Vec<(String, PgType)>;

/// A routine that a name may stand for.
#[derive(Clone, Debug)]
pub struct UserRoutine {
    /// Id in the catalog.
    pub id: TableId,
    /// Schema.
    pub schema: String,
    /// Name.
    pub name: String,
    /// Definition.
    pub definition: Arc<RoutineDefinition>,
    /// Columns of the row types in its signature.
    pub row_types: Vec<(TableId, RowFields)>,
}

/// A body that consists of one query.
#[derive(Debug)]
pub struct QueryBody {
    /// The query.
    pub query: Query,
    /// Number of its expressions.
    pub expressions: usize,
}

/// A routine with the types of one call.
#[derive(Clone, Debug)]
pub struct RoutineInstance {
    /// The routine.
    pub routine: UserRoutine,
    /// Types of all parameters; `record` for a row type.
    pub parameters: Vec<PgType>,
    /// Type of the result, or of one element of its set.
    pub result: PgType,
    /// Columns of a result of type `record`; empty while they are unknown.
    pub columns: RowFields,
}

/// A resolved call.
#[derive(Clone, Debug)]
pub(super) struct RoutineCall {
    pub(super) instance: RoutineInstance,
    /// A value for each input parameter.
    arguments: Vec<Scalar>,
    pub(super) start: Location,
}

/// The part of a binder's state that concerns routines.
#[derive(Debug, Default)]
pub(super) struct RoutineState {
    /// The parameters of the routine whose body or default this binder binds.
    body: Option<BodyArguments>,
    /// That routine, after those that call it.
    pub(super) callers: Vec<TableId>,
    /// True if a continuous aggregate calls one of them.
    is_in_cagg: bool,
    /// The functions of the session that run bodies.
    calls: Vec<(Arc<ScalarUDF>, RoutineInstance)>,
}

impl UserRoutine {
    /// Returns the routine with its declared types.
    #[must_use]
    pub fn as_declared(&self) -> RoutineInstance {
        self.instantiate(&Ok).expect("declared types stand for themselves")
    }

    /// Returns the columns of a row type; none for other types.
    #[must_use]
    pub fn fields_of(&self, declared: RoutineType) -> &[(String, PgType)] {
        let found = self.row_types.iter().find(|(id, _)| RoutineType::Row(*id) == declared);
        found.map_or(&[], |(_, fields)| fields)
    }

    fn instantiate(
        &self,
        resolve: &dyn Fn(Oid) -> Result<Oid, Error>,
    ) -> Result<RoutineInstance, Error> {
        let definition = &self.definition;
        let actual = |declared| resolve(value_type(declared).oid).map(PgType::of);
        let parameters = definition.parameters.iter().map(|own| actual(own.declared));
        let mut columns = self.fields_of(definition.result).to_vec();
        if definition.kind == RoutineKind::Procedure || definition.outputs().count() > 1 {
            for (number, own) in (1_u32..).zip(definition.outputs()) {
                let name =
                    if own.name.is_empty() { format!("column{number}") } else { own.name.clone() };
                columns.push((name, actual(own.declared)?));
            }
        }
        Ok(RoutineInstance {
            routine: self.clone(),
            parameters: parameters.collect::<Result<_, _>>()?,
            result: actual(definition.result)?,
            columns,
        })
    }
}

/// Returns the type of a parameter's values in expressions.
#[must_use]
pub const fn value_type(declared: RoutineType) -> PgType {
    match declared {
        RoutineType::Oid(oid) => PgType::of(oid),
        RoutineType::Row(_) => PgType::RECORD,
    }
}

impl Binder<'_> {
    /// Binds CALL. Returns the procedure, and the query for one row with its inputs.
    pub fn bind_procedure_call(
        &mut self,
        call: &Function,
    ) -> Result<(RoutineInstance, BoundQuery), Error> {
        self.levels.push(QueryLevel { clause: Clause::Call, ..QueryLevel::default() });
        let call = self
            .resolve_procedure(call)
            .map_err(|error| error.into_error(self.environment.text))?;
        let mut add = Vec::new();
        let mut output = Vec::new();
        for value in call.arguments {
            if value.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_))) {
                return Err(Error::of("0A000", "cannot use subquery in CALL argument"));
            }
            let id = self.add_column(Origin::Input, None);
            output.push(OutputColumn { id, name: id.0.to_string(), pg_type: value.pg_type });
            add.push((id, value));
        }
        self.levels.pop();
        let mut query =
            BoundQuery::new(Relation::Map { input: Box::new(Relation::OneRow), add }, output);
        query.parameters = self.parameter_types()?;
        Ok((call.instance, query))
    }

    /// Returns the value or the rows of a call in an expression.
    pub(super) fn call_routine(&mut self, mut call: RoutineCall) -> Bound<CallValue> {
        let start = call.start;
        let definition = Arc::clone(&call.instance.routine.definition);
        if definition.result == RoutineType::TRIGGER {
            return Err(
                Error::of("0A000", "trigger functions can only be called as triggers").into()
            );
        }
        if call.instance.result == PgType::RECORD && call.instance.columns.is_empty() {
            let error = Error::unsupported("a result of type record without a list of columns")
                .with_hint("Give the function OUT parameters, or call it as FROM f(…) AS t (name type, …).");
            call.instance.columns =
                self.infer_columns(&call).ok_or_else(|| BindError::new(start, error))?;
        }
        if let Some(value) = self.inline_expression(&call) {
            return Ok(CallValue::One(Operand::new(value.kind, value.pg_type, start)));
        }
        let pg_type = self.base_type(call.instance.result);
        let value = self.call_in_session(call)?;
        Ok(match definition.returns_set {
            false => CallValue::One(Operand::new(value.kind, pg_type, start)),
            true => {
                let kind = ScalarKind::Call(ProcedureRef(&ROUTINE_ROWS), vec![value]);
                CallValue::Set(SetValue {
                    procedure: &ROUTINE_ROWS,
                    call: Scalar { kind, pg_type },
                    start,
                })
            }
        })
    }

    /// Returns the call of the session's function for a routine. Enums cross its border as labels.
    fn call_in_session(&mut self, call: RoutineCall) -> Bound<Scalar> {
        let RoutineCall { instance, arguments, start } = call;
        let labelled = arguments.into_iter().map(|value| {
            Ok(self.write_labels(Operand::new(value.kind, value.pg_type, start))?.scalar)
        });
        let arguments = labelled.collect::<Bound<_>>()?;
        let udf = self.schema.routine_function(&instance)?;
        let mut pg_type = self.base_type(instance.result);
        let rows = instance
            .routine
            .definition
            .outputs()
            .flat_map(|own| instance.routine.fields_of(own.declared));
        let types = instance
            .columns
            .iter()
            .chain(rows)
            .map(|(_, own)| self.base_type(*own))
            .chain([pg_type]);
        let types: Vec<PgType> = types.collect();
        if instance.routine.definition.returns_set {
            pg_type = catalog().array_of(pg_type).unwrap_or(pg_type);
        }
        self.routines.calls.push((Arc::clone(&udf), instance));
        self.with_sort_keys(Scalar { kind: ScalarKind::External(udf, arguments), pg_type }, &types)
    }

    /// Returns the routine if an expression calls the session's function for one.
    fn called_instance(&self, call: &Scalar) -> Option<&RoutineInstance> {
        let ScalarKind::External(udf, _) = &call.kind else { return None };
        self.routines
            .calls
            .iter()
            .find(|(known, _)| Arc::ptr_eq(known, udf))
            .map(|(_, instance)| instance)
    }

    /// Like [`Self::called_instance`], also below the conversions of the result.
    fn returning_instance(&self, result: &Scalar) -> Option<&RoutineInstance> {
        match &result.kind {
            ScalarKind::Call(function, arguments)
                if ["enum_in", ROUTINE_ROWS.name].contains(&function.name) =>
            {
                self.returning_instance(arguments.first()?)
            }
            _ => self.called_instance(result),
        }
    }

    /// Returns true if an expression may give different results for the same row. The labels of enums on their way to and from an
    /// IMMUTABLE routine do not count.
    pub(super) fn has_mutable_part(&self, value: &Scalar) -> bool {
        let called =
            self.returning_instance(value).map(|own| own.routine.definition.attributes.volatility);
        let mut found =
            called.map_or_else(|| is_mutable(value), |own| own != RoutineVolatility::Immutable);
        value.each_operand(&mut |operand| {
            found |= match &operand.kind {
                ScalarKind::Call(function, inner)
                    if called.is_some() && function.name == "enum_out" =>
                {
                    inner.iter().any(|own| self.has_mutable_part(own))
                }
                _ => self.has_mutable_part(operand),
            };
        });
        found
    }

    /// Returns the fields of a record that a routine takes or returns; `None` for other expressions.
    pub(super) fn routine_fields(&self, record: &Scalar) -> Option<RowFields> {
        match &record.kind {
            ScalarKind::Field(outputs, at) => {
                let routine = &self.returning_instance(outputs)?.routine;
                Some(self.base_fields(
                    routine.fields_of(routine.definition.outputs().nth(*at)?.declared),
                ))
            }
            ScalarKind::Constant(ScalarValue::Struct(value)) => Some(
                value
                    .fields()
                    .iter()
                    .map(|field| (field.name().clone(), PgType::of_field(field)))
                    .collect(),
            ),
            ScalarKind::Call(function, arguments) if function.oid == WITH_OPERANDS.oid => {
                Some(self.fields_of(arguments.first()?))
            }
            ScalarKind::Parameter(_) => {
                Some(self.facts(body::placeholder_of(record)?).fields.clone())
            }
            _ => match self.returning_instance(record) {
                Some(instance) => Some(self.base_fields(&instance.columns)),
                None => self.populated_fields(record),
            },
        }
    }

    /// Replaces the domains among the types of columns.
    pub(super) fn base_fields(&self, fields: &[(String, PgType)]) -> RowFields {
        fields.iter().map(|(name, own)| (name.clone(), self.base_type(*own))).collect()
    }

    /// Checks the right to call a routine. In a text that is about to be stored, records the call instead.
    fn note_call(&self, routine: &UserRoutine, start: Location) -> Result<(), Error> {
        let Some(literals) = &self.temporal_literals else {
            return self.schema.check_execute(routine, self.binds_stored_text());
        };
        if !self.is_in_stored_text {
            if self.keeps_dependencies() {
                if routine.schema == "pg_temp" {
                    return Err(Error::unsupported("a temporary function in a stored definition"));
                }
                self.schema.note_stored_call(routine);
            }
            let value = ScalarValue::from(quote_identifier(&routine.schema).as_ref());
            let routine = Some(routine.id);
            literals.borrow_mut().push(TemporalLiteral {
                start,
                value,
                pg_type: PgType::TEXT,
                routine,
            });
        }
        Ok(())
    }

    /// Returns true in a text that is about to be stored, unless it is a quoted body, which depends on nothing that it names.
    pub(super) fn keeps_dependencies(&self) -> bool {
        self.temporal_literals.is_some()
            && !self.routines.body.as_ref().is_some_and(|body| body.is_quoted)
    }

    /// Returns true if the text names users' routines with their schemas, so that no search path can change its meaning.
    fn binds_stored_text(&self) -> bool {
        self.is_in_stored_text || (self.routines.body.is_none() && self.schema.is_for_stored_text())
    }
}

/// Returns the Arrow type of records with these fields.
pub(super) fn record_type(fields: &[(String, PgType)]) -> DataType {
    let fields = fields.iter().map(|(name, own)| own.field(name, catalog().arrow_type(*own)));
    DataType::Struct(fields.collect())
}
