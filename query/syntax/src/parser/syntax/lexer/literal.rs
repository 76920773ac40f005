//! Quoted literals and names: `'…'`, `E'…'`, `U&'…'`, `B'…'`, `X'…'`, `N'…'`, `$…$`, `"…"` and `U&"…"`.

use sqlparser::tokenizer::Token;

use super::{Lexer, is_name_part, is_name_start, is_space, shortened};
use crate::Error;

/// Rules for the text between two quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quotation {
    /// A doubled quote stands for one.
    Plain,
    /// Backslashes begin escapes.
    Escaped,
    /// The first quote is the end.
    Bits,
}

impl Lexer<'_> {
    /// Reads a token that begins with a quote, with a letter and a quote, or with a dollar sign.
    pub(super) fn literal(&mut self) -> Result<Token, Error> {
        let (start, first) = (self.at, self.peek(0).unwrap_or_default().to_ascii_lowercase());
        match first {
            b'\'' => self.text_literal(start, 1, Quotation::Plain),
            b'e' => self.text_literal(start, 2, Quotation::Escaped),
            b'b' => {
                let bits = self.quoted(start, 2, "bit string literal", Quotation::Bits)?;
                Ok(Token::SingleQuotedByteStringLiteral(bits))
            }
            b'x' => {
                let digits =
                    self.quoted(start, 2, "hexadecimal string literal", Quotation::Bits)?;
                Ok(Token::HexStringLiteral(digits))
            }
            // `N'x'` is `bpchar 'x'`.
            b'n' => {
                self.at += 1;
                Ok(Token::make_word("bpchar", None))
            }
            b'"' => {
                let name = self.quoted_name(start, 1)?;
                Ok(Token::make_word(shortened(&name), Some('"')))
            }
            b'u' => self.unicode_literal(start),
            _ => self.dollar(start),
        }
    }

    fn text_literal(
        &mut self,
        start: usize,
        prefix: usize,
        quotation: Quotation,
    ) -> Result<Token, Error> {
        let text = self.quoted(start, prefix, "quoted string", quotation)?;
        Ok(text_token(text))
    }

    /// Reads a text in single quotes, whose opening quote ends the prefix. It may continue on the next line.
    fn quoted(
        &mut self,
        start: usize,
        prefix: usize,
        what: &str,
        quotation: Quotation,
    ) -> Result<String, Error> {
        self.at = start + prefix;
        let mut text = Vec::new();
        loop {
            let from = self.at;
            self.skip_while(|byte| {
                byte != b'\'' && !(byte == b'\\' && quotation == Quotation::Escaped)
            });
            text.extend_from_slice(self.since(from).as_bytes());
            match (self.peek(0), self.peek(1)) {
                (Some(b'\\'), Some(_)) => self.escape(&mut text)?,
                (Some(b'\''), Some(b'\'')) if quotation != Quotation::Bits => {
                    text.push(b'\'');
                    self.at += 2;
                }
                (Some(b'\''), _) => {
                    self.at += 1;
                    if !self.continues() {
                        return valid_text(text);
                    }
                }
                _ => return Err(self.unterminated(what, start)),
            }
        }
    }

    /// Moves over the opening quote of a literal's next part, if there is one on a following line.
    fn continues(&mut self) -> bool {
        let (end, mut has_newline) = (self.at, false);
        loop {
            match (self.peek(0), self.peek(1)) {
                (Some(byte), _) if is_space(byte) => {
                    has_newline |= matches!(byte, b'\n' | b'\r');
                    self.at += 1;
                }
                (Some(b'-'), Some(b'-')) => self.skip_while(|byte| !matches!(byte, b'\n' | b'\r')),
                (Some(b'\''), _) if has_newline => {
                    self.at += 1;
                    return true;
                }
                _ => {
                    self.at = end;
                    return false;
                }
            }
        }
    }

    /// Reads an escape that begins with a backslash.
    fn escape(&mut self, text: &mut Vec<u8>) -> Result<(), Error> {
        let start = self.at;
        let kind = self.peek(1).unwrap_or_default();
        let (radix, length) = match kind {
            b'0'..=b'7' => (8, 3),
            b'x' if self.peek(2).is_some_and(|byte| byte.is_ascii_hexdigit()) => (16, 2),
            b'u' | b'U' => {
                let character = self.unicode_escape()?;
                text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                return Ok(());
            }
            _ => {
                text.push(match kind {
                    b'b' => 0x08,
                    b'f' => 0x0c,
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    other => other,
                });
                self.at += 2;
                return Ok(());
            }
        };
        self.at = start + if radix == 8 { 1 } else { 2 };
        let mut code = 0;
        for _ in 0..length {
            let digit = self.peek(0).and_then(|byte| char::from(byte).to_digit(radix));
            let Some(digit) = digit else { break };
            code = code * radix + digit;
            self.at += 1;
        }
        // As in PostgreSQL, an octal number may be too great for a byte.
        text.push((code & 0xff) as u8);
        Ok(())
    }

    /// Reads `\uXXXX` or `\UXXXXXXXX`, or two of them for a character outside of the basic plane.
    fn unicode_escape(&mut self) -> Result<char, Error> {
        let start = self.at;
        let code = self.escaped_code()?;
        let (code, place) = match code {
            0xd800..=0xdbff => {
                let second = self.at;
                let low = match (self.peek(0), self.peek(1)) {
                    (Some(b'\\'), Some(b'u' | b'U')) => self.escaped_code()?,
                    (Some(_), _) => {
                        self.at += 1;
                        0
                    }
                    (None, _) => 0,
                };
                (join_surrogates(code, low), second)
            }
            code => (Some(code), start),
        };
        match code.and_then(char::from_u32).filter(|character| *character != '\0') {
            Some(character) => Ok(character),
            None if code.is_none_or(|code| (0xdc00..0xe000).contains(&code)) => {
                Err(self.fault("invalid Unicode surrogate pair", place))
            }
            None => Err(self.fault("invalid Unicode escape value", place)),
        }
    }

    fn escaped_code(&mut self) -> Result<u32, Error> {
        let length = if self.peek(1) == Some(b'u') { 4 } else { 8 };
        let start = self.at + 2;
        match hexadecimal(self.text.get(start..start + length)) {
            Some(code) => {
                self.at = start + length;
                Ok(code)
            }
            None => {
                let mut error = Error::of("22025", "invalid Unicode escape")
                    .with_hint("Unicode escapes must be \\uXXXX or \\UXXXXXXXX.");
                error.position = Some(self.at + 1);
                Err(error)
            }
        }
    }

    /// Reads a name in double quotes, whose opening quote ends the prefix.
    fn quoted_name(&mut self, start: usize, prefix: usize) -> Result<String, Error> {
        self.at = start + prefix;
        let mut name = String::new();
        loop {
            let from = self.at;
            self.skip_while(|byte| byte != b'"');
            name.push_str(self.since(from));
            match (self.peek(0), self.peek(1)) {
                (Some(_), Some(b'"')) => {
                    name.push('"');
                    self.at += 2;
                }
                (Some(_), _) => {
                    self.at += 1;
                    return match name.is_empty() {
                        true => Err(self.fault("zero-length delimited identifier", start)),
                        false => Ok(name),
                    };
                }
                (None, _) => return Err(self.unterminated("quoted identifier", start)),
            }
        }
    }

    /// Reads `U&'…'` or `U&"…"` with the UESCAPE clause that may follow.
    fn unicode_literal(&mut self, start: usize) -> Result<Token, Error> {
        let is_name = self.peek(2) == Some(b'"');
        let text = match is_name {
            true => self.quoted_name(start, 3)?,
            false => self.quoted(start, 3, "quoted string", Quotation::Plain)?,
        };
        let escape = self.escape_character()?.unwrap_or('\\');
        let text = decode(&text, escape).map_err(|(offset, mut error)| {
            error.position = Some(start + 3 + offset + 1);
            error
        })?;
        Ok(match is_name {
            true => Token::make_word(shortened(&text), Some('"')),
            false => text_token(text),
        })
    }

    /// Reads a UESCAPE clause, if there is one.
    fn escape_character(&mut self) -> Result<Option<char>, Error> {
        let end = self.at;
        self.skip_blank()?;
        let start = self.at;
        self.skip_while(is_name_part);
        if !self.since(start).eq_ignore_ascii_case("uescape") {
            self.at = end;
            return Ok(None);
        }
        self.skip_blank()?;
        let start = self.at;
        let next = if start == self.text.len() { None } else { Some(self.next()?) };
        let Some(Token::SingleQuotedString(text)) = next else {
            let message = "UESCAPE must be followed by a simple string literal";
            return Err(self.fault(message, start));
        };
        let is_usual = |character: &char| {
            !(character.is_ascii_hexdigit()
                || matches!(character, '+' | '\'' | '"' | ' ' | '\t' | '\n' | '\r' | '\x0c'))
        };
        match text.chars().next().filter(is_usual) {
            Some(character) if text.len() == 1 => Ok(Some(character)),
            _ => Err(self.fault("invalid Unicode escape character", start)),
        }
    }

    /// Reads a parameter or a text between dollar signs.
    fn dollar(&mut self, start: usize) -> Result<Token, Error> {
        self.at += 1;
        if self.peek(0).is_some_and(|byte| byte.is_ascii_digit()) {
            self.skip_while(|byte| byte.is_ascii_digit());
            if self.peek(0).is_some_and(is_name_start) {
                self.skip_while(is_name_part);
                return Err(self.fault("trailing junk after parameter", start));
            }
            let name = self.since(start).to_owned();
            return Ok(Token::Placeholder(name));
        }
        if self.peek(0).is_some_and(is_name_start) {
            self.skip_while(|byte| is_name_part(byte) && byte != b'$');
        }
        if self.peek(0) != Some(b'$') {
            self.at = start + 1;
            return Ok(Token::Char('$'));
        }
        self.at += 1;
        let (delimiter, rest) = (self.since(start), self.text.get(self.at..).unwrap_or_default());
        let Some((text, _)) = rest.split_once(delimiter) else {
            return Err(self.unterminated("dollar-quoted string", start));
        };
        self.at += text.len() + delimiter.len();
        Ok(text_token(text.to_owned()))
    }
}

