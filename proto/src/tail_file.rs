//! The format of a tail file: the latest small changes of a database, until one of its transactions takes them in.
//!
//! A transaction of redb writes many scattered pages. A record of a tail file overwrites one page, or a few adjacent ones, of
//! a file that never grows. Each sector of a record has this form, with little-endian numbers:
//!
//! ```text
//! offset  0          8            16           18             20
//!         | xxh3-64  | generation | first page | record bytes | 492 bytes of the record, or zeros
//! ```
//!
//! - The database stores the current generation, and raises it when it takes the records in. That empties the file.
//! - A record starts a new page, and is synced before the next one is written. So only the last one can be torn.
//! - A disk writes a sector completely or not at all. A torn record thus has an intact sector of an earlier generation, which
//!   tells it from one that was corrupted after its acknowledgement.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Size of a tail file.
pub const FILE_BYTES: usize = PAGES * PAGE_BYTES;
/// Size of the largest record. Beyond it, writing the bytes twice costs more than it saves.
pub const RECORD_BYTES_MAX: usize = 8 * PAGE_SECTORS * BODY_BYTES;

const PAGES: usize = 256;
const PAGE_SECTORS: usize = 8;
const PAGE_BYTES: usize = PAGE_SECTORS * SECTOR_BYTES;
const SECTOR_BYTES: usize = 512;
const CHECKSUM_BYTES: usize = 8;
const BODY_BYTES: usize = SECTOR_BYTES - 20;

const _: () = assert!(RECORD_BYTES_MAX <= u16::MAX as usize);

/// The place of the next record.
#[derive(Clone, Copy, Debug)]
pub struct TailCursor {
    generation: u64,
    page: usize,
}

/// A tail file that may have lost acknowledged records.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("page {0} is missing, corrupt or newer than its database")]
pub struct TailDamage(usize);

impl TailCursor {
    /// Returns a cursor that takes no record, for a file that was just read: a torn record may follow its last one.
    #[must_use]
    pub const fn exhausted(generation: u64) -> Self {
        Self { generation, page: PAGES }
    }

    /// Returns the start of the next generation, which the database must store before a record is written.
    #[must_use]
    pub const fn next_generation(self) -> Self {
        Self { generation: self.generation + 1, page: 0 }
    }

    /// Returns the generation.
    #[must_use]
    pub const fn generation(self) -> u64 {
        self.generation
    }

    /// Returns the offset and the bytes to write for a record, and advances. `None` if the record does not fit.
    pub fn place_record(&mut self, record: &[u8]) -> Option<(u64, Vec<u8>)> {
        let pages = pages_for(record.len());
        if record.len() > RECORD_BYTES_MAX || self.page + pages > PAGES {
            return None;
        }
        let mut bytes = Vec::with_capacity(pages * PAGE_BYTES);
        let mut bodies = record.chunks(BODY_BYTES);
        let mut sector = Vec::with_capacity(SECTOR_BYTES);
        for position in (self.page * PAGE_SECTORS..).take(pages * PAGE_SECTORS) {
            sector.clear();
            sector.extend_from_slice(&self.generation.to_le_bytes());
            sector.extend_from_slice(&(self.page as u16).to_le_bytes());
            sector.extend_from_slice(&(record.len() as u16).to_le_bytes());
            let body = bodies.next().unwrap_or(&[]);
            sector.extend_from_slice(body);
            sector.extend_from_slice([0; BODY_BYTES].split_at(body.len()).1);
            bytes.extend_from_slice(&xxh3_64_with_seed(&sector, position as u64).to_le_bytes());
            bytes.extend_from_slice(&sector);
        }
        let offset = self.page * PAGE_BYTES;
        self.page += pages;
        Some((offset as u64, bytes))
    }
}

/// Returns the pages of a new file with their offsets. They have generation 0, which no database stores.
///
/// Write them one by one: after one large write, the page cache handles them in large units.
pub fn blank_pages() -> impl Iterator<Item = (u64, Vec<u8>)> {
    let mut cursor = TailCursor { generation: 0, page: 0 };
    std::iter::from_fn(move || cursor.place_record(&[]))
}

/// Returns the records of a generation in their order, without a torn last one.
pub fn read_records(file: &[u8], generation: u64) -> Result<Vec<Vec<u8>>, TailDamage> {
    if file.len() != FILE_BYTES {
        return Err(TailDamage(file.len() / PAGE_BYTES));
    }
    let sectors: Vec<_> = file.chunks(SECTOR_BYTES).zip(0..).map(IntactSector::read).collect();
    let mut records = Vec::new();
    let mut page = 0;
    while page < PAGES
        && let Some(record) = read_record(&sectors, generation, page)?
    {
        page += pages_for(record.len());
        records.push(record);
    }
    let is_beyond =
        |sector: &IntactSector| (sector.generation, sector.first_page) > (generation, page);
    if sectors.iter().flatten().any(is_beyond) { Err(TailDamage(page)) } else { Ok(records) }
}

