//! Takes the calls of administrative functions out of a query, and puts references to their results in their places.

use std::ops::ControlFlow;

use hypertide_runtime::Error;
use hypertide_sql::parser::{
    check_call_places, fold, parse_expression,
    tree_walk::{SyntaxTree, WalkStep, walk, walk_expressions, walk_expressions_mut},
};
use sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArguments, InTarget, Query, Select, SelectItem, SetExpr,
    Statement as Ast, TableFactor, TableWithJoins, With,
};

use super::{
    CallForm, TakenCalls,
    bound_call::{BoundCall, arguments_of, function_of, functions_in},
    lateral_call::{LateralCall, reads_columns},
    query_split::{
        call_in_item, has_effects, is_limited, keep_name, query_of, quoted_name, select_in,
        split_query,
    },
    row_calls::RowCalls,
    set_use::{SetUse, count_sets, find_set_uses, gives_elements},
    table_factor,
};
use crate::admin::{registry, set_config::SET_CONFIG};

/// Greatest number of calls within each other's arguments. Each level copies the query.
const CALL_DEPTH_MAX: usize = 16;

/// Takes the calls out of a query, in the order in which they must run. Leaves `set_config` to the plan unless it
/// precedes all that could read the setting; only then can it also affect the names in the query.
pub(crate) fn take(ast: &mut Ast) -> Result<Vec<TakenCalls>, Error> {
    if !has_calls(&*ast) {
        return Ok(Vec::new());
    }
    let checked = check_call_places(ast, registry::has_effects).map_err(Error::from);
    let Ast::Query(query) = ast else { return Ok(Vec::new()) };
    let written = can_plan_calls(query).then(|| query.clone());
    let mut extraction = CallExtraction::default();
    let taken = checked.and_then(|()| extraction.take_query(query));
    let is_per_row = extraction.calls.iter().any(|own| matches!(own.form, CallForm::PerRow(_)));
    if let Some(written) = written
        && (extraction.has_late_call || is_per_row || taken.is_err())
    {
        *query = written;
        return Ok(Vec::new());
    }
    taken.map(|()| extraction.calls)
}

#[derive(Default)]
struct CallExtraction {
    calls: Vec<TakenCalls>,
    /// Number of results that have a name.
    tables: usize,
    /// The WITH clauses of the queries around the present one, the outermost first.
    outer_clauses: Vec<With>,
    /// True within a subquery of an expression.
    in_expression: bool,
    /// True if a call follows something that may observe it.
    has_late_call: bool,
}

impl CallExtraction {
    fn take_query(&mut self, query: &mut Query) -> Result<(), Error> {
        let depth = self.outer_clauses.len();
        if let Some(with) = &mut query.with {
            let tables = std::mem::take(&mut with.cte_tables);
            self.outer_clauses.push(with.clone());
            for mut table in tables {
                self.take_query(&mut table.query)?;
                self.outer_clauses
                    .last_mut()
                    .expect("it was pushed")
                    .cte_tables
                    .push(table.clone());
                with.cte_tables.push(table);
            }
        }
        if matches!(*query.body, SetExpr::Select(_)) {
            self.take_select(query)?;
        } else {
            self.take_operands(&mut query.body)?;
        }
        self.outer_clauses.truncate(depth);
        Ok(())
    }

