//! Queries over one table whose scan can test the whole WHERE clause, such as most queries of a dashboard.
//!
//! The conditions move into the scan before the optimizers run, so that no rule sees their constants. The plan is then the
//! same for all constants, and the [plan cache](super::plan_cache) can keep it. So it can for an ordinary table with
//! [tests of expressions](expression_test), which stay above the scan.
//!
//! ```text
//! SELECT max(v) FROM m WHERE host = $1 AND time > now() - interval '1 hour'
//!
//! shape    Aggregate max(v)             rows    host in ('a') and time > 1767222000000000
//!            TableScan m                        chunks 7 and 12, on d2
//! ```

pub(super) mod expression_test;

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::{
    catalog::{Session, TableProvider},
    common::{
        DFSchema,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    datasource::provider_as_source,
    error::Result,
    logical_expr::{
        Expr, LogicalPlan, LogicalPlanBuilder, TableType, lit,
        utils::{conjunction, split_conjunction},
    },
    physical_plan::ExecutionPlan,
};
use hypertide_distributed::{ChunkScanExec, ScanRows, ScanSpec, StatementContext};
use hypertide_proto::predicate::{Term, Test, Value};
use hypertide_sql::lower::constant_value;

use self::expression_test::{ExpressionTest, test_slot};
use super::{prune, stored_table::StoredTable};

/// The operators of a query above the rows that it scans.
#[derive(Clone, Debug)]
pub(super) struct ScanShape {
    /// The plan without its WHERE clause.
    pub(super) plan: LogicalPlan,
    pub(super) table: StoredTable,
}

/// The rows that one execution takes from its table.
#[derive(Debug)]
pub(super) struct TestedRows {
    pub(super) scanned: ScanRows,
    pub(super) tests: Vec<ExpressionTest>,
}

impl ScanShape {
    /// Splits a plan into its shape and its rows; `None` if it has another form, or a condition that a scan cannot test.
    pub(super) fn split(
        plan: &LogicalPlan,
        statement: &StatementContext,
    ) -> Result<Option<(Self, TestedRows)>> {
        let Some((table, conditions)) = scan_of(plan) else { return Ok(None) };
        let Some(rows) = tested_rows(&table, conditions, statement)? else { return Ok(None) };
        let shape = plan.clone().transform_down(|node| {
            Ok(match node {
                LogicalPlan::Filter(filter) => Transformed::yes(Arc::unwrap_or_clone(filter.input)),
                other => Transformed::no(other),
            })
        })?;
        Ok(Some((Self { plan: shape.data, table }, rows)))
    }

    /// Returns the shape of a plan without a WHERE clause; `None` if it has another form.
    pub(super) fn of_unfiltered(plan: LogicalPlan) -> Option<Self> {
        let (table, conditions) = scan_of(&plan)?;
        conditions.is_empty().then_some(Self { plan, table })
    }

    /// Returns the plan of the query over these rows, with slots for their tests.
    pub(super) fn over(&self, TestedRows { scanned, tests }: &TestedRows) -> Result<LogicalPlan> {
        let tested_terms = scanned.predicate.terms.len();
        let table = FilteredTable {
            table: self.table.clone(),
            rows: scanned.clone(),
            tested_terms,
            has_single_groups: false,
        };
        let source = provider_as_source(Arc::new(table));
        let plan = self.plan.clone().transform_up(|mut node| {
            if let LogicalPlan::TableScan(scan) = &mut node {
                scan.source = Arc::clone(&source);
                let slots =
                    tests.iter().enumerate().map(|(at, test)| test_slot(at, test.operand.clone()));
                if let Some(slots) = conjunction(slots) {
                    node = LogicalPlanBuilder::from(node).filter(slots)?.build()?;
                }
            }
            Ok(Transformed::yes(node))
        });
        Ok(plan?.data)
    }
}

/// Returns the rows that pass all conditions; `None` if one of them needs a plan of its own.
pub(super) fn tested_rows<'a>(
    table: &StoredTable,
    conditions: impl IntoIterator<Item = &'a Expr>,
    statement: &StatementContext,
) -> Result<Option<TestedRows>> {
    let divided = statement.pushdown.then(|| divide_conditions(table, conditions)).flatten();
    let Some((mut filters, tests)) = divided else { return Ok(None) };
    // These may imply further terms.
    filters.extend(tests.iter().map(ExpressionTest::to_condition));
    Ok(Some(TestedRows { scanned: table.rows(&filters, statement)?, tests }))
}

