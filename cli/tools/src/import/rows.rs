//! Copies the pieces of all tables in parallel, and compares both sides.
//!
//! A snapshot ends with the run that took it. A later run therefore reads the copied pieces at its own snapshot, and copies
//! those again whose checksums have changed. The result is always the source at one snapshot: that of the last run.

use std::{cell::RefCell, collections::BTreeMap};

use anyhow::{Context, bail};
use bytes::{Bytes, BytesMut};
use futures::{SinkExt, TryStreamExt};
use hypertide_client::format::count;
use hypertide_sql::functions::quote_literal;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tokio_postgres::Client;

use super::{
    checksum::RowChecksum,
    progress_tables::{Piece, forget_copied},
    source_table::{ALL_ROWS, SourceTable, condition_at_target},
};
use crate::load::in_words;

/// Bytes sent as one message of a COPY.
const MESSAGE_BYTES: usize = 128 << 10;

/// A connection to each side.
pub(super) struct ConnectionPair {
    pub(super) source: Client,
    pub(super) target: Client,
}

/// Pieces whose rows the target cannot tell apart: a table, and a condition that works there.
type TargetRange = (String, String);

/// Copier of the rows of all tables.
pub(super) struct RowCopier<'a> {
    pairs: Vec<ConnectionPair>,
    /// By name, with the list of the columns that the target does not compute itself.
    tables: BTreeMap<&'a str, (&'a SourceTable, String)>,
}

impl<'a> RowCopier<'a> {
    pub(super) async fn new(
        pairs: Vec<ConnectionPair>,
        target: &Client,
        sources: &'a [SourceTable],
    ) -> anyhow::Result<Self> {
        let mut tables = BTreeMap::new();
        for table in sources {
            let mut names: Vec<&str> = table.columns.iter().map(|column| &*column.name).collect();
            if !table.creation().fallbacks.is_empty() {
                let query = format!(
                    "SELECT attgenerated = '' FROM pg_catalog.pg_attribute WHERE attrelid = {}::regclass AND attnum > 0 ORDER BY attnum",
                    quote_literal(&table.name)
                );
                let rows = target.query(&query, &[]).await.map_err(in_words)?;
                names = names
                    .into_iter()
                    .zip(rows)
                    .filter(|(_, row)| row.get(0))
                    .map(|(name, _)| name)
                    .collect();
            }
            tables.insert(&*table.name, (table, names.join(", ")));
        }
        Ok(Self { pairs, tables })
    }

    fn table(&self, name: &str) -> anyhow::Result<&(&'a SourceTable, String)> {
        self.tables.get(name).with_context(|| format!("the source no longer has {name}"))
    }

    fn source_query(&self, piece: &Piece) -> anyhow::Result<String> {
        let (table, columns) = self.table(&piece.table)?;
        Ok(format!("SELECT {columns} FROM {} WHERE {}", table.relation, piece.condition))
    }

    /// Makes the target's rows equal to those of the snapshot.
    pub(super) async fn copy_and_compare(
        &self,
        pieces: &mut [Piece],
        target: &Client,
    ) -> anyhow::Result<()> {
        let copied =
            |pieces: &[Piece]| pieces.iter().filter(|piece| piece.copied.is_some()).count() as u64;
        let before = copied(pieces);
        if before > 0 {
            let changed = self
                .find_changed(pieces.iter().filter(|piece| piece.copied.is_some()).collect())
                .await?;
            discard(target, pieces, &changed).await?;
            say!(
                "{} of {} still equal the source; the others are copied again",
                copied(pieces),
                count(before, "copied piece")
            );
        }
        let missing = pieces.iter_mut().filter(|piece| piece.copied.is_none()).collect();
        let copy = async |pair: &ConnectionPair, piece: &mut Piece, progress: &RowProgress| {
            let checksum = self.copy_piece(pair, piece, progress).await;
            let name = self.table(&piece.table)?.0.source_name();
            piece.copied = Some(checksum.with_context(|| format!("copy {name}"))?);
            Ok(None::<()>)
        };
        self.in_parallel("copying", missing, copy).await?;
        self.check_distributed(pieces).await?;
        self.compare(pieces, target).await
    }

    async fn copy_piece(
        &self,
        pair: &ConnectionPair,
        piece: &Piece,
        progress: &RowProgress,
    ) -> anyhow::Result<RowChecksum> {
        let at_target = |error: tokio_postgres::Error| {
            let place = error
                .as_db_error()
                .and_then(|error| Some(error.where_()?.split_once(", column ")?.1.to_owned()));
            let place =
                place.map(|place| format!(", column {place} (see --as-text)")).unwrap_or_default();
            in_words(error).context(format!("at the target{place}"))
        };
        pair.target.batch_execute("BEGIN").await.map_err(at_target)?;
        let statement =
            format!("COPY {} ({}) FROM STDIN", piece.table, self.table(&piece.table)?.1);
        let mut sink =
            std::pin::pin!(pair.target.copy_in::<_, Bytes>(&statement).await.map_err(at_target)?);
        let send = async |mut lines: Bytes| {
            while !lines.is_empty() {
                sink.send(lines.split_to(lines.len().min(2 * MESSAGE_BYTES)))
                    .await
                    .map_err(at_target)?;
            }
            Ok(())
        };
        let checksum =
            read_rows(&pair.source, "source", &self.source_query(piece)?, progress, send).await?;
        sink.finish().await.map_err(at_target)?;
        pair.target
            .batch_execute(&format!("{}; COMMIT", piece.record_copied(checksum)))
            .await
            .map_err(at_target)?;
        Ok(checksum)
    }

