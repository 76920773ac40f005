//! Queries that begin with a table's first chunks, and pages that skip the series of other chunks.

use super::SeriesTables;

fn start() -> SeriesTables {
    let mut tables = SeriesTables::start();
    tables.run("CREATE TABLE n (time int NOT NULL, id int, v int)");
    tables.run("SELECT create_hypertable('n', 'time', 'id', 3, chunk_time_interval => 20)");
    tables.run("INSERT INTO n SELECT i, i % 10, i FROM generate_series(0, 1999) i");
    tables
}

#[test]
fn the_first_chunks_answer_only_if_they_have_enough_rows() {
    let mut tables = start();
    for query in [
        "SELECT v FROM n ORDER BY @ DESC LIMIT 3",
        "SELECT v FROM n WHERE v % 400 = 1 ORDER BY @ DESC LIMIT 4",
        "SELECT v FROM n WHERE v > 1997 ORDER BY @ LIMIT 4",
        "SELECT v FROM n WHERE time < 1500 ORDER BY @ DESC LIMIT 200 OFFSET 700",
        "SELECT v, (SELECT count(*) FROM n) FROM n ORDER BY @ LIMIT 1",
        "SELECT v, count(*) OVER () FROM n ORDER BY @ LIMIT 1",
        "SELECT max(@) FROM n WHERE v < 5",
        "SELECT coalesce(max(@), 0) FROM n WHERE v < 5",
        "SELECT min(@) FROM n WHERE v < 0",
        "SELECT v FROM n WHERE (id, time) > (3, 1900) ORDER BY id, @ LIMIT 30",
        "SELECT v FROM n WHERE (id, time) < (3, 100) ORDER BY id DESC, @ DESC LIMIT 230",
    ] {
        let expected = tables.run(&query.replace('@', "abs(time)"));
        for _ in 0..3 {
            assert_eq!(tables.run(&query.replace('@', "time")), expected, "{query}");
        }
    }
}

#[test]
fn the_newest_rows_need_no_old_chunks() {
    let mut tables = start();
    assert!(tables.run("SELECT v FROM n WHERE v % 2000 = 1999 LIMIT 1").contains("1999"));
    // Only a row of the oldest chunk fails this condition, and no scan can skip rows for this aggregate.
    tables.run("SET hypertide.enable_summaries = off");
    assert!(tables.run("SELECT max(time) FROM n WHERE 1 / v >= 0").contains("1999"));
    assert!(
        tables.run("SELECT v FROM n WHERE 1 / v >= 0 ORDER BY time DESC LIMIT 1").contains("1999")
    );
}
