//! `--create`: finds the narrowest type that holds all values of each column.

use anyhow::{Context, bail};
use hypertide_sql::{
    functions::{quote_identifier, quote_literal},
    pg_types::{datetime_parse::parse_timestamptz, time_zone::Zone},
};

use super::{
    file::InputFile,
    input::{
        parquet_records::ParquetRecords,
        record::{Field, FieldForm, excerpt},
    },
    options::{FileFormat, ReadOptions},
    row_encoder::is_index,
    table::{LoadColumn, LoadTable, plain_name},
    values::{
        Reading, ValueKind, ValueReader,
        choice::{Alternative, ValueFault},
        is_null_word,
        number::{DecimalMark, normalize_number},
    },
};

/// Words in the name of a column whose numbers may be times.
const TIME_WORDS: [&str; 9] =
    ["time", "timestamp", "datetime", "date", "day", "ts", "epoch", "unixtime", "at"];
/// Words that make such a name one of a duration.
const DURATION_WORDS: [&str; 7] = ["cpu", "duration", "elapsed", "idle", "latency", "per", "total"];
/// Units in such a name, with the digits that an epoch time has in them.
const UNIT_DIGITS: [(&str, usize); 6] =
    [("ms", 13), ("millis", 13), ("us", 16), ("micros", 16), ("ns", 19), ("nanos", 19)];
const DAY_MICROS: i64 = 86_400_000_000;
/// The chunk interval grows beyond the default of a week until a file makes few chunks, or large ones.
const CHUNK_DAYS_MIN: i64 = 7;
const CHUNKS_WANTED: i64 = 16;
const CHUNK_ROWS_WANTED: i64 = 5_000_000;

/// A table to create.
pub(super) struct NewTable {
    pub(super) table: LoadTable,
    pub(super) statements: String,
}

impl NewTable {
    /// Reads the files, and the start of a stream.
    pub(super) fn infer(
        name: String,
        files: &[InputFile],
        options: &ReadOptions,
        time_column: Option<&str>,
    ) -> anyhow::Result<Self> {
        let mut profile = TableProfile { columns: Vec::new(), rows: 0, options, time_column };
        for file in files {
            profile.add_file(file).with_context(|| file.source.name.clone())?;
        }
        let columns = &profile.columns;
        columns.iter().for_each(ColumnProfile::warn_of_words);
        let time = profile.find_time_column()?;
        let definitions = columns
            .iter()
            .map(|column| format!("    {} {}", quote_identifier(&column.name), column.sql_type()));
        let mut statements =
            format!("CREATE TABLE {name} (\n{}\n);", definitions.collect::<Vec<_>>().join(",\n"));
        if let Some(time) = time {
            let days = time.latest.saturating_sub(time.earliest) / DAY_MICROS;
            let days =
                CHUNK_DAYS_MIN.max(days / CHUNKS_WANTED.max(profile.rows / CHUNK_ROWS_WANTED));
            let [table, column] = [&name, &time.name].map(|name| quote_literal(name));
            statements += &format!(
                "\nSELECT create_hypertable({table}, by_range({column}, INTERVAL '{days} days'));"
            );
        }
        let columns = columns.iter().map(|column| LoadColumn {
            name: column.name.clone(),
            kind: ValueKind::of_type(column.sql_type()),
            has_default: false,
        });
        Ok(Self { table: LoadTable { name, columns: columns.collect() }, statements })
    }
}

struct TableProfile<'a> {
    columns: Vec<ColumnProfile>,
    rows: i64,
    options: &'a ReadOptions,
    time_column: Option<&'a str>,
}

