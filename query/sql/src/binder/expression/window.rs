//! Window functions, their windows and frames.

use std::collections::BTreeSet;

use sqlparser::{
    ast::{
        Expr, NamedWindowDefinition, NamedWindowExpr, WindowFrame, WindowFrameBound,
        WindowFrameUnits, WindowSpec, WindowType,
    },
    tokenizer::Location,
};

use super::{call::CallSyntax, cast::title, literal::interval_text};
use crate::{
    Error,
    binder::{
        Binder, Origin, is_volatile,
        names::syntax_error,
        operand::{BindError, Bound, NOWHERE, Operand, PointTo as _},
        query_level::{Clause, SpecialFunction, Window},
        tree::{
            AggregateCall, Frame, FrameBound, FrameUnit, ProcedureRef, Scalar, SortKey, WindowCall,
        },
    },
    parser::fold,
    pg_types::{
        catalog::{CastContext, ProcedureKind, ResolvedCall},
        pg_type::PgType,
    },
};

impl Binder<'_> {
    /// Binds a call with OVER, or refuses a window function without it.
    pub(super) fn bind_window_call(
        &mut self,
        syntax: &CallSyntax<'_>,
        call: &ResolvedCall,
        operands: Vec<Operand>,
    ) -> Bound<Operand> {
        check_window_call(syntax, call)?;
        let start = syntax.start;
        let arguments = self.bind_arguments(call, operands)?;
        let filter = self.bind_filter(syntax.filter)?;
        let aggregate = AggregateCall {
            procedure: ProcedureRef(call.procedure),
            arguments,
            distinct: false,
            order: Vec::new(),
            filter,
            pg_type: call.result,
        };
        let window = match syntax.over {
            Some(WindowType::NamedWindow(name)) => {
                self.find_window(&fold(name), name.span.start)?.clone()
            }
            Some(WindowType::WindowSpec(window)) => self.bind_window(window)?,
            None => return Err(syntax_error("over")),
        };
        self.check_window_arguments(&aggregate)?;
        self.level().clause.check(SpecialFunction::Window, start)?;
        let Window { name: _, partition, order, frame } = window;
        let call = WindowCall { call: aggregate, partition, order, frame };
        let known = self.level().window_calls.iter().find(|(_, other)| *other == call);
        let mut is_stable = true;
        call.each_scalar(&mut |scalar| is_stable &= !is_volatile(scalar));
        let pg_type = call.call.pg_type;
        let id = match known.filter(|_| is_stable) {
            Some((id, _)) => *id,
            None => {
                let id = self.add_column(Origin::Window, Some(start));
                self.level_mut().window_calls.push((id, call));
                id
            }
        };
        Ok(Operand::column(id, pg_type, start))
    }

    fn check_window_arguments(&self, call: &AggregateCall) -> Bound<()> {
        let mut columns = BTreeSet::new();
        call.each_scalar(&mut |scalar| columns.extend(scalar.outer_columns()));
        let current = self.levels.len() - 1;
        if let Some(start) = self.find_origin(columns.iter().copied(), Origin::Window, current) {
            let error = Error::of("42P20", "window function calls cannot be nested");
            return Err(BindError::new(start, error));
        }
        if let Some(start) = self.find_origin(columns, Origin::Set, current) {
            let message = "window function calls cannot contain set-returning function calls";
            let error = Error::of("0A000", message).with_hint(super::condition::MOVE_TO_FROM);
            return Err(BindError::new(start, error));
        }
        Ok(())
    }

    /// Binds the WINDOW clause.
    pub(in crate::binder) fn bind_named_windows(
        &mut self,
        definitions: &[NamedWindowDefinition],
    ) -> Bound<()> {
        for NamedWindowDefinition(ident, definition) in definitions {
            let name = fold(ident);
            if self.level().windows.iter().any(|other| other.name == name) {
                let message = format_args!("window \"{name}\" is already defined");
                return Err(BindError::new(ident.span.start, Error::of("42P20", message)));
            }
            let window = match definition {
                NamedWindowExpr::WindowSpec(window) => self.bind_window(window)?,
                NamedWindowExpr::NamedWindow(other) => return Err(syntax_error(other)),
            };
            self.level_mut().windows.push(Window { name, ..window });
        }
        Ok(())
    }

    fn find_window(&self, name: &str, start: Location) -> Bound<&Window> {
        let window = self.level().windows.iter().find(|window| window.name == name);
        let error = || Error::of("42704", format_args!("window \"{name}\" does not exist"));
        window.ok_or_else(error).at(start)
    }

    fn bind_window(&mut self, window: &WindowSpec) -> Bound<Window> {
        let WindowSpec { window_name, partition_by, order_by, window_frame } = window;
        let (partition, order) = self.within(Clause::WindowDefinition, |binder| {
            let partition = partition_by.iter().map(|expr| {
                let key = binder.bind(expr)?;
                let key = binder.known(key)?;
                binder.check_equality(key.pg_type()).at(key.start)?;
                Ok(key.scalar)
            });
            let partition = partition.collect::<Bound<Vec<_>>>()?;
            Ok((partition, binder.bind_sort_keys(order_by)?))
        })?;
        let mut bound = Window { partition, order, ..Window::default() };
        if let Some(base) = window_name {
            let start = base.span.start;
            let base = self.find_window(&fold(base), start)?.clone();
            let inherited = inherit(base, bound, window_frame.is_some());
            bound = inherited.at_operator("(", start)?;
        }
        bound.frame = match window_frame {
            Some(frame) => Some(self.bind_frame(frame, &bound.order)?),
            None => None,
        };
        Ok(bound)
    }

    fn bind_frame(&mut self, frame: &WindowFrame, order: &[SortKey]) -> Bound<Frame> {
        let WindowFrame { units, start_bound, end_bound } = frame;
        check_bounds(start_bound, end_bound.as_ref())?;
        let unit = match units {
            WindowFrameUnits::Rows => FrameUnit::Rows,
            WindowFrameUnits::Range => FrameUnit::Range,
            WindowFrameUnits::Groups => FrameUnit::Groups,
        };
        if unit == FrameUnit::Groups && order.is_empty() {
            return Err(Error::of("42P20", "GROUPS mode requires an ORDER BY clause").into());
        }
        let start = self.bind_bound(start_bound, unit, order, FrameBound::UnboundedPreceding)?;
        let end = match end_bound {
            Some(end) => self.bind_bound(end, unit, order, FrameBound::UnboundedFollowing)?,
            None => FrameBound::CurrentRow,
        };
        Ok(Frame { unit, start, end })
    }

    fn bind_bound(
        &mut self,
        bound: &WindowFrameBound,
        unit: FrameUnit,
        order: &[SortKey],
        unbounded: FrameBound,
    ) -> Bound<FrameBound> {
        match bound {
            WindowFrameBound::CurrentRow => Ok(FrameBound::CurrentRow),
            WindowFrameBound::Preceding(None) | WindowFrameBound::Following(None) => Ok(unbounded),
            WindowFrameBound::Preceding(Some(distance)) => {
                self.bind_distance(distance, unit, order).map(FrameBound::Preceding)
            }
            WindowFrameBound::Following(Some(distance)) => {
                self.bind_distance(distance, unit, order).map(FrameBound::Following)
            }
        }
    }

    fn bind_distance(
        &mut self,
        distance: &Expr,
        unit: FrameUnit,
        order: &[SortKey],
    ) -> Bound<Scalar> {
        let name = match unit {
            FrameUnit::Rows => "ROWS",
            FrameUnit::Range => "RANGE",
            FrameUnit::Groups => "GROUPS",
        };
        let clause = match unit {
            FrameUnit::Rows => "window ROWS",
            FrameUnit::Range => "window RANGE",
            FrameUnit::Groups => "window GROUPS",
        };
        let distance = self.within(Clause::WindowFrame(clause), |binder| match distance {
            // The parser takes a bare literal for an interval.
            Expr::Interval(interval) if interval.leading_field.is_none() => {
                let (text, start) = interval_text(interval)?;
                Ok(Operand::text(text, start))
            }
            _ => binder.bind(distance),
        })?;
        let start = distance.start;
        let distance = match unit {
            FrameUnit::Range => self.convert_range(distance, order)?,
            _ => self.clause_argument(distance, PgType::INT8, name)?,
        };
        self.check_constant(&distance.scalar, name).at(start)?;
        Ok(distance.scalar)
    }

    /// Converts the distance of a RANGE frame to the type that can be added to the sort key.
    fn convert_range(&mut self, distance: Operand, order: &[SortKey]) -> Bound<Operand> {
        const CLAUSE: &str = "RANGE with offset PRECEDING/FOLLOWING";
        let [key] = order else {
            let message = format_args!("{CLAUSE} requires exactly one ORDER BY column");
            return Err(Error::of("42P20", message).into());
        };
        let key = PgType::of(key.expression.pg_type.oid);
        let is_integer = |pg_type| matches!(pg_type, PgType::INT2 | PgType::INT4 | PgType::INT8);
        let wanted = match key {
            // Small integers accept larger distances.
            PgType::INT2 | PgType::INT4 if is_integer(distance.pg_type()) => distance.pg_type(),
            PgType::INT2 | PgType::INT4 | PgType::INT8 => key,
            PgType::FLOAT4 | PgType::FLOAT8 => PgType::FLOAT8,
            PgType::NUMERIC => PgType::NUMERIC,
            PgType::DATE
            | PgType::TIME
            | PgType::TIMETZ
            | PgType::TIMESTAMP
            | PgType::TIMESTAMPTZ
            | PgType::INTERVAL => PgType::INTERVAL,
            _ => {
                let message =
                    format_args!("{CLAUSE} is not supported for column type {}", title(key));
                return Err(Error::of("0A000", message)).at(distance.start);
            }
        };
        let (start, source) = (distance.start, distance.pg_type());
        self.convert(distance, wanted, CastContext::Implicit)?.ok_or_else(|| {
            let types = format!("{} and offset type {}", title(key), title(source));
            let message = format_args!("{CLAUSE} is not supported for column type {types}");
            let hint = "Cast the offset value to an appropriate type.";
            BindError::new(start, Error::of("0A000", message).with_hint(hint))
        })
    }
}

