//! The limits of a request. Errors name the setting of each.

/// The limits that decoders apply.
#[derive(Clone, Copy, Debug)]
pub struct IngestLimits {
    /// `hypertide.ingest_max_body_bytes`: before and after decompression.
    pub body_bytes: usize,
    /// Memory for all that is decoded from one body; it follows from `memory-mib`.
    pub decoded_bytes: usize,
    /// `hypertide.ingest_max_labels`: labels or tags of a series.
    pub labels: usize,
    /// `hypertide.ingest_max_series_bytes`: their names and values together.
    pub series_bytes: usize,
    /// The present plus `hypertide.ingest_max_seconds_ahead`, in microseconds since 1970.
    pub latest_micros: i64,
}
