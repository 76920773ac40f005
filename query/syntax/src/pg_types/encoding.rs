//! Character encodings of clients and files. Inside the server, all texts are UTF-8.

use std::borrow::Cow;

use yore::code_pages::CP1252;

use crate::Error;

/// Beginnings of the names of PostgreSQL's other encodings, without punctuation.
const UNSUPPORTED_PREFIXES: [&str; 12] = [
    "big5", "euc", "gb", "iso8859", "johab", "koi8", "latin", "mule", "shiftjis", "sjis", "uhc",
    "win",
];

/// The bytes in which ISO 8859-15 differs from ISO 8859-1.
const LATIN9_CHANGES: [(u8, char); 8] = [
    (0xa4, '€'),
    (0xa6, 'Š'),
    (0xa8, 'š'),
    (0xb4, 'Ž'),
    (0xb8, 'ž'),
    (0xbc, 'Œ'),
    (0xbd, 'œ'),
    (0xbe, 'Ÿ'),
];

/// A character encoding. All of them agree with ASCII.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TextEncoding {
    /// UTF-8.
    #[default]
    Utf8,
    /// ISO 8859-1.
    Latin1,
    /// ISO 8859-15.
    Latin9,
    /// Code page 1252 of Windows.
    Win1252,
}

impl TextEncoding {
    /// Finds a supported encoding by any of its names. `SQL_ASCII` asks for no conversion, which means UTF-8.
    pub fn parse(name: &str) -> Option<Self> {
        if name == Self::Utf8.name() {
            return Some(Self::Utf8);
        }
        match plain_name(name).as_str() {
            "utf8" | "unicode" | "sqlascii" => Some(Self::Utf8),
            "latin1" | "iso88591" => Some(Self::Latin1),
            "latin9" | "iso885915" => Some(Self::Latin9),
            "win1252" | "windows1252" => Some(Self::Win1252),
            _ => None,
        }
    }

    /// Like [`Self::parse`], but fails for an encoding that only PostgreSQL has.
    pub fn find(name: &str) -> Result<Option<Self>, Error> {
        let is_known = |prefix: &&str| plain_name(name).starts_with(prefix);
        match Self::parse(name) {
            None if UNSUPPORTED_PREFIXES.iter().any(is_known) => {
                Err(Error::unsupported(format_args!("encoding \"{name}\""))
                    .with_hint("Use UTF8, LATIN1, LATIN9 or WIN1252."))
            }
            found => Ok(found),
        }
    }