impl TableProfile<'_> {
    fn add_file(&mut self, file: &InputFile) -> anyhow::Result<()> {
        let mut targets = Vec::new();
        self.add_fields(file, file.names(&*file.records(file.source.preview()?)?), &mut targets)?;
        file.preview(|record, names| {
            if names.len() > targets.len() {
                self.add_fields(file, names, &mut targets)?;
            }
            if let Some(layout) = file.layout.as_ref().filter(|layout| !layout.fits(record)) {
                return Err(layout.width_error(record));
            }
            self.rows += 1;
            for (field, target) in record.fields().zip(&targets) {
                let column = target.and_then(|at| self.columns.get_mut(at));
                if let Some(column) =
                    column.filter(|_| !self.options.null.iter().any(|null| null == field.text))
                {
                    column.add(field, file, record.line);
                }
            }
            Ok(true)
        })
    }

    /// Appends the column of each new field to `targets`.
    fn add_fields(
        &mut self,
        file: &InputFile,
        names: &[String],
        targets: &mut Vec<Option<usize>>,
    ) -> anyhow::Result<()> {
        let declared = match file.format {
            FileFormat::Parquet => ParquetRecords::open(file.source.file()?)?.sql_types,
            FileFormat::Csv | FileFormat::Jsonl => Vec::new(),
        };
        let plain_names: Vec<String> = names.iter().map(|name| plain_name(name)).collect();
        for (field, (heading, plain)) in
            names.iter().zip(&plain_names).enumerate().skip(targets.len())
        {
            let declared = declared.get(field);
            let is_row_number =
                is_index(file, heading, field) && declared.is_none_or(|name| name == "bigint");
            if heading.is_empty() || is_row_number || self.options.ignores(heading, field) {
                targets.push(None);
                continue;
            }
            let is_unique = !plain.is_empty()
                && plain_names.iter().filter(|other| *other == plain).count() == 1;
            let name = if is_unique && self.options.columns.is_empty() { plain } else { heading };
            let known = self.columns.iter().position(|column| column.name == *name);
            targets.push(Some(known.unwrap_or(self.columns.len())));
            if let Some(column) = known.and_then(|at| self.columns.get_mut(at)) {
                column.declared.take_if(|earlier| Some(&*earlier) != declared);
                continue;
            }
            let is_chosen = self.time_column.is_some_and(|chosen| plain_name(chosen) == *plain);
            let has_word = |wanted: &&str| plain.split('_').any(|word| word == *wanted);
            let unit = UNIT_DIGITS.iter().find(|(unit, _)| !is_chosen && has_word(unit));
            self.columns.push(ColumnProfile {
                name: name.clone(),
                declared: declared.cloned(),
                found: None,
                is_chosen,
                may_count_time: is_chosen
                    || (TIME_WORDS.iter().any(has_word) && !DURATION_WORDS.iter().any(has_word)),
                epoch_digits_min: unit.map_or(0, |(_, digits)| *digits),
                times: ValueReader::new(ValueKind::Time, self.options, true),
                values: 0,
                time_values: 0,
                words: 0,
                first_word: None,
                has_long_integer: false,
                earliest: i64::MAX,
                latest: i64::MIN,
            });
        }
        Ok(())
    }

    fn find_time_column(&self) -> anyhow::Result<Option<&ColumnProfile>> {
        if let Some(name) = self.time_column {
            let Some(chosen) = self.columns.iter().find(|column| column.is_chosen) else {
                bail!("the input has no column {} for --time-column", excerpt(name));
            };
            return Ok(Some(chosen));
        }
        let first_of = |wanted| {
            self.columns
                .iter()
                .find(|column| column.sql_type() == wanted && column.values == self.rows)
        };
        Ok(first_of("timestamptz").or_else(|| first_of("date")))
    }
}

/// Types that values can have. Of two numbers or two times, the later holds the earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FoundType {
    Integer,
    Float,
    Numeric,
    Date,
    Timestamp,
    Boolean,
    Uuid,
    Text,
    Json,
}

/// The facts about the values of one column.
struct ColumnProfile {
    name: String,
    /// The type in all Parquet files.
    declared: Option<String>,
    found: Option<FoundType>,
    /// True for `--time-column`.
    is_chosen: bool,
    may_count_time: bool,
    /// Shorter numbers are durations in the unit that the name states.
    epoch_digits_min: usize,
    times: ValueReader,
    /// Numbers of the values that are not NULL, and of the times among them.
    values: i64,
    time_values: i64,
    /// Number of the values without a digit, and the first of them with its place.
    words: i64,
    first_word: Option<String>,
    /// True if `double precision` could round one of its integers.
    has_long_integer: bool,
    earliest: i64,
    latest: i64,
}

impl ColumnProfile {
    fn add(&mut self, field: Field<'_>, file: &InputFile, line: u64) {
        use FoundType::{Date, Float, Integer, Json, Numeric, Text, Timestamp};
        if is_null_word(field.text) {
            return;
        }
        self.values += 1;
        let found = match field.form {
            FieldForm::Nested => Json,
            _ if self.found >= Some(Text) => Text,
            _ => self.type_of(field),
        };
        self.has_long_integer |= found == Integer && field.text.len() > f64::DIGITS as usize;
        if found == Text && !field.text.contains(char::is_numeric) {
            self.words += 1;
            self.first_word.get_or_insert_with(|| {
                format!(
                    "{} {line} of {} has {}",
                    file.unit(),
                    file.source.name,
                    excerpt(field.text)
                )
            });
        }
        // The rest of a stream may have decimals.
        let found = if file.source.is_stream() && found == Integer { Numeric } else { found };
        self.found = Some(match (self.found.unwrap_or(found), found) {
            (one, other) if one == other => one,
            (one @ (Integer | Float | Numeric), other @ (Integer | Float | Numeric))
            | (one @ (Date | Timestamp), other @ (Date | Timestamp)) => one.max(other),
            (one, other) => one.max(other).max(Text),
        });
    }

