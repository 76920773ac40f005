//! Stops the store after a disk failure. After a failed fsync it is unknown which data is on disk, and repeating the
//! write proves nothing, so only a new process that reads the disk again may continue.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock},
};

use tokio::sync::Notify;

use super::{disk::Disk, lock};
use crate::Error;

const MARKER: &str = "io_error";

/// The reason why the store has stopped, if it has.
#[derive(Debug)]
pub(crate) struct Poison {
    disk: Arc<dyn Disk>,
    marker: PathBuf,
    reason: OnceLock<String>,
    notify: Notify,
    /// True while the marker is that of an earlier process, whose journal is intact.
    may_clear: Mutex<bool>,
}

impl Poison {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        let (marker, notify) = (dir.join(MARKER), Notify::new());
        Self { disk, marker, reason: OnceLock::new(), notify, may_clear: Mutex::default() }
    }

    /// Stops the store; the first reason is kept.
    pub(crate) fn set(&self, reason: String) {
        if self.reason.set(reason.clone()).is_ok() {
            tracing::error!("{reason}");
            *lock(&self.may_clear) = false;
            // The marker makes the next start verify the disk. Writing it may fail for the same reason.
            let noted = self.disk.write_note(&self.marker, &reason);
            let dir = self.marker.parent().unwrap_or(Path::new(""));
            if let Err(error) = noted.and_then(|()| self.disk.sync_dir(dir)) {
                tracing::error!("cannot mark the data directory as suspect: {error}");
            }
            self.notify.notify_waiters();
        }
    }

    pub(crate) fn reason(&self) -> Option<&str> {
        self.reason.get().map(String::as_str)
    }

    /// Returns an error if the store has stopped.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.reason().map_or(Ok(()), |reason| Err(Error::Closed(reason.to_owned())))
    }

    /// Waits until the store has stopped.
    pub(crate) async fn wait(&self) -> Error {
        loop {
            let notified = self.notify.notified();
            if let Err(error) = self.check() {
                return error;
            }
            notified.await;
        }
    }

    /// Returns the reason that an earlier process recorded when its disk failed.
    pub(crate) fn marked(&self) -> Result<Option<String>, Error> {
        self.disk.read_note(&self.marker).map_err(|error| Error::Disk {
            action: "read the marker of an earlier disk failure".into(),
            cause: error.into(),
        })
    }

    pub(crate) fn allow_clearing(&self) {
        *lock(&self.may_clear) = true;
    }

    /// Deletes the marker of an earlier process, after all files have been verified.
    pub(crate) fn clear_mark(&self) -> Result<(), Error> {
        let mut may_clear = lock(&self.may_clear);
        if !std::mem::take(&mut *may_clear) {
            return Ok(());
        }
        self.disk.remove(&self.marker).map_err(|error| Error::Disk {
            action: "remove the marker of an earlier disk failure".into(),
            cause: error.into(),
        })
    }
}
