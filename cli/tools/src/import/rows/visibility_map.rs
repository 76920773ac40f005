//! Proof that a vacuumed heap has not changed, from its visibility map alone: 8 KiB for each 255 MiB of rows.
//!
//! Every write clears the bit of its page, and setting a bit again gives the map's page a new LSN. If all bits are set at two
//! moments, with the same LSNs, no page has changed in between. A set bit also means that all open snapshots see the same rows in
//! that page, which index-only scans rely on. The map must therefore be read while the snapshot is open.
//!
//! Only the extension `pageinspect` shows the map's LSNs, and only to a superuser.

use tokio_postgres::{Client, Error};

const PAGE_HEADER_BYTES: usize = 24;
/// The header starts with the LSN.
const LSN_BYTES: usize = 8;
/// A byte of the map has two bits for each of four pages; the lower one means all-visible.
const ALL_VISIBLE_MASKS: [u8; 4] = [0x01, 0x04, 0x10, 0x40];

/// Returns a text that names the content of a heap; `None` unless all its pages are all-visible.
/// The query returns the heap's file, its number of pages, and the pages of its map.
pub(super) async fn read_map_state(source: &Client, query: &str) -> Result<Option<String>, Error> {
    let row = source.query_one(query, &[]).await?;
    let file: u32 = row.try_get(0)?;
    let heap_pages: u32 = row.try_get(1)?;
    let map: Vec<&[u8]> = row.try_get(2)?;
    let lsns: Vec<&u8> = map.iter().flat_map(|page| page.iter().take(LSN_BYTES)).collect();
    let is_vacuumed = count_leading_visible(&map) >= heap_pages as usize;
    Ok(is_vacuumed.then(|| format!("{file} {heap_pages} {lsns:?}")))
}

/// Counts the heap's pages before the first one that is not all-visible.
fn count_leading_visible(map: &[&[u8]]) -> usize {
    map.iter()
        .flat_map(|page| page.iter().skip(PAGE_HEADER_BYTES))
        .flat_map(|byte| ALL_VISIBLE_MASKS.map(|mask| byte & mask))
        .take_while(|bit| *bit != 0)
        .count()
}
