//! openraft's log storage: reads access the file directly, writes go through a single writer thread.

use std::{
    fmt::Debug,
    io,
    ops::RangeBounds,
    path::Path,
    sync::{Arc, Weak},
    thread,
    time::Duration,
};

use hypertide_proto::{ids::AccessId, version::ClusterVersion};
use openraft::{
    LogIdOptionExt as _, LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use tokio::sync::{mpsc, oneshot};

use super::{
    directory::{Formed, open_log},
    disk_watchdog::DiskWatchdog,
    log_file::{FORMED, LogFile, VOTE, stored_entry},
    quorum_read::LogEnd,
    types::{Entry, LogId, TypeConfig, Vote},
};
use crate::{Error, encoding::encode};

/// Maximum number of queued writes. openraft waits for most of them, so the queue is nearly always short.
const WRITES_MAX: usize = 64;
/// Maximum size of the entries in one message to a follower. A single entry may exceed it. openraft gives a message one
/// heartbeat interval, and repeats one that takes longer without end.
const MESSAGE_BYTES: usize = 256 << 10;

/// A write to the log file.
pub(super) enum Write {
    Append { first: u64, values: Vec<Vec<u8>> },
    Truncate { since: u64 },
    Purge { upto: LogId },
    Meta { key: &'static str, body: Vec<u8> },
}

/// A queued write, with the channel for its result.
struct Job {
    write: Write,
    done: oneshot::Sender<io::Result<()>>,
}

/// The log of this node. Clones share the file and the writer thread, which end with the last clone.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    file: Arc<LogFile>,
    jobs: mpsc::Sender<Job>,
    watchdog: Arc<DiskWatchdog>,
    end: LogEnd,
}

impl LogStore {
    /// Opens the log of node `id` in its directory, for a program of this version.
    pub(crate) fn open(dir: &Path, id: AccessId, program: ClusterVersion) -> Result<Self, Error> {
        let file = open_log(dir, id, program)?;
        Self::over(file)
            .map_err(|error| Error::Storage(format!("could not open the raft log: {error}")))
    }

    /// Starts the writer thread for an open file.
    pub(super) fn over(file: LogFile) -> io::Result<Self> {
        let file = Arc::new(file);
        let (jobs, queue) = mpsc::channel(WRITES_MAX);
        let watchdog = Arc::new(DiskWatchdog::default());
        let writer = Writer::new(Arc::clone(&file))?;
        let end = LogEnd::default();
        end.raise_to(writer.last.unwrap_or(0));
        let watched = Arc::clone(&watchdog);
        thread::Builder::new().name("raft-log".to_owned()).spawn(|| writer.run(queue, watched))?;
        Ok(Self { file, jobs, watchdog, end })
    }

    /// Returns the group that the node belongs to.
    pub(crate) fn formed(&self) -> io::Result<Option<Formed>> {
        self.file.meta(FORMED)
    }

    /// Stores the group that the node belongs to.
    pub(crate) async fn set_formed(&self, formed: &Formed) -> io::Result<()> {
        let body = encode(formed)?;
        self.write(Write::Meta { key: FORMED, body }).await
    }

    /// Returns the duration of the current write to the log, if there is one.
    pub(crate) fn disk_waiting(&self) -> Option<Duration> {
        self.watchdog.waiting()
    }

    /// Returns a reference to the file that does not keep it open.
    pub(super) fn file(&self) -> Weak<LogFile> {
        Arc::downgrade(&self.file)
    }

    pub(super) fn end(&self) -> LogEnd {
        self.end.clone()
    }

    /// Drops this handle. The returned function tells whether other handles still keep the file open.
    pub(crate) fn open_elsewhere(self) -> impl Fn() -> bool {
        let file = self.file.open();
        drop(self);
        move || file.strong_count() > 0
    }

    async fn write(&self, write: Write) -> io::Result<()> {
        let stopped = || io::Error::other("the raft log's writer has stopped");
        let (done, answer) = oneshot::channel();
        self.jobs.send(Job { write, done }).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?
    }
}

/// The only writer of the log file. It executes the writes in the order of the queue.
pub(super) struct Writer {
    file: Arc<LogFile>,
    /// Index of the last entry, present or purged.
    last: Option<u64>,
    /// Reason of the first failure. Nothing is written after it.
    failed: Option<String>,
}

impl Writer {
    pub(super) fn new(file: Arc<LogFile>) -> io::Result<Self> {
        let last = file.bounds()?.1.map(|id| id.index);
        Ok(Self { file, last, failed: None })
    }

    fn run(mut self, mut queue: mpsc::Receiver<Job>, watchdog: Arc<DiskWatchdog>) {
        while let Some(Job { write, done }) = queue.blocking_recv() {
            let result = watchdog.watch(|| self.perform(write));
            // A caller that was cancelled has dropped its receiver.
            let _ = done.send(result);
        }
        if self.failed.is_none()
            && let Err(error) = self.file.checkpoint()
        {
            tracing::warn!(%error, "could not store the commit position of the raft log");
        }
    }

    /// Executes one write. After a failure all further writes are refused, because the content of the disk is unknown.
    pub(super) fn perform(&mut self, write: Write) -> io::Result<()> {
        if let Some(failure) = &self.failed {
            return Err(io::Error::other(format!(
                "an earlier write to the raft log failed: {failure}"
            )));
        }
        let result = self.apply(write);
        if let Err(error) = &result {
            self.failed = Some(error.to_string());
        }
        result
    }

    fn apply(&mut self, write: Write) -> io::Result<()> {
        match write {
            Write::Append { first, values } => {
                if let Some(last) = self.last.filter(|last| last + 1 < first) {
                    let message = format!("entry {first} would leave a gap after entry {last}");
                    return Err(io::Error::other(message));
                }
                let last = (first + values.len() as u64).checked_sub(1);
                if self.last < Some(first) {
                    self.file.extend(first, values)?;
                } else {
                    self.file.checkpoint()?;
                    self.file.append(first, &values)?;
                }
                self.last = last;
            }
            Write::Truncate { since } => {
                self.file.truncate(since)?;
                self.last = self.file.bounds()?.1.map(|id| id.index);
            }
            Write::Purge { upto } => {
                self.file.purge(upto)?;
                self.last = self.last.max(Some(upto.index));
            }
            Write::Meta { key, body } => self.file.set_meta(key, &body)?,
        }
        Ok(())
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.file.entries(range, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.file.entries(start..end, MESSAGE_BYTES)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.file.meta(VOTE)
    }
}

/// Every error stops the node.
impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let (last_purged_log_id, last_log_id) = self.file.bounds()?;
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write(Write::Meta { key: VOTE, body: encode(vote)? }).await
    }

    /// Kept in memory; the next append makes it durable. After a crash an old value only means that fewer
    /// entries are applied at start; read barriers do not rely on it.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.file.note_committed(committed)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.file.committed()
    }

    /// Returns after the fsync, because openraft may send and apply the entries from then on.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
            self.end.raise_to(last.log_id.index);
            let values = entries.iter().map(stored_entry).collect::<io::Result<_>>()?;
            self.write(Write::Append { first: first.log_id.index, values }).await?;
        }
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        self.write(Write::Truncate { since: last_kept.next_index() }).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.write(Write::Purge { upto: log_id }).await
    }
}
