//! An in-memory disk that logs every change in order. From the log, every state that a power cut can leave is built. It
//! can also fail on request.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard},
    time::Duration,
};

use hypertide_storage::Disk;
use redb::{BackendError, StorageBackend};

use super::Random;

/// The unit that a disk writes completely or not at all, in bytes.
const SECTOR: usize = 512;
/// Longest time for which syncs are held back.
const HOLD_MAX: Duration = Duration::from_secs(60);

type Bytes = Arc<Vec<u8>>;

/// One requested change.
#[derive(Clone, Debug, PartialEq)]
pub enum Op {
    Create { path: PathBuf, file: usize },
    Rename { from: PathBuf, to: PathBuf },
    Remove { path: PathBuf },
    SyncDir { dir: PathBuf },
    Write { file: usize, offset: usize, data: Bytes },
    SetLen { file: usize, len: usize },
    Sync { file: usize },
}

/// The way in which a call fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The call has no effect.
    Error,
    /// A write is done by half; any other call has no effect.
    Short,
    /// The disk is full.
    Full,
    /// No file handle is available. Affects only opening a file, or a directory to be synced.
    NoHandle,
}

impl Failure {
    fn error(self) -> io::Error {
        match self {
            Self::Error | Self::Short => io::Error::other("the disk was told to fail"),
            Self::Full => io::ErrorKind::StorageFull.into(),
            Self::NoHandle => io::Error::from_raw_os_error(nix::errno::Errno::EMFILE as i32),
        }
    }
}

/// Files by name, with their contents.
#[derive(Clone, Debug, Default)]
pub struct Image {
    names: BTreeMap<PathBuf, usize>,
    files: Vec<Bytes>,
}

impl Image {
    /// Returns a hash that identifies the image.
    pub fn fingerprint(&self) -> u128 {
        let mut hash = xxhash_rust::xxh3::Xxh3::new();
        for (path, file) in &self.names {
            hash.update(path.as_os_str().as_encoded_bytes());
            hash.update(&self.files[*file]);
        }
        hash.digest128()
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        self.names.keys().cloned().collect()
    }

    pub fn bytes(&self, path: &Path) -> &[u8] {
        &self.files[self.names[path]]
    }

    pub fn set_bytes(&mut self, path: &Path, bytes: Vec<u8>) {
        let file = self.names[path];
        self.files[file] = Arc::new(bytes);
    }

    /// Writes the files to a directory of the real file system, for inspection.
    pub fn dump(&self, dir: &Path) {
        for (path, file) in &self.names {
            let path = dir.join(path.strip_prefix("/").unwrap());
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, &**self.files.get(*file).unwrap()).unwrap();
        }
    }
}

/// The files whose syncs are held back.
#[derive(Debug, Default, PartialEq)]
enum Held {
    #[default]
    Nothing,
    All,
    File(PathBuf),
}

#[derive(Debug, Default)]
struct State {
    now: Image,
    log: Vec<Op>,
    /// Number of changing calls, including failed ones.
    calls: u64,
    /// Number of the failing call, how it fails, and whether all later ones fail, too.
    fail: Option<(u64, Failure, bool)>,
    /// Reads of this file fail.
    unreadable: Option<PathBuf>,
    free_bytes: Option<u64>,
    held: Held,
    /// Number of syncs that are being held back.
    waiting: usize,
    /// Number of ids drawn so far.
    drawn: u64,
}

/// A machine whose disk is a log of changes.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    state: Arc<Mutex<State>>,
    /// Signals a change of `held` or `waiting`.
    changed: Arc<Condvar>,
}

