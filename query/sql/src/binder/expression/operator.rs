//! Operators: overload resolution, logic, and the operators that are functions.

use hypertide_proto::schema::SummaryType;
use sqlparser::ast::{BinaryOperator, Expr, UnaryOperator, Value};

use super::{cast::title, comparison::compared_type, trigram_operator::TrigramOperator};
use crate::{
    Error,
    binder::{
        Binder,
        names::{syntax_error, without_brackets},
        operand::{BindError, Bound, Operand, PointTo as _, first_start},
        tree::{Comparison, ProcedureRef, Scalar, ScalarKind},
    },
    pg_types::{
        catalog::{CastContext, ResolvedCall, resolve_operator},
        pg_type::PgType,
    },
};

impl Binder<'_> {
    /// Binds an operator with two operands.
    pub(super) fn bind_binary(
        &mut self,
        left: &Expr,
        op: &BinaryOperator,
        right: &Expr,
    ) -> Bound<Operand> {
        match op {
            BinaryOperator::And | BinaryOperator::Or => return self.bind_logic(left, op, right),
            BinaryOperator::Overlaps => return self.bind_overlaps(left, right),
            _ => {}
        }
        let name = operator_name(op)?;
        let chained = matches!(left, Expr::BinaryOp { op, .. } if is_comparison(op));
        let left = self.bind(left)?;
        if left.field_starts.is_some()
            && let Expr::Subquery(query) = without_brackets(right)
        {
            return self.compare_with_row(&name, left, query);
        }
        if name == "->"
            && SummaryType::of_oid(left.pg_type().oid).is_some()
            && let Expr::Function(accessor) = without_brackets(right)
        {
            return self.bind_accessor(left, accessor);
        }
        let right = self.bind(right)?;
        if chained && is_comparison(op) {
            return Err(syntax_error(&name)).at_operator(&name, right.start);
        }
        self.operate(&name, left, right)
    }

    /// Binds AND or OR. A chain of conditions is bound without recursion.
    fn bind_logic(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Bound<Operand> {
        let mut operands = vec![right];
        let mut rest = left;
        while let Expr::BinaryOp { left, op: inner, right } = rest
            && inner == op
        {
            operands.push(right);
            rest = left;
        }
        operands.push(rest);
        let name = if *op == BinaryOperator::And { "AND" } else { "OR" };
        let mut bound = Vec::with_capacity(operands.len());
        for operand in operands.into_iter().rev() {
            let operand = self.bind(operand)?;
            bound.push(self.clause_argument(operand, PgType::BOOL, name)?);
        }
        Ok(logic(bound, *op == BinaryOperator::And))
    }

    /// Binds `NOT expr`.
    pub(super) fn bind_not(&mut self, expr: &Expr) -> Bound<Operand> {
        let operand = self.bind(expr)?;
        let operand = self.clause_argument(operand, PgType::BOOL, "NOT")?;
        Ok(negate(operand))
    }

    /// Binds an operator before its only operand.
    pub(super) fn bind_prefix(&mut self, op: UnaryOperator, expr: &Expr) -> Bound<Operand> {
        // The signs belong to a literal, whose value decides its type.
        let mut negated = without_brackets(expr);
        let mut sign = "-";
        while let Expr::UnaryOp { op: UnaryOperator::Minus, expr } = negated {
            negated = without_brackets(expr);
            sign = if sign.is_empty() { "-" } else { "" };
        }
        if let (UnaryOperator::Minus, Expr::Value(literal)) = (op, negated)
            && let Value::Number(digits, false) = &literal.value
        {
            return self.bind_number(&format!("{sign}{digits}"), literal.span.start);
        }
        let name = match op {
            UnaryOperator::BangNot | UnaryOperator::PGPostfixFactorial => {
                return Err(syntax_error("!"));
            }
            _ => op.to_string(),
        };
        let operand = self.bind(expr)?;
        let start = operand.start;
        let resolved = resolve_operator(&name, None, operand.pg_type());
        let (_, call) = resolved.at_operator(&name, start)?;
        self.call_operator(&call, vec![operand])
    }

    /// Applies an operator to two operands.
    pub(in crate::binder) fn operate(
        &mut self,
        name: &str,
        left: Operand,
        right: Operand,
    ) -> Bound<Operand> {
        self.operate_as(name, name, left, right)
    }

    /// Applies an operator for which the statement has another word, such as LIKE.
    pub(super) fn operate_as(
        &mut self,
        name: &str,
        word: &str,
        left: Operand,
        right: Operand,
    ) -> Bound<Operand> {
        if left.field_starts.is_some() && right.field_starts.is_some() {
            return self.compare_rows(name, left, right);
        }
        let start = right.start;
        let resolved = resolve_operator(name, Some(left.pg_type()), right.pg_type());
        if resolved.is_err()
            && let Some(operator) = TrigramOperator::find(name)
            && operator.takes([left.pg_type(), right.pg_type()])
            && let Some(setting) = self.schema.function("current_setting", &[PgType::TEXT])
        {
            return self.apply_trigram_operator(operator, vec![left, right], setting);
        }
        let (_, call) = resolved.at_operator(word, start)?;
        if let (Some(comparison), Some(compared)) = (comparison(name), compared_type(&call)) {
            let operands = first_start([&left, &right]);
            let (left, right) = self.cast_compared(&call, compared, left, right)?;
            self.warn_of_compared_address(name, [&left, &right]);
            let kind = ScalarKind::Compare(comparison, left.into(), right.into());
            return Ok(Operand::boolean(kind, operands));
        }
        self.call_operator(&call, vec![left, right])
    }

    /// Converts the operands of a comparison to the type in which their values are compared.
    pub(super) fn cast_compared(
        &mut self,
        call: &ResolvedCall,
        compared: PgType,
        left: Operand,
        right: Operand,
    ) -> Bound<(Scalar, Scalar)> {
        let mut cast = |operand: Operand, at: usize| -> Bound<Scalar> {
            if compared.is_composite() && operand.pg_type() == PgType::RECORD {
                return Ok(self.convert_compared_row(operand, compared)?.scalar);
            }
            let argument = call.arguments.get(at).copied().unwrap_or(compared);
            let operand = self.cast(operand, argument, CastContext::Implicit)?;
            Ok(self.cast(operand, compared, CastContext::Implicit)?.scalar)
        };
        Ok((cast(left, 0)?, cast(right, 1)?))
    }

    /// Calls the function of an operator.
    fn call_operator(&mut self, call: &ResolvedCall, operands: Vec<Operand>) -> Bound<Operand> {
        let start = first_start(&operands);
        let operands = operands.into_iter().zip(&call.arguments).map(|(operand, argument)| {
            Ok(self.cast(operand, *argument, CastContext::Implicit)?.scalar)
        });
        let operands = operands.collect::<Bound<_>>()?;
        let operands = self.label_arguments(call.procedure, operands)?;
        let kind = ScalarKind::Call(ProcedureRef(call.procedure), operands);
        Ok(Operand::new(kind, call.result, start))
    }

    /// Binds `(start, end) OVERLAPS (start, end)`.
    fn bind_overlaps(&mut self, left: &Expr, right: &Expr) -> Bound<Operand> {
        let mut arguments = Vec::with_capacity(4);
        for (side, expr) in [("left", left), ("right", right)] {
            let operand = self.bind(expr)?;
            let start = operand.start;
            let fields = operand.into_fields();
            if fields.len() != 2 {
                let message =
                    format!("wrong number of parameters on {side} side of OVERLAPS expression");
                return Err(BindError::new(start, Error::of("42601", message)));
            }
            arguments.extend(fields);
        }
        let start = first_start(&arguments);
        self.call_named("overlaps", arguments, start)
    }

    /// Compares two row constructors field by field.
    fn compare_rows(&mut self, name: &str, left: Operand, right: Operand) -> Bound<Operand> {
        let start = right.start;
        let (left, right) = (left.into_fields(), right.into_fields());
        let refused = |state, message: String| {
            Err::<Operand, _>(Error::of(state, message)).at_operator(name, start)
        };
        if left.len() != right.len() {
            return refused("42601", "unequal number of entries in row expressions".to_owned());
        }
        if left.is_empty() {
            return refused("0A000", "cannot compare rows of zero length".to_owned());
        }
        let pairs: Vec<_> = left.into_iter().zip(right).collect();
        if let "=" | "<>" = name {
            let fields =
                pairs.into_iter().map(|(left, right)| self.compare_fields(name, left, right));
            return Ok(logic(fields.collect::<Bound<_>>()?, name == "="));
        }
        if comparison(name).is_none() {
            if let Some((left, right)) = pairs.into_iter().next() {
                self.compare_fields(name, left, right)?;
            }
            let message =
                format!("could not determine interpretation of row comparison operator {name}");
            let hint = "Row comparison operators must be associated with btree operator families.";
            return Err(Error::of("0A000", message).with_hint(hint)).at_operator(name, start);
        }
        self.order_rows(name, pairs)
    }

    pub(super) fn compare_fields(
        &mut self,
        name: &str,
        left: Operand,
        right: Operand,
    ) -> Bound<Operand> {
        let start = right.start;
        let compared = self.operate(name, left, right)?;
        if compared.pg_type() == PgType::BOOL {
            return Ok(compared);
        }
        let yields = title(compared.pg_type());
        let message =
            format_args!("row comparison operator must yield type boolean, not type {yields}");
        Err(Error::of("42804", message)).at_operator(name, start)
    }

    /// Compares rows by their first different fields: `(a, b) < (c, d)` is `a < c OR a = c AND b < d`.
    fn order_rows(&mut self, name: &str, pairs: Vec<(Operand, Operand)>) -> Bound<Operand> {
        // Only the last fields may be equal.
        let strict = name.trim_end_matches('=');
        let mut ordered: Option<Operand> = None;
        for (left, right) in pairs.into_iter().rev() {
            ordered = Some(match ordered {
                None => self.compare_fields(name, left, right)?,
                Some(rest) => self.order_fields(strict, left, right, rest)?,
            });
        }
        ordered.ok_or_else(|| Error::unsupported("a comparison of empty rows").into())
    }
}

