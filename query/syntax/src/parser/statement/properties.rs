//! Properties of each kind of statement, in one match without a default.

use crate::parser::set::Set;
use hypertide_proto::row_lock::LockStrength;

use super::{DroppedKind, Statement, cursor::CursorStatement, row_change::ChangeKind};

/// Facts about a statement that are known before it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatementProperties {
    /// Command tag, without a number of rows.
    pub tag: &'static str,
    /// The state that the statement changes.
    pub effect: StatementEffect,
    /// Place at which its rights are checked.
    pub rights: CheckedAt,
    /// True if it may return a result set.
    pub returns_rows: bool,
    /// True if a failed transaction block still accepts it.
    pub runs_in_failed_block: bool,
    /// True if its text may have a password in it.
    pub may_hold_password: bool,
}

/// The state that a statement changes. The texts name the statement in a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementEffect {
    /// Nothing by itself. Functions and prepared statements that it calls have checks of their own.
    Reads,
    /// Only its session, so that a client without a session cannot use it.
    Session(&'static str),
    /// Rows or the catalog, so that a read-only transaction refuses it.
    Writes(&'static str),
}

/// Place at which the rights for a statement are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckedAt {
    /// The statement affects at most its own session, so that every role may run it.
    Nowhere,
    /// Each table, view and function, when the statement resolves its name.
    Names,
    /// The command that the statement proposes to the catalog.
    Command,
}

impl Statement {
    /// Returns the properties of the statement.
    #[must_use]
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub fn properties(&self) -> StatementProperties {
        use CheckedAt::{Command, Names, Nowhere};
        use StatementEffect::{Reads, Session, Writes};
        let new = StatementProperties::new;
        let session = |tag| new(tag, Session(tag), Nowhere);
        let writes = |tag, rights| new(tag, Writes(tag), rights);
        let definition = |tag| writes(tag, Command);
        match self {
            Self::Empty => new("", Reads, Nowhere).in_failed_block(),
            Self::Set(Set::Constraints { .. }) => session("SET CONSTRAINTS"),
            Self::Set(_) => session("SET"),
            Self::Reset(_) => session("RESET"),
            Self::Show(_) => new("SHOW", Reads, Nowhere).with_rows(),
            Self::Discard => new("DISCARD ALL", Session("DISCARD"), Nowhere),
            Self::DiscardSequences => new("DISCARD SEQUENCES", Session("DISCARD"), Nowhere),
            Self::DiscardTemp => new("DISCARD TEMP", Session("DISCARD"), Nowhere),
            Self::Begin(_) => session("BEGIN"),
            Self::StartTransaction(_) => new("START TRANSACTION", Session("BEGIN"), Nowhere),
            Self::Commit { .. } => session("COMMIT").in_failed_block(),
            Self::Rollback { .. } | Self::RollbackTo(_) => session("ROLLBACK").in_failed_block(),
            Self::Savepoint(_) => session("SAVEPOINT"),
            Self::Release(_) => new("RELEASE", Session("RELEASE SAVEPOINT"), Nowhere),
            Self::Prepare(_) => new("PREPARE", Session("PREPARE"), Names).with_password(),
            Self::Execute(..) => new("EXECUTE", Reads, Names).with_rows(),
            Self::Deallocate(Some(_)) => session("DEALLOCATE"),
            Self::Deallocate(None) => new("DEALLOCATE ALL", Session("DEALLOCATE"), Nowhere),
            Self::Analyze(_) => new("ANALYZE", Reads, Nowhere),
            Self::Vacuum(_) => new("VACUUM", Reads, Nowhere),
            Self::Listen(_) => session("LISTEN"),
            Self::Notify(..) => new("NOTIFY", Reads, Nowhere),
            Self::Unlisten(_) => new("UNLISTEN", Reads, Nowhere),
            Self::Cursor(cursor) => cursor.properties(),
            Self::Query(_) => new("SELECT", Reads, Names).with_rows(),
            Self::Explain(tree) => {
                new("EXPLAIN", super::explain::effect_of(tree), Names).with_rows()
            }
            Self::Change(change) => {
                let tag = change.body.map_or("SELECT", ChangeKind::tag);
                let properties = new(tag, Writes(change.first.name()), Names);
                StatementProperties { returns_rows: change.returns_rows, ..properties }
            }
            Self::CopyFrom(_) => new("COPY", Writes("COPY FROM"), Names),
            Self::CopyTo(_) => new("COPY", Reads, Names),
            Self::Call(_) => new("CALL", Reads, Names).with_rows(),
            Self::Do(_) => new("DO", Reads, Names).with_password(),
            Self::Routine(statement) => definition(statement.tag()),
            Self::Role(statement) => writes(statement.tag(), Command).with_password(),
            Self::Object(object) if object.creates_built_in() => writes(object.tag(), Nowhere),
            Self::Object(object) => definition(object.tag()),
            Self::Database(database) => definition(database.tag()),
            Self::CreateTable(_) => definition("CREATE TABLE"),
            Self::CreateTableAs(_) => definition("CREATE TABLE AS"),
            Self::AlterTable(_) | Self::TableOptions(_) => definition("ALTER TABLE"),
            Self::Truncate(_) => definition("TRUNCATE TABLE"),
            Self::LockTable(_) => new("LOCK TABLE", Session("LOCK TABLE"), Names),
            Self::CreateView(_) => definition("CREATE VIEW"),
            Self::RenameView(_) => definition("ALTER VIEW"),
            Self::CreateMaterialized(_) => definition("CREATE MATERIALIZED VIEW"),
            Self::AlterMaterialized(_) => definition("ALTER MATERIALIZED VIEW"),
            Self::RefreshMaterialized(_) => definition("REFRESH MATERIALIZED VIEW"),
            Self::Drop(DroppedKind::MaterializedView, _) => definition("DROP MATERIALIZED VIEW"),
            Self::CreateSequence(_) => definition("CREATE SEQUENCE"),
            Self::AlterSequence(_) => definition("ALTER SEQUENCE"),
            Self::Drop(DroppedKind::Table, _) => definition("DROP TABLE"),
            Self::Drop(DroppedKind::View, _) => definition("DROP VIEW"),
            Self::Drop(DroppedKind::Sequence, _) => definition("DROP SEQUENCE"),
            Self::Comment(_) => definition("COMMENT"),
            Self::Unsupported(_) => new("", Reads, Nowhere),
        }
    }
}

