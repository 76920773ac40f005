//! Functions that add and remove policies. [`super::jobs`] changes and runs their jobs.

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{
    Catalog, Command, Outcome, Policy, PolicyKind, Rule, Schedule, Span, Table,
};
use hypertide_runtime::{Error, access::Right};
use hypertide_system_catalog::{
    job_config::in_days,
    typed_row::{
        cell_types::{Bool, Int4},
        signed,
    },
};

use super::{
    chunks::hypertable,
    descriptor::{
        AdminFunction, FunctionEffect,
        parameters::{Arguments, ParameterType as Type, flag, optional, required},
        result_shape::{EmptyText, OneValue},
        returning,
    },
    jobs::{
        integer_time::{find_clock, read_age},
        schedule::{read_schedule, read_span},
    },
};
use crate::{Session, session::Frame};

const DAY_MS: u64 = 24 * 3600 * 1000;
const DUPLICATE_OBJECT: &str = "42710";
const INVALID_PARAMETER_VALUE: &str = "22023";
const UNDEFINED_OBJECT: &str = "42704";

pub(super) const ADD_RETENTION_POLICY: AdminFunction = AdminFunction {
    name: "add_retention_policy",
    summary: "Adds a job that drops old chunks, and returns its id.",
    parameters: &[
        required("relation", Type::Regclass),
        optional("drop_after", Type::Interval),
        flag("if_not_exists", false),
        optional("schedule_interval", Type::Interval),
        optional("initial_start", Type::Timestamptz),
        optional("timezone", Type::Text),
        optional("drop_created_before", Type::Interval),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, add, &RETENTION),
};

pub(super) const REMOVE_RETENTION_POLICY: AdminFunction = AdminFunction {
    name: "remove_retention_policy",
    summary: "Removes the job that drops old chunks of a hypertable.",
    parameters: &[required("relation", Type::Regclass), flag("if_exists", false)],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, remove_retention),
};

pub(super) const ADD_COMPRESSION_POLICY: AdminFunction = AdminFunction {
    name: "add_compression_policy",
    summary: "Adds a job that compresses old chunks, and returns its id.",
    parameters: &[
        required("hypertable", Type::Regclass),
        optional("compress_after", Type::Interval),
        flag("if_not_exists", false),
        optional("schedule_interval", Type::Interval),
        optional("initial_start", Type::Timestamptz),
        optional("timezone", Type::Text),
        optional("compress_created_before", Type::Interval),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, add, &COMPRESSION),
};

pub(super) const REMOVE_COMPRESSION_POLICY: AdminFunction = AdminFunction {
    name: "remove_compression_policy",
    summary: "Removes the job that compresses old chunks of a hypertable.",
    parameters: &[required("hypertable", Type::Regclass), flag("if_exists", false)],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Bool>, remove, &COMPRESSION),
};

pub(super) const ADD_COLUMNSTORE_POLICY: AdminFunction = AdminFunction {
    name: "add_columnstore_policy",
    parameters: &[
        required("hypertable", Type::Regclass),
        optional("after", Type::Interval),
        flag("if_not_exists", false),
        optional("schedule_interval", Type::Interval),
        optional("initial_start", Type::Timestamptz),
        optional("timezone", Type::Text),
        optional("created_before", Type::Interval),
    ],
    body: returning!(OneValue<Int4>, add, &COLUMNSTORE),
    ..ADD_COMPRESSION_POLICY
};

pub(super) const REMOVE_COLUMNSTORE_POLICY: AdminFunction =
    AdminFunction { name: "remove_columnstore_policy", ..REMOVE_COMPRESSION_POLICY };

pub(super) const ADD_TIERING_POLICY: AdminFunction = AdminFunction {
    name: "add_tiering_policy",
    summary: "Adds a job that moves the rows of old chunks to the archive, and returns its id.",
    parameters: &[
        required("hypertable", Type::Regclass),
        required("move_after", Type::Interval),
        flag("if_not_exists", false),
        optional("schedule_interval", Type::Interval),
        optional("initial_start", Type::Timestamptz),
        optional("timezone", Type::Text),
    ],
    body: returning!(OneValue<Int4>, add, &TIERING),
    ..ADD_COMPRESSION_POLICY
};

pub(super) const REMOVE_TIERING_POLICY: AdminFunction = AdminFunction {
    name: "remove_tiering_policy",
    summary: "Removes the job that tiers old chunks of a hypertable. Cold chunks stay cold.",
    body: returning!(OneValue<Bool>, remove, &TIERING),
    ..REMOVE_COMPRESSION_POLICY
};

