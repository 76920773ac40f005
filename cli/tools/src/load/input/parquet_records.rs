//! Reads the rows of a Parquet file as text. Lists, structs and maps become JSON.

use std::{collections::VecDeque, fs::File, ops::Range};

use anyhow::{Context, bail};
use arrow::{
    array::{Array, ArrayRef, AsArray, Int64Array, RecordBatch},
    buffer::NullBuffer,
    compute::cast,
    datatypes::{DataType, Field, Fields, Int64Type, TimeUnit},
    util::display::{ArrayFormatter, FormatOptions},
};
use hypertide_sql::pg_types::{
    calendar::DAY_MICROS,
    text_output::{write_date, write_time, write_timestamp},
    time_zone::Zone,
};
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};

use super::{
    parquet_schema::{read_schema, sql_type},
    record::{FieldForm, Record, RecordReader},
};

/// Bounds of the rows that are decoded at once.
const BATCH_ROWS_MAX: i64 = 1024;
const BATCH_BYTES: i64 = 4 << 20;
const DAMAGED: &str = "the Parquet data is cut off or damaged";
/// The days within the years 1 to 9999 in every zone. SQL does not read Arrow's spelling of others.
const USUAL_DAYS: Range<i64> = -719_161..2_932_896;
/// The day in 1972 after which all offsets are whole minutes, to which Arrow rounds them.
const LAST_ODD_OFFSET_DAY: i64 = 737;

/// Reader of Parquet.
pub(crate) struct ParquetRecords {
    batches: ParquetRecordBatchReader,
    names: Vec<String>,
    /// The SQL type that holds each column.
    pub(crate) sql_types: Vec<String>,
    decoded: VecDeque<Record>,
    rows_decoded: u64,
    /// Rows of all row groups.
    rows_stored: u64,
    fields: Fields,
}

impl ParquetRecords {
    pub(crate) fn open(file: File) -> anyhow::Result<Self> {
        let (metadata, fields) = read_schema(&file).context(DAMAGED)?;
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file, metadata);
        let groups = builder.metadata().row_groups().iter();
        let row_bytes = groups.map(|group| group.total_byte_size() / group.num_rows().max(1));
        let rows = (BATCH_BYTES / row_bytes.fold(1, i64::max)).clamp(1, BATCH_ROWS_MAX);
        let rows_stored =
            u64::try_from(builder.metadata().file_metadata().num_rows()).context(DAMAGED)?;
        Ok(Self {
            batches: builder.with_batch_size(usize::try_from(rows)?).build().context(DAMAGED)?,
            names: fields.iter().map(|field| field.name().clone()).collect(),
            sql_types: fields.iter().map(|field| sql_type(field)).collect(),
            decoded: VecDeque::new(),
            rows_decoded: 0,
            rows_stored,
            fields,
        })
    }

    fn decode(&mut self, batch: &RecordBatch) -> anyhow::Result<()> {
        self.decoded.resize_with(batch.num_rows(), Record::default);
        for record in &mut self.decoded {
            self.rows_decoded += 1;
            record.start(self.rows_decoded);
        }
        for (array, field) in batch.columns().iter().zip(self.fields.iter()) {
            let array = without_dictionary(array)?;
            let values = ValueWriter::new(&array, field)?;
            for (row, record) in self.decoded.iter_mut().enumerate() {
                let start = record.text.len();
                if values.is_null(row) {
                    record.end_field(start, FieldForm::Null);
                    continue;
                }
                let written = values.write(row, &mut record.text);
                written.with_context(|| format!("row {}, column {}", record.line, field.name()))?;
                record.end_field(start, values.form);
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
            let Some(batch) = self.batches.next() else {
                if self.rows_decoded != self.rows_stored {
                    bail!(
                        "{DAMAGED}: it has {} rows instead of {}",
                        self.rows_decoded,
                        self.rows_stored
                    );
                }
                return Ok(false);
            };
            self.decode(&batch.context(DAMAGED)?)?;
        }
    }

    fn names(&self) -> &[String] {
        &self.names
    }
}

