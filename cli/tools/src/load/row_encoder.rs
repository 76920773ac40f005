//! Turns the records of one file into rows of `COPY … (FORMAT csv)`, and decides the spelling of each column.
//!
//! The first records usually decide. Only an ambiguous value makes it read ahead, up to the end of the file.

mod time_checks;

use std::sync::Arc;

use anyhow::{anyhow, bail};
use hypertide_sql::{functions::quote_identifier, pg_types::time_zone::Zone};

use self::time_checks::TimeFindings;
use super::{
    clean_line::{QUOTED_BYTES, copy_clean_line},
    file::{FolderValue, InputFile},
    input::record::{Field, FieldForm, Record, excerpt},
    options::{FileFormat, ReadOptions},
    table::{LoadColumn, LoadTable},
    time_fields::PANDAS_INDEX,
    values::{
        ValueKind, ValueReader,
        choice::{Alternative, ValueFault},
        local_clock::{DroppedPart, LocalClock},
        number::is_number,
        time::{DayOrder, TimeFormat},
    },
};

/// Text of the records that are checked before the load starts.
const SURVEY_BYTES: usize = 256 << 10;

/// The settings that all files of a load share.
#[derive(Debug)]
pub(super) struct LoadRules {
    pub(super) table: LoadTable,
    pub(super) options: ReadOptions,
    /// The session's order, for dates with slashes that allow several.
    pub(super) usual_order: DayOrder,
    /// The session's zone.
    pub(super) zone: Zone,
}

/// Encoder for one file.
#[derive(Clone)]
pub(super) struct RowEncoder {
    pub(super) file: Arc<InputFile>,
    rules: Arc<LoadRules>,
    /// The columns of the COPY.
    columns: Vec<EncodedColumn>,
    /// Number of the file's fields that were matched with columns.
    matched_fields: usize,
    /// True once the statement is fixed, so that no column can be added.
    is_sealed: bool,
    /// True if the columns are the fields of a CSV file, one for one.
    copies_fields: bool,
    rewritten: String,
}

#[derive(Clone)]
struct EncodedColumn {
    name: String,
    /// Position in the records; `None` for a key that has not occurred yet.
    field: Option<usize>,
    reader: ValueReader,
    /// The first ambiguous value with its line, until that is decided.
    doubt: Option<(u64, String)>,
    /// The value of a column without a field.
    folder: Option<FolderValue>,
    findings: Arc<TimeFindings>,
}

impl RowEncoder {
    /// Matches the file's fields with the columns, and checks its first records.
    pub(super) fn new(file: InputFile, rules: &Arc<LoadRules>) -> anyhow::Result<Self> {
        let file = Arc::new(file);
        let mut encoder = Self {
            file: Arc::clone(&file),
            rules: Arc::clone(rules),
            columns: Vec::new(),
            matched_fields: 0,
            is_sealed: false,
            copies_fields: false,
            rewritten: String::new(),
        };
        encoder.match_fields(file.names(&*file.records(file.source.preview()?)?))?;
        if file.format == FileFormat::Jsonl {
            for column in rules.table.columns.iter().filter(|column| !column.has_default) {
                encoder.add_column(column, None);
            }
        }
        encoder.copies_fields = file.joined_time().is_none()
            && file
                .layout
                .as_ref()
                .is_some_and(|layout| layout.names.len() == encoder.columns.len());
        encoder.add_folder_values()?;
        encoder.survey()?;
        encoder.is_sealed = true;
        encoder.columns.iter_mut().for_each(|column| column.reader.time.is_sealed = true);
        if encoder.columns.is_empty() {
            bail!("no column is left to load");
        }
        Ok(encoder)
    }

    pub(super) fn statement(&self) -> String {
        let names: Vec<_> =
            self.columns.iter().map(|column| quote_identifier(&column.name)).collect();
        format!("COPY {} ({}) FROM STDIN (FORMAT csv)", self.rules.table.name, names.join(", "))
    }

    fn add_column(&mut self, column: &LoadColumn, field: Option<usize>) {
        let options = &self.rules.options;
        let mut reader = ValueReader::new(column.kind.clone(), options, self.file.expects_point());
        if matches!(column.sql_type.as_str(), "timestamptz" | "timestamp with time zone")
            && !matches!(options.time_format, Some(TimeFormat::Sql))
        {
            reader.clock = Some(LocalClock::new(self.rules.zone));
        }
        reader.dropped = DroppedPart::of_type(&column.sql_type);
        let findings = Arc::new(TimeFindings::new());
        let name = column.name.clone();
        self.columns.push(EncodedColumn {
            name,
            field,
            reader,
            doubt: None,
            folder: None,
            findings,
        });
    }