/// A kind of policy for old chunks, with the names that its functions give to their parameters.
pub(super) struct ChunkPolicyForm {
    kind: PolicyKind,
    table: &'static str,
    /// The age of a chunk's rows.
    after: &'static str,
    /// The age of the chunk itself.
    created: &'static str,
    by_rows: fn(Span) -> Policy,
    /// `None` if there is no such policy, and no parameter for it.
    by_creation: Option<fn(Span) -> Policy>,
}

pub(super) const RETENTION: ChunkPolicyForm = ChunkPolicyForm {
    kind: PolicyKind::Retention,
    table: "relation",
    after: "drop_after",
    created: "drop_created_before",
    by_rows: |drop_after| Policy::Retention { drop_after },
    by_creation: Some(|created_before| Policy::RetentionByCreation { created_before }),
};

pub(super) const COMPRESSION: ChunkPolicyForm = ChunkPolicyForm {
    kind: PolicyKind::Compression,
    table: "hypertable",
    after: "compress_after",
    created: "compress_created_before",
    by_rows: |compress_after| Policy::Compression { compress_after },
    by_creation: Some(|created_before| Policy::CompressionByCreation { created_before }),
};

pub(super) const TIERING: ChunkPolicyForm = ChunkPolicyForm {
    kind: PolicyKind::Tiering,
    after: "move_after",
    by_rows: |move_after| Policy::Tiering { move_after },
    by_creation: None,
    ..COMPRESSION
};

const COLUMNSTORE: ChunkPolicyForm =
    ChunkPolicyForm { after: "after", created: "created_before", ..COMPRESSION };

impl ChunkPolicyForm {
    /// Makes the policy of the one age that `read_age` finds by its name.
    pub(super) fn read_policy(
        &self,
        mut read_age: impl FnMut(&str) -> Result<Option<Span>, Error>,
    ) -> Result<Policy, Error> {
        let Self { after, created, .. } = self;
        let Some(by_creation) = self.by_creation else {
            return read_age(after)?.map(self.by_rows).ok_or_else(|| {
                Error::of(INVALID_PARAMETER_VALUE, format_args!("need to specify \"{after}\""))
            });
        };
        match (read_age(after)?, read_age(created)?) {
            (Some(age), None) => Ok((self.by_rows)(age)),
            (None, Some(age)) => Ok(by_creation(age)),
            _ => Err(Error::of(
                INVALID_PARAMETER_VALUE,
                format_args!("need to specify one of \"{after}\" or \"{created}\""),
            )),
        }
    }
}

/// Adds a policy for old chunks.
async fn add(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    form: &ChunkPolicyForm,
) -> Result<i64, Error> {
    let table = hypertable(session, frame, arguments, form.table)?;
    // TimescaleDB accepts this, so the schemas of applications contain it.
    let lacks_clock = form.kind == PolicyKind::Compression
        && matches!(arguments.get(form.after), Some(ScalarValue::IntervalMonthDayNano(_)))
        && find_clock(&frame.snapshot.image.catalog, &table).is_err();
    let mut policy = form.read_policy(|name| match name == form.created || lacks_clock {
        true => read_span(arguments, name),
        false => read_age(frame, &table, arguments, name),
    })?;
    if lacks_clock && let Policy::Compression { compress_after: created_before } = policy {
        let message = format!("an interval on integer time counts as {}", form.created);
        session.notice("WARNING", "01000", message);
        policy = Policy::CompressionByCreation { created_before };
    }
    if form.kind == PolicyKind::Tiering && frame.snapshot.image.catalog.own_archive().is_none() {
        session.notice(
            "WARNING",
            "01000",
            "the policy fails until the cluster has an archive; run \"hypertide archive start\"",
        );
    }
    add_policy(session, frame, arguments, &table, policy).await
}

