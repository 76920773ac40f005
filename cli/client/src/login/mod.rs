//! Certificates and passwords by which commands connect to a cluster.
//!
//! A command looks for them in one directory, that of `--certs` or else that of `--dir`:
//!
//! ```text
//! ca.crt                       verifies the servers; without it, the cluster is an open one
//! client.ROLE.crt, .key        log in to SQL as this role
//! tls/operator.crt, .key       log in to SQL as any role, and open the internal ports
//! password                     password of the role hypertide, for commands without a certificate
//! ```
//!
//! A connection [`url`] can name other files, and a password.
//!
//! Next to the key of the cluster's CA, a missing or old certificate of the operator is replaced. So the commands work
//! with the directory of each access node, until that node is removed: the certificate names it as its home.

mod refusal;
mod sql_address;
pub mod terminal;
pub mod tls_parameters;
pub mod url;

use std::{
    fmt, fs, io,
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use anyhow::Context;
use hypertide_proto::{
    client::Channels,
    ids::AccessId,
    tls::{
        Authority, CertificateFiles, ClientCertificate, Credentials, Holder, Identity, PrivateKey,
        TlsClient,
    },
};

use self::url::ConnectionUrl;
pub use self::{refusal::LoginRefusal, sql_address::SqlAddress};
use crate::config::usage;

/// Role that exists in every cluster.
pub(crate) const ROLE_DEFAULT: &str = "hypertide";
/// File with the password of that role, in the directory of a local cluster or of the first node.
pub const PASSWORD_FILE: &str = "password";
/// Environment variable of PostgreSQL's own programs.
const PASSWORD_VARIABLE: &str = "PGPASSWORD";
/// End of the messages for a command that cannot verify the servers.
const NEEDS_AUTHORITY: &str = "needs the cluster's ca.crt: give its directory with --certs, or the file with sslrootcert in the URL";
/// Default time limit for connecting and logging in.
const CONNECT_LIMIT: Duration = Duration::from_secs(15);

/// Options of all commands that connect to a cluster.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct LoginArgs {
    /// Directory with ca.crt of a secured cluster, and with a certificate or password to log in [default: that of --dir].
    #[arg(long, env = "HYPERTIDE_CERTS", value_name = "DIR")]
    pub certs: Option<PathBuf>,
    /// Role to log in as [default: hypertide].
    #[arg(long, env = "HYPERTIDE_ROLE", value_name = "ROLE")]
    pub role: Option<String>,
    /// Database to work in [default: hypertide; for a backup, all].
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
    /// File with the role's password [default: a certificate, PGPASSWORD, the file `password` next to ca.crt, or a
    /// question].
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// The URL that selects the cluster. The options above take precedence over its parts.
    #[arg(skip)]
    pub url: Option<ConnectionUrl>,
}

/// Certificates and password of a command.
#[derive(Clone)]
pub struct Login {
    role: String,
    /// The database that the user has named.
    pub database: Option<String>,
    /// Certificate to present, if there is one.
    identity: Option<Arc<Identity>>,
    /// Content of `ca.crt`; `None` for an open cluster.
    authority: Option<String>,
    /// File from `--password-file`.
    given: Option<PathBuf>,
    /// File that may lie next to `ca.crt`.
    beside: Option<PathBuf>,
    /// Empty unless a URL selects the cluster.
    url: ConnectionUrl,
    /// The password, once it was needed.
    password: Arc<OnceLock<Password>>,
}

/// A password and the place where it was found. `Debug` hides the password.
struct Password {
    text: String,
    origin: String,
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Password").field("origin", &self.origin).finish_non_exhaustive()
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { role, identity, password, .. } = self;
        let mut login = f.debug_struct("Login");
        login.field("role", role).field("identity", identity).field("password", password);
        login.finish_non_exhaustive()
    }
}