/// Writes the values of one array as SQL reads them.
struct ValueWriter<'a> {
    array: &'a ArrayRef,
    field: &'a Field,
    sql_type: String,
    form: FieldForm,
    nulls: Option<NullBuffer>,
    formatter: ArrayFormatter<'a>,
    /// The stored numbers of dates, times and durations.
    counts: Option<Int64Array>,
}

impl<'a> ValueWriter<'a> {
    fn new(array: &'a ArrayRef, field: &'a Field) -> anyhow::Result<Self> {
        let sql_type = sql_type(field);
        let form = match sql_type.as_str() {
            _ if array.data_type().is_nested() => FieldForm::Nested,
            "text" | "jsonb" => FieldForm::Quoted,
            "bytea" => FieldForm::Binary,
            _ => FieldForm::Typed,
        };
        let counts = match array.data_type() {
            DataType::Date32
            | DataType::Time64(_)
            | DataType::Timestamp(..)
            | DataType::Duration(_) => {
                Some(cast(array, &DataType::Int64)?.as_primitive::<Int64Type>().clone())
            }
            _ => None,
        };
        let formatter =
            ArrayFormatter::try_new(array, &FormatOptions::new().with_display_error(false))?;
        Ok(Self { array, field, sql_type, form, nulls: array.logical_nulls(), formatter, counts })
    }

    fn is_null(&self, row: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row))
    }

    fn write(&self, row: usize, out: &mut String) -> anyhow::Result<()> {
        let bytes = self.array.as_fixed_size_binary_opt().map(|values| values.value(row));
        let own = match (self.sql_type.as_str(), bytes, &self.counts) {
            _ if self.form == FieldForm::Nested => Some(self.nested_json(row)?),
            ("uuid", Some(bytes), _) => Some(uuid::Uuid::from_slice(bytes)?.to_string()),
            ("interval", Some(bytes), _) => Some(interval_text(bytes)?),
            (_, _, Some(counts)) => unusual_time(counts.value(row), self.array.data_type())?,
            _ => None,
        };
        out.push_str(if self.form == FieldForm::Binary { "\\x" } else { "" });
        let start = out.len();
        match own {
            Some(text) => out.push_str(&text),
            None => self.formatter.value(row).write(out)?,
        }
        // SQL has the sign of a duration at its number.
        if self.sql_type == "interval" && out[start..].starts_with("-PT") {
            out.replace_range(start..start + 3, "PT-");
        }
        Ok(())
    }

    fn nested_json(&self, row: usize) -> anyhow::Result<String> {
        let mut members = Vec::new();
        match self.field.data_type() {
            DataType::Struct(fields) => {
                for (field, values) in fields.iter().zip(self.array.as_struct().columns()) {
                    let value = json_values(&values.slice(row, 1), field)?.concat();
                    members.push(format!("{}:{value}", serde_json::to_string(field.name())?));
                }
            }
            DataType::Map(entry, _) => {
                let DataType::Struct(fields) = entry.data_type() else { bail!(DAMAGED) };
                let [key, value] = &**fields else { bail!(DAMAGED) };
                let entries = self.array.as_map().value(row);
                let values = json_values(entries.column(1), value)?;
                for (key, value) in json_values(entries.column(0), key)?.into_iter().zip(values) {
                    let key = if key.starts_with('"') { key } else { serde_json::to_string(&key)? };
                    members.push(format!("{key}:{value}"));
                }
            }
            DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
                return Ok(format!(
                    "[{}]",
                    json_values(&list_items(self.array, row), item)?.join(",")
                ));
            }
            other => bail!("the type {other} is not supported"),
        }
        Ok(format!("{{{}}}", members.join(",")))
    }
}

fn without_dictionary(array: &ArrayRef) -> anyhow::Result<ArrayRef> {
    match array.data_type() {
        DataType::Dictionary(_, values) => Ok(cast(array, values)?),
        _ => Ok(ArrayRef::clone(array)),
    }
}

