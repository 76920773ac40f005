//! Reads the text form of arrays: `{1,2,NULL}`, `{"a b","c\"d"}`.

use std::str::Chars;

use crate::Error;

/// Returns the texts of an array's elements, `None` for NULL.
pub fn read_array(text: &str) -> Result<Vec<Option<String>>, Error> {
    let mut reader = Reader { text, rest: text.chars() };
    reader.skip_spaces();
    let declared = if reader.skip('[') { Some(reader.dimension()?) } else { None };
    if !reader.skip('{') {
        return Err(reader.malformed(match declared {
            None => "Array value must start with \"{\" or dimension information.",
            Some(_) => "Array contents must start with \"{\".",
        }));
    }
    let elements = reader.elements()?;
    reader.skip_spaces();
    if !reader.rest.as_str().is_empty() {
        return Err(reader.malformed("Junk after closing right brace."));
    }
    if declared.is_some_and(|length| length != elements.len()) {
        return Err(reader.malformed("Specified array dimensions do not match array contents."));
    }
    Ok(elements)
}

const fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t'..='\r')
}

struct Reader<'a> {
    text: &'a str,
    rest: Chars<'a>,
}

impl Reader<'_> {
    fn malformed(&self, detail: &str) -> Error {
        let message = format_args!("malformed array literal: \"{}\"", self.text);
        Error::of("22P02", message).with_detail(detail)
    }

    fn unexpected(&self, character: Option<char>) -> Error {
        match character {
            Some(character) => self.malformed(&format!("Unexpected \"{character}\" character.")),
            None => self.malformed("Unexpected end of input."),
        }
    }

    fn peek(&self) -> Option<char> {
        self.rest.clone().next()
    }

    fn skip(&mut self, wanted: char) -> bool {
        let found = self.peek() == Some(wanted);
        if found {
            self.rest.next();
        }
        found
    }

    fn skip_spaces(&mut self) {
        self.rest = self.rest.as_str().trim_start_matches(is_space).chars();
    }

    /// Reads the dimension of `[1:3]={1,2,3}` after its bracket; returns the number of elements.
    fn dimension(&mut self) -> Result<usize, Error> {
        const MISSING: &str = "\"[\" must introduce explicitly-specified array dimensions.";
        let first = self.number().ok_or_else(|| self.malformed(MISSING))?;
        let (lower, upper) = match self.skip(':') {
            true => (
                first,
                self.number().ok_or_else(|| self.malformed("Missing array dimension value."))?,
            ),
            false => (1, first),
        };
        if !self.skip(']') {
            return Err(self.malformed("Missing \"]\" after array dimensions."));
        }
        if upper < lower {
            return Err(Error::of("2202E", "upper bound cannot be less than lower bound"));
        }
        self.skip_spaces();
        if self.peek() == Some('[') {
            return Err(several_dimensions());
        }
        if !self.skip('=') {
            return Err(self.malformed("Missing \"=\" after array dimensions."));
        }
        self.skip_spaces();
        if lower != 1 {
            return Err(Error::unsupported("an array whose first subscript is not 1"));
        }
        Ok(usize::try_from(upper).unwrap_or_default())
    }

    fn number(&mut self) -> Option<i32> {
        let rest = self.rest.as_str();
        let sign = usize::from(rest.starts_with(['-', '+']));
        let digits = rest.bytes().skip(sign).take_while(u8::is_ascii_digit).count();
        let (number, rest) = rest.split_at_checked(sign + digits)?;
        self.rest = rest.chars();
        number.parse().ok()
    }

    /// Reads the elements up to the closing brace.
    fn elements(&mut self) -> Result<Vec<Option<String>>, Error> {
        let mut elements = Vec::new();
        self.skip_spaces();
        if self.skip('}') {
            return Ok(elements);
        }
        if self.peek() == Some('{') {
            return Err(several_dimensions());
        }
        loop {
            self.skip_spaces();
            elements.push(match self.skip('"') {
                true => Some(self.quoted()?),
                false => self.unquoted()?,
            });
            match self.rest.next() {
                Some(',') => {}
                Some('}') => return Ok(elements),
                Some(_) => return Err(self.malformed("Unexpected array element.")),
                None => return Err(self.unexpected(None)),
            }
        }
    }

    /// Reads an element after its opening quote, and the spaces after it.
    fn quoted(&mut self) -> Result<String, Error> {
        let mut element = String::new();
        loop {
            match self.rest.next() {
                Some('"') => break,
                Some('\\') => element.push(self.rest.next().ok_or_else(|| self.unexpected(None))?),
                Some(character) => element.push(character),
                None => return Err(self.unexpected(None)),
            }
        }
        self.skip_spaces();
        Ok(element)
    }

    /// Reads an element without quotes. Spaces at its end do not belong to it, unless there is a backslash before them.
    fn unquoted(&mut self) -> Result<Option<String>, Error> {
        let mut element = String::new();
        let (mut kept, mut escaped) = (0, false);
        loop {
            match self.peek() {
                None => return Err(self.unexpected(None)),
                Some(end @ (',' | '}')) if element.is_empty() => {
                    return Err(self.unexpected(Some(end)));
                }
                Some(',' | '}') => break,
                Some('"') => return Err(self.malformed("Unexpected array element.")),
                Some('{') => return Err(self.unexpected(Some('{'))),
                Some(character) => {
                    self.rest.next();
                    let backslash = character == '\\';
                    let character = match backslash {
                        true => self.rest.next().ok_or_else(|| self.unexpected(None))?,
                        false => character,
                    };
                    element.push(character);
                    escaped |= backslash;
                    if backslash || !is_space(character) {
                        kept = element.len();
                    }
                }
            }
        }
        element.truncate(kept);
        let null = !escaped && element.eq_ignore_ascii_case("null");
        Ok((!null).then_some(element))
    }
}

