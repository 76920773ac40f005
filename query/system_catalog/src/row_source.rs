//! Sources of the rows of system tables: adapters that let functions with different inputs and row types stand in one list.

use std::sync::Arc;

use arrow::array::RecordBatch;
use hypertide_distributed::Snapshot;
use hypertide_meta::{CatalogWriter, Image};
use hypertide_proto::wire::meta::StatusReply;
use hypertide_runtime::{Error, Settings, access::Rights};
use hypertide_write::{
    sequence_reserves::SequenceReserves,
    waits::{LockWaiter, WaitRegistry, survey::SessionSurvey},
};
use tokio::sync::OnceCell;

use super::{
    pg_catalog::{oid::SessionCatalog, routines::ListedRoutine},
    typed_row::{TypedBatchBuilder, TypedColumn, TypedRow},
    views::{activity::prepared::StatementList, cursors::CursorDeclaration},
};

/// The state of a statement, its session and its access node that system tables show.
pub struct SystemTableContext<'a> {
    pub snapshot: &'a Snapshot,
    /// Rights of the current user.
    pub rights: &'a Rights,
    pub settings: &'a Settings,
    pub cursors: &'a [Arc<CursorDeclaration>],
    pub waits: &'a WaitRegistry,
    pub waiter: &'a LockWaiter,
    /// The sessions of all access nodes, once a table of the statement has needed them.
    pub survey: &'a OnceCell<SessionSurvey>,
    /// The counters of all access nodes, once a table of the statement has needed them.
    pub statistics: &'a OnceCell<SessionSurvey>,
    pub prepared: &'a StatementList,
    /// Asks the leader for the status of the cluster.
    pub catalog: &'a dyn CatalogWriter,
    /// The administrative functions.
    pub routines: &'static [ListedRoutine],
    pub sequences: &'a SequenceReserves,
    /// Returns the catalog for functions, which can bind stored texts.
    pub session: &'a (dyn Fn() -> SessionCatalog + Sync),
}

/// Columns and rows of a system table.
pub(super) trait RowSource: Sync {
    fn columns(&self) -> &'static [TypedColumn];

    /// Returns true if [`Self::compute_batch`] needs the status of the cluster, which costs a request to the leader.
    fn needs_status(&self) -> bool {
        false
    }

    /// Returns true if [`Self::compute_batch`] needs the survey of the context, which costs a request to each access node.
    fn needs_survey(&self) -> bool {
        false
    }

    /// Like [`Self::needs_survey`], for the statistics of the context.
    fn needs_statistics(&self) -> bool {
        false
    }

    fn compute_batch(
        &self,
        context: &SystemTableContext<'_>,
        status: Option<&StatusReply>,
    ) -> Result<RecordBatch, Error>;
}

/// Rows from the newest catalog image, or from that of a read-only REPEATABLE READ transaction.
pub(super) struct FromImage<R>(pub(super) fn(&Image) -> Vec<R>);

impl<R: TypedRow> RowSource for FromImage<R> {
    fn columns(&self) -> &'static [TypedColumn] {
        R::COLUMNS
    }

    fn compute_batch(
        &self,
        context: &SystemTableContext<'_>,
        _: Option<&StatusReply>,
    ) -> Result<RecordBatch, Error> {
        R::batch(&self.0(context.snapshot.defining()))
    }
}

/// Rows from the catalog image of the transaction's snapshot, as a backup needs them.
pub(super) struct FromSnapshot<R>(pub(super) fn(&Image) -> Vec<R>);

impl<R: TypedRow> RowSource for FromSnapshot<R> {
    fn columns(&self) -> &'static [TypedColumn] {
        R::COLUMNS
    }

    fn compute_batch(
        &self,
        context: &SystemTableContext<'_>,
        _: Option<&StatusReply>,
    ) -> Result<RecordBatch, Error> {
        let Snapshot { view, image, .. } = context.snapshot;
        R::batch(&self.0(view.as_ref().unwrap_or(image)))
    }
}

/// Rows from the newest catalog image and the status of the cluster.
pub(super) struct FromCluster<R>(pub(super) fn(&Image, &StatusReply) -> Vec<R>);

impl<R: TypedRow> RowSource for FromCluster<R> {
    fn columns(&self) -> &'static [TypedColumn] {
        R::COLUMNS
    }

    fn needs_status(&self) -> bool {
        true
    }

    fn compute_batch(
        &self,
        context: &SystemTableContext<'_>,
        status: Option<&StatusReply>,
    ) -> Result<RecordBatch, Error> {
        R::batch(&self.0(&context.snapshot.image, status.expect("`needs_status` asks for it")))
    }
}

/// Rows that depend on the session, its role or its access node.
pub(super) struct FromSession<R>(pub(super) fn(&SystemTableContext<'_>) -> Vec<R>);

impl<R: TypedRow> RowSource for FromSession<R> {
    fn columns(&self) -> &'static [TypedColumn] {
        R::COLUMNS
    }

    fn compute_batch(
        &self,
        context: &SystemTableContext<'_>,
        _: Option<&StatusReply>,
    ) -> Result<RecordBatch, Error> {
        R::batch(&self.0(context))
    }
}

/// Rows about the sessions of all access nodes.
pub(super) struct FromSurvey<R>(pub(super) fn(&SystemTableContext<'_>, &SessionSurvey) -> Vec<R>);

impl<R: TypedRow> RowSource for FromSurvey<R> {
    fn columns(&self) -> &'static [TypedColumn] {
        R::COLUMNS
    }

    fn needs_survey(&self) -> bool {
        true
    }

    fn compute_batch(
        &self,
        context: &SystemTableContext<'_>,
        _: Option<&StatusReply>,
    ) -> Result<RecordBatch, Error> {
        R::batch(&self.0(context, context.survey.get().expect("`needs_survey` asks for it")))
    }
}

/// Rows with the counters of all access nodes.
pub(super) struct FromStatistics<R>(
    pub(super) fn(&SystemTableContext<'_>, &SessionSurvey) -> Vec<R>,
);

impl<R: TypedRow> RowSource for FromStatistics<R> {
    fn columns(&self) -> &'static [TypedColumn] {
        R::COLUMNS
    }

    fn needs_statistics(&self) -> bool {
        true
    }

    fn compute_batch(
        &self,
        context: &SystemTableContext<'_>,
        _: Option<&StatusReply>,
    ) -> Result<RecordBatch, Error> {
        R::batch(&self.0(
            context,
            context.statistics.get().expect("`needs_statistics` asks for it"),
        ))
    }
}

/// Columns of a table that is always empty.
pub(crate) struct NoRows(pub(super) &'static [TypedColumn]);

impl RowSource for NoRows {
    fn columns(&self) -> &'static [TypedColumn] {
        self.0
    }

    fn compute_batch(
        &self,
        _: &SystemTableContext<'_>,
        _: Option<&StatusReply>,
    ) -> Result<RecordBatch, Error> {
        TypedBatchBuilder::new(self.0, 0).finish()
    }
}
