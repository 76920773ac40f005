//! Reads the rows of a query in the text format of COPY, with their checksum and a progress bar.

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use hypertide_client::format::count;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tokio_postgres::Client;

use crate::{import::checksum::RowChecksum, load::in_words};

/// Bytes sent as one message of a COPY.
pub(super) const MESSAGE_BYTES: usize = 128 << 10;

/// Passes the rows of a query to `take` in whole lines, and returns their checksum.
pub(super) async fn read_rows(
    client: &Client,
    side: &'static str,
    query: &str,
    progress: &RowProgress,
    mut take: impl AsyncFnMut(Bytes) -> anyhow::Result<()>,
) -> anyhow::Result<RowChecksum> {
    let failed = move |error| in_words(error).context(format!("at the {side}"));
    let mut messages =
        Box::pin(client.copy_out(&format!("COPY ({query}) TO STDOUT")).await.map_err(failed)?);
    let (give, mut blocks) = tokio::sync::mpsc::channel(4);
    // Each row is a message. A task of its own lets the connections use several cores.
    let reading = tokio::spawn(async move {
        let mut has_ended = false;
        while !has_ended {
            let mut lines = BytesMut::with_capacity(MESSAGE_BYTES + MESSAGE_BYTES / 8);
            while !has_ended && (lines.len() < MESSAGE_BYTES || !lines.ends_with(b"\n")) {
                match messages.try_next().await.map_err(failed)? {
                    Some(message) => lines.extend_from_slice(&message),
                    None => has_ended = true,
                }
            }
            let mut checksum = RowChecksum::default();
            checksum.add_lines(&lines);
            give.send((lines.freeze(), checksum)).await?;
        }
        anyhow::Ok(())
    });
    let mut total = RowChecksum::default();
    while let Some((lines, checksum)) = blocks.recv().await {
        total += checksum;
        progress.add_rows(checksum.rows);
        take(lines).await?;
    }
    reading.await??;
    Ok(total)
}

/// A bar of pieces, with the number of rows beside it.
pub(super) struct RowProgress {
    pub(super) bar: ProgressBar,
    rows: std::cell::Cell<u64>,
}

impl RowProgress {
    pub(super) fn new(activity: &'static str, pieces: usize) -> Self {
        let style = ProgressStyle::with_template(
            "{prefix} {bar:30} {pos} of {len} pieces, {msg}, {elapsed}",
        )
        .expect("the template is valid");
        let bar = ProgressBar::new(pieces as u64)
            .with_style(style)
            .with_prefix(activity)
            .with_finish(ProgressFinish::AndClear);
        Self { bar, rows: 0.into() }
    }

    fn add_rows(&self, rows: u64) {
        self.rows.set(self.rows.get() + rows);
        self.bar.set_message(count(self.rows.get(), "row"));
    }
}
