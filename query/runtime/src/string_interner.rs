//! Interns texts: numbers the distinct ones in order of first appearance.

use arrow::{array::StringArray, buffer::OffsetBuffer, error::ArrowError};
use xxhash_rust::xxh3::xxh3_64;

/// Initial number of hash slots, a power of two.
const SLOTS_MIN: usize = 64;

/// Hash table of distinct texts: open addressing, at most half full.
#[derive(Debug)]
pub struct StringInterner {
    /// Number of the text plus one; zero marks a free slot.
    slots: Vec<u32>,
    hashes: Vec<u64>,
    offsets: Vec<i32>,
    bytes: Vec<u8>,
}

impl Default for StringInterner {
    fn default() -> Self {
        let (hashes, bytes) = (Vec::new(), Vec::new());
        Self { slots: vec![0; SLOTS_MIN], hashes, offsets: vec![0], bytes }
    }
}

impl StringInterner {
    /// Greatest total length of all texts; offsets are 32-bit.
    pub const BYTES_MAX: usize = i32::MAX as usize;

    /// Number of texts.
    #[expect(clippy::len_without_is_empty, reason = "nobody asks that")]
    pub const fn len(&self) -> usize {
        self.hashes.len()
    }

    /// Total length of all texts.
    pub const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Allocated memory in bytes.
    pub const fn memory(&self) -> usize {
        self.slots.capacity() * size_of::<u32>()
            + self.hashes.capacity() * size_of::<u64>()
            + self.offsets.capacity() * size_of::<i32>()
            + self.bytes.capacity()
    }

    /// Returns the number of a text and adds the text if it is new. The caller ensures that the total length stays
    /// within [`Self::BYTES_MAX`].
    #[expect(clippy::indexing_slicing, reason = "the mask keeps slots in, numbers come from them")]
    pub fn number_of(&mut self, text: &str) -> u32 {
        let hash = xxh3_64(text.as_bytes());
        let mask = self.slots.len() - 1;
        let mut at = hash as usize & mask;
        loop {
            match self.slots[at] {
                0 => return self.insert(at, hash, text.as_bytes()),
                taken => {
                    let number = taken - 1;
                    if self.hashes[number as usize] == hash
                        && self.text(number) == Some(text.as_bytes())
                    {
                        return number;
                    }
                    at = (at + 1) & mask;
                }
            }
        }
    }

    /// Returns the text with this number.
    pub fn text(&self, number: u32) -> Option<&[u8]> {
        let number = number as usize;
        let (start, end) = (self.offsets.get(number)?, self.offsets.get(number + 1)?);
        self.bytes.get(*start as usize..*end as usize)
    }

    #[expect(clippy::indexing_slicing, reason = "the caller found the slot")]
    fn insert(&mut self, at: usize, hash: u64, text: &[u8]) -> u32 {
        let number = self.len() as u32;
        self.slots[at] = number + 1;
        self.hashes.push(hash);
        self.bytes.extend_from_slice(text);
        self.offsets.push(self.bytes.len() as i32);
        if self.len() * 2 > self.slots.len() {
            self.grow();
        }
        number
    }

    #[expect(clippy::indexing_slicing, reason = "the mask keeps slots in")]
    fn grow(&mut self) {
        let mask = self.slots.len() * 2 - 1;
        self.slots = vec![0; mask + 1];
        for (number, hash) in self.hashes.iter().enumerate() {
            let mut at = *hash as usize & mask;
            while self.slots[at] != 0 {
                at = (at + 1) & mask;
            }
            self.slots[at] = number as u32 + 1;
        }
    }

    /// Returns all texts as an array indexed by their numbers.
    pub fn into_array(self) -> Result<StringArray, ArrowError> {
        StringArray::try_new(OffsetBuffer::new(self.offsets.into()), self.bytes.into(), None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_keeps_its_number_while_others_come() {
        let mut texts = StringInterner::default();
        for at in 0..70_000u32 {
            assert_eq!(texts.number_of(&format!("text {at}")), at);
            assert_eq!(texts.number_of(&format!("text {}", at / 2)), at / 2);
        }
        assert_eq!(texts.text(69_999), Some(&b"text 69999"[..]));
        assert_eq!(texts.text(70_000), None);
        assert!(texts.memory() > texts.bytes());
        assert_eq!(texts.into_array().expect("they are texts").value(3), "text 3");
    }
}
