//! The relations in `RETURN …` and `BEGIN ATOMIC … END`. Like a view, such a body follows their new names.

use std::{ops::ControlFlow, sync::Arc};

use hypertide_meta::catalog::{Catalog, Routine, ViewSource};
use hypertide_proto::routine::RoutineDefinition;
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::{quote_identifier, quote_literal},
    parser::{
        definition::{
            routine::{body_statements, join_statements},
            user_type::{quoted_literals, replace_spans},
            view_text::ViewText,
        },
        one_statement, table_name,
        tree_walk::{WalkStep, walk},
    },
};
use sqlparser::{
    ast::{
        FromTable, ObjectName, SetExpr, Spanned as _, Statement as Ast, TableFactor, TableObject,
    },
    tokenizer::Span,
};

use crate::view_query::{changed_item, columns_read, full_name};

/// The name of a table whose rows a statement changes.
#[derive(Debug)]
pub struct WrittenTable {
    pub span: Span,
    pub schema: Option<String>,
    pub name: String,
    has_alias: bool,
}

/// Returns a definition whose body has its meaning in this catalog.
pub fn current_definition(catalog: &Catalog, routine: &Routine) -> Arc<RoutineDefinition> {
    let mut definition = Arc::clone(&routine.definition);
    // A text that this version cannot parse is shown as it is. Calls report the error.
    if definition.has_standard_body
        && !routine.sources.is_empty()
        && let Ok(statements) = current_statements(catalog, routine)
        && let Ok(body) = join_statements(&definition, &statements)
    {
        Arc::make_mut(&mut definition).body = body;
    }
    definition
}

fn current_statements(catalog: &Catalog, routine: &Routine) -> Result<Vec<String>, Error> {
    let find = |schema: &Option<String>, name: &str| {
        let source = routine
            .sources
            .iter()
            .find(|own| schema.as_ref() == Some(&own.schema) && own.name == name)?;
        Some((source, catalog.relation(source.relation)?))
    };
    let statements = body_statements(&routine.definition)?.into_iter().map(|sql| {
        let tree = one_statement(&sql)?;
        let written = written_tables(&tree);
        let text = ViewText::new(&sql, 0..sql.len(), &tree)?;
        let sql = text.with_items(|named| {
            written.iter().all(|table| table.span.start != named.start).then_some(())?;
            let (source, relation) = find(&named.schema, &named.name)?;
            let mut source = source.clone();
            source.columns.retain(|column| text.may_read(&named.name, &column.name));
            changed_item(&text, named, &source, relation)
        });
        let edits = written_tables(&one_statement(&sql)?).into_iter().filter_map(|table| {
            let (_, relation) = find(&table.schema, &table.name)?;
            let name = full_name(relation.schema(), relation.name());
            Some(match table.has_alias || relation.name() == table.name {
                true => (table.span, name),
                false => (table.span, format!("{name} AS {}", quote_identifier(&table.name))),
            })
        });
        let sequences = quoted_literals(&sql)?.into_iter().filter_map(|(span, text)| {
            let source =
                routine.sources.iter().find(|own| full_name(&own.schema, &own.name) == text)?;
            let header = &catalog.sequence(source.relation)?.header;
            Some((span, quote_literal(&full_name(&header.schema, &header.name))))
        });
        Ok(replace_spans(&sql, edits.chain(sequences).collect()))
    });
    statements.collect()
}

/// Returns the relations that a standard body names. It depends on all columns of the tables that it changes.
pub fn find_sources(
    catalog: &Catalog,
    definition: &RoutineDefinition,
) -> Result<Vec<ViewSource>, Error> {
    let mut uses = Vec::new();
    let find =
        |schema: &Option<String>, name: &str| catalog.relation_named(schema.as_deref()?, name);
    for sql in body_statements(definition)? {
        let tree = one_statement(&sql)?;
        let text = ViewText::new(&sql, 0..sql.len(), &tree)?;
        let read = text.relations.iter().filter_map(|named| find(&named.schema, &named.name));
        uses.extend(
            read.map(|relation| (relation, columns_read(&text, relation.name(), relation))),
        );
        let written =
            written_tables(&tree).into_iter().filter_map(|table| find(&table.schema, &table.name));
        uses.extend(written.map(|relation| (relation, relation.columns())));
    }
    uses.sort_by_key(|(relation, _)| relation.id());
    let sources = uses.chunk_by(|one, next| one.0.id() == next.0.id()).filter_map(|alike| {
        let (relation, _) = alike.first()?;
        let mut columns = relation.columns();
        columns.retain(|column| alike.iter().any(|(_, used)| used.contains(column)));
        Some(ViewSource {
            relation: relation.id(),
            schema: relation.schema().to_owned(),
            name: relation.name().to_owned(),
            columns,
        })
    });
    Ok(sources.collect())
}

/// Returns the tables that a statement changes, also in WITH.
pub fn written_tables(statement: &Ast) -> Vec<WrittenTable> {
    let mut tables = Vec::from_iter(written_table(statement));
    let _ = walk(statement, |step| {
        if let WalkStep::Query(query) = step
            && let SetExpr::Insert(change)
            | SetExpr::Update(change)
            | SetExpr::Delete(change)
            | SetExpr::Merge(change) = query.body.as_ref()
        {
            tables.extend(written_table(change));
        }
        ControlFlow::<()>::Continue(())
    });
    tables
}

fn written_table(change: &Ast) -> Option<WrittenTable> {
    let table = |written: &ObjectName, has_alias| {
        let (schema, name) = table_name(written).ok()?;
        Some(WrittenTable { span: written.span(), schema, name, has_alias })
    };
    let factor = match change {
        Ast::Insert(insert) => {
            let TableObject::TableName(name) = &insert.table else { return None };
            return table(name, insert.table_alias.is_some());
        }
        Ast::Update(update) => &update.table.relation,
        Ast::Delete(delete) => {
            let (FromTable::WithFromKeyword(items) | FromTable::WithoutKeyword(items)) =
                &delete.from;
            &items.first()?.relation
        }
        Ast::Merge(merge) => &merge.table,
        _ => return None,
    };
    let TableFactor::Table { name, alias, .. } = factor else { return None };
    table(name, alias.is_some())
}
