//! Decides by its place in a statement if a literal may become a parameter.

use std::{ops::ControlFlow, ptr};

use sqlparser::ast::{
    DataType, Distinct, Expr, Function, GroupByExpr, LimitClause, OrderByKind, Query, Select,
    SelectItem, Statement as Ast, Value, ValueWithSpan,
};

use super::{LiteralReach, literal_in};
use crate::{
    parser::{
        change_in, table_name,
        tree_walk::{WalkStep, walk},
    },
    pg_types::{catalog::catalog, type_names::named_type},
};

/// Built-in functions whose quoted arguments are always data. Those of others may be formats or names, on which plans depend.
const DATA_FUNCTIONS: [&str; 9] = [
    "btrim",
    "decode",
    "generate_series",
    "hashtext",
    "lower",
    "md5",
    "set_config",
    "unnest",
    "upper",
];
/// Functions whose quoted arguments are never data.
const NAMING_FUNCTIONS: [&str; 5] =
    ["currval", "nextval", "pg_collation_for", "pg_typeof", "setval"];

/// The surroundings of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LiteralPlace {
    Condition,
    /// A value of SET, outside of calls.
    Assignment,
    /// Any other value.
    Value,
    /// An argument of a built-in function.
    Argument,
    /// A place in which only numbers and literals with a type are values.
    Typed,
    /// A place in which a number names a column, or an expression must equal another one.
    Fixed,
}

/// Addresses of the expressions whose place differs from that of their surroundings.
#[derive(Default)]
struct ClauseStarts(Vec<(*const Expr, LiteralPlace)>);

/// Visits the expressions whose literals may become parameters.
pub(super) fn walk_values(
    statement: &Ast,
    reach: LiteralReach,
    mut visit: impl FnMut(&Expr) -> ControlFlow<()>,
) -> ControlFlow<()> {
    use LiteralPlace::{Argument, Assignment, Condition, Fixed, Typed};
    let mut clauses = ClauseStarts::default();
    clauses.add_change(statement);
    let mut open = Vec::new();
    walk(statement, |step| {
        match step {
            WalkStep::Query(query) => {
                let is_outermost = open.is_empty() && matches!(statement, Ast::Query(_));
                clauses.add_query(query, is_outermost);
                open.push(LiteralPlace::Value);
            }
            WalkStep::Select(select) => clauses.add_select(select),
            WalkStep::Expr(expr) => {
                let clause = clauses.0.iter().find(|(start, _)| ptr::eq(*start, expr));
                let outer = clause.map(|(_, place)| place).or(open.last());
                let place = outer.copied().unwrap_or(LiteralPlace::Value).within(expr);
                open.push(place);
                let is_visited = match place {
                    Condition | Assignment => true,
                    Argument if has_no_type(expr) => reach == LiteralReach::Arguments,
                    Typed if has_no_type(expr) => false,
                    LiteralPlace::Value | Argument | Typed => reach != LiteralReach::Filters,
                    Fixed => false,
                };
                if is_visited {
                    return visit(expr);
                }
            }
            WalkStep::QueryEnd | WalkStep::ExprEnd(_) => _ = open.pop(),
            WalkStep::TableFactor(_) | WalkStep::Relation(_) => {}
        }
        ControlFlow::Continue(())
    })
}

impl LiteralPlace {
    /// Returns the place of the parts of an expression that stands here.
    fn within(self, expr: &Expr) -> Self {
        match (self, expr) {
            (Self::Fixed, _) => self,
            (_, Expr::Function(function)) => self.within_call(function),
            (Self::Value | Self::Argument, Expr::Tuple(_)) => Self::Typed,
            (_, Expr::Cast { expr, data_type, .. })
                if has_no_type(expr) && names_object(data_type) =>
            {
                Self::Fixed
            }
            _ => self,
        }
    }

    fn within_call(self, function: &Function) -> Self {
        let Ok((_, name)) = table_name(&function.name) else { return Self::Fixed };
        match name.as_str() {
            name if NAMING_FUNCTIONS.contains(&name) => Self::Typed,
            _ if self == Self::Condition => self,
            _ if function.over.is_some() || !function.within_group.is_empty() => Self::Fixed,
            "row" => Self::Typed,
            name if DATA_FUNCTIONS.contains(&name) || catalog().procedures(name).is_empty() => {
                Self::Value
            }
            _ => Self::Argument,
        }
    }
}

impl ClauseStarts {
    fn add<'e>(&mut self, all: impl IntoIterator<Item = &'e Expr>, place: LiteralPlace) {
        self.0.extend(all.into_iter().map(|expr| (ptr::from_ref(expr), place)));
    }

    fn add_change(&mut self, statement: &Ast) {
        match statement {
            Ast::Update(update) => {
                self.add(&update.selection, LiteralPlace::Condition);
                self.add(update.assignments.iter().map(|own| &own.value), LiteralPlace::Assignment);
            }
            Ast::Delete(delete) => self.add(&delete.selection, LiteralPlace::Condition),
            _ => {}
        }
    }

    fn add_query(&mut self, query: &Query, is_outermost: bool) {
        change_in(&query.body).into_iter().for_each(|own| self.add_change(own));
        if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|own| &own.kind) {
            self.add(keys.iter().map(|key| &key.expr), LiteralPlace::Fixed);
            if !keys.iter().all(|key| is_name(&key.expr) || literal_in(&key.expr).is_some()) {
                query.body.as_select().into_iter().for_each(|select| self.fix_outputs(select));
            }
        }
        // The plans of subqueries and locks depend on `LIMIT 1`.
        if !is_outermost || !query.locks.is_empty() {
            if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause {
                self.add(
                    limit.iter().chain(offset.iter().map(|own| &own.value)),
                    LiteralPlace::Fixed,
                );
            }
            self.add(query.fetch.iter().flat_map(|own| &own.quantity), LiteralPlace::Fixed);
        }
    }

    fn add_select(&mut self, select: &Select) {
        self.add(&select.selection, LiteralPlace::Condition);
        if let Some(Distinct::On(keys)) = &select.distinct {
            self.add(keys, LiteralPlace::Fixed);
            self.fix_outputs(select);
        }
        if let GroupByExpr::Expressions(keys, _) = &select.group_by
            && !keys.is_empty()
        {
            self.add(keys, LiteralPlace::Fixed);
            self.fix_outputs(select);
            let are_names = keys.iter().all(|key| is_name(output_at(select, key).unwrap_or(key)));
            self.add(select.having.iter().filter(|_| !are_names), LiteralPlace::Fixed);
        }
    }

    fn fix_outputs(&mut self, select: &Select) {
        self.add(select.projection.iter().filter_map(value_of), LiteralPlace::Fixed);
    }
}

const fn value_of(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

/// Returns the output that a number stands for.
fn output_at<'a>(select: &'a Select, key: &Expr) -> Option<&'a Expr> {
    let Expr::Value(ValueWithSpan { value: Value::Number(digits, _), .. }) = key else {
        return None;
    };
    let outputs: Vec<_> = select.projection.iter().map(value_of).collect::<Option<_>>()?;
    outputs.get(digits.parse::<usize>().ok()?.checked_sub(1)?).copied()
}

/// Returns true for a type such as `regclass`.
fn names_object(data_type: &DataType) -> bool {
    let entry = named_type(data_type).ok().and_then(|own| catalog().type_entry(own.oid));
    entry.is_some_and(|own| own.name.starts_with("reg"))
}

const fn is_name(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
}

const fn has_no_type(expr: &Expr) -> bool {
    matches!(expr, Expr::Value(literal) if !matches!(literal.value, Value::Number(..)))
}
