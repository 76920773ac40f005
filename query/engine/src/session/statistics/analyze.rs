//! ANALYZE: counts the rows of tables, and samples them for the planner and for `pg_stats`.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::array::RecordBatch;
use chrono::Utc;
use hypertide_meta::catalog::Table;
use hypertide_planner::{query_task::on_query_threads, table_sampling::sample_table};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
    statistics::column_samples::{TableSample, ValueDistribution},
};
use hypertide_sql::pg_types::time_zone::Zone;
use hypertide_system_catalog::{search_path::is_system, user_types::value_text};
use hypertide_write::writer::blocking;
use sqlparser::ast::ObjectName;

use super::count_rows::count_table;
use crate::{
    Session,
    session::{
        Frame,
        resolve_table::{find_relation, split_name},
    },
};

/// Time limit for one table.
const TABLE_TIMEOUT: Duration = Duration::from_secs(10);

impl Session {
    /// Analyzes these tables, or without names all that the role owns. Skips those with an error, and warns of them.
    pub(crate) async fn analyze(&mut self, names: &[ObjectName]) -> Result<(), Error> {
        let frame = self.frame().await?;
        let image = &frame.snapshot.image;
        let may_analyze = |table: &Table| frame.rights.check(Right::Own, Object::Table(table));
        let mut tables: Vec<_> = image
            .catalog
            .tables()
            .filter(|table| names.is_empty() && may_analyze(table).is_ok())
            .collect();
        for name in names {
            match find_relation(image, name, &frame.path) {
                Ok(relation) => tables.extend(image.catalog.table(relation.id())),
                // `vacuumdb` names every system table. They store no rows.
                Err(_) if is_system_table(&frame, name) => {}
                Err(error) => self.warn_of_skipping(&name.to_string(), &error),
            }
        }
        tables.retain(|table| !table.is_unpopulated());
        for table in tables {
            let result = async {
                may_analyze(table)?;
                analyze_table(&frame, table).await
            };
            match result.await {
                Ok(()) => self.count_in_table(table.id, |counters| {
                    counters.analyses += 1;
                    counters.analyzed_at = Some(Utc::now());
                }),
                Err(error) if Instant::now() >= frame.deadline => return Err(error),
                Err(error) => self.warn_of_skipping(&table.name, &error),
            }
        }
        Ok(())
    }

    fn warn_of_skipping(&mut self, name: &str, error: &Error) {
        self.notice("WARNING", "01000", format_args!("skipping \"{name}\": {}", error.message));
    }
}

fn is_system_table(frame: &Frame, name: &ObjectName) -> bool {
    let image = &frame.snapshot.image;
    split_name(image, name).is_ok_and(|(schema, name)| {
        let schema = schema.as_deref().or_else(|| frame.path.schema_of(image, &name));
        schema.is_some_and(|schema| is_system(schema, &name))
    })
}

async fn analyze_table(frame: &Frame, table: &Table) -> Result<(), Error> {
    let catalog = &frame.snapshot.image.catalog;
    let statistics = &frame.engine.waits.statistics;
    let deadline = frame.deadline.min(Instant::now() + TABLE_TIMEOUT);
    let rows = count_table(frame, table, deadline).await?;
    statistics.row_counts.record(catalog, table.id, Some(rows));
    let sample = read_sample(frame, table.clone(), deadline).await?;
    let mut columns = BTreeMap::new();
    let values = sample.columns().iter().filter(|own| !own.is_empty()).cloned();
    for (column, sample) in
        table.columns.columns.clone().into_iter().zip(values.collect::<Vec<_>>())
    {
        let labels = frame.user_types().enum_of(&column)?;
        let name = column.stored_name().to_owned();
        let estimate = move || {
            ValueDistribution::estimate(&column, &sample, rows, |value| {
                value_text(value, labels.as_ref(), Zone::UTC.into())
            })
        };
        columns.insert(name, blocking(estimate).await?);
    }
    statistics.samples.record(catalog, table.id, TableSample { taken_at: Utc::now(), columns });
    Ok(())
}

/// Takes the sample for the planner, and returns its rows.
async fn read_sample(frame: &Frame, table: Table, deadline: Instant) -> Result<RecordBatch, Error> {
    let ctx = frame
        .at(Arc::clone(&frame.snapshot.image), deadline)
        .ctx
        .without_block_reads()
        .without_statistics();
    let statistics = Arc::clone(&frame.engine.waits.statistics);
    on_query_threads(
        &frame.ctx,
        Box::pin(async move { sample_table(&table, &statistics, &ctx).await }),
    )
    .await
}
