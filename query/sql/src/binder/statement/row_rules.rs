//! CHECK constraints, generated columns and identity columns.

use std::{cell::RefCell, sync::Arc};

use datafusion::common::ScalarValue;
use hypertide_proto::ids::TableId;
use sqlparser::{
    ast::{Expr, Query, Statement},
    tokenizer::Location,
};

use super::Returning;
use crate::{
    Error,
    binder::{
        Assignment, Binder, ChangeScope,
        change::target_of,
        operand::{BindError, Bound},
        query_level::Clause,
        schema::{ColumnGeneration, TableDefinition},
        tree::{Cast, Scalar, ScalarKind},
    },
    pg_types::{
        catalog::{CastContext, catalog},
        pg_type::PgType,
    },
};

/// An expression that a table evaluates for each new row.
#[derive(Clone, Debug)]
pub enum RowRule {
    /// Condition of a CHECK constraint.
    Check(Expr),
    /// Condition of policies, which may have subqueries.
    Policy(Expr),
    /// Value of the generated column at this position.
    Generated(usize, Expr),
    /// Element or predicate of a unique index.
    Indexed(Expr),
    /// A column with its domain. The rule fails for a value that the domain refuses.
    Domain(Expr, PgType),
}

impl RowRule {
    /// Returns the expression.
    #[must_use]
    pub const fn expression(&self) -> &Expr {
        let (Self::Check(expr)
        | Self::Generated(_, expr)
        | Self::Indexed(expr)
        | Self::Policy(expr)
        | Self::Domain(expr, _)) = self;
        expr
    }
}

/// A literal of a date or a time, whose value may depend on the time zone and on the moment at which it is read. Also one of an
/// enum, whose label may be renamed, and the name in a call of a user's routine, which depends on the search path.
#[derive(Clone, Debug)]
pub struct TemporalLiteral {
    /// Its place in the text.
    pub start: Location,
    /// Its value in this session.
    pub value: ScalarValue,
    /// Its type.
    pub pg_type: PgType,
    /// The routine of a call. The value is then its schema in SQL syntax.
    pub routine: Option<TableId>,
}

impl Binder<'_> {
    /// Binds one rule, and returns its literals of dates and times.
    pub fn temporal_literals(
        mut self,
        table: &Arc<TableDefinition>,
        rule: &RowRule,
    ) -> Result<Vec<TemporalLiteral>, Error> {
        self.temporal_literals = Some(RefCell::default());
        self.bind_row_rules(table, std::slice::from_ref(rule))?;
        Ok(self.temporal_literals.map(RefCell::into_inner).unwrap_or_default())
    }

    /// Binds the query of a view, or one that computes the defaults of `targets`, and returns its literals of dates and times.
    pub fn query_literals(
        mut self,
        query: &Query,
        targets: &[Assignment],
    ) -> Result<Vec<TemporalLiteral>, Error> {
        self.temporal_literals = Some(RefCell::default());
        self.bind_insert_query(query, targets)?;
        Ok(self.temporal_literals.map(RefCell::into_inner).unwrap_or_default())
    }

    /// Binds a query or a change of rows, and returns its literals of dates and times.
    pub fn statement_literals(
        mut self,
        statement: &Statement,
    ) -> Result<Vec<TemporalLiteral>, Error> {
        self.temporal_literals = Some(RefCell::default());
        self.with.allows_locks = true;
        let bound = match statement {
            Statement::Query(_) => self.bind_statement(statement).map(drop),
            change => self.bind_change(change, false).map(drop),
        };
        bound.map_err(|error| error.into_error(self.environment.text))?;
        Ok(self.temporal_literals.map(RefCell::into_inner).unwrap_or_default())
    }

    /// Records a literal for [`Self::temporal_literals`].
    pub(in crate::binder) fn note_literal(
        &self,
        pg_type: PgType,
        value: &ScalarValue,
        start: Location,
    ) {
        // The places in another view belong to its own text.
        let Some(literals) = self.temporal_literals.as_ref().filter(|_| !self.is_in_stored_text)
        else {
            return;
        };
        let element = catalog().element_of(pg_type).unwrap_or(pg_type);
        if catalog()
            .type_entry(element.oid)
            .is_some_and(|entry| matches!(entry.category, 'D' | 'E' | 'R'))
        {
            literals.borrow_mut().push(TemporalLiteral {
                start,
                value: value.clone(),
                pg_type,
                routine: None,
            });
        }
    }

    /// Binds rules as a query over new rows of a table, with one column for each rule.
    pub fn bind_row_rules(
        &mut self,
        table: &Arc<TableDefinition>,
        rules: &[RowRule],
    ) -> Result<Returning, Error> {
        let text = self.environment.text;
        let mut scope = ChangeScope::open(self, table, &table.name);
        let values = rules.iter().map(|rule| Ok((String::new(), bind_rule(&mut scope, rule)?)));
        // The places belong to the text of a rule.
        let values =
            values.collect::<Bound<_>>().map_err(|error| error.without_place().into_error(text))?;
        let table = scope.table().clone();
        drop(scope);
        let mut bound = self.returning(&table, &[], values);
        self.inline_shared(&mut bound.query.relation).map_err(|error| error.into_error(text))?;
        Ok(bound)
    }
}

