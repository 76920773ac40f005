//! Turns a physical plan into the steps that EXPLAIN shows.
//!
//! Each operator passes up the SQL text of its columns, so those that only compute columns or move batches need no step.

use std::{collections::BTreeMap, sync::Arc};

use arrow::datatypes::FieldRef;
use datafusion::physical_plan::{
    ExecutionPlan,
    filter::FilterExec,
    limit::GlobalLimitExec,
    projection::ProjectionExec,
    sorts::{sort::SortExec, sort_preserving_merge::SortPreservingMergeExec},
    windows::{BoundedWindowAggExec, WindowAggExec},
};
use hypertide_distributed::{
    ChunkScanExec, ExchangeExec, RemoteFragmentExec, TimeMergeExec, find_aggregate,
};
use hypertide_meta::catalog::Catalog;
use hypertide_planner::rules::{RowEstimator, connect_indexed_scans};
use hypertide_sql::{functions::quote_identifier, pg_types::text_output::TextStyle};

use super::{
    grouping_steps::{describe_aggregate, describe_window, merge_aggregates},
    join_step::describe_join,
    new_columns::{name_new_columns, name_recursion},
    plan_node::{ChunkReads, DataNodeWork, PlanNode, ShownFigures},
    scan_step::describe_scan,
    sql_text::{InputColumns, SqlText},
};

/// Operators with one input that get a step only for their limit.
const HIDDEN_OPERATORS: &str = "Buffer CoalesceBatches CoalescePartitions Cooperative GlobalLimit \
    JoinKeys LocalLimit Projection Repartition SingleRows Yield";

/// A step with the texts of its result columns.
pub(super) type DescribedStep = (PlanNode, Vec<SqlText>);

/// Reads one plan.
pub(super) struct PlanReader<'a> {
    catalog: &'a Catalog,
    style: TextStyle,
    /// True if several tables are read, so that columns need their names.
    qualifies: bool,
    /// Number of scans of each table so far.
    scans: BTreeMap<String, usize>,
    /// Texts of the columns that projections and recursions have named so far, for the scans of their rows.
    computed: BTreeMap<String, SqlText>,
    estimator: Option<RowEstimator>,
    /// The figures of data nodes, also of those below an exchange.
    shown: ShownFigures,
}

impl<'a> PlanReader<'a> {
    pub(super) fn describe(
        plan: &Arc<dyn ExecutionPlan>,
        catalog: &'a Catalog,
        style: TextStyle,
        shown: ShownFigures,
        has_estimates: bool,
    ) -> DescribedStep {
        let estimator = has_estimates.then(RowEstimator::default);
        let qualifies = count_scans(plan) > 1;
        Self {
            catalog,
            style,
            qualifies,
            scans: BTreeMap::new(),
            computed: BTreeMap::new(),
            estimator,
            shown,
        }
        .read(plan, shown)
    }

    fn read(&mut self, plan: &Arc<dyn ExecutionPlan>, shown: ShownFigures) -> DescribedStep {
        let (mut node, columns) = self.read_step(plan, shown);
        node.estimated_rows =
            self.estimator.as_mut().map(|own| own.estimate(plan).rows.round() as u64);
        (node, columns)
    }

    fn read_step(&mut self, plan: &Arc<dyn ExecutionPlan>, shown: ShownFigures) -> DescribedStep {
        // These do the work of the operator below them.
        if let ("MovingSumsExec" | "RangeJoinExec" | "SeriesSortExec", [described]) =
            (plan.name(), &plan.children()[..])
        {
            let (mut node, columns) = self.read(described, shown);
            if plan.name() == "RangeJoinExec" {
                node.kind = "Range Join".to_owned();
            }
            // The other operator has run if it has counted rows.
            return (
                if node.rows.is_some() { node } else { with_figures(node, plan, shown) },
                columns,
            );
        }
        if let Some(remote) = plan.downcast_ref::<RemoteFragmentExec>() {
            // This copy of the fragment never runs.
            let connected = connect_indexed_scans(remote.inner());
            let (fragment, columns) =
                self.read(connected.as_ref().unwrap_or(remote.inner()), ShownFigures::None);
            let mut node = PlanNode::new("Data Node Scan");
            let nodes = DataNodeWork::list(remote, self.shown);
            node.chunks = Some(ChunkReads { excluded: remote.excluded(), nodes });
            node.inputs.push(fragment);
            return (with_figures(node, plan, shown), columns);
        }
        if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
            let alias = self.qualifies.then(|| self.name_scan(&scan.spec().name));
            return describe_scan(scan, alias.as_deref(), self.catalog, self.style);
        }
        let read_input = |input| {
            let step = self.read(input, shown);
            self.computed.extend(name_recursion(plan));
            step
        };
        let (mut inputs, sides): (Vec<_>, Vec<_>) =
            plan.children().into_iter().map(read_input).unzip();
        let (mut node, mut columns) = self.describe_operator(plan, &sides);
        name_new_columns(plan, &mut columns);
        for (field, text) in plan.schema().fields().iter().zip(&mut columns) {
            if plan.is::<ProjectionExec>() {
                self.computed.insert(field.name().clone(), text.clone());
            } else if matches!(&*node.kind, "MaterializedCteScan" | "RecursiveQuery" | "WorkTable")
                && let Some(known) = self.computed.get(field.name())
            {
                text.clone_from(known);
            }
        }
        node.properties.extend(plan.fetch().map(|rows| ("Limit", rows.into())));
        if HIDDEN_OPERATORS.split(' ').any(|name| name == node.kind) {
            if node.properties.is_empty() && inputs.len() == 1 {
                return (inputs.remove(0), columns);
            }
            node.kind = "Limit".to_owned();
        }
        node.kind = name_step(&node.kind);
        node.inputs = inputs;
        (merge_aggregates(with_figures(node, plan, shown)), columns)
    }

    /// Returns the name by which columns refer to the next scan of a table. Repeated scans are numbered, as in PostgreSQL.
    fn name_scan(&mut self, table: &str) -> String {
        let count = self.scans.entry(table.to_owned()).or_default();
        *count += 1;
        if *count == 1 { table.to_owned() } else { format!("{table}_{}", *count - 1) }
    }

    fn describe_operator(
        &self,
        plan: &Arc<dyn ExecutionPlan>,
        sides: &[Vec<SqlText>],
    ) -> DescribedStep {
        let columns = sides.first().map_or(&[][..], Vec::as_slice);
        let input = InputColumns { columns, style: self.style };
        let node = PlanNode::new(plan.name().split("Exec").next().unwrap_or_default());
        let merge = plan.downcast_ref::<TimeMergeExec>().map(|merge| &merge.0);
        let merge = merge.or(plan.downcast_ref::<SortPreservingMergeExec>());
        let order = plan.downcast_ref().map(SortExec::expr).or(merge.map(|merge| merge.expr()));
        let windows = plan.downcast_ref().map(WindowAggExec::window_expr);
        let windows = windows.or(plan.downcast_ref().map(BoundedWindowAggExec::window_expr));
        if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
            (node, input.print_all(projection.expr().iter().map(|column| &column.expr)))
        } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
            let node = node.with_text("Filter", Some(input.print(filter.predicate())));
            (node, project(columns.to_vec(), filter.projection().as_deref()))
        } else if let Some(exchange) = plan.downcast_ref::<ExchangeExec>() {
            (node.with_list("Hash Key", &input.print_all(exchange.keys.iter())), columns.to_vec())
        } else if let Some(order) = order {
            (node.with_list("Sort Key", &input.print_order(order)), columns.to_vec())
        } else if let Some(limit) = plan.downcast_ref::<GlobalLimitExec>() {
            let mut node = node;
            node.properties.extend((limit.skip() > 0).then(|| ("Offset", limit.skip().into())));
            (node, columns.to_vec())
        } else if let Some(aggregate) = find_aggregate(plan.as_ref()) {
            describe_aggregate(aggregate, input)
        } else if let Some(windows) = windows {
            describe_window(windows, input)
        } else {
            describe_join(plan, sides, self.style)
                .unwrap_or_else(|| (node, pass_columns(plan, sides)))
        }
    }
}

