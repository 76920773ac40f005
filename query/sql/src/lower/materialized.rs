//! Relations that are computed once and read several times: common table expressions, and outer rows that a subquery reads
//! again for its domain.
//!
//! ```text
//! MaterializedCte: cte1
//!   Aggregate ...                 the relation
//!   Join                          the rest of the statement
//!     MaterializedCteScan: cte1
//!     MaterializedCteScan: cte1
//! ```
//!
//! Scans with filters and projections are not materialized: each use reads only the chunks and columns that it needs.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use arrow::datatypes::DataType;
use datafusion::{
    common::{Column, ExprSchema as _},
    logical_expr::{
        Limit, LogicalPlan, MaterializedCte, MaterializedCteId, MaterializedCtePlan,
        MaterializedCteScan, Sort, TableType,
    },
};

use super::{
    Lowering,
    domain::Domain,
    optimizer::without_dependencies,
    rows::{Rows, project},
    scalar::{has_subquery, has_volatile},
};
use crate::{
    Error,
    binder::tree::{ColumnId, Relation, SharedRelation},
};

/// Relations that the plan computes once.
#[derive(Debug, Default)]
pub(super) struct Materialized {
    relations: Vec<MaterializedRelation>,
    /// Number of recursive terms around the relation that is planned now. Each step of a recursion computes the relations of
    /// its own again.
    pub(super) depth: usize,
    /// Common table expressions by their address.
    shared: HashMap<*const SharedRelation, Rows>,
}

#[derive(Debug)]
struct MaterializedRelation {
    scan: MaterializedCteScan,
    plan: LogicalPlan,
    depth: usize,
}

/// Plan that gives outer rows a second time.
#[derive(Clone, Debug)]
pub(super) enum Source {
    /// There are no outer rows.
    None,
    /// Plan that is cheap enough to run twice.
    Plan(LogicalPlan),
    /// Scan of the outer rows, which [`Materialized::share`] materializes.
    Scan(MaterializedCteScan),
}

impl Source {
    /// Returns the source for rows of which it must have the given columns.
    pub(super) fn of(rows: &Rows, columns: &[&Column], name: &str) -> Self {
        let base = rows.base.as_ref();
        let base =
            base.filter(|base| columns.iter().all(|column| base.schema().has_column(column)));
        match base {
            Some(base) => Self::Plan(base.clone()),
            None if is_cheap(&rows.plan) => Self::Plan(rows.plan.clone()),
            None => Self::Scan(new_scan(&rows.plan, name)),
        }
    }

    /// Returns the plan.
    pub(super) fn plan(&self) -> Option<LogicalPlan> {
        match self {
            Self::None => None,
            Self::Plan(plan) => Some(plan.clone()),
            Self::Scan(scan) => Some(scan_plan(scan)),
        }
    }

    /// Returns the Arrow type of a column.
    pub(super) fn data_type(&self, column: &Column) -> Option<DataType> {
        let schema = match self {
            Self::None => return None,
            Self::Plan(plan) => plan.schema(),
            Self::Scan(scan) => scan.schema(),
        };
        Some(schema.field_from_column(column).ok()?.data_type().clone())
    }
}

fn new_scan(plan: &LogicalPlan, name: &str) -> MaterializedCteScan {
    MaterializedCteScan::new(MaterializedCteId::next(), name, without_dependencies(plan.schema()))
}

fn scan_plan(scan: &MaterializedCteScan) -> LogicalPlan {
    LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan.clone()))
}

impl Materialized {
    /// Returns the plan of outer rows that a subquery reads as well: a scan if they are materialized.
    pub(super) fn share(&mut self, plan: LogicalPlan, source: &Source) -> LogicalPlan {
        let Source::Scan(scan) = source else { return plan };
        self.relations.push(MaterializedRelation { scan: scan.clone(), plan, depth: self.depth });
        scan_plan(scan)
    }

    /// Adds the relations to the plan of a statement, below its ORDER BY. DataFusion would drop a sort under them: it looks for
    /// the order of a result only through nodes with one input.
    pub(super) fn wrap_statement(&mut self, plan: LogicalPlan) -> Result<LogicalPlan, Error> {
        if self.relations.is_empty() {
            return Ok(plan);
        }
        Ok(match plan {
            LogicalPlan::Projection(projection) => {
                let input = self.wrap_statement(Arc::unwrap_or_clone(projection.input))?;
                project(input, projection.expr)?
            }
            LogicalPlan::Sort(sort) => {
                let input = Arc::new(self.wrap_statement(Arc::unwrap_or_clone(sort.input))?);
                LogicalPlan::Sort(Sort { input, ..sort })
            }
            LogicalPlan::Limit(limit) => {
                let input = Arc::new(self.wrap_statement(Arc::unwrap_or_clone(limit.input))?);
                LogicalPlan::Limit(Limit { input, ..limit })
            }
            other => self.wrap(other, 0),
        })
    }

    /// Adds the relations of this and greater depths to the plan that reads them.
    pub(super) fn wrap(&mut self, mut plan: LogicalPlan, depth: usize) -> LogicalPlan {
        let own = |relation: &mut MaterializedRelation| relation.depth >= depth;
        let mut relations: Vec<_> = self.relations.extract_if(.., own).collect();
        // A relation reads only relations with lower ids, which therefore belong outside.
        relations.sort_by_key(|relation| relation.scan.id());
        for relation in relations.into_iter().rev() {
            plan = LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(MaterializedCte {
                id: relation.scan.id(),
                name: relation.scan.name().to_owned(),
                cte: Arc::new(relation.plan),
                continuation: Arc::new(plan),
            }));
        }
        plan
    }
}

