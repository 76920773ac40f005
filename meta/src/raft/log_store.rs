//! openraft's log storage: reads access the file directly, writes go through a single writer thread.
//!
//! An append returns before its fsync, so that the leader's runs beside those of its followers. A leader that crashes may then lack
//! an entry which it has sent; it starts again in a new term, and so never gives that entry's id to another one. Older programs lead on
//! in their term, so appends wait until [`ClusterVersion::OVERLAPPING_SYNCS`] has closed the directory to them.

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
use tokio::sync::{mpsc, oneshot, watch};

use super::{
    directory::{Formed, open_log},
    disk_watchdog::DiskWatchdog,
    log_file::{FORMED, LogFile, VOTE, stored_entry},
    quorum_read::LogEnd,
    types::{Entry, LogId, TypeConfig, Vote},
};
use crate::{Error, encoding::encode, node::Image};

/// Maximum number of queued writes. Only a few proposals are under way at once, so the queue is nearly always short.
const WRITES_MAX: usize = 64;
/// Maximum size of the entries in one message to a follower. A single entry may exceed it. openraft gives a message one
/// heartbeat interval, and repeats one that takes longer without end.
const MESSAGE_BYTES: usize = 256 << 10;

/// A write to the log file.
pub(super) enum Write {
    Append {
        first: u64,
        values: Vec<Vec<u8>>,
    },
    Truncate {
        since: u64,
    },
    Purge {
        upto: LogId,
    },
    Meta {
        key: &'static str,
        body: Vec<u8>,
    },
    /// Ends after all earlier writes, and fails if one of them has.
    Barrier,
}

impl Write {
    /// Takes in the following write if one fsync serves both; otherwise returns it.
    fn join(&mut self, next: Self) -> Option<Self> {
        match (self, next) {
            (_, Self::Barrier) => None,
            (Self::Append { first, values }, Self::Append { first: start, values: more })
                if start == *first + values.len() as u64 =>
            {
                values.extend(more);
                None
            }
            (_, next) => Some(next),
        }
    }
}

/// A queued write, with the receiver of its result.
struct Job {
    write: Write,
    done: Box<dyn FnOnce(io::Result<()>) + Send>,
}

/// The log of this node. Clones share the file and the writer thread, which end with the last clone.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    file: Arc<LogFile>,
    jobs: mpsc::Sender<Job>,
    watchdog: Arc<DiskWatchdog>,
    end: LogEnd,
    /// See [`Writer::failure`].
    failure: watch::Receiver<Option<String>>,
    /// The catalog with the cluster version, once the node belongs to a group.
    images: Option<watch::Receiver<Arc<Image>>>,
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
        let failure = writer.failure.subscribe();
        let watched = Arc::clone(&watchdog);
        thread::Builder::new().name("raft-log".to_owned()).spawn(|| writer.run(queue, watched))?;
        Ok(Self { file, jobs, watchdog, end, failure, images: None })
    }

    /// Lets appends follow the cluster version of this catalog.
    pub(super) fn with_images(self, images: watch::Receiver<Arc<Image>>) -> Self {
        Self { images: Some(images), ..self }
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
        let (done, answer) = oneshot::channel();
        // A caller that was cancelled has dropped its receiver.
        self.enqueue(write, move |result| drop(done.send(result))).await?;
        answer.await.map_err(|_| writer_stopped())?
    }

    async fn enqueue(
        &self,
        write: Write,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        self.jobs.send(Job { write, done: Box::new(done) }).await.map_err(|_| writer_stopped())
    }

    /// Returns true while an older program may still start in this directory.
    fn may_be_downgraded(&self) -> bool {
        self.images.as_ref().is_some_and(|images| {
            images.borrow().catalog.cluster_version() < ClusterVersion::OVERLAPPING_SYNCS
        })
    }
}

/// Fails if an earlier write has.
fn check_earlier(failure: &Option<String>) -> io::Result<()> {
    let failed =
        |reason| io::Error::other(format!("an earlier write to the raft log failed: {reason}"));
    failure.as_ref().map(failed).map_or(Ok(()), Err)
}

fn writer_stopped() -> io::Error {
    io::Error::other("the raft log's writer has stopped")
}

