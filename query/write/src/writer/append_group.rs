//! Group commit of small appends: concurrent transactions share one part for each chunk, one round of fsyncs and one commit
//! record.
//!
//! ```text
//! first    ── prepare ── commit ─┐
//! others      queue up meanwhile └─ group: merge the buffers ── prepare ── forbid cancellation ── commit ─┐
//! others                            queue up meanwhile                                                    └─ …
//! ```
//!
//! - A transaction takes part if all its rows are still [buffered](super::append_buffer) and it changes no definition. Its
//!   commit then depends only on the keys that it references, which the record names for all members.
//! - So does a statement with a [postponed](super::postponed) write. Its table has unique keys, and so no appends.
//! - A transaction that finds no group under way commits at once, by itself.
//! - A member may have built its rows without a read barrier. The group takes one beside its prepare, and commits only if the
//!   definitions are still the same.
//! - If a member is cancelled before the record is proposed, the group aborts and starts again without it.
//! - Members keep their rows. If the group fails or stalls, each commits by itself and gets its own answer. They share an
//!   error only if the outcome is unknown.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::try_join;
use hypertide_meta::{
    Image,
    catalog::{CheckedKeys, MemberWrite},
};
use hypertide_proto::{
    ids::{ChunkId, TableId},
    version::ClusterVersion,
};
use hypertide_runtime::{Error, metrics};
use tokio::sync::oneshot;

use super::{
    Committed, PostponedWrite, Share, WriteTag, Writer, append_buffer::AppendBuffer,
    commit::SETTLE_TIMEOUT,
};
use crate::{
    commit_guard::CommitGuard,
    deliver::contended,
    group_queues::{GroupQueues, GroupTurn, GroupedCommit},
    write_context::WriteContext,
};

/// Greatest memory of the rows of a member.
const MEMBER_BYTES_MAX: usize = 256 << 10;
/// Greatest number of appended rows of a [small](GroupedCommit::is_small) member.
const SMALL_ROWS_MAX: u64 = 16;
/// Time for the data nodes to store the rows of a group. After it, members whose own chunks are available go on alone.
const PREPARE_PATIENCE: Duration = Duration::from_secs(1);
/// SQLSTATE of a commit whose outcome is unknown.
const UNKNOWN_OUTCOME: &str = "08007";

/// The waiting appends of an access node. Their groups run among its connections, where a task that only makes calls wakes fewer
/// threads.
pub type AppendQueues = Arc<GroupQueues<GroupMember>>;

/// The tables of a transaction, with the versions for which its rows were built. They are equal within a group, so that
/// neither a stale version nor the state of another table makes it fail.
type TableVersions = BTreeMap<TableId, u32>;

/// A transaction that waits for its group.
#[derive(Debug)]
pub struct GroupMember {
    context: Arc<WriteContext>,
    buffer: AppendBuffer,
    buffered_rows: u64,
    postponed: Option<Arc<PostponedWrite>>,
    /// The chunks of the rows, without parts.
    shares: BTreeMap<ChunkId, Share>,
    write: Option<MemberWrite>,
    pub unconfirmed: Option<Arc<Image>>,
    checked_keys: BTreeMap<TableId, CheckedKeys>,
    pub guard: CommitGuard,
    deadline: Instant,
    reply: oneshot::Sender<GroupOutcome>,
}

/// The end of a transaction's part in a group.
#[derive(Clone, Debug)]
pub enum GroupOutcome {
    /// Committed by the log entry with this index.
    Committed(u64),
    /// The group has committed no row of the transaction, and never will.
    Alone,
    Unknown(Error),
}

impl Writer {
    /// Like [`Writer::commit`], but shares the work with concurrent transactions if this one only has small appends.
    pub async fn commit_in_group(
        &mut self,
        write: Option<WriteTag>,
        deadline: Instant,
    ) -> Result<Committed, Error> {
        let Some(tables) = self.groupable_tables(write) else {
            return Box::pin(self.commit_alone(write, deadline)).await;
        };
        let (member, outcome) = self.as_member(write, deadline);
        let committed = match self.context.append_queues.join(tables, member).map(|(turn, _)| turn)
        {
            Some(turn) => turn.hold_during(Box::pin(self.commit_alone(write, deadline))).await?,
            None => match await_outcome(outcome, deadline).await {
                GroupOutcome::Committed(index) => return Ok(Committed::Now(index)),
                GroupOutcome::Unknown(error) => return Err(error),
                GroupOutcome::Alone => Box::pin(self.commit_alone(write, deadline)).await?,
            },
        };
        if matches!(committed, Committed::Now(_)) {
            metrics::appends_committed(1);
        }
        Ok(committed)
    }

