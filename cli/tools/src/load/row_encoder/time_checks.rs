//! Checks of the times in a column for those that SQL would misread or cut.

use std::sync::{Once, OnceLock};

use hypertide_sql::pg_types::{datetime_parse::parse_timestamp, time_zone::Zone};

use super::{EncodedColumn, field_of};
use crate::load::{
    file::InputFile,
    input::record::excerpt,
    values::{
        local_clock::{ClockCase, DroppedPart, EqualTimes, LocalClock, RepeatedHours},
        time_shape::TimeShape,
    },
};

/// Findings about the times of a column, which all passes over the file share.
pub(super) struct TimeFindings {
    repeated: OnceLock<RepeatedHours>,
    skipped_warning: Once,
    foreign_warning: Once,
    dropped_warning: Once,
    shape_check: Once,
}

impl TimeFindings {
    pub(super) const fn new() -> Self {
        Self {
            repeated: OnceLock::new(),
            skipped_warning: Once::new(),
            foreign_warning: Once::new(),
            dropped_warning: Once::new(),
            shape_check: Once::new(),
        }
    }
}

impl EncodedColumn {
    /// Warns if the first time has an unknown shape, to which SQL gives a meaning all the same.
    pub(super) fn check_shape(&self, file: &InputFile, line: u64, text: &str) {
        let Some(clock) = self.reader.clock else { return };
        self.findings.shape_check.call_once(|| {
            let is_unusual =
                text.contains(char::is_numeric) && TimeShape::of(text.trim()).is_none();
            if let Some(time) = clock.show(text).filter(|_| is_unusual) {
                self.warn(
                    file,
                    line,
                    &format!("{} is read as {time}; see --time-format", excerpt(text)),
                );
            }
        });
    }

    /// Warns of the first time that loses a part in its column.
    pub(super) fn warn_of_loss(&self, file: &InputFile, line: u64, text: &str, part: DroppedPart) {
        let lost = match part {
            DroppedPart::TimeOfDay => "its time of day in a column of type date",
            DroppedPart::Offset => "its offset in a column of type timestamp",
        };
        let warn = || {
            self.warn(file, line, &format!("{} loses {lost}; timestamptz keeps it", excerpt(text)))
        };
        self.findings.dropped_warning.call_once(warn);
    }

    /// Returns a local time with its offset, if SQL would give it another one.
    #[inline]
    pub(super) fn with_offset(
        &self,
        file: &InputFile,
        line: u64,
        row: u64,
        text: &str,
    ) -> Option<String> {
        let clock = self.reader.clock?;
        let (once, warning) = match clock.examine(text.trim_ascii())? {
            ClockCase::Abbreviated(moment) => return Some(clock.spell(moment)),
            ClockCase::Repeated(first) => {
                let hours =
                    self.findings.repeated.get_or_init(|| self.order_hours(file, line, clock));
                return hours.is_in_first_hour(row).then(|| clock.spell(first));
            }
            ClockCase::Skipped => {
                (&self.findings.skipped_warning, "does not exist, since clocks skip it")
            }
            ClockCase::Foreign => {
                (&self.findings.foreign_warning, "has an abbreviation of several zones")
            }
        };
        if !once.is_completed() {
            let warning = format!(
                "{} {warning}; it is read as {}; see --time-zone",
                excerpt(text),
                clock.show(text)?
            );
            once.call_once(|| self.warn(file, line, &warning));
        }
        None
    }

    /// Reads the whole file for the order of its times, at the first line that needs it.
    fn order_hours(&self, file: &InputFile, line: u64, clock: LocalClock) -> RepeatedHours {
        let warn = |line, reason: &str| {
            self.warn(
                file,
                line,
                &format!("clocks show this time twice, and {reason}; it is read as the later one"),
            );
        };
        let mut hours = RepeatedHours::default();
        if file.was_stream {
            warn(line, "the order of the rows decides only in a file");
            return hours;
        }
        let mut reader = self.reader.clone();
        let mut buffer = String::new();
        let mut row = 0;
        let read = file.preview(|record, _| {
            row += 1;
            let field = field_of(record, self.field, self.folder.as_ref());
            // The load reports a bad value when it reaches its line.
            if let Ok(Some(text)) = reader.spell(field, &mut buffer)
                && let Ok(local) = parse_timestamp(text, Zone::UTC)
            {
                let is_repeated =
                    matches!(clock.examine(text.trim_ascii()), Some(ClockCase::Repeated(_)));
                hours.add(EqualTimes { local, is_repeated, rows: row..row + 1, line: record.line });
            }
            Ok(true)
        });
        hours.finish();
        if let Err(error) = read {
            self.warn(
                file,
                line,
                &format!("the order of the times is known only up to an error: {error:#}"),
            );
        }
        if let Some(line) = hours.undecided_line {
            warn(line, "the order of the rows leaves it ambiguous");
        }
        hours
    }

    fn warn(&self, file: &InputFile, line: u64, warning: &str) {
        note!(
            "warning: {}: {} {line}, column {}: {warning}",
            file.source.name,
            file.unit(),
            self.name
        );
    }
}
