//! Cursors over the protocol: as portals, with parameters, and under a time limit.

use super::*;

const ENDLESS: &str =
    "SELECT a + b FROM generate_series(1, 100000) a, generate_series(1, 100000) b";

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

/// Returns the values of rows with one column, `T` for a description, `s` for a suspension, and `E` for an error.
async fn transcript(server: &Server, messages: &[Vec<u8>]) -> String {
    let bytes = [startup(), query("BEGIN"), messages.concat(), message(b'X', b"")].concat();
    let answer = server.exchange(&bytes, false).await;
    let mut rest = answer.as_slice();
    let mut shown = Vec::new();
    while let Some(([kind, length @ ..], more)) = rest.split_first_chunk::<5>() {
        let body;
        (body, rest) = more.split_at(u32::from_be_bytes(*length) as usize - 4);
        match kind {
            b'D' => shown.push(body[6..].escape_ascii().to_string()),
            b'T' | b's' | b'E' => shown.push(char::from(*kind).to_string()),
            _ => {}
        }
    }
    shown.join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn cursors_and_portals_share_their_names() {
    let server = Server::start().await;
    let execute = || message(b'E', b"c\0\0\0\0\x02");
    let cursor = [
        query("DECLARE c BINARY CURSOR FOR SELECT generate_series(1, 4)::smallint"),
        message(b'D', b"Pc\0"),
        execute(),
        query("FETCH c"),
        execute(),
        message(b'C', b"Pc\0"),
        query("FETCH c"),
    ];
    assert_eq!(transcript(&server, &cursor).await, r"T \x00\x01 \x00\x02 s T \x00\x03 \x00\x04 E");
    for (start, expected) in [(execute(), "1 2 s T 6 7 8 s E"), (Vec::new(), "T 4 5 6 s E")] {
        let portal = [
            message(b'P', b"\0SELECT generate_series(1, 9)\0\0\0"),
            message(b'B', b"c\0\0\0\0\0\0\0\0"),
            start,
            query("MOVE 3 c; FETCH c"),
            execute(),
            query("CLOSE c"),
            execute(),
        ];
        assert_eq!(transcript(&server, &portal).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_cursor_takes_parameters_and_little_memory() {
    let server = Server::start().await;
    let client = server.connect().await;
    let declare = "DECLARE c SCROLL CURSOR WITH HOLD FOR SELECT n, repeat('.', 40) FROM generate_series(1, $1::bigint) AS n";
    client.execute(declare, &[&150_000_i64]).await.unwrap();
    assert!(server.engine.runtime.memory_pool.reserved() < 3 << 20);
    client.batch_execute("MOVE ABSOLUTE 20001 IN c").await.unwrap();
    let rows = client.query("FETCH BACKWARD ALL FROM c", &[]).await.unwrap();
    assert!(rows.iter().map(|row| row.get::<_, i64>(0)).eq((1..=20_000).rev()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_statement_ends_the_query_of_its_cursor() {
    let server = Server::start().await;
    let client = server.connect().await;
    for endless in ["MOVE ALL IN c", "COMMIT"] {
        let declare = format!(
            "BEGIN; DECLARE c CURSOR WITH HOLD FOR {ENDLESS}; SET LOCAL statement_timeout = 50"
        );
        client.batch_execute(&declare).await.unwrap();
        for (sql, state) in [(endless, "57014"), ("ROLLBACK; FETCH c", "34000")] {
            assert_eq!(
                client.batch_execute(sql).await.unwrap_err().code().unwrap().code(),
                state,
                "{sql}"
            );
        }
        server.idle().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_query_of_a_waiting_cursor_ends_by_itself() {
    let server = Server::start().await;
    let client = server.connect().await;
    let declare =
        "BEGIN; DECLARE c NO SCROLL CURSOR FOR SELECT * FROM generate_series(1, 500000); FETCH c";
    client.batch_execute(declare).await.unwrap();
    server.idle().await;
    assert_eq!(client.execute("MOVE ALL IN c", &[]).await.unwrap(), 499_999);
}
