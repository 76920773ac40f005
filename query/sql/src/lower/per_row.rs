//! Queries that only filter one table and compute values from each row. They need expressions, but no plan.

use std::{collections::BTreeSet, sync::Arc};

use datafusion::{common::DFSchemaRef, logical_expr::Expr};

use super::{
    Environment, Lowering, Strictness, domain::Domain, scalar::has_subquery, subquery::conjuncts,
};
use crate::{
    Error,
    binder::tree::{BoundQuery, Relation},
};

/// The expressions of a query over single rows of a table.
#[derive(Clone, Debug)]
pub struct RowExpressions {
    /// Positions in the table of the columns that the expressions read, in ascending order.
    pub scanned: Vec<usize>,
    /// Names and types of these columns in the expressions.
    pub schema: DFSchemaRef,
    /// Conditions that a row must pass, one after the other.
    pub conditions: Vec<Expr>,
    /// Columns of the result.
    pub outputs: Vec<Expr>,
}

/// Plans the expressions of a query; `None` if it has subqueries, or does more than filter a table and compute columns.
pub fn lower_per_row(
    query: &BoundQuery,
    environment: &Environment,
) -> Result<Option<RowExpressions>, Error> {
    let (filtered, computed) = match &query.relation {
        Relation::Map { input, add } => (input.as_ref(), add.as_slice()),
        other => (other, [].as_slice()),
    };
    let Relation::Filter { input, conditions } = filtered else { return Ok(None) };
    let Relation::Table(scan) = input.as_ref() else { return Ok(None) };
    if conditions.iter().chain(computed.iter().map(|(_, value)| value)).any(has_subquery) {
        return Ok(None);
    }
    let mut lowering = Lowering::new(environment, Strictness::Strict);
    let (rows, domain) = (lowering.relation(input, &Domain::none())?, Domain::none());
    let expression = |scalar| lowering.expression(&rows, scalar, &domain);
    let outputs =
        query.output.iter().map(|column| match computed.iter().find(|(id, _)| *id == column.id) {
            Some((_, value)) => expression(value),
            None => rows.column(column.id),
        });
    let scanned: BTreeSet<usize> = scan.columns.iter().map(|(_, at)| *at).collect();
    Ok(Some(RowExpressions {
        scanned: scanned.into_iter().collect(),
        schema: Arc::clone(rows.plan.schema()),
        conditions: conditions
            .iter()
            .flat_map(conjuncts)
            .map(expression)
            .collect::<Result<_, _>>()?,
        outputs: outputs.collect::<Result<_, _>>()?,
    }))
}
