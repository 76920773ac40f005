//! Sequences, and the dependencies by which tools find the sequence of a column and the views over a table.

use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{Relation, Sequence},
};

use super::{
    functions::text,
    oid::{self, PG_CLASS, PG_REWRITE, Relations},
};
use crate::{
    Error,
    access::{Object, Right},
    system_catalog::{row_source::SystemTableContext, typed_row::typed_row, view_query::full_name},
    write::sequence_reserves::SequenceReserves,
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
    let may_read = context.rights.allows(Right::Read, Object::View("pg_sequences"));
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
        last_value: returned_last(image, context.sequences, sequence).filter(|_| may_read),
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
        ev_qual: Option<NodeTree> = None,
        ev_action: Option<NodeTree> = None,
    }
}

pub(crate) fn rules(image: &Image) -> Vec<RewriteRuleRow> {
    let oids = image.catalog.views_of_any_kind().map(|view| oid::of_relation(view.id));
    oids.map(|oid| RewriteRuleRow { oid, ev_class: oid }).collect()
}

typed_row! {
    /// Row of `pg_depend`: sequences depend on their columns, and the rules of views on the relations that they read.
    pub(crate) struct DependencyRow {
        classid: Oid,
        objid: Oid,
        objsubid: Int4 = 0,
        refclassid: Oid = PG_CLASS,
        refobjid: Oid,
        refobjsubid: Int4,
        deptype: Char,
    }
}

pub(crate) fn dependencies(image: &Image) -> Vec<DependencyRow> {
    let sequences = image.catalog.sequences().filter_map(|sequence| {
        let owner = sequence.owned_by.as_ref()?;
        let mut columns = (1_i64..).zip(&image.catalog.table(owner.table)?.columns.columns);
        let (number, _) = columns.find(|(_, column)| column.stored_name() == owner.stored)?;
        Some(DependencyRow {
            classid: PG_CLASS,
            objid: oid::of_relation(sequence.id),
            refobjid: oid::of_relation(owner.table),
            refobjsubid: number,
            deptype: if image.catalog.is_identity_sequence(sequence) { 'i' } else { 'a' },
        })
    });
    let views = image.catalog.views_of_any_kind().flat_map(|view| {
        view.query.sources.iter().map(move |source| DependencyRow {
            classid: PG_REWRITE,
            objid: oid::of_relation(view.id),
            refobjid: oid::of_relation(source.relation),
            refobjsubid: 0,
            deptype: 'n',
        })
    });
    sequences.chain(views).collect()
}

/// `pg_get_serial_sequence(table, column)`.
pub(super) fn of_column(
    relations: &Relations,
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
    relations: &Relations,
    values: &[ScalarValue],
) -> Result<Option<i64>, Error> {
    let Some(name) = text(values, 0) else { return Ok(None) };
    match oid::relation_named(relations, &name) {
        Some(Relation::Sequence(sequence)) => {
            relations.rights.check(Right::Read, Object::Sequence(&sequence.header.name))?;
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
