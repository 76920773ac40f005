//! ALTER TABLE that needs several commands. Its actions run in one transaction, ordered by passes as in PostgreSQL.

use hypertide_meta::catalog::{Command, LockMode, Reject, Table, TableChange};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{
        definition::{
            alter_table::{AlterTable, ColumnSetting, GenerationChange, TableAction},
            object::{AlteredName, ObjectStatement},
        },
        fold,
    },
    pg_types::type_names::named_type,
};
use sqlparser::ast::{
    AlterColumnOperation, AlterTableOperation, Expr, Ident, IndexColumn, TableConstraint,
};

use super::{alter_table, identity, index_constraint, new_column, rewrite, storage_settings};
use crate::{
    Session,
    ddl::{foreign_keys, new_constraints::newest_frame, objects, table_options::storage_hints},
    session::{Frame, resolve_table::refuse_store},
    statements::transaction::AtomicStatement,
};

/// The groups of actions, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ActionPass {
    Drop,
    /// New types and new columns, which share one rewrite of the rows.
    Columns,
    NotNull,
    Keys,
    /// Defaults, identities, checks and foreign keys.
    Rules,
    Other,
    /// Storage hints, which concern no writer.
    Hints,
    /// The session may have no rights to the table afterwards.
    Owner,
}

impl ActionPass {
    fn of(action: &TableAction) -> Self {
        use GenerationChange::{AddIdentity, AlterIdentity, DropExpression, DropIdentity};
        match action {
            TableAction::Standard(operation) => Self::of_operation(operation),
            TableAction::Generation(_, DropIdentity(_) | DropExpression(_)) => Self::Drop,
            TableAction::KeyOptions(_) => Self::Keys,
            TableAction::Generation(_, AddIdentity(..)) => Self::Rules,
            TableAction::Generation(_, AlterIdentity(..)) | TableAction::AlterConstraint(..) => {
                Self::Other
            }
            TableAction::ColumnSetting(..)
            | TableAction::Options(_)
            | TableAction::ClusterOn(_)
            | TableAction::TriggerMode(..)
            | TableAction::RowSecurity(_)
            | TableAction::Fulfilled => Self::Hints,
            TableAction::SetOwner(_) => Self::Owner,
        }
    }

    fn of_operation(operation: &AlterTableOperation) -> Self {
        use AlterColumnOperation::{DropDefault, DropNotNull, SetDataType, SetNotNull};
        use AlterTableOperation::{
            AddColumn, AddConstraint, AlterColumn, DropColumn, DropConstraint, ReplicaIdentity,
            SetLogged, SetUnlogged,
        };
        match operation {
            DropColumn { .. }
            | DropConstraint { .. }
            | AlterColumn { op: DropDefault | DropNotNull, .. } => Self::Drop,
            AddColumn { column_position: None, .. }
            | AlterColumn { op: SetDataType { .. }, .. } => Self::Columns,
            AlterColumn { op: SetNotNull, .. } => Self::NotNull,
            AddConstraint {
                constraint: TableConstraint::Check(_) | TableConstraint::ForeignKey(_),
                ..
            }
            | AlterColumn { .. } => Self::Rules,
            AddConstraint { .. } => Self::Keys,
            ReplicaIdentity { .. } | SetLogged | SetUnlogged => Self::Hints,
            _ => Self::Other,
        }
    }
}

/// Returns the mode in which the statement locks its table.
pub(crate) fn lock_mode(alter: &AlterTable) -> LockMode {
    let admits_writers = |action: &TableAction| {
        ActionPass::of(action) == ActionPass::Hints
            || matches!(action, TableAction::Standard(operation) if matches!(**operation, AlterTableOperation::ValidateConstraint { .. }))
    };
    match alter.actions.iter().all(admits_writers) {
        true => LockMode::ShareUpdateExclusive,
        false => LockMode::AccessExclusive,
    }
}

/// Returns true if writers wait for the statement even outside a block. Steady writes would otherwise never let it commit.
pub(crate) fn needs_fence(alter: &AlterTable) -> bool {
    needs_passes(alter) && lock_mode(alter) == LockMode::AccessExclusive
}

pub(super) fn has_only_hints(alter: &AlterTable) -> bool {
    alter.actions.iter().all(|action| ActionPass::of(action) == ActionPass::Hints)
}

/// Returns false if [`alter_table`] can run all actions together.
pub(super) fn needs_passes(alter: &AlterTable) -> bool {
    use AlterTableOperation::{AddColumn, AddConstraint, AlterColumn};
    let is_new = |name: &Ident| {
        alter.operations().any(|other| matches!(other, AddColumn { column_def, .. } if fold(&column_def.name) == fold(name)))
    };
    let names_new =
        |part: &IndexColumn| matches!(&part.column.expr, Expr::Identifier(name) if is_new(name));
    alter.operations().count() < alter.actions.len()
        || alter.operations().any(|operation| match operation {
            AddColumn { column_def, .. } => {
                new_column::has_own_values(column_def)
                    || new_column::has_key(column_def) || new_column::may_call_routine(column_def)
// It may be a domain.
|| named_type(&column_def.data_type).is_err()
                    || storage_hints::declared_collation(column_def).is_some()
            }
            AlterColumn { op: AlterColumnOperation::SetDataType { .. }, .. } => true,
            AlterColumn { op: AlterColumnOperation::SetDefault { .. }, column_name } => {
                is_new(column_name)
            }
            AddConstraint { constraint: TableConstraint::PrimaryKey(key), .. } => {
                key.columns.iter().any(names_new)
            }
            AddConstraint { constraint: TableConstraint::Unique(key), .. } => {
                key.columns.iter().any(names_new)
            }
            other => {
                index_constraint::clause_of(other).is_some()
                    || ActionPass::of_operation(other) == ActionPass::Hints
            }
        })
}