impl Machine {
    pub fn new(image: Image) -> Self {
        let machine = Self::default();
        machine.lock().now = image;
        machine
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Returns the present contents of the disk, synced or not.
    pub fn image(&self) -> Image {
        self.lock().now.clone()
    }

    /// Returns the log of all changes.
    pub fn log(&self) -> Vec<Op> {
        self.lock().log.clone()
    }

    pub fn log_len(&self) -> usize {
        self.lock().log.len()
    }

    pub fn calls(&self) -> u64 {
        self.lock().calls
    }

    /// Returns the files that were written to or synced, by their present names.
    pub fn changed_files(&self) -> BTreeSet<PathBuf> {
        let state = self.lock();
        let changed = state.log.iter().filter_map(|op| match op {
            Op::Write { file, .. } | Op::SetLen { file, .. } | Op::Sync { file } => Some(*file),
            _ => None,
        });
        let changed: BTreeSet<usize> = changed.collect();
        let names = state.now.names.iter().filter(|(_, file)| changed.contains(file));
        names.map(|(path, _)| path.clone()).collect()
    }

    pub fn syncs(&self) -> usize {
        self.lock().log.iter().filter(|op| matches!(op, Op::Sync { .. })).count()
    }

    /// Makes the call with this number fail, counted from now; with `stay`, all later ones, too.
    pub fn fail_at(&self, call: u64, failure: Failure, stay: bool) {
        let mut state = self.lock();
        let at = state.calls + call;
        state.fail = Some((at, failure, stay));
    }

    pub fn heal(&self) {
        let mut state = self.lock();
        state.fail = None;
        state.unreadable = None;
        state.free_bytes = None;
    }

    /// Holds back all syncs until the guard is dropped, so that the work queued behind one is deterministic.
    pub fn hold_syncs(&self) -> HeldSyncs {
        self.lock().held = Held::All;
        HeldSyncs(self.clone())
    }

    /// Like [`Machine::hold_syncs`], but only for the file of this name, which need not exist yet.
    pub fn hold_syncs_of(&self, path: &str) -> HeldSyncs {
        self.lock().held = Held::File(path.into());
        HeldSyncs(self.clone())
    }

    pub fn make_unreadable(&self, path: &Path) {
        self.lock().unreadable = Some(path.to_owned());
    }

    pub fn set_free_bytes(&self, free: u64) {
        self.lock().free_bytes = Some(free);
    }

    /// Changes a file without the knowledge of a process that has it open.
    pub fn set_bytes(&self, path: &Path, bytes: Vec<u8>) {
        self.lock().now.set_bytes(path, bytes);
    }
}

/// Guard that holds back syncs.
#[derive(Debug)]
pub struct HeldSyncs(Machine);

impl HeldSyncs {
    /// Blocks until a sync is being held back.
    pub fn wait_for_one(&self) {
        let state = self.0.lock();
        let idle = |state: &mut State| state.waiting == 0;
        let waited = self.0.changed.wait_timeout_while(state, HOLD_MAX, idle).unwrap();
        assert!(!waited.1.timed_out(), "nothing is synced");
    }
}

impl Drop for HeldSyncs {
    fn drop(&mut self) {
        self.0.lock().held = Held::Nothing;
        self.0.changed.notify_all();
    }
}

impl State {
    fn holds(&self, file: usize) -> bool {
        match &self.held {
            Held::Nothing => false,
            Held::All => true,
            Held::File(path) => self.now.names.get(path) == Some(&file),
        }
    }

    /// Counts a changing call. Returns the failure if it must fail.
    fn call(&mut self, opening: bool) -> Option<Failure> {
        self.calls += 1;
        let (at, failure, stay) = self.fail?;
        let due = self.calls == at || stay && self.calls > at;
        // This failure affects only opening, so it waits for the next such call.
        if failure == Failure::NoHandle {
            let due = opening && self.calls >= at;
            if due && !stay {
                self.fail = None;
            }
            return due.then_some(failure);
        }
        due.then_some(failure)
    }

    fn done(&mut self, op: Op) {
        apply(&mut self.now, &op);
        self.log.push(op);
    }
}

fn apply(image: &mut Image, op: &Op) {
    match op {
        Op::Create { path, file } => {
            image.names.insert(path.clone(), *file);
            while image.files.len() <= *file {
                image.files.push(Arc::default());
            }
        }
        Op::Rename { from, to } => {
            if let Some(file) = image.names.remove(from) {
                image.names.insert(to.clone(), file);
            }
        }
        Op::Remove { path } => drop(image.names.remove(path)),
        Op::Write { file, offset, data } => {
            let bytes = Arc::make_mut(&mut image.files[*file]);
            if bytes.len() < offset + data.len() {
                bytes.resize(offset + data.len(), 0);
            }
            bytes[*offset..offset + data.len()].copy_from_slice(data);
        }
        Op::SetLen { file, len } => Arc::make_mut(&mut image.files[*file]).resize(*len, 0),
        Op::SyncDir { .. } | Op::Sync { .. } => {}
    }
}

impl Disk for Machine {
    fn open(&self, path: &Path) -> io::Result<Box<dyn StorageBackend>> {
        let mut state = self.lock();
        if let Some(failure) = state.call(true) {
            return Err(failure.error());
        }
        let file = match state.now.names.get(path) {
            Some(file) => *file,
            None => {
                let file = state.now.files.len();
                state.now.files.push(Arc::default());
                state.done(Op::Create { path: path.to_owned(), file });
                file
            }
        };
        Ok(Box::new(Open { machine: self.clone(), file }))
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        let state = self.lock();
        Ok(state.now.names.get(path).map(|file| state.now.files[*file].len() as u64))
    }

