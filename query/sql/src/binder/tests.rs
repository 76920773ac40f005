//! Names, types and errors of queries, compared with the answers of a PostgreSQL server.
//!
//! Each line of the files in `tests/` has a query, the position of its error (or nothing), and the answer: names and types of the columns,
//! then those of the parameters; or the error. A composite type is shown as `record`. Hints that name
//! the nearest table or function are our own.

mod changes;
mod invariants;
mod outline;

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema as ArrowSchema};
use datafusion::logical_expr::{LogicalTableSource, ScalarUDF, Volatility, create_udf};
use sqlparser::ast::Statement;

use super::{
    Environment, bind_query,
    schema::{ColumnDefinition, Schema, SessionFunction, TableDefinition},
    tree::BoundQuery,
};
use crate::{
    Error,
    parser::one_statement,
    pg_types::{
        catalog::{catalog, format_type},
        pg_type::{MODIFIER_HEADER, PgType},
    },
    recorded,
};

const TEXT_ARRAY: PgType = PgType::TEXT_ARRAY;
const TIMES: PgType = PgType::TIMESTAMPTZ;
/// Names and types.
type Columns = &'static [(&'static str, PgType)];

/// Tables of the recorded queries: columns with their types. The first column of the upper ones is the primary key.
const TABLES: [(&str, bool, Columns); 5] = [
    (
        "devices",
        true,
        &[
            ("id", PgType::INT4),
            ("name", PgType::TEXT),
            ("site", PgType::VARCHAR.with_modifier(20 + MODIFIER_HEADER)),
            ("installed", PgType::DATE),
            ("active", PgType::BOOL),
        ],
    ),
    (
        "events",
        true,
        &[
            ("id", PgType::INT8),
            ("at", PgType::TIMESTAMP),
            ("kind", PgType::TEXT),
            ("payload", PgType::JSONB),
            ("cost", PgType::NUMERIC),
        ],
    ),
    ("tagged", true, &[("id", PgType::INT8), ("tags", TEXT_ARRAY)]),
    (
        "metrics",
        false,
        &[
            ("time", TIMES),
            ("device_id", PgType::INT4),
            ("temperature", PgType::FLOAT8),
            ("humidity", PgType::FLOAT4),
            ("reading", PgType::numeric(10, 2)),
            ("status", PgType::TEXT),
            ("ok", PgType::BOOL),
        ],
    ),
    (
        "orders",
        false,
        &[
            ("id", PgType::INT4),
            ("customer", PgType::TEXT),
            ("amount", PgType::NUMERIC),
            ("placed", PgType::DATE),
        ],
    ),
];

/// Schema with the tables above.
struct TestSchema;

impl Schema for TestSchema {
    fn table(
        &self,
        schema: Option<&str>,
        name: &str,
    ) -> Result<Option<Arc<TableDefinition>>, Error> {
        let found = TABLES.iter().find(|(table, ..)| *table == name);
        let Some((_, has_key, columns)) = found.filter(|_| schema.is_none_or(|s| s == "public"))
        else {
            return Ok(None);
        };
        let field = |(name, pg_type): &(&str, PgType)| {
            Field::new(*name, catalog().arrow_type(*pg_type), true)
        };
        let arrow = ArrowSchema::new(columns.iter().map(field).collect::<Vec<_>>());
        let column = |(name, pg_type): &(&str, PgType)| ColumnDefinition {
            name: (*name).to_owned(),
            pg_type: *pg_type,
            nullable: true,
            generation: None,
        };
        Ok(Some(Arc::new(TableDefinition {
            schema: "public".to_owned(),
            name: name.to_owned(),
            columns: columns.iter().map(column).collect(),
            primary_key: if *has_key { vec![0] } else { Vec::new() },
            source: Arc::new(LogicalTableSource::new(Arc::new(arrow))),
        })))
    }

    fn function(&self, name: &str, arguments: &[PgType]) -> Option<SessionFunction> {
        let (arguments, result) = match (name, arguments) {
            ("current_user" | "session_user" | "current_database" | "current_schema", []) => {
                (Vec::new(), PgType::NAME)
            }
            ("regclassin", _) => (vec![PgType::TEXT], PgType::REGCLASS),
            ("obj_description", [_]) => (vec![PgType::OID], PgType::TEXT),
            ("has_table_privilege", [_, _]) => (vec![PgType::TEXT, PgType::TEXT], PgType::BOOL),
            _ => return None,
        };
        Some(SessionFunction { udf: function(name, result), arguments, result })
    }
}

fn function(name: &str, result: PgType) -> Arc<ScalarUDF> {
    let result = catalog().arrow_type(result);
    let compute = Arc::new(|_: &[_]| unreachable!("tests only bind"));
    Arc::new(create_udf(name, vec![DataType::Utf8], result, Volatility::Stable, compute))
}

fn bind(sql: &str) -> Result<BoundQuery, Error> {
    bind_over(sql, &TestSchema)
}

fn bind_over(sql: &str, schema: &dyn Schema) -> Result<BoundQuery, Error> {
    bind_statement(&one_statement(sql)?, sql, schema)
}

fn bind_statement(
    statement: &Statement,
    sql: &str,
    schema: &dyn Schema,
) -> Result<BoundQuery, Error> {
    let Statement::Query(query) = statement else {
        return Err(Error::unsupported("this statement"));
    };
    let environment = Environment {
        text: sql,
        style: Default::default(),
        transaction_start: 0,
        parameters: Some(Vec::new()),
    };
    bind_query(query, schema, &environment)
}

/// Returns the columns and parameters of a query in the form of the recorded answers, after a check of the whole query.
fn described(query: &BoundQuery) -> String {
    invariants::check(query);
    let column = |column: &super::tree::OutputColumn| {
        format!("{} {}", column.name, format_type(column.pg_type))
    };
    let columns: Vec<String> = query.output.iter().map(column).collect();
    let parameters: Vec<String> = query.parameters.iter().copied().map(format_type).collect();
    match parameters.is_empty() {
        true => columns.join(", "),
        false => format!("{} <- {}", columns.join(", "), parameters.join(", ")),
    }
}

/// Compares all queries of a file with the recorded answers.
fn check(recorded: &'static str) {
    let mut wrong = Vec::new();
    for line in recorded::lines(recorded) {
        let [sql, position, expected] = line.as_slice() else { panic!("{line:?}") };
        let bound = bind(sql);
        let place = bound.as_ref().err().and_then(|error| error.position);
        let place = place.map_or_else(String::new, |place| place.to_string());
        let found = recorded::answer(bound.map(|query| Some(described(&query))));
        if found != *expected {
            wrong.push(format!("{sql}\n     got {found}\n  wanted {expected}"));
        } else if !position.is_empty() && place != *position {
            wrong.push(format!("{sql}\n     position {place}, not {position}"));
        }
    }
    assert!(wrong.is_empty(), "{} wrong answers:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn everyday_queries() {
    check(include_str!("tests/daily.tsv"));
}

#[test]
fn names() {
    check(include_str!("tests/names.tsv"));
}

#[test]
fn expressions() {
    check(include_str!("tests/expressions.tsv"));
}

#[test]
fn aggregates_and_windows() {
    check(include_str!("tests/aggregates.tsv"));
}

#[test]
fn from_with_and_set_operations() {
    check(include_str!("tests/from.tsv"));
}

#[test]
fn clauses() {
    check(include_str!("tests/clauses.tsv"));
}
