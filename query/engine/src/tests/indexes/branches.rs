//! Indexes serve ORs, comparisons of rows, prefixes, tests for NULL, and extremes.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Cluster, ROWS, Session, blocks_read, compare, must, rows_scanned, sessions_of};

/// The first block alone has `a` from 0 to 99.
fn start() -> (Cluster, [Session; 3]) {
    sessions_of(&[
        "CREATE TABLE w (id int, old int, b numeric, name varchar(9), code char(6), note text)",
        &format!(
            "INSERT INTO w SELECT i, nullif(k / 3, 777), k % 3, nullif('N' || k, 'N-9'), k, CASE k WHEN -9 THEN 'x' END \
             FROM generate_series(1, {ROWS}) i, LATERAL (SELECT CASE WHEN i < 300 THEN i WHEN i % 400 = 0 THEN -9 \
             ELSE 1000 + i * 7919 % 9000 END AS k) x"
        ),
        "INSERT INTO w SELECT * FROM w WHERE id = 5000",
        "ALTER TABLE w RENAME old TO a",
        "CREATE INDEX by_pair ON w (a, b)",
        "CREATE INDEX by_name ON w (name)",
        "CREATE INDEX by_lower ON w (lower(name))",
        "CREATE INDEX by_code ON w (code)",
        "CREATE INDEX by_note ON w (note)",
    ])
}

#[test]
fn plans_name_the_indexes_of_other_spellings_and_read_few_blocks() {
    let (cluster, mut sessions) = start();
    for (query, indexes, blocks) in [
        ("id FROM w WHERE note IS NOT NULL ORDER BY 1", "by_note", 3),
        ("id FROM w WHERE name IS NULL ORDER BY 1", "by_name", 3),
        (
            "id FROM w WHERE a = 7 OR name = 'N22' OR lower(name) = 'n90' ORDER BY 1",
            "by_lower, by_name, by_pair",
            1,
        ),
        ("id FROM w WHERE (a, b) IN ((7, 1), (9, 2)) ORDER BY 1", "by_pair", 1),
        ("id FROM w WHERE a BETWEEN 3 AND 5 OR a BETWEEN 70 AND 71 ORDER BY 1", "by_pair", 1),
        ("id FROM w WHERE (a, b) > (7, 1) ORDER BY a, b LIMIT 4", "by_pair", 1),
        ("id FROM w WHERE (a, id) < (90, 271) ORDER BY a DESC, id DESC LIMIT 4", "by_pair", 1),
        ("id FROM w WHERE name LIKE 'N22'", "by_name", 1),
        (
            "id FROM w WHERE lower(name) LIKE 'n0_' OR starts_with(name, 'N22x') ORDER BY 1",
            "by_lower, by_name",
            // The rows between two sampled texts may lie in any block.
            3,
        ),
        ("id FROM w WHERE name ~ '^N220[0-5]$' ORDER BY 1", "by_name", 3),
        ("id FROM w WHERE name SIMILAR TO 'N220(1|2)' ORDER BY 1", "by_name", 3),
        ("min(a) FROM w WHERE a > 7", "by_pair", 1),
        ("max(a) FROM w WHERE a < 90", "by_pair", 1),
    ] {
        let query = &format!("SELECT {query}");
        compare(&cluster, &mut sessions, query);
        let plan = must(&cluster, &mut sessions[0], &format!("EXPLAIN {query}"));
        assert!(plan.contains(&format!("Indexes: {indexes}\n")), "{query}: {plan}");
        let read = blocks_read(&cluster, &mut sessions[0], query);
        assert!(read <= blocks, "{query}: {read}");
        let rows = rows_scanned(&cluster, &mut sessions[0], query);
        assert!(rows < 400, "{query}: {rows}");
        let built =
            format!("SELECT pg_relation_size('{}') > 0", indexes.split(',').next().unwrap());
        assert!(must(&cluster, &mut sessions[0], &built).contains("\nt\n"), "{query}");
    }
}

fn random_condition(depth: u32, below: &mut impl FnMut(u64) -> u64) -> String {
    const FORMS: [&str; 15] = [
        "a = #",
        "a IN (#, NULL, 2000)",
        "a BETWEEN # AND # + 4",
        "a IS NULL",
        "(a, b) >= (#, 1)",
        "(a, b, id) < (#, 1, 9)",
        "name LIKE 'N#%'",
        "lower(name) LIKE 'n_#'",
        "name ~ '^N#1?$'",
        "code LIKE '# %'",
        "code = '#'",
        "name IS NULL",
        "note IS NOT NULL",
        "(a = # AND id % 2 <> 0)",
        "a = (SELECT a FROM w WHERE id = 5000 LIMIT 1)",
    ];
    if depth == 0 {
        return FORMS[below(FORMS.len() as u64) as usize]
            .replace('#', &(20 + below(6)).to_string());
    }
    let [left, right] =
        [depth - 1, below(depth.into()) as u32].map(|own| random_condition(own, below));
    format!("({left} {} {right})", if below(4) == 0 { "AND" } else { "OR" })
}

#[test]
fn random_conditions_give_the_rows_of_a_scan() {
    let (cluster, mut sessions) = start();
    let mut draws = 0_u64;
    let mut below = |end| {
        draws += 1;
        xxh3_64_with_seed(&draws.to_le_bytes(), 2) % end
    };
    let queries = [
        "SELECT count(*), sum(id) FROM w WHERE #",
        "SELECT id FROM w WHERE # ORDER BY a, id LIMIT 7",
        "SELECT id FROM w WHERE # ORDER BY a DESC, id LIMIT 12 OFFSET 1",
        "SELECT id FROM w WHERE # ORDER BY lower(name) NULLS FIRST, id LIMIT 50",
        "SELECT a, b FROM w WHERE # ORDER BY b DESC, a LIMIT 9",
        "SELECT 1 FROM w WHERE # LIMIT 9",
        "SELECT max(a) FROM w WHERE #",
    ];
    for (step, query) in queries.iter().cycle().take(48).enumerate() {
        if step == 24 {
            must(
                &cluster,
                &mut sessions[0],
                "UPDATE w SET a = nullif(a + 1, 23) WHERE a = 21 OR a = 22 OR name = 'N20'",
            );
        }
        let condition = random_condition(1 + below(2) as u32, &mut below);
        compare(&cluster, &mut sessions, &query.replace('#', &condition));
    }
}
