//! Describes joins.

use std::sync::Arc;

use datafusion::{
    common::{JoinSide, JoinType},
    physical_plan::{
        ExecutionPlan,
        joins::utils::{ColumnIndex, build_join_schema},
    },
};
use hypertide_distributed::AsofJoinExec;
use hypertide_planner::rules::JoinParts;
use hypertide_sql::pg_types::text_output::TextStyle;

use super::{
    plan_node::PlanNode,
    plan_reader::{DescribedStep, project},
    sql_text::{InputColumns, SqlText},
};

/// Describes a join of inputs with these columns; `None` for another operator.
pub(super) fn describe_join(
    plan: &Arc<dyn ExecutionPlan>,
    sides: &[Vec<SqlText>],
    style: TextStyle,
) -> Option<DescribedStep> {
    let [left, right] = sides else { return None };
    if let Some(AsofJoinExec { condition, .. }) = plan.downcast_ref() {
        let compare =
            |[a, b]: [usize; 2], operator| Some(left.get(a)?.binary(operator, right.get(b)?));
        let keys = condition.keys.iter().filter_map(|key| compare(*key, "="));
        let all = keys.chain(compare(condition.time, condition.direction.operator()));
        return Some((
            PlanNode::new("Asof Join")
                .with_text("Join Cond", all.reduce(|all, next| all.binary("AND", &next))),
            sides.concat(),
        ));
    }
    let join = JoinParts::of(plan)?;
    let pick = |indices: &[ColumnIndex]| -> Option<Vec<SqlText>> {
        let column = |column: &ColumnIndex| match column.side {
            JoinSide::Left => left.get(column.index).cloned(),
            JoinSide::Right => right.get(column.index).cloned(),
            JoinSide::None => Some(SqlText::operand("(has partner)")),
        };
        indices.iter().map(column).collect()
    };
    let print = |columns: &[SqlText], expr| InputColumns { columns, style }.print(expr);
    let keys = join.keys.iter().map(|(a, b)| print(left, a).binary("=", &print(right, b)));
    let filter = match join.filter {
        Some(filter) => Some(print(&pick(filter.column_indices())?, filter.expression())),
        None => None,
    };
    let node = PlanNode::new(join.method)
        .with_text("Join Type", Some(name_kind(join.kind)))
        .with_text("Join Cond", keys.reduce(|all, next| all.binary("AND", &next)))
        .with_text("Join Filter", filter);
    let inputs = plan.children();
    let (_, output) =
        build_join_schema(&inputs.first()?.schema(), &inputs.last()?.schema(), &join.kind);
    Some((node, project(pick(&output)?, join.projection)))
}

fn name_kind(kind: JoinType) -> &'static str {
    match kind {
        JoinType::Inner => "Inner",
        JoinType::Left => "Left",
        JoinType::Right => "Right",
        JoinType::Full => "Full",
        JoinType::LeftSemi => "Semi",
        JoinType::RightSemi => "Right Semi",
        JoinType::LeftAnti => "Anti",
        JoinType::RightAnti => "Right Anti",
        JoinType::LeftMark => "Mark",
        JoinType::RightMark => "Right Mark",
    }
}
