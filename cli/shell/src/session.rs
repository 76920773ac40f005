//! The shell's session over either protocol.
//!
//! It uses Flight SQL for the formats of programs, which print Arrow's values, and where only that port can be reached.

use std::io::{self, Write};

use anyhow::{Context, bail};
use futures::TryStreamExt;
use hypertide_client::{
    flight::{Client, StartedStatement, session_ended},
    format::Format,
    locate::{SqlPort, Target},
    login::SqlAddress,
};

use super::{arrow_text, interrupts::Interrupts, postgres::PostgresSession, result_set::ResultSet};

/// The options that choose the server and the protocol.
#[derive(Clone, Debug)]
pub(super) struct Destination {
    pub(super) target: Target,
    pub(super) pg: Option<String>,
    pub(super) flight: Option<String>,
    pub(super) format: Format,
}

/// The result of a statement.
#[derive(Debug, Default)]
pub(super) struct Answer {
    pub(super) rows: Option<ResultSet>,
    pub(super) tag: String,
    pub(super) has_copied_out: bool,
}

/// The client's side of a COPY.
pub(super) struct CopyStreams<'a> {
    /// Returns the next piece of data, and an empty one at the end. The argument is true for the binary format.
    pub(super) source: &'a mut dyn FnMut(bool) -> anyhow::Result<Vec<u8>>,
    pub(super) sink: &'a mut dyn Write,
}

enum Transport {
    Postgres(Box<PostgresSession>),
    Flight { client: Box<Client>, has_ended: bool },
}

/// A session at an access node.
pub(super) struct Session {
    pub(super) destination: Destination,
    pub(super) at: SqlAddress,
    pub(super) interrupts: Interrupts,
    transport: Transport,
}

impl Session {
    /// Finds an access node and logs in.
    pub(super) async fn open(
        destination: Destination,
        interrupts: Interrupts,
    ) -> anyhow::Result<Self> {
        let connecting = async {
            let (port, at) = choose_port(destination.clone()).await?;
            let transport = match port {
                SqlPort::Postgres => {
                    Transport::Postgres(Box::new(PostgresSession::connect(&at).await?))
                }
                SqlPort::Flight => {
                    let mut client = Box::new(Client::connect(&at).await?);
                    client.open_session().await?;
                    Transport::Flight { client, has_ended: false }
                }
            };
            anyhow::Ok((at, transport))
        };
        let (at, transport) = tokio::select! {
            connected = Box::pin(connecting) => connected?,
            () = interrupts.exceed(0) => bail!("canceled by user"),
        };
        Ok(Self { destination, at, interrupts, transport })
    }

    /// Runs one statement.
    pub(super) async fn execute(
        &mut self,
        sql: &str,
        streams: &mut CopyStreams<'_>,
    ) -> anyhow::Result<Answer> {
        self.interrupts.check()?;
        match &mut self.transport {
            Transport::Postgres(session) => session.execute(sql, streams, &self.interrupts).await,
            Transport::Flight { client, has_ended } => tokio::select! {
                answer = execute_by_flight(client, sql, self.destination.format) => {
                    client.take_warnings().iter().for_each(|message| note!("WARNING:  {message}"));
                    answer.inspect_err(|error| *has_ended = session_ended(error))
                }
                () = self.interrupts.exceed(0) => bail!("canceled by user"),
            },
        }
    }

    /// Runs a statement of the shell itself, which is no COPY.
    pub(super) async fn run(&mut self, sql: &str) -> anyhow::Result<Answer> {
        self.execute(
            sql,
            &mut CopyStreams { source: &mut |_| bail!("no data"), sink: &mut io::sink() },
        )
        .await
    }

    /// Runs a query of the shell itself.
    pub(super) async fn query(&mut self, sql: &str) -> anyhow::Result<ResultSet> {
        self.run(sql).await?.rows.context("the server returned no result")
    }

    /// Returns the values of a query with one column.
    pub(super) async fn query_column(&mut self, sql: &str) -> anyhow::Result<Vec<String>> {
        Ok(self.query(sql).await?.into_rows()?.concat())
    }

    /// Returns true if the session takes no more statements.
    pub(super) fn is_lost(&self) -> bool {
        match &self.transport {
            Transport::Postgres(session) => session.status.is_none(),
            Transport::Flight { has_ended, .. } => *has_ended,
        }
    }

    /// Returns the end of the prompt, which shows the state of the transaction and a superuser.
    pub(super) fn prompt_marks(&self) -> String {
        let Transport::Postgres(session) = &self.transport else { return ">".to_owned() };
        let transaction = match session.status {
            Some(b'T') => "*",
            Some(b'E') => "!",
            Some(_) => "",
            None => "?",
        };
        format!("{transaction}{}", if session.is_superuser { '#' } else { '>' })
    }

    /// Names the database, the role and the server.
    pub(super) fn describe(&self) -> String {
        let Self { at, transport, .. } = self;
        let protocol =
            if matches!(transport, Transport::Flight { .. }) { " over Flight SQL" } else { "" };
        format!(
            "database \"{}\" as user \"{}\" at {at}{protocol}",
            at.login.database_name(),
            at.login.role()
        )
    }

    /// Ends the session; an open transaction is rolled back.
    pub(super) async fn close(self) -> anyhow::Result<()> {
        match self.transport {
            Transport::Postgres(session) => session.close().await,
            Transport::Flight { client, has_ended: false } => client.close_session().await?,
            Transport::Flight { has_ended: true, .. } => {}
        }
        Ok(())
    }
}

async fn choose_port(destination: Destination) -> anyhow::Result<(SqlPort, SqlAddress)> {
    let Destination { target, pg, flight, format } = destination;
    Ok(match (target.given_flight(flight)?, format) {
        (Some(flight), Format::Table) if pg.is_none() && target.url().is_none() => {
            match SqlPort::Flight.find_other(&flight).await {
                Ok(pg) => (SqlPort::Postgres, pg),
                Err(error) => {
                    tracing::info!("staying with Flight SQL: {error:#}");
                    (SqlPort::Flight, flight)
                }
            }
        }
        (_, Format::Table) => (SqlPort::Postgres, target.pg(pg).await?),
        (Some(flight), _) => (SqlPort::Flight, flight),
        (None, _) => (SqlPort::Flight, target.both_ports(pg, None).await?.1),
    })
}

async fn execute_by_flight(
    client: &mut Client,
    sql: &str,
    format: Format,
) -> anyhow::Result<Answer> {
    let mut answer = Answer::default();
    match client.start(sql.trim_end_matches(';')).await? {
        StartedStatement::Changed(..=0) => answer.tag = "ok".to_owned(),
        StartedStatement::Changed(rows) => answer.tag = format!("ok, {rows} rows"),
        StartedStatement::Rows(schema, mut batches) => {
            let rows = answer.rows.insert(ResultSet::new(arrow_text::columns_of(&schema)));
            while let Some(batch) = batches.try_next().await? {
                rows.columns = arrow_text::columns_of(batch.schema_ref());
                arrow_text::push_batch(rows, &batch, format)?;
            }
        }
    }
    Ok(answer)
}
