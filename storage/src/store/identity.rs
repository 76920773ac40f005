//! `node.redb`: the identity of a data directory, the expected state of its chunk files, and the list of removed
//! chunks.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use hypertide_proto::{
    ids::{ChunkId, Csn, DiskId},
    version::ClusterVersion,
};
use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, TableError, WriteTransaction,
};
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use super::held::Held;
use super::{
    contain::contain,
    directory_format,
    disk::{Disk, OpenError, OpenOptionsRedb, failed, open_database, sync_dir},
};
use crate::{
    Error,
    tables::{self, Definitions, Identity, Manifest, Revoked},
};

const NAME: &str = "node.redb";
/// Name of the file until the directory is complete.
const NAME_NEW: &str = "node.redb.new";
const CACHE_BYTES: usize = 4 << 20;

/// The open `node.redb`.
#[derive(Debug)]
pub(crate) struct NodeFile {
    /// `None` after [`NodeFile::close`].
    database: Mutex<Option<Held>>,
    identity: Mutex<Identity>,
    manifest: Mutex<BTreeMap<ChunkId, Manifest>>,
    removals: Mutex<Removals>,
    definitions: Mutex<Option<Definitions>>,
    definitions_hash: AtomicU64,
    settled: bool,
}

/// Chunks that the catalog no longer has on this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removals {
    /// Removed chunks that are kept for older snapshots, with the snapshot of their removal.
    pub(crate) chunks: BTreeMap<ChunkId, Csn>,
    /// At snapshots before this one, an absent chunk may have been deleted.
    pub(crate) horizon: Csn,
}

#[derive(Default)]
struct Rows {
    identity: Option<Identity>,
    manifest: BTreeMap<ChunkId, Manifest>,
    removals: Removals,
    definitions: Option<Definitions>,
}

