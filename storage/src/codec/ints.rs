//! Encodes streams of 64-bit integers: constant, repeated, bit-packed, in bit planes, or compressed by pco; of the
//! values themselves, their deltas, or deltas of deltas.
//!
//! A stream contains its own length, so that other encodings can hold several streams:
//!
//! ```text
//! layout u8 | order u8 | seeds: order x i64 | body
//!
//! constant  residual i64
//! packed    base i64 | width u8 per run | varint (base of the run - base) per run | packed numbers | slack
//! planes    bits u8 | base i64 if order is 0 | planes u8 | each, lowest first: compressed u8 | bytes varint | bytes
//! repeats   count u32 | values, as a stream | repetitions minus one, as a stream; both without repeats. Order 0
//! cold      bytes varint | output of pco for the values. Order 0
//! ```
//!
//! The *order* is the number of times that neighbors were subtracted; *residuals* are the results. All arithmetic
//! wraps, so that every i64 round-trips. Each run of [`RUN`] residuals has its own base and width: an outlier, such as
//! the step from one series to the next, widens only one run.
//!
//! A plane holds four or eight bits of each number. The numbers are distances from the base in order 0, and
//! zigzag-encoded residuals in higher orders. With four bits, two neighbors share a byte, which zstd codes as one
//! symbol. For residuals of a few bits this comes closer to their entropy than one symbol each, and needs half as many
//! symbols. Each plane is compressed separately, or stored as it is if it is noise.
//!
//! `docs/internals/benchmarks.md` compares the sizes and speeds of the layouts.

mod decoder;

pub(super) use self::decoder::{decode, decode_as, decode_repeats};
use super::{
    bits::{self, SLACK_BYTES},
    bytes::{put_sized, put_varint},
    cold,
    row_mask::RUN,
    squeeze,
};

/// The highest order.
const ORDER_MAX: usize = 2;
/// Minimum average length of runs of equal values for [`put_repeats`].
const REPEATS_MIN: usize = 6;

const CONSTANT: u8 = 0;
const PACKED: u8 = 1;
const PLANES: u8 = 2;
const REPEATS: u8 = 3;
const COLD: u8 = 4;

// Each run of packed numbers ends at a full word.
const _: () = assert!(RUN.is_multiple_of(64));

/// Layout of residuals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Bit-packed: the fastest to decode.
    Packed,
    /// In planes of four bits, each compressed.
    Nibbles,
    /// In planes of bytes, each compressed: for the bits of floats, whose lower bytes are noise.
    Bytes,
}

impl Layout {
    /// Returns the number of bits per number in a plane.
    const fn plane_bits(self) -> u32 {
        match self {
            Self::Packed | Self::Nibbles => 4,
            Self::Bytes => 8,
        }
    }
}

/// Base and width of a run of residuals.
#[derive(Clone, Copy, Debug)]
struct Run {
    base: i64,
    width: u32,
}

impl Run {
    fn of(residuals: &[i64]) -> Self {
        let (least, greatest) = residuals
            .iter()
            .fold((i64::MAX, i64::MIN), |(low, high), value| (low.min(*value), high.max(*value)));
        let span = greatest.wrapping_sub(least).cast_unsigned();
        Self { base: least, width: bits::width_of(span) }
    }
}

/// Residuals of one order, ready to be encoded.
#[derive(Debug)]
pub(crate) struct Plan {
    order: usize,
    seeds: Vec<i64>,
    residuals: Vec<i64>,
    runs: Vec<Run>,
    /// The least base of all runs.
    least: i64,
}

impl Plan {
    fn new(values: &[i64], order: usize) -> Self {
        let residuals = residuals_of(values, order);
        let seeds = seeds_of(values, order, residuals.first().copied().unwrap_or(0));
        let runs: Vec<Run> = residuals.chunks(RUN).map(Run::of).collect();
        let least = runs.iter().map(|run| run.base).min().unwrap_or(0);
        Self { order, seeds, residuals, runs, least }
    }

    /// Creates a plan for the values themselves, whose bytes may repeat where differences do not.
    pub(crate) fn of_values(values: &[i64]) -> Self {
        Self::new(values, 0)
    }

