//! Tests the conditions that a program moves or takes apart. Without that, each query would read more rows of `o` than a lookup returns.

use super::TwinSessions;

/// Queries, with the literals that replace `#`.
const QUERIES: &[(&str, &str)] = &[
    // Optional filters.
    ("id FROM o WHERE (#::int IS NULL OR id = 3) AND id <> 4 ORDER BY 1", "1|2|NULL|3"),
    (
        "id FROM o WHERE (# = 0 OR customer = 7) AND (# > 2 OR (id > 9 AND total < 5)) ORDER BY 1",
        "1|3|0|2",
    ),
    ("id FROM o WHERE nullif(#, 1) > 5 OR (id < 9 AND password LIKE '%3') ORDER BY 1", "1|2|6|3"),
    ("id FROM o WHERE # = 0 OR (id < 9 AND (# = 1 OR total = 3)) ORDER BY 1", "1|2|0|3"),
    (
        "id FROM o WHERE CASE WHEN # = 0 THEN true ELSE customer = 7 END ORDER BY id DESC LIMIT 3",
        "1|0|2",
    ),
    (
        "c.id, o.id FROM c JOIN o ON # = 0 OR o.id = c.id WHERE c.id IN (1, 2) ORDER BY 1, 2",
        "1|2|0",
    ),
    // Arrays of other rows.
    ("id FROM o WHERE id = ANY (ARRAY(SELECT id * 2 FROM c WHERE id < #)) ORDER BY 1", "9|0|3"),
    (
        "c.id, o.id FROM c JOIN o ON o.id = ANY (ARRAY[c.id, 7, NULL]) WHERE c.id < # ORDER BY 1, 2",
        "9|0|3",
    ),
    (
        "c.id, o.id FROM c LEFT JOIN o ON password = ANY (string_to_array('p' || substr(mail, 2) || ',p7', ',')) WHERE c.id BETWEEN # AND 10 ORDER BY 1, 2",
        "6|11|9",
    ),
    // Rows of a subquery.
    (
        "id FROM o WHERE (id, customer) IN (SELECT id % 3, id % 3 * 7 FROM c WHERE id < #) ORDER BY 1",
        "9|0|2",
    ),
    (
        "id FROM o WHERE (customer, total) IN (SELECT customer, total FROM o WHERE id IN (#, 50)) ORDER BY 1",
        "1|50|2",
    ),
    (
        "id FROM o WHERE ctid IN (SELECT ctid FROM o WHERE customer = # ORDER BY id LIMIT 3) ORDER BY 1",
        "7|99|14",
    ),
    ("id FROM o WHERE ctid = (SELECT ctid FROM o WHERE id <= #)", "1|0|2|1"),
    ("b.id FROM o b JOIN o a ON a.ctid = b.ctid WHERE a.id = #", "1|0|2"),
    // Outer joins that need a partner.
    (
        "o.id FROM o LEFT JOIN c ON c.id = o.customer WHERE lower(mail) = 'm7' AND c.id = # ORDER BY 1",
        "7|8|7",
    ),
    (
        "o.id FROM named n RIGHT JOIN o ON n.number = o.customer WHERE number IN (#, 4) ORDER BY 1",
        "7|4|99",
    ),
    (
        "c.id, o.id FROM o FULL JOIN c ON c.id = o.id AND o.id > 2 WHERE c.id < # ORDER BY 1",
        "5|0|2",
    ),
    (
        "p.id FROM o p LEFT JOIN o ON o.id = p.id LEFT JOIN c ON c.id = o.customer WHERE c.id = # ORDER BY 1",
        "7|99|14",
    ),
    (
        "c.id FROM c LEFT JOIN o ON o.id = c.id AND total = 1 WHERE o.id IS DISTINCT FROM # ORDER BY 1",
        "1|10|2",
    ),
    (
        "c.id FROM c LEFT JOIN o ON o.id = c.id AND total = 1 WHERE coalesce(o.id, 0) < # ORDER BY 1",
        "1|20|0",
    ),
    // Groups, windows and set operations.
    (
        "* FROM (SELECT customer, sum(id) FROM o GROUP BY 1) s WHERE customer IN (#, 3) ORDER BY 1",
        "7|99|0",
    ),
    (
        "customer, count(*) FROM o GROUP BY 1 HAVING customer < # AND count(*) > 1 ORDER BY 1",
        "3|0|2",
    ),
    (
        "* FROM (SELECT id, customer, rank() OVER (PARTITION BY customer ORDER BY id) n FROM o) s WHERE customer = # AND id > 900 ORDER BY 1",
        "7|99|14",
    ),
    (
        "* FROM (SELECT DISTINCT ON (customer) customer, id FROM o ORDER BY 1, 2 DESC) s WHERE customer = # AND id > 1400",
        "7|99|14",
    ),
    ("* FROM (SELECT id FROM o UNION ALL SELECT id FROM c) s WHERE id = #", "7|99|0"),
    ("* FROM (SELECT id FROM o UNION SELECT id FROM c) s WHERE id < # ORDER BY 1", "43|0|41"),
    (
        "id, (SELECT max(customer) FROM o WHERE o.id > c.id * #) FROM c WHERE id < 4 ORDER BY 1",
        "1|499|1500",
    ),
    (
        "id, (SELECT min(o.id) FROM o WHERE total < c.id + #) FROM c WHERE id < 4 ORDER BY 1",
        "6|1|9",
    ),
    // The same, with the keys of earlier rows.
    (
        "c.id, n FROM (SELECT customer, count(*) n FROM o GROUP BY 1) s JOIN c ON c.id = s.customer WHERE c.id IN (#, 3) ORDER BY 1",
        "7|99|0",
    ),
    (
        "c.id, n FROM c LEFT JOIN (SELECT customer, total, count(*) n FROM o GROUP BY 1, 2) s ON (customer, total) = (c.id * 7, c.id) WHERE c.id < # ORDER BY 1",
        "9|0|2",
    ),
    (
        "c.id, o.id, p.id FROM c LEFT JOIN (o JOIN o p ON p.id = o.id + 1480) ON o.id = c.id WHERE c.id > # ORDER BY 1",
        "17|40|0",
    ),
    (
        "c.id, s.id FROM c JOIN (SELECT DISTINCT ON (password) password, id FROM o) s ON password = 'p' || c.id WHERE c.id < # ORDER BY 1",
        "4|0|9",
    ),
];

