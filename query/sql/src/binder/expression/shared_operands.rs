//! Comparisons that read a volatile operand several times, but must compute it once.

use super::operator::logic;
use crate::{
    Error,
    binder::{
        Binder, is_volatile,
        operand::{Bound, Operand, PointTo as _},
        tree::{ProcedureRef, Scalar, ScalarKind, evaluation::WITH_OPERANDS},
    },
    pg_types::pg_type::PgType,
};

/// The values that an expression reads by references, which it may copy.
#[derive(Default)]
pub(in crate::binder) struct SharedOperands(Vec<Scalar>);

impl SharedOperands {
    /// Replaces operands by references if one of them is volatile.
    pub(in crate::binder) fn take<'o>(operands: impl IntoIterator<Item = &'o mut Operand>) -> Self {
        let operands: Vec<_> = operands.into_iter().collect();
        let mut shared = Self::default();
        if operands.iter().any(|operand| is_volatile(&operand.scalar)) {
            operands.into_iter().for_each(|operand| shared.add(&mut operand.scalar));
        }
        shared
    }

    fn add(&mut self, value: &mut Scalar) {
        match value.kind {
            // Their use may still have to determine their types.
            ScalarKind::Constant(_) => {}
            _ if value.pg_type == PgType::UNKNOWN => {}
            ScalarKind::Row(_) => value.each_operand_mut(&mut |field| self.add(field)),
            _ => self.0.push(value.replace_by_operand(self.0.len())),
        }
    }

    /// Returns the expression that computes the operands, and then a body that refers to them.
    pub(in crate::binder) fn pass_to(mut self, body: Scalar) -> Scalar {
        if self.0.is_empty() {
            return body;
        }
        let pg_type = body.pg_type;
        self.0.insert(0, body);
        Scalar { kind: ScalarKind::Call(ProcedureRef(&WITH_OPERANDS), self.0), pg_type }
    }

    /// Returns a CASE whose conditions refer to the operands. Its results stay outside of the body.
    fn choose(
        self,
        conditions: Vec<Scalar>,
        results: Vec<Scalar>,
        otherwise: Option<Box<Scalar>>,
    ) -> ScalarKind {
        if self.0.is_empty() {
            return ScalarKind::Case(conditions.into_iter().zip(results).collect(), otherwise);
        }
        let integer = |kind| Scalar { kind, pg_type: PgType::INT4 };
        let numbers = || (1_i32..).map(|number| integer(ScalarKind::Constant(number.into())));
        let chosen = ScalarKind::Case(conditions.into_iter().zip(numbers()).collect(), None);
        ScalarKind::Switch {
            value: Box::new(self.pass_to(integer(chosen))),
            branches: numbers().zip(results).collect(),
            otherwise,
        }
    }
}

impl Binder<'_> {
    /// Binds a CASE that compares its value with each of the others by another operator.
    pub(super) fn switch_by_operators(
        &mut self,
        mut value: Operand,
        mut compared: Vec<Operand>,
        results: Vec<Scalar>,
        otherwise: Option<Box<Scalar>>,
    ) -> Bound<ScalarKind> {
        let mut shared = SharedOperands::default();
        if is_volatile(&value.scalar) {
            // It would run even if an earlier branch matches.
            if let Some(late) = compared.iter().skip(1).find(|other| is_volatile(&other.scalar)) {
                let what = "CASE of a volatile expression with volatile values of several types";
                return Err(Error::unsupported(what)).at(late.start);
            }
            shared = SharedOperands::take(std::iter::once(&mut value).chain(&mut compared));
        }
        let conditions = compared.into_iter().map(|other| {
            let value = self.copy(&value);
            let test = self.operate("=", value, other)?;
            Ok(self.clause_argument(test, PgType::BOOL, "CASE/WHEN")?.scalar)
        });
        Ok(shared.choose(conditions.collect::<Bound<_>>()?, results, otherwise))
    }

    /// Compares two fields of rows by `<` or `>`. If they are equal, the result is `rest`.
    pub(super) fn order_fields(
        &mut self,
        name: &str,
        mut left: Operand,
        mut right: Operand,
        rest: Operand,
    ) -> Bound<Operand> {
        let shared = SharedOperands::take([&mut left, &mut right]);
        let (same_left, same_right) = (self.copy(&left), self.copy(&right));
        let before = self.compare_fields(name, left, right)?;
        let same = self.compare_fields("=", same_left, same_right)?;
        if shared.0.is_empty() && !is_volatile(&rest.scalar) {
            return Ok(logic(vec![before, logic(vec![same, rest], true)], false));
        }
        let start = before.start;
        let boolean = |kind| Scalar { kind, pg_type: PgType::BOOL };
        let differs = boolean(ScalarKind::Not(Box::new(self.copy_scalar(&same.scalar))));
        let [yes, no] = [true, false].map(|value| boolean(ScalarKind::Constant(value.into())));
        let conditions = vec![before.scalar, same.scalar, differs];
        Ok(Operand::boolean(shared.choose(conditions, vec![yes, rest.scalar, no], None), start))
    }
}
