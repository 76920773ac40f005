//! Follows the statements that a trigger function runs for one event.

use hypertide_proto::trigger::TriggerEvent;
use hypertide_sql::parser::{
    Statement, fold,
    plpgsql::tree::{
        Block, Branches, LoopKind, Program, ProgramStep, QuerySource, Sql, StepKind,
        VariableConflict, VariableId, VariablePath,
    },
};
use sqlparser::ast::{
    BinaryOperator, Expr, InTarget, SelectItem, Statement as Ast, UnaryOperator, Value,
};

/// The values after RETURN that cannot fail, without blanks.
const PLAIN_RESULTS: [&str; 5] = ["null", "new", "old", "coalesce(new,old)", "coalesce(old,new)"];

/// The work of a function that runs one statement of SQL and returns.
pub(super) struct TakenPath<'a> {
    pub(super) write: &'a Sql,
    pub(super) line: u64,
    pub(super) guard: Option<WriteGuard<'a>>,
    /// True if the function returns only because the statement has found a row.
    pub(super) reads_found: bool,
}

/// A condition without which the function does nothing.
pub(super) struct WriteGuard<'a> {
    pub(super) condition: &'a Sql,
    pub(super) line: u64,
    /// False if the function writes unless the condition holds.
    pub(super) is_met: bool,
}

struct PathWalk<'a> {
    program: &'a Program,
    event: TriggerEvent,
    /// The value that it takes for the one condition which depends on the row.
    assumed: bool,
    guard: Option<WriteGuard<'a>>,
    write: Option<(&'a Sql, u64)>,
    reads_found: bool,
}

impl<'a> TakenPath<'a> {
    /// Returns `None` if the function may do anything else.
    pub(super) fn of(program: &'a Program, event: TriggerEvent) -> Option<Self> {
        (program.conflict == VariableConflict::Refuse).then_some(())?;
        let walk = |assumed| {
            let mut own =
                PathWalk { program, event, assumed, guard: None, write: None, reads_found: false };
            own.follow_block(&program.body)?.then_some(own)
        };
        let (met, missed) = (walk(true)?, walk(false)?);
        let PathWalk { guard, write, reads_found, .. } = match (met.write, missed.write) {
            (Some(_), Some(_)) if met.guard.is_some() => return None,
            (Some(_), _) => met,
            (None, _) => missed,
        };
        write.map(|(write, line)| Self { write, line, guard, reads_found })
    }
}

impl<'a> PathWalk<'a> {
    fn follow_block(&mut self, block: &'a Block) -> Option<bool> {
        (block.variables.is_empty() && block.exceptions.is_none()).then_some(())?;
        self.follow_steps(&block.steps)
    }

    /// Returns true if the function returns within these steps.
    fn follow_steps(&mut self, steps: &'a [ProgramStep]) -> Option<bool> {
        for ProgramStep { line, kind, .. } in steps {
            let has_returned = match kind {
                StepKind::Run(QuerySource::Written(sql), None) if self.write.is_none() => {
                    self.write = Some((sql, *line));
                    false
                }
                StepKind::Return(Some(value)) => {
                    let text: String = value.written.to_lowercase().split_whitespace().collect();
                    PLAIN_RESULTS.contains(&text.as_str()).then_some(true)?
                }
                StepKind::Block(block) => self.follow_block(block)?,
                StepKind::Choose(branches) => {
                    let taken = self.choose_branch(branches, *line)?;
                    self.follow_steps(taken)?
                }
                StepKind::Loop(_, kind, steps) if matches!(**kind, LoopKind::While(None)) => {
                    self.follow_steps(steps)?.then_some(true)?
                }
                _ => return None,
            };
            if has_returned {
                return Some(true);
            }
        }
        Some(false)
    }

