//! The statements in the text of a body, and the routines that a text calls.

use hypertide_proto::routine::RoutineDefinition;
use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use crate::{
    Error,
    parser::{
        definition::view_text::{end_of_statement, name_of, offset},
        split,
        syntax::lex,
        tokens::is_word,
    },
};

/// The start of the query that stands for `RETURN …`.
const SELECT: &str = "SELECT ";

/// A name with a schema that stands before parentheses.
#[derive(Clone, Debug)]
pub struct CalledName {
    /// Place of both parts.
    pub span: Span,
    /// The schema.
    pub schema: String,
    /// The name.
    pub name: String,
}

/// Returns the statements of a body in SQL, without comments at their ends. `RETURN …` becomes a query.
pub fn body_statements(definition: &RoutineDefinition) -> Result<Vec<String>, Error> {
    Ok(marked_statements(definition)?.into_iter().map(|(sql, _)| sql).collect())
}

/// Like [`body_statements`], with true for each query that stands for `RETURN …`.
pub fn marked_statements(definition: &RoutineDefinition) -> Result<Vec<(String, bool)>, Error> {
    let mut text = definition.body.as_str();
    if definition.has_standard_body
        && let [first, atomic, .., end] = tokens_of(text)?.as_slice()
        && is_word(&first.token, "begin")
    {
        let bytes = offset(text, atomic.span.end)..offset(text, end.span.start);
        text = text.get(bytes).expect("tokens do not overlap");
    }
    let statements = split(text).into_iter().map(|statement| {
        let statement = statement.split_at(end_of_statement(statement)?).0.trim_start();
        Ok(match tokens_of(statement)?.first() {
            Some(first) if definition.has_standard_body && is_word(&first.token, "return") => {
                let (_, value) = statement.split_at(offset(statement, first.span.end));
                (format!("{SELECT}{}", value.trim_start()), true)
            }
            _ => (statement.to_owned(), false),
        })
    });
    statements.collect()
}

/// Returns a standard body with these statements, in the form that `old` has.
pub fn join_statements(old: &RoutineDefinition, statements: &[String]) -> Result<String, Error> {
    let texts = statements.iter().zip(marked_statements(old)?).map(|(sql, (_, is_return))| {
        sql.strip_prefix(SELECT)
            .filter(|_| is_return)
            .map_or_else(|| sql.clone(), |value| format!("RETURN {value}"))
    });
    if old.body.starts_with(['r', 'R']) {
        return Ok(texts.collect());
    }
    Ok(texts.fold("BEGIN ATOMIC\n".to_owned(), |body, sql| body + " " + &sql + ";\n") + "END")
}

/// Returns the calls in a stored text that name a schema, as those of users' routines do.
pub fn called_names(text: &str) -> Result<Vec<CalledName>, Error> {
    let mut tokens = tokens_of(text)?;
    tokens.insert(0, TokenWithSpan::new_eof());
    let calls = tokens.array_windows().filter_map(|[before, schema, period, name, open]| {
        let is_call = period.token == Token::Period
            && open.token == Token::LParen
            && !is_word(&before.token, "into");
        let span = is_call.then(|| schema.span.union(&name.span))?;
        Some(CalledName { span, schema: name_of(schema)?, name: name_of(name)? })
    });
    Ok(calls.collect())
}

/// Returns the places at which a standard body names a type. No relation can have the same schema and name.
pub fn type_spans(text: &str, schema: &str, name: &str) -> Result<Vec<Span>, Error> {
    let tokens = tokens_of(text)?;
    let spans = tokens.array_windows().filter_map(|[first, period, last]| {
        let is_named = name_of(first)? == schema && name_of(last)? == name;
        (is_named && period.token == Token::Period).then(|| first.span.union(&last.span))
    });
    Ok(spans.collect())
}

/// Returns the places at which the old name of a routine stands before a parameter. Refuses a body in which that name, or the new
/// one, may also mean a table.
pub fn prefix_spans(
    text: &str,
    definition: &RoutineDefinition,
    [old, new]: [&str; 2],
) -> Result<Vec<Span>, Error> {
    let mut tokens = tokens_of(text)?;
    tokens.extend([TokenWithSpan::new_eof(), TokenWithSpan::new_eof()]);
    let mut spans = Vec::new();
    let mut has_other_use = false;
    for [word, next, last] in tokens.array_windows() {
        let Some(name) = name_of(word).filter(|name| name == old || name == new) else { continue };
        let is_parameter =
            name_of(last).is_some_and(|last| definition.inputs().any(|own| own.name == last));
        match next.token {
            Token::Period if is_parameter && name == old => spans.push(word.span),
            Token::LParen => {}
            _ => has_other_use = true,
        }
    }
    match has_other_use && !spans.is_empty() {
        true => Err(Error::unsupported(
            "renaming a routine whose body also has the name for something else",
        )),
        false => Ok(spans),
    }
}

/// Returns true if a text has this name, or a `*` for all columns.
pub fn may_read_column(text: &str, column: &str) -> Result<bool, Error> {
    Ok(tokens_of(text)?.array_windows().any(|[before, token]| {
        let begins_item = matches!(before.token, Token::Period | Token::Comma | Token::RParen)
            || ["select", "distinct", "all", "returning"]
                .iter()
                .any(|word| is_word(&before.token, word));
        (begins_item && token.token == Token::Mul)
            || name_of(token).is_some_and(|name| name == column)
    }))
}

fn tokens_of(text: &str) -> Result<Vec<TokenWithSpan>, Error> {
    let mut tokens = Vec::new();
    lex(text, &mut tokens)?;
    Ok(tokens)
}
