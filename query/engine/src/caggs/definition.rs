//! Checks the definition of a new continuous aggregate, and derives the columns of its store.

use std::ops::ControlFlow;

use hypertide_meta::catalog::{Relation as CatalogRelation, ViewQuery};
use hypertide_planner::cagg::{
    bucketed_query::{BucketedQuery, below_row_operators, invalid_query, invalid_view},
    cagg_table::{BUCKET_COLUMN, BoundCagg},
    closed_rows::expands_groups,
    tree_builder::fixed_environment,
};
use hypertide_proto::{
    ids::TableId,
    schema::{Column, TableSchema},
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::ColumnId,
    parser::tree_walk::{WalkStep, walk},
    pg_types::catalog::format_type,
};
use hypertide_system_catalog::view_query::parse_query;
use sqlparser::ast::{Distinct, Expr, Query, SetExpr, TableFactor};

use super::immutability::check_immutable;
use crate::session::{Frame, plan_query::bind_defining_query};

/// The store that a definition needs, and what the catalog keeps of it.
#[derive(Clone, Debug)]
pub(crate) struct CaggLayout {
    /// The hypertable, or the store of the continuous aggregate, that the definition reads.
    pub(crate) source: TableId,
    /// Columns of the store: `bucket`, `chunk`, the keys and the partials.
    pub(crate) columns: TableSchema,
    /// The key that holds the first hash column of the source.
    pub(crate) hash_column: Option<String>,
    pub(crate) key_columns: Vec<String>,
    /// For each column of the view, the bucket or key of the store that holds it.
    pub(crate) stored_as: Vec<Option<String>>,
    /// True if the column `chunk` holds chunks of the source.
    pub(crate) incremental: bool,
    /// True if the select list has a set-returning function.
    pub(crate) returns_sets: bool,
    /// Width in the units of slices, with months of 30 days.
    pub(crate) bucket_width: i64,
}

/// Refuses the clauses that a definition cannot have.
pub(crate) fn check_syntax(query: &Query) -> Result<(), Error> {
    let mut depth = 0;
    let mut is_lateral = false;
    let refused = walk(query, |step| {
        let what = match step {
            WalkStep::Query(query) => {
                depth += 1;
                refused_clause(query, depth, std::mem::take(&mut is_lateral))
            }
            WalkStep::QueryEnd => {
                depth -= 1;
                None
            }
            WalkStep::TableFactor(TableFactor::Table { sample: Some(_), .. }) => {
                return ControlFlow::Break(invalid_view("TABLESAMPLE is not supported."));
            }
            WalkStep::TableFactor(factor) => {
                is_lateral = matches!(factor, TableFactor::Derived { lateral: true, .. });
                None
            }
            WalkStep::Select(select) => {
                matches!(select.distinct, Some(Distinct::Distinct | Distinct::On(_)))
                    .then_some("DISTINCT")
            }
            WalkStep::Expr(Expr::Function(call)) => call.over.as_ref().map(|_| "window functions"),
            WalkStep::Relation(_) | WalkStep::Expr(_) | WalkStep::ExprEnd(_) => None,
        };
        what.map_or(ControlFlow::Continue(()), |what| {
            ControlFlow::Break(
                invalid_query(format_args!("A definition cannot have {what}."))
                    .with_hint("Move this part into the queries that read the view."),
            )
        })
    });
    refused.break_value().map_or(Ok(()), Err)
}

fn refused_clause(query: &Query, depth: usize, is_lateral: bool) -> Option<&'static str> {
    let has_limit = query.limit_clause.is_some() || query.fetch.is_some();
    let clauses = [
        (query.with.is_some(), "WITH"),
        (depth > 1 && !is_lateral, "subqueries"),
        (depth == 1 && has_limit, "LIMIT or OFFSET"),
        (!query.locks.is_empty(), "FOR UPDATE or FOR SHARE"),
        (matches!(*query.body, SetExpr::SetOperation { .. }), "UNION, INTERSECT or EXCEPT"),
    ];
    clauses.into_iter().find_map(|(is_present, what)| is_present.then_some(what))
}