    /// Points at a line of units or totals, or at an unknown spelling of NULL.
    fn warn_of_words(&self) {
        if let Some(place) = &self.first_word
            && self.declared.is_none()
            && self.sql_type() == "text"
            && self.words * 2 < self.values
        {
            note!(
                "warning: column {} becomes text: most of its values have digits, but {place}; see --null and --skip",
                self.name
            );
        }
    }

    fn type_of(&mut self, field: Field<'_>) -> FoundType {
        let text = field.text.trim();
        let number = number_type(text);
        let may_count_time = self.may_count_time
            && text.bytes().take_while(u8::is_ascii_digit).count() >= self.epoch_digits_min;
        let may_be_time =
            self.time_values + 1 == self.values && (number.is_none() || may_count_time);
        let time = may_be_time.then(|| self.time_type(field, number.is_some())).flatten();
        self.time_values += i64::from(time.is_some());
        match number.or(time) {
            Some(_) if number.is_some() && field.form == FieldForm::JsonString => FoundType::Text,
            Some(found) => found,
            None if ["true", "false"].iter().any(|word| word.eq_ignore_ascii_case(text)) => {
                FoundType::Boolean
            }
            None if text.len() == 36 && uuid::Uuid::parse_str(text).is_ok() => FoundType::Uuid,
            None => FoundType::Text,
        }
    }

    fn time_type(&mut self, field: Field<'_>, is_number: bool) -> Option<FoundType> {
        let mut rewritten = String::new();
        let digits = field.text.bytes().filter(u8::is_ascii_digit).count();
        let has_long_year =
            field.text.split(|c: char| !c.is_ascii_digit()).any(|run| run.len() >= 4);
        // Neither a version such as 1.2.10 nor the word `today` is a time.
        if digits < 4 || !(has_long_year || self.may_count_time || field.text.contains([':', '/']))
        {
            return None;
        }
        let found = |text: &str| {
            let has_mark =
                text.as_bytes().windows(2).any(|pair| matches!(pair, [b'0'..=b'9', b'T']));
            if has_mark || text.contains(':') { FoundType::Timestamp } else { FoundType::Date }
        };
        let text = match self.times.read(field, &mut rewritten) {
            Ok(Reading::Rewritten) => &rewritten,
            Ok(Reading::Unchanged) => field.text,
            Err(ValueFault::Ambiguous(_)) => return Some(found(field.text)),
            Ok(Reading::Null) | Err(ValueFault::Invalid(_)) => return None,
        };
        let time =
            parse_timestamptz(text, Zone::UTC).ok().filter(|_| !is_number || text.len() > 6)?;
        self.earliest = self.earliest.min(time);
        self.latest = self.latest.max(time);
        Some(found(text))
    }

    fn sql_type(&self) -> &str {
        match (self.found, &self.declared) {
            (Some(FoundType::Date), _) => "date",
            _ if self.is_chosen || (self.values > 0 && self.time_values == self.values) => {
                "timestamptz"
            }
            (_, Some(declared)) => declared,
            (Some(FoundType::Timestamp), None) => "timestamptz",
            (Some(FoundType::Integer), None) => "bigint",
            (Some(FoundType::Float), None) if !self.has_long_integer => "double precision",
            (Some(FoundType::Float | FoundType::Numeric), None) => "numeric",
            (Some(FoundType::Boolean), None) => "boolean",
            (Some(FoundType::Uuid), None) => "uuid",
            (Some(FoundType::Json), None) => "jsonb",
            (Some(FoundType::Text) | None, None) => "text",
        }
    }
}

fn number_type(text: &str) -> Option<FoundType> {
    /// Digits with which programs print a `double precision`.
    const FLOAT_DIGITS_MAX: usize = 17;
    // Postal codes and telephone numbers would lose their start.
    if matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..])
        || (text.starts_with('+') && !text.contains(['.', ',']) && text.len() > 7)
    {
        return None;
    }
    if text.parse::<i64>().is_ok() {
        return Some(FoundType::Integer);
    }
    let Some(number) = DecimalMark::ALL.iter().find_map(|mark| normalize_number(text, *mark))
    else {
        // NaN and infinity.
        return text.parse::<f64>().is_ok().then_some(FoundType::Float);
    };
    let digits = number.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count();
    let decimals = number.split_once('.').map_or(0, |(_, decimals)| decimals.len().min(400));
    let is_kept =
        |float: f64| float.to_string() == number || format!("{float:.decimals$}") == number;
    let is_float = digits <= f64::DIGITS as usize
        || number.contains(['e', 'E'])
        || (digits <= FLOAT_DIGITS_MAX && number.parse::<f64>().is_ok_and(is_kept));
    Some(if is_float { FoundType::Float } else { FoundType::Numeric })
}
