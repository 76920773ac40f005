//! Opens a data directory and restores everything that was durable when the last process ended, cleanly or not.
//!
//! 1. `node.redb` is opened first; its lock keeps other processes out.
//! 2. The journal is read completely. It contains the disk's id, which reveals a journal of another disk. If the
//!    journal is lost, the directory continues as a new disk.
//! 3. The state of chunk files is taken from the manifest. A file can be newer than its manifest if the process ended
//!    between the two writes, after a flush or a copy from another replica. So the manifests in the files of chunks with
//!    parts in the journal are read, and in those marked as `ahead`. If the journal was lost, all of them are read.
//! 4. Parts become pending, or committed if their decision is in the journal. Parts that are already in a chunk's file
//!    are removed from the journal.
//!
//! Nobody can read the node's chunks meanwhile. The time grows with the journal, which the memory for rows limits, but
//! hardly with the chunk files: of each, this reads a few pages and writes none. Their segments are loaded when they are
//! first used. Spilled parts are read only if their committed transaction has deleted rows after them.

use std::{
    collections::BTreeSet,
    num::NonZero,
    panic::resume_unwind,
    path::Path,
    sync::{Arc, Mutex},
    time::Instant,
};

use bytes::Bytes;
use hypertide_proto::{
    decision::{ChunkLink, Decision, Fate},
    ids::{ChunkId, DiskId, TxnId},
};

use super::{
    Inner, StoreConfig,
    admit::decode_part,
    aside, audit,
    cache::StoreCaches,
    cold::ArchiveLink,
    disk::{Disk, disk_watch::DiskWatch, sync_dir, timed_disk::TimedDisk},
    file::stored,
    files::{FileLimits, Files},
    handle::OpenFiles,
    identity::NodeFile,
    lock,
    memory::Memory,
    poison::Poison,
    retries::Retries,
    spill::{SpillFiles, SpilledRows},
    stop::Stop,
};
use crate::{
    Error,
    chunk::{Decided, OwnDeletes, Replicas, Rows},
    compact::Rewriting,
    journal::{Change, Found, LAZY_DELAY, Opened, Recovered},
    tables::{DecisionRow, Identity, PartHeader, PartKey},
};

/// Size of decoded rows up to which another thread is not worth starting, in bytes.
const DECODE_ALONE_BYTES: u64 = 1 << 20;

/// Opens a store, and also returns the decisions found in the journal.
pub(super) fn open(
    config: StoreConfig,
    disk: Arc<dyn Disk>,
) -> Result<(Inner, Vec<Decision>), Error> {
    let disk_watch = Arc::default();
    let disk: Arc<dyn Disk> = Arc::new(TimedDisk { inner: disk, watch: Arc::clone(&disk_watch) });
    make_dir(disk.as_ref(), &config.dir)?;
    let poison = Arc::new(Poison::new(Arc::clone(&disk), &config.dir));
    let marked = poison.marked()?;
    if let Some(reason) = &marked {
        tracing::warn!("verifying all files, because the disk failed in an earlier run: {reason}");
        forget_cached(disk.as_ref(), &config.dir);
    }
    let node = NodeFile::open(disk.as_ref(), &config.dir)?;
    let (mut journal, renewed) = open_journal(disk.as_ref(), &config.dir, &node)?;
    let limits = file_limits(&config, Arc::clone(&disk_watch));
    let files = Files::open(Arc::clone(&disk), config.dir.join("chunks"), &node, limits)?;
    if marked.is_some() {
        files.suspect_all(&node);
    }
    if !node.settled() {
        node.settle(disk.as_ref(), &config.dir)?;
    }
    let memory = Memory::new(config.memory_bytes);
    let mut replicas = Replicas::default();
    let mut recovered = std::mem::take(&mut journal.recovered);
    let decisions: Vec<Decision> =
        std::mem::take(&mut recovered.decisions).into_iter().map(decision).collect();
    if marked.is_some() && recovered.damaged.is_empty() {
        poison.allow_clearing();
    }
    // A lost journal cannot tell which files are newer than their manifests, so all of them are read. The cluster must
    // learn of everything that is here.
    let busy = (!renewed).then(|| recovered.parts.iter().map(|(key, ..)| key.chunk).collect());
    restore_files(&mut replicas, &files, &node, busy)?;
    let spills = SpillFiles::open(&disk, &config.dir)?;
    let changes = replay(&mut replicas, (recovered, &decisions), &memory, &spills)?;
    for (chunk, csn) in node.removals().chunks {
        // The time of the removal is unknown, so the chunk is kept as if it had been removed now.
        replicas.set_removed(chunk, csn, Instant::now());
    }
    let broken = |what| Error::Disk { action: "recover the chunks".into(), cause: Box::from(what) };
    replicas.check().map_err(broken)?;
    let replicas = Arc::new(Mutex::new(replicas));
    let lazy_delay = config.background.then_some(LAZY_DELAY);
    let journal =
        journal.start(Arc::clone(&disk), config.dir.clone(), Arc::clone(&poison), lazy_delay, {
            let replicas = Arc::clone(&replicas);
            move |txns| lock(&replicas).decisions_durable(&txns)
        })?;
    journal.follow_format(node.identity().format);
    journal.submit_lazily(changes);
    let inner = Inner {
        config,
        disk,
        disk_watch,
        node,
        files,
        journal,
        replicas,
        memory,
        spills,
        poison,
        writing: Mutex::default(),
        rewriting: Rewriting::default(),
        opened: Instant::now(),
        // The bits of its version make it differ from 0.
        boot: uuid::Uuid::new_v4().as_u64_pair().0,
        leases: Default::default(),
        key_filters: Default::default(),
        stop: Stop::default(),
        retries: Retries::default(),
        counters: Arc::default(),
        renewed: renewed.into(),
        closed: false.into(),
    };
    audit::verify_suspects(&inner, inner.config.audit_bytes)?;
    Ok((inner, decisions))
}

