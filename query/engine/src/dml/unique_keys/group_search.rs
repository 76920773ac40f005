//! An INSERT without ON CONFLICT that is a transaction of its own leaves the search for its keys to its group commit.
//!
//! If the group finds a row or fails, the statement searches by itself, with the rows that it has computed.

use std::{slice, sync::Arc, time::Instant};

use arrow::array::RecordBatch;
use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use hypertide_distributed::lookup::LOOKUP_ROWS_MAX;
use hypertide_meta::catalog::Table;
use hypertide_proto::ids::Csn;
use hypertide_runtime::{Error, metrics};
use hypertide_write::writer::{KeySearch, Writer};

use super::{Keyed, Policy, WrittenKeys, free_places, key_search, table_keys::TableKeys};
use crate::session::Frame;

/// The search that a statement has postponed.
#[derive(Debug)]
struct PostponedSearch {
    frame: Frame,
    table: Arc<Table>,
    rows: RecordBatch,
}

impl Keyed<'_> {
    /// Writes all rows as new ones, with a search that precedes their commit; returns false if it has done nothing.
    pub(super) async fn try_postponed_search(
        &self,
        keys: &TableKeys<'_>,
        writer: &mut Writer,
        rows: &RecordBatch,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let Self { frame, table, policy, .. } = *self;
        let statement = frame.ctx.statement();
        let may_try = matches!(policy, Policy::Refuse)
            && statement.uses_indexes
            && statement.pushdown
            && !writer.repeats_reads
            && writer.may_postpone_search(table, rows)
            && keys.has_lookup_for_each(rows)?
            && keys.are_listed_once(rows)?;
        if !may_try {
            return Ok(false);
        }
        let search =
            PostponedSearch { frame: frame.clone(), table: Arc::clone(table), rows: rows.clone() };
        let search: Arc<dyn KeySearch> = Arc::new(search);
        writer.note_inserted(table, rows).await?;
        let places = Box::pin(free_places(frame, table, writer, (rows, deadline))).await?;
        let rows = slice::from_ref(rows);
        Box::pin(writer.replace_last(table, places, rows, Some(search), deadline)).await?;
        Ok(true)
    }
}

impl KeySearch for PostponedSearch {
    fn snapshot(&self) -> Csn {
        self.frame.snapshot.csn
    }

    fn are_absent(self: Arc<Self>, rows: RecordBatch) -> BoxFuture<'static, bool> {
        let engine = Arc::clone(&self.frame.engine);
        let search = async move {
            let Ok(keys) = TableKeys::new(&self.frame, &self.table).await else { return false };
            let count = rows.num_rows();
            let portions = (0..count).step_by(LOOKUP_ROWS_MAX);
            let portions: Vec<_> =
                portions.map(|at| rows.slice(at, LOOKUP_ROWS_MAX.min(count - at))).collect();
            let search = |rows| key_search::are_absent(&self.frame, &keys, rows);
            !join_all(portions.iter().map(search)).await.contains(&false)
        };
        async move {
            // Groups run on the threads of Raft, which must not compute the expressions of keys.
            let are_absent = matches!(engine.sessions.run(search).await, Ok(true));
            metrics::keys_checked(if are_absent { "lookup" } else { "refused" });
            are_absent
        }
        .boxed()
    }

    fn refuse_taken<'a>(&'a self, writer: &'a mut Writer) -> BoxFuture<'a, Result<(), Error>> {
        let Self { frame, table, rows } = self;
        async move {
            let written = WrittenKeys::new(frame.ctx.task().memory_pool());
            let mut insert =
                Keyed { frame, table, policy: &Policy::Refuse, values: &[], written, bulk: None };
            let keys = &TableKeys::new(frame, table).await?;
            let (old, _) = insert.find_conflicts(keys, writer, rows).await?;
            insert.fates(keys, rows, &old).map(drop)
        }
        .boxed()
    }
}
