//! The access node's part in an exchange: it runs the sources, and then the fragment that reads their rows.
//!
//! After an exchange by hash, all answers are buffered before a row is returned. A failure therefore costs only time: everything runs
//! again at the same snapshot, where the sources find other replicas. If that fails too, as when data nodes cannot reach each other,
//! the access node does the work.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex},
};

use datafusion::{
    common::{
        internal_err,
        tree_node::{Transformed, TreeNode as _},
    },
    error::{DataFusionError, Result},
    execution::{SendableRecordBatchStream, TaskContext},
    physical_plan::{
        ExecutionPlan, collect,
        stream::{EmptyRecordBatchStream, RecordBatchStreamAdapter},
    },
};
use futures::{
    TryStreamExt as _,
    future::{BoxFuture, try_join_all},
    stream,
};
use hypertide_proto::{
    error::{Code, RpcError},
    wire::query::ExecuteReply,
};
use hypertide_runtime::metrics;
use tonic::Streaming;

use super::{
    ExchangeExec, Plan, ReceivedRowsExec, ShareAddress, ShareWriterExec, share_store::lock,
    share_writer::ShareReceipt,
};
use crate::{
    RemoteFragmentExec, StatementContext, failover::error_class::other_node_may_do, rpc_error,
};

/// Runs of an exchange before the access node takes over.
const ATTEMPTS: usize = 2;
/// Greatest size of the rows that travel within plans, over all nodes.
const BROADCAST_BYTES_MAX: usize = 32 << 20;

/// The answers of the sources. Their nodes free the shares when these close, also after a cancel or the death of this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenAnswers(Arc<Mutex<Vec<Streaming<ExecuteReply>>>>);

impl OpenAnswers {
    pub(crate) fn keep(&self, answer: Streaming<ExecuteReply>) {
        lock(&self.0).push(answer);
    }
}

/// The outcomes for the partitions that have not started. The first partition of an execution does the work for all.
#[derive(Default)]
pub(crate) struct WaitingPartitions(
    tokio::sync::Mutex<BTreeMap<usize, Result<SendableRecordBatchStream>>>,
);

impl fmt::Debug for WaitingPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WaitingPartitions")
    }
}

