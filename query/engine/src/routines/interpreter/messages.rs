//! RAISE, ASSERT and GET DIAGNOSTICS.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use arrow::{array::Int64Array, datatypes::DataType};
use hypertide_runtime::{Error, SqlState};
use hypertide_sql::{
    ErrorObject,
    parser::plpgsql::{
        condition_states, is_sql_state,
        tree::{DiagnosticsItem, ErrorField, Raise, Sql, VariablePath},
    },
    pg_types::{pg_type::PgType, text_output::TextColumn},
};

use super::{ASSERT_FAILURE, Interpreter, NULL_VALUE_NOT_ALLOWED, SYNTAX_ERROR};
use crate::{
    Notice,
    session::routines::{
        lock,
        value::{RoutineValue, parameter_type},
    },
};

/// The SQLSTATEs that routines have raised. Errors refer to theirs for the life of the process.
static RAISED_STATES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
const RAISED_STATES_MAX: usize = 100_000;
/// Greatest length of a message with its arguments.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
const SUCCESS: &str = "00000";

impl Interpreter<'_> {
    pub(super) async fn raise(&mut self, raise: &Raise) -> Result<(), Error> {
        let mut fields = BTreeMap::new();
        fields.extend(raise.condition.clone().map(|condition| (ErrorField::State, condition)));
        if let Some((first, pieces)) = raise.pieces.split_first() {
            let mut message = first.clone();
            for (argument, piece) in raise.arguments.iter().zip(pieces) {
                message += self.evaluate_text(argument).await?.as_deref().unwrap_or("<NULL>");
                message += piece;
                if message.len() > MESSAGE_BYTES_MAX {
                    return Err(Error::of(
                        "54000",
                        format_args!(
                            "the message of RAISE may take {} MiB",
                            MESSAGE_BYTES_MAX >> 20
                        ),
                    ));
                }
            }
            fields.insert(ErrorField::Message, message);
        }
        for (name, field, value) in &raise.options {
            let value = self.evaluate_text(value).await?;
            let value = value.ok_or_else(|| {
                Error::of(NULL_VALUE_NOT_ALLOWED, "RAISE statement option cannot be null")
            })?;
            if fields.insert(*field, value).is_some() {
                return Err(Error::of(
                    SYNTAX_ERROR,
                    format_args!("RAISE option already specified: {name}"),
                ));
            }
        }
        let error = raised_error(fields, raise.severity)?;
        let Some(severity) = raise.severity else { return Err(error) };
        let hypertide_sql::Error { state, message, detail, hint, .. } = error.into_inner();
        if severity == "LOG" {
            tracing::info!(routine = self.routine.code.signature, text = message, "RAISE LOG");
        }
        self.session.notice_with(Notice { severity, state, message, detail, hint });
        Ok(())
    }

    pub(super) async fn assert(
        &mut self,
        condition: &Sql,
        message: Option<&Sql>,
    ) -> Result<(), Error> {
        if !self.session.settings.on("plpgsql.check_asserts") || self.is_true(condition).await? {
            return Ok(());
        }
        let message = match message {
            Some(message) => self.evaluate_text(message).await?,
            None => None,
        };
        Err(Error::of(ASSERT_FAILURE, message.as_deref().unwrap_or("assertion failed")))
    }

    pub(super) async fn get_diagnostics(
        &mut self,
        items: &[(VariablePath, DiagnosticsItem)],
    ) -> Result<(), Error> {
        for (target, item) in items {
            let value = match item {
                DiagnosticsItem::RowCount => RoutineValue::Scalar(
                    PgType::INT8,
                    Arc::new(Int64Array::from(vec![self.row_count.cast_signed()])),
                ),
                DiagnosticsItem::CallStack => {
                    RoutineValue::text(PgType::TEXT, &self.scope.call_stack())
                }
                DiagnosticsItem::Stacked(field) => RoutineValue::text(
                    PgType::TEXT,
                    field_of(self.handled_error("GET STACKED DIAGNOSTICS")?, *field).unwrap_or(""),
                ),
            };
            self.assign(target, value).await?;
        }
        Ok(())
    }

    /// Returns the error whose handler runs, for a statement that needs one.
    pub(super) fn handled_error(&self, statement: &str) -> Result<&Error, Error> {
        self.handled.as_ref().ok_or_else(|| {
            Error::of(
                "0Z002",
                format_args!("{statement} cannot be used outside an exception handler"),
            )
        })
    }

    /// Returns the text that a client would get for an expression.
    pub(super) async fn evaluate_text(&mut self, sql: &Sql) -> Result<Option<String>, Error> {
        let mut value = self.evaluate(sql).await?;
        // Only a cast knows the names of objects.
        if parameter_type(value.pg_type()) == DataType::UInt32
            || value.pg_type() == PgType::REGCLASS_ARRAY
        {
            value = self.convert(value, PgType::TEXT).await?;
        }
        self.write_text(&value)
    }

    pub(super) fn write_text(&self, value: &RoutineValue) -> Result<Option<String>, Error> {
        let mut text = Vec::new();
        let column = TextColumn::of_type(
            &value.to_array()?,
            value.pg_type(),
            self.session.settings.text_style(),
        );
        Ok(column.write(0, &mut text).then(|| String::from_utf8_lossy(&text).into_owned()))
    }
}

