//! Takes a tree of joins, filters and computed columns apart, so that its inputs can be read in any order.

use std::collections::{BTreeSet, HashMap};

use hypertide_sql::binder::{
    is_volatile_call,
    tree::{ColumnId, Join, JoinKind, Relation, Scalar, ScalarKind},
};

use super::condition_moves::{ColumnTest, defined_columns};

/// The parts of a tree. Its rows are those of all inputs that pass the conditions, none of which is volatile.
#[derive(Default)]
pub(super) struct JoinTree<'a> {
    pub(super) inputs: Vec<JoinInput<'a>>,
    pub(super) conditions: Vec<Scalar>,
    pub(super) computed: Vec<(ColumnId, Scalar)>,
    /// The columns that only repeat others, as those of views do. Conditions read the originals.
    originals: HashMap<ColumnId, ColumnId>,
    /// The columns whose NULLs a condition rejects.
    required: BTreeSet<ColumnId>,
}

pub(super) struct JoinInput<'a> {
    pub(super) relation: &'a Relation,
    /// Columns that each row of a table gets before it is joined.
    pub(super) computed: &'a [(ColumnId, Scalar)],
    /// The conditions of a left join.
    pub(super) left_conditions: Option<Vec<Scalar>>,
}

impl<'a> JoinTree<'a> {
    /// Returns `None` if a condition is volatile.
    pub(super) fn of(relation: &'a Relation) -> Option<Self> {
        let mut tree = Self::default();
        tree.add(relation)?;
        Some(tree)
    }

    fn add(&mut self, relation: &'a Relation) -> Option<()> {
        let whole = JoinInput { relation, computed: &[], left_conditions: None };
        match relation {
            Relation::OneRow => {}
            Relation::Filter { input, conditions } => {
                self.note_required(conditions);
                self.add(input)?;
                self.conditions.extend(self.split(conditions)?);
            }
            Relation::Map { add, .. } if add.iter().any(is_serial) => self.inputs.push(whole),
            Relation::Map { input, add } if !add.iter().any(|(_, value)| is_volatile(value)) => {
                let copies = add.iter().filter_map(|(id, value)| match value.kind {
                    ScalarKind::Column(original) => Some((*id, original)),
                    _ => None,
                });
                for (id, original) in copies.clone() {
                    self.required.extend(self.required.contains(&id).then_some(original));
                }
                self.add(input)?;
                for (id, original) in copies {
                    self.originals.insert(id, *self.originals.get(&original).unwrap_or(&original));
                }
                self.computed.extend_from_slice(add);
            }
            Relation::Map { input, add } if matches!(**input, Relation::Table(_)) => {
                self.inputs.push(JoinInput { relation: input, computed: add, ..whole });
            }
            Relation::Join(join) => match self.reduce(join) {
                JoinKind::Inner => {
                    self.note_required(&join.conditions);
                    self.add(&join.left)?;
                    self.add(&join.right)?;
                    self.conditions.extend(self.split(&join.conditions)?);
                }
                JoinKind::Left => self.add_left_join(&join.left, &join.right, &join.conditions)?,
                JoinKind::Right => self.add_left_join(&join.right, &join.left, &join.conditions)?,
                JoinKind::Full => self.inputs.push(whole),
            },
            _ => self.inputs.push(whole),
        }
        Some(())
    }

    fn note_required(&mut self, conditions: &[Scalar]) {
        let tests = conditions.iter().flat_map(Scalar::conjuncts).flat_map(ColumnTest::all_in);
        self.required.extend(tests.map(|test| test.column));
    }

    /// Returns the kind of a join without the rows that the conditions would reject for their NULLs.
    fn reduce(&self, join: &Join) -> JoinKind {
        use JoinKind::{Full, Inner, Left, Right};
        let may_lack = |side| defined_columns(side).is_disjoint(&self.required);
        match (
            matches!(join.kind, Left | Full) && may_lack(&join.right),
            matches!(join.kind, Right | Full) && may_lack(&join.left),
        ) {
            (false, false) => Inner,
            (true, false) => Left,
            (false, true) => Right,
            (true, true) => Full,
        }
    }

    fn add_left_join(
        &mut self,
        left: &'a Relation,
        mut relation: &'a Relation,
        conditions: &[Scalar],
    ) -> Option<()> {
        self.add(left)?;
        let (mut conditions, mut computed) = (self.split(conditions)?, [].as_slice());
        if let Relation::Filter { input, conditions: own } = relation {
            conditions.extend(self.split(own)?);
            relation = input;
        }
        if let Relation::Map { input, add } = relation
            && matches!(**input, Relation::Table(_))
            && relation.outer_columns().is_empty()
            && !add.iter().any(is_serial)
        {
            relation = input;
            computed = add;
        }
        self.inputs.push(JoinInput { relation, computed, left_conditions: Some(conditions) });
        Some(())
    }

    fn split(&self, conditions: &[Scalar]) -> Option<Vec<Scalar>> {
        let mut parts: Vec<Scalar> =
            conditions.iter().flat_map(Scalar::conjuncts).cloned().collect();
        parts.iter_mut().for_each(|part| part.rename(&self.originals));
        (!parts.iter().any(is_volatile)).then_some(parts)
    }
}

pub(super) fn is_serial((_, value): &(ColumnId, Scalar)) -> bool {
    value.kind == ScalarKind::RowSerial
}

pub(super) fn is_volatile(scalar: &Scalar) -> bool {
    scalar.any(&mut is_volatile_call)
}
