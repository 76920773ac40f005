//! AND and OR over many operands, in forms that DataFusion plans in about linear time.
//!
//! Its rules visit the whole left operand at each operator, so a chain costs the square of its length, and a balanced tree
//! does not. All forms keep the order of the operands, in which they guard each other.

use std::collections::{BTreeSet, HashMap, HashSet};

use datafusion::{
    common::tree_node::Transformed,
    error::Result,
    logical_expr::{
        Expr, LogicalPlan, Operator,
        utils::{split_binary, split_binary_owned, split_conjunction_owned},
    },
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule},
};

/// Number of operands up to which they form a chain.
const CHAIN_OPERANDS_MAX: usize = 8;
/// Number of conditions up to which the optimizer sees each condition of a filter.
const SEPARATE_CONDITIONS_MAX: usize = 32;
/// Conditions of a longer filter that stay separate, among those with the same columns and operator.
const SIMILAR_CONDITIONS_MAX: usize = 4;
/// Operands of AND and OR in one condition up to which the optimizer sees them. It recurses once for each.
const VISIBLE_OPERANDS_MAX: usize = 4096;

/// Joins operands by AND; `None` if there are none.
pub(super) fn conjunction(operands: Vec<Expr>) -> Option<Expr> {
    balanced(operands, Expr::and)
}

/// Joins operands by OR; `None` if there are none.
pub(super) fn disjunction(operands: Vec<Expr>) -> Option<Expr> {
    balanced(operands, Expr::or)
}

fn balanced(mut operands: Vec<Expr>, connect: fn(Expr, Expr) -> Expr) -> Option<Expr> {
    if operands.len() <= CHAIN_OPERANDS_MAX {
        return operands.into_iter().reduce(connect);
    }
    let right = operands.split_off(operands.len() / 2);
    Some(connect(balanced(operands, connect)?, balanced(right, connect)?))
}

/// Joins the conditions of a filter or join, for which NULL means false.
///
/// The optimizer takes such a conjunction apart and makes a chain of it. So repetitive conditions are bundled as
/// `(a AND b AND …) IS TRUE`. The others stay separate, since they may exclude chunks or be the keys of a join.
pub(super) fn filter_predicate(conditions: Vec<Expr>) -> Option<Expr> {
    let hide_huge =
        |one: Expr| if count_operands(&one) > VISIBLE_OPERANDS_MAX { one.is_true() } else { one };
    let conditions: Vec<Expr> = conditions.into_iter().map(hide_huge).collect();
    if conditions.iter().map(count_conjuncts).sum::<usize>() <= SEPARATE_CONDITIONS_MAX {
        return conditions.into_iter().reduce(Expr::and);
    }
    let mut similar = HashMap::new();
    let mut separate = Vec::new();
    let mut bundle = Vec::new();
    for condition in conditions.into_iter().flat_map(split_conjunction_owned) {
        let columns: BTreeSet<_> = condition.column_refs().into_iter().cloned().collect();
        let operator =
            if let Expr::BinaryExpr(binary) = &condition { Some(binary.op) } else { None };
        let count: &mut usize = similar.entry((columns, operator)).or_default();
        *count += count_conjuncts(&condition);
        if *count > SIMILAR_CONDITIONS_MAX {
            bundle.push(condition);
        } else {
            separate.extend(conjunction(std::mem::take(&mut bundle)).map(Expr::is_true));
            separate.push(condition);
        }
    }
    separate.extend(conjunction(bundle).map(Expr::is_true));
    conjunction(separate)
}

/// Counts the conditions into which the optimizer splits one. It turns `NOT (a OR b)` into `NOT a AND NOT b`.
fn count_conjuncts(condition: &Expr) -> usize {
    match condition {
        Expr::BinaryExpr(both) if both.op == Operator::And => {
            count_conjuncts(&both.left) + count_conjuncts(&both.right)
        }
        Expr::Not(negated) => split_binary(negated, Operator::Or).len(),
        _ => 1,
    }
}

fn count_operands(condition: &Expr) -> usize {
    match condition {
        Expr::BinaryExpr(both) if both.op.is_logic_operator() => {
            count_operands(&both.left) + count_operands(&both.right)
        }
        Expr::Not(negated) => count_operands(negated),
        _ => 1,
    }
}

/// Balances long conditions again after the push-down of filters, which makes chains of them.
#[derive(Debug)]
pub(super) struct BalanceConditions;

impl OptimizerRule for BalanceConditions {
    fn name(&self) -> &str {
        "balance_conditions"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(
        &self,
        mut plan: LogicalPlan,
        _config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let conditions = match &mut plan {
            LogicalPlan::Filter(filter) => std::slice::from_mut(&mut filter.predicate),
            LogicalPlan::Join(join) => join.filter.as_mut_slice(),
            LogicalPlan::TableScan(scan) => scan.filters.as_mut_slice(),
            _ => return Ok(Transformed::no(plan)),
        };
        if conditions.iter().all(|one| count_operands(one) <= CHAIN_OPERANDS_MAX) {
            return Ok(Transformed::no(plan));
        }
        for condition in conditions {
            *condition = rebalance(std::mem::take(condition));
        }
        // Each pass gives a scan the chain once more.
        if let LogicalPlan::TableScan(scan) = &mut plan {
            let mut seen = HashSet::new();
            scan.filters.retain(|condition| seen.insert(condition.clone()));
        }
        Ok(Transformed::yes(plan))
    }
}

fn rebalance(condition: Expr) -> Expr {
    let operator = match &condition {
        Expr::BinaryExpr(both) if both.op.is_logic_operator() => both.op,
        _ => return condition,
    };
    let operands = split_binary_owned(condition, operator).into_iter().map(rebalance).collect();
    let connect = if operator == Operator::And { conjunction } else { disjunction };
    connect(operands).expect("an operator has operands")
}
