//! The changed rows of a table, as a trigger reads them. Their fields name the domains, which thus count in the keys of cached statements.

use std::sync::Arc;

use arrow::{
    array::RecordBatch,
    datatypes::{Field, FieldRef, Schema},
};
use datafusion::{catalog::TableProvider as _, datasource::MemTable};
use hypertide_meta::catalog::Table;
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::pg_types::pg_type::PgType;

/// Name of the rows for which one call of a trigger stands.
pub(crate) const BATCH_TABLE: &str = "trigger rows";
/// Key of the OID of a column's domain in the metadata of its field.
const DOMAIN_KEY: &str = "hypertide.domain";

/// Creates a transition table of rows that have all columns of their table.
pub(crate) fn transition_table<'a>(
    table: &Table,
    rows: impl IntoIterator<Item = &'a RecordBatch>,
) -> Result<Arc<MemTable>, Error> {
    let fields = table.columns.columns.iter().map(field_of);
    let columns = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let rows = rows
        .into_iter()
        .map(|own| RecordBatch::try_new(Arc::clone(&columns), own.columns().to_vec()));
    let rows = rows.collect::<Result<_, _>>()?;
    Ok(Arc::new(MemTable::try_new(columns, vec![rows])?))
}

/// Creates the [`BATCH_TABLE`] from the rows of NEW and OLD, as far as the event has them.
pub(crate) fn batch_table(
    table: &Table,
    sides: [Option<&RecordBatch>; 2],
) -> Result<Arc<MemTable>, Error> {
    let (mut fields, mut arrays) = (Vec::new(), Vec::new());
    for (variable, rows) in ["new", "old"].into_iter().zip(sides) {
        let Some(rows) = rows else { continue };
        let columns = table.columns.columns.iter().enumerate();
        fields.extend(columns.map(|(at, own)| field_of(own).with_name(batch_column(variable, at))));
        arrays.extend_from_slice(rows.columns());
    }
    let rows = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)?;
    Ok(Arc::new(MemTable::try_new(rows.schema(), vec![vec![rows]])?))
}

/// Returns the name that the field of NEW or OLD at a position has in the [`BATCH_TABLE`].
pub(crate) fn batch_column(variable: &str, position: usize) -> String {
    format!("trigger rows {variable} {position}")
}

fn field_of(column: &Column) -> Field {
    let mut field = column.to_field();
    if let Some(domain) = &column.domain {
        field.metadata_mut().insert(DOMAIN_KEY.to_owned(), domain.oid.to_string());
    }
    field
}

/// Returns the domain of each column.
pub(crate) fn transition_domains(table: &MemTable) -> Vec<Option<PgType>> {
    let domain = |field: &FieldRef| {
        Some(PgType::of(field.metadata().get(DOMAIN_KEY)?.parse().expect("it was a number")))
    };
    table.schema().fields().iter().map(domain).collect()
}
