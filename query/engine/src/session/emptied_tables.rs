//! Recognises a table whose rows have all been deleted. The catalog counts only the rows that were written.

use hypertide_distributed::Snapshot;
use hypertide_meta::catalog::{LockMode, Reject};
use hypertide_proto::{ids::TableId, version::ClusterVersion};
use hypertide_runtime::Error;
use hypertide_sql::{parser::one_statement, quoting::qualified};

use super::plan_query;
use crate::Session;

impl Session {
    /// Locks a table for DDL, and returns true if it has had rows, but has none now.
    pub(crate) async fn is_emptied(&mut self, id: TableId) -> Result<bool, Error> {
        // Without a fence, the answer would not last.
        if self.engine.catalog.image().catalog.cluster_version() < ClusterVersion::SAFE_DEFAULTS {
            return Ok(false);
        }
        self.lock_table(id, LockMode::AccessExclusive).await?;
        let Snapshot { image, own, .. } = self.fresh_snapshot().await?;
        if image.catalog.chunk_count(id) == 0 {
            return Ok(false);
        }
        let table = image.catalog.table(id).ok_or(Reject::UnknownTable(id))?;
        let sql = format!("SELECT 1 FROM {} LIMIT 1", qualified(&table.schema, &table.name));
        let frame = self
            .frame_of(Snapshot { own, ..Snapshot::newest_of(image) })?
            .for_constraint(&sql, &[]);
        let plan = plan_query::plan_query(&frame, &one_statement(&sql)?, &[]).await?;
        Ok(plan.collect(&frame.ctx).await?.iter().all(|rows| rows.num_rows() == 0))
    }
}
