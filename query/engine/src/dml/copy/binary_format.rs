//! Parses the data of COPY FROM in PostgreSQL's binary format into columns of values. Pure: no I/O.
//!
//! The data has a header, then tuples (a field count, then length and bytes of each field; length -1 is NULL), and a
//! field count of -1 at the end. The client's messages may end anywhere: complete tuples are parsed, and the rest waits
//! for more data.

use std::cell::Cell;

use arrow::{
    array::{Array, ArrayRef},
    compute::concat,
};
use bytes::Buf;
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::assign,
    pg_types::{
        binary::{SIGNATURE, Transcoder, read_column},
        encoding::TextEncoding,
        pg_type::PgType,
        time_zone::Zone,
    },
};

/// Size of the header without its extension: signature, flags and the length of the extension.
const HEADER_BYTES: usize = SIGNATURE.len() + 8;
/// Header flags that a reader must know. There was only one, for row ids, which PostgreSQL no longer has.
const CRITICAL_FLAGS: u32 = 0xffff_0000;
/// Bytes to collect before they are parsed.
const BLOCK_BYTES: usize = 1 << 20;
/// Maximum size of a tuple, in bytes.
const ROW_BYTES_MAX: usize = 256 << 20;

/// Parser for tuples.
#[derive(Debug)]
pub(crate) struct Tuples {
    table: String,
    columns: Vec<Column>,
    zone: Zone,
    encoding: TextEncoding,
    /// Values of each column, one array for each block of data.
    values: Vec<Vec<ArrayRef>>,
    pending: Vec<u8>,
    wanted: usize,
    line: u64,
    rows: usize,
    header_seen: bool,
    ended: bool,
}

impl Tuples {
    /// Creates a parser for these columns, in the order of the data.
    pub(crate) fn new(
        table: &str,
        columns: Vec<Column>,
        zone: Zone,
        encoding: TextEncoding,
    ) -> Self {
        Self {
            table: table.to_owned(),
            values: vec![Vec::new(); columns.len()],
            columns,
            zone,
            encoding,
            pending: Vec::new(),
            wanted: BLOCK_BYTES,
            line: 0,
            rows: 0,
            header_seen: false,
            ended: false,
        }
    }

    /// Adds received data; returns true if there is enough to call [`Tuples::read`].
    pub(crate) fn push(&mut self, piece: &[u8]) -> bool {
        self.pending.extend_from_slice(piece);
        self.pending.len() >= self.wanted
    }

    /// Parses all complete tuples. With `end`, no other data may remain.
    pub(crate) fn read(&mut self, end: bool) -> Result<(), Error> {
        let block = std::mem::take(&mut self.pending);
        let mut rest = block.as_slice();
        if !self.header_seen {
            match header(rest)? {
                Some(after) => (self.header_seen, rest) = (true, after),
                None if end => return Err(bad("COPY file signature not recognized")),
                None => {}
            }
        }
        let before = self.line;
        let mut fields = vec![Vec::new(); self.columns.len()];
        let mut parsed = Ok(());
        while self.header_seen && !self.ended && parsed.is_ok() {
            match self.tuple(rest, &mut fields) {
                Ok(Some(after)) => rest = after,
                Ok(None) => break,
                Err(error) => parsed = Err(error),
            }
        }
        // An error in an earlier tuple comes first.
        self.decode(before, &fields)?;
        parsed?;
        if self.ended && !rest.is_empty() {
            return Err(self.at_line(bad("received copy data after EOF marker")));
        }
        if end && !rest.is_empty() {
            return Err(self.at_line(bad("unexpected EOF in COPY data")));
        }
        if rest.len() > ROW_BYTES_MAX {
            let message = format_args!("row is longer than {ROW_BYTES_MAX} bytes");
            return Err(self.at_line(Error::of("54000", message)));
        }
        self.pending = rest.to_vec();
        self.wanted = BLOCK_BYTES.max(2 * self.pending.len());
        Ok(())
    }

    /// Number of rows parsed since the last [`Tuples::take`].
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the rows parsed so far, as columns in the order of the data.
    pub(crate) fn take(&mut self) -> Result<Vec<ArrayRef>, Error> {
        self.rows = 0;
        let columns = self.values.iter_mut().map(|values| {
            let values = std::mem::take(values);
            concat(&values.iter().map(AsRef::as_ref).collect::<Vec<&dyn Array>>())
        });
        Ok(columns.collect::<Result<_, _>>()?)
    }

