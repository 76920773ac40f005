//! Result columns in the Arrow types that clients read.
//!
//! Clients know neither numerics in PostgreSQL's binary form nor the OIDs of types and functions. These are sent as
//! text, with the name of the type in the metadata of the field, as ADBC's driver for PostgreSQL does. View types and
//! dictionaries, which some clients do not support, are sent as plain columns.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, AsArray, ListArray, RecordBatch, RecordBatchOptions, StringBuilder,
        StructArray,
    },
    compute::cast,
    datatypes::{DataType, Field, FieldRef, Schema, SchemaRef},
};
use datafusion::error::DataFusionError;
use hypertide_sql::pg_types::{
    catalog::catalog,
    pg_type::PgType,
    record::field_values,
    text_output::{TextColumn, TextStyle},
};

use super::input::plain_type;

/// Metadata key of the PostgreSQL type whose values are sent as text.
const TYPE_NAME_KEY: &str = "ADBC:postgresql:typname";

/// Converts the batches of a result to the form in which they are sent.
#[derive(Clone, Debug)]
pub(super) struct SentColumns {
    types: Vec<PgType>,
    schema: SchemaRef,
}

impl SentColumns {
    /// Creates the columns for a result with this schema.
    pub(super) fn new(schema: &Schema) -> Self {
        let types: Vec<_> =
            schema.fields().iter().map(|field| PgType::of_arrow_field(field)).collect();
        let fields = schema.fields().iter().zip(&types);
        let fields: Vec<_> = fields.map(|(field, pg_type)| sent_field(field, *pg_type)).collect();
        Self { types, schema: Arc::new(Schema::new(fields)) }
    }

    /// Returns the schema of the converted batches.
    pub(super) fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    /// Converts a batch.
    pub(super) fn convert(&self, batch: &RecordBatch) -> Result<RecordBatch, DataFusionError> {
        let columns = batch.columns().iter().zip(&self.types).zip(self.schema.fields());
        let columns = columns
            .map(|((column, pg_type), field)| sent_column(column, *pg_type, field.data_type()))
            .collect::<Result<_, _>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        Ok(RecordBatch::try_new_with_options(self.schema(), columns, &options)?)
    }
}

/// Returns true if clients would not understand the values of a column.
fn is_sent_as_text(data_type: &DataType, pg_type: PgType) -> bool {
    match data_type {
        _ if pg_type.is_composite() => true,
        DataType::LargeBinary => true,
        DataType::UInt32 => matches!(pg_type, PgType::REGTYPE | PgType::REGPROC),
        _ => false,
    }
}

/// Returns the type of a list's elements.
fn element_type(list: PgType, element: &Field) -> PgType {
    catalog().element_of(list).unwrap_or_else(|| PgType::of_arrow_field(element))
}

fn sent_field(field: &Field, pg_type: PgType) -> Field {
    let mut metadata = field.metadata().clone();
    let data_type = match plain_type(field.data_type()) {
        own if is_sent_as_text(own, pg_type) => {
            let name = catalog().type_entry(pg_type.oid).map_or("numeric", |entry| entry.name);
            metadata.insert(TYPE_NAME_KEY.to_owned(), name.to_owned());
            DataType::Utf8
        }
        DataType::Utf8View => DataType::Utf8,
        DataType::BinaryView => DataType::Binary,
        DataType::List(element) => {
            DataType::List(Arc::new(sent_field(element, element_type(pg_type, element))))
        }
        DataType::Struct(fields) => {
            let sent = |field: &FieldRef| sent_field(field, PgType::of_arrow_field(field));
            DataType::Struct(fields.iter().map(sent).collect())
        }
        other => other.clone(),
    };
    Field::new(field.name(), data_type, true).with_metadata(metadata)
}

