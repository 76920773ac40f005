//! Numbers with a decimal comma or with separators between the thousands.

use super::{
    Reading,
    choice::{Alternative, Choice, ValueFault},
};
use crate::load::input::record::{Field, FieldForm};

/// Separators of thousands that are never a decimal mark.
const GROUP_SEPARATORS: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’'];
/// Digits of the largest `bigint`.
const INTEGER_DIGITS_MAX: usize = 19;

/// The character before the decimals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum DecimalMark {
    #[value(alias = ".")]
    Point,
    #[value(alias = ",")]
    Comma,
}

impl Alternative for DecimalMark {
    const ALL: &'static [Self] = &[Self::Point, Self::Comma];
    const AMBIGUITY: &'static str =
        "is ambiguous: thousands or decimals; pass --decimal-mark point or --decimal-mark comma";
    const OPTION: &'static str = "--decimal-mark";

    fn describe(self) -> &'static str {
        match self {
            Self::Point => "a decimal point",
            Self::Comma => "a decimal comma",
        }
    }
}

/// The spelling of the numbers in one column.
#[derive(Clone, Debug)]
pub(crate) struct NumberSpelling {
    pub(crate) mark: Choice<DecimalMark>,
    is_integer: bool,
    /// True if `1.234` has decimals, as for COPY, unless earlier values had a decimal comma.
    expects_point: bool,
}

impl NumberSpelling {
    pub(super) fn new(mark: Option<DecimalMark>, is_integer: bool, expects_point: bool) -> Self {
        Self { mark: Choice::new(mark), is_integer, expects_point }
    }

    #[inline]
    pub(super) fn is_plain(&self, text: &str) -> bool {
        let mut points = 0;
        for byte in text.bytes() {
            points += usize::from(byte == b'.');
            // Digits, the minus, the point, and the slash between them, which the server refuses.
            if !(b'-'..=b'9').contains(&byte) {
                return false;
            }
        }
        !text.is_empty() && points <= self.plain_points_max()
    }

    #[inline]
    pub(super) fn plain_points_max(&self) -> usize {
        usize::from(!self.is_integer && self.mark.decided == Some(DecimalMark::Point))
    }

    pub(super) fn read(
        &mut self,
        field: Field<'_>,
        out: &mut String,
    ) -> Result<Reading, ValueFault> {
        let is_typed = field.form == FieldForm::Typed;
        if self.is_plain(field.text) || (is_typed && !self.is_integer) {
            return Ok(Reading::Unchanged);
        }
        let text = field.text.trim();
        let is_integer = self.is_integer;
        let parse = |mark| {
            let number = normalize_number(text, mark)?;
            if is_integer { whole_number(&number) } else { Some(number) }
        };
        if !is_typed && self.expects_point && text.contains('.') && text.parse::<f64>().is_ok() {
            self.mark.prefer(Some(DecimalMark::Point));
            if self.mark.decided == Some(DecimalMark::Point) && parse(DecimalMark::Point).is_none()
            {
                return Ok(Reading::Unchanged);
            }
        }
        let number = if is_typed { parse(DecimalMark::Point) } else { self.mark.read(parse)? };
        let Some(number) = number else { return Ok(Reading::Unchanged) };
        *out = number;
        Ok(Reading::Rewritten)
    }
}

/// Returns true if a text is a number with either decimal mark.
pub(crate) fn is_number(text: &str) -> bool {
    DecimalMark::ALL.iter().any(|mark| normalize_number(text.trim(), *mark).is_some())
}

/// Returns a number as SQL spells it, if it is one with this mark.
pub(crate) fn normalize_number(text: &str, mark: DecimalMark) -> Option<String> {
    let (mark, other) = match mark {
        DecimalMark::Point => ('.', ','),
        DecimalMark::Comma => (',', '.'),
    };
    let (sign, text) = match text.strip_prefix(['-', '−']) {
        Some(rest) => ("-", rest),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let (digits, exponent) = text.split_at(text.find(['e', 'E']).unwrap_or(text.len()));
    let (whole, decimals) = digits.split_once(mark).unwrap_or((digits, ""));
    let has_bad_exponent = exponent.get(1..).is_some_and(|power| power.parse::<i32>().is_err());
    if has_bad_exponent || !is_digits(decimals) || (whole.is_empty() && decimals.is_empty()) {
        return None;
    }
    let point = if decimals.is_empty() { "" } else { "." };
    let Some(separator) = whole.chars().find(|c| !c.is_ascii_digit()) else {
        return Some([sign, whole, point, decimals, exponent].concat());
    };
    let groups: Vec<&str> = whole.split(separator).collect();
    let [first, middle @ .., last] = groups.as_slice() else { return None };
    let all_have = |length| middle.iter().all(|group| group.len() == length);
    // India writes 12,34,567.
    let is_grouped = (all_have(3) || (separator == ',' && all_have(2)))
        && (1..=3).contains(&first.len())
        && !first.starts_with('0')
        && last.len() == 3;
    let whole = groups.concat();
    let is_separator = separator == other || GROUP_SEPARATORS.contains(&separator);
    (is_grouped && is_separator && is_digits(&whole) && exponent.is_empty())
        .then(|| [sign, &whole, point, decimals].concat())
}

/// Returns a number such as `1200.0` or `1.2e3` as an integer, if it is exactly one.
pub(super) fn whole_number(number: &str) -> Option<String> {
    let (digits, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, decimals) = digits.split_once('.').unwrap_or((digits, ""));
    let shift = exponent.parse().ok().filter(|shift| *shift <= INTEGER_DIGITS_MAX)?;
    let decimals = decimals.trim_end_matches('0');
    (decimals.len() <= shift).then(|| format!("{whole}{decimals:0<shift$}"))
}

pub(super) fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}
