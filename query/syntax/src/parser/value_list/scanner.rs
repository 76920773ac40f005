//! Reads the cells of a VALUES list from its text. Each method returns `None` at a token that it does not know.

use std::cmp::Ordering;

use super::{CellKind, TEMPLATE_BYTES_MAX, ValueSlot};
use crate::{
    parser::split::{block_comment, quoted},
    pg_types::pg_type::PgType,
};

/// Stands for a slot in the text of a pattern.
pub(super) const SLOT_MARK: &str = "\0";
/// Types whose literals, as in `date '2026-01-31'`, become casts.
const LITERAL_TYPES: [&str; 8] =
    ["interval", "timestamptz", "timestamp", "date", "time", "uuid", "jsonb", "json"];
/// Words after which numbers in parentheses are a precision or a length, and stay in the pattern.
const MODIFIED_WORDS: [&str; 7] =
    ["numeric", "decimal", "varchar", "char", "timestamp", "timestamptz", "current_timestamp"];

/// A cell without the values of its slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CellPattern {
    pub(super) kind: CellKind,
    pub(super) text: String,
    /// Type of each slot; `None` where its use decides.
    pub(super) types: Vec<Option<PgType>>,
    /// True for each slot that is a parameter.
    are_parameters: Vec<bool>,
}

impl CellPattern {
    /// Orders patterns, so that the order of the rows does not change the template.
    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let oid = |pg_type: &Option<PgType>| pg_type.map(|known| known.oid);
        let by_types = || self.types.iter().map(oid).cmp(other.types.iter().map(oid));
        (self.kind, &self.text).cmp(&(other.kind, &other.text)).then_with(by_types)
    }

    fn reset(&mut self, kind: CellKind, text: &str) {
        self.kind = kind;
        text.clone_into(&mut self.text);
        self.types.clear();
        self.are_parameters.clear();
    }
}

/// Position in a statement, and the cell that was read last.
pub(super) struct ListScanner<'a> {
    sql: &'a str,
    at: usize,
    /// Types of the statement's parameters.
    types: &'a [Option<PgType>],
    pub(super) pattern: CellPattern,
    pub(super) slots: Vec<ValueSlot>,
}

impl<'a> ListScanner<'a> {
    pub(super) fn new(sql: &'a str, types: &'a [Option<PgType>]) -> Self {
        Self { sql, at: 0, types, pattern: CellPattern::default(), slots: Vec::new() }
    }

