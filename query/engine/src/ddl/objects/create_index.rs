//! CREATE INDEX. A unique index adds a key to its table; the catalog keeps the definition of each, by which scans of ordinary tables use it.
//!
//! Existing scripts rely on the success of statements that PostgreSQL refuses, such as one that repeats a name. These get
//! PostgreSQL's error as a warning, and leave no definition. The key of a unique index is enforced all the same.

use std::ops::ControlFlow;

use hypertide_meta::catalog::{
    Catalog, INDEXES_MAX, IndexChange, IndexDefinition, IndexElement, IndexValue, ObjectChange,
    Reject, Relation, TableChange, choose_name,
};
use hypertide_proto::{
    schema::{Key, NAME_BYTES_MAX, RowExpression},
    version::ClusterVersion,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{fold, one_statement, table_name, tree_walk::walk_expressions, unsupported_statement},
    quoting::qualified,
};
use hypertide_system_catalog::{indexes::named_columns, row_expression};
use sqlparser::ast::{
    CreateIndex, Expr, Ident, InTarget, IndexColumn, IndexType, OrderBySort, Statement as Ast,
};

use super::{computed_index, note, propose, skip_existing};
use crate::{
    Session,
    ddl::{alter_table, constraints::plain_columns, table_options::storage_hints},
    session::{
        Frame, plan_query,
        resolve_table::{find_relation, volatile_function},
    },
};

/// Runs CREATE INDEX.
pub(crate) async fn run(
    session: &mut Session,
    frame: &Frame,
    create: &CreateIndex,
    tablespace: Option<&str>,
) -> Result<(), Error> {
    let catalog = &frame.snapshot.image.catalog;
    let relation = find_relation(&frame.snapshot.image, &create.table_name, &frame.path)?;
    check_statement(catalog, relation, create)?;
    let name = index_name(catalog, relation, create)?;
    let is_taken = catalog.is_name_taken(relation.schema(), &name);
    let exists = Error::from(Reject::TableExists(name.clone()));
    if create.unique {
        let Relation::Table(table) = relation else {
            return Err(Error::of("0A000", "continuous aggregates do not support UNIQUE indexes"));
        };
        if create.predicate.is_some() || plain_columns(&create.columns).is_err() {
            if is_taken {
                return skip_existing(session, exists, create.if_not_exists);
            }
            let index = define(session, frame, relation, create, name).await?;
            note_options(session, create, tablespace, true);
            let nulls_not_distinct = create.nulls_distinct == Some(false);
            return Box::pin(computed_index::create(
                session,
                frame,
                table,
                index,
                nulls_not_distinct,
            ))
            .await;
        }
        let key = unique_key(create, &name)?;
        if table.columns.keys.iter().any(|key| key.name == name) {
            return skip_existing(session, exists, create.if_not_exists);
        }
        let changes = vec![TableChange::AddKey { key }];
        Box::pin(alter_table::change_beside_writers(session, table, changes, create.concurrently))
            .await?;
    } else if is_taken && create.if_not_exists {
        return skip_existing(session, exists, true);
    }
    let definition =
        if is_taken { Err(exists) } else { define(session, frame, relation, create, name).await };
    let is_ordinary = matches!(relation, Relation::Table(table) if table.hypertable().is_none());
    let has_effect = create.unique
        || (is_ordinary
            && catalog.cluster_version() >= ClusterVersion::TIMESCALE_API
            && definition.as_ref().is_ok_and(IndexDefinition::is_searchable));
    match definition {
        Ok(_) if catalog.cluster_version() < ClusterVersion::TIMESCALE_API => {}
        Ok(index) => {
            propose(
                session,
                ObjectChange::Index(relation.id(), IndexChange::Create(Box::new(index))),
            )
            .await?
        }
        Err(error) if is_about_statement(&error) => {
            let effect =
                if create.unique { "adding a unique constraint instead" } else { "skipping" };
            session.notice("WARNING", error.state.0, format_args!("{}, {effect}", error.message));
            return Ok(());
        }
        Err(error) => return Err(error),
    }
    note_options(session, create, tablespace, has_effect);
    Ok(())
}

