//! Sequences, and the dependencies by which tools find the sequence of a column and the views over a table.

use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{Relation, Sequence, SequenceOptions},
};

use super::{
    cells::{CatalogValue, Row, row},
    functions::text,
    oid::{self, PG_CLASS, PG_REWRITE, Relations},
};
use crate::{
    Error,
    access::{Object, Right},
    system_catalog::view_query::full_name,
};

/// Columns of `pg_sequence`.
pub(super) const OPTIONS: &str = "seqrelid:oid seqtypid:oid seqstart:int8 seqincrement:int8 seqmax:int8 seqmin:int8 seqcache:int8 seqcycle:bool";
/// Columns of `pg_sequences`.
pub(super) const SEQUENCES: &str = "schemaname:name sequencename:name sequenceowner:name data_type:regtype \
    start_value:int8 min_value:int8 max_value:int8 increment_by:int8 cycle:bool cache_size:int8 last_value:int8";
/// Columns of `pg_depend`.
pub(super) const DEPENDENCIES: &str =
    "classid:oid objid:oid objsubid:int4 refclassid:oid refobjid:oid refobjsubid:int4 deptype:char";
/// Columns of `pg_rewrite`.
pub(super) const RULES: &str = "oid:oid rulename:name ev_class:oid ev_type:char ev_enabled:char is_instead:bool \
    ev_qual:pg_node_tree ev_action:pg_node_tree";

/// Returns the rows of `pg_sequence`.
pub(super) fn options(image: &Image) -> Vec<Row> {
    let row = |sequence: &Sequence| {
        let SequenceOptions { start, increment, min, max, cache, cycle, .. } = sequence.options;
        row![
            oid::of_relation(sequence.id),
            type_oid(sequence),
            start,
            increment,
            max,
            min,
            cache,
            cycle
        ]
    };
    image.catalog.sequences().map(row).collect()
}

/// Returns the rows of `pg_sequences`. The last values are NULL unless the role may read them.
pub(super) fn sequences(image: &Image, may_read: bool) -> Vec<Row> {
    let row = |sequence: &Sequence| {
        let SequenceOptions { start, increment, min, max, cache, cycle, .. } = sequence.options;
        let own = Relation::Sequence(sequence);
        let mut row = row![
            own.schema(),
            own.name(),
            own.owner(),
            type_oid(sequence),
            start,
            min,
            max,
            increment,
            cycle,
            cache
        ];
        row.extend(returned_last(image, sequence).filter(|_| may_read).map(CatalogValue::from));
        row
    };
    image.catalog.sequences().map(row).collect()
}

/// Returns the rows of `pg_rewrite`: each view has one rule, with its own OID.
pub(super) fn rules(image: &Image) -> Vec<Row> {
    let oids = image.catalog.views().map(|view| oid::of_relation(view.id));
    oids.map(|oid| row![oid, "_RETURN", oid, "1", "O", true]).collect()
}

/// Returns the rows of `pg_depend`: sequences depend on their columns, and the rules of views on the relations that they read.
pub(super) fn dependencies(image: &Image) -> Vec<Row> {
    let sequences = image.catalog.sequences().filter_map(|sequence| {
        let owner = sequence.owned_by.as_ref()?;
        let mut columns = (1_i64..).zip(&image.catalog.table(owner.table)?.columns.columns);
        let (number, _) = columns.find(|(_, column)| column.stored_name() == owner.stored)?;
        let kind = if image.catalog.is_identity_sequence(sequence) { "i" } else { "a" };
        Some(row![
            PG_CLASS,
            oid::of_relation(sequence.id),
            0,
            PG_CLASS,
            oid::of_relation(owner.table),
            number,
            kind
        ])
    });
    let views = image.catalog.views().flat_map(|view| {
        let sources = view.query.sources.iter().map(|source| oid::of_relation(source.relation));
        sources
            .map(|source| row![PG_REWRITE, oid::of_relation(view.id), 0, PG_CLASS, source, 0, "n"])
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
            Ok(returned_last(relations, sequence))
        }
        Some(other) => Err(Error::wrong_kind(other.name(), "sequence")),
        None => Err(Error::no_relation(&name)),
    }
}

fn returned_last(image: &Image, sequence: &Sequence) -> Option<i64> {
    let position = image.catalog.sequence_position(sequence.id)?;
    position.is_called.then_some(position.last_value)
}

fn type_oid(sequence: &Sequence) -> i64 {
    sequence.options.data_type.oid_and_modifier().0.into()
}
