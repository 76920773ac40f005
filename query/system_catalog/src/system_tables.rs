//! The list of all system tables: those of `pg_catalog`, and the views of the other system schemas.
//!
//! Name resolution, rights, `regclass` and the entries of the views in `pg_class` and `pg_attribute` derive from it. The rows
//! of a table are computed when a statement names it. Every table and view of PostgreSQL exists, with its columns in its
//! order. One that is not declared here describes a feature that Hypertide lacks, and is empty.

pub(super) mod layout;
mod system_table;

use std::{
    collections::BTreeSet,
    sync::{Arc, LazyLock},
};

use datafusion::catalog::{MemTable, TableProvider};
use hypertide_runtime::{
    Error,
    access::{
        Object, Right,
        Right::{Any, Define, Monitor, Read},
    },
};
use hypertide_sql::pg_types::catalog::catalog;
use hypertide_write::waits::survey::SessionQuestion;

use self::system_table::DeclaredTable;
pub(super) use self::system_table::SystemTable;
use super::{
    pg_catalog::{
        PG_CATALOG, attributes, data, database,
        definitions::show_sources,
        descriptions, dump, extensions, indexes,
        oid::{PG_CLASS, PG_EXTENSION, PG_NAMESPACE, PG_PROC, PG_REWRITE},
        roles, routines, sequences, settings, tables, triggers,
    },
    row_source::{
        FromCluster, FromImage, FromSession, FromSnapshot, FromStatistics, FromSurvey, RowSource,
        SystemTableContext,
    },
    views::{
        activity, archive, caggs, cluster, columnstore, cursors, definitions, grants,
        information::{self, user_routines},
        jobs, locks, statistics, timescale, timescale_catalog,
    },
};

const TIMESCALE: &str = "timescaledb_information";
const EXPERIMENTAL: &str = "timescaledb_experimental";
const INFORMATION: &str = "information_schema";
const TIMESCALE_CATALOG: &str = "_timescaledb_catalog";
const TIERING: &str = "timescaledb_osm";
const HYPERTIDE: &str = "hypertide";

/// All system tables, sorted by name and schema.
pub static SYSTEM_TABLES: LazyLock<Vec<SystemTable>> =
    LazyLock::new(|| SystemTable::list_all(DECLARED_TABLES));

/// Functions of `pg_catalog` without arguments that return rows.
static FUNCTION_TABLES: &[(&str, &dyn RowSource)] = &[
    ("pg_available_extension_versions", &FromImage(extensions::versions)),
    ("pg_available_extensions", &FromSession(extensions::available)),
    ("pg_get_keywords", &FromImage(data::keywords)),
    ("pg_show_all_settings", &FromSession(settings::settings)),
    ("pg_timezone_names", &FromImage(settings::time_zones)),
];

