//! Copies the pieces of all tables in parallel, and compares both sides.
//!
//! A snapshot ends with the run that took it. A later run therefore checks the copied pieces at its own snapshot, and copies
//! those again that have changed. The result is always the source at one snapshot: that of the last run. It reads only the
//! pieces that [`source_stamps`] and [`target_commits`] do not prove unchanged.

mod row_reader;
mod source_stamps;
mod target_commits;
mod visibility_map;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use anyhow::{Context, bail};
use bytes::Bytes;
use futures::SinkExt;
use hypertide_client::format::count;
use hypertide_sql::functions::quote_literal;
use tokio_postgres::Client;

use self::{
    row_reader::{MESSAGE_BYTES, RowProgress, read_rows},
    source_stamps::SourceStamps,
    target_commits::{ExclusiveWrite, TargetCommits},
};
use super::{
    Args,
    checksum::RowChecksum,
    progress_tables::{Piece, SourceStamp, divide_last_piece, forget_copied, record_compared},
    report::{self, CheckedPiece, SourceVerdict},
    snapshot::WriteCounters,
    source_table::{ALL_ROWS, SourceTable, condition_at_target},
};
use crate::load::in_words;

/// A connection to each side.
pub(super) struct ConnectionPair {
    pub(super) source: Client,
    pub(super) target: Client,
}

/// Pieces whose rows the target cannot tell apart: a table, and a condition that works there.
type TargetRange = (String, String);

/// Copier of the rows of all tables.
pub(super) struct RowCopier<'a> {
    args: &'a Args,
    target: &'a Client,
    pairs: Vec<ConnectionPair>,
    /// By name, with the list of the columns that the target does not compute itself.
    tables: BTreeMap<&'a str, (&'a SourceTable, String)>,
}

impl<'a> RowCopier<'a> {
    pub(super) async fn new(
        pairs: Vec<ConnectionPair>,
        target: &'a Client,
        sources: &'a [SourceTable],
        args: &'a Args,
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
        Ok(Self { args, target, pairs, tables })
    }

    fn table(&self, name: &str) -> anyhow::Result<&(&'a SourceTable, String)> {
        self.tables.get(name).with_context(|| format!("the source no longer has {name}"))
    }

    fn source_query(&self, piece: &Piece) -> anyhow::Result<String> {
        let (table, columns) = self.table(&piece.table)?;
        Ok(format!("SELECT {columns} FROM {} WHERE {}", table.relation, piece.condition))
    }

    fn first_pair(&self) -> &ConnectionPair {
        self.pairs.first().expect("--clients is at least 1")
    }

    async fn read_commits(&self) -> anyhow::Result<TargetCommits> {
        let names: Vec<&str> = self.tables.keys().copied().collect();
        TargetCommits::read(self.target, &names)
            .await
            .map_err(in_words)
            .context("list the target's chunks")
    }

    /// Makes the target's rows equal to those of the snapshot. Returns the list of the rows that it has not compared, if any.
    pub(super) async fn copy_and_compare(
        &self,
        pieces: &mut Vec<Piece>,
        counters: &WriteCounters,
        data_nodes: &[Rc<Client>],
    ) -> anyhow::Result<Option<String>> {
        let source = &self.first_pair().source;
        let mut tables: Vec<&SourceTable> = self.tables.values().map(|(table, _)| *table).collect();
        let stamps = SourceStamps::read(source, counters, data_nodes, &tables)
            .await
            .context("read the source")?;
        let copied = pieces.iter_mut().filter(|piece| piece.copied.is_some()).collect();
        let checked = self.check_source(copied, &stamps, false).await?;
        self.replace_changed(pieces, &checked, &stamps).await?;
        for pair in &self.pairs {
            pair.source
                .batch_execute("ROLLBACK")
                .await
                .map_err(in_words)
                .context("at the source")?;
        }
        // Each connection has had its own snapshot of each data node, so only rows that have not changed meanwhile are known
        // to belong together.
        tables.retain(|table| table.is_distributed);
        let mut rechecked = Vec::new();
        if !tables.is_empty() {
            let stamps = SourceStamps::read(source, counters, data_nodes, &tables)
                .await
                .context("read the source")?;
            let distributed = pieces
                .iter_mut()
                .filter(|piece| tables.iter().any(|table| table.name == piece.table));
            rechecked = self.check_source(distributed.collect(), &stamps, true).await?;
        }
        self.compare(pieces).await?;
        let moving = rechecked.iter().find(|checked| checked.verdict == SourceVerdict::Changed);
        if let Some(CheckedPiece { name, .. }) = moving.filter(|_| !self.args.precopy) {
            bail!(
                "{name} has changed during the import, and TimescaleDB has no snapshot across its data nodes; stop its writers"
            );
        }
        Ok(report::list_uncompared(checked.iter().chain(&rechecked)))
    }

