//! Facts about stored SQL texts that a dump needs: names that depend on the search path, and the shape of a view's query.

use std::{collections::BTreeSet, ops::ControlFlow};

use sqlparser::{
    ast::{Expr, GroupByExpr, Query, Select, SelectItem, SetExpr, TableFactor, Value},
    tokenizer::{Location, Span, Token, TokenWithSpan},
};

use crate::{
    Error,
    parser::{
        byte_position, fold,
        syntax::lex,
        table_name,
        tokens::is_word,
        tree_walk::{WalkStep, walk},
    },
    quoting::standard_literal,
};

/// Functions that return the size of a `regclass`.
const SIZE_FUNCTIONS: [&str; 4] =
    ["pg_relation_size", "pg_table_size", "pg_total_relation_size", "pg_indexes_size"];

/// A name whose meaning may depend on the search path.
#[derive(Clone, Copy, Debug)]
pub enum SearchedName<'a> {
    /// A function without a schema.
    Function(&'a str),
    /// A word without a schema that may be an operator class.
    OperatorClass(&'a str),
    /// The text of a `regclass`.
    Relation(&'a str),
}

/// Puts the schema that `schema_of` returns, in SQL syntax, before each name of a text. If the text is a query, `query` is its
/// tree, which tells calls from aliases with a list of columns.
pub fn add_schemas(
    text: &str,
    query: Option<&Query>,
    schema_of: &dyn Fn(SearchedName<'_>) -> Option<String>,
) -> Result<String, Error> {
    let calls = query.map(call_starts);
    let tokens = padded_tokens(text)?;
    let offset = |place| byte_position(text, place).expect("the lexer gave the location") - 1;
    let mut result = text.to_owned();
    for window @ [_, before, TokenWithSpan { token, span }, next, _] in tokens.array_windows().rev()
    {
        if let Token::Word(word) = token
            && before.token != Token::Period
        {
            let name = fold(&word.to_ident(*span));
            let is_call = calls
                .as_ref()
                .map_or(next.token == Token::LParen, |calls| calls.contains(&span.start));
            let kind = if is_call { SearchedName::Function } else { SearchedName::OperatorClass };
            if let Some(schema) = schema_of(kind(&name)) {
                result.insert_str(offset(span.start), &format!("{schema}."));
            }
        } else if let Some(name) = relation_literal(window)
            && let Some(schema) = schema_of(SearchedName::Relation(name))
        {
            let literal = standard_literal(&format!("{schema}.{name}"));
            result.replace_range(offset(span.start)..offset(span.end), &literal);
        }
    }
    Ok(result)
}

/// Returns the places and values of the literals that name relations, as in `nextval('s')` and `'s'::regclass`.
pub fn relation_literals(text: &str) -> Result<Vec<(Span, String)>, Error> {
    let mut tokens = padded_tokens(text)?;
    // The type may be `pg_catalog.regclass`.
    tokens.retain(|own| own.token != Token::Period && !is_word(&own.token, "pg_catalog"));
    let found = tokens.array_windows().filter_map(|window @ [_, _, literal, _, _]| {
        Some((literal.span, relation_literal(window)?.to_owned()))
    });
    Ok(found.collect())
}

/// Returns the tokens of a text, with two more at each end.
fn padded_tokens(text: &str) -> Result<Vec<TokenWithSpan>, Error> {
    let mut own = Vec::new();
    lex(text, &mut own)?;
    let padding = vec![TokenWithSpan::new_eof(); 2];
    Ok([padding.clone(), own, padding].concat())
}

/// Returns the value of the token in the middle, if it names a relation.
fn relation_literal(window: &[TokenWithSpan; 5]) -> Option<&str> {
    let [outer, before, Token::SingleQuotedString(name), next, last] =
        window.each_ref().map(|own| &own.token)
    else {
        return None;
    };
    let is_argument = *before == Token::LParen
        && matches!(next, Token::RParen | Token::Comma | Token::DoubleColon)
        && ["nextval", "currval", "setval"].iter().any(|name| is_word(outer, name));
    let is_measured = *before == Token::LParen
        && matches!(next, Token::RParen | Token::Comma)
        && SIZE_FUNCTIONS.iter().any(|name| is_word(outer, name));
    let is_cast = *next == Token::DoubleColon || (is_word(outer, "cast") && is_word(next, "as"));
    let is_typed = is_word(before, "regclass") || (is_cast && is_word(last, "regclass"));
    (is_argument || is_measured || is_typed).then_some(name.as_str())
}

/// Returns true if a query certainly gives its columns these names. `columns_of` returns those of a relation.
pub fn has_column_names(
    query: &Query,
    names: &[&str],
    columns_of: &dyn Fn(&str, &str) -> Option<Vec<String>>,
) -> bool {
    let Some(select) = first_select(&query.body) else { return false };
    let item_names = |item: &SelectItem| match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(vec![fold(alias)]),
        SelectItem::UnnamedExpr(Expr::Function(call)) => {
            Some(vec![fold(call.name.0.last()?.as_ident()?)])
        }
        SelectItem::UnnamedExpr(expr) => Some(vec![column_name(expr)?]),
        SelectItem::Wildcard(_) => {
            let [from] = select.from.as_slice() else { return None };
            let TableFactor::Table { name, alias: None, args: None, .. } = &from.relation else {
                return None;
            };
            let (schema, name) = table_name(name).ok().filter(|_| from.joins.is_empty())?;
            columns_of(&schema?, &name)
        }
        _ => None,
    };
    let own: Option<Vec<_>> = select.projection.iter().map(item_names).collect();
    own.is_some_and(|own| own.concat() == names)
}

/// Returns, for each GROUP BY of a query, the names of the columns that it may have as keys.
#[must_use]
pub fn grouped_columns(query: &Query) -> Vec<BTreeSet<String>> {
    let mut clauses = Vec::new();
    let _: ControlFlow<()> = walk(query, |step| {
        if let WalkStep::Select(select) = step
            && let GroupByExpr::Expressions(keys, _) = &select.group_by
        {
            let keys = keys.iter().flat_map(|key| match key {
                Expr::Tuple(keys) => keys.as_slice(),
                key => std::slice::from_ref(key),
            });
            let keys = keys.flat_map(|key| selected_by(select, key).into_iter().chain([key]));
            clauses.push(keys.filter_map(column_name).collect());
        }
        ControlFlow::Continue(())
    });
    clauses
}

/// Returns the selected expression that a key names by its number or its alias.
fn selected_by<'a>(select: &'a Select, key: &Expr) -> Option<&'a Expr> {
    let is_number = |number: usize| matches!(key, Expr::Value(given) if given.value == Value::Number(number.to_string(), false));
    select.projection.iter().zip(1..).find_map(|(item, number)| match item {
        SelectItem::ExprWithAlias { expr, alias } if column_name(key) == Some(fold(alias)) => {
            Some(expr)
        }
        SelectItem::ExprWithAlias { expr, .. } | SelectItem::UnnamedExpr(expr)
            if is_number(number) =>
        {
            Some(expr)
        }
        _ => None,
    })
}

fn column_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(fold(name)),
        Expr::CompoundIdentifier(names) => names.last().map(fold),
        Expr::Nested(inner) => column_name(inner),
        _ => None,
    }
}

fn first_select(body: &SetExpr) -> Option<&Select> {
    match body {
        SetExpr::Select(select) => Some(select),
        SetExpr::SetOperation { left, .. } => first_select(left),
        SetExpr::Query(query) => first_select(&query.body),
        _ => None,
    }
}

fn call_starts(query: &Query) -> BTreeSet<Location> {
    let mut starts = BTreeSet::new();
    let _: ControlFlow<()> = walk(query, |step| {
        if let WalkStep::Expr(Expr::Function(call)) = step {
            starts.extend(call.name.0.last().and_then(|name| Some(name.as_ident()?.span.start)));
        }
        ControlFlow::Continue(())
    });
    starts
}