    fn make_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn keep_only_dir(&self, all: &Path, dir: &Path) -> io::Result<()> {
        let other = |path: &&PathBuf| path.starts_with(all) && !path.starts_with(dir);
        let others: Vec<PathBuf> = self.lock().now.names.keys().filter(other).cloned().collect();
        others.iter().try_for_each(|path| self.remove(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let state = self.lock();
        let names = state.now.names.keys();
        Ok(names.filter(|path| path.parent() == Some(dir)).cloned().collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock();
        if let Some(failure) = state.call(false) {
            return Err(failure.error());
        }
        state.done(Op::Rename { from: from.to_owned(), to: to.to_owned() });
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        if !state.now.names.contains_key(path) {
            return Ok(());
        }
        if let Some(failure) = state.call(false) {
            return Err(failure.error());
        }
        state.done(Op::Remove { path: path.to_owned() });
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.lock();
        if let Some(failure) = state.call(true) {
            return Err(failure.error());
        }
        state.done(Op::SyncDir { dir: dir.to_owned() });
        Ok(())
    }

    fn read_note(&self, path: &Path) -> io::Result<Option<String>> {
        let state = self.lock();
        let file = state.now.names.get(path);
        Ok(file.map(|file| String::from_utf8_lossy(&state.now.files[*file]).into_owned()))
    }

    fn write_note(&self, path: &Path, text: &str) -> io::Result<()> {
        let open = self.open(path)?;
        open.set_len(0)?;
        open.write(0, text.as_bytes())?;
        Ok(open.sync_data()?)
    }

    fn forget_cached(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(self.lock().free_bytes.unwrap_or(1 << 40))
    }

    /// Ids are the same in every run, but differ after each start, because the later image has more files.
    fn draw_id(&self) -> [u8; 16] {
        let mut state = self.lock();
        state.drawn += 1;
        let mut random = Random((state.now.files.len() as u64) << 32 | state.drawn);
        let (high, low) = (random.next(), random.next());
        (u128::from(high) << 64 | u128::from(low)).to_be_bytes()
    }
}

/// An open file. It stays usable whatever happens to its name.
#[derive(Debug)]
struct Open {
    machine: Machine,
    file: usize,
}

impl StorageBackend for Open {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.machine.lock().now.files[self.file].len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let state = self.machine.lock();
        let unreadable = state.unreadable.as_ref().and_then(|path| state.now.names.get(path));
        if unreadable == Some(&self.file) {
            return Err(io::Error::from_raw_os_error(nix::errno::Errno::EIO as i32).into());
        }
        let offset = offset as usize;
        let bytes = state.now.files[self.file].get(offset..offset + out.len());
        out.copy_from_slice(bytes.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut state = self.machine.lock();
        match state.call(false) {
            Some(failure) => Err(failure.error().into()),
            None => {
                state.done(Op::SetLen { file: self.file, len: len as usize });
                Ok(())
            }
        }
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut state = self.machine.lock();
        if state.holds(self.file) {
            state.waiting += 1;
            self.machine.changed.notify_all();
            let held = |state: &mut State| state.holds(self.file);
            let waited = self.machine.changed.wait_timeout_while(state, HOLD_MAX, held).unwrap();
            assert!(!waited.1.timed_out(), "somebody forgot to let syncs go on");
            state = waited.0;
            state.waiting -= 1;
        }
        match state.call(false) {
            Some(failure) => Err(failure.error().into()),
            None => {
                state.done(Op::Sync { file: self.file });
                Ok(())
            }
        }
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.machine.lock();
        let (file, offset) = (self.file, offset as usize);
        match state.call(false) {
            Some(Failure::Short) => {
                let data = Arc::new(data[..data.len() / 2].to_vec());
                state.done(Op::Write { file, offset, data });
                Err(Failure::Short.error().into())
            }
            Some(failure) => Err(failure.error().into()),
            None => {
                state.done(Op::Write { file, offset, data: Arc::new(data.to_vec()) });
                Ok(())
            }
        }
    }
}

/// Replays a log and builds the images that a power cut after each change can leave.
#[derive(Debug)]
pub struct Cuts<'a> {
    log: &'a [Op],
    at: usize,
    durable: Image,
    /// Writes since the last sync, by file.
    unsynced: BTreeMap<usize, Vec<&'a Op>>,
    /// Changes of names since the last sync, by directory.
    unnamed: BTreeMap<PathBuf, Vec<&'a Op>>,
}

impl<'a> Cuts<'a> {
    /// Starts the replay of a run on `image`.
    pub fn new(image: Image, log: &'a [Op]) -> Self {
        let (unsynced, unnamed) = (BTreeMap::new(), BTreeMap::new());
        Self { log, at: 0, durable: image, unsynced, unnamed }
    }

    /// Applies the next change; returns false at the end of the log.
    pub fn step(&mut self) -> bool {
        let Some(op) = self.log.get(self.at) else { return false };
        self.at += 1;
        let dir = |path: &Path| path.parent().unwrap().to_owned();
        match op {
            Op::Create { path, file } => {
                while self.durable.files.len() <= *file {
                    self.durable.files.push(Arc::default());
                }
                self.unnamed.entry(dir(path)).or_default().push(op);
            }
            Op::Rename { from, to } => {
                assert_eq!(dir(from), dir(to), "names change within a directory");
                self.unnamed.entry(dir(to)).or_default().push(op);
            }
            Op::Remove { path } => self.unnamed.entry(dir(path)).or_default().push(op),
            Op::SyncDir { dir } => {
                for op in self.unnamed.remove(dir).unwrap_or_default() {
                    apply(&mut self.durable, op);
                }
            }
            Op::Write { file, .. } | Op::SetLen { file, .. } => {
                self.unsynced.entry(*file).or_default().push(op);
            }
            Op::Sync { file } => {
                for op in self.unsynced.remove(file).unwrap_or_default() {
                    apply(&mut self.durable, op);
                }
            }
        }
        true
    }

    /// Returns the number of changes applied so far.
    pub fn at(&self) -> usize {
        self.at
    }

    /// Returns an image after a power cut at this point. The seed decides whether none, all, the first part, or random
    /// sectors of the unsynced data survive.
    pub fn image(&self, seed: u64) -> Image {
        let mut random = Random(seed.wrapping_mul(1_000_003).wrapping_add(self.at as u64));
        let mut image = self.durable.clone();
        for ops in self.unnamed.values() {
            let kept = match seed {
                0 => 0,
                1 => ops.len(),
                _ => random.below(ops.len() as u64 + 1) as usize,
            };
            // The changes of a directory become durable in order.
            ops[..kept].iter().for_each(|op| apply(&mut image, op));
        }
        let live: BTreeSet<usize> = image.names.values().copied().collect();
        for (_, ops) in self.unsynced.iter().filter(|(file, _)| live.contains(file)) {
            match seed {
                0 => {}
                1 => ops.iter().for_each(|op| apply(&mut image, op)),
                _ if random.below(3) == 0 => {
                    let kept = random.below(ops.len() as u64 + 1) as usize;
                    ops[..kept].iter().for_each(|op| apply(&mut image, op));
                }
                _ => spill(&mut image, ops, &mut random),
            }
        }
        image
    }
}

/// Writes random sectors of the unsynced data, in any order.
fn spill(image: &mut Image, ops: &[&Op], random: &mut Random) {
    let keep_of_eight = 1 + random.below(8);
    for op in ops {
        match op {
            Op::Write { file, offset, data } => {
                let mut from = 0;
                while from < data.len() {
                    // Sectors are aligned to the disk, not to the write.
                    let to = (from + SECTOR - (offset + from) % SECTOR).min(data.len());
                    if random.below(8) < keep_of_eight {
                        let piece = Arc::new(data[from..to].to_vec());
                        let op = Op::Write { file: *file, offset: offset + from, data: piece };
                        apply(image, &op);
                    }
                    from = to;
                }
            }
            op => {
                if random.below(2) == 0 {
                    apply(image, op);
                }
            }
        }
    }
}
