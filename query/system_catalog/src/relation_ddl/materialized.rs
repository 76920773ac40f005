//! Materialized views in backups.
//!
//! Each is saved as a table under the name of the view, which `hypertide.prebuilt` turns into the view after its rows are
//! restored. Of a continuous aggregate, that table is the store. Restored chunks have new ids, so it keeps only the partials of
//! dropped chunks, under chunk 0, and the marked rows. A refresh computes the others again.
//!
//! A view with `materialized_only` may show rows that its source has lost since the last refresh. It then keeps all its partials,
//! marked as orphaned, and the restore does not refresh it.

use hypertide_meta::catalog::{AnyView, CaggHistory, CaggView, Catalog, Table};
use hypertide_planner::cagg::kept_history::ORPHANED;
use hypertide_proto::{schema::Column, version::ClusterVersion};
use hypertide_sql::{
    functions::quote_literal,
    quoting::{qualified, quoted},
};

use super::name_of;

/// Returns a table in the form in which a restore first creates it.
pub(crate) fn saved_table(catalog: &Catalog, table: &Table) -> Table {
    let mut saved = Table { materialized: None, ..table.clone() };
    if let Some(cagg) = catalog.cagg_stored_in(table.id) {
        saved.schema.clone_from(&cagg.view.header.schema);
        saved.name.clone_from(&cagg.view.header.name);
    }
    saved
}

/// Returns the item of FROM with the rows to save of a materialized view or a store; `None` for other tables.
pub(crate) fn saved_rows(catalog: &Catalog, table: &Table) -> Option<String> {
    let name = qualified(&table.schema, &table.name);
    let Some(cagg) = catalog.cagg_stored_in(table.id) else {
        let is_empty = !table.materialized.as_ref()?.is_populated;
        return Some(if is_empty {
            format!("(SELECT * FROM {name} WHERE false) AS saved")
        } else {
            name
        });
    };
    if !cagg.cagg.incremental {
        return Some(name);
    }
    let is_live = "EXISTS (SELECT FROM hypertide.cagg_chunks WHERE chunk_id = chunk)";
    let (live_origin, condition) = match is_saved_whole(catalog, cagg) {
        true => (format!(" WHEN {is_live} THEN {ORPHANED}"), String::new()),
        false => (String::new(), format!(" WHERE NOT {is_live}")),
    };
    let item = |column: &Column| match column.name.as_str() {
        "chunk" => {
            format!("CASE WHEN chunk >= {ORPHANED} THEN chunk{live_origin} ELSE 0 END AS chunk")
        }
        other => quoted(other),
    };
    let items: Vec<String> = table.columns.columns.iter().map(item).collect();
    Some(format!("(SELECT {} FROM {name}{condition}) AS saved", items.join(", ")))
}

/// Returns true if a continuous aggregate is saved with all its stored rows, and restored without a refresh.
pub(crate) fn is_saved_whole(catalog: &Catalog, cagg: CaggView<'_>) -> bool {
    cagg.cagg.materialized_only
        && catalog.cluster_version() >= ClusterVersion::SAFE_DEFAULTS
        && catalog.may_store_deleted_rows(cagg)
}

/// Returns the statements that turn a restored table into its view. `columns` is the list of the view's columns.
pub(super) fn create_statements(
    catalog: &Catalog,
    view: AnyView<'_>,
    columns: &str,
    query: &str,
) -> Vec<String> {
    let name = name_of(view.relation);
    let create = |options: &str, data: &str| {
        format!(
            "CREATE MATERIALIZED VIEW {name}{columns} WITH (hypertide.prebuilt{options}) AS {query} WITH {data}"
        )
    };
    let Some(cagg) = catalog.cagg(view.id) else {
        let is_unpopulated = catalog.table(view.id).is_some_and(Table::is_unpopulated);
        return vec![create("", if is_unpopulated { "NO DATA" } else { "DATA" })];
    };
    let mut statements = vec![create(&cagg_options(catalog, cagg), "NO DATA")];
    if !is_saved_whole(catalog, cagg) {
        let name = quote_literal(&name);
        statements.push(format!("CALL refresh_continuous_aggregate({name}, NULL, NULL)"));
    }
    statements
}

/// Returns the options that restore a continuous aggregate, each after a comma.
pub(crate) fn cagg_options(catalog: &Catalog, found: CaggView<'_>) -> String {
    let cagg = found.cagg;
    let has_orphans = cagg.history.has_orphans || is_saved_whole(catalog, found);
    let history = CaggHistory { has_orphans, ..cagg.history.clone() };
    let dropped: Vec<_> =
        cagg.dropped.iter().map(|range| format!("[{}, {}]", range.start(), range.end())).collect();
    let mut options = format!(
        ", timescaledb.continuous, timescaledb.materialized_only = {}, hypertide.dropped = '[{}]'",
        cagg.materialized_only,
        dropped.join(", ")
    );
    options.extend(cagg.floor.map(|floor| format!(", hypertide.floor = '{floor}'")));
    if !history.is_empty() {
        options += &format!(", hypertide.history = '{}'", serde_json::json!(history));
    }
    options
}
