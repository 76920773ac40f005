//! Tokens of JSON text, with PostgreSQL's error messages.

use std::fmt;

use crate::Error;

/// Longest excerpt of a line in the context of an error, in bytes.
const EXCERPT_MAX: usize = 50;
/// Number of bytes at the start of a line that are shown rather than replaced by dots.
const DOTS: usize = 3;

/// A token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JsonToken {
    ObjectStart,
    ObjectEnd,
    ArrayStart,
    ArrayEnd,
    Comma,
    Colon,
    String,
    Number,
    True,
    False,
    Null,
    End,
}

/// Splits a text into tokens.
#[derive(Debug)]
pub(super) struct JsonLexer<'a> {
    text: &'a str,
    /// Current token.
    token: JsonToken,
    /// Its first byte, and the first one after it.
    start: usize,
    end: usize,
    /// Number of the current line, from 1, and its first byte.
    line: usize,
    line_start: usize,
    /// True if escapes in strings must stand for characters that PostgreSQL's text can hold.
    decodes: bool,
}

impl<'a> JsonLexer<'a> {
    /// Starts at the first token.
    pub(super) fn new(text: &'a str, decodes: bool) -> Result<Self, Error> {
        let mut lexer =
            Self { text, token: JsonToken::End, start: 0, end: 0, line: 1, line_start: 0, decodes };
        lexer.advance()?;
        Ok(lexer)
    }

    /// Returns the current token.
    pub(super) const fn token(&self) -> JsonToken {
        self.token
    }

