//! Comments: `pg_description`, `obj_description` and `col_description`.

use datafusion::common::ScalarValue;
use hypertide_meta::Image;

use super::{
    cells::{CatalogValue, Row, row},
    functions::{number, text},
    oid::{self, Relations},
};

/// Columns of `pg_description`.
pub(super) const DESCRIPTIONS: &str = "objoid:oid classoid:oid objsubid:int4 description:text";

/// Returns the rows of `pg_description`.
pub(super) fn descriptions(image: &Image) -> Vec<Row> {
    let mut rows = Vec::new();
    for relation in image.catalog.relations() {
        let id = relation.id();
        let columns = relation
            .columns()
            .into_iter()
            .map(|column| image.catalog.column_comment(id, &column.stored));
        let comments = (0_i64..).zip([image.catalog.comment(id)].into_iter().chain(columns));
        rows.extend(comments.filter_map(|(number, text)| {
            Some(row![oid::of_relation(id), oid::PG_CLASS, number, text?])
        }));
    }
    rows
}

/// `obj_description(object [, catalog])`. Only relations have comments.
pub(super) fn of_object(relations: &Relations, values: &[ScalarValue]) -> Option<String> {
    let relation = oid::relation(relations, number(values, 0)?)?;
    let is_relation = values.len() == 1 || text(values, 1)? == "pg_class";
    relations.catalog.comment(relation.id()).filter(|_| is_relation).map(str::to_owned)
}

/// `col_description(relation, column number)`.
pub(super) fn of_column(relations: &Relations, values: &[ScalarValue]) -> Option<String> {
    let relation = oid::relation(relations, number(values, 0)?)?;
    let comment = match usize::try_from(number(values, 1)?).ok()?.checked_sub(1) {
        Some(at) => {
            relations.catalog.column_comment(relation.id(), &relation.columns().get(at)?.stored)
        }
        None => relations.catalog.comment(relation.id()),
    };
    comment.map(str::to_owned)
}
