//! Result of a statement, as returned to the client.

use arrow::datatypes::SchemaRef;
use datafusion::execution::SendableRecordBatchStream;
use hypertide_runtime::Error;

use crate::dml::copy::from::CopyIn;

/// Result of a statement.
pub enum Reply {
    /// Rows. The row count is appended to the tag after the last one.
    Rows {
        /// Columns.
        schema: SchemaRef,
        /// Batches.
        stream: SendableRecordBatchStream,
        /// Command tag: `SELECT`, `INSERT 0`, `SHOW` or `EXPLAIN`.
        tag: &'static str,
        /// True if the row count follows the tag.
        counted: bool,
    },
    /// Command tag of a statement without a result set, such as `CREATE TABLE` or `INSERT 0 5`.
    Done(String),
    /// The text held no statement.
    Empty,
    /// COPY FROM STDIN: the client sends rows next.
    CopyIn(Box<CopyIn>),
    /// COPY TO STDOUT: rows in one of COPY's formats.
    CopyOut {
        /// Number of columns.
        columns: usize,
        /// The rows.
        rows: CopyOut,
    },
}

/// Rows of a COPY TO STDOUT.
pub enum CopyOut {
    /// Formatted text lines, ready to send.
    Lines {
        /// Optional header line.
        header: Option<Vec<u8>>,
        /// Rows.
        rows: futures::stream::BoxStream<'static, Result<CopyLines, Error>>,
    },
    /// Rows to be sent as binary tuples.
    Binary(SendableRecordBatchStream),
    /// A Parquet file. The last piece has the whole footer, from which `hypertide export` reads the number of rows.
    Parquet(futures::stream::BoxStream<'static, Result<ParquetPiece, Error>>),
}

/// One step in the encoding of a Parquet file.
#[derive(Debug)]
pub struct ParquetPiece {
    /// The next bytes of the file; empty while a row group fills.
    pub bytes: Vec<u8>,
    /// Number of rows that the encoder took in this step.
    pub rows: usize,
}

/// Formatted lines of a COPY in text format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyLines {
    /// Lines, including their line ends.
    pub text: Vec<u8>,
    /// End offset of each row; needed because a value may itself contain line ends.
    pub ends: Vec<usize>,
}

impl CopyLines {
    /// Returns each row with its line end.
    pub fn rows(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| self.text.get(start..*end).unwrap_or_default())
    }
}

impl std::fmt::Debug for CopyOut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Lines { .. } => "Lines",
            Self::Binary(_) => "Binary",
            Self::Parquet(_) => "Parquet",
        })
    }
}

impl std::fmt::Debug for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Rows { .. } => "Rows",
            Self::Done(_) => "Done",
            Self::Empty => "Empty",
            Self::CopyIn(_) => "CopyIn",
            Self::CopyOut { .. } => "CopyOut",
        })
    }
}
