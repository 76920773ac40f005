//! Finds the access nodes of a cluster: by its local directory, by address, or at the default ports.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use clap::{ArgMatches, Args, Command, FromArgMatches, error::ErrorKind, parser::ValueSource};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use hypertide_proto::{
    client::Channels,
    error::{Code, RpcError},
    wire::meta::{
        ChangeMemberReply, ChangeMemberRequest, IdentityReply, IdentityRequest, StatusReply,
        StatusRequest, meta_client::MetaClient,
    },
};
use tonic::{Response, Status, transport::Channel};

use crate::{
    cluster::ports::Ports,
    endpoints::{Endpoints, Role},
    login::{Login, LoginArgs, SqlAddress},
};

/// Time limit for the answer of one access node.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Pause before a membership change is sent to the next access node.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Number of access nodes to look for at the default ports.
const DEFAULT_NODES: u16 = 3;

/// Options that select a cluster.
#[derive(Clone, Debug, Default, clap::Args)]
struct TargetArgs {
    /// Directory of a local cluster, of `hypertide dev` or of an access node.
    #[arg(long, env = "HYPERTIDE_DIR")]
    dir: Option<PathBuf>,
    /// Internal gRPC addresses of access nodes, comma-separated [default: the default ports on this machine].
    #[arg(long, env = "HYPERTIDE_ACCESS", value_name = "ADDR,...", value_delimiter = ',')]
    access: Vec<String>,
    #[command(flatten)]
    login: LoginArgs,
}

/// The cluster that a command works on.
#[derive(Clone, Debug, Default)]
pub(crate) struct Target {
    /// Directory of a local cluster, of `hypertide dev` or of an access node.
    pub(crate) dir: Option<PathBuf>,
    /// Internal gRPC addresses of access nodes. They take precedence over the directory.
    pub(crate) access: Vec<String>,
    /// Options for the login.
    login_args: LoginArgs,
    /// The login, once it was needed. All copies share it, so that a password is asked for only once.
    login: Arc<OnceLock<Arc<Login>>>,
}

impl FromArgMatches for Target {
    /// Each option may also come from the environment, where it could name another cluster than the option that the
    /// user typed. A typed option therefore hides the variable of the other one.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let TargetArgs { dir, access, mut login } = TargetArgs::from_arg_matches(matches)?;
        let typed = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
        if typed("dir") && !typed("certs") {
            login.certs = None;
        }
        let target = |dir, access| Ok(Self { dir, access, login_args: login, ..Self::default() });
        match (typed("dir"), typed("access")) {
            (true, false) => target(dir, Vec::new()),
            (false, true) => target(None, access),
            (false, false) if dir.is_some() && !access.is_empty() => Err(clap::Error::raw(
                ErrorKind::ArgumentConflict,
                "HYPERTIDE_DIR and HYPERTIDE_ACCESS may name two clusters: choose one with --dir or --access\n",
            )),
            _ => target(dir, access),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Target {
    fn augment_args(command: Command) -> Command {
        TargetArgs::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        TargetArgs::augment_args_for_update(command)
    }
}

impl Target {
    /// Selects the local cluster in `dir`, whose access nodes have these internal gRPC addresses.
    pub(crate) fn local(dir: &Path, access: Vec<String>) -> Self {
        Self { dir: Some(dir.to_owned()), access, ..Self::default() }
    }

    /// Returns the same cluster and login with another database.
    pub(crate) fn in_database(&self, name: &str) -> anyhow::Result<Self> {
        let mut login = Arc::unwrap_or_clone(self.login()?);
        login.database = Some(name.to_owned());
        Ok(Self { login: Arc::new(Arc::new(login).into()), ..self.clone() })
    }

    /// Returns certificates and password for the cluster.
    pub(crate) fn login(&self) -> anyhow::Result<Arc<Login>> {
        if let Some(login) = self.login.get() {
            return Ok(Arc::clone(login));
        }
        let found = Arc::new(Login::find(&self.login_args, self.dir.as_deref())?);
        Ok(Arc::clone(self.login.get_or_init(|| found)))
    }

    /// Returns the PostgreSQL address to connect to: the given one, or that of an access node.
    pub(crate) async fn pg(&self, given: Option<String>) -> anyhow::Result<SqlAddress> {
        let address = match given {
            Some(address) => address,
            None => self.identity().await?.pg,
        };
        Ok(SqlAddress { address, login: self.login()? })
    }

    /// Returns the Flight SQL address to connect to: the given one, or that of an access node.
    pub(crate) async fn flight(&self, given: Option<String>) -> anyhow::Result<SqlAddress> {
        let address = match given {
            Some(address) => address,
            None => self.identity().await?.flight,
        };
        Ok(SqlAddress { address, login: self.login()? })
    }

    /// Returns the internal gRPC addresses of the access nodes.
    pub(crate) fn access(&self) -> anyhow::Result<Vec<String>> {
        if !self.access.is_empty() {
            return Ok(self.access.clone());
        }
        let Some(dir) = &self.dir else {
            let ports = Ports { base: Ports::BASE_DEFAULT };
            return (0..DEFAULT_NODES).map(|at| ports.rpc(at)).collect();
        };
        let endpoints = Endpoints::read(dir)?.with_context(|| {
            format!("{} contains no cluster: endpoints.json is missing", dir.display())
        })?;
        let access = endpoints.nodes.into_iter().filter(|node| node.role == Role::Access);
        Ok(access.map(|node| node.rpc).collect())
    }

    /// Returns the state of the cluster. The answer of an access node that knows a leader is preferred.
    pub(crate) async fn status(&self) -> anyhow::Result<StatusReply> {
        let mut blind = None;
        let mut answers = ask_all(&self.login()?.channels()?, self.access()?, |mut client| {
            async move { client.status(StatusRequest::default()).await.map(Response::into_inner) }
                .boxed()
        });
        let mut last = None;
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(status) if !status.leader.is_empty() => return Ok(status),
                Ok(status) => blind = Some(status),
                Err(error) => last = Some(error),
            }
        }
        blind.map(Ok).unwrap_or_else(|| no_answer(last))
    }