/// Joins a window with the named one that it begins with.
fn inherit(base: Window, own: Window, has_frame: bool) -> Result<Window, Error> {
    let name = &base.name;
    let refused = |message: String| Err(Error::of("42P20", message));
    if !own.partition.is_empty() {
        return refused(format!("cannot override PARTITION BY clause of window \"{name}\""));
    }
    if !own.order.is_empty() && !base.order.is_empty() {
        return refused(format!("cannot override ORDER BY clause of window \"{name}\""));
    }
    if base.frame.is_some() {
        let message = format!("cannot copy window \"{name}\" because it has a frame clause");
        let error = Error::of("42P20", message);
        let is_copy = own.order.is_empty() && !has_frame;
        return Err(match is_copy {
            true => error.with_hint("Omit the parentheses in this OVER clause."),
            false => error,
        });
    }
    let order = if own.order.is_empty() { base.order } else { own.order };
    Ok(Window { partition: base.partition, order, ..Window::default() })
}

/// Refuses frames that end before they start.
fn check_bounds(start: &WindowFrameBound, end: Option<&WindowFrameBound>) -> Bound<()> {
    use WindowFrameBound::{CurrentRow, Following, Preceding};
    let problem = match (start, end) {
        (Following(None), _) => "frame start cannot be UNBOUNDED FOLLOWING",
        (_, Some(Preceding(None))) => "frame end cannot be UNBOUNDED PRECEDING",
        (CurrentRow, Some(Preceding(_))) => {
            "frame starting from current row cannot have preceding rows"
        }
        (Following(_), Some(Preceding(_) | CurrentRow)) => {
            "frame starting from following row cannot have preceding rows"
        }
        (Following(_), None) => "frame starting from following row cannot end with current row",
        _ => return Ok(()),
    };
    Err(BindError::new(NOWHERE, Error::of("42P20", problem)))
}

