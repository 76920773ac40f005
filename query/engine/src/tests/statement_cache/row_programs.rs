//! Tests that row programs and compiled changes have the answers and effects of plans.

use super::TwinSessions;

/// Each session has these tables in a schema of its own.
const TABLES: [&str; 6] = [
    "CREATE TABLE c (id int PRIMARY KEY, mail varchar(8), code char(4), price numeric(6, 2), born date, ok bool, pause interval hour)",
    "CREATE UNIQUE INDEX ON c (lower(mail))",
    "INSERT INTO c SELECT n, nullif('M' || n, 'M9'), n % 5, n % 4 + 0.5, date '2020-01-01' + nullif(n % 7, 0), n % 3 = 0 FROM generate_series(1, 40) n",
    "CREATE TABLE o (id bigint PRIMARY KEY, customer smallint, total float8, password text)",
    "INSERT INTO o SELECT n, nullif(n * 7 % 50, 0), n % 9, 'p' || n FROM generate_series(1, 1500) n",
    "CREATE VIEW named AS SELECT id AS number, upper(mail) AS name FROM c WHERE id <> 4",
];

/// Queries that have a program, with the literals that replace `#`.
const QUERIES: &[(&str, &str)] = &[
    ("* FROM c WHERE id = #", "1|2|-1|77|3"),
    ("* FROM c WHERE id = #", "3000000000|3000000001|-3000000000"),
    ("id, password FROM o WHERE password = # AND id < 9", "'p1'|'p2'|'p10'|''"),
    ("mail FROM c WHERE lower(mail) = # AND ok", "'m3'|'m4'|'M6'|'m6'"),
    ("id FROM c WHERE code = # AND NOT ok ORDER BY id DESC", "'1'|'2  '|'none'|'3'"),
    ("id FROM c WHERE price = # ORDER BY 1", "1.5|2.50|2.501|3.5"),
    ("id FROM c WHERE # < price AND born IS NULL ORDER BY 1", "1.5|2.499|1e30|0.0"),
    ("id FROM c WHERE id IN (#, 7, NULL) ORDER BY 1", "1|7|99|2"),
    ("id FROM c WHERE id = ANY (#) ORDER BY 1", "'{1,2}'|'{}'|'{NULL,5}'|'{'|'{3}'"),
    ("id FROM c WHERE mail LIKE # AND id BETWEEN 5 AND 30 ORDER BY 1", "'M1%'|'M2_'|'%'|'x'"),
    ("born, id FROM c WHERE id > # ORDER BY born, id DESC LIMIT 9 OFFSET 2", "0|20|33|99"),
    ("born, id FROM c WHERE id > # ORDER BY born DESC, id LIMIT 9", "0|20|33|99"),
    ("id FROM c WHERE upper(mail) > # ORDER BY id DESC LIMIT 3", "'M'|'M4'|'N'|'M7'"),
    ("total, id FROM o WHERE customer = # ORDER BY total DESC, id LIMIT 4", "7|8|70000|14"),
    ("100 / (id - 3) FROM c WHERE id = #", "1|2|4|3"),
    ("id FROM c WHERE id = 99 AND born > date '2020-01-01' + 1 / #", "1|2|3|0"),
    ("id FROM o WHERE id > # ORDER BY id", "1497|1498|1499|0"),
    ("id FROM o WHERE id = # OR customer = 7 OR id = 8 ORDER BY 1", "1|2|51|9999"),
    ("id FROM o WHERE (customer, id) > (#, 1400) ORDER BY customer, id LIMIT 5", "1|7|49|50"),
    ("id FROM o WHERE (customer, total) IN ((7, #), (14, 2)) ORDER BY 1", "1|2|99"),
    ("id FROM o WHERE password LIKE # ORDER BY 1", "'p14_'|'p7'|'%99'|''"),
    (
        "c.id, o.id FROM c LEFT JOIN o ON o.id = c.id OR o.customer = c.id WHERE c.id < # ORDER BY 1, 2",
        "3|9|0",
    ),
    (
        "o.id, mail FROM c JOIN o ON c.id = o.customer WHERE c.price > # ORDER BY o.id DESC LIMIT 9 OFFSET 2",
        "3|0|9",
    ),
    (
        "o.id FROM o JOIN c ON c.id = o.customer WHERE o.id > # AND ok ORDER BY customer, mail, o.id LIMIT 40",
        "0|1490|1400",
    ),
    (
        "o.id, mail FROM o LEFT JOIN c ON c.id = o.customer WHERE o.id > # AND ok IS NULL ORDER BY 1 LIMIT 5",
        "0|1499",
    ),
    (
        "id FROM o WHERE EXISTS (SELECT FROM c WHERE c.id = customer AND c.id > #) ORDER BY id LIMIT 4",
        "20|39|40",
    ),
    (
        "1 FROM o JOIN o p ON p.customer = o.customer WHERE p.password LIKE # LIMIT 3",
        "'%7'|'%777'|'x'",
    ),
    (
        "o.id FROM o JOIN c ON c.id = o.id WHERE c.id = # AND (customer IN (SELECT id FROM c) OR customer = 49)",
        "1|7",
    ),
    (
        "id FROM o WHERE EXISTS (SELECT 1 FROM c WHERE c.id = customer AND lower(mail) = # LIMIT 1) ORDER BY id",
        "'m3'|'m9'|'m7'|'none'",
    ),
    (
        "id FROM o WHERE total > 1 AND EXISTS (SELECT FROM c WHERE customer = c.id AND c.id IN (#, 2) AND price > total) ORDER BY id",
        "3|99|2|7",
    ),
    (
        "id FROM o WHERE EXISTS (SELECT FROM o p JOIN c ON c.id = p.customer WHERE p.id = # AND c.id = o.customer) ORDER BY id DESC LIMIT 3",
        "1|7|50|2",
    ),
    (
        "id FROM o WHERE id = 7 AND EXISTS (SELECT count(*) FROM c WHERE c.id = customer AND c.id = #)",
        "1|49",
    ),
    (
        "id FROM c WHERE EXISTS (SELECT FROM o WHERE customer = c.id AND o.id > #) ORDER BY id",
        "0|1495|1470|1500",
    ),
    ("id FROM o WHERE id > (SELECT max(id) - # FROM o) ORDER BY id", "3|0|9"),
    ("(SELECT min(customer) FROM o), (SELECT coalesce(max(id), 0) + # FROM o)", "1|2|3"),
    ("name FROM named WHERE number = #", "1|2|4|9"),
    (
        "id FROM c WHERE born IS NOT DISTINCT FROM date '2020-01-01' + nullif(#, 0) ORDER BY 1",
        "1|0|9|2",
    ),
    ("id FROM c WHERE price >= coalesce(nullif(#, 0), price) ORDER BY 1", "3|0|9|2"),
    ("id FROM c WHERE id = coalesce(nullif(#, 0)::bigint, id) AND ok ORDER BY 1", "3|0|4|6"),
    ("id FROM c WHERE CASE WHEN nullif(#, 0) > 1 THEN ok ELSE true END ORDER BY 1", "2|0|1|3"),
    (
        "o.id, c.mail FROM c JOIN o ON c.id = o.customer WHERE o.id BETWEEN # AND 60 ORDER BY 1",
        "40|45|59|61",
    ),
    (
        "o.id, c.mail FROM o LEFT JOIN c ON c.id = o.customer AND c.id + o.id > 70 WHERE o.id IN (#, 47, 50) ORDER BY 1",
        "1|41|48|49",
    ),
    (
        "c.id, o.id FROM c LEFT JOIN o ON o.customer = c.id AND o.id < 30 WHERE c.id < # AND o.id IS NULL ORDER BY 1",
        "5|9|0|12",
    ),
    (
        "a.id, b.id, o.id FROM c a, c b, o WHERE a.id = # AND b.code = a.code AND o.id = b.id AND b.id > 20 ORDER BY 2",
        "1|2|99|3",
    ),
    ("EXISTS (SELECT FROM c WHERE id = #), (SELECT mail FROM c WHERE id = 2)", "1|2|99|3"),
    ("id FROM c WHERE id = (SELECT customer FROM o WHERE id <= #)", "1|0|1|2"),
    ("id FROM c WHERE id IN (SELECT customer FROM o WHERE id < #) ORDER BY 1", "3|9|0|5"),
    ("1 + 2, now() > '2020-01-01' WHERE 5 > #", "1|2|7|3"),
    (
        "count(*), sum(price), max(total) FROM c JOIN o ON o.customer = c.id WHERE c.id = #",
        "1|2|99|7",
    ),
    (
        "c.id, count(o.id) FILTER (WHERE total > #), array_agg(o.id ORDER BY o.id) FROM o RIGHT JOIN c ON o.customer = c.id WHERE c.id < 4 GROUP BY 1 ORDER BY 1",
        "1|1|1",
    ),
    ("DISTINCT c.code FROM c JOIN o ON o.customer = c.id WHERE o.id < # ORDER BY 1", "9|20|0|3"),
    (
        "DISTINCT ON (code) code, o.id FROM c JOIN o ON o.customer = c.id WHERE o.id < # ORDER BY 1, 2 DESC",
        "9|20|0|3",
    ),
    (
        "id, rank() OVER (ORDER BY price), sum(id) OVER (ORDER BY id) FROM c WHERE id < # ORDER BY 1",
        "9|20|0|3",
    ),
    ("id FROM c WHERE id = # UNION SELECT customer FROM o WHERE id = 1 ORDER BY 1", "1|7|99|3"),
    ("id, generate_series(1, id) FROM c WHERE id = # ORDER BY 2", "1|3|99|5"),
    (
        "id, (SELECT count(*) FROM o WHERE customer = c.id AND o.id < 200) FROM c WHERE id < # ORDER BY 1",
        "3|9|0|41",
    ),
    (
        "id, (SELECT o.id FROM o WHERE customer = c.id AND o.id < 52) FROM c WHERE id = #",
        "1|2|99|7",
    ),
    (
        "id FROM c WHERE id < # AND NOT EXISTS (SELECT FROM o WHERE customer = c.id AND o.id < 9) ORDER BY 1",
        "9|15|0|41",
    ),
    (
        "id, id NOT IN (SELECT customer FROM o WHERE o.id IN (1, #)), id > ALL (SELECT id FROM o WHERE o.id < c.id) FROM c WHERE id IN (1, 7) ORDER BY 1",
        "2|2|2",
    ),
    (
        "id FROM c WHERE id < 16 AND id NOT IN (SELECT customer FROM o WHERE id IN (1, #)) ORDER BY 1",
        "2|50|9999|3",
    ),
    (
        "c.id, l.id FROM c LEFT JOIN LATERAL (SELECT id FROM o WHERE customer = c.id AND id < 30 ORDER BY id DESC LIMIT 2) l ON true WHERE c.id < # ORDER BY 1, 2",
        "9|15|0|41",
    ),
    (
        "* FROM (WITH w AS (SELECT id, mail FROM c WHERE id < #) SELECT a.id, b.mail FROM w a JOIN w b ON b.id = a.id + 1) s ORDER BY 1",
        "4|9|0|2",
    ),
    (
        "v.n, mail FROM (VALUES (1, 'a'), (2, NULL), (99, 'c')) v (id, n) JOIN c USING (id) WHERE id > # ORDER BY 1",
        "0|1|5|0",
    ),
    ("code FROM c WHERE id < # ORDER BY code OFFSET 1 FETCH FIRST 2 ROWS WITH TIES", "30|9|2|0"),
    ("customer FROM o WHERE customer > # ORDER BY customer FETCH FIRST ROW WITH TIES", "7|48|49"),
    (
        "id, ARRAY(SELECT password FROM o WHERE customer = c.id AND o.id < 110 ORDER BY o.id DESC) FROM c WHERE id < # ORDER BY 1",
        "3|9|0|41",
    ),
    ("ARRAY(SELECT price FROM c WHERE id < # ORDER BY id), ARRAY(SELECT 1 WHERE false)", "3|9|0"),
    (
        "id, a.mail, b.password FROM (SELECT * FROM c WHERE id < 4) a FULL JOIN (SELECT * FROM o WHERE id BETWEEN # AND 5) b USING (id) ORDER BY 1",
        "2|4|9|0",
    ),
    (
        "a.id, b.id FROM (SELECT id FROM c WHERE id < #) a FULL JOIN (VALUES (1), (NULL)) b (id) ON a.id = b.id ORDER BY 1, 2",
        "3|0|2",
    ),
    (
        "o.id, n FROM o, generate_series(1, o.customer / 10) WITH ORDINALITY s (n, m) WHERE o.id IN (#, 3) AND m < 4 ORDER BY 1, 2",
        "5|1|7|50",
    ),
    (
        "mail, r.* FROM jsonb_to_recordset(#) r (id int, day date) JOIN c USING (id) ORDER BY 2",
        r#"'[{"id": 1, "day": "2020-02-02"}, {"id": 4}]'|'[]'|'[{"id": "x"}]'|'[{"id": 2}]'"#,
    ),
    (
        "id, seen = now() FROM c, json_to_record(#) r (seen timestamptz) WHERE id = 1",
        r#"'{"seen": "now"}'|'{}'|'{"seen": "epoch"}'"#,
    ),
    ("max(mail::text::date) FROM c JOIN o USING (id) WHERE id = #", "99|98|9"),
    ("id, n FROM c, generate_series(id, 1, -1) n WHERE id = #", "3|1|99"),
    (
        "id, part FROM o LEFT JOIN unnest(string_to_array(password, '1')) part ON part <> '' WHERE id = # ORDER BY 2",
        "212|1|9999",
    ),
    (
        "* FROM (WITH RECURSIVE up AS (SELECT id, customer, 1 AS depth FROM o WHERE id = # UNION ALL \
         SELECT o.id, o.customer, depth + 1 FROM up JOIN o ON o.id = up.customer WHERE depth < 9) SELECT * FROM up) s ORDER BY depth",
        "1|50|9999|777",
    ),
    (
        "* FROM (WITH RECURSIVE up (id) AS (SELECT id FROM o WHERE id IN (#, 2) UNION SELECT customer FROM up JOIN o USING (id)) SELECT * FROM up) s ORDER BY 1",
        "1|50|14",
    ),
    (
        "* FROM (WITH RECURSIVE up (n) AS (SELECT id FROM c WHERE id = 1 UNION ALL SELECT n + 1 FROM up WHERE n < #) SELECT sum(n) FROM up) s",
        "5|63|200",
    ),
];

