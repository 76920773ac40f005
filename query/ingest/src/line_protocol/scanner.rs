//! The division of a line into tokens. It judges no token, so that a line with a bad value still has a known end.

use crate::{
    budget::MemoryBudget,
    checks::{PointResult, refuse},
};

/// The position of a token in its line.
#[derive(Clone, Copy, Default)]
pub(super) struct RawToken {
    pub start: usize,
    pub end: usize,
    pub has_escapes: bool,
    /// Quotes surround the range.
    pub is_quoted: bool,
}

#[derive(Default)]
pub(super) struct LineTokens {
    pub measurement: RawToken,
    pub tags: Vec<(RawToken, RawToken)>,
    pub fields: Vec<(RawToken, RawToken)>,
    pub timestamp: RawToken,
}

pub(super) struct LineScanner<'a> {
    /// The body from the start of the line.
    pub input: &'a [u8],
    pub position: usize,
}

impl LineScanner<'_> {
    /// Advances to the line break that ends the line, or to an error. Returns false for a comment or an empty line.
    pub(super) fn scan_line(
        &mut self,
        tokens: &mut LineTokens,
        budget: &MemoryBudget,
    ) -> PointResult<bool> {
        self.skip_blanks();
        if matches!(self.peek(), b'#' | b'\n') {
            self.skip_to(|byte| byte == b'\n');
            return Ok(false);
        }
        tokens.tags.clear();
        tokens.fields.clear();
        tokens.measurement = self.scan_name::<false>();
        while self.take(b',') {
            let key = self.scan_name::<true>();
            self.take(b'=');
            budget.push(&mut tokens.tags, (key, self.scan_name::<false>()))?;
        }
        self.skip_blanks();
        while tokens.fields.is_empty() || self.take(b',') {
            let key = self.scan_name::<true>();
            if !self.take(b'=') {
                refuse!("expected a field of the form key=value");
            }
            let value = if self.take(b'"') { self.scan_string()? } else { self.scan_word() };
            budget.push(&mut tokens.fields, (key, value))?;
        }
        self.skip_blanks();
        tokens.timestamp = self.scan_word();
        self.skip_blanks();
        if self.peek() != b'\n' {
            refuse!("unexpected text after the fields, or unbalanced quotes");
        }
        Ok(true)
    }

    /// Scans a measurement, key or tag value. As in InfluxDB 1 and 2, a backslash escapes only a delimiter.
    #[inline]
    fn scan_name<const IS_KEY: bool>(&mut self) -> RawToken {
        let mut token = RawToken { start: self.position, ..Default::default() };
        loop {
            self.skip_to(|byte| {
                matches!(byte, b',' | b' ' | b'\n' | b'\\') || (IS_KEY && byte == b'=')
            });
            if !self.take(b'\\') {
                return RawToken { end: self.position, ..token };
            }
            token.has_escapes |= self.take(b',') || self.take(b' ') || self.take(b'=');
        }
    }

    fn scan_string(&mut self) -> PointResult<RawToken> {
        let mut token = RawToken { start: self.position, is_quoted: true, ..Default::default() };
        loop {
            self.skip_to(|byte| matches!(byte, b'"' | b'\\'));
            if !self.take(b'\\') {
                break;
            }
            token.has_escapes |= self.take(b'"') || self.take(b'\\');
        }
        token.end = self.position;
        if !self.take(b'"') || !matches!(self.peek(), b',' | b' ' | b'\t' | b'\r' | b'\n') {
            refuse!("a string has unbalanced quotes");
        }
        Ok(token)
    }

    #[inline]
    fn scan_word(&mut self) -> RawToken {
        let start = self.position;
        self.skip_to(|byte| matches!(byte, b',' | b' ' | b'\t' | b'\r' | b'\n' | b'"'));
        RawToken { start, end: self.position, ..Default::default() }
    }

    fn skip_blanks(&mut self) {
        self.skip_to(|byte| !matches!(byte, b' ' | b'\t' | b'\r'));
    }

    #[inline]
    fn skip_to(&mut self, stops: impl Fn(u8) -> bool) {
        let rest = self.input.split_at(self.position).1;
        self.position += rest.iter().position(|byte| stops(*byte)).unwrap_or(rest.len());
    }

    fn take(&mut self, byte: u8) -> bool {
        let found = self.peek() == byte;
        self.position += usize::from(found);
        found
    }

    /// Returns the next byte; the end of the input reads as a line break.
    fn peek(&self) -> u8 {
        self.input.get(self.position).copied().unwrap_or(b'\n')
    }
}
