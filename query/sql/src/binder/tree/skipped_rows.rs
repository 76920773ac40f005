//! Splits OFFSET from LIMIT, since a select list also runs for the rows that OFFSET skips.

use datafusion::common::ScalarValue;

use super::{Comparison, Limit, ProcedureRef, Scalar, ScalarKind};
use crate::{
    binder::is_volatile_call,
    pg_types::{catalog::catalog, pg_type::PgType},
};

impl Limit {
    /// Returns true if it has a LIMIT, and that or its OFFSET must not be computed twice.
    pub fn has_computed_count(&self) -> bool {
        let mut is_computed =
            |part: &Scalar| matches!(part.kind, ScalarKind::Subquery(_)) || is_volatile_call(part);
        let mut counts = self.skip.iter().chain(&self.fetch);
        self.fetch.is_some() && counts.any(|count| count.any(&mut is_computed))
    }

    /// Removes OFFSET, and adds its rows to LIMIT. Returns `None` if that would compute it twice.
    pub fn take_skip(&mut self) -> Option<Scalar> {
        if self.has_computed_count() {
            return None;
        }
        let skip = self.skip.take()?;
        self.fetch = self.fetch.take().map(|fetch| add_skipped(fetch, skip.clone()));
        Some(skip)
    }
}

/// Returns LIMIT plus OFFSET. A negative LIMIT stays one, so that it still fails.
fn add_skipped(fetch: Scalar, skip: Scalar) -> Scalar {
    let int8 = |kind| Scalar { kind, pg_type: PgType::INT8 };
    let constant = |value: i64| int8(ScalarKind::Constant(ScalarValue::from(value)));
    let call = |name, arguments| {
        let function = catalog().procedures(name).first().expect("it is built in");
        int8(ScalarKind::Call(ProcedureRef(function), arguments))
    };
    let bounded = |count| call("int8smaller", vec![count, constant(i64::MAX / 2)]);
    let skip = int8(ScalarKind::Coalesce(vec![skip, constant(0)]));
    let skip = call("int8larger", vec![skip, constant(0)]);
    let is_negative =
        ScalarKind::Compare(Comparison::Less, Box::new(fetch.clone()), Box::new(constant(0)));
    let sum = call("int8pl", vec![bounded(fetch.clone()), bounded(skip)]);
    let branches = vec![(Scalar { kind: is_negative, pg_type: PgType::BOOL }, fetch)];
    int8(ScalarKind::Case(branches, Some(Box::new(sum))))
}
