//! The parsed statement, with one variant for each kind.
//!
//! A new variant does not compile until [`Statement::properties`] covers it, and the crate `hypertide-query` describes and
//! runs it.

pub(super) mod current_row;
pub(super) mod cursor;
pub(super) mod explain;
mod feature_name;
pub(super) mod parse;
pub(super) mod properties;
pub(super) mod row_change;

use std::sync::Arc;

use sqlparser::ast::{self, DataType, Expr, Ident, ObjectName};

use self::row_change::RowChange;
use super::{
    copy::Copy,
    definition::{
        AlterSequence, CommentOn, CreateSequence, CreateTableAs, CreateView, RenameView,
        alter_table::AlterTable,
        materialized_view::{AlterMaterialized, CreateMaterialized, RefreshMaterialized},
        object::{ObjectStatement, database::DatabaseStatement},
        routine::{DoBlock, RoutineStatement},
    },
    role::RoleStatement,
    set::{Set, TransactionModes},
    table_options::TableOptions,
};
use crate::Error;

/// A parsed statement.
#[derive(Clone, Debug)]
pub enum Statement {
    /// No statement: the text is empty.
    Empty,
    /// SET in all its forms.
    Set(Set),
    /// RESET of one setting, or of all.
    Reset(Option<String>),
    /// SHOW of one setting, or of all.
    Show(Option<String>),
    /// DISCARD ALL.
    Discard,
    /// DISCARD SEQUENCES.
    DiscardSequences,
    /// DISCARD TEMP.
    DiscardTemp,
    /// BEGIN.
    Begin(TransactionModes),
    /// START TRANSACTION.
    StartTransaction(TransactionModes),
    /// COMMIT.
    Commit {
        /// True for AND CHAIN.
        chain: bool,
    },
    /// ROLLBACK.
    Rollback {
        /// True for AND CHAIN.
        chain: bool,
    },
    /// SAVEPOINT.
    Savepoint(Ident),
    /// RELEASE SAVEPOINT.
    Release(Ident),
    /// ROLLBACK TO SAVEPOINT.
    RollbackTo(Ident),
    /// PREPARE.
    Prepare(PrepareStatement),
    /// EXECUTE, with its arguments.
    Execute(ObjectName, Vec<Expr>),
    /// DEALLOCATE of one prepared statement, or of all.
    Deallocate(Option<String>),
    /// ANALYZE of these tables; of all if there are none.
    Analyze(Vec<ObjectName>),
    /// VACUUM, which has no effect, with the tables of its option ANALYZE.
    Vacuum(Option<Vec<ObjectName>>),
    /// LISTEN, with its channel.
    Listen(String),
    /// UNLISTEN of one channel, or of all.
    Unlisten(Option<String>),
    /// NOTIFY, with its channel and payload.
    Notify(String, String),
    /// DECLARE, FETCH, MOVE or CLOSE.
    Cursor(cursor::CursorStatement),
    /// A query that changes no rows. The tree is an [`ast::Statement::Query`].
    Query(Box<ast::Statement>),
    /// EXPLAIN. The tree is an [`ast::Statement::Explain`].
    Explain(Box<ast::Statement>),
    /// INSERT, UPDATE, DELETE or MERGE, alone or in the WITH clause of a query.
    Change(RowChange),
    /// COPY FROM.
    CopyFrom(Box<Copy>),
    /// COPY TO.
    CopyTo(Box<Copy>),
    /// CALL.
    Call(Box<ast::Function>),
    /// DO.
    Do(DoBlock),
    /// A statement that defines functions or procedures.
    Routine(Box<RoutineStatement>),
    /// CREATE ROLE, GRANT and the like.
    Role(RoleStatement),
    /// A statement about an index, a schema, an extension or an owner.
    Object(Box<ObjectStatement>),
    /// A statement about a database.
    Database(Box<DatabaseStatement>),
    /// CREATE TABLE with a list of columns.
    CreateTable(Box<ast::CreateTable>),
    /// CREATE TABLE AS, and SELECT INTO.
    CreateTableAs(CreateTableAs),
    /// ALTER TABLE, except for storage parameters.
    AlterTable(Box<AlterTable>),
    /// ALTER TABLE … SET (…) and RESET (…).
    TableOptions(Box<TableOptions>),
    /// TRUNCATE.
    Truncate(Box<ast::Truncate>),
    /// LOCK TABLE.
    LockTable(ast::Lock),
    /// CREATE VIEW.
    CreateView(CreateView),
    /// ALTER VIEW … RENAME TO.
    RenameView(RenameView),
    /// CREATE MATERIALIZED VIEW.
    CreateMaterialized(Box<CreateMaterialized>),
    /// ALTER MATERIALIZED VIEW, except for OWNER TO.
    AlterMaterialized(Box<AlterMaterialized>),
    /// REFRESH MATERIALIZED VIEW.
    RefreshMaterialized(RefreshMaterialized),
    /// CREATE SEQUENCE.
    CreateSequence(Box<CreateSequence>),
    /// ALTER SEQUENCE.
    AlterSequence(Box<AlterSequence>),
    /// DROP TABLE, DROP VIEW and DROP SEQUENCE.
    Drop(DroppedKind, DropRelations),
    /// COMMENT ON.
    Comment(CommentOn),
    /// A statement with valid syntax that cannot run. A client can prepare it, and gets this error when it executes it.
    Unsupported(Box<Error>),
}

/// PREPARE.
#[derive(Clone, Debug)]
pub struct PrepareStatement {
    /// Name for EXECUTE.
    pub name: Ident,
    /// Declared types of the first parameters.
    pub types: Vec<DataType>,
    /// The statement to prepare.
    pub statement: Arc<Statement>,
}

/// Kind of the relations that a DROP names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DroppedKind {
    /// DROP TABLE.
    Table,
    /// DROP VIEW.
    View,
    /// DROP MATERIALIZED VIEW.
    MaterializedView,
    /// DROP SEQUENCE.
    Sequence,
}

/// Names and options of DROP.
#[derive(Clone, Debug)]
pub struct DropRelations {
    /// The relations.
    pub names: Vec<ObjectName>,
    /// True if a missing relation is no error.
    pub if_exists: bool,
    /// True to drop dependent views and defaults, too.
    pub cascade: bool,
}
