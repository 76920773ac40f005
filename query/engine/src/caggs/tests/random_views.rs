//! Seeded random definitions and changes. Each view must show what its query gives over an ordinary table with the same rows.
//!
//! `HYPERTIDE_CAGG_SEEDS` sets the number of definitions for each type of time.

use xxhash_rust::xxh3::xxh3_64;

use super::{REFRESH, TestClient};
use crate::tests::cluster::Cluster;

const DEFAULT_SEEDS: u64 = 3;
const STEPS: usize = 3;
/// Number of different times.
const TIMES: usize = 120;

const MERGEABLE: &str = "count(i); sum(i); sum(s); sum(l); sum(f); sum(r); sum(n); sum(d); sum(p); avg(i); avg(l); avg(r); avg(f); \
    avg(n); avg(d); avg(p); min(x); max(c); min(n); max(d); min(f); max(p); max(t); min(ARRAY[i]); bool_and(i > 9); bool_or(i > 90); \
    bit_and(s); bit_or(i); bit_xor(l); stddev(i); var_pop(l); variance(d); stddev_pop(n); var_samp(s); stddev(f); var_pop(r); \
    covar_pop(f, i); regr_count(f, i); regr_avgx(f, i); regr_sxx(f, r); first(i, t); last(x, t); last(d, f); first(c, n); \
    last(to_jsonb(i), t); histogram(f, 0, 20, 3); count(*) FILTER (WHERE i > 50); avg(i) FILTER (WHERE x = 'x1'); \
    last(i, t) FILTER (WHERE f < 9); stddev(f) FILTER (WHERE i < 5); max(i) - min(s); average(stats_agg(f)); \
    approx_percentile(0.5, percentile_agg(f)); distinct_count(hyperloglog(64, i))";
const UNMERGEABLE: &str = "count(DISTINCT x); sum(DISTINCT d); percentile_cont(0.5) WITHIN GROUP (ORDER BY f); \
    array_agg(i ORDER BY i); string_agg(x, ',' ORDER BY x); mode() WITHIN GROUP (ORDER BY s)";
const COLUMNS: &str = "dev int, i int, s smallint, l bigint, f float8, r real, n numeric, d numeric(8,2), p interval, x varchar(5), c char(3)";
const VALUES: &str = "nullif(g % 4, 3), nullif(g % 101, 7), g % 13, g * 1000000007::bigint, nullif(g % 89, 3) / 4.0, g % 17 / 2.0, \
    g % 7 * 0.125, g % 5 * 1.25, g % 9 * interval '7 hours', 'x' || nullif(g % 3, 2), g % 11";

/// A type of time.
struct TimeAxis {
    type_name: &'static str,
    chunk_interval: &'static str,
    /// The time with the number `#`.
    time: &'static str,
    /// Width, a multiple of it, and the further arguments of `time_bucket`.
    buckets: &'static [(&'static str, &'static str, &'static str)],
}

struct SeededChoices(u64);

impl SeededChoices {
    fn below(&mut self, end: usize) -> usize {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        self.0 as usize % end
    }

    fn pick(&mut self, list: &'static str) -> &'static str {
        list.split(';').nth(self.below(list.split(';').count())).unwrap()
    }
}

/// The view `c` on the hypertable `m`, the view `u` on `c`, and the ordinary table `plain`.
struct RandomHistory<'a> {
    client: TestClient<'a>,
    axis: &'a TimeAxis,
    choices: SeededChoices,
    log: String,
}

