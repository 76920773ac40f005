//! Reads the fields of a date and time, or of a time of day.

use super::{
    Fault, SessionTime,
    decoder::{DATE, DAY, Decoder, MONTH, SPECIAL, TIME, WEEKDAY, ZONE, split_fraction},
    field::{Field, FieldKind, is_digit, split_fields},
    word::{Word, find_word, is_word},
};
use crate::pg_types::{
    calendar::DAY_MICROS,
    time_zone::{self, OffsetFault, Zone},
};

/// A date and time as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    /// `infinity`; true for `-infinity`.
    Infinity(bool),
    /// 1970-01-01 in UTC.
    Epoch,
    /// Days since the Unix epoch, microseconds since midnight, and the zone if the text names one.
    At(i64, i64, Option<Zone>),
}

/// A time of day as written: microseconds since midnight, the day and the zone if the text names them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WrittenTime {
    pub(super) micros: i64,
    pub(super) days: Option<i64>,
    pub(super) zone: Option<Zone>,
}

/// Field that a word such as `J` announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Label {
    Julian,
    Time,
}

struct Reader {
    session: SessionTime,
    /// True to read a time of day.
    time_only: bool,
    decoder: Decoder,
    zone: Option<Zone>,
    label: Option<Label>,
    /// `epoch` or `infinity`.
    special: Option<Written>,
}

/// Reads a date and time.
pub(super) fn read_date_time(text: &str, session: SessionTime) -> Result<Written, Fault> {
    let reader = read(text, session, false)?;
    let days = reader.decoder.days()?;
    let micros = reader.decoder.time(false)?;
    if let Some(special) = reader.special {
        return Ok(special);
    }
    Ok(Written::At(days.ok_or(Fault::Syntax)?, micros, reader.zone))
}

/// Reads a time of day.
pub(super) fn read_time(text: &str, session: SessionTime) -> Result<WrittenTime, Fault> {
    let reader = read(text, session, true)?;
    let days = reader.decoder.days()?;
    let micros = reader.decoder.time(true)?;
    if !reader.decoder.has(TIME) || (days.is_none() && reader.decoder.seen & DATE != 0) {
        return Err(Fault::Syntax);
    }
    Ok(WrittenTime { micros, days, zone: reader.zone })
}

fn read(text: &str, session: SessionTime, time_only: bool) -> Result<Reader, Fault> {
    let text = text.to_ascii_lowercase();
    let fields = split_fields(&text, is_word).ok_or(Fault::Syntax)?;
    let mut reader = Reader {
        session,
        time_only,
        decoder: Decoder::new(session.date_order),
        zone: None,
        label: None,
        special: None,
    };
    for (at, field) in fields.iter().enumerate() {
        // A time of day may have a date before it, so that the zone has one offset.
        let dated = at == 0 && has_date(&fields);
        match field.kind {
            FieldKind::Date => reader.read_date(field.text, dated)?,
            FieldKind::Time => reader.read_clock(field.text)?,
            FieldKind::Number => {
                let dated = dated && fields.last().is_some_and(|last| last.kind == FieldKind::Date);
                reader.read_number(field.text, dated)?;
            }
            FieldKind::SignedNumber => {
                let offset = offset_of(field.negative, field.text)?;
                reader.set_zone(Zone::Fixed(offset))?;
            }
            FieldKind::Word => {
                reader.read_word(field.text)?;
                if reader.label == Some(Label::Time) && !is_time_next(fields.get(at + 1)) {
                    return Err(Fault::Syntax);
                }
            }
            FieldKind::SignedWord => reader.read_signed_word(field)?,
        }
    }
    Ok(reader)
}

/// Returns true if a field may be the time after `T`.
fn is_time_next(field: Option<&Field<'_>>) -> bool {
    field.is_some_and(|field| {
        matches!(field.kind, FieldKind::Number | FieldKind::Time | FieldKind::Date)
    })
}