fn note_options(
    session: &mut Session,
    create: &CreateIndex,
    tablespace: Option<&str>,
    has_effect: bool,
) {
    if !has_effect {
        note(
            session,
            "CREATE INDEX has no effect: segments are sorted and have min/max statistics",
        );
    } else if tablespace.is_some() || !create.with.is_empty() {
        note(session, "the storage parameters and the tablespace of an index have no effect");
    }
}

fn check_statement(
    catalog: &Catalog,
    relation: Relation<'_>,
    create: &CreateIndex,
) -> Result<(), Error> {
    if !matches!(relation, Relation::Table(_)) && catalog.cagg(relation.id()).is_none() {
        return Err(Error::wrong_kind(relation.name(), "table"));
    }
    for column in &create.columns {
        if let Expr::Identifier(name) = &column.column.expr {
            stored_name(relation, name)?;
        }
    }
    match &create.using {
        Some(IndexType::Custom(method)) if fold(method) != "btree" => Err(Error::of(
            "42704",
            format_args!("access method \"{}\" does not exist", fold(method)),
        )),
        _ => Ok(()),
    }
}

/// Returns the given name, or the one that PostgreSQL would choose.
pub(crate) fn index_name(
    catalog: &Catalog,
    relation: Relation<'_>,
    create: &CreateIndex,
) -> Result<String, Error> {
    if let Some(name) = &create.name {
        let (_, mut name) = table_name(name)?;
        name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
        return Ok(name);
    }
    let mut parts: Vec<String> = Vec::new();
    let labels = create.columns.iter().map(|column| label_of(&column.column.expr));
    for label in labels.chain(create.include.iter().map(fold)).take(NAME_BYTES_MAX) {
        let numbered = (1_u32..).map(|number| format!("{label}{number}"));
        let free =
            std::iter::once(label.clone()).chain(numbered).find(|part| !parts.contains(part));
        parts.extend(free);
    }
    Ok(choose_name(relation.name(), &parts.join("_"), "idx", |name| {
        catalog.is_name_taken(relation.schema(), name)
    }))
}

/// Returns the part of a generated name that stands for an element.
fn label_of(expr: &Expr) -> String {
    let name = match expr {
        Expr::Nested(expr) | Expr::Cast { expr, .. } | Expr::Collate { expr, .. } => {
            return label_of(expr);
        }
        Expr::Identifier(name) => Some(name),
        Expr::Function(function) => function.name.0.last().and_then(|part| part.as_ident()),
        _ => None,
    };
    name.map_or_else(|| "expr".to_owned(), fold)
}

fn unique_key(create: &CreateIndex, name: &str) -> Result<Key, Error> {
    Ok(Key {
        name: name.to_owned(),
        columns: plain_columns(&create.columns)?,
        nulls_not_distinct: create.nulls_distinct == Some(false),
        ..Key::default()
    })
}

