//! Detects the delimiter and the header of a CSV file: reads its first records with each delimiter, and takes the best fit.

use std::ops::Range;

use anyhow::bail;

use super::{
    file::InputFile,
    input::{
        csv_records::{CsvDialect, CsvRecords},
        record::{FieldForm, Record, RecordReader, excerpt},
    },
    options::{ReadOptions, parse_delimiter},
    table::LoadTable,
    values::{ValueKind, is_null_word, number::is_number},
};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// Bounds of the records that are compared.
const SAMPLE_RECORDS: usize = 200;
const SAMPLE_BYTES: usize = 256 << 10;
/// Most lines of units that are detected.
const UNIT_LINES_MAX: usize = 4;

/// The arrangement of a CSV file.
#[derive(Clone, Debug)]
pub(super) struct CsvLayout {
    pub(super) dialect: CsvDialect,
    /// Line of the header, or else of the first row.
    pub(super) first_line: u64,
    pub(super) has_header: bool,
    /// Lines between the header and the rows.
    pub(super) unit_lines: Range<u64>,
    /// Names of the fields that each row must have.
    pub(super) names: Vec<String>,
    /// Most fields of a row; those without a name must be empty.
    width_max: usize,
    /// True if the first field has no name and numbers the rows, as pandas and R write it.
    pub(super) has_index: bool,
}

impl CsvLayout {
    /// Detects the layout by the columns of the table, or for a new table by the file alone.
    pub(super) fn detect(
        file: &InputFile,
        table: Option<&LoadTable>,
        options: &ReadOptions,
    ) -> anyhow::Result<Self> {
        let dialect =
            |delimiter| CsvDialect { delimiter, is_padded: false, has_quotes: !options.no_quotes };
        let mut first_line = u64::from(options.skip) + 1;
        let announced = read_sample(file, dialect(0), first_line)?.first().and_then(|record| {
            let rest = record.text.strip_prefix("sep=").or(record.text.strip_prefix("SEP="))?;
            let delimiter = parse_delimiter(rest.get(..1)?).ok()?;
            rest.bytes().all(|byte| byte == delimiter).then_some((delimiter, record.line))
        });
        first_line = announced.map_or(first_line, |(_, line)| line + 1);
        // The first line of Campbell's loggers describes the station, and may be as wide as the rows.
        let first = read_sample(file, dialect(b','), first_line)?.into_iter().next();
        first_line += u64::from(
            !options.no_header && first.is_some_and(|first| first.field(0).text == "TOA5"),
        );
        let given = options.delimiter.or(announced.map(|(delimiter, _)| delimiter));
        let mut fits = Vec::new();
        for delimiter in given.map_or(DELIMITERS.to_vec(), |given| vec![given]) {
            let records = read_sample(file, dialect(delimiter), first_line)?;
            let sample = CsvSample { records: &records, table, options };
            fits.push(sample.fit(dialect(delimiter), first_line));
        }
        fits.sort_by_key(|(score, _)| std::cmp::Reverse(*score));
        if let [(best, one), (next, other), ..] = fits.as_slice()
            && best == next
            && best.typed_values > 0
            && one.names.len() > 1
        {
            let [one, other] = [one, other].map(|layout| char::from(layout.dialect.delimiter));
            bail!("the delimiter is ambiguous: both {one:?} and {other:?} fit; pass --delimiter");
        }
        let (_, layout) = fits.swap_remove(0);
        if !layout.has_header && (options.header || layout.names.is_empty()) {
            let mut first = Record::default();
            if !CsvRecords::new(file.text(file.source.preview()?)?, layout.dialect, first_line)
                .read(&mut first)?
            {
                bail!("the input is empty");
            }
            let columns =
                table.map(|table| format!(" ({})", table.column_list())).unwrap_or_default();
            bail!(
                "found no header that names the table's columns{columns}: line {} is {}; see --columns, --delimiter and --skip",
                first.line,
                excerpt(&first.text)
            );
        }
        if !layout.has_header && options.skip_after_header.is_some_and(|lines| lines > 0) {
            bail!("found no header for --skip-after-header; see --header and --skip");
        }
        if !layout.unit_lines.is_empty() && options.skip_after_header.is_none() {
            note!(
                "warning: {}: the rows start in line {}; the lines between the header and that one have no values and are skipped as units, unless you pass --skip-after-header 0",
                file.source.name,
                layout.unit_lines.end
            );
        }
        Ok(layout)
    }

