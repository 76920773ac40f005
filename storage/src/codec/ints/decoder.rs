//! Decodes streams of integers. It unpacks one run at a time, so that the run stays in the L1 cache, and then sums, converts
//! and stores each value in one pass. Runs without a selected row are only summed, or skipped.

use std::{
    borrow::Cow,
    iter::{repeat_n, zip},
    ops::{BitOrAssign, Shl},
};

use super::{COLD, CONSTANT, PACKED, PLANES, REPEATS};
use crate::codec::{
    CodecError,
    bits::{self, SLACK_BYTES},
    bytes::Reader,
    cold,
    row_mask::{RUN, RowMask, RunMask},
    squeeze,
};

/// Reads a stream of `count` values. The caller must limit `count`.
pub(in crate::codec) fn decode(
    reader: &mut Reader<'_>,
    count: usize,
) -> Result<Vec<i64>, CodecError> {
    decode_as(reader, &RowMask::all(count), |value| value)
}

/// Like [`decode`], but returns only the selected values, and converts them.
pub(in crate::codec) fn decode_as<T: Copy>(
    reader: &mut Reader<'_>,
    mask: &RowMask,
    convert: impl Fn(i64) -> T,
) -> Result<Vec<T>, CodecError> {
    let Some(repeats) = decode_repeats(reader, mask.rows())? else {
        return decode_plain(reader, mask, convert);
    };
    let mut values = Vec::with_capacity(mask.rows());
    for (value, times) in repeats {
        values.resize(values.len() + times, convert(value));
    }
    Ok(mask.filter(values))
}

/// Reads a stream of `count` values that is stored as repeats, and returns each value with its number of repetitions. For other
/// layouts it returns `None` and reads nothing.
pub(in crate::codec) fn decode_repeats(
    reader: &mut Reader<'_>,
    count: usize,
) -> Result<Option<Vec<(i64, usize)>>, CodecError> {
    const OTHER_COUNT: CodecError =
        CodecError::Wrong("the number of repeated values does not match");
    if reader.rest().first() != Some(&REPEATS) {
        return Ok(None);
    }
    if reader.take(2)? != [REPEATS, 0] {
        return Err(CodecError::Wrong("repeated values have an order"));
    }
    let pairs = reader.u32()? as usize;
    if pairs > count {
        return Err(OTHER_COUNT);
    }
    let mut inner = || decode_plain(reader, &RowMask::all(pairs), |value| value);
    let mut left = count;
    let repeats = zip(inner()?, inner()?).map(|(value, less_one)| {
        let times = usize::try_from(less_one).ok().and_then(|times| times.checked_add(1));
        let times = times.filter(|times| *times <= left).ok_or(OTHER_COUNT)?;
        left -= times;
        Ok((value, times))
    });
    let repeats = repeats.collect::<Result<_, _>>()?;
    if left > 0 { Err(OTHER_COUNT) } else { Ok(Some(repeats)) }
}

/// Reads all layouts except for repeats, which contain streams of the others.
fn decode_plain<T: Copy>(
    reader: &mut Reader<'_>,
    mask: &RowMask,
    convert: impl Fn(i64) -> T,
) -> Result<Vec<T>, CodecError> {
    let layout = reader.u8()?;
    let mut sums = RunningSums::read(reader, mask, convert)?;
    match layout {
        CONSTANT => {
            let residual = reader.i64()?;
            mask.runs().for_each(|run| sums.add_run(repeat_n(residual, run.rows), run));
        }
        PACKED => decode_packed(reader, mask, &mut sums)?,
        PLANES => {
            let planes = Planes::read(reader, sums.order, mask.rows())?;
            // The processor combines four times as many numbers at once if they have 16 bits.
            match planes.bits * planes.bytes.len() <= u16::BITS as usize {
                true => planes.decode::<u16, _, _>(mask, &mut sums),
                false => planes.decode::<u64, _, _>(mask, &mut sums),
            }
        }
        COLD if sums.order == 0 => {
            let values = cold::decompress_integers(reader.sized()?, mask.rows())?;
            for (run, values) in zip(mask.runs(), values.chunks(RUN)) {
                sums.add_run(values.iter().copied(), run);
            }
        }
        id => return Err(CodecError::Unknown { what: "layout of integers", id }),
    }
    Ok(sums.values)
}