fn list_items(lists: &ArrayRef, row: usize) -> ArrayRef {
    match lists.data_type() {
        DataType::List(_) => lists.as_list::<i32>().value(row),
        DataType::LargeList(_) => lists.as_list::<i64>().value(row),
        DataType::ListView(_) => lists.as_list_view::<i32>().value(row),
        DataType::LargeListView(_) => lists.as_list_view::<i64>().value(row),
        _ => lists.as_fixed_size_list().value(row),
    }
}

fn json_values(array: &ArrayRef, field: &Field) -> anyhow::Result<Vec<String>> {
    let array = without_dictionary(array)?;
    let values = ValueWriter::new(&array, field)?;
    let data_type = array.data_type();
    let json = |row| {
        if values.is_null(row) {
            return anyhow::Ok("null".to_owned());
        }
        let mut text = String::new();
        values.write(row, &mut text)?;
        let is_finite = data_type.is_numeric() && text.ends_with(|c: char| c.is_ascii_digit());
        let is_json = is_finite || data_type.is_nested() || *data_type == DataType::Boolean;
        Ok(if is_json { text } else { serde_json::to_string(&text)? })
    };
    (0..array.len()).map(json).collect()
}

fn interval_text(bytes: &[u8]) -> anyhow::Result<String> {
    let ([months, days, millis], []) = bytes.as_chunks::<4>() else { bail!(DAMAGED) };
    let [months, days] = [*months, *days].map(i32::from_le_bytes);
    // The format has no signs, but Arrow stores negative parts. Only milliseconds can be meant to be that large.
    let millis = i64::from(u32::from_le_bytes(*millis));
    let millis = if millis > (1 << 32) - DAY_MICROS / 1000 { millis - (1 << 32) } else { millis };
    Ok(format!("{months} mons {days:+} days {millis:+} milliseconds"))
}

/// Spells a date, time or duration if Arrow's spelling would be refused or inexact. DuckDB stores infinity as the largest number.
fn unusual_time(count: i64, data_type: &DataType) -> anyhow::Result<Option<String>> {
    let in_micros = |unit: &TimeUnit| {
        let micros = match unit {
            TimeUnit::Second => count.checked_mul(1_000_000),
            TimeUnit::Millisecond => count.checked_mul(1000),
            TimeUnit::Microsecond => Some(count),
            TimeUnit::Nanosecond => Some(count.div_euclid(1000)),
        };
        micros.context("the time is out of range")
    };
    let infinity = if count < 0 { "-infinity" } else { "infinity" };
    let mut text = Vec::new();
    match data_type {
        DataType::Date32 if count.abs() >= i64::from(i32::MAX) => text.extend(infinity.bytes()),
        DataType::Date32 if !USUAL_DAYS.contains(&count) => {
            write_date(count.try_into()?, &mut text)
        }
        DataType::Time64(unit) if in_micros(unit)? == DAY_MICROS => {
            write_time(DAY_MICROS, &mut text)
        }
        // SQL reads the seconds of ISO 8601 as a float.
        DataType::Duration(unit) if in_micros(unit)?.unsigned_abs() >= 1 << 50 => {
            text.extend(format!("{} microseconds", in_micros(unit)?).bytes());
        }
        DataType::Timestamp(..) if count.saturating_abs() == i64::MAX => {
            text.extend(infinity.bytes())
        }
        DataType::Timestamp(unit, zone) => {
            let micros = in_micros(unit)?;
            let day = micros.div_euclid(DAY_MICROS);
            let is_odd = day <= LAST_ODD_OFFSET_DAY
                && zone.as_deref().is_some_and(|name| name.contains('/'));
            if is_odd || !USUAL_DAYS.contains(&day) {
                // A text with its offset means the same moment in any zone.
                let zone = zone.as_deref().map(|name| Zone::parse(name).unwrap_or(Zone::UTC));
                write_timestamp(micros, zone, &mut text);
            }
        }
        _ => {}
    }
    Ok(Some(String::from_utf8(text)?).filter(|text| !text.is_empty()))
}
