//! Finds the access nodes of a cluster: by a URL, by its local directory, by address, or at the default ports.

mod arguments;
mod by_sql;

use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use hypertide_proto::{
    client::Channels,
    error::{Code, RpcError},
    wire::meta::{
        ChangeMemberReply, ChangeMemberRequest, IdentityReply, IdentityRequest, SqlAddressesReply,
        SqlAddressesRequest, StatusReply, StatusRequest, meta_client::MetaClient,
    },
};
use tonic::{Response, Status, transport::Channel};

pub use self::by_sql::{SqlPort, spread_connections};
use crate::{
    config::usage,
    endpoints::{Endpoints, Role},
    entry::Entry,
    login::{
        Login, LoginArgs, SqlAddress,
        url::{ConnectionUrl, FLIGHT_PORT, PG_PORT, RPC_PORT, is_url, with_port},
    },
    ports::Ports,
};

/// Time limit for the answer of one access node.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Pause before a membership change is sent to the next access node.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Number of access nodes to look for at the default ports.
const DEFAULT_NODES: u16 = 3;
/// Time limit for the first start of a node whose directory is prepared.
const START_LIMIT: Duration = Duration::from_secs(30);

/// The cluster that a command works on.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// Directory of a local cluster, of `hypertide dev` or of an access node.
    pub dir: Option<PathBuf>,
    /// Internal gRPC addresses of access nodes. They take precedence over the directory.
    pub(crate) access: Vec<String>,
    /// Two options whose variables are both set, so that the cluster is in doubt.
    rivals: Option<[&'static str; 2]>,
    /// True if a URL or `--pg` takes precedence over the variable with the Flight SQL address.
    hides_flight: bool,
    /// Options for the login.
    login_args: LoginArgs,
    /// The login, once it was needed. All copies share it, so that a password is asked for only once.
    login: Arc<OnceLock<Arc<Login>>>,
}

impl Target {
    /// Selects the local cluster in `dir`, whose access nodes have these internal gRPC addresses.
    pub fn local(dir: &Path, access: Vec<String>) -> Self {
        Self { dir: Some(dir.to_owned()), access, ..Self::default() }
    }

    /// Returns the same cluster and login with another database.
    pub fn in_database(&self, name: &str) -> anyhow::Result<Self> {
        let mut login = Arc::unwrap_or_clone(self.login()?);
        login.database = Some(name.to_owned());
        Ok(Self { login: Arc::new(Arc::new(login).into()), ..self.clone() })
    }

    /// Returns the same cluster and database with another role, which needs a password or certificate of its own.
    pub fn with_role(&self, role: &str) -> anyhow::Result<Self> {
        let mut login_args = self.login_args.clone();
        login_args.database.clone_from(&self.login()?.database);
        login_args.role = Some(role.to_owned());
        login_args.password_file = None;
        Ok(Self { login_args, login: Arc::default(), ..self.clone() })
    }

    /// Returns the cluster of a URL, with the same directory of certificates.
    pub fn at_url(&self, text: &str) -> anyhow::Result<Self> {
        let url = Some(ConnectionUrl::parse(text)?);
        let login_args =
            LoginArgs { url, certs: self.login_args.certs.clone(), ..LoginArgs::default() };
        Ok(Self { dir: self.dir.clone(), login_args, hides_flight: true, ..Self::default() })
    }

    /// Uses the changed password of a role for its next logins.
    pub fn note_password(&mut self, role: &str, password: String) -> anyhow::Result<()> {
        let mut login = Arc::unwrap_or_clone(self.login()?);
        if login.role() == role {
            login.set_password(password);
            self.login = Arc::new(Arc::new(login).into());
        }
        Ok(())
    }

    /// Returns the URL that selects the cluster.
    pub fn url(&self) -> Option<&ConnectionUrl> {
        self.login_args.url.as_ref()
    }

    /// Returns the directory, unless another option takes precedence over it.
    pub fn local_dir(&self) -> Option<&Path> {
        let is_alone = self.url().is_none() && self.access.is_empty();
        self.dir.as_deref().filter(|_| is_alone || self.rivals.is_some())
    }

    /// Returns true if no option selects a cluster, so that the default ports apply.
    pub fn is_default(&self) -> bool {
        self.url().is_none() && self.dir.is_none() && self.access.is_empty()
    }

    /// Returns true if the command should ask by SQL what an operator asks at the internal ports.
    pub fn prefers_sql(&self) -> anyhow::Result<bool> {
        Ok(self.url().is_some() || !self.login()?.is_operator())
    }