fn count_scans(plan: &Arc<dyn ExecutionPlan>) -> usize {
    let fragment = plan.downcast_ref().map(RemoteFragmentExec::inner);
    let below: usize = plan.children().into_iter().chain(fragment).map(count_scans).sum();
    below + usize::from(plan.is::<ChunkScanExec>())
}

/// Returns the title for an operator, PostgreSQL's where it has such a step.
fn name_step(operator: &str) -> String {
    let title = match operator {
        "Answer" => "Use Zone Maps",
        "DataSource" | "LazyMemory" | "StreamingTable" => "Memory Scan",
        "Empty" => "No Rows",
        "GapFill" => "Gap Fill",
        "Interleave" | "Union" => "Append",
        "MaterializedCte" => "Materialize",
        "MaterializedCteScan" => "CTE Scan",
        "PartialMerge" => "Merge Partials",
        "PlaceholderRow" => "Result",
        "RecursiveQuery" => "Recursive Union",
        "ScalarSubquery" => "Subqueries",
        "SortPreservingMerge" | "TimeMerge" => "Merge Append",
        "Unnest" => "ProjectSet",
        "WorkTable" => "WorkTable Scan",
        other => other,
    };
    title.to_owned()
}

/// Returns the columns of an operator that passes on those of an input, by position or else by name.
fn pass_columns(plan: &Arc<dyn ExecutionPlan>, sides: &[Vec<SqlText>]) -> Vec<SqlText> {
    let schema = plan.schema();
    let inputs = plan.children();
    let known = || inputs.iter().map(|input| input.schema()).zip(sides);
    let same = known().find(|(input, _)| input.fields() == schema.fields());
    let as_wide = sides.first().filter(|columns| columns.len() == schema.fields().len());
    if let Some(columns) = same.map(|(_, columns)| columns).or(as_wide) {
        return columns.clone();
    }
    let find = |field: &FieldRef| {
        let found =
            known().find_map(|(input, columns)| columns.get(input.fields().find(field.name())?.0));
        found.cloned().unwrap_or_else(|| SqlText::operand(quote_identifier(field.name())))
    };
    schema.fields().iter().map(find).collect()
}

pub(super) fn project(columns: Vec<SqlText>, positions: Option<&[usize]>) -> Vec<SqlText> {
    match positions {
        Some(positions) => positions.iter().filter_map(|at| columns.get(*at).cloned()).collect(),
        None => columns,
    }
}

fn with_figures(
    mut node: PlanNode,
    plan: &Arc<dyn ExecutionPlan>,
    shown: ShownFigures,
) -> PlanNode {
    if let Some(metrics) = plan.metrics().filter(|_| shown != ShownFigures::None) {
        node.rows = metrics.output_rows().map(|rows| rows as u64);
        let micros = metrics.elapsed_compute().map(|nanos| nanos / 1000);
        let micros = micros.filter(|micros| *micros > 0 && shown == ShownFigures::RowsAndTimes);
        node.time_ms = micros.map(|micros| micros as f64 / 1e3);
        let spilled = metrics.spilled_bytes().filter(|bytes| *bytes > 0);
        node.properties.extend(spilled.map(|bytes| ("Bytes Spilled", bytes.into())));
    }
    node
}
