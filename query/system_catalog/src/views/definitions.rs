//! `hypertide.definitions`, `hypertide.other_definitions` and `hypertide.parts`: the statements that recreate tables, views
//! and sequences, and conditions to export a table in parts. `hypertide.database_definitions` lists the databases for a backup.

use hypertide_meta::{
    Image,
    catalog::{AclObject, Catalog, Database, DatabaseId},
};
use hypertide_sql::{functions::quote_literal, quoting::quoted};

use crate::{
    relation_ddl,
    relation_ddl::materialized::{saved_rows, saved_table},
    table_ddl,
    typed_row::{signed, typed_row},
};

typed_row! {
    /// Rows of `hypertide.definitions`: the statements that recreate each table, in order.
    pub(crate) struct TableDefinitionRow {
        table_schema: Text,
        table_name: Text,
        /// Never reused for another table.
        table_id: Int8,
        position: Int4,
        statement: Text,
        /// True if the statement must run after the rows are restored, because it compresses them or
        /// could drop them.
        after_data: Bool,
    }
}

pub(crate) fn definitions(image: &Image) -> Vec<TableDefinitionRow> {
    let mut rows = Vec::new();
    for table in image.catalog.tables() {
        let table = &saved_table(&image.catalog, table);
        for (at, definition) in table_ddl::definitions(image, table).into_iter().enumerate() {
            rows.push(TableDefinitionRow {
                table_schema: table.schema.clone(),
                table_name: table.name.clone(),
                table_id: signed(table.id.0),
                position: signed(at + 1),
                statement: definition.statement,
                after_data: definition.after_data,
            });
        }
    }
    rows
}

typed_row! {
    /// Rows of `hypertide.stored_columns`. Unlike `attnum`, the stored name tells a column from a dropped one of the same name.
    pub(crate) struct StoredColumnRow {
        table_schema: Text,
        table_name: Text,
        column_name: Text,
        stored_name: Text,
    }
}

pub(crate) fn stored_columns(image: &Image) -> Vec<StoredColumnRow> {
    let mut rows = Vec::new();
    for table in image.catalog.tables() {
        rows.extend(table.columns.columns.iter().map(|column| StoredColumnRow {
            table_schema: table.schema.clone(),
            table_name: table.name.clone(),
            column_name: column.name.clone(),
            stored_name: column.stored.as_ref().unwrap_or(&column.name).clone(),
        }));
    }
    rows
}

typed_row! {
    /// Rows of `hypertide.other_definitions`: the statements that recreate the views, and the sequences that belong to no table.
    pub(crate) struct OtherDefinitionRow {
        position: Int4,
        statement: Text,
    }
}

pub(crate) fn other_definitions(image: &Image) -> Vec<OtherDefinitionRow> {
    number_statements(relation_ddl::other_definitions(&image.catalog))
}

/// Returns the rows of `hypertide.role_definitions`: the statements that recreate all roles with their passwords.
pub(crate) fn role_definitions(image: &Image) -> Vec<OtherDefinitionRow> {
    number_statements(relation_ddl::privileges::login_statements(&image.catalog))
}

fn number_statements(statements: Vec<String>) -> Vec<OtherDefinitionRow> {
    let mut rows = Vec::new();
    for (at, statement) in statements.into_iter().enumerate() {
        rows.push(OtherDefinitionRow { position: signed(at + 1), statement });
    }
    rows
}

typed_row! {
    /// Rows of `hypertide.parts`: for each table, conditions such that every row satisfies exactly one, oldest rows first.
    pub(crate) struct TablePartRow {
        table_schema: Text,
        table_name: Text,
        position: Int4,
        condition: Text,
        /// For a materialized view, the item of FROM to read in its place.
        rows_from: Option<Text>,
    }
}

pub(crate) fn parts(image: &Image) -> Vec<TablePartRow> {
    let mut rows = Vec::new();
    for table in image.catalog.tables() {
        let rows_from = saved_rows(&image.catalog, table);
        let table = &saved_table(&image.catalog, table);
        for (at, condition) in table_ddl::parts(image, table).into_iter().enumerate() {
            rows.push(TablePartRow {
                table_schema: table.schema.clone(),
                table_name: table.name.clone(),
                position: signed(at + 1),
                condition,
                rows_from: rows_from.clone(),
            });
        }
    }
    rows
}

typed_row! {
    /// Rows of `hypertide.database_definitions`: one for each database.
    pub(crate) struct DatabaseDefinitionRow {
        database_name: Text,
        /// True for a built-in database without objects, grants and settings of roles.
        is_unused: Bool,
        /// The statements that give a new database the options of this one.
        statements: TextArray,
    }
}

pub(crate) fn database_definitions(image: &Image) -> Vec<DatabaseDefinitionRow> {
    let rows = image.catalog.databases().map(|database| DatabaseDefinitionRow {
        database_name: database.name.clone(),
        is_unused: is_unused(&image.catalog.with_scope(database.id.into())),
        statements: database_statements(database),
    });
    rows.collect()
}

fn is_unused(catalog: &Catalog) -> bool {
    let id = catalog.database_id();
    id.is_built_in()
        && (id == DatabaseId::TEMPLATE0
            || (!catalog.has_objects()
                && catalog
                    .access_list(&AclObject::Database(id))
                    .is_none_or(|list| list.is_initial)
                && catalog.default_privileges().is_empty()
                && catalog.all_login_settings().all(|row| row.target.database != Some(id))))
}

fn database_statements(database: &Database) -> Vec<String> {
    let Database {
        id: _,
        name,
        owner,
        comment,
        settings,
        allows_connections,
        connection_limit,
        is_template,
    } = database;
    let new = database.with_defaults();
    let name = quoted(name);
    let options = [
        (*owner != new.owner).then(|| format!("OWNER TO {}", quoted(owner))),
        (*allows_connections != new.allows_connections)
            .then(|| format!("ALLOW_CONNECTIONS {allows_connections}")),
        connection_limit.map(|limit| format!("CONNECTION LIMIT {limit}")),
        (*is_template != new.is_template).then(|| format!("IS_TEMPLATE {is_template}")),
    ];
    let settings =
        settings.iter().map(|(name, value)| relation_ddl::privileges::set_clause(name, value));
    let actions = options.into_iter().flatten().chain(settings);
    let comment =
        comment.iter().map(|text| format!("COMMENT ON DATABASE {name} IS {}", quote_literal(text)));
    actions.map(|action| format!("ALTER DATABASE {name} {action}")).chain(comment).collect()
}
