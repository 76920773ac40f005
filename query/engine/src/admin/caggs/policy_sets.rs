//! The functions of `timescaledb_experimental` that handle all policies of a continuous aggregate in one call.

use hypertide_meta::catalog::{Command, Job, JobChange, Policy, PolicyKind, Schedule, Table};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::pg_types::json;
use hypertide_system_catalog::{
    job_config::{config_object, procedure_name, schedule_interval, span_text, table_key},
    typed_row::cell_types::{Bool, Jsonb},
};
use serde_json::{Map, Value};

use super::{UNDEFINED_OBJECT, find_cagg, invalid_value};
use crate::{
    Session,
    admin::{
        descriptor::{
            AdminFunction, FunctionEffect,
            parameters::{Arguments, ParameterType as Type, flag, optional, required},
            result_shape::{OneValue, ValueSet},
            returning,
        },
        jobs::integer_time::read_age,
        policies::{check_policy, default_interval_ms},
    },
    session::Frame,
};

/// Time between the runs of a refresh policy that `add_policies` adds.
const REFRESH_INTERVAL_MS: u64 = 3_600_000;
const DUPLICATE_OBJECT: &str = "42710";

pub(crate) const ADD_POLICIES: AdminFunction = AdminFunction {
    name: "add_policies",
    summary: "Adds refresh, compression and retention policies to a continuous aggregate.",
    parameters: &[
        required("relation", Type::Regclass),
        flag("if_not_exists", false),
        optional("refresh_start_offset", Type::Interval),
        optional("refresh_end_offset", Type::Interval),
        optional("compress_after", Type::Interval),
        optional("drop_after", Type::Interval),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Bool>, add),
};

pub(crate) const ALTER_POLICIES: AdminFunction = AdminFunction {
    name: "alter_policies",
    summary: "Changes the ages in the policies of a continuous aggregate.",
    parameters: &[
        required("relation", Type::Regclass),
        flag("if_exists", false),
        optional("refresh_start_offset", Type::Interval),
        optional("refresh_end_offset", Type::Interval),
        optional("compress_after", Type::Interval),
        optional("drop_after", Type::Interval),
    ],
    body: returning!(OneValue<Bool>, alter),
    ..ADD_POLICIES
};

pub(crate) const REMOVE_POLICIES: AdminFunction = AdminFunction {
    name: "remove_policies",
    summary: "Removes the named policies of a continuous aggregate.",
    parameters: &[
        required("relation", Type::Regclass),
        flag("if_exists", false),
        optional("policy_names", Type::VariadicText),
    ],
    body: returning!(OneValue<Bool>, remove_named),
    ..ADD_POLICIES
};

pub(crate) const REMOVE_ALL_POLICIES: AdminFunction = AdminFunction {
    name: "remove_all_policies",
    summary: "Removes all policies of a continuous aggregate.",
    parameters: &[required("relation", Type::Regclass), flag("if_exists", false)],
    body: returning!(OneValue<Bool>, remove_all),
    ..ADD_POLICIES
};

pub(crate) const SHOW_POLICIES: AdminFunction = AdminFunction {
    name: "show_policies",
    summary: "Lists the policies of a continuous aggregate.",
    parameters: &[required("relation", Type::Regclass)],
    right: Right::Any,
    effect: FunctionEffect::Reads,
    body: returning!(ValueSet<Jsonb>, show),
};