impl RemoteFragmentExec {
    /// Runs one partition of a fragment that reads other fragments.
    pub(crate) fn run_with_sources(
        self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> SendableRecordBatchStream {
        let schema = self.schema();
        let rows: BoxFuture<'static, _> = Box::pin(async move {
            let mut waiting = self.waiting.0.lock().await;
            if !waiting.contains_key(&partition) {
                *waiting = match self.start_partitions(&context).await.map_err(Arc::new) {
                    Ok(all) => all.into_iter().map(Ok).enumerate().collect(),
                    Err(error) => (0..self.fragments().len())
                        .map(|at| (at, Err(DataFusionError::Shared(Arc::clone(&error)))))
                        .collect(),
                };
            }
            waiting
                .remove(&partition)
                .unwrap_or_else(|| internal_err!("there is no fragment {partition}"))
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(rows).try_flatten()))
    }

    async fn start_partitions(
        &self,
        context: &Arc<TaskContext>,
    ) -> Result<Vec<SendableRecordBatchStream>> {
        let (filled, can_travel) = self.with_broadcast_rows(context).await?;
        if self.has_chunks() {
            let start = |(at, fragment)| match can_travel {
                true => Arc::clone(&filled).run(at, Arc::clone(context)),
                false => filled.run_locally(fragment, context),
            };
            return self.fragments().iter().enumerate().map(start).collect();
        }
        for _ in (0..ATTEMPTS).filter(|_| can_travel) {
            match filled.exchange_shares(context).await {
                // The reader of a source repeats it.
                Err(error)
                    if self.open_answers.is_none() && other_node_may_do(&rpc_error(&error)) =>
                {
                    metrics::exchange_failed();
                    tracing::debug!("an exchange between data nodes failed: {error}");
                }
                outcome => return outcome,
            }
        }
        let start = |(at, fragment)| match at {
            0 => filled.run_locally(fragment, context),
            _ => Ok(Box::pin(EmptyRecordBatchStream::new(self.schema())) as _),
        };
        self.fragments().iter().enumerate().map(start).collect()
    }

    /// Returns the fragment with the rows of its broadcasts, and false if they are too many to travel. If possible, the query is then
    /// planned again instead.
    async fn with_broadcast_rows(&self, context: &Arc<TaskContext>) -> Result<(Arc<Self>, bool)> {
        let statement = StatementContext::of(context.session_config())?;
        let mut broadcasts = self.exchanges();
        broadcasts.retain(|own| own.keys.is_empty());
        let (mut inputs, mut can_travel) = (Vec::new(), true);
        let copies = broadcasts.len() * self.fragments().len();
        for broadcast in broadcasts {
            let rows = ReceivedRowsExec::of_rows(
                broadcast.execute(0, Arc::clone(context))?,
                context,
                |bytes| {
                    can_travel &= bytes * copies <= BROADCAST_BYTES_MAX;
                    match can_travel || !statement.attempt.request_plan_without_exchanges() {
                        true => Ok(()),
                        false => Err(DataFusionError::External(Box::new(RpcError::new(
                            Code::TooLarge,
                            "a broadcast has too many rows",
                        )))),
                    }
                },
            );
            inputs.push((broadcast, rows.await?));
        }
        Ok((Arc::new(self.with_received(&inputs)?), can_travel))
    }

    /// Returns the fragment with other operators in the places of some exchanges.
    pub(crate) fn with_received(&self, inputs: &[(&ExchangeExec, Plan)]) -> Result<Self> {
        let inner = Arc::clone(self.inner()).transform_up(|node| {
            let found = inputs.iter().find(|(own, _)| std::ptr::addr_eq(*own, Arc::as_ptr(&node)));
            Ok(found.map_or(Transformed::no(node), |(_, rows)| Transformed::yes(Arc::clone(rows))))
        })?;
        Ok(self.with_inner(inner.data, crate::Spread::Any))
    }

    async fn exchange_shares(
        &self,
        context: &Arc<TaskContext>,
    ) -> Result<Vec<SendableRecordBatchStream>> {
        let (answers, exchanges) = (OpenAnswers::default(), self.exchanges());
        let mut sources = Vec::new();
        for exchange in &exchanges {
            let writer = ShareWriterExec::for_exchange(exchange, self.fragments().len())?;
            sources.push(write_shares(exchange.source().as_source(writer, &answers), context));
        }
        let receipts = try_join_all(sources).await?;
        if BTreeSet::from_iter(receipts.iter().flatten().map(|own| own.hash_probe)).len() != 1 {
            return Err(DataFusionError::External(Box::new(RpcError::new(
                Code::Version,
                "the data nodes hash rows differently",
            ))));
        }
        let statement = StatementContext::of(context.session_config())?;
        let living = BTreeSet::from_iter(receipts.iter().flatten().map(|own| own.node));
        let mut readers = Vec::new();
        for ((share, planned), spare) in
            self.fragments().iter().enumerate().zip(living.iter().cycle())
        {
            let mut inputs = Vec::new();
            for (exchange, receipts) in exchanges.iter().zip(&receipts) {
                inputs.push((
                    *exchange,
                    ReceivedRowsExec::of_shares(
                        &exchange.schema(),
                        find_shares(receipts, share, &statement)?,
                    )?,
                ));
            }
            let node = *living.get(&planned.node).unwrap_or(spare);
            readers.push(Arc::new(self.with_received(&inputs)?).run_share(
                share,
                node,
                Arc::clone(context),
            ));
        }
        let rows = try_join_all(readers).await?;
        metrics::exchange_done();
        Ok(rows)
    }
}

async fn write_shares(source: Plan, context: &Arc<TaskContext>) -> Result<Vec<ShareReceipt>> {
    collect(source, Arc::clone(context)).await?.iter().map(ShareReceipt::read).collect()
}

/// Returns the places of a share. Each reader begins at another node.
fn find_shares(
    receipts: &[ShareReceipt],
    share: usize,
    statement: &StatementContext,
) -> Result<Vec<ShareAddress>> {
    let address = |ShareReceipt { node, ticket, .. }: &ShareReceipt| match statement
        .snapshot
        .image
        .catalog
        .data_node(*node)
    {
        Some(own) => {
            Ok(ShareAddress { rpc: own.rpc.clone(), ticket: ticket.clone(), share: share as u32 })
        }
        None => internal_err!("data node {node} does not exist"),
    };
    receipts.iter().cycle().skip(share).take(receipts.len()).map(address).collect()
}
