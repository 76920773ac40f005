//! Parsers for single values in text form, with the errors of PostgreSQL's input functions.

use std::{
    borrow::Cow,
    num::{IntErrorKind, ParseIntError},
    str::FromStr,
};

use hypertide_proto::schema::NUMERIC_DEFAULT;

use super::{
    catalog::format_type,
    fast_parse,
    numeric::SqlInteger,
    pg_type::{MODIFIER_HEADER, PgType},
};
use crate::Error;

/// Number of bytes of a UUID.
const UUID_BYTES: usize = 16;

/// Error for a text that is no value of the type.
pub fn invalid_syntax(type_name: &str, text: &str) -> Error {
    Error::of("22P02", format_args!("invalid input syntax for type {type_name}: \"{text}\""))
}

/// Returns true for the characters that C counts as space.
const fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t'..='\r')
}

/// Parses an integer. Spaces around it are ignored.
pub fn parse_integer<T>(text: &str) -> Result<T, Error>
where
    T: SqlInteger + FromStr<Err = ParseIntError>,
{
    let number = text.trim_matches(is_space);
    number.parse().map_err(|_| {
        // PostgreSQL reads the digits first, as a negative number, and then finds what does not belong to them.
        let digits = number.strip_prefix(['-', '+']).unwrap_or(number);
        let end = digits.find(|byte: char| !byte.is_ascii_digit()).unwrap_or(digits.len());
        let (digits, rest) = digits.split_at(end);
        let overflow = |error: ParseIntError| *error.kind() == IntErrorKind::NegOverflow;
        let too_large = format!("-{digits}").parse::<T>().is_err_and(overflow);
        match too_large || (rest.is_empty() && !digits.is_empty()) {
            true => {
                let message = format_args!("value \"{text}\" is out of range for type {}", T::NAME);
                Error::of("22003", message)
            }
            false => invalid_syntax(T::NAME, text),
        }
    })
}

/// Parses an OID. As in PostgreSQL, negative numbers down to that of an integer wrap around.
pub fn parse_oid(text: &str) -> Result<u32, Error> {
    let number = text.trim_matches(is_space);
    let digits = number.strip_prefix(['-', '+']).unwrap_or(number);
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return Err(invalid_syntax("oid", text));
    }
    let value: Option<i64> = number.parse().ok();
    let oid = value.and_then(|value| match i32::try_from(value) {
        Ok(value) => Some(value.cast_unsigned()),
        Err(_) => u32::try_from(value).ok(),
    });
    oid.ok_or_else(|| {
        Error::of("22003", format_args!("value \"{text}\" is out of range for type oid"))
    })
}

/// Parses a float of eight bytes.
pub fn parse_float8(text: &str) -> Result<f64, Error> {
    match fast_parse::float(text) {
        Some(value) => Ok(value),
        None => {
            parse_float(text, "double precision", |value: f64| (value.is_infinite(), value == 0.0))
        }
    }
}

/// Parses a float of four bytes.
pub fn parse_float4(text: &str) -> Result<f32, Error> {
    parse_float(text, "real", |value: f32| (value.is_infinite(), value == 0.0))
}

/// Parses a float. `edge` tells if a value is infinite, and if it is zero: such a value is out of range if the text has
/// other digits.
fn parse_float<T: FromStr + Copy>(
    text: &str,
    type_name: &str,
    edge: fn(T) -> (bool, bool),
) -> Result<T, Error> {
    let number = text.trim_matches(is_space);
    let value = number.parse().map_err(|_| invalid_syntax(type_name, text))?;
    let (infinite, zero) = edge(value);
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let overflow = infinite && mantissa.bytes().any(|byte| byte.is_ascii_digit());
    let underflow = zero && mantissa.bytes().any(|byte| matches!(byte, b'1'..=b'9'));
    match overflow || underflow {
        true => {
            let message = format_args!("\"{number}\" is out of range for type {type_name}");
            Err(Error::of("22003", message))
        }
        false => Ok(value),
    }
}

