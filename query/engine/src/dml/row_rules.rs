//! Computes the generated columns of new rows, and tests them against domains, CHECK constraints and policies.
//!
//! Every statement passes its new rows through [`enforce`] before it compares their keys or returns them.

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch},
    compute::concat_batches,
};
use hypertide_meta::catalog::Table;
use hypertide_planner::compiled_expression::ExecutionValues;
use hypertide_proto::row_security::PolicyCommand;
use hypertide_runtime::{Error, access::Rights};
use hypertide_sql::{
    binder::statement::Returning,
    pg_types::{catalog::enums::EnumDefinition, pg_type::PgType, text_output::TextStyle},
};
use hypertide_system_catalog::{row_expression, user_types::value_text};
use hypertide_write::row_checks::check_rows;

use crate::{
    session::{
        Frame,
        compiled::{CompiledInsert, RuleKind},
        plan_query,
    },
    triggers::RowVersions,
};

/// Characters of each value that the error about a row shows, as in PostgreSQL.
const SHOWN_CHARACTERS_MAX: usize = 64;

/// Returns rows with the values of their generated columns, or an error if one violates a check. The rows have exactly the
/// table's columns. Costs nothing for a table without such rules.
pub(crate) async fn enforce(
    frame: &Frame,
    table: &Table,
    rows: RecordBatch,
) -> Result<RecordBatch, Error> {
    enforce_changed(frame, table, &[], rows).await
}

/// Like [`enforce`], for the new versions of rows with the columns `old`. As in PostgreSQL, a domain does not check a column that
/// stays as it is.
pub(crate) async fn enforce_changed(
    frame: &Frame,
    table: &Table,
    old: &[ArrayRef],
    rows: RecordBatch,
) -> Result<RecordBatch, Error> {
    let rows = apply_rules(frame, table, old, rows).await?;
    let command = if old.is_empty() { PolicyCommand::Insert } else { PolicyCommand::Update };
    frame.check_new_rows(table, command, &rows).await?;
    Ok(rows)
}

/// Like [`enforce_changed`], without the policies.
pub(crate) async fn apply_rules(
    frame: &Frame,
    table: &Table,
    old: &[ArrayRef],
    rows: RecordBatch,
) -> Result<RecordBatch, Error> {
    if !table.columns.has_row_expressions() || rows.num_rows() == 0 {
        return Ok(rows);
    }
    Box::pin(async {
        let labels = &|at: usize| {
            frame
                .user_types()
                .enum_definition(PgType::of_column(table.columns.columns.get(at)?.column_type))
        };
        let mut ruled =
            RuledRows { table, rows, labels, style: frame.text_style(), rights: &frame.rights };
        for kind in RuleKind::all_of(table) {
            if matches!(kind, RuleKind::Domain(at) if old.get(at) == Some(ruled.rows.column(at))) {
                continue;
            }
            ruled.check_before(kind)?;
            let results = evaluate(frame, table, kind, &ruled.rows).await?;
            ruled.apply(kind, &results)?;
        }
        ruled.finish()
    })
    .await
}

