//! A system table: its declaration, completed by PostgreSQL's layout.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray as _, RecordBatch, StringArray, new_null_array},
    datatypes::{Field, Schema},
};
use hypertide_runtime::{Error, access::Right};

use super::layout::{LAYOUTS, TableLayout};
use crate::{
    columns::ColumnDescription,
    row_source::{NoRows, RowSource},
    typed_row::TypedColumn,
};

/// A table or view of the system.
pub struct SystemTable {
    pub schema: &'static str,
    pub name: &'static str,
    /// Value as a `regclass`, which never changes.
    pub(crate) oid: i64,
    /// Right that reading needs.
    pub(crate) right: Right,
    /// `None` if PostgreSQL has no such table.
    pub(crate) layout: Option<&'static TableLayout>,
    pub(super) rows: &'static dyn RowSource,
    columns: Vec<TypedColumn>,
}

/// The declaration of a table that can have rows.
pub(super) struct DeclaredTable {
    pub(super) schema: &'static str,
    pub(super) name: &'static str,
    /// From 14000 up; `None` for PostgreSQL's.
    pub(super) oid: Option<i64>,
    pub(super) right: Right,
    pub(super) rows: &'static dyn RowSource,
}

impl SystemTable {
    /// Returns the declared tables and all others of PostgreSQL, sorted by name and schema.
    pub(super) fn list_all(declared: &[DeclaredTable]) -> Vec<Self> {
        let mut tables: Vec<Self> = declared.iter().map(Self::new).collect();
        for TableLayout { schema, name, columns, .. } in LAYOUTS.iter() {
            if !declared.iter().any(|table| table.name == *name && table.schema == *schema) {
                let rows: &NoRows = Box::leak(Box::new(NoRows(columns)));
                tables.push(Self::new(&DeclaredTable {
                    schema,
                    name,
                    oid: None,
                    right: Right::Any,
                    rows,
                }));
            }
        }
        tables.sort_by_key(|table| (table.name, table.schema));
        tables
    }

    fn new(declared: &DeclaredTable) -> Self {
        let DeclaredTable { schema, name, oid, right, rows } = *declared;
        let layout = TableLayout::find(schema, name);
        let own = rows.columns();
        let columns = layout.map_or(own, |layout| &layout.columns).iter();
        let columns =
            columns.map(|column| *own.iter().find(|own| own.name == column.name).unwrap_or(column));
        let oid = oid
            .or(layout.map(|layout| layout.oid))
            .expect("a table that PostgreSQL lacks declares its OID");
        Self { schema, name, oid, right, layout, rows, columns: columns.collect() }
    }

    pub(crate) fn columns(&self) -> &[TypedColumn] {
        &self.columns
    }

    /// Returns the text that stands for the query of a view, without which pgAdmin cannot show it; `None` for a table.
    pub(crate) fn definition(&self) -> Option<String> {
        self.is_view().then(|| {
            format!("SELECT * FROM {}.{} /* computed by the server */;", self.schema, self.name)
        })
    }

    pub(crate) fn is_view(&self) -> bool {
        self.layout.is_none_or(|layout| layout.is_view)
    }

    pub(crate) fn describe_columns(&self) -> impl Iterator<Item = ColumnDescription<'static>> {
        self.columns.iter().map(|column| ColumnDescription {
            nullable: self.layout.is_none_or(|layout| !layout.required.contains(&column.name)),
            ..ColumnDescription::plain(column.name, column.pg_type)
        })
    }

    /// Puts the columns of computed rows into PostgreSQL's order, and adds those that a row of `information_schema` need not
    /// declare.
    pub(super) fn arrange_columns(
        &self,
        rows: &RecordBatch,
        database: &str,
    ) -> Result<RecordBatch, Error> {
        let fields: Vec<Field> = self.columns.iter().map(TypedColumn::field).collect();
        let values = |field: &Field| {
            rows.column_by_name(field.name())
                .cloned()
                .unwrap_or_else(|| implied_column(field, rows, database))
        };
        let columns = fields.iter().map(values).collect();
        Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
    }
}

/// Returns the name of the database for `x_catalog` beside `x_schema`. Other columns describe features of the SQL standard
/// that do not exist here, and are NULL.
fn implied_column(field: &Field, rows: &RecordBatch, database: &str) -> ArrayRef {
    let stem = field.name().strip_suffix("_catalog");
    match stem.and_then(|stem| rows.column_by_name(&format!("{stem}_schema"))) {
        Some(schemas) => Arc::new(
            schemas
                .as_string::<i32>()
                .iter()
                .map(|schema| schema.and(Some(database)))
                .collect::<StringArray>(),
        ),
        None => new_null_array(field.data_type(), rows.num_rows()),
    }
}
