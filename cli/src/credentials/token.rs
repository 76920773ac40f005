//! `hypertide token`: tokens by which new nodes join a secured cluster.

use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Subcommand;
use hypertide_client::locate::Target;
use hypertide_proto::{
    client::AccessNodes,
    tls::JoinToken,
    wire::meta::{CreateTokenReply, CreateTokenRequest, meta_client::MetaClient},
};
use tonic::{Response, transport::Channel};

/// Time limit for the answer of the cluster.
const ANSWER_LIMIT: Duration = Duration::from_secs(15);

/// Subcommands of `hypertide token`.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Create a token, by which one new node gets its certificate and joins the cluster.
    ///
    /// Pass it to `hypertide access --join TOKEN` or `hypertide data --join TOKEN`. It also tells the new node where the
    /// cluster is, and proves that it is the right one. Whoever has the token can add a node.
    Create {
        /// Hours for which the token is valid.
        #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u16).range(1..=720))]
        hours: u16,
        #[command(flatten)]
        target: Target,
    },
}

/// Runs the verb.
pub(crate) async fn run(verb: Verb) -> anyhow::Result<()> {
    let Verb::Create { hours, target } = verb;
    let cluster = AccessNodes::new(target.login()?.channels()?, target.access().await?);
    let request = CreateTokenRequest { ttl_seconds: u64::from(hours) * 3600 };
    let create = async |mut client: MetaClient<Channel>| {
        client.create_token(request).await.map(Response::into_inner)
    };
    let reply = cluster.ask(Instant::now() + ANSWER_LIMIT, create).await;
    say!("{}", token(&reply.context("create a token")?)?);
    note!(
        "valid for one new node and {hours} hours: hypertide data --dir DIR --host HOST --join TOKEN"
    );
    Ok(())
}

fn token(reply: &CreateTokenReply) -> anyhow::Result<JoinToken> {
    let incomplete = "the cluster returned no complete token";
    Ok(JoinToken {
        fingerprint: reply.fingerprint.as_ref().try_into().context(incomplete)?,
        secret: reply.secret.as_ref().try_into().context(incomplete)?,
        access: reply.access.iter().map(|member| member.rpc.clone()).collect(),
    })
}