    /// Gives the values in the path to the columns that the table has for them.
    fn add_folder_values(&mut self) -> anyhow::Result<()> {
        let rules = Arc::clone(&self.rules);
        for value in self.file.folder_values(&rules.options)? {
            let position = rules.table.position(&value.name);
            let Some(column) = position.and_then(|at| rules.table.columns.get(at)) else {
                continue;
            };
            if self.columns.iter().all(|known| known.name != column.name) {
                self.add_column(column, None);
                self.copies_fields = false;
            }
            let known = self.columns.iter_mut().find(|known| known.name == column.name);
            known.expect("it was added").folder = Some(value);
        }
        Ok(())
    }

    fn match_fields(&mut self, names: &[String]) -> anyhow::Result<()> {
        let rules = Arc::clone(&self.rules);
        let table = &rules.table;
        for (field, name) in names.iter().enumerate().skip(self.matched_fields) {
            let position = table.position(self.file.column_name(field, name));
            let joined = self.file.joined_column(field);
            let column = match position.and_then(|position| table.columns.get(position)) {
                _ if joined
                    .is_some_and(|time| position.is_none() || position == table.position(time)) =>
                {
                    continue;
                }
                _ if rules.options.ignores(name, field) => continue,
                Some(column) => column,
                None if is_index(&self.file, name, field) => continue,
                None if name.is_empty() => {
                    bail!(
                        "column {0} has no name; pass --columns, or --ignore-columns {0}",
                        field + 1
                    )
                }
                None => bail!(
                    "column {} does not exist in {}, which takes {}; see --ignore-columns and --columns",
                    excerpt(name),
                    table.name,
                    table.column_list()
                ),
            };
            match self.columns.iter_mut().find(|known| known.name == column.name) {
                Some(known) if known.field.is_none() => known.field = Some(field),
                Some(_) => bail!("column {} occurs twice", excerpt(&column.name)),
                None if self.is_sealed => {
                    bail!(
                        "the key {} is not in the start of the stream, so its column gets its default; load from a file",
                        excerpt(name)
                    )
                }
                None => self.add_column(column, Some(field)),
            }
        }
        self.matched_fields = names.len();
        Ok(())
    }

    #[inline]
    fn check_fields(&mut self, record: &Record, names: &[String]) -> anyhow::Result<()> {
        if names.len() > self.matched_fields {
            self.match_fields(names)
                .map_err(|error| error.context(format!("line {}", record.line)))?;
        }
        match &self.file.layout {
            Some(layout) if !layout.fits(record) => Err(layout.width_error(record)),
            Some(_) | None => Ok(()),
        }
    }

    /// Reads the first records, and further ones as long as they could decide something.
    fn survey(&mut self) -> anyhow::Result<()> {
        let file = Arc::clone(&self.file);
        let mut bytes = 0;
        file.preview(|record, names| {
            self.check_fields(record, names)?;
            for column in &mut self.columns {
                let field = field_of(record, column.field, column.folder.as_ref());
                match column.reader.spell(field, &mut self.rewritten) {
                    Ok(Some(text)) if field.form != FieldForm::Typed => {
                        column.check_shape(&file, record.line, text)
                    }
                    Ok(_) => {}
                    Err(ValueFault::Ambiguous(_)) => {
                        column.doubt.get_or_insert_with(|| (record.line, field.text.to_owned()));
                    }
                    Err(fault) => return Err(column.error(&file, record.line, field.text, &fault)),
                }
            }
            bytes += record.text.len() + 1;
            // A column gets its default only if no object has its key.
            let lacks_keys = file.format == FileFormat::Jsonl
                && !self.is_sealed
                && self.columns.len() < self.rules.table.columns.len();
            Ok(bytes < SURVEY_BYTES
                || lacks_keys
                || self.columns.iter().any(EncodedColumn::is_in_doubt))
        })
    }

