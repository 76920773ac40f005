//! Converts the constraints of CREATE TABLE and ALTER TABLE to keys and checks.

use hypertide_proto::schema::{CheckConstraint, Column, Key, TableSchema};
use hypertide_runtime::Error;
use hypertide_sql::{parser::fold, pg_types::pg_type::PgType};
use hypertide_system_catalog::row_expression;
use sqlparser::ast::{
    self, ColumnDef, ColumnOption, ColumnOptionDef, CreateTable, DeferrableInitial, Expr, Ident,
    IndexColumn, NullsDistinctOption, TableConstraint,
};

use super::choose_name;
use crate::Session;

/// Returns the unique keys that the statement defines.
pub(super) fn keys_of(create: &CreateTable, table: &str) -> Result<Vec<Key>, Error> {
    let mut keys = Vec::new();
    for definition in &create.columns {
        for ColumnOptionDef { name, option } in &definition.options {
            let primary = match option {
                ColumnOption::PrimaryKey(_) => true,
                ColumnOption::Unique(_) => false,
                _ => continue,
            };
            let columns = vec![fold(&definition.name)];
            let key = named_key(table, &keys, (name.as_ref(), primary), columns);
            let nulls_not_distinct = matches!(option, ColumnOption::Unique(key) if key.nulls_distinct == NullsDistinctOption::NotDistinct);
            keys.push(Key { nulls_not_distinct, ..key });
        }
    }
    for constraint in create.constraints.iter().filter(|constraint| {
        !matches!(constraint, TableConstraint::Check(_) | TableConstraint::ForeignKey(_))
    }) {
        keys.push(key_of(table, &keys, constraint)?);
    }
    Ok(keys)
}

/// Warns if a key of these columns or constraints is DEFERRABLE. It is enforced like any other.
pub(super) fn warn_of_deferrable_keys(
    session: &mut Session,
    columns: &[ColumnDef],
    constraints: &[TableConstraint],
) {
    let of_columns = columns.iter().flat_map(|column| &column.options).filter_map(|option| {
        match &option.option {
            ColumnOption::PrimaryKey(key) => key.characteristics,
            ColumnOption::Unique(key) => key.characteristics,
            _ => None,
        }
    });
    let of_table = constraints.iter().filter_map(|constraint| match constraint {
        TableConstraint::PrimaryKey(key) => key.characteristics,
        TableConstraint::Unique(key) => key.characteristics,
        TableConstraint::UniqueUsingIndex(key) => key.characteristics,
        _ => None,
    });
    if of_columns.chain(of_table).any(|key| {
        key.deferrable == Some(true) || key.initially == Some(DeferrableInitial::Deferred)
    }) {
        session.notice(
            "WARNING",
            "0A000",
            "DEFERRABLE is not supported: each statement checks the key, not COMMIT",
        );
    }
}

/// Refuses keys with a column of type `json`, whose values cannot be compared.
pub(super) fn check_key_types(keys: &[Key], columns: &[Column]) -> Result<(), Error> {
    let is_key = |column: &&Column| keys.iter().any(|key| key.columns.contains(&column.name));
    let mut types =
        columns.iter().filter(is_key).map(|column| PgType::of_column(column.column_type));
    if types.any(|pg_type| pg_type == PgType::JSON) {
        let message = "data type json has no default operator class for access method \"btree\"";
        return Err(Error::of("42704", message).with_hint("Use jsonb."));
    }
    Ok(())
}

/// Refuses keys that name an unknown column, or the same column twice.
pub(super) fn check_key_columns(keys: &[Key], columns: &[Column]) -> Result<(), Error> {
    for Key { columns: named, primary, .. } in keys {
        for (at, name) in named.iter().enumerate() {
            if columns.iter().all(|column| column.name != *name) {
                let message = format_args!("column \"{name}\" named in key does not exist");
                return Err(Error::of("42703", message));
            }
            if named.iter().take(at).any(|before| before == name) {
                let kind = if *primary { "primary key" } else { "unique" };
                let message = format_args!("column \"{name}\" appears twice in {kind} constraint");
                return Err(Error::of("42701", message));
            }
        }
    }
    Ok(())
}