impl RandomHistory<'_> {
    fn run(&mut self, sql: &str) -> String {
        self.log.push_str(&format!("{sql};\n"));
        let answer = self.client.cluster.run(&mut self.client.session, sql);
        assert!(
            !answer.contains("ERROR") || answer.contains("window too small"),
            "{}{answer}",
            self.log
        );
        answer
    }

    fn run_on_both(&mut self, sql: &str) {
        self.run(&sql.replace('@', "m"));
        self.run(&sql.replace('@', "plain"));
    }

    fn range(&mut self, length_max: usize) -> [String; 2] {
        let start = self.choices.below(TIMES - length_max / 2);
        [start, start + 1 + self.choices.below(length_max)]
            .map(|at| self.axis.time.replace('#', &at.to_string()))
    }

    fn insert(&mut self, rows: usize) {
        let first = self.choices.below(10_000);
        let time = self.axis.time.replace('#', &format!("(g * 37 % 1009 % {TIMES})"));
        self.run_on_both(&format!("INSERT INTO @ SELECT {time}, {VALUES} FROM generate_series({first}, {first} + {rows}) g"));
    }

    fn change_rows(&mut self) {
        let [start, end] = self.range(8);
        match self.choices.below(5) {
            0 => self.run_on_both(&format!("DELETE FROM @ WHERE t >= {start} AND t < {end}")),
            1 => self.run_on_both(&format!("UPDATE @ SET t = {end}, i = i + 1 WHERE t = {start}")),
            2 => self.run_on_both("UPDATE @ SET f = f + 1 WHERE i % 31 = 0"),
            _ => self.insert(3),
        }
    }

    fn compare(&mut self, query: &str, reference: &str) {
        let [found, expected] =
            [query, reference].map(|query| self.run(&format!("{query} ORDER BY 1, 2")));
        // Floats are added in another order.
        let is_close = |(one, other): (&str, &str)| match (one.parse::<f64>(), other.parse::<f64>())
        {
            (Ok(one), Ok(other)) if one != other => (one - other).abs() < 1e-7,
            _ => one == other,
        };
        let agree = found.split(['|', '\n']).zip(expected.split(['|', '\n'])).all(is_close);
        assert!(agree, "{}found:\n{found}expected:\n{expected}", self.log);
    }

    fn create_tables(&mut self) {
        let TimeAxis { type_name, chunk_interval, .. } = self.axis;
        self.run_on_both(&format!("CREATE TABLE @ (t {type_name} NOT NULL, {COLUMNS})"));
        self.run(&format!(
            "SELECT create_hypertable('m', 't', 'dev', 2, chunk_time_interval => {chunk_interval})"
        ));
        self.insert(150);
    }

    fn choose_calls(&mut self, seed: u64) -> String {
        let mut calls: Vec<&str> = (0..6).map(|_| self.choices.pick(MERGEABLE)).collect();
        calls.extend((seed % 4 == 2).then(|| self.choices.pick(UNMERGEABLE)));
        calls.iter().enumerate().map(|(at, call)| format!(", {call} AS a{at}")).collect()
    }

    /// Reads a view whose store has all rows, several of them for some groups. Data nodes then merge the partials.
    fn check_folded(&mut self, lower: &str) {
        self.run("RESET hypertide.enable_pushdown");
        for _ in 0..2 {
            self.insert(9);
            self.run(REFRESH);
        }
        self.compare("SELECT * FROM c", &format!("SELECT * FROM {lower}"));
        self.insert(3);
    }

    fn check_coarser_and_drop(&mut self, coarser: &str, lower: &str) {
        self.check_folded(lower);
        self.run(&format!(
            "CREATE MATERIALIZED VIEW w WITH (tsdb.continuous, tsdb.materialized_only) AS {}",
            coarser.replace('@', "m")
        ));
        self.compare("SELECT * FROM w", &coarser.replace('@', "plain"));
        let [_, end] = self.range(TIMES);
        self.run(&format!("SELECT drop_chunks('m', {end})"));
        self.compare("SELECT * FROM c", &format!("SELECT * FROM {lower}"));
        self.run("DROP TABLE m, plain CASCADE");
    }

    fn check_definition(&mut self, seed: u64) {
        self.create_tables();
        let buckets = self.axis.buckets;
        let (width, multiple, rest) = buckets[self.choices.below(buckets.len())];
        let has_join = seed % 4 == 3;
        let calls = self.choose_calls(seed);
        let key = self.choices.pick(if has_join {
            "site; dev; site || x"
        } else {
            "dev; dev; x; d; n; c; i % 2"
        });
        let joins = "@ JOIN sites ON id = dev; @ LEFT JOIN sites ON id = dev AND s > 2; sites JOIN @ ON id <= dev; \
            @, LATERAL (SELECT site FROM sites WHERE id = dev) own";
        let from = self.choices.pick(if has_join { joins } else { "@" });
        let condition = self.choices.pick("true; i > 20; x IS NOT NULL AND f < 20");
        let having = self.choices.pick("; ; HAVING sum(s) > 9");
        let grouped = |width: &str, more: &str| {
            format!(
                "SELECT time_bucket({width}, t{rest}) b, {key} AS k, count(*) total{calls} FROM {from} WHERE {condition}{more} GROUP BY 1, 2 {having}"
            )
        };
        let lower = format!("({}) c", grouped(width, "").replace('@', "plain"));
        let call =
            self.choices.pick("sum(total); avg(total); last(total, b); count(DISTINCT total)");
        let upper = |from: &str| {
            format!(
                "SELECT time_bucket({multiple}, b{rest}) b, k, {call} FROM {from} GROUP BY 1, 2"
            )
        };
        let views = [("c", grouped(width, "").replace('@', "m")), ("u", upper("c"))];
        let views = &views[..if has_join { 1 } else { 2 }];
        for (name, query) in views {
            let data = self.choices.pick("; ; WITH NO DATA");
            self.run(&format!(
                "CREATE MATERIALIZED VIEW {name} WITH (tsdb.continuous) AS {query} {data}"
            ));
        }
        for step in 0..STEPS {
            self.run(&format!("SET hypertide.enable_pushdown = {}", step % 3 != 2));
            let [start, end] = self.range(TIMES);
            let view = views[self.choices.below(views.len())].0;
            self.run(&format!(
                "CALL refresh_continuous_aggregate('{view}', {start}, {end}, {})",
                step == 2 && seed.is_multiple_of(2)
            ));
            if step % 4 == 1 {
                self.client.cluster.flush();
            }
            self.run("BEGIN");
            self.change_rows();
            let [start, end] = self.range(TIMES);
            let within = if step % 2 == 0 {
                String::new()
            } else {
                format!("WHERE b > {start} AND b <= {end}")
            };
            self.compare(
                &format!("SELECT * FROM c {within}"),
                &format!("SELECT * FROM {lower} {within}"),
            );
            self.run("COMMIT");
            if !has_join {
                self.compare("SELECT * FROM u", &upper(&lower));
                let raw = grouped(
                    [width, multiple][step % 2],
                    &format!(" AND t > {start} AND t <= {end}"),
                );
                self.compare(&raw.replace('@', "m"), &raw.replace('@', "plain"));
            }
        }
        self.check_coarser_and_drop(&grouped(multiple, ""), &lower);
    }
}

