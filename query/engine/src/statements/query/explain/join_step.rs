//! Describes joins.

use std::sync::Arc;

use datafusion::{
    common::{JoinSide, JoinType},
    physical_plan::{
        ExecutionPlan,
        joins::{
            CrossJoinExec, NestedLoopJoinExec, SortMergeJoinExec,
            utils::{ColumnIndex, JoinFilter, JoinOnRef, build_join_schema},
        },
    },
};
use hypertide_planner::rules::find_hash_join;
use hypertide_sql::pg_types::text_output::TextStyle;

use super::{
    plan_node::PlanNode,
    plan_reader::{DescribedStep, project},
    sql_text::{InputColumns, SqlText},
};

/// The parts that all join operators have.
struct JoinParts<'a> {
    method: &'static str,
    kind: JoinType,
    keys: JoinOnRef<'a>,
    filter: Option<&'a JoinFilter>,
    projection: Option<&'a [usize]>,
}

impl<'a> JoinParts<'a> {
    fn of(plan: &'a Arc<dyn ExecutionPlan>) -> Option<Self> {
        let cross = Self {
            method: "Nested Loop",
            kind: JoinType::Inner,
            keys: &[],
            filter: None,
            projection: None,
        };
        Some(if let Some(join) = find_hash_join(plan) {
            Self {
                method: "Hash Join",
                kind: *join.join_type(),
                keys: join.on(),
                filter: join.filter(),
                projection: join.projection.as_deref(),
            }
        } else if let Some(join) = plan.downcast_ref::<SortMergeJoinExec>() {
            Self {
                method: "Merge Join",
                kind: join.join_type(),
                keys: join.on(),
                filter: join.filter().as_ref(),
                projection: join.projection.as_deref(),
            }
        } else if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
            let projection = join.projection().as_deref();
            Self { kind: *join.join_type(), filter: join.filter(), projection, ..cross }
        } else {
            plan.is::<CrossJoinExec>().then_some(cross)?
        })
    }
}

/// Describes a join of inputs with these columns; `None` for another operator.
pub(super) fn describe_join(
    plan: &Arc<dyn ExecutionPlan>,
    sides: &[Vec<SqlText>],
    style: TextStyle,
) -> Option<DescribedStep> {
    let join = JoinParts::of(plan)?;
    let [left, right] = sides else { return None };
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