    /// Creates the plan with the smallest packed size. If sizes are equal, the lowest order wins, because it decodes
    /// fastest.
    pub(crate) fn best(values: &[i64]) -> Self {
        let mut best = Self::new(values, 0);
        for order in 1..=ORDER_MAX.min(values.len().saturating_sub(1)) {
            if best.constant().is_some() {
                break;
            }
            let next = Self::new(values, order);
            // If one subtraction does not help, a second one hardly does.
            if next.cost() >= best.cost() {
                break;
            }
            best = next;
        }
        best
    }

    /// Returns the number of times that neighbors were subtracted.
    pub(crate) const fn order(&self) -> usize {
        self.order
    }

    /// Returns the common residual if all are equal.
    fn constant(&self) -> Option<i64> {
        let same = |run: &Run| run.width == 0 && run.base == self.least;
        self.runs.iter().all(same).then_some(self.least)
    }

    /// Returns the distance of a run's base from the least base.
    const fn offset(&self, run: &Run) -> u64 {
        run.base.wrapping_sub(self.least).cast_unsigned()
    }

    /// Estimates the packed size in bits.
    fn cost(&self) -> usize {
        let offset_bits = |run: &Run| (u64::BITS - self.offset(run).leading_zeros()) as usize;
        let run_bits = |run: &Run| RUN * run.width as usize + offset_bits(run);
        self.runs.iter().map(run_bits).sum::<usize>() + self.seeds.len() * 64
    }

    /// Appends the stream. Equal residuals are stored as a constant in every layout.
    pub(crate) fn put(&self, layout: Layout, out: &mut Vec<u8>) {
        match (self.constant(), layout) {
            (Some(residual), _) => {
                self.put_head(CONSTANT, out);
                out.extend_from_slice(&residual.to_le_bytes());
            }
            (None, Layout::Packed) => self.put_packed(out),
            (None, Layout::Nibbles | Layout::Bytes) => self.put_planes(layout, out),
        }
    }

    fn put_head(&self, layout: u8, out: &mut Vec<u8>) {
        out.extend_from_slice(&[layout, self.order as u8]);
        self.seeds.iter().for_each(|seed| out.extend_from_slice(&seed.to_le_bytes()));
    }

    fn put_packed(&self, out: &mut Vec<u8>) {
        self.put_head(PACKED, out);
        out.extend_from_slice(&self.least.to_le_bytes());
        out.extend(self.runs.iter().map(|run| run.width as u8));
        self.runs.iter().for_each(|run| put_varint(out, self.offset(run).into()));
        for (run, residuals) in self.runs.iter().zip(self.residuals.chunks(RUN)) {
            let above = |residual: &i64| residual.wrapping_sub(run.base).cast_unsigned();
            bits::pack(residuals.iter().map(above), run.width, out);
        }
        out.extend_from_slice(&[0; SLACK_BYTES]);
    }

    fn put_planes(&self, layout: Layout, out: &mut Vec<u8>) {
        self.put_head(PLANES, out);
        let bits = layout.plane_bits();
        out.push(bits as u8);
        let numbers: Vec<u64> = if self.order == 0 {
            out.extend_from_slice(&self.least.to_le_bytes());
            let above = |value: &i64| value.wrapping_sub(self.least).cast_unsigned();
            self.residuals.iter().map(above).collect()
        } else {
            self.residuals.iter().map(|residual| zigzag(*residual)).collect()
        };
        let all = numbers.iter().fold(0, |all, number| all | number);
        let planes = (u64::BITS - all.leading_zeros()).div_ceil(bits).max(1);
        out.push(planes as u8);
        for plane in 0..planes {
            let plane = match bits {
                4 => nibbles_of(&numbers, 4 * plane),
                _ => numbers.iter().map(|number| (number >> (8 * plane)) as u8).collect(),
            };
            let squeezed = squeeze::squeeze_plane(&plane);
            out.push(squeezed.is_some().into());
            put_sized(out, &squeezed.unwrap_or(plane));
        }
    }
}

/// Extracts four bits of each number at `shift`. Two neighbors share a byte, the first one in the lower half.
fn nibbles_of(numbers: &[u64], shift: u32) -> Vec<u8> {
    let nibble = |number: &u64| (number >> shift & 0xf) as u8;
    let (pairs, rest) = numbers.as_chunks::<2>();
    let pairs = pairs.iter().map(|[one, other]| nibble(one) | nibble(other) << 4);
    pairs.chain(rest.iter().map(nibble)).collect()
}