impl NodeFile {
    /// Opens `node.redb` in `dir`, or creates it. The open file locks the directory against other processes.
    ///
    /// A new file gets its final name only in [`NodeFile::settle`]. Until then the directory holds no data, and an
    /// interrupted first start begins again.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path) -> Result<Self, Error> {
        directory_format::check_note(disk, dir)?;
        let known = dir.join(NAME);
        let settled = disk.size(&known).map_err(failed("look for node.redb"))?.is_some();
        let path = dir.join(if settled { NAME } else { NAME_NEW });
        let database = match open(disk, &path) {
            Err(OpenError::Damaged(_)) if !settled => {
                // Before the directory is complete, the file holds only an identity whose first write was interrupted.
                let removed = disk.remove(&path);
                removed.map_err(failed(format_args!("remove {}", path.display())))?;
                open(disk, &path)
            }
            opened => opened,
        };
        let database = database.map_err(|error| refusal(dir, error))?;
        let read = contain(|| read_all(&database, dir));
        if !matches!(read, Ok(Ok(Ok(_)))) {
            database.distrust();
        }
        let read = read.map_err(|what| refusal(dir, OpenError::Damaged(what)))?;
        let read = read.map_err(failed("read node.redb"))?;
        let Rows { identity, manifest, removals, definitions } = read?;
        if settled && identity.is_none() {
            return Err(refusal(dir, OpenError::Damaged("it holds no identity".into())));
        }
        let format = directory_format::format_of(ClusterVersion::UNVERSIONED);
        let fresh = identity.is_none();
        let identity = identity.unwrap_or_else(|| Identity {
            format,
            disk: DiskId(disk.draw_id()),
            member: None,
            access: Vec::new(),
            revoked: Revoked::default(),
        });
        let node = Self {
            database: Mutex::new(Some(database)),
            identity: Mutex::new(identity.clone()),
            manifest: Mutex::new(manifest),
            removals: Mutex::new(removals),
            definitions_hash: definitions.as_ref().map_or(0, |kept| xxh3_64(&kept.body)).into(),
            definitions: Mutex::new(definitions),
            settled,
        };
        if fresh || identity.format < format {
            // Before anything is written in this format, programs that cannot read it must refuse the directory.
            node.save_identity(Identity { format, ..identity })?;
        }
        Ok(node)
    }

    /// Returns true if the directory had been created completely before this start.
    pub(crate) fn settled(&self) -> bool {
        self.settled
    }

    /// Marks the directory as complete, after everything else in it has been created.
    pub(crate) fn settle(&self, disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
        let renamed = disk.rename(&dir.join(NAME_NEW), &dir.join(NAME));
        renamed.map_err(failed("rename the new node.redb"))?;
        sync_dir(disk, dir)
    }

    fn with<T>(&self, work: impl FnOnce(&Database) -> Result<T, Error>) -> Result<T, Error> {
        let database = lock(&self.database);
        work(database.as_ref().ok_or_else(|| Error::Closed("it was shut down".into()))?)
    }

    /// Closes the file, so that another process can open the directory.
    pub(crate) fn close(&self) {
        lock(&self.database).take();
    }

    pub(crate) fn identity(&self) -> Identity {
        lock(&self.identity).clone()
    }

    /// Runs a durable write.
    fn write(
        &self,
        action: &str,
        work: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), Error> {
        self.with(|database| write_durably(database, work).map_err(failed(action)))
    }

    /// Replaces the identity, durably.
    pub(crate) fn save_identity(&self, identity: Identity) -> Result<(), Error> {
        self.write("save the identity of the data directory", |txn| {
            let body = tables::pack(&identity);
            tables::put(&mut txn.open_table(tables::IDENTITY)?, tables::IDENTITY_KEY, &[&body])?;
            Ok(())
        })?;
        *lock(&self.identity) = identity;
        Ok(())
    }

    pub(crate) fn definitions(&self) -> Option<Definitions> {
        lock(&self.definitions).clone()
    }

    /// Returns the hash by which access nodes recognize the saved definitions; 0 if there are none.
    pub(crate) fn definitions_hash(&self) -> u64 {
        self.definitions_hash.load(Ordering::Relaxed)
    }

    /// Saves a copy of the catalog's definitions durably, unless the present one is newer.
    pub(crate) fn save_definitions(&self, definitions: Definitions) -> Result<(), Error> {
        // The lock of the database orders the writes. That of the definitions is not held meanwhile, because heartbeats
        // need it even if the disk does not respond.
        self.with(|database| {
            let newer = |kept: &Definitions| kept.index > definitions.index;
            if lock(&self.definitions).as_ref().is_some_and(newer) {
                return Ok(());
            }
            let written = write_durably(database, |txn| {
                let pieces: [&[u8]; 2] = [&definitions.head(), &definitions.body];
                let mut table = txn.open_table(tables::IDENTITY)?;
                tables::put(&mut table, tables::DEFINITIONS_KEY, &pieces)?;
                Ok(())
            });
            written.map_err(failed("save the definitions of the catalog"))?;
            self.definitions_hash.store(xxh3_64(&definitions.body), Ordering::Relaxed);
            *lock(&self.definitions) = Some(definitions);
            Ok(())
        })
    }

    pub(crate) fn manifest(&self, chunk: ChunkId) -> Option<Manifest> {
        lock(&self.manifest).get(&chunk).copied()
    }

    pub(crate) fn manifests(&self) -> BTreeMap<ChunkId, Manifest> {
        lock(&self.manifest).clone()
    }

    /// Returns up to `count` chunks that have a file, from `first` on, and after the last one from the start.
    pub(crate) fn files_from(&self, first: ChunkId, count: usize) -> Vec<ChunkId> {
        let manifests = lock(&self.manifest);
        let around = manifests.range(first..).chain(manifests.range(..first));
        around.take(count).map(|(chunk, _)| *chunk).collect()
    }

    /// Saves the manifests of chunk files durably; `None` removes the chunk together with its removal mark.
    pub(crate) fn save_manifests(&self, rows: &[(ChunkId, Option<Manifest>)]) -> Result<(), Error> {
        self.write("save the manifest of chunk files", |txn| {
            let mut table = txn.open_table(tables::MANIFEST)?;
            let mut removed = txn.open_table(tables::REMOVED)?;
            for (chunk, row) in rows {
                let key = chunk.0.to_be_bytes();
                match row {
                    Some(row) => tables::put(&mut table, &key, &[&tables::pack(row)])?,
                    None => {
                        table.remove(key.as_slice())?;
                        removed.remove(key.as_slice())?;
                    }
                }
            }
            Ok(())
        })?;
        let (mut manifest, mut removals) = (lock(&self.manifest), lock(&self.removals));
        for (chunk, row) in rows {
            match row {
                Some(row) => drop(manifest.insert(*chunk, *row)),
                None => {
                    manifest.remove(chunk);
                    removals.chunks.remove(chunk);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn removals(&self) -> Removals {
        lock(&self.removals).clone()
    }

    /// Returns the horizon: at snapshots before it, an absent chunk may have been deleted.
    pub(crate) fn horizon(&self) -> Csn {
        lock(&self.removals).horizon
    }

    /// Records durably that chunks were removed from the catalog as of a snapshot; `None` cancels a removal.
    pub(crate) fn save_removed(&self, rows: &[(ChunkId, Option<Csn>)]) -> Result<(), Error> {
        self.write("save the list of removed chunks", |txn| {
            let mut table = txn.open_table(tables::REMOVED)?;
            for (chunk, csn) in rows {
                let key = chunk.0.to_be_bytes();
                match csn {
                    Some(csn) => tables::put(&mut table, &key, &[&tables::pack(csn)])?,
                    None => drop(table.remove(key.as_slice())?),
                }
            }
            Ok(())
        })?;
        let mut removals = lock(&self.removals);
        for (chunk, csn) in rows {
            match csn {
                Some(csn) => drop(removals.chunks.insert(*chunk, *csn)),
                None => drop(removals.chunks.remove(chunk)),
            }
        }
        Ok(())
    }

    /// Raises the horizon durably. It never decreases.
    pub(crate) fn raise_horizon(&self, horizon: Csn) -> Result<(), Error> {
        if horizon <= self.horizon() {
            return Ok(());
        }
        self.write("save the oldest readable snapshot", |txn| {
            let body = tables::pack(&horizon);
            tables::put(&mut txn.open_table(tables::IDENTITY)?, tables::HORIZON_KEY, &[&body])?;
            Ok(())
        })?;
        lock(&self.removals).horizon = horizon;
        Ok(())
    }
}

fn write_durably(
    database: &Database,
    work: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
) -> Result<(), redb::Error> {
    let txn = database.begin_write()?;
    work(&txn)?;
    txn.commit()?;
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn open(disk: &dyn Disk, path: &Path) -> Result<Held, OpenError> {
    // The file is small, and everything else is checked against it, so all checksums are verified.
    let options = OpenOptionsRedb { cache_bytes: CACHE_BYTES, verify: true };
    open_database(disk, path, options)
}

/// Converts an error on opening `node.redb`.
fn refusal(dir: &Path, error: OpenError) -> Error {
    let shown = dir.display();
    match error {
        OpenError::InUse => {
            Error::StartFailed(format!("data directory {shown} is in use by another process"))
        }
        OpenError::Damaged(what) => Error::Disk {
            action: format!("open node.redb of data directory {shown}"),
            cause: what.into(),
        },
        OpenError::Scarce(error) => {
            Error::Overloaded(format!("cannot open data directory {shown}: {error}"))
        }
        OpenError::Disk(cause) => {
            Error::Disk { action: format!("open data directory {shown}"), cause }
        }
    }
}

/// Reads all rows. The inner error means that they are corrupt, or that another version wrote them.
fn read_all(database: &Database, dir: &Path) -> Result<Result<Rows, Error>, redb::Error> {
    let txn = database.begin_read()?;
    let table = match txn.open_table(tables::IDENTITY) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => return Ok(Ok(Rows::default())),
        Err(error) => return Err(error.into()),
    };
    let Some(identity) = table.get(tables::IDENTITY_KEY)? else {
        return Ok(Ok(Rows::default()));
    };
    let identity = match read_identity(dir, identity.value()) {
        Ok(identity) => identity,
        Err(error) => return Ok(Err(error)),
    };
    let wrong = |what: &str| Ok(Err(corrupt(dir, what)));
    let horizon = match table.get(tables::HORIZON_KEY)? {
        Some(row) => tables::unpack(tables::HORIZON_KEY, row.value()),
        None => Some(Csn(0)),
    };
    let Some(horizon) = horizon else { return wrong("the horizon") };
    let definitions = match table.get(tables::DEFINITIONS_KEY)? {
        Some(row) => match tables::unframe(tables::DEFINITIONS_KEY, row.value())
            .and_then(Definitions::from_body)
        {
            Some(definitions) => Some(definitions),
            None => return wrong("the copy of the definitions"),
        },
        None => None,
    };
    let Some(manifest) = read_chunks(&txn, tables::MANIFEST)? else {
        return wrong("the manifest");
    };
    let Some(chunks) = read_chunks(&txn, tables::REMOVED)? else {
        return wrong("the list of removed chunks");
    };
    let removals = Removals { chunks, horizon };
    Ok(Ok(Rows { identity: Some(identity), manifest, removals, definitions }))
}

/// Reads a table with one row per chunk; `None` if a row is corrupt.
fn read_chunks<T: DeserializeOwned>(
    txn: &ReadTransaction,
    table: tables::Definition,
) -> Result<Option<BTreeMap<ChunkId, T>>, redb::Error> {
    let table = match txn.open_table(table) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => return Ok(Some(BTreeMap::new())),
        Err(error) => return Err(error.into()),
    };
    let mut rows = BTreeMap::new();
    for row in table.iter()? {
        let (key, value) = row?;
        let chunk = key.value().try_into().ok().map(u64::from_be_bytes).map(ChunkId);
        let row = tables::unpack::<T>(key.value(), value.value());
        let Some((chunk, row)) = chunk.zip(row) else { return Ok(None) };
        rows.insert(chunk, row);
    }
    Ok(Some(rows))
}

fn read_identity(dir: &Path, value: &[u8]) -> Result<Identity, Error> {
    let wrong = || corrupt(dir, "the identity");
    let body = tables::unframe(tables::IDENTITY_KEY, value).ok_or_else(wrong)?;
    // A later format may differ in everything but its first field.
    let format = tables::format_of(body).ok_or_else(wrong)?;
    directory_format::check_format(dir, format)?;
    rmp_serde::from_slice(body).map_err(|_| wrong())
}

fn corrupt(dir: &Path, what: &str) -> Error {
    refusal(dir, OpenError::Damaged(format!("{what} is corrupt")))
}