    /// Returns certificates and password for the cluster.
    pub fn login(&self) -> anyhow::Result<Arc<Login>> {
        if let Some(login) = self.login.get() {
            return Ok(Arc::clone(login));
        }
        if let Some([one, other]) = self.rivals {
            return Err(usage(format_args!(
                "HYPERTIDE_{} and HYPERTIDE_{} may name two clusters: choose one with --{one} or --{other}",
                one.to_uppercase(),
                other.to_uppercase()
            )));
        }
        let found = Arc::new(Login::find(&self.login_args, self.dir.as_deref())?);
        Ok(Arc::clone(self.login.get_or_init(|| found)))
    }

    /// Returns the PostgreSQL address to connect to: one of the URL, the given one, or that of an access node.
    pub async fn pg(&self, given: Option<String>) -> anyhow::Result<SqlAddress> {
        match (self.url(), given.filter(|given| !is_url(given))) {
            (Some(url), _) => by_sql::first_serving(&url.addresses, &self.login()?).await,
            (None, Some(address)) => self.with_login(with_port(&address, PG_PORT)),
            (None, None) => self.with_login(self.sql_addresses().await?.pg),
        }
    }

    /// Returns the Flight SQL address to connect to: the given one, or that of an access node.
    pub async fn flight(&self, given: Option<String>) -> anyhow::Result<SqlAddress> {
        match self.given_flight(given)? {
            Some(flight) => Ok(flight),
            None => Ok(self.both_ports(None, None).await?.1),
        }
    }

    /// Returns the address of the option `--flight`, if it applies.
    pub fn given_flight(&self, given: Option<String>) -> anyhow::Result<Option<SqlAddress>> {
        let given = given.filter(|given| !self.hides_flight && !is_url(given));
        given.map(|address| self.with_login(with_port(&address, FLIGHT_PORT))).transpose()
    }

    /// Returns the PostgreSQL and the Flight SQL address of one access node. Either may be given.
    pub async fn both_ports(
        &self,
        pg: Option<String>,
        flight: Option<String>,
    ) -> anyhow::Result<(SqlAddress, SqlAddress)> {
        match (pg.is_some() || self.url().is_some(), self.given_flight(flight)?) {
            (true, Some(flight)) => Ok((self.pg(pg).await?, flight)),
            (true, None) => {
                let pg = self.pg(pg).await?;
                let flight = SqlPort::Postgres.find_other(&pg).await;
                Ok((pg, flight.context("find the Flight SQL port (--flight)")?))
            }
            (false, Some(flight)) => {
                let pg = SqlPort::Flight.find_other(&flight).await;
                Ok((pg.context("find the PostgreSQL port (--pg)")?, flight))
            }
            (false, None) => {
                let node = self.sql_addresses().await?;
                Ok((self.with_login(node.pg)?, self.with_login(node.flight)?))
            }
        }
    }

    fn with_login(&self, address: String) -> anyhow::Result<SqlAddress> {
        Ok(SqlAddress { address, login: self.login()? })
    }

    /// Returns the internal gRPC addresses of the access nodes, for a call that only an operator may make.
    pub async fn access(&self) -> anyhow::Result<Vec<String>> {
        ensure!(
            self.login()?.is_operator(),
            "this command needs an operator's certificate: create one with `hypertide cert create --operator`, and \
             give its directory with --certs"
        );
        match self.url() {
            Some(_) => by_sql::internal_addresses(&self.pg(None).await?).await,
            None => self.known_access().await,
        }
    }

    /// Returns the internal gRPC addresses that the options or the directory name.
    async fn known_access(&self) -> anyhow::Result<Vec<String>> {
        if !self.access.is_empty() {
            return Ok(self.access.clone());
        }
        let Some(dir) = &self.dir else {
            let ports = Ports { base: Ports::BASE_DEFAULT };
            return (0..DEFAULT_NODES).map(|at| ports.rpc(at)).collect();
        };
        wait_for_first_start(dir).await?;
        let endpoints = Endpoints::read(dir)?.with_context(|| {
            format!("{} contains no cluster: endpoints.json is missing", dir.display())
        })?;
        let access = endpoints.nodes.into_iter().filter(|node| node.role == Role::Access);
        Ok(access.map(|node| node.rpc).collect())
    }

