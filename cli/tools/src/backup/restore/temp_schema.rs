//! Backups with permanent relations in `pg_temp`, which is an ordinary schema below cluster version 6.
//!
//! The user renames the schema in the statements, since only they can tell its name from an equal text in a literal.

use anyhow::ensure;
use hypertide_meta::catalog::TEMP_SCHEMA;

use crate::backup::{manifest::Table, schema_file::without_comments};

const FORMER_SCHEMA: &str = "former_pg_temp";

/// Directs the rows of such tables to the renamed schema. Refuses statements that would create a temporary relation.
pub(super) fn rename_temp_schema(
    tables: &mut [Table],
    statements: &[String],
) -> anyhow::Result<()> {
    let is_temporary = |statement: &String| {
        let text = without_comments(statement);
        let mut parts = text.split('"');
        parts.next().is_some_and(|verb| verb.starts_with("CREATE "))
            && parts.take(2).eq([TEMP_SCHEMA, "."])
    };
    ensure!(
        !statements.iter().any(is_temporary),
        "the backup has relations in schema {TEMP_SCHEMA}, which is reserved for temporary ones; nothing was changed. \
         Replace that name by {FORMER_SCHEMA} in a copy of schema.sql, and pass the copy with --schema"
    );
    for table in tables.iter_mut().filter(|table| table.schema == TEMP_SCHEMA) {
        FORMER_SCHEMA.clone_into(&mut table.schema);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_follow_the_renamed_schema() {
        let mut tables = ["pg_temp", "public"].map(|schema| Table {
            schema: schema.into(),
            name: "x".into(),
            columns: Vec::new(),
            rows: 0,
            hash: String::new(),
            files: Vec::new(),
        });
        let create =
            |schema| [format!("-- Table\nCREATE TABLE \"{schema}\".\"x\" (\"pg_temp\" integer)")];
        let refusal = rename_temp_schema(&mut tables, &create("pg_temp")).unwrap_err();
        assert!(refusal.to_string().ends_with("--schema"));
        rename_temp_schema(&mut tables, &create("former_pg_temp")).unwrap();
        assert_eq!(tables.map(|table| table.schema), ["former_pg_temp", "public"]);
    }
}
