//! Reads only some members of the JSON objects in a column.

use arrow::{array::ArrayRef, datatypes::Field};

use super::{Blocks, Place, RowSelection};
use crate::{Error, scan::ScanStats, store::file::segment_error};

/// Key in the metadata of a requested column. Its value lists the wanted keys, each followed by a zero byte.
const MEMBERS_KEY: &str = "hypertide.members";

/// Marks a requested column of JSON, so that a scan may leave out the members of its objects that have other keys.
pub fn with_wanted_members<'a>(
    mut column: Field,
    keys: impl IntoIterator<Item = &'a String>,
) -> Field {
    let list = keys.into_iter().flat_map(|key| [key, "\0"]).collect::<String>();
    column.metadata_mut().insert(MEMBERS_KEY.to_owned(), list);
    column
}

impl Blocks {
    /// Returns the remaining rows of a block with only the wanted members; `None` if it has to be decoded whole. Terms and deletes must never see the result.
    pub(super) fn decode_members(
        &mut self,
        place: &Place,
        position: usize,
        column: &Field,
        left: &RowSelection,
        stats: &mut ScanStats,
    ) -> Result<Option<ArrayRef>, Error> {
        let Some(keys) = column.metadata().get(MEMBERS_KEY).filter(|_| !place.is_looked_up) else {
            return Ok(None);
        };
        let extent =
            self.extent(&place.segment, place.segment.place(place.block, position), stats)?;
        let keys: Vec<_> = keys.split_terminator('\0').collect();
        let objects =
            place.segment.decode_members((place.block, position), &extent, &left.bits(), &keys);
        objects.map_err(|error| segment_error(self.chunk, error))
    }
}