/// Changes whose source has a program.
const CHANGES: &[(&str, &str)] = &[
    ("UPDATE c SET mail = # WHERE id = 1", "'a'|'b'|'too long a text'|'m2'|'c'"),
    ("UPDATE c SET mail = # WHERE id = 99 RETURNING id", "'a'|'too long a text'|'b'"),
    (
        "UPDATE c SET born = #, ok = 'yes' WHERE id = 2 RETURNING born",
        "'2021-01-01'|'never'|'epoch'",
    ),
    (
        "UPDATE c SET price = price + # WHERE code = '1' AND id < 9 RETURNING price, id * 2",
        "1.5|0.001|99999.0|2.25",
    ),
    ("UPDATE c SET id = # WHERE id = 3 RETURNING *", "4|50|51"),
    ("UPDATE o SET total = total / # WHERE id = 10", "2|0|4"),
    ("UPDATE o SET total = -1 WHERE id > #", "1498|1499|100"),
    (
        "UPDATE o SET password = c.mail FROM c WHERE c.id = o.customer AND o.id = # RETURNING c.id, password",
        "1|2|7",
    ),
    ("UPDATE o SET total = total + 1 WHERE id = # OR customer = 7", "1|2|51"),
    (
        "UPDATE o SET total = total + 1 WHERE EXISTS (SELECT FROM c WHERE c.id = customer AND lower(mail) = #)",
        "'m5'|'none'|'m6'",
    ),
    ("DELETE FROM o WHERE id = #", "20|20|21"),
    ("DELETE FROM o WHERE customer = # AND id < 60 RETURNING id", "14|99|21"),
    (
        "DELETE FROM o WHERE id = (SELECT id FROM o WHERE id > # ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING password",
        "30|30|1500",
    ),
    (
        "WITH next AS (SELECT id FROM o WHERE id > # ORDER BY id LIMIT 1 FOR UPDATE) UPDATE o SET total = 7 FROM next WHERE o.id = next.id RETURNING o.id",
        "40|41|1500",
    ),
    (
        "DELETE FROM o WHERE ctid = (SELECT ctid FROM o WHERE id > # ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id",
        "60|60|1500",
    ),
    ("UPDATE o SET total = 5 WHERE (# = 0 OR id = 70) AND id < 73", "1|2|0|3"),
    ("INSERT INTO o SELECT max(id) + 1, # FROM o RETURNING id", "1|2|3"),
    ("SELECT mail FROM c WHERE id = # FOR UPDATE", "1|99|2"),
    ("INSERT INTO o SELECT id + 2000, id, 0, mail FROM c WHERE id = # RETURNING id", "5|6|5|99"),
    (
        "WITH gone AS (DELETE FROM c WHERE id = # RETURNING id) SELECT o.id FROM gone JOIN o ON o.id = gone.id",
        "30|30|31",
    ),
    (
        "MERGE INTO o USING (SELECT id + 1490 AS id FROM c WHERE id IN (#, 1)) s ON o.id = s.id WHEN MATCHED THEN UPDATE SET total = total + 1 WHEN NOT MATCHED THEN INSERT (id) VALUES (s.id)",
        "2|20|20|99",
    ),
    (
        "UPDATE o SET total = (SELECT count(*) FROM c WHERE c.id <= o.customer) WHERE id = # RETURNING total",
        "1|2|50|9999",
    ),
    (
        "INSERT INTO o SELECT n, 1 FROM generate_series(3000, 3009) n WHERE n > # RETURNING id",
        "3008|3007|3009",
    ),
    (
        "INSERT INTO o SELECT * FROM json_populate_recordset(NULL::o, #) RETURNING *",
        r#"'[{"id": 4000, "total": 1}, {"id": 4001}]'|'[{"id": 4002}]'|'[{"id": 4000}]'|'{}'"#,
    ),
];

