//! Closed buckets: final rows of the view, which a user has given, in the place of computed ones.
//!
//! No partials follow from a value such as `round(avg(v))`. The store therefore gets a column `closed_n` for each column of the
//! view that is none of its keys, and the operators above the GROUP BY pass these values on:
//!
//! ```text
//! select list    CASE WHEN is_closed THEN closed_3 ELSE round(avg) END
//!   HAVING       CASE WHEN is_closed THEN true ELSE … END
//!     CaggTable  computed groups, pinned groups, closed rows
//! ```

use hypertide_meta::catalog::{Cagg, Table};
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{ColumnId, Comparison, OutputColumn, Relation, Scalar, ScalarKind},
    pg_types::catalog::format_type,
};

use super::{
    bucketed_query::BucketedQuery,
    cagg_state::CaggState,
    cagg_table::BoundCagg,
    kept_history::{CLOSED, PINNED},
    range_set::RangeSet,
    tree_builder::{
        IS_CLOSED, ORIGIN, TypedId, boolean, compare, filter, map, redefine, union, without_groups,
    },
};

const COLUMN_PREFIX: &str = "closed_";

/// The columns by which a continuous aggregate holds and shows closed rows.
#[derive(Debug, Default)]
pub struct ClosedColumns {
    /// The columns of the view.
    pub output: Vec<TypedId>,
    /// The columns `closed_n` of the store.
    pub(super) stored: Vec<TypedId>,
    /// True if the store may have closed rows.
    is_used: bool,
    returns_sets: bool,
}

impl ClosedColumns {
    /// Finds the columns, and lets the operators above the GROUP BY of the view pass closed rows.
    pub(super) fn bind(
        cagg: &Cagg,
        store: &Table,
        query: &BucketedQuery,
        view: &mut Relation,
        output: &[OutputColumn],
    ) -> Self {
        let output: Vec<_> = output
            .iter()
            .map(|column| TypedId { id: column.id, pg_type: column.pg_type })
            .collect();
        let positions = store.columns.columns.iter().filter_map(closed_position);
        let stored: Vec<_> = positions
            .filter_map(|at| Some(TypedId::of_closed(at, output.get(at)?.pg_type)))
            .collect();
        let is_used = !stored.is_empty()
            || !cagg.history.closed.is_empty()
            || (query.partials.is_some() && !cagg.history.pinned.is_empty());
        let closed = Self { output, stored, is_used, returns_sets: expands_groups(view) };
        if is_used {
            closed.pass_rows(view, &closed.shown(query.key_columns()));
        }
        closed
    }

    fn pass_rows(&self, relation: &mut Relation, keys: &[TypedId]) {
        let choose = |closed: Scalar, value: &mut Scalar| {
            value.kind =
                ScalarKind::Case(vec![(IS_CLOSED.value(), closed)], Some(Box::new(value.clone())));
        };
        match relation {
            Relation::Aggregate(_) => return,
            Relation::Map { add, .. } => {
                for (id, value) in add {
                    if !value.outer_columns().iter().all(|id| keys.iter().any(|key| key.id == *id))
                    {
                        let closed = self.final_value(TypedId { id: *id, pg_type: value.pg_type });
                        choose(closed, value);
                    }
                }
            }
            Relation::Filter { conditions, .. } => {
                for condition in conditions {
                    choose(boolean(ScalarKind::Constant(true.into())), condition);
                }
            }
            _ => {}
        }
        relation.each_input_mut(&mut |input| self.pass_rows(input, keys));
    }

    /// Returns the value of a column in a closed row: NULL if the view did not show it when the bucket was closed.
    fn final_value(&self, column: TypedId) -> Scalar {
        let id = self.position(column.id).map(|at| TypedId::of_closed(at, column.pg_type).id);
        let stored = self.stored.iter().find(|stored| Some(stored.id) == id);
        stored.map_or_else(|| column.null().1, |stored| stored.value())
    }

    fn position(&self, id: ColumnId) -> Option<usize> {
        self.output.iter().position(|column| column.id == id)
    }

    fn shown(&self, mut columns: Vec<TypedId>) -> Vec<TypedId> {
        columns.retain(|column| self.position(column.id).is_some());
        columns
    }
}

impl BoundCagg {
    /// Returns all columns of the store, in [`stored_order`].
    pub(super) fn stored_columns(&self) -> Vec<TypedId> {
        [self.query.store_columns(), self.closed.stored.clone()].concat()
    }

    /// Returns the columns that the operators above the GROUP BY read.
    pub(super) fn shown_columns(&self) -> Vec<TypedId> {
        let mut columns = self.query.result_columns();
        columns.extend(self.closed.is_used.then_some(IS_CLOSED));
        columns.extend(&self.closed.stored);
        columns
    }

