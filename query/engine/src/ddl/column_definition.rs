//! The definition of a column: its type, its default, and the sequence or expression that generates its values.

use std::ops::ControlFlow;

use hypertide_meta::catalog::{Relation, SequenceOptions};
use hypertide_proto::schema::{Column, Generated};
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{
        definition::{SequenceClauses, alter_table::read_collation},
        fold, parse_expression, regclass, table_name,
        tree_walk::{WalkStep, walk, walk_expressions, walk_expressions_mut},
    },
    pg_types::{catalog::catalog, type_names::serial_type},
};
use hypertide_system_catalog::row_expression::{print_expression, replace_literals};
use sqlparser::ast::{ColumnDef, ColumnOption, Expr, GeneratedAs, ObjectName, Value};

use super::{constraints::constraint_error, sequence::new_options};
use crate::session::{
    Frame, plan_query,
    resolve_table::{default_of, relation_named, sequence_name},
};

/// A column, with the parts of its definition that need the rest of its table.
#[derive(Debug)]
pub(super) struct NewColumn<'a> {
    pub(super) column: Column,
    /// Options of the sequence of a serial or identity column, which has no default yet.
    pub(super) sequence: Option<SequenceOptions>,
    /// Name of that sequence, if the definition gives one.
    pub(super) sequence_name: Option<ObjectName>,
    /// Expression of a generated column.
    pub(super) expression: Option<&'a Expr>,
}

impl<'a> NewColumn<'a> {
    pub(super) const fn plain(column: Column) -> Self {
        Self { column, sequence: None, sequence_name: None, expression: None }
    }

    /// Reads a definition without its keys and checks.
    pub(super) fn of(frame: &Frame, definition: &'a ColumnDef) -> Result<Self, Error> {
        let serial = serial_type(&definition.data_type);
        let name = fold(&definition.name);
        let column = match serial {
            Some(integer) => Column::new(&name, integer),
            None => frame.user_types().declare_column(&name, &definition.data_type)?,
        };
        let sequence =
            serial.map(|serial| new_options(serial, &SequenceClauses::default())).transpose()?;
        let mut new = Self { column, sequence, sequence_name: None, expression: None };
        let mut options = definition.options.iter().map(|option| &option.option).peekable();
        while let Some(option) = options.next() {
            if matches!(option, ColumnOption::Default(_) | ColumnOption::Generated { .. }) {
                new.check_no_values()?;
            }
            match option {
                ColumnOption::Null
                | ColumnOption::PrimaryKey(_)
                | ColumnOption::Unique(_)
                | ColumnOption::ForeignKey(_)
                | ColumnOption::Check(_) => {}
                ColumnOption::NotNull => new.column.nullable = false,
                ColumnOption::Default(expr) => {
                    new.column.default = Some(default_text(frame, expr)?)
                }
                ColumnOption::Generated { generation_expr: Some(expr), .. } => {
                    new.expression = Some(expr)
                }
                ColumnOption::Generated { generated_as, .. } => {
                    // The parser passes the options of the sequence as a comment.
                    let clauses = match options
                        .next_if(|next| matches!(next, ColumnOption::Comment(_)))
                    {
                        Some(ColumnOption::Comment(text)) => SequenceClauses::of_identity(text)?,
                        _ => SequenceClauses::default(),
                    };
                    new.set_identity(*generated_as == GeneratedAs::Always, &clauses)?;
                }
                ColumnOption::Collation(name) => drop(read_collation(name)?),
                other => return Err(constraint_error(&other.to_string())),
            }
        }
        new.column.nullable &= new.sequence.is_none();
        if !new.column.nullable
            && definition.options.iter().any(|given| given.option == ColumnOption::Null)
        {
            let message = format_args!(
                "conflicting NULL/NOT NULL declarations for column \"{}\"",
                new.column.name
            );
            return Err(Error::of("42601", message));
        }
        Ok(new)
    }

    /// Refuses a second source of values.
    fn check_no_values(&self) -> Result<(), Error> {
        if self.column.default.is_none() && self.sequence.is_none() && self.expression.is_none() {
            return Ok(());
        }
        let name = &self.column.name;
        let message = format_args!(
            "column \"{name}\" can have only one of a default, an identity and a generation expression"
        );
        Err(Error::of("42601", message))
    }

