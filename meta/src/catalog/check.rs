//! Checks of the catalog's invariants, one function for each.
//!
//! [`Catalog::check`] takes time in proportion to the size of the catalog, and more for overlapping boxes. Tests and
//! tools use it. After each command, debug builds check only the tables and chunks that the command changed.

use std::collections::BTreeSet;

use hypertide_proto::{
    decision::Fate,
    ids::{Csn, Rid},
};

use super::{
    Catalog, Changes, Chunk, ChunkState, Hypertable, RoleId, RowKey, Rule, SUPERUSER, Table,
    index::Index,
};

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{rule}: {what}")]
pub struct Broken {
    /// The invariant.
    pub rule: &'static str,
    /// The offending object and detail.
    pub what: String,
}

type Check = Result<(), Broken>;

impl Catalog {
    /// Checks every invariant.
    pub fn check(&self) -> Check {
        self.tables.values().try_for_each(|table| self.check_table(table))?;
        self.chunks.values().try_for_each(|chunk| self.check_chunk(chunk))?;
        self.check_ids()?;
        self.check_names()?;
        self.check_scopes()?;
        self.check_other_relations()?;
        self.check_caggs()?;
        self.check_foreign_keys()?;
        self.check_index_definitions()?;
        self.check_nodes()?;
        self.check_boxes()?;
        self.check_decisions()?;
        self.check_runs()?;
        self.check_orders()?;
        self.check_jobs()?;
        self.check_roles()?;
        self.check_certificates()?;
        self.check_locks()?;
        self.check_index()
    }

    /// Checks the tables and chunks among the changed rows.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other rows are checked by `check` alone")]
    pub(crate) fn check_touched(&self, changes: &Changes) -> Check {
        changes.keys().try_for_each(|key| match key {
            RowKey::Table(id) => self.tables.get(id).map_or(Ok(()), |row| self.check_table(row)),
            RowKey::Chunk(id) => self.chunks.get(id).map_or(Ok(()), |row| self.check_chunk(row)),
            _ => Ok(()),
        })
    }

    /// A table has valid columns; a hypertable has valid dimensions, replication settings and nodes.
    fn check_table(&self, table: &Table) -> Check {
        const RULE: &str = "a table has valid columns and dimensions";
        let says = |what: &str| format!("{table}: {what}");
        hold(RULE, table.columns.check().is_ok(), || says("columns"))?;
        let Some(made) = table.hypertable() else { return Ok(()) };
        let of_time = |rule: &Rule| matches!(rule, Rule::Time { interval, .. } if *interval > 0);
        let mut rules = made.dimensions.iter().map(|dimension| &dimension.rule);
        hold(RULE, rules.next().is_some_and(of_time), || says("first dimension"))?;
        hold(RULE, !rules.any(of_time), || says("second dimension of time"))?;
        let time = made.dimensions.first().and_then(|first| table.columns.column(&first.column));
        hold(RULE, time.is_some_and(|column| !column.nullable), || says("time column"))?;
        hold(RULE, made.replication_factor >= 1, || says("replication factor"))?;
        hold(RULE, (1..=made.replication_factor).contains(&made.min_in_sync), || {
            says("min_in_sync")
        })?;
        let known = |made: &Hypertable| {
            let buckets = made.dimensions.iter().flat_map(|dimension| match &dimension.rule {
                Rule::Hash { buckets } => buckets.as_slice(),
                Rule::Time { .. } => &[],
            });
            let mut nodes = buckets.flatten().chain(&made.data_nodes);
            nodes.all(|node| self.data_nodes.contains_key(node))
        };
        hold(RULE, known(made), || says("unknown node"))?;
        hold(RULE, made.data_nodes.is_sorted_by(|a, b| a < b), || says("order of nodes"))?;
        let unasked = made.attached_unasked.iter().all(|node| made.data_nodes.contains(node));
        hold(RULE, unasked, || says("nodes attached unasked"))?;
        let blocked = made.blocked.iter().all(|node| made.data_nodes.contains(node))
            && made.blocked.is_sorted_by(|a, b| a < b);
        hold(RULE, blocked, || says("blocked nodes"))
    }

