//! Expressions: names, literals, operators, calls and subqueries.

mod aggregate;
mod array;
mod call;
mod cast;
mod comparison;
mod composite;
mod condition;
pub(super) mod domains;
pub(super) mod enums;
pub(super) mod lineage;
mod literal;
pub(super) mod lookup_forms;
mod operator;
mod reference;
pub(super) mod row_address;
mod row_types;
pub(super) mod shared_operands;
mod subquery;
mod syntax_function;
mod toolkit;
mod trigram_operator;
pub(super) mod variables;
mod window;

pub(super) use call::{CallSyntax, CallValue, NamedCall, SetValue, call_syntax, check_plain};
pub(super) use cast::title;
pub(super) use comparison::is_ordered;
pub(super) use literal::text_of;
pub(super) use operator::{logic, operator_name};
use sqlparser::ast::{CastKind, Expr, InTarget, UnaryOperator};

use self::array::row;
use super::{
    Binder,
    names::{name_parts, syntax_error},
    operand::{Bound, Operand},
    tree::ScalarKind,
};
use crate::Error;

impl Binder<'_> {
    /// Binds an expression.
    pub(super) fn bind(&mut self, expr: &Expr) -> Bound<Operand> {
        let bound = self.nested(|binder| match expr {
            Expr::Nested(inner) => binder.bind(inner),
            Expr::Identifier(name) => binder.bind_name(std::slice::from_ref(name)),
            Expr::CompoundIdentifier(names) => binder.bind_name(names),
            Expr::CompoundFieldAccess { root, access_chain } => {
                binder.bind_access(root, access_chain)
            }
            Expr::Value(value) => binder.bind_literal(value),
            Expr::TypedString(literal) => binder.bind_typed_literal(literal),
            Expr::Interval(interval) => binder.bind_interval(interval),
            Expr::BinaryOp { left, op, right } => binder.bind_binary(left, op, right),
            Expr::UnaryOp { op: UnaryOperator::Not, expr } => binder.bind_not(expr),
            Expr::UnaryOp { op, expr } => binder.bind_prefix(*op, expr),
            Expr::Function(function) => binder.bind_function(function),
            Expr::Cast {
                kind: kind @ (CastKind::Cast | CastKind::DoubleColon),
                expr,
                data_type,
                format: None,
            } => binder.bind_cast(kind, expr, data_type),
            Expr::Array(array) => binder.bind_array(array, None),
            Expr::Tuple(fields) => Ok(row(binder.bind_list(fields)?)),
            Expr::QualifiedWildcard(table, _) => binder.bind_whole_row(table),
            Expr::Collate { expr, collation } => {
                let operand = binder.bind(expr)?;
                binder.check_collation(&operand, &name_parts(collation)?)?;
                Ok(operand)
            }
            _ => binder.bind_condition(expr),
        });
        let bound = bound?;
        self.warn_of_shifted_operands(&bound.scalar);
        if self.notes.is_some() {
            self.note_expression(expr, &bound.scalar);
        }
        Ok(bound)
    }

    /// Binds the expressions that are true or false by their form, and CASE.
    fn bind_condition(&mut self, expr: &Expr) -> Bound<Operand> {
        match expr {
            Expr::IsNull(inner) => self.bind_null_test(inner, ScalarKind::IsNull),
            Expr::IsNotNull(inner) => self.bind_null_test(inner, ScalarKind::IsNotNull),
            Expr::IsTrue(inner) => self.bind_truth_test(inner, Some(true), false),
            Expr::IsNotTrue(inner) => self.bind_truth_test(inner, Some(true), true),
            Expr::IsFalse(inner) => self.bind_truth_test(inner, Some(false), false),
            Expr::IsNotFalse(inner) => self.bind_truth_test(inner, Some(false), true),
            Expr::IsUnknown(inner) => self.bind_truth_test(inner, None, false),
            Expr::IsNotUnknown(inner) => self.bind_truth_test(inner, None, true),
            Expr::IsDistinctFrom(left, right) => self.bind_distinct_test(left, right, false),
            Expr::IsNotDistinctFrom(left, right) => self.bind_distinct_test(left, right, true),
            Expr::In { expr, target: InTarget::List(list), negated, global: false } => {
                self.bind_in_list(expr, list, *negated)
            }
            Expr::Between { expr, negated, low, high } => {
                self.bind_between(expr, low, high, *negated)
            }
            Expr::Case { case_token, end_token: _, operand, conditions, else_result } => {
                let start = case_token.0.span.start;
                let otherwise = else_result.as_deref();
                match operand {
                    Some(value) => self.bind_switch(value, conditions, otherwise, start),
                    None => self.bind_case(conditions, otherwise, start),
                }
            }
            Expr::In { expr, target: InTarget::Subquery(subquery), negated, global: false } => {
                self.bind_in_subquery(expr, subquery, *negated)
            }
            Expr::Exists { subquery, negated } => self.bind_exists(subquery, *negated),
            Expr::Subquery(query) => self.bind_scalar_subquery(query),
            Expr::AnyOp { left, compare_op, right, is_some: _ } => {
                self.bind_any(left, compare_op, right, false)
            }
            Expr::AllOp { left, compare_op, right } => self.bind_any(left, compare_op, right, true),
            _ => self.bind_syntax_function(expr),
        }
    }
}

/// Returns the error for an expression that PostgreSQL does not know, or that is not supported yet.
fn refused(expr: &Expr) -> super::operand::BindError {
    match expr {
        Expr::IsJson { .. }
        | Expr::JsonAccess { .. }
        | Expr::RLike { .. }
        | Expr::In { .. }
        | Expr::Convert { .. }
        | Expr::Cast { .. }
        | Expr::Struct { .. }
        | Expr::Dictionary(_)
        | Expr::Map(_)
        | Expr::MatchAgainst { .. }
        | Expr::Wildcard(_)
        | Expr::OuterJoin(_)
        | Expr::Prior(_)
        | Expr::Lambda(_)
        | Expr::MemberOf(_)
        | Expr::GroupingSets(_)
        | Expr::Cube(_)
        | Expr::Rollup(_) => syntax_error(expr),
        _ => Error::unsupported(format_args!("the expression {expr}")).into(),
    }
}
