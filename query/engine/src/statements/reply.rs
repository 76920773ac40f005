//! Result of a statement, as returned to the client.

use std::task::Poll;

use arrow::{datatypes::SchemaRef, record_batch::RecordBatch};
use datafusion::{
    execution::SendableRecordBatchStream, physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::{Stream, StreamExt, TryStreamExt};
use hypertide_runtime::{Error, backends::statement_log::StatementRun};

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

impl Reply {
    /// Lets a run last until the last row, and count the rows. That of a COPY FROM waits in `copying`.
    pub(super) fn counted_in(
        self,
        mut run: StatementRun,
        copying: &mut Option<StatementRun>,
    ) -> Self {
        let count_batches = |stream: SendableRecordBatchStream, run| -> SendableRecordBatchStream {
            let schema = stream.schema();
            Box::pin(RecordBatchStreamAdapter::new(
                schema,
                count_rows(stream.err_into().boxed(), run, RecordBatch::num_rows).err_into(),
            ))
        };
        match self {
            Self::Rows { schema, stream, tag, counted } => {
                return Self::Rows { schema, stream: count_batches(stream, run), tag, counted };
            }
            Self::CopyOut { columns, rows } => {
                let rows = match rows {
                    CopyOut::Lines { header, rows } => CopyOut::Lines {
                        header,
                        rows: count_rows(rows, run, |own| own.rows().count()).boxed(),
                    },
                    CopyOut::Binary(rows) => CopyOut::Binary(count_batches(rows, run)),
                    CopyOut::Parquet(rows) => {
                        CopyOut::Parquet(count_rows(rows, run, |own| own.rows).boxed())
                    }
                };
                return Self::CopyOut { columns, rows };
            }
            Self::Done(ref tag) => {
                run.rows =
                    Some(tag.rsplit_once(' ').and_then(|(_, rows)| rows.parse().ok()).unwrap_or(0))
            }
            Self::CopyIn(_) => *copying = Some(run),
            Self::Empty => {}
        }
        self
    }
}

/// A client may leave rows unread, so the run counts as a success unless it ends while it waits for some.
fn count_rows<T>(
    mut rows: futures::stream::BoxStream<'static, Result<T, Error>>,
    run: StatementRun,
    count: fn(&T) -> usize,
) -> impl Stream<Item = Result<T, Error>> {
    let (mut open, mut sum) = (Some(run), 0);
    futures::stream::poll_fn(move |context| {
        let next = rows.poll_next_unpin(context);
        let Some(run) = &mut open else { return next };
        match &next {
            Poll::Pending => run.rows = None,
            Poll::Ready(Some(Ok(some))) => {
                sum += count(some) as u64;
                run.rows = Some(sum);
            }
            Poll::Ready(Some(Err(error))) => {
                run.fail(error);
                open = None;
            }
            Poll::Ready(None) => {
                run.rows = Some(sum);
                open = None;
            }
        }
        next
    })
}
