//! Warnings for the changes that a view of PostgreSQL would follow, and the stored text of a view does not.

use hypertide_meta::catalog::{
    AnyView, Catalog, Command, MaterializedChange, ObjectChange, Relation, RelationChange,
    TableChange,
};
use hypertide_proto::ids::TableId;
use hypertide_sql::parser::{
    definition::{portable_text::relation_literals, view_text::NamedRelation},
    regclass,
};

use super::analyse;

/// Returns a warning if a view uses the whole row of a relation whose columns have changed since its definition.
pub fn find_outdated_row(catalog: &Catalog, view: AnyView<'_>) -> Option<String> {
    let sources = &view.query.sources;
    let changed = sources.iter().filter_map(|source| {
        let relation = catalog.relation(source.relation)?;
        (relation.columns() != source.columns).then_some((source, relation))
    });
    let mut changed = changed.peekable();
    changed.peek()?;
    // Binding reports a text that cannot be parsed.
    let text = analyse(&view.query.text).ok()?;
    let is_value = |named: &NamedRelation| {
        let name = named.alias.as_ref().unwrap_or(&named.name);
        let mut columns = sources.iter().flat_map(|source| &source.columns);
        text.starred_rows.contains(name)
            || (text.lone_names.contains(name) && columns.all(|column| column.name != *name))
    };
    let (_, relation) = changed.find(|(source, _)| {
        text.relations.iter().any(|named| {
            named.schema.as_ref() == Some(&source.schema)
                && named.name == source.name
                && is_value(named)
        })
    })?;
    Some(format!(
        "{} uses whole rows of {relation} with their former columns; define the view again to get the present ones",
        view.relation
    ))
}

/// Returns a warning for each view with a literal such as `'t'::regclass` whose relation a command renames or moves.
pub fn find_outdated_literals(catalog: &Catalog, command: &Command) -> Vec<String> {
    let renamed = renamed_relation(command).and_then(|id| catalog.relation(id));
    let Some(renamed) = renamed.filter(|own| !matches!(own, Relation::Sequence(_))) else {
        return Vec::new();
    };
    let is_its_name = |text: &str| {
        regclass(text).is_ok_and(|(schema, name)| {
            name == renamed.name() && schema.is_none_or(|schema| schema == renamed.schema())
        })
    };
    let views = catalog.relations().filter_map(Relation::as_view).filter(|view| {
        relation_literals(&view.query.text)
            .is_ok_and(|all| all.iter().any(|(_, text)| is_its_name(text)))
    });
    views
        .map(|view| {
            format!("{} names {renamed} in a literal, which keeps the old name", view.relation)
        })
        .collect()
}

fn renamed_relation(command: &Command) -> Option<TableId> {
    match command {
        Command::AlterTable { table, changes } => {
            changes.iter().any(|own| matches!(own, TableChange::Rename { .. })).then_some(*table)
        }
        Command::ChangeRelation(change) => match **change {
            RelationChange::RenameView { view, .. }
            | RelationChange::Materialized(view, MaterializedChange::SetSchema(_)) => Some(view),
            _ => None,
        },
        Command::ChangeObject(change) => match **change {
            ObjectChange::SetSchema { relation, .. } => Some(relation),
            _ => None,
        },
        _ => None,
    }
}
