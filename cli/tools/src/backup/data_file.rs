//! Data files of a backup: an Arrow IPC stream in one zstd frame.
//!
//! A file has a limit in rows and in bytes before compression. Its checksum covers the bytes on disk; the zstd frame
//! has another one for its content.

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use arrow::{
    array::RecordBatch,
    datatypes::{Schema, SchemaRef},
    ipc::{reader::StreamReader, writer::StreamWriter},
};
use hypertide_proto::schema::ColumnType;
use hypertide_storage::batch::bytes_of;
use xxhash_rust::xxh3::Xxh3;

use super::{
    content::Content,
    manifest::{Column, DataFile, Stored, hex},
};

/// Rows after which a new file begins. A file is restored as one statement.
const ROWS_MAX: u64 = 256 << 10;
/// Bytes before compression after which a new file begins.
const BYTES_MAX: usize = 64 << 20;
/// Compression level of zstd, at which it is still faster than rows arrive.
const LEVEL: i32 = 3;
/// Bytes read at once to compute a checksum.
const PIECE_BYTES: usize = 256 << 10;

/// Converts the columns of a schema for the manifest.
pub(super) fn columns(schema: &Schema) -> anyhow::Result<Vec<Column>> {
    let column = |field: &arrow::datatypes::FieldRef| {
        let (name, data_type) = (field.name().clone(), field.data_type());
        let column_type = ColumnType::of_field(field)
            .with_context(|| format!("column \"{name}\" has no SQL type: {data_type}"))?;
        Ok(Column { name, column_type: column_type.without_enum().to_string() })
    };
    schema.fields().iter().map(column).collect()
}

/// Writes one part of a table to as many files as it needs.
pub(super) struct Writer {
    schema: SchemaRef,
    /// The backup's directory, and the prefix of the files' paths in it; `None` to only count and hash the rows.
    place: Option<(PathBuf, String)>,
    open: Option<Open>,
    done: Written,
}

/// Content of the written rows, and their files.
#[derive(Clone, Debug, Default)]
pub(super) struct Written {
    pub(super) content: Content,
    pub(super) files: Vec<DataFile>,
}

struct Open {
    path: String,
    rows: u64,
    bytes: usize,
    stream: StreamWriter<zstd::Encoder<'static, Summed<BufWriter<File>>>>,
}

impl Writer {
    pub(super) fn new(schema: SchemaRef, place: Option<(PathBuf, String)>) -> Self {
        Self { schema, place, open: None, done: Written::default() }
    }

    /// Adds rows.
    pub(super) fn add(&mut self, batch: &RecordBatch) -> anyhow::Result<()> {
        if batch.num_rows() == 0 {
            return Ok(());
        }
        self.done.content.add(batch)?;
        let Some((dir, prefix)) = &self.place else { return Ok(()) };
        let open = match self.open.take() {
            Some(open) => self.open.insert(open),
            None => {
                let path = format!("{prefix}-{:03}.arrow.zst", self.done.files.len() + 1);
                self.open.insert(Open::create(dir, path, &self.schema)?)
            }
        };
        open.rows += batch.num_rows() as u64;
        open.bytes += bytes_of(batch);
        open.stream.write(batch)?;
        if open.rows >= ROWS_MAX || open.bytes >= BYTES_MAX {
            self.close()?;
        }
        Ok(())
    }

    /// Finishes the open file.
    fn close(&mut self) -> anyhow::Result<()> {
        if let Some(open) = self.open.take() {
            self.done.files.push(open.finish()?);
        }
        Ok(())
    }

    /// Finishes the last file. All files are then durable on disk.
    pub(super) fn finish(mut self) -> anyhow::Result<Written> {
        self.close()?;
        Ok(self.done)
    }
}

impl Open {
    fn create(dir: &Path, path: String, schema: &Schema) -> anyhow::Result<Self> {
        let file = File::create(dir.join(&path)).with_context(|| format!("create {path}"))?;
        let summed = Summed { inner: BufWriter::new(file), sum: Xxh3::new(), bytes: 0 };
        let mut encoder = zstd::Encoder::new(summed, LEVEL)?;
        encoder.include_checksum(true)?;
        let stream = StreamWriter::try_new(encoder, schema)?;
        Ok(Self { path, rows: 0, bytes: 0, stream })
    }

    fn finish(self) -> anyhow::Result<DataFile> {
        let Self { path, rows, stream, .. } = self;
        let mut summed = stream.into_inner()?.finish()?;
        summed.flush()?;
        summed.inner.get_ref().sync_all().with_context(|| format!("write {path}"))?;
        let checksum = hex(summed.sum.digest128());
        Ok(DataFile { file: Stored { path, bytes: summed.bytes, checksum }, rows })
    }
}

/// Writer that counts and hashes the bytes it forwards.
struct Summed<W> {
    inner: W,
    sum: Xxh3,
    bytes: u64,
}

impl<W: Write> Write for Summed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.sum.update(bytes.get(..written).unwrap_or(bytes));
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Compares the size and checksum of a file with the manifest.
pub(super) fn check_bytes(dir: &Path, stored: &Stored) -> anyhow::Result<()> {
    let mut file = File::open(dir.join(&stored.path)).context("cannot open the file")?;
    let (mut sum, mut bytes, mut piece) = (Xxh3::new(), 0, vec![0; PIECE_BYTES]);
    loop {
        let read = file.read(&mut piece).context("cannot read the file")?;
        if read == 0 {
            break;
        }
        sum.update(piece.get(..read).unwrap_or_default());
        bytes += read as u64;
    }
    if bytes != stored.bytes {
        bail!("found {bytes} bytes, expected {}", stored.bytes);
    }
    let checksum = hex(sum.digest128());
    if checksum != stored.checksum {
        bail!("found checksum {checksum}, expected {}", stored.checksum);
    }
    Ok(())
}

/// Iterator over the rows of a file.
pub(super) type Rows = StreamReader<BufReader<zstd::Decoder<'static, BufReader<File>>>>;

/// Opens a file to read its rows.
pub(super) fn open(dir: &Path, path: &str) -> anyhow::Result<Rows> {
    let file = File::open(dir.join(path)).with_context(|| format!("open {path}"))?;
    let decoder = zstd::Decoder::new(file).with_context(|| format!("open {path}"))?;
    let rows = StreamReader::try_new(BufReader::new(decoder), None);
    rows.with_context(|| format!("{path} is not an Arrow stream"))
}

/// Reads a file whose checksum was verified; fails if its columns differ from `expected`.
pub(super) fn read(dir: &Path, file: &DataFile, expected: &[Column]) -> anyhow::Result<Content> {
    let rows = open(dir, &file.file.path)?;
    if columns(&rows.schema())? != expected {
        bail!("its columns differ from those of the table");
    }
    let mut content = Content::default();
    for batch in rows {
        content.add(&batch.context("cannot read the rows")?)?;
    }
    if content.rows != file.rows {
        bail!("found {} rows, expected {}", content.rows, file.rows);
    }
    Ok(content)
}
