//! Warnings for a statement that ran again after a wait, and so read a newer snapshot.
//!
//! PostgreSQL keeps its first snapshot, and reads only the changed rows of its target again. The results can differ if
//!
//! - more rows of the target match now, or others;
//! - the statement also reads rows in another role, as in a join or a subquery, and their table has changed.

use std::collections::BTreeMap;

use hypertide_meta::catalog::{Catalog, Table};
use hypertide_planner::catalog_function::state_use::{SharedState, StateUse};
use hypertide_proto::ids::TableId;
use hypertide_sql::binder::{
    statement::{Action, Part},
    tree::Relation,
};
use hypertide_write::writer::Writer;

use crate::session::Frame;

/// Returns a table that has changed since the first attempt, and that a part reads other than as its target.
pub(super) fn find_newer_table<'a>(
    frame: &'a Frame,
    writer: &Writer,
    part: &mut Part,
) -> Option<&'a Table> {
    let lost = writer.lost_attempts()?;
    let catalog = &frame.snapshot.image.catalog;
    let mut reads = BTreeMap::<TableId, i32>::new();
    for query in part.queries_mut() {
        count_scans(catalog, &query.relation, &mut reads);
        for state in StateUse::of_query(&query.relation).reads {
            if let SharedState::Table(table) = state {
                *reads.entry(table).or_default() += 1;
            }
        }
    }
    for target in targets_of(frame, part).iter().filter(|own| lost.targets.contains(&own.id)) {
        *reads.entry(target.id).or_default() -= 1;
    }
    let has_changed = |id| catalog.chunks_of(id).any(|chunk| chunk.last_csn > lost.snapshot);
    catalog.table(reads.into_iter().find(|(id, count)| *count > 0 && has_changed(*id))?.0)
}

pub(super) fn warn_of_newer_table(frame: &Frame, table: &Table) {
    warn(frame, format_args!("may have read newer rows of \"{}\"", table.name));
}

/// Notes the `count` rows that an attempt has matched in its targets. If it `is_done`, warns if the first had not matched all.
pub(super) fn compare_matches(
    frame: &Frame,
    writer: &mut Writer,
    table: &Table,
    matches: Matches,
    is_done: bool,
) {
    if !is_done {
        writer.note_matches(table, matches.count);
    } else if writer.has_gained_rows(table, matches.count, matches.is_limited) {
        let name = &table.name;
        warn(frame, format_args!("has taken rows of \"{name}\" that it had not matched before"));
    }
}

/// The rows that an attempt has changed or locked in a table.
#[derive(Clone, Copy)]
pub(super) struct Matches {
    pub(super) count: u64,
    /// True if a LIMIT has chosen them.
    pub(super) is_limited: bool,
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

fn warn(frame: &Frame, what: std::fmt::Arguments<'_>) {
    frame.warn(format!("the statement ran again after a concurrent change, and {what}"));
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
