//! Answers a GROUP BY over a hypertable from a continuous aggregate with the same or finer groups.
//!
//! The continuous aggregate must be incremental, have plain columns as keys, and have all partials of the query. The query must
//! have its conditions; further ones may bound the time or test keys.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use hypertide_meta::catalog::Catalog;
use hypertide_proto::{ids::TableId, time::TimeRange};
use hypertide_sql::{
    binder::tree::{
        Cast, ColumnId, Comparison, Relation, Scalar, ScalarKind, TableScan, comparison_of,
    },
    functions::call::key_kernel,
    lower::{Environment, scalar_value},
    pg_types::pg_type::PgType,
};

use super::{
    bucket_grid::point_of,
    bucketed_query::{BucketedQuery, source_of},
    cagg_table::{BoundCagg, CaggReading, CaggTable, FIRST_KEY_AT, ORIGIN_AT},
    range_set::RangeSet,
    tree_builder::{TypedId, filter, group, map},
};

/// Stands for the columns that a query does not read.
const UNREAD: ColumnId = ColumnId(u32::MAX);

/// Adds the hypertables that a query groups by time buckets, and that have continuous aggregates.
pub fn add_bucketed_tables(relation: &Relation, catalog: &Catalog, tables: &mut BTreeSet<TableId>) {
    let is_bucket = |key: &Scalar| matches!(&key.kind, ScalarKind::Call(procedure, _) if procedure.name == "time_bucket");
    if let Relation::Aggregate(aggregate) = relation
        && aggregate.keys.iter().any(|(_, key)| is_bucket(key))
        && let Some(table) = filtered_scan(&aggregate.input).and_then(|(scan, _)| source_of(scan))
        && catalog.caggs_of(table.id).next().is_some()
    {
        tables.insert(table.id);
    }
    relation.each_input(&mut |input| add_bucketed_tables(input, catalog, tables));
}

/// Replaces each GROUP BY that one of the continuous aggregates can answer.
pub fn answer_from_caggs(
    relation: &mut Relation,
    caggs: &[Arc<BoundCagg>],
    environment: &Environment,
) {
    match derive_groups(relation, caggs, environment) {
        Some(groups) => *relation = groups,
        None => relation.each_input_mut(&mut |input| answer_from_caggs(input, caggs, environment)),
    }
}

fn derive_groups(
    relation: &Relation,
    caggs: &[Arc<BoundCagg>],
    environment: &Environment,
) -> Option<Relation> {
    let Relation::Aggregate(aggregate) = relation else { return None };
    let (scan, conditions) = filtered_scan(&aggregate.input)?;
    // A query that could not define a continuous aggregate reads the hypertable.
    let mut query = BucketedQuery::of_aggregate(aggregate.as_ref().clone(), environment).ok()?;
    let mut window = RangeSet::from(TimeRange::ALL);
    let mut others = Vec::new();
    for condition in conditions {
        // One instant is no work for a continuous aggregate.
        let is_span =
            |times: &RangeSet| times.hull().is_none_or(|hull| hull.end() - 1 > hull.start());
        match time_bound(condition, query.time, environment).filter(is_span) {
            Some(times) => window = window.intersection(&times),
            None => others.push(condition.clone()),
        }
    }
    query.rows = filter(Relation::Table(scan.clone()), others);
    let partials = derive_partials(&query, caggs, &window, None)?;
    Some(map(partials, query.partials?.results))
}

/// Returns the keys and merged partials of a query over the rows in a window, from the smallest continuous aggregate that has them.
/// With `origin`, that column keeps the chunks apart.
pub(super) fn derive_partials(
    query: &BucketedQuery,
    caggs: &[Arc<BoundCagg>],
    window: &RangeSet,
    origin: Option<TypedId>,
) -> Option<Relation> {
    let fitting = caggs.iter().filter_map(|cagg| Some((cagg, match_cagg(query, &cagg.query)?)));
    let (cagg, CaggMatch { mut columns, conditions }) = fitting.min_by_key(|(cagg, _)| {
        (Reverse(cagg.query.grid.nominal_width()), cagg.query.keys.len())
    })?;
    columns.extend(origin.map(|origin| (origin.id, ORIGIN_AT)));
    let read = |reading| {
        let table = CaggTable::definition(cagg, reading, window.clone());
        filter(Relation::Table(TableScan { table, columns }), conditions)
    };
    let mut keys = query.source_keys();
    if cagg.query.grid.consists_of(&query.grid) {
        // Where clocks skip the start of a bucket, that start lies in another bucket.
        let bucket = (query.bucket.0, query.time.value());
        if origin.is_none() && has_same_keys(query, &cagg.query) {
            return Some(map(read(CaggReading::LiveGroups), vec![bucket]));
        }
        *keys.first_mut()? = bucket;
    }
    keys.extend(origin.map(TypedId::key));
    Some(group(read(CaggReading::LivePartials), keys, query.partials.as_ref()?.merges()))
}

/// Returns true if a query that matches a continuous aggregate groups by exactly its keys.
fn has_same_keys(query: &BucketedQuery, cagg: &BucketedQuery) -> bool {
    let columns =
        query.keys.iter().map(|(id, key)| (key.kind == ScalarKind::Column(*id)).then_some(id));
    columns.collect::<Option<HashSet<_>>>().is_some_and(|columns| columns.len() == cagg.keys.len())
}

/// The way in which a query reads the store of a continuous aggregate.
struct CaggMatch {
    /// Columns and partials of the query, with their positions in the store. The bucket stands for the time.
    columns: Vec<(ColumnId, usize)>,
    /// The conditions that the continuous aggregate lacks.
    conditions: Vec<Scalar>,
}

