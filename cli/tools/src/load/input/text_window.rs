//! Buffer that holds at least one whole record, and counts lines.

use std::io::{self, Read};

use anyhow::bail;

use super::source::ByteReader;

const READ_BYTES: usize = 256 << 10;
/// Longest record. Without a bound, one stray quote would keep the rest of the file in memory.
const RECORD_BYTES_MAX: usize = 64 << 20;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The unread part of a text. `start <= end <= buffer.len()`.
pub(crate) struct TextWindow {
    input: ByteReader,
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// Line of the first unread byte.
    pub(super) line: u64,
    /// True if the input has no more than the window.
    pub(super) is_last: bool,
    is_after_cr: bool,
}

#[expect(clippy::indexing_slicing, reason = "`start` and `end` are within the buffer")]
impl TextWindow {
    pub(super) fn new(input: ByteReader) -> Self {
        let buffer = vec![0; READ_BYTES];
        Self { input, buffer, start: 0, end: 0, line: 1, is_last: false, is_after_cr: false }
    }

    #[inline]
    pub(super) fn unread(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// Moves past bytes, of which there is at least one and none ends a line.
    #[inline]
    pub(super) fn advance_in_line(&mut self, length: usize) {
        self.start += length;
        self.is_after_cr = false;
    }

    /// Moves past bytes, and counts LF, CRLF and CR in them.
    #[inline]
    pub(super) fn advance(&mut self, length: usize) {
        for byte in &self.buffer[self.start..self.start + length] {
            self.line += u64::from(*byte == b'\r' || (*byte == b'\n' && !self.is_after_cr));
            self.is_after_cr = *byte == b'\r';
        }
        self.start += length;
    }

    /// Moves past line ends and byte order marks; returns the next byte, or `None` at the end.
    #[inline]
    pub(super) fn skip_line_ends(&mut self) -> anyhow::Result<Option<u8>> {
        loop {
            match self.unread() {
                [b'\n' | b'\r', ..] => self.advance(1),
                [] | [0xef] | [0xef, 0xbb] if !self.is_last => self.extend()?,
                rest if rest.starts_with(BYTE_ORDER_MARK) => self.advance(BYTE_ORDER_MARK.len()),
                rest => return Ok(rest.first().copied()),
            }
        }
    }

    /// Offers the text from the next line on to `take`, without reading more. If that returns the line's length, moves past the line and
    /// returns its number.
    #[inline]
    pub(crate) fn offer_line(&mut self, take: impl FnOnce(&[u8]) -> Option<usize>) -> Option<u64> {
        while let [b'\n' | b'\r', ..] = self.unread() {
            self.advance(1);
        }
        if self.unread().starts_with(BYTE_ORDER_MARK) {
            return None;
        }
        self.advance_in_line(take(self.unread())?);
        Some(self.line)
    }

    /// Reads more. A long record doubles the window, because its reader starts over each time.
    pub(super) fn extend(&mut self) -> anyhow::Result<()> {
        let held = self.end - self.start;
        if held >= RECORD_BYTES_MAX {
            let limit = RECORD_BYTES_MAX >> 20;
            bail!(
                "line {}: the record is longer than {limit} MiB; is a quote not closed?",
                self.line
            );
        }
        self.buffer.copy_within(self.start..self.end, 0);
        self.start = 0;
        self.end = held;
        let wanted = if held < READ_BYTES { held + 1 } else { RECORD_BYTES_MAX.min(held * 2) };
        self.buffer.resize(self.buffer.len().max(wanted + READ_BYTES / 2), 0);
        while self.end < wanted && !self.is_last {
            match self.input.read(&mut self.buffer[self.end..]) {
                Ok(0) => self.is_last = true,
                Ok(length) => self.end += length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
