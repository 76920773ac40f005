//! OPEN, FETCH, MOVE and CLOSE. A variable holds the name of one of the session's cursors, which the client can use, too.

use std::sync::{Arc, atomic::Ordering};

use hypertide_runtime::Error;
use hypertide_sql::parser::{
    CursorOptions, CursorStatement, FetchDirection, Statement,
    plpgsql::tree::{CursorOpening, Sql, VariableId, VariablePath},
};
use hypertide_system_catalog::views::cursors::CursorDeclaration;

use super::{DATATYPE_MISMATCH, Interpreter, NULL_VALUE_NOT_ALLOWED, queries::rows_of};
use crate::{
    Reply,
    session::{
        cursors::{OpenCursor, no_cursor},
        routines::{row_demand::unread_writes, value::RoutineValue, variable_types::REFCURSOR},
    },
};

impl Interpreter<'_> {
    /// Opens a cursor and returns its name. That of a loop reads all its rows at once, and outlasts the transaction.
    pub(super) async fn open_cursor(
        &mut self,
        opening: &CursorOpening,
        is_for_loop: bool,
    ) -> Result<String, Error> {
        let name = match self.cursor_name(opening.cursor)? {
            Some(name) => name,
            None => {
                self.declaration(opening.cursor).check_assignable()?;
                let before =
                    self.session.routines.shared.unnamed_cursors.fetch_add(1, Ordering::Relaxed);
                format!("<unnamed portal {}>", before + 1)
            }
        };
        self.session.cursors.check_new(&name)?;
        for (parameter, value) in &opening.arguments {
            let value = self.evaluate(value).await?;
            self.assign_variable(*parameter, value).await?;
        }
        let mut ready = self.ready_query(&opening.source).await?;
        let options = CursorOptions { scrolls: opening.scrolls, ..CursorOptions::default() };
        let is_updatable = self.routine.program.changes_cursor_rows
            || matches!(*ready.prepared.statement, Statement::Change(_));
        let query = &mut ready.prepared.statement;
        if matches!(**query, Statement::Query(_))
            && !is_for_loop
            && !is_updatable
            && !self.session.routines.is_detached
        {
            *query = Arc::new(Statement::Cursor(CursorStatement::Declare(
                name.clone(),
                options,
                Arc::clone(query),
            )));
            self.start(ready).await?;
        } else {
            let declaration = CursorDeclaration::new(&name, options, &ready.prepared.sql);
            let keys = match is_updatable {
                true => Some(self.session.add_cursor_keys(&mut ready.prepared).await?),
                false => None,
            };
            let rows = rows_of(self.start(ready).await?)?;
            if self.session.routines.has_written_ahead {
                return Err(unread_writes());
            }
            let cursor =
                OpenCursor::new(declaration, rows, 0, &self.session.engine).with_keys(keys)?;
            cursor.read_all().await?;
            self.session
                .cursors
                .insert(cursor, (!is_for_loop).then(|| self.session.block.savepoint_count()));
        }
        self.note_sql(None);
        self.store(opening.cursor, RoutineValue::text(REFCURSOR, &name))?;
        Ok(name)
    }

    /// Runs FETCH, or MOVE if there are no targets.
    pub(super) async fn fetch(
        &mut self,
        cursor: VariableId,
        mut direction: FetchDirection,
        count: Option<&Sql>,
        targets: &[VariablePath],
    ) -> Result<(), Error> {
        let name = self.open_name(cursor)?;
        if let Some(count) = count {
            let count =
                self.evaluate_integer(count, "relative or absolute cursor position").await?;
            let (FetchDirection::Count(number)
            | FetchDirection::Absolute(number)
            | FetchDirection::Relative(number)) = &mut direction;
            *number *= count;
        }
        let count = match targets {
            [] => self.session.cursors.find_mut(&name)?.skip(direction).await?,
            _ => self.fetch_into(&name, direction, targets).await?,
        };
        self.note_rows(count);
        Ok(())
    }

    /// Fetches at most one row, and returns their number.
    pub(super) async fn fetch_into(
        &mut self,
        cursor: &str,
        direction: FetchDirection,
        targets: &[VariablePath],
    ) -> Result<u64, Error> {
        let (stream, _) = self.session.fetch_from(cursor, direction).await?;
        let (row, count) = self
            .first_row(
                Reply::Rows { schema: stream.schema(), stream, tag: "FETCH", counted: true },
                1,
            )
            .await?;
        self.assign_row(targets, row).await?;
        Ok(count)
    }

    pub(super) fn close_cursor(&mut self, cursor: VariableId) -> Result<(), Error> {
        let name = self.open_name(cursor)?;
        if self.loop_cursors.contains(&name) {
            return Err(Error::of(
                "24000",
                format_args!("cannot close cursor \"{name}\" within its loop"),
            ));
        }
        if self.session.cursors.close(&name) { Ok(()) } else { Err(no_cursor(&name)) }
    }

    fn cursor_name(&self, cursor: VariableId) -> Result<Option<String>, Error> {
        let name = &self.declaration(cursor).name;
        match self.value_of(cursor) {
            value @ RoutineValue::Scalar(REFCURSOR, _) => self.write_text(value),
            _ => Err(Error::of(
                DATATYPE_MISMATCH,
                format_args!("variable \"{name}\" must be of type cursor or refcursor"),
            )),
        }
    }

    fn open_name(&self, cursor: VariableId) -> Result<String, Error> {
        let name = &self.declaration(cursor).name;
        self.cursor_name(cursor)?.ok_or_else(|| {
            Error::of(NULL_VALUE_NOT_ALLOWED, format_args!("cursor variable \"{name}\" is null"))
        })
    }
}