/// The only writer of the log file. It executes the writes in the order of the queue.
pub(super) struct Writer {
    file: Arc<LogFile>,
    /// Index of the last entry, present or purged.
    last: Option<u64>,
    /// Reason of the first failure. Nothing is written after it. Its receivers are woken after every write.
    failure: watch::Sender<Option<String>>,
}

impl Writer {
    pub(super) fn new(file: Arc<LogFile>) -> io::Result<Self> {
        let last = file.bounds()?.1.map(|id| id.index);
        Ok(Self { file, last, failure: watch::Sender::new(None) })
    }

    fn run(mut self, mut queue: mpsc::Receiver<Job>, watchdog: Arc<DiskWatchdog>) {
        let mut next = None;
        while let Some(Job { mut write, done }) = next.take().or_else(|| queue.blocking_recv()) {
            let mut waiting = vec![done];
            while next.is_none()
                && let Ok(Job { write: later, done }) = queue.try_recv()
            {
                match write.join(later) {
                    None => waiting.push(done),
                    Some(write) => next = Some(Job { write, done }),
                }
            }
            let result = watchdog.watch(|| self.perform(write));
            for done in waiting {
                let copy = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
                done(result.as_ref().copied().map_err(copy));
            }
        }
        if self.failure.borrow().is_none()
            && let Err(error) = self.file.checkpoint()
        {
            tracing::warn!(%error, "could not store the commit position of the raft log");
        }
    }

    /// Executes one write. After a failure all further writes are refused, because the content of the disk is unknown.
    pub(super) fn perform(&mut self, write: Write) -> io::Result<()> {
        check_earlier(&self.failure.borrow())?;
        let result = self.apply(write);
        self.failure.send_replace(result.as_ref().err().map(ToString::to_string));
        result
    }

    fn apply(&mut self, write: Write) -> io::Result<()> {
        match write {
            Write::Append { first, values } => {
                if let Some(last) = self.last.filter(|last| last + 1 < first) {
                    let message = format!("entry {first} would leave a gap after entry {last}");
                    return Err(io::Error::other(message));
                }
                let end = first + values.len() as u64;
                if self.last < Some(first) {
                    self.file.extend(first, values)?;
                } else {
                    self.file.checkpoint()?;
                    self.file.append(first, &values)?;
                }
                self.file.note_written(first..end);
                self.last = end.checked_sub(1);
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
            Write::Barrier => {}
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
    ///
    /// openraft applies the entries after this call. It waits for their fsync, so that neither the stored position nor a
    /// checkpoint of the catalog has an entry that the log may lose.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let is_durable = || committed.is_none_or(|id| self.file.is_durable(id.index));
        let ended = self.failure.wait_for(|failure| failure.is_some() || is_durable()).await;
        check_earlier(&*ended.map_err(|_| writer_stopped())?)?;
        self.file.note_committed(committed)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.file.committed()
    }

    /// openraft acknowledges the entries when the callback is called, so it must follow the fsync.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let write = match (entries.first(), entries.last()) {
            (Some(first), Some(last)) => {
                self.end.raise_to(last.log_id.index);
                let values: Vec<_> = entries.iter().map(stored_entry).collect::<io::Result<_>>()?;
                self.file.note_queued(first.log_id.index, &values);
                Write::Append { first: first.log_id.index, values }
            }
            _ => Write::Barrier,
        };
        self.enqueue(write, move |result| callback.io_completed(result)).await?;
        if self.may_be_downgraded() { self.write(Write::Barrier).await } else { Ok(()) }
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        self.write(Write::Truncate { since: last_kept.next_index() }).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.write(Write::Purge { upto: log_id }).await
    }
}

#[cfg(test)]
mod tests {
    use std::{ops::Range, pin::pin, sync::mpsc::Sender};

    use futures::FutureExt as _;
    use openraft::{EntryPayload, type_config::TypeConfigExt as _};
    use tempfile::TempDir;

    use super::*;
    use crate::{catalog::Catalog, raft::types::log_id};

    fn open() -> (TempDir, LogStore) {
        let dir = TempDir::new().unwrap();
        let log = LogStore::open(dir.path(), AccessId(1), ClusterVersion::CURRENT).unwrap();
        (dir, log)
    }

