//! Tests of the cost of folds and reads, and of concurrent refreshes. `testscripts/cagg_queries` has the answers of views.

mod large_stores;
mod random_views;

use hypertide_planner::cagg::{cagg_state::CaggState, fold_plan::FoldTask, range_set::RangeSet};
use hypertide_proto::time::TimeRange;

use super::{RefreshRequest, WindowRounding, fold::newest_frame, fold_batches::halve, refresh};
use crate::{Session, session::bound_caggs::bind_cagg, tests::cluster::Cluster};

const GROUPS: &str = "SELECT time_bucket(10, t) b, dev, count(*), sum(v) FROM m GROUP BY 1, 2";
const REFRESH: &str = "CALL refresh_continuous_aggregate('c', NULL, NULL)";

/// A session whose statements must succeed.
struct TestClient<'a> {
    cluster: &'a Cluster,
    session: Session,
}

impl<'a> TestClient<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, session: cluster.session() }
    }

    /// Creates the hypertable `m`, in five time slices, and the continuous aggregate `c`.
    fn with_rows(cluster: &'a Cluster, rows: usize) -> Self {
        let mut client = Self::new(cluster);
        client.run("CREATE TABLE m (t bigint NOT NULL, dev int, v int)");
        client.run(&format!(
            "SELECT create_hypertable('m', 't', 'dev', 2, chunk_time_interval => {})",
            rows / 5
        ));
        client.run(&format!(
            "INSERT INTO m SELECT t, t % 5, t FROM generate_series(0, {rows} - 1) t"
        ));
        client
            .run(&format!("CREATE MATERIALIZED VIEW c WITH (timescaledb.continuous) AS {GROUPS}"));
        client
    }

    fn run(&mut self, sql: &str) -> String {
        let answer = self.cluster.run(&mut self.session, sql);
        assert!(!answer.contains("ERROR"), "{sql}\n{answer}");
        answer
    }

    /// Compares the view with its definition, at one snapshot.
    fn check_view(&mut self) {
        self.run("SET hypertide.use_caggs = off");
        let differences = self.run(&format!(
            "(SELECT * FROM c EXCEPT ALL {GROUPS}) UNION ALL ({GROUPS} EXCEPT ALL SELECT * FROM c)"
        ));
        assert!(differences.ends_with("SELECT 0\n"), "{differences}");
    }

    /// Refreshes `c`, and returns the number of rows that it writes.
    fn refresh(&mut self, window: TimeRange) -> u64 {
        let view = self.cluster.engine.catalog.image().catalog.caggs().next().unwrap().view.id;
        let request = RefreshRequest::of(window, WindowRounding::Down);
        self.cluster.block_on(refresh(&mut self.session, view, &request)).unwrap().partials_written
    }

    /// Returns the lines of a plan that scan the store, and those that scan the source.
    fn scans(&mut self, query: &str) -> (Vec<String>, Vec<String>) {
        let plan = self.run(&format!("EXPLAIN VERBOSE {query}"));
        let scans = plan.lines().filter(|line| line.contains("ChunkScanExec")).map(str::to_owned);
        scans.partition(|line| line.contains("_materialized_"))
    }
}

#[test]
fn reads_and_folds_cost_what_has_changed() {
    let cluster = Cluster::start(2);
    let mut client = TestClient::with_rows(&cluster, 25_000);
    cluster.flush();
    assert_eq!(client.scans("SELECT * FROM c").1, [""; 0]);
    client.run("INSERT INTO m VALUES (15, 1, 1), (24000, 1, 1)");
    assert_eq!(client.scans("SELECT * FROM c WHERE b BETWEEN 6000 AND 7000").1, [""; 0]);
    let (stored, raw) = client.scans("SELECT * FROM c WHERE dev = 1");
    assert!(
        stored.len() == 2 && stored.iter().all(|scan| scan.contains("key_1 in (1)")),
        "{stored:?}"
    );
    assert!(raw[0].contains("dev in (1)") && raw[0].contains("since"), "{raw:?}");
    client.check_view();
    assert_eq!(client.refresh(TimeRange::ALL), 2);
    client.run("DELETE FROM m WHERE t = 7777");
    assert!((1..=5).contains(&client.refresh(TimeRange::ALL)));
    assert_eq!(client.refresh(TimeRange::ALL), 0);
    client.check_view();
}

#[test]
fn queries_on_the_hypertable_read_a_fitting_view() {
    let cluster = Cluster::start(1);
    let mut client = TestClient::with_rows(&cluster, 100);
    for (list, condition, scans) in [
        ("time_bucket(20, t), sum(v)", "true", (1, 0)),
        ("time_bucket(10, t), count(*)", "dev > 1 AND t >= 20 AND t < 80", (1, 0)),
        ("time_bucket(30, t, 10), sum(v)", "t BETWEEN 15 AND 72", (1, 1)),
        ("time_bucket(15, t), sum(v)", "true", (0, 1)),
        ("time_bucket(20, t, 5), sum(v)", "true", (0, 1)),
        ("time_bucket(20, t), max(v)", "true", (0, 1)),
        ("time_bucket(20, t), sum(v)", "v > 3", (0, 1)),
    ] {
        let query = format!("SELECT {list} FROM m WHERE {condition} GROUP BY 1 ORDER BY 1");
        client.run("SET hypertide.use_caggs = off");
        assert!(client.scans(&query).0.is_empty());
        let expected = client.run(&query);
        client.run("RESET hypertide.use_caggs");
        let (stored, raw) = client.scans(&query);
        assert_eq!((stored.len(), raw.len()), scans, "{query}");
        // The third execution could come from the statement cache.
        (0..3).for_each(|_| assert_eq!(client.run(&query), expected, "{query}"));
    }
}