/// Joins conditions by AND or OR.
pub(in crate::binder) fn logic(operands: Vec<Operand>, all: bool) -> Operand {
    let start = first_start(&operands);
    let mut conditions = Vec::with_capacity(operands.len());
    for operand in operands {
        match (operand.scalar.kind, all) {
            (ScalarKind::And(inner), true) | (ScalarKind::Or(inner), false) => {
                conditions.extend(inner);
            }
            (kind, _) => conditions.push(Scalar { kind, pg_type: PgType::BOOL }),
        }
    }
    let kind = match (conditions.len(), all) {
        (1, _) => conditions.remove(0).kind,
        (_, true) => ScalarKind::And(conditions),
        (_, false) => ScalarKind::Or(conditions),
    };
    Operand::boolean(kind, start)
}

/// Negates a condition.
pub(in crate::binder) fn negate(operand: Operand) -> Operand {
    Operand::boolean(ScalarKind::Not(Box::new(operand.scalar)), operand.start)
}

/// Negates a condition if `negated`.
pub(in crate::binder) fn negate_if(negated: bool, operand: Operand) -> Operand {
    if negated { negate(operand) } else { operand }
}

/// Returns the comparison for an operator.
pub(super) fn comparison(name: &str) -> Option<Comparison> {
    Some(match name {
        "=" => Comparison::Equal,
        "<>" => Comparison::NotEqual,
        "<" => Comparison::Less,
        "<=" => Comparison::LessOrEqual,
        ">" => Comparison::Greater,
        ">=" => Comparison::GreaterOrEqual,
        _ => return None,
    })
}

