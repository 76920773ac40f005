//! Client for the Flight SQL endpoint.

mod header_channel;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::Context;
use arrow::{
    array::{RecordBatch, UInt32Array},
    compute::take_record_batch,
    datatypes::SchemaRef,
    error::ArrowError,
    util::display::array_value_to_string,
};
use arrow_flight::{
    Action, HandshakeRequest, Result as ActionResult,
    error::FlightError,
    flight_service_client::FlightServiceClient,
    sql::{
        CommandStatementIngest, TableDefinitionOptions, TableExistsOption, TableNotExistOption,
        client::FlightSqlServiceClient,
    },
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures::{
    Stream, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use hypertide_proto::client::MESSAGE_BYTES_MAX;
use tonic::{Request, Streaming, metadata::MetadataValue};

use self::header_channel::HeaderChannel;
use crate::login::{Login, SqlAddress};

/// Header with the login of a call.
const AUTHORIZATION: &str = "authorization";
/// Age at which a token is replaced, long before it expires.
const TOKEN_AGE_MAX: Duration = Duration::from_secs(3600);

/// Result of a statement.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Columns and rows, if the statement returns any.
    pub(crate) rows: Option<(SchemaRef, Vec<RecordBatch>)>,
}

impl Outcome {
    /// Returns the values of all rows as text; NULL is empty.
    pub fn cells(&self) -> anyhow::Result<Vec<Vec<String>>> {
        let mut rows = Vec::new();
        for batch in self.rows.iter().flat_map(|(_, batches)| batches) {
            for row in 0..batch.num_rows() {
                let cells = batch.columns().iter().map(|column| array_value_to_string(column, row));
                rows.push(cells.collect::<Result<_, _>>()?);
            }
        }
        Ok(rows)
    }
}

/// The first answer to a statement.
pub enum StartedStatement {
    /// It has ended, and changed this number of rows.
    Changed(i64),
    Rows(SchemaRef, BoxStream<'static, anyhow::Result<RecordBatch>>),
}

/// A connection to an access node.
#[derive(Clone, Debug)]
pub struct Client {
    flight: FlightSqlServiceClient<HeaderChannel>,
    channel: HeaderChannel,
    /// Name of the open session.
    session: Option<Bytes>,
    login: Arc<Login>,
    /// Time of the next login. Tokens expire by the wall clock, also while this machine is suspended.
    renew_at: SystemTime,
}

impl Client {
    /// Makes all following statements read at a snapshot that a transaction on this access node has exported.
    pub fn set_snapshot(&mut self, name: &str) {
        self.flight.set_header("x-snapshot", name);
    }

    /// Makes all following statements fail where a policy would apply. [`Self::set_snapshot`] implies this.
    #[must_use]
    pub fn without_row_security(mut self) -> Self {
        self.flight.set_header("x-row-security", "off");
        self
    }

    /// Sets the write id of the next write, which is then applied once even if it is sent again.
    pub fn set_write_id(&mut self, id: uuid::Uuid) {
        self.flight.set_header("x-write-id", id.to_string());
    }

    /// Returns the warnings since the last call.
    pub fn take_warnings(&self) -> Vec<String> {
        self.channel.take_warnings()
    }

    /// Opens a session for all following statements, so that transactions and settings last from one to the next.
    pub async fn open_session(&mut self) -> anyhow::Result<()> {
        let mut answer = self.act("OpenSession", Bytes::new()).await?;
        let name = answer.message().await.map_err(|status| status_in_words(&status))?;
        let name = name.context("the server opened no session")?.body;
        self.flight.set_header("x-session", String::from_utf8_lossy(&name));
        self.session = Some(name);
        Ok(())
    }

    /// Ends the session of [`Client::open_session`]; an open transaction is rolled back.
    pub async fn close_session(mut self) -> anyhow::Result<()> {
        let Some(body) = self.session.take() else { return Ok(()) };
        self.act("CloseSession", body).await.map(drop)
    }

    /// Performs an action outside of the session, whose name is not sent.
    async fn act(&mut self, name: &str, body: Bytes) -> anyhow::Result<Streaming<ActionResult>> {
        self.renew_token().await?;
        let mut request = Request::new(Action { r#type: name.to_owned(), body });
        if let Some(token) = self.flight.token() {
            let mut token = MetadataValue::try_from(format!("Bearer {token}"))?;
            token.set_sensitive(true);
            request.metadata_mut().insert(AUTHORIZATION, token);
        }
        let answer = self.flight.inner_mut().do_action(request).await;
        Ok(answer.map_err(|status| status_in_words(&status))?.into_inner())
    }

    /// Connects and logs in.
    pub async fn connect(at: &SqlAddress) -> anyhow::Result<Self> {
        let channel = at.login.flight_channels()?.get(&at.address)?;
        let channel = HeaderChannel::new(channel, at.login.database.as_deref())?;
        let flight = FlightServiceClient::new(channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let mut flight = FlightSqlServiceClient::new_from_inner(flight);
        // The first call shows whether the server is reachable.
        let password = at.login.password()?.unwrap_or_default();
        let shaken = log_in(&mut flight, (at.login.role(), password)).await;
        let shaken = shaken.map_err(|error| at.login.explained(error));
        shaken.with_context(|| format!("connect to {at}"))?;
        let renew_at = SystemTime::now() + TOKEN_AGE_MAX;
        Ok(Self { flight, channel, session: None, login: Arc::clone(&at.login), renew_at })
    }

    /// Logs in again if the token is old. Arrow's client hides the headers in which the server sends fresh ones.
    async fn renew_token(&mut self) -> anyhow::Result<()> {
        if SystemTime::now() >= self.renew_at {
            let password = self.login.password()?.unwrap_or_default();
            log_in(&mut self.flight, (self.login.role(), password)).await?;
            self.renew_at = SystemTime::now() + TOKEN_AGE_MAX;
        }
        Ok(())
    }

    /// Runs one statement and collects its result.
    pub async fn run(&mut self, sql: &str) -> anyhow::Result<Outcome> {
        let rows = match self.start(sql).await? {
            StartedStatement::Changed(_) => None,
            StartedStatement::Rows(schema, batches) => Some((schema, batches.try_collect().await?)),
        };
        Ok(Outcome { rows })
    }

    /// Starts a statement of any kind.
    pub async fn start(&mut self, sql: &str) -> anyhow::Result<StartedStatement> {
        self.renew_token().await?;
        // The server keeps no state for a prepared statement, so it needs no closing.
        let mut prepared = self.flight.prepare(sql.to_owned(), None).await.map_err(in_words)?;
        let schema = Arc::new(prepared.dataset_schema().map_err(in_words)?.clone());
        if schema.fields().is_empty() {
            return Ok(StartedStatement::Changed(
                prepared.execute_update().await.map_err(in_words)?,
            ));
        }
        let info = prepared.execute().await.map_err(in_words)?;
        let mut parts = Vec::new();
        for ticket in info.endpoint.into_iter().filter_map(|endpoint| endpoint.ticket) {
            parts.push(self.flight.do_get(ticket).await.map_err(in_words)?);
        }
        Ok(StartedStatement::Rows(schema, stream::iter(parts).flatten().map_err(in_words).boxed()))
    }

    /// Runs a query and returns its rows as a stream.
    pub async fn query(
        &mut self,
        sql: &str,
    ) -> anyhow::Result<(SchemaRef, BoxStream<'static, anyhow::Result<RecordBatch>>)> {
        self.renew_token().await?;
        let info = self.flight.execute(sql.to_owned(), None).await.map_err(in_words)?;
        let schema = Arc::new(
            info.clone().try_decode_schema().map_err(FlightError::from).map_err(in_words)?,
        );
        let ticket = info.endpoint.into_iter().next().and_then(|endpoint| endpoint.ticket);
        let rows = self.flight.do_get(ticket.context("the statement returns no rows")?).await;
        Ok((schema, rows.map_err(in_words)?.map_err(in_words).boxed()))
    }

    /// Atomically appends the batches to an existing table, in schema `public` if none is given. Returns the number of
    /// rows.
    ///
    /// A stream that can fail must announce its `rows`: to the server, its failure looks like its end.
    pub async fn ingest<S>(
        &mut self,
        (schema, table): (Option<&str>, &str),
        batches: S,
        rows: Option<u64>,
    ) -> anyhow::Result<i64>
    where
        S: Stream<Item = Result<RecordBatch, FlightError>> + Send + 'static,
    {
        self.renew_token().await?;
        let command = CommandStatementIngest {
            table_definition_options: Some(TableDefinitionOptions {
                if_not_exist: TableNotExistOption::Fail.into(),
                if_exists: TableExistsOption::Append.into(),
            }),
            table: table.to_owned(),
            schema: schema.map(str::to_owned),
            catalog: None,
            temporary: false,
            transaction_id: None,
            options: rows
                .iter()
                .map(|rows| ("hypertide.rows".to_owned(), rows.to_string()))
                .collect(),
        };
        self.flight.execute_ingest(command, batches).await.map_err(in_words)
    }
}

/// Logs in with a role and its password. The server may return a token, which all later calls carry.
async fn log_in(
    flight: &mut FlightSqlServiceClient<HeaderChannel>,
    (role, password): (&str, &str),
) -> anyhow::Result<()> {
    let login = BASE64_STANDARD.encode(format!("{role}:{password}"));
    let mut login = MetadataValue::try_from(format!("Basic {login}"))?;
    login.set_sensitive(true);
    let mut request = Request::new(stream::iter([HandshakeRequest::default()]));
    request.metadata_mut().insert(AUTHORIZATION, login);
    let answer = flight.inner_mut().handshake(request).await;
    let answer = answer.map_err(|status| status_in_words(&status))?;
    let token = answer.metadata().get(AUTHORIZATION).and_then(|token| token.to_str().ok());
    if let Some(token) = token.and_then(|token| token.strip_prefix("Bearer ")) {
        flight.set_token(token.to_owned());
    }
    Ok(())
}

/// Returns the SQLSTATE with which a server refused a statement. The message of such an error ends with it.
pub fn sqlstate(error: &anyhow::Error) -> Option<String> {
    let message = format!("{error:#}");
    let (_, state) = message.rsplit_once("(SQLSTATE ")?;
    state.get(..5).map(str::to_owned)
}

/// Returns true if the error may be temporary, such as a lost node, a missing leader or an overload.
pub fn may_pass(error: &anyhow::Error) -> bool {
    let lasting = ["0A", "21", "22", "23", "25", "28", "3D", "3F", "42", "54", "72"];
    let lasts = |state: String| lasting.iter().any(|class| state.starts_with(class));
    !sqlstate(error).is_some_and(lasts)
}

/// Returns true if the session of the client has ended.
pub fn session_ended(error: &anyhow::Error) -> bool {
    sqlstate(error).is_some_and(|state| state == "08003")
}

/// Copies a batch. The columns of a received batch share one buffer, which an encoder would send once per column.
pub fn unshared(batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let rows =
        u32::try_from(batch.num_rows()).map_err(|_| ArrowError::DictionaryKeyOverflowError)?;
    take_record_batch(batch, &UInt32Array::from_iter_values(0..rows))
}

/// Converts an error to the message of the server, without the transport layers around it.
fn in_words(error: FlightError) -> anyhow::Error {
    match error {
        FlightError::Tonic(status) => status_in_words(&status),
        FlightError::Arrow(ArrowError::IpcError(message)) => anyhow::anyhow!("{message}"),
        FlightError::Arrow(error) => anyhow::anyhow!("{error}"),
        other => anyhow::anyhow!("{other}"),
    }
}

fn status_in_words(status: &tonic::Status) -> anyhow::Error {
    match std::error::Error::source(status) {
        Some(source) if status.code() == tonic::Code::Unavailable => {
            anyhow::anyhow!("{}: {source}", status.message())
        }
        _ => anyhow::anyhow!("{}", status.message()),
    }
}
