//! Repetition of an open block's changes on a newer copy of the replicated catalog.
//!
//! A block looks at the catalog several times a statement, and nearly every look finds a newer one, because other
//! transactions commit rows and the block itself reserves ids. Repeating all changes at each look would cost the square
//! of the number of statements. So the result of the last look is reused where the two sides changed different things:
//!
//! ```text
//! base ----------changes of the block----------> staged
//!  |                                               |
//!  | rows committed by others                      | the same rows
//!  v                                               v
//! newest ---------------------------------------> newest with the changes
//! ```

use hypertide_proto::ids::TableId;
use imbl::{OrdMap, OrdSet, ordmap::DiffItem};

use super::{StagedAction, StagedChange};
use crate::catalog::{
    Catalog, Outcome, Reject,
    index::{Index, WrittenState},
};

impl Catalog {
    /// Repeats the changes of an open block on this newer copy of the catalog. `earlier` is the copy for which this was
    /// done last, without and with the changes.
    ///
    /// Replicas of its new chunks that have failed are removed from the changes for good: if their nodes return, they
    /// may lack rows of the transaction.
    pub fn restage(
        &mut self,
        changes: &mut [StagedChange],
        earlier: Option<(&Self, &Self)>,
    ) -> Result<(), Reject> {
        if let Some((base, staged)) = earlier
            && let Some(merged) = self.merge_staged(base, staged, changes)
        {
            *self = merged;
            return Ok(());
        }
        let mut step = self.local_step();
        for change in changes {
            let outcome = self.repeat(change, &mut step)?;
            if let (StagedAction::AddChunk { chunk, .. }, Outcome::Chunks(made)) =
                (&mut change.action, outcome)
                && let Some(made) = made.into_iter().next()
            {
                (chunk.in_sync, chunk.epoch) = (made.in_sync, made.epoch);
            }
        }
        Ok(())
    }

    /// Returns this catalog with the changes that lead from `base` to `staged`, at a cost that depends only on what
    /// others have changed since `base`. Returns `None` if the changes have to be repeated: others have changed more
    /// than rows, or rows of a table that the block changes.
    pub(in crate::catalog) fn merge_staged(
        &self,
        base: &Self,
        staged: &Self,
        changes: &[StagedChange],
    ) -> Option<Self> {
        // The id of a new role comes from the counters, which are taken from this catalog.
        if !self.shares_structure(base) || !staged.roles.ptr_eq(&base.roles) {
            return None;
        }
        let mut chunks = staged.chunks.clone();
        let mut written = staged.index.written.clone();
        for item in base.chunks.diff(&self.chunks) {
            let DiffItem::Update { new: (id, chunk), .. } = item else { return None };
            // The block drops the chunks of a store without naming it.
            if changes.iter().any(|change| change.relies_on(chunk.table))
                || !chunks.contains_key(id)
            {
                return None;
            }
            let sums = written.entry(chunk.table).or_default();
            sums.subtract(&chunks.insert(*id, chunk.clone())?);
            sums.add(chunk);
        }
        let index = merge_indexes([&base.index, &staged.index, &self.index], written)?;
        // No `..` here: the changes of a block to a forgotten kind of row would vanish.
        Some(Self {
            // Others have not changed these; see `shares_structure`.
            tables: staged.tables.clone(),
            views: staged.views.clone(),
            sequences: staged.sequences.clone(),
            comments: staged.comments.clone(),
            indexes: staged.indexes.clone(),
            schemas: staged.schemas.clone(),
            types: staged.types.clone(),
            routines: staged.routines.clone(),
            extensions: staged.extensions.clone(),
            grants: staged.grants.clone(),
            login_settings: staged.login_settings.clone(),
            databases: staged.databases.clone(),
            scopes: staged.scopes.clone(),
            orders: staged.orders.clone(),
            jobs: staged.jobs.clone(),
            // Either side may have changed these.
            positions: merge(
                [&base.positions, &staged.positions, &self.positions],
                OrdMap::ptr_eq,
            )?,
            coverage: merge([&base.coverage, &staged.coverage, &self.coverage], OrdMap::ptr_eq)?,
            tails: merge([&base.tails, &staged.tails, &self.tails], OrdMap::ptr_eq)?,
            key_removals: merge(
                [&base.key_removals, &staged.key_removals, &self.key_removals],
                OrdMap::ptr_eq,
            )?,
            chunks,
            index,
            // The block has not changed these.
            counters: self.counters.clone(),
            data_nodes: self.data_nodes.clone(),
            access_nodes: self.access_nodes.clone(),
            ended: self.ended.clone(),
            decided: self.decided.clone(),
            writes: self.writes.clone(),
            roles: self.roles.clone(),
            tokens: self.tokens.clone(),
            revoked: self.revoked.clone(),
            temp_schemas: self.temp_schemas.clone(),
            scope: self.scope,
            locks: self.locks.clone(),
            cutoffs: self.cutoffs.clone(),
            // The archive learns of the block's drops at its commit.
            archives: self.archives.clone(),
            lines: self.lines.clone(),
            dropped_chunks: self.dropped_chunks.clone(),
            tierings: self.tierings.clone(),
            notifications: self.notifications.clone(),
        })
    }

