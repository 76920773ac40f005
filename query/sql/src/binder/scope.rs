//! Names that an expression can use: tables and columns of its query and of the queries around that.
//!
//! A [`Scope`] belongs to one query. It holds all tables of its FROM clause, and a list of those that are visible at the
//! moment: a join hides the columns of its sides behind its own, a condition of a join sees only the two sides, and a
//! LATERAL subquery sees the tables to its left.

use sqlparser::tokenizer::Location;

use super::{
    operand::{BindError, Bound, PointTo as _},
    schema::TableDefinition,
    tree::ColumnId,
};
use crate::{Error, pg_types::pg_type::PgType};

/// Column of a table in a scope.
#[derive(Clone, Debug)]
pub(super) struct ScopeColumn {
    /// Name.
    pub(super) name: String,
    /// Its id; two columns of a derived table can have the same one.
    pub(super) id: ColumnId,
    /// Type.
    pub(super) pg_type: PgType,
}

/// Item of a FROM clause: a table, a subquery, a function or a join.
#[derive(Clone, Debug)]
pub(super) struct ScopeTable {
    /// Alias or name. Empty for a join without alias.
    pub(super) name: String,
    /// Definition, if this is a table or a view.
    pub(super) definition: Option<ItemDefinition>,
    /// True if the name is an alias.
    pub(super) has_alias: bool,
    /// Columns in the order of `*`.
    pub(super) columns: Vec<ScopeColumn>,
    /// Column that is NULL only in rows that an outer join added.
    pub(super) marker: Option<ColumnId>,
    /// True for a function that returns no records: its row is the value.
    pub(super) is_value: bool,
    /// Names of the fields of its row type, if an alias gives the columns other names; else empty.
    pub(super) field_names: Vec<String>,
}

/// The facts about a table or a view that names and GROUP BY depend on.
#[derive(Clone, Debug)]
pub(super) struct ItemDefinition {
    pub(super) schema: String,
    pub(super) name: String,
    /// Positions of the primary key among the columns of the item; empty if there is none.
    pub(super) primary_key: Vec<usize>,
    /// The same, or else those of the columns that have no NULL.
    pub(super) required_columns: Vec<usize>,
    /// True for a subquery that selects columns of the table.
    pub(super) is_subquery: bool,
    /// True if the columns are all those of a table's rows, so that these have a `ctid`.
    pub(super) has_addresses: bool,
    /// The value of `xmax`, which only RETURNING of an INSERT can read.
    pub(super) xmax: Option<super::tree::Scalar>,
}

impl ItemDefinition {
    pub(super) fn of(table: &TableDefinition) -> Self {
        let without_nulls = table.columns.iter().enumerate().filter(|(_, own)| !own.nullable);
        let required_columns = match table.primary_key.is_empty() {
            true => without_nulls.map(|(at, _)| at).collect(),
            false => table.primary_key.clone(),
        };
        Self {
            schema: table.schema.clone(),
            name: table.name.clone(),
            primary_key: table.primary_key.clone(),
            required_columns,
            is_subquery: false,
            has_addresses: false,
            xmax: None,
        }
    }
}

impl ScopeTable {
    /// Returns true for a join without alias, whose columns belong to the tables below it.
    pub(super) const fn is_join(&self) -> bool {
        self.name.is_empty()
    }

    /// Returns the columns of the primary key; empty if there is none.
    pub(super) fn primary_key(&self) -> Vec<ColumnId> {
        let positions = self.definition.iter().flat_map(|table| &table.primary_key);
        positions.filter_map(|at| self.columns.get(*at)).map(|column| column.id).collect()
    }

    /// Returns true if `schema.name`, or `name` alone, is the table itself.
    fn is_named(&self, schema: Option<&str>, name: &str) -> bool {
        self.definition.as_ref().is_some_and(|table| {
            table.name == name && schema.is_none_or(|schema| table.schema == schema)
        })
    }
}

/// Part of a query from which a table can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// All expressions.
    Everywhere,
    /// LATERAL subqueries and functions to its right.
    Lateral,
    /// None, but the name is taken: the other side of a RIGHT or FULL JOIN.
    Forbidden,
}

/// A table that is visible now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Visible {
    /// Its position in the scope.
    pub(super) table: usize,
    /// True if `table.column` finds it.
    pub(super) by_name: bool,
    /// True if a column's name alone finds it, and `*` includes it.
    pub(super) by_column: bool,
    /// Part of the query that can use it.
    pub(super) reach: Reach,
}

/// Tables of one query.
#[derive(Debug, Default)]
pub(super) struct Scope {
    /// All tables, also those that are hidden now.
    pub(super) tables: Vec<ScopeTable>,
    /// Visible ones.
    pub(super) visible: Vec<Visible>,
    /// True while a LATERAL item of the FROM clause is bound.
    pub(super) is_lateral: bool,
}

impl Scope {
    /// Adds a table, which is not visible yet, and returns its position.
    pub(super) fn add(&mut self, table: ScopeTable) -> usize {
        self.tables.push(table);
        self.tables.len() - 1
    }

    /// Returns a table by its position.
    #[expect(clippy::indexing_slicing, reason = "positions come from `add`, and tables stay")]
    pub(super) fn table(&self, at: usize) -> &ScopeTable {
        &self.tables[at]
    }