impl Login {
    /// Finds the certificates for the cluster in `dir`.
    pub fn find(args: &LoginArgs, dir: Option<&Path>) -> anyhow::Result<Self> {
        let mut url = args.url.clone().unwrap_or_default();
        let role = args.role.as_deref().or(url.role.as_deref()).unwrap_or(ROLE_DEFAULT).to_owned();
        if url.role.as_ref().is_some_and(|named| *named != role) {
            url.password = None;
        }
        let may_encrypt = url.tls.is_encrypted() != Some(false);
        let place = args.certs.as_deref().or(dir).filter(|_| may_encrypt);
        let root = url.tls.authority.as_ref().map(PathBuf::from).filter(|_| may_encrypt);
        let trusted = root.clone().or_else(|| Some(place?.join("ca.crt")));
        let identity = match (trusted, url.tls.identity()) {
            (Some(authority), Some((certificate, key))) => {
                let [certificate, key] = [certificate, key].map(PathBuf::from);
                Some(Identity::open(CertificateFiles { authority, certificate, key })?)
            }
            _ => place.map(|place| identity_in(place, &role)).transpose()?.flatten(),
        };
        let authority = match (&identity, root, place) {
            (Some(identity), ..) => Some(identity.authority()),
            (None, Some(root), _) => Some(
                fs::read_to_string(&root).with_context(|| format!("read {}", root.display()))?,
            ),
            (None, None, Some(place)) => read_if_exists(&place.join("ca.crt"))?,
            (None, None, None) => None,
        };
        if authority.is_none() && url.tls.is_encrypted().unwrap_or(url.tls.identity().is_some()) {
            return Err(usage(format_args!("an encrypted connection {NEEDS_AUTHORITY}")));
        }
        if let (None, Some(certs), true) = (&authority, &args.certs, may_encrypt) {
            return Err(usage(format_args!(
                "{} has no ca.crt: copy it from the first access node, or create the directory with \
                 `hypertide cert create`",
                certs.display()
            )));
        }
        let beside = place.filter(|_| role == ROLE_DEFAULT).map(|place| place.join(PASSWORD_FILE));
        let (given, password) = (args.password_file.clone(), Arc::default());
        Ok(Self {
            role,
            database: args.database.clone().or_else(|| url.database.clone()),
            url,
            identity,
            authority,
            given,
            beside,
            password,
        })
    }

    /// Returns the role.
    pub fn role(&self) -> &str {
        &self.role
    }

    /// Returns the database to connect to.
    pub fn database_name(&self) -> &str {
        self.database.as_deref().unwrap_or(hypertide_syntax::DATABASE)
    }

    /// Returns the time limit for connecting and logging in.
    pub(crate) fn connect_limit(&self) -> Duration {
        self.url.connect_timeout.unwrap_or(CONNECT_LIMIT)
    }

    /// Returns the name of the application: that of the URL, or else the command's.
    pub fn application<'a>(&'a self, command: &'a str) -> &'a str {
        self.url.application.as_deref().unwrap_or(command)
    }

    /// Returns the settings of the URL, in the form `-c name=value`.
    pub fn options(&self) -> &str {
        &self.url.options
    }

    /// Returns true if the internal ports accept this login. Those of a secured cluster refuse roles.
    pub(crate) fn is_operator(&self) -> bool {
        match &self.identity {
            Some(identity) => !matches!(identity.holder(), Holder::Role(_)),
            None => self.authority.is_none(),
        }
    }

    /// Returns the channels to the internal ports.
    pub fn channels(&self) -> anyhow::Result<Channels> {
        Ok(match (&self.identity, &self.authority) {
            (Some(identity), _) => Channels::secured(Arc::clone(identity)),
            (None, Some(authority)) => Channels::verified(TlsClient::new(authority)?),
            (None, None) => Channels::default(),
        })
    }

    /// Returns the channels to the Flight SQL ports.
    pub(crate) fn flight_channels(&self) -> anyhow::Result<Channels> {
        Ok(match (self.certificate(), &self.authority) {
            (Some(identity), _) => Channels::secured(Arc::clone(identity)),
            (None, Some(authority)) => Channels::verified(TlsClient::new(authority)?),
            (None, None) => Channels::default(),
        })
    }

    /// Returns the client side of TLS for the PostgreSQL and HTTP ports; `None` for an open cluster.
    pub fn tls(&self) -> anyhow::Result<Option<TlsClient>> {
        Ok(match (self.certificate(), &self.authority) {
            (Some(identity), _) => Some(identity.client()),
            (None, Some(authority)) => Some(TlsClient::new(authority)?),
            (None, None) => None,
        })
    }