/// Makes the token of a text.
fn text_token(text: String) -> Token {
    // Syntax trees become text again, for example in PREPARE. sqlparser takes these quotes for escaped ones then.
    match text.contains("''") || text.contains("\\'") {
        true => Token::EscapedStringLiteral(text),
        false => Token::SingleQuotedString(text),
    }
}

/// Replaces the escapes `\XXXX` and `\+XXXXXX` in a text by their characters. An error comes with its offset.
fn decode(text: &str, escape: char) -> Result<String, (usize, Error)> {
    let mut decoded = String::with_capacity(text.len());
    let mut high = None;
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let offset = text.len() - rest.len();
        let fault = |message| (offset, Error::of("42601", message));
        let after = rest.get(first.len_utf8()..).unwrap_or_default();
        let (code, length) = if first != escape || after.starts_with(escape) {
            let length = if first == escape { 2 } else { first.len_utf8() };
            (u32::from(first), length)
        } else if let Some(code) = hexadecimal(after.get(..4)) {
            (code, 5)
        } else if let Some(code) =
            after.strip_prefix('+').and_then(|digits| hexadecimal(digits.get(..6)))
        {
            (code, 8)
        } else {
            let hint = "Unicode escapes must be \\XXXX or \\+XXXXXX.";
            return Err((offset, fault("invalid Unicode escape").1.with_hint(hint)));
        };
        rest = rest.get(length..).unwrap_or_default();
        let code = match high.take() {
            None if (0xd800..0xdc00).contains(&code) => {
                high = Some(code);
                continue;
            }
            None if (0xdc00..0xe000).contains(&code) => None,
            None => Some(code),
            Some(high) => join_surrogates(high, code),
        };
        let code = code.ok_or_else(|| fault("invalid Unicode surrogate pair"))?;
        let character = char::from_u32(code).filter(|character| *character != '\0');
        decoded.push(character.ok_or_else(|| fault("invalid Unicode escape value"))?);
    }
    match high {
        None => Ok(decoded),
        Some(_) => Err((text.len(), Error::of("42601", "invalid Unicode surrogate pair"))),
    }
}