/// Converts a column to the type that [`sent_field`] returns.
fn sent_column(
    column: &ArrayRef,
    pg_type: PgType,
    sent: &DataType,
) -> Result<ArrayRef, DataFusionError> {
    Ok(match (column.data_type(), sent) {
        (own, sent) if own == sent && !own.is_nested() && !pg_type.is_composite() => {
            Arc::clone(column)
        }
        (own, _) if is_sent_as_text(own, pg_type) => texts(column, pg_type),
        (DataType::List(element), DataType::List(sent)) => {
            let list = column.as_list::<i32>();
            let element = element_type(pg_type, element);
            let values = sent_column(list.values(), element, sent.data_type())?;
            let (offsets, nulls) = (list.offsets().clone(), list.nulls().cloned());
            Arc::new(ListArray::try_new(Arc::clone(sent), offsets, values, nulls)?)
        }
        (DataType::Struct(fields), DataType::Struct(sent)) if !fields.is_empty() => {
            let record = column.as_struct();
            let columns = record.columns().iter().zip(fields).zip(sent);
            let columns = columns.map(|((column, field), sent)| {
                sent_column(
                    &field_values(record, column)?,
                    PgType::of_arrow_field(field),
                    sent.data_type(),
                )
            });
            let columns = columns.collect::<Result<_, _>>()?;
            Arc::new(StructArray::try_new(sent.clone(), columns, record.nulls().cloned())?)
        }
        (_, sent) => cast(column, sent)?,
    })
}

/// Returns the texts of values in the default style.
fn texts(column: &ArrayRef, pg_type: PgType) -> ArrayRef {
    let values = TextColumn::of_type(column, pg_type, TextStyle::default());
    let mut builder = StringBuilder::with_capacity(column.len(), 0);
    let mut out = Vec::new();
    for row in 0..column.len() {
        out.clear();
        let written = values.write(row, &mut out);
        let text = str::from_utf8(&out).expect("numbers and names are UTF-8");
        builder.append_option(written.then_some(text));
    }
    Arc::new(builder.finish())
}

#[cfg(test)]
mod tests {
    use arrow::array::{LargeBinaryArray, UInt32Array};
    use hypertide_sql::pg_types::numeric::Numeric;

    use super::*;

    fn text_of(column: &ArrayRef, row: usize) -> String {
        let mut out = Vec::new();
        TextColumn::new(column, TextStyle::default()).write(row, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn numerics_and_names_are_sent_as_texts() {
        let numbers = ["1.50", "NaN"].map(|text| Numeric::parse(text).unwrap().to_wire());
        let numbers: ArrayRef = Arc::new(LargeBinaryArray::from_iter_values(numbers));
        let element = Arc::new(Field::new_list_field(DataType::LargeBinary, true));
        let offsets = arrow::buffer::OffsetBuffer::from_lengths([2, 0]);
        let lists = ListArray::new(element, offsets, Arc::clone(&numbers), None);
        let lists: ArrayRef = Arc::new(lists);
        let names: ArrayRef = Arc::new(UInt32Array::from(vec![23, 25]));
        let array_of_numeric = catalog().array_of(PgType::NUMERIC).unwrap();
        let schema = Schema::new(vec![
            PgType::NUMERIC.field("n", DataType::LargeBinary),
            array_of_numeric.field("l", lists.data_type().clone()),
            PgType::REGTYPE.field("t", DataType::UInt32),
            PgType::OID.field("o", DataType::UInt32),
        ]);
        let columns = vec![numbers, lists, Arc::clone(&names), names];
        let batch = RecordBatch::try_new(Arc::new(schema), columns).unwrap();
        let sent = SentColumns::new(&batch.schema());
        let converted = sent.convert(&batch).unwrap();
        let texts: Vec<_> = converted.columns().iter().map(|column| text_of(column, 0)).collect();
        assert_eq!(texts, ["1.50", "{1.50,NaN}", "integer", "23"]);
        let schema = sent.schema();
        let name = |field: &Field| field.metadata().get(TYPE_NAME_KEY).cloned();
        assert_eq!(name(schema.field(0)).as_deref(), Some("numeric"));
        let DataType::List(element) = schema.field(1).data_type() else { panic!("a list") };
        assert_eq!(name(element).as_deref(), Some("numeric"));
        assert_eq!(name(schema.field(2)).as_deref(), Some("regtype"));
        assert_eq!(schema.field(3).data_type(), &DataType::UInt32);
    }
}
