//! Queries over small tables, compared with the answers of a PostgreSQL 15 server.
//!
//! Each query in the files of `tests/` is followed by its rows after `> `, or by its error after `! `, or by its plan. The rows
//! of queries without ORDER BY, and those of generated queries, are sorted.

mod long_statements;

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{Field, Schema as ArrowSchema},
};
use datafusion::{
    common::{ScalarValue, tree_node::TreeNode as _},
    datasource::{MemTable, provider_as_source},
    execution::{SessionState, SessionStateBuilder},
    logical_expr::LogicalPlan,
    physical_plan::collect,
    prelude::SessionConfig,
};
use sqlparser::{ast::Statement, dialect::PostgreSqlDialect, parser::Parser};

use super::{Environment, Strictness, lower_query, optimize};
use crate::{
    Error,
    binder::{
        self, bind_query,
        schema::{ColumnDefinition, Schema, SessionFunction, TableDefinition},
        tree::OutputColumn,
    },
    functions::io::read_constant,
    pg_types::{
        catalog::catalog,
        numeric::Numeric,
        pg_type::PgType,
        text_output::{TextColumn, TextStyle},
        time_zone::Zone,
        type_names::named_type,
    },
};

/// Name that only generated queries use.
const GENERATED: &str = " AS o0";

/// Tables in memory.
struct Database {
    tables: BTreeMap<String, Arc<TableDefinition>>,
    state: SessionState,
    time_zone: &'static str,
}

impl Schema for Database {
    fn table(&self, _: Option<&str>, name: &str) -> Result<Option<Arc<TableDefinition>>, Error> {
        Ok(self.tables.get(name).cloned())
    }

    fn function(&self, _name: &str, _arguments: &[PgType]) -> Option<SessionFunction> {
        None
    }
}

impl Database {
    /// Creates the tables of `tables.txt`.
    fn new() -> Self {
        let tables = include_str!("tests/tables.txt").trim_end().split("\n\n").map(table);
        let config = SessionConfig::new().with_target_partitions(2).with_batch_size(2);
        let state = SessionStateBuilder::new().with_config(config).build();
        Self { tables: tables.collect(), state, time_zone: "UTC" }
    }

    /// Runs a query and returns its rows as lines. An eager plan that fails gives way to a strict one.
    fn run(&self, sql: &str, strictness: Strictness) -> Result<Vec<String>, Error> {
        match self.run_once(sql, strictness) {
            Err(error) if error.state.0.starts_with("22") && strictness == Strictness::Eager => {
                self.run_once(sql, Strictness::Strict)
            }
            answer => answer,
        }
    }

    fn plan(
        &self,
        sql: &str,
        strictness: Strictness,
    ) -> Result<(LogicalPlan, Vec<OutputColumn>), Error> {
        let statement = Parser::parse_sql(&PostgreSqlDialect {}, sql).unwrap().remove(0);
        let Statement::Query(query) = statement else { panic!("{sql} is no query") };
        let session = binder::Environment {
            text: sql,
            style: self.time_zone.parse().unwrap(),
            ..Default::default()
        };
        let query = bind_query(&query, self, &session)?;
        let environment = Environment {
            parameters: Vec::new(),
            transaction_start: 0,
            statement_start: 0,
            style: self.time_zone.parse().unwrap(),
        };
        let plan = lower_query(&query, &environment, strictness)?.plan;
        let plan = optimize(plan, Arc::clone(self.state.config_options()))?;
        Ok((plan, query.output))
    }

    fn run_once(&self, sql: &str, strictness: Strictness) -> Result<Vec<String>, Error> {
        let (plan, output) = self.plan(sql, strictness)?;
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let batches = runtime.block_on(async {
            let plan = self.state.query_planner().create_physical_plan(&plan, &self.state).await?;
            collect(plan, self.state.task_ctx()).await
        })?;
        let style = TextStyle::from(Zone::parse(self.time_zone).unwrap());
        Ok(batches.iter().flat_map(|batch| rows(batch, &output, style)).collect())
    }
}

/// Creates a table from its definition and rows.
fn table(text: &str) -> (String, Arc<TableDefinition>) {
    let (head, rows) = text.split_once('\n').unwrap();
    let (name, columns) = head.trim_end_matches(')').split_once(" (").unwrap();
    let mut fields = Vec::new();
    let mut definitions = Vec::new();
    let mut arrays = Vec::new();
    // A comma within `numeric(10,2)` has no blank after it.
    for (at, column) in columns.split(", ").enumerate() {
        let (name, type_name) = column.split_once(' ').unwrap();
        let mut parser = Parser::new(&PostgreSqlDialect {}).try_with_sql(type_name).unwrap();
        let pg_type = named_type(&parser.parse_data_type().unwrap()).unwrap();
        let values = rows.lines().map(|row| value(pg_type, row.split('\t').nth(at).unwrap()));
        let array = ScalarValue::iter_to_array(values).unwrap();
        fields.push(Field::new(name, array.data_type().clone(), array.null_count() > 0));
        let (name, nullable) = (name.to_owned(), array.null_count() > 0);
        definitions.push(ColumnDefinition { name, pg_type, nullable, generation: None });
        arrays.push(array);
    }
    let schema = Arc::new(ArrowSchema::new(fields));
    let batch = RecordBatch::try_new(Arc::clone(&schema), arrays).unwrap();
    let half = batch.num_rows() / 2;
    let parts = vec![vec![batch.slice(0, half)], vec![batch.slice(half, batch.num_rows() - half)]];
    let table = TableDefinition {
        schema: "public".to_owned(),
        name: name.to_owned(),
        columns: definitions,
        primary_key: Vec::new(),
        source: provider_as_source(Arc::new(MemTable::try_new(schema, parts).unwrap())),
    };
    (name.to_owned(), Arc::new(table))
}

