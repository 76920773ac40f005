//! PostgreSQL's size functions, such as `pg_total_relation_size`.
//!
//! A table has the size of all replicas of its chunks. Each batch of rows asks each data node once. A size is NULL if the
//! role may not measure it or a data node does not respond, so that tools can still list the tables.

pub(crate) mod replica_reports;

use std::collections::BTreeSet;

use arrow::{
    array::{ArrayRef, AsArray, Int64Array},
    compute::cast,
    datatypes::{DataType, Int64Type},
};
use hypertide_meta::{
    Image,
    catalog::{Catalog, Chunk, Relation, Table},
};
use hypertide_proto::ids::ChunkId;
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_system_catalog::{
    chunk_relations::ChunkRelation, pg_catalog, pg_catalog::oid, typed_row::signed,
};

use self::replica_reports::ReplicaReports;
use super::{Frame, sequences::wait_for};

const INVALID_PARAMETER_VALUE: &str = "22023";

/// `pg_relation_size`, `pg_table_size` and `pg_total_relation_size`.
pub(super) fn relation_size(
    frame: &Frame,
    arguments: &[ArrayRef],
    _: usize,
) -> Result<Int64Array, Error> {
    let image = &frame.snapshot.image;
    let oids = first_argument(arguments, &DataType::Int64)?;
    let oids = oids.as_primitive::<Int64Type>();
    let distinct: BTreeSet<i64> = oids.iter().flatten().collect();
    let reports = measure_chunks(
        frame,
        distinct.iter().filter_map(|oid| chunks_of(image, *oid)).flatten().collect(),
    )?;
    let sizes = oids.iter().map(|oid| reports.complete_bytes(&chunks_of(image, oid?)?).map(signed));
    let Some(forks) = arguments.get(1) else { return Ok(sizes.collect()) };
    let forks = cast(forks, &DataType::Utf8)?;
    let of_forks = sizes.zip(forks.as_string::<i32>()).map(|(size, fork)| match fork {
        None => Ok(None),
        Some("main") => Ok(size),
        Some("fsm" | "vm" | "init") => Ok(size.and(Some(0))),
        Some(other) => {
            Err(Error::of(INVALID_PARAMETER_VALUE, format_args!("invalid fork name \"{other}\"")))
        }
    });
    of_forks.collect()
}

/// `pg_indexes_size`. Indexes take no space.
pub(super) fn indexes_size(
    frame: &Frame,
    arguments: &[ArrayRef],
    _: usize,
) -> Result<Int64Array, Error> {
    let oids = first_argument(arguments, &DataType::Int64)?;
    let oids = oids.as_primitive::<Int64Type>().iter();
    Ok(oids.map(|oid| chunks_of(&frame.snapshot.image, oid?).and(Some(0))).collect())
}

/// `pg_database_size`, by name or OID; NULL for an unknown database.
pub(super) fn database_size(
    frame: &Frame,
    arguments: &[ArrayRef],
    _: usize,
) -> Result<Int64Array, Error> {
    let names = first_argument(arguments, &DataType::Utf8)?;
    let names = names.as_string::<i32>();
    let catalog = &frame.snapshot.image.catalog;
    let chunks_in = |name: Option<&str>| {
        let name = name?;
        let by_oid = || catalog.databases().find(|database| name.parse() == Ok(database.id.oid()));
        let id = catalog.database_named(name).or_else(by_oid)?.id;
        let tables = catalog.all_tables().filter(|table| catalog.scope_of(table.id).database == id);
        Some(tables.flat_map(|table| catalog.chunks_of(table.id)).collect::<Vec<&Chunk>>())
    };
    let distinct: std::collections::BTreeSet<_> = names.iter().collect();
    let reports =
        measure_chunks(frame, distinct.into_iter().filter_map(chunks_in).flatten().collect())?;
    Ok(names.iter().map(|name| reports.complete_bytes(&chunks_in(name)?).map(signed)).collect())
}

/// `pg_tablespace_size`, by name or OID: the size of all databases, or NULL for another tablespace than theirs.
pub(super) fn tablespace_size(
    frame: &Frame,
    arguments: &[ArrayRef],
    _: usize,
) -> Result<Int64Array, Error> {
    let names = first_argument(arguments, &DataType::Utf8)?;
    let chunks: Vec<&Chunk> = frame.snapshot.image.catalog.chunks().collect();
    let size = measure_chunks(frame, chunks.clone())?.complete_bytes(&chunks);
    let is_default = |name: &&str| matches!(*name, "pg_default" | "1663");
    Ok(names
        .as_string::<i32>()
        .iter()
        .map(|name| name.filter(is_default).and(size).map(signed))
        .collect())
}

/// Returns the table that holds the rows of a relation; `None` if it stores none.
pub(crate) fn storing_table<'a>(catalog: &'a Catalog, relation: Relation<'a>) -> Option<&'a Table> {
    match relation {
        Relation::Table(table) => Some(table),
        Relation::View(view) => catalog.table(view.cagg.as_ref()?.store),
        Relation::Sequence(_) => None,
    }
}

/// Returns the chunks of the relation with this OID; `None` if there is no such relation.
pub(crate) fn chunks_of(image: &Image, oid: i64) -> Option<Vec<&Chunk>> {
    let catalog = &image.catalog;
    if let Some(found) = ChunkRelation::with_oid(catalog, oid) {
        return Some(vec![found.chunk]);
    }
    let Some(relation) = pg_catalog::relation(image, oid.try_into().ok()?) else {
        return oid::is_computed_relation(image, oid).then(Vec::new);
    };
    Some(
        storing_table(catalog, relation)
            .into_iter()
            .flat_map(|table| catalog.chunks_of(table.id))
            .collect(),
    )
}

/// The chunks that a role may measure, with the reports about them.
struct MeasuredChunks {
    ids: BTreeSet<ChunkId>,
    reports: ReplicaReports,
}

impl MeasuredChunks {
    /// Returns `None` if the role may not measure one of the chunks, or if a report is missing.
    fn complete_bytes(&self, chunks: &[&Chunk]) -> Option<u64> {
        let are_measured = chunks.iter().all(|chunk| self.ids.contains(&chunk.id));
        self.reports.complete_bytes(chunks).filter(|_| are_measured)
    }
}

/// Asks the data nodes about the chunks that the role may measure.
fn measure_chunks(frame: &Frame, mut chunks: Vec<&Chunk>) -> Result<MeasuredChunks, Error> {
    let catalog = &frame.snapshot.image.catalog;
    let may_measure = |chunk: &&Chunk| {
        catalog
            .relation(chunk.table)
            .is_some_and(|table| frame.rights.allows(Right::Measure, table.into()))
    };
    if !frame.rights.allows(Right::Measure, Object::Catalog) {
        chunks.retain(may_measure);
    }
    let ids = chunks.iter().map(|chunk| chunk.id).collect();
    wait_for(async {
        Ok(MeasuredChunks { ids, reports: ReplicaReports::fetch(frame, &chunks).await })
    })
}

fn first_argument(arguments: &[ArrayRef], wanted: &DataType) -> Result<ArrayRef, Error> {
    Ok(cast(arguments.first().expect("the binder has checked the call"), wanted)?)
}
