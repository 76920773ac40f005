//! Disk faults: damaged, deleted or outdated files of a data node that was killed, and a disk that fills up.

use std::{
    fs::{File, OpenOptions},
    io::{Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context;
use nix::sys::statvfs::statvfs;

use super::{
    Effect, Nemesis,
    plan::{Event, Kind, Trial},
    rest,
};
use crate::{
    cluster::{Node, certificates::holds_certificates, command},
    seed::Rng,
};

/// Time limit for all chunks to have all replicas without errors before a file is damaged.
const READY_LIMIT: Duration = Duration::from_secs(45);
/// Time limit for the repair of the damage before the next fault.
pub(super) const REPAIR_LIMIT: Duration = Duration::from_secs(120);
/// Time for the cluster to find the damage during normal operation, before all files are checked.
const NOTICE_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of flipped bits per fault.
const BITS: u64 = 8;
/// Size of the zeroed page.
const PAGE_BYTES: u64 = 4096;
/// Minimum size of a file to damage; smaller files contain no data yet.
const FILE_BYTES_MIN: u64 = 8192;
/// Free space that a disk has left when it begins to fill up.
const LEFT_KIB: u64 = 1024;
/// Maximum number of attempts to shrink a file system, which fails if the node has filled it meanwhile.
const SHRINKS_MAX: u32 = 5;

impl Nemesis {
    pub(super) async fn disk(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        if let Err(why) = self.ready().await {
            return Ok(Effect::Skipped(format!(
                "some chunks had no other correct replica: {why:#}"
            )));
        }
        let effect = match event.kind {
            Kind::Full => self.full(event, node).await?,
            Kind::Hang => self.hanging(event, node).await?,
            Kind::Stale => self.stale(event, node).await?,
            _ => {
                node.kill().await?;
                let done = damage(event, &node.dir);
                rest(event).await;
                self.revive_or_replace(node, &done).await?;
                done?
            }
        };
        let healed = self.whole_again(event).await;
        if let (Err(error), Effect::Done { .. }) = (healed, &effect) {
            let words =
                format!("{} was not repaired within {REPAIR_LIMIT:?}: {error:#}", node.name);
            anyhow::bail!(super::Down(words));
        }
        Ok(effect)
    }

    /// Restarts the node. If it cannot start with its files it gets an empty disk, as an operator would do.
    async fn revive_or_replace(
        &self,
        node: &Node,
        done: &anyhow::Result<Effect>,
    ) -> anyhow::Result<()> {
        let Err(error) = self.revive(node).await else { return Ok(()) };
        node.kill().await?;
        empty(&node.dir)?;
        self.revive(node).await?;
        // The failed start is reported in any case. Wait for the repair, because the next fault must not damage the
        // only correct replica.
        tokio::time::sleep(NOTICE_TIME).await;
        self.wait_whole(REPAIR_LIMIT).await.ok();
        let what = match done {
            Ok(Effect::Done { proof, .. }) => proof.as_str(),
            _ => "nothing",
        };
        let words = format!("after {what}: {error:#}; it was restarted with an empty disk");
        anyhow::bail!(super::Down(words))
    }

    /// Waits until the damage is repaired.
    ///
    /// Nothing may have read the damaged bytes yet. Until something does, the chunk counts as correct, and the next
    /// fault could damage its only correct replica. Therefore all bytes of all replicas are read until no error is
    /// left.
    async fn whole_again(&self, event: &Event) -> anyhow::Result<()> {
        if !event.kind.must_serve() {
            tokio::time::sleep(NOTICE_TIME).await;
        }
        self.wait_whole(REPAIR_LIMIT).await
    }

    async fn ready(&self) -> anyhow::Result<()> {
        self.wait_whole(READY_LIMIT).await
    }

    pub(super) async fn wait_whole(&self, limit: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + limit;
        loop {
            let why = match self.cluster.whole(self.replication).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(why)) => anyhow::anyhow!(why),
                Err(error) => error,
            };
            if Instant::now() > deadline {
                return Err(why);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Restores the directory to its state of some seconds before.
    async fn stale(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        let copy = node.dir.with_extension("stale");
        let (dir, old) = (node.dir.to_string_lossy(), copy.to_string_lossy());
        node.kill().await?;
        command::run(&["cp", "-a", &dir, &old]).await?;
        self.revive(node).await?;
        rest(event).await;
        node.kill().await?;
        empty(&node.dir)?;
        command::run(&["cp", "-a", &format!("{old}/."), &dir]).await?;
        std::fs::remove_dir_all(&copy).context("remove the old copy")?;
        self.revive(node).await?;
        Ok(Effect::seen(format!("the files are {} ms old", event.for_ms)))
    }

    /// Shrinks the file system of the node to little more than it holds, so that the node fills it up.
    async fn full(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
        let mut own = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        if !own.any(|point| Path::new(point) == node.dir) {
            return Ok(Effect::Skipped("the node has no file system of its own".into()));
        }
        let before = Space::of(&node.dir)?;
        let start_us = self.now_us();
        let left = shrink(&node.dir).await;
        rest(event).await;
        let end_us = self.now_us();
        // Restore the size even after an error.
        resize(&node.dir, before.size_kib).await?;
        let left = left?;
        // A node may stop after a failed write; the operator must restart it.
        let ended = !node.alive();
        if ended {
            self.revive(node).await?;
        }
        let free = before.free_kib;
        let proof = format!("{left} KiB were free instead of {free}; the process ended: {ended}");
        Ok(Effect::of_trial(left <= LEFT_KIB, proof, Trial { start_us, end_us }))
    }
}

/// Size and free space of a file system.
#[derive(Clone, Copy, Debug)]
struct Space {
    size_kib: u64,
    free_kib: u64,
}

impl Space {
    fn of(dir: &Path) -> anyhow::Result<Self> {
        let found = statvfs(dir).context("read the free space of a node")?;
        let kib = |blocks: u64| blocks * found.fragment_size() / 1024;
        Ok(Self { size_kib: kib(found.blocks()), free_kib: kib(found.blocks_free()) })
    }
}

/// Shrinks a file system to little more than it holds. Returns its free space in KiB.
async fn shrink(dir: &Path) -> anyhow::Result<u64> {
    let mut attempts = 0;
    loop {
        let Space { size_kib, free_kib } = Space::of(dir)?;
        attempts += 1;
        match resize(dir, size_kib - free_kib + LEFT_KIB).await {
            Ok(()) => return Ok(Space::of(dir)?.free_kib),
            Err(error) if attempts == SHRINKS_MAX => return Err(error),
            Err(_) => {}
        }
    }
}

/// Changes the size of a file system in memory.
async fn resize(dir: &Path, kib: u64) -> anyhow::Result<()> {
    let (size, dir) = (format!("remount,size={kib}k"), dir.to_string_lossy());
    command::run(&["mount", "-o", &size, &dir]).await.context("resize the disk of a node")?;
    Ok(())
}

/// Damages a file of a node that is not running.
fn damage(event: &Event, dir: &Path) -> anyhow::Result<Effect> {
    if event.kind == Kind::Wipe {
        let before = files(dir).len();
        empty(dir)?;
        return Ok(Effect::seen(format!("{before} files removed")));
    }
    let mut rng = Rng::new(event.salt, 2);
    let mut chosen: Vec<PathBuf> = files(&dir.join("chunks"));
    if chosen.is_empty() || rng.chance(25) {
        chosen = vec![dir.join("journal.redb")];
        chosen.extend(Some(dir.join("journal.tail")).filter(|tail| tail.exists()));
    }
    let path = rng.pick(&chosen).cloned().unwrap_or_default();
    let size =
        path.metadata().with_context(|| format!("read the size of {}", path.display()))?.len();
    if size < FILE_BYTES_MIN {
        return Ok(Effect::Skipped(format!("{} has only {size} bytes", path.display())));
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut file = OpenOptions::new().read(true).write(true).open(&path).context("open a file")?;
    let proof = match event.kind {
        Kind::Truncate => {
            let left = rng.range(0, size);
            file.set_len(left).context("cut a file short")?;
            format!("{name} cut from {size} to {left} bytes")
        }
        Kind::Zero => {
            let at = rng.range(0, size / PAGE_BYTES) * PAGE_BYTES;
            let page = vec![0; usize::try_from(PAGE_BYTES).unwrap_or_default()];
            let changed = overwrite(&mut file, at, &page)?;
            format!("page at {at} of {name} zeroed, {changed} bytes of it changed")
        }
        _ => {
            let mut places = Vec::new();
            for _ in 0..BITS {
                let at = rng.range(0, size);
                let mut byte = [0];
                file.seek(SeekFrom::Start(at)).context("seek")?;
                file.read_exact(&mut byte).context("read a byte")?;
                let flipped = byte.map(|byte| byte ^ (1 << rng.range(0, 8)));
                overwrite(&mut file, at, &flipped)?;
                places.push(at);
            }
            format!("{BITS} bits of {name} flipped, at {places:?}")
        }
    };
    file.sync_all().context("write the damage out")?;
    Ok(if proof.contains(" 0 bytes of it") { Effect::unseen(proof) } else { Effect::seen(proof) })
}

/// Overwrites bytes; returns how many of them have changed.
fn overwrite(file: &mut File, at: u64, bytes: &[u8]) -> anyhow::Result<usize> {
    let mut old = vec![0; bytes.len()];
    file.seek(SeekFrom::Start(at)).context("seek")?;
    file.read_exact(&mut old).context("read the old bytes")?;
    file.seek(SeekFrom::Start(at)).context("seek")?;
    file.write_all(bytes).context("overwrite")?;
    Ok(old.iter().zip(bytes).filter(|(old, new)| old != new).count())
}

/// Returns the files directly in a directory, sorted.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> =
        entries.map(|entry| entry.path()).filter(|path| path.is_file()).collect();
    files.sort();
    files
}

/// Deletes the content of a directory, which may be a mount point. The certificate of the node stays.
fn empty(dir: &Path) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(dir).context("list a node's directory")? {
        let path = entry?.path();
        if holds_certificates(&path) {
            continue;
        }
        match path.is_dir() {
            true => std::fs::remove_dir_all(&path),
            false => std::fs::remove_file(&path),
        }
        .with_context(|| format!("remove {}", path.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::plan::Target, *};

    fn event(kind: Kind, salt: u64) -> Event {
        let target = Target::Nodes(vec!["d1".into()]);
        Event { id: 0, at_ms: 0, for_ms: 0, kind, target, salt, after_acks: None }
    }

    fn node_dir() -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(dir.path().join("chunks")).expect("it is new");
        for name in ["journal.redb", "chunks/1.redb"] {
            std::fs::write(dir.path().join(name), vec![0xab; 50_000]).expect("it can be written");
        }
        dir
    }

    fn differing(dir: &Path) -> usize {
        let paths = [dir.join("journal.redb"), dir.join("chunks/1.redb")];
        let bytes = paths.iter().map(|path| std::fs::read(path).unwrap_or_default());
        bytes.map(|bytes| bytes.iter().filter(|byte| **byte != 0xab).count()).sum()
    }

    #[test]
    fn damage_changes_what_it_says() {
        for salt in 0..20 {
            let dir = node_dir();
            let done = damage(&event(Kind::Flip, salt), dir.path()).expect("there are files");
            assert!(matches!(done, Effect::Done { effective: true, .. }), "{done:?}");
            assert!((1..=8).contains(&differing(dir.path())));
            let dir = node_dir();
            damage(&event(Kind::Zero, salt), dir.path()).expect("there are files");
            assert_eq!(differing(dir.path()), 4096);
        }
    }

    #[test]
    fn a_wiped_directory_is_empty_and_there() {
        let dir = node_dir();
        damage(&event(Kind::Wipe, 1), dir.path()).expect("it can be emptied");
        assert_eq!(std::fs::read_dir(dir.path()).expect("it is there").count(), 0);
    }
}
