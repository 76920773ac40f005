//! Compiled changes: bound statements that change or lock rows, with the [programs](RowProgram) of their queries.
//!
//! The parts of a bound statement pass rows to each other through tables of its own. So each execution borrows an instance
//! from a pool, and compiles another one if all are in use.

use std::sync::{Arc, Mutex};

use hypertide_distributed::lookup::keyed_rows::ColumnOrder;
use hypertide_planner::{
    compiled_expression::CompiledQuery, query_task::on_query_threads,
    row_condition::CompiledCondition, row_program::RowProgram,
};
use hypertide_runtime::Error;
use hypertide_sql::{binder::statement::BoundStatement, pg_types::pg_type::PgType};
use sqlparser::ast::Statement as Ast;

use super::{
    StatementForm, StatementHit, StatementKind, shapes::StatementShapes, spare_rows::SpareRows,
};
use crate::session::{
    Frame, frame::CatalogUse, plan_query::bind_change, point_changes::PointProgram, routines::lock,
};

/// Greatest number of idle instances of a statement.
const INSTANCES_MAX: usize = 16;

/// The idle instances of a statement.
pub(super) type ChangePool = Mutex<Vec<CompiledChange>>;

/// Compiles the programs of all parts of a statement that was bound in a frame.
pub(crate) type PartCompiler = fn(&Frame, &mut BoundStatement) -> Vec<PartPrograms>;

/// One instance of a statement.
#[derive(Debug)]
pub(crate) struct CompiledChange {
    pub(crate) bound: BoundStatement,
    /// One for each part; none if the statement was bound for one execution.
    pub(crate) programs: Vec<PartPrograms>,
}

/// The queries of one part that need no plan.
#[derive(Debug, Default)]
pub(crate) struct PartPrograms {
    /// The rows that it returns, inserts or changes. The candidates of a lock take their number as a further parameter.
    pub(crate) source: Option<RowProgram>,
    /// Positions of the columns that `source` reads of changed rows.
    pub(crate) columns: Vec<usize>,
    pub(crate) update: Option<UpdateForm>,
    pub(crate) returning: Option<RowProgram>,
    pub(crate) point: Option<Arc<PointProgram>>,
    /// True if its expressions, rules and triggers read no other rows than those that the statement changes or locks.
    pub(crate) reads_only_matches: bool,
    pub(crate) search: Option<Arc<RowSearch>>,
    pub(crate) spare_rows: SpareRows,
}

/// The query of DO UPDATE.
#[derive(Clone, Debug)]
pub(crate) enum UpdateForm {
    /// Sessions may share its clause, whose table of rows must then stay empty.
    Direct(Arc<CompiledQuery>),
    /// For subqueries, and functions of a session.
    Program(Arc<RowProgram>),
}

/// The way in which a lookup finds the rows that a part changes or locks, in an ordinary table with a primary key.
#[derive(Debug)]
pub(crate) struct RowSearch {
    /// The conditions on the table alone; `None` if there are none, or if a data node cannot test them.
    pub(crate) condition: Option<CompiledCondition>,
    /// True if the lookup of the source tests all of them.
    pub(crate) is_exact: bool,
    /// True if the condition gives each column of the primary key one value.
    pub(crate) names_key: bool,
    /// The order of a locking query; `None` if it has expressions.
    pub(crate) order: Option<Vec<ColumnOrder>>,
}

impl StatementHit {
    /// Returns an instance to its pool. After an error, one with functions must be dropped instead: a plan may still read its tables,
    /// and would call them for the rows of the next execution.
    pub(crate) fn give_back(&self, change: CompiledChange) {
        change.bound.clear_rows();
        let StatementForm::Change(pool) = &self.entry.form else {
            unreachable!("only a pool lends instances")
        };
        let mut idle = lock(pool);
        if idle.len() < INSTANCES_MAX {
            idle.push(change);
        }
    }
}

impl StatementShapes<'_> {
    /// Returns an instance of the statement that is valid in a frame; `None` if it must be bound for this execution, which also
    /// reports all errors.
    pub(crate) async fn borrow_change(
        &self,
        frame: &Frame,
        compile: PartCompiler,
    ) -> Option<(CompiledChange, StatementHit)> {
        let (shape, hit) = self.find_or_admit(frame, StatementKind::Change(compile)).await?;
        let StatementForm::Change(pool) = &hit.entry.form else { return None };
        let idle = lock(pool).pop();
        if let Some(change) = idle {
            return Some((change, hit));
        }
        let (own, ast) = (frame.for_cache(), self.tree_of(shape)?);
        let change =
            Box::pin(compile_change(&own, &ast, &shape.key.parameters, compile)).await.ok()??;
        (own.take_slots() == hit.entry.functions && own.take_slot_tables() == hit.entry.tables)
            .then_some((change, hit))
    }
}

/// Binds a statement for all executions; `None` if they would differ.
pub(super) async fn compile_change(
    frame: &Frame,
    ast: &Ast,
    parameters: &[Option<PgType>],
    compile: PartCompiler,
) -> Result<Option<CompiledChange>, Error> {
    let mut bound = bind_change(frame, ast, parameters.to_vec()).await?;
    if !bound.is_timeless || frame.catalog_use() == CatalogUse::Content {
        return Ok(None);
    }
    let owned = frame.clone();
    let compiling =
        async move { Ok(CompiledChange { programs: compile(&owned, &mut bound), bound }) };
    on_query_threads(&frame.ctx, Box::pin(compiling)).await.map(Some)
}