    /// A chunk belongs to an existing table and has one slice per dimension. Its members are distinct known nodes. It
    /// has an in-sync replica unless it is damaged.
    fn check_chunk(&self, chunk: &Chunk) -> Check {
        const RULE: &str = "a chunk has valid slices and distinct members";
        let says = |what: &str| format!("{chunk}: {what}");
        let table = self.tables.get(&chunk.table);
        hold(RULE, table.is_some(), || says("table"))?;
        let arity = table.map_or(0, Table::arity);
        hold(RULE, chunk.slices.len() == arity, || says("number of slices"))?;
        let damaged = chunk.state == ChunkState::Damaged;
        hold(RULE, damaged == chunk.in_sync.is_empty(), || says("in-sync set"))?;
        let distinct: BTreeSet<_> = chunk.nodes().collect();
        hold(RULE, distinct.len() == chunk.nodes().count(), || says("members"))?;
        let known = chunk.nodes().all(|node| self.data_nodes.contains_key(&node));
        hold(RULE, known, || says("unknown node"))?;
        hold(RULE, (chunk.last_csn == Csn(0)) == (chunk.chain == 0), || says("chain"))?;
        hold(RULE, chunk.erased.is_valid(), || says("erased ranges"))?;
        self.check_joining_and_left(chunk)
    }

    /// Replicas joined and left at commits that the chunk has. A replica that left is not in sync, and is listed once.
    fn check_joining_and_left(&self, chunk: &Chunk) -> Check {
        const RULE: &str = "replicas join and leave a chunk at one of its commits";
        let says = |what: &str| format!("{chunk}: {what}");
        let joined = chunk.joining.iter().map(|joiner| (joiner.csn, joiner.chain));
        let at_end = |csn, chain| csn == chunk.last_csn && chain != chunk.chain;
        let mut wrong = joined.map(|(csn, chain)| csn > chunk.last_csn || at_end(csn, chain));
        hold(RULE, !wrong.any(|wrong| wrong), || says("joining"))?;
        let left: BTreeSet<_> = chunk.left.iter().map(|(rid, _)| rid.node).collect();
        hold(RULE, left.len() == chunk.left.len(), || says("left twice"))?;
        for (rid, csn) in &chunk.left {
            let known = self.data_nodes.get(&rid.node).is_some_and(|node| node.rid == *rid);
            hold(RULE, known && *csn <= chunk.last_csn, || says("left"))?;
            let in_sync = chunk.in_sync.iter().any(|other| other.node == rid.node);
            hold(RULE, !in_sync, || says("left and in sync"))?;
        }
        let current = |rid: Rid| self.data_nodes.get(&rid.node).is_some_and(|node| node.rid == rid);
        hold(RULE, chunk.members().all(current), || says("an outdated disk"))
    }

    /// Holders of a lock do not conflict, nobody waits without a reason, and owners belong to current boots.
    fn check_locks(&self) -> Check {
        const RULE: &str = "locks are granted in order, to live owners that do not conflict";
        self.locks.iter().try_for_each(|(key, queue)| {
            let are_live = queue
                .entries()
                .iter()
                .all(|entry| self.is_current_boot(entry.owner.access, entry.owner.boot));
            hold(RULE, queue.is_valid() && are_live, || format!("{key}: {queue:?}"))
        })
    }

    /// A job belongs to an existing hypertable.
    fn check_jobs(&self) -> Check {
        const RULE: &str = "a job belongs to an existing hypertable";
        self.jobs.values().try_for_each(|job| {
            let is_whole = match (job.table.zip(job.policy), &job.call) {
                (Some((table, _)), None) => self.table(table).and_then(Table::hypertable).is_some(),
                (None, Some(call)) => self.routine(call.routine).is_some(),
                _ => false,
            };
            hold(RULE, is_whole && job.id <= self.counters.job, || job.to_string())
        })
    }

    ///  An order names an existing chunk and existing nodes, and its operation name is unique.
    fn check_orders(&self) -> Check {
        const RULE: &str = "an order names an existing chunk and existing nodes";
        let mut operations = BTreeSet::new();
        for ((chunk, target), order) in &self.orders {
            let mut nodes = order.source.iter().chain([target]);
            let nodes = nodes.all(|node| self.data_nodes.contains_key(node));
            let own = (*chunk, *target) == (order.chunk, order.target);
            let known = self.chunks.contains_key(chunk) && nodes && own;
            hold(RULE, known && operations.insert(&order.operation), || order.to_string())?;
        }
        Ok(())
    }

    fn check_index_definitions(&self) -> Check {
        let rule = "indexes refer to existing columns and keys";
        self.find_broken_indexes().map_or(Ok(()), |id| Err(Broken { rule, what: id.to_string() }))
    }

