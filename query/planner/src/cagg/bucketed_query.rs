//! Analysis of a GROUP BY over time buckets: its source, its buckets, and the columns that a store needs for it.
//!
//! Ordinary tables are joined to the partials when the view is read, so that changes of them show at once. The columns of the
//! source that the join needs become keys of the store.

use std::{collections::BTreeSet, sync::Arc};

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::Table;
use hypertide_proto::time::TimeRange;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{
        Aggregate, AggregateCall, Cast, ColumnId, Comparison, JoinKind, Relation, Scalar,
        ScalarKind, SortKey, TableScan,
    },
    lower::Environment,
};

use super::{
    bucket_grid::BucketGrid,
    cagg_table::{BoundCagg, CaggTable},
    partials::PartialSet,
    range_set::RangeSet,
    tree_builder::{ORIGIN, TypedId, boolean, compare, filter, group, map, negate},
};
use crate::stored_table::StoredTable;

/// A GROUP BY with one `time_bucket` over the time column of a hypertable or of a continuous aggregate.
#[derive(Clone, Debug)]
pub struct BucketedQuery {
    /// The hypertable, or the store of the lower continuous aggregate.
    pub source: Arc<Table>,
    /// The continuous aggregate that the query reads.
    pub lower: Option<Arc<BoundCagg>>,
    /// The rows to group: a scan below operators that treat each row by itself.
    pub(super) rows: Relation,
    pub(super) time: TypedId,
    pub grid: BucketGrid,
    /// The call of `time_bucket`.
    pub bucket: (ColumnId, Scalar),
    /// The other keys of the store.
    pub keys: Vec<(ColumnId, Scalar)>,
    /// `None` if the store holds the results of the aggregate functions.
    pub partials: Option<PartialSet>,
    /// The joins with ordinary tables, in which partials take the place of the source's rows.
    pub joins: Option<Relation>,
    /// The keys of the query, the bucket first, over the keys of the store and the joined tables.
    result_keys: Vec<(ColumnId, Scalar)>,
    calls: Vec<(ColumnId, AggregateCall)>,
}

impl BucketedQuery {
    /// Returns true if it may group only some rows of its source.
    pub const fn has_conditions(&self) -> bool {
        !matches!(self.rows, Relation::Table(_))
    }

    /// Analyses the GROUP BY of a definition whose rows have this order.
    pub fn of_view(
        relation: &mut Relation,
        order: &[SortKey],
        environment: &Environment,
    ) -> Result<Self, Error> {
        // The aggregates of HAVING and ORDER BY come first, so that a column added to the view adds its partials at the end.
        let mut leading = Vec::new();
        order.iter().for_each(|key| key.expression.each_column(&mut |id| leading.push(id)));
        add_leading_columns(relation, &mut leading);
        let Relation::Aggregate(aggregate) = below_row_operators(relation) else {
            return Err(invalid_query(
                "The query must group its rows by time_bucket, without filling gaps.",
            ));
        };
        let mut aggregate = Aggregate::clone(aggregate);
        aggregate.aggregates.sort_by_key(|(id, _)| {
            leading.iter().position(|own| own == id).unwrap_or(leading.len())
        });
        Self::of_aggregate(aggregate, environment)
    }

    /// Analyses a GROUP BY.
    pub(super) fn of_aggregate(
        aggregate: Aggregate,
        environment: &Environment,
    ) -> Result<Self, Error> {
        let Aggregate { mut input, mut keys, grouping_sets, grouping_calls, aggregates } =
            aggregate;
        if grouping_sets.is_some() || !grouping_calls.is_empty() {
            return Err(invalid_query("GROUPING SETS, ROLLUP and CUBE are not supported."));
        }
        match count_sources(&input)? {
            0 => {
                return Err(invalid_view(
                    "The query must read a hypertable or a continuous aggregate.",
                ));
            }
            1 => {}
            _ => {
                return Err(invalid_view(
                    "The query can read only one hypertable or continuous aggregate.",
                ));
            }
        }
        let rows = find_source_rows(&mut input);
        let mut rows = rows
            .ok_or_else(|| {
                invalid_view(
                    "The hypertable cannot be in a subquery, or on the right side of a LEFT JOIN.",
                )
            })?
            .clone();
        let scan = scan_below(&mut rows);
        let lower = CaggTable::cagg_of(&scan.table);
        let source = source_of(scan).expect("it was found as the source");
        let time_at = if lower.is_some() { Some(0) } else { dimension_position(&source, 0) };
        let time = scan.columns.iter().find(|(_, at)| Some(*at) == time_at).map(|(id, _)| *id);
        let (bucket, time) = take_bucket(&mut keys, time)?;
        let mut query = Self {
            source,
            lower,
            rows,
            time,
            grid: BucketGrid::of_call(&bucket.1, environment)?,
            result_keys: [&bucket]
                .into_iter()
                .chain(&keys)
                .map(|key| TypedId::of_key(key).key())
                .collect(),
            bucket,
            keys,
            partials: PartialSet::of(&aggregates),
            joins: None,
            calls: aggregates,
        };
        if matches!(below_row_operators(&mut input), Relation::Join(_)) {
            query.defer_joins(input)?;
        }
        Ok(query)
    }

