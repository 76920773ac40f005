//! A simulated disk that can lose power after any write.
//!
//! [`Recorder`] records every operation of redb on its file. A cut replays the operations before it: everything written
//! before the last fsync, and an arbitrary subset of what was written after it.

use std::{
    io,
    sync::{Arc, Mutex},
};

use redb::{BackendError, Database, StorageBackend};

/// An operation on the file.
#[derive(Clone, Debug)]
enum Operation {
    Write(usize, Vec<u8>),
    Resize(usize),
    Sync,
    /// The program received the acknowledgement for all operations before this one.
    Mark,
}

/// A file in memory, which can record the operations on it.
#[derive(Debug)]
struct File {
    bytes: Mutex<Vec<u8>>,
    record: Option<Arc<Mutex<Vec<Operation>>>>,
}

impl File {
    fn note(&self, operation: Operation) {
        if let Some(record) = &self.record {
            record.lock().expect("no panic").push(operation);
        }
    }
}

impl StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.bytes.lock().expect("no panic").len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let bytes = self.bytes.lock().expect("no panic");
        let end = offset as usize + out.len();
        let from =
            bytes.get(offset as usize..end).ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        out.copy_from_slice(from);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.bytes.lock().expect("no panic").resize(len as usize, 0);
        self.note(Operation::Resize(len as usize));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.note(Operation::Sync);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        apply(
            &mut self.bytes.lock().expect("no panic"),
            &Operation::Write(offset as usize, data.to_vec()),
        );
        self.note(Operation::Write(offset as usize, data.to_vec()));
        Ok(())
    }
}

fn apply(bytes: &mut Vec<u8>, operation: &Operation) {
    match operation {
        Operation::Write(offset, data) => {
            let end = offset + data.len();
            if bytes.len() < end {
                bytes.resize(end, 0);
            }
            bytes[*offset..end].copy_from_slice(data);
        }
        Operation::Resize(length) => bytes.resize(*length, 0),
        Operation::Sync | Operation::Mark => {}
    }
}

/// The state after a power cut.
pub(in crate::raft) struct Cut {
    /// The recovered file.
    pub(in crate::raft) database: Database,
    /// Number of marks set before the cut.
    pub(in crate::raft) marks: usize,
}

/// Records the operations of a program, and replays them up to a power cut.
#[derive(Default)]
pub(in crate::raft) struct Recorder {
    record: Arc<Mutex<Vec<Operation>>>,
}

impl Recorder {
    /// Creates a database whose operations are recorded.
    pub(in crate::raft) fn create(&self) -> Database {
        open(Vec::new(), Some(Arc::clone(&self.record)))
    }

    /// Records that the program received the acknowledgement for all operations so far.
    pub(in crate::raft) fn mark(&self) {
        self.record.lock().expect("no panic").push(Operation::Mark);
    }

    /// Opens the file as it may be after a power cut between any two operations, starting when `marks` marks are set:
    /// with none of the unsynced writes, with all of them, and with several subsets.
    pub(in crate::raft) fn each_cut(&self, marks: usize, mut check: impl FnMut(Cut)) {
        let record = self.record.lock().expect("no panic").clone();
        let last = record.iter().rposition(|operation| matches!(operation, Operation::Mark));
        let record = &record[..=last.expect("a mark")];
        let (mut durable, mut loose, mut seen) = (Vec::new(), Vec::new(), 0);
        let mut seed = 1u64;
        for operation in record {
            match operation {
                Operation::Mark => seen += 1,
                Operation::Sync => {
                    for done in loose.drain(..) {
                        apply(&mut durable, done);
                    }
                }
                Operation::Write(..) | Operation::Resize(_) => loose.push(operation),
            }
            if seen < marks {
                continue;
            }
            for part in 0..4u64 {
                let mut bytes = durable.clone();
                for done in &loose {
                    seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(part | 1);
                    let keep = match part {
                        0 => false,
                        1 => true,
                        _ => seed >> 63 == 0,
                    };
                    // The file system keeps the length of a file in its own journal, in order.
                    if keep || matches!(done, Operation::Resize(_)) {
                        apply(&mut bytes, done);
                    }
                }
                check(Cut { database: open(bytes, None), marks: seen });
            }
        }
    }
}

fn open(bytes: Vec<u8>, record: Option<Arc<Mutex<Vec<Operation>>>>) -> Database {
    let file = File { bytes: Mutex::new(bytes), record };
    Database::builder()
        .set_cache_size(1 << 20)
        .create_with_backend(file)
        .expect("a database opens after every cut")
}
