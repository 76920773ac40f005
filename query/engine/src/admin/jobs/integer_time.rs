//! Policies on integer time: `set_integer_now_func`, ages as integers, and the call of the function before a run.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Catalog, Command, DimensionChange, Job, Routine, Span, Table};
use hypertide_proto::routine::{RoutineType, RoutineVolatility};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::pg_types::pg_type::PgType;

use super::{
    invalid_value,
    owner_session::run_as_owner,
    schedule::read_span,
    user_job::{call_statement, find_routine},
};
use crate::{
    Session,
    admin::{
        chunks::hypertable,
        descriptor::{
            AdminFunction, FunctionEffect,
            parameters::{Arguments, ParameterType as Type, flag, required},
            result_shape::EmptyText,
            returning,
        },
    },
    session::Frame,
};

pub(crate) const SET_INTEGER_NOW_FUNC: AdminFunction = AdminFunction {
    name: "set_integer_now_func",
    summary: "Sets the function that tells policies the present time of a hypertable with integer time.",
    parameters: &[
        required("hypertable", Type::Regclass),
        required("integer_now_func", Type::Regproc),
        flag("replace_if_exists", false),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, set_integer_now_func),
};

async fn set_integer_now_func(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<(), Error> {
    let table = hypertable(session, frame, arguments, "hypertable")?;
    if !table.has_integer_time() {
        return Err(Error::unsupported(
            "a custom time function for a time column that is no integer",
        ));
    }
    if table.now_function().is_some() && !arguments.flag("replace_if_exists")? {
        let message =
            format_args!("custom time function already set for hypertable \"{}\"", table.name);
        return Err(Error::of("42710", message).with_hint("Use replace_if_exists => true."));
    }
    let name = arguments
        .text("integer_now_func")?
        .ok_or_else(|| invalid_value("integer_now_func cannot be NULL"))?;
    let routine = find_routine(frame, &name, &[])?;
    let definition = &routine.definition;
    let integers =
        [PgType::INT2, PgType::INT4, PgType::INT8].map(|integer| RoutineType::Oid(integer.oid));
    if !integers.contains(&definition.result)
        || definition.returns_set
        || definition.attributes.volatility == RoutineVolatility::Volatile
    {
        return Err(invalid_value("invalid custom time function")
            .with_hint("It must be STABLE or IMMUTABLE, and return one integer."));
    }
    let change = DimensionChange::SetNowFunction(Some(routine.id));
    session.propose(Command::ChangeDimension { table: table.id, change }).await.map(drop)
}

/// Returns the function that tells the time of a table; `None` if its time is no integer.
pub(crate) fn find_clock<'a>(
    catalog: &'a Catalog,
    table: &Table,
) -> Result<Option<&'a Routine>, Error> {
    if !table.has_integer_time() {
        return Ok(None);
    }
    catalog.integer_clock(table.id).map(|(_, clock)| Some(clock)).ok_or_else(|| {
        Error::of(
            "42P17",
            format_args!("integer_now function not set on {}", catalog.describe_hypertable(table)),
        )
        .with_hint("Call set_integer_now_func for the hypertable first.")
    })
}

/// Reads an age of a table's rows: an interval, or a number for integer time.
pub(crate) fn read_age(
    frame: &Frame,
    table: &Table,
    arguments: &Arguments,
    name: &str,
) -> Result<Option<Span>, Error> {
    let Some(value) = arguments.get(name) else { return Ok(None) };
    if find_clock(&frame.snapshot.image.catalog, table)?.is_none() {
        return read_span(arguments, name);
    }
    let units = to_integer(value).ok_or_else(|| {
        invalid_value(format_args!("invalid value for parameter {name}"))
            .with_hint("Use an integer in the unit of the time column.")
    })?;
    Ok(Some(Span::of_units(units)))
}

/// Returns the present time of the table of a policy; `None` if the policy needs no integer time.
pub(super) async fn read_clock(session: &mut Session, job: &Job) -> Result<Option<i64>, Error> {
    let image = session.engine.catalog.image();
    let table = job.table.filter(|_| job.policy.is_some_and(|policy| policy.reads_time()));
    let Some(table) = table.and_then(|id| image.catalog.table(id)) else { return Ok(None) };
    let Some(clock) = find_clock(&image.catalog, table)? else { return Ok(None) };
    let now = run_as_owner(session, job, call_statement(clock, "")).await?;
    now.as_ref()
        .and_then(to_integer)
        .map(Some)
        .ok_or_else(|| Error::of("22004", format_args!("integer_now {clock} returned NULL")))
}

fn to_integer(value: &ScalarValue) -> Option<i64> {
    match value.try_as_str() {
        Some(text) => text?.trim().parse().ok(),
        None if value.data_type().is_integer() => {
            value.cast_to(&DataType::Int64).ok()?.try_into().ok()
        }
        None => None,
    }
}
