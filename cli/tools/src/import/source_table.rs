//! A table of the source: its definition for the target, and its division into pieces.

use chrono::NaiveDateTime;
use hypertide_sql::functions::quote_literal;
use serde::Deserialize;

use super::steps::{Stage, Step};

/// A table with rows to copy. All names are SQL.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct SourceTable {
    pub(super) oid: u32,
    pub(super) name: String,
    /// The item of FROM that has its rows at the source.
    pub(super) relation: String,
    pub(super) columns: Vec<SourceColumn>,
    pub(super) bytes: u64,
    pages: u64,
    /// A column without NULLs, and ascending values at which it can be cut.
    pub(super) key: Option<String>,
    pub(super) bounds: Vec<String>,
    #[serde(skip)]
    pub(super) is_hypertable: bool,
    /// True if its rows are on data nodes of TimescaleDB, which the snapshot does not reach.
    #[serde(skip)]
    pub(super) is_distributed: bool,
    /// The view whose rows it holds until the target has that view.
    #[serde(skip)]
    pub(super) view: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct SourceColumn {
    pub(super) name: String,
    pub(super) sql_type: String,
    is_required: bool,
    pub(super) generated: Option<String>,
}

impl SourceTable {
    /// Returns the name by which the user knows these rows.
    pub(super) fn source_name(&self) -> &str {
        self.view.as_deref().unwrap_or(&self.name)
    }

    /// Returns the step that creates the table, without anything that could reject or change a row.
    pub(super) fn creation(&self) -> Step {
        let statement = |generates: bool| {
            let columns = self.columns.iter().map(|column| {
                let generated = column.generated.as_ref().filter(|_| generates);
                let generated =
                    generated.map(|text| format!(" GENERATED ALWAYS AS ({text}) STORED"));
                let required = if column.is_required { " NOT NULL" } else { "" };
                format!(
                    "{} {}{}{required}",
                    column.name,
                    column.sql_type,
                    generated.unwrap_or_default()
                )
            });
            format!("CREATE TABLE {} ({})", self.name, columns.collect::<Vec<_>>().join(", "))
        };
        let kind = if self.view.is_some() { "copy of" } else { "table" };
        let mut step = Step::new(
            Stage::Tables,
            format!("{kind} {}", self.source_name()),
            None,
            statement(true),
        );
        if self.columns.iter().any(|column| column.generated.is_some()) {
            step.fallbacks.push((statement(false), "its generated columns become ordinary ones"));
        }
        step
    }

    /// Returns ranges of which exactly one has each row, also after any change of the rows.
    pub(super) fn divide(&self, piece_bytes: u64) -> Vec<KeyRange> {
        let wanted = self.bytes.div_ceil(piece_bytes).max(1);
        let (column, mut bounds): (&str, Vec<String>) = match &self.key {
            Some(key) if self.is_hypertable => (key, self.bounds.clone()),
            Some(key) => {
                let stride = (self.bounds.len() as u64).div_ceil(wanted).max(1) as usize;
                (key, self.bounds.iter().step_by(stride).skip(1).cloned().collect())
            }
            None => {
                let pages = (0..self.pages).step_by(self.pages.div_ceil(wanted).max(1) as usize);
                (PAGE_COLUMN, pages.skip(1).map(|page| format!("({page},0)")).collect())
            }
        };
        bounds.dedup();
        let starts = [None].into_iter().chain(bounds.iter().cloned().map(Some));
        let ends = bounds.iter().cloned().map(Some).chain([None]);
        starts
            .zip(ends)
            .map(|(start, end)| KeyRange { column: Some(column.to_owned()), start, end })
            .collect()
    }
}

/// Values of a column from `start` up to, but without `end`, as the servers print them.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct KeyRange {
    pub(super) column: Option<String>,
    pub(super) start: Option<String>,
    pub(super) end: Option<String>,
}

impl KeyRange {
    pub(super) fn to_condition(&self) -> String {
        let compare = |operator, bound: &Option<String>| {
            Some(format!("{} {operator} {}", self.column.as_ref()?, quote_literal(bound.as_ref()?)))
        };
        match (compare(">=", &self.start), compare("<", &self.end)) {
            (Some(start), Some(end)) => format!("{start} AND {end}"),
            (start, end) => start.or(end).unwrap_or_else(|| ALL_ROWS.to_owned()),
        }
    }

    pub(super) fn to_span(&self) -> KeySpan {
        let position = |bound: &Option<String>| {
            let text = bound.as_deref()?.trim_end_matches("+00");
            let time =
                |text: &str| NaiveDateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S%.f").ok();
            let time = time(text).or_else(|| time(&format!("{text} 00:00:00")));
            time.map(|time| time.and_utc().timestamp_micros()).or_else(|| text.parse().ok())
        };
        // The last chunk includes its end.
        KeySpan {
            start: position(&self.start),
            end: position(&self.end).filter(|end| *end < i64::MAX),
        }
    }
}

/// A range as integers or microseconds. Any other bound, such as a page or `infinity`, leaves it open at that side.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KeySpan {
    pub(super) start: Option<i64>,
    end: Option<i64>,
}

impl KeySpan {
    pub(super) fn overlaps(self, other: Self) -> bool {
        [self.start.zip(other.end), other.start.zip(self.end)]
            .into_iter()
            .flatten()
            .all(|(start, end)| start < end)
    }
}

const PAGE_COLUMN: &str = "ctid";
/// The condition of a table in one piece.
pub(super) const ALL_ROWS: &str = "true";

/// Returns the narrowest condition by which the target can find the rows of a piece. It knows nothing of the source's pages.
pub(super) fn condition_at_target(condition: &str) -> &str {
    if condition.split(' ').next() == Some(PAGE_COLUMN) { ALL_ROWS } else { condition }
}