fn match_cagg(query: &BucketedQuery, finer: &BucketedQuery) -> Option<CaggMatch> {
    let is_incremental = query.is_incremental() && finer.is_incremental();
    // A bucket cannot stand for a UUID.
    let has_time_type = query.time.pg_type.oid == query.bucket.1.pg_type.oid;
    if !is_incremental
        || !has_time_type
        || query.source.id != finer.source.id
        || !query.grid.consists_of(&finer.grid)
    {
        return None;
    }
    let (scan, conditions) = filtered_scan(&query.rows)?;
    let (finer_scan, finer_conditions) = filtered_scan(&finer.rows)?;
    let names = query_names(scan, finer_scan);
    let mut conditions: Vec<Scalar> = conditions.into_iter().cloned().collect();
    for mut required in finer_conditions.into_iter().cloned() {
        required.rename(&names);
        conditions.remove(conditions.iter().position(|own| *own == required)?);
    }
    // A computed key could fail for rows for which the query does not.
    let keys =
        finer.keys.iter().map(|(id, _)| names.get(id).copied()).collect::<Option<Vec<_>>>()?;
    let mut over_keys = conditions.iter().chain(query.keys.iter().map(|(_, key)| key));
    if keys.contains(&query.time.id) || !over_keys.all(|value| depends_only_on(value, &keys)) {
        return None;
    }
    let mut columns = vec![(query.time.id, 0)];
    columns.extend(keys.iter().copied().zip(FIRST_KEY_AT..).filter(|(id, _)| *id != UNREAD));
    let mut calls = finer.source_calls();
    calls.iter_mut().for_each(|(_, call)| call.each_scalar_mut(&mut |value| value.rename(&names)));
    for (id, wanted) in query.source_calls() {
        let at = calls.iter().position(|(_, call)| *call == wanted)?;
        columns.push((id, FIRST_KEY_AT + keys.len() + at));
    }
    Some(CaggMatch { columns, conditions })
}

/// Maps the columns of the continuous aggregate's scan to those of the query's.
fn query_names(query: &TableScan, finer: &TableScan) -> HashMap<ColumnId, ColumnId> {
    let in_query =
        |at: &usize| query.columns.iter().find(|(_, own)| own == at).map_or(UNREAD, |(id, _)| *id);
    finer.columns.iter().map(|(id, at)| (*id, in_query(at))).collect()
}

/// Returns true if an expression has one value for all rows of a group with these keys.
fn depends_only_on(value: &Scalar, keys: &[ColumnId]) -> bool {
    // Equal values of other types can look different, as the numerics 1.0 and 1.00 do.
    let is_plain = matches!(value.kind, ScalarKind::Column(_));
    let has_one_form = |pg_type: PgType| {
        key_kernel(pg_type).is_none() && ![PgType::FLOAT4, PgType::FLOAT8].contains(&pg_type)
    };
    !value.any(&mut |part| match &part.kind {
        ScalarKind::Column(id) => !(keys.contains(id) && (is_plain || has_one_form(part.pg_type))),
        ScalarKind::Call(procedure, _) | ScalarKind::Cast(_, Cast::Function(procedure)) => {
            procedure.volatility == 'v'
        }
        other => matches!(
            other,
            ScalarKind::External(..) | ScalarKind::Subquery(_) | ScalarKind::RowSerial
        ),
    })
}

fn filtered_scan(rows: &Relation) -> Option<(&TableScan, Vec<&Scalar>)> {
    let (input, conditions) = match rows {
        Relation::Filter { input, conditions } => (input.as_ref(), conditions.as_slice()),
        other => (other, [].as_slice()),
    };
    if let Relation::Table(scan) = input {
        Some((scan, conditions.iter().flat_map(Scalar::conjuncts).collect()))
    } else {
        None
    }
}

/// Returns exactly the times that pass a comparison of the time column with a constant; `None` for other conditions.
pub(super) fn time_bound(
    condition: &Scalar,
    time: TypedId,
    environment: &Environment,
) -> Option<RangeSet> {
    let is_integer =
        |side: &Scalar| [PgType::INT2, PgType::INT4, PgType::INT8].contains(&side.pg_type);
    let (comparison, left, right) = match &condition.kind {
        ScalarKind::Compare(comparison, left, right) => {
            (*comparison, left.as_ref(), right.as_ref())
        }
        ScalarKind::Call(operator, sides) if sides.iter().all(is_integer) => {
            (comparison_of(operator)?, sides.first()?, sides.last()?)
        }
        _ => return None,
    };
    let is_time = |side: &Scalar| side.kind == ScalarKind::Column(time.id);
    let (constant, is_swapped) =
        if is_time(left) { (right, false) } else { (is_time(right).then_some(left)?, true) };
    // A constant that fails is left to the plan, which reports the error if a row needs the value.
    let point = point_of(&scalar_value(constant, environment).ok()??)?;
    // Ranges cannot tell the last times apart.
    let next = point.checked_add(2)? - 1;
    Some(match (comparison, is_swapped) {
        (Comparison::Less, false) | (Comparison::Greater, true) => {
            RangeSet::between(i64::MIN, point)
        }
        (Comparison::LessOrEqual, false) | (Comparison::GreaterOrEqual, true) => {
            RangeSet::between(i64::MIN, next)
        }
        (Comparison::Greater, false) | (Comparison::Less, true) => {
            RangeSet::between(next, i64::MAX)
        }
        (Comparison::GreaterOrEqual, false) | (Comparison::LessOrEqual, true) => {
            RangeSet::between(point, i64::MAX)
        }
        (Comparison::Equal, _) => RangeSet::between(point, next),
        (Comparison::NotEqual | Comparison::Distinct | Comparison::NotDistinct, _) => return None,
    })
}
