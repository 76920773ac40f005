//! Roles: accounts with their passwords, limits and privileges.
//!
//! The first superuser, `hypertide`, exists in every catalog. Its row is written when it changes for the first time, so
//! a catalog from before there were roles needs no migration. It stays able to log in, because nobody could repair a
//! cluster without a superuser.
//!
//! Role ids are assigned when a command is applied. Within a transaction block, a new role may therefore have another
//! id than after the COMMIT.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use hypertide_proto::{
    schema::NAME_BYTES_MAX, scram::ScramVerifier, tls::Holder, version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Notice, Outcome, Reject, RoleMembership, apply::Step};

/// Name of the first superuser.
pub const SUPERUSER: &str = "hypertide";
/// Names that SQL uses for other things than a role.
const RESERVED_NAMES: [&str; 2] = ["public", "none"];
const RESERVED_PREFIX: &str = "pg_";

/// Id of a role, which is also its oid in the tables of `pg_catalog`. Ids are never reused.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct RoleId(pub u32);

impl RoleId {
    /// The first superuser. PostgreSQL gives its own the same oid.
    pub const SUPERUSER: Self = Self(10);
    /// The first id of other roles. PostgreSQL reserves smaller oids.
    const FIRST: Self = Self(16_384);
}

impl fmt::Display for RoleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Role {
    /// Id.
    pub id: RoleId,
    /// Name, unique among roles.
    pub name: String,
    /// True if it may do everything.
    pub superuser: bool,
    /// True if it may log in.
    pub login: bool,
    /// Verifier of its password; `None` if it has no password.
    pub password: Option<Verifier>,
    /// End of its validity: microseconds since the Unix epoch. `None` for no end.
    pub valid_until_us: Option<i64>,
    /// Maximum number of its connections to one access node; `None` for no limit.
    pub connection_limit: Option<u32>,
    /// Privileges on all tables and on the cluster.
    pub privileges: BTreeSet<Privilege>,
    /// Further attributes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub flags: BTreeSet<RoleFlag>,
    /// The roles of which it is a member. [`Role::groups`] adds those of `privileges`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub member_of: BTreeMap<String, RoleMembership>,
}

/// An attribute that a new role lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RoleFlag {
    /// Has the privileges of its groups only after SET ROLE.
    NoInherit,
    /// Creates databases.
    CreateDb,
    /// Creates, alters and drops roles other than superusers.
    CreateRole,
    /// Only recorded, since there is no replication protocol.
    Replication,
    /// No policy applies to the role.
    BypassRls,
}

/// Writes the word of SQL.
impl fmt::Display for RoleFlag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoInherit => "NOINHERIT",
            Self::CreateDb => "CREATEDB",
            Self::CreateRole => "CREATEROLE",
            Self::Replication => "REPLICATION",
            Self::BypassRls => "BYPASSRLS",
        })
    }
}

impl Role {
    /// Creates a role that may do nothing.
    #[must_use]
    pub fn new(id: RoleId, name: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            superuser: false,
            login: false,
            password: None,
            valid_until_us: None,
            connection_limit: None,
            privileges: BTreeSet::new(),
            flags: BTreeSet::new(),
            member_of: BTreeMap::new(),
        }
    }

    /// Returns the first superuser as it is in a new catalog.
    fn first_superuser() -> Self {
        Self { superuser: true, login: true, ..Self::new(RoleId::SUPERUSER, SUPERUSER) }
    }

    /// Returns true if the role is a superuser, or a direct member of the predefined role.
    #[must_use]
    pub fn has(&self, privilege: Privilege) -> bool {
        self.superuser || self.groups().any(|group| group == privilege.name())
    }

    /// Returns true if the role has the privileges of its groups without SET ROLE.
    #[must_use]
    pub fn inherits(&self) -> bool {
        !self.flags.contains(&RoleFlag::NoInherit)
    }

    fn change(&mut self, change: &RoleChange) {
        match change {
            RoleChange::Superuser(superuser) => self.superuser = *superuser,
            RoleChange::Login(login) => self.login = *login,
            RoleChange::Password(password) => self.password.clone_from(password),
            RoleChange::ValidUntil(until) => self.valid_until_us = *until,
            RoleChange::ConnectionLimit(limit) => self.connection_limit = *limit,
            RoleChange::Flag(flag, true) => _ = self.flags.insert(*flag),
            RoleChange::Flag(flag, false) => _ = self.flags.remove(flag),
        }
    }

    /// Returns true unless this is the first superuser and it could no longer log in or do everything.
    pub(crate) fn keeps_superuser(&self) -> bool {
        let stays = self.superuser && self.login && self.valid_until_us.is_none();
        self.id != RoleId::SUPERUSER || (stays && self.name == SUPERUSER)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "role {} {}", self.id, self.name)?;
        f.write_str(if self.superuser { " superuser" } else { "" })?;
        f.write_str(if self.login { " login" } else { "" })?;
        f.write_str(if self.password.is_some() { " password" } else { "" })?;
        self.valid_until_us.iter().try_for_each(|until| write!(f, " until={until}"))?;
        self.connection_limit.iter().try_for_each(|limit| write!(f, " limit={limit}"))?;
        self.flags.iter().try_for_each(|flag| write!(f, " {flag}"))?;
        self.groups().try_for_each(|group| write!(f, " {group}"))
    }
}

