//! Comments: `pg_description`, `obj_description` and `col_description`.

use datafusion::common::ScalarValue;
use hypertide_meta::Image;

use super::{
    functions::{number, text},
    oid::{self, Relations},
    routines,
};
use crate::system_catalog::typed_row::typed_row;

typed_row! {
    /// Row of `pg_description`.
    pub(crate) struct DescriptionRow {
        objoid: Oid,
        classoid: Oid,
        objsubid: Int4,
        description: Text,
    }
}

pub(crate) fn descriptions(image: &Image) -> Vec<DescriptionRow> {
    let mut rows = Vec::new();
    for relation in image.catalog.relations() {
        let id = relation.id();
        let columns = relation
            .columns()
            .into_iter()
            .map(|column| image.catalog.column_comment(id, &column.stored));
        let comments = (0_i64..).zip([image.catalog.comment(id)].into_iter().chain(columns));
        rows.extend(comments.filter_map(|(number, text)| {
            Some(DescriptionRow {
                objoid: oid::of_relation(id),
                classoid: oid::PG_CLASS,
                objsubid: number,
                description: text?.into(),
            })
        }));
    }
    rows
}

/// `obj_description(object [, catalog])`. Only relations and administrative functions have comments.
pub(super) fn of_object(relations: &Relations, values: &[ScalarValue]) -> Option<String> {
    let object = number(values, 0)?;
    let (catalog, comment) = match routines::find_listed(relations, object) {
        Some(routine) => ("pg_proc", routine.summary),
        None => ("pg_class", relations.catalog.comment(oid::relation(relations, object)?.id())?),
    };
    (values.len() == 1 || text(values, 1)? == catalog).then(|| comment.to_owned())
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
