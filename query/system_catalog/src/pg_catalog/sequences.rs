//! Sequences, and the rules of views.

use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{Relation, Sequence},
};
use hypertide_runtime::{
    Error,
    access::{Right, Rights},
};
use hypertide_write::sequence_reserves::SequenceReserves;

use super::{
    functions::text,
    oid::{self, SessionCatalog},
};
use crate::{
    row_source::SystemTableContext,
    typed_row::typed_row,
    view_query::{current_text, full_name},
};

typed_row! {
    /// Row of `pg_sequence`.
    pub(crate) struct SequenceOptionsRow {
        seqrelid: Oid,
        seqtypid: Oid,
        seqstart: Int8,
        seqincrement: Int8,
        seqmax: Int8,
        seqmin: Int8,
        seqcache: Int8,
        seqcycle: Bool,
    }
}

pub(crate) fn options(image: &Image) -> Vec<SequenceOptionsRow> {
    let rows = image.catalog.sequences().map(|sequence| SequenceOptionsRow {
        seqrelid: oid::of_relation(sequence.id),
        seqtypid: type_oid(sequence),
        seqstart: sequence.options.start,
        seqincrement: sequence.options.increment,
        seqmax: sequence.options.max,
        seqmin: sequence.options.min,
        seqcache: sequence.options.cache,
        seqcycle: sequence.options.cycle,
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_sequences`. The last value is NULL unless the role may read it.
    pub(crate) struct SequenceListRow {
        schemaname: Name,
        sequencename: Name,
        sequenceowner: Name,
        data_type: RegType,
        start_value: Int8,
        min_value: Int8,
        max_value: Int8,
        increment_by: Int8,
        cycle: Bool,
        cache_size: Int8,
        last_value: Option<Int8>,
    }
}

pub(crate) fn sequences(context: &SystemTableContext<'_>) -> Vec<SequenceListRow> {
    let image = &context.snapshot.image;
    let rows = image.catalog.sequences().map(|sequence| SequenceListRow {
        schemaname: sequence.header.schema.clone(),
        sequencename: sequence.header.name.clone(),
        sequenceowner: sequence.header.owner.clone(),
        data_type: type_oid(sequence),
        start_value: sequence.options.start,
        min_value: sequence.options.min,
        max_value: sequence.options.max,
        increment_by: sequence.options.increment,
        cycle: sequence.options.cycle,
        cache_size: sequence.options.cache,
        last_value: returned_last(image, context.sequences, sequence)
            .filter(|_| shows_value(context.rights, sequence)),
    });
    rows.collect()
}

typed_row! {
    /// Row of `pg_rewrite`: each view has one rule, with its own OID.
    pub(crate) struct RewriteRuleRow {
        oid: Oid,
        rulename: Name = "_RETURN".into(),
        ev_class: Oid,
        ev_type: Char = '1',
        ev_enabled: Char = 'O',
        is_instead: Bool = true,
        ev_qual: NodeTree = "<>".into(),
        ev_action: NodeTree,
    }
}

pub(crate) fn rules(image: &Image) -> Vec<RewriteRuleRow> {
    let rows = image.catalog.views_of_any_kind().map(|view| {
        let oid = oid::of_relation(view.id);
        RewriteRuleRow { oid, ev_class: oid, ev_action: current_text(&image.catalog, view) }
    });
    let system = oid::system_tables().filter_map(|(oid, view)| {
        Some(RewriteRuleRow { oid, ev_class: oid, ev_action: view.definition()? })
    });
    rows.chain(system).collect()
}

/// `pg_get_serial_sequence(table, column)`.
pub(super) fn of_column(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<Option<String>, Error> {
    let Some((table, name)) = text(values, 0).zip(text(values, 1)) else { return Ok(None) };
    let relation =
        oid::relation_named(relations, &table).ok_or_else(|| Error::no_relation(&table))?;
    let column = relation.columns().into_iter().find(|column| column.name == name);
    let column = column.ok_or_else(|| Error::no_column(&name, relation.name()))?;
    let owned = relations
        .catalog
        .owned_sequences(relation.id())
        .find(|(_, owner)| owner.stored == column.stored);
    Ok(owned.map(|(sequence, _)| full_name(&sequence.header.schema, &sequence.header.name)))
}

/// `pg_sequence_last_value(sequence)`.
pub(super) fn last_value(
    relations: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<Option<i64>, Error> {
    let Some(name) = text(values, 0) else { return Ok(None) };
    match oid::relation_named(relations, &name) {
        Some(Relation::Sequence(sequence)) => {
            if !shows_value(&relations.rights, sequence) {
                relations.rights.check(Right::Read, Relation::Sequence(sequence).into())?;
            }
            Ok(returned_last(relations, &relations.sequences, sequence))
        }
        Some(other) => Err(Error::wrong_kind(other.name(), "sequence")),
        None => Err(Error::no_relation(&name)),
    }
}

fn returned_last(image: &Image, reserves: &SequenceReserves, sequence: &Sequence) -> Option<i64> {
    let position = reserves.used_position(&image.catalog, sequence.id)?;
    position.is_called.then_some(position.last_value)
}

fn type_oid(sequence: &Sequence) -> i64 {
    sequence.options.data_type.oid_and_modifier().0.into()
}

fn shows_value(rights: &Rights, sequence: &Sequence) -> bool {
    [Right::Read, Right::Usage]
        .into_iter()
        .any(|right| rights.allows(right, Relation::Sequence(sequence).into()))
}
