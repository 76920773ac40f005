//! Planner: turns the parser's tree into operators and selections.

use std::time::{Duration, UNIX_EPOCH};

use promql_parser::parser::{
    AggregateExpr, AtModifier, BinaryExpr, Call, Expr, Offset, SubqueryExpr, VectorSelector,
    value::ValueType,
};

use crate::{
    LabelSet, QueryAnswer, Result, SelectedData, SeriesProgram, SeriesSelection, StepRange,
    answer::AnswerData,
    bad_data,
    evaluate::{
        AggregateOperator, BinaryOperation, InstantFunction, PlanNode, QueryEvaluator, WindowNode,
        WindowSource,
    },
    execution_error,
    kernel::window::{WindowFunction, WindowKernel},
    labels::{LabelGrouping, NAME_LABEL, set_label},
    syntax::ParsedText,
    time::{StepGrid, StepWindows, check_duration, check_time},
    unsupported,
};

/// Step of a subquery that names none: Prometheus' default interval of evaluation.
const SUBQUERY_STEP_MS: i64 = 60_000;
/// Each selector costs the caller a scan.
const SELECTORS_MAX: usize = 256;

/// A planned query.
#[derive(Debug)]
pub struct PromqlQuery {
    root: PlanRoot,
    range: StepRange,
    selections: Vec<SeriesSelection>,
}

#[derive(Debug)]
enum PlanRoot {
    Text(String),
    Scalar(PlanNode),
    Vector(PlanNode),
    Matrix(WindowSource, StepWindows),
}

impl PromqlQuery {
    pub fn new(text: &str, range: StepRange, lookback_ms: i64) -> Result<Self> {
        range.grid.check()?;
        let parsed = ParsedText::new(text)?;
        let mut planner =
            QueryPlanner { parsed: &parsed, range, lookback_ms, selections: Vec::new() };
        let root = match (strip_parentheses(&parsed.root), parsed.root.value_type()) {
            (expr, ValueType::Scalar) if range.is_instant => {
                PlanRoot::Scalar(planner.plan(expr, range.grid)?)
            }
            (expr, ValueType::Scalar | ValueType::Vector) => {
                PlanRoot::Vector(planner.plan(expr, range.grid)?)
            }
            _ if !range.is_instant => {
                return bad_data("a range query must give a scalar or an instant vector");
            }
            (Expr::StringLiteral(text), _) => PlanRoot::Text(text.val.clone()),
            (expr, _) => {
                let (source, windows) = planner.plan_source(expr, range.grid)?;
                PlanRoot::Matrix(source, windows)
            }
        };
        Ok(Self { root, range, selections: planner.selections })
    }

    pub fn selections(&self) -> &[SeriesSelection] {
        &self.selections
    }

    /// Evaluates the query with one entry of `data` for each selection.
    ///
    /// `points_max` bounds the computed points held at one time: each step of each series, and each bucket of a
    /// histogram. The caller bounds `data`.
    pub fn evaluate(
        &self,
        data: Vec<SelectedData>,
        points_max: usize,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<QueryAnswer> {
        if data.len() != self.selections.len() {
            return execution_error("the query needs data for each of its selections");
        }
        let grid = self.range.grid;
        let mut evaluator = QueryEvaluator::new(&self.selections, data, points_max, is_cancelled);
        let data = match &self.root {
            PlanRoot::Text(text) => AnswerData::Text(text.clone()),
            PlanRoot::Scalar(node) => AnswerData::Scalar(evaluator.evaluate_root(node, grid)?),
            PlanRoot::Vector(node) if self.range.is_instant => {
                AnswerData::Vector(evaluator.evaluate_root(node, grid)?)
            }
            PlanRoot::Vector(node) => {
                AnswerData::sort_steps(evaluator.evaluate_root(node, grid)?, grid)
            }
            PlanRoot::Matrix(WindowSource::Subquery(node, grid), _) => {
                AnswerData::sort_steps(evaluator.evaluate_root(node, *grid)?, *grid)
            }
            PlanRoot::Matrix(WindowSource::Selection(index), windows) => {
                AnswerData::Samples(evaluator.take_window(*index, *windows)?)
            }
        };
        Ok(QueryAnswer { data, time_ms: grid.start_ms, notes: evaluator.into_notes() })
    }
}

struct QueryPlanner<'a> {
    parsed: &'a ParsedText,
    range: StepRange,
    lookback_ms: i64,
    selections: Vec<SeriesSelection>,
}

