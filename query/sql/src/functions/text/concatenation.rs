//! Concatenation of texts with values of any type.

use std::borrow::Cow;

use arrow::array::ArrayRef;

use super::super::{Arguments, Function};
use crate::{
    Error,
    pg_types::{
        pg_type::PgType,
        text_output::{TextColumn, TextStyle},
    },
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("textcat", |args| args.binary(|a: &str, b: &str| Ok([a, b].concat()))),
    Function::new("textanycat_text_anynonarray", concatenate_casts).typed().zoned(),
    Function::new("anytextcat_anynonarray_text", concatenate_casts).typed().zoned(),
    Function::new("text_concat", |args| {
        let values = TextValues::new(args)?;
        args.each_row(&mut |row| {
            let mut text = Vec::new();
            for at in 0..values.count() {
                values.write(row, at, &mut text);
            }
            into_text(text)
        })
    })
    .takes_null()
    .typed()
    .zoned(),
    Function::new("text_concat_ws", |args| {
        let separator = args.reader::<Option<&str>>(0)?;
        let values = TextValues::new(args)?;
        args.each_row(&mut |row| {
            let Some(separator) = separator.value(row) else { return Ok(None) };
            let mut text = Vec::new();
            let mut end = None;
            for at in 1..values.count() {
                let start = text.len();
                text.extend(end.map_or("", |_| separator).as_bytes());
                match values.write(row, at, &mut text) {
                    true => end = Some(text.len()),
                    false => text.truncate(start),
                }
            }
            into_text(text).map(Some)
        })
    })
    .takes_null()
    .typed()
    .zoned(),
];

/// Joins the texts that casts of two values give.
fn concatenate_casts(args: &Arguments) -> Result<ArrayRef, Error> {
    let values = TextValues::new(args)?;
    args.each_row(&mut |row| {
        let a = values.cast(row, 0)?;
        let b = values.cast(row, 1)?;
        Ok([a.unwrap_or_default(), b.unwrap_or_default()].concat())
    })
}

/// Texts of arguments of any type, for functions that are [`Function::typed`] and [`Function::zoned`].
#[derive(Debug)]
pub(super) struct TextValues {
    columns: Vec<(TextColumn, PgType)>,
}

impl TextValues {
    /// Opens all arguments.
    pub(super) fn new(args: &Arguments) -> Result<Self, Error> {
        let style = session_style(args)?;
        let open =
            |(at, pg_type)| Ok((TextColumn::of_type(&args.array(at)?, pg_type, style), pg_type));
        let columns = args.pg_types()?.into_iter().enumerate().map(open);
        Ok(Self { columns: columns.collect::<Result<_, Error>>()? })
    }

    /// Returns the number of arguments.
    pub(super) const fn count(&self) -> usize {
        self.columns.len()
    }

    /// Returns the type of an argument.
    pub(super) fn pg_type(&self, at: usize) -> PgType {
        self.columns.get(at).map_or(PgType::UNKNOWN, |(_, pg_type)| *pg_type)
    }

    /// Writes a value as the output function of its type does. Returns false for NULL.
    pub(super) fn write(&self, row: usize, at: usize, out: &mut Vec<u8>) -> bool {
        self.columns.get(at).is_some_and(|(column, _)| column.write(row, out))
    }

    /// Returns the text of a value by the output function of its type; `None` for NULL.
    pub(super) fn output(&self, row: usize, at: usize) -> Result<Option<String>, Error> {
        let mut text = Vec::new();
        match self.write(row, at, &mut text) {
            true => into_text(text).map(Some),
            false => Ok(None),
        }
    }

    /// Returns the text that a cast of a value gives; `None` for NULL. For a few types it differs from the output.
    pub(super) fn cast(&self, row: usize, at: usize) -> Result<Option<String>, Error> {
        let Some(text) = self.output(row, at)? else { return Ok(None) };
        let cast: Cow<'_, str> = match self.pg_type(at) {
            PgType::BOOL if text == "t" => "true".into(),
            PgType::BOOL => "false".into(),
            PgType::BPCHAR => text.trim_end_matches(' ').into(),
            INET if !text.contains('/') => {
                let bits = if text.contains(':') { "/128" } else { "/32" };
                [text.as_str(), bits].concat().into()
            }
            _ => return Ok(Some(text)),
        };
        Ok(Some(cast.into_owned()))
    }
}

/// Type `inet`.
const INET: PgType = PgType::of(869);

/// Returns the style in which the session writes values. The function is typed and zoned.
fn session_style(args: &Arguments) -> Result<TextStyle, Error> {
    args.text_style(args.count().saturating_sub(2))
}

/// Returns the text that output functions wrote.
fn into_text(bytes: Vec<u8>) -> Result<String, Error> {
    String::from_utf8(bytes).map_err(|error| Error::of("XX000", error))
}
