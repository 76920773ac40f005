//! Comments: `pg_description`, `obj_description` and `col_description`.

use datafusion::common::ScalarValue;
use hypertide_meta::Image;
use hypertide_proto::routine::RoutineLanguage;

use super::{
    extensions,
    functions::{number, text},
    oid::{self, SessionCatalog},
    roles::policies::{PG_POLICY, policy_oid},
    routines,
    triggers::{self, PG_TRIGGER, trigger_oid},
};
use crate::{indexes::RelationIndex, typed_row::typed_row, user_routines::routine_oid};

/// OID of the table of constraints.
const PG_CONSTRAINT: i64 = 2606;
/// OID of the table of languages.
const PG_LANGUAGE: i64 = 2612;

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
    rows.extend(constraint_comments(image).map(|(oid, text)| row(oid, PG_CONSTRAINT, text)));
    for own in image.catalog.user_types() {
        rows.extend(
            own.comment
                .iter()
                .map(|text| row(own.oid(false).into(), super::user_types::PG_TYPE, text)),
        );
    }
    for own in image.catalog.routines() {
        rows.extend(
            own.comment.iter().map(|text| row(routine_oid(own.id).into(), oid::PG_PROC, text)),
        );
    }
    for own in image.catalog.tables().flat_map(|table| table.policies()) {
        rows.extend(own.policy.comment.iter().map(|text| row(policy_oid(own), PG_POLICY, text)));
    }
    for (table, own) in image.catalog.triggers() {
        rows.extend(own.comment.iter().map(|text| row(trigger_oid(table, own), PG_TRIGGER, text)));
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
    let language = super::routines::language_oid(RoutineLanguage::PlPgSql);
    rows.push(row(language, PG_LANGUAGE, "PL/pgSQL procedural language"));
    rows
}

/// Returns the comments on constraints, with the OIDs of these.
fn constraint_comments(image: &Image) -> impl Iterator<Item = (i64, &str)> {
    let keys = image.catalog.tables().flat_map(|table| {
        let keys = table.columns.keys.iter().enumerate();
        keys.map(move |(at, key)| (oid::of_key(table, at), table.id, &key.name))
    });
    let checks = oid::checks(image).map(|(oid, table, check)| (oid, table.id, &check.name));
    let links = oid::foreign_keys(image).map(|(oid, link)| (oid, link.child.id, &link.key.name));
    let all = keys.chain(checks).chain(links);
    all.filter_map(|(oid, table, name)| Some((oid, image.catalog.constraint_comment(table, name)?)))
        .chain(
            oid::domain_checks(image)
                .filter_map(|(oid, _, check)| Some((oid, check.comment.as_deref()?))),
        )
}

/// `obj_description(object [, catalog])`.
pub(super) fn of_object(relations: &SessionCatalog, values: &[ScalarValue]) -> Option<String> {
    let object = number(values, 0)?;
    // A key has the OID of its index.
    if values.len() > 1 && text(values, 1)? == "pg_constraint" {
        let found = constraint_comments(relations).find(|(oid, _)| *oid == object);
        return found.map(|(_, text)| text.to_owned());
    }
    let (catalog, comment) = if let Some(routine) = routines::find_listed(relations, object) {
        ("pg_proc", routine.summary)
    } else if let Some(own) = relations.user_routine(object) {
        ("pg_proc", own.comment.as_deref()?)
    } else if let Some((_, own)) = triggers::find(relations, object) {
        ("pg_trigger", own.comment.as_deref()?)
    } else if let Some(own) = relations
        .catalog
        .tables()
        .flat_map(|table| table.policies())
        .find(|own| policy_oid(*own) == object)
    {
        ("pg_policy", own.policy.comment.as_deref()?)
    } else if let Some(relation) = oid::relation(relations, object) {
        ("pg_class", relations.catalog.comment(relation.id())?)
    } else if let Some(own) =
        relations.catalog.user_types().find(|own| i64::from(own.oid(false)) == object)
    {
        ("pg_type", own.comment.as_deref()?)
    } else if let Some(index) = oid::index(relations, object) {
        ("pg_class", relations.catalog.index_comment(index.relation.id(), index.name())?)
    } else if let Some((_, text)) = constraint_comments(relations).find(|(oid, _)| *oid == object) {
        ("pg_constraint", text)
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
pub(super) fn of_column(relations: &SessionCatalog, values: &[ScalarValue]) -> Option<String> {
    let relation = oid::relation(relations, number(values, 0)?)?;
    let comment = match usize::try_from(number(values, 1)?).ok()?.checked_sub(1) {
        Some(at) => {
            relations.catalog.column_comment(relation.id(), &relation.columns().get(at)?.stored)
        }
        None => relations.catalog.comment(relation.id()),
    };
    comment.map(str::to_owned)
}

typed_row! {
    /// Row of `pg_shdescription`.
    pub(crate) struct SharedDescriptionRow {
        objoid: Oid,
        classoid: Oid = oid::PG_DATABASE,
        description: Text,
    }
}

pub(crate) fn shared_descriptions(image: &Image) -> Vec<SharedDescriptionRow> {
    let rows = image.catalog.databases().filter_map(|database| {
        let description = database.comment.clone()?;
        Some(SharedDescriptionRow { objoid: database.id.oid().into(), description })
    });
    rows.collect()
}

/// `shobj_description(object, catalog)`.
pub(super) fn of_shared_object(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Option<String> {
    let object = number(values, 0)?;
    let database =
        relations.catalog.databases().find(|known| i64::from(known.id.oid()) == object)?;
    (text(values, 1)? == "pg_database").then(|| database.comment.clone())?
}
