//! Cuts CSV text between records, without changing a byte: to COPY, `""` is an empty text and an empty field is NULL.

use std::io::{self, BufRead, BufReader, Read};

/// Size of the reads.
const READ_BYTES: usize = 256 << 10;

/// CSV text, read record by record.
#[derive(Debug)]
pub(super) struct CsvRecords<R> {
    input: BufReader<R>,
    /// Last byte of a line, CR or LF; `None` until the first line end has decided it.
    line_end: Option<u8>,
}

impl<R: Read> CsvRecords<R> {
    /// Creates a reader of this text.
    pub(super) fn new(input: R) -> Self {
        Self { input: BufReader::with_capacity(READ_BYTES, input), line_end: None }
    }

    /// Appends the next record with its line end; returns false at the end of the input.
    ///
    /// Line ends within quotes belong to a value. A doubled quote counts as the end and the start of a quoted part.
    pub(super) fn read(&mut self, text: &mut Vec<u8>) -> io::Result<bool> {
        let (start, mut quoted) = (text.len(), false);
        let mut is_after_first_cr = false;
        loop {
            let buffer = match self.input.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                buffer => buffer?,
            };
            if buffer.is_empty() {
                return Ok(text.len() > start);
            }
            if is_after_first_cr {
                let is_crlf = buffer.starts_with(b"\n");
                self.line_end = Some(if is_crlf { b'\n' } else { b'\r' });
                if !is_crlf {
                    return Ok(true);
                }
            }
            let [one, other] = self.line_end.map_or(*b"\n\r", |end| [end; 2]);
            let end = buffer.iter().position(|byte| {
                quoted ^= *byte == b'"';
                (*byte == one || *byte == other) && !quoted
            });
            let length = end.map_or(buffer.len(), |end| end + 1);
            text.extend(buffer.iter().take(length));
            self.input.consume(length);
            is_after_first_cr = end.is_some() && self.line_end.is_none() && text.ends_with(b"\r");
            if end.is_some() && !is_after_first_cr {
                self.line_end.get_or_insert(b'\n');
                return Ok(true);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_cut_at_line_ends_outside_quotes() {
        assert_cut(&["1,\"\",\n", "2,\"a\nb \"\"c\"\"\r\n\",x\r\n", "\n", "3,,\"\""]);
        assert_cut(&["a,b\r", "1,\"x\ry\"\r", "2,\nz\r"]);
        assert_cut(&["a,b\r\n", "1,x\ry\r\n"]);
    }

    fn assert_cut(records: &[&str]) {
        let mut reader = CsvRecords::new(io::Cursor::new(records.concat()));
        for record in records {
            let mut text = Vec::new();
            assert!(reader.read(&mut text).expect("it is readable"));
            assert_eq!(String::from_utf8_lossy(&text), *record);
        }
        assert!(!reader.read(&mut Vec::new()).expect("it is readable"));
    }
}
