//! Calls that tell the planner how often to evaluate their operands.

use super::{ProcedureRef, Scalar, ScalarKind};
use crate::{functions::io::enum_labels::conversion, pg_types::catalog::Procedure};

/// `(body, operand, …)`: the value of the body, which may read each operand several times. Each is computed once.
pub(crate) static WITH_OPERANDS: Procedure = conversion(9101, "with operands", 'i');
/// `(position)`: an operand of [`WITH_OPERANDS`] within its body.
pub(crate) static SHARED_OPERAND: Procedure = conversion(9102, "shared operand", 'i');
/// `(subquery)`: the value of a subquery whose volatile functions must not run unless a row needs that value.
pub(crate) static ON_DEMAND: Procedure = conversion(9103, "on demand", 'i');

impl Scalar {
    /// Puts a reference to the operand at this position in the place of the expression, and returns the expression.
    pub(crate) fn replace_by_operand(&mut self, position: usize) -> Self {
        let position = Self {
            kind: ScalarKind::Constant((position as i64).into()),
            pg_type: super::PgType::INT8,
        };
        let kind = ScalarKind::Call(ProcedureRef(&SHARED_OPERAND), vec![position]);
        Self { kind: std::mem::replace(&mut self.kind, kind), pg_type: self.pg_type }
    }

    /// Returns true for an expression whose first operand refers to the values of the others.
    #[must_use]
    pub fn shares_operands(&self) -> bool {
        matches!(&self.kind, ScalarKind::Call(function, _) if function.oid == WITH_OPERANDS.oid)
    }

    /// Lets a subquery call its volatile functions only if a row needs its value.
    pub fn run_on_demand(&mut self) {
        self.kind = ScalarKind::Call(ProcedureRef(&ON_DEMAND), vec![self.clone()]);
    }
}
