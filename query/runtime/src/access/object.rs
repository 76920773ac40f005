//! The kinds of access, their objects, and the errors that refuse them.

use std::fmt;

use hypertide_meta::catalog::{Privilege, Relation, Routine, Table};
use hypertide_proto::acl::AclMode;
use hypertide_sql::binder::statement::{Action, Arbiter, BoundChange, Insertion, MergeKind};

use super::denied;
use crate::Error;

/// Kind of access to an object. Most are the privileges of SQL with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Access that every role has.
    Any,
    /// SELECT.
    Read,
    Insert,
    Update,
    Delete,
    Truncate,
    References,
    Trigger,
    Usage,
    Create,
    Temporary,
    Connect,
    Execute,
    /// Alters or drops the object.
    Own,
    /// Reads sizes and numbers of rows.
    Measure,
    /// Reads the state of the cluster.
    Monitor,
    /// Access that only superusers have.
    Define,
}

impl Right {
    /// Returns the privilege by which GRANT gives the right; none if it cannot.
    pub(super) const fn privilege(self) -> AclMode {
        match self {
            Self::Read | Self::Measure => AclMode::SELECT,
            Self::Insert => AclMode::INSERT,
            Self::Update => AclMode::UPDATE,
            Self::Delete => AclMode::DELETE,
            Self::Truncate => AclMode::TRUNCATE,
            Self::References => AclMode::REFERENCES,
            Self::Trigger => AclMode::TRIGGER,
            Self::Usage => AclMode::USAGE,
            Self::Create => AclMode::CREATE,
            Self::Temporary => AclMode::TEMPORARY,
            Self::Connect => AclMode::CONNECT,
            Self::Execute => AclMode::EXECUTE,
            Self::Any | Self::Own | Self::Monitor | Self::Define => AclMode::NONE,
        }
    }
}

/// The rights that an INSERT, UPDATE, DELETE or MERGE needs on its table.
#[derive(Debug)]
pub struct ChangeRights {
    rights: Vec<Right>,
    /// True if ON CONFLICT names a key, whose columns it then reads.
    pub(super) names_key: bool,
}

impl ChangeRights {
    pub fn of(change: &BoundChange) -> Self {
        let of_merge = |kind: &MergeKind| match kind {
            MergeKind::Insert => Some(Right::Insert),
            MergeKind::Update => Some(Right::Update),
            MergeKind::Delete => Some(Right::Delete),
            MergeKind::Nothing => None,
        };
        let mut rights = match &change.action {
            Action::Insert(insertion) => {
                match insertion.conflict.as_ref().is_some_and(|conflict| conflict.update.is_some())
                {
                    true => vec![Right::Insert, Right::Update],
                    false => vec![Right::Insert],
                }
            }
            Action::Update(_) => vec![Right::Update],
            Action::Delete(_) => vec![Right::Delete],
            Action::Merge(merge) => merge.actions.iter().filter_map(of_merge).collect(),
        };
        if change.reads_rows || rights.is_empty() {
            rights.push(Right::Read);
        }
        let names_key = matches!(&change.action, Action::Insert(Insertion { conflict: Some(conflict), .. }) if conflict.arbiter != Arbiter::Any);
        Self { rights, names_key }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Right> {
        self.rights.iter().copied()
    }
}

/// Object of an access.
#[derive(Clone, Copy, Debug)]
pub enum Object<'a> {
    /// A hypertable or a reference table.
    Table(&'a Table),
    /// A table, a view or a sequence.
    Relation(Relation<'a>),
    /// A user's function or procedure.
    Routine(&'a Routine),
    /// A schema of the present database, by its name.
    Schema(&'a str),
    /// A database, by its name.
    Database(&'a str),
    /// An object that has an owner, but no access control list.
    Owned { kind: &'a str, name: &'a str, owner: &'a str },
    /// A view or a table of the system, by its name.
    View(&'a str),
    /// A function, by its name.
    Function(&'a str),
    /// The definitions of all objects.
    Catalog,
}

impl<'a> From<Relation<'a>> for Object<'a> {
    fn from(relation: Relation<'a>) -> Self {
        Self::Relation(relation)
    }
}

impl<'a> Object<'a> {
    pub(super) const fn relation(self) -> Option<Relation<'a>> {
        match self {
            Self::Table(table) => Some(Relation::Table(table)),
            Self::Relation(relation) => Some(relation),
            Self::Schema(_)
            | Self::Database(_)
            | Self::Routine(_)
            | Self::Owned { .. }
            | Self::View(_)
            | Self::Function(_)
            | Self::Catalog => None,
        }
    }

    /// Returns the privileges that the members of a predefined role have without a grant.
    pub(super) fn implied_privileges(self, role: Privilege) -> AclMode {
        match (role, self) {
            (Privilege::Monitor, _) => AclMode::NONE,
            (_, Self::Schema(_)) => AclMode::USAGE,
            (Privilege::ReadAllData, _) => AclMode::SELECT,
            (Privilege::WriteAllData, _) => AclMode::INSERT | AclMode::UPDATE | AclMode::DELETE,
        }
    }

    /// Returns the error for a role that lacks a right.
    pub fn refusal(self, right: Right, role: &str) -> Error {
        let error = denied(format_args!("permission denied for {self}"));
        let is_system = matches!(self, Self::View(_) | Self::Function(_) | Self::Catalog);
        let predefined = match right {
            Right::Own if !is_system => return denied(format_args!("must be owner of {self}")),
            Right::Own => return error,
            Right::Define => return error.with_hint("Only superusers can do this."),
            Right::Read if is_system => Privilege::ReadAllData,
            Right::Measure if is_system => Privilege::Monitor,
            Right::Monitor => Privilege::Monitor,
            granted => {
                return error.with_hint(format_args!(
                    "Role \"{role}\" needs the privilege {}.",
                    granted.privilege()
                ));
            }
        };
        error.with_hint(format_args!("A superuser can allow it: GRANT {predefined} TO {role}."))
    }
}

impl fmt::Display for Object<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table(table) => Relation::Table(table).fmt(f),
            Self::Relation(relation) => relation.fmt(f),
            Self::Routine(routine) => routine.fmt(f),
            Self::Schema(name) => write!(f, "schema {name}"),
            Self::Database(name) => write!(f, "database {name}"),
            Self::Owned { kind, name, .. } => write!(f, "{kind} {name}"),
            Self::View(name) => write!(f, "view {name}"),
            Self::Function(name) => write!(f, "function {name}"),
            Self::Catalog => f.write_str("the catalog"),
        }
    }
}