/// Sums up residuals, starting from the seeds, and collects the converted values of the selected rows.
struct RunningSums<T, F> {
    order: u8,
    value: i64,
    delta: i64,
    convert: F,
    values: Vec<T>,
    /// Final number of `values`.
    selected: usize,
}

impl<T: Copy, F: Fn(i64) -> T> RunningSums<T, F> {
    fn read(reader: &mut Reader<'_>, mask: &RowMask, convert: F) -> Result<Self, CodecError> {
        let order = reader.u8()?;
        let (value, delta) = match order {
            0 => (0, 0),
            1 => (reader.i64()?, 0),
            2 => (reader.i64()?, reader.i64()?),
            id => return Err(CodecError::Unknown { what: "order of integers", id }),
        };
        // A run is stored whole before it is filtered.
        let values = Vec::with_capacity(mask.rows().min(mask.selected() + RUN));
        Ok(Self { order, value, delta, convert, values, selected: mask.selected() })
    }

    /// Returns true if a selected row depends on the next run.
    fn needs(&self, run: RunMask) -> bool {
        !run.is_empty() || (self.order > 0 && self.values.len() < self.selected)
    }

    /// Adds the next run, which has one residual for each of its rows.
    #[inline]
    fn add_run(&mut self, residuals: impl Iterator<Item = i64>, run: RunMask) {
        if !self.needs(run) {
            return;
        }
        // Local sums let the compiler keep the loops in registers.
        let Self { mut value, mut delta, ref convert, ref mut values, .. } = *self;
        if self.order == 1 && run.is_empty() {
            self.value = residuals.fold(value, i64::wrapping_add);
            return;
        }
        match self.order {
            0 => values.extend(residuals.map(convert)),
            1 => values.extend(residuals.map(|residual| {
                value = value.wrapping_add(residual);
                convert(value)
            })),
            _ => values.extend(residuals.map(|residual| {
                delta = delta.wrapping_add(residual);
                value = value.wrapping_add(delta);
                convert(value)
            })),
        }
        run.filter_last(values);
        self.value = value;
        self.delta = delta;
    }
}

fn decode_packed<T: Copy>(
    reader: &mut Reader<'_>,
    mask: &RowMask,
    sums: &mut RunningSums<T, impl Fn(i64) -> T>,
) -> Result<(), CodecError> {
    let least = reader.i64()?;
    let widths = reader.take(mask.rows().div_ceil(RUN))?;
    let mut bases = Vec::with_capacity(widths.len());
    for _ in widths {
        bases.push(least.wrapping_add_unsigned(reader.varint_u64()?));
    }
    let mut numbers = [0u64; RUN];
    for (run, (width, base)) in zip(mask.runs(), zip(widths, bases)) {
        let width = u32::from(*width);
        if sums.needs(run) {
            let (numbers, _) = numbers.split_at_mut(run.rows);
            bits::unpack(reader.rest(), width, numbers)?;
            sums.add_run(numbers.iter().map(|number| base.wrapping_add_unsigned(*number)), run);
        }
        reader.take(bits::packed_bytes(run.rows, width))?;
    }
    reader.take(SLACK_BYTES).map(drop)
}

/// The decompressed planes of a stream.
struct Planes<'a> {
    /// Bits of each number in a plane: 4 or 8.
    bits: usize,
    /// The value from which the numbers count; `None` if they are zigzag-encoded residuals.
    base: Option<i64>,
    /// The planes, lowest first. Each has the bits of all numbers.
    bytes: Vec<Cow<'a, [u8]>>,
}

impl<'a> Planes<'a> {
    fn read(reader: &mut Reader<'a>, order: u8, count: usize) -> Result<Self, CodecError> {
        let bits = usize::from(reader.u8()?);
        let base = if order == 0 { Some(reader.i64()?) } else { None };
        let planes = usize::from(reader.u8()?);
        if !matches!(bits, 4 | 8) || planes == 0 || planes * bits > u64::BITS as usize {
            return Err(CodecError::Wrong("a number of planes is out of range"));
        }
        let bytes = (0..planes).map(|_| read_plane(reader, (count * bits).div_ceil(8)));
        Ok(Self { bits, base, bytes: bytes.collect::<Result<_, _>>()? })
    }

