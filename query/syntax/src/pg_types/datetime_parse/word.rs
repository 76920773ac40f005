//! Words in dates and times.

/// Word in a date or time, other than the name of a time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Word {
    /// Month, from 1.
    Month(i32),
    /// Day of the week, which is ignored.
    Weekday,
    /// `AM` or `PM`; true for PM.
    Half(bool),
    /// `AD` or `BC`; true for BC.
    Era(bool),
    /// A Julian day follows.
    Julian,
    /// `T`: a time follows.
    Time,
    /// `allballs`: midnight in UTC.
    Midnight,
    /// Start of the transaction.
    Now,
    /// A day relative to today.
    Day(i64),
    /// 1970-01-01 in UTC.
    Epoch,
    /// `infinity`; true for `-infinity`.
    Infinity(bool),
    /// Name of a field, which PostgreSQL accepts as a prefix in rare forms that Hypertide does not know.
    Unit,
    /// `at` and `on`.
    Ignored,
}

/// Finds a word in lower case.
pub(super) fn find_word(word: &str) -> Option<Word> {
    Some(match word {
        "jan" | "january" => Word::Month(1),
        "feb" | "february" => Word::Month(2),
        "mar" | "march" => Word::Month(3),
        "apr" | "april" => Word::Month(4),
        "may" => Word::Month(5),
        "jun" | "june" => Word::Month(6),
        "jul" | "july" => Word::Month(7),
        "aug" | "august" => Word::Month(8),
        "sep" | "sept" | "september" => Word::Month(9),
        "oct" | "october" => Word::Month(10),
        "nov" | "november" => Word::Month(11),
        "dec" | "december" => Word::Month(12),
        "sun" | "sunday" | "mon" | "monday" | "tue" | "tues" | "tuesday" | "wed" | "weds"
        | "wednesday" | "thu" | "thur" | "thurs" | "thursday" | "fri" | "friday" | "sat"
        | "saturday" => Word::Weekday,
        "am" => Word::Half(false),
        "pm" => Word::Half(true),
        "ad" => Word::Era(false),
        "bc" => Word::Era(true),
        "j" | "jd" | "julian" => Word::Julian,
        "t" => Word::Time,
        "allballs" => Word::Midnight,
        "now" => Word::Now,
        "yesterday" => Word::Day(-1),
        "today" => Word::Day(0),
        "tomorrow" => Word::Day(1),
        "epoch" => Word::Epoch,
        "infinity" => Word::Infinity(false),
        "y" | "m" | "d" | "h" | "mm" | "s" | "dow" | "doy" | "isodow" | "isoyear" | "dst" => {
            Word::Unit
        }
        "at" | "on" => Word::Ignored,
        _ => return None,
    })
}

/// Returns true if a word is known, so that it does not begin the name of a time zone.
pub(in crate::pg_types) fn is_word(word: &str) -> bool {
    find_word(word).is_some()
}