    /// Returns the text of the current token.
    pub(super) fn raw(&self) -> &'a str {
        self.text.get(self.start..self.end).unwrap_or_default()
    }

    /// Moves on if the current token is the wanted one. `expected` describes what can stand here.
    pub(super) fn expect(&mut self, token: JsonToken, expected: &str) -> Result<(), Error> {
        match self.token == token {
            true if token == JsonToken::End => Ok(()),
            true => self.advance(),
            false => Err(self.unexpected(expected)),
        }
    }

    /// Error for a token that cannot stand here.
    pub(super) fn unexpected(&self, expected: &str) -> Error {
        match self.token {
            JsonToken::End => self.syntax_error("The input string ended unexpectedly."),
            _ => {
                let found = self.raw();
                self.syntax_error(format_args!("Expected {expected}, but found \"{found}\"."))
            }
        }
    }

    fn byte(&self, at: usize) -> Option<u8> {
        self.text.as_bytes().get(at).copied()
    }

    /// Moves to the next token.
    pub(super) fn advance(&mut self) -> Result<(), Error> {
        let mut at = self.end;
        while let Some(blank @ (b' ' | b'\t' | b'\n' | b'\r')) = self.byte(at) {
            at += 1;
            if blank == b'\n' {
                self.line += 1;
                self.line_start = at;
            }
        }
        self.start = at;
        let (token, length) = match self.byte(at) {
            None => (JsonToken::End, 0),
            Some(b'{') => (JsonToken::ObjectStart, 1),
            Some(b'}') => (JsonToken::ObjectEnd, 1),
            Some(b'[') => (JsonToken::ArrayStart, 1),
            Some(b']') => (JsonToken::ArrayEnd, 1),
            Some(b',') => (JsonToken::Comma, 1),
            Some(b':') => (JsonToken::Colon, 1),
            Some(b'"') => return self.string(),
            Some(b'-' | b'0'..=b'9') => return self.number(),
            Some(_) => return self.word(),
        };
        self.token = token;
        self.end = at + length;
        Ok(())
    }

    /// Returns the end of the letters, digits and underscores that start at a position.
    fn word_end(&self, mut at: usize) -> usize {
        while self.byte(at).is_some_and(|b| b.is_ascii_alphanumeric() || b == b'_' || b >= 0x80) {
            at += 1;
        }
        at
    }

    fn word(&mut self) -> Result<(), Error> {
        self.end = self.word_end(self.start);
        if self.end == self.start {
            self.end += 1;
        }
        self.token = match self.raw() {
            "true" => JsonToken::True,
            "false" => JsonToken::False,
            "null" => JsonToken::Null,
            _ => return Err(self.invalid_token()),
        };
        Ok(())
    }

    fn number(&mut self) -> Result<(), Error> {
        let digits = |mut at: usize| {
            while self.byte(at).is_some_and(|byte| byte.is_ascii_digit()) {
                at += 1;
            }
            at
        };
        let whole = self.start + usize::from(self.byte(self.start) == Some(b'-'));
        let mut at = if self.byte(whole) == Some(b'0') { whole + 1 } else { digits(whole) };
        let mut valid = at > whole;
        if self.byte(at) == Some(b'.') {
            let end = digits(at + 1);
            valid &= end > at + 1;
            at = end;
        }
        if let Some(b'e' | b'E') = self.byte(at) {
            let first = at + 1 + usize::from(matches!(self.byte(at + 1), Some(b'+' | b'-')));
            let end = digits(first);
            valid &= end > first;
            at = end;
        }
        self.end = self.word_end(at);
        self.token = JsonToken::Number;
        match valid && self.end == at {
            true => Ok(()),
            false => Err(self.invalid_token()),
        }
    }

    fn string(&mut self) -> Result<(), Error> {
        let mut at = self.start + 1;
        // Position after a high surrogate, which only a low one can follow.
        let mut surrogate = false;
        loop {
            match self.byte(at) {
                None => {
                    self.end = at;
                    return Err(self.invalid_token());
                }
                Some(b'\\') => at = self.escape(at + 1, &mut surrogate)?,
                Some(_) if surrogate => return Err(self.wrong_surrogate(at, LONE_SURROGATE)),
                Some(b'"') => break,
                Some(byte) if byte < b' ' => {
                    self.end = at;
                    let detail = format_args!("Character with value 0x{byte:02x} must be escaped.");
                    return Err(self.syntax_error(detail));
                }
                Some(_) => at += 1,
            }
        }
        self.token = JsonToken::String;
        self.end = at + 1;
        Ok(())
    }

    /// Checks the escape sequence whose second byte is given, and returns the position after it.
    fn escape(&mut self, at: usize, surrogate: &mut bool) -> Result<usize, Error> {
        match self.byte(at) {
            None => {
                self.end = at;
                Err(self.invalid_token())
            }
            Some(b'u') => self.unicode_escape(at + 1, surrogate),
            Some(_) if *surrogate => Err(self.wrong_surrogate(at, LONE_SURROGATE)),
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => Ok(at + 1),
            Some(_) => {
                self.start = at;
                self.end = self.character_end(at);
                let detail = format_args!("Escape sequence \"\\{}\" is invalid.", self.raw());
                Err(self.syntax_error(detail))
            }
        }
    }

    fn unicode_escape(&mut self, first: usize, surrogate: &mut bool) -> Result<usize, Error> {
        let mut code = 0;
        for at in first..first + 4 {
            let Some(byte) = self.byte(at) else {
                self.end = at;
                return Err(self.invalid_token());
            };
            let Some(digit) = char::from(byte).to_digit(16) else {
                self.end = self.character_end(at);
                let detail = "\"\\u\" must be followed by four hexadecimal digits.";
                return Err(self.syntax_error(detail));
            };
            code = code * 16 + digit;
        }
        let last = first + 3;
        match code {
            _ if !self.decodes => {}
            0xd800..0xdc00 if *surrogate => {
                let detail = "Unicode high surrogate must not follow a high surrogate.";
                return Err(self.wrong_surrogate(last, detail));
            }
            0xd800..0xdc00 => *surrogate = true,
            0xdc00..0xe000 if *surrogate => *surrogate = false,
            0xdc00..0xe000 => return Err(self.wrong_surrogate(last, LONE_SURROGATE)),
            _ if *surrogate => return Err(self.wrong_surrogate(last, LONE_SURROGATE)),
            0 => {
                self.end = first + 4;
                let error = Error::of("22P05", "unsupported Unicode escape sequence")
                    .with_detail("\\u0000 cannot be converted to text.");
                return Err(self.in_context(error));
            }
            _ => {}
        }
        Ok(first + 4)
    }

    /// Returns the end of the character that starts at a position.
    fn character_end(&self, at: usize) -> usize {
        let character = self.text.get(at..).and_then(|rest| rest.chars().next());
        at + character.map_or(1, char::len_utf8)
    }

    fn wrong_surrogate(&mut self, at: usize, detail: &str) -> Error {
        self.end = self.character_end(at);
        self.syntax_error(detail)
    }

    fn invalid_token(&self) -> Error {
        self.syntax_error(format_args!("Token \"{}\" is invalid.", self.raw()))
    }

    fn syntax_error(&self, detail: impl fmt::Display) -> Error {
        self.in_context(
            Error::of("22P02", "invalid input syntax for type json").with_detail(detail),
        )
    }

    /// Adds the line of the text up to the current token.
    fn in_context(&self, error: Error) -> Error {
        let line = self.text.get(self.line_start..self.end).unwrap_or_default();
        let mut excerpt = line;
        while excerpt.len() >= EXCERPT_MAX {
            let mut rest = excerpt.chars();
            rest.next();
            excerpt = rest.as_str();
        }
        let (dots, excerpt) = match line.len() - excerpt.len() > DOTS {
            true => ("...", excerpt),
            false => ("", line),
        };
        let ended = matches!(self.byte(self.end), None | Some(b'\n' | b'\r'));
        let more = if ended { "" } else { "..." };
        let context = format!("JSON data, line {}: {dots}{excerpt}{more}", self.line);
        Error { context: Some(context), ..error }
    }
}

const LONE_SURROGATE: &str = "Unicode low surrogate must follow a high surrogate.";
