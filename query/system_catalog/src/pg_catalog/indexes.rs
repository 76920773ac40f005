//! Indexes in `pg_catalog`.

use hypertide_meta::{
    Image,
    catalog::{IndexElement, ReplicaIdentity},
};
use hypertide_sql::pg_types::pg_type::PgType;

use super::{
    data::{TypeDetails, operator_class},
    definitions::{DefinitionSource, describe_element},
    oid::{self, SessionCatalog},
};
use crate::{
    columns::ColumnDescription,
    indexes::RelationIndex,
    row_expression::split_collation,
    row_source::SystemTableContext,
    typed_row::{signed, typed_row},
};

typed_row! {
    /// Row of `pg_index`.
    pub(crate) struct IndexRow {
        indexrelid: Oid,
        indrelid: Oid,
        indnatts: Int2,
        indnkeyatts: Int2,
        indisunique: Bool,
        indisprimary: Bool,
        indisexclusion: Bool = false,
        indimmediate: Bool = true,
        indisclustered: Bool,
        indisvalid: Bool = true,
        indisready: Bool = true,
        indislive: Bool = true,
        indisreplident: Bool,
        indkey: Int2Vector,
        indcollation: OidVector,
        indclass: OidVector,
        indoption: Int2Vector,
        indexprs: Option<NodeTree>,
        indpred: Option<NodeTree>,
        indnullsnotdistinct: Bool,
        indcheckxmin: Bool = false,
    }
}

pub(crate) fn indexes(context: &SystemTableContext<'_>) -> Vec<IndexRow> {
    let session = (context.session)();
    RelationIndex::all(&session.catalog).map(|index| index_row(&session, &index)).collect()
}

fn index_row(image: &SessionCatalog, index: &RelationIndex<'_>) -> IndexRow {
    let hints = image.catalog.storage_hints(index.relation.id());
    let elements = &index.definition.elements;
    let positions = index.column_positions();
    let expressions = elements.iter().filter_map(IndexElement::expression);
    let expressions: Vec<String> =
        expressions.map(|value| split_collation(&index.expression_text(value)).0).collect();
    let flags =
        |element: &IndexElement| i64::from(element.descending) + 2 * i64::from(element.nulls_first);
    let method = oid::of_index_method(&index.definition.method);
    let columns = index_columns(image, index);
    let typed = elements.iter().zip(columns.iter().map(|(_, pg_type)| *pg_type));
    IndexRow {
        indcollation: typed
            .clone()
            .map(|(element, pg_type)| {
                let declared =
                    element.column().and_then(|own| hints.columns.get(own)?.collation.as_deref());
                super::data::column_collation(declared, TypeDetails::of(pg_type).collation)
            })
            .collect(),
        indclass: typed
            .map(|(element, pg_type)| {
                operator_class(method, element.operator_class.as_deref(), pg_type)
            })
            .collect(),
        indexrelid: oid::of_index(index),
        indrelid: oid::of_relation(index.relation.id()),
        indnatts: signed(positions.len()),
        indnkeyatts: signed(elements.len()),
        indisunique: index.definition.unique,
        indisclustered: hints.cluster_index.as_deref() == Some(index.name()),
        indisreplident: matches!(&hints.replica_identity, ReplicaIdentity::Index(name) if name == index.name()),
        indisprimary: index.is_primary(),
        indnullsnotdistinct: index.key().is_some_and(|key| key.nulls_not_distinct),
        indkey: positions.into_iter().map(|at| at.map_or(0, |at| signed(at + 1))).collect(),
        indoption: elements.iter().map(flags).collect(),
        indexprs: (!expressions.is_empty()).then(|| expressions.join(", ")),
        indpred: index
            .definition
            .predicate
            .as_ref()
            .map(|condition| index.expression_text(condition)),
    }
}

/// Removes the operator classes that the elements would have anyway.
pub(super) fn drop_default_classes(session: &SessionCatalog, index: &mut RelationIndex<'_>) {
    if index.definition.elements.iter().all(|own| own.operator_class.is_none()) {
        return;
    }
    let method = oid::of_index_method(&index.definition.method);
    let columns = index_columns(session, index);
    for (element, (_, pg_type)) in index.definition.to_mut().elements.iter_mut().zip(columns) {
        let default = operator_class(method, None, pg_type);
        element
            .operator_class
            .take_if(|name| default != 0 && operator_class(method, Some(name), pg_type) == default);
    }
}

/// Returns the names and types of an index's columns.
pub(super) fn index_columns(
    session: &SessionCatalog,
    index: &RelationIndex<'_>,
) -> Vec<(String, PgType)> {
    let of_table = ColumnDescription::all(index.relation);
    let mut columns: Vec<(String, PgType)> = Vec::new();
    for (position, text) in index.column_positions().into_iter().zip(index.value_texts()) {
        let (stem, pg_type) = match position.and_then(|at| of_table.get(at)) {
            Some(column) => (column.name.to_owned(), column.pg_type),
            None => describe_element(session, index.relation, &text),
        };
        let mut names =
            std::iter::once(stem.clone()).chain((1_u32..).map(|number| format!("{stem}{number}")));
        let name = names.find(|name| columns.iter().all(|(taken, _)| taken != name));
        columns.push((name.expect("some number is free"), pg_type));
    }
    columns
}

typed_row! {
    /// Row of `pg_indexes`.
    pub(crate) struct IndexListRow {
        schemaname: Name,
        tablename: Name,
        indexname: Name,
        tablespace: Option<Name> = None,
        indexdef: Definition,
    }
}

pub(crate) fn index_list(image: &Image) -> Vec<IndexListRow> {
    let rows = RelationIndex::all(&image.catalog).map(|index| IndexListRow {
        schemaname: index.relation.schema().into(),
        tablename: index.relation.name().into(),
        indexname: index.name().into(),
        indexdef: DefinitionSource::Index(oid::of_index(&index)),
    });
    rows.collect()
}
