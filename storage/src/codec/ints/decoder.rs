//! Decodes streams of integers. It unpacks one run at a time, so that the run stays in the L1 cache, and then sums, converts
//! and stores each value in one pass.

use std::{
    borrow::Cow,
    iter::{repeat, zip},
    ops::{BitOrAssign, Shl},
};

use super::{COLD, CONSTANT, PACKED, PLANES, REPEATS, RUN};
use crate::codec::{
    CodecError,
    bits::{self, SLACK_BYTES},
    bytes::Reader,
    cold, squeeze,
};

/// Reads a stream of `count` values. The caller must limit `count`.
pub(crate) fn decode(reader: &mut Reader<'_>, count: usize) -> Result<Vec<i64>, CodecError> {
    decode_as(reader, count, |value| value)
}

/// Like [`decode`], but converts each value.
pub(crate) fn decode_as<T: Copy + Default>(
    reader: &mut Reader<'_>,
    count: usize,
    convert: impl Fn(i64) -> T,
) -> Result<Vec<T>, CodecError> {
    let Some(repeats) = decode_repeats(reader, count)? else {
        return decode_plain(reader, count, convert);
    };
    let mut values = Vec::with_capacity(count);
    for (value, times) in repeats {
        values.resize(values.len() + times, convert(value));
    }
    Ok(values)
}

/// Reads a stream of `count` values that is stored as repeats, and returns each value with its number of repetitions. For other
/// layouts it returns `None` and reads nothing.
pub(crate) fn decode_repeats(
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
    let runs = reader.u32()? as usize;
    if runs > count {
        return Err(OTHER_COUNT);
    }
    let mut inner = || decode_plain(reader, runs, |value| value);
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
fn decode_plain<T: Copy + Default>(
    reader: &mut Reader<'_>,
    count: usize,
    convert: impl Fn(i64) -> T,
) -> Result<Vec<T>, CodecError> {
    let layout = reader.u8()?;
    let mut sums = RunningSums::read(reader, convert)?;
    let mut values = vec![T::default(); count];
    match layout {
        CONSTANT => sums.store(repeat(reader.i64()?), &mut values),
        PACKED => decode_packed(reader, &mut sums, &mut values)?,
        PLANES => {
            let planes = Planes::read(reader, sums.order, count)?;
            // The processor combines four times as many numbers at once if they have 16 bits.
            match planes.bits * planes.bytes.len() <= u16::BITS as usize {
                true => planes.decode::<u16, _, _>(&mut sums, &mut values),
                false => planes.decode::<u64, _, _>(&mut sums, &mut values),
            }
        }
        COLD if sums.order == 0 => {
            sums.store(cold::decompress_integers(reader.sized()?, count)?, &mut values);
        }
        id => return Err(CodecError::Unknown { what: "layout of integers", id }),
    }
    Ok(values)
}

/// Sums up residuals, starting from the seeds, and converts the results.
struct RunningSums<F> {
    order: u8,
    value: i64,
    delta: i64,
    convert: F,
}

impl<T, F: Fn(i64) -> T> RunningSums<F> {
    fn read(reader: &mut Reader<'_>, convert: F) -> Result<Self, CodecError> {
        let order = reader.u8()?;
        let (value, delta) = match order {
            0 => (0, 0),
            1 => (reader.i64()?, 0),
            2 => (reader.i64()?, reader.i64()?),
            id => return Err(CodecError::Unknown { what: "order of integers", id }),
        };
        Ok(Self { order, value, delta, convert })
    }

    /// Fills `out` with the values that the next residuals represent.
    #[inline]
    fn store(&mut self, residuals: impl IntoIterator<Item = i64>, out: &mut [T]) {
        // Local sums let the compiler keep the loops in registers.
        let Self { mut value, mut delta, ref convert, order } = *self;
        let pairs = zip(out, residuals);
        match order {
            0 => pairs.for_each(|(slot, residual)| *slot = convert(residual)),
            1 => {
                for (slot, residual) in pairs {
                    value = value.wrapping_add(residual);
                    *slot = convert(value);
                }
            }
            _ => {
                for (slot, residual) in pairs {
                    delta = delta.wrapping_add(residual);
                    value = value.wrapping_add(delta);
                    *slot = convert(value);
                }
            }
        }
        self.value = value;
        self.delta = delta;
    }
}

fn decode_packed<T>(
    reader: &mut Reader<'_>,
    sums: &mut RunningSums<impl Fn(i64) -> T>,
    out: &mut [T],
) -> Result<(), CodecError> {
    let least = reader.i64()?;
    let widths = reader.take(out.len().div_ceil(RUN))?;
    let mut bases = Vec::with_capacity(widths.len());
    for _ in widths {
        bases.push(least.wrapping_add_unsigned(reader.varint_u64()?));
    }
    let mut numbers = [0u64; RUN];
    for (run, (width, base)) in zip(out.chunks_mut(RUN), zip(widths, bases)) {
        let width = u32::from(*width);
        let (numbers, _) = numbers.split_at_mut(run.len());
        bits::unpack(reader.rest(), width, numbers)?;
        reader.take(bits::packed_bytes(numbers.len(), width))?;
        sums.store(numbers.iter().map(|number| base.wrapping_add_unsigned(*number)), run);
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
    fn decode<N: PlaneNumber, T, F: Fn(i64) -> T>(&self, sums: &mut RunningSums<F>, out: &mut [T]) {
        for (at, run) in out.chunks_mut(RUN).enumerate() {
            let numbers: [N; RUN] = self.numbers_of_run(at);
            match self.base {
                Some(base) => {
                    let value = |number: &N| base.wrapping_add_unsigned((*number).into());
                    sums.store(numbers.iter().map(value), run);
                }
                None => sums.store(numbers.map(N::unzigzag).iter().map(|&r| r.into()), run),
            }
        }
    }

    fn numbers_of_run<N: PlaneNumber>(&self, run: usize) -> [N; RUN] {
        let mut numbers = [N::from(0); RUN];
        for (at, plane) in self.bytes.iter().enumerate() {
            let (_, bytes) = plane.split_at(run * RUN * self.bits / 8);
            let shift = at * self.bits;
            if self.bits == 8 {
                zip(&mut numbers, bytes).for_each(|(to, byte)| *to |= N::from(*byte) << shift);
                continue;
            }
            for ([one, other], byte) in zip(numbers.as_chunks_mut().0, bytes) {
                *one |= N::from(byte & 0xf) << shift;
                *other |= N::from(byte >> 4) << shift;
            }
        }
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
