//! The conversion of a body into checked lines, in buffers that all lines share.

use std::borrow::Cow;

use memchr::{memchr, memchr_iter};

use super::{
    CellValue, TextSpan, TimePrecision,
    scanner::{LineScanner, LineTokens, RawToken},
    short_name,
};
use crate::{
    BodyError, IngestLimits, RefusedPoints,
    budget::MemoryBudget,
    checks::{PointResult, check_series_size, check_text, check_time, refuse},
};

pub(super) struct LineParser<'a> {
    pub precision: TimePrecision,
    pub now_nanos: i64,
    pub limits: &'a IngestLimits,
    pub budget: &'a MemoryBudget,
    /// Long names are shortened, and the names of the key's columns are refused.
    pub names_are_columns: bool,
}

#[derive(Default)]
pub(super) struct ParsedLine {
    pub number: u32,
    /// The line, followed by its unescaped or shortened tokens. All spans point here.
    pub texts: String,
    pub measurement: TextSpan,
    /// Sorted by their distinct keys.
    pub tags: Vec<(TextSpan, TextSpan)>,
    pub fields: Vec<(TextSpan, CellValue)>,
    pub nanos: i64,
}

impl LineParser<'_> {
    /// Passes each valid line to `accept`, and returns the others.
    ///
    /// After a syntax error, parsing resumes at the line's first break, since a quote may be unclosed. The time stays
    /// linear: a line that the failed scan both entered and left within a string leaves no string open on its own.
    pub(super) fn parse_body(
        &self,
        body: &[u8],
        mut accept: impl FnMut(&mut ParsedLine) -> PointResult,
    ) -> Result<RefusedPoints, BodyError> {
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        let mut refused = RefusedPoints::default();
        let mut tokens = LineTokens::default();
        let mut line = ParsedLine { number: 1, ..Default::default() };
        let mut start = 0;
        while let Some(rest) = body.get(start..) {
            let mut scanner = LineScanner { input: rest, position: 0 };
            let scanned = scanner.scan_line(&mut tokens, self.budget);
            let mut bytes = rest.split_at(scanner.position).0;
            let result = match scanned {
                Ok(true) => {
                    self.parse_line(bytes, &tokens, &mut line).and_then(|()| accept(&mut line))
                }
                Ok(false) => Ok(()),
                Err(fault) => {
                    bytes = rest.split_at(memchr(b'\n', rest).unwrap_or(rest.len())).0;
                    Err(fault)
                }
            };
            result.or_else(|fault| fault.note(&mut refused, 1, line.number))?;
            line.number =
                line.number.saturating_add((1 + memchr_iter(b'\n', bytes).count()) as u32);
            start += bytes.len() + 1;
        }
        Ok(refused)
    }

    fn parse_line(&self, bytes: &[u8], tokens: &LineTokens, line: &mut ParsedLine) -> PointResult {
        let source = check_text(bytes)?;
        line.nanos = self.parse_time(&source[tokens.timestamp.start..tokens.timestamp.end])?;
        line.texts.clear();
        self.budget.push_text(&mut line.texts, source)?;
        line.measurement = self.parse_name(source, tokens.measurement, &mut line.texts)?;
        self.parse_tags(source, tokens, line)?;
        line.fields.clear();
        for &(key, token) in &tokens.fields {
            let key = self.parse_key(source, key, &mut line.texts)?;
            let text = &source[token.start..token.end];
            let value = if token.is_quoted {
                CellValue::Text(self.unescape_token(source, token, &mut line.texts)?)
            } else if let Some(value) = parse_value(text) {
                value
            } else {
                refuse!(
                    "the field \"{:.100}\" has the invalid value \"{text:.100}\"",
                    key.of(&line.texts)
                );
            };
            self.budget.push(&mut line.fields, (key, value))?;
        }
        Ok(())
    }

    fn parse_tags(&self, source: &str, tokens: &LineTokens, line: &mut ParsedLine) -> PointResult {
        let ParsedLine { texts, tags, .. } = line;
        tags.clear();
        let mut bytes = 0;
        for &(key, value) in &tokens.tags {
            let key = self.parse_key(source, key, texts)?;
            let value = self.unescape_token(source, value, texts)?;
            if value.start == value.end {
                refuse!("the tag \"{:.100}\" has no value", key.of(texts));
            }
            bytes += key.of(texts).len() + value.of(texts).len();
            self.budget.push(tags, (key, value))?;
        }
        check_series_size(tags.len(), bytes, self.limits)?;
        // The first byte decides most comparisons without a call of `memcmp`.
        let order = |(key, _): &(TextSpan, TextSpan)| (key.of(texts).bytes().next(), key.of(texts));
        tags.sort_unstable_by_key(order);
        if let Some([(twice, _), _]) = tags.array_windows().find(|[a, b]| order(a) == order(b)) {
            refuse!("the tag \"{:.100}\" occurs twice", twice.of(texts));
        }
        Ok(())
    }

    fn parse_time(&self, text: &str) -> PointResult<i64> {
        if text.is_empty() {
            return Ok(self.now_nanos);
        }
        let Some(nanos) = text.parse().ok().and_then(|own| self.precision.to_nanos(own)) else {
            refuse!(
                "the timestamp \"{text:.100}\" is not an integer within the years 1677 to 2262; check the precision"
            );
        };
        check_time(nanos.div_euclid(1000), self.limits).map(|()| nanos)
    }

    #[inline]
    fn parse_key(
        &self,
        source: &str,
        token: RawToken,
        texts: &mut String,
    ) -> PointResult<TextSpan> {
        let span = self.parse_name(source, token, texts)?;
        match span.of(texts) {
            key @ ("time" | "_nanos" | "_series") if self.names_are_columns => {
                refuse!("the key \"{key}\" is reserved")
            }
            _ => Ok(span),
        }
    }

    #[inline]
    fn parse_name(
        &self,
        source: &str,
        token: RawToken,
        texts: &mut String,
    ) -> PointResult<TextSpan> {
        if token.start == token.end {
            refuse!("a measurement or key is empty");
        }
        let span = self.unescape_token(source, token, texts)?;
        if self.names_are_columns
            && let Cow::Owned(short) = short_name(span.of(texts))
        {
            return Ok(TextSpan::append(texts, &short, self.budget)?);
        }
        Ok(span)
    }

    #[inline]
    fn unescape_token(
        &self,
        source: &str,
        token: RawToken,
        texts: &mut String,
    ) -> Result<TextSpan, BodyError> {
        if !token.has_escapes {
            return Ok(TextSpan { start: token.start as u32, end: token.end as u32 });
        }
        self.budget.reserve_text(texts, token.end - token.start)?;
        let start = texts.len() as u32;
        let escapable = if token.is_quoted { "\"\\" } else { ", =" };
        let mut characters = source[token.start..token.end].chars().peekable();
        while let Some(own) = characters.next() {
            texts.push(
                characters.next_if(|next| own == '\\' && escapable.contains(*next)).unwrap_or(own),
            );
        }
        Ok(TextSpan { start, end: texts.len() as u32 })
    }
}

fn parse_value(text: &str) -> Option<CellValue> {
    if let Some(digits) = text.strip_suffix('i') {
        return digits.parse().ok().map(CellValue::Integer);
    }
    if let Some(digits) = text.strip_suffix('u') {
        let value: u64 = digits.parse().ok()?;
        return Some(i64::try_from(value).map_or(CellValue::Large(value), CellValue::Integer));
    }
    match text {
        "t" | "T" | "true" | "True" | "TRUE" => Some(CellValue::Boolean(true)),
        "f" | "F" | "false" | "False" | "FALSE" => Some(CellValue::Boolean(false)),
        _ => text.parse().ok().filter(|value: &f64| value.is_finite()).map(CellValue::Float),
    }
}
