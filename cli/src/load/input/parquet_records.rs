//! Reads the rows of a Parquet file as text. Lists, structs and maps become JSON.

use std::{collections::VecDeque, fs::File};

use anyhow::Context;
use arrow::{
    array::{Array, AsArray, RecordBatch, RecordBatchReader},
    datatypes::DataType,
    util::display::{ArrayFormatter, FormatOptions, array_value_to_string},
};
use parquet::{
    arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder},
    basic::LogicalType,
};

use super::record::{FieldForm, Record, RecordReader};

/// Bounds of the rows that are decoded at once.
const BATCH_ROWS_MAX: i64 = 1024;
const BATCH_BYTES: i64 = 4 << 20;
const DAMAGED: &str = "the Parquet data is cut off or damaged";

/// Reader of Parquet.
pub(crate) struct ParquetRecords {
    batches: ParquetRecordBatchReader,
    names: Vec<String>,
    /// The SQL type that holds each column.
    pub(crate) sql_types: Vec<String>,
    decoded: VecDeque<Record>,
    rows_decoded: u64,
}

impl ParquetRecords {
    pub(crate) fn open(file: File) -> anyhow::Result<Self> {
        let builder = ParquetRecordBatchReaderBuilder::try_new(file).context(DAMAGED)?;
        let groups = builder.metadata().row_groups().iter();
        let row_bytes = groups.map(|group| group.total_byte_size() / group.num_rows().max(1));
        let rows = (BATCH_BYTES / row_bytes.fold(1, i64::max)).clamp(1, BATCH_ROWS_MAX);
        let stored = builder.parquet_schema().root_schema().get_fields().iter();
        let sql_types = stored.zip(builder.schema().fields()).map(|(stored, field)| {
            match stored.get_basic_info().logical_type_ref() {
                Some(LogicalType::Uuid) => "uuid".to_owned(),
                Some(LogicalType::Json) => "jsonb".to_owned(),
                _ => sql_type(field.data_type()),
            }
        });
        let sql_types = sql_types.collect();
        let batches = builder.with_batch_size(usize::try_from(rows)?).build().context(DAMAGED)?;
        let names = batches.schema().fields().iter().map(|field| field.name().clone()).collect();
        Ok(Self { batches, names, sql_types, decoded: VecDeque::new(), rows_decoded: 0 })
    }

    fn decode(&mut self, batch: &RecordBatch) -> anyhow::Result<()> {
        self.decoded.resize_with(batch.num_rows(), Record::default);
        for record in &mut self.decoded {
            self.rows_decoded += 1;
            record.start(self.rows_decoded);
        }
        let options = FormatOptions::new().with_display_error(false);
        for ((array, name), sql_type) in
            batch.columns().iter().zip(&self.names).zip(&self.sql_types)
        {
            let formatter = ArrayFormatter::try_new(array, &options)?;
            let nulls = array.logical_nulls();
            let form = match sql_type.as_str() {
                _ if array.data_type().is_nested() => FieldForm::Nested,
                "text" | "jsonb" => FieldForm::Quoted,
                "bytea" => FieldForm::Binary,
                _ => FieldForm::Typed,
            };
            for (row, record) in self.decoded.iter_mut().enumerate() {
                let start = record.text.len();
                if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
                    record.end_field(start, FieldForm::Null);
                    continue;
                }
                if form == FieldForm::Binary {
                    record.text.push_str("\\x");
                }
                let written = match form {
                    FieldForm::Nested => json_of(array, row).map(|json| record.text += &json),
                    _ => formatter.value(row).write(&mut record.text).map_err(Into::into),
                };
                written.with_context(|| format!("row {}, column {name}", record.line))?;
                // SQL has the sign of a duration at its number.
                if sql_type == "interval" && record.text[start..].starts_with("-PT") {
                    record.text.replace_range(start..start + 3, "PT-");
                }
                if sql_type == "uuid" {
                    let digits = record.text.split_off(start);
                    record.text += &uuid::Uuid::parse_str(&digits)?.to_string();
                }
                record.end_field(start, form);
            }
        }
        Ok(())
    }
}

impl RecordReader for ParquetRecords {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        loop {
            if let Some(next) = self.decoded.pop_front() {
                *record = next;
                return Ok(true);
            }
            let Some(batch) = self.batches.next() else { return Ok(false) };
            self.decode(&batch.context(DAMAGED)?)?;
        }
    }

    fn names(&self) -> &[String] {
        &self.names
    }
}

fn sql_type(data_type: &DataType) -> String {
    use DataType as T;
    let name = match data_type {
        T::Boolean => "boolean",
        T::Int8 | T::Int16 | T::UInt8 => "smallint",
        T::Int32 | T::UInt16 => "integer",
        T::Int64 | T::UInt32 => "bigint",
        T::UInt64 => "numeric(20)",
        T::Float16 | T::Float32 => "real",
        T::Float64 => "double precision",
        T::Decimal32(digits, scale)
        | T::Decimal64(digits, scale)
        | T::Decimal128(digits, scale)
        | T::Decimal256(digits, scale) => return format!("numeric({digits}, {scale})"),
        T::Timestamp(..) => "timestamptz",
        T::Date32 | T::Date64 => "date",
        T::Time32(_) | T::Time64(_) => "time",
        T::Duration(_) | T::Interval(_) => "interval",
        T::Binary | T::LargeBinary | T::BinaryView | T::FixedSizeBinary(_) => "bytea",
        T::Dictionary(_, values) => return sql_type(values),
        T::List(item) | T::LargeList(item) | T::FixedSizeList(item, _)
            if !item.data_type().is_nested() =>
        {
            return format!("{}[]", sql_type(item.data_type()));
        }
        nested if nested.is_nested() => "jsonb",
        _ => "text",
    };
    name.to_owned()
}

fn json_of(array: &dyn Array, row: usize) -> anyhow::Result<String> {
    let member = |key: &str, values: &dyn Array, at| {
        anyhow::Ok(format!("{}:{}", serde_json::to_string(key)?, json_of(values, at)?))
    };
    let list = |items: &dyn Array| {
        let items = (0..items.len()).map(|at| json_of(items, at));
        anyhow::Ok(format!("[{}]", items.collect::<anyhow::Result<Vec<_>>>()?.join(",")))
    };
    let members: anyhow::Result<Vec<String>> = match array.data_type() {
        data_type if data_type.is_null() || array.is_null(row) => return Ok("null".to_owned()),
        DataType::List(_) => return list(&array.as_list::<i32>().value(row)),
        DataType::LargeList(_) => return list(&array.as_list::<i64>().value(row)),
        DataType::FixedSizeList(..) => return list(&array.as_fixed_size_list().value(row)),
        DataType::Struct(fields) => {
            let columns = fields.iter().zip(array.as_struct().columns());
            columns.map(|(field, values)| member(field.name(), values, row)).collect()
        }
        DataType::Map(..) => {
            let entries = array.as_map().value(row);
            let key = |at| array_value_to_string(entries.column(0), at);
            (0..entries.len()).map(|at| member(&key(at)?, entries.column(1), at)).collect()
        }
        data_type => {
            let text = array_value_to_string(array, row)?;
            let is_finite = data_type.is_numeric() && text.ends_with(|c: char| c.is_ascii_digit());
            if is_finite || *data_type == DataType::Boolean {
                return Ok(text);
            }
            let prefix = if sql_type(data_type) == "bytea" { "\\x" } else { "" };
            return Ok(serde_json::to_string(&format!("{prefix}{text}"))?);
        }
    };
    Ok(format!("{{{}}}", members?.join(",")))
}
