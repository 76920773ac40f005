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
use yore::code_pages;

use super::source::ByteReader;

/// Number of different bytes beyond ASCII from which a guess other than Windows-1252 is trusted.
const EVIDENCE_BYTES_MIN: usize = 16;
/// Stands for malformed input. It is no UTF-8, so the reader of records reports it with its line.
const MALFORMED: u8 = 0xff;

/// The encoding of a file once it is known, shared by all passes over the file.
pub(crate) type KnownEncoding = Arc<OnceLock<FileEncoding>>;

/// An encoding that `load` reads.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FileEncoding {
    Web(&'static Encoding),
    /// A code page of DOS, with its name.
    Dos(&'static str, fn(u8) -> Option<char>),
}

impl FileEncoding {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Web(encoding) => encoding.name(),
            Self::Dos(name, _) => name,
        }
    }

    /// Returns an encoding that reads at least the characters of ASCII like this one.
    pub(crate) fn for_ascii(self) -> &'static Encoding {
        match self {
            Self::Web(encoding) => encoding,
            Self::Dos(..) => WINDOWS_1252,
        }
    }
}

/// Recognizes a byte order mark, or UTF-16 without one.
pub(crate) fn encoding_of_head(head: &[u8]) -> Option<&'static Encoding> {
    match head {
        [1..=127, 0, 1..=127, 0, ..] => Some(UTF_16LE),
        [0, 1..=127, 0, 1..=127, ..] => Some(UTF_16BE),
        _ => Encoding::for_bom(head).map(|(encoding, _)| encoding),
    }
}

/// Finds an encoding by a name of the web, of PostgreSQL or of a code page.
pub(crate) fn parse_encoding(name: &str) -> Result<FileEncoding, String> {
    let plain = name.to_ascii_lowercase().replace(['-', '_', ' '], "");
    let prefixes = ["windows", "win", "cp", "ibm", "dos"];
    let page = prefixes.iter().find_map(|prefix| plain.strip_prefix(prefix)).unwrap_or(&plain);
    let label = match page {
        "866" | "alt" => "ibm866",
        "932" | "shiftjis" => "shift_jis",
        "936" | "euccn" => "gbk",
        "949" | "euckr" | "uhc" => "euc-kr",
        "950" => "big5",
        "65001" | "utf8sig" => "utf-8",
        "eucjp" => "euc-jp",
        "koi8r" => "koi8-r",
        "koi8u" => "koi8-u",
        "latin7" => "iso-8859-13",
        "latin8" => "iso-8859-14",
        "latin9" => "iso-8859-15",
        "latin10" | "iso885916" => "iso-8859-16",
        "macroman" => "macintosh",
        "utf16" | "utf16le" => "utf-16le",
        "utf16be" => "utf-16be",
        _ => plain.as_str(),
    };
    let windows = format!("windows-{page}");
    let mut labels = [name, label, windows.as_str()].into_iter();
    let web = labels.find_map(|label| Encoding::for_label_no_replacement(label.as_bytes()));
    web.map(FileEncoding::Web).or_else(|| dos_code_page(page)).ok_or_else(|| {
        "try utf-8, utf-16le, latin1, windows-1250, cp850, shift_jis or gbk".to_owned()
    })
}

