//! Long statements have shallow plans, since the optimizers take time in the product of size and depth.

use datafusion::{
    common::tree_node::{TreeNode as _, TreeNodeRecursion},
    logical_expr::{Expr, LogicalPlan},
};

use super::{Database, Strictness, optimize};
use crate::interrupt::InterruptFlag;

const TABLE: &str = "(VALUES (1, 'a'), (2, NULL)) t (i, s)";

/// Repeats a text 200 times, with a number in place of `#`.
fn repeated(part: &str, separator: &str) -> String {
    (0..200).map(|n| part.replace('#', &n.to_string())).collect::<Vec<_>>().join(separator)
}

fn expression_depth(expr: &Expr) -> usize {
    let mut below = 0;
    expr.apply_children(|operand| {
        below = expression_depth(operand).max(below);
        Ok(TreeNodeRecursion::Continue)
    })
    .unwrap();
    below + 1
}

fn plan_depth(plan: &LogicalPlan) -> usize {
    let inputs = plan.inputs().into_iter().map(plan_depth);
    1 + inputs.chain(plan.expressions().iter().map(expression_depth)).fold(0, usize::max)
}

#[test]
fn long_chains_and_lists_have_shallow_plans() {
    let database = Database::new();
    let filter = |condition: String| format!("SELECT i FROM {TABLE} WHERE {condition}");
    for sql in [
        filter(format!("(i, s) IN ({})", repeated("(#, '#')", ", "))),
        filter(format!("(i, s) NOT IN ({})", repeated("(#, '#')", ", "))),
        filter(format!("7 IN ({})", repeated("i + #", ", "))),
        filter(repeated("s = '#' AND i > #", " OR ")),
        filter(repeated("i + # <> 5", " AND ")),
        format!("SELECT {}, {} FROM {TABLE}", repeated("i * #", " + "), repeated("s", " || ")),
        format!("SELECT i{} FROM {TABLE}", "::bigint::int".repeat(40)),
        repeated("SELECT #", " UNION "),
        repeated("SELECT #", " EXCEPT "),
    ] {
        let depth = plan_depth(&database.plan(&sql, Strictness::Eager).unwrap().0);
        assert!(depth < 30, "{depth} levels: {sql:.100}");
    }
}

#[test]
fn binder_and_optimizer_stop_when_interrupted() {
    let database = Database::new();
    let flag = InterruptFlag::default();
    let (plan, _) = flag.watch(|| database.plan("SELECT 1", Strictness::Eager)).unwrap();
    flag.raise();
    let binding = flag.watch(|| database.plan("SELECT missing", Strictness::Eager));
    assert_eq!(binding.unwrap_err().state.0, "57014");
    assert_eq!(flag.watch(|| optimize(plan, Default::default())).unwrap_err().state.0, "57014");
    database.plan("SELECT 1", Strictness::Eager).expect("the next statement is not affected");
}