    /// Decides for each copied piece whether the source still has its rows, by the cheapest means.
    async fn check_source(
        &self,
        pieces: Vec<&mut Piece>,
        stamps: &SourceStamps,
        is_after_snapshot: bool,
    ) -> anyhow::Result<Vec<CheckedPiece>> {
        let decide = async |pair: &ConnectionPair, piece: &mut Piece, progress: &RowProgress| {
            let table = self.table(&piece.table)?.0;
            let known = piece.stamp;
            if self.args.trust_statistics
                && known.counters.is_some()
                && known.counters == stamps.hash_counters(table, piece)
            {
                return anyhow::Ok(SourceVerdict::Trusted);
            }
            let stamp = stamps.take(&pair.source, table, piece).await?;
            let is_proven = stamp.versions.is_some() && stamp.versions == known.versions;
            if !is_proven {
                let query = self.source_query(piece)?;
                let now =
                    read_rows(&pair.source, "source", &query, progress, async |_| Ok(())).await?;
                if Some(now) != piece.copied {
                    return Ok(SourceVerdict::Changed);
                }
            }
            // The stamp of a data node has a snapshot of its own. It counts only between two equal readings of the rows.
            if stamp != known && (is_after_snapshot || !table.is_distributed) {
                piece.stamp = stamp;
                pair.target.batch_execute(&piece.record_stamp()).await.map_err(in_words)?;
            }
            if stamp.maps.is_some() && stamp.maps == known.maps {
                return Ok(SourceVerdict::ProvenByMaps);
            }
            Ok(if is_proven { SourceVerdict::Proven } else { SourceVerdict::Equal })
        };
        let check = async |pair: &ConnectionPair, piece: &mut Piece, progress: &RowProgress| {
            let verdict = decide(pair, piece, progress).await?;
            let name = self.table(&piece.table)?.0.source_name().to_owned();
            Ok(Some(CheckedPiece { name, piece: piece.clone(), verdict }))
        };
        self.in_parallel("checking the source", pieces, check).await
    }

    /// Removes the changed pieces, and then copies all missing ones, so that a row that has moved violates no key.
    async fn replace_changed(
        &self,
        pieces: &mut Vec<Piece>,
        checked: &[CheckedPiece],
        stamps: &SourceStamps,
    ) -> anyhow::Result<()> {
        let mut exclusive = BTreeSet::new();
        if !checked.is_empty() {
            let changed =
                checked.iter().filter(|checked| checked.verdict == SourceVerdict::Changed);
            let changed: BTreeSet<TargetRange> =
                changed.map(|checked| range_of(&checked.piece)).collect();
            exclusive = self.choose_exclusive(pieces, &changed).await?;
            for range in &changed {
                self.discard(pieces, range, exclusive.contains(&range.0)).await?;
            }
            report::print_checks(checked, pieces);
            for (name, (table, _)) in &self.tables {
                divide_last_piece(self.target, pieces, name, table.divide(self.args.piece_bytes()))
                    .await?;
            }
        }
        let missing = pieces
            .iter_mut()
            .filter(|piece| piece.copied.is_none() && !exclusive.contains(&piece.table));
        let copy = async |pair: &ConnectionPair, piece: &mut Piece, progress: &RowProgress| {
            pair.target.batch_execute("BEGIN").await.map_err(in_words)?;
            self.copy_piece(pair, piece, stamps, progress).await?;
            let committed = pair.target.batch_execute("COMMIT").await.map_err(in_words);
            committed.with_context(|| format!("commit rows of {}", piece.table))?;
            Ok(None::<()>)
        };
        self.in_parallel("copying", missing.collect(), copy).await?;
        let pair = self.first_pair();
        let progress = RowProgress::new(
            "copying",
            pieces.iter().filter(|piece| piece.copied.is_none()).count(),
        );
        while let Some(piece) = pieces.iter_mut().find(|piece| piece.copied.is_none()) {
            let table = piece.table.clone();
            let write = ExclusiveWrite::begin(&pair.target, &table).await.map_err(in_words)?;
            self.copy_piece(pair, piece, stamps, &progress).await?;
            write.commit(pieces).await.map_err(in_words)?;
            progress.bar.inc(1);
        }
        Ok(())
    }

    /// Returns the tables to write one piece at a time, since that saves reading most of their pieces back.
    async fn choose_exclusive(
        &self,
        pieces: &[Piece],
        changed: &BTreeSet<TargetRange>,
    ) -> anyhow::Result<BTreeSet<String>> {
        let commits = self.read_commits().await?;
        let mut gains = BTreeMap::<&str, i64>::new();
        for piece in pieces {
            let is_saved = commits.is_untouched(piece)
                && commits.shares_chunks(piece)
                && !changed.contains(&range_of(piece));
            *gains.entry(&piece.table).or_default() += if is_saved { 1 } else { -1 };
        }
        Ok(gains
            .into_iter()
            .filter(|(_, gain)| *gain > 0)
            .map(|(name, _)| name.to_owned())
            .collect())
    }

