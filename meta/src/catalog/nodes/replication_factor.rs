//! Replication factors, explicit and inherited.
//!
//! ```text
//! default of the cluster --> hypertable --> store of a continuous aggregate --> store of an aggregate over that one
//! ```
//!
//! A table that names no factor inherits it along these arrows, as far as it has data nodes. The commands that change a
//! factor or the nodes of a table store the result, so placement and repair read only [`Hypertable::replication_factor`].

use hypertide_proto::{
    ids::{Boot, NodeId, TableId},
    version::ClusterVersion,
};

use super::attach::hypertable_mut;
use crate::catalog::{
    Catalog, Hypertable, Notice, Outcome, Reject, Table,
    apply::Step,
    relations::compression::hypertable_of,
    relations::hypertable::{check_factor, check_factor_range, default_min_in_sync},
};

/// Default replication factor of a new cluster.
const NEW_CLUSTER_FACTOR: u16 = 2;
/// Least replication factor of a new reference table.
const REFERENCE_FACTOR: u16 = 3;

impl Hypertable {
    /// Returns the number of replicas below which a default factor never falls: a `min_in_sync` that an operator has raised.
    #[must_use]
    pub fn factor_floor(&self) -> u16 {
        let is_raised = self.min_in_sync > default_min_in_sync(self.replication_factor);
        if is_raised { self.min_in_sync } else { 1 }
    }

    /// Sets the factor. A `min_in_sync` that an operator chose is kept, but never above the factor.
    fn set_factor(&mut self, factor: u16) {
        if self.min_in_sync == default_min_in_sync(self.replication_factor) {
            self.min_in_sync = default_min_in_sync(factor);
        }
        self.min_in_sync = self.min_in_sync.min(factor);
        self.replication_factor = factor;
    }

    /// Returns true if a table of an earlier cluster version has named no factor. Naming one made a table distributed.
    fn has_former_default(&self) -> bool {
        !self.distributed && self.replication_factor == 1
    }
}

impl Catalog {
    /// Returns the replication factor of the hypertables that name none.
    #[must_use]
    pub fn default_replication_factor(&self) -> u16 {
        self.counters.default_replication_factor.unwrap_or(1)
    }

    /// Returns the replication factor of a new reference table.
    #[must_use]
    pub fn default_copies(&self) -> u16 {
        self.default_replication_factor().max(REFERENCE_FACTOR)
    }

    /// Returns true if the table follows the default factor of the cluster, itself or through its source.
    #[must_use]
    pub fn has_default_factor(&self, table: &Table) -> bool {
        let Some(made) = table.hypertable() else { return false };
        if !self.has_inherited_factors() {
            return made.has_former_default();
        }
        made.inherits_factor
            && self.source_of_store(table.id).is_none_or(|source| self.has_default_factor(source))
    }

    /// Returns the number of data nodes that must remain for a table when others are drained or detached.
    #[must_use]
    pub fn nodes_required(&self, table: &Table) -> usize {
        match table.hypertable() {
            Some(made) if self.has_default_factor(table) => made.factor_floor().into(),
            Some(made) => made.replication_factor.into(),
            None => 1,
        }
    }

    /// Sets the default factor. The outcome counts the hypertables whose factor has changed with it.
    pub(crate) fn set_default_factor(
        &mut self,
        factor: u16,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        check_factor_range(factor)?;
        let copies = Some(self.default_copies());
        self.counters.default_replication_factor = Some(factor);
        let following = self
            .all_tables()
            .filter(|table| table.copies == copies && copies != Some(self.default_copies()));
        for table in Vec::from_iter(following.cloned()) {
            self.put_table(Table { copies: Some(self.default_copies()), ..table }, step);
        }
        let before = self.tables.clone();
        self.align_all_factors(step);
        let changed = before.diff(&self.tables).count() as u64;
        Ok(Outcome::Nodes { changed, notices: Vec::new() })
    }

    /// Gives a table an explicit factor. The leader adds or removes replicas of existing chunks.
    pub(crate) fn set_replication_factor(
        &mut self,
        id: TableId,
        factor: u16,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut table = self.existing(id)?.clone();
        if table.hypertable().is_none() && self.has_zones() {
            check_factor_range(factor)?;
            self.put_table(Table { copies: Some(factor), ..table }, step);
            return Ok(Outcome::Nodes { changed: 1, notices: Vec::new() });
        }
        check_factor(&table.name, factor, hypertable_of(&table)?.data_nodes.len())?;
        let mut warnings = Vec::new();
        if self.chunks_of(id).any(|chunk| chunk.in_sync.len() < usize::from(factor)) {
            warnings.push(format!("hypertable \"{}\" is under-replicated", table.name));
        }
        let made = hypertable_mut(&mut table);
        made.set_factor(factor);
        made.inherits_factor = false;
        self.put_table(self.rebucket(&table), step);
        self.align_factors(id, step);
        for store in self.following_stores(id) {
            let kept = self.replicas_wanted(&store);
            if kept < usize::from(factor) {
                let name = self.describe_hypertable(&store);
                warnings.push(format!("{name} keeps the replication factor {kept}"));
            }
        }
        let notices = warnings.into_iter().map(|text| Notice { warning: true, text }).collect();
        Ok(Outcome::Nodes { changed: 1, notices })
    }

