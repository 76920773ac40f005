//! Describes aggregates and window functions.

use std::sync::Arc;

use datafusion::{
    physical_expr::{PhysicalExpr, aggregate::AggregateFunctionExpr, window::WindowExpr},
    physical_plan::aggregates::{AggregateExec, AggregateInputMode, AggregateOutputMode},
};

use super::{
    plan_node::PlanNode,
    plan_reader::DescribedStep,
    sql_text::{InputColumns, SqlText, join_texts, name_aggregate},
};

const WHOLE: &str = "Aggregate";
const PARTIAL: &str = "Partial Aggregate";
const FINAL: &str = "Finalize Aggregate";

/// Describes an aggregate. All columns of a partial have the text of their call.
pub(super) fn describe_aggregate(plan: &AggregateExec, input: InputColumns<'_>) -> DescribedStep {
    let reads_rows = plan.mode().input_mode() == AggregateInputMode::Raw;
    let finishes = plan.mode().output_mode() == AggregateOutputMode::Final;
    let keys = input.print_all(plan.group_expr().expr().iter().map(|(key, _)| key));
    let mut columns = keys.clone();
    columns.resize(plan.group_expr().num_group_exprs(), SqlText::operand("grouping()"));
    let mut partial_at = columns.len();
    let mut calls = Vec::new();
    for (call, filter) in plan.aggr_expr().iter().zip(plan.filter_expr()) {
        let width = call.state_fields().map_or(1, |fields| fields.len());
        let partial = input.columns.get(partial_at).filter(|_| !reads_rows).cloned();
        let text = partial.unwrap_or_else(|| print_aggregate(call, filter.as_ref(), input));
        partial_at += width;
        columns.extend(vec![text.clone(); if finishes { 1 } else { width }]);
        calls.push(text);
    }
    let kind = match (reads_rows, finishes) {
        (true, true) => WHOLE,
        (false, true) => FINAL,
        (_, false) => PARTIAL,
    };
    (PlanNode::new(kind).with_list("Group Key", &keys).with_list("Aggregates", &calls), columns)
}

/// Shows both phases of an aggregate as one step if the same node runs them.
pub(super) fn merge_aggregates(mut node: PlanNode) -> PlanNode {
    if node.kind == FINAL
        && let Some(partial) = node.inputs.pop_if(|input| input.kind == PARTIAL)
    {
        node.kind = WHOLE.to_owned();
        node.time_ms = node.time_ms.into_iter().chain(partial.time_ms).reduce(|a, b| a + b);
        node.inputs = partial.inputs;
    }
    node
}

fn print_aggregate(
    call: &AggregateFunctionExpr,
    filter: Option<&Arc<dyn PhysicalExpr>>,
    input: InputColumns<'_>,
) -> SqlText {
    let name = name_aggregate(call.fun().name());
    let mut arguments = call.expressions();
    let mut order = print_clause("ORDER BY", &input.print_order(call.order_bys()));
    if name == "array_agg" && arguments.len() == 2 {
        order = print_clause("ORDER BY", &input.print_all(&arguments.pop()));
    }
    let arguments = print_arguments(name, &arguments, input);
    let is_distinct = call.is_distinct() || call.fun().name().ends_with("collect_distinct");
    let distinct = if is_distinct { "DISTINCT " } else { "" };
    let mut text = format!("{name}({distinct}{arguments}{order})");
    text.extend(filter.map(|filter| format!(" FILTER (WHERE {})", input.print(filter))));
    SqlText::operand(text)
}

pub(super) fn describe_window(
    windows: &[Arc<dyn WindowExpr>],
    input: InputColumns<'_>,
) -> DescribedStep {
    let print = |window: &Arc<dyn WindowExpr>| {
        let name = name_aggregate(window.name().split('(').next().unwrap_or_default());
        let arguments = print_arguments(name, &window.expressions(), input);
        let clauses = print_clause("PARTITION BY", &input.print_all(window.partition_by()))
            + &print_clause("ORDER BY", &input.print_order(window.order_by()));
        SqlText::operand(format!("{name}({arguments}) OVER ({})", clauses.trim_start()))
    };
    let calls: Vec<SqlText> = windows.iter().map(print).collect();
    (PlanNode::new("WindowAgg").with_list("Functions", &calls), [input.columns, &calls].concat())
}

fn print_arguments(name: &str, all: &[Arc<dyn PhysicalExpr>], input: InputColumns<'_>) -> String {
    let text = join_texts(&input.print_all(all));
    if name == "count" && text == "1" { "*".to_owned() } else { text }
}

fn print_clause(words: &str, list: &[impl ToString]) -> String {
    if list.is_empty() { String::new() } else { format!(" {words} {}", join_texts(list)) }
}