    /// Returns PostgreSQL's spelling of a name. Drivers take `SQL_ASCII` as the request to return texts as bytes.
    pub fn canonical_name(name: &str) -> Option<&'static str> {
        if plain_name(name) == "sqlascii" {
            Some("SQL_ASCII")
        } else {
            Self::parse(name).map(Self::name)
        }
    }

    /// Returns PostgreSQL's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Utf8 => "UTF8",
            Self::Latin1 => "LATIN1",
            Self::Latin9 => "LATIN9",
            Self::Win1252 => "WIN1252",
        }
    }

    /// Reads a whole text in this encoding.
    pub fn decode(self, bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
        if self == Self::Utf8 {
            return check_utf8(bytes).map(Cow::Borrowed);
        }
        bytes.iter().map(|byte| self.decode_byte(*byte)).collect()
    }

    /// Appends a piece of a stream as UTF-8, up to its first error. UTF-8 itself is not checked, since the piece may end
    /// within a character.
    pub fn decode_piece(self, piece: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        if self == Self::Utf8 {
            out.extend_from_slice(piece);
            return Ok(());
        }
        for byte in piece {
            match byte {
                1..0x80 => out.push(*byte),
                _ => out.extend(self.decode_byte(*byte)?.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        Ok(())
    }

    /// Returns the length of a text in this encoding.
    pub fn count_characters(self, bytes: &[u8]) -> Result<usize, Error> {
        match self {
            Self::Utf8 => Ok(check_utf8(bytes)?.chars().count()),
            _ if bytes.contains(&0) => Err(self.invalid_bytes(&[0])),
            Self::Latin1 | Self::Latin9 | Self::Win1252 => Ok(bytes.len()),
        }
    }

    /// Converts UTF-8 to this encoding. Fails for a character that it lacks.
    pub fn encode(self, text: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
        if self == Self::Utf8 || text.is_ascii() {
            return Ok(text.into());
        }
        let encode = |character: char| {
            self.encode_character(character)
                .ok_or_else(|| Self::Utf8.untranslatable(character.to_string().as_bytes(), self))
        };
        check_utf8(text)?.chars().map(encode).collect()
    }

    /// Like [`Self::encode`], but writes `?` for a character that the encoding lacks.
    pub fn encode_lossy(self, text: &[u8]) -> Cow<'_, [u8]> {
        if self == Self::Utf8 {
            return text.into();
        }
        let encode = |character| self.encode_character(character).unwrap_or(b'?');
        String::from_utf8_lossy(text).chars().map(encode).collect()
    }

    /// Returns the character that a single byte stands for.
    fn decode_byte(self, byte: u8) -> Result<char, Error> {
        let character = match self {
            _ if byte == 0 => return Err(self.invalid_bytes(&[0])),
            Self::Utf8 => Some(char::from(byte)).filter(char::is_ascii),
            Self::Latin1 => Some(byte.into()),
            Self::Latin9 => Some(decode_latin9(byte)),
            Self::Win1252 => Some(CP1252.decode_byte(byte)).filter(|found| !is_c1_control(*found)),
        };
        character.ok_or_else(|| self.untranslatable(&[byte], Self::Utf8))
    }

    /// Returns the single byte that stands for a character.
    fn encode_character(self, character: char) -> Option<u8> {
        match self {
            Self::Utf8 => character.try_into().ok().filter(u8::is_ascii),
            Self::Latin1 => character.try_into().ok(),
            Self::Latin9 => {
                let mut bytes = u8::try_from(character).into_iter().chain(0xa4..=0xbe);
                bytes.find(|byte| decode_latin9(*byte) == character)
            }
            Self::Win1252 => CP1252.encode_char(character).filter(|_| !is_c1_control(character)),
        }
    }

    fn invalid_bytes<'a>(self, bytes: impl IntoIterator<Item = &'a u8>) -> Error {
        let message = format!(
            "invalid byte sequence for encoding \"{}\": {}",
            self.name(),
            list_bytes(bytes)
        );
        Error::of("22021", message)
    }

    fn untranslatable(self, character: &[u8], target: Self) -> Error {
        let message = format!(
            "character with byte sequence {} in encoding \"{}\" has no equivalent in encoding \"{}\"",
            list_bytes(character),
            self.name(),
            target.name()
        );
        Error::of("22P05", message)
    }
}

/// Returns true for the characters to which Windows maps the five unassigned bytes of its code page. PostgreSQL refuses them.
fn is_c1_control(character: char) -> bool {
    character.is_control() && !character.is_ascii()
}

fn decode_latin9(byte: u8) -> char {
    let changed = LATIN9_CHANGES.iter().find(|(own, _)| *own == byte);
    changed.map_or_else(|| byte.into(), |(_, character)| *character)
}

fn plain_name(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

fn list_bytes<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> String {
    bytes.into_iter().map(|byte| format!("0x{byte:02x}")).collect::<Vec<_>>().join(" ")
}

/// Returns bytes as text.
fn check_utf8(bytes: &[u8]) -> Result<&str, Error> {
    let zero = bytes.iter().position(|byte| *byte == 0);
    let (at, length) = match (std::str::from_utf8(bytes), zero) {
        (Ok(text), None) => return Ok(text),
        (Err(error), zero) if zero.is_none_or(|zero| error.valid_up_to() < zero) => {
            let at = error.valid_up_to();
            (at, bytes.get(at).map_or(1, |first| sequence_length(*first)))
        }
        (_, zero) => (zero.unwrap_or_default(), 1),
    };
    Err(TextEncoding::Utf8.invalid_bytes(bytes.iter().skip(at).take(length)))
}

/// Returns the number of bytes that a character with this first byte has.
const fn sequence_length(first: u8) -> usize {
    match first {
        0xc0..=0xdf => 2,
        0xe0..=0xef => 3,
        0xf0..=0xf7 => 4,
        _ => 1,
    }
}
