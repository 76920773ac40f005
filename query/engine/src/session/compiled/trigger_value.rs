//! Expressions of triggers that run on whole batches: WHEN, and the values that a function assigns to NEW.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, RecordBatch},
    compute::concat,
};
use futures::TryStreamExt as _;
use hypertide_meta::catalog::{Table, Trigger};
use hypertide_planner::{compiled_expression::CompiledQuery, stored_table::StoredTable};
use hypertide_runtime::Error;
use hypertide_sql::binder::{Binder, Environment, statement::Returning};
use hypertide_system_catalog::trigger_ddl::parse_condition;
use sqlparser::{ast::Expr, tokenizer::Location};

use super::{NameContext, or_planned};
use crate::session::{
    Frame,
    frame::CatalogUse,
    plan_query::{bind, literal_texts, plan_bound},
};

/// An expression over the columns of NEW, followed by those of OLD.
#[derive(Debug)]
pub(crate) struct TriggerValue {
    bound: Returning,
    /// `None` if the expression needs a plan.
    compiled: Option<CompiledQuery>,
    /// The places of its literals of dates and times, with texts that have the same values in every session.
    pub(crate) literals: Vec<(Location, String)>,
}

/// The WHEN of a trigger, for all sessions.
#[derive(Debug)]
pub(super) struct CompiledCondition {
    names: NameContext,
    value: Arc<TriggerValue>,
}

impl TriggerValue {
    /// Binds the value for the column at the position `target`, or else a condition.
    pub(crate) async fn bind(
        frame: &Frame,
        table: &Table,
        value: Expr,
        target: Option<usize>,
    ) -> Result<Self, Error> {
        let table = StoredTable::definition(table);
        let owned = frame.clone();
        bind(frame, value, Vec::new(), move |value, schema, environment| {
            let environment = &Environment { parameters: None, ..*environment };
            let binder = Binder::new(schema, environment);
            let (bound, literals) = binder.bind_trigger_value(&table, value, target)?;
            let compiled =
                or_planned(CompiledQuery::new(&bound.query, owned.text_style(), &owned.ctx));
            Ok(Self { bound, compiled, literals: literal_texts(literals, owned.zone)? })
        })
        .await
    }

    /// Returns the WHEN of a trigger, if it has one.
    pub(crate) async fn of_condition(
        frame: &Frame,
        table: &Table,
        trigger: &Trigger,
    ) -> Result<Option<Arc<Self>>, Error> {
        let Some(stored) = &trigger.rule.condition else { return Ok(None) };
        let is_current = frame.snapshot.image.catalog.table(table.id) == Some(table);
        let cache = (is_current && frame.ctx.statement().caches_plans)
            .then_some(&frame.engine.compiled.conditions);
        let key = (table.id, trigger.name.clone(), frame.text_style().to_string());
        if let Some(known) =
            cache.and_then(|own| own.get(&key)).filter(|own| own.names.holds_in(frame))
        {
            return Ok(Some(Arc::clone(&known.value)));
        }
        let own = frame.for_stored_text().with_own_catalog_use();
        let value = Arc::new(
            Self::bind(&own, table, parse_condition(&table.columns, stored)?, None).await?,
        );
        frame.note_catalog_use(own.catalog_use());
        if let Some(cache) = cache
            && value.compiled.is_some()
            && own.catalog_use() < CatalogUse::Content
        {
            cache.insert(
                key,
                Arc::new(CompiledCondition {
                    names: NameContext::of(frame),
                    value: Arc::clone(&value),
                }),
            );
        }
        Ok(Some(value))
    }

    /// Computes the values for at least one row.
    pub(crate) async fn evaluate(
        &self,
        frame: &Frame,
        rows: RecordBatch,
    ) -> Result<ArrayRef, Error> {
        let results: Vec<RecordBatch> = match &self.compiled {
            Some(query) => query.run(&rows, &frame.execution(&[])).await?,
            None => {
                self.bound.rows.set_rows(&[rows])?;
                let plan = plan_bound(frame, self.bound.query.clone(), &[]).await?;
                plan.execute_for_insert(&frame.ctx).await?.try_collect().await?
            }
        };
        if let [only] = results.as_slice() {
            return Ok(Arc::clone(only.column(0)));
        }
        let arrays: Vec<&dyn Array> = results.iter().map(|rows| rows.column(0).as_ref()).collect();
        Ok(concat(&arrays)?)
    }
}
