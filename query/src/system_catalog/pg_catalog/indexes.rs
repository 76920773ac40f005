//! Indexes in `pg_catalog`.

use hypertide_meta::{Image, catalog::IndexElement};

use super::oid;
use crate::system_catalog::{
    indexes::RelationIndex,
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
        indisclustered: Bool = false,
        indisvalid: Bool = true,
        indisready: Bool = true,
        indislive: Bool = true,
        indisreplident: Bool = false,
        indkey: Int2Array,
        indcollation: Option<OidArray> = None,
        indclass: Option<OidArray> = None,
        indoption: Int2Array,
        indexprs: Option<NodeTree>,
        indpred: Option<NodeTree>,
        indnullsnotdistinct: Bool = false,
        indcheckxmin: Option<Bool> = None,
    }
}

pub(crate) fn indexes(image: &Image) -> Vec<IndexRow> {
    RelationIndex::all(&image.catalog).map(|index| index_row(&index)).collect()
}

fn index_row(index: &RelationIndex<'_>) -> IndexRow {
    let elements = &index.definition.elements;
    let positions = index.column_positions();
    let expressions = elements.iter().filter_map(IndexElement::expression);
    let expressions: Vec<String> = expressions.map(|value| index.expression_text(value)).collect();
    let flags =
        |element: &IndexElement| i64::from(element.descending) + 2 * i64::from(element.nulls_first);
    IndexRow {
        indexrelid: oid::of_index(index),
        indrelid: oid::of_relation(index.relation.id()),
        indnatts: signed(positions.len()),
        indnkeyatts: signed(elements.len()),
        indisunique: index.definition.unique,
        indisprimary: index.is_primary(),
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

typed_row! {
    /// Row of `pg_indexes`.
    pub(crate) struct IndexListRow {
        schemaname: Name,
        tablename: Name,
        indexname: Name,
        tablespace: Option<Name> = None,
        indexdef: Text,
    }
}

pub(crate) fn index_list(image: &Image) -> Vec<IndexListRow> {
    let rows = RelationIndex::all(&image.catalog).map(|index| IndexListRow {
        schemaname: index.relation.schema().into(),
        tablename: index.relation.name().into(),
        indexname: index.name().into(),
        indexdef: index.create_statement(),
    });
    rows.collect()
}