    /// Returns the certificate that logs in to SQL. Without one, a password is needed.
    fn certificate(&self) -> Option<&Arc<Identity>> {
        let identity =
            self.identity.as_ref().filter(|_| self.given.is_none() && self.url.password.is_none());
        identity.filter(|identity| !identity.holder().is_node())
    }

    /// Returns the password for SQL; `None` if the login needs none. Asks for it on the terminal if it lies nowhere.
    pub fn password(&self) -> anyhow::Result<Option<&str>> {
        if self.authority.is_none() || self.certificate().is_some() {
            return Ok(None);
        }
        if self.password.get().is_none() {
            let found = self.find_password()?;
            return Ok(Some(self.password.get_or_init(|| found).text.as_str()));
        }
        Ok(self.password.get().map(|password| password.text.as_str()))
    }

    /// Replaces the password by one that the user has typed.
    pub(crate) fn set_password(&mut self, text: String) {
        self.password = Arc::new(Password { text, origin: "the terminal".to_owned() }.into());
    }

    fn find_password(&self) -> anyhow::Result<Password> {
        let from_file = |path: &Path, text: &str| Password {
            text: text.trim_end_matches(['\r', '\n']).to_owned(),
            origin: path.display().to_string(),
        };
        if let Some(path) = &self.given {
            let text = fs::read_to_string(path);
            let text = text.with_context(|| format!("read {}", path.display()))?;
            return Ok(from_file(path, &text));
        }
        if let Some(text) = self.url.password.clone() {
            return Ok(Password { text, origin: "the URL".to_owned() });
        }
        if let Ok(text) = std::env::var(PASSWORD_VARIABLE) {
            return Ok(Password { text, origin: PASSWORD_VARIABLE.to_owned() });
        }
        if let Some(path) = &self.beside
            && let Some(text) = read_if_exists(path)?
        {
            return Ok(from_file(path, &text));
        }
        let text = terminal::ask(&format!("Password for role {}: ", self.role));
        let text = text.with_context(|| {
            format!(
                "role {} needs a password: give it with --password-file or {PASSWORD_VARIABLE}",
                self.role
            )
        })?;
        Ok(Password { text, origin: "the terminal".to_owned() })
    }

    /// Adds the missing certificate, or the origin of the password, to the error of a refused login.
    pub(crate) fn explained(&self, error: anyhow::Error) -> anyhow::Error {
        match (LoginRefusal::of(&error), &self.authority, self.password.get()) {
            (Some(LoginRefusal::Authorization), None, _) => {
                anyhow::anyhow!("{error:#}; on a secured cluster, this command {NEEDS_AUTHORITY}")
            }
            (Some(_), None, _) => error.context(format!("this command {NEEDS_AUTHORITY}")),
            (Some(LoginRefusal::WrongPassword), _, Some(Password { origin, .. })) => {
                anyhow::anyhow!(
                    "{error:#}; the password came from {origin}: give the current one with --password-file"
                )
            }
            _ => error,
        }
    }
}

/// Returns the files of a role's certificate in a directory.
pub fn role_files(dir: &Path, role: &str) -> CertificateFiles {
    let role = role.replace('/', "%2F");
    CertificateFiles {
        authority: dir.join("ca.crt"),
        certificate: dir.join(format!("client.{role}.crt")),
        key: dir.join(format!("client.{role}.key")),
    }
}

/// Loads the certificate of the role, of the operator, or else of the node, from one directory.
fn identity_in(place: &Path, role: &str) -> anyhow::Result<Option<Arc<Identity>>> {
    let files = role_files(place, role);
    let exists = files.certificate.try_exists();
    if exists.with_context(|| format!("open {}", place.display()))? {
        return Ok(Some(Identity::open(files)?));
    }
    match operator_in(place)? {
        Some(identity) => Ok(Some(identity)),
        None if CertificateFiles::node(place).certificate.exists() => Ok(Identity::load(place)?),
        None => Ok(None),
    }
}

