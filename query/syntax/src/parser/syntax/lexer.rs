//! Splits a statement into tokens by the lexical rules of PostgreSQL.
//!
//! The text of quoted literals is final: escapes are resolved, and literals that continue on the next line are one token.
//! Names are cut to the length that PostgreSQL allows.

mod literal;
mod operator;

use std::{borrow::Cow, ops::Range};

use sqlparser::{
    keywords::Keyword,
    tokenizer::{Location, Span, Token, TokenWithSpan},
};

use self::operator::operator_token;
use crate::{Error, parser::role::without_password};

/// Greatest length of a name in bytes.
const NAME_BYTES_MAX: usize = 63;
/// Characters of operators.
const OPERATORS: &[u8] = b"~!@#^&|`?+-*/%<>=";
/// Characters that make a sign at the end of an operator a part of it.
const UNUSUAL_OPERATORS: &[u8] = b"~!@#^&|`?%";

/// First words of queries.
pub(super) const QUERIES: [Keyword; 3] = [Keyword::SELECT, Keyword::VALUES, Keyword::WITH];

/// Splits a text into tokens. After an error, `tokens` has those before it.
pub fn lex(text: &str, tokens: &mut Vec<TokenWithSpan>) -> Result<(), Error> {
    let mut lexer = Lexer { text, at: 0 };
    let (mut located, mut location) = (0, Location::new(1, 1));
    let mut locate = |at: usize| {
        for byte in text.as_bytes().get(located..at).unwrap_or_default() {
            match byte {
                b'\n' => location = Location::new(location.line + 1, 1),
                // The other bytes of a character.
                0x80..=0xbf => {}
                _ => location.column += 1,
            }
        }
        located = at;
        location
    };
    loop {
        lexer.skip_blank()?;
        if lexer.at == text.len() {
            return Ok(());
        }
        let start = locate(lexer.at);
        let token = lexer.next()?;
        tokens.push(TokenWithSpan { token, span: Span::new(start, locate(lexer.at)) });
    }
}

/// Returns the text of the token that begins at a position.
pub(super) fn token_text(text: &str, start: usize) -> &str {
    let mut lexer = Lexer { text, at: start };
    match lexer.next() {
        Ok(_) => lexer.since(start),
        Err(_) => "",
    }
}

/// Returns the start of the innermost query in parentheses around a position.
pub(super) fn query_around(text: &str, position: usize) -> Option<usize> {
    let mut lexer = Lexer { text, at: 0 };
    // Open parentheses, with the start of the query in them.
    let mut open = Vec::new();
    let mut is_first = false;
    loop {
        lexer.skip_blank().ok()?;
        if lexer.at >= position {
            return open.into_iter().rev().flatten().next();
        }
        let start = lexer.at;
        let token = lexer.next().ok()?;
        match &token {
            Token::LParen => open.push(None),
            Token::RParen => {
                open.pop();
            }
            Token::Word(word) if is_first && QUERIES.contains(&word.keyword) => {
                open.pop();
                open.push(Some(start));
            }
            _ => {}
        }
        is_first = token == Token::LParen;
    }
}

/// Makes the error for a part of a text. It does not show a text that may be a password.
pub(super) fn error_near(message: &str, text: &str, part: Range<usize>) -> Error {
    let start = part.start;
    let near = text.get(part).unwrap_or_default();
    let is_secret = near.contains(['\'', '$']) && matches!(without_password(text), Cow::Owned(_));
    let mut error = match near {
        "" => Error::of("42601", format_args!("{message} at end of input")),
        _ if is_secret => Error::of("42601", message),
        _ => Error::of("42601", format_args!("{message} at or near \"{near}\"")),
    };
    error.position = Some(start + 1);
    error
}