fn dos_code_page(number: &str) -> Option<FileEncoding> {
    use FileEncoding::Dos;
    Some(match number {
        "437" => Dos("cp437", |byte| Some(code_pages::CP437.decode_byte(byte))),
        "737" => Dos("cp737", |byte| Some(code_pages::CP737.decode_byte(byte))),
        "850" => Dos("cp850", |byte| Some(code_pages::CP850.decode_byte(byte))),
        "852" => Dos("cp852", |byte| Some(code_pages::CP852.decode_byte(byte))),
        "855" => Dos("cp855", |byte| Some(code_pages::CP855.decode_byte(byte))),
        "857" => Dos("cp857", |byte| code_pages::CP857.decode_byte(byte)),
        "860" => Dos("cp860", |byte| Some(code_pages::CP860.decode_byte(byte))),
        "861" => Dos("cp861", |byte| Some(code_pages::CP861.decode_byte(byte))),
        "862" => Dos("cp862", |byte| Some(code_pages::CP862.decode_byte(byte))),
        "863" => Dos("cp863", |byte| Some(code_pages::CP863.decode_byte(byte))),
        "865" => Dos("cp865", |byte| Some(code_pages::CP865.decode_byte(byte))),
        "869" => Dos("cp869", |byte| code_pages::CP869.decode_byte(byte)),
        _ => return None,
    })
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
    fn decide(&mut self, raw: &mut Vec<u8>) -> io::Result<FileEncoding> {
        if raw.last().is_some_and(|byte| !byte.is_ascii()) {
            self.bytes.by_ref().take(4).read_to_end(raw)?;
        }
        let encoding = guess_encoding(raw)?;
        if encoding.is_single_byte() {
            check_words(&encoding.decode_without_bom_handling(raw).0, encoding)?;
        }
        Ok(*self.encoding.get_or_init(|| FileEncoding::Web(encoding)))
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
            if known.map_or_else(|| raw.is_ascii(), |encoding| encoding.for_ascii() == UTF_8) {
                return Ok(length);
            }
            self.has_ended = length == 0;
            let mut raw = raw.to_vec();
            let encoding = known.map_or_else(|| self.decide(&mut raw), Ok)?;
            let text = match encoding {
                FileEncoding::Web(encoding) if encoding == UTF_8 => raw,
                FileEncoding::Web(encoding) if encoding.is_single_byte() => {
                    mark_controls(self.decode(encoding, &raw))
                }
                FileEncoding::Web(encoding) => self.decode(encoding, &raw),
                FileEncoding::Dos(_, decode) => decode_bytes(&raw, decode),
            };
            self.decoded = Cursor::new(text);
        }
    }
}

fn decode_bytes(raw: &[u8], decode: fn(u8) -> Option<char>) -> Vec<u8> {
    let mut text = Vec::with_capacity(raw.len());
    for byte in raw {
        match decode(*byte) {
            Some(character) => text.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            None => text.push(MALFORMED),
        }
    }
    text
}

/// Marks U+0080 to U+009F as malformed. The decoders of the web return them for the bytes that a code page lacks.
fn mark_controls(mut text: Vec<u8>) -> Vec<u8> {
    let mut previous = 0;
    for byte in &mut text {
        if previous == 0xc2 && *byte < 0xa0 {
            *byte = MALFORMED;
        }
        previous = *byte;
    }
    text
}

/// Refuses a guess that puts signs into words. The letters of DOS and of old Macs have the bytes of these signs.
fn check_words(text: &str, guess: &'static Encoding) -> io::Result<()> {
    let characters: Vec<char> = [' '].into_iter().chain(text.chars()).chain([' ']).collect();
    let is_garbled = |window: &&[char]| match **window {
        [_, '\u{80}'..='\u{9f}', _] => true,
        [before, '‚' | '„' | 'ƒ' | 'ˆ', _] => before.is_ascii_alphabetic(),
        [before, '“' | '”' | '†' | '‡' | '‰' | '‹' | '›' | '¡' | '¢' | '£' | '¤', after] => {
            before.is_ascii_alphabetic() && after.is_ascii_lowercase()
        }
        [before, 'Š' | 'Ž' | 'Ÿ', _] => before.is_ascii_lowercase() && guess == WINDOWS_1252,
        [before, '™', 'a'..='z'] | [before, 'ø', 'C' | 'F'] => !before.is_alphabetic(),
        _ => false,
    };
    let Some(garbled) = characters.windows(3).find(is_garbled) else { return Ok(()) };
    Err(io::Error::other(format!(
        "the encoding is not UTF-8, and {} would give {:?}; name it with --encoding, such as cp850 or macintosh",
        guess.name(),
        garbled.iter().collect::<String>()
    )))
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