    /// No id is greater than the last assigned one, and each row is stored under its own id.
    fn check_ids(&self) -> Check {
        const RULE: &str = "ids do not exceed the last assigned one";
        for (id, table) in &self.tables {
            hold(RULE, *id == table.id && *id <= self.counters.table, || id.to_string())?;
            let dimensions = table.hypertable().map_or(&[][..], |made| &made.dimensions);
            for dimension in dimensions {
                let given = dimension.id <= self.counters.dimension;
                hold(RULE, given, || dimension.to_string())?;
            }
        }
        for (id, chunk) in &self.chunks {
            hold(RULE, *id == chunk.id && *id <= self.counters.chunk, || id.to_string())?;
        }
        for (id, node) in &self.data_nodes {
            hold(RULE, *id == node.id() && *id <= self.counters.node, || id.to_string())?;
        }
        Ok(())
    }

    /// Names of relations are unique within a schema, and so are names of chunks.
    fn check_names(&self) -> Check {
        const RULE: &str = "names are unique";
        let mut names = BTreeSet::new();
        for relation in self.all_relations() {
            hold(RULE, names.insert(self.name_of(relation)), || relation.to_string())?;
        }
        let mut names = BTreeSet::new();
        for chunk in self.chunks.values() {
            let made = self.tables.get(&chunk.table).and_then(Table::hypertable);
            let schema = made.map_or("", |made| &made.chunk_schema);
            hold(RULE, names.insert((self.scope_of(chunk.table), schema, &chunk.name)), || {
                chunk.to_string()
            })?;
        }
        Ok(())
    }

    /// Views read existing columns, sequences have valid options and owners, and positions and comments belong to existing
    /// relations.
    fn check_other_relations(&self) -> Check {
        const RULE: &str = "views, sequences and comments refer to existing objects";
        let is_assigned = |id| id <= self.counters.table && self.table(id).is_none();
        for view in self.all_relations().filter_map(super::Relation::as_view) {
            let has_sources = view.query.sources.iter().all(|source| self.has_source(source));
            let has_id = !self.views.contains_key(&view.id) || is_assigned(view.id);
            hold(RULE, has_sources && has_id, || view.relation.name().to_owned())?;
        }
        for sequence in self.sequences.values() {
            let valid =
                sequence.options.check().and(self.check_owning_column(sequence.owned_by.as_ref()));
            hold(RULE, valid.is_ok() && is_assigned(sequence.id), || sequence.header.name.clone())?;
        }
        for id in self.positions.keys() {
            hold(RULE, self.sequence(*id).is_some(), || format!("position of {id}"))?;
        }
        for id in self.comments.keys() {
            hold(RULE, self.relation(*id).is_some(), || format!("comments on {id}"))?;
        }
        Ok(())
    }

    /// A continuous aggregate has a source and a store of its own, and coverage belongs to one.
    fn check_caggs(&self) -> Check {
        const RULE: &str = "a continuous aggregate has a source, a store and ordered coverage";
        let mut stores = BTreeSet::new();
        for found in self.views.keys().filter_map(|id| self.cagg(*id)) {
            let tables = [found.cagg.source, found.cagg.store];
            let exist =
                tables.iter().all(|id| self.table(*id).and_then(Table::hypertable).is_some());
            let is_own = found.cagg.source != found.cagg.store && stores.insert(found.cagg.store);
            hold(RULE, exist && is_own, || found.view.header.name.clone())?;
        }
        self.coverage.iter().try_for_each(|(id, coverage)| {
            hold(RULE, self.cagg(*id).is_some() && coverage.is_valid(), || {
                format!("coverage of {id}")
            })
        })
    }

    /// No two data nodes share a name or a disk.
    fn check_nodes(&self) -> Check {
        const RULE: &str = "names and disks of data nodes are unique";
        let (mut names, mut disks) = (BTreeSet::new(), BTreeSet::new());
        for node in self.data_nodes.values() {
            let alone = names.insert(&node.name) && disks.insert(node.disk);
            hold(RULE, alone, || node.to_string())?;
        }
        Ok(())
    }

