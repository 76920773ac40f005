//! WITH: common table expressions.
//!
//! Each one is bound once, where it is defined. Its uses share the rows; `inline` later puts the definition in place of its
//! only use.

use std::{
    collections::{BTreeSet, HashMap},
    ops::ControlFlow,
    sync::Arc,
};

use sqlparser::{
    ast::{Cte, CteAsMaterialized, ObjectName, TableAlias, TableAliasColumnDef, With},
    tokenizer::Location,
};

use super::{ColumnRows, from::Item};
use crate::{
    Error,
    binder::{
        Binder, Origin, is_volatile_call,
        names::refuse,
        operand::{BindError, Bound, PointTo as _},
        schema::TableDefinition,
        statement::StepRows,
        tree::{ColumnId, OutputColumn, Relation, ScalarKind, SharedRelation, SortKey, TableScan},
    },
    parser::{
        fold,
        tree_walk::{SyntaxTree, walk_relations},
    },
    pg_types::pg_type::PgType,
};

/// A common table expression that queries can use.
#[derive(Debug)]
pub(in crate::binder) struct CommonTable {
    pub(super) name: String,
    pub(super) rows: CommonRows,
}

/// Rows of a common table expression.
#[derive(Debug)]
pub(super) enum CommonRows {
    /// Rows of a bound query.
    Shared {
        definition: Arc<SharedRelation>,
        output: Vec<OutputColumn>,
        order: Vec<SortKey>,
        /// True for NOT MATERIALIZED: each use computes the rows by itself.
        is_copied: bool,
    },
    /// A recursive query in a part that must not use it, with the message for a use.
    Unusable(String),
    /// Rows of a part of the statement that runs before the others.
    Step(StepRows),
    /// A recursive query whose recursive term is being bound: the rows of its last step.
    LastStep { recursion: u32, columns: Vec<(String, PgType)>, uses: usize },
}