    /// Takes the calls out of the operands of UNION and its kin, from left to right.
    fn take_operands(&mut self, body: &mut SetExpr) -> Result<(), Error> {
        let mut pending = vec![body];
        while let Some(operand) = pending.pop() {
            if matches!(operand, SetExpr::Select(_)) && has_calls(&*operand) {
                let mut query = query_of(Vec::new(), None)?;
                std::mem::swap(&mut *query.body, operand);
                *operand = SetExpr::Query(Box::new(query));
            }
            match operand {
                SetExpr::SetOperation { left, right, .. } => {
                    pending.extend([&mut **right, &mut **left])
                }
                SetExpr::Query(query) => self.take_query(query)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn take_select(&mut self, query: &mut Query) -> Result<(), Error> {
        let has_clauses = query.with.is_some() || is_limited(query);
        let select = select_in(query);
        self.has_late_call |= has_late_call(&select.projection);
        self.take_subqueries(&mut select.projection)?;
        self.take_subqueries(&mut select.selection)?;
        self.take_from(select)?;
        let is_conditional = has_clauses || select.selection.is_some();
        if !select.from.is_empty()
            || has_nested_calls(&select.projection)
            || has_calls(&select.selection)
            || (is_conditional && functions_in(&select.projection).into_iter().any(has_effects))
        {
            return self.take_row_calls(query, 0);
        }
        if let [item] = select.projection.as_slice()
            && let Some((expr, column)) = call_in_item(item)
        {
            let mut result = self.take_once(expr, column)?;
            select.from = std::mem::take(&mut select_in(&mut result).from);
            select.projection = std::mem::take(&mut select_in(&mut result).projection);
            return Ok(());
        }
        self.take_items(select)
    }

    /// Takes the calls out of a select list without FROM.
    fn take_items(&mut self, select: &mut Select) -> Result<(), Error> {
        let mut uses = find_set_uses(&mut select.projection).into_iter();
        for item in select.projection.iter_mut().filter(|item| count_sets(&**item) > 0) {
            keep_name(item);
        }
        change_expressions(&mut select.projection, |expr| {
            let Some(admin) = function_of(expr) else { return Ok(()) };
            let mut result = self.take_once(expr, admin.name.to_owned())?;
            *expr = match admin.returns_set().then(|| uses.next()).flatten() {
                Some(SetUse::Rows) => {
                    parse_expression(&format!("pg_catalog.unnest(ARRAY({result}))"))?
                }
                Some(SetUse::Source) => {
                    select.from = std::mem::take(&mut select_in(&mut result).from);
                    Expr::Identifier(quoted_name(admin.name))
                }
                Some(SetUse::Value) | None => Expr::Subquery(Box::new(result)),
            };
            Ok(())
        })
    }

    /// Takes the calls that run for each row of a query, after those that give their rows and arguments.
    fn take_row_calls(&mut self, query: &mut Query, depth: usize) -> Result<(), Error> {
        let table = self.next_table();
        let Some(calls) = split_query(query, &table)? else { return Ok(()) };
        if depth == CALL_DEPTH_MAX {
            let message =
                format_args!("more than {CALL_DEPTH_MAX} administration functions are nested");
            return Err(Error::of("54001", message));
        }
        self.add_row_calls(table, calls, depth)
    }

    fn add_row_calls(
        &mut self,
        table: String,
        mut calls: RowCalls,
        depth: usize,
    ) -> Result<(), Error> {
        self.take_row_calls(&mut calls.query, depth + 1)?;
        // The inner query runs alone, so it takes along all WITH clauses that it can see.
        calls.query.with = None;
        for with in self.outer_clauses.iter().rev().filter(|with| !with.cte_tables.is_empty()) {
            if calls.query.with.is_some() {
                let body = Box::new(SetExpr::Query(Box::new(calls.query)));
                calls.query = Query { body, ..query_of(Vec::new(), None)? };
            }
            calls.query.with = Some(with.clone());
        }
        self.calls.push(TakenCalls { table, form: CallForm::PerRow(Box::new(calls)) });
        Ok(())
    }

    /// Takes the calls out of subqueries in expressions.
    fn take_subqueries(&mut self, within: &mut dyn SyntaxTree) -> Result<(), Error> {
        // The walk over an expression reaches subqueries at any depth. Another one would double the work at each level.
        if std::mem::replace(&mut self.in_expression, true) {
            return Ok(());
        }
        change_expressions(within, |expr| match expr {
            Expr::Subquery(subquery)
            | Expr::Exists { subquery, .. }
            | Expr::In { target: InTarget::Subquery(subquery), .. } => self.take_query(subquery),
            Expr::Function(Function { args: FunctionArguments::Subquery(subquery), .. })
                if gives_elements(subquery)? =>
            {
                self.take_query(subquery)
            }
            _ => Ok(()),
        })?;
        self.in_expression = false;
        Ok(())
    }

    /// Replaces calls by subqueries that return their single values.
    fn take_values(&mut self, within: &mut dyn SyntaxTree) -> Result<(), Error> {
        change_expressions(within, |expr| {
            if let Some(admin) = function_of(expr) {
                *expr = Expr::Subquery(Box::new(self.take_once(expr, admin.name.to_owned())?));
            }
            Ok(())
        })
    }

    /// Takes a call that runs once, and returns the query that reads its result as one column.
    fn take_once(&mut self, expr: &Expr, column: String) -> Result<Query, Error> {
        let item = SelectItem::UnnamedExpr(Expr::Identifier(quoted_name(&column)));
        let call = BoundCall::of_expression(expr, column)?;
        query_of(vec![item], Some(self.add_call(call)))
    }

    fn add_call(&mut self, call: BoundCall) -> TableFactor {
        let table = self.next_table();
        let factor = table_factor(&table, call.admin.name);
        self.calls.push(TakenCalls { table, form: CallForm::Once(call) });
        factor
    }

    fn take_from(&mut self, select: &mut Select) -> Result<(), Error> {
        for TableWithJoins { mut relation, joins } in std::mem::take(&mut select.from) {
            self.take_factor(&mut relation, select)?;
            select.from.push(TableWithJoins { relation, joins: Vec::new() });
            for mut join in joins {
                self.take_factor(&mut join.relation, select)?;
                select.from.last_mut().expect("it was pushed").joins.push(join);
            }
        }
        Ok(())
    }

    /// Takes the calls out of an item of FROM, which may read the columns of those that `select` has so far.
    fn take_factor(&mut self, factor: &mut TableFactor, select: &Select) -> Result<(), Error> {
        let before = &select.from;
        let (name, arguments, alias) = match factor {
            TableFactor::Table { name, args: Some(arguments), alias, .. } => {
                (name, &arguments.args, alias)
            }
            TableFactor::Function { name, args, alias, .. } => (name, &*args, alias),
            TableFactor::Derived { subquery, .. } => return self.take_query(subquery),
            _ => return Ok(()),
        };
        let Some(admin) = registry::find(name) else { return Ok(()) };
        // If a function returns one column, the column is named after the alias, as in PostgreSQL.
        let column = (admin.columns().len() == 1).then(|| match &*alias {
            Some(alias) if alias.columns.is_empty() => fold(&alias.name),
            _ => admin.name.to_owned(),
        });
        let mut call = BoundCall::new(admin, arguments, column)?;
        let alias = alias.clone();
        self.take_subqueries(&mut call.expressions)?;
        self.take_values(&mut call.expressions)?;
        *factor = if !before.is_empty() && call.expressions.iter().any(reads_columns) {
            let table = self.next_table();
            let mut lateral = LateralCall::new(call, before, &table)?;
            if has_effects(admin) {
                lateral.restrict_to(select.selection.as_ref(), alias.as_ref())?;
            }
            self.add_row_calls(table, lateral.calls, 0)?;
            lateral.factor
        } else if !before.is_empty() && has_effects(admin) {
            return Err(Error::unsupported(format_args!("{} in this place", admin.name))
                .with_hint("In a join, its arguments must read the items before it."));
        } else {
            self.add_call(call)
        };
        if let TableFactor::Table { alias: place, .. } | TableFactor::Derived { alias: place, .. } =
            factor
            && alias.is_some()
        {
            *place = alias;
        }
        Ok(())
    }

    /// Returns a new name for the table function that returns a result.
    fn next_table(&mut self) -> String {
        self.tables += 1;
        format!("__call_{}", self.tables - 1)
    }
}

pub(super) fn has_calls(tree: &dyn SyntaxTree) -> bool {
    let found = walk(tree, |step| {
        let admin = match step {
            WalkStep::Expr(expr) => function_of(expr),
            WalkStep::TableFactor(
                TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. },
            ) => registry::find(name),
            _ => None,
        };
        admin.map_or(ControlFlow::Continue(()), ControlFlow::Break)
    });
    found.is_break()
}

/// Returns true if all calls are those of `set_config` without names of arguments, which the binder knows, too.
fn can_plan_calls(query: &Query) -> bool {
    let other = walk(query, |step| {
        let (name, arguments) = match step {
            WalkStep::Expr(Expr::Function(call)) => (&call.name, arguments_of(call)),
            WalkStep::TableFactor(TableFactor::Table { name, args: Some(list), .. }) => {
                (name, list.args.as_slice())
            }
            WalkStep::TableFactor(TableFactor::Function { name, args, .. }) => {
                (name, args.as_slice())
            }
            _ => return ControlFlow::Continue(()),
        };
        let is_positional = arguments.iter().all(|own| matches!(own, FunctionArg::Unnamed(_)));
        match registry::find(name) {
            Some(admin) if admin.name != SET_CONFIG.name || !is_positional => {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        }
    });
    other.is_continue()
}

/// Returns true if a call follows anything but other calls and constants.
fn has_late_call(tree: &dyn SyntaxTree) -> bool {
    let mut is_late = false;
    let found = walk(tree, |step| {
        match step {
            WalkStep::Expr(expr) if function_of(expr).is_some() => {
                return if is_late { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
            }
            WalkStep::Expr(Expr::Value(_) | Expr::Cast { .. } | Expr::Nested(_)) => {}
            WalkStep::Expr(_) | WalkStep::TableFactor(_) => is_late = true,
            _ => {}
        }
        ControlFlow::Continue(())
    });
    found.is_break()
}

/// Returns true if a call has another one in its arguments.
fn has_nested_calls(tree: &dyn SyntaxTree) -> bool {
    let found = walk_expressions(tree, |expr| match function_of(expr) {
        Some(_) if functions_in(expr).len() > 1 => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

/// Calls `change` for each expression after its parts, up to the first error.
fn change_expressions(
    tree: &mut dyn SyntaxTree,
    mut change: impl FnMut(&mut Expr) -> Result<(), Error>,
) -> Result<(), Error> {
    let failed = walk_expressions_mut(tree, |expr| {
        change(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    });
    failed.break_value().map_or(Ok(()), Err)
}
