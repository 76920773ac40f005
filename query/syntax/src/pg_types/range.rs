//! Ranges of numbers, dates and times. Arrow arrays hold their canonical texts in the default style.
//!
//! A bound is a cut between values: `[1,5]` reaches from just below 1 to just above 5. So lower and upper bounds have one order.

use std::ops::Range;

use super::{
    binary::{
        EPOCH_DAYS, EPOCH_MICROS, read_whole, take_bytes, take_date, take_numeric, take_slice,
        take_timestamp,
    },
    calendar::DATE_END,
    catalog::{catalog, format_type},
    composite::split_row,
    datetime_parse::{Fault, SessionTime, parse_date, parse_timestamp, parse_timestamptz},
    numeric::Numeric,
    pg_type::PgType,
    text_input::parse_integer,
    text_output::{TextStyle, write_int, write_styled_date, write_styled_timestamp},
};
use crate::Error;

/// Flags of the binary form. Those of the upper bound are twice those of the lower one.
const EMPTY: u8 = 1;
const INCLUSIVE: u8 = 2;
const UNBOUNDED: u8 = 8;

/// A range whose start is less than its end, or `None` for the empty one.
pub type RangeValue = Option<Range<RangeCut>>;

/// A bound.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RangeCut {
    /// Below all values.
    Least,
    /// Just above a value if the flag is set, else just below it.
    At(RangeElement, bool),
    /// Above all values.
    Greatest,
}

/// A value within a range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RangeElement {
    /// An integer, or the days or microseconds since the Unix epoch.
    Whole(i64),
    /// A numeric.
    Decimal(Numeric),
}

/// A range type, by the type of its elements.
#[derive(Clone, Copy, Debug)]
pub struct RangeType(pub PgType);

impl RangeType {
    /// Returns `None` for a type that is no range.
    #[must_use]
    pub fn of(pg_type: PgType) -> Option<Self> {
        let entry = catalog().type_entry(pg_type.oid).filter(|entry| entry.kind == 'r')?;
        Some(Self(PgType::of(entry.range_of)))
    }

    /// Returns the range between two values, each of which may be missing and may belong to the range.
    pub fn between(
        self,
        [lower, upper]: [Option<RangeElement>; 2],
        [has_lower, has_upper]: [bool; 2],
    ) -> Result<RangeValue, Error> {
        if upper.is_some() && lower > upper {
            return Err(Error::of(
                "22000",
                "range lower bound must be less than or equal to range upper bound",
            ));
        }
        let start = lower.map_or(RangeCut::Least, |value| RangeCut::At(value, !has_lower));
        let end = upper.map_or(RangeCut::Greatest, |value| RangeCut::At(value, has_upper));
        if start >= end {
            return Ok(None);
        }
        Ok(Some(self.canonical_cut(start)?..self.canonical_cut(end)?).filter(|own| !own.is_empty()))
    }

    /// Replaces the cut above a value of a discrete type by that below the next value.
    fn canonical_cut(self, cut: RangeCut) -> Result<RangeCut, Error> {
        let RangeCut::At(RangeElement::Whole(value), true) = cut else { return Ok(cut) };
        let (greatest, state) = match self.0 {
            PgType::INT4 => (i32::MAX.into(), "22003"),
            PgType::INT8 => (i64::MAX, "22003"),
            PgType::DATE if !self.is_infinite(value) => (i64::from(DATE_END) - 1, "22008"),
            _ => return Ok(cut),
        };
        match value < greatest {
            true => Ok(RangeCut::At(RangeElement::Whole(value + 1), false)),
            false => Err(Error::of(state, format_args!("{} out of range", format_type(self.0)))),
        }
    }

    fn is_infinite(self, time: i64) -> bool {
        match self.0 {
            PgType::DATE => matches!(time as i32, i32::MIN | i32::MAX),
            _ => matches!(time, i64::MIN | i64::MAX),
        }
    }

    /// Reads the text that an array holds.
    pub fn decode(self, text: &str) -> Result<RangeValue, Error> {
        self.parse(text, TextStyle::default().into())
    }

    /// Returns the text that an array holds.
    #[must_use]
    pub fn encode(self, range: &RangeValue) -> String {
        let mut out = Vec::new();
        self.write(range, &TextStyle::default(), &mut out);
        String::from_utf8(out).expect("numbers and times are ASCII")
    }

    /// Reads a literal.
    pub fn parse(self, text: &str, session: SessionTime) -> Result<RangeValue, Error> {
        let trimmed = text.trim_ascii();
        if trimmed.eq_ignore_ascii_case("empty") {
            return Ok(None);
        }
        let inner = trimmed.strip_prefix(['[', '(']).and_then(|rest| rest.strip_suffix([']', ')']));
        // Bounds are quoted like the fields of a row.
        let bounds = inner.and_then(|inner| split_row(&format!("({inner})"), 2).ok());
        let Some([lower, upper]) = bounds.as_deref() else {
            return Err(Error::of("22P02", format_args!("malformed range literal: \"{text}\"")));
        };
        let read = |bound: &Option<String>| {
            bound.as_deref().map(|text| self.parse_element(text, session)).transpose()
        };
        self.between(
            [read(lower)?, read(upper)?],
            [trimmed.starts_with('['), trimmed.ends_with(']')],
        )
    }

