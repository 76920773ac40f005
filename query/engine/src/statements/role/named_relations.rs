//! The check of the relations that DDL names, before the statement locks or reads them. Its commands are checked again.

use hypertide_runtime::{Error, access::Right};
use hypertide_sql::parser::{Statement, definition::object::ObjectStatement};
use sqlparser::ast::ObjectName;

use crate::{Session, session::resolve_table::find_relation};

/// Refuses DDL on relations of others. Leaves all errors of their names to the statement.
pub(crate) async fn check_named_relations(
    session: &Session,
    statement: &Statement,
) -> Result<(), Error> {
    let names = changed_relations(statement);
    if names.is_empty() || session.rights(&session.engine.catalog.image())?.is_superuser() {
        return Ok(());
    }
    let image = session.engine.catalog.barrier(session.commit_deadline()).await?;
    let rights = session.rights(&image)?;
    let path = session.search_path();
    let mut relations =
        names.into_iter().filter_map(|name| find_relation(&image, name, &path).ok());
    relations.try_for_each(|relation| match statement {
        Statement::Drop(..) => rights.check_drop(relation.into(), relation.schema()),
        Statement::Truncate(_) => rights.check(Right::Truncate, relation.into()),
        _ => rights.check(Right::Own, relation.into()),
    })
}

fn changed_relations(statement: &Statement) -> Vec<&ObjectName> {
    match statement {
        Statement::AlterTable(alter) => vec![&alter.name],
        Statement::TableOptions(options) => vec![&options.table],
        Statement::AlterMaterialized(alter) => vec![&alter.name],
        Statement::RefreshMaterialized(refresh) => vec![&refresh.name],
        Statement::Drop(_, dropped) => dropped.names.iter().collect(),
        Statement::Truncate(truncate) => {
            truncate.table_names.iter().map(|target| &target.name).collect()
        }
        Statement::Object(object) => match object.as_ref() {
            ObjectStatement::CreateIndex(create, ..) => vec![&create.table_name],
            ObjectStatement::SetOwner(_, altered, _) => vec![&altered.name],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}
