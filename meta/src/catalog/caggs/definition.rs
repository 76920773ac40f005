//! Definitions of continuous aggregates: their rows, and the commands that create, alter and drop them.

use std::{collections::BTreeSet, fmt};

use hypertide_proto::{
    ids::{ChunkId, TableId},
    schema::{Column, TableSchema},
    time::TimeRange,
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};

use super::{CaggAmendment, CaggHistory, Coverage, DropSurvey, coverage::NO_COVERAGE};
use crate::catalog::{
    Catalog, Changes, DEFAULT_CHUNK_SCHEMA, HypertableSpec, Reject, Relation, RelationHeader,
    RowKey, Table, View, ViewQuery,
    apply::Step,
    relations::table::{NewTable, check_name},
};

/// The part of a view that makes it a continuous aggregate.
///
/// - The source and the store are different hypertables.
/// - The store belongs to this view alone, has its owner, and is dropped with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cagg {
    /// The hypertable whose commits the coverage counts.
    pub source: TableId,
    /// The hypertable of the partials; its time dimension is the start of the bucket.
    pub store: TableId,
    /// Nominal width of a bucket, in the unit of time slices; a month counts as 30 days.
    pub bucket_width: i64,
    /// True if the store holds partials by chunk; false if it holds finished values, for which whole buckets are computed.
    pub incremental: bool,
    /// True if the view shows only what the store holds.
    pub materialized_only: bool,
    /// Buckets that start below this time were dropped for good.
    pub floor: Option<i64>,
    /// Time slices of the source's dropped chunks, ascending and apart. The store holds their history.
    pub dropped: Vec<TimeRange>,
    /// The greatest id of these chunks. Partials name their chunk, so a rebuilt catalog must not assign it again.
    pub last_dropped: ChunkId,
    /// Inclusive ranges with the ids of these chunks, and of no live chunk of the source. A data node that missed a drop may
    /// lack rows of the chunk, which a rebuilt catalog must not fold again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped_ids: Vec<(ChunkId, ChunkId)>,
    /// The buckets that no longer follow the source.
    #[serde(default, skip_serializing_if = "CaggHistory::is_empty")]
    pub history: CaggHistory,
    /// The buckets that lose rows in the next drop of chunks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survey: Option<DropSurvey>,
    /// Hashes of the functions that the definition reaches by name, through the quoted bodies of others.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub calls: BTreeSet<u64>,
}

/// A continuous aggregate with its view and its coverage, all of one catalog.
#[derive(Clone, Copy, Debug)]
pub struct CaggView<'a> {
    /// Id, name and query.
    pub view: &'a View,
    /// Source, store and options.
    pub cagg: &'a Cagg,
    /// The share of the source that the store holds.
    pub coverage: &'a Coverage,
}

/// Parameters of a new continuous aggregate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewCagg {
    /// Name and owner.
    pub header: RelationHeader,
    /// The query.
    pub query: ViewQuery,
    /// See [`Cagg::source`].
    pub source: TableId,
    /// See [`Cagg::bucket_width`].
    pub bucket_width: i64,
    /// See [`Cagg::incremental`].
    pub incremental: bool,
    /// See [`Cagg::materialized_only`].
    pub materialized_only: bool,
    /// Columns of the store.
    pub store_columns: TableSchema,
    /// Partitioning of the store.
    pub store_spec: HypertableSpec,
    /// If given, the hypertable with the name of the view becomes the store, with its rows and its own partitioning.
    pub history: Option<StoreHistory>,
}

impl NewCagg {
    /// Returns the first cluster version that has all fields in use.
    pub(crate) fn since(&self) -> ClusterVersion {
        match &self.history {
            Some(history) if !history.details.is_empty() => ClusterVersion::SAFE_DEFAULTS,
            Some(history) if history.partials.is_some() => ClusterVersion::DATABASES,
            Some(_) | None => ClusterVersion::TIMESCALE_API,
        }
    }

    /// Returns [`StoreHistory::partials`].
    pub(crate) fn partials(&self) -> Option<&TableId> {
        self.history.as_ref()?.partials.as_ref()
    }
}

/// The past of a store that was restored from a backup or a dump.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreHistory {
    /// See [`Cagg::floor`].
    pub floor: Option<i64>,
    /// See [`Cagg::dropped`].
    pub dropped: Vec<TimeRange>,
    /// The table that becomes the store, if it has not the name of the view. A plain view with
    /// that name then becomes the continuous aggregate, and keeps its readers, owner and grants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partials: Option<TableId>,
    /// See [`Cagg::history`].
    #[serde(default, skip_serializing_if = "CaggHistory::is_empty")]
    pub details: CaggHistory,
}

