//! SKIP LOCKED and NOWAIT: claims rows that no other transaction holds, so that their reservation need not wait.
//!
//! In READ COMMITTED, SKIP LOCKED also skips a row that was changed after the snapshot. Its writer held it while the statement
//! ran, and the workers of a queue would otherwise run again for each job that another one takes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_meta::Image;
use hypertide_proto::{
    error::{Code, Retry, RpcError},
    ids::Rid,
};
use hypertide_runtime::Error;
use hypertide_sql::parser::locking_clause::WaitPolicy;
use hypertide_storage::WantedPlaces;
use hypertide_write::writer::Writer;

use super::row_locks::RowPlaces;
use crate::session::Frame;

/// Maximum number of rows in one request.
const REQUEST_ROWS_MAX: usize = 2048;
/// Pause before a search starts again, perhaps at other replicas.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const TWINS_WARNING: &str =
    "SKIP LOCKED may have skipped free rows, because equal rows without a key share one lock";

/// The rows of a query, among which free ones are wanted.
pub(super) struct FreeRowSearch<'a> {
    pub(super) frame: &'a Frame,
    pub(super) tables: &'a [RowPlaces],
}

/// One attempt to claim rows in some tables, at the replicas that a catalog names.
struct ClaimAttempt<'a> {
    frame: &'a Frame,
    tables: &'a [&'a RowPlaces],
    image: Arc<Image>,
}