/// Adds a policy with the arguments `if_not_exists`, `schedule_interval`, `initial_start` and `timezone`. Returns the id of
/// its job, or -1 if there was one already.
pub(crate) async fn add_policy(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    table: &Table,
    policy: Policy,
) -> Result<i64, Error> {
    let catalog = &frame.snapshot.image.catalog;
    check_policy(catalog, table, policy)?;
    let kind = policy.kind();
    let command = Command::AddJob {
        table: table.id,
        owner: table.owner.clone(),
        policy,
        schedule: read_schedule(session, arguments, policy, default_interval_ms(table, kind))?,
        if_not_exists: arguments.flag("if_not_exists")?,
    };
    let Outcome::Job(job, is_new) = session.propose(command).await? else {
        return Err(Error::of("XX000", "unexpected reply from the catalog: no job"));
    };
    if is_new {
        return Ok(signed(job.id.0));
    }
    let message = format!(
        "{kind} policy already exists for {}, skipping",
        catalog.describe_hypertable(table)
    );
    let severity = if job.policy.is_some_and(|known| known.is_equivalent(policy)) {
        "NOTICE"
    } else {
        "WARNING"
    };
    session.notice(severity, DUPLICATE_OBJECT, message);
    Ok(-1)
}

/// Adds the compression policy of `CREATE TABLE … WITH (tsdb.hypertable)`, whose age is the chunk interval.
pub(crate) async fn add_default_columnstore_policy(
    session: &mut Session,
    table: &Table,
) -> Result<(), Error> {
    let Some(interval) = chunk_interval_micros(table) else {
        let message = format!(
            "hypertable \"{}\" has integer time and gets no columnstore policy; add one with created_before",
            table.name
        );
        session.notice("NOTICE", "00000", message);
        return Ok(());
    };
    let command = Command::AddJob {
        table: table.id,
        owner: table.owner.clone(),
        policy: Policy::Compression { compress_after: in_days(interval) },
        schedule: Schedule::new(default_interval_ms(table, PolicyKind::Compression), None),
        if_not_exists: true,
    };
    session.propose(command).await.map(drop)
}

/// Refuses a policy that does not suit its table.
pub(crate) fn check_policy(catalog: &Catalog, table: &Table, policy: Policy) -> Result<(), Error> {
    match policy {
        Policy::Retention { .. } | Policy::Compression { .. } | Policy::Tiering { .. } => {
            find_clock(catalog, table).map(drop)
        }
        Policy::RetentionByCreation { .. } if catalog.cagg_stored_in(table.id).is_some() => {
            Err(Error::unsupported("drop_created_before for a continuous aggregate"))
        }
        Policy::RetentionByCreation { .. } | Policy::CompressionByCreation { .. } => Ok(()),
        Policy::Refresh { .. } => super::caggs::check_refresh_window(catalog, table, policy),
    }
}

/// Removes a policy for old chunks; returns true if there was one.
async fn remove(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    form: &ChunkPolicyForm,
) -> Result<bool, Error> {
    let table = hypertable(session, frame, arguments, form.table)?;
    let catalog = &frame.snapshot.image.catalog;
    let found = catalog.policies_of(table.id).find(|(_, policy)| policy.kind() == form.kind);
    let Some(job) = found.map(|(job, _)| job.id) else {
        let message =
            format!("{} policy not found for {}", form.kind, catalog.describe_hypertable(&table));
        if arguments.flag("if_exists")? {
            session.notice("NOTICE", UNDEFINED_OBJECT, format!("{message}, skipping"));
            return Ok(false);
        }
        return Err(Error::of(UNDEFINED_OBJECT, message));
    };
    session.propose(Command::RemoveJob { job }).await?;
    Ok(true)
}

/// `remove_retention_policy`, which has no result, as in TimescaleDB.
async fn remove_retention(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<(), Error> {
    remove(session, frame, arguments, &RETENTION).await.map(drop)
}

/// Returns the default time between runs. Compression runs twice a day, or twice in a shorter chunk interval.
pub(super) fn default_interval_ms(table: &Table, kind: PolicyKind) -> u64 {
    match (kind, chunk_interval_micros(table)) {
        (PolicyKind::Tiering, _) => DAY_MS / 24,
        (PolicyKind::Compression, Some(micros)) => {
            (micros.unsigned_abs() / 1000 / 2).clamp(1, DAY_MS / 2)
        }
        (PolicyKind::Compression, None) | (PolicyKind::Retention | PolicyKind::Refresh, _) => {
            DAY_MS
        }
    }
}

/// Returns the width of new time slices; `None` for integer time.
pub(super) fn chunk_interval_micros(table: &Table) -> Option<i64> {
    let time = table.hypertable()?.dimensions.first()?;
    let Rule::Time { interval, .. } = time.rule else { return None };
    (!table.has_integer_time()).then_some(interval)
}