    /// Commits a postponed write with the next group, or as a group of its own if none is under way.
    pub(super) async fn join_group(
        &self,
        write: &Arc<PostponedWrite>,
        checked_keys: BTreeMap<TableId, CheckedKeys>,
        deadline: Instant,
    ) -> GroupOutcome {
        let deadline = deadline.min(Instant::now() + self.context.commit_deadline);
        let (member, outcome) = self.as_member(None, deadline);
        let member = GroupMember { postponed: Some(Arc::clone(write)), checked_keys, ..member };
        let tables = [(write.table.id, write.table.version)].into();
        match self.context.append_queues.join(tables, member) {
            Some((turn, member)) => {
                turn.hold_during(Box::pin(commit_members(&mut vec![member]))).await
            }
            None => await_outcome(outcome, deadline).await,
        }
    }

    fn as_member(
        &self,
        write: Option<WriteTag>,
        deadline: Instant,
    ) -> (GroupMember, oneshot::Receiver<GroupOutcome>) {
        let (reply, outcome) = oneshot::channel();
        let buffered_rows = self.buffered_rows();
        let member = GroupMember {
            context: Arc::clone(&self.context),
            buffer: self.buffer.clone(),
            buffered_rows,
            postponed: None,
            shares: self.shares.clone(),
            write: write.map(|(id, hash)| MemberWrite {
                id,
                hash,
                rows: buffered_rows,
                counts: self.counts.clone(),
            }),
            unconfirmed: self.unconfirmed.clone(),
            checked_keys: self.references.checked.clone(),
            guard: CommitGuard::current(),
            deadline,
            reply,
        };
        (member, outcome)
    }

    async fn commit_alone(
        &mut self,
        write: Option<WriteTag>,
        deadline: Instant,
    ) -> Result<Committed, Error> {
        if let Some(image) = self.unconfirmed.take() {
            let context = Arc::clone(&self.context);
            let images = [image];
            let confirmed = confirm_definitions(&context, &images, deadline);
            try_join(confirmed, self.flush_statement(deadline)).await?;
        }
        self.try_commit(write, deadline).await
    }

    /// Returns the tables of a transaction that may commit in a group.
    fn groupable_tables(&self, write: Option<WriteTag>) -> Option<TableVersions> {
        let version = || self.context.catalog.image().catalog.cluster_version();
        if !self.is_all_buffered()
            || self.buffer.bytes() > MEMBER_BYTES_MAX
            || self.context.staged.is_some()
            || self.locks.is_some()
            || self.notifications.is_some()
            || (write.is_some() && version() < ClusterVersion::SMALL_WRITES)
        {
            return None;
        }
        let mut tables = TableVersions::new();
        let has_one_version = self.shares.values().all(|Share { table, .. }| {
            *tables.entry(table.id).or_insert(table.version) == table.version
        });
        has_one_version.then_some(tables)
    }

    /// Creates the transaction of a group; `None` without members.
    pub fn of_members(members: &[GroupMember]) -> Option<Self> {
        let mut writer = Self::new(&members.first()?.context);
        for member in members {
            for (chunk, share) in &member.shares {
                writer.shares.entry(*chunk).or_insert_with(|| share.clone());
            }
            writer.buffer.extend(&member.buffer);
            writer.member_writes.extend(member.write.clone());
            for (parent, keys) in &member.checked_keys {
                writer.references.rely_on(*parent, *keys);
            }
        }
        // Encoding copies the rows.
        writer.memory.grow(writer.buffer.bytes());
        Some(writer)
    }
}

impl GroupMember {
    fn has_left(&self) -> bool {
        self.reply.is_closed() || self.guard.is_cancelled() || Instant::now() >= self.deadline
    }

    pub fn end(self, outcome: GroupOutcome) {
        // An error means that the statement was cancelled.
        let _ = self.reply.send(outcome);
    }
}

/// Waits for the group as long as a transaction with this deadline would wait for its own record.
async fn await_outcome(
    outcome: oneshot::Receiver<GroupOutcome>,
    deadline: Instant,
) -> GroupOutcome {
    let why = match tokio::time::timeout_at((deadline + SETTLE_TIMEOUT).into(), outcome).await {
        Ok(Ok(outcome)) => return outcome,
        Ok(Err(_)) => "its group was stopped",
        Err(_) => "its group got no answer in time",
    };
    let message = format_args!("transaction resolution unknown: {why}");
    GroupOutcome::Unknown(Error::of(UNKNOWN_OUTCOME, message))
}