impl QueryPlanner<'_> {
    fn plan(&mut self, expr: &Expr, grid: StepGrid) -> Result<PlanNode> {
        match strip_parentheses(expr) {
            Expr::NumberLiteral(number) => Ok(PlanNode::Number(number.val)),
            Expr::VectorSelector(_) => self.plan_window(WindowFunction::Select, expr, None, grid),
            Expr::Unary(unary) => {
                Ok(PlanNode::Call(InstantFunction::Negate, vec![self.plan(&unary.expr, grid)?]))
            }
            Expr::Binary(binary) => self.plan_binary(binary, grid),
            Expr::Aggregate(aggregate) => self.plan_aggregate(aggregate, grid),
            Expr::Call(call) => self.plan_call(call, grid),
            _ => bad_data("an operand must be a scalar or an instant vector"),
        }
    }

    fn plan_binary(&mut self, binary: &BinaryExpr, grid: StepGrid) -> Result<PlanNode> {
        let operands = [self.plan(&binary.lhs, grid)?, self.plan(&binary.rhs, grid)?];
        Ok(PlanNode::Binary(BinaryOperation::new(binary)?, Box::new(operands)))
    }

    fn plan_aggregate(&mut self, expr: &AggregateExpr, grid: StepGrid) -> Result<PlanNode> {
        let label = expr.param.as_deref().and_then(as_string);
        let operator = AggregateOperator::new(&expr.op.to_string(), label)?;
        let grouping = LabelGrouping::new(expr.modifier.as_ref(), true);
        let input = self.plan(&expr.expr, grid)?;
        if let AggregateOperator::Mergeable(aggregate) = operator
            && let PlanNode::Window(window) = &input
            && let WindowSource::Selection(index) = window.source
            && let Some(selection) = self.selections.get_mut(index)
            && let Some(program @ SeriesProgram { aggregate: None, .. }) = &mut selection.program
        {
            program.aggregate = Some(aggregate);
            selection.grouping = Some(grouping);
            return Ok(input);
        }
        let parameter =
            self.plan_parameter(expr.param.as_deref().filter(|_| label.is_none()), grid)?;
        Ok(PlanNode::Aggregate(operator, grouping, Box::new([input, parameter])))
    }

    /// Plans a scalar argument. Operators without one ignore the 0 in its place.
    fn plan_parameter(&mut self, expr: Option<&Expr>, grid: StepGrid) -> Result<PlanNode> {
        expr.map_or(Ok(PlanNode::Number(0.0)), |expr| self.plan(expr, grid))
    }

    fn plan_call(&mut self, call: &Call, grid: StepGrid) -> Result<PlanNode> {
        let name = call.func.name;
        if call.func.experimental {
            return unsupported(&format!("the experimental function {name:?}"));
        }
        let arguments: Vec<_> = call.args.args.iter().map(|expr| strip_parentheses(expr)).collect();
        let of_type =
            |wanted| arguments.iter().copied().filter(move |expr| expr.value_type() == wanted);
        if let (Some(function), Some(matrix)) =
            (WindowFunction::from_name(name), of_type(ValueType::Matrix).next())
        {
            return self.plan_window(function, matrix, of_type(ValueType::Scalar).next(), grid);
        }
        match (name, arguments.as_slice()) {
            ("pi", _) => Ok(PlanNode::Number(std::f64::consts::PI)),
            ("time", _) => Ok(PlanNode::Time),
            ("vector", [scalar]) => self.plan(scalar, grid),
            ("timestamp", [selector @ Expr::VectorSelector(_)]) => {
                self.plan_window(WindowFunction::Timestamp, selector, None, grid)
            }
            ("absent" | "absent_over_time", [input]) => self.plan_absent(input, grid),
            (_, []) => Ok(PlanNode::Call(InstantFunction::new(name, &[])?, vec![PlanNode::Time])),
            _ => {
                let strings: Vec<_> = arguments.iter().copied().filter_map(as_string).collect();
                let mut inputs = Vec::new();
                for input in of_type(ValueType::Vector).chain(of_type(ValueType::Scalar)) {
                    inputs.push(self.plan(input, grid)?);
                }
                Ok(PlanNode::Call(InstantFunction::new(name, &strings)?, inputs))
            }
        }
    }

    /// Plans `absent`, whose result has the labels that the selector fixes to one value.
    fn plan_absent(&mut self, expr: &Expr, grid: StepGrid) -> Result<PlanNode> {
        let input = match expr.value_type() {
            ValueType::Matrix => self.plan_window(WindowFunction::Present, expr, None, grid)?,
            _ => self.plan(expr, grid)?,
        };
        let is_selector = matches!(expr, Expr::VectorSelector(_) | Expr::MatrixSelector(_));
        let selection = self.selections.last().filter(|_| is_selector);
        let mut labels = LabelSet::new();
        let mut fixed = std::collections::BTreeSet::from([NAME_LABEL]);
        for matcher in selection.iter().flat_map(|selection| &selection.matchers) {
            let value = matcher.exact_value().filter(|_| fixed.insert(&matcher.name));
            set_label(&mut labels, &matcher.name, value.unwrap_or(""));
        }
        Ok(PlanNode::Call(InstantFunction::Absent(labels), vec![input]))
    }

    fn plan_window(
        &mut self,
        function: WindowFunction,
        input: &Expr,
        parameter: Option<&Expr>,
        grid: StepGrid,
    ) -> Result<PlanNode> {
        let (source, windows) = self.plan_source(input, grid)?;
        let kernel = WindowKernel { function, windows };
        let parameter = self.plan_parameter(parameter, grid)?;
        if let (WindowSource::Selection(index), PlanNode::Number(number)) = (&source, &parameter) {
            let program =
                SeriesProgram { kernel, parameter_bits: number.to_bits(), aggregate: None };
            let selection = self.selections.get_mut(*index).expect("the source added it");
            selection.program = program.check().is_ok().then_some(program);
        }
        Ok(PlanNode::Window(Box::new(WindowNode { kernel, source, parameter })))
    }

    fn plan_source(&mut self, expr: &Expr, grid: StepGrid) -> Result<(WindowSource, StepWindows)> {
        match strip_parentheses(expr) {
            Expr::VectorSelector(selector) => self.plan_selector(selector, self.lookback_ms, grid),
            Expr::MatrixSelector(matrix) => {
                self.plan_selector(&matrix.vs, to_ms(matrix.range)?, grid)
            }
            Expr::Subquery(subquery) => self.plan_subquery(subquery, grid),
            _ => bad_data("a range vector must be a selector or a subquery"),
        }
    }

    fn plan_selector(
        &mut self,
        selector: &VectorSelector,
        range_ms: i64,
        grid: StepGrid,
    ) -> Result<(WindowSource, StepWindows)> {
        if self.selections.len() == SELECTORS_MAX {
            return bad_data(format!("the query has more than {SELECTORS_MAX} selectors"));
        }
        let windows = self.place_windows(grid, range_ms, &selector.at, &selector.offset)?;
        let (start_ms, end_ms) = windows.span();
        let matchers = self.parsed.matchers_of(selector)?;
        self.selections.push(SeriesSelection {
            matchers,
            start_ms,
            end_ms,
            program: None,
            grouping: None,
        });
        Ok((WindowSource::Selection(self.selections.len() - 1), windows))
    }

    /// Plans the inner query once, at all multiples of its step that the windows span.
    fn plan_subquery(
        &mut self,
        subquery: &SubqueryExpr,
        grid: StepGrid,
    ) -> Result<(WindowSource, StepWindows)> {
        let windows =
            self.place_windows(grid, to_ms(subquery.range)?, &subquery.at, &subquery.offset)?;
        let step_ms = subquery.step.map_or(Ok(SUBQUERY_STEP_MS), to_ms)?;
        if step_ms == 0 {
            return bad_data("the step of a subquery must be at least one millisecond");
        }
        let (start_ms, end_ms) = windows.span();
        let skipped = (start_ms - 1).div_euclid(step_ms);
        let count = (end_ms.div_euclid(step_ms) - skipped) as usize;
        let inner = StepGrid { start_ms: (skipped + 1) * step_ms, step_ms, count };
        inner.check()?;
        Ok((WindowSource::Subquery(self.plan(&subquery.expr, inner)?, inner), windows))
    }

    fn place_windows(
        &self,
        steps: StepGrid,
        range_ms: i64,
        at: &Option<AtModifier>,
        offset: &Option<Offset>,
    ) -> Result<StepWindows> {
        let base_ms = match at {
            None => steps.start_ms,
            Some(AtModifier::Start) => self.range.grid.start_ms,
            Some(AtModifier::End) => self.range.end_ms,
            Some(AtModifier::At(time)) => check_time(match time.duration_since(UNIX_EPOCH) {
                Ok(after) => after.as_millis() as i128,
                Err(before) => -(before.duration().as_millis() as i128),
            })?,
        };
        let first_end_ms = match offset {
            None => base_ms,
            Some(Offset::Pos(offset)) => base_ms - to_ms(*offset)?,
            Some(Offset::Neg(offset)) => base_ms + to_ms(*offset)?,
        };
        let windows = StepWindows { steps, first_end_ms, is_pinned: at.is_some(), range_ms };
        windows.check().map(|()| windows)
    }
}

fn to_ms(duration: Duration) -> Result<i64> {
    check_duration((duration.as_secs_f64() * 1000.0).round() as i64)
}

fn strip_parentheses(mut expr: &Expr) -> &Expr {
    while let Expr::Paren(inner) = expr {
        expr = &inner.expr;
    }
    expr
}

fn as_string(expr: &Expr) -> Option<&str> {
    let Expr::StringLiteral(text) = strip_parentheses(expr) else { return None };
    Some(&text.val)
}
