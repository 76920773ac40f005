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
//! - A kind of statement, a function or a command without a decision in this file does not compile or is left to
//!   superusers.
//! - Privileges apply to all tables. [`Rights::allows`] gets the table, so that it can decide on single ones later.

#[cfg(test)]
mod tests;

use std::fmt;

use hypertide_meta::catalog::{Catalog, Command, Privilege, Relation, Role, RoleChange, Table};
use hypertide_sql::parser::{
    AdminFunction, Statement, definition::DefiningStatement, unsupported_statement,
};
use sqlparser::ast::{ObjectType, Statement as Ast};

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

/// Returns true if the role was valid until a time that has passed.
pub(crate) fn is_expired(role: &Role, now_us: i64) -> bool {
    role.valid_until_us.is_some_and(|until| until <= now_us)
}

/// Kind of a statement that can run. Kinds that are not listed here are not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StatementKind {
    Empty,
    Set,
    Reset,
    Show,
    Discard,
    Begin,
    Commit,
    Rollback,
    Savepoint,
    Release,
    Prepare,
    Execute,
    Deallocate,
    Analyze,
    Vacuum,
    Unlisten,
    Close,
    CreateExtension,
    Query,
    Explain,
    Insert,
    Update,
    Delete,
    Merge,
    CopyFrom,
    CopyTo,
    Call,
    Role,
    CreateTable,
    AlterTable,
    DropTable,
    Truncate,
    CreateIndex,
    CreateView,
    AlterView,
    DropView,
    CreateSequence,
    AlterSequence,
    DropSequence,
    Comment,
}

/// Place at which the rights for a statement are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckedAt {
    /// The statement affects only its own session, so that every role may run it.
    Nowhere,
    /// Each table, view and function, when the statement resolves its name.
    Names,
    /// The command that the statement proposes to the catalog ([`right_of_command`]).
    Command,
    /// The start of the statement, which is left to superusers. The text is its command tag.
    Start(&'static str),
}

impl StatementKind {
    /// Returns the kind of a statement; `None` if the statement is not supported.
    pub(crate) fn of(statement: &Statement) -> Option<Self> {
        Some(match statement {
            Statement::Empty => Self::Empty,
            Statement::Set(_) => Self::Set,
            Statement::Reset(_) => Self::Reset,
            Statement::Show(_) => Self::Show,
            Statement::Discard | Statement::DiscardSequences => Self::Discard,
            Statement::Copy(copy) if copy.from => Self::CopyFrom,
            Statement::Copy(_) => Self::CopyTo,
            Statement::TableOptions(_) => Self::AlterTable,
            Statement::Role(_) => Self::Role,
            Statement::Definition(definition) => match definition.as_ref() {
                DefiningStatement::CreateTableAs(_) => Self::CreateTable,
                DefiningStatement::CreateView(_) => Self::CreateView,
                DefiningStatement::RenameView { .. } => Self::AlterView,
                DefiningStatement::CreateSequence { .. } => Self::CreateSequence,
                DefiningStatement::AlterSequence { .. } => Self::AlterSequence,
                DefiningStatement::Comment { .. } => Self::Comment,
            },
            Statement::Sql(ast) => return Self::of_ast(ast),
        })
    }

    fn of_ast(ast: &Ast) -> Option<Self> {
        Some(match ast {
            Ast::StartTransaction { .. } => Self::Begin,
            Ast::Commit { .. } => Self::Commit,
            Ast::Rollback { .. } => Self::Rollback,
            Ast::Savepoint { .. } => Self::Savepoint,
            Ast::ReleaseSavepoint { .. } => Self::Release,
            Ast::Prepare { .. } => Self::Prepare,
            Ast::Execute { .. } => Self::Execute,
            Ast::Deallocate { .. } => Self::Deallocate,
            Ast::Analyze(_) => Self::Analyze,
            Ast::Vacuum(_) => Self::Vacuum,
            Ast::UNLISTEN { .. } => Self::Unlisten,
            Ast::Close { .. } => Self::Close,
            Ast::CreateExtension(_) => Self::CreateExtension,
            Ast::Query(_) => Self::Query,
            Ast::Explain { .. } => Self::Explain,
            Ast::Insert(_) => Self::Insert,
            Ast::Update(_) => Self::Update,
            Ast::Delete(_) => Self::Delete,
            Ast::Merge(_) => Self::Merge,
            Ast::Call(_) => Self::Call,
            Ast::CreateTable(_) => Self::CreateTable,
            Ast::AlterTable(_) => Self::AlterTable,
            Ast::Drop { object_type: ObjectType::Table, .. } => Self::DropTable,
            Ast::Drop { object_type: ObjectType::View, .. } => Self::DropView,
            Ast::Drop { object_type: ObjectType::Sequence, .. } => Self::DropSequence,
            Ast::Truncate(_) => Self::Truncate,
            Ast::CreateIndex(_) => Self::CreateIndex,
            _ => return None,
        })
    }

