//! Runs the statements of a text one by one, as psql does, and collects their results in JSON. Values are texts or null.

use std::{sync::Arc, time::Instant};

use arrow::datatypes::Schema;
use chrono::Utc;
use datafusion::execution::{
    SendableRecordBatchStream,
    memory_pool::{MemoryConsumer, MemoryReservation},
};
use futures::TryStreamExt as _;
use hypertide_engine::{Engine, Notice, Reply, Session};
use hypertide_proto::tls::Caller;
use hypertide_runtime::{
    Error, TransactionStatus,
    access::valid_role,
    backends::{Protocol, Seat},
    metrics,
};
use hypertide_sql::{
    parser::{set::SettingScope, split},
    pg_types::{
        pg_type::PgType,
        text_output::{TextColumn, TextStyle},
    },
};
use hypertide_write::commit_guard::CommitGuard;
use serde_json::{Value, json};

/// Greatest number of rows of one result.
const ROWS_MAX: usize = 100_000;
/// Greatest memory for the rows of all results of a script.
const SCRIPT_BYTES_MAX: usize = 64 << 20;

/// The work of one request.
pub(super) enum Script {
    /// Statements, up to the first error.
    Statements(String),
    /// The plan of one statement, which does not run.
    Plan(String),
}

/// A session with its place among the connections.
pub(in crate::server) struct ScriptSession {
    pub(in crate::server) session: Session,
    pub(in crate::server) seat: Seat,
    /// Accounts for the rows of the running script.
    memory: MemoryReservation,
}

impl ScriptSession {
    /// Opens a session of `user` that counts as a connection of the role `login`.
    pub(in crate::server) fn open(
        engine: &Arc<Engine>,
        login: &str,
        user: &str,
        database: &str,
        caller: &Caller,
    ) -> Result<Self, Error> {
        let role =
            valid_role(&engine.catalog.image().catalog, login, Utc::now().timestamp_micros())?;
        let seat = engine.backends.enter(
            &role,
            Protocol::Postgres { short_key: false },
            caller.address(),
        )?;
        seat.backend.set_encryption(caller);
        let mut session = Session::connect(engine, user, database)?;
        session.set_backend(Arc::clone(&seat.backend), caller.certificate().cloned());
        session.settings_mut().set(
            "application_name",
            "hypertide console",
            SettingScope::Session,
        )?;
        session.settings_mut().keep_as_initial();
        let memory =
            MemoryConsumer::new("results of the console").register(&engine.runtime.memory_pool);
        Ok(Self { session, seat, memory })
    }

    /// Returns the results, the error that ended the script, and the state of the transaction.
    pub(super) async fn run(&mut self, script: &Script) -> String {
        let (Script::Statements(text) | Script::Plan(text)) = script;
        let text = &*self.session.with_standard_literals(text);
        let mut results = Vec::new();
        let mut failure = Value::Null;
        for sql in split(text) {
            let began = Instant::now();
            let interruption = self.session.interruption();
            let work = Box::pin(self.run_statement(sql, script));
            let outcome = CommitGuard::run_until(work, interruption).await;
            let notices: Vec<_> = self.session.take_notices().iter().map(notice_object).collect();
            let result =
                outcome.inspect(|_| metrics::statement_succeeded()).unwrap_or_else(|mut error| {
                    metrics::statement_failed(&error);
                    self.session.fail();
                    error.position = error.position.and_then(|at| utf16_offset(text, sql, at));
                    failure = error_object(&error);
                    Value::Null
                });
            let ms = began.elapsed().as_secs_f64() * 1000.0;
            results.push(format!(
                r#"{{"result":{result},"ms":{ms},"notices":{}}}"#,
                Value::from(notices)
            ));
            if !failure.is_null() {
                // A cancelled procedure leaves the block that it began.
                if let Err(error) = Box::pin(self.session.abandon_together()).await {
                    failure = error_object(&error);
                }
                break;
            }
        }
        self.session.note_rest();
        self.memory.free();
        let transaction = match self.session.status() {
            TransactionStatus::Idle => "idle",
            TransactionStatus::Open => "open",
            TransactionStatus::Failed => "failed",
        };
        format!(
            r#"{{"statements":[{}],"error":{failure},"transaction":"{transaction}"}}"#,
            results.join(",")
        )
    }