/// Warns if a domain refuses a value of `given` that BEFORE triggers have replaced or skipped. PostgreSQL checks it before they run.
pub(crate) async fn warn_of_replaced_values(
    frame: &Frame,
    table: &Table,
    given: &RowVersions,
    returned: &RecordBatch,
) -> Result<(), Error> {
    let columns = table.columns.columns.iter().zip(given.new.columns()).enumerate();
    for (at, (column, values)) in columns {
        let is_checked = column.has_domain_rules() && column.generation_expression().is_none();
        let is_kept = |rows: &RecordBatch| rows.columns().get(at) == Some(values);
        if !is_checked || is_kept(returned) || given.old_rows().is_some_and(is_kept) {
            continue;
        }
        match evaluate(frame, table, RuleKind::Domain(at), &given.new).await {
            Ok(_) => {}
            Err(error) if is_refusal_by_domain(&error) => {
                frame.warn(format!(
                    "the domain of column \"{}\" is checked only after the BEFORE triggers; before them: {}",
                    column.name, error.message
                ));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns true for wrong data, a violated constraint, or an exception of a function in a check.
pub(crate) fn is_refusal_by_domain(error: &Error) -> bool {
    matches!(error.state.0.get(..2), Some("22" | "23" | "P0"))
}

async fn evaluate(
    frame: &Frame,
    table: &Table,
    kind: RuleKind,
    rows: &RecordBatch,
) -> Result<Vec<RecordBatch>, Error> {
    let rules = kind.compile(frame, table).await?;
    rules.value.run(frame, &rules.slots, rows).await
}

/// Like [`enforce`], for the rows of a compiled statement.
pub(crate) async fn enforce_compiled(
    insert: &CompiledInsert,
    rows: RecordBatch,
    rights: &Rights,
    execution: &ExecutionValues<'_>,
) -> Result<RecordBatch, Error> {
    let labels = &|at| insert.labels_at(at).cloned();
    let mut ruled = RuledRows { table: &insert.table, rows, labels, style: insert.style, rights };
    for (kind, query) in &insert.rules {
        ruled.check_before(*kind)?;
        let results = query.run(&ruled.rows, execution).await?;
        ruled.apply(*kind, &results)?;
    }
    ruled.finish()
}

/// Completes the checks and generated columns of a table that a statement defines, and refuses those that cannot be evaluated.
///
/// Their literals of dates and times get the values that they have in this session, as in PostgreSQL. Each writer would
/// otherwise read them in its own time zone.
pub(crate) async fn define(frame: &Frame, table: &mut Table) -> Result<(), Error> {
    let rules = [RuleKind::Generated.parse(table)?, RuleKind::Check.parse(table)?].concat();
    if rules.is_empty() {
        return Ok(());
    }
    let Returning { query, .. } = plan_query::bind_row_rules(frame, table, rules.clone()).await?;
    plan_query::plan_bound(frame, query, &[]).await?;
    let mut literals = Vec::with_capacity(rules.len());
    for rule in rules {
        literals.push(plan_query::temporal_literals(frame, table, rule).await?);
    }
    let mut stored = table.columns.row_expressions_mut().zip(&literals);
    stored.try_for_each(|(stored, literals)| {
        row_expression::replace_literals(&mut stored.text, literals)?;
        frame.user_types().qualify_expression(&mut stored.text)
    })
}

/// New rows of a table while its rules are applied.
struct RuledRows<'a> {
    table: &'a Table,
    rows: RecordBatch,
    /// Returns the labels of the column at a position, if it holds enums.
    labels: &'a (dyn Fn(usize) -> Option<EnumDefinition> + Sync),
    style: TextStyle,
    rights: &'a Rights,
}

impl RuledRows<'_> {
    /// Refuses a NULL that is not allowed before the checks run, as PostgreSQL does.
    fn check_before(&self, kind: RuleKind) -> Result<(), Error> {
        match kind {
            RuleKind::Generated | RuleKind::Domain(_) => Ok(()),
            RuleKind::Check => check_rows(self.table, &self.rows),
        }
    }

    /// Takes the values of each rule of a kind, in the order of the rows.
    fn apply(&mut self, kind: RuleKind, results: &[RecordBatch]) -> Result<(), Error> {
        let schema = results.first().expect("there is a result for each row").schema();
        let joined = || concat_batches(&schema, results);
        match kind {
            RuleKind::Generated => self.set_generated(joined()?.columns()),
            // Its evaluation has refused the wrong values.
            RuleKind::Domain(_) => Ok(()),
            RuleKind::Check => self.check(joined()?.columns()),
        }
    }

    fn finish(self) -> Result<RecordBatch, Error> {
        if self.table.columns.checks.is_empty() {
            check_rows(self.table, &self.rows)?;
        }
        Ok(self.rows)
    }

    fn set_generated(&mut self, values: &[ArrayRef]) -> Result<(), Error> {
        let mut columns = self.rows.columns().to_vec();
        let places = self.table.columns.columns.iter().zip(&mut columns);
        let places = places.filter(|(column, _)| column.generation_expression().is_some());
        for ((column, place), values) in places.zip(values) {
            *place = plan_query::in_column_type(values, column, self.style.zone)?;
        }
        self.rows = RecordBatch::try_new(self.rows.schema(), columns)?;
        Ok(())
    }

    /// Reports the first row that violates a check, and of its checks the first by name, as PostgreSQL does.
    fn check(&self, results: &[ArrayRef]) -> Result<(), Error> {
        let Self { table, ref rows, labels, style, rights } = *self;
        let violations = table.columns.checks.iter().zip(results).filter_map(|(check, results)| {
            Some((
                results.as_boolean().iter().position(|result| result == Some(false))?,
                &check.name,
            ))
        });
        let Some((row, name)) = violations.min() else { return Ok(()) };
        let values: Vec<String> = rows
            .columns()
            .iter()
            .enumerate()
            .map(|(at, values)| shown_value(&values.slice(row, 1), labels(at).as_ref(), style))
            .collect();
        let message = format_args!(
            "new row for relation \"{}\" violates check constraint \"{name}\"",
            table.name
        );
        let error = Error::of("23514", message).on_constraint(table, name);
        // The row of an UPDATE has values that the statement does not name.
        Err(match rights.reads_all_rows(table) {
            true => {
                error.with_detail(format_args!("Failing row contains ({}).", values.join(", ")))
            }
            false => error,
        })
    }
}

fn shown_value(value: &ArrayRef, labels: Option<&EnumDefinition>, style: TextStyle) -> String {
    let Some(text) = value_text(value, labels, style) else { return "null".to_owned() };
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX).and_then(|(end, _)| text.get(..end)) {
        Some(start) => format!("{start}..."),
        None => text,
    }
}
