//! The shim: a library for faults of files and of the clock, which nodes load before their C library. `shim.c` is
//! compiled when a run needs it. Harness and shim share a control page.

use std::{
    fs::{File, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use anyhow::Context;

use super::command::run;

const SOURCE: &str = include_str!("shim.c");
/// Size of a control page.
const BOARD_BYTES: u64 = 4096;

/// Words of the control page, in the same order as in `shim.c`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Word {
    /// Process id of the node, set when it has loaded the shim.
    Ready,
    /// Offset of the clock in microseconds.
    ClockUs,
    /// If set, syncs fail.
    SyncError,
    /// Additional duration of every sync in milliseconds.
    SyncStallMs,
    /// If set, writes fail.
    WriteError,
    /// If set, writes and syncs do not return.
    Hang,
    /// If set, overwritten data is kept until the next sync, so that a power cut can restore it.
    Undo,
    /// If set, the shim simulates a power cut.
    Cut,
    /// Seed for the choice of lost sectors.
    Seed,
    /// Number of times that a changed clock was read.
    ClockReads,
    /// Number of failed syncs.
    SyncsFailed,
    /// Number of delayed syncs.
    SyncsStalled,
    /// Number of failed writes.
    WritesFailed,
    /// Number of writes and syncs that did not return for some time.
    CallsHung,
    /// Number of unsynced sectors lost in power cuts.
    SectorsLost,
    /// Number of unsynced sectors that survived power cuts.
    SectorsKept,
}

/// Words that are reset at the end of a fault.
const ORDERS: [Word; 6] =
    [Word::ClockUs, Word::SyncError, Word::SyncStallMs, Word::WriteError, Word::Hang, Word::Cut];

/// Compiles the shim into a directory; returns the reason if that is not possible.
pub(crate) async fn compile(dir: &Path) -> Result<PathBuf, String> {
    let source = dir.join("shim.c");
    let library = dir.join("shim.so");
    std::fs::write(&source, SOURCE).map_err(|error| format!("write the shim: {error}"))?;
    let (from, to) = (source.to_string_lossy(), library.to_string_lossy());
    let line = ["cc", "-O2", "-shared", "-fPIC", "-o", &to, &from, "-ldl", "-lpthread"];
    run(&line).await.map_err(|error| format!("cannot compile the shim: {error:#}"))?;
    Ok(library)
}

/// Returns the environment variables that make a node load the shim.
pub(crate) fn environment(
    (library, program): (&Path, &Path),
    (dir, board): (&Path, &Path),
) -> Vec<(String, String)> {
    let pair = |name: &str, path: &Path| (name.to_owned(), path.to_string_lossy().into_owned());
    vec![
        pair("LD_PRELOAD", library),
        pair("HTJ_SHIM_DIR", dir),
        pair("HTJ_SHIM_BOARD", board),
        pair("HTJ_SHIM_PROGRAM", program),
    ]
}

/// The control page: words that the harness and a node share.
#[derive(Debug)]
pub(crate) struct Board {
    file: File,
}

impl Board {
    /// Creates a control page without any fault. `undo` prepares the node for power cuts.
    pub(crate) fn make(path: &Path, undo: bool) -> anyhow::Result<Self> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(true).open(path);
        let file = file.with_context(|| format!("create {}", path.display()))?;
        file.set_len(BOARD_BYTES).context("create a control page")?;
        let board = Self { file };
        board.set(Word::Undo, u64::from(undo))?;
        Ok(board)
    }

    /// Writes a word.
    pub(crate) fn set(&self, word: Word, value: u64) -> anyhow::Result<()> {
        let at = word as u64 * 8;
        self.file.write_all_at(&value.to_ne_bytes(), at).context("write a control page")
    }

    /// Reads a word.
    pub(crate) fn get(&self, word: Word) -> anyhow::Result<u64> {
        let mut bytes = [0; 8];
        self.file.read_exact_at(&mut bytes, word as u64 * 8).context("read a control page")?;
        Ok(u64::from_ne_bytes(bytes))
    }

    /// Ends all faults.
    pub(crate) fn calm(&self) -> anyhow::Result<()> {
        ORDERS.into_iter().try_for_each(|word| self.set(word, 0))
    }

    /// Resets the words that would mislead a new process: a power cut, and the process id of its predecessor.
    pub(crate) fn ready_for_start(&self) -> anyhow::Result<()> {
        self.set(Word::Ready, 0)?;
        self.set(Word::Cut, 0)
    }

    /// Returns true if the node has loaded the shim.
    pub(crate) fn loaded(&self) -> anyhow::Result<bool> {
        Ok(self.get(Word::Ready)? != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_where_the_shim_has_them() {
        let list = SOURCE.split_once("enum {").and_then(|(_, rest)| rest.split_once('}'));
        let names: Vec<&str> = list.expect("it has a list").0.split(',').map(str::trim).collect();
        let place = |name: &str| names.iter().position(|other| *other == name);
        for (name, word) in [
            ("READY", Word::Ready),
            ("CLOCK_US", Word::ClockUs),
            ("HANG", Word::Hang),
            ("CUT", Word::Cut),
            ("SEED", Word::Seed),
            ("WRITES_FAILED", Word::WritesFailed),
            ("CALLS_HUNG", Word::CallsHung),
            ("SECTORS_KEPT", Word::SectorsKept),
        ] {
            assert_eq!(place(name), Some(word as usize), "{name}");
        }
    }

    /// After a power cut, some of the sectors that a program wrote but never synced are lost, each of them completely.
    #[tokio::test]
    async fn a_power_cut_takes_a_part_of_what_was_not_synced() {
        use std::{io::Write, process::Stdio, time::Instant};
        const SECTORS: usize = 256;
        let dir = tempfile::tempdir().expect("a temporary directory");
        let place = dir.path().join("node");
        std::fs::create_dir(&place).expect("it can be made");
        let (file, board) = (place.join("file"), dir.path().join("board"));
        std::fs::write(&file, vec![b'a'; SECTORS * 512]).expect("it can be written");
        let library = compile(dir.path()).await.expect("there is a compiler");
        let program =
            run(&["sh", "-c", "readlink -f $(command -v dd)"]).await.expect("there is dd");
        let board_of = Board::make(&board, true).expect("it can be made");
        let names = environment((&library, Path::new(program.trim())), (&place, &board));
        let mut writer = std::process::Command::new("dd");
        writer.args(["bs=512", "conv=notrunc", &format!("of={}", file.display())]);
        writer.envs(names).stdin(Stdio::piped()).stderr(Stdio::null());
        let mut writer = writer.spawn().expect("it can be run");
        // The pipe stays open, so that the program waits for more input.
        let mut pipe = writer.stdin.take().expect("it is a pipe");
        pipe.write_all(&[b'b'; SECTORS * 512]).expect("it reads");
        let deadline = Instant::now() + std::time::Duration::from_secs(20);
        let all_written =
            || std::fs::read(&file).is_ok_and(|bytes| bytes.iter().all(|b| *b == b'b'));
        while !all_written() {
            assert!(Instant::now() < deadline, "it does not write");
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        board_of.set(Word::Seed, 6).expect("it can be written");
        board_of.set(Word::Cut, 1).expect("it can be written");
        let ended = writer.wait().expect("it ends");
        assert!(!ended.success());
        let bytes = std::fs::read(&file).expect("it is there");
        let sectors: Vec<&[u8]> = bytes.chunks(512).collect();
        let of = |byte: u8| sectors.iter().filter(|s| s.iter().all(|b| *b == byte)).count() as u64;
        assert_eq!(of(b'a') + of(b'b'), SECTORS as u64);
        assert_eq!(board_of.get(Word::SectorsLost).expect("it can be read"), of(b'a'));
        assert_eq!(board_of.get(Word::SectorsKept).expect("it can be read"), of(b'b'));
        assert!(of(b'a') > 0 && of(b'b') > 0, "{} lost, {} kept", of(b'a'), of(b'b'));
    }

    #[tokio::test]
    async fn writes_to_a_file_without_a_name_leave_no_descriptors() {
        let dir = tempfile::tempdir().unwrap();
        let library = compile(dir.path()).await.unwrap();
        let shell = std::fs::canonicalize("/bin/sh").unwrap();
        let board = dir.path().join("board");
        let _board = Board::make(&board, true).unwrap();
        let descriptors = |file: std::fs::File| {
            let mut writer = std::process::Command::new(&shell);
            writer.args(["-c", "echo a; echo b; set -- /proc/$$/fd/*; exit $#"]).stdout(file);
            writer.envs(environment((&library, &shell), (dir.path(), &board)));
            writer.status().unwrap().code().unwrap()
        };
        let named = descriptors(std::fs::File::create(dir.path().join("named")).unwrap());
        assert_eq!(descriptors(tempfile::tempfile_in(dir.path()).unwrap()), named - 2);
    }

    #[test]
    fn what_is_written_is_read_and_taken_back() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let board = Board::make(&dir.path().join("board"), true).expect("it can be made");
        board.set(Word::ClockUs, 5).expect("it can be written");
        board.set(Word::SyncsFailed, 7).expect("it can be written");
        board.calm().expect("it can be written");
        let word = |word| board.get(word).expect("it can be read");
        assert_eq!((word(Word::ClockUs), word(Word::SyncsFailed), word(Word::Undo)), (0, 7, 1));
    }
}
