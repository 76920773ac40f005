//! Flat forms of nested expressions. DataFusion's work on an expression grows with the square of its depth, or faster.

use datafusion::{
    common::tree_node::{TreeNode as _, TreeNodeRecursion},
    functions::expr_fn::coalesce,
    logical_expr::{Expr, expr::Case},
};

/// Levels from which no rule gains by understanding a cast.
const DEEP_LEVELS: usize = 6;

/// Returns a COALESCE that has the values of those within it.
pub(super) fn flat_coalesce(values: Vec<Expr>) -> Expr {
    let mut flat = Vec::with_capacity(values.len());
    for value in values {
        match value {
            Expr::ScalarFunction(mut inner) if inner.name() == "coalesce" => {
                flat.append(&mut inner.args)
            }
            other => flat.push(other),
        }
    }
    coalesce(flat)
}

/// Returns a CASE that has the branches of the one in its ELSE.
pub(super) fn flat_case(mut case: Case) -> Expr {
    if case.expr.is_none()
        && let Some(Expr::Case(inner @ Case { expr: None, .. })) = case.else_expr.as_deref_mut()
    {
        case.when_then_expr.append(&mut inner.when_then_expr);
        case.else_expr = inner.else_expr.take();
    }
    Expr::Case(case)
}

/// Returns true if a cast of this value should call a kernel, which can be fused with the calls around it.
pub(super) fn is_deep(value: &Expr) -> bool {
    has_levels(value, DEEP_LEVELS)
}

fn has_levels(expr: &Expr, levels: usize) -> bool {
    let search = |operand: &Expr| match has_levels(operand, levels - 1) {
        true => Ok(TreeNodeRecursion::Stop),
        false => Ok(TreeNodeRecursion::Continue),
    };
    levels == 0 || matches!(expr.apply_children(search), Ok(TreeNodeRecursion::Stop))
}
