//! The tables of a query, which each execution brings itself. A shape has only their numbers and kinds, so it holds no rows.

use std::{any::Any, sync::Arc};

use arrow::datatypes::SchemaRef;
use datafusion::{
    catalog::TableProvider,
    datasource::{cte_worktable::CteWorkTable, source_as_provider},
    error::Result,
    logical_expr::{Expr, TableProviderFilterPushDown, TableScan, TableSource},
};
use hypertide_proto::ids::TableId;

use crate::{
    cagg::cagg_table::CaggTable, chosen_chunks::ChosenChunks,
    filtered_scan::expression_test::as_test_slot, stored_table::StoredTable,
};

/// The table of one scan.
pub(super) enum ShapeSource {
    Stored(Arc<StoredTable>),
    Chunks(Arc<ChosenChunks>),
    Groups(Arc<CaggTable>),
    /// The rows of the last step of a recursion.
    LastStep(Arc<dyn TableSource>),
    /// Rows of the access node, such as those of a system table. They become a part of the operators.
    Rows(Arc<dyn TableSource>),
}

/// All that the key of a shape knows about a [`ShapeSource`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SourceKind {
    Stored(TableId),
    Chunks { table: TableId, has_single_groups: bool },
    Groups,
    LastStep,
    Rows,
}

impl ShapeSource {
    /// Takes the table out of a scan, and leaves its number there.
    pub(super) fn take_from(scan: &mut TableScan, number: usize) -> Self {
        let source = Self::of(&scan.source);
        let slot = SourceSlot { number, kind: source.kind(), columns: scan.source.schema() };
        scan.source = Arc::new(slot);
        source
    }

    fn of(source: &Arc<dyn TableSource>) -> Self {
        (provider_of(source).map(Self::Stored))
            .or_else(|| provider_of(source).map(Self::Chunks))
            .or_else(|| provider_of(source).map(Self::Groups))
            .unwrap_or_else(|| match provider_of::<CteWorkTable>(source) {
                Some(_) => Self::LastStep(Arc::clone(source)),
                None => Self::Rows(Arc::clone(source)),
            })
    }

    pub(super) fn kind(&self) -> SourceKind {
        match self {
            Self::Stored(own) => SourceKind::Stored(own.table().id),
            Self::Chunks(own) => SourceKind::Chunks {
                table: own.table.table().id,
                has_single_groups: own.has_single_groups,
            },
            Self::Groups(_) => SourceKind::Groups,
            Self::LastStep(_) => SourceKind::LastStep,
            Self::Rows(_) => SourceKind::Rows,
        }
    }

    /// Returns the table that data nodes scan, if they do.
    pub(super) fn stored(&self) -> Option<&StoredTable> {
        match self {
            Self::Stored(own) => Some(own),
            Self::Chunks(own) => Some(&own.table),
            Self::Groups(_) | Self::LastStep(_) | Self::Rows(_) => None,
        }
    }
}

fn provider_of<T: TableProvider>(source: &Arc<dyn TableSource>) -> Option<Arc<T>> {
    let provider: Arc<dyn Any + Send + Sync> = source_as_provider(source).ok()?;
    provider.downcast().ok()
}

/// Stands for a table in a shape.
#[derive(Debug)]
pub(super) struct SourceSlot {
    pub(super) number: usize,
    pub(super) kind: SourceKind,
    columns: SchemaRef,
}

impl SourceSlot {
    pub(super) fn of_scan(scan: &TableScan) -> &Self {
        scan.source.downcast_ref().expect("each scan of a shape has a slot")
    }
}

impl TableSource for SourceSlot {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.columns)
    }

    /// Answers as the table would, except that data nodes test the slot on a column exactly.
    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        use TableProviderFilterPushDown::{Exact, Inexact, Unsupported};
        let support = |filter: &&Expr| match (self.kind, as_test_slot(filter)) {
            (SourceKind::LastStep | SourceKind::Rows, _) => Unsupported,
            (_, Some((_, Expr::Column(_)))) | (SourceKind::Groups, None) => Exact,
            (_, Some(_)) => Unsupported,
            (_, None) => Inexact,
        };
        Ok(filters.iter().map(support).collect())
    }
}