    async fn run_statement(&mut self, sql: &str, script: &Script) -> Result<Value, Error> {
        let prepared = match script {
            Script::Statements(_) => self.session.parse(sql)?,
            Script::Plan(_) => {
                self.session.settings_mut().set(
                    "default_transaction_read_only",
                    "on",
                    SettingScope::Session,
                )?;
                // After this list, the text cannot add ANALYZE.
                self.session.parse(&format!("EXPLAIN (ANALYZE false) {sql}"))?
            }
        };
        let refusal = || {
            Error::unsupported("COPY in the console")
                .with_hint("Use \"hypertide load\", or run a query and download its result.")
        };
        match self.session.execute(&prepared, Vec::new()).await? {
            Reply::Rows { schema, stream, .. } => {
                collect_rows(&schema, stream, self.session.settings().text_style(), &self.memory)
                    .await
            }
            Reply::Done(tag) => Ok(json!({ "tag": tag })),
            Reply::Empty => Ok(Value::Null),
            Reply::CopyIn(copy) => {
                self.session.abort_copy(*copy).await;
                Err(refusal())
            }
            Reply::CopyOut { .. } => Err(refusal()),
        }
    }
}

/// Reads a result up to the limits.
async fn collect_rows(
    schema: &Schema,
    mut stream: SendableRecordBatchStream,
    style: TextStyle,
    memory: &MemoryReservation,
) -> Result<Value, Error> {
    let types: Vec<PgType> =
        schema.fields().iter().map(|field| PgType::of_arrow_field(field)).collect();
    let mut rows = Vec::new();
    let mut is_cut = false;
    while !is_cut && let Some(batch) = stream.try_next().await? {
        let columns = batch.columns().iter().zip(&types);
        let columns: Vec<_> =
            columns.map(|(array, pg_type)| TextColumn::of_type(array, *pg_type, style)).collect();
        for row in 0..batch.num_rows() {
            let cells: Vec<Value> = columns.iter().map(|column| cell_text(column, row)).collect();
            let bytes = size_of_val(cells.as_slice())
                + cells.iter().filter_map(Value::as_str).map(str::len).sum::<usize>();
            is_cut = rows.len() == ROWS_MAX
                || memory.size() + bytes > SCRIPT_BYTES_MAX
                || memory.try_grow(bytes).is_err();
            if is_cut {
                break;
            }
            rows.push(Value::Array(cells));
        }
    }
    let columns = schema.fields().iter().zip(types);
    let columns =
        columns.map(|(field, pg_type)| json!({ "name": field.name(), "type": pg_type.oid }));
    Ok(Value::from_iter([
        ("columns", columns.collect()),
        ("rows", Value::Array(rows)),
        ("cut", is_cut.into()),
    ]))
}

fn cell_text(column: &TextColumn, row: usize) -> Value {
    let mut text = Vec::new();
    column.write(row, &mut text).then(|| String::from_utf8_lossy(&text)).into()
}

/// Converts the position of an error in `statement`, a slice of `script`, to an index into the script as JavaScript counts it.
fn utf16_offset(script: &str, statement: &str, position: usize) -> Option<usize> {
    let start = statement.as_ptr().addr().checked_sub(script.as_ptr().addr())?;
    Some(script.get(..start + position.checked_sub(1)?)?.encode_utf16().count())
}

pub(super) fn error_object(error: &Error) -> Value {
    json!({
        "state": error.state.0,
        "message": error.message,
        "detail": error.detail,
        "hint": error.hint,
        "context": error.context,
        "offset": error.position,
    })
}

fn notice_object(notice: &Notice) -> Value {
    json!({ "severity": notice.severity, "message": notice.message, "detail": notice.detail, "hint": notice.hint })
}
