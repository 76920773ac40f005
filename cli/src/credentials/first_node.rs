//! `hypertide init --dir`: prepares the first node of a secured cluster.

use std::path::Path;

use anyhow::Context;
use hypertide_client::{
    config::usage,
    endpoints::{Endpoints, make_dir},
    entry::Entry,
    login::{PASSWORD_FILE, operator_in},
    psql_command::{psql_command, shell_word},
};
use hypertide_proto::{
    ids::AccessId,
    tls::{Authority, Holder, write_private},
};

use super::{
    FirstPassword,
    folder::{TlsFolder, is_secured},
};

/// Creates the CA of a new cluster, the certificates of its first access node and of the operator, and the password of
/// role `hypertide`. Prints the next commands.
pub(crate) fn prepare(dir: &Path, id: AccessId, hosts: &[String]) -> anyhow::Result<()> {
    let dir = make_dir(dir)?;
    if is_secured(&dir) {
        return Err(usage(format_args!(
            "{place} already has certificates: start the node with `hypertide access --id {id} --dir {place}`",
            place = shell_word(&dir),
            id = id.0
        )));
    }
    if Endpoints::read(&dir)?.is_some() {
        return Err(usage(format_args!(
            "{} belongs to a node of an open cluster: choose a new directory, and move the tables with `hypertide \
             backup`",
            dir.display()
        )));
    }
    let (authority, password) = (Authority::create()?, FirstPassword::create());
    let node = authority.issue_new(&Holder::Access(id), hosts)?;
    write_private(&dir.join(PASSWORD_FILE), &format!("{}\n", password.text))?;
    let folder = TlsFolder {
        node: Some(node),
        authority: Some(&authority),
        superuser: Some(password.verifier),
        entry: Some(Entry::Form),
    };
    folder.write(&dir)?;
    operator_in(&dir).context("create the certificate of the operator")?;
    let host = hosts.first().map_or("localhost", String::as_str);
    let place = shell_word(&dir);
    say!("created certificates, and the password of role hypertide, in {}", dir.display());
    say!("start the node:    hypertide access --id {} --dir {place} --host {host}", id.0);
    say!("then connect:      {}", psql_command(&format!("{host}:5440"), Some(&dir)));
    say!("add further nodes: hypertide token create --dir {place}");
    Ok(())
}
