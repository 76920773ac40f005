//! Random statements within blocks and by themselves.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{must, start};

fn random_statement(below: &mut impl FnMut(u64) -> u64) -> String {
    let [id, other, third] = [0; 3].map(|_| below(14));
    match below(88) {
        0..4 => format!("INSERT INTO parent VALUES ({id}, 'n{other}', NULL, {third}.0)"),
        4 => format!("INSERT INTO parent VALUES ({id}, 'n{id}') ON CONFLICT DO NOTHING"),
        5 => format!(
            "INSERT INTO parent VALUES ({id}, 'n{id}') ON CONFLICT (id) DO UPDATE SET amount = {other}"
        ),
        6..9 => format!("INSERT INTO child VALUES ({id}, {other}, NULL)"),
        9 => format!("INSERT INTO child VALUES ({id}, NULL, {other}), ({other}, NULL, {third})"),
        10 | 11 => format!("UPDATE parent SET amount = 10 / ({other} - amount) WHERE id = {id}"),
        12 => format!("UPDATE parent SET name = 'n{other}' WHERE id = {id}"),
        13 => format!("UPDATE parent SET id = {other} WHERE id = {id}"),
        14 | 15 => format!("DELETE FROM parent WHERE id = {id}"),
        16 | 17 => format!("DELETE FROM child WHERE id IN ({id}, {other}, {third})"),
        18 => format!("INSERT INTO log VALUES ({id})"),
        19 | 20 => format!("UPDATE child SET parent = {other} WHERE id = {id}"),
        21 => format!(
            "UPDATE child SET sibling = nullif({other}, 1 / {third}) WHERE id = {id} RETURNING *"
        ),
        22 => format!("UPDATE child SET parent = NULL WHERE id = {id} AND parent < {other}"),
        23 => format!("DELETE FROM child WHERE id = {id} RETURNING parent"),
        24 => format!(
            "UPDATE child SET parent = (SELECT parent FROM child WHERE id = {other}) WHERE id = {id}"
        ),
        25 => format!("SELECT * FROM parent WHERE id = {id} FOR UPDATE"),
        26 | 27 => format!("INSERT INTO device VALUES ({id}, {other}, {third})"),
        28..31 => format!("UPDATE device SET n = {other} WHERE id = {id} RETURNING *"),
        31 => format!("DELETE FROM device WHERE id = {id}"),
        32..36 => format!(
            "INSERT INTO seen VALUES ({id}, {third}) ON CONFLICT (id) DO UPDATE SET n = seen.n + excluded.n RETURNING n, xmax = 0"
        ),
        36 => format!(
            "INSERT INTO seen VALUES ({id}, 0), ({other}, 1) ON CONFLICT (id) DO UPDATE SET n = excluded.n + 9 / {third} RETURNING *"
        ),
        37 => format!("DELETE FROM seen WHERE id = {id}"),
        38 | 39 => format!("UPDATE device SET tag = {other} WHERE id = {id}"),
        40 | 41 => format!(
            "INSERT INTO parent VALUES ({id}, 'n{other}') ON CONFLICT (id) DO UPDATE SET name = excluded.name WHERE parent.amount > 3"
        ),
        42 | 43 => format!(
            "UPDATE seen SET n = n + 1 WHERE id = {id} AND n / {third} <> {other} RETURNING n"
        ),
        44 => format!("UPDATE device SET n = {third} WHERE id = {id} AND n <> {other}"),
        45 => format!("SELECT * FROM parent WHERE id = {id} AND name <> 'n{other}' FOR UPDATE"),
        46 => format!("UPDATE parent SET amount = {third} WHERE name = 'n{other}' RETURNING id"),
        47 => {
            format!("UPDATE seen SET n = n + 1 WHERE id BETWEEN {id} AND {id} + 3 AND n <> {other}")
        }
        48 => format!("UPDATE device SET stamp = {third} WHERE tag IN ({id}, {other}, {third})"),
        49 => format!("UPDATE device SET n = {third} WHERE tag = {other}"),
        50 => format!(
            "DELETE FROM seen WHERE id IN (SELECT id FROM seen WHERE id > {id} ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED)"
        ),
        51 => format!(
            "SELECT * FROM parent WHERE name > 'n{other}' ORDER BY name DESC LIMIT 2 FOR UPDATE"
        ),
        52 => format!(
            "INSERT INTO parent VALUES ({id}, 'n{other}') ON CONFLICT (name) DO UPDATE SET amount = parent.amount + 1 RETURNING *"
        ),
        53..59 => random_join(below(6), [id, other, third]),
        59..74 => random_query(below(8), [id, other, third]),
        74..86 => random_keyless(below(12), [id, other]),
        _ => "SELECT * FROM parent ORDER BY id".to_owned(),
    }
}

