//! `hypertide cert revoke`: revokes certificates of roles and operators.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context;
use clap::builder::NonEmptyStringValueParser;
use hypertide_client::{config::usage, locate::Target};
use hypertide_proto::{
    client::AccessNodes,
    ids::CertificateId,
    tls::{ClientCertificate, Holder},
    wire::meta::{RevokeRequest, meta_client::MetaClient, revoke_request},
};
use tonic::transport::Channel;

/// Time limit for the answer of the cluster.
const ANSWER_LIMIT: Duration = Duration::from_secs(15);

/// Options of `cert revoke`.
#[derive(Debug, clap::Args)]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    choice: CertificateChoice,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct CertificateChoice {
    /// The certificate in this file.
    file: Option<PathBuf>,
    /// The certificate with this id, which `cert create` printed.
    #[arg(long, value_parser = parse_id)]
    id: Option<CertificateId>,
    /// All certificates that were created for this role so far.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    of_role: Option<String>,
    /// All certificates that were created for operators so far, except those in the directories of access nodes.
    #[arg(long)]
    of_operators: bool,
}

/// Runs the verb.
pub(super) async fn run(RevokeArgs { choice, target }: RevokeArgs) -> anyhow::Result<()> {
    let key = choice.file.as_deref().map(read_key).transpose()?.or(choice.id);
    let (revoked, words) = match key {
        Some(key) => {
            (revoke_request::Target::Key(key.0.to_vec().into()), format!("certificate {key}"))
        }
        None => {
            let holder = choice.of_role.map_or(Holder::Operator, Holder::Role);
            (
                revoke_request::Target::Holder(holder.to_string()),
                format!("the certificates of {holder}"),
            )
        }
    };
    let request = RevokeRequest { target: Some(revoked) };
    let cluster = AccessNodes::new(target.login()?.channels()?, target.access().await?);
    let revoke =
        async |mut client: MetaClient<Channel>| client.revoke(request.clone()).await.map(drop);
    let reply = cluster.ask(Instant::now() + ANSWER_LIMIT, revoke).await;
    reply.with_context(|| format!("revoke {words}"))?;
    say!("revoked {words}");
    Ok(())
}

fn read_key(file: &Path) -> anyhow::Result<CertificateId> {
    let context = || format!("read {}", file.display());
    let text = fs::read_to_string(file).with_context(context)?;
    let ClientCertificate { holder, key, .. } =
        ClientCertificate::from_pem(&text).with_context(context)?;
    if holder.is_node() {
        return Err(usage(format_args!(
            "{} belongs to node {holder}: use `hypertide node remove`",
            file.display()
        )));
    }
    Ok(key)
}

fn parse_id(text: &str) -> Result<CertificateId, &'static str> {
    let number = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
    number.map(|id| CertificateId(id.to_be_bytes())).ok_or("expected 32 hexadecimal digits")
}