    /// Combines the planes to numbers of type `N`, which must have room for all of them, and stores the values.
    fn decode<N: PlaneNumber, T: Copy, F: Fn(i64) -> T>(
        &self,
        mask: &RowMask,
        sums: &mut RunningSums<T, F>,
    ) {
        for (at, run) in mask.runs().enumerate() {
            if !sums.needs(run) {
                continue;
            }
            if size_of::<N>() == size_of::<u64>()
                && let Some(number) = self.only_number(at)
            {
                let residual =
                    self.base.map_or(number.unzigzag(), |base| base.wrapping_add_unsigned(number));
                sums.add_run(repeat_n(residual, run.rows), run);
                continue;
            }
            let numbers: [N; RUN] = self.numbers_of_run(at);
            if let Some(base) = self.base {
                let value = |number: &N| base.wrapping_add_unsigned((*number).into());
                sums.add_run(numbers.split_at(run.rows).0.iter().map(value), run);
            } else {
                let residuals = numbers.map(N::unzigzag);
                sums.add_run(residuals.split_at(run.rows).0.iter().map(|&one| one.into()), run);
            }
        }
    }

    /// Returns the number that fills a whole run, as the step of regular times does between the starts of two series.
    fn only_number(&self, run: usize) -> Option<u64> {
        let length = RUN * self.bits / 8;
        zip((0..).step_by(self.bits), &self.bytes).try_fold(
            0,
            |number, (shift, plane): (u32, _)| {
                let bytes = plane.get(run * length..(run + 1) * length)?;
                let (first, later) = bytes.split_first()?;
                let digit = first >> (8 - self.bits);
                let is_uniform =
                    (self.bits == 8 || digit == first & 0xf) && bytes.starts_with(later);
                is_uniform.then(|| number | (u64::from(digit) << shift))
            },
        )
    }

    fn numbers_of_run<N: PlaneNumber>(&self, run: usize) -> [N; RUN] {
        let mut numbers = [N::from(0); RUN];
        let planes = self.bytes.iter().map(|plane| plane.split_at(run * RUN * self.bits / 8).1);
        let planes = zip((0..).step_by(self.bits), planes);
        if self.bits == 8 {
            for (shift, bytes) in planes {
                zip(&mut numbers, bytes).for_each(|(to, byte)| *to |= N::from(*byte) << shift);
            }
            return numbers;
        }
        // Two neighbors share a byte. Keeping them apart until the end lets the compiler vectorize the loops.
        let [mut even, mut odd] = [[N::from(0); RUN / 2]; 2];
        for (shift, bytes) in planes {
            for ((even, odd), byte) in zip(zip(&mut even, &mut odd), bytes) {
                *even |= N::from(byte & 0xf) << shift;
                *odd |= N::from(byte >> 4) << shift;
            }
        }
        zip(numbers.as_chunks_mut().0, zip(even, odd)).for_each(|(to, pair)| *to = pair.into());
        numbers
    }
}

fn read_plane<'a>(
    reader: &mut Reader<'a>,
    plane_bytes: usize,
) -> Result<Cow<'a, [u8]>, CodecError> {
    let squeezed = reader.u8()?;
    let stored = reader.sized()?;
    match squeezed {
        0 if stored.len() == plane_bytes => Ok(Cow::Borrowed(stored)),
        0 => Err(CodecError::Wrong("a plane does not have the expected size")),
        1 => squeeze::decompress(stored, plane_bytes).map(Cow::Owned),
        id => Err(CodecError::Unknown { what: "compression of a plane", id }),
    }
}

/// An unsigned integer in which planes are combined.
trait PlaneNumber: Copy + From<u8> + Into<u64> + Shl<usize, Output = Self> + BitOrAssign {
    type Signed: Copy + Into<i64>;

    fn unzigzag(self) -> Self::Signed;
}

impl PlaneNumber for u16 {
    type Signed = i16;

    fn unzigzag(self) -> i16 {
        (self >> 1).cast_signed() ^ -((self & 1).cast_signed())
    }
}

impl PlaneNumber for u64 {
    type Signed = i64;

    fn unzigzag(self) -> i64 {
        (self >> 1).cast_signed() ^ -((self & 1).cast_signed())
    }
}
