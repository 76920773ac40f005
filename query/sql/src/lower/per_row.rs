//! Queries that only filter one table and compute values from each row. They need expressions, but no plan.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use datafusion::{common::DFSchema, logical_expr::Expr};

use super::{
    Environment, ExpressionInput, Lowering, OpenExpression, Strictness, domain::Domain,
    scalar::has_subquery,
};
use crate::{
    Error,
    binder::tree::{BoundQuery, Relation, Scalar},
};

/// The expressions of a query over single rows of a table.
#[derive(Debug)]
pub struct RowExpressions {
    /// Conditions that a row must pass, one after the other.
    pub conditions: Vec<OpenExpression>,
    /// Columns of the result.
    pub outputs: Vec<OpenExpression>,
}

/// Plans the expressions of a query for one execution; `None` if it has subqueries, or does more than filter a table and compute columns.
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
    let open = |expr: Result<Expr, Error>| {
        let expr = expr?;
        let used = expr.column_refs();
        let columns = rows.plan.schema().iter().zip(&scanned);
        let (fields, inputs) = columns
            .filter(|((_, field), _)| used.iter().any(|column| column.name == *field.name()))
            .map(|((table, field), at)| {
                ((table.cloned(), Arc::clone(field)), ExpressionInput::Column(*at))
            })
            .unzip();
        let schema = DFSchema::new_with_metadata(fields, HashMap::new())?;
        Ok::<_, Error>(OpenExpression { expr, schema, inputs, may_take_long: true })
    };
    let conditions = conditions.iter().flat_map(Scalar::conjuncts).map(expression);
    Ok(Some(RowExpressions {
        conditions: conditions.map(open).collect::<Result<_, _>>()?,
        outputs: outputs.map(open).collect::<Result<_, _>>()?,
    }))
}