    /// Returns true for a line of blanks or for DOS's end mark, where neither can be a row.
    #[inline]
    pub(super) fn is_blank(&self, record: &Record) -> bool {
        record.width() == 1 && self.names.len() > 1 && ["", "\u{1a}"].contains(&record.text.trim())
    }

    #[inline]
    pub(super) fn fits(&self, record: &Record) -> bool {
        let named = self.names.len();
        record.width() == named
            || ((named..=self.width_max).contains(&record.width())
                && record.filled_width() <= named)
    }

    /// Explains why a record does not fit.
    pub(super) fn width_error(&self, record: &Record) -> anyhow::Error {
        let (line, named) = (record.line, self.names.len());
        let counts = format!("expected {named} fields, found {}", record.width());
        let advice = "if it is no row, see --skip, --skip-after-header and --skip-footer";
        match self.names.get(record.width()) {
            Some(name) => anyhow::anyhow!(
                "line {line}, column {name}: the value is missing; {counts} in {}; {advice}",
                excerpt(&record.text)
            ),
            None => anyhow::anyhow!(
                "line {line}, column {}: extra data after the last named column; {counts}; {advice}",
                named + 1
            ),
        }
    }

    pub(super) fn describe(&self) -> String {
        let padding = if self.dialect.is_padded { " with a blank" } else { "" };
        let header = if self.has_header {
            format!("header in line {}", self.first_line)
        } else {
            "no header".to_owned()
        };
        let index = if self.has_index { ", row numbers in column 1 left out" } else { "" };
        format!("delimiter {:?}{padding}, {header}{index}", char::from(self.dialect.delimiter))
    }
}

/// Reads the first records. It leaves out malformed ones, which may be titles or belong to another delimiter.
fn read_sample(
    file: &InputFile,
    dialect: CsvDialect,
    first_line: u64,
) -> anyhow::Result<Vec<Record>> {
    let mut reader = CsvRecords::new(file.text(file.source.preview()?)?, dialect, first_line);
    let mut records = Vec::new();
    let mut bytes = 0;
    for _ in 0..SAMPLE_RECORDS {
        let mut record = Record::default();
        match reader.read(&mut record) {
            Ok(true) if bytes < SAMPLE_BYTES => {
                bytes += record.text.len();
                records.extend((record.filled_width() > 0).then_some(record));
            }
            Ok(_) => break,
            Err(error) if !error.is::<std::io::Error>() => reader.skip_line(),
            Err(_) if file.source.is_stream() => break,
            Err(error) => return Err(error),
        }
    }
    Ok(records)
}

/// The quality of a layout; earlier fields weigh more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LayoutScore {
    named_columns: usize,
    has_several_columns: bool,
    fitting_records: usize,
    typed_values: usize,
    /// Decides only where no row fits, for the sake of the message, and for a new table.
    width: usize,
}

/// The first records by one delimiter.
struct CsvSample<'a> {
    records: &'a [Record],
    table: Option<&'a LoadTable>,
    options: &'a ReadOptions,
}