    /// Returns the columns of a closed row, each with the position of its value in the view: those of the store in
    /// [`stored_order`], then those that it lacks.
    pub fn closing_columns(&self) -> Result<Vec<(Column, Option<usize>)>, Error> {
        let refused = |reason: String| {
            Error::of(
                "0A000",
                format_args!("cannot close buckets of continuous aggregate \"{}\"", self.name),
            )
            .with_detail(reason)
        };
        if self.closed.returns_sets || self.closed.position(self.query.bucket.0).is_none() {
            return Err(refused(
                "The select list must have the bucket, and no set-returning function.".to_owned(),
            ));
        }
        let keys = self.query.key_columns();
        let mut columns = Vec::new();
        for ((_, column), own) in stored_order(&self.store).zip(self.stored_columns()) {
            let of_key = self.closed.position(own.id).filter(|_| keys.contains(&own));
            columns.push((column.clone(), of_key.or(closed_position(column))));
        }
        for (at, output) in self.closed.output.iter().enumerate() {
            if columns.iter().all(|(_, filled)| *filled != Some(at)) {
                let column_type = output.pg_type.to_column().ok_or_else(|| {
                    refused(format!(
                        "Values of type {} cannot be stored.",
                        format_type(output.pg_type)
                    ))
                })?;
                let column = Column::new(&format!("{COLUMN_PREFIX}{}", at + 1), column_type);
                columns.push((Column { nullable: true, ..column }, Some(at)));
            }
        }
        Ok(columns)
    }
}

impl CaggState<'_> {
    /// Returns the buckets of a window that are not closed.
    pub(super) fn open_buckets(&self, window: &RangeSet) -> RangeSet {
        window.difference(&RangeSet::of(&self.entry.cagg.history.closed))
    }

    /// Returns the buckets of a window that may have closed or pinned rows.
    pub fn fixed_buckets(&self, window: &RangeSet) -> RangeSet {
        let history = &self.entry.cagg.history;
        RangeSet::of(&history.closed).union(&RangeSet::of(&history.pinned)).intersection(window)
    }

    /// Scans the closed and the pinned rows.
    pub fn fixed_rows(&self, window: &RangeSet) -> Option<Relation> {
        let rows = self.scan_all(&self.fixed_buckets(window), false)?;
        Some(filter(rows, [compare(ORIGIN, Comparison::GreaterOrEqual, PINNED.into())]))
    }

    /// Returns the rows of the view: the computed groups of the open buckets in a window, and the closed and pinned rows.
    pub(super) fn with_fixed_rows(
        &self,
        groups: Option<Relation>,
        window: &RangeSet,
    ) -> Option<Relation> {
        let window = &self.above_floor(window);
        let groups = groups.map(|groups| self.without_fixed_groups(groups, window));
        let open = union([groups, self.pinned_rows(window)], &self.query.result_columns());
        let closed = &self.cagg.closed;
        if !closed.is_used {
            return open;
        }
        let flag =
            |is_closed: bool| (IS_CLOSED.id, boolean(ScalarKind::Constant(is_closed.into())));
        let open = open.map(|rows| {
            let nulls = closed.stored.iter().map(|column| column.null());
            redefine(rows, nulls.chain([flag(false)]).collect())
        });
        let closed = self.closed_rows(window).map(|rows| map(rows, vec![flag(true)]));
        union([open, closed], &self.cagg.shown_columns())
    }

    /// Leaves out the groups of open buckets for which the store has a closed or pinned row.
    pub(super) fn without_fixed_groups(&self, groups: Relation, window: &RangeSet) -> Relation {
        let window = &self.open_buckets(window);
        let keys = self.query.result_key_columns();
        let groups = without_groups(groups, self.pinned_rows(window), &keys);
        without_groups(groups, self.closed_rows(window), &self.cagg.closed.shown(keys))
    }

    fn pinned_rows(&self, window: &RangeSet) -> Option<Relation> {
        let rows = self
            .fixed_rows(&self.open_buckets(window))
            .filter(|_| self.query.partials.is_none())?;
        Some(filter(rows, [compare(ORIGIN, Comparison::Equal, PINNED.into())]))
    }

    /// Returns the closed rows, with the columns of the GROUP BY.
    fn closed_rows(&self, window: &RangeSet) -> Option<Relation> {
        let closed = &self.cagg.closed;
        let rows = self.fixed_rows(window).filter(|_| closed.is_used)?;
        let rows = filter(rows, [compare(ORIGIN, Comparison::Equal, CLOSED.into())]);
        let keys = self.query.key_columns();
        let values =
            self.query.result_columns().into_iter().filter(|column| !keys.contains(column));
        Some(redefine(rows, values.map(|column| (column.id, closed.final_value(column))).collect()))
    }
}

/// Returns the position in the view of the column whose final values a column of a store holds; `None` for other columns.
pub fn closed_position(column: &Column) -> Option<usize> {
    column.name.strip_prefix(COLUMN_PREFIX)?.parse::<usize>().ok()?.checked_sub(1)
}

/// Returns the columns of a store with their positions: first those that folds write, then those of final values.
pub fn stored_order(store: &Table) -> std::vec::IntoIter<(usize, &Column)> {
    let mut columns: Vec<_> = store.columns.columns.iter().enumerate().collect();
    columns.sort_by_key(|(_, column)| closed_position(column).is_some());
    columns.into_iter()
}

/// Returns true if the select list above a GROUP BY has a set-returning function.
pub fn expands_groups(relation: &Relation) -> bool {
    let mut expands = matches!(relation, Relation::Expand(_));
    if !matches!(relation, Relation::Aggregate(_)) {
        relation.each_input(&mut |input| expands |= expands_groups(input));
    }
    expands
}
