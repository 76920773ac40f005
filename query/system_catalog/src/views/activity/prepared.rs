//! `pg_prepared_statements`: the named statements of the session.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use chrono::{DateTime, Utc};
use hypertide_runtime::statistics::PlanCounts;
use hypertide_sql::pg_types::pg_type::PgType;

use crate::{row_source::SystemTableContext, typed_row::typed_row};

/// Statements by their names.
pub type StatementList = BTreeMap<String, Arc<ListedStatement>>;

/// The facts about a prepared statement that the view shows.
#[derive(Debug)]
pub struct ListedStatement {
    pub sql: Arc<str>,
    pub parameters: Vec<PgType>,
    pub prepared_at: DateTime<Utc>,
    /// True for PREPARE, and false for a message of the protocol.
    pub is_from_sql: bool,
    pub plans: Arc<PlanCounts>,
}

typed_row! {
    /// Row of `pg_prepared_statements`.
    pub(crate) struct PreparedStatementRow {
        name: Text,
        statement: Text,
        prepare_time: TimestampTz,
        parameter_types: RegTypeArray,
        from_sql: Bool,
        generic_plans: Int8,
        custom_plans: Int8,
    }
}

pub(crate) fn statements(context: &SystemTableContext<'_>) -> Vec<PreparedStatementRow> {
    let rows = context.prepared.iter().map(|(name, listed)| PreparedStatementRow {
        name: name.clone(),
        statement: listed.sql.to_string(),
        prepare_time: listed.prepared_at.timestamp_micros(),
        parameter_types: listed.parameters.iter().map(|pg_type| pg_type.oid.into()).collect(),
        from_sql: listed.is_from_sql,
        generic_plans: listed.plans.reused.load(Ordering::Relaxed),
        custom_plans: listed.plans.planned.load(Ordering::Relaxed),
    });
    rows.collect()
}
