//! Options that replace what `load` would detect.

use super::{
    input::{
        compression::Compression,
        encoding::{FileEncoding, parse_encoding},
    },
    values::{
        number::DecimalMark,
        time::{DayOrder, TimeFormat},
    },
};

/// Format of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FileFormat {
    Csv,
    #[value(alias = "json", alias = "ndjson")]
    Jsonl,
    Parquet,
}

/// Options for reading the files.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct ReadOptions {
    /// The CSV has a line with the column names; titles above it are skipped [default: detected].
    #[arg(long)]
    pub(crate) header: bool,
    /// The first line is a row, even if it looks like column names.
    #[arg(long, conflicts_with = "header")]
    pub(crate) no_header: bool,
    /// Columns of the CSV, comma-separated [default: the header's, or all columns of the table].
    #[arg(long, value_delimiter = ',')]
    pub(crate) columns: Vec<String>,
    /// Columns of the file to leave out, by name or number, comma-separated.
    #[arg(long, value_delimiter = ',', value_name = "COLUMNS")]
    pub(crate) ignore_columns: Vec<String>,
    /// Lines to skip at the start of each CSV file.
    #[arg(long, value_name = "LINES", default_value_t = 0)]
    pub(crate) skip: u32,
    /// Lines to skip between the header and the rows, such as those of units [default: detected].
    #[arg(long, value_name = "LINES", conflicts_with = "no_header")]
    pub(crate) skip_after_header: Option<u32>,
    /// Lines to skip at the end of each CSV file, such as those of totals; empty ones do not count.
    #[arg(long, value_name = "LINES", default_value_t = 0)]
    pub(crate) skip_footer: u32,
    /// Format of the files [default: detected].
    #[arg(long)]
    pub(crate) format: Option<FileFormat>,
    /// Compression of the files [default: detected].
    #[arg(long)]
    pub(crate) compression: Option<Compression>,
    /// Encoding of the text, such as utf-8, latin1, cp850 or shift_jis [default: detected].
    #[arg(long, value_parser = parse_encoding)]
    pub(crate) encoding: Option<FileEncoding>,
    /// Character between the fields, or `tab` [default: detected].
    #[arg(long, value_name = "CHAR", value_parser = parse_delimiter)]
    pub(crate) delimiter: Option<u8>,
    /// Quotes are ordinary characters.
    #[arg(long)]
    pub(crate) no_quotes: bool,
    /// Another spelling of NULL, in all columns; can be repeated.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub(crate) null: Vec<String>,
    /// Decimal mark of numbers [default: detected for each column].
    #[arg(long, value_name = "MARK")]
    pub(crate) decimal_mark: Option<DecimalMark>,
    /// Order of day, month and year in dates such as 03/04/2026 [default: detected for each column].
    #[arg(long, value_name = "ORDER")]
    pub(crate) date_order: Option<DayOrder>,
    /// Spelling of times: epoch-s, epoch-ms, epoch-us, epoch-ns, excel, sql, or a pattern such as '%d%m%Y %H%M'
    /// [default: detected for each column].
    #[arg(long, value_name = "FORMAT")]
    pub(crate) time_format: Option<TimeFormat>,
    /// Time zone of times without an offset, such as Europe/Berlin or +01:00 [default: that of the database].
    #[arg(long, alias = "timezone", env = "PGTZ", value_name = "ZONE", allow_hyphen_values = true)]
    pub(crate) time_zone: Option<String>,
}

impl ReadOptions {
    /// Returns true if the field with this name and position, from 0, is to be left out.
    pub(super) fn ignores(&self, name: &str, position: usize) -> bool {
        let means =
            |word: &String| word.eq_ignore_ascii_case(name) || word.parse() == Ok(position + 1);
        self.ignore_columns.iter().any(means)
    }

    /// Returns an option that was given and has a meaning only for CSV.
    pub(super) fn csv_option(&self) -> Option<&'static str> {
        let options = [
            ("--columns", !self.columns.is_empty()),
            ("--skip", self.skip > 0),
            ("--skip-after-header", self.skip_after_header.is_some()),
            ("--skip-footer", self.skip_footer > 0),
            ("--delimiter", self.delimiter.is_some()),
            ("--no-quotes", self.no_quotes),
        ];
        options.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
    }
}

pub(super) fn parse_delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected `tab`, or one ASCII character other than a quote".to_owned()),
    }
}