    pub(super) fn set_identity(
        &mut self,
        always: bool,
        clauses: &SequenceClauses,
    ) -> Result<(), Error> {
        check_identity_type(&self.column)?;
        if clauses.data_type.is_some() || clauses.owned_by.is_some() {
            return Err(Error::of("42601", "conflicting or redundant options"));
        }
        self.sequence = Some(new_options(self.column.column_type, clauses)?);
        self.sequence_name.clone_from(&clauses.name);
        self.column.generated = Some(Generated::Identity { always });
        Ok(())
    }
}

pub(super) fn check_identity_type(column: &Column) -> Result<(), Error> {
    match column.column_type.integer() && column.domain.is_none() {
        true => Ok(()),
        false => {
            Err(Error::of("22023", "identity column type must be smallint, integer, or bigint"))
        }
    }
}

/// Returns the error for a generation expression that reads this generated column.
pub(super) fn reads_generated(Column { name, .. }: &Column) -> Error {
    Error::of(
        "42P17",
        format_args!("cannot use generated column \"{name}\" in column generation expression"),
    )
}

/// Returns the stored text of a default. Its calls of `nextval` get the form that does not depend on the search path, and by
/// which the catalog knows that the default needs the sequence.
pub(super) fn default_text(frame: &Frame, default: &Expr) -> Result<String, Error> {
    let stored_call = |name: &str| {
        let (schema, name) = regclass(name)?;
        match relation_named(&frame.snapshot.image, schema.as_deref(), &name, &frame.path)? {
            Relation::Sequence(sequence) => Ok(parse_expression(&sequence.next_value_call())?),
            other => Err(Error::wrong_kind(other.name(), "sequence")),
        }
    };
    let mut default = default.clone();
    let failed = walk_expressions_mut(&mut default, |part| {
        match sequence_name(part).map(stored_call) {
            Some(Ok(call)) => *part = call,
            Some(Err(error)) => return ControlFlow::Break(error),
            None => {}
        }
        ControlFlow::Continue(())
    });
    let mut text = failed.break_value().map_or_else(|| Ok(print_expression(default)), Err)?;
    frame.user_types().qualify_expression(&mut text)?;
    Ok(text)
}

/// Checks the default of a column, and gives its literals of dates and times the values that they have in this session, as
/// PostgreSQL does. Each writer would otherwise read them in its own time zone.
pub(super) async fn define_default(frame: &Frame, column: &mut Column) -> Result<(), Error> {
    check_default(frame, column).await?;
    let Some(mut text) = column.default.clone() else { return Ok(()) };
    let literals = plan_query::default_literals(frame, column, parse_expression(&text)?).await?;
    if !literals.is_empty() {
        replace_literals(&mut text, &literals)?;
        column.default = Some(text);
    }
    Ok(())
}

/// Refuses a default that cannot be assigned to the column. Only writers evaluate it: it may need their settings.
async fn check_default(frame: &Frame, column: &Column) -> Result<(), Error> {
    let Some(default) = default_of(column)? else { return Ok(()) };
    // A subquery would read with the rights of each writer.
    let find_query = |step: WalkStep<'_>| match step {
        WalkStep::Query(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    let has_query = walk(&default, find_query).is_break();
    if has_query && !frame.rights.is_superuser() {
        return Err(Error::of("0A000", "cannot use subquery in DEFAULT expression"));
    }
    if !has_query && let ControlFlow::Break(error) = walk_expressions(&default, refuse_in_default) {
        return Err(error);
    }
    let checked = plan_query::check_for(frame, column, &default).await;
    checked.map_err(|error| match error.state.0 {
        "42703" => Error::of("0A000", "cannot use column reference in DEFAULT expression"),
        _ => error,
    })
}

/// Stops at a part of a default that a query may have, but that gives no writer one value.
fn refuse_in_default(part: &Expr) -> ControlFlow<Error> {
    let returns_set = |name: &str| {
        let known = catalog().procedures(name);
        !known.is_empty() && known.iter().all(|procedure| procedure.returns_set)
    };
    match part {
        Expr::Value(value) if matches!(value.value, Value::Placeholder(_)) => {
            ControlFlow::Break(Error::of("42P02", format_args!("there is no parameter {value}")))
        }
        Expr::Function(call)
            if table_name(&call.name)
                .is_ok_and(|(schema, name)| schema.is_none() && returns_set(&name)) =>
        {
            ControlFlow::Break(Error::of(
                "0A000",
                "set-returning functions are not allowed in DEFAULT expressions",
            ))
        }
        _ => ControlFlow::Continue(()),
    }
}