/// Subtracts neighbors `order` times. The first residuals, which lack neighbors, are set to the first complete one, so
/// that they are not outliers. The seeds compensate for this.
fn residuals_of(values: &[i64], order: usize) -> Vec<i64> {
    let mut residuals = values.to_vec();
    for _ in 0..order {
        let pairs = residuals.iter().zip(residuals.iter().skip(1));
        residuals = pairs.map(|(before, after)| after.wrapping_sub(*before)).collect();
    }
    if order > 0 {
        let first = residuals.first().copied().unwrap_or(0);
        residuals.splice(0..0, std::iter::repeat_n(first, order));
    }
    residuals
}

/// Returns the start values from which summing up the residuals, whose first ones are `first`, restores the values.
fn seeds_of(values: &[i64], order: usize, first: i64) -> Vec<i64> {
    let value = |at: usize| values.get(at).copied().unwrap_or(0);
    match order {
        0 => Vec::new(),
        1 => vec![value(0).wrapping_sub(first)],
        _ => {
            let delta = value(1).wrapping_sub(value(0)).wrapping_sub(first);
            vec![value(0).wrapping_sub(delta), delta.wrapping_sub(first)]
        }
    }
}

const fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

/// Appends a stream that decodes fast, for lengths, ids and the like inside other encodings.
pub(crate) fn encode(values: &[i64], out: &mut Vec<u8>) {
    if !put_repeats(values, out) {
        Plan::best(values).put(Layout::Packed, out);
    }
}

/// Appends a stream of runs of equal values. Returns false and appends nothing if runs are too short or there is only
/// one.
pub(crate) fn put_repeats(values: &[i64], out: &mut Vec<u8>) -> bool {
    let changes = values.array_windows().filter(|[one, other]| one != other).count();
    if changes == 0 || (changes + 1) * REPEATS_MIN > values.len() {
        return false;
    }
    let (mut heads, mut times) = (Vec::with_capacity(changes + 1), Vec::with_capacity(changes + 1));
    for run in values.chunk_by(|one, other| one == other) {
        heads.extend(run.first());
        times.push(run.len() as i64 - 1);
    }
    out.extend_from_slice(&[REPEATS, 0]);
    out.extend_from_slice(&(heads.len() as u32).to_le_bytes());
    Plan::best(&heads).put(Layout::Packed, out);
    Plan::best(&times).put(Layout::Packed, out);
    true
}

