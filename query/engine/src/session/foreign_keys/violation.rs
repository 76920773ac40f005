//! PostgreSQL's errors for violated foreign keys.

use arrow::array::Array as _;
use hypertide_meta::catalog::TableLink;
use hypertide_runtime::Error;
use hypertide_sql::pg_types::pg_type::PgType;
use hypertide_write::references::{ChangedSide, KeyValues};

use crate::session::Frame;

/// SQLSTATE of a violated foreign key.
pub(crate) const FOREIGN_KEY_VIOLATION: &str = "23503";

/// Returns the error for the first of these keys, which the child has and the parent lacks.
pub(crate) fn violation(
    frame: &Frame,
    link: TableLink<'_>,
    side: ChangedSide,
    keys: &KeyValues<'_>,
) -> Error {
    let [child, name, parent] = [&link.child.name, &link.key.name, &link.parent.name];
    let key = shown_key(frame, link, side, keys);
    let message = match side {
        ChangedSide::Child => format!(
            "insert or update on table \"{child}\" violates foreign key constraint \"{name}\""
        ),
        ChangedSide::Parent => format!(
            "update or delete on table \"{parent}\" violates foreign key constraint \"{name}\" on table \"{child}\""
        ),
    };
    let detail = match side {
        _ if keys.columns().iter().any(|values| values.is_null(0)) => {
            "MATCH FULL does not allow mixing of null and nonnull key values.".to_owned()
        }
        ChangedSide::Child => format!("{key} is not present in table \"{parent}\"."),
        ChangedSide::Parent => format!("{key} is still referenced from table \"{child}\"."),
    };
    Error::of(FOREIGN_KEY_VIOLATION, message).on_constraint(link.child, name).with_detail(detail)
}

/// Returns the error for a violation that the snapshot of a REPEATABLE READ transaction does not show.
pub(crate) fn concurrent_change() -> Error {
    Error::of("40001", "could not serialize access due to concurrent update")
}

/// Names a key, with its values if the role may read them.
fn shown_key(
    frame: &Frame,
    link: TableLink<'_>,
    side: ChangedSide,
    keys: &KeyValues<'_>,
) -> String {
    let (table, columns) = match side {
        ChangedSide::Child => (link.child, link.child_columns()),
        ChangedSide::Parent => (link.parent, link.parent_columns()),
    };
    if !frame.rights.reads_all_rows(table) {
        return "Key".to_owned();
    }
    let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    let values = keys.columns().iter().zip(&columns).filter_map(|(values, column)| {
        frame.user_types().value_text(
            values,
            PgType::of_column(column.column_type),
            frame.text_style(),
        )
    });
    format!("Key ({})=({})", names.join(", "), values.collect::<Vec<_>>().join(", "))
}
