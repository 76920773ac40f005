//! Type names as in PostgreSQL's messages and results: `character varying(20)`, `timestamp(3) without time zone`.

use super::catalog;
use crate::pg_types::pg_type::{MODIFIER_HEADER, PgType};

/// Names of the fields of an interval, with their bits in the modifier.
const INTERVAL_FIELDS: [(&str, i32); 6] = [
    ("year", 1 << 2),
    ("month", 1 << 1),
    ("day", 1 << 3),
    ("hour", 1 << 10),
    ("minute", 1 << 11),
    ("second", 1 << 12),
];
/// Number of bits for the precision in the modifier of an interval; the fields follow.
pub const INTERVAL_PRECISION_BITS: u32 = 16;
/// Precision of an interval without a declared one.
pub const INTERVAL_FULL_PRECISION: i32 = 0xffff;
/// Fields of an interval without declared ones.
pub const INTERVAL_FULL_RANGE: i32 = 0x7fff;

/// Returns the bits for `YEAR` or `DAY TO SECOND` in the modifier of an interval.
#[must_use]
pub fn interval_range(fields: &str) -> i32 {
    let ends: Vec<&str> = fields.split(" TO ").collect();
    let is_end = |name: &str| ends.iter().any(|end| end.eq_ignore_ascii_case(name));
    let from_first = INTERVAL_FIELDS.iter().skip_while(|(name, _)| !is_end(name));
    let mut left = ends.len();
    let until_last = from_first.take_while(|(name, _)| {
        let inside = left > 0;
        left -= usize::from(is_end(name));
        inside
    });
    until_last.map(|(_, bit)| bit).sum()
}

/// Returns the name of a type with its modifier. For an enum, it is a placeholder that the session replaces in errors.
#[must_use]
pub fn format_type(pg_type: PgType) -> String {
    if let Some(column) = pg_type.enum_id().and_then(|_| PgType::of(pg_type.oid).to_column()) {
        return column.to_string();
    }
    if let Some(element) = catalog().element_of(pg_type).filter(|_| is_named_by_element(pg_type)) {
        return format!("{}[]", format_type(element));
    }
    let Some(entry) = catalog().type_entry(pg_type.oid) else { return "???".to_owned() };
    if pg_type.modifier < 0 {
        return entry.title.to_owned();
    }
    let modifier = modifier_text(pg_type);
    // The modifier stands before `with time zone`.
    match entry.title.split_once(" with") {
        Some((name, zone)) => format!("{name}{modifier} with{zone}"),
        None => format!("{}{modifier}", entry.title),
    }
}

/// Returns false for `int2vector` and `oidvector`: arrays with names of their own.
fn is_named_by_element(array: PgType) -> bool {
    catalog().type_entry(array.oid).is_some_and(|entry| entry.title.ends_with("[]"))
}

fn modifier_text(pg_type: PgType) -> String {
    let modifier = pg_type.modifier;
    match PgType::of(pg_type.oid) {
        PgType::INTERVAL => interval_fields(modifier),
        PgType::NUMERIC => match pg_type.precision_and_scale() {
            Some((precision, scale)) => format!("({precision},{scale})"),
            None => String::new(),
        },
        PgType::VARCHAR | PgType::BPCHAR => format!("({})", modifier - MODIFIER_HEADER),
        _ => format!("({modifier})"),
    }
}

/// Returns ` day to second(3)` for the modifier of an interval.
fn interval_fields(modifier: i32) -> String {
    let range = (modifier >> INTERVAL_PRECISION_BITS) & INTERVAL_FULL_RANGE;
    let precision = modifier & INTERVAL_FULL_PRECISION;
    let mut text = String::new();
    if range != INTERVAL_FULL_RANGE {
        let mut fields = INTERVAL_FIELDS.iter().filter(|(_, bit)| range & bit != 0);
        if let Some((first, _)) = fields.next() {
            text = format!(" {first}");
        }
        if let Some((last, _)) = fields.next_back() {
            text = format!("{text} to {last}");
        }
    }
    if precision != INTERVAL_FULL_PRECISION {
        text = format!("{text}({precision})");
    }
    text
}
