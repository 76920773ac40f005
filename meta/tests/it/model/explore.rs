//! Breadth-first search through all states, which finds a shortest path to a violated invariant.

use std::collections::HashSet;

use hypertide_meta::catalog::Catalog;

use super::world::{Setting, World};

/// Result of a search.
pub(crate) enum Found {
    /// All states were visited, and none violates an invariant.
    Nothing { states: usize },
    /// A violated invariant, and the steps that lead to it.
    Broken { rule: String, trace: Vec<String> },
}

/// States of a layer that keep their catalog as it is.
const WHOLE_CATALOGS_MAX: usize = 10_000;

/// The catalog of a state that waits for its visit.
enum KeptCatalog {
    Whole(Box<Catalog>),
    /// Slow, but far smaller than the maps, which share no structure after changes.
    Serialised(Vec<(Vec<u8>, Vec<u8>)>),
}

/// Visits every reachable state.
pub(crate) fn explore(setting: Setting) -> Found {
    let (catalog, world) = World::founded();
    let mut seen = HashSet::from([world.key(&catalog, setting)]);
    let mut steps: Vec<(usize, String)> = vec![(0, String::new())];
    let mut layer = vec![(0, KeptCatalog::Whole(Box::new(catalog)), world)];
    while !layer.is_empty() {
        let mut next = Vec::new();
        for (at, kept, world) in layer {
            let catalog = match kept {
                KeptCatalog::Whole(catalog) => *catalog,
                KeptCatalog::Serialised(rows) => {
                    Catalog::from_rows(rows).expect("rows of a catalog")
                }
            };
            for (label, catalog, world) in world.successors(&catalog, setting) {
                if !seen.insert(world.key(&catalog, setting)) {
                    continue;
                }
                steps.push((at, label));
                let id = steps.len() - 1;
                if let Err(rule) = world.check(&catalog, setting) {
                    return Found::Broken { rule, trace: trace(&steps, id) };
                }
                let kept = match next.len() < WHOLE_CATALOGS_MAX {
                    true => KeptCatalog::Whole(Box::new(catalog)),
                    false => KeptCatalog::Serialised(catalog.rows().collect()),
                };
                next.push((id, kept, world));
            }
        }
        layer = next;
    }
    Found::Nothing { states: steps.len() }
}

fn trace(steps: &[(usize, String)], mut at: usize) -> Vec<String> {
    let mut trace = Vec::new();
    while at != 0 {
        trace.push(steps[at].1.clone());
        at = steps[at].0;
    }
    trace.reverse();
    trace
}
