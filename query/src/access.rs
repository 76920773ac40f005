//! Access control: the one place that decides what a role may do.
//!
//! ```text
//! kind of statement ────────────┐
//! function that is called ──────┤
//! command for the catalog ──────┼──> Rights::check ──> runs, or SQLSTATE 42501
//! table or view that is read ───┤
//! table that is written ────────┘
//! ```
//!
//! - Each statement looks up its role again, so that ALTER ROLE, GRANT and DROP ROLE take effect at the next one.
//! - A table is checked where its name is resolved. Queries resolve names in the catalog of their snapshot
//!   (`session/session_schema.rs`), so that no path to the rows of a table avoids the check.
//! - Each kind of statement declares the place of its check in its properties, and each administrative function its right in
//!   its descriptor; neither compiles without. A command without a decision in this file is left to superusers.
//! - Privileges apply to all tables. [`Rights::allows`] gets the table, so that it can decide on single ones later.

#[cfg(test)]
mod tests;

use std::fmt;

use hypertide_meta::catalog::{Catalog, Command, Privilege, Relation, Role, RoleChange, Table};
use hypertide_proto::tls::ClientCertificate;

use crate::Error;

/// Name of the first superuser, which is also the default role of Flight SQL clients on an open cluster.
pub(crate) const SUPERUSER: &str = "hypertide";

/// Kind of access to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    /// Access that every role has.
    Any,
    /// Reads rows.
    Read,
    /// Adds, changes or deletes rows.
    Write,
    /// Reads sizes and numbers of rows.
    Measure,
    /// Reads the state of the cluster.
    Monitor,
    /// Defines tables, policies, nodes and roles.
    Define,
}

/// Object of an access.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Object<'a> {
    /// A hypertable or a reference table.
    Table(&'a Table),
    /// A view or a table of `pg_catalog`, by its name.
    View(&'a str),
    /// A sequence, by its name.
    Sequence(&'a str),
    /// A function, by its name.
    Function(&'a str),
    /// A statement that has effects beyond the rows of tables, by its command tag.
    Statement(&'a str),
    /// The definitions of all objects.
    Catalog,
}

impl<'a> From<Relation<'a>> for Object<'a> {
    fn from(relation: Relation<'a>) -> Self {
        match relation {
            Relation::Table(table) => Self::Table(table),
            Relation::View(_) => Self::View(relation.name()),
            Relation::Sequence(_) => Self::Sequence(relation.name()),
        }
    }
}

impl fmt::Display for Object<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table(table) => write!(f, "table {}", table.name),
            Self::View(name) => write!(f, "view {name}"),
            Self::Sequence(name) => write!(f, "sequence {name}"),
            Self::Function(name) => write!(f, "function {name}"),
            Self::Statement(tag) => write!(f, "statement {tag}"),
            Self::Catalog => f.write_str("the catalog"),
        }
    }
}

/// Rights of a role at the time of a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rights {
    /// The role, without its password.
    role: Role,
}

impl Rights {
    /// Returns the rights of a role. `now_us` is the time in microseconds since the Unix epoch.
    pub(crate) fn of(catalog: &Catalog, name: &str, now_us: i64) -> Result<Self, Error> {
        let unknown = || Error::of("28000", format_args!("role \"{name}\" does not exist"));
        let role = catalog.role(name).ok_or_else(unknown)?;
        if is_expired(&role, now_us) {
            return Err(Error::of("28000", format_args!("role \"{name}\" has expired"))
                .with_hint("A superuser can change this by ALTER ROLE … VALID UNTIL."));
        }
        Ok(Self::of_role(role))
    }

    /// Returns the rights of a role, even if it has expired.
    pub(crate) fn of_role(role: Role) -> Self {
        Self { role: Role { password: None, ..role } }
    }

    /// Follows the roles that a session has taken on, from its login to the current one. Only superusers may become
    /// another role, and the catalog may have changed since they did.
    pub(crate) fn of_session(
        catalog: &Catalog,
        roles: [&str; 3],
        now_us: i64,
    ) -> Result<Self, Error> {
        let [login, others @ ..] = roles;
        let mut rights = Self::of(catalog, login, now_us)?;
        for name in others {
            if name == rights.role.name {
                continue;
            }
            if !rights.role.superuser {
                let message = format_args!("permission denied to set role \"{name}\"");
                return Err(Error::of("42501", message).with_hint(
                    "Only superusers can become another role. RESET ROLE returns to your own.",
                ));
            }
            rights = Self::of(catalog, name, now_us)?;
        }
        Ok(rights)
    }

    /// Returns the name of the role.
    pub(crate) fn name(&self) -> &str {
        &self.role.name
    }

    /// Returns the role, without its password.
    pub(crate) fn into_role(self) -> Role {
        self.role
    }

    /// Returns true if the role may do everything.
    pub(crate) fn is_superuser(&self) -> bool {
        self.role.superuser
    }

    /// Returns true if the role is a member of the predefined role with this privilege.
    pub(crate) fn has(&self, privilege: Privilege) -> bool {
        self.role.has(privilege)
    }

    /// Decides on an access. All checks end here.
    pub(crate) fn allows(&self, right: Right, _object: Object<'_>) -> bool {
        match right {
            Right::Any => true,
            Right::Read => self.has(Privilege::ReadAllData),
            Right::Write => self.has(Privilege::WriteAllData),
            Right::Measure => self.has(Privilege::ReadAllData) || self.has(Privilege::Monitor),
            Right::Monitor => self.has(Privilege::Monitor),
            Right::Define => self.role.superuser,
        }
    }

    /// Refuses an access that the role does not have.
    pub(crate) fn check(&self, right: Right, object: Object<'_>) -> Result<(), Error> {
        if self.allows(right, object) {
            return Ok(());
        }
        let error = Error::of("42501", format_args!("permission denied for {object}"));
        let privilege = match right {
            Right::Read => Privilege::ReadAllData,
            Right::Write => Privilege::WriteAllData,
            Right::Measure | Right::Monitor => Privilege::Monitor,
            Right::Any | Right::Define => {
                return Err(error.with_hint("Only superusers can do this."));
            }
        };
        let hint = format_args!("A superuser can allow it: GRANT {privilege} TO {}.", self.name());
        Err(error.with_hint(hint))
    }
}

/// Refuses a client whose certificate was revoked.
pub(crate) fn check_unrevoked(
    catalog: &Catalog,
    certificate: Option<&ClientCertificate>,
) -> Result<(), Error> {
    match certificate.filter(|certificate| catalog.is_client_revoked(certificate)) {
        None => Ok(()),
        Some(ClientCertificate { holder, .. }) => {
            Err(Error::of("28000", format_args!("this certificate of {holder} was revoked"))
                .with_detail("Dropping a role or removing a node also revokes its certificates.")
                .with_hint("Create a new one with \"hypertide cert create\"."))
        }
    }
}

/// Returns true if the role was valid until a time that has passed.
pub(crate) fn is_expired(role: &Role, now_us: i64) -> bool {
    role.valid_until_us.is_some_and(|until| until <= now_us)
}

/// Returns the right that a command of a session needs. Everything is left to superusers, except that each role may
/// change its own password.
pub(crate) fn right_of_command(command: &Command, rights: &Rights) -> Right {
    match command {
        Command::AlterRole { name, changes }
            if name == rights.name()
                && changes.iter().all(|change| matches!(change, RoleChange::Password(_))) =>
        {
            Right::Any
        }
        _ => Right::Define,
    }
}