    /// Copies and records a piece in the caller's transaction.
    async fn copy_piece(
        &self,
        pair: &ConnectionPair,
        piece: &mut Piece,
        stamps: &SourceStamps,
        progress: &RowProgress,
    ) -> anyhow::Result<()> {
        let table = self.table(&piece.table)?.0;
        piece.stamp = match table.is_distributed {
            true => SourceStamp::default(),
            false => stamps.take(&pair.source, table, piece).await?,
        };
        let checksum = self.send_rows(pair, piece, progress).await;
        piece.copied = Some(checksum.with_context(|| format!("copy {}", table.source_name()))?);
        Ok(())
    }

    async fn send_rows(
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
        pair.target.batch_execute(&piece.record_copied(checksum)).await.map_err(at_target)?;
        Ok(checksum)
    }

    /// Reads the rows back from the target, unless an earlier run has done so and nothing has touched them since.
    async fn compare(&self, pieces: &mut [Piece]) -> anyhow::Result<()> {
        let commits = self.read_commits().await?;
        let mut ranges = BTreeMap::<TargetRange, Vec<&Piece>>::new();
        for piece in pieces.iter() {
            ranges.entry(range_of(piece)).or_default().push(piece);
        }
        let differences = RefCell::new(BTreeMap::new());
        let check = async |pair: &ConnectionPair,
                           (range, within): (TargetRange, Vec<&Piece>),
                           progress: &RowProgress| {
            let (table, condition) = &range;
            let mut sent = RowChecksum::default();
            for piece in &within {
                sent += piece.copied.expect("all pieces are copied");
            }
            if within.iter().all(|piece| commits.is_untouched(piece)) {
                let query =
                    format!("SELECT count(*) = {} FROM {table} WHERE {condition}", sent.rows);
                if pair.target.query_one(&query, &[]).await.map_err(in_words)?.try_get(0)? {
                    return Ok(None);
                }
            }
            let query = format!("SELECT {} FROM {table} WHERE {condition}", self.table(table)?.1);
            let found =
                read_rows(&pair.target, "target", &query, progress, async |_| Ok(())).await?;
            if found == sent {
                let ids: Vec<i64> = within.iter().map(|piece| piece.id).collect();
                if let Some(stamp) = commits.stamp(table) {
                    pair.target
                        .batch_execute(&record_compared(&ids, stamp))
                        .await
                        .map_err(in_words)?;
                }
            } else {
                let rows = report::name_rows(table, condition);
                let line = format!("  {rows}: {sent} at the source, but {found} at the target");
                differences.borrow_mut().insert(range, line);
            }
            Ok(Some(found.rows))
        };
        let read = self.in_parallel("comparing", ranges.into_iter().collect(), check).await?;
        if !commits.are_known()
            && (self.args.precopy || pieces.iter().any(|piece| piece.compared.is_some()))
        {
            say!(
                "at the target: each run reads all rows back, unless its role has pg_monitor and its release is later than 0.3"
            );
        } else if pieces.iter().any(|piece| piece.compared.is_some()) {
            say!(
                "at the target: {} read back, the others proven unchanged",
                count(read.iter().sum(), "row")
            );
        }
        let (ranges, lines): (Vec<_>, Vec<_>) = differences.take().into_iter().unzip();
        for range in &ranges {
            self.discard(pieces, range, false).await?;
        }
        if !lines.is_empty() {
            bail!(
                "these rows differ, and were removed from the target to be copied again:\n{}",
                lines.join("\n")
            );
        }
        Ok(())
    }

    /// Removes the rows of a range from the target, together with the records of its pieces.
    async fn discard(
        &self,
        pieces: &mut [Piece],
        (table, condition): &TargetRange,
        is_exclusive: bool,
    ) -> anyhow::Result<()> {
        let mut ids = Vec::new();
        for piece in pieces.iter_mut().filter(|piece| {
            piece.table == *table && condition_at_target(&piece.condition) == condition
        }) {
            piece.copied = None;
            piece.compared = None;
            ids.push(piece.id);
        }
        let removal = match condition.as_str() {
            ALL_ROWS => format!("TRUNCATE {table}; {}", forget_copied(&ids)),
            _ => format!("DELETE FROM {table} WHERE {condition}; {}", forget_copied(&ids)),
        };
        let removing = async {
            if !is_exclusive {
                return self.target.batch_execute(&format!("BEGIN; {removal}; COMMIT")).await;
            }
            let write = ExclusiveWrite::begin(self.target, table).await?;
            self.target.batch_execute(&removal).await?;
            write.commit(pieces).await
        };
        removing.await.map_err(in_words).with_context(|| format!("remove outdated rows of {table}"))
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
