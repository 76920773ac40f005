//! Certificates of a secured local cluster, which its commands issue by themselves.
//!
//! The directory of the cluster has the CA with its key, the operator's certificate and the password of role
//! `hypertide`. Each node gets its certificate when it is started.

use std::{path::Path, time::SystemTime};

use anyhow::Context;
use hypertide_client::{
    endpoints::Role,
    login::{PASSWORD_FILE, operator_in},
};
use hypertide_proto::{
    ids::{AccessId, CertificateId},
    tls::{Authority, Holder, Identity, random_bytes, write_private},
};

use super::{
    FirstPassword,
    folder::{TlsFolder, superuser},
};
use crate::cluster::parse_name;

/// Creates the CA, the operator's certificate and the password of a new local cluster.
pub(crate) fn create_authority(dir: &Path) -> anyhow::Result<()> {
    let (authority, password) = (Authority::create()?, FirstPassword::create());
    write_private(&dir.join(PASSWORD_FILE), &format!("{}\n", password.text))?;
    let folder = TlsFolder {
        authority: Some(&authority),
        superuser: Some(password.verifier),
        ..TlsFolder::default()
    };
    folder.write(dir)?;
    operator_in(dir).map(drop)
}

/// Gives a node of a secured local cluster its certificate, if it has none or an old one.
pub(crate) fn provide_certificate(cluster: &Path, node: &str) -> anyhow::Result<()> {
    let Some(authority) = Authority::load(cluster)? else { return Ok(()) };
    let dir = cluster.join(node);
    let known = Identity::load(&dir)?;
    if known.as_ref().is_some_and(|known| SystemTime::now() < known.renew_from()) {
        return Ok(());
    }
    let holder = match known {
        Some(known) => known.holder(),
        None => new_holder(node)?,
    };
    issue(&authority, &holder, &[], superuser(cluster)?)?.write(&dir)
}

/// Returns the holder of the first certificate of a node with a name such as `a1` or `d1`.
pub(super) fn new_holder(node: &str) -> anyhow::Result<Holder> {
    let (role, number) = parse_name(node)
        .with_context(|| format!("{node:?} names no node: expected a1, a2, ..., d1, d2, ..."))?;
    Ok(match role {
        Role::Access => Holder::Access(AccessId(number)),
        Role::Data => Holder::Data(CertificateId(random_bytes())),
    })
}

/// Issues the certificate of a node. An access node also gets the CA and the verifier of the first password.
pub(super) fn issue<'a>(
    authority: &'a Authority,
    holder: &Holder,
    hosts: &[String],
    superuser: Option<String>,
) -> anyhow::Result<TlsFolder<'a>> {
    let node = Some(authority.issue_new(holder, hosts)?);
    let access = matches!(holder, Holder::Access(_));
    Ok(TlsFolder {
        node,
        authority: access.then_some(authority),
        superuser: superuser.filter(|_| access),
        entry: None,
    })
}

#[cfg(test)]
mod tests {
    use super::{super::folder::is_secured, *};

    #[test]
    fn nodes_get_certificates_once() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let dir = dir.path();
        provide_certificate(dir, "a1").expect("an open cluster needs none");
        assert!(!is_secured(&dir.join("a1")));
        create_authority(dir).expect("it can be written");
        for node in ["a2", "d1"] {
            std::fs::create_dir(dir.join(node)).expect("it is new");
            provide_certificate(dir, node).expect("it can be issued");
            let load =
                || Identity::load(&dir.join(node)).expect("it is valid").expect("it is there");
            let first = load();
            provide_certificate(dir, node).expect("it is there");
            assert_eq!(load().holder(), first.holder(), "the certificate stays");
        }
        let access = Identity::load(&dir.join("a2")).expect("it is valid").expect("it is there");
        assert_eq!(access.holder(), Holder::Access(AccessId(2)));
        assert!(Authority::load(&dir.join("a2")).expect("it is valid").is_some());
        assert!(Authority::load(&dir.join("d1")).expect("there is none").is_none());
        assert!(superuser(&dir.join("a2")).expect("it is readable").is_some());
    }
}