/// Analyses a definition that has passed [`check_syntax`]. Refuses one that cannot be kept exact.
pub(crate) async fn define(frame: &Frame, view: &ViewQuery) -> Result<CaggLayout, Error> {
    let catalog = &frame.snapshot.image.catalog;
    for source in &view.sources {
        let is_view = matches!(catalog.relation(source.relation), Some(CatalogRelation::View(view)) if view.cagg.is_none());
        if is_view || catalog.cagg_stored_in(source.relation).is_some() {
            return Err(invalid_view(format_args!(
                "\"{}\" is neither a table nor a continuous aggregate.",
                source.name
            )));
        }
    }
    // The bodies of its functions must mean the same as in a refresh, whatever the search path is.
    let frame = &frame.with_stored_names();
    let (mut bound, _) = bind_defining_query(
        &frame.without_forced_policies(),
        &parse_query(&view.text)?,
        Vec::new(),
    )
    .await?;
    let groups = below_row_operators(&mut bound.relation).clone();
    let query = BucketedQuery::of_view(&mut bound.relation, &[], &fixed_environment())?;
    check_immutable(&query.bucket.1, &groups)?;
    if let Some(lower) = &query.lower {
        check_stacking(&query, lower)?;
    }
    let key_columns: Vec<String> =
        (1..=query.keys.len()).map(|number| format!("key_{number}")).collect();
    let stored_as = |id: ColumnId| {
        let key = query.keys.iter().zip(&key_columns).find(|((key, _), _)| *key == id);
        key.map(|(_, name)| name.clone())
            .or_else(|| (id == query.bucket.0).then(|| BUCKET_COLUMN.to_owned()))
    };
    let too_wide = |_| Error::of("22023", "invalid bucket width for time bucket function");
    Ok(CaggLayout {
        source: query.source.id,
        columns: store_schema(&query, &key_columns)?,
        hash_column: query.hash_key().and_then(stored_as),
        stored_as: bound.output.iter().map(|column| stored_as(column.id)).collect(),
        incremental: query.is_incremental(),
        returns_sets: expands_groups(&bound.relation),
        bucket_width: query.grid.nominal_width().try_into().map_err(too_wide)?,
        key_columns,
    })
}

fn store_schema(query: &BucketedQuery, keys: &[String]) -> Result<TableSchema, Error> {
    let values = query.source_calls().into_iter().zip(1..);
    let values = values.map(|((_, call), number)| {
        format!("{}_{number}", call.procedure.name.trim_start_matches("pg."))
    });
    let names = [BUCKET_COLUMN, "chunk"]
        .map(str::to_owned)
        .into_iter()
        .chain(keys.iter().cloned())
        .chain(values);
    let columns = names.zip(query.store_columns()).map(|(name, column)| {
        let refused = || {
            invalid_query(format_args!(
                "Values of type {} cannot be stored.",
                format_type(column.pg_type)
            ))
        };
        let column = Column::new(&name, column.pg_type.to_column().ok_or_else(refused)?);
        Ok(Column { nullable: name != BUCKET_COLUMN, ..column })
    });
    Ok(TableSchema::of(columns.collect::<Result<_, Error>>()?))
}

/// Refuses buckets that would cut those of the continuous aggregate below.
fn check_stacking(query: &BucketedQuery, lower: &BoundCagg) -> Result<(), Error> {
    let name = &lower.name;
    if lower.query.joins.is_some() {
        return Err(invalid_view(format_args!(
            "\"{name}\" has a join, which is computed only when it is read."
        ))
        .with_hint("Move the join into the upper continuous aggregate."));
    }
    let (own, finer) = (&query.grid, &lower.query.grid);
    let refused = |what: &str| {
        Error::of("0A000", format_args!("cannot create continuous aggregate with {what}"))
    };
    if own.width.months == 0 && finer.width.months != 0 {
        return Err(refused("fixed-width bucket on top of one using variable-width bucket"));
    }
    if own.nominal_width() % finer.nominal_width() != 0 {
        return Err(refused("incompatible bucket width")
            .with_detail(format_args!("The width must be a multiple of that of \"{name}\".")));
    }
    if !own.is_aligned_like(finer) {
        return Err(refused("different bucket origin or offset values")
            .with_detail(format_args!("They must be those of \"{name}\".")));
    }
    Ok(())
}