/// Runs all actions, or none.
pub(super) async fn run(
    session: &mut Session,
    table: TableId,
    alter: &AlterTable,
) -> Result<(), Error> {
    if !has_only_hints(alter) {
        refuse_store(&session.engine.catalog.image().catalog, table)?;
    }
    let statement = AtomicStatement::begin(session, alter.actions.len() > 1 || needs_fence(alter));
    let result = Box::pin(run_passes(session, table, alter)).await;
    statement.end(session, result).await
}

/// Returns the actions that record the collations of the columns that the statement is about to add.
fn added_collations(session: &Session, table: TableId, alter: &AlterTable) -> Vec<TableAction> {
    let image = session.engine.catalog.image();
    let action = |operation: &AlterTableOperation| {
        let AlterTableOperation::AddColumn { column_def, .. } = operation else { return None };
        let (name, collation) = storage_hints::declared_collation(column_def)?;
        let is_new = image.catalog.table(table)?.columns.column(&name).is_none();
        is_new.then_some(TableAction::ColumnSetting(name, ColumnSetting::Collation(collation)))
    };
    alter.operations().filter_map(action).collect()
}

async fn run_passes(
    session: &mut Session,
    table: TableId,
    alter: &AlterTable,
) -> Result<(), Error> {
    let columns =
        alter.operations().filter(|one| ActionPass::of_operation(one) == ActionPass::Columns);
    let columns: Vec<_> = columns.collect();
    // USING may read a column that the statement drops.
    let start = rewrite::start_frame(session, table, &columns).await?;
    for action in alter.actions.iter().filter(|one| ActionPass::of(one) == ActionPass::Drop) {
        Box::pin(run_action(session, table, alter, action)).await?;
    }
    let collations = added_collations(session, table, alter);
    let mut rest = Box::pin(rewrite::change_columns(session, start, table, &columns)).await?;
    rest.extend(collations);
    rest.extend(
        alter.actions.iter().filter(|one| ActionPass::of(one) > ActionPass::Columns).cloned(),
    );
    rest.sort_by_key(ActionPass::of);
    for action in &rest {
        Box::pin(run_action(session, table, alter, action)).await?;
    }
    Ok(())
}

async fn run_action(
    session: &mut Session,
    id: TableId,
    alter: &AlterTable,
    action: &TableAction,
) -> Result<(), Error> {
    let frame = &newest_frame(session).await?;
    let table = table_in(frame, id)?;
    match action {
        TableAction::Standard(operation) => {
            match (&**operation, index_constraint::clause_of(operation)) {
                (_, Some((clause, primary))) => {
                    index_constraint::add(session, frame, table, clause, primary).await
                }
                (AlterTableOperation::ReplicaIdentity { identity }, _) => {
                    storage_settings::set_replica_identity(session, frame, table, identity).await
                }
                (AlterTableOperation::SetLogged, _) => {
                    storage_hints::set_unlogged(session, id, false).await
                }
                (AlterTableOperation::SetUnlogged, _) => {
                    storage_hints::set_unlogged(session, id, true).await
                }
                (other, _) => alter_table(session, frame, table, std::slice::from_ref(other)).await,
            }
        }
        TableAction::KeyOptions(change) => {
            let key = table.columns.keys.last().expect("the action before has added a key");
            storage_hints::set_key_options(session, id, &key.name, &change.options).await
        }
        TableAction::Generation(column, change) => {
            identity::change(session, frame, table, column, change).await
        }
        TableAction::ColumnSetting(column, setting) => {
            storage_settings::set_for_column(session, table, column, setting).await
        }
        TableAction::AlterConstraint(name, timing) => {
            foreign_keys::set_timing(session, table, name, *timing).await
        }
        TableAction::Options(change) => storage_settings::set_options(session, table, change).await,
        TableAction::ClusterOn(index) => {
            storage_settings::set_cluster_index(session, frame, table, index.as_deref()).await
        }
        TableAction::SetOwner(owner) => {
            let name = AlteredName { name: alter.name.clone(), if_exists: false };
            objects::run(session, &ObjectStatement::SetOwner("ALTER TABLE", name, owner.clone()))
                .await
        }
        TableAction::TriggerMode(choice, mode) => {
            objects::trigger::set_mode(session, table, choice, *mode).await
        }
        TableAction::RowSecurity(switch) => {
            objects::policy::switch(session, frame, table, *switch).await
        }
        TableAction::Fulfilled => Ok(()),
    }
}

/// Returns a table as the catalog of a frame has it.
pub(super) fn table_in(frame: &Frame, id: TableId) -> Result<&Table, Reject> {
    frame.snapshot.image.catalog.table(id).ok_or(Reject::UnknownTable(id))
}

/// Changes a table without a test of its rows.
pub(super) async fn propose_changes(
    session: &mut Session,
    table: TableId,
    changes: Vec<TableChange>,
) -> Result<(), Error> {
    session.propose(Command::AlterTable { table, changes }).await.map(drop)
}
