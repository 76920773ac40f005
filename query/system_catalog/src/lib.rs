//! Views of the catalog in SQL: `pg_catalog` for PostgreSQL's tools, the information views, and the search path that
//! finds relations by their names. Also the SQL that the catalog stores: queries of views, checks and generated columns.

#![allow(missing_docs, missing_debug_implementations, reason = "it serves only our own crates")]

pub mod chunk_relations;
pub mod columns;
mod foreign_key_ddl;
pub mod indexes;
pub mod job_config;
mod job_ddl;
pub mod pg_catalog;
mod relation_ddl;
pub mod routine_ddl;
pub mod row_expression;
pub mod row_source;
pub mod search_path;
pub mod system_tables;
pub mod table_ddl;
pub mod trigger_ddl;
pub mod typed_row;
pub mod user_routines;
pub mod user_types;
pub mod view_query;
pub mod views;
