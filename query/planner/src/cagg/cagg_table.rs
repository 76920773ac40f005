//! The table that stands for the groups of a continuous aggregate in a bound query.

use std::sync::Arc;

use arrow::datatypes::{Field, Fields, Schema, SchemaRef};
use async_trait::async_trait;
use datafusion::{
    catalog::{Session, TableProvider},
    common::DFSchema,
    datasource::{provider_as_source, source_as_provider},
    error::Result,
    logical_expr::{
        EmptyRelation, Expr, LogicalPlan, LogicalPlanBuilder, TableProviderFilterPushDown,
        TableType, utils::conjunction,
    },
    physical_plan::ExecutionPlan,
    prelude::ident,
};
use hypertide_meta::catalog::{CaggView, Catalog, Table};
use hypertide_proto::{ids::TableId, time::TimeRange};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        schema::{ColumnDefinition, TableDefinition},
        tree::{OutputColumn, Relation, SortKey},
    },
    lower::{Strictness, lower_query},
    pg_types::catalog::catalog,
};

use super::{
    bucketed_query::{BucketedQuery, below_row_operators},
    cagg_state::CaggState,
    closed_rows::{ClosedColumns, stored_order},
    range_set::RangeSet,
    tree_builder::{TypedId, fixed_environment, scan, select},
};
use crate::{context::QueryContext, prune};

/// Name of the first column of a store and of a [`CaggTable`].
pub const BUCKET_COLUMN: &str = "bucket";
/// Position of the column `chunk` in a store, and of its first key.
pub const ORIGIN_AT: usize = 1;
pub(super) const FIRST_KEY_AT: usize = 2;

/// A continuous aggregate with its bound definition. It holds nothing that a commit changes.
#[derive(Debug)]
pub struct BoundCagg {
    pub view: TableId,
    pub name: String,
    pub store: Arc<Table>,
    pub materialized_only: bool,
    pub query: BucketedQuery,
    pub closed: ClosedColumns,
}

/// The rows of a [`CaggTable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CaggReading {
    /// The groups at the snapshot.
    Exact,
    /// The groups as of their last folds.
    Stored,
    /// Partials, with the columns of the store, of the rows that the source has at the snapshot.
    LivePartials,
    /// The same, merged into one row for each group.
    LiveGroups,
}

/// Rows of a continuous aggregate.
#[derive(Debug)]
pub struct CaggTable {
    cagg: Arc<BoundCagg>,
    reading: CaggReading,
    /// Times of the source's rows; whole buckets, except for the two live readings.
    window: RangeSet,
    columns: Vec<TypedId>,
    schema: SchemaRef,
}

impl CaggTable {
    /// Puts the table in the place of the GROUP BY in the bound query of a continuous aggregate.
    pub fn replace_groups(
        catalog: &Catalog,
        found: CaggView<'_>,
        relation: &mut Relation,
        order: &[SortKey],
        output: &[OutputColumn],
    ) -> Result<(), Error> {
        let query = BucketedQuery::of_view(relation, order, &fixed_environment())?;
        let store = catalog.table(found.cagg.store).expect("a continuous aggregate has its store");
        let name = found.view.header.name.clone();
        let closed = ClosedColumns::bind(found.cagg, store, &query, relation, output);
        let stored_types = stored_order(store).map(|(_, column)| Some(column.column_type));
        if !stored_types.eq(query
            .store_columns()
            .iter()
            .chain(&closed.stored)
            .map(|column| column.pg_type.to_column()))
        {
            let message = format_args!(
                "the stored columns of continuous aggregate \"{name}\" do not fit its definition"
            );
            return Err(Error::of("XX001", message).with_hint("Drop it and create it again."));
        }
        let materialized_only = found.cagg.materialized_only;
        let cagg = Arc::new(BoundCagg {
            view: found.view.id,
            name,
            store: Arc::new(store.clone()),
            materialized_only,
            query,
            closed,
        });
        let table = Self::definition(&cagg, cagg.view_reading(), TimeRange::ALL.into());
        *below_row_operators(relation) = scan(table, &cagg.shown_columns());
        Ok(())
    }

