//! Comments: `pg_description`, `obj_description` and `col_description`.

use datafusion::common::ScalarValue;
use hypertide_meta::Image;

use super::{
    extensions,
    functions::{number, text},
    oid::{self, Relations},
    routines,
};
use crate::system_catalog::{indexes::RelationIndex, typed_row::typed_row};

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
    let row = |objoid, classoid, text: &str| DescriptionRow {
        objoid,
        classoid,
        objsubid: 0,
        description: text.into(),
    };
    for index in RelationIndex::all(&image.catalog) {
        let comment = image.catalog.index_comment(index.relation.id(), index.name());
        rows.extend(comment.map(|text| row(oid::of_index(&index), oid::PG_CLASS, text)));
    }
    for schema in image.catalog.recorded_schemas() {
        rows.extend(
            schema
                .comment
                .as_deref()
                .map(|text| row(oid::of_schema(&schema.name), oid::PG_NAMESPACE, text)),
        );
    }
    rows.extend(
        extensions::numbered(image)
            .map(|(oid, extension, _)| row(oid, oid::PG_EXTENSION, extension.comment)),
    );
    rows
}

/// `obj_description(object [, catalog])`.
pub(super) fn of_object(relations: &Relations, values: &[ScalarValue]) -> Option<String> {
    let object = number(values, 0)?;
    let (catalog, comment) = if let Some(routine) = routines::find_listed(relations, object) {
        ("pg_proc", routine.summary)
    } else if let Some(relation) = oid::relation(relations, object) {
        ("pg_class", relations.catalog.comment(relation.id())?)
    } else if let Some(index) = oid::index(relations, object) {
        ("pg_class", relations.catalog.index_comment(index.relation.id(), index.name())?)
    } else if let Some((_, extension, _)) =
        extensions::numbered(relations).find(|(oid, ..)| *oid == object)
    {
        ("pg_extension", extension.comment)
    } else {
        let mut schemas = relations.catalog.recorded_schemas();
        (
            "pg_namespace",
            schemas.find(|schema| oid::of_schema(&schema.name) == object)?.comment.as_deref()?,
        )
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
