//! Compiled changes: bound statements that change or lock rows, with the [programs](RowProgram) of their queries.
//!
//! The parts of a bound statement pass rows to each other through tables of its own. So each execution borrows an instance
//! from a pool, and compiles another one if all are in use.

use std::sync::{Arc, Mutex};

use datafusion::common::ScalarValue;
use hypertide_planner::{query_task::on_query_threads, row_program::RowProgram};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{statement::BoundStatement, tree::Scalar},
    parser::FilterLiterals,
    pg_types::{catalog::catalog, pg_type::PgType},
};
use sqlparser::ast::Statement as Ast;

use super::{CachedStatement, StatementKey, declared, is_oid};
use crate::{
    Prepared, Session,
    session::{
        Frame,
        frame::CatalogUse,
        plan_query::bind_change,
        point_changes::{PointProgram, RowKey},
        routines::lock,
    },
};

/// Greatest number of idle instances of a statement.
const INSTANCES_MAX: usize = 16;

/// The idle instances of a statement.
pub(super) type ChangePool = Mutex<Vec<CompiledChange>>;

/// Compiles the programs of all parts of a statement that was bound in a frame.
pub(crate) type PartCompiler = fn(&Frame, &BoundStatement) -> Vec<PartPrograms>;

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
    pub(crate) returning: Option<RowProgram>,
    pub(crate) point: Option<Arc<PointProgram>>,
    /// The key of the only row that it locks.
    pub(crate) locked_key: Option<RowKey>,
}

/// The right to return an instance to its pool.
pub(crate) struct ChangeLoan {
    entry: Arc<CachedStatement>,
    /// Values of the statement's literals, if the instance has parameters in their place.
    pub(crate) literals: Option<Vec<ScalarValue>>,
}

impl ChangeLoan {
    /// Returns an instance. After an error it must be dropped instead, since a plan may still read its tables.
    pub(crate) fn give_back(&self, change: CompiledChange) {
        change.bound.clear_rows();
        let mut idle = lock(self.entry.changes.as_ref().expect("only a pool lends instances"));
        if idle.len() < INSTANCES_MAX {
            idle.push(change);
        }
    }
}

impl Session {
    /// Returns an instance of the running statement that is valid in a frame; `None` if it must be bound for this execution,
    /// which also reports all errors.
    pub(crate) async fn borrow_change(
        &self,
        frame: &Frame,
        prepared: &Prepared,
        ast: &Ast,
        compile: PartCompiler,
    ) -> Option<(CompiledChange, ChangeLoan)> {
        let key = self.statement_key(&prepared.sql, declared(&prepared.parameters));
        let key = key.filter(|_| !prepared.is_rewritten)?;
        if let Some(literals) = key.literals_of(ast) {
            let masked = key.clone().without_literals(&literals);
            if let Some((change, entry)) =
                self.take_instance(frame, masked, ast, Some(&literals), compile).await
            {
                let literals = self.read_literals(&literals, &entry.parameters);
                let loan = ChangeLoan { entry, literals };
                if loan.literals.is_some() {
                    return Some((change, loan));
                }
                loan.give_back(change);
                return None;
            }
        }
        // Many texts without parameters run only once.
        if prepared.parameters.is_empty() && self.engine.statements.get(&key).is_none() {
            self.engine.statements.insert(key, None);
            return None;
        }
        let (change, entry) = self.take_instance(frame, key, ast, None, compile).await?;
        // A simple query has no values for the parameters that a client left to be inferred.
        (entry.parameters == prepared.parameters)
            .then_some((change, ChangeLoan { entry, literals: None }))
    }

    async fn take_instance(
        &self,
        frame: &Frame,
        key: StatementKey,
        ast: &Ast,
        literals: Option<&FilterLiterals>,
        compile: PartCompiler,
    ) -> Option<(CompiledChange, Arc<CachedStatement>)> {
        let catalog = &frame.snapshot.image.catalog;
        if frame.snapshot.view.as_ref().is_some_and(|own| !own.catalog.shares_definitions(catalog))
        {
            return None;
        }
        let known =
            self.engine.statements.get(&key).flatten().filter(|own| own.is_valid_in(catalog));
        if let Some(entry) = &known {
            let idle = lock(entry.changes.as_ref()?).pop();
            if let Some(change) = idle {
                return Some((change, Arc::clone(entry)));
            }
        }
        // A frame of its own tells what the statement needs of the catalog and the session.
        let own = self.frame_of(frame.snapshot.clone()).ok()?;
        let change = Box::pin(compile_change(own, ast, literals, &key.parameters, compile)).await;
        // A lack of resources says nothing about the statement.
        if change.as_ref().is_err_and(|error| error.state.0.starts_with('5')) {
            return None;
        }
        let change = change.ok().flatten();
        let entry = known.unwrap_or_else(|| {
            let entry = Arc::new(CachedStatement {
                definitions: Some(catalog.only_definitions()),
                parameters: change.iter().flat_map(|own| own.bound.parameters.clone()).collect(),
                query: None,
                changes: change.as_ref().map(|_| ChangePool::default()),
            });
            self.engine.statements.insert(key, Some(Arc::clone(&entry)));
            entry
        });
        Some((change?, entry))
    }
}

/// Binds a statement for all executions, with parameters in place of these literals; `None` if they would differ from it.
async fn compile_change(
    frame: Frame,
    ast: &Ast,
    literals: Option<&FilterLiterals>,
    parameters: &[Option<PgType>],
    compile: PartCompiler,
) -> Result<Option<CompiledChange>, Error> {
    let masked = literals.map(|literals| literals.parameterize(ast));
    let Some(ast) = masked.as_ref().map_or(Some(ast), Option::as_ref) else { return Ok(None) };
    let mut bound = bind_change(&frame, ast, parameters.to_vec()).await?;
    if !bound.is_timeless
        || frame.catalog_use() == CatalogUse::Content
        || frame.link.has_calls()
        || (literals.is_some() && needs_literals(&mut bound))
    {
        return Ok(None);
    }
    let ctx = frame.ctx.clone();
    let compiling = async move { Ok(CompiledChange { programs: compile(&frame, &bound), bound }) };
    on_query_threads(&ctx, Box::pin(compiling)).await.map(Some)
}

/// Returns true if a literal may name an object, or be read with the fields of an `interval hour` that it is assigned to.
fn needs_literals(bound: &mut BoundStatement) -> bool {
    let is_interval =
        |own: PgType| catalog().element_of(own).unwrap_or(own).oid == PgType::INTERVAL.oid;
    let mut has_fields = |part: &Scalar| is_interval(part.pg_type) && part.pg_type.modifier >= 0;
    bound.parameters.iter().any(is_oid)
        || (bound.parameters.iter().copied().any(is_interval)
            && bound
                .parts_mut()
                .flat_map(|part| part.queries_mut())
                .any(|query| query.relation.any(&mut has_fields)))
}
