//! The log with its tail file: crashes between writes, torn records, damage, and the cluster version.

use std::{fs, path::Path};

use super::*;
use crate::{
    Error,
    raft::{directory::open_log, log_file::stored_entry},
};

fn open(dir: &Path) -> Result<LogFile, Error> {
    open_log(dir, AccessId(1), ClusterVersion::CURRENT)
}

fn new_log(version: ClusterVersion) -> (TempDir, Arc<LogFile>) {
    let dir = TempDir::new().unwrap();
    let file = open(dir.path()).unwrap();
    DirectoryMarks::new(dir.path(), AccessId(1)).raise_log_format(version, &file).unwrap();
    (dir, Arc::new(file))
}

/// Returns the directory as a crash leaves it.
fn crashed(dir: &TempDir) -> TempDir {
    let copy = TempDir::new().unwrap();
    for entry in fs::read_dir(dir.path()).unwrap().map(Result::unwrap) {
        fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
    }
    copy
}

fn extend(file: &LogFile, indexes: std::ops::Range<u64>) {
    for index in indexes {
        let entry = Entry { log_id: id(1, index), payload: EntryPayload::Blank };
        file.extend(index, vec![stored_entry(&entry).unwrap()]).unwrap();
    }
}

#[tokio::test]
async fn openrafts_suite_passes() {
    Suite::test_all(Builder(ClusterVersion::SMALL_WRITES)).await.expect("the suite passes");
}

#[test]
fn a_crash_loses_at_most_the_record_that_it_tears() {
    let (dir, file) = new_log(ClusterVersion::SMALL_WRITES);
    let mut writer = Writer::new(Arc::clone(&file)).unwrap();
    let read_tail = || fs::read(dir.path().join("raft.tail")).unwrap();
    let mut held = Held::default();
    let mut torn_records = 0;
    for number in 0..28 {
        let held_before = held.clone();
        let before = read_tail();
        writer.perform(held.step(number)).unwrap();
        assert_eq!(Held::of(&file), held, "step {number}");
        assert_eq!(Held::of(&open(crashed(&dir).path()).unwrap()), held, "step {number}");
        let mut tail = read_tail();
        let changed = tail.chunks_mut(512).zip(before.chunks(512)).filter(|(new, old)| new != old);
        if let Some((new, old)) = { changed }.nth(number as usize % 8) {
            new.copy_from_slice(old);
            let copy = crashed(&dir);
            fs::write(copy.path().join("raft.tail"), tail).unwrap();
            assert_eq!(Held::of(&open(copy.path()).unwrap()), held_before, "step {number}");
            torn_records += 1;
        }
    }
    assert!(torn_records >= 12, "{torn_records}");
}

#[test]
fn small_appends_leave_the_database_alone_until_the_tail_is_full() {
    let (dir, file) = new_log(ClusterVersion::SMALL_WRITES);
    let database = || fs::read(dir.path().join("raft.redb")).unwrap();
    extend(&file, 0..1);
    let before = database();
    extend(&file, 1..257);
    assert!(database() == before);
    extend(&file, 257..260);
    file.note_committed(Some(id(1, 259))).unwrap();
    extend(&file, 260..261);
    let copy = crashed(&dir);
    let file = open(copy.path()).unwrap();
    assert_eq!(file.committed().unwrap(), Some(id(1, 259)));
    assert_eq!(file.entries(255..260, usize::MAX).unwrap().len(), 5);
    assert_eq!(file.entries(255.., 1).unwrap().len(), 1);
    extend(&file, 261..263);
    assert_eq!(Held::of(&open(crashed(&copy).path()).unwrap()).entries.len(), 263);
}

#[test]
fn a_log_whose_tail_is_corrupt_or_missing_does_not_open() {
    let (dir, file) = new_log(ClusterVersion::SMALL_WRITES);
    extend(&file, 0..2);
    let copy = crashed(&dir);
    let path = copy.path().join("raft.tail");
    let mut tail = fs::read(&path).unwrap();
    tail[40] ^= 1;
    fs::write(&path, tail).unwrap();
    assert!(open(copy.path()).unwrap_err().to_string().contains("raft.tail"));
    fs::remove_file(path).unwrap();
    assert!(open(copy.path()).unwrap_err().to_string().contains("raft.tail"));
}

#[test]
fn an_older_cluster_has_no_tail() {
    let (dir, file) = new_log(ClusterVersion::TIMESCALE_API);
    extend(&file, 0..3);
    let copy = crashed(&dir);
    assert_eq!(Held::of(&open(copy.path()).unwrap()).entries.len(), 3);
    assert!(!copy.path().join("raft.tail").exists());
}
