//! Line protocol, remote write, OTLP and PromQL over HTTP.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use hypertide_proto::tls::TlsClient;
use serde_json::{Value, json};

use crate::{
    applications::answer,
    cluster::{Cluster, hypertide, succeed},
};

/// Posts a body, and returns the status and the body of the answer. Like a collector, it repeats a request after 503.
fn post(http: &str, target: &str, headers: &str, body: impl AsRef<[u8]>) -> (u16, String) {
    let (body, mut text) = (body.as_ref(), Vec::new());
    for _ in 0..20 {
        let mut stream = TcpStream::connect(http).expect("it listens");
        let head =
            format!("POST {target} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body].concat()).expect("it reads");
        text.clear();
        stream.read_to_end(&mut text).expect("it answers");
        if !text.starts_with(b"HTTP/1.0 503") {
            break;
        }
    }
    let text = String::from_utf8_lossy(&text);
    (
        text[9..12].parse().expect("it has a status"),
        text.split_once("\r\n\r\n").expect("it has a head").1.to_owned(),
    )
}

/// Returns an address that passes plain requests to the HTTP port of a secured cluster.
async fn start_tls_proxy(cluster: &Cluster) -> String {
    let authority = std::fs::read_to_string(cluster.dir().join("ca.crt")).expect("it is there");
    let (tls, http) =
        (TlsClient::new(&authority).expect("it is valid"), cluster.endpoint("a1", "http"));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(async move {
        while let Ok((mut plain, _)) = listener.accept().await {
            let stream = tokio::net::TcpStream::connect(&http).await.expect("it listens");
            let mut secured = tls.connect("127.0.0.1", stream).await.expect("it is trusted");
            // The server may close first.
            drop(tokio::io::copy_bidirectional(&mut plain, &mut secured).await);
        }
    });
    address
}

#[track_caller]
fn expect_answer((status, body): (u16, String), wanted: u16, parts: &[&str]) {
    assert!(status == wanted && parts.iter().all(|part| body.contains(part)), "{status} {body}");
}

fn read_api(http: &str, path: &str, form: &str) -> Value {
    let (status, body) = post(
        http,
        &format!("/api/v1/{path}"),
        "Content-Type: application/x-www-form-urlencoded\r\n",
        form,
    );
    assert_eq!(status, 200, "{body}");
    serde_json::from_str::<Value>(&body).expect("it is JSON")["data"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_are_stored_once_and_a_bad_one_costs_only_itself() {
    let cluster = Cluster::start(1, 1);
    let (http, client) = (cluster.endpoint("a1", "http"), cluster.connect("a1").await);
    let write = |lines: &str| post(&http, "/write?db=farm", "", lines);
    expect_answer(
        write("cpu,host=a idle=1.5,n=1i 1001\ncpu,host=a n=2i 1001\ncpu,host=a idle=2i 1002"),
        204,
        &[],
    );
    expect_answer(
        write("cpu,host=a n=2i 1001\nbroken\ncpu,host=a n=0.5,host=\"f\" 1002\na\"b;-- x'y=t 1"),
        400,
        &["line 2", "dropped=1"],
    );
    let rows = "SELECT (_nanos, host, idle, n, n__float, host__text) FROM farm.cpu ORDER BY _nanos";
    assert_eq!(answer(&client, rows).await, "(1,a,1.5,2,,) (2,a,2,,0.5,f)");
    assert_eq!(answer(&client, r#"SELECT "x'y" FROM farm."a""b;--""#).await, "t");

    let own = "CREATE TABLE farm.own (time timestamptz PRIMARY KEY, v int CHECK (v > 0), w text DEFAULT 'none')";
    assert_eq!(answer(&client, own).await, "");
    let lines = "own v=1 1000\nown v=0 2000\nown other=1 3000\nown,w=x v=2i 4000\nown v=3 1000";
    expect_answer(
        post(&http, "/api/v3/write_lp?db=farm&accept_partial=false", "", lines),
        400,
        &["own other=1"],
    );
    let checked = "own v=1 1000\nown v=2 2000\nown v=0 3000\nown v=4 4000";
    expect_answer(
        post(&http, "/api/v3/write_lp?db=farm&accept_partial=false", "", checked),
        400,
        &["own v=0", "violates check"],
    );
    assert_eq!(answer(&client, "TABLE farm.own").await, "");
    expect_answer(write(lines), 400, &["line 2: new row", "line 3: column", "dropped=2"]);
    assert_eq!(
        answer(&client, "SELECT (v, w) FROM farm.own ORDER BY time").await,
        "(1,none) (2,x)"
    );

    let rules = "CREATE TABLE public.keyless (time timestamptz, _series bigint, v float8);
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'seven' USING errcode = 'U0001'; END $$;
        CREATE TRIGGER t BEFORE INSERT ON farm.own FOR EACH ROW WHEN (new.v = 7) EXECUTE FUNCTION refuse();
        CREATE USER sender; GRANT USAGE ON SCHEMA farm TO sender; GRANT INSERT ON farm.cpu, farm.own TO sender;
        ALTER TABLE farm.own ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON farm.own USING (v <> 8)";
    assert_eq!(answer(&client, rules).await, "");
    expect_answer(post(&http, "/write?db=hypertide", "", "keyless v=1"), 400, &["needs the key"]);
    let as_sender = |lines| post(&http, "/write?db=farm&u=sender", "", lines);
    let causes = ["1: seven", "2: new row", "3: must be owner", "4: permission", "dropped=4"];
    expect_answer(as_sender("own v=7\nown v=8\ncpu z=1 1\nnew v=1\nown v=9"), 400, &causes);
    expect_answer(as_sender("new v=1"), 403, &[]);

    // A body that is still on its way keeps no large one waiting.
    let mut slow = TcpStream::connect(&http).unwrap();
    slow.write_all(b"POST /write?db=farm HTTP/1.0\r\nContent-Length: 9\r\n\r\ncpu").unwrap();
    expect_answer(write(&"#".repeat(5 << 20)), 204, &[]);
    drop(slow);

    for (limit, value, lines, status) in [
        ("tables", 2, "third v=1", 400),
        ("columns", 8, "cpu more=1", 400),
        ("new_chunks", 0, "cpu n=1i", 400),
        ("body_bytes", 4, "cpu n=1i", 413),
    ] {
        let setting = format!("hypertide.ingest_max_{limit}");
        assert_eq!(
            answer(&client, &format!("ALTER DATABASE hypertide SET {setting} = {value}")).await,
            ""
        );
        expect_answer(write(lines), status, &[&setting]);
    }
    expect_answer(post(&http, "/write?db=pg_catalog", "", ""), 400, &[]);
    expect_answer(post(&http, "/write?db=farm", "Origin: null\r\n", ""), 403, &[]);
    expect_answer(post(&http, "/api/v1/labels", "Host: other.example\r\n", ""), 403, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn senders_at_several_nodes_define_and_repeat_at_once() {
    let cluster = Cluster::start(3, 3);
    let nodes = ["a1", "a2", "a3"].map(|node| cluster.endpoint(node, "http"));
    let send = |times: std::ops::Range<u32>| {
        std::thread::scope(|threads| {
            for (sender, http) in nodes.iter().enumerate() {
                let lines = String::from_iter(
                    times.clone().map(|at| format!("m,host=h{} v={at},f{sender}=1 {at}\n", at % 7)),
                );
                threads.spawn(move || {
                    for database in ["farm", "prometheus"] {
                        expect_answer(
                            post(
                                http,
                                &format!("/api/v2/write?bucket={database}&precision=s"),
                                "",
                                &lines,
                            ),
                            204,
                            &[],
                        );
                    }
                });
            }
        })
    };
    send(0..40);
    cluster.verb("kill", &["d1"]);
    send(20..60);
    let client = cluster.connect("a1").await;
    assert_eq!(
        answer(&client, "SELECT (count(*), sum(v), sum(f0 + f1 + f2)) FROM farm.m").await,
        "(60,1770,180)"
    );
    assert_eq!(
        answer(&client, "SELECT (count(*), sum(value)) FROM prometheus.metrics").await,
        "(240,1950)"
    );
    assert_eq!(
        read_api(&nodes[1], "query", "time=60&query=sum(sum_over_time(m_v[5m]))")["result"][0]["value"]
            [1],
        "1770"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_of_all_protocols_answer_promql() {
    let cluster = Cluster::start(1, 2);
    let (http, client) = (cluster.endpoint("a1", "http"), cluster.connect("a1").await);
    let write = |lines: &str| post(&http, "/write?db=prometheus&precision=s", "", lines);
    let value = |query: &str, at: u32| {
        read_api(&http, "query", &format!("time={at}&query={query}"))["result"][0]["value"][1]
            .clone()
    };
    assert_eq!(value("up or down", 0), Value::Null);
    let lines = String::from_iter(
        (0..40).map(|at| format!("hits,host=h{} value={} {}\n", at % 2, at * 20, 86_200 + at * 10)),
    );
    expect_answer(write(&lines), 204, &[]);
    expect_answer(
        write("hits,host=h0 value=7 86200\nhits,host=h1 value=20 86210"),
        400,
        &["another value", "dropped=1"],
    );

    // Snappy with one literal: a stale marker for hits{host="h0"} at 86,600 s.
    let stale = b"\x30\xbc\n\x2e\n\x10\n\x08__name__\x12\x04hits\n\n\n\x04host\x12\x02h0\x12\x0e\x09\x02\0\0\0\0\0\xf0\x7f\x10\xc0\xd2\xa5\x29";
    expect_answer(
        post(&http, "/api/v1/write", "Content-Type: application/x-protobuf\r\n", stale),
        204,
        &[],
    );
    let point = json!({ "timeUnixNano": "1000000000", "count": "3", "sum": 9, "positive": { "offset": 1, "bucketCounts": ["3"] } });
    let metric = json!({ "name": "wait", "unit": "s", "exponentialHistogram": { "aggregationTemporality": 2, "dataPoints": [point] } });
    let export =
        json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": [metric] }] }] }).to_string();
    for pushdown in ["off", "on"] {
        assert_eq!(
            post(&http, "/v1/metrics", "Content-Type: application/json\r\n", &export),
            (200, "{}".to_owned())
        );
        assert_eq!(
            answer(
                &client,
                &format!("ALTER DATABASE hypertide SET hypertide.enable_pushdown = {pushdown}")
            )
            .await,
            ""
        );
        assert_eq!(value("sum(irate(hits[2m]))", 86_410), "4");
        assert_eq!([value("count(hits)", 86_599), value("count(hits)", 86_600)], ["2", "1"]);
        assert_eq!(value("histogram_avg(wait_seconds)", 1), "3");
    }
    assert_eq!(read_api(&http, "label/host/values", ""), json!(["h0", "h1"]));
    assert_eq!(
        read_api(&http, "series", "match[]=hits{host!~'.0'}"),
        json!([{ "__name__": "hits", "host": "h1" }])
    );
    assert_eq!(read_api(&http, "metadata", "")["wait_seconds"][0]["type"], "histogram");

    // On the second day, the id of h1 comes to belong to another series, although the access node remembers it.
    let rename = "UPDATE prometheus.series SET metric = 'other' WHERE day = '1970-01-02 00:00+00' AND labels ->> 'host' = 'h1'";
    assert_eq!(answer(&client, rename).await, "");
    let count = || value("count_over_time(hits{host='h1'}[1h])", 86_700);
    assert_eq!(count(), "10");
    expect_answer(write("hits,host=h1 value=1 86700"), 204, &[]);
    assert_eq!(count(), "11");
    assert_eq!(answer(&client, "TRUNCATE prometheus.series, prometheus.samples").await, "");
    expect_answer(write("hits,host=h1 value=1 86700"), 204, &[]);
    assert_eq!(count(), "1");

    cluster.verb("pause", &["d1"]);
    cluster.verb("pause", &["d2"]);
    expect_answer(
        post(&http, "/api/v1/query?query=hits&time=86700&timeout=50ms", "", ""),
        503,
        &[r#""errorType":"timeout""#],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_may_fill_a_column_of_a_series_but_not_change_it() {
    let cluster = Cluster::start(1, 1);
    let (http, client) = (cluster.endpoint("a1", "http"), cluster.connect("a1").await);
    let write = |lines: &str| post(&http, "/write?db=prometheus", "", lines);
    expect_answer(write("first value=1 1"), 204, &[]);
    let trigger = "ALTER TABLE prometheus.series ADD team text;
        CREATE FUNCTION edit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            new.team := 'north';
            IF new.metric = 'changed' THEN new.labels := '{}'; ELSIF new.metric = 'dropped' THEN RETURN NULL; END IF;
            RETURN new;
        END $$;
        CREATE TRIGGER t BEFORE INSERT ON prometheus.series FOR EACH ROW EXECUTE FUNCTION edit()";
    assert_eq!(answer(&client, trigger).await, "");
    expect_answer(
        write("changed,host=a value=2 1\nkept,host=a value=8 1\ndropped value=4 1"),
        400,
        &["must not change or drop", "at 0 ms for changed{", "for dropped{}", "dropped=2"],
    );
    let stored = "SELECT (metric, team, value) FROM prometheus.series FULL JOIN prometheus.samples USING (series_id) ORDER BY value";
    assert_eq!(answer(&client, stored).await, "(first,,1) (kept,north,8)");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_of_the_view_reads_the_series_of_its_days() {
    let cluster = Cluster::start(1, 1);
    let (http, client) = (cluster.endpoint("a1", "http"), cluster.connect("a1").await);
    let lines = String::from_iter((0..5).map(|day| format!("m value={day} {}\n", day * 24 + 9)));
    expect_answer(post(&http, "/write?db=prometheus&precision=h", "", lines), 204, &[]);
    let sql = "SELECT value FROM prometheus.metrics WHERE time > '1970-01-02 08:00Z' AND time < '1970-01-03 10:00Z' ORDER BY 1";
    assert_eq!(answer(&client, sql).await, "1 2");
    let plan = answer(&client, &format!("EXPLAIN {sql}")).await;
    assert!(plan.contains("read=4 excluded=6"), "{plan}");
    // Grafana sends these milliseconds in place of seconds.
    assert_eq!(
        read_api(&http, "query_exemplars", "query=test&start=1798799320000&end=1798799320001"),
        json!([])
    );

    for target in ["write?db=sent", "api/v1/write"] {
        let words = format!("bench send http://{http}/{target} --rows 25 --hosts 2 --batch 10");
        succeed(hypertide().args(words.split(' ')));
    }
    let equal = "SELECT count(*) FROM sent.cpu JOIN prometheus.metrics USING (time)
        WHERE (metric, labels ->> 'hostname', value) = ('cpu_usage_idle', hostname, usage_idle)";
    assert_eq!(answer(&client, equal).await, "25");
}

#[tokio::test(flavor = "multi_thread")]
async fn senders_have_the_rights_of_their_roles() {
    let cluster = Cluster::start_secured(1, 1);
    let (http, client) = (start_tls_proxy(&cluster).await, cluster.connect("a1").await);
    let roles = "CREATE USER keeper PASSWORD 'one'; CREATE USER sender PASSWORD 'two'; CREATE SCHEMA prometheus AUTHORIZATION keeper";
    assert_eq!(answer(&client, roles).await, "");
    let call = |target: &str, token: &str| {
        post(&http, target, &format!("Authorization: Token {token}\r\n"), "up value=1 1")
    };
    let write = |token| call("/write?db=prometheus", token);
    for (token, status) in [
        ("none", 401),
        ("keeper:two", 401),
        ("sender:two", 403),
        ("keeper:one", 204),
        ("sender:two", 403),
    ] {
        expect_answer(write(token), status, &[]);
    }
    let grants = "GRANT USAGE ON SCHEMA prometheus TO sender; GRANT INSERT ON ALL TABLES IN SCHEMA prometheus TO sender; ALTER USER keeper PASSWORD 'three'";
    assert_eq!(answer(&client, grants).await, "");
    expect_answer(write("sender:two"), 204, &[]);
    expect_answer(write("keeper:one"), 401, &[]);
    expect_answer(call("/api/v1/query?query=up&time=1", "sender:two"), 403, &[]);
    expect_answer(call("/api/v1/query?query=up&time=1", "keeper:three"), 200, &["\"up\""]);
    let hidden = "GRANT SELECT ON ALL TABLES IN SCHEMA prometheus TO sender; ALTER TABLE prometheus.series ENABLE ROW LEVEL SECURITY;
        SET ROLE sender; SELECT count(*) FROM prometheus.metrics";
    assert_eq!(answer(&client, hidden).await, "0");
}
