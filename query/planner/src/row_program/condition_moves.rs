//! Moves conditions into the inputs that a program computes as a whole, so that their lookups find few rows.

use std::collections::{BTreeSet, HashMap};

use hypertide_sql::{
    binder::tree::{
        Cast, ColumnId, Comparison, JoinKind, Relation, Scalar, ScalarKind, SortKey, comparison_of,
    },
    pg_types::pg_type::PgType,
};

use super::{
    join_tree::{is_serial, is_volatile},
    key_tests::are_alike,
    subprogram::first_rows,
};

/// A condition that compares a column with other values. It rejects NULL, and treats equal values of the column alike.
pub(super) struct ColumnTest<'a> {
    pub(super) column: ColumnId,
    /// The column, perhaps with a cast.
    pub(super) operand: &'a Scalar,
    pub(super) values: &'a [Scalar],
    /// True for `=` with one value.
    pub(super) is_equality: bool,
}

impl<'a> ColumnTest<'a> {
    /// Returns the tests that a condition is: two for a comparison of two columns.
    pub(super) fn all_in(condition: &'a Scalar) -> Vec<Self> {
        let test = |operand: &'a Scalar, values, is_equality| {
            Some(Self { column: plain_column(operand)?, operand, values, is_equality })
        };
        let one = std::slice::from_ref;
        let tests = match (&condition.kind, condition.as_comparison()) {
            (ScalarKind::IsNotNull(operand), _) => [test(operand, &[], false), None],
            (ScalarKind::InList(operand, list), _) => [test(operand, list, false), None],
            (ScalarKind::AnyElement { value, array, operator, all: false }, _)
                if comparison_of(operator).is_some() =>
            {
                [test(value, one(array), false), None]
            }
            (_, None | Some((Comparison::Distinct | Comparison::NotDistinct, ..))) => [None, None],
            (_, Some((comparison, left, right))) => {
                let is_equality = comparison == Comparison::Equal;
                [test(left, one(right), is_equality), test(right, one(left), is_equality)]
            }
        };
        tests.into_iter().flatten().collect()
    }

    /// Returns true if its values are the same for all rows.
    fn is_constant(&self) -> bool {
        let mut varies =
            |part: &Scalar| matches!(part.kind, ScalarKind::Column(_) | ScalarKind::Subquery(_));
        !self.values.iter().any(|value| value.any(&mut varies))
    }
}

fn plain_column(operand: &Scalar) -> Option<ColumnId> {
    match &operand.kind {
        ScalarKind::Column(id) => Some(*id),
        ScalarKind::Cast(inner, cast)
            if *cast == Cast::Relabel || are_alike(inner.pg_type, operand.pg_type) =>
        {
            plain_column(inner)
        }
        _ => None,
    }
}

/// Returns the columns that a relation and its inputs define.
pub(super) fn defined_columns(relation: &Relation) -> BTreeSet<ColumnId> {
    let mut own = BTreeSet::new();
    relation.each_definition(&mut |id| _ = own.insert(id));
    own
}

/// Returns a relation without some of the rows that fail the conditions, and the conditions that its reader must still test.
pub(super) fn filter_input(relation: &Relation, conditions: &[Scalar]) -> (Relation, Vec<Scalar>) {
    let (mut relation, mut remaining) = (relation.clone(), conditions.to_vec());
    // These only number rows, or call functions for each.
    let input = match &mut relation {
        Relation::Expand(expand) => Some(&mut expand.input),
        Relation::Map { input, add } if add.iter().all(is_serial) => Some(&mut **input),
        _ => None,
    };
    if let Some(input) = input {
        let own = defined_columns(input);
        add_filter(input, remaining.extract_if(.., |one| one.outer_columns().is_subset(&own)));
        return (relation, remaining);
    }
    let own = defined_columns(&relation);
    for condition in conditions {
        let tests = ColumnTest::all_in(condition);
        if let Some(test) =
            tests.iter().find(|test| own.contains(&test.column) && test.is_constant())
        {
            test_below(&mut relation, test.column, condition);
        }
    }
    (relation, remaining)
}

/// Copies a [`ColumnTest`] into a relation. Returns false if the rows that fail it may affect others.
pub(super) fn test_below(relation: &mut Relation, column: ColumnId, test: &Scalar) -> bool {
    let is_column = |key: &Scalar| key.kind == ScalarKind::Column(column);
    let places = match relation {
        Relation::Aggregate(own) if own.grouping_sets.is_none() => {
            let key = own.keys.iter().find(|(id, _)| *id == column);
            let Some(&ScalarKind::Column(source)) = key.map(|(_, key)| &key.kind) else {
                return false;
            };
            vec![(&mut own.input, source)]
        }
        Relation::Window { input, calls }
            if calls.iter().all(|(_, own)| own.partition.iter().any(is_column)) =>
        {
            vec![(&mut **input, column)]
        }
        Relation::FirstOfEach { input, keys, .. } if keys.iter().any(is_column) => {
            vec![(&mut **input, column)]
        }
        Relation::SetOperation(own) => {
            let Some(sides) = own.columns.iter().find(|one| one.id == column).copied() else {
                return false;
            };
            vec![(&mut own.left, sides.left), (&mut own.right, sides.right)]
        }
        _ if is_join_tree(relation) => vec![(relation, column)],
        _ => return false,
    };
    for (place, own) in places {
        let mut test = test.clone();
        test.rename(&HashMap::from([(column, own)]));
        add_filter(place, [test]);
    }
    true
}

/// Gives a single `min` or `max` of a table's column only the first row in its order, which an index may find.
pub(super) fn keep_extreme_row(relation: &mut Relation) {
    let Relation::Aggregate(own) = relation else { return };
    let ([], [(_, call)]) = (own.keys.as_slice(), own.aggregates.as_slice()) else { return };
    let (name @ ("min" | "max"), [value], None) =
        (call.procedure.name, call.arguments.as_slice(), &call.filter)
    else {
        return;
    };
    let rows = match &own.input {
        Relation::Filter { input, .. } => input,
        other => other,
    };
    if matches!(rows, Relation::Table(_)) && plain_column(value).is_some() {
        let key =
            SortKey { expression: value.clone(), descending: name == "max", nulls_first: false };
        let kind = ScalarKind::IsNotNull(Box::new(value.clone()));
        add_filter(&mut own.input, [Scalar { kind, pg_type: PgType::BOOL }]);
        own.input = first_rows(std::mem::replace(&mut own.input, Relation::OneRow), vec![key], 1);
    }
}

/// Returns true for a relation that a [`JoinTree`](super::join_tree::JoinTree) takes apart.
fn is_join_tree(relation: &Relation) -> bool {
    match relation {
        Relation::Filter { .. } => true,
        Relation::Map { add, .. } => !add.iter().any(|own| is_serial(own) || is_volatile(&own.1)),
        Relation::Join(join) => join.kind != JoinKind::Full,
        _ => false,
    }
}

fn add_filter(place: &mut Relation, conditions: impl IntoIterator<Item = Scalar>) {
    let input = Box::new(std::mem::replace(place, Relation::OneRow));
    *place = Relation::Filter { input, conditions: conditions.into_iter().collect() };
}