    /// Adds or removes an access node. Any access node forwards the request to the leader; while there is no leader,
    /// the request is repeated until `limit` has passed.
    pub(crate) async fn change_member(
        &self,
        request: ChangeMemberRequest,
        limit: Duration,
    ) -> anyhow::Result<ChangeMemberReply> {
        let (channels, deadline) = (self.login()?.channels()?, Instant::now() + limit);
        let addresses = self.access()?;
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

    /// Returns the identity and addresses of the first access node that answers.
    pub(crate) async fn identity(&self) -> anyhow::Result<IdentityReply> {
        let mut answers = ask_all(&self.login()?.channels()?, self.access()?, |mut client| {
            async move { client.identity(IdentityRequest::default()).await.map(Response::into_inner) }
                .boxed()
        });
        let mut last = None;
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(identity) => return Ok(identity),
                Err(error) => last = Some(error),
            }
        }
        no_answer(last)
    }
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

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        target: Target,
    }

    /// Parses a command line while the environment names a cluster by both variables.
    fn parse(typed: &[&str]) -> Result<Target, clap::Error> {
        // Default values stand for the environment, which a test must not change.
        let command = <Line as clap::CommandFactory>::command()
            .mut_arg("dir", |dir| dir.default_value("here"))
            .mut_arg("access", |access| access.default_value("there:1"))
            .mut_arg("certs", |certs| certs.default_value("there"));
        let matches = command.try_get_matches_from([&["hypertide"], typed].concat())?;
        Target::from_arg_matches(&matches)
    }

    #[test]
    fn a_typed_option_hides_the_variable_of_the_other() {
        let by_dir = parse(&["--dir", "d"]).expect("it is clear");
        assert_eq!((by_dir.dir, by_dir.access), (Some("d".into()), Vec::new()));
        assert_eq!(by_dir.login_args.certs, None);
        let by_access = parse(&["--access", "a:1,b:2"]).expect("it is clear");
        assert_eq!((by_access.dir, by_access.access.len()), (None, 2));
        assert_eq!(by_access.login_args.certs, Some("there".into()));
        let error = parse(&[]).expect_err("it may be either");
        assert!(error.to_string().contains("HYPERTIDE_ACCESS"), "{error}");
    }
}
