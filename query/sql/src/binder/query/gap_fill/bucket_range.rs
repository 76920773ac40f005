//! The range of `time_bucket_gapfill`, from its arguments or from the conditions on its time.

use std::collections::BTreeSet;

use super::given;
use crate::{
    Error,
    binder::{
        Binder, is_volatile,
        operand::{Bound, NOWHERE, Operand},
        tree::{
            BucketRange, Cast, ColumnId, Comparison, JoinKind, RangeEnd, Relation, Scalar,
            ScalarKind,
        },
    },
    functions::invalid_gapfill_argument,
    pg_types::{catalog::CastContext, pg_type::PgType},
};

const INTEGERS: [PgType; 3] = [PgType::INT2, PgType::INT4, PgType::INT8];
const TIMES: [PgType; 3] = [PgType::DATE, PgType::TIMESTAMP, PgType::TIMESTAMPTZ];

impl Binder<'_> {
    /// Returns the range of a call over these rows, and the call of `time_bucket` that groups them.
    pub(super) fn bind_bucket_range(
        &mut self,
        arguments: &[Scalar],
        rows: &Relation,
    ) -> Bound<(BucketRange<Scalar>, Scalar)> {
        let [width, time, zone @ .., start, finish] = arguments else {
            unreachable!("each form has these arguments")
        };
        let mut search = BoundSearch::default();
        rows.each_definition(&mut |id| _ = search.row_columns.insert(id));
        search.search_relation(rows, without_widening(time));
        if !search.is_fixed(width) || is_volatile(width) {
            return Err(invalid_gapfill_argument("bucket_width must be a simple expression").into());
        }
        if zone.iter().any(|zone| !search.is_fixed(zone) || is_volatile(zone)) {
            return Err(Error::of(
                "0A000",
                "time_bucket_gapfill does not support non-constant timezone",
            )
            .into());
        }
        // A bound may lie outside the type of an integer column.
        let bound_type = if INTEGERS.contains(&time.pg_type) {
            PgType::INT8
        } else {
            PgType::of(time.pg_type.oid)
        };
        let mut bounds = Vec::new();
        for (is_start, argument) in [(true, start), (false, finish)] {
            for (mut end, value) in search.choose_bounds(is_start, argument, time)? {
                let mut value = self.copy(&operand(value));
                // The cast to a date rounds down, which is right only for `<=` and `>`.
                let is_cut = bound_type == PgType::DATE && value.pg_type().oid != bound_type.oid;
                if is_cut && end.is_start == end.is_inclusive {
                    value = self.operate("+", value, Operand::text("-1 microsecond", NOWHERE))?;
                    end.is_inclusive = !end.is_inclusive;
                }
                bounds.push((end, self.cast(value, bound_type, CastContext::Explicit)?.scalar));
            }
        }
        let plain = [width, time].into_iter().chain(zone).map(operand).collect();
        let key = self.call_named("time_bucket", plain, NOWHERE)?.scalar;
        let zone = zone.first().map(|zone| self.copy_scalar(zone));
        Ok((BucketRange { width: self.copy_scalar(width), zone, bounds }, key))
    }
}

/// Finds the comparisons of a time with fixed values that all rows of a relation have passed.
#[derive(Default)]
struct BoundSearch<'a> {
    /// Columns that vary from row to row.
    row_columns: BTreeSet<ColumnId>,
    found: Vec<(RangeEnd, &'a Scalar)>,
}

impl<'a> BoundSearch<'a> {
    fn is_fixed(&self, value: &Scalar) -> bool {
        value.outer_columns().is_disjoint(&self.row_columns)
    }

    fn search_relation(&mut self, relation: &'a Relation, time: &Scalar) {
        match relation {
            Relation::Filter { input, conditions } => {
                self.search_conditions(conditions, time);
                self.search_relation(input, time);
            }
            Relation::Map { input, .. } | Relation::Window { input, .. } => {
                self.search_relation(input, time)
            }
            Relation::Expand(expand) => self.search_relation(&expand.input, time),
            Relation::Join(join) => {
                if join.kind == JoinKind::Inner {
                    self.search_conditions(&join.conditions, time);
                }
                relation.each_input(&mut |side| self.search_relation(side, time));
            }
            Relation::Shared { definition, columns } => {
                let mut inner = time.clone();
                inner.rename(&columns.iter().copied().collect());
                if inner != *time {
                    definition.relation.each_definition(&mut |id| _ = self.row_columns.insert(id));
                    self.search_relation(&definition.relation, &inner);
                }
            }
            // Without a bound, the statement fails and asks for one.
            _ => {}
        }
    }

    fn search_conditions(&mut self, conditions: &'a [Scalar], time: &Scalar) {
        use Comparison::{Greater, GreaterOrEqual, Less, LessOrEqual};
        for condition in conditions {
            if let ScalarKind::And(all) = &condition.kind {
                self.search_conditions(all, time);
            }
            let ScalarKind::Compare(comparison, left, right) = &condition.kind else { continue };
            let (lower, upper) = match comparison {
                Less | LessOrEqual => (left, right),
                Greater | GreaterOrEqual => (right, left),
                _ => continue,
            };
            let is_inclusive = matches!(comparison, LessOrEqual | GreaterOrEqual);
            for (is_start, tested, bound) in [(true, upper, lower), (false, lower, upper)] {
                if without_widening(tested).kind == time.kind && self.is_fixed(bound) {
                    self.found.push((RangeEnd { is_start, is_inclusive }, bound));
                }
            }
        }
    }

    /// Returns the bounds of one end: its argument, or else those of the conditions.
    fn choose_bounds(
        &self,
        is_start: bool,
        argument: &'a Scalar,
        time: &Scalar,
    ) -> Result<Vec<(RangeEnd, &'a Scalar)>, Error> {
        let end = RangeEnd { is_start, is_inclusive: is_start };
        let name = end.name();
        if let Some(argument) = given(argument) {
            return match self.is_fixed(argument) {
                true => Ok(vec![(end, argument)]),
                false => Err(invalid_gapfill_argument(format_args!(
                    "{name} must be a simple expression"
                ))),
            };
        }
        let found: Vec<_> =
            self.found.iter().filter(|(end, _)| end.is_start == is_start).copied().collect();
        let error = match without_widening(time).kind {
            _ if !found.is_empty() => return Ok(found),
            ScalarKind::Column(_) => Error::of(
                "22023",
                format_args!(
                    "missing time_bucket_gapfill argument: could not infer {name} from WHERE clause"
                ),
            ),
            _ => invalid_gapfill_argument(
                "ts needs to refer to a single column if no start or finish is supplied",
            ),
        };
        Err(error.with_hint("Specify start and finish as arguments or in the WHERE clause."))
    }
}

/// Returns a value without the casts that a comparison with a wider type adds.
fn without_widening(value: &Scalar) -> &Scalar {
    let ScalarKind::Cast(inner, Cast::Relabel | Cast::Function(_)) = &value.kind else {
        return value;
    };
    let widens = [INTEGERS, TIMES].iter().any(|family| {
        let mut wider = family.iter().skip_while(|own| own.oid != inner.pg_type.oid);
        wider.any(|own| own.oid == value.pg_type.oid)
    });
    if widens { without_widening(inner) } else { value }
}

fn operand(scalar: &Scalar) -> Operand {
    Operand::new(scalar.kind.clone(), scalar.pg_type, NOWHERE)
}