impl Binder<'_> {
    /// Binds the expressions of a WITH clause and makes them visible.
    pub(in crate::binder) fn bind_with(&mut self, with: &With) -> Bound<()> {
        let With { with_token: _, recursive, cte_tables } = with;
        let mut names = BTreeSet::new();
        for table in cte_tables {
            let name = fold(&table.alias.name);
            if !names.insert(name.clone()) {
                let message = format_args!("WITH query name \"{name}\" specified more than once");
                let start = table.alias.name.span.start;
                return Err(BindError::new(start, Error::of("42712", message)));
            }
        }
        if *recursive {
            for (table, is_recursive) in by_dependency(cte_tables)? {
                self.bind_common_table(table, is_recursive)?;
            }
            return Ok(());
        }
        let outer = std::mem::replace(&mut self.later_tables, names);
        for table in cte_tables {
            self.bind_common_table(table, false)?;
            self.later_tables.remove(&fold(&table.alias.name));
        }
        self.later_tables = outer;
        Ok(())
    }

    fn bind_common_table(&mut self, table: &Cte, is_recursive: bool) -> Bound<()> {
        let Cte { alias, query, from, materialized, closing_paren_token: _ } = table;
        let TableAlias { explicit: _, name, columns, at } = alias;
        refuse(from.is_some(), "from")?;
        refuse(at.is_some(), "at")?;
        refuse(columns.iter().any(|column| column.data_type.is_some()), "(")?;
        let (start, name) = (name.span.start, fold(name));
        // Queries inside of this one are not at the top level.
        let computed = self.with.computed.take();
        let rows = match self.bind_step(table, is_recursive, computed.as_ref())? {
            Some(mut step) => {
                name_columns((&name, start), &mut step.columns, columns)?;
                CommonRows::Step(step)
            }
            None => {
                let names: Vec<String> = columns.iter().map(|column| fold(&column.name)).collect();
                let recursive = match is_recursive {
                    true => self.bind_recursive(&name, &names, query).at(start)?,
                    false => None,
                };
                let mut rows = match recursive {
                    Some(rows) => rows,
                    None => self.nested(|binder| binder.bind_rows(query))?,
                };
                name_columns((&name, start), &mut rows.output, columns)?;
                shared_rows(&name, rows, *materialized)
            }
        };
        self.with.computed = computed;
        self.common_tables.push(CommonTable { name, rows });
        Ok(())
    }

    /// Returns the rows of a common table expression for a FROM clause; `None` if there is none of this name.
    pub(super) fn use_common_table(&mut self, name: &str) -> Bound<Option<Item>> {
        let found = self.common_tables.iter_mut().rev().find(|table| table.name == name);
        let Some(table) = found else { return Ok(None) };
        match &mut table.rows {
            CommonRows::Shared { definition, output, order, is_copied } => {
                let definition = Arc::clone(definition);
                let (output, order, is_copied) = (output.clone(), order.clone(), *is_copied);
                Ok(Some(self.share(name, definition, output, order, is_copied)))
            }
            CommonRows::Unusable(message) => Err(Error::of("42P19", message).into()),
            CommonRows::Step(StepRows { columns, table: Some(table) }) => {
                let (columns, table) = (columns.clone(), Arc::clone(table));
                Ok(Some(self.scan_step(name, columns, table)))
            }
            CommonRows::Step(_) => {
                let message =
                    format_args!("WITH query \"{name}\" does not have a RETURNING clause");
                Err(Error::of("0A000", message).into())
            }
            CommonRows::LastStep { recursion, columns, uses } => {
                *uses += 1;
                let (recursion, columns) = (*recursion, columns.clone());
                Ok(Some(self.use_last_step(name, recursion, columns)))
            }
        }
    }

    fn scan_step(
        &mut self,
        name: &str,
        mut columns: Vec<OutputColumn>,
        table: Arc<TableDefinition>,
    ) -> Item {
        for column in &mut columns {
            column.id = self.copy_column(column.id);
        }
        let scanned = columns.iter().enumerate().map(|(at, column)| (column.id, at)).collect();
        let relation = Relation::Table(TableScan { table, columns: scanned });
        Item { name: name.to_owned(), definition: None, columns, relation, order: Vec::new() }
    }

    fn use_last_step(
        &mut self,
        name: &str,
        recursion: u32,
        columns: Vec<(String, PgType)>,
    ) -> Item {
        let columns = columns.into_iter().map(|(name, pg_type)| {
            let id = self.add_column(Origin::Input, None);
            OutputColumn { id, name, pg_type }
        });
        let columns: Vec<OutputColumn> = columns.collect();
        let ids = columns.iter().map(|column| (column.id, column.pg_type)).collect();
        self.level_mut().is_recursive_step = true;
        let relation = Relation::LastStep { recursion, columns: ids };
        Item { name: name.to_owned(), definition: None, columns, relation, order: Vec::new() }
    }

    /// Makes a use of shared rows. Each one has own column ids.
    fn share(
        &mut self,
        name: &str,
        definition: Arc<SharedRelation>,
        mut output: Vec<OutputColumn>,
        mut order: Vec<SortKey>,
        is_copied: bool,
    ) -> Item {
        let mut used: BTreeSet<ColumnId> = output.iter().map(|column| column.id).collect();
        for key in &order {
            key.expression.each_column(&mut |id| _ = used.insert(id));
        }
        let (relation, names) = match is_copied {
            true => self.copy_relation(&definition.relation),
            false => {
                let columns: Vec<(ColumnId, ColumnId)> =
                    used.iter().map(|id| (self.copy_column(*id), *id)).collect();
                let names = columns.iter().map(|(own, defined)| (*defined, *own)).collect();
                (Relation::Shared { definition, columns }, names)
            }
        };
        let names: HashMap<ColumnId, ColumnId> = names;
        for column in &mut output {
            column.id = names.get(&column.id).copied().unwrap_or(column.id);
        }
        for key in &mut order {
            key.expression.rename(&names);
        }
        // A key that is no column of the definition cannot be computed here.
        order.retain(|key| matches!(key.expression.kind, ScalarKind::Column(_)));
        Item { name: name.to_owned(), definition: None, columns: output, relation, order }
    }

    /// Creates a column like another one, which the current query can use.
    fn copy_column(&mut self, id: ColumnId) -> ColumnId {
        let fields = self.facts(id).fields.clone();
        let copy = self.add_column(Origin::Input, None);
        self.facts_mut(copy).fields = fields;
        self.facts_mut(copy).source = self.facts(id).source;
        self.facts_mut(copy).bucket_alignment = self.facts(id).bucket_alignment.clone();
        self.facts_mut(copy).domain = self.facts(id).domain;
        self.facts_mut(copy).lineage = self.facts(id).lineage;
        self.facts_mut(copy).is_hidden_ordinality = self.facts(id).is_hidden_ordinality;
        copy
    }
}

