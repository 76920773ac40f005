//! The destination of results: standard output, a file, or a pager once they exceed the terminal.

use std::{
    fs::File,
    io::{self, BufWriter, Write},
    process::{Child, Command, Stdio},
};

use unicode_width::UnicodeWidthStr;

use crate::interrupts::Interrupts;

/// Shell command of the pager, unless PAGER names another.
const PAGER_DEFAULT: &str = "if command -v less >/dev/null; then exec less -SX; else exec cat; fi";
/// Output that Ctrl-C does not cut off, so that a statement that has succeeded nevertheless says so.
const UNINTERRUPTED_BYTES: usize = 8 << 10;

/// The output of one command.
pub(super) struct Screen {
    out: BufWriter<Box<dyn Write>>,
    /// Columns and lines of the terminal, while the output still fits and is kept in `held`.
    page: Option<(usize, usize)>,
    held: Vec<u8>,
    pager: Option<Child>,
    written_bytes: usize,
    interrupts: Interrupts,
}

impl Screen {
    pub(super) fn new(
        file: Option<File>,
        page: Option<(usize, usize)>,
        interrupts: Interrupts,
    ) -> Self {
        let page = page.filter(|_| file.is_none());
        let out: Box<dyn Write> = match file {
            Some(file) => Box::new(file),
            None => Box::new(io::stdout()),
        };
        Self {
            out: BufWriter::new(out),
            page,
            held: Vec::new(),
            pager: None,
            written_bytes: 0,
            interrupts,
        }
    }

    fn start_pager(&mut self) -> io::Result<()> {
        self.page = None;
        let command = std::env::var("PAGER").unwrap_or_else(|_| PAGER_DEFAULT.to_owned());
        if !command.trim().is_empty() {
            let mut pager =
                Command::new("sh").args(["-c", &command]).stdin(Stdio::piped()).spawn()?;
            self.out = BufWriter::new(Box::new(pager.stdin.take().expect("it is piped")));
            self.pager = Some(pager);
        }
        self.flush()
    }

    /// Writes the rest, and waits for the pager. The user may leave it before the end.
    pub(super) fn finish(mut self, printed: anyhow::Result<()>) -> anyhow::Result<()> {
        let printed = printed.and_then(|()| Ok(self.flush()?));
        let Some(mut pager) = self.pager else { return printed };
        drop(self.out);
        pager.wait()?;
        printed.or_else(|error| {
            if hypertide_client::output::is_broken_pipe(&error) { Ok(()) } else { Err(error) }
        })
    }
}

impl Write for Screen {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.written_bytes += bytes.len();
        if self.written_bytes > UNINTERRUPTED_BYTES {
            self.interrupts.check().map_err(io::Error::other)?;
        }
        let Some((columns, lines)) = self.page else { return self.out.write(bytes) };
        self.held.extend_from_slice(bytes);
        let held = String::from_utf8_lossy(&self.held);
        if held.lines().map(|line| line.width() / columns.max(1) + 1).sum::<usize>() >= lines {
            self.start_pager()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.write_all(&std::mem::take(&mut self.held))?;
        self.out.flush()
    }
}
