//! The options of EXPLAIN, and the statement that it explains.

use sqlparser::ast::{Statement as Ast, UtilityOption};

use super::{
    Statement,
    properties::StatementEffect,
    row_change::{first_change, query_or_change},
};
use crate::{Error, parser::locking_clause::first_lock, pg_types::boolean::parse_bool};

/// Options of EXPLAIN.
#[derive(Clone, Copy, Debug)]
pub struct ExplainOptions {
    /// True to run the statement.
    pub analyze: bool,
    /// True to show the executor's own operators.
    pub verbose: bool,
    /// True to show the estimated rows of each step.
    pub costs: bool,
    /// True to show the time of each step that has run.
    pub timing: bool,
    /// True to add the times of planning and execution.
    pub summary: bool,
    /// Format of the result.
    pub format: ExplainFormat,
}

/// Format of the result of EXPLAIN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainFormat {
    /// A row for each line.
    Text,
    /// One JSON document.
    Json,
    /// One XML document.
    Xml,
}

impl ExplainOptions {
    /// Reads the options; `None` for another statement.
    pub fn of(ast: &Ast) -> Result<Option<Self>, Error> {
        let Ast::Explain { analyze, verbose, format, options, .. } = ast else { return Ok(None) };
        if let Some(format) = format {
            return Err(Error::unsupported(format_args!("EXPLAIN in format {format}")));
        }
        let format = ExplainFormat::Text;
        let mut read = Self {
            analyze: *analyze,
            verbose: *verbose,
            costs: true,
            timing: true,
            summary: false,
            format,
        };
        let mut summary = None;
        for UtilityOption { name, arg } in options.iter().flatten() {
            let value = arg.as_ref().map(|value| value.to_string().to_ascii_lowercase());
            let value = value.as_deref().map(|value| value.trim_matches('\''));
            let on = value.is_none_or(|value| parse_bool(value).unwrap_or(true));
            match name.value.to_ascii_lowercase().as_str() {
                "analyze" => read.analyze = on,
                "verbose" => read.verbose = on,
                "timing" => read.timing = on,
                "summary" => summary = Some(on),
                "costs" => read.costs = on,
                "buffers" | "settings" | "wal" => {}
                "format" => read.format = ExplainFormat::parse(value.unwrap_or_default())?,
                other => {
                    let message = format_args!("unrecognized EXPLAIN option \"{other}\"");
                    return Err(Error::of("42601", message));
                }
            }
        }
        Ok(Some(Self { summary: summary.unwrap_or(read.analyze && !read.verbose), ..read }))
    }
}

impl ExplainFormat {
    fn parse(name: &str) -> Result<Self, Error> {
        match name {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            "xml" => Ok(Self::Xml),
            other => Err(Error::unsupported(format_args!("EXPLAIN in format \"{other}\""))),
        }
    }
}

/// Returns the statement of an EXPLAIN if it changes or locks rows.
#[must_use]
pub fn explained_change(ast: &Ast) -> Option<Statement> {
    let Ast::Explain { statement, .. } = ast else { return None };
    let changes = first_change(statement).is_some() || first_lock(statement).is_some();
    changes.then(|| query_or_change(statement.clone()))
}

/// Returns the effect of an EXPLAIN: with ANALYZE, that of its statement.
pub(super) fn effect_of(ast: &Ast) -> StatementEffect {
    let runs = matches!(ExplainOptions::of(ast), Ok(Some(options)) if options.analyze);
    let change = runs.then(|| explained_change(ast)).flatten();
    change.map_or(StatementEffect::Reads, |change| change.properties().effect)
}
