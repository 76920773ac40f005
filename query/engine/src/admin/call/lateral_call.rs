//! A call in FROM whose arguments read the items before it: `FROM hypertables h, show_chunks(h.name) c`.
//!
//! The function runs once for each distinct list of arguments that those items give, whatever WHERE says. A lateral subquery
//! then finds the results for each row. A function that changes something is the last item, and runs only for the
//! rows that pass WHERE.

use std::ops::ControlFlow;

use hypertide_runtime::Error;
use hypertide_sql::parser::{fold, tree_walk::walk_expressions};
use sqlparser::ast::{
    Distinct, Expr, SelectItem, TableAlias, TableAliasColumnDef, TableFactor, TableWithJoins,
};

use super::{
    bound_call::BoundCall,
    query_split::{all_of, named_item, query_of, quoted_name, select_in},
    row_calls::{ColumnSource, RowCalls, cast_to_text},
    table_factor,
};

/// The calls, and the item of FROM that reads their results.
pub(super) struct LateralCall {
    pub(super) calls: RowCalls,
    pub(super) factor: TableFactor,
}

impl LateralCall {
    /// Plans a call that follows these items of FROM. `table` names the table function that returns the results.
    pub(super) fn new(
        call: BoundCall,
        before: &[TableWithJoins],
        table: &str,
    ) -> Result<Self, Error> {
        let name = |number: usize| format!("{table}_c{number}");
        let column = |number| Expr::Identifier(quoted_name(&name(number)));
        let keys = call.expressions.iter().filter(|expr| reads_columns(expr)).map(cast_to_text);
        let keys: Vec<Expr> = keys.collect::<Result<_, _>>()?;
        let fields = call.fields();

        // Under their own names, the results could hide a column that an argument reads.
        let mut results = table_factor(table, table);
        if let TableFactor::Table { alias: Some(alias), .. } = &mut results {
            let names = (0..keys.len() + fields.len()).map(name);
            alias.columns = names.map(TableAliasColumnDef::from_name).collect();
        }
        let items =
            fields.iter().zip(keys.len()..).map(|(field, at)| named_item(column(at), field.name()));
        let mut subquery = query_of(items.collect(), Some(results))?;
        let is_same = |(at, key): (usize, &Expr)| {
            Expr::IsNotDistinctFrom(Box::new(column(at)), Box::new(key.clone()))
        };
        select_in(&mut subquery).selection = all_of(keys.iter().enumerate().map(is_same).collect());
        let alias = TableAlias {
            explicit: true,
            name: quoted_name(call.admin.name),
            columns: Vec::new(),
            at: None,
        };
        let factor = TableFactor::Derived {
            lateral: true,
            subquery: Box::new(subquery),
            alias: Some(alias),
            sample: None,
        };

        let order = keys.iter().map(|_| ColumnSource::Kept).chain([ColumnSource::Called]).collect();
        let kept: Vec<SelectItem> =
            keys.into_iter().enumerate().map(|(at, key)| named_item(key, &name(at))).collect();
        let mut inner = query_of(kept, None)?;
        select_in(&mut inner).from = before.to_vec();
        select_in(&mut inner).distinct = Some(Distinct::Distinct);
        Ok(Self { calls: RowCalls::new(inner, vec![call], order, table)?, factor })
    }

    /// Calls the function exactly once for each row that passes WHERE, which cannot read the results.
    pub(super) fn restrict_to(
        &mut self,
        condition: Option<&Expr>,
        alias: Option<&TableAlias>,
    ) -> Result<(), Error> {
        let call = self.calls.calls.first().expect("there is one call");
        let own_name = alias.map_or_else(|| call.admin.name.to_owned(), |alias| fold(&alias.name));
        let mut names: Vec<String> =
            call.fields().iter().map(|field| field.name().clone()).collect();
        names
            .extend(alias.iter().flat_map(|alias| &alias.columns).map(|column| fold(&column.name)));
        let find_result = |part: &Expr| match part {
            Expr::Identifier(name) if names.contains(&fold(name)) => ControlFlow::Break(()),
            Expr::CompoundIdentifier(parts)
                if parts.first().is_some_and(|first| fold(first) == own_name) =>
            {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        };
        if condition.is_some_and(|own| walk_expressions(own, find_result).is_break()) {
            return Err(Error::unsupported(format_args!(
                "a condition on the result of {}",
                call.admin.name
            )));
        }
        let select = select_in(&mut self.calls.query);
        select.selection = condition.cloned();
        select.distinct = None;
        self.calls.needs_distinct_rows = true;
        Ok(())
    }
}

/// Returns true if an expression names a column.
pub(super) fn reads_columns(expr: &Expr) -> bool {
    let found = walk_expressions(expr, |part| match part {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}
