//! FROM: tables, subqueries and the list of items.

use std::sync::Arc;

use sqlparser::{
    ast::{
        Expr, FunctionArg, FunctionArgExpr, Ident, ObjectName, Query, SetExpr, Spanned as _,
        TableAlias, TableAliasColumnDef, TableFactor, TableFunctionArgs, TableWithJoins,
    },
    tokenizer::Location,
};

use super::{
    ColumnRows,
    security_barrier::{before_policies, with_barrier},
    table_function::FunctionItem,
};
use crate::{
    Error,
    binder::{
        Binder, ColumnFacts, Origin,
        names::{name_parts, refuse, syntax_error},
        operand::{BindError, Bound, NOWHERE, PointTo as _},
        query_level::Clause,
        schema::ViewDefinition,
        scope::{ItemDefinition, Reach, ScopeColumn, ScopeTable, Visible},
        tree::{JoinKind, OutputColumn, Relation, SortKey, TableScan},
    },
    parser::{
        fold,
        limits::{EXPRESSIONS_MAX, too_many_expressions},
    },
};

/// Number of expressions that each use of a view counts as, beside its own. Views that each use the next one twice would
/// otherwise exhaust the memory.
const VIEW_EXPRESSIONS: usize = 100;

/// Bound item of a FROM clause, with the names that it makes visible.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) relation: Relation,
    pub(super) visible: Vec<Visible>,
    /// Order of its rows, for queries that have no order of their own.
    pub(super) order: Vec<SortKey>,
}

/// Columns of an item of FROM, before its alias names them.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) name: String,
    pub(super) definition: Option<ItemDefinition>,
    pub(super) columns: Vec<OutputColumn>,
    pub(super) relation: Relation,
    pub(super) order: Vec<SortKey>,
}