    /// Holds up the writer until the result is dropped.
    async fn pause(log: &LogStore) -> Sender<()> {
        let (resume, paused) = std::sync::mpsc::channel();
        // Unlike a barrier, it joins no other write.
        let apart = Write::Meta { key: "pause", body: Vec::new() };
        log.enqueue(apart, move |_| assert!(paused.recv().is_err())).await.unwrap();
        resume
    }

    fn blanks(indexes: Range<u64>) -> Vec<Entry> {
        let blank = |index| Entry { log_id: log_id(1, 1, index), payload: EntryPayload::Blank };
        indexes.map(blank).collect()
    }

    fn durable_end(log: &LogStore) -> u64 {
        log.file.bounds().unwrap().1.next_index()
    }

    #[tokio::test]
    async fn an_entry_is_readable_at_once_but_acknowledged_and_applied_only_when_durable() {
        let (_dir, mut log) = open();
        log.append(blanks(0..2), IOFlushed::noop()).await.unwrap();
        log.write(Write::Barrier).await.unwrap();
        let resume = pause(&log).await;
        let (flushed, acknowledged) = TypeConfig::oneshot();
        let mut acknowledged = pin!(acknowledged);
        log.append(blanks(2..4), IOFlushed::signal(flushed)).await.unwrap();
        let resume_later = pause(&log).await;
        log.append(blanks(4..5), IOFlushed::noop()).await.unwrap();
        let read = |range: Range<u64>, bytes_max| -> Vec<u64> {
            let entries = log.file.entries(range, bytes_max).unwrap();
            entries.iter().map(|entry| entry.log_id.index).collect()
        };
        assert_eq!(read(0..9, usize::MAX), [0, 1, 2, 3, 4]);
        assert_eq!(read(1..3, usize::MAX), [1, 2]);
        assert_eq!(read(3..4, usize::MAX), [3]);
        assert_eq!(read(0..9, 0), [0]);

        log.save_committed(Some(log_id(1, 1, 1))).await.unwrap();
        let mut committer = log.clone();
        let mut committing = pin!(committer.save_committed(Some(log_id(1, 1, 2))));
        assert!(committing.as_mut().now_or_never().is_none());
        assert!(acknowledged.as_mut().now_or_never().is_none());
        assert_eq!((durable_end(&log), log.file.committed().unwrap()), (2, Some(log_id(1, 1, 1))));

        drop(resume);
        committing.await.unwrap();
        acknowledged.await.unwrap().unwrap();
        assert_eq!(log.file.committed().unwrap(), Some(log_id(1, 1, 2)));
        assert_eq!(durable_end(&log), 4, "the commit has not waited for a later entry");

        log.append(blanks(5..7), IOFlushed::noop()).await.unwrap();
        drop(resume_later);
        log.truncate_after(Some(log_id(1, 1, 5))).await.unwrap();
        assert_eq!(log.try_get_log_entries(4..).await.unwrap().len(), 2);
        assert_eq!(durable_end(&log), 6);
    }

    #[tokio::test]
    async fn an_append_waits_for_its_fsync_while_an_older_program_may_return() {
        let (_dir, log) = open();
        let images =
            watch::Sender::new(Arc::new(Image { applied: 0, catalog: Catalog::default() }));
        let log = log.with_images(images.subscribe());
        let resume = pause(&log).await;
        let mut appender = log.clone();
        let mut appending = pin!(appender.append(blanks(0..1), IOFlushed::noop()));
        assert!(appending.as_mut().now_or_never().is_none());
        drop(resume);
        appending.await.unwrap();
        assert_eq!(durable_end(&log), 1);
    }

    #[tokio::test]
    async fn an_entry_that_could_not_be_written_is_never_applied() {
        let (_dir, mut log) = open();
        log.append(blanks(0..1), IOFlushed::noop()).await.unwrap();
        let (flushed, acknowledged) = TypeConfig::oneshot();
        log.append(blanks(2..3), IOFlushed::signal(flushed)).await.unwrap();
        assert!(acknowledged.await.unwrap().unwrap_err().to_string().contains("gap"));
        log.save_committed(Some(log_id(1, 1, 2))).await.unwrap_err();
    }
}
