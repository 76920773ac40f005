//! Output columns of a query while it is bound, and the references of ORDER BY, GROUP BY and DISTINCT ON to them.

use sqlparser::ast::{Expr, Ident, UnaryOperator, Value};

use super::integer_literal;
use crate::{
    Error,
    binder::{
        Binder, Origin,
        names::without_brackets,
        operand::{BindError, Bound, Operand, PointTo as _},
        query_level::{Clause, SpecialFunction},
    },
    parser::fold,
};

/// Output column, or a hidden value that only other clauses use.
#[derive(Clone, Debug)]
pub(in crate::binder) struct Target {
    /// Name for the client.
    pub(in crate::binder) name: String,
    /// Value.
    pub(in crate::binder) value: Operand,
    /// True if the value is no output column.
    pub(super) is_hidden: bool,
}

/// Values of a query: the output columns, then hidden ones.
pub(in crate::binder) type Targets = Vec<Target>;

impl Binder<'_> {
    /// Finds the value that a key of ORDER BY, GROUP BY or DISTINCT ON means, and returns its position.
    ///
    /// A name is that of an output column, but GROUP BY prefers columns of the FROM clause. An integer is a position. Any
    /// other expression is added as a hidden value, unless an equal one is there.
    pub(super) fn find_target(
        &mut self,
        expr: &Expr,
        clause: Clause,
        targets: &mut Targets,
    ) -> Bound<usize> {
        let inner = without_brackets(expr);
        let found = match inner {
            Expr::Identifier(name) => self.find_named_target(name, clause, targets)?,
            Expr::Value(_) | Expr::UnaryOp { op: UnaryOperator::Minus, .. } => {
                find_position(inner, clause, targets)?
            }
            _ => None,
        };
        let Some(at) = found else { return self.add_target(expr, clause, targets) };
        if clause == Clause::GroupBy {
            self.check_group_target(targets, at)?;
        }
        Ok(at)
    }

    fn find_named_target(
        &mut self,
        ident: &Ident,
        clause: Clause,
        targets: &Targets,
    ) -> Bound<Option<usize>> {
        let (name, start) = (fold(ident), ident.span.start);
        if clause == Clause::GroupBy && self.level().scope.find_column(&name, start)?.is_some() {
            return Ok(None);
        }
        let mut found: Option<(usize, &Target)> = None;
        for (at, target) in targets.iter().enumerate() {
            if target.is_hidden || target.name != name {
                continue;
            }
            match found {
                Some((_, other)) if other.value.scalar != target.value.scalar => {
                    let message = format_args!("{} \"{name}\" is ambiguous", clause.name());
                    return Err(BindError::new(start, Error::of("42702", message)));
                }
                Some(_) => {}
                None => found = Some((at, target)),
            }
        }
        Ok(found.map(|(at, _)| at))
    }

    /// Refuses a grouping key that is computed from groups.
    fn check_group_target(&self, targets: &Targets, at: usize) -> Bound<()> {
        let Some(target) = targets.get(at) else { return Ok(()) };
        let columns = target.value.scalar.outer_columns();
        let level = self.levels.len() - 1;
        let kinds = [
            (Origin::Aggregate, SpecialFunction::Aggregate),
            (Origin::Window, SpecialFunction::Window),
        ];
        for (origin, kind) in kinds {
            let start = self.find_origin(columns.iter().copied(), origin, level);
            if let Some(start) = start {
                Clause::GroupBy.check(kind, start)?;
            }
        }
        Ok(())
    }

    /// Adds a hidden value, unless an equal one is there.
    fn add_target(&mut self, expr: &Expr, clause: Clause, targets: &mut Targets) -> Bound<usize> {
        let value = self.within(clause, |binder| {
            let value = binder.bind(expr)?;
            binder.known(value)
        })?;
        let equal = targets.iter().position(|target| target.value.scalar == value.scalar);
        Ok(equal.unwrap_or_else(|| {
            targets.push(Target { name: String::new(), value, is_hidden: true });
            targets.len() - 1
        }))
    }

    /// Gives type text to the value at a position, if it is a literal without a type.
    pub(super) fn know_target(&mut self, targets: &mut Targets, at: usize) -> Bound<()> {
        let Some(target) = targets.get_mut(at) else { return Ok(()) };
        let start = target.value.start;
        let value = std::mem::replace(&mut target.value, Operand::null(start));
        target.value = self.known(value)?;
        Ok(())
    }
}

/// Returns the position of the output column that an integer names. Other constants are refused.
fn find_position(expr: &Expr, clause: Clause, targets: &Targets) -> Bound<Option<usize>> {
    let (literal, sign) = match expr {
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => (expr.as_ref(), -1),
        _ => (expr, 1),
    };
    let Expr::Value(value) = literal else { return Ok(None) };
    let start = value.span.start;
    if matches!(value.value, Value::Placeholder(_)) {
        return Ok(None);
    }
    let Some(number) = integer_literal(literal).filter(|number| i32::try_from(*number).is_ok())
    else {
        let message = format_args!("non-integer constant in {}", clause.name());
        return Err(BindError::new(start, Error::of("42601", message)));
    };
    let position = usize::try_from(number * sign).ok().and_then(|number| number.checked_sub(1));
    let visible = targets.iter().filter(|target| !target.is_hidden).count();
    match position.filter(|position| *position < visible) {
        Some(position) => Ok(Some(position)),
        None => {
            let number = number * sign;
            let message = format_args!("{} position {number} is not in select list", clause.name());
            let error = Error::of("42P10", message);
            if sign < 0 { Err(error).at_operator("-", start) } else { Err(error).at(start) }
        }
    }
}
