//! Bytes to load: a file, which can be read again, or a stream, of which only the start can.

use std::{
    fs::File,
    io::{self, Cursor, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Mutex,
        mpsc::{self, Receiver, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use bytes::Bytes;

use super::compression::Compression;

/// Start of a stream that is kept for detection.
const HEAD_BYTES: usize = 4 << 20;
/// Size of one read from a stream, and the number of those that wait.
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_AHEAD: usize = 16;

/// A reader of any kind.
pub(crate) type ByteReader = Box<dyn Read + Send>;

/// A file or a stream, with its name for messages.
pub(crate) struct Source {
    pub(crate) name: String,
    /// Size in bytes, if known.
    pub(crate) size: Option<u64>,
    content: SourceContent,
}

enum SourceContent {
    Path(PathBuf),
    TemporaryFile(File),
    /// A stream that ended within [`HEAD_BYTES`].
    Memory(Bytes),
    Stream {
        head: Bytes,
        rest: Mutex<Option<StreamRest>>,
    },
}

impl Source {
    /// Opens a file, a pipe, or standard input for `-`. For `patience`, see [`Self::of_stream`].
    pub(crate) fn open(path: &Path, patience: Option<Duration>) -> anyhow::Result<Self> {
        if path == Path::new("-") {
            return Self::of_stream("standard input", Box::new(io::stdin()), patience);
        }
        let name = path.display().to_string();
        let file = File::open(path).with_context(|| format!("open {name}"))?;
        let metadata = file.metadata().with_context(|| format!("open {name}"))?;
        if metadata.is_dir() {
            bail!("{name} is a directory; name the files in it");
        }
        if !metadata.is_file() {
            return Self::of_stream(&name, Box::new(file), patience);
        }
        Ok(Self { name, size: Some(metadata.len()), content: SourceContent::Path(path.to_owned()) })
    }

    /// Reads the start of a stream. After its first line, it waits at most `patience` for more.
    pub(crate) fn of_stream(
        name: &str,
        stream: ByteReader,
        patience: Option<Duration>,
    ) -> anyhow::Result<Self> {
        let name = name.to_owned();
        let chunks = read_in_background(stream);
        let mut head = Vec::new();
        let mut deadline: Option<Instant> = None;
        while head.len() < HEAD_BYTES {
            let left = deadline.map(|end| end.saturating_duration_since(Instant::now()));
            match chunks.recv_timeout(left.unwrap_or(Duration::MAX)) {
                Ok(chunk) => head.extend(chunk.with_context(|| format!("read {name}"))?),
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => {
                    let size = Some(head.len() as u64);
                    return Ok(Self { name, size, content: SourceContent::Memory(head.into()) });
                }
            }
            let is_text = Compression::detect(&head) == Compression::None;
            if deadline.is_none() && is_text && head.contains(&b'\n') {
                deadline = patience.map(|patience| Instant::now() + patience);
            }
        }
        let rest = Mutex::new(Some(StreamRest { chunks, current: Cursor::default() }));
        Ok(Self { name, size: None, content: SourceContent::Stream { head: head.into(), rest } })
    }

    /// Copies bytes into a temporary file without a name.
    pub(crate) fn spool(name: &str, mut bytes: impl Read) -> anyhow::Result<Self> {
        let mut file = tempfile::tempfile().context("create a temporary file")?;
        let size = Some(io::copy(&mut bytes, &mut file).context("copy into a temporary file")?);
        Ok(Self { name: name.to_owned(), size, content: SourceContent::TemporaryFile(file) })
    }

    /// Returns the source in a form for which [`Self::file`] works.
    pub(crate) fn into_seekable(self) -> anyhow::Result<Self> {
        match self.content {
            SourceContent::Path(_) | SourceContent::TemporaryFile(_) => Ok(self),
            SourceContent::Memory(_) | SourceContent::Stream { .. } => {
                Self::spool(&self.name, self.read_all()?)
            }
        }
    }

    pub(crate) fn file(&self) -> io::Result<File> {
        match &self.content {
            SourceContent::Path(path) => File::open(path),
            SourceContent::TemporaryFile(file) => file.try_clone(),
            SourceContent::Memory(_) | SourceContent::Stream { .. } => {
                Err(io::ErrorKind::NotSeekable.into())
            }
        }
    }

    /// Returns true if a preview has only the start.
    pub(crate) fn is_stream(&self) -> bool {
        matches!(self.content, SourceContent::Stream { .. })
    }

    /// Reads from the start without using anything up. The preview of a stream ends with an error, so that nobody takes its
    /// last line for a whole one.
    pub(crate) fn preview(&self) -> io::Result<ByteReader> {
        Ok(match &self.content {
            SourceContent::Path(_) | SourceContent::TemporaryFile(_) => {
                Box::new(FileCursor { file: self.file()?, offset: 0 })
            }
            SourceContent::Memory(bytes) => Box::new(Cursor::new(bytes.clone())),
            SourceContent::Stream { head, .. } => {
                Box::new(Cursor::new(head.clone()).chain(PreviewEnd))
            }
        })
    }

    /// Reads everything, which a stream allows once.
    pub(crate) fn read_all(&self) -> io::Result<ByteReader> {
        let SourceContent::Stream { head, rest } = &self.content else { return self.preview() };
        let rest = rest.lock().expect("no holder panics").take().expect("a stream is read once");
        Ok(Box::new(Cursor::new(head.clone()).chain(rest)))
    }
}

fn read_in_background(mut stream: ByteReader) -> Receiver<io::Result<Vec<u8>>> {
    let (give, chunks) = mpsc::sync_channel(CHUNKS_AHEAD);
    std::thread::spawn(move || {
        loop {
            let mut chunk = vec![0; CHUNK_BYTES];
            match stream.read(&mut chunk) {
                Ok(0) => return,
                Ok(length) => chunk.truncate(length),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return drop(give.send(Err(error))),
            }
            if give.send(Ok(chunk)).is_err() {
                return;
            }
        }
    });
    chunks
}

struct StreamRest {
    chunks: Receiver<io::Result<Vec<u8>>>,
    current: Cursor<Vec<u8>>,
}

impl Read for StreamRest {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            let Ok(chunk) = self.chunks.recv() else { return Ok(0) };
            self.current = Cursor::new(chunk?);
        }
        self.current.read(buffer)
    }
}

/// Reader with a position of its own, which clones of a [`File`] would share.
struct FileCursor {
    file: File,
    offset: u64,
}

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buffer, self.offset)?;
        self.offset += length as u64;
        Ok(length)
    }
}

struct PreviewEnd;

impl Read for PreviewEnd {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other("only the start of a stream can be read again"))
    }
}
