//! Binds the texts of a routine: its body in SQL, and the defaults of its parameters.
//!
//! Such a text has a binder of its own, which sees none of the caller's names. An argument that reads the caller's rows is a
//! *placeholder* there: a parameter with a number that no statement can have.

use std::cell::RefCell;

use sqlparser::{
    ast::{Expr, Ident, Statement},
    tokenizer::Location,
};

use super::{RoutineInstance, RoutineState, UserRoutine};
use crate::{
    Error,
    binder::{
        Binder, Origin,
        expression::title,
        operand::{BindError, Bound, NOWHERE, Operand},
        query_level::{Clause, QueryLevel},
        statement::{Part, TemporalLiteral},
        tree::{ColumnId, OutputColumn, ProcedureRef, Scalar, ScalarKind},
    },
    functions::io::composite::COMPOSITE_VALUE,
    parser::{
        fold,
        limits::{EXPRESSIONS_MAX, too_deep, too_many_expressions},
        parse_expression,
    },
    pg_types::{
        catalog::{CastContext, is_polymorphic},
        pg_type::PgType,
    },
};

/// Number of the placeholder for the column with the id 0.
const FIRST_PLACEHOLDER: usize = 1 << 24;
/// Maximum number of routines whose texts are bound within each other.
const NESTING_MAX: usize = 32;

/// The input parameters of a routine with their values.
#[derive(Debug, Default)]
pub(super) struct BodyArguments {
    pub(super) schema: String,
    /// True for a body after AS, on whose names nothing depends.
    pub(super) is_quoted: bool,
    /// Name of the routine, which may stand before that of a parameter.
    pub(super) routine: String,
    pub(super) values: Vec<(String, Scalar)>,
}

impl BodyArguments {
    pub(super) fn new(routine: &UserRoutine, values: Vec<Scalar>) -> Self {
        let names = routine.definition.inputs().map(|own| own.name.clone());
        Self {
            schema: routine.schema.clone(),
            is_quoted: !routine.definition.has_standard_body,
            routine: routine.name.clone(),
            values: names.zip(values).collect(),
        }
    }
}

/// Returns the column that identifies a placeholder; `None` for other expressions.
pub(super) fn placeholder_of(value: &Scalar) -> Option<ColumnId> {
    let ScalarKind::Parameter(number) = value.kind else { return None };
    number.checked_sub(FIRST_PLACEHOLDER)?.try_into().ok().map(ColumnId)
}

