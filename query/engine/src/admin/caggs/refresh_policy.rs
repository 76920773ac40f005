//! Refresh policies: the functions that add and remove them, and one run.

use hypertide_meta::catalog::{Catalog, Command, Policy, PolicyKind, Reject, Span, Table};
use hypertide_proto::{ids::TableId, time::TimeRange};
use hypertide_runtime::{Error, access::Right};
use hypertide_system_catalog::typed_row::cell_types::Int4;

use super::{UNDEFINED_OBJECT, find_cagg, invalid_value};
use crate::{
    Session,
    admin::{
        descriptor::{
            AdminFunction, FunctionEffect,
            parameters::{Arguments, ParameterType as Type, flag, optional, required},
            result_shape::{EmptyText, OneValue},
            returning,
        },
        jobs::integer_time::{find_clock, read_age},
        policies::add_policy,
    },
    caggs::{RefreshRequest, WindowRounding, refresh},
    session::Frame,
};

pub(crate) const ADD_CONTINUOUS_AGGREGATE_POLICY: AdminFunction = AdminFunction {
    name: "add_continuous_aggregate_policy",
    summary: "Adds a job that refreshes a continuous aggregate, and returns its id.",
    parameters: &[
        required("continuous_aggregate", Type::Regclass),
        required("start_offset", Type::Interval),
        required("end_offset", Type::Interval),
        required("schedule_interval", Type::Interval),
        flag("if_not_exists", false),
        optional("initial_start", Type::Timestamptz),
        optional("timezone", Type::Text),
        optional("include_tiered_data", Type::Boolean),
        optional("buckets_per_batch", Type::Integer),
        optional("max_batches_per_execution", Type::Integer),
        optional("refresh_newest_first", Type::Boolean),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, add),
};

pub(crate) const REMOVE_CONTINUOUS_AGGREGATE_POLICY: AdminFunction = AdminFunction {
    name: "remove_continuous_aggregate_policy",
    summary: "Removes the jobs that refresh a continuous aggregate.",
    parameters: &[
        required("continuous_aggregate", Type::Regclass),
        flag("if_not_exists", false),
        optional("if_exists", Type::Boolean),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, remove),
};

async fn add(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<i64, Error> {
    let (_, store) = find_cagg(frame, arguments, "continuous_aggregate")?;
    if let Some(missing) = ["start_offset", "end_offset"].iter().find(|name| !arguments.given(name))
    {
        return Err(invalid_value(format_args!("{missing} is missing"))
            .with_hint("Use NULL for an open end."));
    }
    if arguments.get("schedule_interval").is_none() {
        return Err(invalid_value("cannot use NULL schedule interval"));
    }
    let policy = Policy::Refresh {
        start_offset: read_age(frame, store, arguments, "start_offset")?,
        end_offset: read_age(frame, store, arguments, "end_offset")?,
        buckets_per_batch: read_count(arguments, "buckets_per_batch")?,
        max_batches_per_execution: read_count(arguments, "max_batches_per_execution")?,
        refresh_newest_first: arguments.bool("refresh_newest_first")?,
    };
    if arguments.bool("include_tiered_data")?.is_some() {
        let message = "include_tiered_data has no effect, because every refresh reads cold chunks";
        session.notice("NOTICE", "00000", message.to_owned());
    }
    add_policy(session, frame, arguments, store, policy).await
}

async fn remove(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<(), Error> {
    let (cagg, store) = find_cagg(frame, arguments, "continuous_aggregate")?;
    let policies = frame.snapshot.image.catalog.policies_of(store.id);
    let jobs: Vec<_> = policies
        .filter(|(_, policy)| policy.kind() == PolicyKind::Refresh)
        .map(|(job, _)| job.id)
        .collect();
    // `if_not_exists` is the older name of the same option.
    let if_exists = arguments.bool("if_exists")?.unwrap_or(arguments.flag("if_not_exists")?);
    if jobs.is_empty() {
        let message =
            format!("continuous aggregate policy not found for \"{}\"", cagg.view.header.name);
        if !if_exists {
            return Err(Error::of(UNDEFINED_OBJECT, message));
        }
        session.notice("NOTICE", UNDEFINED_OBJECT, format!("{message}, skipping"));
    }
    for job in jobs {
        session.propose(Command::RemoveJob { job }).await?;
    }
    Ok(())
}

fn read_count(arguments: &Arguments, name: &str) -> Result<Option<u32>, Error> {
    let convert = |count: i64| {
        let valid = i32::try_from(count).and_then(u32::try_from);
        valid.map_err(|_| {
            invalid_value(format_args!(
                "invalid {name} {count}: it must be between 0 and {}",
                i32::MAX
            ))
        })
    };
    arguments.int(name)?.map(convert).transpose()
}

/// Refuses a refresh policy whose window may lack a whole bucket.
pub(crate) fn check_refresh_window(
    catalog: &Catalog,
    store: &Table,
    policy: Policy,
) -> Result<(), Error> {
    let Policy::Refresh { start_offset, end_offset, .. } = policy else { return Ok(()) };
    let cagg = catalog.cagg_stored_in(store.id).ok_or(Reject::UnknownTable(store.id))?;
    if start_offset.or(end_offset).is_some() {
        find_clock(catalog, store)?;
    }
    let length = start_offset
        .zip(end_offset)
        .map(|(start, end)| start.nominal_micros() - end.nominal_micros());
    if length.is_some_and(|length| length < 2 * i128::from(cagg.cagg.bucket_width)) {
        return Err(invalid_value("policy refresh window too small")
            .with_detail("The window between the two offsets must span at least two buckets."));
    }
    Ok(())
}

/// Refreshes the window of a policy.
pub(crate) async fn run_refresh_policy(
    session: &mut Session,
    store: TableId,
    policy: Policy,
    integer_now: Option<i64>,
) -> Result<(), Error> {
    let Policy::Refresh {
        start_offset,
        end_offset,
        buckets_per_batch,
        max_batches_per_execution,
        refresh_newest_first,
    } = policy
    else {
        unreachable!("the caller has tested the kind of the policy")
    };
    let image = session.engine.catalog.image();
    let cagg = image.catalog.cagg_stored_in(store).ok_or(Reject::UnknownTable(store))?;
    let now = chrono::Utc::now().timestamp_micros();
    let edge = |age: Span| {
        integer_now.map_or_else(|| age.before(now), |now| now.saturating_sub(age.micros))
    };
    let start = start_offset.map_or(i64::MIN, edge);
    let end = end_offset.map_or(i64::MAX, edge);
    // Offsets in months and in days can cross in a short month.
    let Some(window) = TimeRange::new(start, end) else { return Ok(()) };
    let request = RefreshRequest {
        buckets_per_batch,
        batches_max: max_batches_per_execution,
        newest_first: refresh_newest_first.unwrap_or(true),
        ..RefreshRequest::of(window, WindowRounding::Down)
    };
    refresh(session, cagg.view.id, &request).await.map(drop)
}