/// Parses a UUID and returns its canonical form. It may stand in braces, and have a hyphen after each four digits.
pub fn parse_uuid(text: &str) -> Result<String, Error> {
    if text.len() == uuid::fmt::Hyphenated::LENGTH && uuid::Uuid::try_parse(text).is_ok() {
        return Ok(text.to_ascii_lowercase());
    }
    let inner = text.strip_prefix('{').map_or(Some(text), |rest| rest.strip_suffix('}'));
    let parse = |inner: &str| {
        let mut bytes = [0; UUID_BYTES];
        let mut rest = inner.as_bytes();
        for (at, byte) in bytes.iter_mut().enumerate() {
            let (digits, after) = rest.split_first_chunk::<2>()?;
            hex::decode_to_slice(digits, std::slice::from_mut(byte)).ok()?;
            let hyphen = at % 2 == 1 && at < UUID_BYTES - 1;
            rest = after.strip_prefix(b"-").filter(|_| hyphen).unwrap_or(after);
        }
        rest.is_empty().then(|| uuid::Uuid::from_bytes(bytes).to_string())
    };
    inner.and_then(parse).ok_or_else(|| invalid_syntax("uuid", text))
}

/// Parses bytes, either as hexadecimal digits after `\x`, or as text with octal escapes.
pub fn parse_bytea(text: &str) -> Result<Vec<u8>, Error> {
    match text.strip_prefix("\\x") {
        Some(digits) => parse_hex(digits),
        None => {
            let bytes = parse_escaped(text.as_bytes());
            bytes.ok_or_else(|| Error::of("22P02", "invalid input syntax for type bytea"))
        }
    }
}

/// Parses pairs of hexadecimal digits, between which there may be spaces.
fn parse_hex(text: &str) -> Result<Vec<u8>, Error> {
    let digit = |character: char| {
        let digit = character.to_digit(16).and_then(|digit| u8::try_from(digit).ok());
        digit.ok_or_else(|| {
            Error::of("22023", format_args!("invalid hexadecimal digit: \"{character}\""))
        })
    };
    let mut bytes = Vec::with_capacity(text.len() / 2);
    let mut characters = text.chars();
    while let Some(first) = characters.next() {
        if matches!(first, ' ' | '\n' | '\t' | '\r') {
            continue;
        }
        let high = digit(first)?;
        let second = characters
            .next()
            .ok_or_else(|| Error::of("22023", "invalid hexadecimal data: odd number of digits"))?;
        bytes.push(high << 4 | digit(second)?);
    }
    Ok(bytes)
}

/// Replaces `\\` and `\ooo` by the bytes that they stand for; `None` for other backslashes.
fn parse_escaped(mut text: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    loop {
        let (byte, rest) = match text {
            [] => return Some(bytes),
            [b'\\', b'\\', rest @ ..] => (b'\\', rest),
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', rest @ ..] => {
                ((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'), rest)
            }
            [b'\\', ..] => return None,
            [byte, rest @ ..] => (*byte, rest),
        };
        bytes.push(byte);
        text = rest;
    }
}

/// Error for digits that a column declared as `numeric` alone cannot hold. PostgreSQL would keep them, and a declared
/// scale would ask for rounding.
fn lost_digits(scale: i8) -> Error {
    let message =
        format_args!("a numeric value has more than {scale} digits after the decimal point");
    Error::of("22003", message).with_hint(
        "Declare the column as numeric(precision, scale) to keep more digits, or to round the values.",
    )
}

fn numeric_overflow(precision: u8, scale: i8) -> Error {
    let digits = i32::from(precision) - i32::from(scale);
    Error::of("22003", "numeric field overflow").with_detail(format_args!(
        "A field with precision {precision}, scale {scale} must round to an absolute value less than 10^{digits}."
    ))
}

/// Parses a decimal with this precision and scale, rounded half away from zero. Returns the unscaled number.
pub fn parse_decimal(text: &str, precision: u8, scale: i8) -> Result<i128, Error> {
    let trimmed = text.trim();
    let bad = || invalid_syntax("numeric", text);
    if ["nan", "infinity", "-infinity", "inf", "-inf"]
        .iter()
        .any(|word| trimmed.eq_ignore_ascii_case(word))
    {
        return Err(Error::unsupported(format_args!("numeric value \"{trimmed}\"")));
    }
    let (mantissa, exponent) = match trimmed.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().map_err(|_| bad())?),
        None => (trimmed, 0),
    };
    let (negative, digits) = match mantissa.strip_prefix(['-', '+']) {
        Some(digits) => (mantissa.starts_with('-'), digits),
        None => (false, mantissa),
    };
    let (whole, part) = digits.split_once('.').unwrap_or((digits, ""));
    let all = || whole.bytes().chain(part.bytes());
    if whole.len() + part.len() == 0 || !all().all(|byte| byte.is_ascii_digit()) {
        return Err(bad());
    }
    // Number of digits up to the last place of the scale; the digit after them decides the rounding.
    let point = i64::try_from(whole.len()).map_err(|_| bad())? + i64::from(exponent);
    let kept = point + i64::from(scale);
    let overflow = || numeric_overflow(precision, scale);
    let limit = 10i128.pow(u32::from(precision));
    let mut value = 0i128;
    let mut digits = all();
    for _ in 0..kept.max(0) {
        let digit = i128::from(digits.next().unwrap_or(b'0') - b'0');
        // Tested before the multiplication, since ten times the limit exceeds the range of the type.
        if value > (limit - 1 - digit) / 10 {
            return Err(overflow());
        }
        value = value * 10 + digit;
        if value == 0 && digits.size_hint().1 == Some(0) {
            break;
        }
    }
    if (precision, scale) == NUMERIC_DEFAULT && digits.clone().any(|digit| digit != b'0') {
        return Err(lost_digits(scale));
    }
    if kept >= 0 && digits.next().is_some_and(|digit| digit >= b'5') {
        value += 1;
    }
    if value >= limit {
        return Err(overflow());
    }
    Ok(if negative { -value } else { value })
}

