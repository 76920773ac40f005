//! Parses the SQL in a body, and finds the names in it that variables have.

use std::{
    collections::BTreeSet,
    ops::{ControlFlow, Range},
    sync::Arc,
};

use sqlparser::{
    ast::{self, Expr, SetExpr},
    tokenizer::{Location, Token},
};

use super::{
    BodyParser,
    body_tokens::BodyTokens,
    check_nested, invalid_syntax,
    tree::{EmbeddedSql, Sql, VariablePath, VariableUse},
};
use crate::{
    Error, ErrorCause,
    parser::{
        Statement, current_of, parse,
        role::without_password,
        tree_walk::{SyntaxTree, WalkStep, walk},
    },
};

/// A name that a variable has.
struct FoundName {
    start: Location,
    tokens: Range<usize>,
    names: Vec<String>,
    path: VariablePath,
}

impl BodyParser<'_> {
    /// Parses an expression up to one of the tokens `ends`.
    pub(super) fn parse_expression(&mut self, ends: &[&str]) -> Result<Sql, Error> {
        let tokens = self.tokens.take_until(ends)?;
        self.embed_expression(self.tokens.text_of(tokens))
    }

    /// Parses an expression if the token `first` announces one.
    pub(super) fn parse_clause(
        &mut self,
        first: &str,
        ends: &[&str],
    ) -> Result<Option<Sql>, Error> {
        self.tokens.take(first).then(|| self.parse_expression(ends)).transpose()
    }

    pub(super) fn embed_expression(&mut self, written: &str) -> Result<Sql, Error> {
        let sql = self.embed(&format!("SELECT {written}"), Some(written))?;
        match sql.statement.properties().returns_rows
            || matches!(*sql.statement, Statement::Unsupported(_))
        {
            true => Ok(sql),
            false => Err(invalid_syntax("syntax error at or near \"INTO\"")),
        }
    }

    /// Parses the statement that consists of `prefix` and the tokens outside of `gap`.
    pub(super) fn embed_statement(
        &mut self,
        prefix: &str,
        tokens: Range<usize>,
        gap: Range<usize>,
    ) -> Result<Sql, Error> {
        let gap = if gap.is_empty() { tokens.end..tokens.end } else { gap };
        let before = self.tokens.text_of(tokens.start..gap.start);
        let after = self.tokens.text_of(gap.end..tokens.end);
        self.embed(format!("{prefix}{before} {after}").trim_end(), None)
    }

    /// Adds a statement that fails with this error when it runs.
    pub(super) fn embed_refusal(&mut self, error: Error) -> Sql {
        let error = Error { position: None, cause: Some(ErrorCause::MissingFeature), ..error };
        let sql = Arc::new(EmbeddedSql {
            id: self.program.embedded.len(),
            line: self.tokens.last_line(),
            written: String::new(),
            is_expression: false,
            with_parameters: None,
            text: "".into(),
            statement: Arc::new(Statement::Unsupported(Box::new(error))),
            inputs: Vec::new(),
            uses: Vec::new(),
            is_only_input: false,
        });
        self.program.embedded.push(Arc::clone(&sql));
        sql
    }

    fn embed(&mut self, original: &str, expression: Option<&str>) -> Result<Sql, Error> {
        match self.embed_supported(original, expression) {
            Err(error) if matches!(error.state.0, "0A000" | "25001") => {
                Ok(self.embed_refusal(error))
            }
            embedded => embedded,
        }
    }

    fn embed_supported(&mut self, original: &str, expression: Option<&str>) -> Result<Sql, Error> {
        // The parser takes `$1.field` only as a name.
        let mut statement = parse(original, self.header.has_effects).or_else(|error| {
            self.quote_parameters(original)
                .and_then(|text| parse(&text, self.header.has_effects))
                .map_err(|_| error)
        })?;
        check_nested(&statement)?;
        self.program.changes_cursor_rows |=
            matches!(&statement, Statement::Change(own) if current_of(&own.tree).is_some());
        let has_variables = takes_parameters(&statement);
        let text = if has_variables {
            self.shift_trigger_arguments(self.quote_parameters(original)?)?
        } else {
            original.to_owned()
        };
        if text != original {
            statement = parse(&text, self.header.has_effects)?;
        }
        let tokens = BodyTokens::of(&text)?;
        let mut found = if has_variables { self.find_names(&tokens) } else { Vec::new() };
        let is_listed = keep_listed_names(&statement, &tokens, &mut found);
        let is_only_input =
            expression.is_some() && found.iter().any(|name| name.tokens == (1..tokens.all.len()));
        let mut inputs = Vec::new();
        let mut uses = Vec::new();
        let mut parameters = Vec::new();
        for FoundName { start, tokens: own, names, path } in found {
            let input = inputs.iter().position(|known| *known == path).unwrap_or(inputs.len());
            inputs.extend((input == inputs.len()).then_some(path));
            uses.push(VariableUse { start, names, input });
            parameters.push((tokens.bytes_of(own), format!(" ${} ", input + 1)));
        }
        let hides_password = statement.properties().may_hold_password;
        let shown = |text: &str| {
            if hides_password { without_password(text).into_owned() } else { text.to_owned() }
        };
        let sql = Arc::new(EmbeddedSql {
            id: self.program.embedded.len(),
            line: self.tokens.last_line(),
            written: shown(expression.unwrap_or(original)),
            is_expression: expression.is_some(),
            with_parameters: is_listed.then(|| replace_parts(&text, parameters)),
            text: shown(&text).into(),
            statement: Arc::new(statement),
            inputs,
            uses,
            is_only_input,
        });
        self.program.embedded.push(Arc::clone(&sql));
        Ok(sql)
    }

    /// Makes names of `$1`, `$2` and so on, because the statement numbers its parameters differently than the routine.
    fn quote_parameters(&self, text: &str) -> Result<String, Error> {
        let mut parts = Vec::new();
        for placed in BodyTokens::of(text)?.all {
            let Token::Placeholder(name) = placed.token else { continue };
            if self.find_variable(std::slice::from_ref(&name)).is_none() {
                return Err(Error::of("42P02", format_args!("there is no parameter {name}")));
            }
            parts.push((placed.bytes, format!("\"{name}\"")));
        }
        Ok(replace_parts(text, parts))
    }

    /// Lets the subscripts and bounds of `TG_ARGV` begin at 0, although those of all arrays begin at 1.
    fn shift_trigger_arguments(&self, text: String) -> Result<String, Error> {
        let is_arguments = |name: &FoundName| {
            let given = self.header.variables.get(name.path.variable);
            given.is_some_and(|given| given.names == ["tg_argv"])
        };
        let mut tokens = BodyTokens::of(&text)?;
        let mut parts = Vec::new();
        let mut surround = |bytes: Range<usize>, after: &str| {
            parts.extend([
                (bytes.start..bytes.start, "((".to_owned()),
                (bytes.end..bytes.end, after.to_owned()),
            ]);
        };
        for FoundName { tokens: name, .. } in
            self.find_names(&tokens).into_iter().filter(is_arguments)
        {
            tokens.at = name.end;
            let function = name.start.saturating_sub(2);
            if tokens.take("[") {
                while !tokens.take("]") {
                    if !tokens.take(":") {
                        let subscript = tokens.take_until(&["]", ":"])?;
                        surround(tokens.bytes_of(subscript), ") + 1)");
                    }
                }
            } else if tokens.is_at(function, "array_lower") || tokens.is_at(function, "array_upper")
            {
                let end = tokens.take_until(&[")"])?.end + 1;
                surround(tokens.bytes_of(function..end), ") - 1)");
            }
        }
        parts.sort_by_key(|(bytes, _)| bytes.start);
        Ok(replace_parts(&text, parts))
    }

    fn find_names(&self, tokens: &BodyTokens<'_>) -> Vec<FoundName> {
        let firsts =
            tokens.all.iter().enumerate().skip(1).filter(|(at, _)| !tokens.follows_period(*at));
        let found = firsts.filter_map(|(at, first)| {
            let names = tokens.names_at(at);
            let path = self.find_variable(&names)?;
            Some(FoundName {
                start: first.start,
                tokens: at..at + 2 * names.len() - 1,
                names,
                path,
            })
        });
        found.collect()
    }
}