impl FreeRowSearch<'_> {
    /// Returns the positions of the first `needed` among `count` rows that SKIP LOCKED leaves. Fails if NOWAIT finds one held.
    pub(super) async fn claim_rows(
        &self,
        writer: &mut Writer,
        count: usize,
        needed: usize,
    ) -> Result<Vec<u32>, Error> {
        let mut rows: Vec<u32> = (0..).take(count).collect();
        let skipping: Vec<_> =
            self.tables.iter().filter(|table| table.policy == WaitPolicy::Skip).collect();
        if !skipping.is_empty() {
            rows = self.claim_childless(writer, &skipping, rows, needed).await?;
            let seen =
                if rows.len() < needed { count as u32 } else { rows.last().map_or(0, |at| *at) };
            let skipped = || (0..seen).filter(|row| rows.binary_search(row).is_err());
            if skipping.iter().any(|table| table.places.has_twins(skipped())) {
                self.frame.warn(TWINS_WARNING.to_owned());
            }
        }
        for table in self.tables {
            if table.policy == WaitPolicy::Fail
                && self.claim_in(writer, &[table], &rows, rows.len()).await? != rows
            {
                return Err(row_not_available(&table.table.name));
            }
        }
        Ok(rows)
    }

    /// Like [`Self::claim_in`], but also skips the rows that open transactions have given a child.
    async fn claim_childless(
        &self,
        writer: &mut Writer,
        tables: &[&RowPlaces],
        mut rows: Vec<u32>,
        needed: usize,
    ) -> Result<Vec<u32>, Error> {
        let locks = writer.statement_locks();
        let mut free = Vec::new();
        loop {
            let mut claimed = self.claim_in(writer, tables, &rows, needed - free.len()).await?;
            let count = claimed.len();
            rows.retain(|row| Some(row) > claimed.last());
            for table in tables {
                let held = table.parent_keys.lock_free(&locks, &claimed).await?;
                claimed.retain(|row| !held.contains(row));
            }
            free.extend_from_slice(&claimed);
            if claimed.len() == count {
                return Ok(free);
            }
        }
    }

    /// Claims rows in some tables. If a data node fails, tries until it is back or the leader has replaced it.
    async fn claim_in(
        &self,
        writer: &mut Writer,
        tables: &[&RowPlaces],
        rows: &[u32],
        needed: usize,
    ) -> Result<Vec<u32>, Error> {
        let frame = self.frame;
        let deadline = Instant::now() + frame.engine.write_context().commit_deadline;
        loop {
            let attempt = ClaimAttempt { frame, tables, image: frame.engine.catalog.image() };
            let error = match attempt.claim_first(writer, rows, needed).await {
                Ok(claimed) => return Ok(claimed),
                Err(error) => error,
            };
            let is_transient = error.retry() != Retry::Never
                || matches!(error.code, Code::DeadlineExceeded | Code::WrongNode);
            if !is_transient || Instant::now() >= deadline {
                return Err(error.into());
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

impl ClaimAttempt<'_> {
    async fn claim_first(
        &self,
        writer: &mut Writer,
        mut rows: &[u32],
        needed: usize,
    ) -> Result<Vec<u32>, RpcError> {
        let mut claimed = Vec::new();
        while let Some(first) = rows.first()
            && claimed.len() < needed
        {
            let missing = needed - claimed.len();
            // A single data node stops when it has found enough. Several get no more rows than are missing.
            let disk_of = |row: &u32| self.nth_claim(*row, 0).map(|(rid, _)| rid);
            let disk = disk_of(first);
            let at_one_disk = rows
                .iter()
                .take(REQUEST_ROWS_MAX)
                .take_while(|row| disk.is_some() && disk_of(row) == disk)
                .count();
            let mut offered: Vec<u32> =
                rows.iter().take(at_one_disk.max(missing).min(REQUEST_ROWS_MAX)).copied().collect();
            let mut seen = offered.len();
            self.claim_round(writer, &mut offered, 0, missing).await?;
            if let Some(last) = offered.get(missing - 1) {
                seen = rows.partition_point(|row| row <= last);
            }
            let mut round = 1;
            while self.claim_round(writer, &mut offered, round, missing).await? {
                round += 1;
            }
            claimed.extend(offered);
            rows = rows.split_at(seen).1;
        }
        Ok(claimed)
    }

    /// Makes one claim of each row, and removes the rows that do not get it. Returns false if no row needs that many claims.
    async fn claim_round(
        &self,
        writer: &mut Writer,
        rows: &mut Vec<u32>,
        round: usize,
        count: usize,
    ) -> Result<bool, RpcError> {
        let mut requests: BTreeMap<Rid, (Vec<u32>, Vec<WantedPlaces>)> = BTreeMap::new();
        for row in rows.iter() {
            if let Some((rid, wanted)) = self.nth_claim(*row, round) {
                requests.entry(rid).or_default().extend([(*row, wanted)]);
            }
        }
        let skips_changed = !writer.repeats_reads
            && self.tables.iter().all(|table| table.policy == WaitPolicy::Skip);
        let mut refused: BTreeSet<u32> = BTreeSet::new();
        for (rid, (asked, wanted)) in &requests {
            let (txn, claims) = writer.claims();
            let granted = claims.claim_free(txn, *rid, wanted, count, skips_changed).await?;
            let others = (0..).zip(asked).filter(|(at, _)| granted.binary_search(at).is_err());
            refused.extend(others.map(|(_, row)| row));
        }
        rows.retain(|row| !refused.contains(row));
        Ok(!requests.is_empty())
    }

    /// Returns one of the claims that a row needs: it has one in each table and generation, at the first replica.
    fn nth_claim(&self, row: u32, number: usize) -> Option<(Rid, WantedPlaces)> {
        let chunks = self
            .tables
            .iter()
            .flat_map(|table| table.chunks_of(row).iter().map(move |chunk| (table, chunk)));
        // A chunk that has no replica any more fails the reservation.
        let mut replicas = chunks.filter_map(|(table, chunk)| {
            let chunk = self.image.catalog.chunk(chunk.id)?;
            Some((table, chunk, chunk.write_set().next()?))
        });
        let (table, chunk, rid) = replicas.nth(number)?;
        let snapshot = self.frame.snapshot.csn;
        let lock = table.lock_of(row, snapshot);
        Some((
            rid,
            WantedPlaces {
                chunk: chunk.id,
                epoch: chunk.epoch,
                snapshot,
                places: lock.touched,
                scope: lock.scope,
                strength: table.strength,
            },
        ))
    }
}

/// Returns the error of NOWAIT.
pub(super) fn row_not_available(table: &str) -> Error {
    Error::of("55P03", format_args!("could not obtain lock on row in relation \"{table}\""))
}
