//! Builds the tombstones for the rows that a statement deletes or replaces, one or more for each chunk.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, UInt32Array},
    compute::take_record_batch,
    datatypes::{DataType, Date32Type, Schema},
    row::{RowConverter, SortField},
};
use hypertide_distributed::scalar::value_of;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_proto::{
    ids::ChunkId,
    predicate::{Predicate, Term, Test, Value},
    schema::Column,
    version::ClusterVersion,
};
use hypertide_runtime::Error;
use hypertide_sql::pg_types::stored_form::with_precision_of;
use hypertide_storage::{Listed, TOMBSTONE_BYTES_MAX, Tombstone, TombstoneRole, batch::bytes_of};
use hypertide_write::{
    row_places::{KeyPlaces, PlaceRule, PlaceSet, Places},
    split_by_chunk::split,
    stored_rows::stored_rows,
    writer::{Writer, compute},
};

use super::matched_rows::Matched;
use crate::session::Frame;

/// Maximum number of places that are reserved one by one in a chunk; beyond it their range of time is reserved.
const PLACES_MAX: usize = 8192;
/// The same for new rows while their transaction is smaller than [`SMALL_TRANSACTION_BYTES`], and for deleted rows if the node has
/// [`MEMORY_BYTES_PER_PLACE`] for each. Places do not compress, and would take most of the room of a large transaction.
const MANY_PLACES_MAX: usize = 65_536;
const MEMORY_BYTES_PER_PLACE: usize = 4096;
const SMALL_TRANSACTION_BYTES: usize = 2 << 20;
/// The same once the places of the transaction fill their share of the memory.
pub(crate) const FEW_PLACES_MAX: usize = 16;
/// Maximum number of rows that one tombstone identifies.
const NAMED_MAX: usize = 16_384;
/// Approximate maximum size of the values that identify them, in bytes.
const NAMED_BYTES_MAX: usize = TOMBSTONE_BYTES_MAX / 4;
/// Maximum number of distinct values of a partitioning column that a predicate lists; beyond it the predicate has a
/// range.
const VALUES_MAX: usize = 16;

/// Builds tombstones that delete rows, which were read at the snapshot of the frame.
pub(crate) async fn taking(
    frame: &Frame,
    table: &Arc<Table>,
    rows: &Matched,
) -> Result<Vec<(Chunk, Tombstone)>, Error> {
    let (image, csn) = (Arc::clone(&frame.snapshot.image), frame.snapshot.csn);
    let (of, batches) = (Arc::clone(table), rows.batches.clone());
    let columns = rows.by.clone();
    let place = |position: &usize| rows.columns.iter().position(|at| at == position);
    let places_of: Vec<usize> = columns.iter().filter_map(place).collect();
    let edges = frame.engine.edges.get(table, &image.catalog);
    let rule = place_rule(frame, table);
    let most = (frame.engine.config.memory_bytes / MEMORY_BYTES_PER_PLACE)
        .clamp(PLACES_MAX, MANY_PLACES_MAX);
    compute(batches.iter().map(bytes_of).sum(), move || {
        let mut chunks: BTreeMap<ChunkId, (Chunk, Taking)> = BTreeMap::new();
        for batch in &batches {
            let all = Places::of_existing(rule, &of, batch)?;
            let batch = batch.project(&places_of)?;
            for group in split(&of, &edges, &batch)? {
                let positions = UInt32Array::from(group.rows.clone());
                let part = stored_rows(&take_record_batch(&batch, &positions)?)?;
                for chunk in image.catalog.chunks_at(of.id, &group.point) {
                    let (_, taking) = chunks
                        .entry(chunk.id)
                        .or_insert_with(|| (chunk.clone(), Taking::default()));
                    taking.parts.push(part.clone());
                    taking.places.add(&all, &group.rows, most);
                }
            }
        }
        let mut tombstones = Vec::new();
        for (chunk, taking) in chunks.into_values() {
            for tombstone in taking.tombstones(&of, &columns, csn)? {
                tombstones.push((chunk.clone(), tombstone));
            }
        }
        Ok(tombstones)
    })
    .await
}