    fn parse_element(self, text: &str, session: SessionTime) -> Result<RangeElement, Error> {
        let fault = |fault: Fault| fault.error(text, &self.0.arrow_type(None));
        Ok(RangeElement::Whole(match self.0 {
            PgType::INT4 => parse_integer::<i32>(text)?.into(),
            PgType::INT8 => parse_integer(text)?,
            PgType::DATE => parse_date(text, session).map_err(fault)?.into(),
            PgType::TIMESTAMP => parse_timestamp(text, session).map_err(fault)?,
            PgType::TIMESTAMPTZ => parse_timestamptz(text, session).map_err(fault)?,
            _ => return Numeric::parse(text).map(RangeElement::Decimal),
        }))
    }

    pub(super) fn write(self, range: &RangeValue, style: &TextStyle, out: &mut Vec<u8>) {
        let Some(Range { start, end }) = range else { return out.extend_from_slice(b"empty") };
        out.push(if matches!(start, RangeCut::At(_, false)) { b'[' } else { b'(' });
        self.write_bound(start, style, out);
        out.push(b',');
        self.write_bound(end, style, out);
        out.push(if matches!(end, RangeCut::At(_, true)) { b']' } else { b')' });
    }

    fn write_bound(self, cut: &RangeCut, style: &TextStyle, out: &mut Vec<u8>) {
        let RangeCut::At(value, _) = cut else { return };
        let start = out.len();
        match (value, self.0) {
            (RangeElement::Decimal(value), _) => out.extend(value.to_string().bytes()),
            (RangeElement::Whole(value), PgType::INT4 | PgType::INT8) => write_int(*value, out),
            (RangeElement::Whole(days), PgType::DATE) => {
                write_styled_date(*days as i32, style, out)
            }
            (RangeElement::Whole(micros), own) => {
                write_styled_timestamp(*micros, own == PgType::TIMESTAMPTZ, style, out)
            }
        }
        if out.split_at(start).1.contains(&b' ') {
            out.insert(start, b'"');
            out.push(b'"');
        }
    }

    /// Returns the binary form: flags, and each finite bound with its length.
    #[must_use]
    pub fn to_wire(self, range: &RangeValue) -> Vec<u8> {
        let Some(Range { start, end }) = range else { return vec![EMPTY] };
        let mut flags = 0;
        let mut out = Vec::new();
        for (cut, is_upper) in [(start, false), (end, true)] {
            let RangeCut::At(value, is_above) = cut else {
                flags |= UNBOUNDED << u8::from(is_upper);
                continue;
            };
            if *is_above == is_upper {
                flags |= INCLUSIVE << u8::from(is_upper);
            }
            let bytes = self.element_to_wire(value);
            out.extend((bytes.len() as u32).to_be_bytes().into_iter().chain(bytes));
        }
        out.insert(0, flags);
        out
    }

    fn element_to_wire(self, value: &RangeElement) -> Vec<u8> {
        let value = match value {
            RangeElement::Whole(value) => *value,
            RangeElement::Decimal(value) => return value.to_wire(),
        };
        let sent = match self.0 {
            PgType::INT4 | PgType::INT8 => value,
            _ if self.is_infinite(value) => value,
            PgType::DATE => value - i64::from(EPOCH_DAYS),
            _ => value - EPOCH_MICROS,
        };
        match self.0 {
            PgType::INT4 | PgType::DATE => (sent as i32).to_be_bytes().into(),
            _ => sent.to_be_bytes().into(),
        }
    }

    /// Takes a value in binary form.
    pub(super) fn take_range(self, data: &mut &[u8]) -> Result<RangeValue, Error> {
        let [flags] = take_bytes(data)?;
        if flags & EMPTY != 0 {
            return Ok(None);
        }
        let mut take_bound = |unbounded: u8| {
            if flags & unbounded != 0 {
                return Ok(None);
            }
            let length = u32::from_be_bytes(take_bytes(data)?) as usize;
            read_whole(take_slice(data, length)?, |data| self.take_element(data)).map(Some)
        };
        let bounds = [take_bound(UNBOUNDED)?, take_bound(UNBOUNDED << 1)?];
        self.between(bounds, [INCLUSIVE, INCLUSIVE << 1].map(|flag| flags & flag != 0))
    }

    fn take_element(self, data: &mut &[u8]) -> Result<RangeElement, Error> {
        Ok(RangeElement::Whole(match self.0 {
            PgType::INT4 => i32::from_be_bytes(take_bytes(data)?).into(),
            PgType::INT8 => i64::from_be_bytes(take_bytes(data)?),
            PgType::DATE => take_date(data)?.into(),
            PgType::TIMESTAMP | PgType::TIMESTAMPTZ => take_timestamp(data)?,
            _ => return take_numeric(data).map(RangeElement::Decimal),
        }))
    }
}