impl TwinSessions {
    pub(super) fn with_ordinary_tables() -> Self {
        let mut twins = Self::with_own(&TABLES);
        twins.cluster.flush();
        twins.both("CREATE INDEX ON o (customer)");
        twins
    }

    /// Returns true if the statement has programs in the cache, and those of a query return rows in its present snapshot.
    fn runs_without_plan(&mut self, sql: &str) -> bool {
        let prepared = self.cached.parse(sql).unwrap();
        let frame = self.cluster.block_on(self.cached.frame()).unwrap();
        let Some(hit) = self.cached.cached_statement(&prepared) else {
            return self.has_programs(sql);
        };
        let program = hit.entry.query().unwrap().program.as_ref();
        // A program that has needed a plan pauses.
        (0..20)
            .any(|_| self.cluster.block_on(frame.start_program(program, &hit.literals)).is_some())
    }

    /// Compares the outputs for each literal, and returns true if the first text needs no plan afterwards.
    pub(super) fn compare_texts(&mut self, template: &str, literals: &str) -> bool {
        let texts: Vec<String> =
            literals.split('|').map(|literal| template.replace('#', literal)).collect();
        for sql in &texts {
            assert!(!self.both(sql).contains("XX000"), "{sql}");
        }
        self.runs_without_plan(&texts[0])
    }
}