impl GroupedCommit for GroupMember {
    type Key = TableVersions;
    const TURNS_MAX: usize = 3;

    fn is_small(&self) -> bool {
        self.buffered_rows <= SMALL_ROWS_MAX
    }

    async fn commit_group(turn: GroupTurn<Self>, mut members: Vec<Self>) {
        let mut accepted: Vec<Arc<PostponedWrite>> = Vec::new();
        let competitors = members.extract_if(.., |member| {
            let Some(write) = &member.postponed else { return false };
            let fits = accepted.iter().all(|earlier| write.fits_beside(earlier));
            accepted.extend(fits.then(|| Arc::clone(write)));
            !fits
        });
        let competitors: Vec<Self> = competitors.collect();
        let outcome = turn.hold_during(Box::pin(commit_members(&mut members))).await;
        members.into_iter().for_each(|member| member.end(outcome.clone()));
        competitors.into_iter().for_each(|member| member.end(GroupOutcome::Alone));
    }
}

/// Removes the members that have left, and returns the outcome of the others. Each repetition has fewer members.
async fn commit_members(members: &mut Vec<GroupMember>) -> GroupOutcome {
    let mut is_first_attempt = true;
    loop {
        let left = members.extract_if(.., |member| member.has_left());
        left.for_each(|member| member.end(GroupOutcome::Alone));
        let Some(mut writer) = Writer::of_members(members) else { return GroupOutcome::Alone };
        let deadline = Instant::now() + writer.context.commit_deadline;
        let context = Arc::clone(&writer.context);
        let images: Vec<_> =
            members.iter().filter_map(|member| member.unconfirmed.clone()).collect();
        let confirmed = confirm_definitions(&context, &images, deadline);
        let writes: Vec<_> = members.iter().filter_map(|member| member.postponed.clone()).collect();
        let stored = async {
            if !writes.is_empty() {
                Box::pin(writer.store_postponed(&writes, deadline)).await?;
            }
            writer.flush_statement(deadline).await
        };
        let prepared = try_join(stored, confirmed);
        let prepared = tokio::time::timeout(PREPARE_PATIENCE, prepared);
        // The members that an error concerns meet it again by themselves.
        let Ok(Ok(_)) = prepared.await else { return GroupOutcome::Alone };
        if !begin_commits(members, std::mem::take(&mut is_first_attempt)) {
            continue;
        }
        return match writer.commit(None, deadline).await {
            Ok(Committed::Now(index)) => {
                match writes.is_empty() {
                    true => metrics::appends_committed(members.len()),
                    false => metrics::group_committed(members.len()),
                }
                GroupOutcome::Committed(index)
            }
            #[cfg(feature = "bug_reply_before_apply")]
            Ok(Committed::Before(_)) => GroupOutcome::Committed(0),
            Ok(other) => unreachable!("a group has rows and no write id of its own: {other:?}"),
            Err(error) if error.state.0 == UNKNOWN_OUTCOME => GroupOutcome::Unknown(error),
            Err(_) => GroupOutcome::Alone,
        };
    }
}

/// Fails with 40001 unless a read barrier finds the definitions of all these catalogs.
async fn confirm_definitions(
    context: &WriteContext,
    images: &[Arc<Image>],
    deadline: Instant,
) -> Result<(), Error> {
    if images.is_empty() {
        return Ok(());
    }
    let newest = &context.catalog.barrier(deadline).await?.catalog;
    let is_current = |image: &Arc<Image>| {
        image.catalog.shares_definitions(newest) || image.catalog.has_definitions_of(newest)
    };
    match images.iter().all(is_current) {
        true => Ok(()),
        false => Err(contended("A concurrent command changed a definition.")),
    }
}

/// Forbids the cancellation of the members, and returns true if none has left.
///
/// A first attempt that has lost a member lets the others be cancelled. A later one does not, so that a series of
/// cancellations cannot starve them.
fn begin_commits(members: &[GroupMember], is_first_attempt: bool) -> bool {
    #[cfg(feature = "bug_group_keeps_cancelled")]
    if hypertide_proto::planted::shown("bug_group_keeps_cancelled") {
        return true;
    }
    if is_first_attempt && members.iter().any(GroupMember::has_left) {
        return false;
    }
    let begun =
        members.iter().filter(|member| !member.has_left() && member.guard.begin_commit().is_ok());
    begun.count() == members.len()
}
