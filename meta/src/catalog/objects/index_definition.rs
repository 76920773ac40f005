//! The definition of an index. Data nodes derive those of ordinary tables from their segments; a hypertable's is only remembered.

use hypertide_proto::schema::{Key, NAME_BYTES_MAX, RowExpression};
use serde::{Deserialize, Serialize};

/// An index. Columns have the names of chunk stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexDefinition {
    /// Name, in the schema of its relation.
    pub name: String,
    /// True if the table's key of the same name enforces it.
    pub unique: bool,
    /// Access method, such as `btree`.
    pub method: String,
    /// Indexed columns and expressions.
    pub elements: Vec<IndexElement>,
    /// Columns of INCLUDE.
    pub included: Vec<String>,
    /// Storage parameters in SQL syntax.
    pub parameters: Vec<String>,
    /// Condition of a partial index.
    pub predicate: Option<RowExpression>,
}

/// An indexed value with its order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexElement {
    /// The value.
    pub value: IndexValue,
    /// Name of the operator class in SQL syntax; `None` for the default.
    pub operator_class: Option<String>,
    /// True for DESC.
    pub descending: bool,
    /// True if NULL comes before all values.
    pub nulls_first: bool,
}

/// An indexed value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum IndexValue {
    /// A column.
    Column(String),
    /// An expression.
    Expression(RowExpression),
}

impl IndexDefinition {
    /// Returns the index of a constraint.
    #[must_use]
    pub fn of_key(key: &Key) -> Self {
        let elements = key.columns.iter().map(|stored| IndexElement::of_column(stored, false));
        Self { unique: true, ..Self::btree(key.name.clone(), elements.collect()) }
    }

    /// Returns true if its method finds rows by the values of its elements.
    #[must_use]
    pub fn is_searchable(&self) -> bool {
        matches!(self.method.as_str(), "btree" | "hash")
    }

    pub(super) fn btree(name: String, elements: Vec<IndexElement>) -> Self {
        Self {
            name,
            unique: false,
            method: "btree".to_owned(),
            elements,
            included: Vec::new(),
            parameters: Vec::new(),
            predicate: None,
        }
    }

    /// Returns true if the elements are exactly these columns, in this order.
    pub(super) fn is_on(&self, columns: &[String]) -> bool {
        self.elements.iter().map(IndexElement::column).eq(columns.iter().map(Some))
    }

    pub(super) fn rename_column(&mut self, from: &str, to: &str) {
        let mut names: Vec<&mut String> = self.included.iter_mut().collect();
        let mut expressions: Vec<&mut RowExpression> = self.predicate.iter_mut().collect();
        for element in &mut self.elements {
            match &mut element.value {
                IndexValue::Column(stored) => names.push(stored),
                IndexValue::Expression(expression) => expressions.push(expression),
            }
        }
        let read = expressions.into_iter().flat_map(|expression| &mut expression.columns);
        names.extend(read.map(|column| &mut column.stored));
        names.into_iter().filter(|name| *name == from).for_each(|name| to.clone_into(name));
    }

    /// Returns the expressions among the elements, and the predicate.
    pub fn expressions_mut(&mut self) -> impl Iterator<Item = &mut RowExpression> {
        let elements = self.elements.iter_mut().filter_map(|element| match &mut element.value {
            IndexValue::Column(_) => None,
            IndexValue::Expression(expression) => Some(expression),
        });
        elements.chain(&mut self.predicate)
    }

    /// Returns every column that a part of the index names.
    pub(super) fn columns_read(&self) -> impl Iterator<Item = &String> {
        let expressions =
            self.elements.iter().filter_map(IndexElement::expression).chain(&self.predicate);
        let read =
            expressions.flat_map(|expression| &expression.columns).map(|column| &column.stored);
        self.elements.iter().filter_map(IndexElement::column).chain(&self.included).chain(read)
    }
}

impl IndexElement {
    pub(super) fn of_column(stored: &str, descending: bool) -> Self {
        let value = IndexValue::Column(stored.to_owned());
        Self { value, operator_class: None, descending, nulls_first: descending }
    }

    /// Returns the column; `None` for an expression.
    #[must_use]
    pub const fn column(&self) -> Option<&String> {
        match &self.value {
            IndexValue::Column(stored) => Some(stored),
            IndexValue::Expression(_) => None,
        }
    }

    /// Returns the expression; `None` for a column.
    #[must_use]
    pub const fn expression(&self) -> Option<&RowExpression> {
        match &self.value {
            IndexValue::Column(_) => None,
            IndexValue::Expression(expression) => Some(expression),
        }
    }
}

/// Chooses a name as PostgreSQL does: `table_columns_suffix`, with a number after it if that is taken. The longer of the first
/// two parts is cut until the name fits.
pub fn choose_name(
    table: &str,
    columns: &str,
    suffix: &str,
    is_taken: impl Fn(&str) -> bool,
) -> String {
    let candidate = |suffix: String| {
        let (mut table, mut columns) = (table.to_owned(), columns.to_owned());
        let separators = 1 + usize::from(!columns.is_empty());
        while table.len() + columns.len() + suffix.len() + separators > NAME_BYTES_MAX {
            if table.len() > columns.len() { &mut table } else { &mut columns }.pop();
        }
        [table, columns, suffix]
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join("_")
    };
    let suffixes = std::iter::once(suffix.to_owned())
        .chain((1_u64..).map(|number| format!("{suffix}{number}")));
    suffixes.map(candidate).find(|name| !is_taken(name)).expect("there are more numbers than names")
}