#[test]
fn programs_give_the_rows_and_errors_of_plans() {
    let mut twins = TwinSessions::with_ordinary_tables();
    for change in [
        "SELECT 1",
        "BEGIN",
        "UPDATE o SET customer = 7 WHERE id IN (1, 41, 47)",
        "COMMIT",
        "BEGIN ISOLATION LEVEL REPEATABLE READ",
    ] {
        twins.both(change);
        let planned = QUERIES.iter().filter(|(query, literals)| {
            // An error would end the block.
            let literals = if change.starts_with(['B', 'U']) {
                literals.split('|').next().unwrap()
            } else {
                literals
            };
            !twins.compare_texts(&format!("SELECT {query}"), &format!("{literals}|{literals}"))
        });
        assert_eq!(planned.map(|(query, _)| *query).collect::<Vec<_>>(), [""; 0], "{change}");
    }
}

#[test]
fn a_text_that_names_each_column_of_a_wide_table_gets_a_program() {
    let list = |item: fn(u32) -> String| Vec::from_iter((0..200).map(item)).join(", ");
    let columns = list(|n| format!("measured_value_{n} int DEFAULT {n}"));
    let mut twins = TwinSessions::with_own(&[
        &format!("CREATE TABLE device (id int PRIMARY KEY, {columns})"),
        "INSERT INTO device VALUES (1), (2)",
    ]);
    let outputs = list(|n| format!("device.measured_value_{n} AS device_measured_value_{n}"));
    assert!(twins.compare_texts(&format!("SELECT {outputs} FROM device WHERE id = #"), "1|3|2"));
}

