//! The texts that an import prints before it starts and at its end.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_client::format::count;

use super::{
    checksum::RowChecksum, progress_tables::Piece, source_view::SourceView, steps::Remark,
};

/// The starts of the labels that are counted.
const KINDS: [&str; 13] = [
    "schema",
    "type",
    "table",
    "hypertable",
    "sequence",
    "constraint",
    "view",
    "materialized view",
    "function",
    "procedure",
    "trigger",
    "job",
    "role",
];

/// Counts the objects among the labels of steps.
pub(super) fn count_objects(labels: &BTreeSet<String>) -> String {
    let counts = KINDS.into_iter().filter_map(|kind| {
        let number = labels.iter().filter(|label| label.starts_with(kind)).count();
        (number > 0).then(|| count(number as u64, kind))
    });
    counts.collect::<Vec<_>>().join(", ")
}

pub(super) fn list_remarks(remarks: &[Remark]) -> String {
    let mut lines = Vec::new();
    for (is_left_out, title) in
        [(true, "cannot be carried over:"), (false, "carried over with a change:")]
    {
        let mut listed =
            remarks.iter().filter(|remark| remark.is_left_out == is_left_out).peekable();
        lines.extend(listed.peek().map(|_| title.to_owned()));
        lines.extend(listed.map(Remark::to_string));
    }
    if lines.is_empty() { "everything can be carried over".to_owned() } else { lines.join("\n") }
}

/// Prints the checksum of each table; returns the number of all rows.
pub(super) fn print_checksums(pieces: &[Piece], views: &[SourceView]) -> u64 {
    let mut tables = BTreeMap::<&str, RowChecksum>::new();
    for piece in pieces.iter().filter(|piece| views.iter().all(|view| view.copy != piece.table)) {
        *tables.entry(&piece.table).or_default() += piece.copied.expect("all pieces are copied");
    }
    say!("equal at the source and the target:");
    for (table, checksum) in &tables {
        say!("  {}: {checksum}", hypertide_client::output::escape_to_one_line(table));
    }
    tables.values().map(|checksum| checksum.rows).sum()
}