    /// Returns true if two catalogs certainly have the same relations, jobs, orders, data nodes and replicas. Compares
    /// pointers, in constant time.
    fn shares_structure(&self, other: &Self) -> bool {
        let (one, two) = (&self.index, &other.index);
        self.tables.ptr_eq(&other.tables)
            && self.views.ptr_eq(&other.views) && self.sequences.ptr_eq(&other.sequences) && self.comments.ptr_eq(&other.comments)
            && self.indexes.ptr_eq(&other.indexes)
            && self.schemas.ptr_eq(&other.schemas)
            && self.types.ptr_eq(&other.types)
            && self.routines.ptr_eq(&other.routines)
            && self.extensions.ptr_eq(&other.extensions)
            && self.grants.ptr_eq(&other.grants)
            && self.login_settings.ptr_eq(&other.login_settings)
            && self.databases.ptr_eq(&other.databases)
            && self.scopes.ptr_eq(&other.scopes)
            && self.jobs.ptr_eq(&other.jobs)
            && self.orders.ptr_eq(&other.orders)
            && self.data_nodes.ptr_eq(&other.data_nodes)
            && one.names.ptr_eq(&two.names)
            // Every change of a chunk but a commit of rows replaces its entries here.
            && one.table_chunks.ptr_eq(&two.table_chunks)
            && one.corners.ptr_eq(&two.corners)
            && one.replicas.ptr_eq(&two.replicas)
    }
}

impl StagedChange {
    /// Returns true if the change depends on the table or its rows.
    fn relies_on(&self, table: TableId) -> bool {
        self.expected.iter().any(|expected| expected.table == table)
    }
}

/// Merges two versions of a map that were made from the same one, given in the order base, ours, theirs. Returns `None`
/// if both sides have changed it.
fn merge<T: Clone>([base, ours, theirs]: [&T; 3], same: fn(&T, &T) -> bool) -> Option<T> {
    if same(base, theirs) {
        return Some(ours.clone());
    }
    same(base, ours).then(|| theirs.clone())
}

fn merge_indexes(
    [old, own, new]: [&Index; 3],
    written: OrdMap<TableId, WrittenState>,
) -> Option<Index> {
    Some(Index {
        names: own.names.clone(),
        caggs: own.caggs.clone(),
        routine_names: own.routine_names.clone(),
        table_chunks: own.table_chunks.clone(),
        written,
        corners: own.corners.clone(),
        replicas: own.replicas.clone(),
        // A block releases commits when it drops a chunk.
        retained: merge([&old.retained, &own.retained, &new.retained], OrdMap::ptr_eq)?,
        waiting: merge([&old.waiting, &own.waiting, &new.waiting], OrdMap::ptr_eq)?,
        settled: merge([&old.settled, &own.settled, &new.settled], OrdSet::ptr_eq)?,
        writes: new.writes.clone(),
        role_names: new.role_names.clone(),
    })
}