    /// Sets the number of in-sync replicas that a commit requires. A store then no longer follows its source.
    pub(crate) fn set_min_in_sync(
        &mut self,
        id: TableId,
        wanted: u16,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let mut table = self.existing(id)?.clone();
        let factor = hypertable_of(&table)?.replication_factor;
        if !(1..=factor).contains(&wanted) {
            return Err(Reject::InvalidDimension(format!(
                "invalid number of in-sync replicas {wanted}: hypertable \"{}\" has {factor}",
                table.name
            )));
        }
        let made = hypertable_mut(&mut table);
        made.inherits_factor &= made.min_in_sync == wanted || self.source_of_store(id).is_none();
        made.min_in_sync = wanted;
        self.put_table(table.clone(), step);
        self.align_factors(id, step);
        Ok(Outcome::Table(Box::new(table), true))
    }

    /// Lets the store of a new continuous aggregate follow its source, unless it was restored with settings of its own.
    pub(crate) fn inherit_replication(&mut self, id: TableId, is_restored: bool, step: &mut Step) {
        if !self.has_inherited_factors() {
            return;
        }
        let mut store = self.table(id).expect("the store was just written").clone();
        let source = self.source_of_store(id).expect("the view was just written");
        let model = source.hypertable().expect("a source is a hypertable");
        let made = hypertable_mut(&mut store);
        // A backup names the factor that a store has inherited from an explicit one.
        let is_alike = !self.has_default_factor(source)
            && made.replication_factor == model.replication_factor
            && made.min_in_sync == model.min_in_sync;
        made.inherits_factor |= !is_restored || is_alike;
        made.blocked =
            model.blocked.iter().copied().filter(|node| made.data_nodes.contains(node)).collect();
        self.put_table(store, step);
        self.align_factors(id, step);
    }

    /// Converts the catalog to the cluster version that has inherited factors.
    pub(crate) fn begin_inherited_factors(&mut self, step: &mut Step) {
        // An upgrade restarts or retires every access node, and both raise its boot number.
        let is_new = self.counters.node == NodeId(0)
            || self.access_nodes.values().all(|node| node.boot == Boot(1));
        self.counters.default_replication_factor = is_new.then_some(NEW_CLUSTER_FACTOR);
        for root in self.root_hypertables() {
            let stores = self.following_stores(root.id);
            for mut table in std::iter::once(root).chain(stores) {
                let source = self.source_of_store(table.id).and_then(Table::hypertable);
                let nodes = source.map_or_else(Vec::new, |source| source.data_nodes.clone());
                let made = hypertable_mut(&mut table);
                made.inherits_factor = source.map_or(made.has_former_default(), |source| {
                    made.replication_factor <= source.replication_factor
                        && made.min_in_sync <= source.min_in_sync
                });
                if made.inherits_factor {
                    self.attach_unasked(table, &nodes, true, step);
                }
            }
        }
        self.align_all_factors(step);
    }

    /// Updates all inherited factors.
    pub(super) fn align_all_factors(&mut self, step: &mut Step) {
        for table in self.root_hypertables() {
            self.align_factors(table.id, step);
        }
    }

    /// Updates the inherited factors of a hypertable and of its continuous aggregates.
    pub(super) fn align_factors(&mut self, id: TableId, step: &mut Step) {
        for table in self.table(id).cloned().into_iter().chain(self.following_stores(id)) {
            let Some(old) = table.hypertable().filter(|made| made.inherits_factor) else {
                continue;
            };
            let mut next = table.clone();
            let made = hypertable_mut(&mut next);
            match self.source_of_store(table.id).and_then(Table::hypertable) {
                Some(source) => {
                    made.replication_factor =
                        limit_factor(source.replication_factor, old.data_nodes.len());
                    made.min_in_sync = source.min_in_sync.min(made.replication_factor);
                }
                None => {
                    made.set_factor(
                        self.default_factor_on(&old.data_nodes).max(old.factor_floor()),
                    );
                }
            }
            if made.replication_factor != old.replication_factor {
                next = self.rebucket(&next);
            }
            if next != table {
                self.put_table(next, step);
            }
        }
    }

    /// Returns the default factor, as far as those of the nodes that are not being drained can hold it.
    pub(crate) fn default_factor_on(&self, nodes: &[NodeId]) -> u16 {
        let stays = |id: &&NodeId| self.data_node(**id).is_some_and(|node| !node.draining);
        limit_factor(self.default_replication_factor(), nodes.iter().filter(stays).count())
    }

    /// Returns the stores of the continuous aggregates over a hypertable, and of those over them, each after its source.
    /// In earlier cluster versions, no store follows.
    pub(super) fn following_stores(&self, source: TableId) -> Vec<Table> {
        let mut stores = Vec::new();
        let mut sources = Vec::from_iter(self.has_inherited_factors().then_some(source));
        while let Some(source) = sources.pop() {
            for found in self.caggs_of(source) {
                sources.push(found.cagg.store);
                stores.push(self.table(found.cagg.store).expect("a view keeps its store").clone());
            }
        }
        stores
    }

    /// Returns the hypertables that are no stores.
    fn root_hypertables(&self) -> Vec<Table> {
        let hypertables = self.all_tables().filter(|table| table.hypertable().is_some());
        hypertables.filter(|table| self.cagg_stored_in(table.id).is_none()).cloned().collect()
    }

    fn source_of_store(&self, store: TableId) -> Option<&Table> {
        self.table(self.cagg_stored_in(store)?.cagg.source)
    }

    fn has_inherited_factors(&self) -> bool {
        self.cluster_version() >= ClusterVersion::SAFE_DEFAULTS
    }
}

fn limit_factor(factor: u16, nodes: usize) -> u16 {
    u16::try_from(nodes.max(1)).map_or(factor, |nodes| factor.min(nodes))
}
