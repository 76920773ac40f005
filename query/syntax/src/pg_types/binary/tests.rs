//! Faults in binary values, with PostgreSQL's errors. The tests of the server have values of all types.

use hex::FromHex as _;

use super::*;
use crate::pg_types::{pg_type::PgType, type_names::named_type};

fn type_of(name: &str) -> PgType {
    use sqlparser::{dialect::PostgreSqlDialect, parser::Parser};
    let mut parser = Parser::new(&PostgreSqlDialect {}).try_with_sql(name).unwrap();
    named_type(&parser.parse_data_type().unwrap()).unwrap()
}

fn read(pg_type: PgType, bytes: &[u8]) -> Result<arrow::array::ArrayRef, Error> {
    let excess = |at| malformed(format_args!("too long: value {at}"));
    read_column(pg_type, &mut std::iter::once(Ok(Some(bytes))), &excess)
}

#[test]
fn faults_are_those_of_postgres() {
    for (name, bytes, state, message) in [
        ("int4", "000000", "08P01", "insufficient data left in message"),
        ("int4", "0000000000", "22P03", "too long: value 1"),
        ("bool", "", "08P01", "no data left in message"),
        ("text", "ff", "22021", "invalid byte sequence for encoding \"UTF8\": 0xff"),
        ("varchar", "610062", "22021", "invalid byte sequence for encoding \"UTF8\": 0x00"),
        ("uuid", "00", "08P01", "insufficient data left in message"),
        ("json", "7b", "22P02", "invalid input syntax for type json"),
        ("jsonb", "", "08P01", "insufficient data left in message"),
        ("jsonb", "7b7d", "22P03", "unsupported jsonb version number 123"),
        ("jsonb", "017b", "22P02", "invalid input syntax for type json"),
        ("date", "ffda963d", "22008", "date out of range"),
        ("date", "7fda9712", "22008", "date out of range"),
        ("time", "ffffffffffffffff", "22008", "time out of range"),
        ("time", "000000141dd76001", "22008", "time out of range"),
        ("timetz", "00000000000000000000e100", "22009", "time zone displacement out of range"),
        ("timestamp", "7ffffffffffffffe", "22008", "timestamp out of range"),
        ("interval", "00", "08P01", "insufficient data left in message"),
        ("numeric", "0001000000000000", "08P01", "insufficient data left in message"),
        ("numeric", "00010000000000002710", "22P03", "invalid digit in external \"numeric\" value"),
        ("numeric", "00010000000100000001", "22P03", "invalid sign in external \"numeric\" value"),
        ("numeric", "00010000000040000001", "22P03", "invalid scale in external \"numeric\" value"),
        ("numeric", "0001000000000000000100", "22P03", "too long: value 1"),
        ("name", &"78".repeat(70), "42622", "identifier too long"),
        ("\"char\"", "6162", "22P03", "too long: value 1"),
        ("inet", "0220000301020304", "22P03", "invalid length in external \"inet\" value"),
        ("cidr", "0218010401020304", "22P03", "invalid external \"cidr\" value"),
    ] {
        let error = read(type_of(name), &Vec::from_hex(bytes).unwrap()).expect_err(name);
        assert_eq!((error.state.0, error.message.as_str()), (state, message), "{name} {bytes}");
    }
}

/// Header of an array of integers, then its only dimension and its elements.
#[test]
fn faults_of_arrays_are_those_of_postgres() {
    const ONE: &str = "0000000400000001";
    for (parts, state, message) in [
        (["", "", ""], "08P01", "insufficient data left in message"),
        (["ffffffff0000000000000017", "", ""], "22P03", "invalid number of dimensions: -1"),
        (
            ["000000070000000000000017", "", ""],
            "54000",
            "number of array dimensions (7) exceeds the maximum allowed (6)",
        ),
        (["000000010000000200000017", "0000000100000001", ONE], "22P03", "invalid array flags"),
        (
            ["000000010000000000000014", "0000000100000001", ONE],
            "42804",
            "binary data has array element type 20 (bigint) instead of expected 23 (integer)",
        ),
        (
            ["000000010000000000000017", "7735940000000001", ""],
            "54000",
            "array size exceeds the maximum allowed (134217727)",
        ),
        (
            ["000000010000000000000017", "0000000200000001", ONE],
            "08P01",
            "insufficient data left in message",
        ),
        (
            ["000000010000000000000017", "0000000100000001", "fffffffe"],
            "22P03",
            "insufficient data left in message",
        ),
        (
            ["000000010000000000000017", "0000000100000001", "000000050000000000"],
            "22P03",
            "improper binary format in array element 1",
        ),
        (["000000010000000000000017", "0000000000000001", ONE], "22P03", "too long: value 1"),
        (
            ["000000010000000000000017", "0000000100000000", ONE],
            "0A000",
            "an array whose first subscript is not 1 is not supported",
        ),
        (
            ["000000020000000000000017", "00000001000000010000000100000001", ONE],
            "0A000",
            "an array of several dimensions is not supported",
        ),
    ] {
        let bytes = Vec::from_hex(parts.concat()).unwrap();
        let error = read(PgType::INT4_ARRAY, &bytes).expect_err(message);
        assert_eq!((error.state.0, error.message.as_str()), (state, message), "{parts:?}");
    }
}

#[test]
fn values_must_end_where_their_data_ends() {
    assert_eq!(read_whole(&[0; 4], take_date), Ok(EPOCH_DAYS));
    let error = read_whole(&[0; 5], take_date).unwrap_err();
    assert_eq!((error.state.0, error.message.as_str()), ("22P03", "incorrect binary data format"));
}