impl CursorStatement {
    fn properties(&self) -> StatementProperties {
        let session =
            |tag, rights| StatementProperties::new(tag, StatementEffect::Session(tag), rights);
        let close = |tag| StatementProperties::new(tag, StatementEffect::Reads, CheckedAt::Nowhere);
        match self {
            Self::Declare(..) => session("DECLARE CURSOR", CheckedAt::Names),
            Self::Fetch(..) => session("FETCH", CheckedAt::Nowhere).with_rows(),
            Self::Move(..) => session("MOVE", CheckedAt::Nowhere),
            Self::Close(_) => close("CLOSE CURSOR"),
            Self::CloseAll => close("CLOSE CURSOR ALL"),
        }
    }
}

impl StatementProperties {
    const fn new(tag: &'static str, effect: StatementEffect, rights: CheckedAt) -> Self {
        Self {
            tag,
            effect,
            rights,
            returns_rows: false,
            runs_in_failed_block: false,
            may_hold_password: false,
        }
    }

    const fn with_rows(self) -> Self {
        Self { returns_rows: true, ..self }
    }

    const fn in_failed_block(self) -> Self {
        Self { runs_in_failed_block: true, ..self }
    }

    const fn with_password(self) -> Self {
        Self { may_hold_password: true, ..self }
    }
}

impl ChangeKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Insert => "INSERT",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Merge => "MERGE",
            Self::Lock(LockStrength::KeyShare) => "SELECT FOR KEY SHARE",
            Self::Lock(LockStrength::Share) => "SELECT FOR SHARE",
            Self::Lock(LockStrength::NoKeyUpdate) => "SELECT FOR NO KEY UPDATE",
            Self::Lock(LockStrength::Update) => "SELECT FOR UPDATE",
        }
    }

    fn tag(self) -> &'static str {
        // The protocol has a place for the OID of an inserted row, which is always 0.
        if self == Self::Insert { "INSERT 0" } else { self.name() }
    }
}
