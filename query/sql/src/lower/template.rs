//! Splits a query into a plan that is the same in each execution, and the WHERE clause of its table, which alone reads
//! parameters and the clock.

use std::sync::Arc;

use arrow::datatypes::Field;
use datafusion::{
    common::tree_node::{TreeNode as _, TreeNodeRecursion},
    logical_expr::{Expr, LogicalPlan, expr::Placeholder},
};

use super::{
    Environment, Lowering, Strictness, domain::Domain, lower_with, rows::is_computed_name,
};
use crate::{
    Error,
    binder::tree::{BoundQuery, Cast, ColumnId, Relation, Scalar, ScalarKind, TableScan},
    pg_types::{catalog::catalog, pg_type::PgType, text_output::TextStyle},
};

/// Greatest number of `||` in one text of a condition. Each of them copies the text so far.
const CONCATENATIONS_MAX: usize = 4;

/// A query whose executions differ only in the rows that they take from a table.
#[derive(Debug)]
pub struct QueryTemplate {
    /// The plan without the conditions. It holds no value of a parameter or of the clock.
    pub shape: LogicalPlan,
    /// `None` for a query without WHERE.
    pub conditions: Option<ScanConditions>,
}

impl QueryTemplate {
    /// Splits a query; `None` if it reads parameters or the clock elsewhere, or if it cannot be planned. With a `clock_column`,
    /// the functions over its table read the start of the transaction from there.
    #[must_use]
    pub fn of(
        query: &BoundQuery,
        style: TextStyle,
        clock_column: Option<ColumnId>,
    ) -> Option<Self> {
        let mut unfiltered = query.clone();
        let conditions = take_conditions(&mut unfiltered.relation);
        // Without parameters, any use of one fails. A use of the clock fails, or leaves a placeholder in the plan.
        let environment =
            Environment { parameters: Vec::new(), transaction_start: 0, statement_start: 0, style };
        let mut lowering = Lowering::new(&environment, Strictness::Eager);
        let field = Field::new("", catalog().arrow_type(PgType::TIMESTAMPTZ), false);
        let clock = Placeholder::new_with_field("$clock".to_owned(), Some(Arc::new(field)));
        lowering.statement_start = Expr::Placeholder(clock);
        lowering.calls.now = lowering.statement_start.clone();
        lowering.clock_column = clock_column;
        let lowered = lower_with(lowering, &unfiltered).ok()?;
        let is_fixed = !lowered.strict_differs && !has_placeholder(&lowered.plan);
        is_fixed.then_some(Self { shape: lowered.plan, conditions })
    }
}

/// The conditions on the rows of a table. Planning them and computing their constants takes little time, whatever the
/// values of the parameters.
#[derive(Debug)]
pub struct ScanConditions {
    scan: TableScan,
    conditions: Vec<Scalar>,
}

impl ScanConditions {
    /// Plans the conditions for one execution. Their columns have the names of the table's.
    pub fn lower(&self, environment: &Environment) -> Result<Vec<Expr>, Error> {
        let mut lowering = Lowering::new(environment, Strictness::Strict);
        let (rows, domain) = (lowering.table(&self.scan)?, Domain::none());
        let conditions = self.conditions.iter().flat_map(Scalar::conjuncts);
        conditions.map(|condition| lowering.expression(&rows, condition, &domain)).collect()
    }
}

/// Removes the filter from the table at the bottom of a chain of relations with one input each, if it is cheap to plan.
fn take_conditions(relation: &mut Relation) -> Option<ScanConditions> {
    let (scan, conditions) = match relation {
        Relation::Map { input, .. } | Relation::FirstOfEach { input, .. } => {
            return take_conditions(input);
        }
        Relation::Aggregate(aggregate) => return take_conditions(&mut aggregate.input),
        Relation::Limit(limit) => return take_conditions(&mut limit.input),
        Relation::Filter { input, conditions } => match input.as_ref() {
            Relation::Table(scan) => (scan.clone(), conditions.clone()),
            _ => return None,
        },
        _ => return None,
    };
    let is_renamed = scan.table.columns.iter().any(|column| is_computed_name(&column.name));
    if is_renamed || conditions.iter().any(|condition| condition.any(&mut may_take_long)) {
        return None;
    }
    *relation = Relation::Table(scan.clone());
    Some(ScanConditions { scan, conditions })
}

/// Returns false if a part of a condition is fast for all values: it compares, joins a few texts, or computes dates and
/// times, or numbers from numbers.
fn may_take_long(part: &Scalar) -> bool {
    let arrow_type = |scalar: &Scalar| catalog().arrow_type(scalar.pg_type);
    let has_fixed_size =
        |scalar: &Scalar| scalar.pg_type == PgType::BOOL || arrow_type(scalar).is_primitive();
    let reads_column =
        |value: &Scalar| value.any(&mut |inner| matches!(inner.kind, ScalarKind::Column(_)));
    match &part.kind {
        // Planning computes only constants.
        ScalarKind::Call(..) if reads_column(part) => false,
        ScalarKind::Column(_)
        | ScalarKind::Constant(_)
        | ScalarKind::Parameter(_)
        | ScalarKind::Array(_)
        | ScalarKind::Case(..)
        | ScalarKind::Switch { .. }
        | ScalarKind::NullIf(..)
        | ScalarKind::Cast(_, Cast::Relabel | Cast::Elements(None)) => false,
        ScalarKind::Cast(value, Cast::Function(_) | Cast::ToText) if has_fixed_size(value) => false,
        ScalarKind::Subquery(_) | ScalarKind::External(..) => true,
        ScalarKind::Call(procedure, _) if procedure.name == "enum_in" => false,
        ScalarKind::Call(_, arguments) if is_concatenation(part) => {
            let is_simple = |value: &Scalar| value.pg_type == PgType::TEXT || has_fixed_size(value);
            let mut count = 0;
            let is_long = part.any(&mut |inner| {
                count += usize::from(is_concatenation(inner));
                count > CONCATENATIONS_MAX
            });
            is_long || !arguments.iter().all(is_simple)
        }
        ScalarKind::Call(_, arguments) => {
            let is_arithmetic = has_fixed_size(part) && arguments.iter().all(has_fixed_size);
            !is_arithmetic && !arrow_type(part).is_temporal()
        }
        // The operator may match patterns. Planning computes it only if both sides are constants.
        ScalarKind::AnyElement { value, .. } => !reads_column(value),
        _ => !has_fixed_size(part),
    }
}

fn is_concatenation(scalar: &Scalar) -> bool {
    let ScalarKind::Call(procedure, _) = &scalar.kind else { return false };
    matches!(procedure.name, "textcat" | "textanycat" | "anytextcat")
}

fn has_placeholder(plan: &LogicalPlan) -> bool {
    let found = plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| {
            Ok(match expr.exists(|part| Ok(matches!(part, Expr::Placeholder(_))))? {
                true => TreeNodeRecursion::Stop,
                false => TreeNodeRecursion::Continue,
            })
        })
    });
    !matches!(found, Ok(TreeNodeRecursion::Continue))
}