impl CsvSample<'_> {
    fn fit(&self, mut dialect: CsvDialect, first_line: u64) -> (LayoutScore, CsvLayout) {
        let header = self.find_header();
        let unit_lines = header.map_or(0..0, |header| self.find_unit_lines(header));
        let rows_line = unit_lines.end;
        let rows = self.records.iter().filter(|row| row.line >= rows_line);
        dialect.is_padded = header.is_some_and(|header| {
            let named = header.filled_width();
            named > 1
                && header
                    .fields()
                    .take(named)
                    .skip(1)
                    .all(|field| field.form == FieldForm::Bare && field.text.starts_with(' '))
        });
        let names = self.field_names(header);
        // Only an empty column that all rows have can be told from a delimiter within a value.
        let common_width = rows.clone().map(Record::width).min();
        let layout = CsvLayout {
            dialect,
            first_line: header.map_or(first_line, |header| header.line),
            has_header: header.is_some(),
            unit_lines,
            width_max: header.map(Record::width).max(common_width).unwrap_or(0),
            has_index: names.first().is_some_and(String::is_empty)
                && rows.clone().all(|row| {
                    row.field(0).text.parse::<u32>().is_ok_and(|number| number < 100_000_000)
                }),
            names,
        };
        let fitting: Vec<&Record> = rows.filter(|row| layout.fits(row)).collect();
        let kinds = self.kinds(&layout.names);
        let score = LayoutScore {
            named_columns: header.map_or(0, |header| self.named_columns(header)),
            has_several_columns: layout.names.len() > 1,
            fitting_records: fitting.len()
                + usize::from(header.is_some_and(|header| layout.fits(header))),
            typed_values: fitting.iter().map(|row| typed_values(row, &kinds)).sum(),
            width: if fitting.is_empty() || self.table.is_none() { self.usual_width() } else { 0 },
        };
        (score, layout)
    }

    /// Finds the lines below the header that have no value at all, but words above numbers or times.
    fn find_unit_lines(&self, header: &Record) -> Range<u64> {
        let start = header.last_line() + 1;
        if let Some(lines) = self.options.skip_after_header {
            return start..start + u64::from(lines);
        }
        let is_value = |text: &str| {
            is_number(text) || starts_like_time(text) || text.trim().parse::<f64>().is_ok()
        };
        let has_values = |record: &Record| record.fields().any(|field| is_value(field.text));
        let (_, below) =
            self.records.split_at(self.records.partition_point(|row| row.line < start));
        let count = below.iter().take(UNIT_LINES_MAX + 1).position(has_values).unwrap_or(0);
        let (units, rows) = below.split_at(count);
        let kinds = self.kinds(&self.field_names(Some(header)));
        let holds = |at: usize, test: &dyn Fn(&str) -> bool| {
            let mut texts =
                rows.iter().map(|row| row.field(at).text).filter(|text| !is_null_word(text));
            texts.next().is_some_and(test)
                && texts.all(test)
                && (self.table.is_none() || kinds.get(at).is_some_and(is_typed))
        };
        let is_units = |record: &&Record| {
            let has_times = (0..kinds.len()).any(|at| holds(at, &is_written_time));
            let words = (0..kinds.len()).filter(|at| !is_null_word(record.field(*at).text));
            // Without a time that it lacks, one word may be a bad value of a row.
            words.filter(|at| holds(*at, &is_value)).count() > usize::from(!has_times)
        };
        // The sample lacks malformed lines, which must not be skipped.
        let adjacent = units
            .iter()
            .zip(start..)
            .take_while(|(record, line)| record.last_line() == *line && is_units(record));
        start..start + adjacent.count() as u64
    }

    fn field_names(&self, header: Option<&Record>) -> Vec<String> {
        match (header, self.table) {
            _ if !self.options.columns.is_empty() => self.options.columns.clone(),
            (Some(header), _) => headings(header),
            (None, None) => {
                (1..=self.usual_width()).map(|number| format!("column{number}")).collect()
            }
            (None, Some(table)) => {
                let mut columns = table.columns.iter().map(|column| column.name.clone());
                let name = |at| {
                    if self.options.ignores("", at) { Some(String::new()) } else { columns.next() }
                };
                (0..table.columns.len() + self.options.ignore_columns.len())
                    .map_while(name)
                    .collect()
            }
        }
    }

    fn find_header(&self) -> Option<&Record> {
        let ReadOptions { header, no_header, columns, .. } = self.options;
        match self.table {
            _ if *no_header => None,
            _ if *header && !columns.is_empty() => {
                let named = self.table.and_then(|table| self.header_by_names(table));
                let is_whole =
                    |header: &&Record| self.named_columns(header) >= columns.len().max(2);
                named.filter(is_whole).or(self.records.first())
            }
            Some(table) => self.header_by_names(table),
            None => self.header_above_times().or_else(|| self.header_by_shape()),
        }
    }

    /// Finds the first line that names the most columns, and has no row above it.
    fn header_by_names(&self, table: &LoadTable) -> Option<&Record> {
        let header = self
            .records
            .iter()
            .min_by_key(|record| std::cmp::Reverse(self.named_columns(record)))?;
        let named = self.named_columns(header);
        let kinds = self.kinds(&headings(header));
        let above = || self.records.iter().take_while(|record| record.line < header.line);
        let is_row = |record: &Record| match self.options.header {
            true => {
                record.width() == header.width()
                    && !is_comment(record)
                    && is_typed_row(record, &kinds)
            }
            false => {
                record.width() == header.width()
                    && (record.filled_width() > 1 || !kinds.first().is_some_and(is_typed))
                    || is_typed_row(record, &kinds)
            }
        };
        let expected = if self.options.columns.is_empty() {
            table.columns.len()
        } else {
            self.options.columns.len()
        };
        let is_evident = match named {
            0 => false,
            _ if self.options.header => true,
            // A data frame has no name for its index.
            1 => {
                (header.width() == 1
                    || header.width() == 2
                        && header.field(0).text.is_empty()
                        && kinds.iter().any(is_typed))
                    && above().next().is_none()
            }
            _ => {
                named == header.filled_width()
                    || named >= expected
                    || typed_values(header, &kinds) == 0 && kinds.iter().any(is_typed)
            }
        };
        (is_evident && !above().any(is_row)).then_some(header)
    }

    /// Finds the line above rows that start with times. It may have numbers and gaps, but must not be a header's line of units.
    fn header_above_times(&self) -> Option<&Record> {
        let has_time = |record: &Record| is_written_time(record.field(0).text);
        let (above, rows) = self.records.split_at(self.records.iter().position(has_time)?);
        let (header, titles) = above.split_last()?;
        let name = header.field(0).text;
        let is_second_line = titles.last().is_some_and(|title| {
            title.line + 1 == header.line
                && title.filled_width() >= header.filled_width()
                && !is_comment(title)
        });
        let is_header = rows.iter().all(has_time)
            && header.filled_width() >= rows.first()?.filled_width()
            && (!is_null_word(name) || name.is_empty() && numbers_columns(header))
            && !name.contains(char::is_numeric)
            && !is_second_line;
        is_header.then_some(header)
    }

    /// Finds the first line that is as wide as the rows and has no gaps, unless it has numbers or times.
    fn header_by_shape(&self) -> Option<&Record> {
        let width = self.usual_width();
        let wide = || self.records.iter().filter(|record| record.width() == width);
        let filled = wide().map(Record::filled_width).max()?;
        let has_values = |record: &Record| {
            record.fields().any(|field| is_number(field.text) || starts_like_time(field.text))
        };
        let is_full = |record: &&Record| {
            record.filled_width() == filled
                && headings(record).iter().skip(1).all(|name| !name.is_empty())
        };
        let header =
            self.records.iter().filter(|record| !record.text.starts_with("# ")).find(is_full)?;
        let is_first = self.records.first().is_some_and(|first| first.line == header.line);
        // A title fills one cell, or two of many.
        let is_title = |record: &Record| {
            is_comment(record) || record.filled_width() <= if filled > 3 { 2 } else { 1 }
        };
        let follows_row = wide().any(|record| record.line < header.line && !is_title(record));
        let has_names = !has_values(header)
            || lists_years(header)
                && wide().filter(|record| lists_years(record)).count() == 1
                && wide().count() > 1;
        (self.options.header && is_first || has_names && !follows_row).then_some(header)
    }

    /// Returns the number of fields that the last records mostly have; titles may outnumber the rows.
    fn usual_width(&self) -> usize {
        let last = self.records.iter().skip(self.records.len() / 2).map(Record::width);
        let count = |width: &usize| (last.clone().filter(|other| other == width).count(), *width);
        last.clone().max_by_key(count).unwrap_or(0)
    }

    fn named_columns(&self, record: &Record) -> usize {
        let Some(table) = self.table else { return 0 };
        let is_word = |text: &str| self.options.header || !is_number(text);
        let mut found: Vec<usize> = headings(record)
            .iter()
            .filter(|name| is_word(name))
            .filter_map(|name| table.position(name))
            .collect();
        found.sort_unstable();
        found.dedup();
        found.len()
    }

    fn kinds(&self, names: &[String]) -> Vec<Option<&ValueKind>> {
        let kind =
            |name: &String| Some(&self.table?.columns.get(self.table?.position(name)?)?.kind);
        names.iter().map(kind).collect()
    }
}

