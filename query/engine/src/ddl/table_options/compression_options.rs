//! The compression settings that options ask for.

use std::collections::BTreeSet;

use hypertide_meta::catalog::{Command, Compression, OrderBy, Table};
use hypertide_runtime::{Error, SqlState};

use super::{
    column_lists::{check_sparse_indexes, order_columns, segment_columns},
    given_options::{GivenOptions, OwnOption},
};
use crate::{
    Notice, Session,
    admin::hypertables::{
        chunk_interval::{slice_width, time_type},
        create_hypertable::changed_table,
    },
};

/// Options that describe the compression, and so turn it on.
const LAYOUT_OPTIONS: [OwnOption; 4] =
    [OwnOption::SegmentBy, OwnOption::OrderBy, OwnOption::MergeInterval, OwnOption::SparseIndex];

/// Returns true if the options change the compression settings.
pub(super) fn concerns_compression(given: &GivenOptions) -> bool {
    given.has(OwnOption::Compress) || describes_layout(given)
}

/// Returns true if the options say how to compress.
pub(super) fn describes_layout(given: &GivenOptions) -> bool {
    LAYOUT_OPTIONS.into_iter().any(|option| given.has(option))
}

/// Returns the settings of a hypertable after RESET; `None` if compression is off then.
pub(super) fn settings_after_reset(table: &Table, given: &GivenOptions) -> Option<Compression> {
    let mut settings = current_settings(table).filter(|_| !given.has(OwnOption::Compress))?.clone();
    if given.has(OwnOption::SegmentBy) {
        settings.segment_by.clear();
    }
    if given.has(OwnOption::OrderBy) {
        settings.order_by = with_time(Vec::new(), table);
    }
    if given.has(OwnOption::MergeInterval) {
        settings.chunk_interval = None;
    }
    Some(settings)
}

/// Returns the settings of a hypertable after SET; `None` if it turns compression off. Those that it does not give stay.
pub(super) fn settings_after_set(
    session: &mut Session,
    table: &Table,
    given: &GivenOptions,
) -> Result<Option<Compression>, Error> {
    if given.flag(OwnOption::Compress)? == Some(false) {
        let message =
            format!("the option {} must be set to true to enable compression", OwnOption::Compress);
        return if describes_layout(given) { Err(Error::of("22023", message)) } else { Ok(None) };
    }
    let mut settings = current_settings(table).cloned().unwrap_or_default();
    if let Some(text) = given.text(OwnOption::SegmentBy) {
        settings.segment_by = segment_columns(text, table)?;
    }
    if let Some(text) = given.text(OwnOption::OrderBy) {
        settings.order_by = order_columns(text, table)?;
    }
    if let Some(text) = given.text(OwnOption::MergeInterval).filter(|text| !text.is_empty()) {
        settings.chunk_interval = Some(slice_width(session, &text.into(), time_type(table))?);
    }
    if let Some(text) = given.text(OwnOption::SparseIndex) {
        check_sparse_indexes(text, table)?;
    }
    settings.order_by = with_time(settings.order_by, table);
    if let Some(both) = settings.order_by.iter().find(|by| settings.segment_by.contains(&by.column))
    {
        let message =
            format_args!("cannot use column \"{}\" for both ordering and segmenting", both.column);
        return Err(Error::of("42601", message).with_hint(format_args!(
            "Use separate columns for the {} and {} options.",
            OwnOption::OrderBy,
            OwnOption::SegmentBy
        )));
    }
    Ok(Some(settings))
}

/// Stores the settings, and returns the table with them.
pub(super) async fn store_settings(
    session: &mut Session,
    table: &Table,
    compression: Option<Compression>,
) -> Result<Table, Error> {
    let outcome = session.propose(Command::SetCompression { table: table.id, compression }).await?;
    let (table, has_changed) = changed_table(outcome)?;
    let image = session.engine.catalog.image();
    if has_changed && image.catalog.chunks_of(table.id).any(|chunk| chunk.wants_compression()) {
        session.notice_with(Notice {
            severity: "NOTICE",
            state: SqlState("00000"),
            message: "chunks that are compressed keep their layout".into(),
            detail: None,
            hint: Some(
                "Use compress_chunk(chunk, recompress => true) to apply the new settings.".into(),
            ),
        });
    }
    Ok(table)
}

/// Warns of the columns of unique keys by which compressed rows are not sorted, since finding a key then reads more blocks.
pub(super) fn warn_of_unused_keys(session: &mut Session, table: &Table) {
    let unused =
        current_settings(table).into_iter().flat_map(|settings| settings.unused_key_columns(table));
    for column in unused.collect::<BTreeSet<_>>() {
        session.notice(
            "WARNING",
            "01000",
            format_args!("column \"{column}\" should be used for segmenting or ordering"),
        );
    }
}

fn current_settings(table: &Table) -> Option<&Compression> {
    table.hypertable()?.compression.as_ref()
}

/// Appends the time column in descending order, unless the order already contains it.
fn with_time(mut order: Vec<OrderBy>, table: &Table) -> Vec<OrderBy> {
    let time = table
        .hypertable()
        .and_then(|made| made.dimensions.first())
        .map(|dimension| dimension.column.clone());
    if let Some(column) = time.filter(|time| order.iter().all(|by| by.column != *time)) {
        order.push(OrderBy { column, descending: true, nulls_first: true });
    }
    order
}