impl Binder<'_> {
    /// Binds a FROM clause and makes its tables visible in the current query.
    pub(in crate::binder) fn bind_from(&mut self, items: &[TableWithJoins]) -> Bound<Relation> {
        let mut joined: Option<Source> = None;
        for item in items {
            let mut source = self.bind_joined(item)?;
            let scope = &mut self.level_mut().scope;
            scope.check_conflicts(&scope.visible, &source.visible)?;
            // Only LATERAL items can use the tables to their left until the clause ends.
            let visible = source.visible.drain(..);
            scope.visible.extend(visible.map(|entry| Visible { reach: Reach::Lateral, ..entry }));
            if let Some(mut left) = joined {
                source.order = self.join_order(&mut left, &source, JoinKind::Inner);
                source.relation = super::join::cross_join(left.relation, source.relation);
            }
            joined = Some(source);
        }
        let level = self.level_mut();
        for entry in &mut level.scope.visible {
            entry.reach = Reach::Everywhere;
        }
        let Some(source) = joined else { return Ok(Relation::OneRow) };
        level.source_order = source.order;
        Ok(source.relation)
    }

    fn bind_joined(&mut self, item: &TableWithJoins) -> Bound<Source> {
        let TableWithJoins { relation, joins } = item;
        let mut source = self.nested(|binder| binder.bind_factor(relation))?;
        if joins.first().is_some_and(|join| super::asof_join::may_mean_asof(relation, join)) {
            self.schema.warn(super::asof_join::ALIAS_WARNING.to_owned());
        }
        for join in joins {
            source = self.bind_join(source, join)?;
        }
        Ok(source)
    }

    /// Binds an item without the joins after it.
    pub(super) fn bind_factor(&mut self, factor: &TableFactor) -> Bound<Source> {
        match factor {
            TableFactor::Table {
                name,
                alias,
                args,
                with_hints,
                version,
                with_ordinality,
                partitions,
                json_path,
                sample,
                index_directives,
                inheritance: _,
            } => {
                refuse(!with_hints.is_empty(), "with")?;
                refuse(version.is_some(), "for")?;
                refuse(!partitions.is_empty(), "partition")?;
                refuse(json_path.is_some(), "[")?;
                refuse(!index_directives.is_empty(), "use")?;
                let Some(TableFunctionArgs { args, settings }) = args else {
                    refuse(*with_ordinality, "with")?;
                    let table = self.bind_table(name, alias.as_ref())?;
                    return self.sample_table(table, sample.as_ref());
                };
                refuse(sample.is_some(), "tablesample")?;
                refuse(settings.is_some(), "settings")?;
                let item =
                    FunctionItem { name, arguments: args, with_ordinality: *with_ordinality };
                self.bind_function_item(&item, alias.as_ref())
            }
            TableFactor::Function { lateral: _, name, args, with_ordinality, alias } => {
                let item =
                    FunctionItem { name, arguments: args, with_ordinality: *with_ordinality };
                self.bind_function_item(&item, alias.as_ref())
            }
            TableFactor::UNNEST {
                alias,
                array_exprs,
                with_offset,
                with_offset_alias,
                with_ordinality,
            } => {
                refuse(*with_offset || with_offset_alias.is_some(), "offset")?;
                let argument =
                    |expr: &Expr| FunctionArg::Unnamed(FunctionArgExpr::Expr(expr.clone()));
                let arguments: Vec<FunctionArg> = array_exprs.iter().map(argument).collect();
                let name = ObjectName::from(vec![Ident::new("unnest")]);
                let item = FunctionItem {
                    name: &name,
                    arguments: &arguments,
                    with_ordinality: *with_ordinality,
                };
                self.bind_function_item(&item, alias.as_ref())
            }
            TableFactor::Derived { lateral, subquery, alias, sample } => {
                let source = self.bind_derived(subquery, *lateral, alias.as_ref())?;
                // A view reads its table through a subquery once the table has new columns.
                let is_table = matches!(before_policies(&source.relation), Relation::Table(_));
                refuse(sample.is_some() && !is_table, "tablesample")?;
                self.sample_table(source, sample.as_ref())
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                let source = self.bind_joined(table_with_joins)?;
                match alias {
                    Some(alias) => self.rename_join(source, alias),
                    None => Ok(source),
                }
            }
            other => Err(syntax_error(other)),
        }
    }

    /// Binds the name of a table or common table expression.
    fn bind_table(&mut self, name: &ObjectName, alias: Option<&TableAlias>) -> Bound<Source> {
        let parts = name_parts(name)?;
        let start = parts.first().map_or(NOWHERE, |first| first.span.start);
        // The parser takes the table of `ONLY table` for an alias.
        if let ([only], Some(table)) = (parts.as_slice(), alias)
            && only.quote_style.is_none()
            && fold(only) == "only"
            && !table.explicit
        {
            let item = self.find_item(None, &fold(&table.name), table.name.span.start)?;
            return Ok(self.add_named_item(item, false));
        }
        let (schema, name) = match parts.as_slice() {
            [name] => (None, fold(name)),
            [schema, name] => (Some(fold(schema)), fold(name)),
            [database, schema, name] if fold(database) == self.schema.database_name() => {
                (Some(fold(schema)), fold(name))
            }
            _ => {
                let shown: Vec<String> = parts.into_iter().map(fold).collect();
                let shown = shown.join(".");
                let message =
                    format_args!("cross-database references are not implemented: \"{shown}\"");
                return Err(BindError::new(start, Error::of("0A000", message)));
            }
        };
        let item = self.find_item(schema.as_deref(), &name, start)?;
        let is_renamed =
            item.definition.is_some() && alias.is_some_and(|own| !own.columns.is_empty());
        let fields =
            item.columns.iter().filter(|_| is_renamed).map(|own| own.name.clone()).collect();
        let source = self.add_item(item, alias)?;
        Ok(self.with_field_names(source, fields))
    }

    /// Gives the whole row of an item the names of its row type, which no alias changes.
    pub(super) fn with_field_names(&mut self, source: Source, names: Vec<String>) -> Source {
        if let [entry] = source.visible.as_slice() {
            self.level_mut().scope.table_mut(entry.table).field_names = names;
        }
        source
    }

    /// Finds a common table expression, a view or a table.
    pub(super) fn find_item(
        &mut self,
        schema: Option<&str>,
        name: &str,
        start: Location,
    ) -> Bound<Item> {
        if schema.is_none()
            && let Some(item) = self.use_common_table(name).at(start)?
        {
            return Ok(item);
        }
        self.relation_starts.push(start);
        // A missing right has no place in the statement.
        self.schema.check_read(schema, name, self.enclosing_view.as_ref())?;
        if let Some(view) = self.schema.view(schema, name) {
            return self.bind_view(name, &view);
        }
        let Some(definition) = self.schema.table(schema, name)? else {
            let shown = match schema {
                Some(schema) => format!("{schema}.{name}"),
                None => name.to_owned(),
            };
            return Err(self.missing_relation(schema.is_some(), &shown)).at(start);
        };
        let columns = definition.columns.iter().map(|column| {
            let id = self.add_column(Origin::Input, None);
            self.facts_mut(id).lineage.has_declared_type = true;
            OutputColumn { id, name: column.name.clone(), pg_type: column.pg_type }
        });
        let columns: Vec<OutputColumn> = columns.collect();
        self.note_sources(&definition.schema, &definition.name, columns.iter().map(|own| own.id));
        let scan = TableScan {
            table: Arc::clone(&definition),
            columns: columns.iter().enumerate().map(|(at, column)| (column.id, at)).collect(),
        };
        Ok(Item {
            name: definition.name.clone(),
            definition: Some(ItemDefinition {
                has_addresses: true,
                ..ItemDefinition::of(&definition)
            }),
            columns,
            relation: self.visible_rows(scan)?,
            order: Vec::new(),
        })
    }

    /// Binds the text of a view or a policy, which has so many expressions and sees no name of the statement.
    pub(super) fn bind_stored_text<T>(
        &mut self,
        expressions: usize,
        bind: impl FnOnce(&mut Self) -> Bound<T>,
    ) -> Bound<T> {
        self.view_expressions += VIEW_EXPRESSIONS + expressions;
        if self.view_expressions > EXPRESSIONS_MAX {
            return Err(too_many_expressions().into());
        }
        let known = self.relation_starts.len();
        let hidden = std::mem::replace(&mut self.hidden_levels, self.levels.len());
        let was_stored = std::mem::replace(&mut self.is_in_stored_text, true);
        let bound = bind(self);
        self.is_in_stored_text = was_stored;
        self.hidden_levels = hidden;
        // The places belong to that text.
        self.relation_starts.truncate(known);
        bound.map_err(BindError::without_place)
    }

    /// Binds the query of a view like a subquery in its place.
    fn bind_view(&mut self, name: &str, view: &ViewDefinition) -> Bound<Item> {
        let outer = self.enclosing_view.replace((view.schema.clone(), name.to_owned()));
        let rows = self.bind_stored_text(view.expressions, |binder| {
            binder.bind_subquery_rows(&view.query, false)
        });
        self.enclosing_view = outer;
        let ColumnRows { mut relation, mut output, order } = rows?;
        if view.is_barrier {
            relation = with_barrier(relation);
        }
        self.schema.rewrite_view(&view.schema, name, &mut relation, &order, &output)?;
        crate::binder::match_catalog_columns(&view.query, &view.columns, &mut output);
        for (column, name) in output.iter_mut().zip(&view.columns) {
            column.name.clone_from(name);
        }
        self.note_sources(&view.schema, name, output.iter().map(|column| column.id));
        let definition = ItemDefinition {
            schema: view.schema.clone(),
            is_subquery: false,
            name: name.to_owned(),
            primary_key: Vec::new(),
            required_columns: Vec::new(),
            has_addresses: false,
            xmax: None,
        };
        Ok(Item {
            name: name.to_owned(),
            definition: Some(definition),
            columns: output,
            relation,
            order,
        })
    }

    fn bind_subquery_rows(&mut self, query: &Query, lateral: bool) -> Bound<ColumnRows> {
        let outer = std::mem::replace(&mut self.level_mut().scope.is_lateral, lateral);
        let rows = self.within(Clause::FromSubquery, |binder| binder.bind_rows(query))?;
        self.level_mut().scope.is_lateral = outer;
        Ok(rows)
    }

    fn missing_relation(&self, has_schema: bool, name: &str) -> Error {
        let error = Error::no_relation(name);
        if !has_schema && self.later_tables.contains(name) {
            return error
                .with_detail(format_args!("There is a WITH item named \"{name}\", but it cannot be referenced from this part of the query."))
                .with_hint("Use WITH RECURSIVE, or re-order the WITH items to remove forward references.");
        }
        match self.schema.similar_table(name) {
            Some(similar) => error
                .with_hint(format_args!("Perhaps you meant to reference the table \"{similar}\".")),
            None => error,
        }
    }

    /// Binds a subquery in FROM.
    fn bind_derived(
        &mut self,
        query: &Query,
        lateral: bool,
        alias: Option<&TableAlias>,
    ) -> Bound<Source> {
        let Some(alias) = alias else {
            let (what, example) = match query.body.as_ref() {
                SetExpr::Values(_) => ("VALUES", "(VALUES ...)"),
                _ => ("subquery", "(SELECT ...)"),
            };
            let error = Error::of("42601", format_args!("{what} in FROM must have an alias"));
            let error = error.with_hint(format_args!("For example, FROM {example} [AS] foo."));
            return Err(error).at_operator("(", query.span().start);
        };
        let ColumnRows { relation, output, order } = self.bind_subquery_rows(query, lateral)?;
        let name = fold(&alias.name);
        let definition = selected_table(&relation, &output);
        let item = Item { name, definition, columns: output, relation, order };
        self.add_item(item, Some(alias))
    }

    /// Adds an item to the scope under its alias.
    pub(super) fn add_item(&mut self, item: Item, alias: Option<&TableAlias>) -> Bound<Source> {
        let mut item = item;
        if let Some(alias) = alias {
            let TableAlias { explicit: _, name, columns: names, at } = alias;
            refuse(at.is_some(), "at")?;
            if names.iter().any(|column| column.data_type.is_some()) {
                let message =
                    "a column definition list is only allowed for functions returning \"record\"";
                return Err(Error::of("42601", message).into());
            }
            item.name = fold(name);
            rename_columns("table", &item.name, &mut item.columns, names)?;
        }
        Ok(self.add_named_item(item, alias.is_some()))
    }

    /// Adds an item to the scope.
    pub(super) fn add_named_item(&mut self, item: Item, has_alias: bool) -> Source {
        let Item { name, definition, columns, relation, order } = item;
        if let Some(items) = &mut self.level_mut().lockable_items {
            items.push((name.clone(), relation.clone()));
        }
        let level = self.levels.len() - 1;
        for column in &columns {
            let ColumnFacts {
                fields, source, domain, lineage, bucket_alignment, composite, ..
            } = std::mem::take(self.facts_mut(column.id));
            *self.facts_mut(column.id) = ColumnFacts {
                level,
                fields,
                source,
                domain,
                lineage,
                bucket_alignment,
                composite,
                ..ColumnFacts::default()
            };
        }
        let column = |column: OutputColumn| {
            let OutputColumn { id, name, pg_type } = column;
            ScopeColumn { name, id, pg_type }
        };
        let table = ScopeTable {
            name,
            definition,
            has_alias,
            columns: columns.into_iter().map(column).collect(),
            marker: None,
            is_value: false,
            field_names: Vec::new(),
        };
        let table = self.level_mut().scope.add(table);
        let visible = Visible { table, by_name: true, by_column: true, reach: Reach::Everywhere };
        Source { relation, visible: vec![visible], order }
    }
}