    /// Lets ambiguous columns follow the other files, if those agree: January 3 needs the file of January 13.
    pub(super) fn share_decisions(encoders: &mut [Self]) {
        let Some(rules) = encoders.first().map(|first| Arc::clone(&first.rules)) else { return };
        for name in rules.table.columns.iter().map(|column| &column.name) {
            let all = encoders.iter_mut().flat_map(|encoder| &mut encoder.columns);
            let columns: Vec<_> = all.filter(|column| column.name == *name).collect();
            let order =
                unanimous(columns.iter().filter_map(|column| column.reader.time.order.decided));
            let unit =
                unanimous(columns.iter().filter_map(|column| column.reader.time.unit.decided));
            let mark =
                unanimous(columns.iter().filter_map(|column| column.reader.number.mark.decided));
            for column in columns.into_iter().filter(|column| column.is_in_doubt()) {
                column.reader.time.order.prefer(order);
                column.reader.time.unit.prefer(unit);
                column.reader.number.mark.prefer(mark);
            }
        }
    }

    /// Refuses what is still ambiguous, except for dates with slashes and hours without separators, which get a warning.
    pub(super) fn settle_doubts(&mut self) -> anyhow::Result<()> {
        for column in &mut self.columns {
            let was_in_doubt = column.is_in_doubt();
            let Some((line, text)) = column.doubt.take() else { continue };
            let has_slashes = text
                .split(' ')
                .any(|word| word.starts_with(char::is_numeric) && word.contains('/'));
            if was_in_doubt && has_slashes {
                column.reader.time.order.prefer(Some(self.rules.usual_order));
            } else if was_in_doubt && text.trim().parse::<f64>().is_ok() {
                column.reader.time.assume_unit(&text);
            }
            let read = column
                .reader
                .read(Field { text: &text, form: FieldForm::Quoted }, &mut self.rewritten);
            read.map_err(|fault| column.error(&self.file, line, &text, &fault))?;
            if let Some(unit) = column.reader.time.unit.decided.filter(|_| was_in_doubt) {
                note!(
                    "warning: {}: {} in column {} has two readings; the column is read as {}, unless you pass --time-format epoch-s or %Y%m%d%H",
                    self.file.source.name,
                    excerpt(&text),
                    column.name,
                    unit.describe()
                );
            } else if was_in_doubt {
                note!(
                    "warning: {}: day and month are ambiguous in column {}; {} is read with {}, unless you pass --date-order",
                    self.file.source.name,
                    column.name,
                    excerpt(&text),
                    self.rules.usual_order.describe()
                );
            }
        }
        Ok(())
    }

    /// Warns of dates such as `24/05/13`, `24-May-13` and `2405130730`.
    pub(super) fn warn_of_short_years(&self) {
        for EncodedColumn { name, reader, .. } in &self.columns {
            if reader.time.has_distant_epoch {
                note!(
                    "warning: {}: as epoch seconds, numbers in column {name} lie more than a year ahead; pass --time-format epoch-s, or a pattern such as %y%m%d%H%M",
                    self.file.source.name
                );
            }
            if reader.time.has_loose_year == Some(true) {
                let place = if reader.time.unit.decided.is_some() { "first" } else { "last" };
                note!(
                    "warning: {}: the year may be first or last in column {name}; it is read as {place}, unless you pass --date-order",
                    self.file.source.name
                );
            }
        }
    }

    /// Returns a value of a time column as the clocks of the session show it.
    pub(super) fn show_time(&self, name: &str, text: &str) -> Option<String> {
        let mut reader = self.columns.iter().find(|column| column.name == name)?.reader.clone();
        let mut buffer = String::new();
        let text = reader.spell(Field { text, form: FieldForm::Quoted }, &mut buffer).ok()??;
        LocalClock::new(self.rules.zone).show(text)
    }

    /// Appends a record as the row with this number, from 1; returns the number of its lines.
    #[inline]
    pub(super) fn encode(
        &mut self,
        record: &Record,
        row: u64,
        names: &[String],
        out: &mut Vec<u8>,
    ) -> anyhow::Result<usize> {
        self.check_fields(record, names)?;
        let start = out.len();
        while !self.write_fields(record, row, out)? {
            out.truncate(start);
            self.survey()?;
            self.settle_doubts()?;
        }
        Ok(memchr::memchr_iter(b'\n', out.split_at(start).1).count())
    }

    /// Appends the first line of a CSV text if it needs no rewriting, and returns its length.
    #[inline]
    pub(super) fn encode_clean_line(&self, text: &[u8], out: &mut Vec<u8>) -> Option<usize> {
        if !self.copies_fields {
            return None;
        }
        let start = out.len();
        let length = copy_clean_line(text, self.columns.iter().map(|column| &column.reader), out);
        if length.is_none() {
            out.truncate(start);
        }
        length
    }

