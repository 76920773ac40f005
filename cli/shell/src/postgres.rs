//! The shell's session over the PostgreSQL protocol.
//!
//! `tokio_postgres` hides what a shell shows: command tags, the state of the transaction, and the types in a simple query.

mod report;
mod wire;

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use hypertide_client::login::SqlAddress;
use postgres_protocol::message::{backend::Message, frontend};
use tokio::time::timeout;
use tokio_postgres::{fallible_iterator::FallibleIterator, types::Type};

pub(super) use self::report::ServerReport;
use self::wire::Wire;
use super::{
    interrupts::Interrupts,
    result_set::{ResultColumn, ResultSet},
    session::{Answer, CopyStreams},
};

/// Time limit for a cancel request, and for the end of the session.
const FINISH_LIMIT: Duration = Duration::from_secs(3);
/// Presses of Ctrl-C that send a cancel request. The next one gives up the connection.
const CANCELS_MAX: u32 = 2;
/// Types whose values are aligned to the right.
const NUMERIC_TYPES: [Type; 9] = [
    Type::INT2,
    Type::INT4,
    Type::INT8,
    Type::FLOAT4,
    Type::FLOAT8,
    Type::NUMERIC,
    Type::OID,
    Type::XID,
    Type::MONEY,
];

/// A logged-in connection.
pub(super) struct PostgresSession {
    wire: Wire,
    at: SqlAddress,
    /// Process id and secret for cancel requests.
    key: (i32, i32),
    /// The letter of the last ReadyForQuery; `None` while a statement runs, and after the connection has failed.
    pub(super) status: Option<u8>,
    pub(super) is_superuser: bool,
}

/// The state of one statement.
struct Exchange<'a, 'b> {
    sql: &'a str,
    streams: &'a mut CopyStreams<'b>,
    answer: Answer,
    /// While the server awaits the data of a COPY: true if they are binary.
    copying: Option<bool>,
    /// The first error, of the server or of this side.
    failure: Option<anyhow::Error>,
}

impl PostgresSession {
    /// Connects and logs in.
    pub(super) async fn connect(at: &SqlAddress) -> anyhow::Result<Self> {
        at.finish_connecting(Self::log_in(at, at.login.password()?)).await
    }

    async fn log_in(at: &SqlAddress, password: Option<&str>) -> anyhow::Result<Self> {
        let mut wire = Wire::open(at).await?;
        let zone = std::env::var("PGTZ").ok().filter(|zone| !zone.is_empty());
        let parameters = [
            ("user", at.login.role()),
            ("database", at.login.database_name()),
            ("application_name", at.login.application("hypertide sql")),
            ("client_encoding", "UTF8"),
            ("options", at.login.options()),
        ];
        let zone = zone.as_deref().map(|zone| ("TimeZone", zone));
        frontend::startup_message(parameters.into_iter().chain(zone), wire.output())?;
        let mut session =
            Self { wire, at: at.clone(), key: (0, 0), status: None, is_superuser: false };
        while session.status.is_none() {
            match session.wire.receive().await? {
                Message::AuthenticationSasl(_) => session.wire.prove(password).await?,
                Message::AuthenticationOk => {}
                Message::BackendKeyData(key) => session.key = (key.process_id(), key.secret_key()),
                other => session.note_message(other, "")?,
            }
        }
        Ok(session)
    }

    /// Handles the messages that concern the session.
    fn note_message(&mut self, message: Message, sql: &str) -> anyhow::Result<()> {
        match message {
            Message::ReadyForQuery(body) => self.status = Some(body.status()),
            Message::NoticeResponse(body) => note!("{}", ServerReport::read(body.fields(), sql)?),
            Message::ParameterStatus(body) => {
                if body.name()? == "is_superuser" {
                    self.is_superuser = body.value()? == "on";
                }
            }
            _ => bail!("the server sent an unexpected message"),
        }
        Ok(())
    }

    /// Runs one statement, and prints its notices as they arrive.
    pub(super) async fn execute(
        &mut self,
        sql: &str,
        streams: &mut CopyStreams<'_>,
        interrupts: &Interrupts,
    ) -> anyhow::Result<Answer> {
        ensure!(!sql.contains('\0'), "the statement contains a zero byte");
        self.status.take().context("there is no connection to the server")?;
        frontend::query(sql, self.wire.output())?;
        let mut exchange =
            Exchange { sql, streams, answer: Answer::default(), copying: None, failure: None };
        let ended = self.follow(&mut exchange, interrupts).await;
        match exchange.failure {
            Some(failure) => Err(failure),
            None => ended
                .map(|()| exchange.answer)
                .context("the connection was lost, and the outcome is unknown"),
        }
    }

