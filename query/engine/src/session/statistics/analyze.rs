//! ANALYZE: counts the rows of tables, and estimates the distribution of their values. No plan depends on the results.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use arrow::{array::RecordBatch, compute::concat};
use chrono::Utc;
use futures::TryStreamExt as _;
use hypertide_meta::catalog::Table;
use hypertide_runtime::{
    Error,
    access::{Object, Right},
    statistics::column_samples::{TableSample, ValueDistribution},
};
use hypertide_sql::pg_types::time_zone::Zone;
use hypertide_system_catalog::{
    search_path::is_system, user_types::value_text, view_query::full_name,
};
use hypertide_write::writer::blocking;
use sqlparser::ast::ObjectName;

use super::count_rows::{count_table, plan_unseen};
use crate::{
    Session,
    session::{
        Frame,
        resolve_table::{find_relation, split_name},
    },
};

/// Rows of a sample, as in PostgreSQL, and the size at which it ends earlier.
const SAMPLE_ROWS: f64 = 30_000.0;
const SAMPLE_BYTES_MAX: usize = 32 << 20;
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
    let batches = read_sample(frame, table, rows, deadline).await?;
    let mut columns = BTreeMap::new();
    for (at, column) in table.columns.columns.clone().into_iter().enumerate() {
        let parts: Vec<_> = batches.iter().map(|batch| batch.column(at).as_ref()).collect();
        if parts.is_empty() {
            break;
        }
        let sample = concat(&parts)?;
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

/// Returns batches, none of them empty, with a sample of a table that has this number of rows.
async fn read_sample(
    frame: &Frame,
    table: &Table,
    rows: u64,
    deadline: Instant,
) -> Result<Vec<RecordBatch>, Error> {
    let percent = (100.0 * SAMPLE_ROWS / rows as f64).min(100.0);
    let sql = format!(
        "SELECT * FROM {} TABLESAMPLE BERNOULLI ({percent})",
        full_name(&table.schema, &table.name)
    );
    let (plan, frame) = plan_unseen(frame, &sql, deadline).await?;
    let mut stream = plan.execute_for_insert(&frame.ctx).await?;
    let mut batches = Vec::new();
    let mut bytes = 0;
    while bytes < SAMPLE_BYTES_MAX
        && let Some(batch) = stream.try_next().await?
    {
        for values in batch.columns() {
            bytes += values.to_data().get_slice_memory_size()?;
        }
        batches.extend((batch.num_rows() > 0).then_some(batch));
    }
    Ok(batches)
}