/// Refuses clauses that window functions cannot have.
fn check_window_call(syntax: &CallSyntax<'_>, call: &ResolvedCall) -> Bound<()> {
    let name = &syntax.name;
    let is_aggregate = call.procedure.kind == ProcedureKind::Aggregate;
    let (state, message) = if syntax.over.is_none() {
        ("42809", format!("window function {name} requires an OVER clause"))
    } else if syntax.is_distinct {
        ("0A000", "DISTINCT is not implemented for window functions".to_owned())
    } else if call.procedure.direct_arguments.is_some() {
        ("0A000", format!("OVER is not supported for ordered-set aggregate {name}"))
    } else if !syntax.within_group.is_empty() {
        ("0A000", format!("window function {name} cannot have WITHIN GROUP"))
    } else if !syntax.order.is_empty() {
        ("0A000", "aggregate ORDER BY is not implemented for window functions".to_owned())
    } else if syntax.filter.is_some() && !is_aggregate {
        ("0A000", "FILTER is not implemented for non-aggregate window functions".to_owned())
    } else if is_aggregate && call.procedure.arguments.is_empty() && !syntax.has_star {
        let problem = "must be used to call a parameterless aggregate function";
        ("42809", format!("{name}(*) {problem}"))
    } else {
        return Ok(());
    };
    Err(Error::of(state, message).into())
}
