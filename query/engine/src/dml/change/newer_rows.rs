//! Warnings for a statement that ran again after a wait, and so read a newer snapshot.
//!
//! PostgreSQL keeps its first snapshot, and reads only the changed rows of its target again. The results are certainly equal if the
//! statement reads nothing else, and finds no row that it had not found before. Otherwise it warns.

use std::collections::BTreeMap;

use hypertide_meta::catalog::{Catalog, Table};
use hypertide_proto::ids::TableId;
use hypertide_sql::binder::{
    statement::{Action, Part},
    tree::Relation,
};
use hypertide_write::writer::Writer;

use crate::session::Frame;

/// Warns before a part runs again, if it reads other rows than those of the targets that it has lost.
pub(super) fn check_reads(frame: &Frame, writer: &Writer, part: &mut Part) {
    let Some(lost) = writer.lost_attempts() else { return };
    let catalog = &frame.snapshot.image.catalog;
    let mut reads = BTreeMap::<TableId, i32>::new();
    part.queries_mut().iter().for_each(|query| count_scans(catalog, &query.relation, &mut reads));
    let mut targets = targets_of(frame, part);
    targets.retain(|target| lost.targets.contains(&target.id));
    // A changed row can have other partners, even in a table that has not changed.
    let is_joined = !targets.is_empty() && reads.values().sum::<i32>() > 1;
    let is_merge =
        matches!(part, Part::Change(change) if matches!(change.action, Action::Merge(_)));
    targets.iter().for_each(|target| *reads.entry(target.id).or_default() -= 1);
    let has_changed = |id| catalog.chunks_of(id).any(|chunk| chunk.last_csn > lost.snapshot);
    if is_joined || is_merge || reads.into_iter().any(|(id, count)| count > 0 && has_changed(id)) {
        warn(frame);
    }
}

/// Warns after a part has run again, if it calls a routine that reads the statement's snapshot.
pub(super) fn check_calls(frame: &Frame, writer: &Writer) {
    if writer.lost_attempts().is_some() && frame.link.calls_stable_routine() {
        warn(frame);
    }
}

/// Notes the `count` rows that an attempt has matched in a target. If it `is_done`, warns unless the first had matched them.
pub(super) fn compare_matches(
    frame: &Frame,
    writer: &mut Writer,
    table: &Table,
    count: u64,
    is_done: bool,
) {
    if !is_done {
        writer.note_matches(table, count);
    } else if writer.may_have_other_rows(table, count) {
        warn(frame);
    }
}

/// Returns the tables whose existing rows a part finds by a query, and then changes or locks.
pub(super) fn targets_of<'a>(frame: &'a Frame, part: &Part) -> Vec<&'a Table> {
    let targets = match part {
        Part::Change(change) if !matches!(change.action, Action::Insert(_)) => vec![&change.table],
        Part::Lock(query) => query.tables.iter().map(|locked| &locked.table).collect(),
        Part::Change(_) | Part::Query(_) => Vec::new(),
    };
    let catalog = &frame.snapshot.image.catalog;
    targets.into_iter().filter_map(|own| catalog.table_named(&own.schema, &own.name)).collect()
}

fn warn(frame: &Frame) {
    frame.warn("the statement ran again after a concurrent change, so it may have used rows that were committed while it waited".to_owned());
}

fn count_scans(catalog: &Catalog, relation: &Relation, reads: &mut BTreeMap<TableId, i32>) {
    if let Relation::Table(scan) = relation
        && let Some(table) = catalog.table_named(&scan.table.schema, &scan.table.name)
    {
        *reads.entry(table.id).or_default() += 1;
    }
    if let Relation::Shared { definition, .. } = relation {
        count_scans(catalog, &definition.relation, reads);
    }
    relation.each_scalar(&mut |scalar| {
        scalar.each_subquery(&mut |subquery| count_scans(catalog, &subquery.relation, reads));
    });
    relation.each_input(&mut |input| count_scans(catalog, input, reads));
}
