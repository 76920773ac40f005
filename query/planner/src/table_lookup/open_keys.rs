//! Keys that read parameters, as `doc ->> $1` does. The constants of an indexed expression become parameters in the shape of a text,
//! and some drivers send them as such. Data nodes need them as constants, so each set of values gets a lookup of its own.

use std::{collections::BTreeSet, sync::Arc};

use datafusion::{
    common::{
        ScalarValue,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    logical_expr::{Expr, lit},
};
use hypertide_distributed::ScanOrder;
use hypertide_runtime::{Error, generation_cache::GenerationCache};
use hypertide_sql::lower::OpenExpression;

use super::{TableLookup, needs_plan};
use crate::{
    compiled_expression::ExecutionValues, context::QueryContext, query_task::on_query_threads,
    stored_table::StoredTable,
};

/// Number of sets of values in one generation of the cache of a lookup.
const GENERATION_LOOKUPS: usize = 8;

/// All that a lookup needs to be created again for the values of its parameters.
#[derive(Debug)]
pub(super) struct OpenKeys {
    positions: Vec<usize>,
    keys: Vec<Expr>,
    order: Option<ScanOrder>,
    /// The parameters that the keys read.
    parameters: BTreeSet<usize>,
    filled: GenerationCache<Vec<ScalarValue>, Arc<TableLookup>, GENERATION_LOOKUPS>,
}

impl OpenKeys {
    /// Returns `None` if no key reads a parameter.
    pub(super) fn new(
        positions: &[usize],
        keys: &[Expr],
        order: Option<&ScanOrder>,
    ) -> Option<Self> {
        let parameters: BTreeSet<usize> = keys.iter().flat_map(parameters_of).collect();
        (!parameters.is_empty()).then(|| Self {
            positions: positions.to_vec(),
            keys: keys.to_vec(),
            order: order.cloned(),
            parameters,
            filled: GenerationCache::default(),
        })
    }
}

impl TableLookup {
    /// Returns true if an index serves a key, as one does that has any expression over the same columns, or the time that it rounds.
    pub(crate) fn has_index_for(key: &Expr, table: &StoredTable, ctx: &QueryContext) -> bool {
        let columns = &table.table().columns;
        let read: BTreeSet<usize> =
            key.column_refs().into_iter().filter_map(|own| columns.position(&own.name)).collect();
        Self::new(table.clone(), &Vec::from_iter(read), std::slice::from_ref(key), None, ctx)
            .is_some_and(|lookup| lookup.is_indexed(0) || lookup.bounds_indexed_time(0))
    }

    /// Returns the lookup for one execution; `None` if this one serves all.
    pub(crate) async fn with_values(
        &self,
        execution: &ExecutionValues<'_>,
        ctx: &QueryContext,
    ) -> Result<Option<Arc<Self>>, Error> {
        let Some(open) = &self.open_keys else { return Ok(None) };
        let values = open.parameters.iter().map(|at| execution.parameter(*at).cloned());
        let values: Vec<_> = values.collect::<Result<_, _>>()?;
        if let Some(known) = open.filled.get(&values) {
            return Ok(Some(known));
        }
        let keys = open.keys.iter().map(|key| fill(key, |at| execution.parameters.get(at)));
        let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
        let (table, positions, order) =
            (self.table.clone(), open.positions.clone(), open.order.clone());
        let owned = ctx.clone();
        // A constant such as a pattern may take long to prepare.
        let creating = async move { Ok(Self::new(table, &positions, &keys, order, &owned)) };
        let lookup = on_query_threads(ctx, Box::pin(creating)).await?;
        let mut lookup = lookup.ok_or_else(|| needs_plan("no key has these constants"))?;
        lookup.order_by(self.key_order.clone());
        let lookup = Arc::new(lookup);
        open.filled.insert(values, Arc::clone(&lookup));
        Ok(Some(lookup))
    }
}

/// Returns true if a key reads parameters.
pub(crate) fn is_open(key: &Expr) -> bool {
    !parameters_of(key).is_empty()
}

/// Returns a key with NULL for each parameter. Its columns and its type suffice to find its index.
pub(super) fn with_nulls(key: &Expr) -> Option<Expr> {
    fill(key, |_| None).ok()
}

/// Puts values in the places of the parameters, and NULL for those that have none.
pub(super) fn fill<'a>(
    key: &Expr,
    value_of: impl Fn(usize) -> Option<&'a ScalarValue>,
) -> Result<Expr, Error> {
    let filled = key.clone().transform_up(|part| {
        let Some((at, data_type)) = OpenExpression::parameter_in(&part) else {
            return Ok(Transformed::no(part));
        };
        Ok(Transformed::yes(lit(match value_of(at) {
            // Lists may differ in the nullability of their elements.
            Some(value) => value.cast_to(data_type)?,
            None => ScalarValue::try_from(data_type)?,
        })))
    });
    Ok(filled?.data)
}

fn parameters_of(key: &Expr) -> Vec<usize> {
    let mut found = Vec::new();
    let walked = key.apply(|part| {
        found.extend(OpenExpression::parameter_in(part).map(|(at, _)| at));
        Ok(TreeNodeRecursion::Continue)
    });
    walked.expect("no step fails");
    found
}