    /// Returns the text from INSERT to VALUES.
    pub(super) fn read_head(&mut self, is_prepare: bool) -> Option<&'a str> {
        if is_prepare {
            self.skip_names_through("as")?;
        }
        self.skip_blank();
        let start = self.at;
        self.read_word().eq_ignore_ascii_case("insert").then_some(())?;
        self.skip_names_through("values")?;
        Some(self.since(start))
    }

    /// Moves over names and lists of names, and over the word `last` that ends them.
    fn skip_names_through(&mut self, last: &str) -> Option<()> {
        let mut depth = 0;
        loop {
            self.skip_blank();
            match self.peek(0)? {
                b'"' => self.at = quoted(self.sql.as_bytes(), self.at, b'"', false),
                byte @ (b'(' | b')' | b',' | b'.' | b'[' | b']') => {
                    depth += i32::from(byte == b'(') - i32::from(byte == b')');
                    self.at += 1;
                }
                _ => match self.read_word() {
                    word if word.eq_ignore_ascii_case(last) => return (depth == 0).then_some(()),
                    word if is_among(word, &["", "select", "with", "table"]) => return None,
                    _ => {}
                },
            }
        }
    }

    /// Returns the text after the rows, if it can only be ON CONFLICT and RETURNING.
    pub(super) fn read_tail(&mut self) -> Option<&'a str> {
        let tail = self.sql.get(self.at..)?;
        let is_end = matches!(self.peek(0), None | Some(b';'));
        (is_end || is_among(self.read_word(), &["on", "returning"])).then_some(tail)
    }

    /// Moves over blanks, and over the next byte if it is this one.
    pub(super) fn take_byte(&mut self, byte: u8) -> bool {
        self.skip_blank();
        let is_next = self.peek(0) == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Reads a cell into `pattern` and `slots`.
    pub(super) fn read_cell(&mut self) -> Option<()> {
        self.skip_blank();
        let start = self.at;
        if let Some(literal) = self.read_literal() {
            self.skip_blank();
            if matches!(self.peek(0), Some(b',' | b')')) {
                self.pattern.reset(CellKind::Literal, "NULL");
                self.slots.push(literal);
                return Some(());
            }
        }
        self.at = start;
        self.pattern.reset(CellKind::Expression, "");
        self.read_expression()?;
        if self.pattern.text.eq_ignore_ascii_case("default") {
            self.pattern.reset(CellKind::Default, "DEFAULT");
        }
        (!self.pattern.text.is_empty()).then_some(())
    }

    fn read_literal(&mut self) -> Option<ValueSlot> {
        let start = self.at;
        match self.peek(0)? {
            b'\'' => self.read_quoted(),
            first @ (b'0'..=b'9' | b'.' | b'-') => {
                self.at += usize::from(first == b'-');
                let digits = self.read_number()?;
                // The number has the type numeric, whose zero has no sign.
                let mut mantissa = digits.bytes().take_while(|byte| !matches!(byte, b'e' | b'E'));
                let is_zero = mantissa.all(|byte| matches!(byte, b'0' | b'.'));
                let start = if is_zero { self.at - digits.len() } else { start };
                Some(ValueSlot::Number(start as u32..self.at as u32))
            }
            _ => match self.read_word() {
                word if word.eq_ignore_ascii_case("null") => Some(ValueSlot::Null),
                word if word.eq_ignore_ascii_case("true") => Some(ValueSlot::Boolean(true)),
                word => word.eq_ignore_ascii_case("false").then_some(ValueSlot::Boolean(false)),
            },
        }
    }

    /// Reads up to the comma or parenthesis that ends a cell.
    fn read_expression(&mut self) -> Option<()> {
        let mut depth = 0_usize;
        while self.pattern.text.len() < TEMPLATE_BYTES_MAX {
            let before = self.at;
            self.skip_blank();
            let byte = self.peek(0)?;
            if depth == 0 && matches!(byte, b',' | b')') {
                return Some(());
            }
            if self.at > before {
                self.pattern.text.push(' ');
            }
            match byte {
                b'\'' => self.read_quoted().and_then(|text| self.add_slot(text, None))?,
                b'$' => self.add_parameter()?,
                b'/' if self.peek(1) == Some(b'*') => return None,
                _ if self.is_at_number() => self.add_number()?,
                _ if is_name_part(byte) => self.add_word()?,
                _ if b"()[],.:+-*/<>=~!@#%^&|?".contains(&byte) => {
                    depth += usize::from(matches!(byte, b'(' | b'['));
                    depth = depth.checked_sub(usize::from(matches!(byte, b')' | b']')))?;
                    self.pattern.text.push(byte.into());
                    self.at += 1;
                }
                _ => return None,
            }
        }
        None
    }

    /// Adds a word, with the literal or the modifier that belongs to it.
    fn add_word(&mut self) -> Option<()> {
        let start = self.at;
        let word = self.read_word();
        let end = self.at;
        self.skip_blank();
        match self.peek(0)? {
            b'\'' if is_among(word, &LITERAL_TYPES) => {
                self.pattern.text.push_str(" CAST(");
                self.read_quoted().and_then(|text| self.add_slot(text, None))?;
                self.pattern.text.extend([" AS ", word, ")"]);
                return Some(());
            }
            // The prefix of a literal such as E'\n', or a name with a dollar sign.
            b'\'' | b'$' if self.at == end => return None,
            b'(' if is_among(word, &MODIFIED_WORDS) => {
                self.at += 1;
                self.skip_while(|byte| matches!(byte, b'0'..=b'9' | b',' | b' '));
                (self.peek(0)? == b')').then(|| self.at += 1)?;
            }
            _ => self.at = end,
        }
        self.pattern.text.push_str(self.since(start));
        Some(())
    }

    /// Adds a number with the type that the binder gives it.
    fn add_number(&mut self) -> Option<()> {
        let start = self.at;
        let digits = self.read_number()?;
        let pg_type = match digits.parse::<u64>() {
            // A minus sign before these changes their type.
            Ok(0x8000_0000 | 0x8000_0000_0000_0000) => {
                self.pattern.text.extend([" ", digits]);
                return Some(());
            }
            Ok(value) if i32::try_from(value).is_ok() => PgType::INT4,
            Ok(value) if i64::try_from(value).is_ok() => PgType::INT8,
            Ok(_) | Err(_) => PgType::NUMERIC,
        };
        self.add_slot(ValueSlot::Number(start as u32..self.at as u32), Some(pg_type))
    }

    fn add_parameter(&mut self) -> Option<()> {
        self.at += 1;
        let number = self.read_word().parse::<u16>().ok()?.checked_sub(1)?;
        let pg_type = self.types.get(usize::from(number)).copied().flatten();
        self.add_slot(ValueSlot::Parameter(number), pg_type)
    }

    fn add_slot(&mut self, slot: ValueSlot, pg_type: Option<PgType>) -> Option<()> {
        self.pattern.text.push_str(SLOT_MARK);
        self.pattern.types.push(pg_type);
        self.pattern.are_parameters.push(matches!(slot, ValueSlot::Parameter(_)));
        self.slots.push(slot);
        // A subscript or a field may follow a parameter, but no literal.
        let end = self.at;
        self.skip_blank();
        let next = self.peek(0)?;
        self.at = end;
        (!matches!(next, b'[' | b'.')).then_some(())
    }

    /// Reads a quoted literal that some other token follows.
    fn read_quoted(&mut self) -> Option<ValueSlot> {
        let start = self.at + 1;
        while self.peek(0)? == b'\'' {
            let rest = self.sql.as_bytes().get(self.at + 1..)?;
            self.at += memchr::memchr2(b'\'', 0, rest).filter(|at| rest.get(*at) != Some(&0))? + 2;
        }
        Some(ValueSlot::Quoted(start as u32..self.at as u32 - 1))
    }

    fn is_at_number(&self) -> bool {
        let first_digit = usize::from(self.peek(0) == Some(b'.'));
        self.peek(first_digit).is_some_and(|byte| byte.is_ascii_digit())
    }

    fn read_number(&mut self) -> Option<&'a str> {
        let start = self.is_at_number().then_some(self.at)?;
        self.skip_while(|byte| byte.is_ascii_digit());
        if self.peek(0)? == b'.' {
            self.at += 1;
            self.skip_while(|byte| byte.is_ascii_digit());
        }
        if matches!(self.peek(0)?, b'e' | b'E') {
            self.at += 1 + usize::from(matches!(self.peek(1)?, b'+' | b'-'));
            self.peek(0).filter(u8::is_ascii_digit)?;
            self.skip_while(|byte| byte.is_ascii_digit());
        }
        (!is_name_part(self.peek(0)?)).then(|| self.since(start))
    }

    /// Reads a word, which is empty at any other token.
    fn read_word(&mut self) -> &'a str {
        let start = self.at;
        self.skip_while(is_name_part);
        self.since(start)
    }

    /// Moves over white space and comments.
    fn skip_blank(&mut self) {
        loop {
            match self.peek(0) {
                Some(byte) if byte.is_ascii_whitespace() => self.at += 1,
                Some(b'-') if self.peek(1) == Some(b'-') => {
                    self.skip_while(|byte| !matches!(byte, b'\n' | b'\r'));
                }
                Some(b'/') if self.peek(1) == Some(b'*') => {
                    // A comment that ends the text may be unterminated.
                    let end = block_comment(self.sql.as_bytes(), self.at);
                    if end == self.sql.len() && !self.has_flat_comment() {
                        return;
                    }
                    self.at = end;
                }
                _ => return,
            }
        }
    }

    /// Returns true if the rest of the text is a terminated comment without another one in it.
    fn has_flat_comment(&self) -> bool {
        self.sql.get(self.at + 2..).is_some_and(|rest| rest.ends_with("*/") && !rest.contains("/*"))
    }

    fn skip_while(&mut self, test: impl Fn(u8) -> bool) {
        while self.peek(0).is_some_and(&test) {
            self.at += 1;
        }
    }

    fn peek(&self, ahead: usize) -> Option<u8> {
        self.sql.as_bytes().get(self.at + ahead).copied()
    }

    fn since(&self, start: usize) -> &'a str {
        self.sql.get(start..self.at).expect("tokens end between characters")
    }
}

const fn is_name_part(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte >= 0x80
}

fn is_among(word: &str, words: &[&str]) -> bool {
    words.iter().any(|known| word.eq_ignore_ascii_case(known))
}
