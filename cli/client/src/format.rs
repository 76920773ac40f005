//! Listings as a table, as JSON or as CSV.

use std::io::{self, Write};

use clap::ValueEnum;
use comfy_table::{
    CellAlignment, ContentArrangement, ContentLineStyle, LineStyle, Table, TableStyle,
};
use indicatif::{HumanBytes, HumanCount};
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::output::escape_to_one_line;

/// Output format of a listing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Aligned columns.
    #[default]
    Table,
    /// One JSON array of objects.
    Json,
    /// Comma-separated values with a header.
    Csv,
}

/// A listing: named columns, and rows with one value per column.
#[derive(Clone, Debug)]
pub struct Listing {
    columns: Vec<&'static str>,
    rows: Vec<Vec<Value>>,
    /// For each row, the id by which logs name it. Only the table shows it, because programs rely on their columns.
    ids: Vec<String>,
}

impl Listing {
    /// Creates an empty listing with these columns.
    pub fn new(columns: &[&'static str]) -> Self {
        Self { columns: columns.to_vec(), rows: Vec::new(), ids: Vec::new() }
    }

    /// Adds a row, which must have one value per column.
    pub fn push(&mut self, row: Vec<Value>) {
        hypertide_proto::self_check_eq!(
            row.len(),
            self.columns.len(),
            "a row has one value per column"
        );
        self.rows.push(row);
    }

    /// Adds a row with the id by which logs name it. Either all rows have one, or none.
    pub fn push_with_id(&mut self, row: Vec<Value>, id: String) {
        self.push(row);
        self.ids.push(id);
    }

    /// Writes the listing to standard output.
    pub fn print(&self, format: Format) -> anyhow::Result<()> {
        let mut out = io::stdout().lock();
        match format {
            Format::Table => writeln!(out, "{}", self.table().trim_fmt())?,
            Format::Json => writeln!(out, "{}", serde_json::to_string(self)?)?,
            Format::Csv => self.write_csv(&mut out)?,
        }
        Ok(())
    }

    fn table(&self) -> Table {
        let mut table = plain_table();
        table.set_header(self.columns.iter().copied().chain(self.ids.first().map(|_| "id")));
        for (at, row) in self.rows.iter().enumerate() {
            let cells = self.columns.iter().zip(row).map(|(column, value)| {
                match (*column, value.as_u64()) {
                    ("bytes", Some(bytes)) => HumanBytes(bytes).to_string(),
                    ("rows", Some(rows)) => HumanCount(rows).to_string(),
                    _ => escape_to_one_line(&text(value)),
                }
            });
            table.add_row(cells.chain(self.ids.get(at).cloned()));
        }
        for (at, column) in table.column_iter_mut().enumerate() {
            let numeric = self.rows.iter().any(|row| row.get(at).is_some_and(Value::is_number));
            if numeric {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table
    }

    fn write_csv(&self, out: &mut impl Write) -> anyhow::Result<()> {
        let mut writer = csv::Writer::from_writer(out);
        writer.write_record(&self.columns)?;
        for row in &self.rows {
            writer.write_record(row.iter().map(text))?;
        }
        writer.flush()?;
        Ok(())
    }
}

/// One array of objects, each with its keys in the order of the columns.
impl Serialize for Listing {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let names = self.columns.as_slice();
        serializer.collect_seq(self.rows.iter().map(|values| Object { names, values }))
    }
}

/// A JSON object with its keys in the order of `names`.
#[derive(Debug)]
pub struct Object<'a, N> {
    /// Keys.
    pub names: &'a [N],
    /// One value per key.
    pub values: &'a [Value],
}

impl<N: Serialize> Serialize for Object<'_, N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.names.iter().zip(self.values))
    }
}

/// The style of psql: a line below the header, and bars between columns.
const PSQL_STYLE: TableStyle = TableStyle::new()
    .header_lines(ContentLineStyle::none().junction('|'))
    .header_separator(LineStyle::none().fill('-').junction('+'))
    .content_lines(ContentLineStyle::none().junction('|'));

/// Creates an empty table in the style of psql.
pub(crate) fn plain_table() -> Table {
    let mut table = Table::new();
    table.load_style(PSQL_STYLE);
    table.set_content_arrangement(ContentArrangement::Disabled);
    table
}

/// Formats a number of things for people: `1 table`, `2,000 tables`.
pub fn count(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", HumanCount(number), if number == 1 { "" } else { "s" })
}

/// Formats a value as JSON does, but texts without quotes and null as an empty text.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing() -> Listing {
        let mut listing = Listing::new(&["name", "chunks", "nodes"]);
        listing.push(vec!["a, b".into(), 7.into(), Value::Array(vec!["d1".into(), "d2".into()])]);
        listing.push(vec!["c".into(), Value::Null, Value::Array(vec![])]);
        listing
    }

    #[test]
    fn csv_quotes_what_holds_commas() {
        let mut out = Vec::new();
        listing().write_csv(&mut out).expect("it is memory");
        let text = String::from_utf8(out).expect("it is text");
        assert_eq!(text, "name,chunks,nodes\n\"a, b\",7,\"d1,d2\"\nc,,\n");
    }

    #[test]
    fn json_keeps_types_and_order() {
        let json = serde_json::to_string(&listing()).expect("it is plain");
        let expected = r#"[{"name":"a, b","chunks":7,"nodes":["d1","d2"]},{"name":"c","chunks":null,"nodes":[]}]"#;
        assert_eq!(json, expected);
    }

    #[test]
    fn the_table_has_every_cell() {
        let table = listing().table().to_string();
        assert!(table.contains("a, b") && table.contains("d1,d2") && table.contains("name"));
    }
}
