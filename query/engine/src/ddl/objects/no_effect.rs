//! Statements of PostgreSQL's dumps that change no answer. They succeed, and say that nothing is stored.
//!
//! A dump turns notices off, so the loss of a user's definition is a warning.

use hypertide_runtime::Error;
use hypertide_sql::parser::definition::object::AlteredName;
use sqlparser::ast::ObjectName;

use super::{extension, index, note, skip_missing};
use crate::{
    Session,
    session::{Frame, resolve_table::find_relation},
};

/// Runs COMMENT ON EXTENSION.
pub(super) fn comment_on_extension(
    session: &mut Session,
    frame: &Frame,
    name: &str,
) -> Result<(), Error> {
    extension::find_installed(frame, name)?;
    note(session, "COMMENT ON EXTENSION has no effect: the comment says what Hypertide has of it");
    Ok(())
}

/// Runs COMMENT ON ROLE.
pub(super) fn comment_on_role(
    session: &mut Session,
    frame: &Frame,
    name: &str,
) -> Result<(), Error> {
    if frame.snapshot.image.catalog.role_id(name).is_none() {
        return Err(Error::of("42704", format_args!("role \"{name}\" does not exist")));
    }
    warn(session, "comments on roles are not kept");
    Ok(())
}

/// Runs a statement about extended statistics. Only CREATE names a table.
pub(super) fn skip_statistics(
    session: &mut Session,
    frame: &Frame,
    table: Option<&ObjectName>,
) -> Result<(), Error> {
    if let Some(table) = table {
        find_relation(&frame.snapshot.image, table, &frame.path)?;
    }
    warn(session, "extended statistics are not kept: the planner does not use them");
    Ok(())
}

/// Runs ALTER INDEX … SET STATISTICS.
pub(super) fn skip_target(
    session: &mut Session,
    frame: &Frame,
    altered: &AlteredName,
) -> Result<(), Error> {
    if let Err(error) = index::find(frame, &altered.name) {
        return skip_missing(session, error, altered.if_exists);
    }
    warn(session, "statistics targets of indexes are not kept: the planner does not use them");
    Ok(())
}

fn warn(session: &mut Session, message: &str) {
    session.notice("WARNING", "01000", message);
}
