//! Order of the rows that a function returns.
//!
//! Statements rely on it without ORDER BY, as in `ARRAY(SELECT x FROM unnest(a) x LIMIT 3)`. So the rows get their ordinality
//! as a sort key, which is dropped where nothing uses it or nothing can reorder the rows.

use super::has_subquery;
use crate::{
    binder::{
        Binder, Origin,
        tree::{ColumnId, Relation, Scalar, ScalarKind, SortKey},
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

    /// Removes the last sort of a statement that only filters the rows of functions and computes values from them, such as
    /// `INSERT … SELECT … FROM generate_series(…)`. The physical plan keeps such rows in one stream.
    pub(super) fn remove_needless_sort(&self, relation: &mut Relation) {
        match relation {
            Relation::Map { input, .. } => self.remove_needless_sort(input),
            Relation::Limit(limit)
                if self.is_function_order(&limit.order)
                    && is_one_stream(&limit.input)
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

/// Returns true if a relation computes its rows from one row, without a join.
fn is_one_stream(relation: &Relation) -> bool {
    let mut is_one = matches!(
        relation,
        Relation::OneRow | Relation::Map { .. } | Relation::Filter { .. } | Relation::Expand(_)
    );
    relation.each_scalar(&mut |scalar| is_one = is_one && !has_subquery(scalar));
    relation.each_input(&mut |input| is_one = is_one && is_one_stream(input));
    is_one
}