/// Returns the names in a header, without the empty ones at its end.
fn headings(header: &Record) -> Vec<String> {
    let fields = header.fields().take(header.filled_width());
    let names = fields.map(|field| {
        // After a blank, quotes were not recognized as such.
        let inner = field.text.strip_prefix(" \"").and_then(|rest| rest.strip_suffix('"'));
        inner.unwrap_or(field.text).trim().to_owned()
    });
    names.collect()
}

/// Returns true for words followed by successive years, as above a table of statistics.
fn lists_years(record: &Record) -> bool {
    let names = headings(record);
    let numbers = names.iter().skip_while(|name| !name.contains(char::is_numeric));
    let years: Option<Vec<u16>> = numbers.map(|name| name.parse().ok()).collect();
    years.is_some_and(|years| {
        (2..names.len()).contains(&years.len())
            && years.is_sorted_by(|year, next| (1900..2100).contains(year) && year + 1 == *next)
    })
}

/// Returns true for `,0,1,2`, the header of a data frame without names.
fn numbers_columns(record: &Record) -> bool {
    record.width() > 2
        && record.fields().skip(1).enumerate().all(|(at, field)| field.text == at.to_string())
}

/// Returns true if a text looks like a date or a time, and is no number.
pub(super) fn is_written_time(text: &str) -> bool {
    starts_like_time(text) && text.contains([':', '-', '/', '.']) && !is_number(text)
}

