//! The changed rows of a table, as a trigger reads them. Their fields name the domains, which thus count in the keys of cached statements.

use std::sync::Arc;

use arrow::{
    array::RecordBatch,
    datatypes::{FieldRef, Schema},
};
use datafusion::{catalog::TableProvider as _, datasource::MemTable};
use hypertide_meta::catalog::Table;
use hypertide_runtime::Error;
use hypertide_sql::pg_types::pg_type::PgType;

/// Key of the OID of a column's domain in the metadata of its field.
const DOMAIN_KEY: &str = "hypertide.domain";

/// Creates a transition table of rows that have all columns of their table.
pub(crate) fn transition_table<'a>(
    table: &Table,
    rows: impl IntoIterator<Item = &'a RecordBatch>,
) -> Result<Arc<MemTable>, Error> {
    let fields = table.columns.columns.iter().map(|column| {
        let mut field = column.to_field();
        if let Some(domain) = &column.domain {
            field.metadata_mut().insert(DOMAIN_KEY.to_owned(), domain.oid.to_string());
        }
        field
    });
    let columns = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let rows = rows
        .into_iter()
        .map(|own| RecordBatch::try_new(Arc::clone(&columns), own.columns().to_vec()));
    let rows = rows.collect::<Result<_, _>>()?;
    Ok(Arc::new(MemTable::try_new(columns, vec![rows])?))
}

/// Returns the domain of each column.
pub(crate) fn transition_domains(table: &MemTable) -> Vec<Option<PgType>> {
    let domain = |field: &FieldRef| {
        Some(PgType::of(field.metadata().get(DOMAIN_KEY)?.parse().expect("it was a number")))
    };
    table.schema().fields().iter().map(domain).collect()
}