    /// Separates what the store computes from what needs the joined tables.
    fn defer_joins(&mut self, mut joins: Relation) -> Result<(), Error> {
        let mut own = BTreeSet::new();
        self.rows.each_definition(&mut |id| _ = own.insert(id));
        let is_own = |value: &Scalar| value.outer_columns().is_subset(&own);
        let mut are_calls_own = self.rows.outer_columns().is_empty();
        for (_, call) in &self.calls {
            call.each_scalar(&mut |argument| are_calls_own &= is_own(argument));
        }
        if !are_calls_own || self.partials.is_none() {
            return Err(invalid_view("With a join, aggregate functions must be mergeable and read only columns of the hypertable.")
                .with_hint("Group by the columns of the joined table, or join it when you query the view."));
        }
        if let Relation::Filter { input, conditions } = joins {
            let (early, late): (Vec<_>, Vec<_>) = conditions.into_iter().partition(is_own);
            self.rows = filter(self.rows.clone(), early);
            joins = filter(*input, late);
        }
        let late_keys: Vec<_> = self.keys.extract_if(.., |(_, key)| !is_own(key)).collect();
        self.result_keys.retain(|(id, _)| late_keys.iter().all(|(late, _)| late != id));
        self.result_keys.extend(late_keys);
        self.joins = Some(joins);
        let reading = group(self.join(Relation::OneRow), self.result_keys.clone(), Vec::new());
        let reads_time = reading.any(&mut |value| {
            let ScalarKind::Column(id) = value.kind else { return false };
            if own.contains(&id) && self.keys.iter().all(|(key, _)| *key != id) {
                self.keys.push((id, value.clone()));
            }
            id == self.time.id
        });
        if reads_time {
            Err(invalid_view("A join cannot depend on the time column."))
        } else {
            Ok(())
        }
    }

    fn join(&self, rows: Relation) -> Relation {
        let Some(mut joins) = self.joins.clone() else { return rows };
        *find_source_rows(&mut joins).expect("the analysis has found them") = rows;
        joins
    }

    /// Returns true if new rows add partials to their buckets. Otherwise each bucket that changes is computed again.
    pub const fn is_incremental(&self) -> bool {
        self.partials.is_some() && self.lower.is_none()
    }

    pub(super) const fn bucket_column(&self) -> TypedId {
        TypedId::of_key(&self.bucket)
    }

    /// Returns the bucket and the keys of the store, as expressions over the source.
    pub(super) fn source_keys(&self) -> Vec<(ColumnId, Scalar)> {
        [&self.bucket].into_iter().chain(&self.keys).cloned().collect()
    }

    /// Returns the bucket and the keys of the store.
    pub(super) fn key_columns(&self) -> Vec<TypedId> {
        columns_of(&self.source_keys(), &[])
    }

    /// Returns the bucket and the keys of the GROUP BY.
    pub(super) fn result_key_columns(&self) -> Vec<TypedId> {
        columns_of(&self.result_keys, &[])
    }

    /// Returns the condition that the bucket starts at one of these times.
    pub(super) fn starts_in(&self, times: &RangeSet) -> Scalar {
        let within = times.ranges().map(|range| self.lies_in(self.bucket_column(), range));
        boolean(ScalarKind::Or(
            within.chain([boolean(ScalarKind::Constant(false.into()))]).collect(),
        ))
    }

