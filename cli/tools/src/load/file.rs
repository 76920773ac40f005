//! A file whose compression, format and encoding are known.

use std::{io::Read, sync::Arc};

use anyhow::bail;
use encoding_rs::UTF_8;
use percent_encoding::percent_decode_str;

use super::{
    csv_layout::CsvLayout,
    input::{
        compression::{Compression, unzip},
        csv_records::CsvRecords,
        encoding::{FileEncoding, KnownEncoding, Utf8Reader, encoding_of_head},
        footer::FooterCutter,
        json_records::{JsonRecords, starts_like_json},
        parquet_records::ParquetRecords,
        record::{Field, FieldForm, Record, RecordReader},
        source::{ByteReader, Source},
    },
    options::{FileFormat, ReadOptions},
    time_fields::TimeFields,
};

/// Bytes by which a format is recognized.
const SIGNATURE_BYTES: u64 = 1024;

/// Files that cannot be loaded: the position and the bytes of their signature, and the message.
const REFUSED: [(usize, &[u8], &str); 8] = [
    (0, b"\xd0\xcf\x11\xe0", "this is an Excel workbook; save it as CSV"),
    (0, b"\xff\xfe\0\0", "the encoding is UTF-32; save the file as UTF-8"),
    (0, b"\0\0\xfe\xff", "the encoding is UTF-32; save the file as UTF-8"),
    (0, b"PGDMP\x01", "this is a dump of PostgreSQL; use pg_restore"),
    (0, b"SQLite format 3\0", "this is a database of SQLite; export its table as CSV"),
    (0, b"ARROW1\0", "this is an Arrow file; save it as Parquet"),
    (257, b"ustar\0", "this is a tar archive; unpack it, and name the files to load"),
    (257, b"ustar  \0", "this is a tar archive; unpack it, and name the files to load"),
];

pub(super) struct InputFile {
    pub(super) source: Source,
    pub(super) format: FileFormat,
    compression: Compression,
    pub(super) encoding: KnownEncoding,
    /// For CSV, once it is detected.
    pub(super) layout: Option<CsvLayout>,
    pub(super) time_fields: Option<TimeFields>,
    /// True for a long stream, also if a resumed load has copied it to a file.
    pub(super) was_stream: bool,
    footer_lines: u32,
}

/// A folder such as `site=north`, whose name has the value of a column for all rows below it.
#[derive(Clone)]
pub(super) struct FolderValue {
    pub(super) name: String,
    text: String,
}

impl FolderValue {
    pub(super) fn field(&self) -> Field<'_> {
        match self.text.as_str() {
            "__HIVE_DEFAULT_PARTITION__" | "NULL" => Field { text: "", form: FieldForm::Null },
            text => Field { text, form: FieldForm::Quoted },
        }
    }
}

impl InputFile {
    /// Recognizes a file by its first bytes.
    pub(super) fn identify(mut source: Source, options: &ReadOptions) -> anyhow::Result<Self> {
        let head = read_head(&source, source.preview()?)?;
        let compression = options.compression.unwrap_or_else(|| Compression::detect(&head));
        if compression == Compression::Zip {
            source = unzip(source)?;
        }
        let head = read_head(&source, compression.decompress(source.preview()?)?)?;
        let has =
            |at: usize, bytes: &[u8]| head.get(at..).is_some_and(|rest| rest.starts_with(bytes));
        if let Some((.., message)) = REFUSED.iter().find(|(at, bytes, _)| has(*at, bytes)) {
            bail!(*message);
        }
        let encoding = encoding_of_head(&head).map(FileEncoding::Web).or(options.encoding);
        let text = encoding.map_or(UTF_8, FileEncoding::for_ascii).decode(&head).0;
        let format = match options.format {
            Some(format) => format,
            None if has(0, b"PAR1") && text.contains(['\0', '\u{15}']) => FileFormat::Parquet,
            None if starts_like_json(&text) => FileFormat::Jsonl,
            None if is_binary(&text, options) => bail!("this is neither text nor Parquet"),
            None => FileFormat::Csv,
        };
        if let Some(option) = options.csv_option().filter(|_| format != FileFormat::Csv) {
            bail!("{option} applies only to CSV; if this is CSV, pass --format csv");
        }
        if format == FileFormat::Parquet {
            source = match compression {
                Compression::None | Compression::Zip => source.into_seekable()?,
                _ => Source::spool(&source.name, compression.decompress(source.read_all()?)?)?,
            };
        }
        let encoding = Arc::new(encoding.map(Into::into).unwrap_or_default());
        let footer_lines = options.skip_footer;
        Ok(Self {
            source,
            format,
            compression,
            encoding,
            layout: None,
            time_fields: None,
            was_stream: false,
            footer_lines,
        })
    }

    /// Returns the values in the file's path as it was given, but for those of `--ignore-columns`.
    pub(super) fn folder_values(&self, options: &ReadOptions) -> anyhow::Result<Vec<FolderValue>> {
        let (folders, _) = self.source.name.rsplit_once('/').unwrap_or_default();
        let decode = |text| percent_decode_str(text).decode_utf8().map(String::from);
        let mut values: Vec<FolderValue> = Vec::new();
        for (name, text) in folders.split('/').filter_map(|folder| folder.split_once('=')) {
            let name = decode(name)?;
            values.retain(|outer| outer.name != name);
            if !name.is_empty()
                && !options.ignore_columns.iter().any(|word| word.eq_ignore_ascii_case(&name))
            {
                values.push(FolderValue { name, text: decode(text)? });
            }
        }
        Ok(values)
    }

