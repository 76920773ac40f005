//! UUIDs in their usual text, stored as the integer streams of their upper and their lower halves.

use uuid::{Uuid, fmt::Hyphenated};

use super::WantedRows;
use crate::codec::{
    CodecError, Reader, ints,
    row_mask::RowMask,
    strings::{Decoded, Strings},
};

/// Appends the encoded strings; `None` unless all are UUIDs in lower case with hyphens.
pub(in crate::codec) fn put(strings: &Strings<'_>, out: &mut Vec<u8>) -> Option<()> {
    let halves = strings.iter().flatten().map(|text| {
        let is_usual = text.len() == Hyphenated::LENGTH && !text.iter().any(u8::is_ascii_uppercase);
        let (upper, lower) = Uuid::try_parse_ascii(is_usual.then_some(text)?).ok()?.as_u64_pair();
        Some((upper.cast_signed(), lower.cast_signed()))
    });
    let (upper, lower): (Vec<_>, Vec<_>) = halves.collect::<Option<_>>()?;
    ints::encode(&upper, out);
    ints::encode(&lower, out);
    Some(())
}

#[expect(clippy::indexing_slicing, reason = "both streams have a value for each string")]
pub(in crate::codec) fn decode(
    reader: &mut Reader<'_>,
    rows: &WantedRows,
) -> Result<Decoded, CodecError> {
    let mask = RowMask::of(&rows.selected);
    let mut halves = || ints::decode_as(reader, &mask, |half| half);
    let (upper, lower) = (halves()?, halves()?);
    rows.restore(|at, out| {
        let quarters = [upper[at] >> 32, upper[at], lower[at] >> 32, lower[at]];
        let [first, second, third, fourth] = quarters.map(|bits| hex_digits(bits as u32));
        let mut text = [b'-'; Hyphenated::LENGTH];
        text[..8].copy_from_slice(&first);
        text[9..13].copy_from_slice(&second[..4]);
        text[14..18].copy_from_slice(&second[4..]);
        text[19..23].copy_from_slice(&third[..4]);
        text[24..28].copy_from_slice(&third[4..]);
        text[28..].copy_from_slice(&fourth);
        out.extend_from_slice(&text);
    })
}

/// Spreads the digits over the bytes of one word, and converts them all at once.
#[inline]
fn hex_digits(bits: u32) -> [u8; 8] {
    const EACH_BYTE: u64 = u64::MAX / 0xff;
    let steps = [(16, 0x0000_ffff_0000_ffff), (8, 0x00ff_00ff_00ff_00ff), (4, 0x0f * EACH_BYTE)];
    let digits =
        steps.into_iter().fold(u64::from(bits), |own, (shift, mask)| (own | own << shift) & mask);
    let letters = (digits + 6 * EACH_BYTE) >> 4 & EACH_BYTE;
    (digits + u64::from(b'0') * EACH_BYTE + u64::from(b'a' - b'9' - 1) * letters).to_be_bytes()
}