impl Binder<'_> {
    /// Binds a statement of a new routine's body, which must give the result if it `is_last`. Returns its literals and calls,
    /// and the places of the relations that it reads.
    pub fn check_body_statement(
        mut self,
        instance: &RoutineInstance,
        statement: &Statement,
        is_last: bool,
    ) -> Result<(Vec<TemporalLiteral>, Vec<Location>), Error> {
        self.enter_body(&instance.routine);
        self.temporal_literals = Some(RefCell::default());
        let checked = self.bind_statement(statement).and_then(|(_, part)| {
            let output = match part {
                _ if !is_last || instance.result == PgType::VOID => return Ok(()),
                Part::Query(query) => query.output,
                Part::Change(change) => {
                    change.returning.ok_or_else(|| instance.no_final_query())?.query.output
                }
                Part::Lock(_) => unreachable!("only steps lock rows"),
            };
            self.convert_results(instance, &output).map(drop)
        });
        checked.map_err(|error| error.without_place().into_error(""))?;
        Ok((
            self.temporal_literals.map(RefCell::into_inner).unwrap_or_default(),
            self.relation_starts,
        ))
    }

    /// Makes the parameters of a routine known, with their declared types.
    pub(in crate::binder) fn enter_body(&mut self, routine: &UserRoutine) {
        let types: Vec<_> = routine.definition.input_types().collect();
        let values = types.into_iter().map(|declared| {
            let pg_type = self.base_type(super::value_type(declared));
            self.add_placeholder(pg_type, routine.fields_of(declared))
        });
        self.routines.body = Some(BodyArguments::new(routine, values.collect()));
    }

    /// Returns the names of the routine and of the parameter that has this value.
    pub(in crate::binder) fn parameter_names(&self, value: &Scalar) -> Option<[String; 2]> {
        let body = self.routines.body.as_ref()?;
        let (name, _) = body.values.iter().find(|(name, own)| own == value && !name.is_empty())?;
        Some([body.routine.clone(), name.clone()])
    }

    /// Binds the default of a new routine's parameter. Returns its literals and calls.
    pub fn check_parameter_default(
        mut self,
        default: &Expr,
        pg_type: PgType,
    ) -> Result<Vec<TemporalLiteral>, Error> {
        self.routines.body = Some(BodyArguments::default());
        self.temporal_literals = Some(RefCell::default());
        let checked =
            self.bind_lone_value(default).and_then(|value| match is_polymorphic(pg_type.oid) {
                true => Ok(value),
                false => self.clause_argument(value, pg_type, "DEFAULT"),
            });
        checked.map_err(|error| error.without_place().into_error(""))?;
        Ok(self.temporal_literals.map(RefCell::into_inner).unwrap_or_default())
    }

    /// Returns true while the binder is within a text of a routine.
    pub(in crate::binder) const fn is_in_routine(&self) -> bool {
        self.routines.body.is_some()
    }

    /// Returns the value of `$1`, `$2` and so on within a routine.
    pub(in crate::binder) fn numbered_argument(
        &self,
        number: usize,
        start: Location,
    ) -> Option<Operand> {
        let (_, value) = self.routines.body.as_ref()?.values.get(number.checked_sub(1)?)?;
        Some(Operand::new(value.kind.clone(), value.pg_type, start))
    }

    /// Binds a name. Within a routine, columns come before parameters.
    pub(in crate::binder) fn bind_column_or_argument(&mut self, names: &[Ident]) -> Bound<Operand> {
        match self.bind_scope_name(names) {
            Err(error) if matches!(error.state(), "42703" | "42P01") => {
                self.named_argument(names).unwrap_or(Err(error))
            }
            bound => bound,
        }
    }

    /// Binds a name that no column has as a parameter of the routine, or as a field of one.
    pub(in crate::binder) fn named_argument(&mut self, names: &[Ident]) -> Option<Bound<Operand>> {
        let body = self.routines.body.as_ref().filter(|_| self.enclosing_view.is_none())?;
        let start = names.first()?.span.start;
        let find = |at: usize| {
            let name = fold(names.get(at)?);
            let (_, value) = body.values.iter().find(|(own, _)| *own == name)?;
            let is_usable = at + 1 == names.len()
                || value.pg_type == PgType::RECORD
                || value.pg_type.is_composite();
            is_usable.then(|| (at + 1, Operand::new(value.kind.clone(), value.pg_type, start)))
        };
        let has_prefix = fold(names.first()?) == body.routine;
        let (used, value) = find(1).filter(|_| has_prefix).or_else(|| find(0))?;
        Some(
            names.iter().skip(used).try_fold(value, |record, name| self.field(record, &fold(name))),
        )
    }

    pub(super) fn add_placeholder(
        &mut self,
        pg_type: PgType,
        fields: &[(String, PgType)],
    ) -> Scalar {
        let id = self.add_column(Origin::Input, None);
        self.facts_mut(id).fields = self.base_fields(fields);
        Scalar { kind: ScalarKind::Parameter(FIRST_PLACEHOLDER + id.0 as usize), pg_type }
    }

    pub(super) fn bind_parameter_default(
        &mut self,
        routine: &UserRoutine,
        text: &str,
    ) -> Bound<Operand> {
        self.view_expressions += 1 + text.len() / size_of::<Scalar>();
        if self.view_expressions > EXPRESSIONS_MAX {
            return Err(too_many_expressions().into());
        }
        let default = parse_expression(text)?;
        let value = self.within_routine(routine, BodyArguments::default(), |binder| {
            binder.is_in_stored_text = true;
            binder.bind_lone_value(&default)
        })?;
        Ok(Operand { start: NOWHERE, ..value })
    }

    fn bind_lone_value(&mut self, expr: &Expr) -> Bound<Operand> {
        self.levels.push(QueryLevel { clause: Clause::Default, ..QueryLevel::default() });
        let value = self.bind(expr)?;
        match value.scalar.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_))) {
            true => Err(Error::of("0A000", "cannot use subquery in DEFAULT expression").into()),
            false => Ok(value),
        }
    }

    /// Runs `bind` with a binder for a text of a routine. This binder stays usable if that fails.
    pub(super) fn within_routine<T>(
        &mut self,
        routine: &UserRoutine,
        arguments: BodyArguments,
        bind: impl FnOnce(&mut Binder<'_>) -> Bound<T>,
    ) -> Bound<T> {
        if self.routines.callers.len() >= NESTING_MAX {
            return Err(too_deep().into());
        }
        let mut inner = Binder {
            columns: std::mem::take(&mut self.columns),
            routines: RoutineState {
                body: Some(arguments),
                callers: [self.routines.callers.as_slice(), &[routine.id]].concat(),
                is_in_cagg: self.routines.is_in_cagg
                    || self
                        .enclosing_view
                        .iter()
                        .any(|(schema, name)| self.schema.is_cagg(schema, name)),
                calls: std::mem::take(&mut self.routines.calls),
            },
            recursions: self.recursions,
            view_expressions: self.view_expressions,
            is_in_stored_text: routine.definition.has_standard_body,
            reads_clock: self.reads_clock.clone(),
            depth: self.depth,
            ..Binder::new(self.schema, self.environment)
        };
        let bound = bind(&mut inner);
        self.columns = inner.columns;
        self.routines.calls = inner.routines.calls;
        self.recursions = inner.recursions;
        self.view_expressions = inner.view_expressions;
        self.reads_clock = inner.reads_clock;
        bound.map_err(BindError::without_place)
    }

    /// Converts the columns of a body's last statement to the result of the routine, or to its columns.
    pub(super) fn convert_results(
        &mut self,
        instance: &RoutineInstance,
        output: &[OutputColumn],
    ) -> Bound<Vec<Scalar>> {
        let column = |column: &OutputColumn| Operand::column(column.id, column.pg_type, NOWHERE);
        let mut values: Vec<Operand> = output.iter().map(column).collect();
        let mut targets: Vec<PgType> = instance.columns.iter().map(|(_, own)| *own).collect();
        let composite = self.base_type(instance.result);
        if composite.is_composite()
            && !matches!(output, [only] if [composite, PgType::RECORD].contains(&only.pg_type))
        {
            let row = RoutineInstance {
                result: PgType::RECORD,
                columns: self.attributes_of(composite),
                ..instance.clone()
            };
            let kind = ScalarKind::Call(
                ProcedureRef(&COMPOSITE_VALUE),
                self.convert_results(&row, output)?,
            );
            values = vec![Operand::new(kind, composite, NOWHERE)];
        }
        let is_row = instance.result == PgType::RECORD;
        if !is_row {
            targets.push(instance.result);
        } else if targets.is_empty() {
            return Ok(Vec::new());
        } else if let [record] = values.as_slice()
            && record.pg_type() == PgType::RECORD
            && targets != [PgType::RECORD]
        {
            values = self.all_fields(record.clone())?.into_iter().map(|(_, field)| field).collect();
        }
        if values.len() != targets.len() {
            return Err(BindError::from(instance.result_mismatch(
                match values.len() < targets.len() {
                    _ if !is_row => "Final statement must return exactly one column.",
                    true => "Final statement returns too few columns.",
                    false => "Final statement returns too many columns.",
                },
            )));
        }
        let converted = (1_u32..).zip(values).zip(targets).map(|((number, value), target)| {
            let found = title(value.pg_type());
            let converted =
                self.convert(value, target, CastContext::Assignment)?.ok_or_else(|| {
                    instance.result_mismatch(&match is_row {
                        true => format!(
                            "Final statement returns {found} instead of {} at column {number}.",
                            title(target)
                        ),
                        false => format!("Actual return type is {found}."),
                    })
                });
            Ok(converted?.scalar)
        });
        converted.collect()
    }
}

impl RoutineInstance {
    /// Returns the error for a body whose last statement returns no rows.
    #[must_use]
    pub fn no_final_query(&self) -> Error {
        self.result_mismatch(
            "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING.",
        )
    }

    fn result_mismatch(&self, detail: &str) -> Error {
        let message =
            format!("return type mismatch in function declared to return {}", title(self.result));
        Error::of("42P13", message).with_detail(detail)
    }
}
