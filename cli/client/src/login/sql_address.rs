//! The address of an SQL endpoint, and connections to it by the PostgreSQL protocol.

use std::{fmt, sync::Arc};

use anyhow::Context;
use hypertide_proto::tls::{PostgresTls, attend};
use tokio_postgres::{Client, Config, NoTls, config::SslMode};

use super::Login;

/// Address of an SQL endpoint, with the login for it.
#[derive(Clone, Debug)]
pub struct SqlAddress {
    /// `host:port`.
    pub address: String,
    /// Login of the command.
    pub login: Arc<Login>,
}

impl SqlAddress {
    /// Connects and logs in. `application` names the session in `pg_stat_activity`.
    pub async fn connect(&self, application: &str) -> anyhow::Result<Client> {
        self.connect_with(application, "").await
    }

    /// Like [`Self::connect`], without the timeouts of the database and the role. They could end the session before its
    /// first SET. Row security is off, so that a tool fails rather than sees a part of a table.
    pub async fn connect_untimed(&self, application: &str) -> anyhow::Result<Client> {
        let options = "-c statement_timeout=0 -c idle_session_timeout=0 -c idle_in_transaction_session_timeout=0 -c row_security=off";
        self.connect_with(application, options).await
    }

    /// Like [`Self::connect`], with settings in the form `-c name=value`.
    pub(crate) async fn connect_with(
        &self,
        application: &str,
        options: &str,
    ) -> anyhow::Result<Client> {
        let (host, port) = crate::listen::split(&self.address)?;
        let mut config = Config::new();
        config.host(host.trim_matches(['[', ']'])).port(port).user(self.login.role());
        config
            .dbname(self.login.database_name())
            .application_name(self.login.application(application));
        config.options(format!("{} {options}", self.login.options()));
        if let Some(password) = self.login.password()? {
            config.password(password);
        }
        self.finish_connecting(async {
            Ok(match self.login.tls()? {
                None => config.connect(NoTls).await.map(|(client, own)| attend(client, own))?,
                Some(tls) => {
                    config.ssl_mode(SslMode::Require);
                    let (client, own) = config.connect(PostgresTls::new(tls)).await?;
                    attend(client, own)
                }
            })
        })
        .await
    }

    /// Waits for a login up to its time limit, and explains a failure.
    pub async fn finish_connecting<T>(
        &self,
        connecting: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let limit = self.login.connect_limit();
        let connected = match tokio::time::timeout(limit, connecting).await {
            Ok(connected) => connected.map_err(|error| self.login.explained(error)),
            Err(_) => Err(anyhow::anyhow!("no answer within {} s", limit.as_secs())),
        };
        connected.with_context(|| format!("connect to {self}"))
    }
}

impl fmt::Display for SqlAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}