    /// Defines rows of a continuous aggregate for a bound query.
    pub(super) fn definition(
        cagg: &Arc<BoundCagg>,
        reading: CaggReading,
        window: RangeSet,
    ) -> Arc<TableDefinition> {
        let columns = match reading {
            CaggReading::Exact | CaggReading::Stored => cagg.shown_columns(),
            CaggReading::LivePartials | CaggReading::LiveGroups => cagg.query.store_columns(),
        };
        let defined = columns.iter().enumerate().map(|(at, column)| ColumnDefinition {
            name: if at == 0 { BUCKET_COLUMN.to_owned() } else { format!("g{at}") },
            pg_type: column.pg_type,
            nullable: true,
            generation: None,
        });
        let defined: Vec<_> = defined.collect();
        let fields = defined
            .iter()
            .map(|column| Field::new(&column.name, catalog().arrow_type(column.pg_type), true));
        let schema = Arc::new(Schema::new(fields.collect::<Fields>()));
        Arc::new(TableDefinition {
            schema: cagg.store.schema.clone(),
            name: cagg.name.clone(),
            columns: defined,
            primary_key: Vec::new(),
            source: provider_as_source(Arc::new(Self {
                cagg: Arc::clone(cagg),
                reading,
                window,
                columns,
                schema,
            })),
        })
    }

    /// Returns the continuous aggregate behind a table; `None` for other tables.
    pub fn cagg_of(table: &TableDefinition) -> Option<Arc<BoundCagg>> {
        Some(Arc::clone(&source_as_provider(&table.source).ok()?.downcast_ref::<Self>()?.cagg))
    }

    /// Returns true if a plan scans such a table, and so has more operators than it shows.
    pub(crate) fn is_scanned_by(plan: &LogicalPlan) -> bool {
        match plan {
            LogicalPlan::TableScan(scan) => {
                source_as_provider(&scan.source).is_ok_and(|table| table.is::<Self>())
            }
            other => other.inputs().into_iter().any(Self::is_scanned_by),
        }
    }

    /// Returns the plan of a scan at the snapshot of a statement, which is not optimized yet.
    pub(crate) async fn plan_rows(
        &self,
        ctx: &QueryContext,
        projection: Option<&[usize]>,
        filters: &[Expr],
    ) -> Result<LogicalPlan> {
        let wanted = projection
            .map_or_else(|| Ok(self.schema()), |at| self.schema.project(at).map(Arc::new))?;
        let Some(rows) = self.rows(ctx, filters).await? else {
            let schema = Arc::new(DFSchema::try_from(wanted)?);
            return Ok(LogicalPlan::EmptyRelation(EmptyRelation {
                produce_one_row: false,
                schema,
            }));
        };
        let lowered =
            lower_query(&select(rows, &self.columns), &fixed_environment(), Strictness::Strict)?;
        let outputs = lowered.plan.schema().columns().into_iter().zip(self.schema.fields());
        let named = outputs.map(|(output, field)| Expr::Column(output).alias(field.name()));
        let mut plan = LogicalPlanBuilder::from(lowered.plan).project(named)?;
        if let Some(condition) = conjunction(filters.iter().cloned()) {
            plan = plan.filter(condition)?;
        }
        plan.project(wanted.fields().iter().map(|field| ident(field.name())))?.build()
    }

    /// Returns the rows at the snapshot of a statement; `None` if there are none.
    async fn rows(&self, ctx: &QueryContext, filters: &[Expr]) -> Result<Option<Relation>, Error> {
        let state = CaggState::new(&self.cagg, ctx)?;
        let Some(span) = prune::condition(&self.cagg.store, filters).time_span() else {
            return Ok(None);
        };
        let window: RangeSet = self.window.within(self.cagg.query.grid.widen(span)).collect();
        let first_key = if self.reading == CaggReading::LiveGroups { FIRST_KEY_AT } else { 1 };
        let keys = first_key..first_key + self.cagg.query.keys.len();
        let has_all_keys = filters
            .iter()
            .flat_map(Expr::column_refs)
            .all(|column| self.schema.index_of(&column.name).is_ok_and(|at| !keys.contains(&at)));
        match self.reading {
            CaggReading::Exact => {
                let groups = state.exact_groups(&state.open_buckets(&window), has_all_keys).await?;
                Ok(state.with_fixed_rows(groups, &window))
            }
            CaggReading::Stored => {
                Ok(state
                    .with_fixed_rows(state.stored_groups(&state.open_buckets(&window)), &window))
            }
            CaggReading::LivePartials => Ok(state.live_partials(&window)),
            CaggReading::LiveGroups => state.live_groups(&window, has_all_keys).await,
        }
    }
}

impl BoundCagg {
    /// Returns the rows that the view shows.
    pub(super) const fn view_reading(&self) -> CaggReading {
        if self.materialized_only { CaggReading::Stored } else { CaggReading::Exact }
    }
}

#[async_trait]
impl TableProvider for CaggTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Exact; filters.len()])
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let ctx = QueryContext::of(session);
        let plan = self.plan_rows(ctx, projection, filters).await?;
        ctx.create_input_plan(&ctx.optimize(&plan)?).await
    }
}