fn file_limits(config: &StoreConfig, watch: Arc<DiskWatch>) -> FileLimits {
    FileLimits {
        open: OpenFiles::new(config.open_files_max, watch),
        directory: Memory::new(config.directory_bytes),
        deletes: Memory::new(config.deletes_bytes),
        archive: Arc::new(ArchiveLink::new(&config.dir)),
        caches: Arc::new(StoreCaches::new(config.cache_bytes, config.memory_bytes)),
    }
}

fn decision((txn, row): (TxnId, DecisionRow)) -> Decision {
    let DecisionRow { csn, links } = row;
    let links = links.into_iter().map(|(chunk, prev)| ChunkLink { chunk, prev }).collect();
    Decision { txn, fate: Fate::Committed { csn, links } }
}

/// Opens the journal, and returns true if it is a new one.
///
/// If the journal is unreadable, it is unknown which rows it held. Its remains are set aside, and the directory
/// continues under a new disk id, by which the cluster knows that the disk's contents are incomplete. So nothing is
/// lost silently, and rows that other replicas have are copied from there. The steps may be interrupted anywhere: a
/// missing journal counts as lost.
fn open_journal(disk: &dyn Disk, dir: &Path, node: &NodeFile) -> Result<(Opened, bool), Error> {
    let identity = node.identity();
    let what = match Opened::read(disk, dir, (identity.disk, node.settled()))? {
        Found::Journal(opened) => return Ok((opened, false)),
        Found::Lost(what) => what,
    };
    let place = aside::place(disk, dir, &identity)?;
    let kept = Opened::put_aside(disk, (dir, &place), identity.disk)?;
    let old = identity.disk;
    let new = DiskId(disk.draw_id());
    node.save_identity(Identity { disk: new, ..identity })?;
    tracing::error!(
        "the journal in {} is lost ({what}): its rows survive only on other replicas. Its remains were moved to {}. \
         The directory gets the new disk id {new}; the previous one was {old}",
        dir.display(),
        kept.display()
    );
    Ok((Opened::make(disk, dir, new)?, true))
}

fn make_dir(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    disk.make_dir(dir).map_err(|error| Error::Disk {
        action: format!("create data directory {}", dir.display()),
        cause: error.into(),
    })?;
    // The directory's own entry must be as durable as its contents.
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.map_or(Ok(()), |parent| sync_dir(disk, parent))
}

/// Drops files from the system's page cache, which may hold data that never reached the disk.
fn forget_cached(disk: &dyn Disk, dir: &Path) {
    let files = disk.list(dir).unwrap_or_default();
    for path in files.iter().filter(|path| {
        path.extension().is_some_and(|end| end == "redb" || end == "tail" || end == "parts")
    }) {
        if let Err(error) = disk.forget_cached(path) {
            tracing::debug!("cannot drop {} from the page cache: {error}", path.display());
        }
    }
}