#[rustfmt::skip]
static DECLARED_TABLES: &[DeclaredTable] = &[
    table(PG_CATALOG, "pg_aggregate", None, Any, &FromImage(routines::aggregates)),
    table(PG_CATALOG, "pg_am", None, Any, &FromImage(database::access_methods)),
    table(PG_CATALOG, "pg_attrdef", None, Any, &FromImage(attributes::defaults)),
    table(PG_CATALOG, "pg_attribute", Some(1249), Any, &attributes::AttributeSource),
    table(PG_CATALOG, "pg_auth_members", None, Any, &FromImage(roles::members)),
    table(PG_CATALOG, "pg_authid", Some(1260), Define, &FromImage(roles::authid)),
    table(PG_CATALOG, "pg_available_extension_versions", None, Any, &FromImage(extensions::versions)),
    table(PG_CATALOG, "pg_available_extensions", None, Any, &FromSession(extensions::available)),
    table(PG_CATALOG, "pg_cast", Some(2605), Any, &FromImage(routines::casts)),
    table(PG_CATALOG, "pg_class", Some(PG_CLASS), Any, &FromSession(tables::classes)),
    table(PG_CATALOG, "pg_constraint", Some(2606), Any, &FromImage(tables::constraints)),
    table(PG_CATALOG, "pg_cursors", None, Any, &FromSession(cursors::cursors)),
    table(PG_CATALOG, "pg_database", Some(1262), Any, &FromImage(database::databases)),
    table(PG_CATALOG, "pg_depend", None, Any, &FromSession(dump::dependencies::dependencies)),
    table(PG_CATALOG, "pg_description", None, Any, &FromImage(descriptions::descriptions)),
    table(PG_CATALOG, "pg_extension", Some(PG_EXTENSION), Any, &FromSession(extensions::installed)),
    table(PG_CATALOG, "pg_index", Some(2610), Any, &FromSession(indexes::indexes)),
    table(PG_CATALOG, "pg_indexes", None, Any, &FromImage(indexes::index_list)),
    table(PG_CATALOG, "pg_language", None, Any, &FromImage(routines::languages)),
    table(PG_CATALOG, "pg_locks", None, Any, &FromSurvey(locks::locks)),
    table(PG_CATALOG, "pg_matviews", None, Any, &FromImage(tables::materialized_list)),
    table(PG_CATALOG, "pg_namespace", Some(PG_NAMESPACE), Any, &FromImage(database::namespaces)),
    table(PG_CATALOG, "pg_operator", Some(2617), Any, &FromImage(routines::operators)),
    table(PG_CATALOG, "pg_policies", None, Any, &FromImage(roles::policies::policy_list)),
    table(PG_CATALOG, "pg_policy", None, Any, &FromImage(roles::policies::policies)),
    table(PG_CATALOG, "pg_proc", Some(PG_PROC), Any, &FromSession(routines::procedures)),
    table(PG_CATALOG, "pg_rewrite", Some(PG_REWRITE), Any, &FromImage(sequences::rules)),
    table(PG_CATALOG, "pg_roles", None, Any, &FromImage(roles::roles)),
    table(PG_CATALOG, "pg_sequence", None, Any, &FromImage(sequences::options)),
    table(PG_CATALOG, "pg_sequences", None, Any, &FromSession(sequences::sequences)),
    table(PG_CATALOG, "pg_settings", None, Any, &FromSession(settings::settings)),
    table(PG_CATALOG, "pg_stat_activity", None, Any, &FromSurvey(activity::activity)),
    table(PG_CATALOG, "pg_tables", None, Any, &FromImage(tables::table_list)),
    table(PG_CATALOG, "pg_tablespace", Some(1213), Any, &FromImage(database::tablespaces)),
    table(PG_CATALOG, "pg_trigger", None, Any, &FromSession(triggers::triggers)),
    table(PG_CATALOG, "pg_type", Some(1247), Any, &FromImage(database::types)),
    table(PG_CATALOG, "pg_db_role_setting", None, Any, &FromImage(roles::settings)),
    table(PG_CATALOG, "pg_default_acl", None, Any, &FromImage(roles::access_lists::defaults)),
    table(PG_CATALOG, "pg_group", None, Any, &FromImage(roles::groups)),
    table(PG_CATALOG, "pg_shadow", None, Define, &FromImage(roles::shadow)),
    table(PG_CATALOG, "pg_shdepend", None, Any, &FromImage(roles::access_lists::dependencies)),
    table(PG_CATALOG, "pg_user", None, Any, &FromImage(roles::users)),
    table(PG_CATALOG, "pg_views", None, Any, &FromImage(tables::view_list)),

    table(PG_CATALOG, "pg_enum", None, Any, &FromImage(super::pg_catalog::user_types::labels)),
    table(PG_CATALOG, "pg_shdescription", None, Any, &FromImage(descriptions::shared_descriptions)),

    table(PG_CATALOG, "pg_collation", None, Any, &data::COLLATIONS),
    table(PG_CATALOG, "pg_opclass", None, Any, &data::OPERATOR_CLASSES),
    table(PG_CATALOG, "pg_opfamily", None, Any, &data::OPERATOR_FAMILIES),
    table(PG_CATALOG, "pg_prepared_statements", None, Any, &FromSession(activity::prepared::statements)),
    table(PG_CATALOG, "pg_range", None, Any, &data::RANGES),
    table(PG_CATALOG, "pg_timezone_names", None, Any, &FromImage(settings::time_zones)),

    table(PG_CATALOG, "pg_stat_all_indexes", None, Any, &FromStatistics(statistics::relations::indexes)),
    table(PG_CATALOG, "pg_stat_all_tables", None, Any, &FromStatistics(statistics::relations::tables)),
    table(PG_CATALOG, statistics::statements::NAME, Some(14_190), Any, &FromStatistics(statistics::statements::totals)),
    table(PG_CATALOG, "pg_stat_archiver", None, Any, &FromSession(statistics::server::archiver)),
    table(PG_CATALOG, "pg_stat_bgwriter", None, Any, &FromSession(statistics::server::background_writer)),
    table(PG_CATALOG, "pg_stat_database", None, Any, &FromStatistics(statistics::server::databases)),
    table(PG_CATALOG, "pg_stat_database_conflicts", None, Any, &FromImage(statistics::server::conflicts)),
    table(PG_CATALOG, "pg_stat_gssapi", None, Any, &FromSurvey(activity::encryption::gssapi)),
    table(PG_CATALOG, "pg_stat_ssl", None, Any, &FromSurvey(activity::encryption::tls)),
    table(PG_CATALOG, "pg_stat_user_indexes", None, Any, &FromStatistics(statistics::relations::indexes)),
    table(PG_CATALOG, "pg_stat_user_tables", None, Any, &FromStatistics(statistics::relations::tables)),
    table(PG_CATALOG, "pg_stats", None, Any, &FromStatistics(statistics::columns::distributions)),
    table(PG_CATALOG, "pg_stat_wal", None, Any, &FromSession(statistics::server::log_writes)),
    table(PG_CATALOG, "pg_statio_all_indexes", None, Any, &FromImage(statistics::relations::index_blocks)),
    table(PG_CATALOG, "pg_statio_all_sequences", None, Any, &FromImage(statistics::relations::sequence_blocks)),
    table(PG_CATALOG, "pg_statio_all_tables", None, Any, &FromStatistics(statistics::relations::table_blocks)),
    table(PG_CATALOG, "pg_statio_user_indexes", None, Any, &FromImage(statistics::relations::index_blocks)),
    table(PG_CATALOG, "pg_statio_user_sequences", None, Any, &FromImage(statistics::relations::sequence_blocks)),
    table(PG_CATALOG, "pg_statio_user_tables", None, Any, &FromStatistics(statistics::relations::table_blocks)),

    table(TIMESCALE, "chunks", Some(14_000), Any, &FromImage(timescale::chunks)),
    table(TIMESCALE, "compression_settings", Some(14_001), Any, &FromImage(timescale::compression_settings)),
    table(TIMESCALE, "continuous_aggregates", Some(14_040), Any, &FromImage(caggs::continuous_aggregates)),
    table(TIMESCALE, "data_nodes", Some(14_002), Any, &FromImage(timescale::data_nodes)),
    table(TIMESCALE, "dimensions", Some(14_003), Any, &FromImage(timescale::dimensions)),
    table(TIMESCALE, "hypertables", Some(14_004), Any, &FromImage(timescale::hypertables)),
    table(TIMESCALE, "job_stats", Some(14_005), Any, &FromImage(jobs::job_stats)),
    table(TIMESCALE, "jobs", Some(14_006), Any, &FromImage(jobs::jobs)),
    table(TIMESCALE, "job_errors", Some(14_060), Any, &FromSession(jobs::job_errors)),
    table(TIMESCALE, "job_history", Some(14_061), Any, &FromSession(jobs::job_history)),
    table(TIMESCALE, "hypertable_compression_settings", Some(14_062), Any, &FromImage(columnstore::hypertable_settings)),
    table(TIMESCALE, "hypertable_columnstore_settings", Some(14_063), Any, &FromImage(columnstore::hypertable_settings)),
    table(TIMESCALE, "chunk_compression_settings", Some(14_064), Any, &FromImage(columnstore::chunk_settings)),
    table(TIMESCALE, "chunk_columnstore_settings", Some(14_065), Any, &FromImage(columnstore::chunk_settings)),

    table(EXPERIMENTAL, "chunk_replication_status", Some(14_007), Any, &FromImage(cluster::chunk_replication_status)),
    table(EXPERIMENTAL, "policies", Some(14_068), Any, &FromImage(jobs::cagg_policies)),

    table(INFORMATION, "administrable_role_authorizations", None, Any, &FromSession(grants::memberships::<true>)),
    table(INFORMATION, "applicable_roles", None, Any, &FromSession(grants::memberships::<false>)),
    table(INFORMATION, "column_privileges", None, Any, &FromSession(grants::columns::<true>)),
    table(INFORMATION, "enabled_roles", None, Any, &FromSession(grants::enabled_roles)),
    table(INFORMATION, "role_column_grants", None, Any, &FromSession(grants::columns::<false>)),
    table(INFORMATION, "role_table_grants", None, Any, &FromSession(grants::tables::<false>)),
    table(INFORMATION, "role_usage_grants", None, Any, &FromSession(grants::usage::<false>)),
    table(INFORMATION, "table_privileges", None, Any, &FromSession(grants::tables::<true>)),
    table(INFORMATION, "usage_privileges", None, Any, &FromSession(grants::usage::<true>)),

    table(INFORMATION, "check_constraints", Some(14_008), Any, &FromImage(information::check_constraints)),
    table(INFORMATION, "columns", Some(14_009), Any, &FromSession(information::columns::columns)),
    table(INFORMATION, "constraint_column_usage", Some(14_080), Any, &FromImage(information::constraint_column_usage)),
    table(INFORMATION, "key_column_usage", Some(14_010), Any, &FromImage(information::key_column_usage)),
    table(INFORMATION, "referential_constraints", Some(14_081), Any, &FromImage(information::referential_constraints)),
    table(INFORMATION, "schemata", Some(14_011), Any, &FromImage(information::schemata)),
    table(INFORMATION, "sequences", Some(14_012), Any, &FromImage(information::sequences)),
    table(INFORMATION, "table_constraints", Some(14_013), Any, &FromImage(information::table_constraints)),
    table(INFORMATION, "tables", Some(14_014), Any, &FromSession(information::tables)),
    table(INFORMATION, "views", Some(14_015), Any, &FromImage(information::views)),
    table(INFORMATION, "character_sets", None, Any, &FromImage(information::types::character_sets)),
    table(INFORMATION, "collation_character_set_applicability", None, Any, &FromImage(information::types::collation_sets)),
    table(INFORMATION, "collations", None, Any, &FromImage(information::types::collations)),
    table(INFORMATION, "column_column_usage", None, Any, &FromSession(information::usage::column_column_usage)),
    table(INFORMATION, "column_udt_usage", None, Any, &FromSession(information::usage::column_udt_usage)),
    table(INFORMATION, "constraint_table_usage", None, Any, &FromSession(information::usage::constraint_table_usage)),
    table(INFORMATION, "column_domain_usage", None, Any, &FromSession(information::domains::column_domain_usage)),
    table(INFORMATION, "domain_constraints", None, Any, &FromImage(information::domains::domain_constraints)),
    table(INFORMATION, "domain_udt_usage", None, Any, &FromImage(information::domains::domain_udt_usage)),
    table(INFORMATION, "domains", None, Any, &FromImage(information::domains::domains)),
    table(INFORMATION, "element_types", None, Any, &FromSession(information::types::element_types)),
    table(INFORMATION, "information_schema_catalog_name", None, Any, &FromImage(information::types::catalog_name)),
    table(INFORMATION, "parameters", None, Any, &FromSession(information::routines::parameters)),
    table(INFORMATION, "triggers", None, Any, &FromSession(triggers::trigger_events)),
    table(INFORMATION, "triggered_update_columns", None, Any, &FromSession(triggers::watched_columns)),
    table(INFORMATION, "routines", None, Any, &FromSession(information::routines::routines)),
    table(INFORMATION, "role_routine_grants", None, Any, &FromSession(user_routines::grants::<false>)),
    table(INFORMATION, "routine_privileges", None, Any, &FromSession(user_routines::grants::<true>)),
    table(INFORMATION, "routine_column_usage", None, Any, &FromSession(user_routines::column_usage)),
    table(INFORMATION, "routine_routine_usage", None, Any, &FromSession(user_routines::routine_usage)),
    table(INFORMATION, "routine_sequence_usage", None, Any, &FromSession(user_routines::sequence_usage)),
    table(INFORMATION, "routine_table_usage", None, Any, &FromSession(user_routines::table_usage)),
    table(INFORMATION, "view_routine_usage", None, Any, &FromSession(user_routines::view_usage)),
    table(INFORMATION, "view_column_usage", None, Any, &FromSession(information::usage::view_column_usage)),
    table(INFORMATION, "view_table_usage", None, Any, &FromSession(information::usage::view_table_usage)),

    table(TIMESCALE_CATALOG, "chunk", Some(14_016), Any, &FromImage(timescale::chunk_catalog)),
    table(TIMESCALE_CATALOG, "hypertable", Some(14_066), Any, &FromImage(timescale_catalog::hypertables)),
    table(TIMESCALE_CATALOG, "dimension", Some(14_067), Any, &FromImage(timescale_catalog::dimensions)),

    table(TIERING, "tiered_chunks", Some(14_152), Any, &FromImage(archive::tiered_chunks)),
    table(TIERING, "chunks_queued_for_tiering", Some(14_153), Any, &FromImage(archive::queued_chunks)),

    table(HYPERTIDE, "access_nodes", Some(14_150), Any, &FromSession(cluster::access_nodes)),
    table(HYPERTIDE, "archive", Some(14_154), Monitor, &FromImage(archive::archive)),
    table(HYPERTIDE, "cagg_chunks", Some(14_041), Any, &FromSnapshot(caggs::source_chunks)),
    table(HYPERTIDE, "caggs", Some(14_042), Any, &FromSnapshot(caggs::states)),
    table(HYPERTIDE, "cluster", Some(14_151), Monitor, &FromCluster(cluster::summary)),
    table(HYPERTIDE, "database_definitions", Some(14_095), Read, &FromSnapshot(definitions::database_definitions)),
    table(HYPERTIDE, "definitions", Some(14_017), Read, &FromSnapshot(definitions::definitions)),
    table(HYPERTIDE, "joins", Some(14_018), Monitor, &FromCluster(cluster::joins)),
    table(HYPERTIDE, "moves", Some(14_019), Monitor, &FromCluster(cluster::moves)),
    table(HYPERTIDE, "nodes", Some(14_020), Monitor, &FromCluster(cluster::nodes)),
    table(HYPERTIDE, "other_definitions", Some(14_021), Read, &FromSnapshot(definitions::other_definitions)),
    table(HYPERTIDE, "parts", Some(14_022), Read, &FromSnapshot(definitions::parts)),
    table(HYPERTIDE, "rebalancing", Some(14_023), Monitor, &FromCluster(cluster::rebalancing)),
    table(HYPERTIDE, "replicas", Some(14_024), Monitor, &FromCluster(cluster::replicas)),
    table(HYPERTIDE, "role_definitions", Some(14_097), Define, &FromSnapshot(definitions::role_definitions)),
    table(HYPERTIDE, "stored_columns", Some(14_140), Monitor, &FromSnapshot(definitions::stored_columns)),
];