    /// Returns the calls that compute the store's values from the source.
    pub fn source_calls(&self) -> Vec<(ColumnId, AggregateCall)> {
        match &self.partials {
            Some(partials) => partials
                .columns
                .iter()
                .map(|partial| (partial.column.id, partial.call.clone()))
                .collect(),
            None => self.calls.clone(),
        }
    }

    /// Returns the columns of the store without `chunk`.
    pub(super) fn value_columns(&self) -> Vec<TypedId> {
        columns_of(&self.source_keys(), &self.source_calls())
    }

    /// Returns the columns of the store.
    pub fn store_columns(&self) -> Vec<TypedId> {
        let mut columns = self.value_columns();
        columns.insert(1, ORIGIN);
        columns
    }

    /// Returns the columns of the GROUP BY, the bucket first.
    pub(super) fn result_columns(&self) -> Vec<TypedId> {
        columns_of(&self.result_keys, &self.calls)
    }

    /// Turns rows of the store's form into those of the GROUP BY.
    pub(super) fn finish(&self, rows: Relation) -> Relation {
        let Some(partials) = &self.partials else { return rows };
        map(
            group(self.join(rows), self.result_keys.clone(), partials.merges()),
            partials.results.clone(),
        )
    }

    /// Returns the key that holds the first hash column of the source.
    pub fn hash_key(&self) -> Option<ColumnId> {
        let at = match &self.lower {
            Some(lower) => {
                let key = lower.query.hash_key()?;
                lower.query.result_columns().iter().position(|column| column.id == key)?
            }
            None => dimension_position(&self.source, 1)?,
        };
        let mut rows = self.rows.clone();
        let scanned = &scan_below(&mut rows).columns;
        self.keys.iter().map(|(id, _)| *id).find(|id| scanned.contains(&(*id, at)))
    }

    /// Returns the condition that the time or the bucket lies in a range.
    pub(super) fn lies_in(&self, column: TypedId, range: TimeRange) -> Scalar {
        let is_before = |end: i64| match self.grid.value_of(end - 1) {
            Some(last) => compare(column, Comparison::LessOrEqual, last),
            None => boolean(ScalarKind::Constant(ScalarValue::from(end > 0))),
        };
        let start = (range.start() > i64::MIN).then(|| negate(is_before(range.start())));
        let end = (range.end() < i64::MAX).then(|| is_before(range.end()));
        boolean(ScalarKind::And(start.into_iter().chain(end).collect()))
    }
}

/// Returns the error for a clause that a definition cannot have.
pub fn invalid_query(detail: impl std::fmt::Display) -> Error {
    Error::of("0A000", "invalid continuous aggregate query").with_detail(detail)
}

/// Returns the error for a FROM clause that a definition cannot have.
pub fn invalid_view(detail: impl std::fmt::Display) -> Error {
    Error::of("0A000", "invalid continuous aggregate view").with_detail(detail)
}

/// Skips the operators that treat each row by itself, and sorts.
pub fn below_row_operators(relation: &mut Relation) -> &mut Relation {
    let only_sorts =
        matches!(relation, Relation::Limit(limit) if limit.fetch.is_none() && limit.skip.is_none());
    match (relation, only_sorts) {
        (Relation::Map { input, .. } | Relation::Filter { input, .. }, _) => {
            below_row_operators(input)
        }
        (Relation::Expand(expand), _) => below_row_operators(&mut expand.input),
        (Relation::Limit(limit), true) => below_row_operators(&mut limit.input),
        (other, _) => other,
    }
}

/// Returns the scan in the rows of a [`BucketedQuery`].
pub(super) fn scan_below(rows: &mut Relation) -> &mut TableScan {
    let Relation::Table(scan) = below_row_operators(rows) else {
        unreachable!("the rows end in a scan")
    };
    scan
}

/// Returns the position of a dimension's column.
pub(super) fn dimension_position(table: &Table, dimension: usize) -> Option<usize> {
    let name = &table.hypertable()?.dimensions.get(dimension)?.column;
    table.columns.columns.iter().position(|column| column.name == *name)
}

