//! Decodes parameter values in text and in PostgreSQL's binary format.

use arrow::array::ArrayRef;
use datafusion::common::ScalarValue;
use hypertide_proto::schema::UTC;
use hypertide_runtime::{Error, SqlState};
use hypertide_sql::{
    functions::io::read_constant,
    pg_types::{binary, catalog::catalog, pg_type::PgType, text_output::TextStyle},
};

use super::frontend::{Bind, Format, PROTOCOL_VIOLATION};

/// Facts about the session that decide the meaning of texts.
#[derive(Clone, Copy, Debug)]
pub(super) struct TextContext {
    /// Settings of the session for texts.
    pub(super) style: TextStyle,
    /// Start of the transaction in microseconds since the Unix epoch.
    pub(super) now: i64,
}

/// Returns the type that a client declares for a parameter; `None` leaves it open.
pub(super) fn declared_type(oid: u32) -> Result<Option<PgType>, Error> {
    match PgType::of(oid) {
        PgType { oid: 0, .. } | PgType::UNKNOWN => Ok(None),
        known if catalog().type_entry(oid).is_some() => Ok(Some(known)),
        _ => Err(Error::new(SqlState("42704"), format!("type with OID {oid} does not exist"))),
    }
}

/// Types whose texts are names of objects that only the session knows: `regprocedure`, `regclass`, `regtype`, `regnamespace` and
/// `regrole`.
const NAMES_OF_OBJECTS: [u32; 5] = [2202, 2205, 2206, 4089, 4096];

/// Returns true if texts of this type are names that the session must look up.
pub(super) fn names_object(pg_type: PgType) -> bool {
    NAMES_OF_OBJECTS.contains(&pg_type.oid)
}

/// Decodes the values of a Bind message. The caller has checked their number, and replaced names of objects by their
/// OIDs.
pub(super) fn decode(
    bind: &Bind,
    types: &[PgType],
    context: TextContext,
) -> Result<Vec<ScalarValue>, Error> {
    let (given, wanted) = (bind.formats.len(), types.len());
    if given > 1 && given != wanted {
        let message = format!("bind message has {given} parameter formats but {wanted} parameters");
        return Err(Error::new(PROTOCOL_VIOLATION, message));
    }
    let values = bind.values.iter().zip(types).enumerate();
    values
        .map(|(at, (value, pg_type))| {
            let Some(value) = value.as_ref().filter(|_| *pg_type != PgType::VOID) else {
                return Ok(ScalarValue::try_new_null(&catalog().arrow_type(*pg_type))?);
            };
            let (decoded, shown) = match bind.format(at) {
                Format::Text => (read_text(*pg_type, value, context), " = '...'"),
                Format::Binary => (read_binary(*pg_type, value, at + 1), ""),
            };
            decoded.map_err(|error| {
                let portal = match bind.portal.as_str() {
                    "" => "unnamed portal".to_owned(),
                    name => format!("portal \"{name}\""),
                };
                in_context(error, &format!("{portal} parameter ${}{shown}", at + 1))
            })
        })
        .collect()
}

/// Adds a line to the context of an error.
fn in_context(mut error: Error, line: &str) -> Error {
    error.context = Some(match error.context.take() {
        Some(inner) => format!("{inner}\n{line}"),
        None => line.to_owned(),
    });
    error
}

fn read_text(
    pg_type: PgType,
    value: &[u8],
    TextContext { style, now }: TextContext,
) -> Result<ScalarValue, Error> {
    let pg_type = if names_object(pg_type) { PgType::OID } else { pg_type };
    Ok(read_constant(pg_type, binary::text(value)?, style, now)?)
}

/// Reads the binary value of the parameter with this number.
fn read_binary(pg_type: PgType, value: &[u8], number: usize) -> Result<ScalarValue, Error> {
    if let Some(value) = read_common_binary(pg_type, value) {
        return Ok(value);
    }
    let excess = |_| {
        let message = format!("incorrect binary data format in bind parameter {number}");
        hypertide_sql::Error::new(SqlState("22P03"), message)
    };
    let column: ArrayRef =
        binary::read_column(pg_type, &mut std::iter::once(Ok(Some(value))), &excess)?;
    Ok(ScalarValue::try_from_array(&column, 0)?)
}

/// Reads a valid number or moment without building an array for it.
fn read_common_binary(pg_type: PgType, value: &[u8]) -> Option<ScalarValue> {
    Some(match pg_type {
        PgType::INT2 => i16::from_be_bytes(value.try_into().ok()?).into(),
        PgType::INT4 => i32::from_be_bytes(value.try_into().ok()?).into(),
        PgType::INT8 => i64::from_be_bytes(value.try_into().ok()?).into(),
        PgType::FLOAT4 => f32::from_be_bytes(value.try_into().ok()?).into(),
        PgType::FLOAT8 => f64::from_be_bytes(value.try_into().ok()?).into(),
        PgType::TIMESTAMPTZ => {
            let micros = binary::read_whole(value, binary::take_timestamp).ok()?;
            ScalarValue::TimestampMicrosecond(Some(micros), Some(UTC.into()))
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn berlin() -> TextContext {
        TextContext { style: "Europe/Berlin".parse().unwrap(), now: 0 }
    }

    fn bind(formats: Vec<Format>, values: Vec<Option<&'static [u8]>>) -> Bind {
        Bind {
            portal: String::new(),
            statement: String::new(),
            formats,
            values: values.into_iter().map(|value| value.map(Bytes::from_static)).collect(),
            results: Vec::new(),
        }
    }

    #[test]
    fn text_values_are_read_in_the_zone_of_the_session() {
        let bind = bind(Vec::new(), vec![Some(b"2000-01-01 00:00"), None]);
        let values = decode(&bind, &[PgType::TIMESTAMPTZ, PgType::INT4], berlin()).unwrap();
        let time = ScalarValue::TimestampMicrosecond(Some(946_681_200_000_000), Some(UTC.into()));
        assert_eq!(values, [time, ScalarValue::Int32(None)]);
    }

    #[test]
    fn faults_tell_the_parameter() {
        let context = |error: Error| (error.state.0, error.message.clone(), error.context.clone());
        let text = bind(Vec::new(), vec![None, Some(b"x")]);
        let error = decode(&text, &[PgType::INT4; 2], berlin()).unwrap_err();
        let message = "invalid input syntax for type integer: \"x\"".to_owned();
        let place = Some("unnamed portal parameter $2 = '...'".to_owned());
        assert_eq!(context(error), ("22P02", message, place));
        let binary = bind(vec![Format::Binary], vec![Some(&[0; 5])]);
        let error = decode(&binary, &[PgType::INT4], berlin()).unwrap_err();
        let message = "incorrect binary data format in bind parameter 1".to_owned();
        let place = Some("unnamed portal parameter $1".to_owned());
        assert_eq!(context(error), ("22P03", message, place));
    }

    #[test]
    fn declared_types_must_exist() {
        assert_eq!(declared_type(0), Ok(None));
        assert_eq!(declared_type(705), Ok(None));
        assert_eq!(declared_type(1007), Ok(Some(PgType::INT4_ARRAY)));
        assert_eq!(declared_type(99_999).unwrap_err().state, SqlState("42704"));
    }
}
