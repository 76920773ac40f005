//! The memory that the bodies of all requests and their decoded points share.

use std::{sync::Arc, time::Duration};

use http_body::Body as _;
use http_body_util::BodyExt as _;
use hypertide_ingest::{BodyError, IngestLimits};
use hypertide_write::writer::compute;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tonic::body::Body;

use super::{HttpFailure, write_group::DecodedPoints};

/// Wait for memory. Telegraf gives up after 5 s.
const WAIT_MAX: Duration = Duration::from_secs(3);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The first guess of the memory for decoding: this much, and so many times the body.
const GUESS_BYTES_MIN: usize = 64 << 10;
const GUESS_FACTOR: usize = 64;

/// Counts in KiB. Bodies have their own quarter, so that a slow sender keeps no other body from being decoded.
#[derive(Debug)]
pub(super) struct BodyBudget {
    for_bodies: Arc<Semaphore>,
    for_points: Arc<Semaphore>,
    quarter_bytes: usize,
}

impl BodyBudget {
    pub(super) fn new(total_bytes: usize) -> Self {
        let quarter_bytes = total_bytes / 4;
        let [for_bodies, for_points] =
            [1, 3].map(|own| Arc::new(Semaphore::new(own * quarter_bytes.div_ceil(1024))));
        Self { for_bodies, for_points, quarter_bytes }
    }

    /// Reads a body. A slow sender holds memory only for what it has sent.
    pub(super) async fn read(
        &self,
        body: &mut Body,
        bytes_max: usize,
        limit: &str,
    ) -> Result<(Vec<u8>, OwnedSemaphorePermit), HttpFailure> {
        let (bytes_max, limit) = match self.quarter_bytes {
            share if share < bytes_max => (share, "a sixteenth of memory-mib"),
            _ => (bytes_max, limit),
        };
        let check = |bytes: usize| match bytes <= bytes_max {
            true => Ok(()),
            false => {
                Err(HttpFailure::new(413, format!("the body exceeds {bytes_max} bytes ({limit})")))
            }
        };
        check(body.size_hint().lower() as usize)?;
        let read = async {
            let (mut bytes, mut share) = (Vec::new(), Self::take(&self.for_bodies, 0).await?);
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|error| {
                    HttpFailure::new(400, format!("the body is incomplete: {}", error.message()))
                })?;
                let Some(data) = frame.data_ref() else { continue };
                let size = bytes.len() + data.len();
                check(size)?;
                share.merge(
                    Self::take(&self.for_bodies, size.saturating_sub(share.num_permits() << 10))
                        .await?,
                );
                bytes.extend_from_slice(data);
            }
            Ok((bytes, share))
        };
        timeout(READ_TIMEOUT, read)
            .await
            .map_err(|_| HttpFailure::new(503, "the body arrives too slowly"))?
    }

    /// Decodes a body within a guessed share, and within larger ones as long as it is too large.
    pub(super) async fn decode(
        &self,
        (body, _share): (Vec<u8>, OwnedSemaphorePermit),
        limits: IngestLimits,
        decode: impl Fn(&[u8], &IngestLimits) -> Result<DecodedPoints, BodyError>
        + Send
        + Sync
        + 'static,
    ) -> Result<(DecodedPoints, OwnedSemaphorePermit), HttpFailure> {
        let all_bytes = 3 * self.quarter_bytes;
        let mut bytes = (GUESS_BYTES_MIN + body.len() * GUESS_FACTOR).min(all_bytes / 4);
        let decode = Arc::new(move |limits: &IngestLimits| decode(&body, limits));
        loop {
            bytes = bytes.min(all_bytes);
            let (share, decode) = (Self::take(&self.for_points, bytes).await?, Arc::clone(&decode));
            let own = IngestLimits {
                body_bytes: limits.body_bytes.min(bytes / 3),
                decoded_bytes: bytes / 3 * 2,
                ..limits
            };
            match compute(bytes / GUESS_FACTOR, move || Ok((decode(&own), share))).await? {
                (Ok(points), mut share) => {
                    // The rows that are made of the points take about as much again.
                    let needed = share.split((2 * points.memory_bytes()).div_ceil(1024));
                    return Ok((points, needed.unwrap_or(share)));
                }
                (Err(BodyError::TooLarge(_)), _) if bytes < all_bytes => bytes *= 8,
                (Err(BodyError::TooLarge(cause)), _) if own.body_bytes < limits.body_bytes => {
                    return Err(HttpFailure::new(
                        413,
                        format!("{cause}; a low memory-mib lowers this limit"),
                    ));
                }
                (Err(error), _) => return Err(error.into()),
            }
        }
    }

    async fn take(
        free: &Arc<Semaphore>,
        bytes: usize,
    ) -> Result<OwnedSemaphorePermit, HttpFailure> {
        let share = Arc::clone(free).acquire_many_owned(bytes.div_ceil(1024) as u32);
        let share = timeout(WAIT_MAX, share).await.map_err(|_| {
            HttpFailure::new(
                503,
                "other requests use all memory for collectors (a quarter of memory-mib)",
            )
        })?;
        Ok(share.expect("it is never closed"))
    }
}