/// Builds tombstones that delete nothing but reserve the places of rows that are about to be written to these chunks.
/// `computed` are their places in the computed keys.
pub(crate) fn reserving(
    frame: &Frame,
    table: &Table,
    rows: &RecordBatch,
    computed: Vec<KeyPlaces>,
    chunks: Vec<(Chunk, Vec<u32>)>,
    writer: &Writer,
) -> Result<Vec<(Chunk, Tombstone)>, Error> {
    let most = match writer.kept_bytes() {
        _ if writer.has_many_tombstones() => FEW_PLACES_MAX,
        ..SMALL_TRANSACTION_BYTES => MANY_PLACES_MAX,
        _ => PLACES_MAX,
    };
    let all = Places::of_new(place_rule(frame, table), table, rows, computed)?;
    let reserving = |(chunk, positions): (Chunk, Vec<u32>)| {
        let mut places = PlaceSet::default();
        places.add(&all, &positions, most);
        (chunk, places.into_reservation(frame.snapshot.csn))
    };
    Ok(chunks.into_iter().map(reserving).collect())
}

/// Lets others lock the rows of these tombstones FOR KEY SHARE. Each row must be replaced by one with the same keys.
pub(crate) fn share_keys(frame: &Frame, tombstones: &mut [(Chunk, Tombstone)]) {
    if frame.snapshot.image.catalog.cluster_version() >= ClusterVersion::DATABASES {
        tombstones.iter_mut().for_each(|(_, one)| one.role = TombstoneRole::NoKeyChange);
    }
}

/// Returns the rule for the places of a statement.
pub(crate) fn place_rule(frame: &Frame, table: &Table) -> PlaceRule {
    let committed = frame.engine.staged.as_ref().map(|staged| staged.replicated().image());
    let images = frame.snapshot.view.iter().chain(&committed);
    let mut seen = images.filter_map(|image| image.catalog.table(table.id));
    if seen.any(|seen| seen.arity() != table.arity()) {
        // A transaction that the snapshot does not see may have computed its places from fewer dimensions.
        PlaceRule::WholeChunks
    } else if frame.snapshot.image.catalog.cluster_version() < ClusterVersion::SAFE_DEFAULTS {
        PlaceRule::Partitioning
    } else {
        PlaceRule::Rows
    }
}

/// Rows of one chunk to be deleted, in the form of the chunk store.
#[derive(Debug, Default)]
struct Taking {
    parts: Vec<RecordBatch>,
    places: PlaceSet,
}

impl Taking {
    fn tombstones(
        self,
        table: &Table,
        columns: &[usize],
        snapshot: hypertide_proto::ids::Csn,
    ) -> Result<Vec<Tombstone>, Error> {
        let known: Vec<&Column> =
            columns.iter().filter_map(|at| table.columns.columns.get(*at)).collect();
        let Tombstone { mut touched, scope, .. } = self.places.into_reservation(snapshot);
        let mut tombstones = Vec::new();
        for rows in different(&self.parts)? {
            let predicate = bounds(table, &known, &rows)?;
            let stored = known.iter().map(|column| column.to_stored_field()).collect::<Vec<_>>();
            let values = rows.columns().iter().cloned().zip(&stored);
            let values = values
                .map(|(values, field)| with_precision_of(values, field.data_type()))
                .collect();
            let stored = RecordBatch::try_new(Arc::new(Schema::new(stored)), values)?;
            let listed = Some(Listed::of(&stored)?);
            let passing = Tombstone::passing(snapshot, predicate);
            tombstones.push(Tombstone { touched: touched.clone(), listed, scope, ..passing });
            // The first tombstone reserves the places for all of them.
            touched = touched.map(|_| Vec::new());
        }
        Ok(tombstones)
    }
}