/// Returns the table of a subquery that does nothing but select columns of it, with its whole primary key among them.
///
/// A view reads its table through such a subquery once the table has new columns, and its GROUP BY must stay valid.
fn selected_table(relation: &Relation, output: &[OutputColumn]) -> Option<ItemDefinition> {
    let Relation::Table(TableScan { table, columns }) = before_policies(relation) else {
        return None;
    };
    let position =
        |key: &usize| output.iter().position(|column| columns.contains(&(column.id, *key)));
    let primary_key: Vec<usize> = table.primary_key.iter().map(position).collect::<Option<_>>()?;
    (!primary_key.is_empty()).then(|| ItemDefinition {
        primary_key,
        is_subquery: true,
        ..ItemDefinition::of(table)
    })
}

/// Gives the first columns the names of an alias. `kind` is what it names, for messages.
pub(super) fn rename_columns(
    kind: &str,
    name: &str,
    columns: &mut [OutputColumn],
    names: &[TableAliasColumnDef],
) -> Bound<()> {
    let (available, specified) = (columns.len(), names.len());
    if specified > available {
        let message = format_args!(
            "{kind} \"{name}\" has {available} columns available but {specified} columns specified"
        );
        return Err(Error::of("42P10", message).into());
    }
    for (column, name) in columns.iter_mut().zip(names) {
        column.name = fold(&name.name);
    }
    Ok(())
}
