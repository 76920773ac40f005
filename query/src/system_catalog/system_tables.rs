//! The list of all system tables: those of `pg_catalog`, and the views of the other system schemas.
//!
//! Name resolution, rights, `regclass` and the entries of the views in `pg_class` and `pg_attribute` derive from it. The rows
//! of a table are computed when a statement names it.

use std::sync::Arc;

use datafusion::catalog::{MemTable, TableProvider};

use super::{
    pg_catalog::{
        PG_CATALOG, database, descriptions, empty_tables, extensions, indexes,
        oid::{PG_CLASS, PG_EXTENSION, PG_NAMESPACE, PG_PROC, PG_REWRITE},
        roles, routines, sequences, settings, tables,
    },
    row_source::{
        FromCluster, FromImage, FromSession, FromSnapshot, FromSurvey, RowSource,
        SystemTableContext,
    },
    typed_row::TypedColumn,
    views::{
        activity, caggs, cluster, columnstore, definitions, information, jobs, locks, timescale,
        timescale_catalog,
    },
};
use crate::{
    Error,
    access::{
        Object,
        Right::{self, Any, Define, Measure, Monitor, Read},
    },
    waits::survey::SessionQuestion,
};

const TIMESCALE: &str = "timescaledb_information";
const EXPERIMENTAL: &str = "timescaledb_experimental";
const INFORMATION: &str = "information_schema";
const TIMESCALE_CATALOG: &str = "_timescaledb_catalog";
const HYPERTIDE: &str = "hypertide";