    /// Reads copied pieces at the source, and returns the ranges of those that have changed.
    async fn find_changed(&self, pieces: Vec<&Piece>) -> anyhow::Result<Vec<TargetRange>> {
        let check = async |pair: &ConnectionPair, piece: &Piece, progress: &RowProgress| {
            let now = read_rows(
                &pair.source,
                "source",
                &self.source_query(piece)?,
                progress,
                async |_| Ok(()),
            )
            .await?;
            Ok((Some(now) != piece.copied).then(|| range_of(piece)))
        };
        self.in_parallel("checking the source", pieces, check).await
    }

    /// Ends the snapshot, and reads distributed hypertables again. Each connection has had its own snapshot of each data node,
    /// so only rows that have not changed meanwhile are known to belong together.
    async fn check_distributed(&self, pieces: &[Piece]) -> anyhow::Result<()> {
        for pair in &self.pairs {
            pair.source
                .batch_execute("ROLLBACK")
                .await
                .map_err(in_words)
                .context("at the source")?;
        }
        let is_distributed = |piece: &&Piece| {
            self.tables.get(&*piece.table).is_some_and(|(table, _)| table.is_distributed)
        };
        if let Some((table, _)) =
            self.find_changed(pieces.iter().filter(is_distributed).collect()).await?.first()
        {
            bail!(
                "{table} has changed during the import, and TimescaleDB has no snapshot across its data nodes; stop its writers"
            );
        }
        Ok(())
    }

    /// Reads all rows back from the target.
    async fn compare(&self, pieces: &mut [Piece], target: &Client) -> anyhow::Result<()> {
        let mut expected = BTreeMap::<TargetRange, RowChecksum>::new();
        for piece in pieces.iter() {
            *expected.entry(range_of(piece)).or_default() +=
                piece.copied.expect("all pieces are copied");
        }
        let check = async |pair: &ConnectionPair,
                           (range, sent): (TargetRange, RowChecksum),
                           progress: &RowProgress| {
            let (table, condition) = &range;
            let query = format!("SELECT {} FROM {table} WHERE {condition}", self.table(table)?.1);
            let found =
                read_rows(&pair.target, "target", &query, progress, async |_| Ok(())).await?;
            let rows = if condition == ALL_ROWS {
                table.clone()
            } else {
                format!("{table} where {condition}")
            };
            Ok((found != sent).then(|| {
                (range, format!("  {rows}: {sent} at the source, but {found} at the target"))
            }))
        };
        let differences =
            self.in_parallel("comparing", expected.into_iter().collect(), check).await?;
        let (ranges, lines): (Vec<_>, Vec<_>) = differences.into_iter().unzip();
        if !ranges.is_empty() {
            discard(target, pieces, &ranges).await?;
            bail!(
                "these rows differ, and were removed from the target to be copied again:\n{}",
                lines.join("\n")
            );
        }
        Ok(())
    }

    /// Lets each pair of connections take the next item, and collects what the work returns.
    async fn in_parallel<T, R>(
        &self,
        activity: &'static str,
        items: Vec<T>,
        work: impl AsyncFn(&ConnectionPair, T, &RowProgress) -> anyhow::Result<Option<R>>,
    ) -> anyhow::Result<Vec<R>> {
        let progress = RowProgress::new(activity, items.len());
        let items = RefCell::new(items.into_iter());
        let next = || items.borrow_mut().next();
        let workers = self.pairs.iter().map(|pair| async {
            let mut results = Vec::new();
            while let Some(item) = next() {
                results.extend(work(pair, item, &progress).await?);
                progress.bar.inc(1);
            }
            anyhow::Ok(results)
        });
        Ok(futures::future::try_join_all(workers).await?.into_iter().flatten().collect())
    }
}

fn range_of(piece: &Piece) -> TargetRange {
    (piece.table.clone(), condition_at_target(&piece.condition).to_owned())
}

/// Removes the rows of ranges from the target, together with the records of their pieces.
async fn discard(
    target: &Client,
    pieces: &mut [Piece],
    ranges: &[TargetRange],
) -> anyhow::Result<()> {
    for range in ranges {
        let (table, condition) = range;
        let within = pieces.iter_mut().filter(|piece| {
            piece.table == *table && condition_at_target(&piece.condition) == condition
        });
        let ids: Vec<i64> =
            within.filter_map(|piece| piece.copied.take().map(|_| piece.id)).collect();
        if !ids.is_empty() {
            let removal = if condition == ALL_ROWS {
                format!("TRUNCATE {table}")
            } else {
                format!("DELETE FROM {table} WHERE {condition}")
            };
            let statements = format!("BEGIN; {removal}; {}; COMMIT", forget_copied(&ids));
            target
                .batch_execute(&statements)
                .await
                .map_err(in_words)
                .with_context(|| format!("remove outdated rows of {table}"))?;
        }
    }
    Ok(())
}

/// Passes the rows of a query to `take` in whole lines, and returns their checksum.
async fn read_rows(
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
struct RowProgress {
    bar: ProgressBar,
    rows: std::cell::Cell<u64>,
}

impl RowProgress {
    fn new(activity: &'static str, pieces: usize) -> Self {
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
