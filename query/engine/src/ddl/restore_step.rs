//! `SET hypertide.restore`: runs a statement of a dump that PostgreSQL must skip.

use futures::TryStreamExt as _;
use hypertide_runtime::Error;
use hypertide_sql::parser::Statement;
use hypertide_system_catalog::pg_catalog::dump::RESTORE_SETTING;

use crate::{Reply, Session, statements};

/// Runs the statement with the rights of the session, and discards its rows.
pub(crate) async fn run(session: &mut Session, sql: &str) -> Result<(), Error> {
    if !session.settings.is_restoring() {
        return Err(Error::of("55000", format_args!("only a dump can set {RESTORE_SETTING}"))
            .with_hint(
                "Run the settings at the start of the dump first, or run the statement itself.",
            ));
    }
    run_statement(session, sql).await.map_err(|mut error| {
        // The position is not one in the text of the client.
        error.position = None;
        error
    })
}

async fn run_statement(session: &mut Session, sql: &str) -> Result<(), Error> {
    use Statement::{AlterTable, CreateMaterialized, CreateTable, Object, Query, TableOptions};
    let prepared = session.parse_whole(sql)?;
    if !matches!(
        *prepared.statement,
        Query(_)
            | CreateTable(..)
            | AlterTable(_)
            | TableOptions(_)
            | CreateMaterialized(_)
            | Object(_)
    ) {
        return Err(Error::unsupported(format_args!(
            "this kind of statement in {RESTORE_SETTING}"
        )));
    }
    if let Reply::Rows { mut stream, .. } =
        Box::pin(statements::run::run(session, &prepared, Vec::new())).await?
    {
        while stream.try_next().await?.is_some() {}
    }
    Ok(())
}
