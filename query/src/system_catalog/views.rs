//! Information views: `timescaledb_information.*`, `information_schema.*` and the commonly used parts of
//! `_timescaledb_catalog` read a catalog image; `hypertide.*` also reads the Raft leader's status.
//!
//! `pg_stat_activity` is built here as well. The rows of a view are computed when a statement uses it. Columns are those
//! of TimescaleDB 2.13 and PostgreSQL; the schema `hypertide` has its own.

mod activity;
mod cluster;
mod definitions;
mod information;
mod jobs;
mod rows;
pub(crate) mod timescale;

use std::sync::{Arc, LazyLock};

use datafusion::catalog::TableProvider;
use hypertide_meta::{CatalogWriter, Image, catalog::Catalog};
use hypertide_proto::wire::meta::StatusReply;

use crate::{
    Error, Snapshot,
    access::{Object, Right, Rights},
};
pub(crate) use activity::activity;
use rows::Rows;

/// Computes the rows of a view for a statement that reads this snapshot; `None` if there is no such view.
pub(crate) async fn find_view(
    schema: &str,
    name: &str,
    source: &dyn CatalogWriter,
    snapshot: &Snapshot,
    rights: &Rights,
) -> Result<Option<Arc<dyn TableProvider>>, Error> {
    let Some(maker) = maker_of(schema, name) else { return Ok(None) };
    rights.check(maker.right(), Object::View(name))?;
    let rows = match maker {
        Maker::Image(rows) => rows(&snapshot.image),
        Maker::View(rows) => rows(snapshot.view.as_ref().unwrap_or(&snapshot.image)),
        Maker::Cluster(rows) => rows(&snapshot.image, &source.status().await),
    };
    Ok(Some(rows.into_table()?))
}

fn maker_of(schema: &str, name: &str) -> Option<Maker> {
    let (_, views) = SCHEMAS.iter().find(|(known, _)| *known == schema)?;
    views.iter().find(|(known, _)| *known == name).map(|(_, maker)| *maker)
}

/// Schemas that consist of views.
const SCHEMAS: [(&str, &[View]); 5] = [
    ("timescaledb_information", TIMESCALE),
    ("timescaledb_experimental", EXPERIMENTAL),
    ("information_schema", INFORMATION),
    ("_timescaledb_catalog", CATALOG_TABLES),
    ("hypertide", CLUSTER),
];

/// Returns true for a schema that consists of views.
pub(crate) fn is_schema(schema: &str) -> bool {
    SCHEMAS.iter().any(|(known, _)| *known == schema)
}

/// Returns true for a view.
pub(crate) fn is_view(schema: &str, name: &str) -> bool {
    maker_of(schema, name).is_some()
}

/// A view as `pg_catalog` shows it.
#[derive(Debug)]
pub(crate) struct ViewDefinition {
    pub(crate) schema: &'static str,
    pub(crate) name: &'static str,
    /// Names of the columns, and of their types in SQL.
    pub(crate) columns: Vec<(&'static str, &'static str)>,
}

/// Returns the definitions of all views, always in the same order.
pub(crate) fn view_definitions() -> &'static [ViewDefinition] {
    static DEFINITIONS: LazyLock<Vec<ViewDefinition>> = LazyLock::new(|| {
        // The columns of a view do not depend on its rows.
        let image = Image { applied: 0, catalog: Catalog::default() };
        let define = |schema, (name, maker): &(&'static str, Maker)| {
            let rows = match maker {
                Maker::Image(rows) | Maker::View(rows) => rows(&image),
                Maker::Cluster(rows) => rows(&image, &StatusReply::default()),
            };
            let columns = rows.columns().iter().map(|(name, kind)| (*name, kind.sql_name()));
            ViewDefinition { schema, name, columns: columns.collect() }
        };
        let schemas = SCHEMAS.iter();
        schemas.flat_map(|(schema, views)| views.iter().map(|view| define(*schema, view))).collect()
    });
    &DEFINITIONS
}

/// Returns the right that reading a view needs; `None` if there is no such view.
pub(crate) fn right_to_read(schema: &str, name: &str) -> Option<Right> {
    maker_of(schema, name).map(Maker::right)
}

/// Name of a view and the function that computes its rows.
type View = (&'static str, Maker);

/// Function that computes the rows of a view, by its input.
#[derive(Clone, Copy)]
enum Maker {
    /// Reads the newest catalog image.
    Image(fn(&Image) -> Rows),
    /// Reads the catalog image of the transaction's snapshot.
    View(fn(&Image) -> Rows),
    /// Reads the newest catalog image and the cluster status from the leader.
    Cluster(fn(&Image, &StatusReply) -> Rows),
}

impl Maker {
    /// Returns the right that reading such a view needs.
    const fn right(self) -> Right {
        match self {
            Self::Image(_) => Right::Any,
            // Made for backups, which read all tables.
            Self::View(_) => Right::Read,
            Self::Cluster(_) => Right::Monitor,
        }
    }
}

const TIMESCALE: &[View] = &[
    ("chunks", Maker::Image(timescale::chunks)),
    ("compression_settings", Maker::Image(timescale::compression_settings)),
    ("data_nodes", Maker::Image(timescale::data_nodes)),
    ("dimensions", Maker::Image(timescale::dimensions)),
    ("hypertables", Maker::Image(timescale::hypertables)),
    ("job_stats", Maker::Image(jobs::job_stats)),
    ("jobs", Maker::Image(jobs::jobs)),
];
const CATALOG_TABLES: &[View] = &[("chunk", Maker::Image(timescale::chunk_catalog))];
const EXPERIMENTAL: &[View] =
    &[("chunk_replication_status", Maker::Image(cluster::chunk_replication_status))];
const INFORMATION: &[View] = &[
    ("check_constraints", Maker::Image(information::check_constraints)),
    ("columns", Maker::Image(information::columns)),
    ("key_column_usage", Maker::Image(information::key_column_usage)),
    ("schemata", Maker::Image(information::schemata)),
    ("sequences", Maker::Image(information::sequences)),
    ("table_constraints", Maker::Image(information::table_constraints)),
    ("tables", Maker::Image(information::tables)),
    ("views", Maker::Image(information::views)),
];
const CLUSTER: &[View] = &[
    ("definitions", Maker::View(definitions::definitions)),
    ("joins", Maker::Cluster(cluster::joins)),
    ("moves", Maker::Cluster(cluster::moves)),
    ("nodes", Maker::Cluster(cluster::nodes)),
    ("other_definitions", Maker::View(definitions::other_definitions)),
    ("parts", Maker::View(definitions::parts)),
    ("rebalancing", Maker::Cluster(cluster::rebalancing)),
    ("replicas", Maker::Cluster(cluster::replicas)),
];
