//! Errors and notices of the server, in the form that libpq gives them.

use std::{collections::BTreeMap, fmt};

use hypertide_client::output::escape_controls;
use postgres_protocol::message::backend::ErrorFields;
use tokio_postgres::fallible_iterator::FallibleIterator;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// Width of the excerpt of a long line, and the part of it that stays after the place of the error.
const EXCERPT_WIDTH: usize = 60;
const WIDTH_AFTER_PLACE: usize = 10;

/// The fields of an ErrorResponse or a NoticeResponse, by their letters.
#[derive(Debug)]
pub(crate) struct ServerReport {
    fields: BTreeMap<u8, String>,
    /// The line of the statement, with a caret below it.
    place: Option<String>,
}

impl ServerReport {
    /// Reads a report about the statement `sql`.
    pub(super) fn read(fields: ErrorFields<'_>, sql: &str) -> anyhow::Result<Self> {
        let fields: BTreeMap<u8, String> = fields
            .map(|field| {
                Ok((field.type_(), String::from_utf8_lossy(field.value_bytes()).into_owned()))
            })
            .collect()?;
        let place_in = |text: &str, letter| show_place(text, fields.get(&letter)?.parse().ok()?);
        let place = place_in(sql, b'P').or_else(|| place_in(fields.get(&b'q')?, b'p'));
        Ok(Self { fields, place })
    }

    fn field(&self, letter: u8) -> &str {
        self.fields.get(&letter).map_or("", String::as_str)
    }

    pub(crate) fn sqlstate(&self) -> &str {
        self.field(b'C')
    }
}

impl fmt::Display for ServerReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:  {}", self.field(b'S'), self.field(b'M'))?;
        if let Some(place) = &self.place {
            write!(f, "\n{place}")?;
        }
        let is_error = matches!(self.field(b'S'), "ERROR" | "FATAL");
        for (letter, label) in
            [(b'D', "DETAIL"), (b'H', "HINT"), (b'q', "QUERY"), (b'W', "CONTEXT")]
        {
            if let Some(text) = self.fields.get(&letter).filter(|_| is_error || letter != b'W') {
                write!(f, "\n{label}:  {text}")?;
            }
        }
        Ok(())
    }
}

impl std::error::Error for ServerReport {}

/// Shows the line with the character at `position`, which counts from 1.
fn show_place(sql: &str, position: usize) -> Option<String> {
    let at =
        sql.char_indices().map(|(at, _)| at).chain([sql.len()]).nth(position.checked_sub(1)?)?;
    let (head, tail) = sql.split_at(at);
    let printable = |text: &str| escape_controls(text).replace('\t', " ");
    let before = printable(head.rsplit(['\n', '\r']).next()?);
    let after = printable(tail.split(['\n', '\r']).next()?);
    let room_after = EXCERPT_WIDTH.saturating_sub(before.width()).max(WIDTH_AFTER_PLACE);
    let kept_after = &after[..fitting_bytes(after.chars(), room_after)];
    let room_before = EXCERPT_WIDTH.saturating_sub(kept_after.width());
    let kept_before = &before[before.len() - fitting_bytes(before.chars().rev(), room_before)..];
    let dots = |kept: &str, whole: &str| if kept.len() < whole.len() { "..." } else { "" };
    let line = head.matches('\n').count() + 1;
    let start = format!("LINE {line}: {}{kept_before}", dots(kept_before, &before));
    Some(format!("{start}{kept_after}{}\n{}^", dots(kept_after, &after), " ".repeat(start.width())))
}

/// Returns the length of the first characters that fit into a width.
fn fitting_bytes(characters: impl Iterator<Item = char>, mut room: usize) -> usize {
    let lengths = characters.map_while(|character| {
        room = room.checked_sub(character.width()?)?;
        Some(character.len_utf8())
    });
    lengths.sum()
}