/// Loads the operator's certificate. Next to the key of the CA, it is replaced if it is missing, old or unusable.
pub fn operator_in(place: &Path) -> anyhow::Result<Option<Arc<Identity>>> {
    let files = CertificateFiles::operator(place);
    let found = files.certificate.exists().then(|| Identity::open(files.clone())).transpose();
    let home = access_node_in(place)?;
    if let Ok(Some(identity)) = &found
        && SystemTime::now() < identity.renew_from()
        && identity.client_certificate().home == home
    {
        return Ok(found?);
    }
    let Some(authority) = Authority::load(place)? else { return Ok(found?) };
    if let Ok(Some(identity)) = found {
        // The key stays, so that no reader finds a pair that does not match, and its revocation lasts.
        identity.install(&authority.issue_operator(&identity.request()?, home)?)?;
    } else {
        let key = PrivateKey::generate()?;
        let certificate = authority.issue_operator(&key.request()?, home)?;
        Credentials { certificate, key, authority: authority.certificates().to_owned() }
            .save(&files)?;
    }
    hand_over(place, &files).with_context(|| format!("change the owner in {}", place.display()))?;
    Ok(Some(Identity::open(files)?))
}

/// Returns the access node whose directory this is.
fn access_node_in(place: &Path) -> anyhow::Result<Option<AccessId>> {
    let Some(text) = read_if_exists(&CertificateFiles::node(place).certificate)? else {
        return Ok(None);
    };
    Ok(match ClientCertificate::from_pem(&text)?.holder {
        Holder::Access(id) => Some(id),
        Holder::Data(_) | Holder::Operator | Holder::Role(_) => None,
    })
}

/// Gives files that root has created to the owner of the directory: the node renews the certificate later.
fn hand_over(place: &Path, files: &CertificateFiles) -> io::Result<()> {
    let owner = fs::metadata(place)?;
    for file in [&files.authority, &files.certificate, &files.key] {
        if fs::metadata(file)?.uid() != owner.uid() {
            chown(file, Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}

fn read_if_exists(path: &Path) -> anyhow::Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("read {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(args: LoginArgs, dir: &Path) -> Login {
        Login::find(&args, Some(dir)).expect("the directory is readable")
    }

    #[test]
    fn a_directory_without_certificates_belongs_to_an_open_cluster() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let login = find(LoginArgs::default(), dir.path());
        assert!(login.tls().expect("it needs none").is_none());
        assert_eq!(login.password().expect("it needs none"), None);
        let certs = Some(dir.path().to_owned());
        let error = Login::find(&LoginArgs { certs, ..LoginArgs::default() }, None);
        assert!(error.expect_err("there are none").to_string().contains("ca.crt"));
    }

    #[test]
    fn the_operators_certificate_is_made_next_to_the_key_of_the_ca() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let authority = Authority::create().expect("it can be made");
        authority.save(dir.path()).expect("it can be written");
        let login = find(LoginArgs::default(), dir.path());
        let holder = login.certificate().map(|identity| identity.holder());
        assert_eq!(holder, Some(Holder::Operator));
        assert_eq!(login.password().expect("it needs none"), None);
        // A key that does not belong to the certificate is replaced with it.
        let files = CertificateFiles::operator(dir.path());
        fs::write(&files.key, "").expect("it can be written");
        assert!(operator_in(dir.path()).expect("it is replaced").is_some());
    }

    #[test]
    fn without_a_certificate_the_password_comes_from_a_file_and_is_never_shown() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let authority = Authority::create().expect("it can be made");
        fs::write(dir.path().join("ca.crt"), authority.certificates()).expect("it can be written");
        let file = dir.path().join("secret");
        fs::write(&file, "xyz zy\n").expect("it can be written");
        let login = find(LoginArgs { password_file: Some(file), ..Default::default() }, dir.path());
        assert_eq!(login.password().expect("it is there"), Some("xyz zy"));
        assert!(!format!("{login:?}").contains("xyz"), "{login:?}");
        let refused = anyhow::anyhow!("denied (SQLSTATE 28P01)");
        let explained = login.explained(refused).to_string();
        assert!(explained.contains("secret") && !explained.contains("xyz"), "{explained}");
    }
}