/// A change of a continuous aggregate. It is renamed and dropped as a view, and truncated through its store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum CaggChange {
    /// Creates the view and its store.
    Create(Box<NewCagg>),
    /// Sets [`Cagg::materialized_only`].
    SetMaterializedOnly {
        /// The view.
        view: TableId,
        /// The new value.
        value: bool,
    },
    /// Raises [`Cagg::floor`]. A lower value changes nothing.
    RaiseFloor {
        /// The view.
        view: TableId,
        /// The new floor.
        floor: i64,
    },
    /// Appends columns to the view and to the store. The live chunks of the source then have to be folded again.
    AddColumns {
        /// The view.
        view: TableId,
        /// The new query.
        query: ViewQuery,
        /// The new columns of the store.
        store_columns: Vec<Column>,
    },
    /// Renames a column of the view.
    RenameColumn {
        /// The view.
        view: TableId,
        /// The present name.
        from: String,
        /// The new name.
        to: String,
    },
    /// Changes what the catalog knows about the stored rows.
    Amend {
        /// The view.
        view: TableId,
        /// The change.
        amendment: CaggAmendment,
    },
}

impl fmt::Display for CaggChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(new) => write!(f, "create cagg {}.{}", new.header.schema, new.header.name),
            Self::SetMaterializedOnly { view, value } => {
                write!(f, "alter cagg {view} materialized_only={value}")
            }
            Self::RaiseFloor { view, floor } => write!(f, "alter cagg {view} floor={floor}"),
            Self::Amend { view, .. } => write!(f, "amend cagg {view}"),
            Self::AddColumns { view, .. } => write!(f, "alter cagg {view} add columns"),
            Self::RenameColumn { view, from, to } => {
                write!(f, "alter cagg {view} rename {from} to {to}")
            }
        }
    }
}

