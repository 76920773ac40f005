//! The lookup of an ordered append, and the invariants of keys.

use hypertide_meta::catalog::{Catalog, Chunk};

use super::{Bug, Class, NODES, Next, Setting, World, at, bit, node_id};

impl World {
    /// Returns true for an ordered append that may not commit yet.
    pub(super) fn needs_lookup(&self, setting: Setting, number: usize) -> bool {
        setting.classes[number] == Class::Ordered
            && !self.txns[number].is_key_absent
            && !setting.has(Bug::LookupNotNeeded)
    }

    /// Adds the step in which a node finds no row of the key. Any node may answer at any time, since the one that the
    /// coordinator chose may have left, lost its disk or begun to join again.
    pub(super) fn look_up_key(
        &self,
        catalog: &Catalog,
        setting: Setting,
        number: usize,
        chunk: &Chunk,
        next: &mut Vec<Next>,
    ) {
        if at(chunk.id) > 0 && !setting.has(Bug::SealedNotSearched) {
            return;
        }
        let mut visible = self.commits(chunk.id);
        visible.retain(|txn| self.txns[number].snapshot & bit(*txn) != 0);
        let is_in_filter = |txn: &usize| match setting.classes[*txn] {
            Class::Ordered => true,
            Class::Delete => false,
            Class::Append | Class::Upsert | Class::Keyed => !setting.has(Bug::FilterMissesOthers),
        };
        let finds_nothing = |node: &usize| {
            let holds = |txn: &usize| self.disks[*node].batches[at(chunk.id)] & bit(*txn) != 0;
            (visible.iter().all(holds) || setting.has(Bug::LookupIncomplete))
                && !visible.iter().any(|txn| holds(txn) && is_in_filter(txn))
        };
        if let Some(node) = (0..NODES).find(finds_nothing) {
            let mut world = self.clone();
            world.txns[number].is_key_absent = true;
            next.push((
                format!("{} finds no row for t{number}", node_id(node)),
                catalog.clone(),
                world,
            ));
        }
    }

    /// Checks that no keyed commit follows a commit that its snapshot missed, and no ordered append a row of its key.
    pub(super) fn check_keys(&self, setting: Setting) -> Result<(), String> {
        for (index, (chunk, txn, _)) in self.log.iter().enumerate() {
            if !setting.classes[*txn].reserves() {
                continue;
            }
            // A key is unique across all generations of its box, but a delete reads the rows of only one.
            let puts = |txn: usize| matches!(setting.classes[txn], Class::Keyed | Class::Ordered);
            let missed = self.log.iter().take(index).find(|before| {
                (before.0 == *chunk || (puts(*txn) && puts(before.1)))
                    && setting.classes[before.1] != Class::Append
                    && self.txns[*txn].snapshot & bit(before.1) == 0
            });
            if let Some((_, before, _)) = missed {
                return Err(format!("I5: t{txn} was committed over t{before}, which it never saw"));
            }
            if setting.classes[*txn] == Class::Ordered
                && self.log[..index].iter().any(|before| puts(before.1))
            {
                return Err(format!("I9: t{txn} appended a second row of the key"));
            }
        }
        Ok(())
    }
}
