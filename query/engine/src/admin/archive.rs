//! Functions of backups, the archive and cold chunks. The leader does the work, and goes on if a statement that
//! waits for it is cancelled.

use std::time::{Duration, Instant};

use hypertide_archive::Location;
use hypertide_meta::catalog::{
    Archive, ArchiveChange, ArchivePhase, ArchiveSettings, Catalog, Command, PolicyKind,
};
use hypertide_runtime::{Error, access::Right};
use hypertide_system_catalog::{typed_row::cell_types::TimestampTz, views::to_micros};

use super::{
    chunks::hypertable,
    descriptor::{
        AdminFunction, FunctionEffect,
        parameters::{Arguments, ParameterType as Type, optional, required},
        result_shape::{EmptyText, OneValue},
        returning,
    },
    jobs::schedule::read_span,
    move_chunk::chunk_of,
};
use crate::{Session, session::Frame};

const HOUR_MS: u64 = 3600 * 1000;
const KEEP_DEFAULT_MS: u64 = 7 * 24 * HOUR_MS;
const EVERY_DEFAULT_MS: u64 = 60_000;
/// Number of failed rounds after which a wait for the archive ends.
const FAILURES_MAX: u32 = 3;
/// Time after which a wait for a chunk ends, if the work on chunks keeps failing.
const FAILING_MAX: Duration = Duration::from_secs(20);
const LOOK_DELAY: Duration = Duration::from_millis(100);

pub(super) const ARCHIVE_START: AdminFunction = AdminFunction {
    name: "hypertide_archive_start",
    summary: "Starts the archive in a folder or at s3://bucket/prefix, or changes its times.",
    parameters: &[
        optional("location", Type::Text),
        optional("keep", Type::Interval),
        optional("every", Type::Interval),
    ],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, start),
};

pub(super) const ARCHIVE_SYNC: AdminFunction = AdminFunction {
    name: "hypertide_archive_sync",
    summary: "Waits until all commits so far can be restored, and returns the newest restorable time.",
    parameters: &[],
    body: returning!(OneValue<TimestampTz>, sync),
    ..ARCHIVE_START
};

pub(super) const ARCHIVE_STOP: AdminFunction = AdminFunction {
    name: "hypertide_archive_stop",
    summary: "Stops the archive, and deletes none of its objects.",
    body: returning!(EmptyText, stop),
    ..ARCHIVE_SYNC
};

pub(super) const TIER_CHUNK: AdminFunction = AdminFunction {
    name: "tier_chunk",
    summary: "Moves the rows of a chunk to the archive, in the background.",
    parameters: &[required("chunk", Type::Regclass)],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, tier),
};

pub(super) const UNTIER_CHUNK: AdminFunction = AdminFunction {
    name: "untier_chunk",
    summary: "Brings the rows of a cold chunk back to the disks.",
    body: returning!(EmptyText, untier),
    ..TIER_CHUNK
};

pub(super) const DISABLE_TIERING: AdminFunction = AdminFunction {
    name: "disable_tiering",
    summary: "Removes the tiering policy of a hypertable that has no cold chunks.",
    parameters: &[required("hypertable", Type::Regclass)],
    body: returning!(EmptyText, disable),
    ..TIER_CHUNK
};

pub(super) const RECORD_BACKUP: AdminFunction = AdminFunction {
    name: "hypertide_record_backup",
    summary: "Notes for monitoring that a backup of the whole cluster has just been completed.",
    right: Right::Read,
    body: returning!(EmptyText, record_backup),
    ..ARCHIVE_SYNC
};

async fn record_backup(session: &mut Session, _: &Frame, _: &Arguments) -> Result<(), Error> {
    session.propose(Command::RecordBackup).await.map(drop)
}

