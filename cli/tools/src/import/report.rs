//! The texts that an import prints before it starts and at its end.

use std::collections::{BTreeMap, BTreeSet};

use hypertide_client::{format::count, output::escape_to_one_line};

use super::{
    checksum::RowChecksum,
    progress_tables::Piece,
    source_table::{ALL_ROWS, KeyRange},
    source_view::SourceView,
    steps::Remark,
};

/// The starts of the labels that are counted.
const KINDS: [&str; 14] = [
    "schema",
    "type",
    "table",
    "hypertable",
    "sequence",
    "constraint",
    "view",
    "materialized view",
    "function",
    "aggregate",
    "procedure",
    "trigger",
    "job",
    "role",
];

/// The finding about a piece that was copied before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SourceVerdict {
    /// The statistics show no write.
    Trusted,
    /// The visibility maps are the same, and cover all pages.
    ProvenByMaps,
    /// The row versions are the same.
    Proven,
    /// The rows were read, and have the same checksum.
    Equal,
    Changed,
}

pub(super) struct CheckedPiece {
    /// Name of the table or view at the source.
    pub(super) name: String,
    pub(super) piece: Piece,
    pub(super) verdict: SourceVerdict,
}

/// Prints the findings at the source, after the changed `pieces` were removed.
pub(super) fn print_checks(checked: &[CheckedPiece], pieces: &[Piece]) {
    let titles = [
        (SourceVerdict::Trusted, "not compared"),
        (SourceVerdict::ProvenByMaps, "proven unchanged without a scan"),
        (SourceVerdict::Proven, "proven unchanged"),
        (SourceVerdict::Equal, "read and found equal"),
        (SourceVerdict::Changed, "changed"),
    ];
    let counts = titles.into_iter().filter_map(|(verdict, title)| {
        let number = checked.iter().filter(|checked| checked.verdict == verdict).count();
        (number > 0).then(|| format!("{} {title}", count(number as u64, "piece")))
    });
    say!("at the source: {}", counts.collect::<Vec<_>>().join(", "));
    let kept = pieces.iter().filter(|piece| piece.copied.is_some()).count();
    say!("keeping {kept} of {}", count(checked.len() as u64, "copied piece"));
}

/// Lists the rows for which only the statistics vouch, with neighbouring pieces as one range.
pub(super) fn list_uncompared<'a>(
    checked: impl Iterator<Item = &'a CheckedPiece>,
) -> Option<String> {
    let trusted = checked.filter(|checked| checked.verdict == SourceVerdict::Trusted);
    let sorted: BTreeMap<_, _> =
        trusted.map(|one| ((&one.name, one.piece.id), &one.piece.range)).collect();
    let mut ranges: Vec<(&String, KeyRange)> = Vec::new();
    for ((name, _), range) in sorted {
        match ranges.last_mut().filter(|(table, last)| *table == name && last.end == range.start) {
            Some((_, last)) => last.end.clone_from(&range.end),
            None => ranges.push((name, range.clone())),
        }
    }
    let lines: Vec<String> =
        ranges.iter().map(|(name, range)| name_rows(name, &range.to_condition())).collect();
    let title =
        "NOT COMPARED with the source, whose statistics show no write since an earlier run:";
    (!lines.is_empty()).then(|| format!("{title}\n  {}", lines.join("\n  ")))
}

pub(super) fn name_rows(table: &str, condition: &str) -> String {
    match condition {
        ALL_ROWS => escape_to_one_line(table),
        _ => escape_to_one_line(&format!("{table} where {condition}")),
    }
}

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
pub(super) fn print_checksums(
    pieces: &[Piece],
    views: &[SourceView],
    uncompared: Option<&str>,
) -> u64 {
    let mut tables = BTreeMap::<&str, RowChecksum>::new();
    for piece in pieces.iter().filter(|piece| views.iter().all(|view| view.copy != piece.table)) {
        *tables.entry(&piece.table).or_default() += piece.copied.expect("all pieces are copied");
    }
    say!(
        "equal at the source and the target{}:",
        if uncompared.is_some() { ", as far as compared" } else { "" }
    );
    for (table, checksum) in &tables {
        say!("  {}: {checksum}", escape_to_one_line(table));
    }
    if let Some(list) = uncompared {
        say!("{list}");
    }
    tables.values().map(|checksum| checksum.rows).sum()
}