    /// Decodes the fields of the tuples after line `before`. Of several errors, it returns that of the first line.
    fn decode(&mut self, before: u64, fields: &[Vec<Option<&[u8]>>]) -> Result<(), Error> {
        if fields.first().is_none_or(Vec::is_empty) {
            return Ok(());
        }
        let mut first: Option<(usize, usize, Error)> = None;
        for (at, (column, fields)) in self.columns.iter().zip(fields).enumerate() {
            match (self.convert_column(column, fields), self.values.get_mut(at)) {
                (Ok(array), Some(values)) => values.push(array),
                (Err((row, error)), _) if first.as_ref().is_none_or(|(known, ..)| row < *known) => {
                    first = Some((row, at, error));
                }
                _ => {}
            }
        }
        let Some((row, at, error)) = first else { return Ok(()) };
        self.line = before + 1 + row as u64;
        Err(self.at_column(at, error))
    }

    /// [`decode_column`] for fields whose texts have the encoding of the client.
    fn convert_column(
        &self,
        column: &Column,
        fields: &[Option<&[u8]>],
    ) -> Result<ArrayRef, (usize, Error)> {
        if self.encoding == TextEncoding::Utf8 {
            return decode_column(column, fields, self.zone);
        }
        let pg_type = PgType::of_column(column.column_type);
        let mut converted = Vec::with_capacity(fields.len());
        for (row, field) in fields.iter().enumerate() {
            let value =
                field.map(|value| Transcoder::Decode(self.encoding).convert_value(pg_type, value));
            converted.push(value.transpose().map_err(|error| (row, error.into()))?);
        }
        decode_column(
            column,
            &converted.iter().map(Option::as_deref).collect::<Vec<_>>(),
            self.zone,
        )
    }

    /// Adds the fields of the first tuple to their columns if it is complete; returns the data after it.
    fn tuple<'a>(
        &mut self,
        data: &'a [u8],
        fields: &mut [Vec<Option<&'a [u8]>>],
    ) -> Result<Option<&'a [u8]>, Error> {
        let Some((count, mut rest)) = data.split_first_chunk() else { return Ok(None) };
        let count = i16::from_be_bytes(*count);
        if count == -1 {
            self.ended = true;
            return Ok(Some(rest));
        }
        if usize::try_from(count) != Ok(self.columns.len()) {
            let wanted = self.columns.len();
            self.line += 1;
            let message = format_args!("row field count is {count}, expected {wanted}");
            return Err(self.at_line(bad(message)));
        }
        if !whole(rest, self.columns.len()) {
            return Ok(None);
        }
        self.line += 1;
        for (at, field) in fields.iter_mut().enumerate() {
            let Some((length, after)) = rest.split_first_chunk() else { return Ok(None) };
            let length = i32::from_be_bytes(*length);
            let value = match usize::try_from(length) {
                Ok(length) => {
                    let Some((value, after)) = after.split_at_checked(length) else {
                        return Ok(None);
                    };
                    rest = after;
                    Some(value)
                }
                Err(_) if length == -1 => {
                    rest = after;
                    None
                }
                Err(_) => return Err(self.at_column(at, bad("invalid field size"))),
            };
            field.push(value);
        }
        self.rows += 1;
        Ok(Some(rest))
    }

    fn at_line(&self, mut error: Error) -> Error {
        error.context = Some(format!("COPY {}, line {}", self.table, self.line.max(1)));
        error
    }

    fn at_column(&self, at: usize, mut error: Error) -> Error {
        let column = self.columns.get(at).map_or("", |column| column.name.as_str());
        error.context = Some(format!("COPY {}, line {}, column {column}", self.table, self.line));
        error
    }
}

/// Decodes the values of a column, and adjusts them to its type. An error comes with the position of its value.
fn decode_column(
    column: &Column,
    fields: &[Option<&[u8]>],
    zone: Zone,
) -> Result<ArrayRef, (usize, Error)> {
    let row = Cell::new(0);
    let mut values = fields.iter().enumerate().map(|(at, value)| {
        row.set(at);
        Ok(*value)
    });
    let excess = |_| hypertide_sql::Error::of("22P03", "incorrect binary data format");
    let values = read_column(PgType::of_column(column.column_type), &mut values, &excess);
    let values = values.map_err(|error| (row.get(), error.into()))?;
    assign(&values, column, zone).map_err(|error| {
        let fails = |row: &usize| assign(&values.slice(*row, 1), column, zone).is_err();
        ((0..values.len()).find(fails).unwrap_or_default(), error.into())
    })
}

/// Returns true if this number of fields is complete. An invalid length counts as complete, so that parsing it returns
/// the error.
fn whole(mut rest: &[u8], fields: usize) -> bool {
    for _ in 0..fields {
        let Ok(length) = rest.try_get_i32() else { return false };
        match usize::try_from(length) {
            Ok(length) if length > rest.len() => return false,
            Ok(length) => rest.advance(length),
            Err(_) if length == -1 => {}
            Err(_) => return true,
        }
    }
    true
}