/// Returns the code of a character that two others stand for; `None` if they do not belong together.
fn join_surrogates(high: u32, low: u32) -> Option<u32> {
    (0xdc00..0xe000).contains(&low).then(|| 0x10000 + ((high & 0x3ff) << 10) + (low & 0x3ff))
}

fn hexadecimal(digits: Option<&str>) -> Option<u32> {
    let digits = digits.filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
    u32::from_str_radix(digits, 16).ok()
}

/// Returns the text of a literal. Its escapes may have given bytes that are no characters.
fn valid_text(bytes: Vec<u8>) -> Result<String, Error> {
    let zero = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    let (bytes, end) = match String::from_utf8(bytes) {
        Ok(text) if zero == text.len() => return Ok(text),
        Ok(text) => (text.into_bytes(), zero),
        Err(error) => {
            let end = error.utf8_error().valid_up_to();
            (error.into_bytes(), end.min(zero))
        }
    };
    let rest = bytes.get(end..).unwrap_or_default();
    let length = match rest.first() {
        Some(0xc0..=0xdf) => 2,
        Some(0xe0..=0xef) => 3,
        Some(0xf0..=0xf7) => 4,
        _ => 1,
    };
    let shown: Vec<String> = rest.iter().take(length).map(|byte| format!("0x{byte:02x}")).collect();
    let message = format_args!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" "));
    Err(Error::of("22021", message))
}