fn bind_rule(scope: &mut ChangeScope<'_, '_>, rule: &RowRule) -> Bound<Scalar> {
    let table = Arc::clone(&scope.table().table);
    let (value, place) = match rule {
        RowRule::Check(condition) => {
            let value = scope
                .binder
                .within(Clause::Check, |binder| binder.bind_boolean(condition, "CHECK"))?;
            (value, "check constraint")
        }
        RowRule::Policy(condition) => {
            return scope
                .binder
                .within(Clause::Where, |binder| binder.bind_boolean(condition, "POLICY"));
        }
        RowRule::Domain(column, domain) => {
            let value = scope.binder.bind(column)?;
            let value = scope.binder.without_domain(value);
            (scope.binder.cast(value, *domain, CastContext::Assignment)?.scalar, "check constraint")
        }
        RowRule::Indexed(value) => {
            let value = scope.binder.within(Clause::Check, |binder| binder.bind(value))?;
            let value = scope.binder.known(value)?.scalar;
            if scope.binder.has_mutable_part(&value) {
                let message = "functions in index expression must be marked IMMUTABLE";
                return Err(Error::of("42P17", message).into());
            }
            (value, "index expression")
        }
        RowRule::Generated(at, value) => {
            let value = scope.binder.within(Clause::Generation, |binder| binder.bind(value))?;
            (
                scope.binder.assign(value, &target_of(&table, *at))?.scalar,
                "column generation expression",
            )
        }
    };
    refuse_outer_values(&value, place)?;
    if matches!(rule, RowRule::Generated(..)) && scope.binder.has_mutable_part(&value) {
        return Err(Error::of("42P17", "generation expression is not immutable").into());
    }
    Ok(value)
}

/// Refuses subqueries and parameters in a rule. `place` names its kind.
pub(in crate::binder) fn refuse_outer_values(value: &Scalar, place: &str) -> Bound<()> {
    if value.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_))) {
        return Err(Error::of("0A000", format_args!("cannot use subquery in {place}")).into());
    }
    if value.any(&mut |part| matches!(part.kind, ScalarKind::Parameter(_))) {
        return Err(Error::of("42P02", format_args!("cannot use a parameter in {place}")).into());
    }
    Ok(())
}

/// Returns true if an operation may give different results for the same arguments, such as in another time zone.
pub(in crate::binder) fn is_mutable(scalar: &Scalar) -> bool {
    // The text of dates, times and intervals depends on settings.
    let is_temporal = |value: &Scalar| {
        catalog()
            .type_entry(value.pg_type.oid)
            .is_some_and(|entry| matches!(entry.category, 'D' | 'T' | 'R'))
    };
    match &scalar.kind {
        ScalarKind::Session(_) | ScalarKind::External(..) => true,
        // `text || value`, which PostgreSQL treats like a cast.
        ScalarKind::Call(procedure, arguments)
            if matches!(procedure.name, "textanycat" | "anytextcat") =>
        {
            arguments.iter().any(is_temporal)
        }
        ScalarKind::Call(procedure, _)
        | ScalarKind::Cast(_, Cast::Function(procedure) | Cast::Elements(Some(procedure))) => {
            procedure.volatility != 'i'
        }
        ScalarKind::Cast(value, Cast::ToText | Cast::FromText) => {
            is_temporal(value) || is_temporal(scalar)
        }
        _ => false,
    }
}

/// Refuses a value other than DEFAULT in the SET clause for the column at a position.
pub(in crate::binder) fn check_updatable(table: &TableDefinition, at: usize) -> Bound<()> {
    refuse_value(table, at, |name, _| {
        Error::of("428C9", format_args!("column \"{name}\" can only be updated to DEFAULT"))
    })
}

/// Refuses a value other than DEFAULT in an INSERT for the column at a position. `overrides` is true for OVERRIDING SYSTEM
/// VALUE.
pub(super) fn check_insertable(table: &TableDefinition, at: usize, overrides: bool) -> Bound<()> {
    if overrides
        && table
            .columns
            .get(at)
            .is_some_and(|column| column.generation == Some(ColumnGeneration::Identity))
    {
        return Ok(());
    }
    refuse_value(table, at, |name, generation| {
        let message = format_args!("cannot insert a non-DEFAULT value into column \"{name}\"");
        let error = Error::of("428C9", message);
        match generation {
            ColumnGeneration::Identity => {
                error.with_hint("Use OVERRIDING SYSTEM VALUE to override.")
            }
            ColumnGeneration::Expression => error,
        }
    })
}

fn refuse_value(
    table: &TableDefinition,
    at: usize,
    error: impl FnOnce(&str, ColumnGeneration) -> Error,
) -> Bound<()> {
    let column = table.columns.get(at).expect("it is the position of a column");
    let Some(generation) = column.generation else { return Ok(()) };
    let kind = match generation {
        ColumnGeneration::Identity => "an identity column defined as GENERATED ALWAYS",
        ColumnGeneration::Expression => "a generated column",
    };
    let name = &column.name;
    Err(BindError::from(
        error(name, generation).with_detail(format_args!("Column \"{name}\" is {kind}.")),
    ))
}