    /// Exchanges messages until the server is ready again. After an error, the connection is unusable.
    async fn follow(
        &mut self,
        exchange: &mut Exchange<'_, '_>,
        interrupts: &Interrupts,
    ) -> anyhow::Result<()> {
        let mut cancels = 0;
        while self.status.is_none() {
            let message = tokio::select! {
                message = self.wire.step() => message?,
                () = interrupts.exceed(cancels) => {
                    ensure!(cancels < CANCELS_MAX, "the server does not react to Ctrl-C");
                    cancels += 1;
                    note!("Cancel request sent");
                    self.cancel().await;
                    continue;
                }
            };
            let handled = match message {
                Some(message) => self.handle(message, exchange),
                None => self.send_copy_data(exchange, interrupts),
            };
            if let Err(error) = handled
                && exchange.failure.is_none()
            {
                exchange.failure = Some(error);
                self.cancel().await;
            }
        }
        Ok(())
    }

    fn handle(&mut self, message: Message, exchange: &mut Exchange<'_, '_>) -> anyhow::Result<()> {
        match message {
            Message::DataRow(_) | Message::CopyData(_) if exchange.failure.is_some() => {}
            Message::RowDescription(body) => {
                let columns = body.fields().map(|field| {
                    let is_numeric =
                        NUMERIC_TYPES.iter().any(|known| known.oid() == field.type_oid());
                    Ok(ResultColumn {
                        name: field.name().to_owned(),
                        is_numeric,
                        is_json_literal: false,
                    })
                });
                exchange.answer.rows = Some(ResultSet::new(columns.collect()?));
            }
            Message::DataRow(body) => {
                let rows =
                    exchange.answer.rows.as_mut().context("a row came before its description")?;
                let ranges: Vec<_> = body.ranges().collect()?;
                rows.push(ranges.into_iter().map(|range| body.buffer().get(range?)))?;
            }
            Message::CommandComplete(body) => body.tag()?.clone_into(&mut exchange.answer.tag),
            Message::CopyInResponse(body) => {
                exchange.copying = Some(body.format() != 0);
                // The next step then asks for data.
                self.wire.output();
            }
            Message::CopyOutResponse(_) => exchange.answer.has_copied_out = true,
            Message::CopyData(body) => exchange.streams.sink.write_all(body.data())?,
            Message::CopyDone => exchange.streams.sink.flush()?,
            Message::EmptyQueryResponse => {}
            Message::ErrorResponse(body) => {
                exchange.copying = None;
                exchange
                    .failure
                    .get_or_insert(ServerReport::read(body.fields(), exchange.sql)?.into());
            }
            other => self.note_message(other, exchange.sql)?,
        }
        Ok(())
    }

    fn send_copy_data(
        &mut self,
        exchange: &mut Exchange<'_, '_>,
        interrupts: &Interrupts,
    ) -> anyhow::Result<()> {
        let Some(is_binary) = exchange.copying.take() else { return Ok(()) };
        let piece = (exchange.streams.source)(is_binary);
        match interrupts.check().and(piece) {
            Ok(piece) if piece.is_empty() => frontend::copy_done(self.wire.output()),
            Ok(piece) => {
                frontend::CopyData::new(piece.as_slice())?.write(self.wire.output());
                exchange.copying = Some(is_binary);
            }
            Err(error) => frontend::copy_fail(&format!("{error:#}"), self.wire.output())?,
        }
        Ok(())
    }

    /// Sends a cancel request. It has arrived on return, so that it cannot hit the next statement.
    async fn cancel(&self) {
        let sending = async {
            let mut wire = Wire::open(&self.at).await?;
            frontend::cancel_request(self.key.0, self.key.1, wire.output());
            wire.finish().await;
            anyhow::Ok(())
        };
        if let Err(error) =
            timeout(FINISH_LIMIT, sending).await.unwrap_or_else(|late| Err(late.into()))
        {
            note!("the cancel request has failed: {error:#}");
        }
    }

    /// Ends the session; an open transaction is rolled back.
    pub(super) async fn close(mut self) {
        frontend::terminate(self.wire.output());
        if self.status.is_some() && timeout(FINISH_LIMIT, self.wire.finish()).await.is_err() {
            tracing::info!("the server has not confirmed the end of the session");
        }
    }
}
