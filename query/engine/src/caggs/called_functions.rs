//! Ties continuous aggregates to the functions that quoted bodies call by name.
//!
//! Nothing depends on such a function, so it can be renamed or dropped, and another one can take its name. The catalog
//! therefore keeps their hashes. A view that misses one of them is not read, and DDL that would give it another one is refused.

use std::collections::BTreeSet;

use hypertide_meta::catalog::CaggAmendment;
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_system_catalog::routine_ddl::reachable_objects;

use super::fold::{amend_command, can_amend};
use crate::{
    Session,
    session::{Frame, bound_caggs::find_named_calls},
};

/// Records the functions that the continuous aggregates call now, unless they miss a recorded one.
pub(crate) async fn record_calls(session: &mut Session) -> Result<(), Error> {
    let frame = &session.frame().await?;
    for (view, recorded) in calling_views(frame) {
        let calls = find_named_calls(frame, view).await?;
        if calls != recorded && calls.is_superset(&recorded) {
            session.propose_implied(amend_command(view, CaggAmendment::AddCalls(calls))).await?;
        }
    }
    Ok(())
}

/// Refuses the changes since `before` if a continuous aggregate now calls another function.
pub(crate) async fn check_calls(session: &mut Session, before: &Frame) -> Result<(), Error> {
    let frame = &session.frame().await?;
    for (view, mut known) in calling_views(frame) {
        let Some(found) = before.snapshot.image.catalog.cagg(view) else { continue };
        known.extend(find_named_calls(before, view).await?);
        if !find_named_calls(frame, view).await?.is_subset(&known) {
            let message = format!(
                "cannot change the functions that continuous aggregate {} uses",
                found.view.header.name
            );
            return Err(Error::of("2BP01", message).with_hint(
                "Create a function with another name, and a new continuous aggregate.",
            ));
        }
    }
    Ok(())
}

/// Returns the continuous aggregates that may call functions of users, with their recorded calls.
fn calling_views(frame: &Frame) -> Vec<(TableId, BTreeSet<u64>)> {
    let catalog = &frame.snapshot.image.catalog;
    let views = catalog
        .caggs()
        .filter(|found| can_amend(frame) && !reachable_objects(catalog, found.view.id).is_empty());
    views.map(|found| (found.view.id, found.cagg.calls.clone())).collect()
}