const fn table(
    schema: &'static str,
    name: &'static str,
    oid: Option<i64>,
    right: Right,
    rows: &'static dyn RowSource,
) -> DeclaredTable {
    DeclaredTable { schema, name, oid, right, rows }
}

/// Returns true for a schema that consists of system tables.
pub fn is_system_schema(schema: &str) -> bool {
    static SCHEMAS: LazyLock<BTreeSet<&str>> =
        LazyLock::new(|| DECLARED_TABLES.iter().map(|table| table.schema).collect());
    SCHEMAS.contains(schema)
}

/// Finds a system table by its name.
pub(super) fn find_table(schema: &str, name: &str) -> Option<&'static SystemTable> {
    SYSTEM_TABLES.get(
        SYSTEM_TABLES
            .binary_search_by(|table| (table.name, table.schema).cmp(&(name, schema)))
            .ok()?,
    )
}

/// Returns the OID of a table or view of the system.
pub fn relation_oid(schema: &str, name: &str) -> Option<i64> {
    find_table(schema, name).map(|table| table.oid)
}

/// Returns the OID of a system table that is no view.
pub fn table_oid(schema: &str, name: &str) -> Option<i64> {
    find_table(schema, name).filter(|table| !table.is_view()).map(|table| table.oid)
}

/// Returns the name under which [`read_table`] has the rows of a function, if it has them.
pub fn function_table(function: &str) -> Option<String> {
    FUNCTION_TABLES.iter().any(|(name, _)| *name == function).then(|| format!("{function}()"))
}