    /// Returns false at an ambiguous value.
    fn write_fields(
        &mut self,
        record: &Record,
        row: u64,
        out: &mut Vec<u8>,
    ) -> anyhow::Result<bool> {
        for column in &mut self.columns {
            let field = field_of(record, column.field, column.folder.as_ref());
            match column.reader.spell(field, &mut self.rewritten) {
                Ok(None) => {}
                Ok(Some(text)) => {
                    if let Some(part) =
                        column.reader.dropped.filter(|part| part.is_in(text.trim_ascii()))
                    {
                        column.reader.dropped = None;
                        column.warn_of_loss(&self.file, record.line, text, part);
                    }
                    let exact = column.with_offset(&self.file, record.line, row, text);
                    write_value(exact.as_deref().unwrap_or(text), out);
                }
                Err(ValueFault::Ambiguous(_)) => {
                    column.doubt = Some((record.line, field.text.to_owned()));
                    return Ok(false);
                }
                Err(fault) => {
                    return Err(column.error(&self.file, record.line, field.text, &fault));
                }
            }
            out.push(b',');
        }
        out.pop();
        out.push(b'\n');
        Ok(true)
    }

    pub(super) fn has_times(&self) -> bool {
        self.columns.iter().any(|column| column.reader.kind == ValueKind::Time)
    }

    /// Lists what was detected.
    pub(super) fn describe(&self) -> Vec<String> {
        let mut spellings = std::collections::BTreeMap::<&str, Vec<&str>>::new();
        for EncodedColumn { name, reader, field, folder, .. } in &self.columns {
            if reader.time.has_ranges {
                spellings.entry("the starts of ranges").or_default().push(name);
            }
            if field.is_none() && folder.is_some() {
                spellings.entry("the folder's value").or_default().push(name);
            }
            let spelling = match reader.kind {
                ValueKind::Time => reader.time.unit.decided.map(Alternative::describe).or(reader
                    .time
                    .order
                    .decided
                    .map(Alternative::describe)),
                ValueKind::Fraction => reader.number.mark.decided.map(Alternative::describe),
                _ => None,
            };
            if let Some(spelling) = spelling {
                spellings.entry(spelling).or_default().push(name);
            }
        }
        let spellings = spellings.iter().map(|(spelling, names)| match names.len() {
            1 | 2 => format!("{spelling} in {}", names.join(" and ")),
            count => format!("{spelling} in {count} columns"),
        });
        self.file.describe().into_iter().chain(spellings).collect()
    }
}

impl EncodedColumn {
    fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
            && match self.reader.kind {
                ValueKind::Time => {
                    if self.doubt.as_ref().is_some_and(|(_, text)| is_number(text)) {
                        self.reader.time.unit.decided.is_none()
                    } else {
                        self.reader.time.order.decided.is_none()
                    }
                }
                _ => self.reader.number.mark.decided.is_none(),
            }
    }

    fn error(&self, file: &InputFile, line: u64, text: &str, fault: &ValueFault) -> anyhow::Error {
        let reason = match fault {
            ValueFault::Ambiguous(reason) => *reason,
            ValueFault::Invalid(reason) => reason.as_str(),
        };
        anyhow!("{} {line}, column {}: {} {reason}", file.unit(), self.name, excerpt(text))
    }
}

#[inline]
fn field_of<'a>(
    record: &'a Record,
    field: Option<usize>,
    folder: Option<&'a FolderValue>,
) -> Field<'a> {
    match (field, folder) {
        (None, Some(folder)) => folder.field(),
        _ => record.field(field.unwrap_or(record.width())),
    }
}

/// Returns true for the row numbers of a data frame.
pub(super) fn is_index(file: &InputFile, name: &str, field: usize) -> bool {
    name == PANDAS_INDEX
        || (field == 0 && file.layout.as_ref().is_some_and(|layout| layout.has_index))
}

fn unanimous<T: PartialEq>(mut votes: impl Iterator<Item = T>) -> Option<T> {
    votes.next().filter(|first| votes.all(|vote| vote == *first))
}

fn write_value(text: &str, out: &mut Vec<u8>) {
    if !text.is_empty() && !text.bytes().any(|byte| QUOTED_BYTES.contains(&byte)) {
        return out.extend_from_slice(text.as_bytes());
    }
    for part in text.split('"') {
        out.push(b'"');
        out.extend_from_slice(part.as_bytes());
        out.push(b'"');
    }
}
