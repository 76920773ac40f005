//! Expressions by which indexes find and order rows. Each node derives them from the operators above a scan.

use std::{iter::zip, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch},
    compute::SortOptions,
    datatypes::{DataType, Schema, SchemaRef},
};
use bytes::Bytes;
use datafusion::{
    common::plan_err,
    error::Result,
    execution::TaskContext,
    physical_expr::{PhysicalExprRef, expressions},
    physical_plan::{empty::EmptyExec, projection::ProjectionExec},
};
use datafusion_proto::bytes::{
    physical_plan_from_bytes_with_extension_codec, physical_plan_to_bytes_with_extension_codec,
};
use hypertide_proto::{predicate::Test, schema::Column};
use hypertide_sql::pg_types::stored_form::from_stored;
use hypertide_storage::{Error, IndexKey};
use serde::{Deserialize, Serialize};

use crate::{FragmentCodec, scan::scan_spec::without_domains, scanned_field};

/// An expression over some columns of a table, whichever of them a scan outputs.
#[derive(Clone, Debug)]
pub struct ScanExpression {
    pub columns: Vec<Column>,
    /// The expression over rows that consist of these columns.
    pub expression: PhysicalExprRef,
}

/// An expression that an index may serve.
#[derive(Clone, Debug, PartialEq)]
pub struct ExpressionKey {
    pub value: ScanExpression,
    /// The [encoded](ScanExpression::encode) expression; empty for a plain column.
    pub definition: Bytes,
    /// True if its only column is compared by it, as a `numeric` is by its key.
    pub compares_column: bool,
}

/// A condition on an expression that an index may serve. A filter or join above the scan repeats it.
#[derive(Clone, Debug, PartialEq)]
pub struct ExpressionLookup {
    pub key: Arc<ExpressionKey>,
    pub test: Test,
}

/// An [`ExpressionLookup`] on its way from a join to the node of the scan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EncodedLookup {
    #[serde(serialize_with = "without_domains")]
    pub columns: Vec<Column>,
    pub definition: Vec<u8>,
    pub test: Test,
}

/// The order of a sort with a limit, or of `min` or `max`, above the scan. An index may exclude the other rows.
#[derive(Debug, PartialEq)]
pub struct ExpressionOrder {
    /// Its leading keys.
    pub keys: Vec<(Arc<ExpressionKey>, SortOptions)>,
    /// Number of rows needed, beside those that tie with the last one.
    pub rows: usize,
    /// All tests that a row must pass on its way to the sort.
    pub conditions: Vec<(ScanExpression, Test)>,
}

impl ScanExpression {
    /// Returns the schema of its input.
    pub fn schema(&self) -> SchemaRef {
        Arc::new(Schema::new(self.columns.iter().map(scanned_field).collect::<Vec<_>>()))
    }

    pub fn data_type(&self) -> Result<DataType> {
        self.expression.data_type(&self.schema())
    }

    /// Returns bytes that differ for any two expressions over these columns, and for other types of the columns.
    pub fn encode(&self) -> Result<Bytes> {
        let rows = Arc::new(EmptyExec::new(self.schema()));
        let plan = ProjectionExec::try_new([(Arc::clone(&self.expression), String::new())], rows)?;
        physical_plan_to_bytes_with_extension_codec(Arc::new(plan), &FragmentCodec)
    }

    /// Returns the expression of such bytes.
    pub fn decode(bytes: &[u8], context: &TaskContext) -> Result<PhysicalExprRef> {
        let plan = physical_plan_from_bytes_with_extension_codec(bytes, context, &FragmentCodec)?;
        match plan.downcast_ref().map(ProjectionExec::expr) {
            Some([only]) => Ok(Arc::clone(&only.expr)),
            _ => plan_err!("a key must be one expression"),
        }
    }

    pub(in crate::scan) fn stored_names(&self) -> impl Iterator<Item = String> {
        self.columns.iter().map(|column| column.stored_name().to_owned())
    }

    /// Computes it from its columns in the form of the chunk store.
    pub(in crate::scan) fn evaluate(&self, stored: &[ArrayRef]) -> Result<ArrayRef> {
        let schema = self.schema();
        let columns = zip(stored, schema.fields());
        let columns = columns.map(|(values, field)| from_stored(values, field.data_type()));
        let rows = RecordBatch::try_new(Arc::clone(&schema), columns.collect::<Result<_, _>>()?)?;
        self.expression.evaluate(&rows)?.into_array_of_size(rows.num_rows())
    }
}

impl PartialEq for ScanExpression {
    fn eq(&self, other: &Self) -> bool {
        self.columns == other.columns && self.expression.eq(&other.expression)
    }
}

impl ExpressionKey {
    pub(in crate::scan) fn of_column(column: &Column) -> Self {
        let expression = Arc::new(expressions::Column::new(&column.name, 0));
        let value = ScanExpression { columns: vec![column.clone()], expression };
        Self { value, definition: Bytes::new(), compares_column: true }
    }

    /// Returns true if both have the same index.
    pub(in crate::scan) fn is_like(&self, other: &Self) -> bool {
        self.definition == other.definition
            && self.value.stored_names().eq(other.value.stored_names())
    }

    pub(in crate::scan) fn is_computed(&self) -> bool {
        !self.definition.is_empty()
    }

    pub(in crate::scan) fn to_index_key(self: &Arc<Self>) -> IndexKey {
        if let ([column], false) = (self.value.columns.as_slice(), self.is_computed()) {
            return IndexKey::of_column(column.stored_name());
        }
        let own = Arc::clone(self);
        IndexKey::computed(
            self.value.stored_names().collect(),
            self.definition.clone(),
            move |stored| {
                own.value.evaluate(&stored).map_err(|error| Error::Filter(Box::new(error)))
            },
        )
    }
}