#[test]
fn repeated_folds_leave_few_rows_and_ranges() {
    let cluster = Cluster::start(1);
    let mut client = TestClient::with_rows(&cluster, 2000);
    for step in 1..=24 {
        client.run("INSERT INTO m VALUES (390, 0, 1)");
        client.refresh(TimeRange::new(step * 10, 400).unwrap());
    }
    let image = cluster.engine.catalog.image();
    let entry = image.catalog.caggs().next().unwrap();
    assert!(entry.coverage.ranges().len() < 20);
    let store = image.catalog.table(entry.cagg.store).unwrap();
    let is_tidy = format!(
        "SELECT count(*) <= 8 AS tidy FROM {}.{} WHERE bucket = 390 AND key_1 = 0",
        store.schema, store.name
    );
    assert_eq!(client.run(&is_tidy), "tidy\nt\nSELECT 1\n");
    client.check_view();
}

#[test]
fn concurrent_refreshes_count_each_row_once() {
    let cluster = &Cluster::start(2);
    let mut first = TestClient::with_rows(cluster, 100);
    std::thread::scope(|scope| {
        for dev in 0..3 {
            scope.spawn(move || {
                let mut client = TestClient::new(cluster);
                for step in 0..5 {
                    client.run(&format!("INSERT INTO m VALUES ({step} * 7, {dev}, 1)"));
                    client.run(&format!(
                        "DELETE FROM m WHERE dev = {dev} AND t = {step} * 15 + {dev}"
                    ));
                    client.run(REFRESH);
                    client.check_view();
                }
            });
        }
    });
    first.run("ALTER MATERIALIZED VIEW c SET (timescaledb.materialized_only = true)");
    first.check_view();
}

#[test]
fn a_fold_that_exceeds_the_memory_commits_and_can_be_halved() {
    let cluster = Cluster::with_memory(1, 2 << 20);
    let mut client = TestClient::new(&cluster);
    client.run("CREATE TABLE m (t int NOT NULL, v float8)");
    client.run("SELECT create_hypertable('m', 't', chunk_time_interval => 100000)");
    client.run("INSERT INTO m SELECT t, random() FROM generate_series(1, 20000) t");
    let calls: String = (1..=20).map(|at| format!(", max(sin(v + {at})) a{at}")).collect();
    client.run(&format!(
        "CREATE MATERIALIZED VIEW c WITH (tsdb.continuous, tsdb.materialized_only) AS \
         SELECT time_bucket(1, t), count(*){calls} FROM m GROUP BY 1"
    ));
    assert_eq!(client.run("SELECT sum(count) FROM c"), "sum\n20000\nSELECT 1\n");
    let image = cluster.engine.catalog.image();
    let view = image.catalog.caggs().next().unwrap().view.id;
    let frame = cluster.block_on(newest_frame(&mut cluster.session())).unwrap();
    let cagg = cluster.block_on(bind_cagg(&frame, view)).unwrap();
    let state = CaggState::new(&cagg, &frame.ctx).unwrap();
    let range = |start, end| TimeRange::new(start, end).unwrap();
    let halves = |buckets| {
        let task =
            FoldTask { buckets, force: true, keeps_groups: false, tidied: RangeSet::default() };
        cluster.block_on(halve(&state, &task)).unwrap()
    };
    assert_eq!(halves(range(0, 101)), Some(vec![range(0, 51), range(51, 101)]));
    assert_eq!(halves(range(0, 2)), None);
}

/// Existing stores hold these columns and values.
#[test]
fn the_format_of_partials_is_frozen() {
    let cluster = Cluster::start(1);
    let mut client = TestClient::new(&cluster);
    client.run("CREATE TABLE m (t int NOT NULL, k text, i int, f float8)");
    client.run("SELECT create_hypertable('m', 't', chunk_time_interval => 10)");
    client.run("INSERT INTO m VALUES (1, 'a', 3, 1), (2, 'a', 5, 4)");
    client.run(
        "CREATE MATERIALIZED VIEW c WITH (timescaledb.continuous) AS SELECT k, time_bucket(10, t), avg(i), sum(i), variance(i), \
         stddev(f), corr(f, i), last(f, t), histogram(f, 0, 4, 1) FROM m GROUP BY 1, 2 HAVING min(i) > 0",
    );
    assert_eq!(
        client.run("SELECT * FROM _timescaledb_internal._materialized_hypertable_3"),
        "bucket|chunk|key_1|min_1|sum_2|count_3|count_4|sum_5|sum_6|float8_accum_7|float8_regr_accum_8|max_9|last_10|histogram_11\n\
         0|1|a|3|8|2|2|8|34|{2,5,4.5}|{2,8,2,5,4.5,3}|2|4|{0,1,1}\nSELECT 1\n"
    );
}
