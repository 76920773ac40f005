//! Types and values of parameters and results, as a client that uses the binary format for everything sees them.

use std::{
    fmt::Debug,
    net::IpAddr,
    time::{Duration, SystemTime},
};

use tokio_postgres::{
    Client,
    types::{FromSqlOwned, ToSql, Type},
};
use uuid::Uuid;

use super::{Server, message, startup, states};

/// Sends a value as a parameter of this type, and expects it back.
async fn assert_returned<T>(client: &Client, pg_type: Type, value: T)
where
    T: ToSql + FromSqlOwned + PartialEq + Debug + Sync,
{
    let types = std::slice::from_ref(&pg_type);
    let statement = client.prepare_typed("select $1", types).await.expect("it is known");
    assert_eq!((statement.params(), statement.columns()[0].type_()), (types, &pg_type));
    let row = client.query_one(&statement, &[&value]).await.expect("the value is read");
    assert_eq!(row.get::<_, T>(0), value, "{pg_type}");
}

#[tokio::test(flavor = "multi_thread")]
async fn values_of_all_types_return_as_they_were_sent() {
    let server = Server::start().await;
    let client = &server.connect().await;
    assert_returned(client, Type::BOOL, true).await;
    assert_returned(client, Type::CHAR, 97_i8).await;
    assert_returned(client, Type::INT2, Some(-2_i16)).await;
    assert_returned(client, Type::INT4, i32::MIN).await;
    assert_returned(client, Type::INT4, None::<i32>).await;
    assert_returned(client, Type::INT8, i64::MAX).await;
    assert_returned(client, Type::OID, u32::MAX).await;
    assert_returned(client, Type::FLOAT4, 1.5_f32).await;
    assert_returned(client, Type::FLOAT8, -0.1_f64).await;
    for pg_type in [Type::TEXT, Type::VARCHAR, Type::BPCHAR, Type::NAME] {
        assert_returned(client, pg_type, "é 'x'".to_owned()).await;
    }
    assert_returned(client, Type::BYTEA, vec![0_u8, 255]).await;
    assert_returned(client, Type::UUID, Uuid::from_u128(7)).await;
    let time = SystemTime::UNIX_EPOCH + Duration::from_micros(1_000_000_001);
    assert_returned(client, Type::TIMESTAMP, time).await;
    assert_returned(client, Type::TIMESTAMPTZ, time).await;
    assert_returned(client, Type::INET, IpAddr::from([10, 0, 0, 1])).await;
    assert_returned(client, Type::INT4_ARRAY, vec![Some(1), None]).await;
    assert_returned(client, Type::INT8_ARRAY, Vec::<i64>::new()).await;
    assert_returned(client, Type::TEXT_ARRAY, vec!["a b".to_owned(), "{".to_owned()]).await;
    assert_returned(client, Type::TIMESTAMPTZ_ARRAY, vec![time]).await;
    assert_returned(client, Type::UUID_ARRAY, vec![Uuid::from_u128(7)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn columns_have_the_types_that_postgres_tells() {
    let server = Server::start().await;
    let client = server.connect().await;
    for (expression, pg_type) in [
        ("1", Type::INT4),
        ("3000000000", Type::INT8),
        ("1.5", Type::NUMERIC),
        ("'a'", Type::TEXT),
        ("null", Type::TEXT),
        ("'a'::varchar(20)", Type::VARCHAR),
        ("'a'::char(3)", Type::BPCHAR),
        ("'a'::name", Type::NAME),
        ("5::oid", Type::OID),
        ("'{}'::json", Type::JSON),
        ("'{}'::jsonb", Type::JSONB),
        ("array[1, 2]", Type::INT4_ARRAY),
        ("array['a']", Type::TEXT_ARRAY),
        ("interval '1 day'", Type::INTERVAL),
        ("time '12:00'", Type::TIME),
        ("date '2024-01-01' + interval '1 day'", Type::TIMESTAMP),
        ("now()", Type::TIMESTAMPTZ),
        ("row(1, 2)", Type::RECORD),
        ("pg_typeof(1)", Type::REGTYPE),
    ] {
        let statement = client.prepare(&format!("select {expression}")).await.expect(expression);
        assert_eq!(statement.columns()[0].type_(), &pg_type, "{expression}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_have_the_types_of_their_uses() {
    let server = Server::start().await;
    let client = server.connect().await;
    for (condition, pg_type) in [
        ("1 = $1", Type::INT4),
        ("2.5 > $1", Type::NUMERIC),
        ("'a' = any($1)", Type::TEXT_ARRAY),
        ("5 = any($1::int8[])", Type::INT8_ARRAY),
        ("now() > $1", Type::TIMESTAMPTZ),
        ("now() - $1::interval < now()", Type::INTERVAL),
        ("$1", Type::BOOL),
    ] {
        let statement =
            client.prepare(&format!("select 1 where {condition}")).await.expect(condition);
        assert_eq!(statement.params(), [pg_type], "{condition}");
    }
    let found = "select x from generate_series(1, 9) x where x = any($1) order by x limit $2";
    let rows = client.query(found, &[&vec![7, 3, 12, 9], &2_i64]).await.expect("it runs");
    assert_eq!(rows.iter().map(|row| row.get::<_, i32>(0)).collect::<Vec<_>>(), [3, 7]);
}

#[tokio::test(flavor = "multi_thread")]
async fn texts_of_parameters_may_name_tables() {
    let server = Server::start().await;
    for (name, state, found) in [("pg_class", None, true), ("nothing", Some("42P01"), false)] {
        let mut all = startup();
        all.extend(message(b'P', b"\0select $1::regclass::oid\0\0\0"));
        let length = (name.len() as u32).to_be_bytes();
        let bind = [&b"\0\0\0\0\0\x01"[..], &length, name.as_bytes(), b"\0\0"].concat();
        all.extend(message(b'B', &bind));
        all.extend(message(b'E', b"\0\0\0\0\0"));
        all.extend(message(b'S', b""));
        all.extend(message(b'X', b""));
        let answer = server.exchange(&all, false).await;
        assert_eq!(states(&answer).first().map(String::as_str), state, "{name}");
        assert_eq!(answer.windows(4).any(|bytes| bytes == b"1259"), found, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn arguments_of_execute_are_converted_to_the_declared_types() {
    let server = Server::start().await;
    let client = server.connect().await;
    let answer = async |sql: &str| {
        let messages = client.simple_query(sql).await.map_err(|error| {
            let error = error.as_db_error().expect("the server answers");
            format!("{} {}", error.code().code(), error.message())
        })?;
        let row = messages.iter().find_map(|message| match message {
            tokio_postgres::SimpleQueryMessage::Row(row) => row.get(0).map(ToOwned::to_owned),
            _ => None,
        });
        Ok::<_, String>(row.unwrap_or_default())
    };
    for (sql, expected) in [
        ("prepare a (int[], numeric, interval) as select $1[2] * $2, $3", Ok("")),
        ("execute a ('{1,2}', 1.50, '1 day')", Ok("3.00")),
        ("execute a (array[1, 4], 2.5::float8, interval '1 day')", Ok("10.0")),
        (
            "execute a ('{1}', 1)",
            Err("42601 wrong number of parameters for prepared statement \"a\""),
        ),
        (
            "execute a (1, 1, '1 day')",
            Err(
                "42804 parameter $1 of type integer cannot be coerced to the expected type integer[]",
            ),
        ),
        ("prepare b (nonsense) as select $1", Err("42704 type \"nonsense\" does not exist")),
        ("prepare c as select $1 + 1", Ok("")),
        ("execute c (2.5)", Ok("4")),
    ] {
        let expected = expected.map(str::to_owned).map_err(str::to_owned);
        assert_eq!(answer(sql).await, expected, "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn result_columns_name_their_table_and_column() {
    let server = Server::start().await;
    let client = &server.connect().await;
    let definitions =
        "CREATE TABLE st (gone int, a int PRIMARY KEY, b text); ALTER TABLE st DROP gone;
        CREATE TABLE su (a int, c int); CREATE VIEW sv AS SELECT b, a + 1 AS d FROM st";
    client.batch_execute(definitions).await.unwrap();
    let lookup = "SELECT attrelid::regclass::text || '.' || attname FROM pg_attribute
        WHERE attrelid = $1 AND attnum = $2";
    for (sql, expected) in [
        ("SELECT b AS x, a + 1, a, a::bigint FROM st", "st.b - st.a -"),
        ("SELECT st.a, c FROM st LEFT JOIN su USING (a) ORDER BY b", "st.a su.c"),
        ("SELECT * FROM (SELECT b, b AS e, count(*) FROM st GROUP BY b) s", "st.b st.b -"),
        ("WITH w AS (SELECT * FROM su) SELECT x.c, y.a FROM w x, w y", "su.c su.a"),
        ("SELECT * FROM sv", "sv.b sv.d"),
        ("SELECT a FROM st UNION SELECT a FROM su", "-"),
        ("SELECT b FROM st FOR UPDATE", "st.b"),
        ("INSERT INTO st VALUES (1) RETURNING b, -a", "st.b -"),
        ("WITH d AS (DELETE FROM su RETURNING c) SELECT * FROM d", "su.c"),
    ] {
        let mut names: Vec<String> = Vec::new();
        for column in client.prepare(sql).await.unwrap().columns() {
            let row = client.query_opt(lookup, &[&column.table_oid(), &column.column_id()]).await;
            names.push(row.unwrap().map_or_else(|| "-".to_owned(), |row| row.get(0)));
        }
        assert_eq!(names.join(" "), expected, "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_leave_out_parameters_of_type_void() {
    let server = Server::start().await;
    let client = &server.connect().await;
    let call = client.prepare_typed("select * from upper($1, $2)", &[Type::VOID, Type::TEXT]).await;
    assert_eq!(call.unwrap().columns()[0].type_(), &Type::TEXT);
}