/// Returns a warning for a table that is always empty, although it can have rows in PostgreSQL with the features that exist here.
pub fn find_missing_rows(schema: &str, name: &str) -> Option<String> {
    #[rustfmt::skip]
    const STARTS: [&str; 20] = [
        "check_constraint_routine_usage", "data_type_privileges", "role_udt_grants", "sql_", "udt_privileges",
        "pg_amop", "pg_amproc", "pg_backend_memory_contexts", "pg_config", "pg_conversion", "pg_file_settings",
        "pg_hba_file_rules", "pg_shmem_allocations", "pg_stat_progress_copy", "pg_stat_sys_", "pg_stat_xact_",
        "pg_statio_sys_", "pg_statistic", "pg_timezone_abbrevs", "pg_ts_",
    ];
    let is_missing = STARTS.iter().any(|start| match start.ends_with('_') {
        true => name.starts_with(start),
        false => name == *start,
    });
    find_table(schema, name).filter(|_| is_missing).map(|_| format!("{name} is always empty here"))
}

fn read_function(
    name: &str,
    context: &SystemTableContext<'_>,
) -> Result<Option<Arc<dyn TableProvider>>, Error> {
    let Some((_, rows)) = FUNCTION_TABLES.iter().find(|(known, _)| *known == name) else {
        return Ok(None);
    };
    let batch = rows.compute_batch(context, None)?;
    let columns = catalog().procedures(name).iter().flat_map(|procedure| &procedure.columns);
    let positions: Result<Vec<usize>, _> =
        columns.map(|(name, _)| batch.schema_ref().index_of(name)).collect();
    let batch = batch.project(&positions?)?;
    Ok(Some(Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?)))
}

