//! Binds continuous aggregates that a statement does not name: to refresh them, or to answer a query on their source.

use std::{collections::BTreeSet, sync::Arc};

use datafusion::common::ScalarValue;
use hypertide_planner::cagg::{
    bucketed_query::below_row_operators,
    cagg_table::{BoundCagg, CaggTable},
    finer_cagg::{add_bucketed_tables, answer_from_caggs},
};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::binder::{
    Binder,
    tree::{BoundQuery, Relation},
};
use hypertide_system_catalog::{
    routine_ddl::reachable_objects,
    view_query::{full_name, parse_query},
};

use super::{
    Frame,
    plan_query::{bind, bind_defining_query, lowering_environment},
};

/// Setting that lets continuous aggregates answer queries on their hypertables.
pub(super) const USE_CAGGS: &str = "hypertide.use_caggs";

/// Binds the definition of a continuous aggregate, with the rights of its owner.
pub(crate) async fn bind_cagg(frame: &Frame, view: TableId) -> Result<Arc<BoundCagg>, Error> {
    let found = frame.snapshot.defining().catalog.cagg(view);
    let view = found
        .ok_or_else(|| {
            Error::of("42P01", "the continuous aggregate was dropped, or is not committed yet")
        })?
        .view;
    let frame = &frame.as_owner_of(hypertide_meta::catalog::Relation::View(view));
    let header = &view.header;
    let query = parse_query(&format!("SELECT 1 FROM {}", full_name(&header.schema, &header.name)))?;
    let (mut bound, _) = bind_defining_query(frame, &query, Vec::new()).await?;
    let Relation::Table(scan) = below_row_operators(&mut bound.relation) else {
        unreachable!("a table has replaced the GROUP BY")
    };
    Ok(CaggTable::cagg_of(&scan.table).expect("the view is a continuous aggregate"))
}

/// Returns the hashes of the functions that a view reaches through quoted bodies, as far as it can be bound.
pub(crate) async fn find_named_calls(frame: &Frame, view: TableId) -> Result<BTreeSet<u64>, Error> {
    let Some(found) = frame.snapshot.defining().catalog.cagg(view) else {
        return Ok(BTreeSet::new());
    };
    let header = &found.view.header;
    let query = parse_query(&format!("SELECT 1 FROM {}", full_name(&header.schema, &header.name)))?;
    let frame = frame.as_owner_of(hypertide_meta::catalog::Relation::View(found.view)).for_server();
    bind(&frame, query, Vec::new(), |query, schema, environment| {
        // The readers of the view get the error. It must not stop the DDL that mends it.
        drop(Binder::new(schema, environment).bind_query(query));
        Ok(schema.named_calls())
    })
    .await
}

/// Binds the continuous aggregates that may stand in for the rows of a hypertable.
pub(crate) async fn bind_usable_caggs(
    frame: &Frame,
    source: TableId,
) -> Result<Vec<Arc<BoundCagg>>, Error> {
    let mut caggs = Vec::new();
    if frame.facts.settings.on(USE_CAGGS) {
        let all = frame.snapshot.defining().catalog.caggs_of(source);
        let usable =
            all.filter(|found| found.cagg.incremental && found.view.query.sources.len() == 1);
        let views: Vec<TableId> = usable.map(|found| found.view.id).collect();
        for view in views {
            // The answer is that of the hypertable, whose rights were checked.
            match bind_cagg(&frame.for_server(), view).await {
                // Its functions may need another search path, or a right that its owner has lost.
                Err(_)
                    if !reachable_objects(&frame.snapshot.defining().catalog, view).is_empty() => {}
                bound => caggs.push(bound?),
            }
        }
    }
    Ok(caggs)
}

/// Returns the hypertables that a query groups so that their continuous aggregates may answer.
pub(super) fn bucketed_tables(frame: &Frame, query: &BoundQuery) -> BTreeSet<TableId> {
    let mut tables = BTreeSet::new();
    if frame.facts.settings.on(USE_CAGGS) {
        add_bucketed_tables(&query.relation, &frame.snapshot.defining().catalog, &mut tables);
    }
    tables
}

/// Binds the continuous aggregates that may answer parts of a query.
pub(super) async fn bind_caggs_for(
    frame: &Frame,
    query: &BoundQuery,
) -> Result<Vec<Arc<BoundCagg>>, Error> {
    let mut caggs = Vec::new();
    for table in bucketed_tables(frame, query) {
        caggs.extend(Box::pin(bind_usable_caggs(frame, table)).await?);
    }
    Ok(caggs)
}

/// Lets continuous aggregates answer the parts of a query that group their hypertables. The result holds these parameter values.
pub(super) async fn use_caggs(
    frame: &Frame,
    query: &mut BoundQuery,
    values: &[ScalarValue],
) -> Result<(), Error> {
    let caggs = bind_caggs_for(frame, query).await?;
    if !caggs.is_empty() {
        answer_from_caggs(&mut query.relation, &caggs, &lowering_environment(frame, values));
    }
    Ok(())
}
