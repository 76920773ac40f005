//! The sources of the shell's lines.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Cursor, IsTerminal},
    path::{Path, PathBuf},
};

use anyhow::Context;

use super::terminal::Terminal;
use crate::{session::Session, split::Scanner};

enum LineSource {
    Terminal(Terminal),
    Stdin,
    File(PathBuf, BufReader<File>),
    /// The text of `-c`.
    Command(Cursor<String>),
}

/// The result of reading a line.
pub(super) enum InputLine {
    Text(String),
    /// The user has given up the unfinished statement.
    Discard,
    End,
}

/// A terminal or a script.
pub(crate) struct Input {
    source: LineSource,
    lines_read: u64,
    /// Set by `\q`.
    pub(super) has_quit: bool,
}

impl Input {
    const fn new(source: LineSource) -> Self {
        Self { source, lines_read: 0, has_quit: false }
    }

    /// Reads standard input, with a line editor if it is a terminal.
    pub(crate) fn standard() -> anyhow::Result<Self> {
        Ok(Self::new(match io::stdin().is_terminal() {
            true => LineSource::Terminal(Terminal::open()?),
            false => LineSource::Stdin,
        }))
    }

    /// Reads a file, or standard input for `-`.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        if path == Path::new("-") {
            return Ok(Self::new(LineSource::Stdin));
        }
        let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
        Ok(Self::new(LineSource::File(path.to_owned(), BufReader::new(file))))
    }

    pub(crate) const fn of_command(text: String) -> Self {
        Self::new(LineSource::Command(Cursor::new(text)))
    }

    pub(super) const fn is_terminal(&self) -> bool {
        matches!(self.source, LineSource::Terminal(_))
    }

    pub(super) fn path(&self) -> Option<&Path> {
        if let LineSource::File(path, _) = &self.source { Some(path) } else { None }
    }

    pub(super) fn screen_size(&mut self) -> Option<(usize, usize)> {
        if let LineSource::Terminal(terminal) = &mut self.source { terminal.size() } else { None }
    }

    /// Names the last line that was read.
    pub(super) fn place(&self) -> String {
        match self.path() {
            Some(path) => format!("line {} of {}", self.lines_read, path.display()),
            None => format!("line {}", self.lines_read),
        }
    }

    /// Reads a line of SQL. A terminal needs the arguments for its prompt and for completion.
    pub(super) async fn read_line(
        &mut self,
        scanner: &Scanner,
        session: &mut Session,
    ) -> anyhow::Result<InputLine> {
        let mut line = String::new();
        let read = match &mut self.source {
            LineSource::Terminal(terminal) => return terminal.read_line(scanner, session).await,
            LineSource::Stdin => io::stdin().read_line(&mut line),
            LineSource::File(_, file) => file.read_line(&mut line),
            LineSource::Command(text) => text.read_line(&mut line),
        };
        if matches!(read, Ok(0)) {
            return Ok(InputLine::End);
        }
        self.lines_read += 1;
        read.with_context(|| format!("read {}", self.place()))?;
        if self.lines_read == 1 && line.starts_with('\u{feff}') {
            line.remove(0);
        }
        Ok(InputLine::Text(line))
    }

    /// Appends a line of the data of a COPY, or `bytes_max` of it. Returns the number of bytes.
    pub(super) fn read_data(&mut self, piece: &mut Vec<u8>, bytes_max: u64) -> io::Result<usize> {
        let read = match &mut self.source {
            LineSource::File(_, file) => {
                io::Read::take(file, bytes_max).read_until(b'\n', piece)?
            }
            _ => io::Read::take(io::stdin().lock(), bytes_max).read_until(b'\n', piece)?,
        };
        if read > 0 && piece.ends_with(b"\n") && !matches!(self.source, LineSource::Command(_)) {
            self.lines_read += 1;
        }
        Ok(read)
    }
}
