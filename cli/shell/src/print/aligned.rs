//! psql's aligned tables and expanded records. A `+` ends each line of a value that has a further one.

use std::{
    borrow::Cow,
    io::{self, Write},
};

use hypertide_client::output::escape_controls;
use unicode_width::UnicodeWidthStr;

use super::{PrintOptions, footers_of};
use crate::result_set::ResultSet;

const TAB_WIDTH: usize = 8;

/// Measures a result, and prints it.
pub(super) fn print(
    result: &mut ResultSet,
    options: &PrintOptions,
    screen_width: Option<usize>,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let names: Vec<String> =
        result.columns.iter().map(|column| shown(&column.name).into_owned()).collect();
    let mut widths = vec![0; names.len()];
    result.for_each(|row| {
        for (width, cell) in widths.iter_mut().zip(cells_of(row, options)) {
            *width = widest_line(&cell).max(*width);
        }
        Ok(())
    })?;
    let value_width = widths.iter().copied().fold(0, usize::max);
    for (width, name) in widths.iter_mut().zip(&names) {
        *width = widest_line(name).max(*width);
    }
    let total = widths.iter().map(|width| width + 3).sum::<usize>().saturating_sub(1);
    let is_too_wide = names.len() > 1 && screen_width.is_some_and(|screen| total > screen);
    let is_expanded = options.is_expanded.unwrap_or(is_too_wide) && result.footers.is_none();
    if let Some(title) = result.title.as_deref().filter(|_| !options.tuples_only).map(shown) {
        let indent = if is_expanded { 0 } else { total.saturating_sub(title.width()) / 2 };
        writeln!(out, "{}{title}", blanks(indent))?;
    }
    if is_expanded {
        print_records(result, options, &names, value_width, out)?;
    } else {
        if !options.tuples_only {
            print_header(&names, &widths, out)?;
        }
        let columns: Vec<_> =
            widths.into_iter().zip(result.columns.iter().map(|column| column.is_numeric)).collect();
        result.for_each(|row| Ok(print_row(&cells_of(row, options), &columns, out)?))?;
    }
    if !options.tuples_only && (!is_expanded || result.row_count == 0) {
        footers_of(result)
            .iter()
            .try_for_each(|line| writeln!(out, "{}", escape_controls(line)))?;
    }
    Ok(writeln!(out)?)
}

fn print_header(names: &[String], widths: &[usize], out: &mut dyn Write) -> io::Result<()> {
    for lines in side_by_side(names) {
        let cells = lines.iter().zip(widths).map(|(line, width)| {
            let spare = width - line.text.width();
            format!(
                " {}{}{}{}",
                blanks(spare / 2),
                line.text,
                blanks(spare.div_ceil(2)),
                line.mark()
            )
        });
        writeln!(out, "{}", cells.collect::<Vec<_>>().join("|"))?;
    }
    let rules: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
    writeln!(out, "-{}-", rules.join("-+-"))
}

/// Prints a row. `columns` has the width of each, and whether it is aligned to the right.
fn print_row(
    cells: &[Cow<'_, str>],
    columns: &[(usize, bool)],
    out: &mut dyn Write,
) -> io::Result<()> {
    for lines in side_by_side(cells) {
        let mut printed = String::new();
        for (at, (line, (width, is_numeric))) in lines.iter().zip(columns).enumerate() {
            let padding = blanks(width - line.text.width());
            let is_closed = at + 1 < columns.len() || line.continues;
            printed.push_str(if at == 0 { " " } else { "| " });
            if *is_numeric && line.exists {
                printed.extend([&padding, line.text]);
            } else {
                printed.extend([line.text, if is_closed { &padding } else { "" }]);
            }
            printed.extend(is_closed.then(|| line.mark()));
        }
        writeln!(out, "{printed}")?;
    }
    Ok(())
}

fn print_records(
    result: &mut ResultSet,
    options: &PrintOptions,
    names: &[String],
    value_width: usize,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let name_width = names.iter().map(|name| widest_line(name)).fold(0, usize::max);
    let rule = format!("{}-+-{}", "-".repeat(name_width), "-".repeat(value_width));
    let mut number = 0;
    result.for_each(|row| {
        number += 1;
        if !options.tuples_only {
            let label = format!("-[ RECORD {number} ]");
            writeln!(out, "{label}{}", rule.get(label.len()..).unwrap_or_default())?;
        } else if number > 1 {
            writeln!(out, "{rule}")?;
        }
        for (name, value) in names.iter().zip(cells_of(row, options)) {
            for lines in side_by_side(&[name.as_str(), &value]) {
                let [name, value] = lines.as_slice() else { unreachable!("there are two cells") };
                write!(
                    out,
                    "{}{}{}|",
                    name.text,
                    blanks(name_width - name.text.width()),
                    name.mark()
                )?;
                match (value.exists, value.continues) {
                    (false, _) => writeln!(out)?,
                    (true, false) => writeln!(out, " {}", value.text)?,
                    (true, true) => writeln!(
                        out,
                        " {}{}+",
                        value.text,
                        blanks(value_width - value.text.width())
                    )?,
                }
            }
        }
        Ok(())
    })
}

/// The part of a cell in one line of the output.
struct CellLine<'a> {
    text: &'a str,
    /// False below the cell's last line.
    exists: bool,
    continues: bool,
}

impl CellLine<'_> {
    const fn mark(&self) -> char {
        if self.continues { '+' } else { ' ' }
    }
}

/// Returns the first lines of all cells, then the second ones, and so on.
fn side_by_side<T: AsRef<str>>(cells: &[T]) -> impl Iterator<Item = Vec<CellLine<'_>>> {
    let mut cells: Vec<_> = cells.iter().map(|cell| cell.as_ref().split('\n').peekable()).collect();
    std::iter::from_fn(move || {
        let lines = cells.iter_mut().map(|cell| {
            let text = cell.next();
            CellLine {
                text: text.unwrap_or_default(),
                exists: text.is_some(),
                continues: cell.peek().is_some(),
            }
        });
        Some(lines.collect::<Vec<_>>()).filter(|lines| lines.iter().any(|line| line.exists))
    })
}

fn cells_of<'a>(row: &'a [Option<String>], options: &'a PrintOptions) -> Vec<Cow<'a, str>> {
    row.iter().map(|value| shown(value.as_deref().unwrap_or(&options.null))).collect()
}

/// Escapes control characters, and replaces tabs by blanks.
fn shown(text: &str) -> Cow<'_, str> {
    if !text.contains(char::is_control) {
        return text.into();
    }
    let mut shown = String::new();
    for part in escape_controls(text).split_inclusive(['\t', '\n']) {
        match part.strip_suffix('\t') {
            Some(before) => shown.extend([before, &blanks(TAB_WIDTH - before.width() % TAB_WIDTH)]),
            None => shown.push_str(part),
        }
    }
    shown.into()
}

fn widest_line(text: &str) -> usize {
    text.split('\n').map(UnicodeWidthStr::width).fold(0, usize::max)
}

/// Returns padding. That of format strings ends at 65,535 characters.
fn blanks(count: usize) -> String {
    " ".repeat(count)
}