fn several_dimensions() -> Error {
    Error::unsupported("an array of several dimensions")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Text of an array, then PostgreSQL's elements joined by `|`, or its error.
    #[test]
    fn literals_are_read_as_in_postgres() {
        for (text, expected) in [
            ("{}", ""),
            (" { } ", ""),
            ("{1, 2 ,3 }", "1|2|3"),
            ("{a b, c}", "a b|c"),
            (r#"{"a b","c\"d","e\\f"}"#, r#"a b|c"d|e\f"#),
            (r#"{NULL,null,"NULL",nul}"#, "-|-|NULL|nul"),
            (r#"{"",a}"#, "|a"),
            (r"{a\,b}", "a,b"),
            (r"{\ a\ }", " a "),
            (r#"{ "a" }"#, "a"),
            ("[1:2] = {a,b}", "a|b"),
            ("[2]={a,b}", "a|b"),
            ("{a\tb,\n c\n}", "a\tb|c"),
            ("{'a',[a],a:b,é}", "'a'|[a]|a:b|é"),
            ("", "Array value must start with \"{\" or dimension information."),
            ("a", "Array value must start with \"{\" or dimension information."),
            ("{", "Unexpected end of input."),
            ("{a,", "Unexpected end of input."),
            ("{a,}", "Unexpected \"}\" character."),
            ("{,a}", "Unexpected \",\" character."),
            ("{a,,b}", "Unexpected \",\" character."),
            ("{a}b", "Junk after closing right brace."),
            ("{a}}", "Junk after closing right brace."),
            (r#"{a"b}"#, "Unexpected array element."),
            (r#"{"a"b}"#, "Unexpected array element."),
            (r#"{"a""b"}"#, "Unexpected array element."),
            (r#"{"a"#, "Unexpected end of input."),
            (r"{a\", "Unexpected end of input."),
            ("[1:2={a,b}", "Missing \"]\" after array dimensions."),
            ("[1:3]={a,b}", "Specified array dimensions do not match array contents."),
            ("[a]={a}", "\"[\" must introduce explicitly-specified array dimensions."),
            ("[1:2]{a,b}", "Missing \"=\" after array dimensions."),
            ("{1,{2}}", "Unexpected \"{\" character."),
            ("[2:1]={}", "upper bound cannot be less than lower bound"),
            ("[2:3]={1,2}", "an array whose first subscript is not 1 is not supported"),
            ("{{1,2},{3,4}}", "an array of several dimensions is not supported"),
        ] {
            let found = match read_array(text) {
                Ok(elements) => {
                    let shown = elements.into_iter().map(|one| one.unwrap_or_else(|| "-".into()));
                    shown.collect::<Vec<_>>().join("|")
                }
                Err(error) => error.detail.unwrap_or(error.message),
            };
            assert_eq!(found, expected, "{text}");
        }
    }
}