/// Computes the rows of a system table, if the role may read it; `None` if there is no such table.
pub async fn read_table(
    schema: &str,
    name: &str,
    context: &SystemTableContext<'_>,
) -> Result<Option<Arc<dyn TableProvider>>, Error> {
    if (schema, name) == (TIMESCALE, "stat_chunk_activity") {
        return Err(Error::unsupported(format_args!("the view {name}")));
    }
    if let (PG_CATALOG, Some(function)) = (schema, name.strip_suffix("()")) {
        return read_function(function, context);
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
    let samples;
    let mut context = context;
    let with_samples;
    if name == "pg_stats" || name == statistics::statements::NAME {
        // Its survey is too large to share with the other views.
        let database = context.snapshot.image.catalog.database_id();
        samples = match name {
            "pg_stats" => context.waits.survey_samples(context.waiter, database).await.into(),
            _ => context.waits.survey_statement_totals(context.waiter).await.into(),
        };
        with_samples = SystemTableContext { statistics: &samples, ..*context };
        context = &with_samples;
    } else if table.rows.needs_statistics() {
        context.statistics.get_or_init(|| context.waits.survey_statistics(context.waiter)).await;
    }
    let batch = table.rows.compute_batch(context, status.as_ref())?;
    let batch = dump::adjust_rows(name, batch, context)?;
    let batch = table.arrange_columns(&batch, context.snapshot.image.catalog.database_name())?;
    let rows = Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?);
    show_sources(rows, table.columns(), context.session).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_oids_are_unique_and_every_view_has_an_oid() {
        let mut names = BTreeSet::new();
        let mut oids = BTreeSet::new();
        for SystemTable { schema, name, oid, layout, .. } in SYSTEM_TABLES.iter() {
            assert!(names.insert((schema, name)), "{schema}.{name} occurs twice");
            assert!(oids.insert(oid), "the OID of {name} is taken");
            let is_own = (14_000..16_384).contains(oid)
                && (*schema != PG_CATALOG || *name == statistics::statements::NAME);
            assert!(
                is_own || layout.is_some_and(|layout| layout.oid == *oid),
                "{schema}.{name} has the OID {oid}"
            );
        }
    }

    #[test]
    fn rows_declare_the_columns_of_postgresql() {
        let mut faults = Vec::new();
        for table in SYSTEM_TABLES.iter() {
            let declared: BTreeSet<&str> =
                table.rows.columns().iter().map(|column| column.name).collect();
            let shown: BTreeSet<&str> = table.columns().iter().map(|column| column.name).collect();
            let missing = shown.difference(&declared).filter(|_| table.schema != INFORMATION);
            faults.extend(
                declared.difference(&shown).chain(missing).map(|column| (table.name, *column)),
            );
        }
        assert_eq!(faults, []);
    }
}
