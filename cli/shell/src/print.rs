//! Prints results in the layouts of psql, and as JSON.

mod aligned;

use std::{borrow::Cow, io::Write};

use hypertide_client::format::Object;
use serde_json::Value;

use super::result_set::ResultSet;

/// The arrangement of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    Aligned,
    Unaligned,
    Csv,
    Json,
}

/// Options for printing results.
#[derive(Clone, Debug)]
pub(super) struct PrintOptions {
    pub(super) layout: Layout,
    /// True for a line per value; `None` if that applies to results that are wider than the terminal.
    pub(super) is_expanded: Option<bool>,
    pub(super) tuples_only: bool,
    /// True if command tags and confirmations are left out.
    pub(super) is_quiet: bool,
    /// The text of NULL.
    pub(super) null: String,
}

impl PrintOptions {
    /// Prints a result.
    pub(super) fn print(
        &self,
        result: &mut ResultSet,
        screen_width: Option<usize>,
        out: &mut dyn Write,
    ) -> anyhow::Result<()> {
        match self.layout {
            Layout::Aligned => aligned::print(result, self, screen_width, out),
            Layout::Unaligned | Layout::Csv => self.print_separated(result, out),
            Layout::Json => print_json(result, out),
        }
    }

    fn print_separated(&self, result: &mut ResultSet, out: &mut dyn Write) -> anyhow::Result<()> {
        let is_csv = self.layout == Layout::Csv;
        let separator = if is_csv { "," } else { "|" };
        let is_expanded = self.is_expanded == Some(true) && result.footers.is_none();
        let has_frame = !is_csv && !self.tuples_only;
        let names: Vec<String> = result
            .columns
            .iter()
            .map(|column| self.field(Some(&column.name)).into_owned())
            .collect();
        if let Some(title) = result.title.as_ref().filter(|_| has_frame) {
            writeln!(out, "{title}")?;
        }
        if !self.tuples_only && !is_expanded {
            writeln!(out, "{}", names.join(separator))?;
        }
        let mut is_first = true;
        result.for_each(|row| {
            let fields: Vec<_> = row.iter().map(|value| self.field(value.as_deref())).collect();
            if !is_expanded {
                return Ok(writeln!(out, "{}", fields.join(separator))?);
            }
            if !std::mem::take(&mut is_first) && !is_csv {
                writeln!(out)?;
            }
            Ok(names
                .iter()
                .zip(fields)
                .try_for_each(|(name, field)| writeln!(out, "{name}{separator}{field}"))?)
        })?;
        if has_frame && !is_expanded {
            footers_of(result).iter().try_for_each(|line| writeln!(out, "{line}"))?;
        }
        Ok(())
    }

    /// Quotes a value of CSV as COPY reads it: an empty text differs from NULL.
    fn field<'a>(&'a self, value: Option<&'a str>) -> Cow<'a, str> {
        let text = value.unwrap_or(&self.null);
        let is_special = || {
            matches!(value, Some("" | "\\."))
                || b",\"\r\n".iter().any(|byte| text.as_bytes().contains(byte))
        };
        match self.layout == Layout::Csv && is_special() {
            true => format!("\"{}\"", text.replace('"', "\"\"")).into(),
            false => text.into(),
        }
    }
}

fn footers_of(result: &ResultSet) -> Vec<String> {
    let noun = if result.row_count == 1 { "row" } else { "rows" };
    result.footers.clone().unwrap_or_else(|| vec![format!("({} {noun})", result.row_count)])
}

/// Writes an array with one object per line, keys in the order of the columns. Values without a JSON type become text.
fn print_json(result: &mut ResultSet, out: &mut dyn Write) -> anyhow::Result<()> {
    let columns = result.columns.clone();
    let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    let mut separator = "";
    write!(out, "[")?;
    result.for_each(|row| {
        let values = row.iter().zip(&columns).map(|(value, column)| {
            let Some(text) = value else { return Value::Null };
            // A float that is not finite has no JSON form and stays text.
            let parsed = column.is_json_literal.then(|| serde_json::from_str(text).ok()).flatten();
            parsed.unwrap_or_else(|| Value::String(text.clone()))
        });
        let values: Vec<Value> = values.collect();
        write!(
            out,
            "{separator}{}",
            serde_json::to_string(&Object { names: &names, values: &values })?
        )?;
        separator = ",\n";
        Ok(())
    })?;
    Ok(writeln!(out, "]")?)
}
