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

/// A serialised catalog. It needs far less memory than the maps, which share no structure after changes.
type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// Visits every reachable state.
pub(crate) fn explore(setting: Setting) -> Found {
    let (catalog, world) = World::founded();
    let mut seen = HashSet::from([world.key(&catalog, setting)]);
    let mut steps: Vec<(usize, String)> = vec![(0, String::new())];
    let mut layer: Vec<(usize, Rows, World)> = vec![(0, catalog.rows().collect(), world)];
    while !layer.is_empty() {
        let mut next = Vec::new();
        for (at, rows, world) in layer {
            let catalog = Catalog::from_rows(rows).expect("rows of a catalog");
            for (label, catalog, world) in world.successors(&catalog, setting) {
                if !seen.insert(world.key(&catalog, setting)) {
                    continue;
                }
                steps.push((at, label));
                let id = steps.len() - 1;
                if let Err(rule) = world.check(&catalog, setting) {
                    return Found::Broken { rule, trace: trace(&steps, id) };
                }
                next.push((id, catalog.rows().collect(), world));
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
