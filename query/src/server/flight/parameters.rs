//! Converts the Arrow values that a client binds to the types of a statement's parameters.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch},
    compute::cast,
    datatypes::{DataType, Schema},
};
use datafusion::common::ScalarValue;
use hypertide_engine::{Prepared, Session};
use hypertide_runtime::{Error, SqlState};
use hypertide_sql::{
    functions::io::read_constant,
    pg_types::{
        binary,
        catalog::catalog,
        pg_type::PgType,
        text_output::{TextStyle, write_text},
    },
};

use super::{input::server_type, sent_columns::SentColumns};

/// Arrow type in which clients send uuids, unless they send texts.
const UUID_BYTES: DataType = DataType::FixedSizeBinary(16);

/// Returns the schema of a statement's parameters.
pub(super) fn parameter_schema(statement: &Prepared) -> Schema {
    let fields = statement.parameters.iter().enumerate().map(|(at, pg_type)| {
        pg_type.field(&format!("${}", at + 1), catalog().arrow_type(*pg_type))
    });
    let schema = Schema::new(fields.collect::<Vec<_>>());
    SentColumns::new(&schema).schema().as_ref().clone()
}

/// Reads rows of bound values.
#[derive(Clone, Copy, Debug)]
pub(super) struct ParameterReader<'a> {
    types: &'a [PgType],
    /// Settings of the session for texts.
    style: TextStyle,
    /// Start of the transaction in microseconds since the Unix epoch.
    now: i64,
}

impl<'a> ParameterReader<'a> {
    /// Creates a reader for the parameters of a statement.
    pub(super) fn new(statement: &'a Prepared, session: &Session) -> Self {
        let style = session.settings().text_style();
        Self { types: &statement.parameters, style, now: session.transaction_start() }
    }

    /// Returns the values in one row of the batch.
    pub(super) fn row(&self, batch: &RecordBatch, row: usize) -> Result<Vec<ScalarValue>, Error> {
        let (given, wanted) = (batch.num_columns(), self.types.len());
        if given != wanted {
            let message =
                format!("{given} parameters were bound, but the statement requires {wanted}");
            return Err(Error::new(SqlState("08P01"), message));
        }
        let columns = batch.columns().iter().zip(self.types);
        columns.map(|(column, pg_type)| self.value(&column.slice(row, 1), *pg_type)).collect()
    }

    /// Converts the only value of an array. Values of other types are read from their text.
    fn value(&self, value: &ArrayRef, pg_type: PgType) -> Result<ScalarValue, Error> {
        let wanted = catalog().arrow_type(pg_type);
        if pg_type == PgType::UUID && *value.data_type() == UUID_BYTES && value.is_valid(0) {
            let bytes = value.as_fixed_size_binary().value(0);
            let id = binary::read_whole(bytes, binary::take_uuid)?;
            return Ok(ScalarValue::Utf8(Some(id)));
        }
        let own = server_type(value.data_type());
        let value = if own == *value.data_type() { Arc::clone(value) } else { cast(value, &own)? };
        // Texts may stand for values that have a canonical form.
        if own == wanted && own != DataType::Utf8 && !own.is_nested() {
            return Ok(ScalarValue::try_from_array(&value, 0)?);
        }
        let mut text = Vec::new();
        match write_text(&value, 0, self.style, &mut text) {
            true => Ok(read_constant(pg_type, binary::text(&text)?, self.style, self.now)?),
            false => Ok(ScalarValue::try_new_null(&wanted)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{
            FixedSizeBinaryArray, Float64Array, Int64Array, LargeBinaryArray, LargeStringArray,
            ListArray, StringArray, TimestampNanosecondArray,
        },
        datatypes::Int64Type,
    };

    use super::*;

    fn read(value: impl Array + 'static, pg_type: PgType) -> Result<String, &'static str> {
        let style = "Europe/Berlin".parse().unwrap();
        let reader = ParameterReader { types: &[pg_type], style, now: 0 };
        let value: ArrayRef = Arc::new(value);
        let value = reader.value(&value, pg_type).map_err(|error| error.state.0)?;
        assert_eq!(value.data_type(), catalog().arrow_type(pg_type));
        let mut out = Vec::new();
        write_text(&value.to_array().unwrap(), 0, TextStyle::default(), &mut out);
        Ok(String::from_utf8(out).unwrap())
    }

    fn text(text: &str) -> Result<String, &'static str> {
        Ok(text.to_owned())
    }

    #[test]
    fn values_take_the_types_of_the_parameters() {
        assert_eq!(read(Int64Array::from(vec![6]), PgType::INT4), text("6"));
        assert_eq!(read(Int64Array::from(vec![1 << 40]), PgType::INT4), Err("22003"));
        assert_eq!(read(Float64Array::from(vec![0.1]), PgType::NUMERIC), text("0.1"));
        assert_eq!(read(LargeStringArray::from(vec!["1.50"]), PgType::NUMERIC), text("1.50"));
        assert_eq!(read(StringArray::from(vec!["{\"b\":1,\"a\":2}"]), PgType::JSONB), {
            text("{\"a\": 2, \"b\": 1}")
        });
        assert_eq!(read(LargeBinaryArray::from(vec![&b"\x01\xff"[..]]), PgType::BYTEA), {
            text("\\x01ff")
        });
        let time = TimestampNanosecondArray::from(vec![1_000]);
        assert_eq!(read(time, PgType::TIMESTAMPTZ), text("1969-12-31 23:00:00.000001+00"));
        let id = FixedSizeBinaryArray::try_from_iter(std::iter::once([17; 16])).unwrap();
        assert_eq!(read(id, PgType::UUID), text("11111111-1111-1111-1111-111111111111"));
        let list = vec![Some(vec![Some(1), None])];
        let list = ListArray::from_iter_primitive::<Int64Type, _, _>(list);
        assert_eq!(read(list, PgType::INT4_ARRAY), text("{1,NULL}"));
        assert_eq!(read(Int64Array::from(vec![None]), PgType::NUMERIC), text(""));
    }
}
