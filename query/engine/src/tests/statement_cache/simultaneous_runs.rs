//! Tests that the runs of one cached plan share no state, on access nodes and on data nodes.

use std::sync::Barrier;

use super::TwinSessions;

const CLIENTS: usize = 4;
const ROUNDS: usize = 4;

/// Queries with operators that keep state while they run. Each client has its own number for `#`.
const QUERIES: [&str; 13] = [
    "SELECT v FROM m WHERE v > # ORDER BY v LIMIT 3",
    "SELECT time FROM m WHERE v < # ORDER BY time DESC LIMIT 7",
    "SELECT id FROM t WHERE n > # ORDER BY n + id, id LIMIT 3",
    "SELECT v / 10, count(*) FROM m WHERE v > # GROUP BY 1 ORDER BY sum(v) LIMIT 3",
    "SELECT time_bucket('1 hour', time), max(v) FROM m WHERE v < # GROUP BY 1 ORDER BY 1 DESC LIMIT 3",
    "SELECT m.v, t.id FROM m JOIN t ON t.n = m.v WHERE m.v > # ORDER BY m.v + t.id, 1 LIMIT 3",
    "SELECT DISTINCT ON (host) host, v FROM m WHERE v < # ORDER BY host, time DESC",
    "SELECT min(v), max(v), count(DISTINCT host) FROM m WHERE v > #",
    "SELECT v FROM (SELECT v, row_number() OVER (PARTITION BY host ORDER BY v) AS r FROM m WHERE v > #) x WHERE r < 3 ORDER BY v",
    "WITH c AS MATERIALIZED (SELECT v FROM m WHERE v > # ORDER BY v LIMIT 2) SELECT a.v, b.v FROM c a, c b ORDER BY 1, 2",
    "WITH RECURSIVE r AS (SELECT id FROM t WHERE n = # UNION SELECT t.id FROM r JOIN t ON t.id = r.id / 2) SELECT sum(id) FROM r",
    "SELECT v FROM m WHERE v = (SELECT min(n) FROM t WHERE n > #)",
    "SELECT n FROM (SELECT n FROM t WHERE id = # UNION SELECT generate_series(id, id + 9) FROM t WHERE id = #) x ORDER BY n LIMIT 3",
];

#[test]
fn clients_that_run_one_shape_at_once_get_their_own_answers() {
    let mut twins = TwinSessions::start();
    twins.change("CREATE TABLE t (id int PRIMARY KEY, n int)");
    twins.change("INSERT INTO t SELECT i, i * 7 % 1440 FROM generate_series(0, 1439) i");
    let start = Barrier::new(CLIENTS);
    let mut wrong = Vec::new();
    for query in QUERIES {
        let cases: [_; CLIENTS] = std::array::from_fn(|client| {
            let sql = query.replace('#', &(100 + 300 * client).to_string());
            let expected = twins.both(&sql);
            assert!(!expected.contains("ERROR"), "{sql}: {expected}");
            (sql, expected)
        });
        let cluster = &twins.cluster;
        let find_wrong = |(sql, expected): &(String, String)| {
            let mut session = cluster.session();
            start.wait();
            let mut answers = (0..ROUNDS).map(|_| cluster.run(&mut session, sql));
            answers.find(|answer| answer != expected).map(|answer| format!("{sql}: {answer}"))
        };
        std::thread::scope(|scope| {
            let clients = cases.each_ref().map(|case| scope.spawn(|| find_wrong(case)));
            wrong.extend(clients.into_iter().filter_map(|client| client.join().unwrap()));
        });
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