    fn choose_branch(&mut self, all: &'a Branches, line: u64) -> Option<&'a [ProgramStep]> {
        if let Some((_, value)) = &all.subject {
            (value.is_only_input && self.name_of(only_variable(value)?) == "tg_op").then_some(())?;
        }
        for (condition, steps) in &all.branches {
            let is_met = match self.decide(condition, all.subject.as_ref().map(|(id, _)| *id)) {
                Some(is_met) => is_met,
                None if all.subject.is_none() && self.guard.is_none() && self.write.is_none() => {
                    is_boolean(expression_of(condition)?).then_some(())?;
                    self.guard = Some(WriteGuard { condition, line, is_met: self.assumed });
                    self.assumed
                }
                None => return None,
            };
            if is_met {
                return Some(steps);
            }
        }
        all.otherwise.as_deref()
    }

    /// Computes a condition on `TG_OP`, which `subject` may hold, or on FOUND after the write.
    fn decide(&mut self, condition: &Sql, subject: Option<VariableId>) -> Option<bool> {
        let variable = only_variable(condition)?;
        let name = self.name_of(variable);
        let is_variable = |expr: &Expr| matches!(expr, Expr::Identifier(own) if fold(own) == name);
        let expr = expression_of(condition)?;
        if name == "found" && self.write.is_some() {
            self.reads_found = true;
            return compute(expr, &|part| is_variable(part).then_some(true));
        }
        (name == "tg_op" || subject == Some(variable)).then_some(())?;
        let is_event = |literal: &Expr| match literal {
            Expr::Value(own) => match &own.value {
                Value::SingleQuotedString(text) => Some(text == self.event.word()),
                _ => None,
            },
            _ => None,
        };
        compute(expr, &|part| match part {
            Expr::BinaryOp { left, op, right } if is_variable(left) => match op {
                BinaryOperator::Eq => is_event(right),
                BinaryOperator::NotEq => is_event(right).map(|is_equal| !is_equal),
                _ => None,
            },
            Expr::In { expr, target: InTarget::List(list), negated, .. } if is_variable(expr) => {
                let is_listed = list.iter().try_fold(false, |any, own| Some(any | is_event(own)?));
                Some(is_listed? != *negated)
            }
            _ => None,
        })
    }

    fn name_of(&self, variable: VariableId) -> &'a str {
        &self.program.variables.get(variable).expect("ids are positions").name
    }
}

fn only_variable(sql: &Sql) -> Option<VariableId> {
    match sql.inputs.as_slice() {
        [VariablePath { variable, field: None }] => Some(*variable),
        _ => None,
    }
}

/// Returns `None` for an expression with FROM or WHERE.
fn expression_of(sql: &Sql) -> Option<&Expr> {
    let Statement::Query(ast) = &*sql.statement else { return None };
    let Ast::Query(query) = ast.as_ref() else { return None };
    let select = query.body.as_select()?;
    let [SelectItem::UnnamedExpr(expr)] = select.projection.as_slice() else { return None };
    (query.to_string() == format!("SELECT {expr}")).then_some(expr)
}

/// Computes AND, OR and NOT over operands that are never NULL.
fn compute(expr: &Expr, of_operand: &dyn Fn(&Expr) -> Option<bool>) -> Option<bool> {
    let inner = |part| compute(part, of_operand);
    match expr {
        Expr::Nested(part) => inner(part),
        Expr::UnaryOp { op: UnaryOperator::Not, expr } => Some(!inner(expr)?),
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            Some(inner(left)? & inner(right)?)
        }
        Expr::BinaryOp { left, op: BinaryOperator::Or, right } => {
            Some(inner(left)? | inner(right)?)
        }
        operand => of_operand(operand),
    }
}

/// Returns true if the form of an expression tells that it is a `boolean`. IF would convert other values, and WHERE would not.
fn is_boolean(expr: &Expr) -> bool {
    use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
    match expr {
        Expr::Nested(inner) => is_boolean(inner),
        Expr::BinaryOp { op, .. } => matches!(op, And | Or | Eq | NotEq | Lt | LtEq | Gt | GtEq),
        Expr::UnaryOp { op, .. } => *op == UnaryOperator::Not,
        Expr::IsDistinctFrom(..)
        | Expr::IsNotDistinctFrom(..)
        | Expr::IsNull(_)
        | Expr::IsNotNull(_)
        | Expr::In { target: InTarget::List(_), .. }
        | Expr::Between { .. }
        | Expr::Like { .. } => true,
        _ => false,
    }
}