/// Returns the data after the header; `None` if the header is incomplete.
fn header(data: &[u8]) -> Result<Option<&[u8]>, Error> {
    let common = data.len().min(SIGNATURE.len());
    if data.get(..common) != SIGNATURE.get(..common) {
        return Err(bad("COPY file signature not recognized"));
    }
    let Some((head, rest)) = data.split_at_checked(HEADER_BYTES) else { return Ok(None) };
    let mut numbers = head.get(SIGNATURE.len()..).unwrap_or_default();
    let (flags, extension) = (numbers.get_u32(), numbers.get_i32());
    if flags & CRITICAL_FLAGS != 0 {
        return Err(bad("unrecognized critical flags in COPY file header"));
    }
    let Ok(extension) = usize::try_from(extension) else {
        return Err(bad("invalid COPY file header (wrong length)"));
    };
    if extension > BLOCK_BYTES {
        return Err(bad("invalid COPY file header (wrong length)"));
    }
    Ok(rest.get(extension..))
}

fn bad(message: impl std::fmt::Display) -> Error {
    Error::of("22P04", message)
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, types::Int32Type};
    use hypertide_proto::schema::ColumnType;

    use super::*;

    fn tuples() -> Tuples {
        let column = |name: &str, column_type| Column::new(name, column_type);
        let columns = vec![column("n", ColumnType::Integer), column("t", ColumnType::Text)];
        Tuples::new("m", columns, Zone::UTC, TextEncoding::Utf8)
    }

    fn data(tuples: &[(Option<i32>, &str)]) -> Vec<u8> {
        let mut out = SIGNATURE.to_vec();
        out.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 2, 9, 9]);
        for (number, text) in tuples {
            out.extend_from_slice(&2_i16.to_be_bytes());
            match number {
                Some(number) => {
                    out.extend_from_slice(&4_i32.to_be_bytes());
                    out.extend_from_slice(&number.to_be_bytes());
                }
                None => out.extend_from_slice(&(-1_i32).to_be_bytes()),
            }
            out.extend_from_slice(&(text.len() as i32).to_be_bytes());
            out.extend_from_slice(text.as_bytes());
        }
        out.extend_from_slice(&(-1_i16).to_be_bytes());
        out
    }

    #[test]
    fn tuples_are_read_however_they_are_cut() {
        let whole = data(&[(Some(7), "seven"), (None, ""), (Some(-1), "é")]);
        for size in [1, 2, 3, 7, 16, whole.len()] {
            let mut reader = tuples();
            for piece in whole.chunks(size) {
                reader.push(piece);
                reader.read(false).unwrap();
            }
            reader.read(true).unwrap();
            assert_eq!(reader.rows(), 3, "pieces of {size}");
            let columns = reader.take().unwrap();
            let numbers: Vec<Option<i32>> = columns[0].as_primitive::<Int32Type>().iter().collect();
            assert_eq!(numbers, [Some(7), None, Some(-1)]);
            let texts: Vec<_> = columns[1].as_string::<i32>().iter().flatten().collect();
            assert_eq!(texts, ["seven", "", "é"]);
        }
    }

    #[test]
    fn broken_data_is_refused_with_its_place() {
        let whole = data(&[(Some(7), "seven"), (Some(8), "eight")]);
        let read = |bytes: &[u8]| {
            let mut reader = tuples();
            reader.push(bytes);
            reader.read(true).map(|()| reader.rows())
        };
        let failed = |bytes: &[u8]| read(bytes).unwrap_err();
        assert_eq!(failed(b"2020-01-01,1\n").state.0, "22P04");
        assert_eq!(failed(&whole[..10]).message, "COPY file signature not recognized");
        assert_eq!(failed(&whole[..41]).message, "unexpected EOF in COPY data");
        assert_eq!(read(&whole[..40]).unwrap(), 1, "the end mark may be missing");
        let mut more = whole.clone();
        more.push(0);
        assert_eq!(failed(&more).message, "received copy data after EOF marker");
        let mut flags = whole.clone();
        flags[12] = 1;
        assert_eq!(failed(&flags).message, "unrecognized critical flags in COPY file header");
        let mut count = whole.clone();
        count[22] = 3;
        assert_eq!(failed(&count).message, "row field count is 3, expected 2");
        let mut size = whole.clone();
        size[26] = 3;
        size.remove(27);
        let error = failed(&size);
        assert_eq!(error.state.0, "08P01");
        assert_eq!(error.context.as_deref(), Some("COPY m, line 1, column n"));
        let mut negative = whole;
        negative[23] = 0x80;
        assert_eq!(failed(&negative).message, "invalid field size");
    }
}
