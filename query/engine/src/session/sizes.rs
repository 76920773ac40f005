//! PostgreSQL's size functions, such as `pg_total_relation_size`.
//!
//! A table has the size of all replicas of its chunks, and an index that of its memory there.
//! Each batch of rows asks each data node once. A size is NULL if the
//! role may not measure it or a data node does not respond, so that tools can still list the tables.

pub(crate) mod replica_reports;

use std::collections::BTreeSet;

use arrow::{
    array::{ArrayRef, AsArray, Int64Array},
    compute::cast,
    datatypes::{DataType, Int64Type},
};
use hypertide_distributed::ScanIndex;
use hypertide_meta::{
    Image,
    catalog::{Catalog, Chunk, Relation, Table},
};
use hypertide_proto::{ids::ChunkId, wire::storage::ChunkReport};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_system_catalog::{
    chunk_relations::ChunkRelation, pg_catalog, pg_catalog::oid, typed_row::signed,
};

use self::replica_reports::{ReplicaReports, stored_bytes};
use super::{Frame, sequences::wait_for};

const INVALID_PARAMETER_VALUE: &str = "22023";

/// The bytes of a relation that a function counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CountedBytes {
    /// The rows of a table, or the memory of an index.
    Own,
    Indexes,
    Total,
}

/// Returns the size of each relation in the first argument.
fn measure_relations(
    frame: &Frame,
    arguments: &[ArrayRef],
    counted: CountedBytes,
) -> Result<Vec<Option<i64>>, Error> {
    let image = &frame.snapshot.image;
    let oids = first_argument(arguments, &DataType::Int64)?;
    let oids = oids.as_primitive::<Int64Type>();
    let measured = |oid| {
        let index = oid::index(image, oid);
        let chunks = chunks_of(
            image,
            index.as_ref().map_or(oid, |index| oid::of_relation(index.relation.id())),
        )?;
        let table = chunks.first().and_then(|chunk| image.catalog.table(chunk.table));
        let mut indexes =
            table.map(|table| ScanIndex::all_of(&image.catalog, table)).unwrap_or_default();
        indexes.retain(|own| match &index {
            Some(index) => counted != CountedBytes::Indexes && own.name() == index.name(),
            None => counted != CountedBytes::Own,
        });
        let has_rows = index.is_none() && counted != CountedBytes::Indexes;
        Some((
            if has_rows || !indexes.is_empty() { chunks } else { Vec::new() },
            has_rows,
            table,
            indexes,
        ))
    };
    let distinct: BTreeSet<i64> = oids.iter().flatten().collect();
    let reports = measure_chunks(
        frame,
        distinct.into_iter().filter_map(measured).flat_map(|own| own.0).collect(),
    )?;
    let size = |oid| {
        let (chunks, has_rows, table, indexes) = measured(oid?)?;
        let bytes = reports.sum_replicas(&chunks, |report| {
            let built = report.indexes.iter().filter(|size| {
                indexes
                    .iter()
                    .any(|index| table.is_some_and(|table| index.is_served_by(table, size)))
            });
            built.map(|size| size.bytes).sum::<u64>()
                + if has_rows { stored_bytes(report) } else { 0 }
        });
        bytes.map(signed)
    };
    Ok(oids.iter().map(size).collect())
}

/// `pg_total_relation_size`.
pub(super) fn total_size(
    frame: &Frame,
    arguments: &[ArrayRef],
    _: usize,
) -> Result<Int64Array, Error> {
    measure_relations(frame, arguments, CountedBytes::Total).map(Int64Array::from)
}

/// `pg_relation_size` and `pg_table_size`.
pub(super) fn relation_size(
    frame: &Frame,
    arguments: &[ArrayRef],
    _: usize,
) -> Result<Int64Array, Error> {
    let sizes = measure_relations(frame, arguments, CountedBytes::Own)?.into_iter();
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

/// `pg_indexes_size`.
pub(super) fn indexes_size(
    frame: &Frame,
    arguments: &[ArrayRef],
    _: usize,
) -> Result<Int64Array, Error> {
    measure_relations(frame, arguments, CountedBytes::Indexes).map(Int64Array::from)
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
    Ok(names
        .iter()
        .map(|name| reports.sum_replicas(&chunks_in(name)?, stored_bytes).map(signed))
        .collect())
}

/// `pg_tablespace_size`, by name or OID: the size of all databases, or NULL for another tablespace than theirs.
pub(super) fn tablespace_size(
    frame: &Frame,
    arguments: &[ArrayRef],
    _: usize,
) -> Result<Int64Array, Error> {
    let names = first_argument(arguments, &DataType::Utf8)?;
    let chunks: Vec<&Chunk> = frame.snapshot.image.catalog.chunks().collect();
    let size = measure_chunks(frame, chunks.clone())?.sum_replicas(&chunks, stored_bytes);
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
    fn sum_replicas(&self, chunks: &[&Chunk], bytes: impl Fn(&ChunkReport) -> u64) -> Option<u64> {
        let are_measured = chunks.iter().all(|chunk| self.ids.contains(&chunk.id));
        self.reports.sum_replicas(chunks, bytes).filter(|_| are_measured)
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
    // A table and its indexes share their chunks.
    chunks.sort_unstable_by_key(|chunk| chunk.id);
    chunks.dedup_by_key(|chunk| chunk.id);
    let ids = chunks.iter().map(|chunk| chunk.id).collect();
    wait_for(async {
        Ok(MeasuredChunks { ids, reports: ReplicaReports::fetch(frame, &chunks).await })
    })
}

fn first_argument(arguments: &[ArrayRef], wanted: &DataType) -> Result<ArrayRef, Error> {
    Ok(cast(arguments.first().expect("the binder has checked the call"), wanted)?)
}
