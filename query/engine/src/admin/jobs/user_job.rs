//! `add_job`, and the arguments of `alter_job` that concern the call of a user's job.

use std::sync::Arc;

use hypertide_meta::catalog::{Catalog, Command, JobCall, JobChange, Outcome, Routine, Schedule};
use hypertide_proto::{
    ids::TableId,
    routine::{RoutineKind, RoutineType},
};
use hypertide_runtime::{
    Error,
    access::{Right, Rights},
};
use hypertide_sql::{
    parser::regclass,
    pg_types::{json, pg_type::PgType},
};
use hypertide_system_catalog::{
    job_config::{config_literal, routine_name},
    typed_row::{cell_types::Int4, signed},
    user_routines::routine_of_oid,
};

use super::{
    alter::read_job_name,
    config::read_config,
    invalid_value,
    schedule::{read_interval, read_timezone, to_ms},
};
use crate::{
    Session,
    admin::descriptor::{
        AdminFunction, FunctionEffect,
        parameters::{Arguments, ParameterType as Type, flag, optional, required},
        result_shape::OneValue,
        returning,
    },
    session::{
        Frame,
        routine_code::{CodeLanguage, RoutineCode},
    },
};

/// Greatest size of a configuration. Every run writes it to the catalog again.
const CONFIG_BYTES_MAX: usize = 64 << 10;

pub(crate) const ADD_JOB: AdminFunction = AdminFunction {
    name: "add_job",
    summary: "Adds a job that calls a procedure or function on a schedule, and returns its id.",
    parameters: &[
        required("proc", Type::Regproc),
        required("schedule_interval", Type::Interval),
        optional("config", Type::Jsonb),
        optional("initial_start", Type::Timestamptz),
        flag("scheduled", true),
        optional("check_config", Type::Regproc),
        flag("fixed_schedule", true),
        optional("timezone", Type::Text),
        optional("job_name", Type::Text),
        optional("owner", Type::Name),
    ],
    right: Right::Any,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, add_job),
};