    /// Boxes of one table are disjoint, or equal with different generations, of which at most one is open. Time slices
    /// are disjoint or equal. The chunks are visited in the order of their boxes, so only neighbours in time are
    /// compared.
    fn check_boxes(&self) -> Check {
        const RULE: &str = "boxes do not overlap";
        let mut mates: Vec<&Chunk> = Vec::new();
        for chunk in self.index.corners.iter().filter_map(|corner| self.chunks.get(&corner.3)) {
            let together =
                |other: &&Chunk| other.table == chunk.table && other.time().overlaps(&chunk.time());
            mates.retain(together);
            for other in &mates {
                let says = || format!("{other} and {chunk}");
                hold(RULE, other.time() == chunk.time(), says)?;
                let meet = other.slices.iter().zip(&chunk.slices).all(|(a, b)| a.overlaps(b));
                let open = [other, &chunk].iter().all(|one| one.state == ChunkState::Open);
                let heirs = other.slices == chunk.slices && other.generation != chunk.generation;
                hold(RULE, !meet || (heirs && !open), says)?;
            }
            mates.push(chunk);
        }
        Ok(())
    }

    /// A CSN belongs to one transaction. Its links are ordered by chunk, point to earlier commits, and match the
    /// chunks.
    fn check_decisions(&self) -> Check {
        const RULE: &str = "decisions agree with chunks";
        let mut commits = BTreeSet::new();
        for (txn, decided) in &self.decided {
            let Fate::Committed { csn, links } = &decided.fate else { continue };
            let says = || format!("{txn} csn={csn}");
            hold(RULE, commits.insert(*csn), says)?;
            hold(RULE, links.iter().all(|link| link.prev < *csn), says)?;
            hold(RULE, links.is_sorted_by(|a, b| a.chunk < b.chunk), says)?;
            let mut chunks = links.iter().filter_map(|link| self.chunks.get(&link.chunk));
            hold(RULE, chunks.all(|chunk| *csn <= chunk.last_csn), says)?;
        }
        for (id, tail) in &self.tails {
            let chunk = self.chunks.get(id);
            let behind = chunk.is_some_and(|chunk| tail.floor <= chunk.last_csn);
            hold(RULE, behind, || format!("{id} {tail}"))?;
        }
        Ok(())
    }

    /// Runs of ended transactions are not empty, do not touch each other, and belong to current boots.
    fn check_runs(&self) -> Check {
        const RULE: &str = "runs of ended transactions are maximal and of living boots";
        let mut before: Option<(_, _, u64)> = None;
        for ((access, boot, first), last) in &self.ended {
            let says = || format!("{access}{boot} {first}..={last}");
            let lives = self.access_nodes.get(access).is_some_and(|node| node.boot == *boot);
            hold(RULE, first <= last && lives, says)?;
            let apart = before.is_none_or(|(a, b, end)| {
                (a, b) != (access, boot) || end.saturating_add(1) < *first
            });
            hold(RULE, apart, says)?;
            before = Some((access, boot, *last));
        }
        Ok(())
    }

    /// Names of roles are unique and their ids were assigned. The first superuser can log in and do everything, and a
    /// password of it is recorded for good.
    fn check_roles(&self) -> Check {
        const RULE: &str = "roles have unique names, and the first superuser stays one";
        let mut names = BTreeSet::new();
        for (id, role) in &self.roles {
            let first = *id == RoleId::SUPERUSER;
            let given = *id == role.id && (first || *id <= self.counters.role);
            let alone = names.insert(&role.name) && first == (role.name == SUPERUSER);
            let recorded = !first || role.password.is_none() || self.counters.first_password;
            let holds = given && alone && recorded && role.keeps_superuser();
            hold(RULE, holds, || role.to_string())?;
        }
        Ok(())
    }

    /// A certificate belongs to one data node, and no data node has a revoked one.
    fn check_certificates(&self) -> Check {
        const RULE: &str = "data nodes have certificates of their own that are not revoked";
        let mut certificates = BTreeSet::new();
        for node in self.data_nodes.values() {
            let Some(certificate) = node.certificate else { continue };
            let valid = !self.revoked.contains_key(&certificate);
            hold(RULE, valid && certificates.insert(certificate), || node.to_string())?;
        }
        Ok(())
    }

    /// The index equals one that is rebuilt from the rows.
    fn check_index(&self) -> Check {
        let rebuilt = Index::of(self);
        hold("the index follows from the rows", rebuilt == self.index, || {
            format!("kept {:?}, rebuilt {rebuilt:?}", self.index)
        })
    }
}

fn hold(rule: &'static str, holds: bool, what: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(Broken { rule, what: what() }) }
}
