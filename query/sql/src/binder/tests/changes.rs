//! Expressions of INSERT, UPDATE, DELETE and RETURNING.

use sqlparser::ast::{SelectItem, SetExpr, Statement, TableWithJoins};

use super::TestSchema;
use crate::{
    Error,
    binder::{
        Assignment, Binder, ChangeScope, Environment, ValuePlace, schema::Schema as _, tree::Scalar,
    },
    parser::{one_statement, parse_expression},
    pg_types::{catalog::format_type, pg_type::PgType},
};

/// Returns select list and FROM clause of a query.
fn clauses(sql: &str) -> (Vec<SelectItem>, Vec<TableWithJoins>) {
    let Statement::Query(query) = one_statement(sql).unwrap() else { panic!("{sql}") };
    let SetExpr::Select(select) = *query.body else { panic!("{sql}") };
    (select.projection, select.from)
}

fn environment(text: &str) -> Environment<'_> {
    Environment {
        text,
        style: Default::default(),
        transaction_start: 0,
        parameters: Some(Vec::new()),
    }
}

fn target(column: &str, pg_type: PgType) -> Assignment {
    Assignment { column: column.to_owned(), pg_type }
}

fn shown(result: Result<Option<Scalar>, Error>) -> String {
    match result {
        Ok(Some(value)) => format_type(value.pg_type),
        Ok(None) => "DEFAULT".to_owned(),
        Err(error) => error.message,
    }
}

#[test]
fn values_take_the_types_of_columns() {
    let numeric = PgType::numeric(10, 2);
    let cases = [
        ("'1.5'", numeric, "numeric(10,2)"),
        ("1", numeric, "numeric(10,2)"),
        ("1.5", PgType::INT4, "integer"),
        ("$1", PgType::DATE, "date"),
        ("5", PgType::TEXT, "text"),
        ("DEFAULT", PgType::TEXT, "DEFAULT"),
        (
            "now()",
            PgType::INT4,
            "column \"c\" is of type integer but expression is of type timestamp with time zone",
        ),
        ("'x'", PgType::INT4, "invalid input syntax for type integer: \"x\""),
        ("sum(1)", PgType::INT4, "aggregate functions are not allowed in VALUES"),
        ("id", PgType::INT4, "column \"id\" does not exist"),
    ];
    for (sql, pg_type, expected) in cases {
        let environment = environment(sql);
        let mut binder = Binder::new(&TestSchema, &environment);
        let row = [parse_expression(sql).unwrap()];
        let bound = binder.bind_values(&[&row], &[target("c", pg_type)], ValuePlace::Insert);
        let value = bound.map(|mut rows| rows.remove(0).remove(0));
        assert_eq!(shown(value), expected, "{sql}");
    }
}

#[test]
fn changes_see_the_table_and_those_in_from() {
    let orders = TestSchema.table(None, "orders").unwrap().unwrap();
    let environment = environment("");
    let mut binder = Binder::new(&TestSchema, &environment);
    let mut scope = ChangeScope::open(&mut binder, &orders, "o");
    let (returning, from) = clauses("SELECT o.id, d.name AS n, * FROM devices d");
    assert!(scope.add_from(&from).unwrap().is_some());
    assert!(
        scope.bind_condition(&parse_expression("o.id = d.id AND customer = $1").unwrap()).is_ok()
    );
    let value = scope
        .bind_assignment(&parse_expression("d.name").unwrap(), &target("customer", PgType::TEXT));
    assert_eq!(shown(value), "text");
    let returned = scope.bind_returning(&returning).unwrap();
    let names: Vec<&str> = returned.iter().map(|(name, _)| name.as_str()).collect();
    let all = "id n id customer amount placed id name site installed active";
    assert_eq!(names.join(" "), all);
    drop(scope);
    assert_eq!(binder.parameter_types().unwrap(), [PgType::TEXT]);
}

#[test]
fn several_columns_take_a_row() {
    let targets = [target("amount", PgType::NUMERIC), target("placed", PgType::DATE)];
    let cases = [
        ("(5, '2024-06-01')", "numeric date"),
        ("ROW(5, DEFAULT)", "DEFAULT is not allowed in this context"),
        ("(SELECT 1, current_date)", "numeric date"),
        ("(SELECT 1)", "number of columns does not match number of values"),
        ("5", "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression"),
    ];
    let orders = TestSchema.table(None, "orders").unwrap().unwrap();
    for (sql, expected) in cases {
        let environment = environment(sql);
        let mut binder = Binder::new(&TestSchema, &environment);
        let mut scope = ChangeScope::open(&mut binder, &orders, "orders");
        let found = match scope.bind_row_assignment(&parse_expression(sql).unwrap(), &targets) {
            Ok(values) => {
                values.into_iter().map(|value| shown(Ok(value))).collect::<Vec<_>>().join(" ")
            }
            Err(error) => error.message,
        };
        assert_eq!(found, expected, "{sql}");
    }
}

#[test]
fn on_conflict_sees_the_excluded_row() {
    let devices = TestSchema.table(None, "devices").unwrap().unwrap();
    let environment = environment("");
    let mut binder = Binder::new(&TestSchema, &environment);
    let mut scope = ChangeScope::open(&mut binder, &devices, "devices");
    assert_eq!(scope.add_row("excluded").len(), devices.columns.len());
    let condition = parse_expression("devices.name <> excluded.name").unwrap();
    assert!(scope.bind_condition(&condition).is_ok());
    let error = scope.bind_condition(&parse_expression("name = 'x'").unwrap()).unwrap_err();
    assert_eq!(error.message, "column reference \"name\" is ambiguous");
}
