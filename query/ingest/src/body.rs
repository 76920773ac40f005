//! Decompression of request bodies in bounded memory.

use std::{fmt::Display, io::Read};

use crate::{BodyError, IngestLimits};

/// Undoes a `Content-Encoding`. Snappy is the block format. An empty body is valid in every encoding.
pub fn decompress(
    encoding: &str,
    body: Vec<u8>,
    limits: &IngestLimits,
) -> Result<Vec<u8>, BodyError> {
    check_size(body.len(), limits)?;
    match encoding.trim().to_ascii_lowercase().as_str() {
        "" | "identity" => Ok(body),
        "gzip" | "zstd" | "snappy" if body.is_empty() => Ok(body),
        "gzip" => read_bounded(flate2::bufread::MultiGzDecoder::new(body.as_slice()), limits),
        "zstd" => {
            let mut decoder = zstd::Decoder::with_buffer(body.as_slice()).map_err(corrupt)?;
            // Streaming encoders declare a window of up to 8 MiB even for a short body.
            let window_log = limits.body_bytes.clamp(1 << 23, 1 << 30).next_power_of_two().ilog2();
            decoder.window_log_max(window_log).map_err(corrupt)?;
            read_bounded(decoder, limits)
        }
        "snappy" => {
            check_size(snap::raw::decompress_len(&body).map_err(corrupt)?, limits)?;
            snap::raw::Decoder::new().decompress_vec(&body).map_err(corrupt)
        }
        other => Err(BodyError::Unsupported(format!(
            "unknown content encoding \"{other:.100}\"; use gzip, zstd or snappy"
        ))),
    }
}

fn read_bounded(mut decoder: impl Read, limits: &IngestLimits) -> Result<Vec<u8>, BodyError> {
    let mut body = Vec::new();
    decoder.by_ref().take(limits.body_bytes as u64).read_to_end(&mut body).map_err(corrupt)?;
    check_size(body.len() + decoder.read(&mut [0]).map_err(corrupt)?, limits)?;
    body.shrink_to_fit();
    Ok(body)
}

fn check_size(bytes: usize, limits: &IngestLimits) -> Result<(), BodyError> {
    let limit = limits.body_bytes;
    if bytes > limit {
        let message = format!("the body exceeds hypertide.ingest_max_body_bytes ({limit})");
        return Err(BodyError::TooLarge(message));
    }
    Ok(())
}

fn corrupt(error: impl Display) -> BodyError {
    BodyError::Invalid(format!("cannot decompress the body: {error}"))
}