/// Returns true for the statements in which variables have values.
const fn takes_parameters(statement: &Statement) -> bool {
    matches!(
        statement,
        Statement::Query(_)
            | Statement::Change(_)
            | Statement::Explain(_)
            | Statement::Call(_)
            | Statement::CreateTableAs(_)
    )
}

/// Returns true for an INSERT that reads variables only in VALUES, where no column can have their names. Keeps only these uses.
fn keep_listed_names(
    statement: &Statement,
    tokens: &BodyTokens<'_>,
    found: &mut Vec<FoundName>,
) -> bool {
    let Statement::Change(change) = statement else { return false };
    let ast::Statement::Insert(ast::Insert { source: Some(source), .. }) = &*change.tree else {
        return false;
    };
    let (SetExpr::Values(_), Some(listed), Some(all)) =
        (&*source.body, name_starts(source), name_starts(&change.tree))
    else {
        return false;
    };
    let is_listed = found.iter().all(|name| {
        !tokens.is_at(name.tokens.end, ".")
            && (listed.contains(&name.start) || !all.contains(&name.start))
    });
    if is_listed {
        found.retain(|name| {
            listed.contains(&name.start)
                && !["=>", ":="].iter().any(|sign| tokens.is_at(name.tokens.end, sign))
        });
    }
    is_listed
}

/// Returns the places of the names that are expressions; `None` if the tree has a SELECT.
fn name_starts(tree: &dyn SyntaxTree) -> Option<BTreeSet<Location>> {
    let mut starts = BTreeSet::new();
    let walked = walk(tree, |step| {
        match step {
            WalkStep::Select(_) => return ControlFlow::Break(()),
            WalkStep::Expr(Expr::Identifier(name)) => starts.extend([name.span.start]),
            WalkStep::Expr(Expr::CompoundIdentifier(names)) => {
                starts.extend(names.first().map(|name| name.span.start))
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
    walked.is_continue().then_some(starts)
}

/// Replaces ranges of bytes, which are in ascending order.
fn replace_parts(text: &str, parts: Vec<(Range<usize>, String)>) -> String {
    let mut result = String::with_capacity(text.len());
    let mut copied = 0;
    for (bytes, new) in parts {
        result.push_str(text.get(copied..bytes.start).expect("the parts are tokens of the text"));
        result.push_str(&new);
        copied = bytes.end;
    }
    result + text.split_at(copied).1
}