impl Catalog {
    /// Returns the continuous aggregate whose view has this id.
    #[must_use]
    pub fn cagg(&self, view: TableId) -> Option<CaggView<'_>> {
        let coverage = self.coverage.get(&view).unwrap_or(&NO_COVERAGE);
        let view = self.views.get(&view)?;
        Some(CaggView { view, cagg: view.cagg.as_ref()?, coverage })
    }

    /// Returns the continuous aggregates of the scope, ordered by id.
    pub fn caggs(&self) -> impl Iterator<Item = CaggView<'_>> {
        self.views().filter_map(|view| self.cagg(view.id))
    }

    /// Returns the continuous aggregates with this source, ordered by id.
    pub fn caggs_of(&self, source: TableId) -> impl Iterator<Item = CaggView<'_>> {
        self.caggs_using(source).filter(move |found| found.cagg.source == source)
    }

    /// Returns the continuous aggregate with this store.
    #[must_use]
    pub fn cagg_stored_in(&self, store: TableId) -> Option<CaggView<'_>> {
        self.caggs_using(store).find(|found| found.cagg.store == store)
    }

    /// Names a hypertable in a message. Users know a store by its continuous aggregate.
    #[must_use]
    pub fn describe_hypertable(&self, table: &Table) -> String {
        match self.cagg_stored_in(table.id) {
            Some(cagg) => format!("continuous aggregate \"{}\"", cagg.view.header.name),
            None => format!("hypertable \"{}\"", table.name),
        }
    }

    pub(super) fn caggs_using(&self, table: TableId) -> impl Iterator<Item = CaggView<'_>> {
        let entries = self.index.caggs.range((table, TableId(0))..=(table, TableId(u64::MAX)));
        entries.filter_map(|(_, view)| self.cagg(*view))
    }

    pub(super) fn existing_cagg(&self, view: TableId) -> Result<CaggView<'_>, Reject> {
        self.cagg(view).ok_or(Reject::UnknownTable(view))
    }

    /// Applies a change of a continuous aggregate.
    pub(crate) fn change_cagg(
        &mut self,
        change: &CaggChange,
        step: &mut Step,
    ) -> Result<(), Reject> {
        match change {
            CaggChange::Create(new) => {
                // The store can be refused after its table was written.
                let mut next = self.clone();
                let mut inner = Step { changes: Changes::default(), ..*step };
                next.create_cagg(new, &mut inner)?;
                *self = next;
                step.changes.merge(inner.changes);
            }
            &CaggChange::SetMaterializedOnly { view, value } => {
                self.existing_cagg(view)?;
                let keeps_history = self.cluster_version() >= ClusterVersion::SAFE_DEFAULTS;
                self.update_cagg(view, step, |cagg| {
                    cagg.history.was_materialized_only |=
                        keeps_history && cagg.materialized_only && !value;
                    cagg.materialized_only = value;
                });
            }
            &CaggChange::RaiseFloor { view, floor } => {
                self.existing_cagg(view)?;
                self.update_cagg(view, step, |cagg| cagg.floor = cagg.floor.max(Some(floor)));
            }
            CaggChange::AddColumns { view, query, store_columns } => {
                self.add_cagg_columns(*view, query, store_columns, step)?;
            }
            CaggChange::Amend { view, amendment } => self.amend_cagg(*view, amendment, step)?,
            CaggChange::RenameColumn { view, from, to } => {
                self.rename_cagg_column(*view, from, to, step)?;
            }
        }
        Ok(())
    }

    fn create_cagg(&mut self, new: &NewCagg, step: &mut Step) -> Result<(), Reject> {
        let source = self.existing(new.source)?;
        if source.hypertable().is_none() {
            return Err(Reject::NotHypertable(source.name.clone()));
        }
        let restored = new.history.as_ref().map(|_| self.adopt_store(new, step)).transpose()?;
        let StoreHistory { floor, dropped, partials, details } =
            new.history.clone().unwrap_or_default();
        self.create_view(&new.header, &new.query, partials.is_some(), step)?;
        let view = self.relation_named(&new.header.schema, &new.header.name);
        let view =
            view.and_then(|view| self.views.get(&view.id())).expect("it was just written").clone();
        let store = restored.map_or_else(|| self.create_store(new, step), Ok)?;
        let NewCagg { source, bucket_width, incremental, materialized_only, .. } = *new;
        let cagg = Cagg {
            source,
            store,
            bucket_width,
            incremental,
            materialized_only,
            floor,
            dropped,
            last_dropped: ChunkId(0),
            dropped_ids: Vec::new(),
            history: details,
            survey: None,
            calls: BTreeSet::new(),
        };
        // Nobody has recorded the deletes before this command, so no fold may have an older snapshot.
        self.uncover(view.id, TimeRange::ALL, step);
        self.put_view(View { cagg: Some(cagg), ..view }, step);
        self.inherit_replication(store, restored.is_some(), step);
        Ok(())
    }

    fn create_store(&mut self, new: &NewCagg, step: &mut Step) -> Result<TableId, Reject> {
        let store = self.counters.table.next();
        let table = NewTable {
            schema: DEFAULT_CHUNK_SCHEMA,
            name: &store_name(store),
            owner: &new.header.owner,
            columns: &new.store_columns,
        };
        self.create_table(table, false, step)?;
        self.create_hypertable(store, &new.store_spec, false, step)?;
        let mut table = self.existing(store)?.clone();
        let source = self.existing(new.source)?.hypertable();
        let (made, source) = table.hypertable_mut().zip(source).expect("both are hypertables");
        made.min_in_sync = source.min_in_sync.min(made.replication_factor);
        self.put_table(table, step);
        Ok(store)
    }

    /// Gives the restored hypertable the name of a store.
    fn adopt_store(&mut self, new: &NewCagg, step: &mut Step) -> Result<TableId, Reject> {
        let RelationHeader { schema, name, .. } = &new.header;
        let table = new
            .partials()
            .map_or_else(|| self.table_named(schema, name), |id| self.table(*id))
            .ok_or_else(|| Reject::ChangedConcurrently(name.clone()))?;
        let id = table.id;
        let time = table.hypertable().and_then(|made| made.dimensions.first());
        if table.columns != new.store_columns
            || time.is_none_or(|time| time.column != new.store_spec.time_column)
            || new.query.sources.iter().any(|source| source.relation == id)
        {
            return Err(Reject::InvalidSchema(format!(
                "table \"{}\" cannot be the store of the continuous aggregate",
                table.name
            )));
        }
        self.check_unused(&[id])?;
        let name = store_name(id);
        self.check_new_name(DEFAULT_CHUNK_SCHEMA, &name)?;
        let store = self.altered_table(id, &[])?;
        self.put_table(
            Table { schema: DEFAULT_CHUNK_SCHEMA.to_owned(), name, oldest: store.version, ..store },
            step,
        );
        Ok(id)
    }

    fn add_cagg_columns(
        &mut self,
        id: TableId,
        query: &ViewQuery,
        store_columns: &[Column],
        step: &mut Step,
    ) -> Result<(), Reject> {
        let old = self.existing_cagg(id)?;
        if !query.columns.starts_with(&old.view.query.columns)
            || !query.sources.iter().all(|source| self.has_source(source))
        {
            return Err(Reject::ChangedConcurrently(old.view.header.name.clone()));
        }
        let view = View { query: query.clone(), ..old.view.clone() };
        self.add_store_columns(old.cagg.store, store_columns, step)?;
        self.put_view(view, step);
        if self.cluster_version() >= ClusterVersion::SAFE_DEFAULTS && !store_columns.is_empty() {
            self.update_cagg(id, step, |cagg| {
                cagg.history.has_late_columns |= !cagg.dropped.is_empty()
            });
        }
        self.uncover(id, TimeRange::ALL, step);
        Ok(())
    }

    /// Changes an existing continuous aggregate. An unchanged row is not written, since that would empty statement caches.
    pub(super) fn update_cagg(
        &mut self,
        id: TableId,
        step: &mut Step,
        update: impl FnOnce(&mut Cagg),
    ) {
        let old = self.cagg(id).expect("the caller has checked the continuous aggregate");
        let mut cagg = old.cagg.clone();
        update(&mut cagg);
        if cagg != *old.cagg {
            self.put_view(View { cagg: Some(cagg), ..old.view.clone() }, step);
        }
    }

    /// Renames a column. The views that read it keep their text, and find it under its new name.
    fn rename_cagg_column(
        &mut self,
        id: TableId,
        from: &str,
        to: &str,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let mut view = self.existing_cagg(id)?.view.clone();
        let table = view.header.name.clone();
        check_name(to)?;
        if view.query.columns.iter().any(|column| column.name == to) {
            return Err(Reject::ColumnExists { table, column: to.to_owned() });
        }
        let column = view.query.columns.iter_mut().find(|column| column.name == from);
        let column = column.ok_or(Reject::NoColumn { table, column: from.to_owned() })?;
        to.clone_into(&mut column.name);
        self.put_view(view, step);
        let readers = self.views_reading_column(id, from).map(|view| (view.id, view.query.clone()));
        for (reader, mut query) in readers.collect::<Vec<_>>() {
            let sources = query.sources.iter_mut().filter(|source| source.relation == id);
            let read = sources.flat_map(|source| &mut source.columns);
            read.filter(|read| read.stored == from)
                .for_each(|read| to.clone_into(&mut read.stored));
            self.put_query(reader, query, step);
        }
        self.rename_indexed_column(id, from, to, step);
        if let Some(comments) = self.comments.get_mut(&id)
            && let Some(comment) = comments.remove(from)
        {
            comments.insert(to.to_owned(), comment);
            step.changes.touch(RowKey::Comments(id));
        }
        Ok(())
    }

    /// Gives the store of a continuous aggregate to the owner of its view.
    pub(crate) fn align_store_owner(&mut self, view: &View, step: &mut Step) {
        let store = view.cagg.as_ref().and_then(|cagg| self.table(cagg.store));
        if let Some(store) = store.filter(|store| store.owner != view.header.owner) {
            self.put_table(Table { owner: view.header.owner.clone(), ..store.clone() }, step);
        }
    }

    /// Refuses to partition a table that a continuous aggregate joins: its definition can read only one hypertable.
    pub(crate) fn check_not_joined(&self, table: &Table) -> Result<(), Reject> {
        let joining = self
            .caggs()
            .find(|found| found.view.query.sources.iter().any(|read| read.relation == table.id));
        joining.map_or(Ok(()), |found| {
            Err(Reject::NotSupported(format!(
                "table \"{}\" cannot be a hypertable, because continuous aggregate \"{}\" joins it",
                table.name, found.view.header.name
            )))
        })
    }

    /// Refuses to drop a store without its view, and a view whose store others read.
    pub(crate) fn check_stores_unused(&self, dropped: &[TableId]) -> Result<(), Reject> {
        let stores = dropped.iter().filter_map(|id| Some(self.cagg(*id)?.cagg.store));
        for store in stores.chain(dropped.iter().copied()).filter_map(|id| self.table(id)) {
            let Some(cagg) = self.cagg_stored_in(store.id) else { continue };
            let users = self.dependent_views(&[store.id]).into_iter().chain([cagg.view.into()]);
            let kept = users.filter(|view| !dropped.contains(&view.id));
            let dependents: Vec<_> = kept.map(|view| view.relation.to_string()).collect();
            if !dependents.is_empty() {
                let object = Relation::Table(store).to_string();
                return Err(Reject::HasDependents { object, dependents });
            }
        }
        Ok(())
    }

    /// Removes the store, the policies and the coverage of a view that is being dropped, if it is a continuous aggregate.
    pub(crate) fn remove_cagg(&mut self, view: TableId, step: &mut Step) {
        let Some(&Cagg { source, store, .. }) = self.cagg(view).map(|found| found.cagg) else {
            return;
        };
        self.index.caggs.remove(&(source, view));
        self.index.caggs.remove(&(store, view));
        let chunks: Vec<_> = self.chunks_of(store).map(|chunk| chunk.id).collect();
        self.remove_chunks(&chunks, step);
        self.drop_jobs_of(store, step);
        self.remove_relation(store, step);
        self.coverage.remove(&view);
        step.changes.touch(RowKey::Coverage(view));
        self.trim_erased(source, TimeRange::ALL, step);
    }
}

fn store_name(id: TableId) -> String {
    format!("_materialized_hypertable_{}", id.0)
}