    /// Returns the state of the cluster. The answer of an access node that knows a leader is preferred.
    pub async fn status(&self) -> anyhow::Result<StatusReply> {
        if self.prefers_sql()? {
            return by_sql::status(&self.pg(None).await?).await;
        }
        let mut blind = None;
        let mut answers = ask_all(
            &self.login()?.channels()?,
            self.access().await?,
            |mut client| {
                async move { client.status(StatusRequest::default()).await.map(Response::into_inner) }
                .boxed()
            },
        );
        let mut last = None;
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(status) if !status.leader.is_empty() => return Ok(status),
                Ok(status) => blind = Some(status),
                Err(error) => last = Some(error),
            }
        }
        blind.map(Ok).unwrap_or_else(|| no_answer(last)).map_err(|error| self.with_advice(error))
    }

    /// Adds or removes an access node. Any access node forwards the request to the leader; while there is no leader,
    /// the request is repeated until `limit` has passed.
    pub async fn change_member(
        &self,
        request: ChangeMemberRequest,
        limit: Duration,
    ) -> anyhow::Result<ChangeMemberReply> {
        let (channels, deadline) = (self.login()?.channels()?, Instant::now() + limit);
        let addresses = self.access().await?;
        let mut last = None;
        for address in addresses.iter().cycle() {
            let mut client = channels.meta(address)?;
            let asked = client.change_member(request.clone());
            let left = deadline.saturating_duration_since(Instant::now());
            let Ok(answer) = tokio::time::timeout(left, asked).await else { break };
            let error = match answer {
                Ok(reply) => return Ok(reply.into_inner()),
                Err(status) => RpcError::from(status),
            };
            if !matches!(error.code, Code::Unavailable | Code::NotLeader) {
                bail!("{}", error.message);
            }
            last = Some(anyhow::anyhow!("{address}: {}", error.message));
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        no_answer(last)
    }

    /// Returns the SQL addresses of the first access node that answers.
    async fn sql_addresses(&self) -> anyhow::Result<SqlAddressesReply> {
        let login = self.login()?;
        let is_operator = login.is_operator();
        let mut answers = ask_all(&login.channels()?, self.known_access().await?, |mut client| {
            async move {
                if !is_operator {
                    return Ok(client.sql_addresses(SqlAddressesRequest {}).await?.into_inner());
                }
                // Older servers know only this call.
                let IdentityReply { pg, flight, .. } =
                    client.identity(IdentityRequest::default()).await?.into_inner();
                Ok(SqlAddressesReply { pg, flight })
            }
            .boxed()
        });
        let mut last = None;
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(addresses) => return Ok(addresses),
                Err(error) => last = Some(error),
            }
        }
        no_answer(last).map_err(|error| self.with_advice(error))
    }

    /// Adds the likely remedy to the error that no access node answers.
    fn with_advice(&self, error: anyhow::Error) -> anyhow::Error {
        if self.is_default() {
            tracing::info!("{error:#}");
            anyhow::anyhow!(
                "no access node answers at the default ports of this machine: start one with `hypertide dev`, or select \
                 a cluster with --url or --dir; a secured one also needs --certs"
            )
        } else if self.access.is_empty() {
            error
        } else {
            anyhow::anyhow!(
                "{error:#}; --access takes the internal port, by default {RPC_PORT}, and --url the PostgreSQL port"
            )
        }
    }
}

/// Waits for the addresses of a node that is about to enter its cluster, since a service manager may just have started it.
async fn wait_for_first_start(dir: &Path) -> anyhow::Result<()> {
    if Endpoints::read(dir)?.is_some() || Entry::read(dir)?.is_none() {
        return Ok(());
    }
    note!("waiting for the node in {} to start", dir.display());
    let deadline = Instant::now() + START_LIMIT;
    while Endpoints::read(dir)?.is_none() {
        ensure!(
            Instant::now() < deadline,
            "the node has not started: run `hypertide access`, or read its log"
        );
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

/// Calls all access nodes at once, so that one that hangs does not delay the others.
fn ask_all<T, F>(
    channels: &Channels,
    addresses: Vec<String>,
    ask: F,
) -> FuturesUnordered<BoxFuture<'static, anyhow::Result<T>>>
where
    T: Send + 'static,
    F: Fn(MetaClient<Channel>) -> BoxFuture<'static, Result<T, Status>>,
{
    let answer = |address: String| match channels.meta(&address) {
        Err(error) => async { Err(anyhow::Error::new(error)) }.boxed(),
        Ok(client) => {
            let answer = tokio::time::timeout(ANSWER_LIMIT, ask(client));
            async move {
                let answer = answer.await.with_context(|| format!("{address} does not answer"))?;
                answer.map_err(|status| anyhow::anyhow!("{address}: {}", status.message()))
            }
            .boxed()
        }
    };
    addresses.into_iter().map(answer).collect()
}

fn no_answer<T>(last: Option<anyhow::Error>) -> anyhow::Result<T> {
    match last {
        Some(error) => Err(error.context("no access node answers")),
        None => bail!("no access node is known"),
    }
}