/// Returns true if the first field of a time of day is its date.
fn has_date(fields: &[Field<'_>]) -> bool {
    match fields {
        [_, second, ..] if second.kind == FieldKind::Time => true,
        [_, .., last] => last.kind == FieldKind::Date,
        _ => false,
    }
}

fn offset_of(negative: bool, digits: &str) -> Result<i32, Fault> {
    let offset = time_zone::parse_digits(digits).map_err(|fault| match fault {
        OffsetFault::Syntax => Fault::Syntax,
        OffsetFault::Range => Fault::Offset,
    })?;
    Ok(if negative { -offset } else { offset })
}

impl Reader {
    fn set_zone(&mut self, zone: Zone) -> Result<(), Fault> {
        self.zone = Some(zone);
        self.decoder.add(ZONE)
    }

    fn take_label(&mut self) -> Option<Label> {
        self.label.take()
    }

    /// Reads a field with delimiters: a date, a zone, or a number with the offset of its zone.
    fn read_date(&mut self, text: &str, dated: bool) -> Result<(), Fault> {
        let label = self.take_label();
        let is_date = match self.time_only {
            true => dated,
            false => label.is_none() && !self.decoder.has(MONTH | DAY),
        };
        if is_date {
            return self.decoder.decode_date(text);
        }
        if label.is_none() && !text.bytes().next().is_some_and(is_digit) {
            let zone = Zone::named(text).ok_or_else(|| Fault::Zone(text.to_owned()))?;
            return self.set_zone(zone);
        }
        let (number, offset) = text.split_once('-').ok_or(Fault::Syntax)?;
        self.set_zone(Zone::Fixed(offset_of(true, offset)?))?;
        match label {
            Some(Label::Julian) => self.decoder.decode_julian_day(number),
            _ => self.decoder.decode_long_number(number, self.assumed_date()),
        }
    }

    /// Returns the parts of a date that are not expected.
    fn assumed_date(&self) -> u16 {
        if self.time_only { DATE } else { 0 }
    }

    fn read_clock(&mut self, text: &str) -> Result<(), Fault> {
        if self.take_label() == Some(Label::Julian) {
            return Err(Fault::Syntax);
        }
        self.decoder.decode_time(text, !self.time_only)
    }

    fn read_number(&mut self, text: &str, dated: bool) -> Result<(), Fault> {
        match self.take_label() {
            Some(Label::Julian) => return self.decoder.decode_julian_day(text),
            Some(Label::Time) => return self.decoder.decode_long_number(text, DATE),
            None => {}
        }
        let (digits, fraction) = split_fraction(text);
        let seen = self.decoder.seen;
        if self.time_only {
            return match fraction.is_some() && dated {
                true => self.decoder.decode_date(text),
                false => self.decoder.decode_long_number(text, DATE),
            };
        }
        if fraction.is_some() && seen & DATE == 0 {
            return self.decoder.decode_date(text);
        }
        let long = match fraction {
            Some(_) => digits.len() > 2,
            None => text.len() >= 6 && (seen & DATE == 0 || seen & TIME == 0),
        };
        match long {
            true => self.decoder.decode_long_number(text, 0),
            false => self.decoder.decode_number(text),
        }
    }

    fn read_signed_word(&mut self, field: &Field<'_>) -> Result<(), Fault> {
        match (field.negative, field.text) {
            (true, "infinity") => self.set_special(Written::Infinity(true)),
            _ => Err(Fault::Syntax),
        }
    }

    fn set_special(&mut self, special: Written) -> Result<(), Fault> {
        if self.time_only {
            return Err(Fault::Syntax);
        }
        self.special = Some(special);
        self.decoder.add(SPECIAL)
    }

    /// Reads a word. Abbreviations of zones come first.
    fn read_word(&mut self, text: &str) -> Result<(), Fault> {
        if let Some(zone) = Zone::abbreviated(text) {
            return self.set_zone(zone);
        }
        let Some(word) = find_word(text) else {
            return self.set_zone(Zone::named(text).ok_or(Fault::Syntax)?);
        };
        match word {
            Word::Half(afternoon) => self.decoder.set_half(afternoon),
            Word::Era(before_christ) => self.decoder.set_era(before_christ),
            Word::Julian => self.set_label(Label::Julian),
            Word::Time if self.time_only || self.decoder.has(DATE) => self.set_label(Label::Time),
            Word::Midnight => {
                self.decoder.set_time(0)?;
                self.set_zone(Zone::UTC)
            }
            Word::Now => self.set_now(),
            Word::Ignored => Ok(()),
            Word::Month(month) if !self.time_only => self.decoder.set_text_month(month),
            Word::Weekday if !self.time_only => self.decoder.add(WEEKDAY),
            Word::Day(days) if !self.time_only => {
                let (_, local) = self.session.local_now();
                self.decoder.set_days(local.div_euclid(DAY_MICROS) + days)
            }
            Word::Epoch => self.set_special(Written::Epoch),
            Word::Infinity(negative) => self.set_special(Written::Infinity(negative)),
            Word::Time | Word::Month(_) | Word::Weekday | Word::Day(_) | Word::Unit => {
                Err(Fault::Syntax)
            }
        }
    }

    fn set_label(&mut self, label: Label) -> Result<(), Fault> {
        match self.label.replace(label) {
            None => Ok(()),
            Some(_) => Err(Fault::Syntax),
        }
    }

    fn set_now(&mut self) -> Result<(), Fault> {
        let (offset, local) = self.session.local_now();
        self.decoder.set_time(local.rem_euclid(DAY_MICROS))?;
        if self.time_only {
            return Ok(());
        }
        self.decoder.set_days(local.div_euclid(DAY_MICROS))?;
        self.set_zone(Zone::Fixed(offset))
    }
}
