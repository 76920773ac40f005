//! Conditions that a parameter can lift, so that each execution decides whether its lookup has their tests.
//!
//! ```text
//! $1 IS NULL OR id = $1                          id = coalesce($1, id)
//! CASE WHEN $2 THEN id = $1 ELSE true END        id IS NOT DISTINCT FROM $1
//! ```

use datafusion::common::ScalarValue;
use hypertide_sql::{
    binder::tree::{Comparison, Scalar, ScalarKind},
    pg_types::pg_type::PgType,
};

use super::key_tests::comparisons_in;

/// The parts of such a condition.
pub(super) struct OptionalFilter {
    /// It reads no column.
    pub(super) lifting: Scalar,
    /// Unless `lifting` is true, it passes the same rows as the whole condition.
    pub(super) tested: Scalar,
    /// True if all rows pass whenever `lifting` is true.
    pub(super) is_exact: bool,
}

impl OptionalFilter {
    /// Returns `None` for a condition of another form.
    pub(super) fn of(condition: &Scalar) -> Option<Self> {
        let truth = ScalarKind::Constant(ScalarValue::from(true));
        match &condition.kind {
            ScalarKind::Or(parts) => Self::of_alternatives(parts),
            ScalarKind::Case(branches, Some(otherwise)) => match branches.as_slice() {
                [(when, _)] if has_columns(when) => None,
                [(when, then)] if then.kind == truth => Self::of_alternatives([when, otherwise]),
                [(when, then)] if otherwise.kind == truth => {
                    let fails = compared(Comparison::Distinct, when, otherwise);
                    Self::of_alternatives([&fails, then])
                }
                _ => None,
            },
            _ => comparisons_in(condition)?.into_iter().find_map(|(comparison, operand, value)| {
                let (comparison, given) = match (comparison, &value.kind) {
                    (_, ScalarKind::Constant(_)) => return None,
                    (Comparison::NotDistinct, _) => (Comparison::Equal, value),
                    (_, ScalarKind::Coalesce(all)) if has_columns(value) => {
                        (comparison, all.first()?)
                    }
                    _ => return None,
                };
                (!has_columns(given)).then(|| Self {
                    lifting: boolean(ScalarKind::IsNull(Box::new(given.clone()))),
                    tested: compared(comparison, operand, given),
                    is_exact: false,
                })
            }),
        }
    }

    fn of_alternatives<'a>(all: impl IntoIterator<Item = &'a Scalar>) -> Option<Self> {
        let (tested, lifting): (Vec<&Scalar>, Vec<_>) =
            all.into_iter().partition(|own| has_columns(own));
        let ([_, ..], &[tested]) = (lifting.as_slice(), tested.as_slice()) else { return None };
        let lifting = boolean(ScalarKind::Or(lifting.into_iter().cloned().collect()));
        Some(Self { lifting, tested: tested.clone(), is_exact: true })
    }
}

fn has_columns(scalar: &Scalar) -> bool {
    !scalar.outer_columns().is_empty()
}

fn compared(comparison: Comparison, left: &Scalar, right: &Scalar) -> Scalar {
    boolean(ScalarKind::Compare(comparison, Box::new(left.clone()), Box::new(right.clone())))
}

const fn boolean(kind: ScalarKind) -> Scalar {
    Scalar { kind, pg_type: PgType::BOOL }
}
