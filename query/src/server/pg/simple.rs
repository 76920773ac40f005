//! Simple query protocol: a text with any number of statements; results are in text format.

use std::sync::Arc;

use hypertide_engine::{Prepared, Reply};
use hypertide_runtime::SqlState;
use hypertide_sql::parser::Statement;
use pgwire::messages::{PgWireBackendMessage as Message, response::EmptyQueryResponse};

use super::{
    connection::{Connection, Fault, Stop},
    portal::{Cursor, describe, result_types},
};

/// SQLSTATE of a text that is no statement.
const SYNTAX_ERROR: SqlState = SqlState("42601");
/// Statements that begin within this many bytes of a message keep their syntax trees until they run. Later ones are parsed
/// twice, because a tree is many times larger than its text.
const PARSED_AHEAD_BYTES_MAX: usize = 64 << 10;

impl Connection {
    /// Runs the statements of a Query message, up to the first error.
    pub(super) async fn simple(&mut self, sql: &str) -> Result<(), Stop> {
        // A Query message closes the unnamed portal and the unnamed statement.
        self.portals.remove("");
        self.unnamed = None;
        let sql = &*self.session.with_standard_literals(sql);
        let mut offset = 0;
        let done = match self.simple_statements(sql, &mut offset).await {
            Ok(()) => Ok(()),
            Err(Fault::Stop(stop)) => Err(stop),
            Err(Fault::Statement(mut error)) => {
                error.position = error.position.map(|position| position + offset);
                self.fail(&error, Some(sql))
            }
        };
        done?;
        self.end_together().await
    }

    /// Sets `offset` to the position of the running statement, for the position of errors.
    async fn simple_statements(&mut self, sql: &str, offset: &mut usize) -> Result<(), Fault> {
        let statements = self.session.split(sql)?;
        if statements.is_empty() {
            self.writer.put(&Message::EmptyQueryResponse(EmptyQueryResponse::new()))?;
        }
        let mut searched = 0;
        let mut checked = Vec::with_capacity(statements.len());
        // As in PostgreSQL, nothing runs if any statement has a syntax error. Other errors wait for their turn.
        for statement in &statements {
            let rest = sql.get(searched..).unwrap_or_default();
            // A search first analyses the whole statement, which may have many rows.
            let start = if rest.starts_with(statement) { Some(0) } else { rest.find(statement) };
            *offset = searched + start.expect("a statement is a part of the text");
            searched = *offset + statement.len();
            let parsed = match self.session.parse_ahead(statement) {
                Err(error) if error.state == SYNTAX_ERROR => {
                    self.session.note_statement(statement);
                    return Err(error.into());
                }
                parsed => parsed.ok().filter(|_| *offset <= PARSED_AHEAD_BYTES_MAX),
            };
            checked.push((*offset, parsed));
            tokio::task::coop::consume_budget().await;
        }
        for (statement, (start, parsed)) in statements.iter().zip(checked) {
            *offset = start;
            if statements.len() > 1 {
                self.session.begin_together();
            }
            self.simple_statement(statement, parsed).await?;
        }
        Ok(())
    }

    async fn simple_statement(&mut self, sql: &str, parsed: Option<Prepared>) -> Result<(), Fault> {
        self.begin_statement();
        let prepared = match parsed {
            Some(parsed) => self.session.accept_parsed(sql, Ok(parsed))?,
            None => self.session.parse(sql)?,
        };
        if let Statement::Cursor(statement) = &*prepared.statement {
            Box::pin(self.share_portal(statement)).await?;
        }
        let routines = Arc::clone(&self.session.routines_mut().shared);
        let executing = self
            .writer
            .forward_notices(&routines.notices, self.session.execute(&prepared, Vec::new()));
        let reply = self.watch.over(&mut self.reader, executing).await??;
        self.notices()?;
        match reply {
            Reply::Rows { schema, stream, tag, counted } => {
                let types = result_types(&schema, &[self.simple_format(&prepared.statement)])?;
                self.writer.put(&describe(&schema, &types))?;
                let mut cursor = Cursor::new(
                    stream,
                    types,
                    self.session.settings().text_style(),
                    (tag, counted),
                );
                let ends = (&mut self.reader, &mut self.writer);
                cursor.send(u64::MAX, ends, &self.watch).await?;
                self.notices()?;
                Ok(self.writer.complete(cursor.tag())?)
            }
            reply => self.without_rows(reply).await,
        }
    }

    /// Answers a reply without rows.
    pub(super) async fn without_rows(&mut self, reply: Reply) -> Result<(), Fault> {
        match reply {
            Reply::Done(tag) => {
                if tag == "DISCARD ALL" {
                    self.unnamed = None;
                    self.portals.clear();
                }
                // ReadyForQuery follows a pipeline of these, and reports the settings once.
                if !tag.starts_with("INSERT") {
                    self.report_settings()?;
                }
                self.writer.complete(tag)?;
            }
            Reply::CopyIn(copy) => Box::pin(self.copy_in(*copy)).await?,
            Reply::CopyOut { columns, rows } => self.copy_out(columns, rows).await?,
            Reply::Rows { .. } | Reply::Empty => {
                self.writer.put(&Message::EmptyQueryResponse(EmptyQueryResponse::new()))?;
            }
        }
        Ok(())
    }
}