/// Converts a table constraint to a unique key.
pub(super) fn key_of(
    table: &str,
    known: &[Key],
    constraint: &TableConstraint,
) -> Result<Key, Error> {
    let (name, columns, primary) = match constraint {
        TableConstraint::PrimaryKey(key) => (key.name.as_ref(), &key.columns, true),
        TableConstraint::Unique(key) => (key.name.as_ref(), &key.columns, false),
        other => return Err(constraint_error(&other.to_string())),
    };
    let nulls_not_distinct = matches!(constraint, TableConstraint::Unique(key) if key.nulls_distinct == NullsDistinctOption::NotDistinct);
    Ok(Key {
        nulls_not_distinct,
        ..named_key(table, known, (name, primary), plain_columns(columns)?)
    })
}

/// Returns the columns of a key; refuses expressions.
pub(super) fn plain_columns(columns: &[IndexColumn]) -> Result<Vec<String>, Error> {
    let column = |column: &IndexColumn| match &column.column.expr {
        Expr::Identifier(name) => Ok(fold(name)),
        other => Err(Error::unsupported(format_args!("a key on the expression {other}"))),
    };
    columns.iter().map(column).collect()
}

/// Creates a key with the given name, or with the name that PostgreSQL would generate.
fn named_key(
    table: &str,
    known: &[Key],
    (name, primary): (Option<&Ident>, bool),
    columns: Vec<String>,
) -> Key {
    let is_taken = |name: &str| known.iter().any(|key| key.name == name);
    let made = || match primary {
        true => choose_name(table, "", "pkey", is_taken),
        false => choose_name(table, &columns.join("_"), "key", is_taken),
    };
    let name = name.map_or_else(made, fold);
    Key { name, columns, primary, ..Key::default() }
}

/// Returns the error for a constraint that is not supported, given its text.
pub(super) fn constraint_error(text: &str) -> Error {
    let text = text.to_ascii_uppercase();
    let known = ["PRIMARY KEY", "UNIQUE", "EXCLUDE"];
    let what =
        known.iter().find(|word| text.contains(*word)).copied().unwrap_or("a table constraint");
    Error::of("0A000", format_args!("{what} is not supported yet"))
}

/// Adds the checks in the definition of a column to the columns of the table with this name.
pub(super) fn add_column_checks(
    table: &str,
    columns: &mut TableSchema,
    definition: &ColumnDef,
) -> Result<(), Error> {
    for ColumnOptionDef { name, option } in &definition.options {
        if let ColumnOption::Check(check) = option {
            add_check(
                table,
                columns,
                &ast::CheckConstraint { name: name.clone(), ..check.clone() },
            )?;
        }
    }
    Ok(())
}

/// Adds a check to the columns of the table with this name. Without a name, it gets the one that PostgreSQL would generate.
pub(super) fn add_check(
    table: &str,
    columns: &mut TableSchema,
    check: &ast::CheckConstraint,
) -> Result<(), Error> {
    // No table has children that could inherit the check.
    let ast::CheckConstraint { name, expr, no_inherit: _, enforced: _ } = check;
    check_enforcement(check)?;
    let mut expr: &ast::Expr = expr;
    while let ast::Expr::Nested(inner) = expr {
        expr = inner;
    }
    let condition = row_expression::to_stored(table, columns, expr)?;
    let is_taken = |name: &str| columns.constraint_names().any(|known| known == name);
    let name = match (name.as_ref().map(fold), condition.columns.as_slice()) {
        (Some(name), _) if is_taken(&name) => {
            let message =
                format_args!("constraint \"{name}\" for relation \"{table}\" already exists");
            return Err(Error::of("42710", message));
        }
        (Some(name), _) => name,
        (None, [only]) => choose_name(table, &only.name, "check", is_taken),
        (None, _) => choose_name(table, "", "check", is_taken),
    };
    columns.checks.push(CheckConstraint { name, condition, is_unvalidated: false });
    Ok(())
}

pub(super) fn check_enforcement(check: &ast::CheckConstraint) -> Result<(), Error> {
    check.enforced.map_or(Ok(()), |_| Err(Error::unsupported("ENFORCED")))
}