/// A privilege that holds for all tables or for the whole cluster. SQL grants it as membership in a predefined role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Privilege {
    /// Reads all tables.
    ReadAllData,
    /// Writes all tables.
    WriteAllData,
    /// Reads the state of the cluster and the statements of other roles.
    Monitor,
}

impl Privilege {
    /// All privileges.
    pub const ALL: [Self; 3] = [Self::ReadAllData, Self::WriteAllData, Self::Monitor];

    /// Returns the privilege with the name of this predefined role.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|privilege| privilege.name() == name)
    }

    /// Returns the name of the predefined role.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadAllData => "pg_read_all_data",
            Self::WriteAllData => "pg_write_all_data",
            Self::Monitor => "pg_monitor",
        }
    }
}

impl fmt::Display for Privilege {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Verifier of a password: `SCRAM-SHA-256$<iterations>:<salt>$<stored key>:<server key>`. The password cannot be
/// computed from it, but guessed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Verifier(String);

impl Verifier {
    /// Returns the verifier in `text`; `None` if the text has another form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        text.parse::<ScramVerifier>().is_ok().then(|| Self(text.to_owned()))
    }

    /// Returns the text of the verifier. It is a secret.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&ScramVerifier> for Verifier {
    fn from(verifier: &ScramVerifier) -> Self {
        Self(verifier.text())
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verifier(..)")
    }
}

/// A change of a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum RoleChange {
    /// Makes the role a superuser, or an ordinary role.
    Superuser(bool),
    /// Allows or forbids the role to log in.
    Login(bool),
    /// Sets or removes the password.
    Password(Option<Verifier>),
    /// Sets the end of the role's validity, in microseconds since the Unix epoch; `None` for no end.
    ValidUntil(Option<i64>),
    /// Sets the maximum number of connections to one access node; `None` for no limit.
    ConnectionLimit(Option<u32>),
    /// Sets or clears a flag.
    Flag(RoleFlag, bool),
}

impl RoleChange {
    /// Returns the first cluster version that has the change.
    pub(crate) const fn since(&self) -> ClusterVersion {
        if matches!(self, Self::Flag(..)) {
            ClusterVersion::DATABASES
        } else {
            ClusterVersion::UNVERSIONED
        }
    }
}

impl fmt::Display for RoleChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Superuser(superuser) => write!(f, "superuser={superuser}"),
            Self::Login(login) => write!(f, "login={login}"),
            Self::Password(password) => write!(f, "password={}", password.is_some()),
            Self::ValidUntil(until) => write!(f, "until={until:?}"),
            Self::ConnectionLimit(limit) => write!(f, "limit={limit:?}"),
            Self::Flag(flag, is_set) => write!(f, "{flag}={is_set}"),
        }
    }
}