/// Returns true if it has added a policy.
async fn add(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<bool, Error> {
    let (cagg, store) = find_cagg(frame, arguments, "relation")?;
    let mut commands = Vec::new();
    for policy in read_policies(frame, arguments)? {
        check_policy(&frame.snapshot.image.catalog, store, policy)?;
        let kind = policy.kind();
        if jobs_of(frame, store).any(|(_, known)| known.kind() == kind) {
            let name = &cagg.view.header.name;
            let message =
                format!("{kind} policy already exists for continuous aggregate \"{name}\"");
            skip_or_refuse(
                session,
                arguments.flag("if_not_exists")?,
                Error::of(DUPLICATE_OBJECT, message),
            )?;
            continue;
        }
        let every_ms = match kind {
            PolicyKind::Refresh => REFRESH_INTERVAL_MS,
            PolicyKind::Retention | PolicyKind::Compression | PolicyKind::Tiering => {
                default_interval_ms(store, kind)
            }
        };
        commands.push(Command::AddJob {
            table: store.id,
            owner: store.owner.clone(),
            policy,
            schedule: Schedule::new(every_ms, None),
            if_not_exists: false,
        });
    }
    propose_all(session, commands).await
}

/// Returns true if it has changed a policy.
async fn alter(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<bool, Error> {
    let (cagg, store) = find_cagg(frame, arguments, "relation")?;
    let name = &cagg.view.header.name;
    let mut commands = Vec::new();
    for given in read_policies(frame, arguments)? {
        let kind = given.kind();
        let jobs: Vec<_> =
            jobs_of(frame, store).filter(|(_, known)| known.kind() == kind).collect();
        match jobs.as_slice() {
            [] => skip_or_refuse(
                session,
                arguments.flag("if_exists")?,
                not_found(&format!("{kind} policy"), name),
            )?,
            [(job, old)] => {
                let policy = with_given_ages(*old, given);
                check_policy(&frame.snapshot.image.catalog, store, policy)?;
                commands.push(Command::AlterJob {
                    job: job.id,
                    changes: vec![JobChange::Policy(policy)],
                });
            }
            _ => {
                let message =
                    format_args!("continuous aggregate \"{name}\" has several {kind} policies");
                return Err(invalid_value(message).with_hint("Use alter_job."));
            }
        }
    }
    propose_all(session, commands).await
}

/// Returns true if it has removed a policy for every name.
async fn remove_named(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<bool, Error> {
    let (cagg, store) = find_cagg(frame, arguments, "relation")?;
    let names = arguments.texts("policy_names")?;
    let is_named =
        |policy: Policy, name: &String| name.eq_ignore_ascii_case(procedure_name(policy));
    let missing: Vec<_> = names
        .iter()
        .filter(|name| !jobs_of(frame, store).any(|(_, policy)| is_named(policy, name)))
        .collect();
    for name in &missing {
        let error = not_found(&format!("policy \"{name}\""), &cagg.view.header.name);
        skip_or_refuse(session, arguments.flag("if_exists")?, error)?;
    }
    let named = jobs_of(frame, store)
        .filter(|(_, policy)| names.iter().any(|name| is_named(*policy, name)));
    let commands = named.map(|(job, _)| Command::RemoveJob { job: job.id }).collect();
    Ok(propose_all(session, commands).await? && missing.is_empty())
}

/// Returns true if there was a policy, or if there need not be one.
async fn remove_all(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<bool, Error> {
    let (_, store) = find_cagg(frame, arguments, "relation")?;
    let if_exists = arguments.flag("if_exists")?;
    let commands =
        jobs_of(frame, store).map(|(job, _)| Command::RemoveJob { job: job.id }).collect();
    Ok(propose_all(session, commands).await? || if_exists)
}

async fn show(_: &Session, frame: &Frame, arguments: &Arguments) -> Result<Vec<String>, Error> {
    let (_, store) = find_cagg(frame, arguments, "relation")?;
    jobs_of(frame, store)
        .map(|(job, policy)| {
            Ok(json::canonical(&Value::Object(describe_policy(job, store, policy)).to_string())?)
        })
        .collect()
}

fn describe_policy(job: &Job, store: &Table, policy: Policy) -> Map<String, Value> {
    let kind = policy.kind();
    let mut shown = config_object(store, policy);
    shown.remove(table_key(kind));
    for key in ["start_offset", "end_offset"] {
        let offset = shown.remove(key);
        shown.extend(offset.map(|offset| (format!("refresh_{key}"), offset)));
    }
    let interval_key = match kind {
        PolicyKind::Refresh => "refresh_interval",
        PolicyKind::Compression => "compress_interval",
        PolicyKind::Tiering => "tiering_interval",
        PolicyKind::Retention => "retention_interval",
    };
    shown.insert(interval_key.to_owned(), span_text(schedule_interval(&job.schedule)).into());
    shown.insert("policy_name".to_owned(), procedure_name(policy).into());
    shown
}

/// Returns the policies for which a call gives an age.
fn read_policies(frame: &Frame, arguments: &Arguments) -> Result<Vec<Policy>, Error> {
    let (_, store) = find_cagg(frame, arguments, "relation")?;
    let age = |name| read_age(frame, store, arguments, name);
    let start_offset = age("refresh_start_offset")?;
    let end_offset = age("refresh_end_offset")?;
    let refresh = start_offset.or(end_offset).map(|_| Policy::Refresh {
        start_offset,
        end_offset,
        buckets_per_batch: None,
        max_batches_per_execution: None,
        refresh_newest_first: None,
    });
    let compression =
        age("compress_after")?.map(|compress_after| Policy::Compression { compress_after });
    let retention = age("drop_after")?.map(|drop_after| Policy::Retention { drop_after });
    Ok([refresh, compression, retention].into_iter().flatten().collect())
}

/// Returns a policy with the ages of another of its kind. A refresh policy keeps what that one lacks.
fn with_given_ages(mut policy: Policy, given: Policy) -> Policy {
    let (
        Policy::Refresh { start_offset, end_offset, .. },
        Policy::Refresh { start_offset: start, end_offset: end, .. },
    ) = (&mut policy, given)
    else {
        return given;
    };
    *start_offset = start.or(*start_offset);
    *end_offset = end.or(*end_offset);
    policy
}

fn jobs_of<'a>(frame: &'a Frame, store: &'a Table) -> impl Iterator<Item = (&'a Job, Policy)> {
    frame.snapshot.image.catalog.policies_of(store.id)
}

fn not_found(what: &str, cagg: &str) -> Error {
    Error::of(
        UNDEFINED_OBJECT,
        format_args!("{what} not found for continuous aggregate \"{cagg}\""),
    )
}

fn skip_or_refuse(session: &mut Session, skips: bool, error: Error) -> Result<(), Error> {
    if !skips {
        return Err(error);
    }
    session.notice("NOTICE", error.state.0, format!("{}, skipping", error.message));
    Ok(())
}

/// Proposes commands, and returns true if there are any.
async fn propose_all(session: &mut Session, commands: Vec<Command>) -> Result<bool, Error> {
    let has_any = !commands.is_empty();
    for command in commands {
        session.propose(command).await?;
    }
    Ok(has_any)
}
