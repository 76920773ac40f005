//! DECLARE, FETCH, MOVE and CLOSE.

use std::sync::Arc;

use datafusion::{common::ScalarValue, execution::SendableRecordBatchStream};
use hypertide_runtime::{Error, TransactionStatus};
use hypertide_sql::{
    parser::{CursorStatement, Statement},
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::views::cursors::CursorDeclaration;

use crate::{
    Prepared, Reply, Session,
    dml::update_delete::chunk_rewrite::bound_block_lists,
    session::{
        cursors::{INVALID_CURSOR_NAME, OpenCursor, no_cursor},
        routines::row_demand::RowDemand,
    },
    statements,
    statements::describe::Description,
};

/// Describes the statement. As in PostgreSQL, a FETCH has no columns while its cursor does not exist.
pub(crate) async fn describe(
    session: &mut Session,
    statement: &CursorStatement,
    sql: &str,
    hints: &[Option<PgType>],
) -> Result<Description, Error> {
    Ok(match statement {
        CursorStatement::Declare(_, _, query) => {
            (Box::pin(statements::describe::describe(session, query, sql, hints)).await?.0, None)
        }
        CursorStatement::Fetch(name, _) => {
            (Vec::new(), session.cursors.get(name).map(|cursor| Arc::clone(&cursor.columns)))
        }
        CursorStatement::Move(..) | CursorStatement::Close(_) | CursorStatement::CloseAll => {
            (Vec::new(), None)
        }
    })
}

/// Runs the statement.
pub(crate) async fn run(
    session: &mut Session,
    statement: &CursorStatement,
    prepared: &Prepared,
    values: Vec<ScalarValue>,
) -> Result<Reply, Error> {
    let tag = prepared.statement.properties().tag;
    match statement {
        CursorStatement::Declare(name, options, query) => {
            let query = Prepared { statement: Arc::clone(query), ..prepared.clone() };
            let declaration = CursorDeclaration::new(name, *options, &prepared.sql);
            Box::pin(declare(session, declaration, query, values)).await?;
        }
        CursorStatement::Fetch(name, direction) => {
            let (stream, _) = session.fetch_from(name, *direction).await?;
            return Ok(Reply::Rows { schema: stream.schema(), stream, tag, counted: true });
        }
        CursorStatement::Move(name, direction) => {
            session.warn_of_writing_cursor(name)?;
            let count = session.cursors.find_mut(name)?.skip(*direction).await?;
            return Ok(Reply::Done(format!("{tag} {count}")));
        }
        CursorStatement::Close(name) => close(session, name)?,
        CursorStatement::CloseAll => session.cursors.close_all(),
    }
    Ok(Reply::Done(tag.to_owned()))
}

async fn declare(
    session: &mut Session,
    declaration: CursorDeclaration,
    mut query: Prepared,
    values: Vec<ScalarValue>,
) -> Result<(), Error> {
    let is_in_block = session.block.status() != TransactionStatus::Idle;
    if !is_in_block && !declaration.options.is_holdable {
        return Err(Error::of("25P01", "DECLARE CURSOR can only be used in transaction blocks"));
    }
    session.cursors.check_new(&declaration.name)?;
    // The cursor pins the lists before it.
    bound_block_lists(session).await?;
    let keys = match *query.statement {
        _ if declaration.options.is_holdable => Some(Vec::new()),
        Statement::Change(_) => Some(session.add_cursor_keys(&mut query).await?),
        _ => None,
    };
    let rows = start_query(session, &query, values).await?;
    let mut cursor = OpenCursor::new(declaration, rows, 0, &session.engine).with_keys(keys)?;
    if !is_in_block {
        cursor.read_all().await?;
    } else if session.has_effects(&query)? {
        cursor.may_write = !session.is_read_only();
    } else {
        cursor.read_in_pauses(&session.engine);
    }
    session.cursors.insert(cursor, is_in_block.then(|| session.block.savepoint_count()));
    Ok(())
}

async fn start_query(
    session: &mut Session,
    query: &Prepared,
    values: Vec<ScalarValue>,
) -> Result<SendableRecordBatchStream, Error> {
    // Outside of a block, the cursor reads all rows at once.
    if session.block.status() != TransactionStatus::Idle {
        session.current.demand = RowDemand::AtLeast(0);
    }
    let reply = if let Statement::Query(tree) = &*query.statement {
        session.current.is_fetched_in_parts = true;
        super::run_planned(session, tree, query, values, false).await
    } else {
        Box::pin(statements::run::run(session, query, values)).await
    };
    session.current.read_whole();
    let Reply::Rows { stream, .. } = reply? else { unreachable!("a query returns rows") };
    Ok(stream)
}

fn close(session: &mut Session, name: &str) -> Result<(), Error> {
    match session.cursors.close(name) {
        true => {}
        false if session.cursors.is_used => return Err(no_cursor(name)),
        // Programs that use no cursors may rely on CLOSE to succeed.
        false => session.notice("WARNING", INVALID_CURSOR_NAME, &no_cursor(name).message),
    }
    Ok(())
}
