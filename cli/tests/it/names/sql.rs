//! Settings, functions with their arguments and result columns, and the columns of views and system tables.

use std::collections::BTreeMap;

use tokio_postgres::{Client, Row};

use super::NameSet;

/// Calls with names of functions, arguments or schemas that `pg_proc` does not show.
const UNLISTED_CALLS: [&str; 10] = [
    "hypertide_cluster()",
    "hypertide_last_commit()",
    "hypertide_snapshot()",
    "pg_cancel_backend(pid => 0)",
    "set_config(setting_name => 'application_name', new_value => 'a', is_local => true)",
    "_timescaledb_functions.health()",
    "hypertide.health()",
    "pg_catalog.health()",
    "public.health()",
    "timescaledb_experimental.health()",
];
const FUNCTIONS: &str = "SELECT proname::text, proargtypes, pronargdefaults::int, coalesce(proargnames, '{}') FROM pg_proc";
const VIEWS: &str =
    "SELECT nspname || '.' || relname FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace";

/// Returns lines such as `function drop_chunks argument 02 older_than`.
pub(super) async fn collect_names(client: &Client) -> NameSet {
    let mut names = NameSet::new();
    for setting in query(client, "SELECT name, coalesce(enumvals, '{}') FROM pg_settings").await {
        let name = format!("setting {}", setting.get::<_, &str>(0));
        names.extend(
            setting.get::<_, Vec<&str>>(1).iter().map(|value| format!("{name} value {value}")),
        );
        names.insert(name);
    }
    let types = query(client, "SELECT oid, typname::text FROM pg_type").await;
    let types = types.iter().map(|row| (row.get(0), row.get(1))).collect();
    for function in query(client, FUNCTIONS).await {
        add_function(&function, &types, &mut names);
    }
    for call in UNLISTED_CALLS {
        client.batch_execute(&format!("SELECT * FROM {call}")).await.expect(call);
        names.insert(format!("call {call}"));
    }
    add_columns(client, &mut names).await;
    names
}

async fn query(client: &Client, statement: &str) -> Vec<Row> {
    client.query(statement, &[]).await.expect(statement)
}

/// Adds a line for each number of arguments that a call may have, so that a new optional argument only adds lines.
fn add_function(function: &Row, type_names: &BTreeMap<u32, &str>, names: &mut NameSet) {
    let name = format!("function {}", function.get::<_, &str>(0));
    let types: Vec<&str> =
        function.get::<_, Vec<u32>>(1).iter().map(|oid| type_names[oid]).collect();
    let optional = usize::try_from(function.get::<_, i32>(2)).expect("it is a count");
    for count in types.len() - optional..=types.len() {
        names.insert(format!("{name}({})", types[..count].join(", ")));
    }
    // The names of the result columns follow those of the arguments.
    let labels: Vec<&str> = function.get(3);
    let (arguments, columns) = labels.split_at(types.len().min(labels.len()));
    for (kind, labels) in [("argument", arguments), ("column", columns)] {
        let named = labels.iter().zip(1..).filter(|(label, _)| !label.is_empty());
        names.extend(named.map(|(label, at)| format!("{name} {kind} {at:02} {label}")));
    }
}

async fn add_columns(client: &Client, names: &mut NameSet) {
    let relations: NameSet = query(client, VIEWS).await.iter().map(|row| row.get(0)).collect();
    for relation in relations {
        let statement =
            client.prepare(&format!("SELECT * FROM {relation}")).await.expect(&relation);
        for column in statement.columns() {
            names.insert(format!("column {relation}.{} {}", column.name(), column.type_().name()));
        }
    }
}