    /// Returns a table by its position, to change it.
    #[expect(clippy::indexing_slicing, reason = "positions come from `add`, and tables stay")]
    pub(super) fn table_mut(&mut self, at: usize) -> &mut ScopeTable {
        &mut self.tables[at]
    }

    /// Returns the visible tables that the current expression can name.
    fn reachable(&self) -> impl Iterator<Item = (&Visible, &ScopeTable)> {
        let reachable = |entry: &&Visible| entry.reach == Reach::Everywhere || self.is_lateral;
        self.visible.iter().filter(reachable).map(|entry| (entry, self.table(entry.table)))
    }

    /// Returns the tables that `*` stands for.
    pub(super) fn all_columns(&self) -> impl Iterator<Item = &ScopeTable> {
        self.reachable().filter(|(entry, _)| entry.by_column).map(|(_, table)| table)
    }

    /// Finds a column by its name alone.
    pub(super) fn find_column(&self, name: &str, start: Location) -> Bound<Option<&ScopeColumn>> {
        let tables = self.reachable().filter(|(entry, _)| entry.by_column);
        let columns = tables.flat_map(|(entry, table)| {
            let named = table.columns.iter().filter(|column| column.name == name);
            named.map(move |column| (entry, table, column))
        });
        let mut columns = columns.fuse();
        let Some((entry, table, column)) = columns.next() else { return Ok(None) };
        if columns.next().is_some() {
            let message = format_args!("column reference \"{name}\" is ambiguous");
            return Err(Error::of("42702", message)).at(start);
        }
        check_reach(entry, table, start)?;
        Ok(Some(column))
    }

    /// Finds a table by its alias or name.
    pub(super) fn find_table(
        &self,
        schema: Option<&str>,
        name: &str,
        start: Location,
    ) -> Bound<Option<&ScopeTable>> {
        let mut tables = self.reachable().filter(|(entry, table)| {
            entry.by_name
                && match schema {
                    Some(_) => !table.has_alias && table.is_named(schema, name),
                    None => table.name == name,
                }
        });
        let Some((entry, table)) = tables.next() else { return Ok(None) };
        if tables.next().is_some() {
            let message = format_args!("table reference \"{name}\" is ambiguous");
            return Err(Error::of("42P09", message)).at(start);
        }
        check_reach(entry, table, start)?;
        Ok(Some(table))
    }

    /// Refuses two tables of one name.
    pub(super) fn check_conflicts(&self, old: &[Visible], new: &[Visible]) -> Bound<()> {
        let named = |entry: &&Visible| entry.by_name;
        for one in new.iter().filter(named).map(|entry| self.table(entry.table)) {
            for other in old.iter().filter(named).map(|entry| self.table(entry.table)) {
                // Tables of two schemas can be told apart by them.
                let differ = match (&one.definition, &other.definition) {
                    (Some(one_table), Some(other_table)) if !one.has_alias && !other.has_alias => {
                        one_table.schema != other_table.schema
                    }
                    _ => false,
                };
                if one.name == other.name && !differ {
                    let message =
                        format_args!("table name \"{}\" specified more than once", one.name);
                    return Err(Error::of("42712", message).into());
                }
            }
        }
        Ok(())
    }

    /// Returns the table and the name of a column that a FROM clause provides, for messages.
    pub(super) fn name_of(&self, id: ColumnId) -> Option<(&ScopeTable, &ScopeColumn)> {
        let named = |table| move |column| (table, column);
        let tables = self.tables.iter().filter(|table| !table.is_join());
        let joins = self.tables.iter().filter(|table| table.is_join());
        let mut columns =
            tables.chain(joins).flat_map(|table| table.columns.iter().map(named(table)));
        columns.find(|(_, column)| column.id == id)
    }
}

fn check_reach(entry: &Visible, table: &ScopeTable, start: Location) -> Bound<()> {
    if entry.reach != Reach::Forbidden {
        return Ok(());
    }
    let error = invalid_reference(&table.name)
        .with_detail("The combining JOIN type must be INNER or LEFT for a LATERAL reference.");
    Err(BindError::new(start, Error { state: crate::SqlState("42P10"), ..error }))
}

fn invalid_reference(name: &str) -> Error {
    let message = format_args!("invalid reference to FROM-clause entry for table \"{name}\"");
    Error::of("42P01", message)
}

/// Returns the error for a table name that no scope has. The innermost scope comes first.
pub(super) fn missing_table<'a>(
    scopes: impl Iterator<Item = &'a Scope> + Clone,
    schema: Option<&str>,
    name: &str,
) -> Error {
    let mut tables = scopes.clone().flat_map(|scope| &scope.tables);
    let matching = |table: &&ScopeTable| table.name == name || table.is_named(schema, name);
    let Some(table) = tables.find(matching) else {
        let message = format_args!("missing FROM-clause entry for table \"{name}\"");
        return Error::of("42P01", message);
    };
    let visible = scopes.flat_map(Scope::reachable).any(|(_, other)| std::ptr::eq(other, table));
    invalid_reference(name).with_hint(match table.name != name && visible {
        true => format!("Perhaps you meant to reference the table alias \"{}\".", table.name),
        false => format!(
            "There is an entry for table \"{}\", but it cannot be referenced from this part of the query.",
            table.name
        ),
    })
}