fn raised_error(
    mut fields: BTreeMap<ErrorField, String>,
    severity: Option<&str>,
) -> Result<Error, Error> {
    let mut take = |field| fields.remove(&field);
    let condition = take(ErrorField::State);
    let state = match (condition.as_deref().filter(|condition| *condition != SUCCESS), severity) {
        (Some(condition), _) => state_of(condition)?,
        (None, None) => "P0001",
        (None, Some("WARNING")) => "01000",
        (None, Some(_)) => SUCCESS,
    };
    let mut error = Error::new(
        SqlState(state),
        take(ErrorField::Message).or(condition).as_deref().unwrap_or(state),
    );
    error.detail = take(ErrorField::Detail);
    error.hint = take(ErrorField::Hint);
    let object = ErrorObject {
        schema: take(ErrorField::Schema),
        table: take(ErrorField::Table).unwrap_or_default(),
        domain: take(ErrorField::DataType),
        column: take(ErrorField::Column),
        constraint: take(ErrorField::Constraint),
    };
    error.object = (object != ErrorObject::default()).then(|| Box::new(object));
    Ok(error)
}

/// Returns the SQLSTATE that a text is or names.
fn state_of(condition: &str) -> Result<&'static str, Error> {
    if !is_sql_state(condition) {
        return Ok(condition_states(condition)?.first().expect("a condition has an SQLSTATE"));
    }
    let mut states = lock(&RAISED_STATES);
    if !states.contains(condition) && states.len() < RAISED_STATES_MAX {
        states.insert(condition.to_owned().leak());
    }
    let too_many = || {
        Error::of(
            "54000",
            format_args!(
                "routines have raised {RAISED_STATES_MAX} different SQLSTATEs at this node"
            ),
        )
    };
    states.get(condition).copied().ok_or_else(too_many)
}

fn field_of(error: &Error, field: ErrorField) -> Option<&str> {
    let object = error.object.as_deref();
    match field {
        ErrorField::State => Some(error.state.0),
        ErrorField::Message => Some(&error.message),
        ErrorField::Detail => error.detail.as_deref(),
        ErrorField::Hint => error.hint.as_deref(),
        ErrorField::Context => error.context.as_deref(),
        ErrorField::Schema => object?.schema.as_deref(),
        ErrorField::Table => Some(&object?.table),
        ErrorField::Column => object?.column.as_deref(),
        ErrorField::Constraint => object?.constraint.as_deref(),
        ErrorField::DataType => object?.domain.as_deref(),
    }
}
