//! Write ids: a transaction that a client sends again under the same id takes effect once.
//!
//! The first write of a transaction takes the id from the setting. The commit stores it with a hash of all writing
//! statements and, from cluster version 8 on, of their *targets*: the databases and tables that the texts stand for. A retry also
//! recognises a hash without targets, since its first attempt may precede the upgrade.
//!
//! Once a statement finds the id in the catalog, the transaction is a repetition. Its statements then only add to the hash,
//! since they would meet the keys and rows of the first attempt, and its end compares the hashes and commits nothing. If the
//! first attempt commits later than that, the catalog recognises the repetition. The statements of a repetition report the row
//! counts that the commit has stored.
//!
//! A transaction that truncates or drops tables, but writes no rows, leaves the id to the next write. It commits under an id
//! that is derived from that one and from all such statements since the SET.

mod undone_counts;

use hypertide_meta::catalog::{Catalog, Reject, ReportedCounts, Write};
use hypertide_proto::{ids::WriteId, version::ClusterVersion};
use hypertide_runtime::Error;
use hypertide_write::writer::{Committed, WriteTag, Writer};
use undone_counts::ReportedWrite;
pub(super) use undone_counts::WriteHistory;
use xxhash_rust::xxh3::xxh3_128;

use crate::Session;

/// Setting with the id for the next transaction that writes.
pub const WRITE_ID: &str = "hypertide.write_id";

/// The writing statements of a transaction with a write id.
#[derive(Clone, Debug)]
pub struct IdentifiedWrites {
    pub id: WriteId,
    /// Hash of the statements so far; `None` before the first.
    hash: Option<u128>,
    /// Hash of the last statement alone.
    content: u64,
    /// Hash of their targets; `None` before the first.
    targets: Option<u128>,
    /// Sum of the row counts that the client received.
    reported_rows: u64,
    /// The counts one by one.
    counts: ReportedCounts,
    /// Number of these counts, including those that are not kept.
    reports: usize,
    /// True if a statement returns rows, which only the attempt that commits may do.
    pub(crate) returns_rows: bool,
    /// The commit that this transaction repeats.
    earlier: Option<Write>,
}

impl IdentifiedWrites {
    /// Describes a transaction that only removes rows, by the result of [`Session::note_removal`].
    pub(crate) fn of_removal(hash: u128) -> Self {
        Self::new(WriteId(hash.to_be_bytes())).with_statement(hash)
    }

    fn new(id: WriteId) -> Self {
        Self {
            id,
            hash: None,
            content: 0,
            targets: None,
            reported_rows: 0,
            counts: ReportedCounts::default(),
            reports: 0,
            returns_rows: false,
            earlier: None,
        }
    }

    /// Adds a statement with this hash of its text and data.
    pub(crate) fn with_statement(self, hash: u128) -> Self {
        // `place` takes the low half. For the first statement both come from this hash, and they must differ.
        let content = (hash >> 64) as u64;
        Self { hash: Some(chain_hashes(self.hash, hash)), content, ..self }
    }

    /// Adds a table that a statement changes. Ids would differ in a retry that creates the table again.
    pub(crate) fn add_target(&mut self, catalog: &Catalog, schema: &str, table: &str) {
        let name = format!("{}\0{schema}\0{table}", catalog.database_id().0);
        self.targets = Some(chain_hashes(self.targets, xxh3_128(name.as_bytes())));
    }

    /// Adds the database and the search path, for a statement whose tables are unknown until it has run.
    pub(crate) fn add_search_path(&mut self, session: &Session) {
        let path = session.settings.get("search_path").expect("it is a setting");
        let user = if path.contains("$user") { session.current_user() } else { "" };
        self.add_target(&session.engine.catalog.image().catalog, path, user);
    }

    /// Returns true if a transaction with the id has committed, so that this one must write nothing. `catalog` must be at
    /// least as new as the snapshot of the statement.
    pub(crate) fn detect_repetition(&mut self, catalog: &Catalog) -> bool {
        #[cfg(feature = "bug_no_dedupe")]
        if hypertide_proto::planted::shown("bug_no_dedupe") {
            return false;
        }
        if self.earlier.is_none() {
            self.earlier = catalog.write(self.id).cloned();
        }
        self.is_repetition()
    }

    /// Returns true once [`IdentifiedWrites::detect_repetition`] has done so.
    pub(crate) fn is_repetition(&self) -> bool {
        self.earlier.is_some()
    }

    /// Returns a hash of the last statement and those before it.
    fn place(&self) -> u64 {
        self.hash.expect("a statement adds its hash before it ends") as u64
    }

    /// Notes the row count of the last statement. Returns the one to report, which is that of the first attempt if it is known.
    pub(super) fn report(&mut self, rows: u64) -> u64 {
        let hashes = [self.place(), self.content];
        let find = |earlier: &Write| earlier.counts.find(hashes, self.reports as u64);
        let rows = self.earlier.as_ref().and_then(find).unwrap_or(rows);
        self.reported_rows += rows;
        self.counts.push(rows);
        self.reports += 1;
        rows
    }

    /// Adds the last statement, which has reported `rows`, to the history of its block.
    pub(super) fn record_in(&self, history: &mut WriteHistory, rows: u64) {
        let write = ReportedWrite { content: self.content, place: self.place(), rows };
        history.record(self.reports - 1, write);
    }

    /// Adds the counts of the writes that the block has undone, before it commits.
    pub(super) fn add_undone_counts(&mut self, history: WriteHistory) {
        self.counts.undoable = history.into_undone_counts(self.reports);
    }

