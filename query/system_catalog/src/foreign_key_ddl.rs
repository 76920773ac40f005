//! Generates the definitions of foreign keys.

use hypertide_meta::catalog::{CheckTiming, ReferentialAction, TableLink};
use hypertide_proto::schema::Column;
use hypertide_sql::{
    functions::quote_identifier,
    quoting::{qualified, quoted},
};

/// Returns the statement that adds a foreign key again.
pub(super) fn add_statement(link: TableLink<'_>) -> String {
    let TableLink { child, key, parent } = link;
    let definition = definition(link, &qualified(&parent.schema, &parent.name));
    format!(
        "ALTER TABLE {} ADD CONSTRAINT {} {definition}",
        qualified(&child.schema, &child.name),
        quoted(&key.name)
    )
}

/// Returns the text of `pg_get_constraintdef`, with this name for the parent.
pub(super) fn definition(link: TableLink<'_>, parent: &str) -> String {
    let key = link.key;
    let own = column_list(&link.child_columns());
    let mut text =
        format!("FOREIGN KEY ({own}) REFERENCES {parent}({})", column_list(&link.parent_columns()));
    if key.matches_full {
        text += " MATCH FULL";
    }
    for (event, action) in [("UPDATE", key.on_update), ("DELETE", key.on_delete)] {
        if action != ReferentialAction::NoAction {
            text += &format!(" ON {event} {action}");
        }
    }
    if !key.set_on_delete.is_empty() {
        text += &format!(" ({})", column_list(&link.set_on_delete()));
    }
    text += match key.timing {
        CheckTiming::NotDeferrable => "",
        CheckTiming::InitiallyImmediate => " DEFERRABLE",
        CheckTiming::InitiallyDeferred => " DEFERRABLE INITIALLY DEFERRED",
    };
    if key.is_validated { text } else { text + " NOT VALID" }
}

fn column_list(columns: &[&Column]) -> String {
    columns.iter().map(|column| quote_identifier(&column.name)).collect::<Vec<_>>().join(", ")
}
