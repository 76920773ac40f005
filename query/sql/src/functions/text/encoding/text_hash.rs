//! `hashtext` and `hashtextextended`, by which applications turn names into keys of advisory locks.
//!
//! The hash is Bob Jenkins's lookup3, with the start value and the last block that give the results of PostgreSQL on
//! little-endian machines.

const START: u32 = 0x9e37_79b9 + 3_923_095;

type HashState = [u32; 3];

/// Returns `hashtextextended`. With the seed 0, its lower half is `hashtext`.
pub(super) fn hash_text(text: &str, seed: i64) -> i64 {
    let mut state = [START.wrapping_add(text.len() as u32); 3];
    if seed != 0 {
        state = mix(add(state, [(seed >> 32) as u32, seed as u32, 0]));
    }
    let (blocks, rest) = text.as_bytes().as_chunks::<12>();
    for block in blocks {
        state = mix(add(state, words_of(block)));
    }
    let [a, b, c] = words_of(rest);
    let finish = |[a, b, c]: HashState, bits| [b, (c ^ b).wrapping_sub(b.rotate_left(bits)), a];
    let [high, low, _] =
        [14, 11, 25, 16, 4, 14, 24].into_iter().fold(add(state, [a, b, c << 8]), finish);
    (i64::from(high) << 32) | i64::from(low)
}

/// Reads up to twelve bytes as three little-endian words.
fn words_of(block: &[u8]) -> HashState {
    let number = block.iter().rfold(0, |number, byte| (number << 8) | u128::from(*byte));
    [0, 32, 64].map(|shift| (number >> shift) as u32)
}

fn add([a, b, c]: HashState, [x, y, z]: HashState) -> HashState {
    [a.wrapping_add(x), b.wrapping_add(y), c.wrapping_add(z)]
}

fn mix(state: HashState) -> HashState {
    let round = |[a, b, c]: HashState, bits| {
        [b, c.wrapping_add(b), a.wrapping_sub(c) ^ c.rotate_left(bits)]
    };
    [4, 6, 8, 16, 19, 4].into_iter().fold(state, round)
}
