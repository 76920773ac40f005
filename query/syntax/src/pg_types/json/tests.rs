//! Compares canonical texts, errors and order with those of a PostgreSQL server.

use super::*;
use crate::recorded::assert_answers;

#[test]
fn texts_become_canonical() {
    assert_answers(include_str!("tests/canonical.tsv"), |line| canonical(&line[0]).map(Some));
}

#[test]
fn json_keeps_escapes_without_a_character() {
    assert!(check("[\"\\u0000\", \"\\ud800\"]").is_ok());
    assert!(check("[\"\\u00\"]").is_err());
    let error = decode_string("\"\\u0000\"").unwrap_err();
    assert_eq!(
        (error.state.0, error.message.as_str()),
        ("22P05", "unsupported Unicode escape sequence")
    );
}

#[test]
fn deep_values_are_refused() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    assert!(canonical(&nested(DEPTH_MAX)).is_ok());
    assert_eq!(canonical(&nested(DEPTH_MAX + 10)).unwrap_err().state.0, "54001");
}

#[test]
fn parts_are_found_without_parsing_the_rest() {
    let text = " {\"a\\\"}\": [1, {\"x\": \"]\"}, \"\"], \"b\" : null ,\"b\":{ } } ";
    let value = JsonSlice::new(text);
    let keys: Vec<&str> = value.members().map(|(key, _)| key).collect();
    assert_eq!(keys, ["\"a\\\"}\"", "\"b\"", "\"b\""]);
    let part =
        |path: &[&str]| value.at_path(path.iter().copied(), false).unwrap().map(|part| part.raw());
    assert_eq!(part(&["a\"}", "1", "x"]), Some("\"]\""));
    assert_eq!(part(&["a\"}", "-1"]), Some("\"\""));
    assert_eq!(part(&["a\"}", "-4"]), None);
    assert_eq!(part(&["b"]), Some("{ }"), "the last of equal keys counts");
    assert_eq!(part(&["b", "c"]), None);
}

#[test]
fn values_sort_as_in_postgres() {
    // From `SELECT j FROM ... ORDER BY j`.
    let sorted = [
        "[]",
        "null",
        "\"\"",
        "\"a\"",
        "\"ab\"",
        "\"b\"",
        "-1.5",
        "0",
        "1.0",
        "2",
        "10",
        "false",
        "true",
        "[null]",
        "[1]",
        "[[]]",
        "[{}]",
        "[1, 1]",
        "[1, 2]",
        "{}",
        "{\"a\": 1}",
        "{\"a\": 2}",
        "{\"aa\": 1}",
        "{\"b\": 1}",
        "{\"a\": 1, \"b\": 1}",
    ];
    let keys: Vec<Vec<u8>> = sorted.iter().map(|text| sort_key(text)).collect();
    for (pair, texts) in keys.windows(2).zip(sorted.windows(2)) {
        assert!(pair[0] < pair[1], "{texts:?}");
    }
    assert_eq!(sort_key("[1.00]"), sort_key("[1]"));
}