/// Returns the conditions that a scan tests, and the others; `None` if one of them needs a plan of its own.
pub(super) fn divide_conditions<'a>(
    table: &StoredTable,
    conditions: impl IntoIterator<Item = &'a Expr>,
) -> Option<(Vec<Expr>, Vec<ExpressionTest>)> {
    let (mut terms, mut tests) = (Vec::new(), Vec::new());
    for condition in conditions {
        let condition = with_constants_computed(condition)?;
        if is_term(&condition, table) {
            terms.push(condition);
        } else if table.table().hypertable().is_some() {
            // The optimizer may derive a condition that excludes chunks.
            return None;
        } else if condition != lit(true) {
            tests.push(ExpressionTest::of(&condition, &DFSchema::try_from(table.schema()).ok()?)?);
        }
    }
    Some((terms, tests))
}

/// Returns the only table of a plan and the conditions on its rows; `None` if there are other tables or filters.
fn scan_of(plan: &LogicalPlan) -> Option<(StoredTable, Vec<&Expr>)> {
    match plan {
        LogicalPlan::TableScan(scan) => Some((StoredTable::of_scan(scan)?, Vec::new())),
        LogicalPlan::Filter(filter) => {
            let LogicalPlan::TableScan(scan) = filter.input.as_ref() else { return None };
            Some((StoredTable::of_scan(scan)?, split_conjunction(&filter.predicate)))
        }
        LogicalPlan::Projection(node) => scan_of(&node.input),
        LogicalPlan::Aggregate(node) => scan_of(&node.input),
        LogicalPlan::Sort(node) => scan_of(&node.input),
        LogicalPlan::Limit(node) => scan_of(&node.input),
        _ => None,
    }
}

/// Returns `None` if a constant fails. It is left to the plan, which reports the error if a row needs the value.
pub(super) fn with_constants_computed(condition: &Expr) -> Option<Expr> {
    let folded = condition.clone().transform_down(|part| {
        Ok(match constant_value(&part)? {
            Some(value) => Transformed::new(lit(value), true, TreeNodeRecursion::Jump),
            None => Transformed::no(part),
        })
    });
    Some(folded.ok()?.data)
}

/// Returns true if a scan selects exactly the rows that pass a condition.
pub(super) fn is_term(condition: &Expr, table: &StoredTable) -> bool {
    let terms = prune::predicate(table.table(), std::slice::from_ref(condition)).terms;
    matches!(terms.as_slice(), [term] if !has_float_zero(term))
}

/// Returns true for a comparison with a float zero, whose two signs filters and scans treat differently.
fn has_float_zero(term: &Term) -> bool {
    let values = match &term.test {
        Test::Lt(value) | Test::LtEq(value) | Test::Gt(value) | Test::GtEq(value) => {
            std::slice::from_ref(value)
        }
        Test::In(values) => values,
        Test::IsNull | Test::IsNotNull => &[],
    };
    values.iter().any(|value| matches!(value, Value::Float(float) if *float == 0.0))
}

/// Table that consists of the chosen rows of another one.
#[derive(Debug)]
pub(super) struct FilteredTable {
    pub(super) table: StoredTable,
    pub(super) rows: ScanRows,
    /// Number of terms at the start of the predicate that no filter above the scan repeats.
    pub(super) tested_terms: usize,
    /// See [`ScanSpec::has_single_groups`].
    pub(super) has_single_groups: bool,
}

#[async_trait]
impl TableProvider for FilteredTable {
    fn schema(&self) -> SchemaRef {
        self.table.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _session: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let table = self.table.table();
        let terms = || self.rows.predicate.terms.iter().take(self.tested_terms);
        let mut tested = table.columns.columns.clone();
        tested.retain(|column| terms().any(|term| term.column == column.name));
        let spec = ScanSpec {
            tested,
            has_single_groups: self.has_single_groups,
            ..ScanSpec::of(table, projection)
        };
        Ok(Arc::new(ChunkScanExec::planned(spec, &self.rows)))
    }
}