/// Adjusts a text to the length of `varchar(n)` or `char(n)`, which is padded with blanks. Only blanks are cut off, unless the
/// cast is explicit.
pub fn fit_text(text: &str, target: PgType, is_explicit: bool) -> Result<Cow<'_, str>, Error> {
    let Ok(length) = usize::try_from(target.modifier - MODIFIER_HEADER) else {
        return Ok(text.into());
    };
    let is_padded = target.oid == PgType::BPCHAR.oid;
    // No character takes less than a byte.
    if text.len() <= length && !is_padded {
        return Ok(text.into());
    }
    let end = text.char_indices().nth(length).map_or(text.len(), |(at, _)| at);
    let (kept, rest) = text.split_at(end);
    if !is_explicit && rest.bytes().any(|byte| byte != b' ') {
        let message = format_args!("value too long for type {}", format_type(target));
        return Err(Error::of("22001", message));
    }
    let missing = if is_padded { length - kept.chars().count() } else { 0 };
    Ok(match missing {
        0 => kept.into(),
        _ => [kept, &" ".repeat(missing)].concat().into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault<T: std::fmt::Debug>(result: Result<T, Error>) -> (&'static str, String) {
        let error = result.unwrap_err();
        (error.state.0, error.message)
    }

    #[test]
    fn integers() {
        assert_eq!(parse_integer::<i32>(" 12 "), Ok(12));
        assert_eq!(parse_integer::<i16>("+5"), Ok(5));
        assert_eq!(parse_integer::<i64>("-9223372036854775808"), Ok(i64::MIN));
        let range = |text| ("22003", format!("value \"{text}\" is out of range for type integer"));
        let syntax = |text| ("22P02", format!("invalid input syntax for type integer: \"{text}\""));
        for text in ["99999999999x", "2147483648", "-2147483649"] {
            assert_eq!(fault(parse_integer::<i32>(text)), range(text));
        }
        for text in ["", "-", "1.5", "3 4", "1_000", "0x1F", "\u{a0}5", "2147483648x"] {
            assert_eq!(fault(parse_integer::<i32>(text)), syntax(text));
        }
    }

    #[test]
    fn oids_wrap_around_as_in_postgres() {
        assert_eq!(parse_oid("-1"), Ok(u32::MAX));
        assert_eq!(parse_oid("4294967295"), Ok(u32::MAX));
        for text in ["4294967296", "-2147483649", "99999999999999999999"] {
            assert_eq!(fault(parse_oid(text)).0, "22003", "{text}");
        }
        assert_eq!(
            fault(parse_oid("1 2")),
            ("22P02", "invalid input syntax for type oid: \"1 2\"".into())
        );
    }

    #[test]
    fn floats() {
        assert_eq!(parse_float8("4e-324"), Ok(5e-324));
        assert_eq!(parse_float8("+Infinity"), Ok(f64::INFINITY));
        assert!(parse_float8("nan").is_ok_and(f64::is_nan));
        assert_eq!(parse_float8("0e-999"), Ok(0.0));
        assert_eq!(
            fault(parse_float8(" 1e400")),
            ("22003", "\"1e400\" is out of range for type double precision".into())
        );
        assert_eq!(
            fault(parse_float4("1e-50")),
            ("22003", "\"1e-50\" is out of range for type real".into())
        );
        for text in ["", " ", "1 2", ".", "1e", "infin", "1d"] {
            assert_eq!(fault(parse_float8(text)).0, "22P02", "{text:?}");
        }
    }

    #[test]
    fn uuids() {
        let canonical = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
        for text in [
            "A0EEBC999C0B4EF8BB6D6BB9BD380A11",
            "{a0ee-bc99-9c0b-4ef8-bb6d-6bb9-bd38-0a11}",
            "a0eebc99-9c0b4ef8-bb6d6bb9bd380a11",
        ] {
            assert_eq!(parse_uuid(text).as_deref(), Ok(canonical), "{text}");
        }
        for text in [
            "a0",
            " a0eebc999c0b4ef8bb6d6bb9bd380a11",
            "{a0eebc999c0b4ef8bb6d6bb9bd380a11",
            "a0eebc999c0b4ef8bb6d6bb9bd380a11-",
            "a0e-ebc999c0b4ef8bb6d6bb9bd380a11",
        ] {
            assert_eq!(fault(parse_uuid(text)).0, "22P02", "{text}");
        }
    }

    #[test]
    fn bytes() {
        assert_eq!(parse_bytea("\\x ff AA"), Ok(vec![0xff, 0xaa]));
        assert_eq!(parse_bytea("a\\\\b\\001ü"), Ok(vec![b'a', b'\\', b'b', 1, 0xc3, 0xbc]));
        for (text, message) in [
            ("\\xf", "invalid hexadecimal data: odd number of digits"),
            ("\\xfg", "invalid hexadecimal digit: \"g\""),
            ("\\x f f", "invalid hexadecimal digit: \" \""),
            ("\\9", "invalid input syntax for type bytea"),
            ("a\\", "invalid input syntax for type bytea"),
            ("\\400", "invalid input syntax for type bytea"),
        ] {
            assert_eq!(fault(parse_bytea(text)).1, message, "{text}");
        }
    }

    #[test]
    fn decimals() {
        let parsed = |text| parse_decimal(text, 6, 2);
        for (text, unscaled) in [
            ("12.345", 1235),
            ("-0.005", -1),
            ("1.2e3", 120_000),
            ("12e-3", 1),
            (".5", 50),
            ("0.0000000001", 0),
        ] {
            assert_eq!(parsed(text), Ok(unscaled), "{text}");
        }
        for (text, state) in [("9999.995", "22003"), ("1e400", "22003"), ("1.2.3", "22P02")] {
            assert_eq!(fault(parsed(text)).0, state, "{text}");
        }
        let whole = "294733346389144765940638005275322203805";
        assert_eq!(fault(parse_decimal(whole, 38, 0)).0, "22003");
        let (precision, scale) = NUMERIC_DEFAULT;
        assert_eq!(parse_decimal("1.50000000000000", precision, scale), Ok(15_000_000_000));
        assert_eq!(fault(parse_decimal("1e-15", precision, scale)).0, "22003");
    }

    #[test]
    fn texts_fit_the_declared_length() {
        let varchar = PgType::VARCHAR.with_modifier(3 + MODIFIER_HEADER);
        let character = PgType::BPCHAR.with_modifier(3 + MODIFIER_HEADER);
        for (target, text, fitted) in [
            (varchar, "äöü  ", "äöü"),
            (varchar, "a", "a"),
            (character, "ä", "ä  "),
            (character, "äöü  ", "äöü"),
            (PgType::VARCHAR, "any length", "any length"),
        ] {
            assert_eq!(fit_text(text, target, false).as_deref(), Ok(fitted));
        }
        let error = fault(fit_text("abcd", character, false));
        assert_eq!(error, ("22001", "value too long for type character(3)".into()));
        assert_eq!(fit_text("abcd", character, true).as_deref(), Ok("abc"));
    }
}
