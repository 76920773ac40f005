//! Shapes of the bound query that its planner relies on.

use std::{ops::ControlFlow, thread};

use sqlparser::{
    ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident},
    dialect::PostgreSqlDialect,
    parser::Parser,
};

use super::{TestSchema, bind, bind_statement, described};
use crate::{
    Error,
    binder::{
        DEPTH_MAX,
        tree::{BoundQuery, Relation},
    },
    parser::{one_statement, tree_walk::walk_expressions_mut},
};

/// Returns the relations of a query from the outermost inwards, with what matters about each.
fn outline(relation: &Relation) -> String {
    let own = match relation {
        Relation::OneRow => "OneRow".to_owned(),
        Relation::Table(scan) => {
            let columns = scan.columns.iter().map(|(_, at)| scan.table.columns[*at].name.as_str());
            format!("{}[{}]", scan.table.name, columns.collect::<Vec<_>>().join(" "))
        }
        Relation::Values { rows, .. } => format!("Values({})", rows.len()),
        Relation::Map { .. } => "Map".to_owned(),
        Relation::Filter { conditions, .. } => format!("Filter({})", conditions.len()),
        Relation::Join(join) => format!("{:?}Join", join.kind),
        Relation::Aggregate(aggregate) => {
            format!(
                "Aggregate({} keys, {} calls)",
                aggregate.keys.len(),
                aggregate.aggregates.len()
            )
        }
        Relation::Window { calls, .. } => {
            let order: usize = calls.iter().map(|(_, call)| call.order.len()).sum();
            format!("Window({order} sort keys)")
        }
        Relation::Expand(expand) => format!("Expand({})", if expand.outer { "outer" } else { "" }),
        Relation::GapFill(gaps) => format!("GapFill({} filled)", gaps.fills.len()),
        Relation::FirstOfEach { order, .. } => format!("FirstOfEach({} sort keys)", order.len()),
        Relation::Limit(limit) => {
            let fetch = if limit.fetch.is_some() { ", fetch" } else { "" };
            format!("Limit({} sort keys{fetch})", limit.order.len())
        }
        Relation::SetOperation(operation) => format!("{:?}", operation.kind),
        Relation::Shared { definition, .. } => format!("Shared {}", definition.name),
        Relation::Recursive(_) => "Recursive".to_owned(),
        Relation::LastStep { .. } => "LastStep".to_owned(),
    };
    let mut inputs = Vec::new();
    relation.each_input(&mut |input| inputs.push(outline(input)));
    match inputs.as_slice() {
        [] => own,
        [input] => format!("{own} < {input}"),
        inputs => format!("{own} < ({})", inputs.join(", ")),
    }
}

#[test]
fn relations() {
    let cases = [
        ("SELECT id FROM orders WHERE amount > 1", "Filter(1) < orders[id amount]"),
        // The order of a derived table is used where the rows of a query can be told apart by it.
        (
            "SELECT * FROM (SELECT id FROM orders ORDER BY amount DESC) x LIMIT 3",
            "Limit(1 sort keys, fetch) < orders[id amount]",
        ),
        ("SELECT * FROM (SELECT id FROM orders ORDER BY id) x", "Limit(1 sort keys) < orders[id]"),
        (
            "SELECT count(*) FROM (SELECT id FROM orders ORDER BY id) x",
            "Aggregate(0 keys, 1 calls) < orders[]",
        ),
        (
            "SELECT row_number() OVER () FROM (SELECT id FROM orders ORDER BY id) x",
            "Limit(1 sort keys) < Window(1 sort keys) < orders[id]",
        ),
        ("SELECT id FROM orders ORDER BY id LIMIT 1", "Limit(1 sort keys, fetch) < orders[id]"),
        // Columns of USING that need no conversion stay columns of a side.
        ("SELECT id FROM orders JOIN devices USING (id)", "InnerJoin < (orders[id], devices[id])"),
        (
            "SELECT id FROM orders FULL JOIN devices USING (id)",
            "Map < FullJoin < (orders[id], devices[id])",
        ),
        // Functions over columns of the left side are no joins.
        ("SELECT x FROM tagged t, unnest(t.tags) x", "Expand() < tagged[tags]"),
        (
            "SELECT x FROM tagged t LEFT JOIN LATERAL unnest(t.tags) x ON true",
            "Expand(outer) < tagged[tags]",
        ),
        ("SELECT x FROM orders o, LATERAL (SELECT o.id + 1 AS x) y", "Map < orders[id]"),
        (
            "SELECT x FROM orders, generate_series(1, 2) x",
            "InnerJoin < (orders[], Expand() < OneRow)",
        ),
        // A common table expression is shared only if several queries read it.
        ("WITH a AS (SELECT id FROM orders) SELECT id FROM a", "orders[id]"),
        (
            "WITH a AS (SELECT id FROM orders) SELECT a.id FROM a, a b",
            "InnerJoin < (Shared a, Shared a)",
        ),
        ("WITH a AS MATERIALIZED (SELECT id FROM orders) SELECT id FROM a", "Shared a"),
        (
            "WITH a AS NOT MATERIALIZED (SELECT id FROM orders) SELECT a.id FROM a, a b",
            "InnerJoin < (orders[id], orders[])",
        ),
        ("WITH a AS (SELECT random() AS r) SELECT r FROM a", "Shared a"),
        // A column that depends on a grouped primary key becomes a key.
        (
            "SELECT name, count(*) FROM devices GROUP BY id",
            "Aggregate(2 keys, 1 calls) < devices[id name]",
        ),
        (
            "SELECT unnest(tags), count(*) FROM tagged GROUP BY 1",
            "Aggregate(1 keys, 1 calls) < Expand() < tagged[tags]",
        ),
        (
            "SELECT DISTINCT ON (customer) id FROM orders ORDER BY customer, id",
            "Limit(2 sort keys) < FirstOfEach(2 sort keys) < orders[id customer]",
        ),
    ];
    for (sql, expected) in cases {
        let query = bind(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
        super::invariants::check(&query);
        assert_eq!(outline(&query.relation), expected, "{sql}");
    }
}

#[test]
fn null_rows_of_outer_joins_are_marked() {
    let query = bind("SELECT count(d) FROM orders o LEFT JOIN devices d ON d.id = o.id").unwrap();
    let expected = "Aggregate(0 keys, 1 calls) < LeftJoin < (orders[id], Map < devices[id name site installed active])";
    assert_eq!(outline(&query.relation), expected);
}

/// Parses a query in which `symmetric(x)`, `variadic(x)` and `rows_from(...)` stand for syntax that the parser does not know.
fn bind_extended(sql: &str) -> String {
    let mut statement = one_statement(sql).unwrap();
    let _: ControlFlow<()> = walk_expressions_mut(&mut statement, |expr| {
        if let Expr::Function(function) = expr
            && let name @ ("symmetric" | "variadic") = function.name.to_string().as_str()
            && let FunctionArguments::List(list) = &function.args
            && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(value))] = list.args.as_slice()
        {
            let (prefix, value) = (Ident::new(name), Box::new(value.clone()));
            *expr = Expr::Prefixed { prefix, value };
        }
        ControlFlow::Continue(())
    });
    match bind_statement(&statement, sql, &TestSchema) {
        Ok(query) => described(&query),
        Err(error) => error.message,
    }
}

