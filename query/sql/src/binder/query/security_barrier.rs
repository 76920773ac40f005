//! Security barriers: no function of a query gets values of the rows that a policy or a view hides.
//!
//! The optimizers move conditions down and across joins, and an error or a routine could reveal their arguments. Nothing moves
//! below a limit, so a barrier is a limit that no relation reaches. That also ends push-down. So [`BoundQuery::relax_barriers`] removes it if
//! all that could move is *leakproof*, and else copies the leakproof conditions below it, where they exclude chunks.

use std::collections::BTreeSet;

use datafusion::common::ScalarValue;

use crate::{
    binder::tree::{
        BoundQuery, Cast, JoinKind, Limit, Relation, Scalar, ScalarKind, SubqueryKind,
        comparison_of,
    },
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// The limit of a barrier. An OFFSET can be added to it.
const BARRIER_ROWS: i64 = 1 << 62;
/// Functions that add an interval to a time, or subtract it.
const TIME_SHIFTS: [&str; 2] = ["timestamptz_pl_interval", "timestamptz_mi_interval"];
/// Most months and days by which the present moves without an overflow.
const SHIFT_UNITS_MAX: u32 = 10_000;

/// Puts a barrier above the rows of a relation. Its computed columns stay above it, since a condition would take them along.
pub(in crate::binder) fn with_barrier(input: Relation) -> Relation {
    if let Relation::Map { input, add } = input {
        return Relation::Map { input: Box::new(with_barrier(*input)), add };
    }
    let fetch = Scalar { kind: ScalarKind::Constant(BARRIER_ROWS.into()), pg_type: PgType::INT8 };
    Relation::Limit(Box::new(Limit {
        input,
        order: Vec::new(),
        skip: None,
        fetch: Some(fetch),
        with_ties: false,
    }))
}

/// Returns the rows of a table before its policies, or else the relation itself.
pub(super) fn before_policies(relation: &Relation) -> &Relation {
    match below_barrier(relation) {
        Some(Relation::Filter { input, .. }) => input,
        _ => relation,
    }
}

fn below_barrier(relation: &Relation) -> Option<&Relation> {
    let Relation::Limit(limit) = relation else { return None };
    let is_barrier = limit.order.is_empty()
        && limit.skip.is_none()
        && limit.fetch.as_ref()?.kind == ScalarKind::Constant(BARRIER_ROWS.into());
    is_barrier.then_some(&limit.input)
}

impl BoundQuery {
    /// Relaxes the barriers, apart from those within shared relations. A second call could drop one that the first has found necessary.
    pub fn relax_barriers(&mut self) {
        let region = QueryRegion::of(&self.relation, false);
        if region.barriers > 0 {
            region.relax(&mut self.relation, Vec::new());
        }
    }
}

impl Relation {
    /// Returns true if a query has a barrier that only leakproof conditions could relax.
    #[must_use]
    pub fn has_barrier(&self) -> bool {
        QueryRegion::of(self, false).barriers > 0
    }
}

/// The part of a query down to the next barriers.
#[derive(Default)]
struct QueryRegion {
    barriers: usize,
    may_leak: bool,
}

impl QueryRegion {
    /// `may_move` is true below a condition, which takes the expressions of its columns along.
    fn of(relation: &Relation, may_move: bool) -> Self {
        let mut region = Self::default();
        region.add(relation, may_move);
        region
    }

    fn add(&mut self, relation: &Relation, may_move: bool) {
        if below_barrier(relation).is_some() {
            self.barriers += 1;
            return;
        }
        self.may_leak |= matches!(relation, Relation::Shared { .. });
        // Sums overflow, and limits can be negative. Columns from outside may be those of hidden rows.
        self.may_leak |= may_move
            && matches!(
                relation,
                Relation::Aggregate { .. } | Relation::Window { .. } | Relation::Limit(_)
            )
            && !relation.outer_columns().is_empty();
        let mut may_move =
            may_move || matches!(relation, Relation::Filter { .. } | Relation::Join(_));
        relation.each_scalar(&mut |scalar| {
            scalar.each_subquery(&mut |subquery| {
                may_move = true;
                self.add(&subquery.relation, true);
            });
        });
        relation.each_scalar(&mut |scalar| self.may_leak |= may_move && !is_leakproof(scalar));
        relation.each_input(&mut |input| self.add(input, may_move));
    }

    /// `known` are leakproof conditions that drop the rows of the relation further up.
    fn relax(&self, relation: &mut Relation, mut known: Vec<Scalar>) {
        let inner = below_barrier(relation).map(|input| Self::of(input, true));
        match (&mut *relation, inner) {
            (Relation::Limit(limit), Some(inner)) => {
                let mut defined = BTreeSet::new();
                limit.input.each_definition(&mut |id| _ = defined.insert(id));
                known.retain(|own| own.outer_columns().is_subset(&defined));
                // A reader's own view could pass its conditions to the rows behind another barrier.
                let is_alone = self.barriers == 1;
                let is_needed = self.may_leak || (inner.may_leak && !is_alone);
                let barriers = inner.barriers + usize::from(!is_alone);
                Self { barriers, ..inner }.relax(&mut limit.input, known.clone());
                let input = std::mem::replace(&mut limit.input, Relation::OneRow);
                match is_needed {
                    false => *relation = input,
                    true if known.is_empty() => limit.input = input,
                    true => {
                        limit.input = Relation::Filter { input: Box::new(input), conditions: known }
                    }
                }
                return;
            }
            (Relation::Filter { conditions, .. }, _) => known.extend(copy_leakproof(conditions)),
            (Relation::Join(join), _) if join.kind == JoinKind::Inner => {
                known.extend(copy_leakproof(&join.conditions))
            }
            (Relation::Join(join), _) if join.kind == JoinKind::Left => {
                self.relax(&mut join.left, known);
                self.relax(&mut join.right, copy_leakproof(&join.conditions).collect());
                return join.conditions.iter_mut().for_each(|own| self.relax_subqueries(own));
            }
            (Relation::Map { .. }, _) => {}
            _ => known.clear(),
        }
        relation.each_scalar_mut(&mut |scalar| self.relax_subqueries(scalar));
        relation.each_input_mut(&mut |input| self.relax(input, known.clone()));
    }

    fn relax_subqueries(&self, scalar: &mut Scalar) {
        if let ScalarKind::Subquery(subquery) = &mut scalar.kind {
            self.relax(&mut subquery.relation, Vec::new());
        }
        scalar.each_operand_mut(&mut |operand| self.relax_subqueries(operand));
    }
}

fn copy_leakproof(conditions: &[Scalar]) -> impl Iterator<Item = Scalar> {
    let has_subquery =
        |own: &Scalar| own.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_)));
    conditions
        .iter()
        .flat_map(Scalar::conjuncts)
        .filter(move |own| is_leakproof(own) && !has_subquery(own))
        .cloned()
}

