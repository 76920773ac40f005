//! Cursors as portals, and portals as cursors: the two share their names.
//!
//! psycopg describes the cursor of a DECLARE as a portal, and asyncpg skips rows of a portal with MOVE. A portal becomes a
//! cursor of the session when a statement first names it.

use std::sync::Arc;

use datafusion::physical_plan::EmptyRecordBatchStream;
use hypertide_engine::{
    Prepared, Reply,
    session::{
        cursors::{OpenCursor, duplicate_cursor},
        transaction_block::failed_block,
    },
};
use hypertide_runtime::{Error, TransactionStatus};
use hypertide_sql::parser::{CursorOptions, CursorStatement, FetchDirection, Statement};
use hypertide_system_catalog::views::cursors::CursorDeclaration;
use pgwire::messages::{PgWireBackendMessage as Message, extendedquery::PortalSuspended};

use super::no_portal;
use crate::server::pg::{
    connection::{Connection, Fault},
    frontend::Format,
    portal::{Cursor, Portal, PortalState, describe, result_types},
};

impl Connection {
    /// Gives a prepared FETCH the columns that its cursor has now.
    pub(super) fn with_cursor_columns(&self, prepared: &Arc<Prepared>) -> Arc<Prepared> {
        let Statement::Cursor(CursorStatement::Fetch(name, _)) = &*prepared.statement else {
            return Arc::clone(prepared);
        };
        let columns = self.session.cursors().get(name).map(|cursor| Arc::clone(&cursor.columns));
        let columns = columns.or_else(|| self.portals.get(name)?.statement.columns.clone());
        Arc::new(Prepared { columns, ..Prepared::clone(prepared) })
    }

    /// Returns the format of a result in the simple protocol: text, except from a BINARY cursor.
    pub(in crate::server::pg) fn simple_format(&self, statement: &Statement) -> Format {
        let Statement::Cursor(CursorStatement::Fetch(name, _)) = statement else {
            return Format::Text;
        };
        format_of(
            self.session
                .cursors()
                .get(name)
                .is_some_and(|cursor| cursor.declaration.options.is_binary),
        )
    }

    /// Answers the Describe message for a cursor.
    pub(super) fn describe_cursor(&mut self, name: &str) -> Result<(), Fault> {
        let cursor = self.session.cursors().get(name).ok_or_else(|| no_portal(name))?;
        let types = result_types(&cursor.columns, &formats_of(cursor))?;
        Ok(self.writer.put(&describe(&cursor.columns, &types))?)
    }

    /// Answers the Execute message for a cursor. Zero stands for all rows.
    pub(super) async fn execute_cursor(&mut self, name: &str, rows: usize) -> Result<(), Fault> {
        self.begin_statement();
        self.session.check_login(&self.session.engine().catalog.image())?;
        let status = self.session.status();
        let cursor = self.session.cursors_mut().find_mut(name).map_err(|_| no_portal(name))?;
        if status == TransactionStatus::Failed {
            return Err(failed_block().into());
        }
        let types = result_types(&cursor.columns, &formats_of(cursor))?;
        let most = if rows == 0 { FetchDirection::ALL } else { rows as i64 };
        let fetching = cursor.fetch(FetchDirection::Count(most));
        let (stream, count) = self.watch.over(&mut self.reader, fetching).await??;
        let mut result =
            Cursor::new(stream, types, self.session.settings().text_style(), ("SELECT", true));
        result.send(u64::MAX, (&mut self.reader, &mut self.writer), &self.watch).await?;
        match count == most.unsigned_abs() {
            true => Ok(self.writer.put(&Message::PortalSuspended(PortalSuspended::new()))?),
            false => Ok(self.writer.complete(result.tag())?),
        }
    }

    /// Lets a statement that is about to run see the portal that it names.
    pub(in crate::server::pg) async fn share_portal(
        &mut self,
        statement: &CursorStatement,
    ) -> Result<(), Fault> {
        let (name, is_read) = match statement {
            _ if self.session.status() == TransactionStatus::Failed => return Ok(()),
            CursorStatement::Declare(name, ..) if self.portals.contains_key(name) => {
                return Err(duplicate_cursor(name).into());
            }
            CursorStatement::Declare(..) => return Ok(()),
            CursorStatement::CloseAll => {
                self.portals.clear();
                return Ok(());
            }
            CursorStatement::Fetch(name, _) | CursorStatement::Move(name, _) => (name, true),
            CursorStatement::Close(name) => (name, false),
        };
        let Some(mut portal) = self.portals.remove(name) else { return Ok(()) };
        if !is_read {
            portal.state = PortalState::Done(None);
        }
        self.session.cursors().check_new(name)?;
        self.session.begin_together();
        let cursor = self.convert_portal(name, portal).await?;
        // Portals outlast savepoints.
        self.session.cursors_mut().insert(cursor, Some(0));
        Ok(())
    }

    async fn convert_portal(&mut self, name: &str, portal: Portal) -> Result<OpenCursor, Fault> {
        let Portal { statement, results, state } = portal;
        let without_rows = || Error::of("55000", format_args!("portal \"{name}\" returns no rows"));
        let columns = statement.columns.clone().ok_or_else(without_rows)?;
        let types = result_types(&columns, &results)?;
        let (rows, position) = match state {
            PortalState::Running(running) => running.into_rest(),
            PortalState::Ready(values) => {
                let reply = self.start_portal(&statement, values, Some(0)).await?;
                let Reply::Rows { schema, stream, .. } = reply else {
                    return Err(without_rows().into());
                };
                statement.check_result(&schema)?;
                (stream, 0)
            }
            PortalState::Done(_) => (Box::pin(EmptyRecordBatchStream::new(columns)) as _, 0),
        };
        let options = CursorOptions { scrolls: Some(false), ..CursorOptions::default() };
        let declaration = CursorDeclaration::new(name, options, &statement.sql);
        let mut cursor = OpenCursor::new(declaration, rows, position, self.session.engine());
        cursor.binary_columns = types.iter().map(|(_, format)| *format == Format::Binary).collect();
        Ok(cursor)
    }
}

fn formats_of(cursor: &OpenCursor) -> Vec<Format> {
    cursor.binary_columns.iter().copied().map(format_of).collect()
}

const fn format_of(is_binary: bool) -> Format {
    if is_binary { Format::Binary } else { Format::Text }
}
