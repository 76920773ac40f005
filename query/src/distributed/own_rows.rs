//! The rows of its own transaction that a statement sees: those of earlier statements, not those that it writes itself.

use std::{collections::BTreeMap, sync::Arc};

use hypertide_meta::catalog::OwnChanges;
use hypertide_proto::{
    ids::{ChunkId, TxnId},
    time::TimeRange,
};
use hypertide_storage::OwnParts;

/// Rows of an open transaction that a statement sees.
///
/// A transaction writes numbered parts to each chunk. A statement sees the parts that were there when it began.
#[derive(Clone, Debug)]
pub struct OwnRows {
    txn: TxnId,
    /// Number of visible parts in each chunk.
    parts: Arc<BTreeMap<ChunkId, u32>>,
    /// Bounds of the times of the deleted rows in each chunk. Only the access node knows them.
    erased: Arc<BTreeMap<ChunkId, TimeRange>>,
    /// Keeps the writer from replacing the visible parts.
    _pin: Option<Arc<dyn std::fmt::Debug + Send + Sync>>,
}

impl OwnRows {
    /// Creates the view of a transaction that has written this number of parts to each chunk.
    pub(crate) fn new(txn: TxnId, parts: impl IntoIterator<Item = (ChunkId, u32)>) -> Self {
        Self {
            txn,
            parts: Arc::new(parts.into_iter().collect()),
            erased: Arc::default(),
            _pin: None,
        }
    }

    /// Holds the writer's pin of the visible parts.
    pub(crate) fn with_pin(self, pin: Arc<dyn std::fmt::Debug + Send + Sync>) -> Self {
        Self { _pin: Some(pin), ..self }
    }

    /// Adds the times in which the transaction has deleted rows.
    pub(crate) fn with_erased(self, erased: BTreeMap<ChunkId, TimeRange>) -> Self {
        Self { erased: Arc::new(erased), ..self }
    }

    /// Returns the changes of a chunk that a reader of a continuous aggregate has to add.
    pub(crate) fn changes(&self, chunk: ChunkId) -> OwnChanges {
        OwnChanges {
            has_rows: self.of_chunk(chunk).parts > 0,
            erased: self.erased.get(&chunk).copied(),
        }
    }

    /// Returns the transaction.
    pub(crate) fn txn(&self) -> TxnId {
        self.txn
    }

    /// Returns the visible parts of a chunk.
    pub(crate) fn of_chunk(&self, chunk: ChunkId) -> OwnParts {
        OwnParts { txn: self.txn, parts: self.parts.get(&chunk).copied().unwrap_or(0) }
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::RecordBatch;
    use hypertide_sql::parser::one_statement;

    use crate::{
        Error,
        session::{Frame, plan_query::plan_query},
        tests::cluster::Cluster,
    };

    fn rows(cluster: &Cluster, frame: &Frame) -> usize {
        let reading = async {
            let plan = plan_query(frame, &one_statement("SELECT time FROM h")?, &[]).await?;
            let batches = plan.collect(&frame.ctx).await?;
            Ok::<_, Error>(batches.iter().map(RecordBatch::num_rows).sum())
        };
        cluster.block_on(reading).unwrap()
    }

    #[test]
    fn a_statement_sees_its_transaction_as_it_was_when_the_statement_began() {
        let cluster = Cluster::start(1);
        let mut session = cluster.session();
        for sql in [
            "CREATE TABLE h (time timestamptz NOT NULL)",
            "SELECT create_distributed_hypertable('h', 'time')",
            "BEGIN",
            "INSERT INTO h VALUES ('2024-01-01')",
        ] {
            let answer = cluster.run(&mut session, sql);
            assert!(!answer.contains("ERROR"), "{answer}");
        }
        let frame = cluster.block_on(session.frame()).unwrap();
        cluster.run(&mut session, "INSERT INTO h VALUES ('2024-01-01'), ('2024-03-01')");
        assert_eq!(rows(&cluster, &frame), 1);
        let mut written = frame.clone();
        let writer = session.block.writer_mut().unwrap();
        cluster.block_on(writer.flush_for_reading(frame.deadline)).unwrap();
        let own = writer.written();
        written.ctx = frame.ctx.with_written_rows(own, session.engine.catalog.image());
        assert_eq!(rows(&cluster, &written), 3, "a check of unique keys sees them all");
        cluster.run(&mut session, "DELETE FROM h WHERE time = '2024-01-01'");
        assert_eq!(rows(&cluster, &frame), 1, "a later delete does not count either");
        let frame = cluster.block_on(session.frame()).unwrap();
        assert_eq!(rows(&cluster, &frame), 1);
    }
}
