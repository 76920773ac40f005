//! Converts the rows of a backup to the form in which a restored table returns them.
//!
//! The hash in the manifest covers the bytes of values, and the tables of older versions keep two types in other bytes:
//!
//! | Type | In such a table and its backups | From the restored table |
//! |---|---|---|
//! | `numeric` | Decimal128(38, 10) | text without trailing zeros |
//! | `jsonb` | the text as it was written | canonical text |
//!
//! The conversion starts from the files and never from the restored rows, so it cannot hide a value that a restore
//! changed.

use std::{path::Path, sync::Arc};

use anyhow::{Context, bail};
use arrow::{
    array::{Array, ArrayRef, AsArray, Decimal128Array, RecordBatch, StringArray},
    datatypes::{DataType, Field},
};
use hypertide_proto::schema::{ColumnType, NUMERIC_DEFAULT};
use hypertide_sql::pg_types::json;

use super::{content::Content, data_file, manifest::Table, verify::difference};

/// Reads the files of a table, and returns the content that it must have after a restore.
pub(super) fn expected_content(dir: &Path, table: &Table) -> anyhow::Result<Content> {
    let mut saved = Content::default();
    let mut expected = Content::default();
    for file in &table.files {
        let path = &file.file.path;
        for batch in data_file::open(dir, path)? {
            let batch = batch.with_context(|| format!("read {path}"))?;
            saved.add(&batch)?;
            expected.add(&convert_batch(&batch).with_context(|| format!("convert {path}"))?)?;
        }
    }
    if !table.agrees(saved) {
        bail!("the backup changed during the restore: {}", difference(table, saved));
    }
    Ok(expected)
}

fn convert_batch(batch: &RecordBatch) -> anyhow::Result<RecordBatch> {
    let mut columns = Vec::new();
    for (field, values) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        columns.push((field.name(), convert_column(field, values)?));
    }
    Ok(RecordBatch::try_from_iter(columns)?)
}

fn convert_column(field: &Field, values: &ArrayRef) -> anyhow::Result<ArrayRef> {
    Ok(match *values.data_type() {
        DataType::Decimal128(precision, scale) if (precision, scale) == NUMERIC_DEFAULT => {
            Arc::new(format_numerics(values.as_primitive()))
        }
        DataType::Utf8 if ColumnType::of_field(field) == Some(ColumnType::Jsonb) => {
            let texts = values.as_string::<i32>().iter();
            let canonical = texts.map(|text| text.map(json::canonical).transpose());
            Arc::new(canonical.collect::<Result<StringArray, _>>()?)
        }
        _ => Arc::clone(values),
    })
}

/// Formats numbers without trailing zeros. Their scale must be positive, so that each text has a point.
fn format_numerics(numbers: &Decimal128Array) -> StringArray {
    let text =
        |row| numbers.value_as_string(row).trim_end_matches('0').trim_end_matches('.').to_owned();
    (0..numbers.len()).map(|row| numbers.is_valid(row).then(|| text(row))).collect()
}

#[cfg(test)]
mod tests {
    use hypertide_proto::schema::{CatalogType, Column};
    use hypertide_sql::{
        functions::io::assign,
        pg_types::{numeric::Numeric, time_zone::Zone},
    };

    use super::*;

    fn convert(column_type: ColumnType, values: &ArrayRef) -> ArrayRef {
        convert_column(&Column::new("c", column_type).to_field(), values).unwrap()
    }

    #[test]
    fn numerics_get_the_digits_that_the_server_stores() {
        let largest = 10_i128.pow(38) - 1;
        let numbers = [0, 1, -5_000_000_000, 1_000_000_000_000, largest, -largest].map(Some);
        let numbers: Decimal128Array = numbers.into_iter().chain([None]).collect();
        let numbers: ArrayRef = Arc::new(numbers.with_precision_and_scale(38, 10).unwrap());
        let texts = convert(ColumnType::Numeric { precision: 38, scale: 10 }, &numbers);
        let texts: Vec<_> = texts.as_string::<i32>().iter().collect();
        assert_eq!(texts[..4], ["0", "0.0000000001", "-0.5", "100"].map(Some));

        let column = Column::new("c", ColumnType::Catalog(CatalogType::NUMERIC));
        let stored = assign(&numbers, &column, Zone::UTC).unwrap();
        for (text, stored) in texts.into_iter().zip(stored.as_binary::<i64>()) {
            assert_eq!(text.map(|text| Numeric::parse(text).unwrap().to_wire()).as_deref(), stored);
        }
    }

    #[test]
    fn jsonb_becomes_canonical_and_other_texts_stay() {
        let column = |text| Arc::new(StringArray::from(vec![Some(text), None])) as ArrayRef;
        let written = column(r#"{"b":1,"a":1e2,"b":2}"#);
        assert_eq!(&convert(ColumnType::Jsonb, &written), &column(r#"{"a": 100, "b": 2}"#));
        for other in [ColumnType::Text, ColumnType::Catalog("json".parse().unwrap())] {
            assert_eq!(&convert(other, &written), &written);
        }
    }
}
