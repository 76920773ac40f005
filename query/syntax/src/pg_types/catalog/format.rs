//! Type names as in PostgreSQL's messages and results: `character varying(20)`, `timestamp(3) without time zone`.

use hypertide_proto::schema::interval_modifier::interval_fields;

use super::catalog;
use crate::pg_types::pg_type::{MODIFIER_HEADER, PgType};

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