/// Appends the values compressed by pco; `order` is the order at which they pack best. Returns false and appends
/// nothing if pco fails.
pub(crate) fn put_cold(values: &[i64], order: usize, out: &mut Vec<u8>) -> bool {
    let Some(bytes) = cold::compress_integers(values, order) else { return false };
    out.extend_from_slice(&[COLD, 0]);
    put_sized(out, &bytes);
    true
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{
        super::{Reader, row_mask::RowMask},
        *,
    };

    fn round_trip(values: &[i64]) -> usize {
        let (best, plain) = (Plan::best(values), Plan::of_values(values));
        let ways = [
            (&best, Layout::Packed),
            (&best, Layout::Nibbles),
            (&plain, Layout::Nibbles),
            (&plain, Layout::Bytes),
        ];
        let encoded = ways.map(|(plan, layout)| {
            let mut out = Vec::new();
            plan.put(layout, &mut out);
            let mut reader = Reader::new(&out);
            assert_eq!(decode(&mut reader, values.len()).as_deref(), Ok(values), "{layout:?}");
            assert_eq!(reader.finish(), Ok(()));
            check_selections(&out, values);
            out.len()
        });
        for cold in [false, true] {
            let mut out = Vec::new();
            let put =
                if cold { put_cold(values, 1, &mut out) } else { put_repeats(values, &mut out) };
            if put {
                let mut reader = Reader::new(&out);
                assert_eq!(decode(&mut reader, values.len()).as_deref(), Ok(values));
                assert_eq!(reader.finish(), Ok(()));
                check_selections(&out, values);
            } else {
                assert!(out.is_empty());
            }
        }
        encoded[0]
    }

    /// Decodes no row, the first rows, the last rows, and scattered ones.
    fn check_selections(stream: &[u8], values: &[i64]) {
        let selections: [fn(usize) -> bool; 4] =
            [|_| false, |row| row < 130, |row| row > 260, |row| row / RUN != 1 && row % 7 < 2];
        for is_selected in selections {
            let mask = RowMask::of(&(0..values.len()).map(is_selected).collect());
            let expected = (0..values.len()).filter(|row| is_selected(*row)).map(|row| values[row]);
            let mut reader = Reader::new(stream);
            assert_eq!(decode_as(&mut reader, &mask, |value| value), Ok(expected.collect()));
            assert_eq!(reader.finish(), Ok(()));
        }
    }

    /// Integers of all patterns: random, small, walking, regular, constant, and in runs.
    fn shapes() -> impl Strategy<Value = Vec<i64>> {
        let walk = (any::<i64>(), proptest::collection::vec(-3i64..4, 0..700));
        let steps = (any::<i64>(), any::<i64>(), 0i64..400);
        prop_oneof![
            proptest::collection::vec(any::<i64>(), 0..400),
            proptest::collection::vec(-100i64..100, 0..400),
            proptest::collection::vec(-9000i64..9000, 0..400).prop_map(|steps| {
                steps.iter().zip(0..).map(|(step, at)| step + at * 10_000).collect()
            }),
            walk.prop_map(|(start, steps)| {
                steps
                    .into_iter()
                    .scan(start, |at, step| {
                        *at = at.wrapping_add(step);
                        Some(*at)
                    })
                    .collect()
            }),
            steps.prop_map(|(start, step, count)| {
                (0..count).map(|i| start.wrapping_add(step.wrapping_mul(i))).collect()
            }),
            (any::<i64>(), 0usize..400).prop_map(|(value, count)| vec![value; count]),
            proptest::collection::vec((any::<i64>(), 1usize..200), 0..5).prop_map(|runs| {
                runs.into_iter().flat_map(|(value, times)| vec![value; times]).collect()
            }),
        ]
    }

    proptest! {
        #[test]
        fn every_value_survives(values in shapes()) {
            round_trip(&values);
        }

        #[test]
        fn any_bytes_are_read_without_panic(bytes: Vec<u8>, count in 0usize..300) {
            let _ = decode(&mut Reader::new(&bytes), count);
        }
    }

    #[test]
    fn extremes_survive() {
        round_trip(&[]);
        round_trip(&[i64::MIN]);
        round_trip(&[i64::MIN, i64::MAX]);
        round_trip(&[i64::MAX, i64::MIN, 0, i64::MAX, -1, i64::MIN]);
    }

    #[test]
    fn regular_values_take_no_space() {
        let start = 1_356_998_400_000_000;
        let regular: Vec<i64> = (0..8192).map(|i| start + i * 3_600_000_000).collect();
        assert!(round_trip(&regular) < 32);
        assert!(round_trip(&[7; 8192]) < 32);
        let squares: Vec<i64> = (0..8192).map(|i| i * i).collect();
        assert!(round_trip(&squares) < 32);
    }

    #[test]
    fn an_outlier_widens_one_run_only() {
        let steps: Vec<i64> = (0..8192).map(|i| if i < 4096 { i } else { i - (1 << 40) }).collect();
        assert!(round_trip(&steps) < 1200);
    }

    #[test]
    fn runs_of_equal_values_take_little() {
        let runs: Vec<i64> = (0..8192).map(|i| i / 300 * 7919 % 13).collect();
        let mut out = Vec::new();
        assert!(put_repeats(&runs, &mut out) && out.len() < 120, "{}", out.len());
        assert!(!put_repeats(&[7; 100], &mut out), "a constant is smaller");
        assert!(!put_repeats(&[1, 2, 3, 4, 5, 6, 7, 7], &mut out));
    }

    #[test]
    fn streams_that_contradict_their_count_are_refused() {
        let mut out = Vec::new();
        let values: Vec<i64> = (0..100).map(|i| i / 20).collect();
        assert!(put_repeats(&values, &mut out));
        assert!(decode(&mut Reader::new(&out), 99).is_err());
        assert!(decode(&mut Reader::new(&out), 101).is_err());
        let mut out = Vec::new();
        assert!(put_cold(&values, 0, &mut out));
        assert!(decode(&mut Reader::new(&out), 99).is_err());
        assert!(decode(&mut Reader::new(&out), 101).is_err());
        // Nested repeats are refused.
        assert!(decode(&mut Reader::new(&[REPEATS, 0, 1, 0, 0, 0, REPEATS, 0]), 4).is_err());
    }
}
