//! Tests of the templates of VALUES lists.

use super::*;

fn template(sql: &str) -> Option<String> {
    let list = ValueList::scan(sql, &[Some(PgType::INT2)], false)?;
    Some(list.template.text.replace(' ', ""))
}

#[test]
fn cells_that_differ_in_values_share_a_place() {
    for (rows, expected) in [
        ("(1, 'a''b', -.5e3), (null, TRUE, '')", "(NULL,NULL,NULL)"),
        ("(now() - interval '1 s'), (now() - interval '2 s')", "(now()-CAST($1ASinterval))"),
        ("(default, 1 + 2), (1, 3 + 4) /* x */", "(NULL,$1+$2),(DEFAULT,DEFAULT)"),
        ("(f(1)), (f(1.5)), (f(2))", "(f($1)),(f($2))"),
        ("('1'::numeric(5, 2), ARRAY[1, -2147483648])", "($1::numeric(5,2),ARRAY[$2,-2147483648])"),
        ("($1) -- ,\n RETURNING $1, 5;", "($2)RETURNING$1,5;"),
    ] {
        let found = template(&format!("/* y */ INSERT INTO \"values\" VALUES {rows}"));
        assert_eq!(found, Some(format!("INSERTINTO\"values\"VALUES{expected}")));
    }
}

#[test]
fn other_statements_are_left_to_the_parser() {
    let rows = "()|(1,)|(1),|(1), (1, 2)|(1, 2), (1)|(1) LIMIT 0|(1) UNION VALUES (2)|(1x)|(1e)|(1..2)|(E'a')|\
        ($$a$$)|($0)|(a$1)|('a'[1])|('a\0')|(1; 2)|(1) /* open|(1) /*/|(1) /* /* */|(1 /* )|(1) RETURNING $2";
    for rows in rows.split('|') {
        assert_eq!(template(&format!("INSERT INTO t VALUES {rows}")), None, "{rows}");
    }
    for sql in
        ["VALUES (1)", "INSERT INTO t (VALUES (1))", "INSERT INTO t TABLE u UNION VALUES (1)"]
    {
        assert_eq!(template(sql), None, "{sql}");
    }
}

#[test]
fn a_statement_may_be_cut_anywhere() {
    let sql =
        "INSERT INTO \"ä\" (é) VALUES ('ü''a', -1.5e+3 /* ö */, date '1' - $1::char(3), ß -- ä\n)";
    assert!(template(sql).is_some());
    for (end, _) in sql.char_indices() {
        assert_eq!(template(&sql[..end]), None, "{end}");
    }
}