fn check_axis(axis: &TimeAxis) {
    let cluster = Cluster::start(2);
    let mut client = TestClient::new(&cluster);
    client.run("CREATE TABLE sites (id int, site text)");
    client.run("INSERT INTO sites VALUES (0, 'north'), (1, 'north'), (1, 'south')");
    let seeds =
        std::env::var("HYPERTIDE_CAGG_SEEDS").map_or(DEFAULT_SEEDS, |count| count.parse().unwrap());
    for seed in 1..=seeds {
        let choices = SeededChoices(seed ^ xxh3_64(axis.type_name.as_bytes()));
        let log = format!("-- seed {seed}\n");
        RandomHistory { client: TestClient::new(&cluster), axis, choices, log }
            .check_definition(seed);
    }
}

#[test]
fn views_over_integers_equal_their_queries() {
    let buckets = &[("7", "21", ""), ("10", "50", ", 3"), ("60", "120", "")];
    check_axis(&TimeAxis { type_name: "int", chunk_interval: "40", time: "(# - 40)", buckets });
}

#[test]
fn views_over_dates_equal_their_queries() {
    let buckets = &[
        ("'1 day'", "'1 month'", ""),
        ("'1 month'", "'3 months'", ""),
        ("'7 days'", "'14 days'", ", date '2000-01-05'"),
    ];
    check_axis(&TimeAxis {
        type_name: "date",
        chunk_interval: "interval '50 days'",
        time: "(date '1969-11-20' + #)",
        buckets,
    });
}

#[test]
fn views_over_timestamps_equal_their_queries() {
    check_axis(&TimeAxis {
        type_name: "timestamp(3)",
        chunk_interval: "interval '40 days'",
        time: "(timestamp '2024-01-01' + # * interval '19 hours')",
        buckets: &[
            ("'12 hours'", "'1 month'", ""),
            ("'1 month'", "'1 year'", ", interval '2 days'"),
            ("'5 days'", "'10 days'", ", interval '-1 hour'"),
        ],
    });
}

#[test]
fn views_across_a_change_of_clocks_equal_their_queries() {
    const BERLIN: &str = ", 'Europe/Berlin'";
    check_axis(&TimeAxis {
        type_name: "timestamptz",
        chunk_interval: "interval '5 hours'",
        time: "(timestamptz '2024-10-26 19:00+00' + # * interval '6 minutes')",
        buckets: &[
            ("'45 minutes'", "'3 hours'", BERLIN),
            ("'1 hour'", "'1 day'", BERLIN),
            ("'1 day'", "'1 month'", BERLIN),
            ("'30 minutes'", "'2 hours'", ""),
        ],
    });
}
