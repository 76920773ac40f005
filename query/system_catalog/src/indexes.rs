//! Indexes as SQL shows them: the definitions of the catalog, and the keys of constraints.

use std::borrow::Cow;

use hypertide_meta::{
    Image,
    catalog::{
        Catalog, IndexDefinition, IndexElement, IndexValue, Relation, StorageParameters, Table,
    },
};
use hypertide_proto::schema::{Column, ColumnType, Key, RowExpression, TableSchema};
use hypertide_sql::{
    functions::{quote_identifier, quote_literal},
    parser::parse_expression,
};
use sqlparser::ast::Expr;

use super::{
    row_expression,
    search_path::SearchPath,
    table_ddl::storage_clauses::{parameter_texts, split_parameter},
    view_query::full_name,
};

/// An index with its relation.
#[derive(Debug)]
pub struct RelationIndex<'a> {
    pub relation: Relation<'a>,
    pub definition: Cow<'a, IndexDefinition>,
    pub origin: IndexOrigin,
}

/// The kind of statement that made an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexOrigin {
    /// CREATE INDEX, with the number of the definition.
    Statement(u8),
    /// A constraint, with its position among the keys.
    Constraint { position: usize, primary: bool },
}

impl<'a> RelationIndex<'a> {
    /// Returns the indexes of a relation.
    pub fn all_of(catalog: &'a Catalog, relation: Relation<'a>) -> impl Iterator<Item = Self> {
        let keys = catalog
            .table(relation.id())
            .into_iter()
            .flat_map(move |table| constraint_keys(catalog, table));
        let keys = keys.map(move |(position, key)| Self {
            relation,
            definition: Cow::Owned(IndexDefinition::of_key(key)),
            origin: IndexOrigin::Constraint { position, primary: key.primary },
        });
        keys.chain(catalog.index_definitions(relation.id()).map(move |(number, index)| Self {
            relation,
            definition: Cow::Borrowed(index),
            origin: IndexOrigin::Statement(number),
        }))
        .map(move |mut index| {
            if let Some(changed) =
                catalog.storage_hints(relation.id()).index_parameters.get(index.name())
            {
                index.definition.to_mut().parameters = parameter_texts(changed);
            }
            index
        })
    }

    /// Returns the indexes of all relations.
    pub(super) fn all(catalog: &'a Catalog) -> impl Iterator<Item = Self> {
        catalog.relations().flat_map(move |relation| Self::all_of(catalog, relation))
    }

    pub fn name(&self) -> &str {
        &self.definition.name
    }

    /// Returns the key that enforces a unique index.
    pub(super) fn key(&self) -> Option<&'a Key> {
        let Relation::Table(table) = self.relation else { return None };
        table.columns.keys.iter().find(|key| key.name == self.name())
    }

    /// Returns [`Key::nulls_clause`].
    pub(super) fn nulls_clause(&self) -> &'static str {
        self.key().map_or("", Key::nulls_clause)
    }

    pub fn parameters(&self) -> StorageParameters {
        self.definition.parameters.iter().map(|text| split_parameter(text)).collect()
    }

    pub const fn is_primary(&self) -> bool {
        matches!(self.origin, IndexOrigin::Constraint { primary: true, .. })
    }

    /// Returns the position in the relation of each element and included column; `None` for an expression.
    pub(super) fn column_positions(&self) -> Vec<Option<usize>> {
        let columns = self.relation.columns();
        let elements = self.definition.elements.iter().map(IndexElement::column);
        let names = elements.chain(self.definition.included.iter().map(Some));
        names
            .map(|stored| columns.iter().position(|column| Some(&column.stored) == stored))
            .collect()
    }

    /// Returns each element, without its options, and each included column in SQL syntax.
    pub(super) fn value_texts(&self) -> Vec<String> {
        let columns = named_columns(self.relation);
        let column_text = |stored: &String| {
            let column =
                columns.column_stored_as(stored).expect("an index is dropped with its columns");
            quote_identifier(&column.name).into_owned()
        };
        let elements = self.definition.elements.iter().map(|element| match &element.value {
            IndexValue::Column(stored) => column_text(stored),
            IndexValue::Expression(expression) => element_text(&self.expression_text(expression)),
        });
        elements.chain(self.definition.included.iter().map(column_text)).collect()
    }

    /// Returns the text of each element and included column that is an expression.
    pub(super) fn value_expressions(&self) -> Vec<Option<String>> {
        let elements = self.definition.elements.iter();
        let texts = elements.map(|own| own.expression().map(|value| self.expression_text(value)));
        texts.chain(self.definition.included.iter().map(|_| None)).collect()
    }

    /// Returns an expression of the index with the current names of its columns.
    pub(super) fn expression_text(&self, expression: &RowExpression) -> String {
        row_expression::current_text(&named_columns(self.relation), expression)
    }

    /// Returns the CREATE INDEX statement.
    pub fn create_statement(&self) -> String {
        let predicate = self.definition.predicate.as_ref();
        self.write_statement(
            &full_name(self.relation.schema(), self.relation.name()),
            self.value_texts(),
            predicate.map(|condition| format!("({})", self.expression_text(condition))),
        )
    }

    /// Returns the CREATE INDEX statement with these texts of its parts.
    pub(super) fn write_statement(
        &self,
        table: &str,
        mut values: Vec<String>,
        predicate: Option<String>,
    ) -> String {
        let IndexDefinition { name, unique, method, elements, parameters, .. } = &*self.definition;
        let included = values.split_off(elements.len());
        values.iter_mut().zip(elements).for_each(|(text, element)| append_options(text, element));
        let mut text = format!(
            "CREATE {}INDEX {} ON {table} USING {method} ({})",
            if *unique { "UNIQUE " } else { "" },
            quote_identifier(name),
            values.join(", ")
        );
        for (word, items, next) in
            [("INCLUDE", &included, self.nulls_clause()), ("WITH", parameters, "")]
        {
            if !items.is_empty() {
                text += &format!(" {word} ({})", items.join(", "));
            }
            text += next;
        }
        text.extend(predicate.map(|condition| format!(" WHERE {condition}")));
        text
    }
}

