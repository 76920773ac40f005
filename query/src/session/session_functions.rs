//! Functions about the session: `version()`, `current_user`, `current_setting(…)` and similar ones.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{common::ScalarValue, logical_expr::ScalarUDF};
use hypertide_meta::Image;
use hypertide_sql::DATABASE;

use super::{
    Frame, exported_snapshots,
    sequences::{self, SequenceCalls, TakenValues},
};
use crate::{
    Error, Session, Settings, planner::catalog_function::CatalogFunction, settings::SERVER_VERSION,
};

/// State of a session at the start of a statement, as far as functions return it.
#[derive(Debug)]
pub(super) struct SessionFacts {
    pub(super) settings: Settings,
    /// Snapshot of a REPEATABLE READ transaction.
    pub(super) fixed_view: Option<Arc<Image>>,
    pub(super) is_read_only: bool,
    pub(super) taken_values: Arc<TakenValues>,
    pub(super) sequence_calls: SequenceCalls,
    current_user: String,
    session_user: String,
    number: u32,
    last_index: u64,
}

impl SessionFacts {
    pub(super) fn of(session: &Session) -> Self {
        Self {
            settings: session.settings.clone(),
            fixed_view: session.block.settled_view().filter(|_| session.repeats_reads()).cloned(),
            is_read_only: session.is_read_only(),
            taken_values: Arc::clone(&session.taken_values),
            sequence_calls: SequenceCalls::default(),
            current_user: session.current_user().to_owned(),
            session_user: session.session_user().to_owned(),
            number: session.number,
            last_index: session.last_index,
        }
    }
}

/// Finds a function about the session.
pub(super) fn find(name: &str, frame: &Frame) -> Option<ScalarUDF> {
    Some(match name {
        "current_setting" => {
            let facts = Arc::clone(&frame.facts);
            let apply = move |values: &[ScalarValue]| Ok(current_setting(&facts.settings, values)?);
            CatalogFunction::udf(name, DataType::Utf8, Arc::new(apply))
        }
        "current_schemas" => {
            let frame = frame.clone();
            let apply = move |values: &[ScalarValue]| Ok(current_schemas(&frame, values));
            CatalogFunction::udf(name, DataType::new_list(DataType::Utf8, true), Arc::new(apply))
        }
        exported_snapshots::EXPORT_FUNCTION => {
            let frame = frame.clone();
            let apply = move |_: &[ScalarValue]| Ok(exported_snapshots::export(&frame)?.into());
            CatalogFunction::udf(name, DataType::Utf8, Arc::new(apply))
        }
        _ => {
            let Some(value) = constant(name, frame) else {
                return sequences::find_function(name, frame);
            };
            CatalogFunction::udf(name, value.data_type(), Arc::new(move |_| Ok(value.clone())))
        }
    })
}

/// Returns the value of a function without arguments that is constant within a statement.
fn constant(name: &str, frame: &Frame) -> Option<ScalarValue> {
    let facts = &frame.facts;
    let index = |index: u64| ScalarValue::Int64(i64::try_from(index).ok());
    Some(match name {
        "version" => format!("PostgreSQL {SERVER_VERSION} on {}", std::env::consts::ARCH).into(),
        "current_database" | "current_catalog" => DATABASE.into(),
        "current_user" | "user" | "current_role" => facts.current_user.as_str().into(),
        "session_user" => facts.session_user.as_str().into(),
        "current_schema" => frame.path.creation_schema(&frame.snapshot.image).into(),
        "pg_backend_pid" => ScalarValue::Int32(i32::try_from(facts.number).ok()),
        "pg_is_in_recovery" => false.into(),
        "inet_server_port" => ScalarValue::Int32(None),
        "inet_server_addr" => ScalarValue::Utf8(None),
        "hypertide_cluster" => {
            frame.engine.catalog.cluster().map_or(String::new(), |id| id.to_string()).into()
        }
        // Positions in the Raft log: the snapshot of the statement, and the last commit of the session.
        "hypertide_snapshot" => index(frame.snapshot.index()),
        "hypertide_last_commit" => index(facts.last_index),
        _ => return None,
    })
}

/// `current_setting(name [, missing_ok])`.
fn current_setting(settings: &Settings, values: &[ScalarValue]) -> Result<ScalarValue, Error> {
    let name = values.first().and_then(|name| name.try_as_str().flatten());
    let missing_ok = values.get(1) == Some(&true.into());
    match name.map(|name| settings.show(name)).transpose() {
        Err(_) if missing_ok => Ok(ScalarValue::Utf8(None)),
        value => Ok(value?.into()),
    }
}

/// `current_schemas(include_implicit)`.
fn current_schemas(frame: &Frame, values: &[ScalarValue]) -> ScalarValue {
    let [ScalarValue::Boolean(Some(with_implied))] = values else {
        return ScalarValue::new_null_list(DataType::Utf8, true, 1);
    };
    let schemas = frame.path.existing(&frame.snapshot.image, *with_implied);
    let schemas: Vec<ScalarValue> = schemas.into_iter().map(ScalarValue::from).collect();
    ScalarValue::List(ScalarValue::new_list_nullable(&schemas, &DataType::Utf8))
}