/// Gives the first columns of a common table expression the names of its column list.
fn name_columns(
    (name, start): (&str, Location),
    output: &mut [OutputColumn],
    names: &[TableAliasColumnDef],
) -> Bound<()> {
    if names.len() > output.len() {
        let (available, specified) = (output.len(), names.len());
        let message = format_args!(
            "WITH query \"{name}\" has {available} columns available but {specified} columns specified"
        );
        return Err(BindError::new(start, Error::of("42P10", message)));
    }
    for (column, name) in output.iter_mut().zip(names) {
        column.name = fold(&name.name);
    }
    Ok(())
}

/// Returns the rows of a bound query for its uses.
fn shared_rows(
    name: &str,
    rows: ColumnRows,
    materialized: Option<CteAsMaterialized>,
) -> CommonRows {
    let ColumnRows { relation, output, order } = rows;
    let is_volatile = relation.any(&mut is_volatile_call);
    let is_materialized = is_volatile || materialized == Some(CteAsMaterialized::Materialized);
    let is_copied = !is_volatile && materialized == Some(CteAsMaterialized::NotMaterialized);
    let definition = SharedRelation { name: name.to_owned(), relation, is_materialized };
    CommonRows::Shared { definition: Arc::new(definition), output, order, is_copied }
}

/// Orders common table expressions so that each one stands after those that it uses. The flag is true for one that uses
/// itself.
fn by_dependency(tables: &[Cte]) -> Bound<Vec<(&Cte, bool)>> {
    let names: Vec<String> = tables.iter().map(|table| fold(&table.alias.name)).collect();
    let mut waiting: Vec<(&Cte, BTreeSet<usize>, bool)> = Vec::with_capacity(tables.len());
    for (at, table) in tables.iter().enumerate() {
        let mut uses = uses_of(&*table.query, &names);
        let is_recursive = uses.remove(&at);
        waiting.push((table, uses, is_recursive));
    }
    let mut sorted = Vec::with_capacity(tables.len());
    let mut done = BTreeSet::new();
    while !waiting.is_empty() {
        let Some(next) = waiting.iter().position(|(_, uses, _)| uses.is_subset(&done)) else {
            let error =
                Error::of("0A000", "mutual recursion between WITH items is not implemented");
            return Err(error.into());
        };
        let (table, _, is_recursive) = waiting.remove(next);
        let name = fold(&table.alias.name);
        done.extend(names.iter().position(|other| *other == name));
        sorted.push((table, is_recursive));
    }
    Ok(sorted)
}

/// Returns the positions of the names that a part of a statement uses as tables.
pub(in crate::binder) fn uses_of(part: &dyn SyntaxTree, names: &[String]) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    let _: ControlFlow<()> = walk_relations(part, |relation: &ObjectName| {
        if let [part] = relation.0.as_slice()
            && let Some(ident) = part.as_ident()
        {
            let name = fold(ident);
            found.extend(names.iter().position(|other| *other == name));
        }
        ControlFlow::Continue(())
    });
    found
}