/// Returns the text of an expression as an element of an index.
pub(super) fn element_text(text: &str) -> String {
    let is_bare = matches!(parse_expression(text), Ok(Expr::Function(_) | Expr::Collate { .. }));
    if is_bare { text.to_owned() } else { format!("({text})") }
}

/// Finds an index by its name. Without a schema, it is looked up in the search path.
pub fn find_index<'a>(
    image: &'a Image,
    path: &SearchPath,
    schema: Option<&str>,
    name: &str,
) -> Option<RelationIndex<'a>> {
    let schemas = schema.map_or_else(|| path.existing(image, true), |schema| vec![schema]);
    let relation =
        schemas.into_iter().find_map(|schema| image.catalog.relation_with_index(schema, name))?;
    RelationIndex::all_of(&image.catalog, relation).find(|index| index.name() == name)
}

/// Returns the keys of a table that are constraints and no mere indexes, with their positions among all its keys.
pub(super) fn constraint_keys<'a>(
    catalog: &'a Catalog,
    table: &'a Table,
) -> impl Iterator<Item = (usize, &'a Key)> {
    let keys = table.columns.keys.iter().enumerate();
    keys.filter(move |(_, key)| {
        catalog.index_definitions(table.id).all(|(_, index)| index.name != key.name)
    })
}

/// Returns the name of the constraint that a statement means. Programs also name an unnamed unique index without the number
/// that it gets beside a plain index on the same columns.
pub fn constraint_name<'a>(table: &'a Table, written: &'a str) -> &'a str {
    let mut keys = table.columns.keys.iter().map(|key| key.name.as_str());
    let checks = table.columns.checks.iter().map(|check| check.name.as_str());
    if !written.ends_with("_idx") || keys.clone().chain(checks).any(|name| name == written) {
        return written;
    }
    keys.find(|name| name.trim_end_matches(|c: char| c.is_ascii_digit()) == written)
        .unwrap_or(written)
}

/// Returns the names of a table's keys, checks and foreign keys, without those of unique indexes.
pub fn constraint_names<'a>(
    catalog: &'a Catalog,
    table: &'a Table,
) -> impl Iterator<Item = &'a String> {
    let keys = constraint_keys(catalog, table).map(|(_, key)| &key.name);
    let checks = table.columns.checks.iter().map(|check| &check.name);
    keys.chain(checks).chain(table.foreign_keys.iter().map(|key| &key.name))
}

/// Returns the statements that create the indexes of a relation again, with their comments.
pub(super) fn index_statements(catalog: &Catalog, relation: Relation<'_>) -> Vec<String> {
    let mut statements = Vec::new();
    for index in RelationIndex::all_of(catalog, relation) {
        if matches!(index.origin, IndexOrigin::Statement(_)) {
            statements.push(index.create_statement());
        }
        if let Some(text) = catalog.index_comment(relation.id(), index.name()) {
            let name = full_name(relation.schema(), index.name());
            statements.push(format!("COMMENT ON INDEX {name} IS {}", quote_literal(text)));
        }
    }
    statements
}

/// Returns the columns of a relation for [`row_expression`], which reads only their names.
pub fn named_columns(relation: Relation<'_>) -> Cow<'_, TableSchema> {
    if let Relation::Table(table) = relation {
        return Cow::Borrowed(&table.columns);
    }
    let columns = relation.columns().into_iter();
    let columns = columns.map(|column| Column {
        stored: Some(column.stored),
        ..Column::new(&column.name, ColumnType::Text)
    });
    Cow::Owned(TableSchema::of(columns.collect()))
}

fn append_options(text: &mut String, element: &IndexElement) {
    text.extend(element.operator_class.iter().map(|class| format!(" {class}")));
    text.push_str(match (element.descending, element.nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    });
}
