//! `pg_stats`: the newest results of ANALYZE on any access node, for the tables that the role may read.

use hypertide_meta::catalog::Table;
use hypertide_runtime::statistics::column_samples::ValueDistribution;
use hypertide_write::waits::survey::SessionSurvey;

use crate::{
    row_source::SystemTableContext,
    typed_row::{signed, typed_row},
};

typed_row! {
    /// Row of `pg_stats`. Rows have no order across chunks and replicas, and so no correlation with one.
    pub(crate) struct DistributionRow {
        schemaname: Name,
        tablename: Name,
        attname: Name,
        inherited: Bool,
        null_frac: Float4,
        avg_width: Int4,
        n_distinct: Float4,
        most_common_vals: Option<TextArray>,
        most_common_freqs: Option<Float4Array>,
        histogram_bounds: Option<TextArray>,
        correlation: Option<Float4> = None,
        most_common_elems: Option<TextArray> = None,
        most_common_elem_freqs: Option<Float4Array> = None,
        elem_count_histogram: Option<Float4Array> = None,
    }
}

pub(crate) fn distributions(
    context: &SystemTableContext<'_>,
    survey: &SessionSurvey,
) -> Vec<DistributionRow> {
    let mut rows = Vec::new();
    let tables = context.snapshot.image.catalog.tables();
    for table in tables.filter(|table| context.rights.reads_all_rows(table)) {
        let samples = survey.reports.values().filter_map(|report| report.samples.get(&table.id));
        let Some(newest) = samples.max_by_key(|sample| sample.taken_at) else { continue };
        for column in &table.columns.columns {
            let found = newest
                .columns
                .get(column.stored_name())
                .filter(|own| own.column_type == column.column_type);
            rows.extend(found.map(|own| distribution_row(table, &column.name, own)));
        }
    }
    rows
}

fn distribution_row(table: &Table, column: &str, own: &ValueDistribution) -> DistributionRow {
    let (most_common_vals, most_common_freqs) =
        (!own.common.is_empty()).then(|| own.common.iter().cloned().unzip()).unzip();
    DistributionRow {
        schemaname: table.schema.clone(),
        tablename: table.name.clone(),
        attname: column.into(),
        inherited: table.hypertable().is_some(),
        null_frac: own.null_share,
        avg_width: signed(own.width_bytes),
        n_distinct: own.distinct,
        most_common_vals,
        most_common_freqs,
        histogram_bounds: (own.bounds.len() > 1).then(|| own.bounds.clone()),
    }
}