fn value(pg_type: PgType, text: &str) -> ScalarValue {
    if text == "\\N" {
        return ScalarValue::try_from(&catalog().arrow_type(pg_type)).unwrap();
    }
    match pg_type.precision_and_scale() {
        Some((precision, scale)) => {
            let (precision, scale) = (precision as u8, scale as i8);
            let value = Numeric::parse(text).unwrap().to_decimal(precision, scale).unwrap();
            ScalarValue::Decimal128(Some(value), precision, scale)
        }
        None => read_constant(pg_type, text, TextStyle::default(), 0).unwrap(),
    }
}

fn rows(batch: &RecordBatch, output: &[OutputColumn], style: TextStyle) -> Vec<String> {
    let columns = batch.columns().iter().zip(output);
    let columns: Vec<_> =
        columns.map(|(array, column)| TextColumn::of_type(array, column.pg_type, style)).collect();
    let row = |row| {
        let values = columns.iter().map(|column| {
            let mut text = Vec::new();
            let some = column.write(row, &mut text);
            if some { String::from_utf8(text).unwrap() } else { "NULL".to_owned() }
        });
        values.collect::<Vec<_>>().join("|")
    };
    (0..batch.num_rows()).map(row).collect()
}

/// Returns an answer in the form of the recorded ones.
fn answer(database: &Database, sql: &str, strictness: Strictness) -> String {
    match database.run(sql, strictness) {
        Ok(mut rows) => {
            if !sql.contains("ORDER BY") || sql.contains(GENERATED) {
                rows.sort();
            }
            rows.iter().fold(String::new(), |mut text, row| {
                writeln!(text, "> {row}").unwrap();
                text
            })
        }
        Err(error) => format!("! {}: {}\n", error.state.0, error.message),
    }
}

/// Fails with all answers that differ from the recorded ones.
fn check(recorded: &str) {
    check_in(&Database::new(), recorded);
}

fn check_in(database: &Database, recorded: &str) {
    let mut wrong = String::new();
    for block in recorded.split("\n\n").filter(|block| !block.trim().is_empty()) {
        let (sql, expected) = block.trim_end().split_once('\n').unwrap_or((block, ""));
        let expected = if expected.is_empty() { String::new() } else { expected.to_owned() + "\n" };
        for strictness in [Strictness::Eager, Strictness::Strict] {
            let answer = answer(database, sql, strictness);
            if answer != expected {
                writeln!(wrong, "{sql}\n{strictness:?}:\n{answer}expected:\n{expected}").unwrap();
            }
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn subqueries() {
    check(include_str!("tests/subqueries.txt"));
}

#[test]
fn types() {
    check(include_str!("tests/types.txt"));
}

#[test]
fn clauses() {
    check(include_str!("tests/clauses.txt"));
}

#[test]
fn local_times() {
    let database = Database { time_zone: "Europe/Berlin", ..Database::new() };
    check_in(&database, include_str!("tests/local_times.txt"));
}

#[test]
fn generated() {
    check(include_str!("tests/generated.txt"));
}

/// Conditions, aggregates and orders of simple queries lie directly above the scans, where the rules for data nodes look for
/// them.
#[test]
fn plans() {
    let database = Database::new();
    let mut wrong = String::new();
    for block in include_str!("tests/plans.txt").trim_end().split("\n\n") {
        let sql = block.lines().next().unwrap();
        let plan = database.plan(sql, Strictness::Eager).unwrap().0;
        let found = format!("{sql}\n{}", plan.display_indent());
        if found != block {
            writeln!(wrong, "{found}\n").unwrap();
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn an_outer_array_is_not_repeated_for_each_of_its_elements() {
    let sql = "SELECT (SELECT max(x) FROM unnest(tags) x) FROM k";
    let plan = Database::new().plan(sql, Strictness::Eager).unwrap().0;
    let repeats_array = plan.exists(|node| {
        let has_array = node.schema().fields().iter().any(|field| field.data_type().is_nested());
        Ok(matches!(node, LogicalPlan::Unnest(_)) && has_array)
    });
    assert!(!repeats_array.unwrap(), "{plan}");
}
