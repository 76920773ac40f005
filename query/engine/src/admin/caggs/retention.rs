//! The part of a retention policy that concerns continuous aggregates: it chooses the expired chunks that may go, and folds them.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_meta::catalog::{Catalog, Policy, PolicyKind};
use hypertide_proto::{
    ids::{ChunkId, TableId},
    time::TimeRange,
};
use hypertide_runtime::Error;
use hypertide_system_catalog::views::caggs::{describe_ignored, ignoring_buckets};

use super::folding_drop::{bind_freezing, fold_before_drop, needed_folds, survey_drop};
use crate::{Session, caggs::newest_frame};

/// Classes of the SQLSTATEs that the rows of one chunk can cause.
const ROW_ERROR_CLASSES: [&str; 5] = ["22", "23", "53", "54", "P0"];

/// Leaves out the expired chunks that would freeze a bucket which has not expired whole.
pub(crate) async fn without_running_buckets(
    session: &mut Session,
    table: TableId,
    policy: Policy,
    integer_now: Option<i64>,
    mut chunks: Vec<ChunkId>,
) -> Result<Vec<ChunkId>, Error> {
    let frame = &newest_frame(session).await?;
    let catalog = &frame.snapshot.image.catalog;
    let now = chrono::Utc::now().timestamp_micros();
    let expired: BTreeSet<ChunkId> = chunks.iter().copied().collect();
    for cagg in bind_freezing(frame, table).await? {
        let is_integer =
            cagg.store.columns.columns.first().is_some_and(|bucket| bucket.column_type.integer());
        let edge = if let Policy::Retention { drop_after } = policy {
            integer_now
                .map_or_else(|| drop_after.before(now), |now| now.saturating_sub(drop_after.micros))
        } else if is_integer {
            catalog.chunks_of(table).map(|chunk| chunk.time().end()).fold(i64::MIN, Ord::max)
        } else {
            now
        };
        chunks.retain(|id| {
            catalog.chunk(*id).is_some_and(|chunk| {
                let buckets = cagg.query.grid.widen(chunk.time());
                let are_old = || {
                    catalog
                        .chunks_overlapping(table, &buckets)
                        .all(|other| expired.contains(&other.id))
                };
                buckets.end() <= edge && (policy.reads_time() || are_old())
            })
        });
    }
    Ok(chunks)
}

/// Folds expired chunks. Returns those that can be dropped, and the first error of the others.
pub(crate) async fn fold_expired(
    session: &mut Session,
    table: TableId,
    mut chunks: Vec<ChunkId>,
) -> Result<(Vec<ChunkId>, Option<Error>), Error> {
    let mut first_error = None;
    if try_fold(session, &chunks).await?.is_some() {
        let image = session.engine.catalog.image();
        let mut slices: BTreeMap<TimeRange, Vec<ChunkId>> = BTreeMap::new();
        for chunk in
            std::mem::take(&mut chunks).into_iter().filter_map(|id| image.catalog.chunk(id))
        {
            slices.entry(chunk.time()).or_default().push(chunk.id);
        }
        for mut slice in slices.into_values() {
            if let Some(error) = try_fold(session, &slice).await? {
                let image = session.engine.catalog.image();
                first_error.get_or_insert_with(|| name_unfolded(&image.catalog, &slice, &error));
                slice.retain(|id| needed_folds(&image.catalog, &[*id]).is_empty());
            }
            chunks.extend(slice);
        }
    }
    survey_drop(session, table, &chunks, false).await?;
    Ok((chunks, first_error))
}

/// Folds chunks, and returns the error that their rows cause. Fails with any other.
async fn try_fold(session: &mut Session, chunks: &[ChunkId]) -> Result<Option<Error>, Error> {
    match fold_before_drop(session, chunks).await {
        Err(error) if ROW_ERROR_CLASSES.iter().any(|class| error.state.0.starts_with(class)) => {
            Ok(Some(error))
        }
        result => result.map(|()| None),
    }
}

fn name_unfolded(catalog: &Catalog, slice: &[ChunkId], error: &Error) -> Error {
    let mut chunks = slice.iter().filter_map(|id| catalog.chunk(*id));
    let named = chunks.find_map(|chunk| {
        let freezing = || catalog.cagg(needed_folds(catalog, &[chunk.id]).first()?.0);
        let found = catalog.caggs_lacking(chunk).first().copied().or_else(freezing)?;
        Some(format!("chunk \"{}\" stays, because continuous aggregate \"{}\" cannot refresh its buckets: {}", chunk.name, found.view.header.name, error.message))
    });
    named.map_or_else(|| error.clone(), |message| Error::of(error.state.0, message))
}

/// Returns the warning for a run of a policy whose views have ignored changes.
pub(crate) fn warn_of_ignored(catalog: &Catalog, table: TableId, policy: Policy) -> Option<String> {
    let views: Vec<_> = match policy.kind() {
        PolicyKind::Refresh => catalog.cagg_stored_in(table).into_iter().collect(),
        PolicyKind::Retention => catalog.caggs_of(table).collect(),
        PolicyKind::Compression | PolicyKind::Tiering => return None,
    };
    views.into_iter().find_map(|found| {
        describe_ignored(
            &found.view.header.name,
            catalog.table(found.cagg.store)?,
            &ignoring_buckets(found.cagg),
        )
    })
}
