//! Guards of subqueries: the conditions under which CASE, AND, OR and COALESCE evaluate them.
//!
//! A subquery is a join, which runs before the expression around it. It must not fail for a row that the expression excludes.

use datafusion::logical_expr::Expr;

use crate::{
    Error,
    binder::tree::{Comparison, Scalar, ScalarKind, Subquery, evaluation::ON_DEMAND},
    lower::scalar::Scope,
};

/// A subquery in an expression, and what must hold for the operands before it so that PostgreSQL evaluates it.
pub(super) struct SubqueryUse<'s> {
    pub(super) subquery: &'s Subquery,
    pub(super) is_on_demand: bool,
    guards: Vec<Guard<'s>>,
}

/// Condition on an operand of CASE, AND, OR or COALESCE.
#[derive(Clone, Copy)]
enum Guard<'s> {
    True(&'s Scalar),
    NotTrue(&'s Scalar),
    NotFalse(&'s Scalar),
    Null(&'s Scalar),
    /// The value of a CASE equals that of a branch, or does not.
    Branch {
        value: &'s Scalar,
        compared: &'s Scalar,
        is_taken: bool,
    },
}

impl Guard<'_> {
    fn plan(self, scope: &Scope<'_>) -> Result<Expr, Error> {
        Ok(match self {
            Self::True(operand) => scope.expression(operand)?.is_true(),
            Self::NotTrue(operand) => scope.expression(operand)?.is_not_true(),
            Self::NotFalse(operand) => scope.expression(operand)?.is_not_false(),
            Self::Null(operand) => scope.expression(operand)?.is_null(),
            Self::Branch { value, compared, is_taken } => {
                let equal = scope.lowering.compare(
                    scope.rows,
                    Comparison::Equal,
                    scope.typed(value)?,
                    scope.typed(compared)?,
                )?;
                if is_taken { equal.is_true() } else { equal.is_not_true() }
            }
        })
    }
}

impl<'s> SubqueryUse<'s> {
    /// Returns the subqueries of expressions that are not inside of another one, or of its condition.
    pub(super) fn find_all(scalars: &[&'s Scalar]) -> Vec<Self> {
        let mut found = Vec::new();
        scalars.iter().for_each(|scalar| Self::collect(scalar, &mut Vec::new(), &mut found));
        found
    }

    /// Plans the conditions under which the subquery runs. None of them is ever NULL.
    pub(super) fn plan_guards(&self, scope: &Scope<'_>) -> Result<Vec<Expr>, Error> {
        self.guards.iter().map(|guard| guard.plan(scope)).collect()
    }

    fn collect(scalar: &'s Scalar, guards: &mut Vec<Guard<'s>>, found: &mut Vec<Self>) {
        let before = guards.len();
        match &scalar.kind {
            ScalarKind::Subquery(subquery) => {
                found.push(Self { subquery, is_on_demand: false, guards: guards.clone() });
            }
            ScalarKind::Call(function, subqueries) if function.oid == ON_DEMAND.oid => {
                let known = found.len();
                subqueries.iter().for_each(|subquery| Self::collect(subquery, guards, found));
                found.iter_mut().skip(known).for_each(|used| used.is_on_demand = true);
            }
            ScalarKind::Case(branches, otherwise) => {
                for (condition, result) in branches {
                    Self::collect(condition, guards, found);
                    guards.push(Guard::True(condition));
                    Self::collect(result, guards, found);
                    guards.pop();
                    guards.push(Guard::NotTrue(condition));
                }
                otherwise.iter().for_each(|result| Self::collect(result, guards, found));
            }
            ScalarKind::Switch { value, branches, otherwise } => {
                Self::collect(value, guards, found);
                for (compared, result) in branches {
                    Self::collect(compared, guards, found);
                    guards.push(Guard::Branch { value, compared, is_taken: true });
                    Self::collect(result, guards, found);
                    guards.pop();
                    guards.push(Guard::Branch { value, compared, is_taken: false });
                }
                otherwise.iter().for_each(|result| Self::collect(result, guards, found));
            }
            ScalarKind::And(operands)
            | ScalarKind::Or(operands)
            | ScalarKind::Coalesce(operands) => {
                for operand in operands {
                    Self::collect(operand, guards, found);
                    guards.push(match &scalar.kind {
                        ScalarKind::And(_) => Guard::NotFalse(operand),
                        ScalarKind::Or(_) => Guard::NotTrue(operand),
                        _ => Guard::Null(operand),
                    });
                }
            }
            _ => scalar.each_operand(&mut |operand| Self::collect(operand, guards, found)),
        }
        guards.truncate(before);
    }
}