/// Reads the record that starts at a page; `None` if its write never completed.
fn read_record(
    sectors: &[Option<IntactSector>],
    generation: u64,
    page: usize,
) -> Result<Option<Vec<u8>>, TailDamage> {
    let sectors_of = |pages| sectors.iter().skip(page * PAGE_SECTORS).take(pages * PAGE_SECTORS);
    let length = sectors_of(1).flatten().next().ok_or(TailDamage(page))?.record_bytes;
    if sectors_of(pages_for(length)).flatten().any(|sector| sector.generation != generation) {
        return Ok(None);
    }
    let mut record = Vec::new();
    for sector in sectors_of(pages_for(length)).take(length.div_ceil(BODY_BYTES)) {
        record.extend_from_slice(sector.as_ref().ok_or(TailDamage(page))?.body);
    }
    record.truncate(length);
    Ok(Some(record))
}

fn pages_for(record_bytes: usize) -> usize {
    record_bytes.div_ceil(PAGE_SECTORS * BODY_BYTES).max(1)
}

/// A sector whose checksum fits its content and its position.
struct IntactSector<'a> {
    generation: u64,
    first_page: usize,
    record_bytes: usize,
    body: &'a [u8],
}

impl<'a> IntactSector<'a> {
    fn read((bytes, position): (&'a [u8], u64)) -> Option<Self> {
        let (checksum, covered) = bytes.split_first_chunk::<CHECKSUM_BYTES>()?;
        let (generation, rest) = covered.split_first_chunk()?;
        let (first_page, rest) = rest.split_first_chunk()?;
        let (record_bytes, body) = rest.split_first_chunk()?;
        (u64::from_le_bytes(*checksum) == xxh3_64_with_seed(covered, position)).then(|| Self {
            generation: u64::from_le_bytes(*generation),
            first_page: u16::from_le_bytes(*first_page).into(),
            record_bytes: u16::from_le_bytes(*record_bytes).into(),
            body,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blank() -> Vec<u8> {
        blank_pages().flat_map(|(_, page)| page).collect()
    }

    fn written(mut file: Vec<u8>, generation: u64, records: &[Vec<u8>]) -> Vec<u8> {
        let mut cursor = TailCursor { generation, page: 0 };
        for record in records {
            let (offset, bytes) = cursor.place_record(record).unwrap();
            file[offset as usize..][..bytes.len()].copy_from_slice(&bytes);
        }
        file
    }

    /// Returns records of one, one and two pages.
    fn records() -> Vec<Vec<u8>> {
        vec![vec![], vec![1; 600], vec![2; 5_000]]
    }

    #[test]
    fn a_generation_holds_records_until_the_file_is_full() {
        let all = vec![vec![7; RECORD_BYTES_MAX]; PAGES / 8];
        let full = written(blank(), 1, &all);
        assert_eq!(read_records(&full, 1), Ok(all));
        assert_eq!(read_records(&full, 2), Ok(vec![]));
        let reused = written(full, 2, &records());
        assert_eq!(read_records(&reused, 2), Ok(records()));
        assert!(read_records(&reused, 1).is_err(), "the database is older");
        assert!(read_records(&reused[..FILE_BYTES - 1], 2).is_err());
        let mut cursor = TailCursor::exhausted(1);
        assert!(cursor.place_record(&[]).is_none());
        assert!(cursor.next_generation().place_record(&[0; RECORD_BYTES_MAX + 1]).is_none());
    }

    #[test]
    fn only_the_last_record_may_be_torn() {
        let before = written(blank(), 1, &[vec![9; 20_000]]);
        let after = written(before.clone(), 2, &records());
        for sector in 0..4 * PAGE_SECTORS {
            let mut torn = after.clone();
            let lost = sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES;
            torn[lost.clone()].copy_from_slice(&before[lost]);
            let expected = (sector >= 2 * PAGE_SECTORS).then(|| records()[..2].to_vec());
            assert_eq!(read_records(&torn, 2).ok(), expected, "sector {sector}");
        }
    }

    #[test]
    fn corruption_never_passes_for_a_torn_record() {
        let file = written(blank(), 1, &records());
        for sector in 0..5 * PAGE_SECTORS {
            let mut wrong = file.clone();
            wrong[sector * SECTOR_BYTES + sector] ^= 1;
            let holds_record = matches!(sector, 8..10 | 16..27);
            assert_eq!(read_records(&wrong, 1).ok(), (!holds_record).then(records), "{sector}");
        }
        for page in 0..4 {
            let mut wrong = file.clone();
            wrong[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
            assert!(read_records(&wrong, 1).is_err(), "page {page}");
        }
    }

    #[test]
    fn the_bytes_of_a_sector_are_frozen() {
        let (offset, page) = TailCursor { generation: 5, page: 3 }.place_record(b"ab").unwrap();
        assert_eq!((offset, page.len()), (12_288, 4_096));
        assert_eq!(page[..8], xxh3_64_with_seed(&page[8..512], 24).to_le_bytes());
        assert_eq!(page[8..23], *b"\x05\0\0\0\0\0\0\0\x03\0\x02\0ab\0");
    }
}