fn is_comment(record: &Record) -> bool {
    record.text.starts_with('#')
}

fn is_typed(kind: &Option<&ValueKind>) -> bool {
    matches!(kind, Some(ValueKind::Integer | ValueKind::Fraction | ValueKind::Time))
}

/// Counts the fields that look like the numbers and times that their columns want.
fn typed_values(record: &Record, kinds: &[Option<&ValueKind>]) -> usize {
    let typed = record.fields().zip(kinds).filter(|(_, kind)| is_typed(kind));
    let fits = |text, kind| {
        is_number(text)
            || kind == Some(&ValueKind::Time)
                && starts_like_time(text)
                && !text.contains([';', '\t', '|'])
    };
    typed.filter(|(field, kind)| fits(field.text, **kind)).count()
}

/// Returns true if a record has numbers or times, and nothing else in the columns for them.
fn is_typed_row(record: &Record, kinds: &[Option<&ValueKind>]) -> bool {
    let filled =
        record.fields().zip(kinds).filter(|(field, kind)| is_typed(kind) && !field.text.is_empty());
    record.filled_width() >= kinds.len().min(2)
        && typed_values(record, kinds) == filled.count().max(1)
}

fn starts_like_time(text: &str) -> bool {
    let text = text.trim_start();
    text.starts_with(|c: char| c.is_ascii_digit())
        && text.bytes().filter(u8::is_ascii_digit).count() >= 4
}
