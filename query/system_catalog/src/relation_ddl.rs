//! Generates the statements that create views, sequences and comments again.

pub(super) mod materialized;
pub(super) mod privileges;

use std::collections::BTreeSet;

use hypertide_meta::catalog::{
    AnyView, Catalog, Relation, Routine, Sequence, SequenceOptions, Table,
};
use hypertide_proto::schema::Column;
use hypertide_sql::{
    functions::quote_literal,
    quoting::{qualified, quoted},
};

use super::{
    foreign_key_ddl,
    indexes::{constraint_names, index_statements},
    routine_ddl::{CreationOrder, routine_statements},
    user_routines::{named_routines, row_types},
    user_types, view_query,
};

/// Returns the statements for all that belongs to no single table: foreign keys, views, and sequences that no column owns or calls. They run after
/// those of the tables, in this order.
pub(super) fn other_definitions(catalog: &Catalog) -> Vec<String> {
    let mut statements = schema_definitions(catalog);
    let mut order = CreationOrder::new(catalog);
    let ids = catalog.user_types().map(|own| own.id).chain(catalog.routines().map(|own| own.id));
    ids.for_each(|id| order.add_object(id));
    statements.append(&mut order.statements);
    statements.extend(user_types::domains::late_statements(catalog));
    let mut links: Vec<_> = catalog.foreign_keys().collect();
    links.sort_by_key(|link| (&link.child.schema, &link.child.name));
    statements.extend(links.into_iter().map(foreign_key_ddl::add_statement));
    statements.extend(constraint_comments(catalog));
    let is_free = |sequence: &&Sequence| {
        sequence.owned_by.is_none()
            && !catalog.dependent_defaults(sequence).any(|(table, _)| catalog.is_visible(table.id))
    };
    for sequence in catalog.sequences().filter(is_free) {
        statements.push(create_sequence(sequence));
        statements.push(set_position(catalog, sequence));
        statements.extend(comments(catalog, Relation::Sequence(sequence)));
    }
    statements.extend(views_and_routines(catalog, order.waiting.into_values().collect()));
    statements.extend(privileges::statements(catalog));
    statements.extend(view_query::policy_text::statements(catalog));
    statements.extend(super::job_ddl::backup_statements(catalog));
    statements
}

/// Returns the statements for all views and for the routines with row types, each after those that it needs.
fn views_and_routines(catalog: &Catalog, routines: Vec<&Routine>) -> Vec<String> {
    let mut statements = Vec::new();
    let views = catalog.views_of_any_kind().map(|view| view.id);
    let mut missing: BTreeSet<_> = views.chain(routines.iter().map(|own| own.id)).collect();
    // No view reads itself, but one may call an overload of a routine that returns its rows.
    let mut is_stuck = false;
    while !missing.is_empty() {
        let count = missing.len();
        for routine in &routines {
            if row_types(routine).all(|id| !missing.contains(&id)) && missing.remove(&routine.id) {
                statements.extend(routine_statements(catalog, routine));
            }
        }
        for view in catalog.views_of_any_kind() {
            let called = || named_routines(catalog, &view.query.text);
            let is_ready = missing.contains(&view.id)
                && view.query.sources.iter().all(|source| !missing.contains(&source.relation))
                && (std::mem::take(&mut is_stuck)
                    || called().iter().all(|own| !missing.contains(&own.id)));
            if is_ready && missing.remove(&view.id) {
                statements.extend(view_statements(catalog, view));
            }
        }
        is_stuck = missing.len() == count;
    }
    statements
}

fn view_statements(catalog: &Catalog, view: AnyView<'_>) -> Vec<String> {
    let columns: Vec<String> =
        view.relation.columns().iter().map(|column| quoted(&column.name)).collect();
    let columns =
        if columns.is_empty() { String::new() } else { format!(" ({})", columns.join(", ")) };
    let query = view_query::current_text(catalog, view);
    let mut statements = match view.relation.kind() {
        "view" => {
            let options =
                Vec::from_iter(view.query.options.iter().map(|own| own.name())).join(", ");
            let options = if options.is_empty() { options } else { format!(" WITH ({options})") };
            vec![format!(
                "CREATE OR REPLACE VIEW {}{columns}{options} AS {query}",
                name_of(view.relation)
            )]
        }
        _ => materialized::create_statements(catalog, view, &columns, &query),
    };
    // A plain materialized view has got its comments and indexes as a table.
    if matches!(view.relation, Relation::View(_)) {
        statements.extend(comments(catalog, view.relation));
    }
    statements
}

/// Returns the statements that create schemas and extensions. Restored relations create their schemas themselves.
fn schema_definitions(catalog: &Catalog) -> Vec<String> {
    let implied: BTreeSet<&str> = catalog.relations().map(Relation::schema).collect();
    let recorded = catalog
        .recorded_schemas()
        .filter(|schema| schema.comment.is_some() || !implied.contains(schema.name.as_str()))
        .map(|schema| schema.name.as_str());
    let names = recorded.chain(catalog.extensions().map(|extension| extension.schema.as_str()));
    let mut statements = Vec::new();
    for schema in
        names.collect::<BTreeSet<_>>().into_iter().filter_map(|name| catalog.schema_named(name))
    {
        let name = quoted(&schema.name);
        statements.push(format!("CREATE SCHEMA IF NOT EXISTS {name}"));
        statements.extend(
            schema
                .comment
                .map(|text| format!("COMMENT ON SCHEMA {name} IS {}", quote_literal(&text))),
        );
    }
    statements.extend(catalog.extensions().map(|extension| {
        format!(
            "CREATE EXTENSION IF NOT EXISTS {} SCHEMA {}",
            quoted(&extension.name),
            quoted(&extension.schema)
        )
    }));
    statements
}