#[test]
fn syntax_beyond_the_parser() {
    let cases = [
        ("SELECT 5 BETWEEN symmetric(9) AND 1", "?column? boolean"),
        ("SELECT jsonb_extract_path('{}', variadic(ARRAY['a']))", "jsonb_extract_path jsonb"),
        (
            "SELECT jsonb_extract_path('{}', variadic(1))",
            "function jsonb_extract_path(unknown, integer) does not exist",
        ),
        ("SELECT concat(variadic(ARRAY['a']))", "VARIADIC for concat is not supported"),
    ];
    for (sql, expected) in cases {
        assert_eq!(bind_extended(sql), expected, "{sql}");
    }
}

#[test]
fn refusals() {
    let cases = [
        ("SELECT id FROM orders FOR UPDATE", "FOR UPDATE in this statement is not supported"),
        ("SELECT cmax FROM orders", "the system column cmax is not supported"),
        ("SELECT ARRAY[ARRAY[1], ARRAY[2]]", "an array of several dimensions is not supported"),
        ("SELECT 'a' COLLATE \"de_DE\"", "the collation \"de_DE\" is not supported"),
        ("SELECT id INTO x FROM orders", "SELECT INTO in this place is not supported"),
        (
            "WITH a AS (DELETE FROM orders) SELECT 1",
            "WITH clause containing a data-modifying statement must be at the top level",
        ),
    ];
    for (sql, expected) in cases {
        let error = bind(sql).unwrap_err();
        assert_eq!((error.state.0, error.message.as_str()), ("0A000", expected), "{sql}");
    }
}

/// Binds a statement without the limits of the project's parser.
fn bind_unlimited(sql: &str) -> Result<BoundQuery, Error> {
    let parser = Parser::new(&PostgreSqlDialect {}).with_recursion_limit(100 * DEPTH_MAX);
    let statement = parser.try_with_sql(sql).unwrap().parse_statement().unwrap();
    bind_statement(&statement, sql, &TestSchema)
}

#[test]
fn deep_expressions_are_refused() {
    let run = || {
        let nested = |depth: usize| format!("SELECT 1{}", " + 1".repeat(depth));
        assert!(bind_unlimited(&nested(DEPTH_MAX / 2)).is_ok());
        assert_eq!(bind_unlimited(&nested(DEPTH_MAX + 1)).unwrap_err().state.0, "54001");
        let conditions = format!("SELECT 1 WHERE true{}", " AND true".repeat(10 * DEPTH_MAX));
        assert!(bind_unlimited(&conditions).is_ok(), "a chain of AND has no depth");
    };
    // The threads that plan statements have stacks of this size.
    let thread = thread::Builder::new().stack_size(256 << 20).spawn(run).unwrap();
    thread.join().unwrap();
}
