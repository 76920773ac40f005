//! Checksum of rows in the text format of COPY, whatever their order.

use xxhash_rust::xxh3::xxh3_64;

/// The number of rows and the sum of their hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RowChecksum {
    pub(super) rows: u64,
    pub(super) hash_sum: u64,
}

impl RowChecksum {
    /// Adds whole lines.
    pub(super) fn add_lines(&mut self, mut text: &[u8]) {
        while let Some(end) = memchr::memchr(b'\n', text) {
            let (line, rest) = text.split_at(end + 1);
            *self += Self { rows: 1, hash_sum: xxh3_64(line) };
            text = rest;
        }
    }
}

impl std::ops::AddAssign for RowChecksum {
    fn add_assign(&mut self, other: Self) {
        self.rows += other.rows;
        self.hash_sum = self.hash_sum.wrapping_add(other.hash_sum);
    }
}

impl std::fmt::Display for RowChecksum {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}, checksum {:016x}",
            hypertide_client::format::count(self.rows, "row"),
            self.hash_sum
        )
    }
}