async fn add_job(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<i64, Error> {
    let owner = arguments.text("owner")?.unwrap_or_else(|| session.current_user().to_owned());
    frame.rights.check_member(&owner)?;
    let name = arguments
        .text("proc")?
        .ok_or_else(|| invalid_value("function or procedure cannot be NULL"))?;
    let routine =
        find_routine(frame, &name, &[(PgType::INT4, "integer"), (PgType::JSONB, "jsonb")])?;
    let call = JobCall {
        routine: routine.id,
        config: arguments.text("config")?.as_deref().map(stored_config).transpose()?,
        check: arguments
            .text("check_config")?
            .map(|name| find_check(frame, &name))
            .transpose()?
            .flatten(),
    };
    let (every_ms, months) = read_interval(arguments)?
        .ok_or_else(|| invalid_value("schedule interval cannot be NULL"))?;
    let mut schedule = Schedule::new(every_ms, arguments.timestamp("initial_start")?.map(to_ms));
    schedule.options.months = months;
    schedule.options.timezone = read_timezone(arguments)?;
    schedule.options.is_paused = !arguments.flag("scheduled")?;
    schedule.options.is_drifting = !arguments.flag("fixed_schedule")?;
    schedule.options.name = read_job_name(arguments)?;
    // A restore turns this off: the owner may have lost a right since, and the check may need its search path.
    if session.settings.on("check_function_bodies") {
        Rights::of_name(&frame.snapshot.image, &owner).check_execute(&routine)?;
        run_check(session, &frame.snapshot.image.catalog, &call, &owner).await?;
    }
    match session.propose(Command::AddRoutineJob { call: Box::new(call), owner, schedule }).await? {
        Outcome::Job(job, _) => Ok(signed(job.id.0)),
        _ => Err(Error::of("XX000", "unexpected reply from the catalog: no job")),
    }
}

/// Reads and checks `config`, `config_merge` and `check_config`.
pub(super) async fn call_changes(
    session: &mut Session,
    frame: &Frame,
    mut call: JobCall,
    owner: &str,
    arguments: &Arguments,
) -> Result<Vec<JobChange>, Error> {
    let mut changes = Vec::new();
    if let Some(text) = read_config(arguments, call.config.as_deref())? {
        changes.push(JobChange::Config(call.config.insert(stored_config(&text)?).clone()));
    }
    if let Some(name) = arguments.text("check_config")? {
        call.check = find_check(frame, &name)?;
        changes.push(JobChange::Check(call.check));
    }
    if !changes.is_empty() {
        let image = session.engine.catalog.image();
        run_check(session, &image.catalog, &call, owner).await?;
    }
    Ok(changes)
}

fn stored_config(text: &str) -> Result<String, Error> {
    let text = json::canonical(text)?;
    if text.len() > CONFIG_BYTES_MAX {
        return Err(Error::of(
            "54000",
            format_args!("config is larger than {CONFIG_BYTES_MAX} bytes"),
        )
        .with_hint("Keep large settings in a table."));
    }
    Ok(text)
}

/// Finds the routine for `check_config`. As for any `regproc`, 0 and `-` stand for none.
fn find_check(frame: &Frame, name: &str) -> Result<Option<TableId>, Error> {
    match name {
        "0" | "-" => Ok(None),
        _ => Ok(Some(find_routine(frame, name, &[(PgType::JSONB, "jsonb")])?.id)),
    }
}

/// Finds a routine with inputs of these types, by its name or OID. The current role must be allowed to execute it.
pub(in crate::admin) fn find_routine(
    frame: &Frame,
    text: &str,
    inputs: &[(PgType, &str)],
) -> Result<Routine, Error> {
    let image = &frame.snapshot.image;
    let routines = frame.user_routines();
    let named = match text.parse() {
        Ok(oid) => routine_of_oid(&image.catalog, oid).into_iter().collect(),
        Err(_) => {
            let (schema, name) = regclass(text)?;
            routines.named(schema.as_deref(), &name)
        }
    };
    let wanted = || inputs.iter().map(|(pg_type, _)| RoutineType::Oid(pg_type.oid));
    let Some(routine) =
        named.into_iter().find(|routine| routine.definition.input_types().eq(wanted()))
    else {
        let names: Vec<_> = inputs.iter().map(|(_, name)| *name).collect();
        return Err(Error::of(
            "42883",
            format_args!("function or procedure {text}({}) does not exist", names.join(", ")),
        ));
    };
    frame.rights.check_execute(routine)?;
    Ok(routine.clone())
}

/// Returns the statement that calls a routine with the text of its arguments.
pub(super) fn call_statement(routine: &Routine, arguments: &str) -> String {
    let verb = match routine.definition.kind {
        RoutineKind::Function | RoutineKind::Aggregate => "SELECT",
        RoutineKind::Procedure => "CALL",
    };
    format!("{verb} {}({arguments})", routine_name(routine))
}

/// Calls the routine that checks a configuration, in the caller's transaction but with the rights of the job's owner.
async fn run_check(
    session: &mut Session,
    catalog: &Catalog,
    call: &JobCall,
    owner: &str,
) -> Result<(), Error> {
    let Some(check) = call.check else { return Ok(()) };
    let check = catalog
        .routine(check)
        .ok_or_else(|| Error::of("42883", "the routine of check_config was dropped"))?;
    let code = Arc::new(RoutineCode {
        name: "check_config".to_owned(),
        signature: "check_config".to_owned(),
        language: CodeLanguage::Sql,
        body: call_statement(check, &config_literal(call)),
        is_volatile: true,
        definer: Some(owner.to_owned()),
        ..RoutineCode::default()
    });
    Box::pin(session.call_function(&code, Vec::new())).await.map(drop)
}
