//! `row_number() = 1` as DISTINCT ON, which needs no sort, runs on the data nodes, and reads only the last rows of each series.
//!
//! ```text
//! Filter  n = 1                                        Filter  n = 1
//!   Window  n := row_number() by device, time DESC       Map  n := 1
//!                                                          FirstOfEach  device, time DESC
//! ```

use std::collections::BTreeMap;

use datafusion::{common::ScalarValue, logical_expr::LogicalPlanBuilder};

use super::{
    Lowering,
    constant::constant_value,
    domain::Domain,
    rows::Rows,
    scalar::{has_subquery, has_volatile},
};
use crate::{
    binder::tree::{ColumnId, Comparison, Relation, Scalar, ScalarKind, WindowCall},
    pg_types::pg_type::PgType,
};

impl Lowering<'_> {
    /// Returns only those rows of a relation that may pass a condition, if it keeps the first row of each partition of a window.
    pub(super) fn first_rows(&self, input: &Relation, condition: &Scalar) -> Option<Relation> {
        let (comparison, left, right) = condition.as_comparison()?;
        let sides = [(comparison, left, right), (comparison.swapped(), right, left)];
        sides.into_iter().find_map(|(comparison, number, bound)| {
            let ScalarKind::Column(number) = number.kind else { return None };
            find_numbering(input, number)?;
            let keeps_first = matches!(
                (comparison, self.constant_integer(bound)?),
                (Comparison::Equal | Comparison::LessOrEqual, 1) | (Comparison::Less, 2)
            );
            keeps_first.then(|| without_window(input))
        })
    }

    pub(super) fn constant_integer(&self, scalar: &Scalar) -> Option<i64> {
        if !scalar.outer_columns().is_empty() || has_subquery(scalar) || has_volatile(scalar) {
            return None;
        }
        let nothing = Rows::new(LogicalPlanBuilder::empty(true).build().ok()?, BTreeMap::new());
        match constant_value(&self.expression(&nothing, scalar, &Domain::none()).ok()?).ok()?? {
            ScalarValue::Int16(value) => value.map(i64::from),
            ScalarValue::Int32(value) => value.map(i64::from),
            ScalarValue::Int64(value) => value,
            _ => None,
        }
    }
}

/// Returns the call of `row_number` that gives a column, if it is the only one of its window and nobody can tell that other rows are missing.
fn find_numbering(relation: &Relation, number: ColumnId) -> Option<&WindowCall> {
    match relation {
        Relation::Map { input, add } if !add.iter().any(|(_, value)| has_volatile(value)) => {
            match add.iter().find(|(id, _)| *id == number).map(|(_, value)| &value.kind) {
                None => find_numbering(input, number),
                Some(ScalarKind::Column(source)) => find_numbering(input, *source),
                Some(_) => None,
            }
        }
        Relation::Window { calls, .. } => {
            let [(id, window)] = calls.as_slice() else { return None };
            let mut is_plain =
                *id == number && window.frame.is_none() && !window.partition.is_empty();
            window.each_scalar(&mut |key| is_plain &= !has_volatile(key));
            (is_plain && window.call.procedure.name == "row_number").then_some(window)
        }
        _ => None,
    }
}

/// Replaces the window that [`find_numbering`] has found.
fn without_window(relation: &Relation) -> Relation {
    match relation {
        Relation::Map { input, add } => {
            Relation::Map { input: Box::new(without_window(input)), add: add.clone() }
        }
        Relation::Window { input, calls } => {
            let (id, WindowCall { partition, order, .. }) = calls.first().expect("it has one call");
            let (input, keys, order) = (input.clone(), partition.clone(), order.clone());
            let one = Scalar { kind: ScalarKind::Constant(1_i64.into()), pg_type: PgType::INT8 };
            let input = Box::new(Relation::FirstOfEach { input, keys, order });
            Relation::Map { input, add: vec![(*id, one)] }
        }
        _ => unreachable!("nothing else lies above the window"),
    }
}
