//! Order of the rows that a function returns.
//!
//! Statements rely on it without ORDER BY, as in `ARRAY(SELECT x FROM unnest(a) x LIMIT 3)`. So the rows get their ordinality
//! as a sort key, which is dropped where nothing uses it or nothing can reorder the rows.

use super::{from::Source, has_subquery, map, ordered};
use crate::{
    binder::{
        Binder, Origin,
        tree::{ColumnId, JoinKind, Relation, Scalar, ScalarKind, SortKey},
    },
    pg_types::pg_type::PgType,
};

impl Binder<'_> {
    /// Creates the column that numbers the rows of a function without WITH ORDINALITY.
    pub(super) fn add_hidden_ordinality(&mut self) -> ColumnId {
        let id = self.add_column(Origin::Input, None);
        self.facts_mut(id).is_hidden_ordinality = true;
        id
    }

    /// Returns true if an order is only that of a function's rows, not one of ORDER BY.
    pub(super) fn is_function_order(&self, order: &[SortKey]) -> bool {
        order.first().is_some_and(|key| {
            matches!(key.expression.kind, ScalarKind::Column(id) if self.facts(id).is_hidden_ordinality)
        })
    }

    /// Returns true if a part of an expression changes state.
    pub(in crate::binder) fn has_side_effects(&self, value: &Scalar) -> bool {
        value.any(&mut |part| self.schema.has_side_effects(part))
    }

    /// Sorts rows for expressions with side effects. The rows of a function have their order already.
    pub(super) fn sort_for_calls<'s>(
        &self,
        relation: Relation,
        order: &[SortKey],
        mut values: impl Iterator<Item = &'s Scalar>,
    ) -> Relation {
        let is_sorted = !order.is_empty() && !self.is_function_order(order);
        match is_sorted && values.any(|value| self.has_side_effects(value)) {
            true => ordered(relation, order.to_vec()),
            false => relation,
        }
    }

    /// Returns the order of a join with a function, which is that of a nested loop. If the function reads the rows to its
    /// left, they get numbers that keep the results of each call together.
    pub(super) fn join_order(
        &mut self,
        left: &mut Source,
        right: &Source,
        kind: JoinKind,
    ) -> Vec<SortKey> {
        if matches!(kind, JoinKind::Right | JoinKind::Full) {
            return Vec::new();
        }
        if !left.order.is_empty()
            && !self.is_function_order(&left.order)
            && right.relation.any(&mut |part| self.schema.has_side_effects(part))
        {
            let rows = std::mem::replace(&mut left.relation, Relation::OneRow);
            left.relation = ordered(rows, std::mem::take(&mut left.order));
        }
        if is_select_list(&right.relation) {
            return left.order.clone();
        }
        let is_function =
            self.is_function_order(&right.order) || matches!(right.relation, Relation::Expand(_));
        if is_function
            && !right.order.is_empty()
            && reads_columns_of(&right.relation, &left.relation)
        {
            let id = self.add_hidden_ordinality();
            let serial = Scalar { kind: ScalarKind::RowSerial, pg_type: PgType::INT8 };
            left.relation =
                map(std::mem::replace(&mut left.relation, Relation::OneRow), vec![(id, serial)]);
            self.level_mut().has_lateral_function = true;
            return [left.order.as_slice(), &[ordinality_key(id)], &right.order].concat();
        }
        let sides = [Some(&left.order), (kind == JoinKind::Inner).then_some(&right.order)];
        sides
            .into_iter()
            .flatten()
            .filter(|order| self.is_function_order(order))
            .flatten()
            .cloned()
            .collect()
    }

    /// Returns true if an order is that of functions in a join whose sides PostgreSQL may swap. Such a join can generate any
    /// number of rows, so neither the result of a statement nor a LIMIT waits for their sort.
    pub(super) fn is_optional_order(&self, order: &[SortKey], relation: &Relation) -> bool {
        self.is_function_order(order)
            && has_swappable_join(relation)
            && relation.outer_columns().is_empty()
    }

    /// Removes the last sort of a statement that only filters the rows of functions and computes values from them, such as
    /// `INSERT … SELECT … FROM generate_series(…)`. The physical plan keeps such rows in one stream.
    pub(super) fn remove_needless_sort(&self, relation: &mut Relation) {
        match relation {
            Relation::Map { input, .. } => self.remove_needless_sort(input),
            Relation::Limit(limit)
                if self.is_function_order(&limit.order)
                    && (is_one_stream(&limit.input, &limit.order)
                        || self.is_optional_order(&limit.order, &limit.input))
                    && !limit.skip.iter().chain(&limit.fetch).any(has_subquery) =>
            {
                limit.order.clear();
                if limit.skip.is_none() && limit.fetch.is_none() {
                    *relation = std::mem::replace(&mut limit.input, Relation::OneRow);
                }
            }
            _ => {}
        }
    }
}

/// Returns the key that sorts rows by their ordinality.
pub(super) const fn ordinality_key(id: ColumnId) -> SortKey {
    let expression = Scalar { kind: ScalarKind::Column(id), pg_type: PgType::INT8 };
    SortKey { expression, descending: false, nulls_first: false }
}

/// Returns true for a SELECT without FROM. A join with it only adds columns.
fn is_select_list(relation: &Relation) -> bool {
    match relation {
        Relation::Map { input, .. } => is_select_list(input),
        other => matches!(other, Relation::OneRow),
    }
}

fn reads_columns_of(reader: &Relation, source: &Relation) -> bool {
    let read = reader.outer_columns();
    let mut reads = false;
    if !read.is_empty() {
        source.each_definition(&mut |id| reads |= read.contains(&id));
    }
    reads
}

fn has_swappable_join(relation: &Relation) -> bool {
    let mut is_found = match relation {
        Relation::Join(join) => !reads_columns_of(&join.right, &join.left),
        Relation::Shared { definition, .. } => has_swappable_join(&definition.relation),
        _ => false,
    };
    relation.each_input(&mut |input| is_found = is_found || has_swappable_join(input));
    is_found
}

/// Returns true if a relation computes its rows without a join from one row, or from rows that `order` takes as they come.
fn is_one_stream(relation: &Relation, order: &[SortKey]) -> bool {
    if let Relation::Map { add, .. } = relation
        && let [(id, Scalar { kind: ScalarKind::RowSerial, .. })] = add.as_slice()
        && order.first() == Some(&ordinality_key(*id))
    {
        return true;
    }
    let mut is_one = matches!(
        relation,
        Relation::OneRow | Relation::Map { .. } | Relation::Filter { .. } | Relation::Expand(_)
    );
    relation.each_scalar(&mut |scalar| is_one = is_one && !has_subquery(scalar));
    relation.each_input(&mut |input| is_one = is_one && is_one_stream(input, order));
    is_one
}
