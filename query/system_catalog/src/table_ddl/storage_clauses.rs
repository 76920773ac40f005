//! The texts of storage hints, for statements and for `pg_catalog`.

use hypertide_meta::catalog::{
    ColumnHints, ReplicaIdentity, StorageHints, StorageParameters, Table,
};
use hypertide_sql::{
    functions::{quote_identifier, quote_literal},
    quoting::{qualified, quoted},
};

/// Returns the statement that sets the hints of a table again, once it has its indexes; `None` if it has no hints.
pub(super) fn alter_statement(table: &Table, hints: &StorageHints) -> Option<String> {
    let StorageHints {
        parameters,
        is_unlogged,
        replica_identity,
        cluster_index,
        columns,
        index_parameters: _,
    } = hints;
    let mut actions = Vec::from_iter(set_clause(parameters));
    actions.extend(is_unlogged.then(|| "SET UNLOGGED".to_owned()));
    actions.extend(cluster_index.iter().map(|index| format!("CLUSTER ON {}", quoted(index))));
    actions.extend(match replica_identity {
        ReplicaIdentity::PrimaryKey => None,
        ReplicaIdentity::Nothing => Some("REPLICA IDENTITY NOTHING".to_owned()),
        ReplicaIdentity::Full => Some("REPLICA IDENTITY FULL".to_owned()),
        ReplicaIdentity::Index(index) => {
            Some(format!("REPLICA IDENTITY USING INDEX {}", quoted(index)))
        }
    });
    for column in &table.columns.columns {
        let clauses = columns.get(column.stored_name()).into_iter().flat_map(column_clauses);
        actions.extend(
            clauses.map(|clause| format!("ALTER COLUMN {} {clause}", quoted(&column.name))),
        );
    }
    let name = qualified(&table.schema, &table.name);
    (!actions.is_empty()).then(|| format!("ALTER TABLE {name} {}", actions.join(", ")))
}

/// Returns the WITH clause of a key, with a blank before it.
pub(super) fn key_clause(hints: &StorageHints, key: &str) -> String {
    let parameters = hints.index_parameters.get(key).filter(|all| !all.is_empty());
    parameters
        .map_or_else(String::new, |all| format!(" WITH ({})", parameter_texts(all).join(", ")))
}

/// Returns each parameter in SQL syntax, as PostgreSQL prints it.
pub fn parameter_texts(parameters: &StorageParameters) -> Vec<String> {
    let text = |(name, value): &(String, String)| match quote_identifier(value) == *value {
        true => format!("{name}={value}"),
        false => format!("{name}={}", quote_literal(value)),
    };
    parameters.iter().map(text).collect()
}

/// Splits a parameter in SQL syntax into its name and its value. No valid one contains a quote.
pub fn split_parameter(text: &str) -> (String, String) {
    let (name, value) = text.split_once('=').unwrap_or((text, "true"));
    let bare = |text: &str| text.trim_matches([' ', '\'', '"']).to_ascii_lowercase();
    (bare(name), bare(value))
}

/// Returns the value of `reloptions` or `attoptions`. PostgreSQL has the parameters `toast.…` in another relation.
pub(crate) fn option_array(parameters: &StorageParameters) -> Option<Vec<String>> {
    let own = parameters.iter().filter(|(name, _)| !name.starts_with("toast."));
    let texts: Vec<_> = own.map(|(name, value)| format!("{name}={value}")).collect();
    (!texts.is_empty()).then_some(texts)
}

fn column_clauses(hints: &ColumnHints) -> impl Iterator<Item = String> {
    let ColumnHints { statistics_target, storage, compression, parameters, collation: _ } = hints;
    let clauses = [
        statistics_target.map(|target| format!("SET STATISTICS {target}")),
        storage.as_ref().map(|word| format!("SET STORAGE {word}")),
        compression.as_ref().map(|word| format!("SET COMPRESSION {word}")),
        set_clause(parameters),
    ];
    clauses.into_iter().flatten()
}

fn set_clause(parameters: &StorageParameters) -> Option<String> {
    (!parameters.is_empty()).then(|| format!("SET ({})", parameter_texts(parameters).join(", ")))
}