/// All system tables.
#[rustfmt::skip]
pub(super) static SYSTEM_TABLES: &[SystemTable] = &[
    table(PG_CATALOG, "pg_aggregate", None, Any, &FromImage(routines::aggregates)),
    table(PG_CATALOG, "pg_am", None, Any, &FromImage(database::access_methods)),
    table(PG_CATALOG, "pg_attrdef", None, Any, &FromImage(tables::defaults)),
    table(PG_CATALOG, "pg_attribute", Some(1249), Any, &FromImage(tables::attributes)),
    table(PG_CATALOG, "pg_auth_members", None, Any, &FromImage(roles::members)),
    table(PG_CATALOG, "pg_authid", Some(1260), Define, &FromImage(roles::authid)),
    table(PG_CATALOG, "pg_available_extension_versions", None, Any, &FromImage(extensions::versions)),
    table(PG_CATALOG, "pg_available_extensions", None, Any, &FromImage(extensions::available)),
    table(PG_CATALOG, "pg_cast", Some(2605), Any, &FromImage(routines::casts)),
    table(PG_CATALOG, "pg_class", Some(PG_CLASS), Any, &FromImage(tables::classes)),
    table(PG_CATALOG, "pg_constraint", Some(2606), Any, &FromImage(tables::constraints)),
    table(PG_CATALOG, "pg_database", Some(1262), Any, &FromImage(database::databases)),
    table(PG_CATALOG, "pg_depend", None, Any, &FromImage(sequences::dependencies)),
    table(PG_CATALOG, "pg_description", None, Any, &FromImage(descriptions::descriptions)),
    table(PG_CATALOG, "pg_extension", Some(PG_EXTENSION), Any, &FromImage(extensions::installed)),
    table(PG_CATALOG, "pg_index", Some(2610), Any, &FromImage(indexes::indexes)),
    table(PG_CATALOG, "pg_indexes", None, Any, &FromImage(indexes::index_list)),
    table(PG_CATALOG, "pg_language", None, Any, &FromImage(routines::languages)),
    table(PG_CATALOG, "pg_locks", None, Any, &FromSurvey(locks::locks)),
    table(PG_CATALOG, "pg_matviews", None, Any, &FromImage(tables::materialized_list)),
    table(PG_CATALOG, "pg_namespace", Some(PG_NAMESPACE), Any, &FromImage(database::namespaces)),
    table(PG_CATALOG, "pg_operator", Some(2617), Any, &FromImage(routines::operators)),
    table(PG_CATALOG, "pg_proc", Some(PG_PROC), Any, &FromSession(routines::procedures)),
    table(PG_CATALOG, "pg_rewrite", Some(PG_REWRITE), Any, &FromImage(sequences::rules)),
    table(PG_CATALOG, "pg_roles", None, Any, &FromImage(roles::roles)),
    table(PG_CATALOG, "pg_sequence", None, Any, &FromImage(sequences::options)),
    table(PG_CATALOG, "pg_sequences", None, Any, &FromSession(sequences::sequences)),
    table(PG_CATALOG, "pg_settings", None, Any, &FromSession(settings::settings)),
    table(PG_CATALOG, "pg_stat_activity", None, Any, &FromSurvey(activity::activity)),
    table(PG_CATALOG, "pg_tables", None, Any, &FromImage(tables::table_list)),
    table(PG_CATALOG, "pg_tablespace", Some(1213), Any, &FromImage(database::tablespaces)),
    table(PG_CATALOG, "pg_type", Some(1247), Any, &FromImage(database::types)),
    table(PG_CATALOG, "pg_user", None, Any, &FromImage(roles::users)),
    table(PG_CATALOG, "pg_views", None, Any, &FromImage(tables::view_list)),

    table(PG_CATALOG, "pg_collation", None, Any, &empty_tables::COLLATION),
    table(PG_CATALOG, "pg_conversion", None, Any, &empty_tables::CONVERSION),
    table(PG_CATALOG, "pg_db_role_setting", None, Any, &empty_tables::DB_ROLE_SETTING),
    table(PG_CATALOG, "pg_default_acl", None, Any, &empty_tables::DEFAULT_ACL),
    table(PG_CATALOG, "pg_enum", None, Any, &empty_tables::ENUM),
    table(PG_CATALOG, "pg_event_trigger", None, Any, &empty_tables::EVENT_TRIGGER),
    table(PG_CATALOG, "pg_foreign_data_wrapper", None, Any, &empty_tables::FOREIGN_DATA_WRAPPER),
    table(PG_CATALOG, "pg_foreign_server", None, Any, &empty_tables::FOREIGN_SERVER),
    table(PG_CATALOG, "pg_foreign_table", None, Any, &empty_tables::FOREIGN_TABLE),
    table(PG_CATALOG, "pg_inherits", None, Any, &empty_tables::INHERITS),
    table(PG_CATALOG, "pg_largeobject_metadata", None, Any, &empty_tables::LARGEOBJECT_METADATA),
    table(PG_CATALOG, "pg_opclass", Some(2616), Any, &empty_tables::OPCLASS),
    table(PG_CATALOG, "pg_opfamily", Some(2753), Any, &empty_tables::OPFAMILY),
    table(PG_CATALOG, "pg_parameter_acl", None, Any, &empty_tables::PARAMETER_ACL),
    table(PG_CATALOG, "pg_partitioned_table", None, Any, &empty_tables::PARTITIONED_TABLE),
    table(PG_CATALOG, "pg_policy", None, Any, &empty_tables::POLICY),
    table(PG_CATALOG, "pg_publication", None, Any, &empty_tables::PUBLICATION),
    table(PG_CATALOG, "pg_publication_namespace", None, Any, &empty_tables::PUBLICATION_NAMESPACE),
    table(PG_CATALOG, "pg_publication_rel", None, Any, &empty_tables::PUBLICATION_REL),
    table(PG_CATALOG, "pg_range", None, Any, &empty_tables::RANGE),
    table(PG_CATALOG, "pg_seclabel", None, Any, &empty_tables::SECLABEL),
    table(PG_CATALOG, "pg_shdescription", None, Any, &empty_tables::SHDESCRIPTION),
    table(PG_CATALOG, "pg_statistic_ext", None, Any, &empty_tables::STATISTIC_EXT),
    table(PG_CATALOG, "pg_subscription", None, Any, &empty_tables::SUBSCRIPTION),
    table(PG_CATALOG, "pg_transform", None, Any, &empty_tables::TRANSFORM),
    table(PG_CATALOG, "pg_trigger", Some(2620), Any, &empty_tables::TRIGGER),
    table(PG_CATALOG, "pg_ts_config", None, Any, &empty_tables::TS_CONFIG),
    table(PG_CATALOG, "pg_ts_dict", None, Any, &empty_tables::TS_DICT),
    table(PG_CATALOG, "pg_ts_parser", None, Any, &empty_tables::TS_PARSER),
    table(PG_CATALOG, "pg_ts_template", None, Any, &empty_tables::TS_TEMPLATE),
    table(PG_CATALOG, "pg_user_mappings", None, Any, &empty_tables::USER_MAPPINGS),
    table(PG_CATALOG, "pg_user_mapping", None, Any, &empty_tables::USER_MAPPING),

    table(TIMESCALE, "chunks", Some(14_000), Any, &FromImage(timescale::chunks)),
    table(TIMESCALE, "compression_settings", Some(14_001), Any, &FromImage(timescale::compression_settings)),
    table(TIMESCALE, "continuous_aggregates", Some(14_040), Any, &FromImage(caggs::continuous_aggregates)),
    table(TIMESCALE, "data_nodes", Some(14_002), Any, &FromImage(timescale::data_nodes)),
    table(TIMESCALE, "dimensions", Some(14_003), Any, &FromImage(timescale::dimensions)),
    table(TIMESCALE, "hypertables", Some(14_004), Any, &FromImage(timescale::hypertables)),
    table(TIMESCALE, "job_stats", Some(14_005), Any, &FromImage(jobs::job_stats)),
    table(TIMESCALE, "jobs", Some(14_006), Any, &FromImage(jobs::jobs)),
    table(TIMESCALE, "job_errors", Some(14_060), Measure, &FromImage(jobs::job_errors)),
    table(TIMESCALE, "job_history", Some(14_061), Measure, &FromImage(jobs::job_history)),
    table(TIMESCALE, "hypertable_compression_settings", Some(14_062), Any, &FromImage(columnstore::hypertable_settings)),
    table(TIMESCALE, "hypertable_columnstore_settings", Some(14_063), Any, &FromImage(columnstore::hypertable_settings)),
    table(TIMESCALE, "chunk_compression_settings", Some(14_064), Any, &FromImage(columnstore::chunk_settings)),
    table(TIMESCALE, "chunk_columnstore_settings", Some(14_065), Any, &FromImage(columnstore::chunk_settings)),

    table(EXPERIMENTAL, "chunk_replication_status", Some(14_007), Any, &FromImage(cluster::chunk_replication_status)),
    table(EXPERIMENTAL, "policies", Some(14_068), Any, &FromImage(jobs::cagg_policies)),

    table(INFORMATION, "check_constraints", Some(14_008), Any, &FromImage(information::check_constraints)),
    table(INFORMATION, "columns", Some(14_009), Any, &FromImage(information::columns)),
    table(INFORMATION, "constraint_column_usage", Some(14_080), Any, &FromImage(information::constraint_column_usage)),
    table(INFORMATION, "key_column_usage", Some(14_010), Any, &FromImage(information::key_column_usage)),
    table(INFORMATION, "referential_constraints", Some(14_081), Any, &FromImage(information::referential_constraints)),
    table(INFORMATION, "schemata", Some(14_011), Any, &FromImage(information::schemata)),
    table(INFORMATION, "sequences", Some(14_012), Any, &FromImage(information::sequences)),
    table(INFORMATION, "table_constraints", Some(14_013), Any, &FromImage(information::table_constraints)),
    table(INFORMATION, "tables", Some(14_014), Any, &FromImage(information::tables)),
    table(INFORMATION, "views", Some(14_015), Any, &FromImage(information::views)),

    table(TIMESCALE_CATALOG, "chunk", Some(14_016), Any, &FromImage(timescale::chunk_catalog)),
    table(TIMESCALE_CATALOG, "hypertable", Some(14_066), Any, &FromImage(timescale_catalog::hypertables)),
    table(TIMESCALE_CATALOG, "dimension", Some(14_067), Any, &FromImage(timescale_catalog::dimensions)),

    table(HYPERTIDE, "cagg_chunks", Some(14_041), Any, &FromSnapshot(caggs::source_chunks)),
    table(HYPERTIDE, "caggs", Some(14_042), Any, &FromSnapshot(caggs::states)),
    table(HYPERTIDE, "definitions", Some(14_017), Read, &FromSnapshot(definitions::definitions)),
    table(HYPERTIDE, "joins", Some(14_018), Monitor, &FromCluster(cluster::joins)),
    table(HYPERTIDE, "moves", Some(14_019), Monitor, &FromCluster(cluster::moves)),
    table(HYPERTIDE, "nodes", Some(14_020), Monitor, &FromCluster(cluster::nodes)),
    table(HYPERTIDE, "other_definitions", Some(14_021), Read, &FromSnapshot(definitions::other_definitions)),
    table(HYPERTIDE, "parts", Some(14_022), Read, &FromSnapshot(definitions::parts)),
    table(HYPERTIDE, "rebalancing", Some(14_023), Monitor, &FromCluster(cluster::rebalancing)),
    table(HYPERTIDE, "replicas", Some(14_024), Monitor, &FromCluster(cluster::replicas)),
];

