//! The function `format`: `format('%s is %5s', 'a', 1)`.

use arrow::array::ArrayRef;

use super::{
    super::{Arguments, Function},
    concatenation::TextValues,
    substring::{Sequence as _, to_count},
};
use crate::{
    Error,
    functions::growth::Growth,
    pg_types::text_input::parse_integer,
    quoting::{quote_identifier, quote_literal},
};

const PERCENT_HINT: &str = "For a single \"%\" use \"%%\".";

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("text_format", format_rows).takes_null().typed().zoned(),
    Function::new("text_format_nv", format_rows).takes_null().typed().zoned(),
];

fn format_rows(args: &Arguments) -> Result<ArrayRef, Error> {
    let pattern = args.reader::<Option<&str>>(0)?;
    let values = TextValues::new(args)?;
    args.each_row(&mut |row| {
        let format = |pattern| Formatter { values: &values, row, next: 1 }.format(pattern);
        pattern.value(row).map(format).transpose()
    })
}

/// A place in a pattern where a value goes: `%2$-5s`.
#[derive(Debug, Default)]
struct Placeholder {
    /// Number of the argument, if it is given.
    argument: Option<usize>,
    /// True if blanks follow the value, and do not precede it.
    left_aligned: bool,
    width: Width,
}

/// Least number of characters of a value.
#[derive(Debug)]
enum Width {
    Fixed(i32),
    /// Value of the argument with this number, or of the next one.
    Argument(Option<usize>),
}

impl Default for Width {
    fn default() -> Self {
        Self::Fixed(0)
    }
}

fn unterminated() -> Error {
    Error::of("22023", "unterminated format() type specifier").with_hint(PERCENT_HINT)
}

fn out_of_range() -> Error {
    Error::of("22003", "number is out of range")
}

/// Reads the digits of a number. More text must follow them.
fn parse_number<'a>(pattern: &mut &'a str) -> Result<Option<i32>, Error> {
    let end = pattern.find(|one: char| !one.is_ascii_digit()).unwrap_or(pattern.len());
    let (digits, rest): (&'a str, &'a str) = pattern.split_at(end);
    if digits.is_empty() {
        return Ok(None);
    }
    let number = digits.parse().map_err(|_| out_of_range())?;
    if rest.is_empty() {
        return Err(unterminated());
    }
    *pattern = rest;
    Ok(Some(number))
}

/// Returns the number of an argument, which must not be 0.
fn argument_number(number: i32) -> Result<usize, Error> {
    match to_count(number.into()) {
        0 => {
            let message = "format specifies argument 0, but arguments are numbered from 1";
            Err(Error::of("22023", message))
        }
        number => Ok(number),
    }
}

/// Reads a placeholder up to the letter that names its kind.
fn parse_placeholder(pattern: &mut &str) -> Result<Placeholder, Error> {
    let mut placeholder = Placeholder::default();
    if let Some(number) = parse_number(pattern)? {
        let Some(rest) = pattern.strip_prefix('$') else {
            placeholder.width = Width::Fixed(number);
            return Ok(placeholder);
        };
        placeholder.argument = Some(argument_number(number)?);
        *pattern = rest;
    }
    let rest = pattern.trim_start_matches('-');
    placeholder.left_aligned = rest.len() < pattern.len();
    *pattern = rest;
    if let Some(rest) = pattern.strip_prefix('*') {
        *pattern = rest;
        let number = parse_number(pattern)?;
        if number.is_some() {
            let message = "width argument position must be ended by \"$\"";
            let rest = pattern.strip_prefix('$').ok_or_else(|| Error::of("22023", message))?;
            *pattern = rest;
        }
        placeholder.width = Width::Argument(number.map(argument_number).transpose()?);
    } else if let Some(number) = parse_number(pattern)? {
        placeholder.width = Width::Fixed(number);
    }
    Ok(placeholder)
}

/// Fills in the placeholders of one row.
struct Formatter<'a> {
    values: &'a TextValues,
    row: usize,
    /// Number of the argument for the next placeholder without a number.
    next: usize,
}

impl Formatter<'_> {
    fn format(&mut self, pattern: &str) -> Result<String, Error> {
        let mut result = String::with_capacity(pattern.len());
        let mut rest = pattern;
        while let Some((text, behind)) = rest.split_once('%') {
            result.push_str(text);
            rest = behind;
            if let Some(behind) = rest.strip_prefix('%') {
                result.push('%');
                rest = behind;
                continue;
            }
            let placeholder = parse_placeholder(&mut rest)?;
            let mut characters = rest.chars();
            let kind = characters.next().ok_or_else(unterminated)?;
            rest = characters.as_str();
            if !matches!(kind, 's' | 'I' | 'L') {
                let message = format_args!("unrecognized format() type specifier \"{kind}\"");
                return Err(Error::of("22023", message).with_hint(PERCENT_HINT));
            }
            self.fill(&placeholder, kind, &mut result)?;
        }
        result.push_str(rest);
        Ok(result)
    }

    /// Writes the value for a placeholder.
    fn fill(&mut self, place: &Placeholder, kind: char, out: &mut String) -> Result<(), Error> {
        let width = match place.width {
            Width::Fixed(width) => width,
            Width::Argument(number) => {
                let at = self.take(number)?;
                self.width(at)?
            }
        };
        let at = self.take(place.argument)?;
        let value = self.values.output(self.row, at)?;
        let value = match (kind, value) {
            ('s', value) => value.unwrap_or_default(),
            ('L', Some(value)) => quote_literal(&value),
            ('L', None) => "NULL".to_owned(),
            (_, Some(value)) => quote_identifier(&value).into_owned(),
            (_, None) => {
                let message = "null values cannot be formatted as an SQL identifier";
                return Err(Error::of("22004", message));
            }
        };
        let left_aligned = place.left_aligned || width < 0;
        let width = to_count(i64::from(width).abs());
        let missing = if width == 0 { 0 } else { width.saturating_sub(value.length()) };
        Growth::default().add(out.len() + value.len() + missing)?;
        let blanks = " ".repeat(missing);
        let (before, behind) =
            if left_aligned { ("", blanks.as_str()) } else { (blanks.as_str(), "") };
        out.extend([before, &value, behind]);
        Ok(())
    }

    /// Returns the number of the argument to use: the given one, or that behind the last one.
    fn take(&mut self, number: Option<usize>) -> Result<usize, Error> {
        let at = number.unwrap_or(self.next);
        if at >= self.values.count() {
            return Err(Error::of("22023", "too few arguments for format()"));
        }
        self.next = at + 1;
        Ok(at)
    }

    /// Returns the width that an argument gives.
    fn width(&self, at: usize) -> Result<i32, Error> {
        let width = self.values.output(self.row, at)?;
        let width = width.map_or(Ok(0), |width| parse_integer::<i32>(&width))?;
        if width == i32::MIN { Err(out_of_range()) } else { Ok(width) }
    }
}