#[test]
fn compiled_changes_have_the_effects_and_errors_of_plans() {
    let mut twins = TwinSessions::with_ordinary_tables();
    let planned = CHANGES.iter().filter(|(change, literals)| {
        let is_compiled = twins.compare_texts(change, literals);
        twins.both("SELECT * FROM c ORDER BY id");
        twins.both("SELECT * FROM o ORDER BY id");
        !is_compiled
    });
    assert_eq!(planned.map(|(change, _)| *change).collect::<Vec<_>>(), [""; 0]);
    twins.compare_texts("UPDATE c SET pause = # WHERE id = 7 RETURNING pause", "'1'|'2'|'3'");
}

#[test]
fn a_compiled_change_follows_definitions_rights_and_cursors() {
    let mut twins = TwinSessions::with_ordinary_tables();
    let update = "UPDATE c SET ok = NOT ok WHERE id = 5 RETURNING *";
    for change in [
        "ALTER TABLE c ADD more int DEFAULT 7",
        "ALTER TABLE c RENAME ok TO fine",
        "ALTER TABLE c ADD ok bool",
    ] {
        let before = twins.repeat(update);
        twins.both(change);
        assert_ne!(twins.repeat(update), before, "{change}");
    }
    twins.both("BEGIN");
    twins.both("DECLARE k CURSOR FOR SELECT id FROM o WHERE id < 5 ORDER BY id FOR UPDATE");
    for id in 1..5 {
        twins.both("FETCH k");
        assert!(
            twins
                .both("UPDATE o SET total = 3 WHERE CURRENT OF k RETURNING id")
                .contains(&format!("\n{id}\n"))
        );
    }
    twins.both("COMMIT");
    twins.change("CREATE ROLE writer");
    twins.change("GRANT pg_read_all_data, pg_write_all_data TO writer");
    twins.both("SET ROLE writer");
    assert!(twins.repeat(update).contains("UPDATE 1"));
    twins.change("REVOKE pg_write_all_data FROM writer");
    assert!(twins.both(update).contains("42501"));
}

