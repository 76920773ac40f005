//! `hypertide cert`: certificates for roles and operators, and for nodes without a token.

use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use clap::{Subcommand, builder::NonEmptyStringValueParser};
use hypertide_client::{config::usage, endpoints::make_dir, login::role_files};
use hypertide_proto::tls::{Authority, CertificateFiles, Holder, Identity};

use super::{
    folder::{is_secured, superuser},
    local,
    revoke::{self, RevokeArgs},
};

/// Subcommands of `hypertide cert`.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Create a certificate with the CA of a secured cluster.
    ///
    /// This needs no connection, only the key of the CA, which every access node has in DIR/tls/ca.key.
    Create(Args),
    /// Revoke certificates of a role or of operators, for good.
    ///
    /// Sessions that logged in with them can run no further statement. For nodes, use `hypertide node remove`.
    Revoke(Box<RevokeArgs>),
}

/// Options of `cert create`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    owner: Owner,
    /// Directory of an access node or of a local cluster.
    #[arg(long, env = "HYPERTIDE_DIR")]
    dir: PathBuf,
    /// Directory for the certificate, its key and ca.crt; created if it does not exist.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Host name or IP address under which others reach the node; repeat the option for each.
    #[arg(long, requires = "node")]
    host: Vec<String>,
}

/// Owner of the new certificate.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Owner {
    /// For this role, which then logs in to SQL without a password.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    role: Option<String>,
    /// For an operator, who runs the commands of hypertide on another machine, with --certs.
    #[arg(long)]
    operator: bool,
    /// For a node that cannot use a token: a1, a2, ... or d1, d2, ...
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

/// Runs the verb.
pub(crate) async fn run(verb: Verb) -> anyhow::Result<()> {
    match verb {
        Verb::Create(args) => create(args),
        Verb::Revoke(args) => revoke::run(*args).await,
    }
}

fn create(Args { owner, dir, to, host }: Args) -> anyhow::Result<()> {
    let authority = Authority::load(&dir)?.ok_or_else(|| {
        usage(format_args!(
            "{} has no key of a CA (tls/ca.key): use the directory of an access node of a secured cluster",
            dir.display()
        ))
    })?;
    let to = make_dir(&to)?;
    let files = match owner {
        Owner { node: Some(node), .. } => {
            if is_secured(&to) {
                return Err(usage(format_args!("{} already has certificates", to.display())));
            }
            let holder = local::new_holder(&node).map_err(usage)?;
            local::issue(&authority, &holder, &host, superuser(&dir)?)?.write(&to)?;
            CertificateFiles::node(&to)
        }
        Owner { role: Some(role), .. } => {
            save(&authority, &Holder::Role(role.clone()), role_files(&to, &role))?
        }
        Owner { .. } => save(&authority, &Holder::Operator, CertificateFiles::operator(&to))?,
    };
    tell(&files)
}

fn save(
    authority: &Authority,
    holder: &Holder,
    files: CertificateFiles,
) -> anyhow::Result<CertificateFiles> {
    authority.issue_new(holder, &[])?.save(&files)?;
    Ok(files)
}

/// Prints the files and the end of their validity.
fn tell(files: &CertificateFiles) -> anyhow::Result<()> {
    let identity = Identity::open(files.clone())?;
    let expires: DateTime<Utc> = identity.trusted_until().into();
    let show = |path: &Path| path.display().to_string();
    say!("{}", show(&files.certificate));
    say!("{}", show(&files.key));
    say!("{}", show(&files.authority));
    note!("valid until {}", expires.format("%Y-%m-%d"));
    if !identity.holder().is_node() {
        note!("to revoke it: hypertide cert revoke --id {}", identity.client_certificate().key);
    }
    Ok(())
}
