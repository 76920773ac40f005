//! Extended query protocol: prepared statements with parameters, and portals that return rows in portions.

mod cursor_portals;

use std::{mem, sync::Arc};

use datafusion::common::ScalarValue;
use hypertide_engine::{
    Prepared, Reply,
    session::{cursors::duplicate_cursor, transaction_block::failed_block},
};
use hypertide_runtime::{Error, SqlState, TransactionStatus};
use hypertide_sql::{parser::Statement, pg_types::binary};
use pgwire::messages::{
    PgWireBackendMessage as Message,
    data::{NoData, ParameterDescription},
    extendedquery::{BindComplete, CloseComplete, ParseComplete, PortalSuspended},
};

use super::{
    client_encoding::decode_parameters,
    connection::{Connection, Fault, Stop},
    frontend::{Bind, Frontend, PROTOCOL_VIOLATION, Target},
    parameters::{self, TextContext, declared_type, names_object},
    portal::{Cursor, Portal, PortalState, describe, result_types},
};

/// Greatest number of prepared statements, and of portals, per connection.
const NAMES_MAX: usize = 10_000;

/// A failure and the SQL text that its position refers to.
type Failure = (Fault, Option<String>);

impl Connection {
    /// Answers a message of the extended query protocol.
    pub(super) async fn extended(&mut self, message: Frontend) -> Result<(), Failure> {
        match message {
            Frontend::Parse { name, sql, types } => {
                let sql = self.session.with_standard_literals(&sql);
                self.parse(name, &sql, &types)
                    .await
                    .map_err(|fault| (fault, Some(sql.into_owned())))
            }
            Frontend::Execute { portal, rows } => {
                let sql = self.portals.get(&portal).map(|portal| Arc::clone(&portal.statement));
                let done = self.execute(&portal, rows).await;
                done.map_err(|fault| (fault, sql.map(|statement| statement.sql.to_string())))
            }
            Frontend::Bind(bind) => self.bind(*bind).await.map_err(|fault| (fault, None)),
            Frontend::Describe(target) => self.describe(&target).map_err(|fault| (fault, None)),
            Frontend::Close(target) => self.close(&target).map_err(|stop| (stop.into(), None)),
            Frontend::Flush => self.writer.flush().await.map_err(|stop| (stop.into(), None)),
            other => {
                let message = format!("unexpected message {other:?}");
                Err((Error::new(PROTOCOL_VIOLATION, message).into(), None))
            }
        }
    }

    async fn parse(&mut self, name: String, sql: &str, types: &[u32]) -> Result<(), Fault> {
        if name.is_empty() {
            self.unnamed = None;
        } else if self.session.named().contains_key(&name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(Error::new(SqlState("42P05"), message).into());
        }
        within(self.session.named().len(), "prepared statements")?;
        self.begin_statement();
        let hints: Vec<_> =
            types.iter().map(|oid| declared_type(*oid)).collect::<Result<_, _>>()?;
        let preparing = self.session.prepare(sql, &hints);
        let prepared = self.watch.over(&mut self.reader, preparing).await??;
        self.notices()?;
        match name.is_empty() {
            true => self.unnamed = Some(Arc::new(prepared)),
            false => self.session.keep_prepared(name, prepared, false),
        }
        Ok(self.writer.put(&Message::ParseComplete(ParseComplete::new()))?)
    }

    async fn bind(&mut self, mut bind: Bind) -> Result<(), Fault> {
        let statement = self.with_cursor_columns(self.statement(&bind.statement)?);
        if bind.portal.is_empty() {
            self.portals.remove("");
        } else if self.portals.contains_key(&bind.portal)
            || self.session.cursors().get(&bind.portal).is_some()
        {
            return Err(duplicate_cursor(&bind.portal).into());
        }
        within(self.portals.len(), "portals")?;
        let (given, wanted) = (bind.values.len(), statement.parameters.len());
        if given != wanted {
            let name = &bind.statement;
            let message = format!(
                "bind message supplies {given} parameters, but prepared statement \"{name}\" \
                 requires {wanted}"
            );
            return Err(Error::new(PROTOCOL_VIOLATION, message).into());
        }
        decode_parameters(&mut bind, &statement.parameters, self.reader.encoding)?;
        for (at, pg_type) in statement.parameters.iter().enumerate() {
            if names_object(*pg_type)
                && let Some(name) = bind.text_mut(at)
            {
                let finding =
                    self.session.object_oid(*pg_type, binary::text(name).map_err(Error::from)?);
                let oid = self.watch.over(&mut self.reader, finding).await??;
                *name = oid.to_string().into();
            }
        }
        let style = self.session.settings().text_style();
        let context = TextContext { style, now: self.session.transaction_start() };
        let values = parameters::decode(&bind, &statement.parameters, context)?;
        let state = PortalState::Ready(values);
        self.portals.insert(bind.portal, Portal { statement, results: bind.results, state });
        Ok(self.writer.put(&Message::BindComplete(BindComplete::new()))?)
    }