async fn start(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<(), Error> {
    let running = frame.snapshot.image.catalog.own_archive().map(|own| &own.settings);
    let location = arguments.text("location")?.or(running.map(|own| own.location.clone()));
    let location: Location =
        location.unwrap_or_default().parse().map_err(|error| Error::of("22023", error))?;
    if matches!(&location, Location::Folder(path) if path.is_relative()) {
        return Err(Error::of("22023", "the folder of an archive needs an absolute path"));
    }
    let read_ms = |name, default, most: u64, most_text| {
        let Some(span) = read_span(arguments, name)? else { return Ok(default) };
        let ms = u64::try_from(span.nominal_micros() / 1000)
            .ok()
            .filter(|ms| (1000..=most).contains(ms));
        ms.ok_or_else(|| {
            Error::of("22023", format_args!("\"{name}\" must be between 1 second and {most_text}"))
        })
    };
    let settings = ArchiveSettings {
        location: location.to_string(),
        keep_ms: read_ms(
            "keep",
            running.map_or(KEEP_DEFAULT_MS, |own| own.keep_ms),
            36_525 * 24 * HOUR_MS,
            "100 years",
        )?,
        every_ms: read_ms(
            "every",
            running.map_or(EVERY_DEFAULT_MS, |own| own.every_ms),
            HOUR_MS,
            "1 hour",
        )?,
    };
    change(session, ArchiveChange::Start(settings)).await?;
    let refusal = |_: &Catalog, archive: &Archive| match archive.phase {
        ArchivePhase::Starting => archive.error.clone().filter(|_| archive.failures > 0).map(Some),
        ArchivePhase::Running | ArchivePhase::Restoring => Some(None),
    };
    let Some(cause) = wait_for(session, refusal).await? else { return Ok(()) };
    change(session, ArchiveChange::Stop).await?;
    Err(Error::of("58030", format_args!("cannot start the archive: {cause}")))
}

async fn sync(session: &mut Session, _: &Frame, _: &Arguments) -> Result<i64, Error> {
    change(session, ArchiveChange::Hurry).await?;
    let index = session.last_index();
    let outcome = |_: &Catalog, archive: &Archive| match archive.timeline.newest() {
        Some(newest) if index <= newest.index => Some(Ok(to_micros(newest.time_ms))),
        _ => archive
            .error
            .as_ref()
            .filter(|_| archive.failures >= FAILURES_MAX)
            .map(|cause| Err(failed(cause))),
    };
    wait_for(session, outcome).await?
}

async fn stop(session: &mut Session, _: &Frame, _: &Arguments) -> Result<(), Error> {
    change(session, ArchiveChange::Stop).await
}

async fn tier(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<(), Error> {
    change(session, ArchiveChange::Tier(vec![chunk_of(frame, arguments)?.id], true)).await
}

async fn untier(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<(), Error> {
    let chunk = chunk_of(frame, arguments)?.id;
    change(session, ArchiveChange::Tier(vec![chunk], false)).await?;
    let began = Instant::now();
    let outcome = |catalog: &Catalog, archive: &Archive| match catalog.tiering(chunk) {
        None => Some(Ok(())),
        Some(own) if own.up_to.is_some() => {
            Some(Err(Error::of("40001", "the chunk was tiered again concurrently")))
        }
        Some(_) => archive
            .chunk_error
            .as_ref()
            .filter(|_| began.elapsed() > FAILING_MAX)
            .map(|cause| Err(failed(cause))),
    };
    wait_for(session, outcome).await?
}

async fn disable(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<(), Error> {
    let (table, catalog) =
        (hypertable(session, frame, arguments, "hypertable")?, &frame.snapshot.image.catalog);
    if catalog.chunks_of(table.id).any(|chunk| catalog.tiering(chunk.id).is_some()) {
        return Err(Error::of(
            "55000",
            format_args!("{} has tiered chunks", catalog.describe_hypertable(&table)),
        )
        .with_hint("Call remove_tiering_policy, and untier_chunk for each of them."));
    }
    let job = catalog
        .policies_of(table.id)
        .find(|(_, policy)| policy.kind() == PolicyKind::Tiering)
        .map(|(job, _)| job.id);
    match job {
        Some(job) => session.propose(Command::RemoveJob { job }).await.map(drop),
        None => Ok(()),
    }
}

async fn change(session: &mut Session, change: ArchiveChange) -> Result<(), Error> {
    session.propose(Command::ChangeArchive(Box::new(change))).await.map(drop)
}

/// Looks at the catalog until there is an outcome.
async fn wait_for<T>(
    session: &mut Session,
    outcome: impl Fn(&Catalog, &Archive) -> Option<T>,
) -> Result<T, Error> {
    let deadline = session.deadline();
    while Instant::now() < deadline {
        let image = session.engine.catalog.barrier(session.commit_deadline()).await?;
        let archive = image
            .catalog
            .own_archive()
            .ok_or_else(|| Error::of("55000", "the archive was stopped"))?;
        if let Some(outcome) = outcome(&image.catalog, archive) {
            return Ok(outcome);
        }
        tokio::time::sleep(LOOK_DELAY).await;
    }
    Err(Error::of(
        "57014",
        "timed out waiting for the archive; the work continues in the background",
    ))
}

fn failed(cause: &str) -> Error {
    Error::of("58030", cause).with_hint("The cluster keeps trying in the background.")
}