impl Lowering<'_> {
    /// Plans a use of a common table expression. `columns` are the ids of this use and of the definition.
    pub(super) fn shared(
        &mut self,
        definition: &Arc<SharedRelation>,
        columns: &[(ColumnId, ColumnId)],
    ) -> Result<Rows, Error> {
        if !definition.relation.outer_columns().is_empty() {
            return Err(Error::unsupported(
                "a volatile WITH query that reads columns of an outer query",
            ));
        }
        let key = Arc::as_ptr(definition);
        let inline = !definition.is_materialized && is_simple(&definition.relation);
        let is_in_step = !self.work_tables.is_empty();
        if inline || is_in_step && reads_last_step(&definition.relation, &mut Vec::new()) {
            let rows = self.relation(&definition.relation, &Domain::none())?;
            let column = |(id, defined): &(ColumnId, ColumnId)| {
                Some((*id, rows.columns.get(defined)?.clone()))
            };
            let own = columns.iter().filter_map(column).collect();
            return Ok(Rows::new(rows.plan, own));
        }
        let rows = if let Some(known) = self.materialized.shared.get(&key) {
            known.clone()
        } else {
            let rows = self.shared_once(definition, columns)?;
            self.materialized.shared.insert(key, rows.clone());
            rows
        };
        self.renamed(rows, columns)
    }

    /// Plans a common table expression as a relation that is computed once, and returns a scan of it.
    fn shared_once(
        &mut self,
        definition: &SharedRelation,
        columns: &[(ColumnId, ColumnId)],
    ) -> Result<Rows, Error> {
        // Its rows are the same in each step of a recursion around it.
        let depth = std::mem::take(&mut self.materialized.depth);
        let rows = self.relation(&definition.relation, &Domain::none());
        self.materialized.depth = depth;
        let rows = rows?;
        let ids: BTreeMap<_, _> = columns.iter().map(|(_, defined)| (*defined, ())).collect();
        let mut kept = Rows::new(rows.plan, BTreeMap::new());
        for id in ids.into_keys() {
            let column = rows.columns.get(&id);
            let column =
                column.ok_or_else(|| Error::of("XX000", "a shared column has no source"))?;
            kept.columns.insert(id, column.clone());
        }
        let scanned = kept.used_columns();
        kept.plan = project(kept.plan, scanned)?;
        let scan = new_scan(&kept.plan, &definition.name);
        let relation = MaterializedRelation { scan: scan.clone(), plan: kept.plan, depth: 0 };
        self.materialized.relations.push(relation);
        Ok(Rows::new(scan_plan(&scan), kept.columns))
    }

    /// Gives the columns of a common table expression names of their own, so that two uses can be joined.
    fn renamed(&mut self, rows: Rows, columns: &[(ColumnId, ColumnId)]) -> Result<Rows, Error> {
        let mut renamed = Vec::new();
        let mut own = BTreeMap::new();
        for (id, defined) in columns {
            let name = self.column_name();
            renamed.push(rows.column(*defined)?.alias(&name));
            own.insert(*id, Column::new_unqualified(name));
        }
        Ok(Rows::new(project(rows.plan, renamed)?, own))
    }
}

/// Returns true for a scan with filters and projections.
fn is_simple(relation: &Relation) -> bool {
    let mut simple = matches!(
        relation,
        Relation::Table(_) | Relation::OneRow | Relation::Filter { .. } | Relation::Map { .. }
    );
    relation.each_scalar(&mut |scalar| {
        simple = simple && !has_volatile(scalar) && !has_subquery(scalar)
    });
    relation.each_input(&mut |input| simple = simple && is_simple(input));
    simple
}

/// Returns true if a relation reads the last step of a recursion around it. `own` are the recursions within it.
fn reads_last_step(relation: &Relation, own: &mut Vec<u32>) -> bool {
    let mut reads = match relation {
        Relation::LastStep { recursion, .. } => !own.contains(recursion),
        Relation::Shared { definition, .. } => reads_last_step(&definition.relation, own),
        Relation::Recursive(recursive) => {
            own.push(recursive.recursion);
            false
        }
        _ => false,
    };
    relation.each_input(&mut |input| reads = reads || reads_last_step(input, own));
    reads
}

/// Returns true if reading the rows of a plan twice costs less than keeping them.
pub(super) fn is_cheap(plan: &LogicalPlan) -> bool {
    match plan {
        // The rows of the last step of a recursion can be read only once.
        LogicalPlan::TableScan(scan) => scan.source.table_type() != TableType::Temporary,
        LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(_))
        | LogicalPlan::EmptyRelation(_) => true,
        LogicalPlan::Filter(filter) => !filter.predicate.is_volatile() && is_cheap(&filter.input),
        LogicalPlan::Projection(projection) => {
            !projection.expr.iter().any(datafusion::logical_expr::Expr::is_volatile)
                && is_cheap(&projection.input)
        }
        _ => false,
    }
}
