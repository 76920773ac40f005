//! Faults of the archive's store. None of them loses or changes an object.

use std::{fs::File, path::Path};

use nix::{
    fcntl::{AT_FDCWD, RenameFlags, renameat2},
    sys::stat::Mode,
    unistd::mkfifo,
};

use super::{Effect, Nemesis, POLL_INTERVAL, plan::Event, rest};
use crate::archive::ROUND_SECONDS;

impl Nemesis {
    /// Replaces the folder by a file, so that all requests fail, or its marker by a FIFO, so that uploads hang.
    pub(super) async fn fail_store(&self, event: &Event) -> anyhow::Result<Effect> {
        let Ok(_held) = self.store_busy.try_lock() else {
            return Ok(Effect::Skipped("the store is affected by another fault".into()));
        };
        let mut replaced = self.cluster.archive_dir();
        let substitute = replaced.with_extension("fault");
        let state = if event.salt.is_multiple_of(3) {
            replaced.push("ARCHIVE");
            mkfifo(&substitute, Mode::S_IRWXU)?;
            "hanging"
        } else {
            File::create(&substitute)?;
            "gone"
        };
        swap_paths(&replaced, &substitute)?;
        rest(event).await;
        let status = format!(
            "SELECT concat_ws(' ', cold_chunks, 'cold chunks, lag', lag_seconds, 's', error) \
             FROM hypertide.archive WHERE error IS NOT NULL OR lag_seconds > 2 * {ROUND_SECONDS}"
        );
        let rows = async { self.cluster.sql().await?.run(&status).await }.await;
        swap_paths(&replaced, &substitute)?;
        // A writer releases the threads that wait to open the FIFO.
        let _writer = File::options().read(true).write(true).open(&substitute)?;
        std::fs::remove_file(&substitute)?;
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(match rows?.first().and_then(|row| row.get(0)) {
            Some(proof) => Effect::seen(format!("{state}: {proof}")),
            None => Effect::unseen(format!("{state}: the archive has no error and no lag")),
        })
    }
}

/// Swaps two paths atomically. After a plain rename, a running upload would create the folder again.
fn swap_paths(one: &Path, other: &Path) -> nix::Result<()> {
    renameat2(AT_FDCWD, one, AT_FDCWD, other, RenameFlags::RENAME_EXCHANGE)
}
