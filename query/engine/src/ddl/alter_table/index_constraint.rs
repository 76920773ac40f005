//! ADD CONSTRAINT … USING INDEX. A unique index is a key already, so no rows are compared.

use hypertide_meta::catalog::{IndexChange, IndexElement, ObjectChange, Table, TableChange};
use hypertide_proto::schema::Key;
use hypertide_runtime::Error;
use hypertide_sql::parser::fold;
use hypertide_system_catalog::indexes::{IndexOrigin, RelationIndex, find_index};
use sqlparser::ast::{AlterTableOperation, ConstraintUsingIndex, TableConstraint};

use super::{change, passes::propose_changes};
use crate::{
    Session,
    ddl::{constraints::warn_of_deferrable_keys, objects, table_options::storage_hints},
    session::Frame,
};

/// Returns the clause of such an operation, with true for a primary key.
pub(crate) fn clause_of(operation: &AlterTableOperation) -> Option<(&ConstraintUsingIndex, bool)> {
    let AlterTableOperation::AddConstraint { constraint, not_valid: false } = operation else {
        return None;
    };
    match constraint {
        TableConstraint::PrimaryKeyUsingIndex(clause) => Some((clause, true)),
        TableConstraint::UniqueUsingIndex(clause) => Some((clause, false)),
        _ => None,
    }
}

/// Turns a unique index into a constraint.
pub(super) async fn add(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    clause: &ConstraintUsingIndex,
    primary: bool,
) -> Result<(), Error> {
    let catalog = &frame.snapshot.image.catalog;
    let name = fold(&clause.index_name);
    let index = find_index(&frame.snapshot.image, &frame.path, Some(&table.schema), &name);
    let index =
        index.ok_or_else(|| Error::of("42704", format_args!("index \"{name}\" does not exist")))?;
    check_index(table, &index)?;
    warn_of_deferrable_keys(session, &[], &[TableConstraint::UniqueUsingIndex(clause.clone())]);

    let text = catalog.index_comment(table.id, &name).map(str::to_owned);
    for change in
        [IndexChange::Drop(name.clone()), IndexChange::SetComment { name: name.clone(), text }]
    {
        objects::propose(session, ObjectChange::Index(table.id, change)).await?;
    }
    storage_hints::update(session, table.id, |hints| {
        hints.clone_from(catalog.storage_hints(table.id));
        hints.index_parameters.insert(name.clone(), index.parameters());
    })
    .await?;
    if primary {
        make_primary(session, table, &name).await?;
    }
    if let Some(to) = clause.name.as_ref().map(fold).filter(|to| *to != name) {
        let message = format!(
            "ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{name}\" to \"{to}\""
        );
        session.notice("NOTICE", "00000", message);
        propose_changes(session, table.id, vec![TableChange::RenameConstraint { name, to }])
            .await?;
    }
    Ok(())
}

fn check_index(table: &Table, index: &RelationIndex<'_>) -> Result<(), Error> {
    let definition = &index.definition;
    let has_element = |test: fn(&IndexElement) -> bool| definition.elements.iter().any(test);
    let obstacles = [
        (
            matches!(index.origin, IndexOrigin::Constraint { .. }),
            "55000",
            "is already associated with a constraint",
        ),
        (index.relation.id() != table.id, "55000", "belongs to another table"),
        (!definition.unique, "42809", "is not a unique index"),
        (has_element(|element| element.column().is_none()), "42809", "contains expressions"),
        (definition.predicate.is_some(), "42809", "is a partial index"),
        (
            has_element(|element| element.descending || element.nulls_first),
            "42809",
            "does not have default sorting behavior",
        ),
    ];
    match obstacles.into_iter().find(|(holds, ..)| *holds) {
        Some((_, state, text)) => {
            Err(Error::of(state, format_args!("index \"{}\" {text}", index.name())))
        }
        None => Ok(()),
    }
}

async fn make_primary(session: &mut Session, table: &Table, name: &str) -> Result<(), Error> {
    let key =
        table.columns.keys.iter().find(|key| key.name == name).expect("a unique index has a key");
    let columns = table.columns.current_names(&key.columns);
    let forbid =
        |column: &String| TableChange::SetNullable { column: column.clone(), nullable: false };
    change(session, table, columns.iter().map(forbid).collect()).await?;
    let key = Key { columns, primary: true, nulls_not_distinct: false, ..key.clone() };
    let changes = vec![
        TableChange::DropConstraint { name: name.to_owned(), if_exists: false },
        TableChange::AddKey { key },
    ];
    propose_changes(session, table.id, changes).await
}
