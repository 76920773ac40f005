//! Turns the records of one file into rows of `COPY … (FORMAT csv)`, and decides the spelling of each column.
//!
//! The first records usually decide. Only an ambiguous value makes it read ahead, up to the end of the file.

use std::sync::Arc;

use anyhow::{anyhow, bail};
use hypertide_sql::functions::quote_identifier;

use super::{
    clean_line::{QUOTED_BYTES, copy_clean_line},
    file::InputFile,
    input::record::{Field, FieldForm, Record, excerpt},
    options::{FileFormat, ReadOptions},
    table::LoadTable,
    values::{
        Reading, ValueKind, ValueReader,
        choice::{Alternative, ValueFault},
        time::DayOrder,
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
            rewritten: String::new(),
        };
        encoder.match_fields(file.names(&*file.records(file.source.preview()?)?))?;
        if file.format == FileFormat::Jsonl {
            for column in rules.table.columns.iter().filter(|column| !column.has_default) {
                encoder.add_column(&column.name, &column.kind, None);
            }
        }
        encoder.survey()?;
        encoder.is_sealed = true;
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

    fn add_column(&mut self, name: &str, kind: &ValueKind, field: Option<usize>) {
        let reader = ValueReader::new(kind.clone(), &self.rules.options, self.file.expects_point());
        self.columns.push(EncodedColumn { name: name.to_owned(), field, reader, doubt: None });
    }

    fn match_fields(&mut self, names: &[String]) -> anyhow::Result<()> {
        let rules = Arc::clone(&self.rules);
        let table = &rules.table;
        for (field, name) in names.iter().enumerate().skip(self.matched_fields) {
            let column = table.position(name).and_then(|position| table.columns.get(position));
            let column = match column {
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
                None => self.add_column(&column.name, &column.kind, Some(field)),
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
                let field = column.field_of(record);
                match column.reader.read(field, &mut self.rewritten) {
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
            let mark =
                unanimous(columns.iter().filter_map(|column| column.reader.number.mark.decided));
            for column in columns.into_iter().filter(|column| column.is_in_doubt()) {
                column.reader.time.order.prefer(order);
                column.reader.number.mark.prefer(mark);
            }
        }
    }

    /// Refuses what is still ambiguous, except for dates with slashes, which get a warning.
    pub(super) fn settle_doubts(&mut self) -> anyhow::Result<()> {
        for column in &mut self.columns {
            let was_in_doubt = column.is_in_doubt();
            let Some((line, text)) = column.doubt.take() else { continue };
            let has_slashes = text
                .split(' ')
                .any(|word| word.starts_with(char::is_numeric) && word.contains('/'));
            if was_in_doubt && has_slashes {
                column.reader.time.order.prefer(Some(self.rules.usual_order));
            }
            let read = column
                .reader
                .read(Field { text: &text, form: FieldForm::Quoted }, &mut self.rewritten);
            read.map_err(|fault| column.error(&self.file, line, &text, &fault))?;
            if was_in_doubt {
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

    /// Appends a record as a row; returns the number of its lines.
    #[inline]
    pub(super) fn encode(
        &mut self,
        record: &Record,
        names: &[String],
        out: &mut Vec<u8>,
    ) -> anyhow::Result<usize> {
        self.check_fields(record, names)?;
        let start = out.len();
        while !self.write_fields(record, out)? {
            out.truncate(start);
            self.survey()?;
            self.settle_doubts()?;
        }
        Ok(memchr::memchr_iter(b'\n', out.split_at(start).1).count())
    }

    /// Appends the first line of a CSV text if it needs no rewriting, and returns its length.
    #[inline]
    pub(super) fn encode_clean_line(&self, text: &[u8], out: &mut Vec<u8>) -> Option<usize> {
        self.file.layout.as_ref().filter(|layout| layout.names.len() == self.columns.len())?;
        let start = out.len();
        let length = copy_clean_line(text, self.columns.iter().map(|column| &column.reader), out);
        if length.is_none() {
            out.truncate(start);
        }
        length
    }

    /// Returns false at an ambiguous value.
    fn write_fields(&mut self, record: &Record, out: &mut Vec<u8>) -> anyhow::Result<bool> {
        for column in &mut self.columns {
            let field = column.field_of(record);
            match column.reader.read(field, &mut self.rewritten) {
                Ok(Reading::Null) => {}
                Ok(Reading::Unchanged) => write_value(field.text, out),
                Ok(Reading::Rewritten) => write_value(&self.rewritten, out),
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
        for EncodedColumn { name, reader, .. } in &self.columns {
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
    fn field_of<'a>(&self, record: &'a Record) -> Field<'a> {
        record.field(self.field.unwrap_or(record.width()))
    }

    fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
            && match self.reader.kind {
                ValueKind::Time => self.reader.time.order.decided.is_none(),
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

/// Returns true for the row numbers of a data frame.
pub(super) fn is_index(file: &InputFile, name: &str, field: usize) -> bool {
    name == "__index_level_0__"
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