    /// Returns the name of the column for a field with this heading.
    pub(super) fn column_name<'a>(&'a self, field: usize, heading: &'a str) -> &'a str {
        self.time_fields
            .as_ref()
            .filter(|time| time.last == field)
            .map_or(heading, |time| time.column.as_str())
    }

    /// Returns the name of the column whose time begins with a field.
    pub(super) fn joined_column(&self, field: usize) -> Option<&str> {
        self.time_fields
            .as_ref()
            .filter(|time| time.leading.contains(&field))
            .map(|time| time.column.as_str())
    }

    /// Returns the fields of the time, if it has several.
    #[inline]
    pub(super) fn joined_time(&self) -> Option<&TimeFields> {
        self.time_fields.as_ref().filter(|time| !time.leading.is_empty())
    }

    /// Returns the text in the bytes of the source.
    pub(super) fn text(&self, bytes: ByteReader) -> anyhow::Result<ByteReader> {
        let bytes = self.compression.decompress(bytes)?;
        let text: ByteReader = Box::new(Utf8Reader::new(bytes, Arc::clone(&self.encoding)));
        Ok(if self.footer_lines == 0 {
            text
        } else {
            Box::new(FooterCutter::new(text, self.footer_lines))
        })
    }

    /// Returns the rows in the bytes of the source, without titles and header.
    pub(super) fn records(&self, bytes: ByteReader) -> anyhow::Result<Box<dyn RecordReader>> {
        Ok(match self.format {
            FileFormat::Parquet => Box::new(ParquetRecords::open(self.source.file()?)?),
            FileFormat::Jsonl => Box::new(JsonRecords::new(self.text(bytes)?)),
            FileFormat::Csv => {
                let layout = self.layout.as_ref().expect("the layout is detected first");
                let mut records =
                    CsvRecords::new(self.text(bytes)?, layout.dialect, layout.first_line);
                if layout.has_header {
                    records.read(&mut Record::default())?;
                    records.skip_to(layout.unit_lines.end);
                }
                Box::new(records)
            }
        })
    }

    /// Shows the rows, or the first ones of a stream, to `visit` until it returns false. It also gets the names of the fields.
    pub(super) fn preview(
        &self,
        mut visit: impl FnMut(&Record, &[String]) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let mut records = self.records(self.source.preview()?)?;
        let mut record = Record::default();
        loop {
            match self.read_row(&mut *records, &mut record) {
                Ok(true) if visit(&record, self.names(&*records))? => {}
                Ok(_) => return Ok(()),
                // The load meets a real error again.
                Err(error) if self.source.is_stream() && error.is::<std::io::Error>() => {
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the next row; returns false at the end.
    #[inline]
    pub(super) fn read_row(
        &self,
        records: &mut dyn RecordReader,
        record: &mut Record,
    ) -> anyhow::Result<bool> {
        while records.read(record)? {
            if !self.layout.as_ref().is_some_and(|layout| layout.is_blank(record)) {
                if let Some(time) = self.joined_time()
                    && self.layout.as_ref().is_none_or(|layout| layout.fits(record))
                {
                    time.join(record, self.unit())?;
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn names<'a>(&'a self, records: &'a dyn RecordReader) -> &'a [String] {
        self.layout.as_ref().map_or_else(|| records.names(), |layout| &layout.names)
    }

    /// Returns true unless the file has a delimiter that goes with decimal commas.
    pub(super) fn expects_point(&self) -> bool {
        self.layout.as_ref().is_none_or(|layout| layout.dialect.delimiter == b',')
    }

    /// Returns the word for the number of a record.
    pub(super) fn unit(&self) -> &'static str {
        if self.format == FileFormat::Parquet { "row" } else { "line" }
    }

    /// Lists what was detected.
    pub(super) fn describe(&self) -> Vec<String> {
        let encoding = self.encoding.get().map_or("UTF-8", |encoding| encoding.name());
        let mut facts = match self.format {
            FileFormat::Csv => vec!["CSV", encoding],
            FileFormat::Jsonl => vec!["JSON", encoding],
            FileFormat::Parquet => vec!["Parquet"],
        };
        facts.extend((self.compression != Compression::None).then(|| self.compression.name()));
        facts
            .into_iter()
            .map(str::to_owned)
            .chain(self.layout.iter().map(CsvLayout::describe))
            .collect()
    }
}

fn read_head(source: &Source, bytes: ByteReader) -> anyhow::Result<Vec<u8>> {
    let mut head = Vec::new();
    match bytes.take(SIGNATURE_BYTES).read_to_end(&mut head) {
        Err(error) if !source.is_stream() || head.is_empty() => Err(error.into()),
        Ok(_) | Err(_) => Ok(head),
    }
}

fn is_binary(text: &str, options: &ReadOptions) -> bool {
    let is_odd = |byte: &u8| matches!(byte, 0..=8 | 14..=26) && Some(*byte) != options.delimiter;
    text.bytes().filter(is_odd).count() > 4 + text.len() / 50
}