/// Queries in which the rows that a condition rejects affect the others.
const WHOLE_INPUTS: [&str; 5] = [
    "* FROM (SELECT id, rank() OVER (PARTITION BY ok ORDER BY id) FROM c) s WHERE id = #",
    "* FROM (SELECT DISTINCT ON (ok) id FROM c ORDER BY ok, id) s WHERE id = #",
    "* FROM (SELECT id, count(*) FROM c GROUP BY ROLLUP (id)) s WHERE id IS NOT DISTINCT FROM nullif(#, 2)",
    "* FROM (SELECT id FROM c ORDER BY id LIMIT 2) s JOIN o USING (id) WHERE o.id = #",
    "* FROM (SELECT min(id) AS id FROM c GROUP BY ok) s JOIN o USING (id) WHERE o.id = #",
];

#[test]
fn moved_conditions_spare_a_plan_and_give_its_rows() {
    let mut twins = TwinSessions::with_ordinary_tables();
    for change in ["SELECT 1", "UPDATE o SET customer = 7 WHERE id IN (1, 41, 47)"] {
        twins.both(change);
        let planned = QUERIES.iter().filter(|(query, literals)| {
            !twins.compare_texts(&format!("SELECT {query}"), &format!("{literals}|{literals}"))
        });
        assert_eq!(planned.map(|(query, _)| *query).collect::<Vec<_>>(), [""; 0], "{change}");
    }
}

#[test]
fn a_condition_stays_above_rows_that_affect_each_other() {
    let mut twins = TwinSessions::with_ordinary_tables();
    for query in WHOLE_INPUTS {
        assert!(twins.compare_texts(&format!("SELECT {query}"), "1|4|2|3|4|2"), "{query}");
    }
}
