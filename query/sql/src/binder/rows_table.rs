//! Rows that a statement computes while it runs, as a table for its queries.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions},
    compute::cast,
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use async_trait::async_trait;
use datafusion::{
    catalog::{Session, TableProvider, streaming::StreamingTable},
    datasource::{MemTable, provider_as_source},
    logical_expr::{Expr, TableType},
    physical_plan::{ExecutionPlan, streaming::PartitionStream},
};

use super::{
    schema::TableDefinition,
    tree::{BoundQuery, Relation, TableScan},
};
use crate::Error;

/// Table whose rows are known only when the queries that read it are planned.
#[derive(Debug)]
pub struct RowsTable {
    schema: SchemaRef,
    rows: Mutex<ComputedRows>,
}

#[derive(Clone, Debug)]
enum ComputedRows {
    Batches(Vec<RecordBatch>),
    Source(Arc<dyn PartitionStream>),
}

impl RowsTable {
    /// Creates a table without rows. Queries know its columns by their positions.
    pub(super) fn new(types: impl IntoIterator<Item = DataType>) -> Arc<Self> {
        let field = |(at, data_type)| Field::new(format!("v{at}"), data_type, true);
        let fields: Vec<Field> = types.into_iter().enumerate().map(field).collect();
        Arc::new(Self {
            schema: Arc::new(Schema::new(fields)),
            rows: Mutex::new(ComputedRows::Batches(Vec::new())),
        })
    }

    /// Lets a query read a new table instead of computing its result, which has these columns.
    pub fn in_place_of(query: &mut BoundQuery, result: &Schema) -> Arc<Self> {
        let table = Self::new(result.fields().iter().map(|field| field.data_type().clone()));
        let mut seen = BTreeSet::new();
        let columns =
            query.output.iter().map(|column| column.id).zip(0..).filter(|(id, _)| seen.insert(*id));
        query.relation =
            Relation::Table(TableScan { table: table.definition(), columns: columns.collect() });
        table
    }

    /// Returns the table for scans. It has no columns with names.
    pub(super) fn definition(self: &Arc<Self>) -> Arc<TableDefinition> {
        let provider: Arc<dyn TableProvider> = Arc::<Self>::clone(self);
        Arc::new(TableDefinition {
            schema: String::new(),
            name: String::new(),
            columns: Vec::new(),
            primary_key: Vec::new(),
            source: provider_as_source(provider),
        })
    }

    /// Replaces the rows. Queries that are planned from now on read them. The names of the columns do not matter.
    pub fn set_rows(&self, rows: &[RecordBatch]) -> Result<(), Error> {
        let rows = rows.iter().map(|batch| Self::convert_rows(&self.schema, batch));
        let rows = ComputedRows::Batches(rows.collect::<Result<_, _>>()?);
        *self.rows.lock().unwrap_or_else(PoisonError::into_inner) = rows;
        Ok(())
    }

    /// Like [`Self::set_rows`], for rows that each scan reads anew. They must have the [columns](Self::columns) of the table.
    pub fn set_source(&self, source: Arc<dyn PartitionStream>) {
        *self.rows.lock().unwrap_or_else(PoisonError::into_inner) = ComputedRows::Source(source);
    }

    /// Returns the rows; `None` if each scan reads them anew.
    #[must_use]
    pub fn rows_in_memory(&self) -> Option<Vec<RecordBatch>> {
        match &*self.rows.lock().unwrap_or_else(PoisonError::into_inner) {
            ComputedRows::Batches(rows) => Some(rows.clone()),
            ComputedRows::Source(_) => None,
        }
    }

    /// Removes the rows.
    pub fn clear(&self) {
        *self.rows.lock().unwrap_or_else(PoisonError::into_inner) =
            ComputedRows::Batches(Vec::new());
    }

    /// Returns the columns as scans return them.
    #[must_use]
    pub fn columns(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    /// Gives the first columns of a batch the names and types of a table's [columns](Self::columns).
    pub fn convert_rows(schema: &SchemaRef, batch: &RecordBatch) -> Result<RecordBatch, Error> {
        let columns = batch.columns().iter().zip(schema.fields());
        let columns = columns.map(|(array, field)| in_type(array, field.data_type()));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
    }
}

/// Casts an array if its type differs, such as in the nullability of elements.
fn in_type(array: &ArrayRef, data_type: &DataType) -> Result<ArrayRef, Error> {
    match array.data_type() == data_type {
        true => Ok(Arc::clone(array)),
        false => Ok(cast(array, data_type)?),
    }
}

#[async_trait]
impl TableProvider for RowsTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> datafusion::error::Result<Arc<dyn ExecutionPlan>> {
        let rows = self.rows.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let table: Box<dyn TableProvider> = match rows {
            ComputedRows::Batches(rows) => Box::new(MemTable::try_new(self.columns(), vec![rows])?),
            ComputedRows::Source(rows) => {
                Box::new(StreamingTable::try_new(self.columns(), vec![rows])?)
            }
        };
        table.scan(session, projection, filters, limit).await
    }
}
