//! CASE, COALESCE and their kin, and tests for NULL and truth.

use datafusion::common::ScalarValue;
use sqlparser::{
    ast::{CaseWhen, Expr},
    tokenizer::Location,
};

use super::{comparison::compared_type, shared_operands::SharedOperands};
use crate::{
    Error,
    binder::{
        Binder,
        operand::{BindError, Bound, Operand, PointTo as _, first_start},
        tree::{Comparison, Scalar, ScalarKind},
    },
    pg_types::{
        catalog::{CastContext, resolve_operator},
        pg_type::PgType,
    },
};

/// Advice for a function that returns rows where only one value fits.
pub(super) const MOVE_TO_FROM: &str =
    "You might be able to move the set-returning function into a LATERAL FROM item.";

impl Binder<'_> {
    /// Binds `expr IS NULL`, or with NOT.
    pub(super) fn bind_null_test(
        &mut self,
        expr: &Expr,
        test: fn(Box<Scalar>) -> ScalarKind,
    ) -> Bound<Operand> {
        let operand = self.bind(expr)?;
        let start = operand.start;
        let operand = match operand.unknown_text() {
            Some(_) => self.known(operand)?,
            None if operand.pg_type().is_composite() => {
                self.cast(operand, PgType::RECORD, CastContext::Implicit)?
            }
            None => operand,
        };
        Ok(Operand::boolean(test(Box::new(operand.scalar)), start))
    }

    /// Binds `expr IS TRUE` and its kin. Without a value, this is IS UNKNOWN.
    pub(super) fn bind_truth_test(
        &mut self,
        expr: &Expr,
        value: Option<bool>,
        negated: bool,
    ) -> Bound<Operand> {
        let name = match value {
            Some(true) => "TRUE",
            Some(false) => "FALSE",
            None => "UNKNOWN",
        };
        let clause = format!("IS {}{name}", if negated { "NOT " } else { "" });
        let operand = self.bind(expr)?;
        let start = operand.start;
        let tested = Box::new(self.clause_argument(operand, PgType::BOOL, &clause)?.scalar);
        let kind = match (value, negated) {
            (None, false) => ScalarKind::IsNull(tested),
            (None, true) => ScalarKind::IsNotNull(tested),
            (Some(value), _) => {
                let comparison =
                    if negated { Comparison::Distinct } else { Comparison::NotDistinct };
                let value = ScalarKind::Constant(ScalarValue::Boolean(Some(value)));
                let value = Scalar { kind: value, pg_type: PgType::BOOL };
                ScalarKind::Compare(comparison, tested, Box::new(value))
            }
        };
        Ok(Operand::boolean(kind, start))
    }

    /// Binds CASE with conditions.
    pub(super) fn bind_case(
        &mut self,
        branches: &[CaseWhen],
        otherwise: Option<&Expr>,
        start: Location,
    ) -> Bound<Operand> {
        self.without_sets("CASE", |binder| {
            let mut conditions = Vec::with_capacity(branches.len());
            let mut results = Vec::with_capacity(branches.len());
            for CaseWhen { condition, result } in branches {
                conditions.push(binder.bind_boolean(condition, "CASE/WHEN")?);
                results.push(binder.bind(result)?);
            }
            let (results, otherwise, pg_type) = binder.unify_results(results, otherwise)?;
            let branches = conditions.into_iter().zip(results).collect();
            Ok(Operand::new(ScalarKind::Case(branches, otherwise), pg_type, start))
        })
    }

    /// Binds CASE with a value that is compared with others.
    pub(super) fn bind_switch(
        &mut self,
        value: &Expr,
        branches: &[CaseWhen],
        otherwise: Option<&Expr>,
        start: Location,
    ) -> Bound<Operand> {
        self.without_sets("CASE", |binder| {
            let value = binder.bind(value)?;
            let value = binder.known(value)?;
            let mut compared = Vec::with_capacity(branches.len());
            let mut results = Vec::with_capacity(branches.len());
            for CaseWhen { condition, result } in branches {
                compared.push(binder.bind(condition)?);
                results.push(binder.bind(result)?);
            }
            let (results, otherwise, pg_type) = binder.unify_results(results, otherwise)?;
            let kind = match binder.switch_type(&value, &compared)? {
                Some(common) => {
                    let mut cast =
                        |operand| Ok(binder.cast(operand, common, CastContext::Implicit)?.scalar);
                    let value = Box::new(cast(value)?);
                    let compared = compared.into_iter().map(cast).collect::<Bound<Vec<_>>>()?;
                    let branches = compared.into_iter().zip(results).collect();
                    ScalarKind::Switch { value, branches, otherwise }
                }
                None => binder.switch_by_operators(value, compared, results, otherwise)?,
            };
            Ok(Operand::new(kind, pg_type, start))
        })
    }

    /// Returns the type in which the value of a CASE can be compared with all others, if there is one.
    fn switch_type(&self, value: &Operand, compared: &[Operand]) -> Bound<Option<PgType>> {
        let mut common = None;
        for other in compared {
            let resolved = resolve_operator("=", Some(value.pg_type()), other.pg_type());
            let (_, call) = resolved.at(other.start)?;
            let pg_type = compared_type(&call).filter(|_| other.field_starts.is_none());
            let same = common.is_none_or(|common| pg_type == Some(common));
            match pg_type.filter(|_| same) {
                Some(pg_type) => common = Some(pg_type),
                None => return Ok(None),
            }
        }
        Ok(common)
    }

    /// Converts the results of a CASE to their common type. The type of ELSE counts first.
    fn unify_results(
        &mut self,
        mut results: Vec<Operand>,
        otherwise: Option<&Expr>,
    ) -> Bound<(Vec<Scalar>, Option<Box<Scalar>>, PgType)> {
        let last = match otherwise {
            Some(expr) => self.bind(expr)?,
            None => Operand::null(first_start(&results)),
        };
        results.insert(0, last);
        let (results, pg_type) = self.unify(results, "CASE")?;
        let mut results = results.into_iter().map(|operand| operand.scalar);
        let last = results.next().filter(|_| otherwise.is_some()).map(Box::new);
        Ok((results.collect(), last, pg_type))
    }

    /// Binds COALESCE, GREATEST or LEAST.
    pub(super) fn bind_choice(
        &mut self,
        name: &str,
        arguments: &[&Expr],
        start: Location,
    ) -> Bound<Operand> {
        let context = name.to_ascii_uppercase();
        let bind_all = |binder: &mut Self| {
            arguments.iter().map(|argument| binder.bind(argument)).collect::<Bound<Vec<_>>>()
        };
        let operands = match name {
            "coalesce" => self.without_sets(&context, bind_all)?,
            _ => bind_all(self)?,
        };
        let (operands, pg_type) = self.unify(operands, &context)?;
        let operands = operands.into_iter().map(|operand| operand.scalar).collect();
        let kind = match name {
            "coalesce" => ScalarKind::Coalesce(operands),
            "greatest" => ScalarKind::Greatest(operands),
            _ => ScalarKind::Least(operands),
        };
        Ok(Operand::new(kind, pg_type, start))
    }

    /// Binds `nullif(left, right)`.
    pub(super) fn bind_null_if(
        &mut self,
        left: &Expr,
        right: &Expr,
        start: Location,
    ) -> Bound<Operand> {
        let (left, mut right) = (self.bind(left)?, self.bind(right)?);
        let resolved = resolve_operator("=", Some(left.pg_type()), right.pg_type());
        let (_, call) = resolved.at(start)?;
        // The result has the type that the operator takes: numeric for `nullif(1, 2.5)`.
        let pg_type = call.arguments.first().copied().unwrap_or(left.pg_type());
        let mut left = self.cast(left, pg_type, CastContext::Implicit)?;
        let pg_type = left.pg_type();
        if compared_type(&call).is_some_and(|compared| compared.oid == pg_type.oid) {
            let right = self.cast(right, PgType::of(pg_type.oid), CastContext::Implicit)?;
            let kind = ScalarKind::NullIf(Box::new(left.scalar), Box::new(right.scalar));
            return Ok(Operand::new(kind, pg_type, start));
        }
        let shared = SharedOperands::take([&mut left, &mut right]);
        let copy = self.copy(&left);
        let equal = self.operate("=", copy, right)?.scalar;
        let null = self.cast(Operand::null(start), pg_type, CastContext::Implicit)?.scalar;
        let kind = ScalarKind::Case(vec![(equal, null)], Some(Box::new(left.scalar)));
        Ok(Operand::new(shared.pass_to(Scalar { kind, pg_type }).kind, pg_type, start))
    }

    /// Binds parts of a construct that computes only some of them, and refuses functions that return rows there.
    pub(super) fn without_sets<T>(
        &mut self,
        construct: &str,
        bind: impl FnOnce(&mut Self) -> Bound<T>,
    ) -> Bound<T> {
        let outer = self.level_mut().last_set.take();
        let bound = bind(self)?;
        if let Some(start) = self.level().last_set {
            let message = format_args!("set-returning functions are not allowed in {construct}");
            let error = Error::of("0A000", message).with_hint(MOVE_TO_FROM);
            return Err(BindError::new(start, error));
        }
        self.level_mut().last_set = outer;
        Ok(bound)
    }
}