/// Restores the state of all chunk files. `busy` are the chunks with parts in the journal; `None` if unknown.
fn restore_files(
    replicas: &mut Replicas,
    files: &Files,
    node: &NodeFile,
    busy: Option<BTreeSet<ChunkId>>,
) -> Result<(), Error> {
    let mut newer = Vec::new();
    for (chunk, saved) in node.manifests() {
        let busy = busy.as_ref().is_none_or(|busy| busy.contains(&chunk));
        let found = match busy || saved.ahead {
            true => files.read_manifest(chunk, saved),
            false => Ok(saved),
        };
        match found {
            Ok(manifest) => {
                replicas.restore(chunk, stored(&manifest));
                newer.extend((manifest != saved).then_some((chunk, Some(manifest))));
            }
            Err(Error::Damaged { what, .. }) => {
                tracing::error!("chunk {chunk} is damaged: {what}");
                replicas.restore(chunk, stored(&saved));
                replicas.mark_damaged(chunk, &what);
            }
            Err(error) => return Err(error),
        }
    }
    // This must happen before rows that are in these files are removed from the journal.
    if newer.is_empty() { Ok(()) } else { files.save_found(node, &newer) }
}

/// Restores the contents of the journal. Returns the changes that remove unneeded rows from it.
fn replay(
    replicas: &mut Replicas,
    (recovered, decisions): (Recovered, &[Decision]),
    memory: &Arc<Memory>,
    spills: &SpillFiles,
) -> Result<Vec<Change>, Error> {
    for (key, what) in recovered.damaged {
        tracing::error!("chunk {} is damaged: {what}", key.chunk);
        replicas.lose(key, &what);
    }
    let now = Instant::now();
    let decoded = decode(&recovered.parts, memory, spills)?;
    let mut changes = Vec::new();
    for ((key, header, _), rows) in recovered.parts.into_iter().zip(decoded) {
        match rows {
            Ok(rows) => {
                // A void part is in the journal if it arrived after the commit. Its undo has a greater key, and so follows it.
                let undone = replicas.prepare(header.spec, Arc::new(rows), now);
                changes.extend(undone.into_iter().map(Change::RemovePart));
            }
            Err(error) => {
                tracing::error!("journal: {error}");
                replicas.lose(key, &format!("journal: {error}"));
            }
        }
    }
    let own = replicas.own_deletes(decisions);
    replicas.keep_remaining(own.into_iter().map(OwnDeletes::apply).collect());
    for decision in decisions {
        let kept = match replicas.decide(decision, true, now) {
            Decided::Committed { removed, kept } => {
                changes.extend(removed.into_iter().map(Change::RemovePart));
                kept
            }
            Decided::Unknown | Decided::Aborted { .. } => false,
        };
        if !kept {
            changes.push(Change::RemoveDecision(decision.txn));
        }
    }
    replicas.note_restart();
    Ok(changes)
}

type Part = (PartKey, PartHeader, Bytes);

/// Decodes parts in their order, on all processors if there is much to decode.
fn decode(
    parts: &[Part],
    memory: &Arc<Memory>,
    spills: &SpillFiles,
) -> Result<Vec<Result<Rows, Error>>, Error> {
    let decode = |(key, header, payload): &Part| match spills.resolve(payload) {
        Some(spilled) => Ok(SpilledRows::part(*key, header, spilled?)),
        None => decode_part(*key, header, payload, memory.take(header.decoded_bytes as usize)),
    };
    let bytes: u64 = parts.iter().map(|(_, header, _)| u64::from(header.decoded_bytes)).sum();
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    if bytes < DECODE_ALONE_BYTES || threads == 1 {
        return Ok(parts.iter().map(decode).collect());
    }
    std::thread::scope(|scope| {
        let mut shares = Vec::with_capacity(threads);
        for parts in parts.chunks(parts.len().div_ceil(threads)) {
            let thread = std::thread::Builder::new().name("recover".into());
            let work = move || parts.iter().map(decode).collect::<Vec<_>>();
            shares.push(thread.spawn_scoped(scope, work).map_err(|error| {
                Error::Overloaded(format!("cannot start a thread to read the journal: {error}"))
            })?);
        }
        let mut decoded = Vec::with_capacity(parts.len());
        for share in shares {
            decoded.extend(share.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        Ok(decoded)
    })
}
