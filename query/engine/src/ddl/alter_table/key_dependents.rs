//! Views that rely on a primary key: they group by it, and select other columns of its table.
//!
//! The catalog does not record this dependency. The views that read the table are bound in a copy that lacks the key.

use std::sync::Arc;

use hypertide_distributed::snapshot::Snapshot;
use hypertide_meta::{
    Image,
    catalog::{AnyView, Command, IdCounts, LastIds, Reject, Table, TableChange},
};
use hypertide_proto::schema::Key;
use hypertide_runtime::Error;
use hypertide_sql::parser::fold;
use hypertide_system_catalog::view_query;
use sqlparser::ast::{AlterTableOperation, DropBehavior};

use crate::{
    Session,
    ddl::foreign_keys::drop_command,
    session::{Frame, plan_query},
};

/// SQLSTATE of a column that is neither grouped nor aggregated.
const GROUPING_ERROR: &str = "42803";

/// Returns the views that must be dropped with the primary key, if the `operations` drop that and the table `after` them has
/// no equivalent one. Without CASCADE, such a view is an error.
pub(super) async fn find_cascading<'a>(
    session: &mut Session,
    frame: &'a Frame,
    table: &Table,
    after: &Table,
    operations: &[AlterTableOperation],
) -> Result<Vec<AnyView<'a>>, Error> {
    let Some(key) = table.columns.keys.iter().find(|key| key.primary) else {
        return Ok(Vec::new());
    };
    let replaces =
        |new: &Key| new.primary && new.columns.iter().all(|name| key.columns.contains(name));
    let cascade = operations.iter().find_map(|operation| match operation {
        AlterTableOperation::DropConstraint { name, drop_behavior, .. }
            if fold(name) == key.name =>
        {
            Some(*drop_behavior == Some(DropBehavior::Cascade))
        }
        _ => None,
    });
    let Some(cascade) = cascade.filter(|_| !after.columns.keys.iter().any(replaces)) else {
        return Ok(Vec::new());
    };
    let without_key = frame_without(session, frame, table, key)?;
    let mut views = Vec::new();
    for view in frame.snapshot.image.catalog.dependent_views(&[table.id]) {
        if lacks_key(&without_key, view).await? && !lacks_key(frame, view).await? {
            views.push(view);
        }
    }
    if cascade || views.is_empty() {
        return Ok(views);
    }
    let object = format!("constraint {} on table {}", key.name, table.name);
    let dependents = views.iter().map(|view| view.relation.to_string()).collect();
    Err(Reject::HasDependents { object, dependents }.into())
}

fn frame_without(
    session: &Session,
    frame: &Frame,
    table: &Table,
    key: &Key,
) -> Result<Frame, Error> {
    let mut image = Image::clone(&frame.snapshot.image);
    let changes = vec![TableChange::DropConstraint { name: key.name.clone(), if_exists: false }];
    let command = Command::AlterTable { table: table.id, changes };
    let links = frame.snapshot.image.catalog.foreign_keys_to(table.id);
    for command in links.iter().map(drop_command).chain([command]) {
        image.catalog.stage(&command, LastIds::default(), IdCounts::default())?;
    }
    session.frame_of(Snapshot::newest_of(Arc::new(image)))
}

async fn lacks_key(frame: &Frame, view: AnyView<'_>) -> Result<bool, Error> {
    let definition = view_query::definition(&frame.snapshot.image.catalog, view)?;
    let frame = frame.for_server().with_stored_names();
    match plan_query::bind_defining_query(&frame, &definition.query, Vec::new()).await {
        Ok(_) => Ok(false),
        // Another fault of the view's text must not block the change of the table.
        Err(error) if error.state.0.starts_with("42") => Ok(error.state.0 == GROUPING_ERROR),
        Err(error) => Err(error),
    }
}
