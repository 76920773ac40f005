//! Renames a segment, so that it can be copied to another file without decoding any values.
//!
//! Only the frames change, not their contents or positions. Every frame is verified, and an extent must consist of
//! exactly the blocks that the header lists, because the data may come from another node.

use std::collections::BTreeMap;

use super::{
    Place, Segment, SegmentError, SegmentKey,
    frame::{self, Address, Fault},
};

/// A segment that is being renamed.
#[derive(Debug)]
pub(crate) struct Reframe {
    segment: Segment,
    to: SegmentKey,
    /// For each extent, the location, column and number of its blocks, in order of their offsets.
    blocks: BTreeMap<usize, Vec<(Place, usize, usize)>>,
}

impl Reframe {
    /// Opens a header that was written under the name `from`.
    pub(crate) fn open(
        from: SegmentKey,
        to: SegmentKey,
        header: &[u8],
    ) -> Result<Self, SegmentError> {
        let segment = Segment::open(from, header)?;
        let mut blocks: BTreeMap<usize, Vec<(Place, usize, usize)>> = BTreeMap::new();
        for (place, column, block) in segment.header().frames() {
            blocks.entry(place.extent).or_default().push((place, column, block));
        }
        blocks.values_mut().for_each(|blocks| blocks.sort_unstable());
        Ok(Self { segment, to, blocks })
    }

    /// Returns the segment under its old name.
    pub(crate) fn segment(&self) -> &Segment {
        &self.segment
    }

    /// Encodes the header under the new name.
    pub(crate) fn header(&self) -> Result<Vec<u8>, SegmentError> {
        self.segment.header().to_bytes(self.to)
    }

    /// Encodes an extent under the new name.
    pub(crate) fn extent(&self, extent: usize, bytes: &[u8]) -> Result<Vec<u8>, SegmentError> {
        let blocks = self.blocks.get(&extent).map(Vec::as_slice).unwrap_or_default();
        rename_blocks(blocks, self.segment.key(), self.to, bytes).map_err(|fault| {
            let place = format!("extent {extent} of {} bytes", bytes.len());
            fault.at(self.segment.key(), place)
        })
    }
}

fn rename_blocks(
    blocks: &[(Place, usize, usize)],
    from: SegmentKey,
    to: SegmentKey,
    bytes: &[u8],
) -> Result<Vec<u8>, Fault> {
    let damaged = |what: &str| Fault::Damaged(what.to_owned());
    let mut out = Vec::with_capacity(bytes.len());
    for (place, column, block) in blocks {
        if place.offset != out.len() {
            return Err(damaged("the blocks of the extent are not contiguous"));
        }
        let frame = bytes.get(place.offset..).and_then(|rest| rest.get(..place.len));
        let frame = frame.ok_or_else(|| damaged("the extent ends early"))?;
        let old = Address::block(from, *column, *block);
        let (shape, body) = frame::unwrap(old, frame)?;
        frame::append(&mut out, Address::block(to, *column, *block), &shape, body);
    }
    if out.len() == bytes.len() {
        Ok(out)
    } else {
        Err(damaged("the extent has extra bytes at its end"))
    }
}

impl Segment {
    /// Verifies one of its extents that was written under another name, and encodes it under its own.
    pub(crate) fn adopt_extent(
        &self,
        from: SegmentKey,
        extent: usize,
        bytes: &[u8],
    ) -> Result<Vec<u8>, SegmentError> {
        let mut blocks =
            Vec::from_iter(self.header().frames().filter(|(place, ..)| place.extent == extent));
        blocks.sort_unstable();
        rename_blocks(&blocks, from, self.key(), bytes)
            .map_err(|fault| fault.at(from, format!("extent {extent}")))
    }

    /// Encodes the header with its frame, as it was when opened.
    pub(crate) fn header_bytes(&self) -> Result<Vec<u8>, SegmentError> {
        self.header().to_bytes(self.key())
    }
}
