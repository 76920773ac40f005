//! Decoded lines, grouped by measurement.

use std::{collections::HashMap, ops::Range};

use xxhash_rust::xxh3::xxh3_64;

use super::parser::ParsedLine;
use crate::{
    BodyError, RefusedPoints,
    budget::{MemoryBudget, list_bytes},
};

/// A bound for the share of one entry in a hash table of names, while the table grows.
const MAP_ENTRY_BYTES: usize = 160;

/// The lines of one request. Only accepted lines contribute measurements and keys.
#[derive(Debug, Default)]
pub struct LineBatch {
    pub measurements: Vec<MeasurementLines>,
    /// The values of tags and text fields.
    pub texts: String,
    pub refused: RefusedPoints,
}

#[derive(Debug, Default)]
pub struct MeasurementLines {
    pub name: String,
    /// The distinct keys. A tag and a field of one name share an entry.
    pub keys: Vec<String>,
    pub lines: Vec<DecodedLine>,
    pub cells: Vec<LineCell>,
}

#[derive(Clone, Debug)]
pub struct DecodedLine {
    pub number: u32,
    pub nanos: i64,
    /// xxh3 of `(key NUL value NUL)*` over the sorted tags. Tables store it, so it must not change.
    pub series: i64,
    /// The tags in the order of their keys, then the distinct fields.
    pub cells: Range<usize>,
}

#[derive(Clone, Copy, Debug)]
pub struct LineCell {
    /// A position in [`MeasurementLines::keys`].
    pub key: u32,
    pub value: CellValue,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CellValue {
    Tag(TextSpan),
    Text(TextSpan),
    Float(f64),
    Integer(i64),
    /// An unsigned integer above `i64::MAX`.
    Large(u64),
    Boolean(bool),
}

/// The position of a text in a buffer. Equal texts may have different spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TextSpan {
    pub(super) start: u32,
    pub(super) end: u32,
}

impl LineBatch {
    #[inline]
    pub fn text(&self, span: TextSpan) -> &str {
        span.of(&self.texts)
    }

    pub fn memory_bytes(&self) -> usize {
        let measurements = self.measurements.iter().map(|own| {
            let names: usize = own.keys.iter().chain([&own.name]).map(String::len).sum();
            names + list_bytes(&own.keys) + list_bytes(&own.lines) + list_bytes(&own.cells)
        });
        measurements.sum::<usize>() + list_bytes(&self.measurements) + self.texts.capacity()
    }
}

impl TextSpan {
    #[inline]
    pub(super) fn of(self, texts: &str) -> &str {
        &texts[self.start as usize..self.end as usize]
    }

    #[inline]
    pub(super) fn append(
        texts: &mut String,
        text: &str,
        budget: &MemoryBudget,
    ) -> Result<Self, BodyError> {
        let start = texts.len() as u32;
        budget.push_text(texts, text)?;
        Ok(Self { start, end: texts.len() as u32 })
    }
}

#[derive(Default)]
pub(super) struct LineBatchBuilder {
    pub batch: LineBatch,
    positions: HashMap<String, usize>,
    /// One for each measurement.
    indexes: Vec<KeyIndex>,
    encoded_tags: String,
}

#[derive(Default)]
struct KeyIndex {
    positions: HashMap<String, usize>,
    /// The latest cell in which each key is a field.
    field_cells: Vec<Option<usize>>,
    /// The successor of the previous key. Most lines repeat the keys of the first, so this guess saves the hashing.
    expected: usize,
}

impl LineBatchBuilder {
    pub(super) fn add_line(
        &mut self,
        line: &ParsedLine,
        budget: &MemoryBudget,
    ) -> Result<(), BodyError> {
        let texts = &line.texts;
        let position = self.find_measurement(line.measurement.of(texts), budget)?;
        let found = self.batch.measurements.get_mut(position).zip(self.indexes.get_mut(position));
        let (MeasurementLines { keys, lines, cells, .. }, index) =
            found.expect("the measurement was added");
        let start = cells.len();
        budget.reserve(cells, line.tags.len() + line.fields.len())?;
        index.expected = 0;
        self.encoded_tags.clear();
        for (key, value) in line.tags.iter().map(|own| (own.0.of(texts), own.1.of(texts))) {
            budget.reserve_text(&mut self.encoded_tags, key.len() + value.len() + 2)?;
            for text in [key, value] {
                self.encoded_tags.push_str(text);
                self.encoded_tags.push('\0');
            }
            let value = CellValue::Tag(TextSpan::append(&mut self.batch.texts, value, budget)?);
            cells.push(LineCell { key: index.find_key(keys, key, budget)? as u32, value });
        }
        for &(key, mut value) in &line.fields {
            if let CellValue::Text(span) = &mut value {
                *span = TextSpan::append(&mut self.batch.texts, span.of(texts), budget)?;
            }
            let key = index.find_key(keys, key.of(texts), budget)?;
            match index.field_cells.get_mut(key).expect("the key was added") {
                Some(cell) if *cell >= start => {
                    cells.get_mut(*cell).expect("cells stay").value = value
                }
                latest => {
                    *latest = Some(cells.len());
                    cells.push(LineCell { key: key as u32, value });
                }
            }
        }
        let series = xxh3_64(self.encoded_tags.as_bytes()) as i64;
        let cells = start..cells.len();
        budget.push(lines, DecodedLine { number: line.number, nanos: line.nanos, series, cells })
    }

    /// Returns the position of a measurement, which it adds if necessary.
    fn find_measurement(&mut self, name: &str, budget: &MemoryBudget) -> Result<usize, BodyError> {
        if let Some(position) = self.positions.get(name) {
            return Ok(*position);
        }
        let position = add_name(&mut self.positions, name, budget)?;
        let measurement = MeasurementLines { name: name.into(), ..Default::default() };
        budget.push(&mut self.batch.measurements, measurement)?;
        budget.push(&mut self.indexes, KeyIndex::default())?;
        Ok(position)
    }
}

impl KeyIndex {
    /// Returns the position of a key, which it adds if necessary.
    #[inline]
    fn find_key(
        &mut self,
        keys: &mut Vec<String>,
        key: &str,
        budget: &MemoryBudget,
    ) -> Result<usize, BodyError> {
        let position = if keys.get(self.expected).is_some_and(|own| own == key) {
            self.expected
        } else if let Some(position) = self.positions.get(key) {
            *position
        } else {
            budget.push(keys, key.into())?;
            budget.push(&mut self.field_cells, None)?;
            add_name(&mut self.positions, key, budget)?
        };
        self.expected = position + 1;
        Ok(position)
    }
}

/// Gives a name the next position, and charges for its copies in the table and in the batch.
fn add_name(
    positions: &mut HashMap<String, usize>,
    name: &str,
    budget: &MemoryBudget,
) -> Result<usize, BodyError> {
    budget.charge(MAP_ENTRY_BYTES + 2 * name.len())?;
    positions.insert(name.into(), positions.len());
    Ok(positions.len() - 1)
}