/// A table or view of the system.
pub(super) struct SystemTable {
    pub(super) schema: &'static str,
    pub(super) name: &'static str,
    /// Value as a `regclass`, which never changes. A table of `pg_catalog` has PostgreSQL's, if tools refer to it. Every
    /// other table has one from 14000 up.
    pub(super) oid: Option<i64>,
    /// Right that reading needs.
    pub(super) right: Right,
    rows: &'static dyn RowSource,
}

impl SystemTable {
    pub(super) fn columns(&self) -> &'static [TypedColumn] {
        self.rows.columns()
    }
}

const fn table(
    schema: &'static str,
    name: &'static str,
    oid: Option<i64>,
    right: Right,
    rows: &'static dyn RowSource,
) -> SystemTable {
    SystemTable { schema, name, oid, right, rows }
}

/// Returns true for a schema that consists of system tables.
pub(crate) fn is_system_schema(schema: &str) -> bool {
    SYSTEM_TABLES.iter().any(|table| table.schema == schema)
}

/// Finds a system table by its name.
pub(super) fn find_table(schema: &str, name: &str) -> Option<&'static SystemTable> {
    SYSTEM_TABLES.iter().find(|table| table.name == name && table.schema == schema)
}

/// Computes the rows of a system table, if the role may read it; `None` if there is no such table.
pub(crate) async fn read_table(
    schema: &str,
    name: &str,
    context: &SystemTableContext<'_>,
) -> Result<Option<Arc<dyn TableProvider>>, Error> {
    if (schema, name) == (TIMESCALE, "stat_chunk_activity") {
        return Err(Error::unsupported(format_args!("the view {name}")));
    }
    let Some(table) = find_table(schema, name) else { return Ok(None) };
    context.rights.check(table.right, Object::View(name))?;
    let status = match table.rows.needs_status() {
        true => Some(context.catalog.status().await),
        false => None,
    };
    if table.rows.needs_survey() {
        let ask = || context.waits.survey_for(context.waiter, SessionQuestion::Activity);
        context.survey.get_or_init(ask).await;
    }
    let batch = table.rows.compute_batch(context, status.as_ref())?;
    Ok(Some(Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_and_oids_are_unique_and_every_view_has_an_oid() {
        let mut names = BTreeSet::new();
        let mut oids = BTreeSet::new();
        for SystemTable { schema, name, oid, .. } in SYSTEM_TABLES {
            assert!(names.insert((schema, name)), "{schema}.{name} occurs twice");
            assert!(oid.is_none_or(|oid| oids.insert(oid)), "the OID of {name} is taken");
            let is_view = matches!(oid, Some(14_000..16_384));
            assert_eq!(is_view, *schema != PG_CATALOG, "{schema}.{name} has the OID {oid:?}");
        }
    }
}
