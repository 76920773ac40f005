//! The queries of a DELETE on a continuous aggregate, which removes stored rows that do not follow from the source.

use std::{collections::BTreeSet, sync::Arc};

use hypertide_proto::time::TimeRange;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{BoundQuery, ColumnId, Comparison, Relation, Scalar, ScalarKind},
    lower::Environment,
    pg_types::pg_type::PgType,
};

use super::{
    bucketed_query::below_row_operators,
    cagg_state::CaggState,
    cagg_table::{BoundCagg, CaggTable},
    finer_cagg::time_bound,
    kept_history::{ORPHANED, PINNED},
    partials::aggregate,
    range_set::RangeSet,
    tree_builder::{
        ORIGIN, ROW_COUNT, boolean, compare, filter, group, map, negate, select, union, with_origin,
    },
};

/// The condition of the DELETE, over the bucket and the keys of the store.
#[derive(Debug)]
pub struct HistoryCondition {
    pub cagg: Arc<BoundCagg>,
    /// The buckets outside of which it is false.
    pub window: RangeSet,
    /// True if it holds in all of these buckets.
    pub is_window: bool,
    /// The computed columns of the view that it reads, in their order.
    computed: Vec<(ColumnId, Scalar)>,
    test: Scalar,
    parameters: Vec<PgType>,
}

impl HistoryCondition {
    /// Analyses the bound query `SELECT condition FROM view`.
    pub fn of(mut query: BoundQuery, environment: &Environment) -> Result<Self, Error> {
        let refused = || {
            Error::of("0A000", "DELETE on a continuous aggregate can only test its bucket and its grouping columns")
                .with_detail("Aggregates and the columns of joined tables are computed when the view is read.")
        };
        let Relation::Table(scan) = below_row_operators(&mut query.relation) else {
            return Err(refused());
        };
        let cagg = CaggTable::cagg_of(&scan.table).ok_or_else(refused)?;
        let mut needed: BTreeSet<_> = query.output.iter().map(|column| column.id).collect();
        let mut computed = Vec::new();
        add_definitions(&query.relation, &mut needed, &mut computed);
        computed.reverse();
        let keys = cagg.query.key_columns();
        let is_on_keys = needed.iter().all(|id| keys.iter().any(|key| key.id == *id));
        let (_, test) = computed.pop().filter(|_| is_on_keys).ok_or_else(refused)?;
        let mut starts = RangeSet::from(TimeRange::ALL);
        let mut is_window = true;
        for part in test.conjuncts() {
            match time_bound(part, cagg.query.bucket_column(), environment) {
                Some(times) => starts = starts.intersection(&times),
                None => is_window &= part.kind == ScalarKind::Constant(true.into()),
            }
        }
        let grid = &cagg.query.grid;
        let buckets = |range: TimeRange| {
            TimeRange::new(grid.edge_after(range.start()), grid.edge_after(range.end()))
        };
        let window = starts.ranges().filter_map(buckets).collect();
        Ok(Self { cagg, window, is_window, computed, test, parameters: query.parameters })
    }

    /// Returns the query for the buckets with history that passes, each with its number of such groups.
    pub fn count_deleted(&self, state: &CaggState<'_>) -> Option<BoundQuery> {
        Some(self.count_groups(self.choose(state.history_rows(&self.window)?, true)))
    }

    /// Returns the same query for the history that stays in these buckets.
    pub fn count_remaining(&self, state: &CaggState<'_>, buckets: &RangeSet) -> Option<BoundQuery> {
        Some(self.count_groups(self.remaining_rows(state, buckets)?))
    }

    /// Returns the query for the stored rows that replace the history of these buckets.
    pub fn added_rows(&self, state: &CaggState<'_>, buckets: &RangeSet) -> Option<BoundQuery> {
        // The thawed buckets stay covered, so they get the results of their live rows here.
        let nulls = self.cagg.closed.stored.iter().map(|column| column.null()).collect();
        let live = state
            .computed_rows(&state.above_floor(&state.frozen(buckets)))
            .map(|rows| map(rows, nulls));
        let columns = self.cagg.stored_columns();
        let rows = union([self.remaining_rows(state, buckets), live], &columns)?;
        Some(BoundQuery { parameters: self.parameters.clone(), ..select(rows, &columns) })
    }

    /// Returns the history that does not pass. That of frozen buckets is pinned, so that the buckets can thaw.
    fn remaining_rows(&self, state: &CaggState<'_>, buckets: &RangeSet) -> Option<Relation> {
        if self.is_window {
            return None;
        }
        let frozen = state.frozen(buckets);
        let pinned = state.scan_store(&state.open_buckets(&frozen));
        let pinned =
            pinned.map(|rows| with_origin(state.without_fixed_groups(rows, &frozen), PINNED));
        let sides =
            [state.history_rows(&buckets.difference(&frozen)), state.fixed_rows(&frozen), pinned];
        Some(self.choose(union(sides, &self.cagg.stored_columns())?, false))
    }

    fn choose(&self, rows: Relation, passes: bool) -> Relation {
        let rows = self.computed.iter().fold(rows, |rows, column| map(rows, vec![column.clone()]));
        let is_true = boolean(ScalarKind::Coalesce(vec![
            self.test.clone(),
            boolean(ScalarKind::Constant(false.into())),
        ]));
        filter(rows, [if passes { is_true } else { negate(is_true) }])
    }

    fn count_groups(&self, rows: Relation) -> BoundQuery {
        let query = &self.cagg.query;
        let groups =
            group(rows, query.key_columns().iter().map(|key| key.key()).collect(), Vec::new());
        let count = (ROW_COUNT.id, aggregate("count", Vec::new(), PgType::INT8));
        let counts = group(groups, vec![query.bucket_column().key()], vec![count]);
        BoundQuery {
            parameters: self.parameters.clone(),
            ..select(counts, &[query.bucket_column(), ROW_COUNT])
        }
    }
}

impl CaggState<'_> {
    /// Scans the stored rows that no fold could compute again.
    pub fn history_rows(&self, window: &RangeSet) -> Option<Relation> {
        let is_dropped = match (&self.query.partials, &self.query.lower) {
            (None, _) => Some(self.query.starts_in(&self.frozen(window))),
            (Some(_), None) => Some(negate(self.has_live_origin(window))),
            (Some(_), Some(_)) => self.is_history(),
        };
        let is_marked = compare(ORIGIN, Comparison::GreaterOrEqual, ORPHANED.into());
        let kinds = is_dropped.into_iter().chain([is_marked]).collect();
        Some(filter(self.scan_all(window, false)?, [boolean(ScalarKind::Or(kinds))]))
    }
}

/// Moves the needed columns that a relation computes to `found`, from the top down, and adds those that they read.
fn add_definitions(
    relation: &Relation,
    needed: &mut BTreeSet<ColumnId>,
    found: &mut Vec<(ColumnId, Scalar)>,
) {
    if let Relation::Map { add, .. } = relation {
        for (id, value) in add.iter().rev() {
            if needed.remove(id) {
                needed.extend(value.outer_columns());
                found.push((*id, value.clone()));
            }
        }
    }
    relation.each_input(&mut |input| add_definitions(input, needed, found));
}