/// Returns true if an expression has no effect and cannot fail. The rows of its subqueries are not tested.
///
/// That must also hold for parts without columns, because a hidden row can decide whether they are evaluated.
fn is_leakproof(scalar: &Scalar) -> bool {
    let mut is_safe = match &scalar.kind {
        ScalarKind::Column(_)
        | ScalarKind::Constant(_)
        | ScalarKind::Parameter(_)
        | ScalarKind::Session(_)
        | ScalarKind::Compare(..)
        | ScalarKind::InList(..)
        | ScalarKind::And(_)
        | ScalarKind::Or(_)
        | ScalarKind::Not(_)
        | ScalarKind::IsNull(_)
        | ScalarKind::IsNotNull(_)
        | ScalarKind::Case(..)
        | ScalarKind::Coalesce(_)
        | ScalarKind::Cast(_, Cast::Relabel | Cast::Elements(None)) => true,
        ScalarKind::Subquery(subquery) => match &subquery.kind {
            SubqueryKind::Quantified { condition, .. } => is_leakproof(condition),
            SubqueryKind::Exists => true,
            SubqueryKind::Value(_) | SubqueryKind::Array(_) => false,
        },
        ScalarKind::Array(items) => items.iter().all(|item| item.pg_type.oid != scalar.pg_type.oid),
        ScalarKind::Cast(value, Cast::Function(_) | Cast::Elements(Some(_))) => {
            let rank = |own| {
                let own = catalog().element_of(own).unwrap_or(own);
                [
                    PgType::INT2,
                    PgType::INT4,
                    PgType::INT8,
                    PgType::FLOAT4,
                    PgType::FLOAT8,
                    PgType::NUMERIC,
                ]
                .iter()
                .position(|known| *known == own)
            };
            rank(value.pg_type).is_some_and(|from| Some(from) < rank(scalar.pg_type))
        }
        ScalarKind::AnyElement { operator, .. } => comparison_of(operator).is_some(),
        ScalarKind::Call(function, arguments) if TIME_SHIFTS.contains(&function.name) => {
            arguments.iter().all(|own| match &own.kind {
                ScalarKind::Session(_) => true,
                ScalarKind::Constant(ScalarValue::IntervalMonthDayNano(Some(shift))) => {
                    shift.months.unsigned_abs().max(shift.days.unsigned_abs()) <= SHIFT_UNITS_MAX
                }
                _ => false,
            })
        }
        ScalarKind::Call(function, _) => comparison_of(function).is_some(),
        _ => false,
    };

    scalar.each_operand(&mut |operand| is_safe = is_safe && is_leakproof(operand));
    is_safe
}