    fn checked_at(self) -> CheckedAt {
        match self {
            Self::Empty
            | Self::Set
            | Self::Reset
            | Self::Show
            | Self::Discard
            | Self::Begin
            | Self::Commit
            | Self::Rollback
            | Self::Savepoint
            | Self::Release
            | Self::Deallocate
            | Self::Analyze
            | Self::Vacuum
            | Self::Unlisten
            | Self::Close
            | Self::CreateExtension => CheckedAt::Nowhere,
            Self::Prepare
            | Self::Execute
            | Self::Query
            | Self::Explain
            | Self::Insert
            | Self::Update
            | Self::Delete
            | Self::Merge
            | Self::CopyFrom
            | Self::CopyTo
            | Self::Call => CheckedAt::Names,
            Self::Role => CheckedAt::Command,
            Self::CreateTable => CheckedAt::Start("CREATE TABLE"),
            Self::AlterTable => CheckedAt::Start("ALTER TABLE"),
            Self::DropTable => CheckedAt::Start("DROP TABLE"),
            Self::Truncate => CheckedAt::Start("TRUNCATE TABLE"),
            Self::CreateIndex => CheckedAt::Start("CREATE INDEX"),
            Self::CreateView => CheckedAt::Start("CREATE VIEW"),
            Self::AlterView => CheckedAt::Start("ALTER VIEW"),
            Self::DropView => CheckedAt::Start("DROP VIEW"),
            Self::CreateSequence => CheckedAt::Start("CREATE SEQUENCE"),
            Self::AlterSequence => CheckedAt::Start("ALTER SEQUENCE"),
            Self::DropSequence => CheckedAt::Start("DROP SEQUENCE"),
            Self::Comment => CheckedAt::Start("COMMENT"),
        }
    }
}

/// Returns the command tag of a statement whose start is left to superusers; `None` if its rights are checked later.
/// Refuses a statement that is not supported.
pub(crate) fn tag_for_superusers(statement: &Statement) -> Result<Option<&'static str>, Error> {
    let Some(kind) = StatementKind::of(statement) else {
        return Err(match statement {
            Statement::Sql(ast) => unsupported_statement(ast).into(),
            _ => Error::unsupported("the statement"),
        });
    };
    Ok(match kind.checked_at() {
        CheckedAt::Nowhere | CheckedAt::Names | CheckedAt::Command => None,
        CheckedAt::Start(tag) => Some(tag),
    })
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

/// Returns the right that a function of the registry needs.
pub(crate) const fn right_of_function(function: AdminFunction) -> Right {
    match function {
        // SET has checks of its own, and so have the functions that act on other sessions.
        AdminFunction::SetConfig
        | AdminFunction::CancelBackend
        | AdminFunction::TerminateBackend => Right::Any,
        // Chunks are part of the catalog, which every role can read.
        AdminFunction::ShowChunks => Right::Any,
        AdminFunction::HypertableSize
        | AdminFunction::HypertableDetailedSize
        | AdminFunction::ChunksDetailedSize
        | AdminFunction::ApproximateRowCount
        | AdminFunction::ChunkCompressionStats
        | AdminFunction::HypertableCompressionStats => Right::Measure,
        AdminFunction::HypertideCheck | AdminFunction::Health => Right::Monitor,
        AdminFunction::CreateHypertable
        | AdminFunction::CreateDistributedHypertable
        | AdminFunction::AddDataNode
        | AdminFunction::AttachDataNode
        | AdminFunction::DetachDataNode
        | AdminFunction::DeleteDataNode
        | AdminFunction::AlterDataNode
        | AdminFunction::BlockNewChunks
        | AdminFunction::AllowNewChunks
        | AdminFunction::DrainDataNode
        | AdminFunction::SetReplicationFactor
        | AdminFunction::SetMinInSync
        | AdminFunction::CopyChunk
        | AdminFunction::MoveChunk
        | AdminFunction::CleanupCopyChunkOperation
        | AdminFunction::DropChunks
        | AdminFunction::CompressChunk
        | AdminFunction::DecompressChunk
        | AdminFunction::RecompressChunk
        | AdminFunction::AddRetentionPolicy
        | AdminFunction::RemoveRetentionPolicy
        | AdminFunction::AddCompressionPolicy
        | AdminFunction::RemoveCompressionPolicy
        | AdminFunction::DeleteJob
        | AdminFunction::RunJob
        | AdminFunction::SetRebalancing
        | AdminFunction::AcceptLoss => Right::Define,
    }
}