/// Removes duplicate rows from batches of one schema, and splits the rest into batches for one tombstone each.
fn different(parts: &[RecordBatch]) -> Result<Vec<RecordBatch>, Error> {
    let Some(schema) = parts.first().map(RecordBatch::schema) else { return Ok(Vec::new()) };
    if schema.fields().is_empty() {
        return Err(Error::of("XX000", "no columns identify the rows to delete"));
    }
    let fields = schema.fields().iter();
    let fields = fields.map(|field| SortField::new(field.data_type().clone())).collect();
    let converter = RowConverter::new(fields)?;
    let mut seen: BTreeSet<Box<[u8]>> = BTreeSet::new();
    let mut kept = Vec::new();
    for part in parts {
        let rows = converter.convert_columns(part.columns())?;
        let fresh = rows.iter().enumerate().filter_map(|(at, row)| {
            seen.insert(row.as_ref().into()).then_some(u32::try_from(at).unwrap_or(u32::MAX))
        });
        let fresh: Vec<u32> = fresh.collect();
        kept.push(take_record_batch(part, &UInt32Array::from(fresh))?);
    }
    let whole = arrow::compute::concat_batches(&schema, &kept)?;
    let row_bytes = bytes_of(&whole) / whole.num_rows().max(1) + 1;
    let most = (NAMED_BYTES_MAX / row_bytes).clamp(1, NAMED_MAX);
    let starts = (0..whole.num_rows()).step_by(most);
    Ok(starts.map(|start| whole.slice(start, most.min(whole.num_rows() - start))).collect())
}

/// Returns a predicate on the partitioning columns that all these rows pass. It leaves out a column that was added
/// with a default, since a predicate would compare NULL for the older rows.
fn bounds(table: &Table, columns: &[&Column], rows: &RecordBatch) -> Result<Predicate, Error> {
    let Some(hypertable) = table.hypertable() else { return Ok(Predicate::default()) };
    let mut terms = Vec::new();
    for dimension in &hypertable.dimensions {
        let mut all = columns.iter().zip(rows.columns());
        let found =
            all.find(|(column, _)| column.name == dimension.column && column.older.is_none());
        let Some((column, array)) = found else { continue };
        let name = || column.stored_name().to_owned();
        if let Some(values) = few(array)? {
            terms.push(Term { column: name(), test: Test::In(values) });
        } else if let Some((least, greatest)) = extremes(array) {
            terms.push(Term { column: name(), test: Test::GtEq(least) });
            terms.push(Term { column: name(), test: Test::LtEq(greatest) });
        }
    }
    Ok(Predicate { terms })
}

/// The distinct values of a column; `None` if there are more than [`VALUES_MAX`], or if it contains NULL or floats.
fn few(array: &ArrayRef) -> Result<Option<Vec<Value>>, Error> {
    let plain = array.null_count() == 0 && !array.data_type().is_floating();
    if !plain {
        return Ok(None);
    }
    let mut values: Vec<Value> = Vec::new();
    for row in 0..array.len() {
        let value = datafusion::common::ScalarValue::try_from_array(array, row)?;
        let Some(value) = value_of(&value) else { return Ok(None) };
        if !values.contains(&value) {
            values.push(value);
        }
        if values.len() > VALUES_MAX {
            return Ok(None);
        }
    }
    Ok(Some(values))
}

/// The minimum and maximum of a column of integers or times; `None` if it contains NULL.
fn extremes(array: &ArrayRef) -> Option<(Value, Value)> {
    if array.null_count() > 0 {
        return None;
    }
    let int = |value: i64| Value::Int(value.into());
    let wide = match array.data_type() {
        DataType::Date32 => {
            let days = array.as_primitive::<Date32Type>().values();
            let (least, greatest) = (days.iter().min()?, days.iter().max()?);
            return Some((int((*least).into()), int((*greatest).into())));
        }
        DataType::Timestamp(..) | DataType::Int16 | DataType::Int32 | DataType::Int64 => {
            arrow::compute::cast(array, &DataType::Int64).ok()?
        }
        _ => return None,
    };
    let values = wide.as_primitive::<arrow::datatypes::Int64Type>().values();
    Some((int(*values.iter().min()?), int(*values.iter().max()?)))
}