/// Returns the hypertable that a scan reads, or the store of its continuous aggregate.
pub(super) fn source_of(scan: &TableScan) -> Option<Arc<Table>> {
    match CaggTable::cagg_of(&scan.table) {
        Some(lower) => Some(Arc::clone(&lower.store)),
        None => {
            let stored = StoredTable::of_source(&scan.table.source)?;
            stored.table().hypertable().map(|_| Arc::clone(stored.table()))
        }
    }
}

fn columns_of(keys: &[(ColumnId, Scalar)], calls: &[(ColumnId, AggregateCall)]) -> Vec<TypedId> {
    let results = calls.iter().map(|(id, call)| TypedId { id: *id, pg_type: call.pg_type });
    keys.iter().map(TypedId::of_key).chain(results).collect()
}

/// Adds the columns that ORDER BY and HAVING read, with those from which they are computed.
fn add_leading_columns(relation: &Relation, leading: &mut Vec<ColumnId>) {
    match relation {
        Relation::Aggregate(_) => return,
        Relation::Map { add, .. } => {
            let computed = leading.iter().filter_map(|id| add.iter().find(|(own, _)| own == id));
            for (_, value) in computed.collect::<Vec<_>>() {
                value.each_column(&mut |id| leading.push(id));
            }
        }
        other => other.each_scalar(&mut |value| value.each_column(&mut |id| leading.push(id))),
    }
    relation.each_input(&mut |input| add_leading_columns(input, leading));
}

/// Counts hypertables and continuous aggregates, and refuses the items of FROM that cannot be joined to partials.
fn count_sources(relation: &Relation) -> Result<usize, Error> {
    match relation {
        Relation::Table(scan) if source_of(scan).is_some() => Ok(1),
        Relation::Table(scan) if StoredTable::of_source(&scan.table.source).is_none() => {
            Err(invalid_view(format_args!(
                "\"{}\" is neither a table nor a continuous aggregate.",
                scan.table.name
            )))
        }
        Relation::Join(join) if matches!(join.kind, JoinKind::Right | JoinKind::Full) => {
            Err(invalid_view("Only INNER and LEFT joins are supported."))
        }
        other => {
            let mut counts = Vec::new();
            other.each_input(&mut |input| counts.push(count_sources(input)));
            counts.into_iter().sum()
        }
    }
}

/// Finds the largest part of a FROM clause that reads only the source. No outer join may add rows to it.
fn find_source_rows(relation: &mut Relation) -> Option<&mut Relation> {
    if let Relation::Table(scan) = below_row_operators(relation) {
        return source_of(scan).is_some().then_some(relation);
    }
    let Relation::Join(join) = below_row_operators(relation) else { return None };
    let is_inner = join.kind == JoinKind::Inner;
    find_source_rows(&mut join.left).or(find_source_rows(&mut join.right).filter(|_| is_inner))
}

/// Removes the call of `time_bucket` from the keys, and returns it with the time column.
fn take_bucket(
    keys: &mut Vec<(ColumnId, Scalar)>,
    time: Option<ColumnId>,
) -> Result<((ColumnId, Scalar), TypedId), Error> {
    let buckets = keys.iter().enumerate().filter_map(|(at, (_, key))| match &key.kind {
        ScalarKind::Call(procedure, arguments) if procedure.name == "time_bucket" => {
            Some((at, arguments.get(1)?.clone()))
        }
        _ => None,
    });
    let message = match buckets.collect::<Vec<_>>().as_slice() {
        [] => "continuous aggregate view must include a valid time bucket function",
        [(at, argument)] => {
            match bucketed_column(argument).filter(|column| Some(column.id) == time) {
                Some(time) => return Ok((keys.remove(*at), time)),
                None => {
                    "time bucket function must reference the primary hypertable dimension column"
                }
            }
        }
        _ => "continuous aggregate view cannot contain multiple time bucket functions",
    };
    Err(Error::of("0A000", message))
}

/// Returns the column whose time an argument is.
fn bucketed_column(argument: &Scalar) -> Option<TypedId> {
    match &argument.kind {
        ScalarKind::Column(id) => Some(TypedId { id: *id, pg_type: argument.pg_type }),
        ScalarKind::Cast(value, Cast::Relabel) => bucketed_column(value),
        ScalarKind::Call(function, uuid) if function.name == "uuid_timestamp" => {
            bucketed_column(uuid.first()?)
        }
        _ => None,
    }
}
