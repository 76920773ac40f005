//! Reads values of any type from their binary form into an Arrow array.

use std::sync::Arc;

use arrow::{
    array::{
        ArrayRef, BinaryArray, BooleanArray, Date32Array, Float32Array, Float64Array, Int16Array,
        Int32Array, Int64Array, IntervalMonthDayNanoArray, LargeBinaryArray, StringArray,
        Time64MicrosecondArray, TimestampMicrosecondArray, UInt32Array, UInt64Array,
    },
    datatypes::DataType,
};
use hypertide_proto::schema::{SummaryType, UTC};

use super::{
    array::read_arrays, network::take_network, take_bool, take_bytes, take_char, take_date,
    take_interval, take_json, take_jsonb, take_name, take_numeric, take_text, take_time,
    take_timestamp, take_timetz, take_uuid,
};
use crate::{
    Error,
    pg_types::{
        bit_string::take_bits,
        catalog::{catalog, format_type},
        composite::CompositeInput,
        pg_type::{Oid, PgType},
        range::RangeType,
        summary::check_summary,
    },
};

const CIDR: Oid = 650;
const INET: Oid = 869;

/// Binary values of one type, `None` for NULL.
pub(super) type BinaryValues<'a, 'b> = &'b mut dyn Iterator<Item = Result<Option<&'a [u8]>, Error>>;

/// Error for bytes that follow a value. The argument is the value's position, from 1.
pub(super) type Excess<'b> = &'b dyn Fn(usize) -> Error;

/// Reads values of a type into an array that has the Arrow type of this type without its modifier. `excess` returns the
/// error for bytes that follow the value at a position, counted from 1.
pub fn read_column<'a>(
    pg_type: PgType,
    values: BinaryValues<'a, '_>,
    excess: Excess<'_>,
) -> Result<ArrayRef, Error> {
    let pg_type = PgType::of(pg_type.oid);
    if let Some(element) = catalog().element_of(pg_type) {
        return read_arrays(element, (!pg_type.is_vector()).into(), values, excess);
    }
    let reader = Reader { values, excess };
    Ok(match pg_type {
        PgType::BOOL => Arc::new(reader.read::<_, BooleanArray>(take_bool)?),
        PgType::INT2 => Arc::new(reader.read::<_, Int16Array>(number(i16::from_be_bytes))?),
        PgType::INT4 => Arc::new(reader.read::<_, Int32Array>(number(i32::from_be_bytes))?),
        PgType::INT8 => Arc::new(reader.read::<_, Int64Array>(number(i64::from_be_bytes))?),
        PgType::LSN => Arc::new(reader.read::<_, UInt64Array>(number(u64::from_be_bytes))?),
        PgType::FLOAT4 => Arc::new(reader.read::<_, Float32Array>(number(f32::from_be_bytes))?),
        PgType::FLOAT8 => Arc::new(reader.read::<_, Float64Array>(number(f64::from_be_bytes))?),
        PgType::NUMERIC => {
            let wire = |data: &mut &[u8]| Ok(take_numeric(data)?.to_wire());
            Arc::new(reader.read::<_, LargeBinaryArray>(wire)?)
        }
        PgType::BYTEA => Arc::new(reader.read::<_, BinaryArray>(|data| Ok(std::mem::take(data)))?),
        PgType::DATE => Arc::new(reader.read::<_, Date32Array>(take_date)?),
        PgType::TIME => Arc::new(reader.read::<_, Time64MicrosecondArray>(take_time)?),
        PgType::TIMESTAMP => Arc::new(reader.read::<_, TimestampMicrosecondArray>(take_timestamp)?),
        PgType::TIMESTAMPTZ => {
            let times: TimestampMicrosecondArray = reader.read(take_timestamp)?;
            Arc::new(times.with_timezone(UTC))
        }
        PgType::INTERVAL => {
            let interval = |data: &mut &[u8]| take_interval(data)?.to_arrow();
            Arc::new(reader.read::<_, IntervalMonthDayNanoArray>(interval)?)
        }
        PgType::RECORD => {
            let message = "input of anonymous composite types is not implemented";
            return Err(Error::of("0A000", message));
        }
        _ if catalog().arrow_type(pg_type) == DataType::UInt32 => {
            Arc::new(reader.read::<_, UInt32Array>(number(u32::from_be_bytes))?)
        }
        _ => Arc::new(reader.read_texts(pg_type)?),
    })
}

/// Returns a decoder for numbers of fixed size.
fn number<const N: usize, T>(
    from_bytes: fn([u8; N]) -> T,
) -> impl Fn(&mut &[u8]) -> Result<T, Error> {
    move |data| take_bytes(data).map(from_bytes)
}

struct Reader<'a, 'b> {
    values: BinaryValues<'a, 'b>,
    excess: Excess<'b>,
}

impl<'a> Reader<'a, '_> {
    fn read<T, A: FromIterator<Option<T>>>(
        self,
        decode: impl Fn(&mut &'a [u8]) -> Result<T, Error>,
    ) -> Result<A, Error> {
        let decoded = self.values.enumerate().map(|(at, value)| {
            let Some(mut data) = value? else { return Ok(None) };
            let value = decode(&mut data)?;
            if data.is_empty() { Ok(Some(value)) } else { Err((self.excess)(at + 1)) }
        });
        decoded.collect()
    }

    /// Reads values of a type that is held as text.
    fn read_texts(self, pg_type: PgType) -> Result<StringArray, Error> {
        if let Some(summary_type) = SummaryType::of_oid(pg_type.oid) {
            return self.read(|data| check_summary(summary_type, take_text(data)?));
        }
        match pg_type {
            PgType::TEXT | PgType::VARCHAR | PgType::BPCHAR => self.read(take_text),
            PgType::BIT | PgType::VARBIT => self.read(take_bits),
            own if let Some(range) = RangeType::of(own) => {
                self.read(|data| Ok(range.encode(&range.take_range(data)?)))
            }
            own if own.is_composite() => {
                self.read(|data| Ok(CompositeInput::Binary(std::mem::take(data).to_vec()).encode()))
            }
            own if own.enum_id().is_some() => self.read(take_text),
            PgType::NAME => self.read(take_name),
            PgType::CHAR => self.read(take_char),
            PgType::JSON => self.read(take_json),
            PgType::JSONB => self.read(take_jsonb),
            PgType::UUID => self.read(take_uuid),
            PgType::TIMETZ => self.read(take_timetz),
            PgType { oid: INET, .. } => self.read(|data| take_network(data, false)),
            PgType { oid: CIDR, .. } => self.read(|data| take_network(data, true)),
            other => {
                let name = format_type(other);
                Err(Error::unsupported(format_args!("a binary value of type {name}")))
            }
        }
    }
}
