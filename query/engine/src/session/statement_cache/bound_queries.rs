//! Plans a query from the bound form in its entry. That serves the queries for which no program is fit, or whose rows are too many.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use hypertide_planner::{
    cagg::{cagg_table::BoundCagg, finer_cagg::answer_from_caggs},
    query_plan::QueryPlan,
    query_task::{charge_plans, on_query_threads},
    reusable_query::restore_literals,
};
use hypertide_runtime::Error;
use hypertide_sql::binder::tree::{BoundQuery, Scalar, ScalarKind};
use sqlparser::ast::Statement as Ast;

use super::{CachedStatement, StatementHit};
use crate::session::{
    Frame,
    bound_caggs::{bind_caggs_for, bucketed_tables},
    frame::CatalogUse,
    plan_query::{lowering_environment, plan_bound, plan_query},
};

/// Greatest size of the expressions of a kept query, in bytes. Views can make those of a short text large.
const BOUND_BYTES_MAX: usize = 128 << 10;

/// The bound form in an entry.
#[derive(Clone, Debug)]
pub(super) struct KeptQuery {
    pub(super) query: BoundQuery,
    /// True if each execution relaxes its security barriers, once it has its literals.
    pub(super) keeps_barriers: bool,
}

/// A query that is about to be planned.
pub(crate) struct QuerySource<'a> {
    pub(crate) ast: &'a Ast,
    pub(crate) values: &'a [ScalarValue],
    /// An entry with its bound form.
    pub(crate) hit: Option<StatementHit>,
}

impl QuerySource<'_> {
    /// Plans the query, from its syntax tree if the entry does not fit the frame.
    pub(crate) async fn plan(&self, frame: &Frame) -> Result<Arc<QueryPlan>, Error> {
        if let Some(hit) = self.hit.clone().filter(|own| own.entry.is_valid_at(&frame.snapshot)) {
            charge_plans(&frame.ctx, self.ast)?;
            match plan_entry(frame.clone(), hit, self.values).await {
                // Only the binder knows the position of an invalid literal.
                Err(error) if error.state.0.starts_with("22") => {}
                Err(error) => return Err(error),
                Ok(Some(plan)) => return Ok(plan),
                Ok(None) => {}
            }
        }
        plan_query(frame, self.ast, self.values).await
    }
}

/// Returns `None` if the slots of the entry cannot be filled, or if a continuous aggregate may need the literals as they were written.
async fn plan_entry(
    mut frame: Frame,
    hit: StatementHit,
    values: &[ScalarValue],
) -> Result<Option<Arc<QueryPlan>>, Error> {
    if hit.entry.uses_catalog {
        frame.note_catalog_use(CatalogUse::Definitions);
    }
    let (ctx, values) = (frame.ctx.clone(), hit.values(values).into_owned());
    let planning = async move {
        if !hit.entry.link(&mut frame).await {
            return Ok(None);
        }
        let KeptQuery { mut query, keeps_barriers } =
            hit.entry.bound.clone().expect("the entry was chosen for it");
        restore_literals(&mut query, &hit.literals);
        if keeps_barriers {
            query.relax_barriers();
        }
        let caggs = hit.entry.caggs_for(&frame, &query).await?;
        if !caggs.is_empty() {
            answer_from_caggs(&mut query.relation, &caggs, &lowering_environment(&frame, &values));
            // The query must repeat the conditions of an aggregate, but its lists may have become arrays and its enums parameters.
            let may_differ =
                !hit.literals.is_empty() && caggs.iter().any(|own| own.query.has_conditions());
            let is_answered = || bucketed_tables(&frame, &query).is_empty();
            if may_differ && !is_answered() {
                return Ok(None);
            }
        }
        Ok(Some(plan_bound(&frame, query, &values).await?))
    };
    on_query_threads(&ctx, Box::pin(planning)).await
}

impl CachedStatement {
    /// Returns the continuous aggregates that may answer its query. They are bound once, unless they call routines or warn.
    async fn caggs_for(
        &self,
        frame: &Frame,
        query: &BoundQuery,
    ) -> Result<Vec<Arc<BoundCagg>>, Error> {
        if let Some(caggs) = self.caggs.get() {
            return Ok(caggs.clone());
        }
        let own = frame.clone().with_own_catalog_use();
        let caggs = bind_caggs_for(&own, query).await?;
        frame.note_catalog_use(own.catalog_use());
        if own.catalog_use() < CatalogUse::Content {
            self.caggs.get_or_init(|| caggs.clone());
        }
        Ok(caggs)
    }
}

pub(super) fn is_worth_keeping(query: &BoundQuery) -> bool {
    let mut bytes = 0;
    !query.relation.any(&mut |part| {
        bytes += size_of::<Scalar>();
        if let ScalarKind::Constant(value) = &part.kind {
            bytes += value.size();
        }
        bytes > BOUND_BYTES_MAX
    })
}
