//! Compression with zstd, used where it saves enough.
//!
//! Decompression is bounded: the caller gives the exact size of the result, and no more than that is allocated or
//! written. Each frame is decompressed into one buffer, so that zstd allocates no window. The limit on the window
//! guards the only other case, a streaming context.

use std::cell::RefCell;

use zstd::{
    bulk::{Compressor, Decompressor},
    zstd_safe::CParameter,
};

use super::CodecError;

/// CPU time to spend on compression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Effort {
    /// Fast: for rows in transit, and rows that will be rewritten soon.
    #[default]
    Fast,
    /// Strong: for rows that rarely change.
    Strong,
}

/// The zstd level at which compression takes about as long as storing the bytes uncompressed.
const LEVEL_FAST: i32 = 1;
/// A zstd level without entropy coding of literals, and the size of a payload up to which building those tables takes longer
/// than sending and storing the bytes that they save.
const LEVEL_SMALL: i32 = -3;
const SMALL_BYTES_MAX: usize = 4 << 10;
/// The zstd level above which blocks of some kilobytes hardly get smaller.
const LEVEL_STRONG: i32 = 9;
/// Minimum match length in planes. Shorter matches are random there, and cost more than the symbols that they replace.
const PLANE_MATCH_MIN: u32 = 7;
/// Maximum window size of a frame, as a power of two.
const WINDOW_LOG_MAX: u32 = 23;
/// Compressed bytes are used only if they are smaller than this share of the original, in percent, since reading them
/// costs time.
const SHARE_PERCENT_MAX: usize = 85;
/// The same limit for planes, which decompress fast in any case.
const PLANE_SHARE_PERCENT_MAX: usize = 95;

/// A reusable context, created on first use: contexts are large and slow to create.
type Kept<T> = RefCell<Option<T>>;

thread_local! {
    static FAST: Kept<Compressor<'static>> = const { RefCell::new(None) };
    static SMALL: Kept<Compressor<'static>> = const { RefCell::new(None) };
    static STRONG: Kept<Compressor<'static>> = const { RefCell::new(None) };
    static PLANES: Kept<Compressor<'static>> = const { RefCell::new(None) };
    static DECOMPRESSOR: Kept<Decompressor<'static>> = const { RefCell::new(None) };
}

/// Compresses at the fast level. Fails only if zstd runs out of memory.
pub(crate) fn compress(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    FAST.with_borrow_mut(|slot| compress_in(slot, || Compressor::new(LEVEL_FAST), bytes))
}

/// Like [`compress`], with less effort for few bytes.
pub(crate) fn compress_quickly(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    if bytes.len() > SMALL_BYTES_MAX {
        return compress(bytes);
    }
    SMALL.with_borrow_mut(|slot| compress_in(slot, || Compressor::new(LEVEL_SMALL), bytes))
}

fn compress_in(
    slot: &mut Option<Compressor<'static>>,
    make: impl FnOnce() -> std::io::Result<Compressor<'static>>,
    bytes: &[u8],
) -> std::io::Result<Vec<u8>> {
    let compressor = match slot {
        Some(compressor) => compressor,
        None => slot.insert(make()?),
    };
    compressor.compress(bytes)
}

/// Compresses the bytes; `None` if that does not save enough.
pub(crate) fn squeeze(effort: Effort, bytes: &[u8]) -> Option<Vec<u8>> {
    let fast = compress(bytes).ok()?;
    let squeezed = match effort {
        Effort::Fast => fast,
        Effort::Strong => {
            let make = || Compressor::new(LEVEL_STRONG);
            let strong = STRONG.with_borrow_mut(|slot| compress_in(slot, make, bytes)).ok()?;
            // For texts close to noise, the strong level can produce more bytes than the fast one.
            if strong.len() < fast.len() { strong } else { fast }
        }
    };
    worth(squeezed, bytes, SHARE_PERCENT_MAX)
}

/// Like [`squeeze`], for a plane of numbers, where a higher level gains almost nothing.
pub(crate) fn squeeze_plane(bytes: &[u8]) -> Option<Vec<u8>> {
    let make = || {
        let mut compressor = Compressor::new(LEVEL_FAST)?;
        compressor.set_parameter(CParameter::MinMatch(PLANE_MATCH_MIN))?;
        // The reader knows the size.
        compressor.set_parameter(CParameter::ContentSizeFlag(false))?;
        Ok(compressor)
    };
    let squeezed = PLANES.with_borrow_mut(|slot| compress_in(slot, make, bytes));
    worth(squeezed.ok()?, bytes, PLANE_SHARE_PERCENT_MAX)
}

fn worth(squeezed: Vec<u8>, bytes: &[u8], percent: usize) -> Option<Vec<u8>> {
    (squeezed.len() * 100 < bytes.len() * percent).then_some(squeezed)
}

/// Decompresses to exactly `size` bytes, which the caller must limit.
pub(crate) fn decompress(bytes: &[u8], size: usize) -> Result<Vec<u8>, CodecError> {
    const FAILED: CodecError = CodecError::Wrong("zstd cannot decompress the bytes");
    DECOMPRESSOR.with_borrow_mut(|slot| {
        let decompressor = match slot {
            Some(decompressor) => decompressor,
            None => {
                let mut fresh = Decompressor::new().map_err(|_| FAILED)?;
                fresh.window_log_max(WINDOW_LOG_MAX).map_err(|_| FAILED)?;
                slot.insert(fresh)
            }
        };
        let mut out = Vec::with_capacity(size);
        decompressor.decompress_to_buffer(bytes, &mut out).map_err(|_| FAILED)?;
        if out.len() != size {
            return Err(CodecError::Wrong("the decompressed bytes do not have the expected size"));
        }
        Ok(out)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_survive_and_the_size_binds() {
        let bytes: Vec<u8> = (0..100_000u32).map(|i| (i / 7 % 50) as u8).collect();
        let squeezed = squeeze(Effort::Strong, &bytes).expect("repetitive bytes get smaller");
        assert_eq!(decompress(&squeezed, bytes.len()).as_ref(), Ok(&bytes));
        assert!(decompress(&squeezed, bytes.len() - 1).is_err());
        assert!(decompress(&squeezed, bytes.len() + 1).is_err());
        assert!(decompress(&squeezed[..squeezed.len() - 1], bytes.len()).is_err());
        assert!(decompress(&bytes, 100).is_err());
        let plane = squeeze_plane(&bytes).expect("repetitive bytes get smaller");
        assert_eq!(decompress(&plane, bytes.len()).as_ref(), Ok(&bytes));
        assert!(decompress(&plane, bytes.len() - 1).is_err());
        assert!(decompress(&plane, bytes.len() + 1).is_err());
    }

    #[test]
    fn more_effort_never_takes_more() {
        let digest = |i: u64| format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&i.to_le_bytes()));
        let digests: String = (0..8192).map(digest).collect();
        let [fast, strong] = [Effort::Fast, Effort::Strong].map(|effort| {
            squeeze(effort, digests.as_bytes()).expect("half of the bits are always the same").len()
        });
        assert!(strong <= fast, "{strong} and {fast}");
    }

    #[test]
    fn what_does_not_get_smaller_stays() {
        let noise: Vec<u8> = (0..1000u64)
            .flat_map(|i| xxhash_rust::xxh3::xxh3_64(&i.to_le_bytes()).to_le_bytes())
            .collect();
        assert_eq!(squeeze(Effort::Fast, &noise), None);
        assert_eq!(squeeze_plane(&noise), None);
    }
}