/// Returns true for operators that do not associate: `a < b < c` is a syntax error.
const fn is_comparison(op: &BinaryOperator) -> bool {
    matches!(
        op,
        BinaryOperator::Eq
            | BinaryOperator::NotEq
            | BinaryOperator::Lt
            | BinaryOperator::LtEq
            | BinaryOperator::Gt
            | BinaryOperator::GtEq
    )
}

/// Returns the name of an operator in `pg_operator`.
pub(in crate::binder) fn operator_name(op: &BinaryOperator) -> Bound<String> {
    match op {
        BinaryOperator::PGCustomBinaryOperator(parts) => match parts.as_slice() {
            [name] => Ok(name.clone()),
            [_, name] if TrigramOperator::find(name).is_some() => Ok(name.clone()),
            [schema, name] if schema.eq_ignore_ascii_case("pg_catalog") => Ok(name.clone()),
            _ => {
                let message = format!("operator does not exist: {}", parts.join("."));
                Err(Error::of("42883", message).into())
            }
        },
        BinaryOperator::Xor
        | BinaryOperator::MyIntegerDivide
        | BinaryOperator::Match
        | BinaryOperator::Regexp
        | BinaryOperator::Glob
        | BinaryOperator::Assignment => Err(syntax_error(op)),
        _ => Ok(op.to_string()),
    }
}
