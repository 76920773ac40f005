//! Detects the encoding of a text and converts it to UTF-8.
//!
//! Without a byte order mark, the first read that has more than ASCII decides, wherever in the file that is.

use std::{
    collections::BTreeSet,
    io::{self, Cursor, Read},
    sync::{Arc, OnceLock},
};

use anyhow::anyhow;
use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::source::ByteReader;

/// Number of different bytes beyond ASCII from which a guess other than Windows-1252 is trusted.
const EVIDENCE_BYTES_MIN: usize = 16;
/// Stands for malformed input. It is no UTF-8, so the reader of records reports it with its line.
const MALFORMED: u8 = 0xff;

/// The encoding of a file once it is known, shared by all passes over the file.
pub(crate) type KnownEncoding = Arc<OnceLock<&'static Encoding>>;

/// Recognizes a byte order mark, or UTF-16 without one.
pub(crate) fn encoding_of_head(head: &[u8]) -> Option<&'static Encoding> {
    match head {
        [1..=127, 0, 1..=127, 0, ..] => Some(UTF_16LE),
        [0, 1..=127, 0, 1..=127, ..] => Some(UTF_16BE),
        _ => Encoding::for_bom(head).map(|(encoding, _)| encoding),
    }
}

/// Finds an encoding by a name of the web or of PostgreSQL.
pub(crate) fn parse_encoding(name: &str) -> Result<&'static Encoding, String> {
    let name = name.to_ascii_lowercase().replace("latin-", "latin").replace("win1", "windows-1");
    let name = name.replace("latin9", "iso-8859-15").replace("utf16", "utf-16");
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or_else(|| "try utf-8, utf-16le, latin1, windows-1250, shift_jis or gbk".to_owned())
}

/// Checks the bytes of a record that a [`Utf8Reader`] has returned.
#[inline]
pub(super) fn as_text(bytes: &[u8], line: u64) -> anyhow::Result<&str> {
    str::from_utf8(bytes).map_err(|_| {
        anyhow!(
            "line {line} is not valid UTF-8, or not in the encoding of the other lines; \
             name the file's encoding with --encoding"
        )
    })
}

/// Reader that returns UTF-8.
pub(crate) struct Utf8Reader {
    bytes: ByteReader,
    encoding: KnownEncoding,
    decoder: Option<Decoder>,
    decoded: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl Utf8Reader {
    pub(crate) fn new(bytes: ByteReader, encoding: KnownEncoding) -> Self {
        Self { bytes, encoding, decoder: None, decoded: Cursor::default(), has_ended: false }
    }

    /// Decides the encoding by `raw`, which it extends if the first character beyond ASCII may be incomplete.
    fn decide(&mut self, raw: &mut Vec<u8>) -> io::Result<&'static Encoding> {
        if raw.last().is_some_and(|byte| !byte.is_ascii()) {
            self.bytes.by_ref().take(4).read_to_end(raw)?;
        }
        let encoding = guess_encoding(raw)?;
        Ok(self.encoding.get_or_init(|| encoding))
    }

    fn decode(&mut self, encoding: &'static Encoding, mut raw: &[u8]) -> Vec<u8> {
        let decoder =
            self.decoder.get_or_insert_with(|| encoding.new_decoder_without_bom_handling());
        let mut text = Vec::new();
        let mut buffer = [0; 8192];
        loop {
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(raw, &mut buffer, self.has_ended);
            text.extend_from_slice(buffer.split_at(written).0);
            raw = raw.split_at(read).1;
            match result {
                DecoderResult::InputEmpty => return text,
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => text.push(MALFORMED),
            }
        }
    }
}

impl Read for Utf8Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.decoded.read(buffer)?;
            if length > 0 || self.has_ended || buffer.is_empty() {
                return Ok(length);
            }
            let length = self.bytes.read(buffer)?;
            let raw = buffer.split_at(length).0;
            let known = self.encoding.get().copied();
            if known.map_or_else(|| raw.is_ascii(), |encoding| encoding == UTF_8) {
                return Ok(length);
            }
            self.has_ended = length == 0;
            let mut raw = raw.to_vec();
            let encoding = known.map_or_else(|| self.decide(&mut raw), Ok)?;
            let text = if encoding == UTF_8 { raw } else { self.decode(encoding, &raw) };
            self.decoded = Cursor::new(text);
        }
    }
}

fn guess_encoding(raw: &[u8]) -> io::Result<&'static Encoding> {
    let foreign = || raw.iter().filter(|byte| !byte.is_ascii());
    let invalid: usize = raw.utf8_chunks().map(|chunk| chunk.invalid().len()).sum();
    // Mostly valid sequences mean damaged UTF-8. Another encoding would garble all of them.
    if invalid * 3 <= foreign().count() {
        return Ok(UTF_8);
    }
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(raw, false);
    let guess = detector.guess(None, Utf8Detection::Allow);
    let read_as = |encoding: &'static Encoding| encoding.decode_without_bom_handling(raw).0;
    if read_as(guess) == read_as(WINDOWS_1252) {
        return Ok(WINDOWS_1252);
    }
    if guess == UTF_8 || foreign().collect::<BTreeSet<_>>().len() >= EVIDENCE_BYTES_MIN {
        return Ok(guess);
    }
    Err(io::Error::other(format!(
        "the encoding is not UTF-8, and could be {} or windows-1252 (Latin-1); name it with --encoding",
        guess.name()
    )))
}