/// Returns the statements for the sequences that the columns of a table own or call: those that run before CREATE TABLE, and
/// those that run after it.
pub(super) fn sequences_of(catalog: &Catalog, table: &Table) -> (Vec<String>, Vec<String>) {
    let (mut before, mut after) = (Vec::new(), Vec::new());
    let table_name = name_of(Relation::Table(table));
    for sequence in catalog.sequences() {
        let owner = sequence.owned_by.as_ref().filter(|owner| owner.table == table.id);
        let owner = owner.and_then(|owner| table.columns.column_stored_as(&owner.stored));
        let call = sequence.next_value_call();
        let mut defaults =
            table.columns.columns.iter().filter_map(|column| column.default.as_ref());
        let is_identity = catalog.is_identity_sequence(sequence);
        if owner.is_none() && (is_identity || !defaults.any(|default| default.contains(&call))) {
            continue;
        }
        // CREATE TABLE creates the sequence of an identity column.
        if !is_identity {
            let name = name_of(Relation::Sequence(sequence));
            before.push(create_sequence(sequence));
            after.extend(owner.map(|column| {
                format!("ALTER SEQUENCE {name} OWNED BY {table_name}.{}", quoted(&column.name))
            }));
        }
        after.push(set_position(catalog, sequence));
        after.extend(comments(catalog, Relation::Sequence(sequence)));
    }
    (before, after)
}

/// Returns true if the default of a column calls the sequence of another, identity column, or a routine with a row type. It can be set only when all tables
/// exist.
pub(super) fn has_late_default(catalog: &Catalog, column: &Column) -> bool {
    let Some(default) = column.default.as_ref().filter(|_| !column.is_identity()) else {
        return false;
    };
    named_routines(catalog, default).into_iter().flat_map(row_types).next().is_some()
        || catalog.sequences().any(|sequence| {
            default.contains(&sequence.next_value_call()) && catalog.is_identity_sequence(sequence)
        })
}

/// Returns the options of a sequence in SQL syntax, without its type.
pub(super) fn sequence_options(options: &SequenceOptions) -> String {
    let SequenceOptions { start, increment, min, max, cache, cycle, data_type: _ } = options;
    let cycle = if *cycle { " CYCLE" } else { "" };
    format!(
        "INCREMENT BY {increment} MINVALUE {min} MAXVALUE {max} START WITH {start} CACHE {cache}{cycle}"
    )
}

/// Returns the statements that set the comments on a relation and its columns, and those of its indexes.
pub(super) fn comments(catalog: &Catalog, relation: Relation<'_>) -> Vec<String> {
    let (id, name) = (relation.id(), name_of(relation));
    let own = catalog
        .comment(id)
        .map(|text| (format!("{} {name}", relation.kind().to_ascii_uppercase()), text));
    let columns = relation.columns().into_iter().filter_map(|column| {
        Some((
            format!("COLUMN {name}.{}", quoted(&column.name)),
            catalog.column_comment(id, &column.stored)?,
        ))
    });
    own.into_iter()
        .chain(columns)
        .map(|(object, text)| format!("COMMENT ON {object} IS {}", quote_literal(text)))
        .chain(index_statements(catalog, relation))
        .collect()
}

/// Returns the comments on all constraints, in an order that does not depend on the ids of tables.
fn constraint_comments(catalog: &Catalog) -> BTreeSet<String> {
    let comments = catalog.tables().flat_map(|table| {
        constraint_names(catalog, table).filter_map(|name| {
            let text = quote_literal(catalog.constraint_comment(table.id, name)?);
            let table = qualified(&table.schema, &table.name);
            Some(format!("COMMENT ON CONSTRAINT {} ON {table} IS {text}", quoted(name)))
        })
    });
    comments.collect()
}

/// Several tables may call the sequence, and each has this statement.
pub(super) fn create_sequence(sequence: &Sequence) -> String {
    let (name, options) = (name_of(Relation::Sequence(sequence)), &sequence.options);
    format!(
        "CREATE SEQUENCE IF NOT EXISTS {name} AS {} {}",
        options.data_type,
        sequence_options(options)
    )
}

/// Returns the statement that sets the position of a sequence. A sequence that is in use already keeps its own, so that the
/// restore of one table cannot set back a sequence that others share.
pub(super) fn set_position(catalog: &Catalog, sequence: &Sequence) -> String {
    let name = quote_literal(&name_of(Relation::Sequence(sequence)));
    let (note, value, is_called) = match catalog.sequence_position(sequence.id) {
        Some(position) => ("", position.last_value, position.is_called),
        None => (
            "-- The position was lost. At its end, the sequence repeats no value.\n",
            sequence.options.end(),
            true,
        ),
    };
    format!(
        "{note}SELECT setval({name}, {value}, {is_called}) WHERE pg_sequence_last_value({name}) IS NULL"
    )
}

fn name_of(relation: Relation<'_>) -> String {
    qualified(relation.schema(), relation.name())
}