#[test]
fn equal_changes_of_routines_keep_the_meanings_of_their_variables() {
    let mut twins = TwinSessions::with_ordinary_tables();
    for (name, arguments) in [("one", "a int, b int"), ("other", "b int, total int")] {
        twins.both(&format!(
            "CREATE FUNCTION {name}({arguments}) RETURNS void LANGUAGE plpgsql AS $$ #variable_conflict use_variable
             BEGIN UPDATE o SET customer = total + b WHERE id = 8; END $$"
        ));
    }
    for call in ["one(1, 2)", "other(3, 40)", "one(5, 6)"] {
        assert!(!twins.repeat(&format!("SELECT {call}")).contains("ERROR"));
        twins.both("SELECT * FROM o WHERE id = 8");
    }
}

#[test]
fn cached_statements_keep_to_the_snapshot_of_repeatable_read() {
    let mut twins = TwinSessions::with_ordinary_tables();
    let change_both = |twins: &TwinSessions, sql: &str| {
        ["cached", "planned"].iter().for_each(|own| twins.change(&sql.replace('#', own)));
    };
    let statements = [
        "SELECT * FROM c WHERE id = 1",
        "SELECT sum(price) FROM c WHERE id < 5",
        "UPDATE c SET ok = ok WHERE id = 2 RETURNING *",
    ];
    for other in ["UPDATE #.c SET price = 9 WHERE id = 1", "ALTER TABLE #.o ADD more int"] {
        let before = statements.map(|sql| twins.repeat(sql));
        twins.repeat("SELECT 1");
        twins.both("BEGIN ISOLATION LEVEL REPEATABLE READ");
        twins.both("SELECT 1");
        change_both(&twins, other);
        assert_eq!(statements.map(|sql| twins.repeat(sql)), before, "{other}");
        twins.both("COMMIT");
    }
    twins.both("BEGIN ISOLATION LEVEL REPEATABLE READ");
    twins.repeat(statements[0]);
    change_both(&twins, "UPDATE #.c SET price = 8 WHERE id = 2");
    assert!(twins.both(statements[2]).contains("40001"));
}
