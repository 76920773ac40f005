//! Compiles the queries of a change into programs, for the [statement cache](crate::session::statement_cache::changes).

use std::sync::Arc;

use hypertide_meta::catalog::Table;
use hypertide_planner::{compiled_expression::CompiledQuery, row_program::RowProgram};
use hypertide_sql::{
    binder::{
        statement::{Action, BoundChange, BoundStatement, Insertion, LockingQuery, Part},
        tree::{BoundQuery, Relation, ScalarKind},
    },
    pg_types::pg_type::PgType,
};

use super::{row_by_row::compute_in_column_order, table_of};
use crate::{
    dml::update_delete::{matched_rows::columns_to_delete_by, point_program, row_search},
    session::{
        Frame,
        compiled::reads_running_clock,
        resolve_table::find_lockable,
        statement_cache::changes::{PartPrograms, RowSearch, UpdateForm},
    },
};

/// Returns the programs of each part.
pub(crate) fn compile_parts(frame: &Frame, bound: &mut BoundStatement) -> Vec<PartPrograms> {
    for part in bound.parts_mut() {
        if let Part::Change(change) = part
            && let Action::Insert(Insertion { rows: Some(rows), .. }) = &mut change.action
        {
            compute_in_column_order(rows);
        }
    }
    let parameters = &bound.parameters;
    let compile_part = |part: &Part| match part {
        Part::Query(query) => PartPrograms {
            source: compile(frame, query, parameters),
            reads_only_matches: row_search::reads_only_earlier_part(&query.relation),
            ..PartPrograms::default()
        },
        Part::Lock(query) => compile_lock(frame, query, parameters),
        Part::Change(change) => compile_change(frame, change, parameters).unwrap_or_default(),
    };
    bound.parts().map(compile_part).collect()
}

fn compile_change(
    frame: &Frame,
    change: &BoundChange,
    parameters: &[PgType],
) -> Option<PartPrograms> {
    let table = table_of(frame, change).ok()?;
    let columns = match &change.action {
        Action::Delete(rows) if change.returning.is_none() && table.triggers.is_empty() => {
            columns_to_delete_by(&table, rows).ok()?
        }
        _ => Vec::from_iter(0..table.columns.columns.len()),
    };
    let (mut update, mut search, mut reads_only_matches) = (None, None, false);
    let source = match &change.action {
        Action::Insert(insertion) => {
            update = insertion.conflict.as_ref().and_then(|own| own.update.as_ref());
            let rows = insertion.rows.as_ref();
            rows.filter(|own| {
                !is_list(&own.relation) || !own.relation.any(&mut reads_running_clock)
            })
            .and_then(|rows| compile(frame, rows, parameters))
        }
        Action::Update(rows) | Action::Delete(rows) => {
            let query = rows.rows(&columns);
            let mut source = compile(frame, &query, parameters);
            search = search_of(frame, &table, &query, source.as_mut())
                .filter(|_| !rows.counts_identical);
            reads_only_matches = !row_search::may_read_rows(frame, &table, change, &query.relation);
            source
        }
        Action::Merge(merged) => {
            let mut source = compile(frame, &merged.query, parameters);
            search = search_of(frame, &table, &merged.query, source.as_mut());
            source
        }
    };
    Some(PartPrograms {
        source,
        columns,
        update: update.and_then(|own| compile_update(frame, &own.query, parameters)),
        returning: change.returning.as_ref().and_then(|own| compile(frame, &own.query, parameters)),
        point: point_program::compile(frame, &table, change).map(Arc::new),
        reads_only_matches,
        search,
        ..PartPrograms::default()
    })
}

/// Compiles the search for the rows of a query whose first column is one of the table.
fn search_of(
    frame: &Frame,
    table: &Table,
    query: &BoundQuery,
    program: Option<&mut RowProgram>,
) -> Option<Arc<RowSearch>> {
    row_search::compile(frame, (table, query.output.first()?.id), (&query.relation, &[]), program)
}

fn compile_update(frame: &Frame, query: &BoundQuery, parameters: &[PgType]) -> Option<UpdateForm> {
    Some(match CompiledQuery::new(query, frame.text_style(), &frame.ctx).ok()? {
        Some(direct) => UpdateForm::Direct(Arc::new(direct)),
        None => UpdateForm::Program(Arc::new(compile(frame, query, parameters)?)),
    })
}

/// Returns true for VALUES with several rows, and their defaults.
fn is_list(relation: &Relation) -> bool {
    match relation {
        Relation::Map { input, .. } => is_list(input),
        other => matches!(other, Relation::Values { rows, .. } if rows.len() > 1),
    }
}

fn compile_lock(frame: &Frame, query: &LockingQuery, parameters: &[PgType]) -> PartPrograms {
    let candidates = query.candidates_up_to(Some(ScalarKind::Parameter(parameters.len())));
    let with_count = [parameters, &[PgType::INT8]].concat();
    // Not all candidates are locked.
    let source = compile(frame, &candidates, &with_count).filter(|own| !own.has_final_calls());
    let mut programs = PartPrograms { source, ..PartPrograms::default() };
    if let ([locked], Relation::Limit(limit)) = (query.tables.as_slice(), &candidates.relation)
        && let Ok(table) = find_lockable(frame, &locked.table)
        && let Some((scan, _)) = row_search::filtered_scan(&limit.input)
        && let Some((column, _)) = scan.columns.first()
    {
        programs.reads_only_matches = ![&candidates, &query.counts]
            .iter()
            .any(|own| row_search::has_reading_expression(&own.relation));
        programs.search = row_search::compile(
            frame,
            (&table, *column),
            (&limit.input, &limit.order),
            programs.source.as_mut(),
        );
    }
    programs
}

fn compile(frame: &Frame, query: &BoundQuery, parameters: &[PgType]) -> Option<RowProgram> {
    RowProgram::new(query, parameters, frame.text_style(), &frame.ctx)
}