    fn describe(&mut self, target: &Target) -> Result<(), Fault> {
        let (statement, formats) = match target {
            Target::Statement(name) => {
                let statement = self.with_cursor_columns(self.statement(name)?);
                let types = statement.parameters.iter().map(|pg_type| pg_type.oid);
                let types = ParameterDescription::new(types.collect());
                self.writer.put(&Message::ParameterDescription(types))?;
                (statement, Vec::new())
            }
            Target::Portal(name) => {
                let Some(portal) = self.portals.get(name) else {
                    return self.describe_cursor(name);
                };
                (Arc::clone(&portal.statement), portal.results.clone())
            }
        };
        let message = match &statement.columns {
            Some(schema) => describe(schema, &result_types(schema, &formats)?),
            None => Message::NoData(NoData::new()),
        };
        Ok(self.writer.put(&message)?)
    }

    /// Runs a portal or continues it. The portal is removed from the map meanwhile, so after an error it is closed.
    async fn execute(&mut self, name: &str, rows: usize) -> Result<(), Fault> {
        let Some(mut portal) = self.portals.remove(name) else {
            return Box::pin(self.execute_cursor(name, rows)).await;
        };
        self.begin_statement();
        let mut cursor = match mem::replace(&mut portal.state, PortalState::Done(None)) {
            PortalState::Running(_) if self.session.status() == TransactionStatus::Failed => {
                return Err(failed_block().into());
            }
            PortalState::Running(cursor) => cursor,
            PortalState::Ready(values) => {
                // A statement directly followed by Sync is a transaction of its own and commits
                // before its response is sent.
                if !self.reader.sync_follows() {
                    self.session.begin_together();
                }
                if let Statement::Cursor(statement) = &*portal.statement.statement {
                    Box::pin(self.share_portal(statement)).await?;
                }
                let first_portion = (rows > 0).then_some(rows as u32);
                let reply = self.start_portal(&portal.statement, values, first_portion).await?;
                self.notices()?;
                match self.cursor(&portal, reply)? {
                    Ok(cursor) => Box::new(cursor),
                    Err(reply) => return self.without_rows(reply).await,
                }
            }
            PortalState::Done(Some(tag)) => {
                portal.state = PortalState::Done(Some(tag));
                self.portals.insert(name.to_owned(), portal);
                return Ok(self.writer.complete(format!("{tag} 0"))?);
            }
            PortalState::Done(None) => {
                let message = format!("portal \"{name}\" cannot be run anymore");
                return Err(Error::new(SqlState("55000"), message).into());
            }
        };
        let most = if rows == 0 { u64::MAX } else { rows as u64 };
        let ends = (&mut self.reader, &mut self.writer);
        if cursor.send(most, ends, &self.watch).await? {
            self.notices()?;
            self.writer.complete(cursor.tag())?;
            portal.state = cursor.done();
        } else {
            portal.state = PortalState::Running(cursor);
            self.writer.put(&Message::PortalSuspended(PortalSuspended::new()))?;
        }
        self.portals.insert(name.to_owned(), portal);
        Ok(())
    }

    async fn start_portal(
        &mut self,
        statement: &Prepared,
        values: Vec<ScalarValue>,
        first_portion: Option<u32>,
    ) -> Result<Reply, Fault> {
        let routines = Arc::clone(&self.session.routines_mut().shared);
        let executing = self.session.execute_in_parts(statement, values, first_portion);
        let executing = self.writer.forward_notices(&routines.notices, executing);
        Ok(self.watch.over(&mut self.reader, executing).await??)
    }

    /// Creates a cursor for a reply with rows; returns other replies unchanged.
    fn cursor(&self, portal: &Portal, reply: Reply) -> Result<Result<Cursor, Reply>, Error> {
        let Reply::Rows { schema, stream, tag, counted } = reply else { return Ok(Err(reply)) };
        portal.statement.check_result(&schema)?;
        self.session.warn_of_new_modifier(&portal.statement, &schema);
        let types = result_types(&schema, &portal.results)?;
        Ok(Ok(Cursor::new(stream, types, self.session.settings().text_style(), (tag, counted))))
    }

    fn close(&mut self, target: &Target) -> Result<(), Stop> {
        match target {
            Target::Statement(name) if name.is_empty() => self.unnamed = None,
            Target::Statement(name) => drop(self.session.named_mut().remove(name)),
            Target::Portal(name) => {
                self.portals.remove(name);
                self.session.cursors_mut().close(name);
            }
        }
        self.writer.put(&Message::CloseComplete(CloseComplete::new()))
    }

    fn statement(&self, name: &str) -> Result<&Arc<Prepared>, Error> {
        let found =
            if name.is_empty() { self.unnamed.as_ref() } else { self.session.named().get(name) };
        found.ok_or_else(|| no_statement(name))
    }
}

/// Checks that a connection may have another statement or portal.
fn within(count: usize, what: &str) -> Result<(), Error> {
    if count < NAMES_MAX {
        return Ok(());
    }
    let message = format!("a connection can have at most {NAMES_MAX} {what}");
    Err(Error::new(SqlState("54000"), message))
}

fn no_statement(name: &str) -> Error {
    let message = match name {
        "" => "unnamed prepared statement does not exist".to_owned(),
        name => format!("prepared statement \"{name}\" does not exist"),
    };
    Error::new(SqlState("26000"), message)
}

fn no_portal(name: &str) -> Error {
    Error::new(SqlState("34000"), format!("portal \"{name}\" does not exist"))
}
