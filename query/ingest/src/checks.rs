//! The checks that all decoders apply to a point.

use crate::{BodyError, IngestLimits, RefusedPoints};

/// The start of the year 1.
pub(crate) const EARLIEST_MICROS: i64 = -62_135_596_800_000_000;

/// A failure that costs either the whole body or only the points at hand.
pub(crate) enum DecodeFault {
    Body(BodyError),
    Point(String),
}

pub(crate) type PointResult<T = ()> = Result<T, DecodeFault>;

/// Refuses the points at hand. A sender's text needs a precision (`{name:.100}`), which bounds the work.
macro_rules! refuse {
    ($($cause:tt)*) => {
        return Err($crate::checks::DecodeFault::Point(format!($($cause)*)))
    };
}
pub(crate) use refuse;

impl DecodeFault {
    /// Notes a refusal of points, and returns an error of the body.
    pub(crate) fn note(
        self,
        refused: &mut RefusedPoints,
        points: u64,
        line: u32,
    ) -> Result<(), BodyError> {
        match self {
            Self::Body(error) => return Err(error),
            Self::Point(cause) => refused.add(points, line, cause),
        }
        Ok(())
    }

    /// Names the metric in a refusal.
    pub(crate) fn in_metric(self, name: &[u8]) -> Self {
        match self {
            Self::Point(cause) if !name.is_empty() => {
                Self::Point(format!("metric \"{}\": {cause}", excerpt(name)))
            }
            other => other,
        }
    }
}

impl From<BodyError> for DecodeFault {
    fn from(error: BodyError) -> Self {
        Self::Body(error)
    }
}

pub(crate) fn check_time(micros: i64, limits: &IngestLimits) -> PointResult {
    if micros < EARLIEST_MICROS {
        refuse!("the time is before the year 1");
    }
    if micros > limits.latest_micros {
        let seconds = micros / 1_000_000;
        refuse!(
            "the time, {seconds} s after 1970, is further ahead than hypertide.ingest_max_seconds_ahead allows"
        );
    }
    Ok(())
}

pub(crate) fn check_series_size(labels: usize, bytes: usize, limits: &IngestLimits) -> PointResult {
    if labels > limits.labels {
        refuse!("{labels} labels or tags exceed hypertide.ingest_max_labels ({})", limits.labels);
    }
    if bytes > limits.series_bytes {
        let limit = limits.series_bytes;
        refuse!(
            "{bytes} bytes of labels or tags exceed hypertide.ingest_max_series_bytes ({limit})"
        );
    }
    Ok(())
}

/// Returns the bytes as a text that SQL can hold.
pub(crate) fn check_text(bytes: &[u8]) -> PointResult<&str> {
    match str::from_utf8(bytes) {
        Ok(text) if memchr::memchr(0, bytes).is_none() => Ok(text),
        Ok(_) => refuse!("a text contains a NUL character"),
        Err(_) => refuse!("a text is not valid UTF-8"),
    }
}

/// Returns the start of a sender's bytes, for a message.
pub(crate) fn excerpt(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.get(..200).unwrap_or(bytes)).replace('\0', "\u{fffd}")
}
