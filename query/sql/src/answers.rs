//! Statements without tables, whose answers are compared with those of a PostgreSQL server.
//!
//! Each line of the files in `answers/` has a statement and its answer: the values of its only column, separated by semicolons.
//! The session's time zone is Europe/Berlin.

use std::sync::Arc;

use datafusion::{
    execution::{SessionState, SessionStateBuilder},
    physical_plan::collect,
    prelude::SessionConfig,
};
use sqlparser::ast;
use tokio::runtime::{Builder, Runtime};

use crate::{
    Error,
    binder::{
        self, bind_query,
        schema::{Schema, SessionFunction, TableDefinition},
    },
    lower::{Environment, Strictness, lower_query, optimize},
    parser::{Statement, parse},
    pg_types::{
        pg_type::PgType,
        text_output::{TextColumn, TextStyle},
        time_zone::Zone,
    },
    recorded::assert_answers,
};

const ZONE: &str = "Europe/Berlin";
/// Rows of the table `g`, which the recorded aggregates read.
const GROUPED: &str = include_str!("answers/grouped.sql");

/// Schema without tables.
struct NoTables;

impl Schema for NoTables {
    fn table(&self, _: Option<&str>, _name: &str) -> Result<Option<Arc<TableDefinition>>, Error> {
        Ok(None)
    }

    fn function(&self, _name: &str, _arguments: &[PgType]) -> Option<SessionFunction> {
        None
    }
}

/// Runs statements.
struct Session {
    state: SessionState,
    runtime: Runtime,
}

impl Session {
    fn new(partitions: usize, batch_rows: usize) -> Self {
        let config =
            SessionConfig::new().with_target_partitions(partitions).with_batch_size(batch_rows);
        let state = SessionStateBuilder::new().with_config(config).build();
        Self { state, runtime: Builder::new_current_thread().build().unwrap() }
    }

    /// Returns the values of a statement's only column.
    fn run(&self, sql: &str) -> Result<Option<String>, Error> {
        let query = match parse(sql, |_| false)? {
            Statement::Query(statement) => match *statement {
                ast::Statement::Query(query) => query,
                other => panic!("{other} is no query"),
            },
            _ => panic!("{sql} is no query"),
        };
        let session =
            binder::Environment { text: sql, style: ZONE.parse().unwrap(), ..Default::default() };
        let bound = bind_query(&query, &NoTables, &session)?;
        let environment = Environment {
            parameters: Vec::new(),
            transaction_start: 0,
            statement_start: 0,
            style: ZONE.parse().unwrap(),
        };
        let plan = lower_query(&bound, &environment, Strictness::Strict)?.plan;
        let plan = optimize(plan, Arc::clone(self.state.config_options()))?;
        let batches = self.runtime.block_on(async {
            let plan = self.state.query_planner().create_physical_plan(&plan, &self.state).await?;
            collect(plan, self.state.task_ctx()).await
        })?;
        let style = TextStyle { zone: Zone::parse(ZONE).unwrap(), ..TextStyle::default() };
        let mut values = Vec::new();
        for batch in &batches {
            let column = TextColumn::of_type(batch.column(0), bound.output[0].pg_type, style);
            values.extend((0..batch.num_rows()).map(|row| {
                let mut text = Vec::new();
                let written = column.write(row, &mut text);
                if written { String::from_utf8(text).unwrap() } else { "NULL".to_owned() }
            }));
        }
        Ok(Some(if values.is_empty() { "NO ROWS".to_owned() } else { values.join("; ") }))
    }
}

/// Compares the answers of a file. Errors have no context.
fn check(recorded: &'static str, prefix: &str) {
    check_in(&Session::new(1, 8192), recorded, prefix);
}

fn check_in(session: &Session, recorded: &'static str, prefix: &str) {
    assert_answers(recorded, |line| {
        let answer = session.run(&format!("{prefix}{}", line[0]));
        answer.map_err(|error| Error { context: None, ..error })
    });
}

#[test]
fn aggregates() {
    check(include_str!("answers/aggregates.tsv"), GROUPED);
}

/// TimescaleDB's functions, which a plain server does not have.
#[test]
fn time_series_aggregates() {
    let session = Session::new(2, 2);
    for (call, expected) in [
        ("first(i, ts)", "7"),
        ("last(i, ts)", "5"),
        ("last(t, n)", "fig"),
        ("first(id, iv) filter (where id < 4)", "1"),
        ("histogram(f, 0, 10, 5)", "{1,2,0,0,1,0,1}"),
        ("histogram(distinct f, 0, 10, 1)", "{1,3,1}"),
    ] {
        let answer = session.run(&format!("{GROUPED} select {call} from g"));
        assert_eq!(answer.map(Option::unwrap).as_deref(), Ok(expected), "{call}");
    }
    let error = session.run(&format!("{GROUPED} select histogram(f, 9, 1, 5) from g"));
    assert_eq!(error.unwrap_err().message, "lower bound cannot exceed upper bound");
}

#[test]
fn partial_results_are_merged() {
    check_in(&Session::new(3, 2), include_str!("answers/aggregates.tsv"), GROUPED);
}

#[test]
fn aggregates_of_rows_in_order() {
    check(include_str!("answers/ordered_aggregates.tsv"), GROUPED);
}

#[test]
fn window_functions() {
    check(include_str!("answers/windows.tsv"), GROUPED);
}

#[test]
fn arrays() {
    check(include_str!("answers/arrays.tsv"), "");
}

#[test]
fn json() {
    check(include_str!("answers/json.tsv"), "");
}

#[test]
fn json_paths() {
    check(include_str!("answers/json_paths.tsv"), "");
}
