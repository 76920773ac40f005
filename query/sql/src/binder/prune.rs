//! Removes columns that nothing uses, so that scans read and joins carry only the others.

use std::collections::BTreeSet;

use super::{
    is_volatile,
    subscript_loop::hoist_array_reads,
    tree::{ColumnId, Relation, Scalar, ScalarKind, SubqueryKind},
};

/// Removes the columns of a relation that neither it nor `output` uses.
pub(super) fn prune(relation: &mut Relation, output: impl IntoIterator<Item = ColumnId>) {
    // Arrays that were read only by their subscripts then end below the functions that would repeat them.
    hoist_array_reads(relation);
    prune_relation(relation, &mut output.into_iter().collect());
}

/// Removes columns from the outermost relation inwards. `used` grows by the columns that remaining expressions read.
fn prune_relation(relation: &mut Relation, used: &mut BTreeSet<ColumnId>) {
    match relation {
        Relation::Table(scan) => scan.columns.retain(|(id, _)| used.contains(id)),
        Relation::Map { add, .. } => {
            add.retain(|(id, value)| used.contains(id) || is_volatile(value))
        }
        Relation::Window { calls, .. } => calls.retain(|(id, _)| used.contains(id)),
        Relation::Aggregate(aggregate) => {
            aggregate.aggregates.retain(|(id, _)| used.contains(id));
            aggregate.grouping_calls.retain(|(id, _)| used.contains(id));
        }
        Relation::GapFill(gaps) => {
            gaps.fills.retain(|fill| !fill.column.outer_columns().is_disjoint(used));
        }
        Relation::Expand(expand) => {
            expand.ordinality = expand.ordinality.filter(|id| used.contains(id))
        }
        Relation::SetOperation(operation) => {
            used.extend(operation.columns.iter().flat_map(|column| [column.left, column.right]));
        }
        Relation::Recursive(recursive) => {
            used.extend(recursive.columns.iter().flat_map(|column| [column.left, column.right]));
        }
        Relation::Shared { definition, .. } => used.extend(definition.relation.outer_columns()),
        _ => {}
    }
    if let Some(input) = input_of_empty(relation) {
        *relation = input;
        return prune_relation(relation, used);
    }
    relation.each_scalar_mut(&mut |scalar| prune_scalar(scalar, used));
    // The right side of a join may read columns of the left one.
    let mut inputs = Vec::with_capacity(2);
    relation.each_input_mut(&mut |input| {
        inputs.push(std::mem::replace(input, Relation::OneRow));
    });
    for input in inputs.iter_mut().rev() {
        prune_relation(input, used);
    }
    let mut inputs = inputs.into_iter();
    relation.each_input_mut(&mut |input| {
        *input = inputs.next().expect("each input was taken out");
    });
}

/// Takes the input out of a relation that adds no column any more.
fn input_of_empty(relation: &mut Relation) -> Option<Relation> {
    let input = match relation {
        Relation::Map { input, add } if add.is_empty() => input,
        Relation::Window { input, calls } if calls.is_empty() => input,
        _ => return None,
    };
    Some(std::mem::replace(input, Relation::OneRow))
}

fn prune_scalar(scalar: &mut Scalar, used: &mut BTreeSet<ColumnId>) {
    match &mut scalar.kind {
        ScalarKind::Column(id) => _ = used.insert(*id),
        ScalarKind::Subquery(subquery) => {
            match &mut subquery.kind {
                SubqueryKind::Value(id) | SubqueryKind::Array(id) => _ = used.insert(*id),
                SubqueryKind::Quantified { condition, .. } => prune_scalar(condition, used),
                SubqueryKind::Exists => {}
            }
            prune_relation(&mut subquery.relation, used);
        }
        _ => {}
    }
    scalar.each_operand_mut(&mut |operand| prune_scalar(operand, used));
}
