//! `--skip-footer`: leaves out the last lines of a text, whatever their syntax.

use std::io::{self, Read};

use super::source::ByteReader;

/// Most text that is held back.
const FOOTER_BYTES_MAX: usize = 64 << 20;

/// Reader that holds back the last lines. Those of blanks and delimiters alone do not count.
pub(crate) struct FooterCutter {
    text: ByteReader,
    lines: u32,
    held: Vec<u8>,
    /// Bytes at the start of `held` that precede the footer.
    released: usize,
}

impl FooterCutter {
    pub(crate) fn new(text: ByteReader, lines: u32) -> Self {
        Self { text, lines, held: Vec::new(), released: 0 }
    }

    fn find_footer(&self) -> Option<usize> {
        (0..self.lines).try_fold(self.held.len(), |end, _| {
            let filled =
                self.held.get(..end)?.iter().rposition(|byte| !b"\r\n\x1a \t,;|".contains(byte))?;
            Some(memchr::memrchr2(b'\n', b'\r', self.held.get(..filled)?)? + 1)
        })
    }
}

impl Read for FooterCutter {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.released == 0 {
            if self.held.len() > FOOTER_BYTES_MAX {
                let limit = FOOTER_BYTES_MAX >> 20;
                return Err(io::Error::other(format!(
                    "the lines for --skip-footer have over {limit} MiB"
                )));
            }
            let length = self.text.read(buffer)?;
            if length == 0 {
                return Ok(0);
            }
            self.held.extend_from_slice(buffer.split_at(length).0);
            self.released = self.find_footer().unwrap_or(0);
        }
        let length = self.held.split_at(self.released).0.read(buffer)?;
        self.held.drain(..length);
        self.released -= length;
        Ok(length)
    }
}
