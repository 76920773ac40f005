//! Parser of JSON text, which passes the parts to a sink.

use super::{
    DEPTH_MAX,
    lexer::{JsonLexer, JsonToken},
};
use crate::Error;

/// Receiver of the parts of a text, in their order. It ignores what it does not implement.
pub(super) trait JsonSink<'a> {
    /// True if the sink converts strings, so that each escape must stand for a character.
    const DECODES: bool;

    /// Takes a string, number, boolean or null.
    fn scalar(&mut self, _token: JsonToken, _raw: &'a str) -> Result<(), Error> {
        Ok(())
    }

    /// Takes the start of an object.
    fn open_object(&mut self) {}

    /// Takes the key of a member, with its quotes. The value follows.
    fn key(&mut self, _raw: &'a str) {}

    /// Takes the end of an object.
    fn close_object(&mut self) {}

    /// Takes the start of an array.
    fn open_array(&mut self) {}

    /// Takes the comma between two elements of an array.
    fn next_element(&mut self) {}

    /// Takes the end of an array.
    fn close_array(&mut self) {}
}

/// Sink for checking a text, with or without the characters of its strings.
#[derive(Debug)]
pub(super) struct JsonCheck<const DECODES: bool>;

impl<const DECODES: bool> JsonSink<'_> for JsonCheck<DECODES> {
    const DECODES: bool = DECODES;
}

/// Parses a text with one value. Nested values need no stack.
pub(super) fn parse<'a, S: JsonSink<'a>>(text: &'a str, sink: &mut S) -> Result<(), Error> {
    let mut lexer = JsonLexer::new(text, S::DECODES)?;
    // First token of each array and object around the current value.
    let mut open = Vec::new();
    loop {
        let token = lexer.token();
        match token {
            JsonToken::ObjectStart | JsonToken::ArrayStart => {
                lexer.advance()?;
                if begin_container(token, &mut lexer, sink)? {
                    open.push(token);
                    if open.len() > DEPTH_MAX {
                        let message = format_args!("JSON value has more than {DEPTH_MAX} levels");
                        return Err(Error::of("54001", message));
                    }
                    continue;
                }
            }
            JsonToken::String
            | JsonToken::Number
            | JsonToken::True
            | JsonToken::False
            | JsonToken::Null => {
                let raw = lexer.raw();
                lexer.advance()?;
                sink.scalar(token, raw)?;
            }
            _ => return Err(lexer.unexpected("JSON value")),
        }
        while let Some(container) = open.last() {
            if next_part(*container, &mut lexer, sink)? {
                break;
            }
            open.pop();
        }
        if open.is_empty() {
            return lexer.expect(JsonToken::End, "end of input");
        }
    }
}

/// Starts an array or object after its first token. Returns false if it is empty, and so has ended.
fn begin_container<'a, S: JsonSink<'a>>(
    container: JsonToken,
    lexer: &mut JsonLexer<'a>,
    sink: &mut S,
) -> Result<bool, Error> {
    if container == JsonToken::ArrayStart {
        sink.open_array();
        if lexer.token() != JsonToken::ArrayEnd {
            return Ok(true);
        }
        sink.close_array();
    } else {
        sink.open_object();
        if lexer.token() != JsonToken::ObjectEnd {
            return parse_key(lexer, sink, "string or \"}\"").map(|()| true);
        }
        sink.close_object();
    }
    lexer.advance()?;
    Ok(false)
}

/// Moves to the next element or member of an array or object. Returns false if it ends.
fn next_part<'a, S: JsonSink<'a>>(
    container: JsonToken,
    lexer: &mut JsonLexer<'a>,
    sink: &mut S,
) -> Result<bool, Error> {
    let more = lexer.token() == JsonToken::Comma;
    if more {
        lexer.advance()?;
    }
    match (container, more) {
        (JsonToken::ArrayStart, true) => sink.next_element(),
        (JsonToken::ArrayStart, false) => {
            lexer.expect(JsonToken::ArrayEnd, "\",\" or \"]\"")?;
            sink.close_array();
        }
        (_, true) => parse_key(lexer, sink, "string")?,
        (_, false) => {
            lexer.expect(JsonToken::ObjectEnd, "\",\" or \"}\"")?;
            sink.close_object();
        }
    }
    Ok(more)
}

/// Parses the key of a member and the colon. `expected` describes what can stand here.
fn parse_key<'a, S: JsonSink<'a>>(
    lexer: &mut JsonLexer<'a>,
    sink: &mut S,
    expected: &str,
) -> Result<(), Error> {
    if lexer.token() != JsonToken::String {
        return Err(lexer.unexpected(expected));
    }
    let key = lexer.raw();
    lexer.advance()?;
    lexer.expect(JsonToken::Colon, "\":\"")?;
    sink.key(key);
    Ok(())
}