fn random_keyless(kind: u64, [id, other]: [u64; 2]) -> String {
    match kind {
        0..3 => format!("INSERT INTO log VALUES ({id}), ({other})"),
        3..7 => format!("INSERT INTO reading VALUES ({id}, NULL), ({other}, nullif({id} % 4, 0))"),
        7 => format!("UPDATE log SET id = {other} WHERE id = {id}"),
        8 => format!("DELETE FROM log WHERE id > {id}"),
        9 => format!("DELETE FROM reading WHERE id < {id}"),
        10 => format!("UPDATE seen SET n = (SELECT count(*) FROM reading) WHERE id = {id}"),
        _ => "SELECT count(*), count(parent) FROM reading".to_owned(),
    }
}

fn random_query(kind: u64, [id, other, third]: [u64; 3]) -> String {
    match kind {
        0 => format!("SELECT * FROM parent WHERE id = {id}"),
        1 => format!("SELECT * FROM seen WHERE id = {id} AND n <> {other} LIMIT 1"),
        2 => format!("SELECT * FROM seen WHERE id >= {id} ORDER BY id"),
        3 => format!("SELECT * FROM seen WHERE id > {id} ORDER BY id LIMIT 2"),
        4 => {
            format!("SELECT * FROM device WHERE id IN ({id}, {third}) OR tag = {other} ORDER BY id")
        }
        5 => format!("SELECT * FROM parent WHERE id < {id} AND amount > {other} ORDER BY id"),
        6 => format!("SELECT * FROM log WHERE id <= {id} ORDER BY id"),
        _ => format!(
            "SELECT * FROM child c LEFT JOIN parent p ON p.id = c.parent WHERE c.id >= {id} ORDER BY c.id"
        ),
    }
}

fn random_join(kind: u64, [id, other, third]: [u64; 3]) -> String {
    match kind {
        0 | 1 => format!(
            "UPDATE seen SET n = v.n FROM (VALUES ({id}, {third}), ({other} + 14, 0), ({id} + 1, 2)) v (id, n) WHERE seen.id = v.id"
        ),
        2 => format!("DELETE FROM seen USING device d WHERE d.tag = {other} AND seen.id = d.id"),
        3 | 4 => format!(
            "MERGE INTO seen USING (VALUES ({id}), ({other})) v (id) ON seen.id = v.id \
             WHEN MATCHED THEN UPDATE SET n = n + 1 WHEN NOT MATCHED THEN INSERT VALUES (v.id, {third})"
        ),
        _ => format!(
            "MERGE INTO child USING (VALUES ({id}), ({other})) v (id) ON child.id = v.id WHEN MATCHED THEN DELETE"
        ),
    }
}

/// The statements of a block must give what they give as transactions of their own, which buffer and remember nothing.
#[test]
fn random_blocks_give_the_answers_of_single_statements() {
    let (blocks, mut in_block) = start(2);
    let (singles, mut alone) = start(1);
    let mut draws = 0_u64;
    let mut below = |end| {
        draws += 1;
        xxh3_64_with_seed(&draws.to_le_bytes(), 2) % end
    };
    must(&blocks, &mut in_block, "BEGIN");
    for step in 1..=1000 {
        let sql = random_statement(&mut below);
        let expected = singles.run(&mut alone, &sql);
        assert!(!expected.contains("XX000"), "{sql}: {expected}");
        // A savepoint empties the buffer, so a statement that succeeds gets none.
        let fails = expected.contains("ERROR");
        if fails && below(2) == 0 {
            continue;
        } else if fails {
            must(&blocks, &mut in_block, "SAVEPOINT s");
        }
        assert_eq!(blocks.run(&mut in_block, &sql), expected, "step {step}: {sql}");
        if fails {
            must(&blocks, &mut in_block, "ROLLBACK TO s");
        }
        if below(25) == 0 {
            ["COMMIT", "BEGIN"].iter().for_each(|sql| _ = must(&blocks, &mut in_block, sql));
        }
    }
    must(&blocks, &mut in_block, "COMMIT");
    for sql in ["parent", "child", "log", "device", "seen", "reading"]
        .map(|table| format!("SELECT * FROM {table} ORDER BY {table}::text"))
    {
        assert_eq!(must(&blocks, &mut in_block, &sql), must(&singles, &mut alone, &sql));
    }
}