async fn define(
    session: &mut Session,
    frame: &Frame,
    relation: Relation<'_>,
    create: &CreateIndex,
    name: String,
) -> Result<IndexDefinition, Error> {
    if frame.snapshot.image.catalog.index_definitions(relation.id()).count() >= INDEXES_MAX {
        return Err(Error::of(
            "54000",
            format_args!("{relation} already has {INDEXES_MAX} indexes"),
        ));
    }
    let method = match &create.using {
        None | Some(IndexType::Custom(_)) => "btree".to_owned(),
        Some(known) => known.to_string().to_ascii_lowercase(),
    };
    let parameters = storage_hints::read_index_parameters(session, &method, &create.with);
    let mut index = IndexDefinition {
        name,
        unique: create.unique,
        method,
        elements: create
            .columns
            .iter()
            .map(|column| element_of(relation, column))
            .collect::<Result<_, _>>()?,
        included: create
            .include
            .iter()
            .map(|name| stored_name(relation, name))
            .collect::<Result<_, _>>()?,
        parameters,
        predicate: create
            .predicate
            .as_ref()
            .map(|expr| stored_expression(relation, expr))
            .transpose()?,
    };
    for expression in index.expressions_mut() {
        frame.user_types().qualify_expression(&mut expression.text)?;
    }
    if let Relation::Table(table) = relation
        && !frame.user_routines().called_in(&Ast::CreateIndex(create.clone())).is_empty()
    {
        super::computed_index::define_expressions(frame, table, &mut index).await?;
    }
    match bind_expressions(frame, relation, &index).await {
        Err(error) if create.unique => return Err(error.without_position()),
        // PostgreSQL may have the function or the type, and a later migration may drop the index.
        Err(error)
            if matches!(error.state.0, "0A000" | "42704" | "42883")
                || error.state.0.starts_with("22") =>
        {
            session.notice(
                "WARNING",
                error.state.0,
                format_args!("index \"{}\" is not checked: {}", index.name, error.message),
            );
        }
        other => other?,
    }
    Ok(index)
}

fn element_of(relation: Relation<'_>, column: &IndexColumn) -> Result<IndexElement, Error> {
    let value = match without_parentheses(&column.column.expr) {
        Expr::Identifier(name) => IndexValue::Column(stored_name(relation, name)?),
        other => IndexValue::Expression(stored_expression(relation, other)?),
    };
    let descending = matches!(column.column.options.sort, Some(OrderBySort::Desc));
    let nulls_first = column.column.options.nulls_first.unwrap_or(descending);
    let operator_class = column.operator_class.clone().map(row_expression::print_name);
    Ok(IndexElement { value, operator_class, descending, nulls_first })
}

fn stored_name(relation: Relation<'_>, name: &Ident) -> Result<String, Error> {
    let name = fold(name);
    let found = named_columns(relation).column(&name).map(|column| column.stored_name().to_owned());
    Ok(found.ok_or(Reject::UnknownColumn(name))?)
}

fn stored_expression(relation: Relation<'_>, expr: &Expr) -> Result<RowExpression, Error> {
    let subquery = walk_expressions(expr, |part| match part {
        Expr::Subquery(_)
        | Expr::In { target: InTarget::Subquery(_), .. }
        | Expr::Exists { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    if subquery.is_break() {
        return Err(Error::of("0A000", "cannot use subquery in index expression"));
    }
    if volatile_function(expr).is_some() {
        return Err(Error::of("42P17", "functions in index expression must be marked IMMUTABLE"));
    }
    row_expression::to_stored(relation.name(), &named_columns(relation), without_parentheses(expr))
}

/// Checks the names and types in the expressions, as conditions of a query.
pub(crate) async fn bind_expressions(
    frame: &Frame,
    relation: Relation<'_>,
    index: &IndexDefinition,
) -> Result<(), Error> {
    let columns = named_columns(relation);
    let text_of = |stored: &RowExpression| row_expression::current_text(&columns, stored);
    let mut conditions: Vec<String> = index
        .elements
        .iter()
        .filter_map(IndexElement::expression)
        .map(|value| format!("({}) IS NULL", text_of(value)))
        .collect();
    conditions.extend(index.predicate.iter().map(text_of));
    let name = qualified(relation.schema(), relation.name());
    for condition in conditions {
        let tree = one_statement(&format!("SELECT 1 FROM {name} WHERE {condition}"))?;
        let Ast::Query(query) = &tree else { return Err(unsupported_statement(&tree).into()) };
        plan_query::bind_defining_query(&frame.without_forced_policies(), query, Vec::new())
            .await?;
    }
    Ok(())
}

fn without_parentheses(expr: &Expr) -> &Expr {
    if let Expr::Nested(inner) = expr { without_parentheses(inner) } else { expr }
}

/// Returns true if the text of the statement causes the error, and not the state of the session or the cluster.
fn is_about_statement(error: &Error) -> bool {
    ["0A", "3F", "42", "54"].iter().any(|class| error.state.0.starts_with(class))
}