    /// Guesses the row count of a repeated statement, in case the commit has not stored it. The catalog then knows only the rows of the
    /// whole transaction, so the last statement reports the rest of them, and the others none.
    pub(crate) fn unreported_rows(&self) -> u64 {
        let complete = self.earlier.as_ref().filter(|earlier| self.repeats(earlier));
        complete.map_or(0, |earlier| earlier.rows.saturating_sub(self.reported_rows))
    }

    /// Refuses a repetition that returns rows: generated values and old rows of the first attempt are not kept.
    pub(crate) fn check_repeatable(&self) -> Result<(), Error> {
        match self.returns_rows {
            true => Err(Error::unsupported("RETURNING of a write that was already applied")
                .with_detail("An earlier statement with the same write id was committed.")),
            false => Ok(()),
        }
    }

    fn repeats(&self, earlier: &Write) -> bool {
        self.hash
            .is_some_and(|hash| [hash, chain_hashes(self.targets, hash)].contains(&earlier.hash))
    }

    fn tag(&self, version: ClusterVersion) -> WriteTag {
        let targets = self.targets.filter(|_| version >= ClusterVersion::SAFE_DEFAULTS);
        (
            self.id,
            chain_hashes(targets, self.hash.expect("a statement adds its hash before it ends")),
        )
    }

    /// Returns the outcome of a repetition; `None` unless one was detected.
    fn earlier_outcome(&self) -> Option<Result<Committed, Error>> {
        self.earlier.as_ref().map(|earlier| match self.repeats(earlier) {
            true => Ok(Committed::Before(earlier.first_count())),
            false => Err(Reject::WriteIdReused(self.id).into()),
        })
    }
}

fn chain_hashes(before: Option<u128>, hash: u128) -> u128 {
    before.map_or(hash, |before| xxh3_128([before, hash].map(u128::to_be_bytes).as_flattened()))
}

impl Session {
    /// Returns the write id that is set, and that no transaction has taken yet.
    pub fn pending_write_id(&self) -> Option<WriteId> {
        let text = self.settings.get(WRITE_ID).filter(|text| !text.is_empty())?;
        Some(WriteId(uuid::Uuid::parse_str(text).expect("SET checks the value").into_bytes()))
    }

    /// Records a TRUNCATE or DROP. If a write id is pending, returns a hash that only a retry of the statement gets again.
    pub(crate) fn note_removal(&mut self, sql: &str) -> Option<u128> {
        let id = self.pending_write_id()?;
        let before = self.removals_hash.to_be_bytes();
        self.removals_hash = xxh3_128(&[&id.0, &before, sql.as_bytes()].concat());
        Some(self.removals_hash)
    }

    /// Returns the earlier writes of the transaction if it has a write id. Its first write takes the id from the setting.
    pub(crate) fn take_write_id(&mut self) -> Result<Option<IdentifiedWrites>, Error> {
        if self.routines.scope.is_some() {
            // The client's statement stands for those of its routines.
            let refused = |_| {
                Err(Error::unsupported("hypertide.write_id for a query whose functions write")
                    .with_hint("Use DO or CALL."))
            };
            return self.pending_write_id().map_or(Ok(None), refused);
        }
        let Some(id) = self.pending_write_id() else { return Ok(self.block.identified.clone()) };
        self.settings.consume(WRITE_ID)?;
        match &self.block.identified {
            Some(writes) if writes.id == id => Ok(Some(writes.clone())),
            None if self.block.writer().is_none() => Ok(Some(IdentifiedWrites::new(id))),
            Some(_) | None => Err(Error::of(
                "25001",
                "hypertide.write_id must be set before the first write of a transaction",
            )),
        }
    }

    /// Commits a transaction, unless it repeats an earlier one.
    pub(crate) async fn commit_writes(
        &mut self,
        writer: Option<Writer>,
        mut identified: Option<IdentifiedWrites>,
    ) -> Result<Committed, Error> {
        if let Some(writes) = identified.as_mut().filter(|writes| writes.targets.is_none()) {
            writes.add_search_path(self);
        }
        let version = || self.engine.catalog.image().catalog.cluster_version();
        let tag = identified.as_ref().map(|writes| writes.tag(version()));
        let counts = identified.as_ref().filter(|_| version() >= ClusterVersion::REPORTED_COUNTS);
        let counts = counts.map(|writes| writes.counts.clone()).unwrap_or_default();
        let in_group = writer.as_ref().and_then(|writer| writer.statement.committed_at);
        let earlier = identified.as_ref().and_then(IdentifiedWrites::earlier_outcome);
        let earlier = earlier.or(in_group.map(|index| Ok(Committed::Now(index))));
        let committed = match (earlier, writer) {
            (Some(outcome), _) => outcome?,
            (None, Some(mut writer)) => {
                writer.counts = counts;
                let mut committed = self.commit_checked(&mut writer, tag).await;
                if let Some(writes) = &mut identified
                    && committed.as_ref().is_err_and(|error| error.state.0 == "22023")
                {
                    // The catalog compares only one hash, and the cluster version may have risen between the attempts.
                    let deadline = self.commit_deadline();
                    let image = self.engine.catalog.barrier(deadline).await?;
                    writes.detect_repetition(&image.catalog);
                    committed = writes.earlier_outcome().unwrap_or(committed);
                }
                committed.inspect_err(|error| self.end_if_expired(error))?
            }
            (None, None) => Committed::Empty,
        };
        self.locks.end_transaction();
        match (committed, identified) {
            (Committed::Now(index), _) => self.changed_at(index),
            (Committed::Before(_), Some(writes)) => writes.check_repeatable()?,
            (Committed::Before(_), None) | (Committed::Empty, _) => {}
        }
        Ok(committed)
    }
}

#[cfg(test)]
mod tests;
