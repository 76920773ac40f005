//! Transactions that spill to disk.

use std::time::Duration;

use bytes::Bytes;
use futures::SinkExt;

use super::{Client, Failure, updates::before_commit};
use crate::{
    history::{Answer, BulkLoad},
    seed::Rng,
    workload::locking::BULK_CHUNK_WIDTH,
};

/// Words of 16 characters in a row.
const NOTE_WORDS: usize = 64;
/// Rows in the second chunk of a load. Its replicas keep them in memory, unless they also have the first.
const TAIL_ROWS: u64 = 100;
/// Range of times that belongs to one load.
const LOAD_WIDTH: u64 = 2 * BULK_CHUNK_WIDTH;

impl Client {
    pub(super) async fn load_bulk(&self, load: &BulkLoad) -> Result<Answer, Failure> {
        let last = self.query_number("SELECT coalesce(max(key), 0) FROM bulk").await?;
        let drop_older = format!(
            "SELECT drop_chunks('bulk', older_than => {})",
            last.cast_unsigned() * LOAD_WIDTH
        );
        self.changed(&drop_older).await.map_err(before_commit)?;
        self.in_block(async {
            self.copy_bulk(load).await?;
            if load.updates {
                let start = load.wid * LOAD_WIDTH;
                self.changed(&format!("UPDATE bulk SET value = -value WHERE time >= {start}"))
                    .await?;
            }
            tokio::time::sleep(Duration::from_millis(load.held_ms)).await;
            match load.commits {
                true => Ok(Answer::Nothing),
                false => Err(Failure::never("cut", "the client rolled the load back")),
            }
        })
        .await
    }

    async fn copy_bulk(&self, load: &BulkLoad) -> Result<u64, Failure> {
        let mut sink = std::pin::pin!(self.pg.copy_in("COPY bulk FROM STDIN").await?);
        let mut rng = Rng::new(load.wid, 12);
        let random_words = if load.is_random { NOTE_WORDS } else { 1 };
        let padding = "x".repeat(16 * (NOTE_WORDS - random_words));
        let sign = if load.updates { "-" } else { "" };
        let start = load.wid * LOAD_WIDTH + BULK_CHUNK_WIDTH + TAIL_ROWS - load.rows;
        for (time, value) in (start..).zip(1..=load.rows) {
            let note: String = (0..random_words).map(|_| format!("{:016x}", rng.next())).collect();
            let line = format!("{time}\t{}\t{sign}{value}\t{note}{padding}\n", load.wid);
            sink.feed(Bytes::from(line)).await?;
        }
        Ok(sink.finish().await?)
    }
}
