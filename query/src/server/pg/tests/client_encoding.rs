//! Clients that choose another encoding and date order when they connect.

use super::{Server, message, query, states};

/// Sends messages as a client with WIN1252 and DMY, and returns the response.
async fn exchange(messages: &[Vec<u8>]) -> Vec<u8> {
    let startup = b"\0\x03\0\0user\0hypertide\0client_encoding\0windows-1252\0DateStyle\0dmy\0\0";
    let all = [&message(0, startup)[1..], &messages.concat(), &message(b'X', b"")].concat();
    Server::start().await.exchange(&all, false).await
}

fn assert_holds(answer: &[u8], part: &[u8]) {
    let is_found = answer.windows(part.len()).any(|window| window == part);
    assert!(is_found, "no {} in {}", part.escape_ascii(), answer.escape_ascii());
}

/// Returns values with their number and lengths.
fn tuple(values: &[&[u8]]) -> Vec<u8> {
    let mut bytes = (values.len() as u16).to_be_bytes().to_vec();
    for value in values {
        bytes.extend((value.len() as u32).to_be_bytes());
        bytes.extend(*value);
    }
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_rows_and_errors_have_the_encoding_of_the_client() {
    let answer = exchange(&[
        message(b'Q', b"select chr(176) \"\xe9\", ascii('\x80'), pg_client_encoding()\0"),
        message(b'Q', b"select '\xe4'::int\0"),
        message(b'Q', b"select '\x81'\0"),
        query("select chr(937)"),
        query("copy (select chr(8364)) to stdout"),
        query("copy (select chr(8364)) to stdout (encoding 'utf8')"),
        query("copy (select chr(8364)) to stdout (encoding 'latin1')"),
        query("copy (select chr(223)) to stdout (format binary)"),
        query("begin; set names 'utf8'; select chr(252); rollback; select chr(246)"),
    ])
    .await;
    assert_eq!(states(&answer), ["22P02", "22P05", "22P05", "22P05"]);
    assert_holds(&answer, &message(b'S', b"client_encoding\0WIN1252\0"));
    assert_holds(&answer, &message(b'S', b"DateStyle\0ISO, DMY\0"));
    assert_holds(&answer, b"\0\x03\xe9\0");
    assert_holds(&answer, &message(b'D', &tuple(&[b"\xb0", b"8364", b"WIN1252"])));
    assert_holds(&answer, b"integer: \"\xe4\"");
    assert_holds(&answer, &message(b'd', b"\x80\n"));
    assert_holds(&answer, &message(b'd', "€\n".as_bytes()));
    for value in [b"\xdf", "ü".as_bytes(), b"\xf6"] {
        assert_holds(&answer, &tuple(&[value]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_and_binary_values_follow_the_settings_of_the_client() {
    let array = b"\0\0\0\x01\0\0\0\0\0\0\0\x19\0\0\0\x01\0\0\0\x01\0\0\0\x01\x80";
    let sql = b"\0select $1::date::text, $2::text[], $3::bytea, row(($2)[1] || $4)\0\0\0";
    let formats = b"\0\0\0\x04\0\0\0\x01\0\x01\0\0".as_slice();
    let values = tuple(&[b"07.04.2021", array, b"\x81", b"\xb0"]);
    let answer = exchange(&[
        message(b'P', sql),
        message(b'B', &[formats, &values, b"\0\x01\0\x01"].concat()),
        message(b'E', &[0; 5]),
        message(b'S', b""),
    ])
    .await;
    let record = b"\0\0\0\x01\0\0\0\x19\0\0\0\x02\x80\xb0";
    assert_holds(&answer, &message(b'D', &tuple(&[b"2021-04-07", array, b"\x81", record])));
}
