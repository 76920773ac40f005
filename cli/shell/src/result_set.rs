//! The rows of a result as text. A large result lies in a temporary file.
//!
//! Nothing is printed before the last row: columns are as wide as their widest value, and a failed query prints no rows.

use std::io::{BufReader, BufWriter, Read, Seek, Write};

use anyhow::Context;
use tempfile::SpooledTempFile;

/// Size above which the rows go to a file.
const MEMORY_BYTES_MAX: usize = 8 << 20;
/// Stands in place of the length of a value.
const NULL_LENGTH: u32 = u32::MAX;
const SPILL_FAILED: &str = "keep a large result in the temporary directory (TMPDIR)";

/// A column of a result.
#[derive(Clone, Debug, Default)]
pub(super) struct ResultColumn {
    pub(super) name: String,
    /// True if it is aligned to the right.
    pub(super) is_numeric: bool,
    /// True if JSON has its values without quotes.
    pub(super) is_json_literal: bool,
}

/// A table to print. All rows are pushed before any is read.
#[derive(Debug)]
pub(super) struct ResultSet {
    pub(super) title: Option<String>,
    pub(super) columns: Vec<ResultColumn>,
    /// Lines in place of the number of rows.
    pub(super) footers: Option<Vec<String>>,
    pub(super) row_count: u64,
    /// Each value after its length.
    values: BufWriter<SpooledTempFile>,
}

impl ResultSet {
    pub(super) fn new(columns: Vec<ResultColumn>) -> Self {
        let values = BufWriter::new(SpooledTempFile::new(MEMORY_BYTES_MAX));
        Self { title: None, columns, footers: None, row_count: 0, values }
    }

    /// Appends a row with a value for each column.
    pub(super) fn push<'a>(
        &mut self,
        row: impl Iterator<Item = Option<&'a [u8]>>,
    ) -> anyhow::Result<()> {
        for value in row {
            let length = value.map_or(Ok(NULL_LENGTH), |value| value.len().try_into())?;
            self.values.write_all(&length.to_le_bytes()).context(SPILL_FAILED)?;
            self.values.write_all(value.unwrap_or_default()).context(SPILL_FAILED)?;
        }
        self.row_count += 1;
        Ok(())
    }

    /// Reads all rows from the first one on.
    pub(super) fn for_each(
        &mut self,
        mut visit: impl FnMut(&[Option<String>]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.values.rewind().context(SPILL_FAILED)?;
        let mut values = BufReader::new(self.values.get_mut());
        let mut row = vec![None; self.columns.len()];
        for _ in 0..self.row_count {
            for value in &mut row {
                *value = read_value(&mut values)?;
            }
            visit(&row)?;
        }
        Ok(())
    }

    /// Returns the rows of a small result; NULL is empty.
    pub(super) fn into_rows(mut self) -> anyhow::Result<Vec<Vec<String>>> {
        let mut rows = Vec::new();
        self.for_each(|row| {
            rows.push(row.iter().cloned().map(Option::unwrap_or_default).collect());
            Ok(())
        })?;
        Ok(rows)
    }
}

fn read_value(values: &mut impl Read) -> anyhow::Result<Option<String>> {
    let mut length = [0; 4];
    values.read_exact(&mut length)?;
    let mut value = match u32::from_le_bytes(length) {
        NULL_LENGTH => return Ok(None),
        length => vec![0; length as usize],
    };
    values.read_exact(&mut value)?;
    String::from_utf8(value).map(Some).context("the shell prints only text in client_encoding UTF8")
}
