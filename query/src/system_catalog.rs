//! Views of the catalog in SQL: `pg_catalog` for PostgreSQL's tools, the information views, and the search path that
//! finds relations by their names. Also the SQL that the catalog stores: queries of views, checks and generated columns.

pub(crate) mod chunk_relations;
pub(crate) mod columns;
mod foreign_key_ddl;
pub(crate) mod indexes;
pub(crate) mod job_config;
mod job_ddl;
pub(crate) mod pg_catalog;
mod relation_ddl;
pub(crate) mod routine_ddl;
pub(crate) mod row_expression;
pub(crate) mod row_source;
pub(crate) mod search_path;
pub(crate) mod system_tables;
pub(crate) mod table_ddl;
pub(crate) mod trigger_ddl;
pub(crate) mod typed_row;
pub(crate) mod user_routines;
pub(crate) mod user_types;
pub(crate) mod view_query;
pub(crate) mod views;