impl Catalog {
    /// Returns the role with this name.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<Role> {
        if name == SUPERUSER {
            return Some(self.superuser());
        }
        self.roles.get(self.index.role_names.get(name)?).cloned()
    }

    /// Returns the id of the role with this name.
    #[must_use]
    pub fn role_id(&self, name: &str) -> Option<RoleId> {
        if name == SUPERUSER {
            return Some(RoleId::SUPERUSER);
        }
        self.index.role_names.get(name).copied()
    }

    /// Returns all roles, ordered by id.
    pub fn roles(&self) -> impl Iterator<Item = Role> {
        let others = self.roles.values().filter(|role| role.id != RoleId::SUPERUSER).cloned();
        std::iter::once(self.superuser()).chain(others)
    }

    fn superuser(&self) -> Role {
        self.roles.get(&RoleId::SUPERUSER).cloned().unwrap_or_else(Role::first_superuser)
    }

    pub(crate) fn existing_role(&self, name: &str) -> Result<Role, Reject> {
        self.role(name).ok_or_else(|| Reject::UnknownRole(name.to_owned()))
    }

    /// Creates a role.
    pub(crate) fn create_role(
        &mut self,
        name: &str,
        changes: &[RoleChange],
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        check_role_name(name)?;
        if self.role(name).is_some() {
            return Err(Reject::RoleExists(name.to_owned()));
        }
        let last = self.counters.role.0.max(RoleId::FIRST.0 - 1);
        let next = last.checked_add(1).map(RoleId);
        let id = next.ok_or_else(|| Reject::InvalidRole("all role ids are used up".to_owned()))?;
        let mut role = Role::new(id, name);
        changes.iter().for_each(|change| role.change(change));
        self.counters.role = id;
        self.put_role(role, step);
        Ok(Outcome::Done)
    }

    /// Changes a role.
    pub(crate) fn alter_role(
        &mut self,
        name: &str,
        changes: &[RoleChange],
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut role = self.existing_role(name)?;
        changes.iter().for_each(|change| role.change(change));
        if !role.keeps_superuser() {
            return Err(Reject::RequiredRole(role.name));
        }
        self.keep_role(role, step);
        Ok(Outcome::Done)
    }

    /// Sets the password of the first superuser, unless it has or had one.
    pub(crate) fn set_first_password(
        &mut self,
        password: &Verifier,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        if !self.has_first_password() {
            let password = Some(password.clone());
            self.keep_role(Role { password, ..self.superuser() }, step);
        }
        Ok(Outcome::Done)
    }

    /// Returns true if the first superuser has or had a password. A password that an operator removed must not return
    /// with the next start of an access node.
    pub(crate) fn has_first_password(&self) -> bool {
        self.counters.first_password
    }

    /// Writes a role that existed before.
    fn keep_role(&mut self, role: Role, step: &mut Step) {
        self.counters.first_password |= role.id == RoleId::SUPERUSER && role.password.is_some();
        self.put_role(role, step);
    }

    /// Drops roles. If one cannot be dropped, none is.
    pub(crate) fn drop_roles(
        &mut self,
        names: &[String],
        if_exists: bool,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut dropped = BTreeMap::new();
        let mut notices = Vec::new();
        for name in names {
            match self.role(name) {
                Some(role) if role.id == RoleId::SUPERUSER => {
                    return Err(Reject::RequiredRole(role.name));
                }
                Some(role) => drop(dropped.insert(role.id, role.name)),
                None if if_exists => {
                    let text = format!("role \"{name}\" does not exist, skipping");
                    notices.push(Notice { warning: false, text });
                }
                None => return Err(Reject::UnknownRole(name.clone())),
            }
        }
        dropped.values().try_for_each(|name| self.check_owns_nothing(name))?;
        dropped.keys().for_each(|id| self.remove_role(*id, step));
        for name in dropped.values() {
            self.remove_members(name, step);
            self.remove_login_settings(|target| target.role.as_ref() == Some(name), step);
        }
        if self.cluster_version() >= ClusterVersion::CONCURRENT_CLIENTS {
            dropped.values().for_each(|name| self.cut_off(&Holder::Role(name.clone()), step));
        }
        Ok(Outcome::Roles { changed: dropped.len() as u64, notices })
    }

    /// Grants privileges to roles, or revokes them.
    pub(crate) fn grant_privileges(
        &mut self,
        names: &[String],
        privileges: &BTreeSet<Privilege>,
        grant: bool,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut roles = BTreeMap::new();
        for name in names {
            let role = self.existing_role(name)?;
            roles.insert(role.id, role);
        }
        let mut changed = 0;
        let mut notices = Vec::new();
        for mut role in roles.into_values() {
            let before = role.privileges.len();
            for privilege in privileges {
                let changes = match grant {
                    true => role.privileges.insert(*privilege),
                    false => role.privileges.remove(privilege),
                };
                if !changes {
                    notices.push(unchanged(&role.name, privilege.name(), grant));
                }
            }
            if role.privileges.len() != before {
                changed += 1;
                self.keep_role(role, step);
            }
        }
        Ok(Outcome::Roles { changed, notices })
    }
}

/// Returns the notice that a role already had a membership, or lacked the one to be revoked.
pub(super) fn unchanged(role: &str, group: &str, grant: bool) -> Notice {
    let had = if grant { "has already" } else { "has not" };
    let text = format!("role \"{role}\" {had} been granted membership in role \"{group}\"");
    Notice { warning: !grant, text }
}

fn check_role_name(name: &str) -> Result<(), Reject> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        let message = format!("role name \"{name}\" does not have 1 to {NAME_BYTES_MAX} bytes");
        return Err(Reject::InvalidRole(message));
    }
    if name.starts_with(RESERVED_PREFIX) || RESERVED_NAMES.contains(&name) {
        return Err(Reject::ReservedRole(name.to_owned()));
    }
    Ok(())
}