/// Position in a text.
#[derive(Debug)]
struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Lexer<'a> {
    fn peek(&self, ahead: usize) -> Option<u8> {
        self.text.as_bytes().get(self.at + ahead).copied()
    }

    /// Returns the part of the text up to the current position.
    fn since(&self, start: usize) -> &'a str {
        self.text.get(start..self.at).unwrap_or_default()
    }

    /// Moves over the bytes that pass a test.
    fn skip_while(&mut self, test: impl Fn(u8) -> bool) {
        let rest = self.text.as_bytes().get(self.at..).unwrap_or_default();
        self.at += rest.iter().take_while(|byte| test(**byte)).count();
    }

    /// Makes the error for a part of the text that begins at `start` and ends at the current position.
    fn fault(&self, message: &str, start: usize) -> Error {
        error_near(message, self.text, start..self.at)
    }

    /// Makes the error for a literal or comment without an end.
    fn unterminated(&mut self, what: &str, start: usize) -> Error {
        self.at = self.text.len();
        self.fault(&format!("unterminated {what}"), start)
    }

    /// Moves over white space and comments.
    fn skip_blank(&mut self) -> Result<(), Error> {
        loop {
            match (self.peek(0), self.peek(1)) {
                (Some(byte), _) if is_space(byte) => self.at += 1,
                (Some(b'-'), Some(b'-')) => self.skip_while(|byte| !matches!(byte, b'\n' | b'\r')),
                (Some(b'/'), Some(b'*')) => self.skip_comment()?,
                _ => return Ok(()),
            }
        }
    }

    /// Moves over a comment, which may contain others.
    fn skip_comment(&mut self) -> Result<(), Error> {
        let (start, mut depth) = (self.at, 0);
        loop {
            depth = match (self.peek(0), self.peek(1)) {
                (Some(b'/'), Some(b'*')) => depth + 1,
                (Some(b'*'), Some(b'/')) => depth - 1,
                (Some(_), _) => {
                    self.at += 1;
                    continue;
                }
                (None, _) => return Err(self.unterminated("/* comment", start)),
            };
            self.at += 2;
            if depth == 0 {
                return Ok(());
            }
        }
    }

    /// Reads the next token.
    fn next(&mut self) -> Result<Token, Error> {
        let (first, second) = (self.peek(0).unwrap_or_default(), self.peek(1));
        match (first.to_ascii_lowercase(), second) {
            (b'\'' | b'"' | b'$', _) | (b'b' | b'e' | b'x' | b'n', Some(b'\'')) => self.literal(),
            (b'u', Some(b'&')) if matches!(self.peek(2), Some(b'\'' | b'"')) => self.literal(),
            (byte, _) if is_name_start(byte) => Ok(self.word()),
            (b'0'..=b'9', _) | (b'.', Some(b'0'..=b'9')) => self.number(),
            (b':', Some(b':')) => Ok(self.punctuation(2, Token::DoubleColon)),
            (b':', Some(b'=')) => Ok(self.punctuation(2, Token::Assignment)),
            (b'.', Some(b'.')) => Ok(self.punctuation(2, Token::Char('.'))),
            (byte, _) if OPERATORS.contains(&byte) => self.operator(),
            _ => {
                self.at += 1;
                Ok(match first {
                    b',' => Token::Comma,
                    b'(' => Token::LParen,
                    b')' => Token::RParen,
                    b'[' => Token::LBracket,
                    b']' => Token::RBracket,
                    b'.' => Token::Period,
                    b';' => Token::SemiColon,
                    b':' => Token::Colon,
                    other => Token::Char(other.into()),
                })
            }
        }
    }

    fn punctuation(&mut self, length: usize, token: Token) -> Token {
        self.at += length;
        token
    }

    /// Reads a keyword or a name without quotes.
    fn word(&mut self) -> Token {
        let start = self.at;
        self.skip_while(is_name_part);
        Token::make_word(shortened(self.since(start)), None)
    }

    /// Reads a number such as `1`, `1.`, `.5` or `1e-3`.
    fn number(&mut self) -> Result<Token, Error> {
        const JUNK: &str = "trailing junk after numeric literal";
        let start = self.at;
        let is_digit = |byte: u8| byte.is_ascii_digit();
        self.skip_while(is_digit);
        if self.peek(0) == Some(b'.') && self.peek(1) != Some(b'.') {
            self.at += 1;
            self.skip_while(is_digit);
        }
        if matches!(self.peek(0), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(self.peek(1), Some(b'+' | b'-')));
            if self.peek(1 + sign).is_some_and(is_digit) {
                self.at += 1 + sign;
                self.skip_while(is_digit);
            } else if sign == 1 {
                self.at += 2;
                return Err(self.fault(JUNK, start));
            }
        }
        if self.peek(0).is_some_and(is_name_start) {
            self.skip_while(is_name_part);
            return Err(self.fault(JUNK, start));
        }
        Ok(Token::Number(self.since(start).to_owned(), false))
    }

    /// Reads an operator. It ends before a comment, and before a sign that may belong to the operand after it.
    fn operator(&mut self) -> Result<Token, Error> {
        let start = self.at;
        self.skip_while(|byte| OPERATORS.contains(&byte));
        let mut operator = self.since(start);
        for comment in ["/*", "--"] {
            operator = operator.split_once(comment).map_or(operator, |(operator, _)| operator);
        }
        if !operator.bytes().any(|byte| UNUSUAL_OPERATORS.contains(&byte)) {
            let (first, rest) = operator.split_at(1);
            let length = first.len() + rest.trim_end_matches(['+', '-']).len();
            operator = operator.get(..length).unwrap_or(operator);
        }
        self.at = start + operator.len();
        if operator.len() > NAME_BYTES_MAX {
            return Err(self.fault("operator too long", start));
        }
        Ok(operator_token(operator))
    }
}

/// Returns a name without what exceeds the greatest length.
fn shortened(name: &str) -> &str {
    name.get(..name.floor_char_boundary(NAME_BYTES_MAX)).unwrap_or(name)
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0c)
}

const fn is_name_start(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_' || byte >= 0x80
}

const fn is_name_part(byte: u8) -> bool {
    is_name_start(byte) || byte.is_ascii_digit() || byte == b'$'
}
