//! The text of the values that arrive over Flight SQL. Programs rely on it in `--format csv` and `--format json`.

use arrow::{
    array::{Array, ArrayRef, RecordBatch},
    datatypes::{DataType, Field, Schema},
    util::display::{ArrayFormatter, FormatOptions},
};
use hypertide_client::format::Format;
use hypertide_syntax::pg_types::{
    pg_type::PgType,
    text_output::{TextColumn, TextStyle},
};

use super::result_set::{ResultColumn, ResultSet};

/// Describes the columns of a schema.
pub(super) fn columns_of(schema: &Schema) -> Vec<ResultColumn> {
    let columns = schema.fields().iter().map(|field| {
        let kind = field.data_type();
        ResultColumn {
            name: field.name().clone(),
            is_numeric: kind.is_numeric(),
            is_json_literal: kind.is_integer() || kind.is_floating() || *kind == DataType::Boolean,
        }
    });
    columns.collect()
}

/// Appends the rows of a batch.
pub(super) fn push_batch(
    result: &mut ResultSet,
    batch: &RecordBatch,
    format: Format,
) -> anyhow::Result<()> {
    let columns = batch.columns().iter().zip(batch.schema_ref().fields());
    let texts = columns.map(|(column, field)| match format {
        Format::Table => Ok(postgres_texts(column, field)),
        Format::Csv if column.data_type().is_nested() => Ok(postgres_texts(column, field)),
        Format::Csv => arrow_texts(column, field, &FormatOptions::default()),
        Format::Json => {
            let options = FormatOptions::default()
                .with_timestamp_tz_format(Some("%Y-%m-%d %H:%M:%S%.f%:::z"))
                .with_timestamp_format(Some("%Y-%m-%d %H:%M:%S%.f"));
            arrow_texts(column, field, &options)
        }
    });
    let texts = texts.collect::<anyhow::Result<Vec<_>>>()?;
    for row in 0..batch.num_rows() {
        result.push(
            texts.iter().map(|column| column.get(row).expect("it has each row").as_deref()),
        )?;
    }
    Ok(())
}

fn postgres_texts(column: &ArrayRef, field: &Field) -> Vec<Option<Vec<u8>>> {
    let values = TextColumn::of_type(column, PgType::of_arrow_field(field), TextStyle::default());
    let text = |row| {
        let mut text = Vec::new();
        values.write(row, &mut text).then_some(text)
    };
    (0..column.len()).map(text).collect()
}

fn arrow_texts(
    column: &ArrayRef,
    field: &Field,
    options: &FormatOptions<'_>,
) -> anyhow::Result<Vec<Option<Vec<u8>>>> {
    let formatter = ArrayFormatter::try_new(column, options)?;
    let fallback = TextColumn::of_type(column, PgType::of_arrow_field(field), TextStyle::default());
    // Arrow has no text for infinite times, 24:00 and the last years.
    let text = |row| match formatter.value(row).try_to_string() {
        Err(_) if column.data_type().is_temporal() => {
            let mut text = Vec::new();
            fallback.write(row, &mut text);
            Ok(text)
        }
        text => Ok(text?.into_bytes()),
    };
    (0..column.len()).map(|row| column.is_valid(row).then(|| text(row)).transpose()).collect()
}
