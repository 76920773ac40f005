//! The versions of the catalog's definitions with which cached statements, routines and rules were bound.
//!
//! A version keeps alive all rows that have changed since. Outdated entries may stay in a cache for long, so they refer to their
//! version weakly, and only a few versions are kept. An entry whose version is gone is compiled again.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError, RwLock, Weak},
};

use hypertide_meta::catalog::Catalog;

use crate::Engine;

/// Number of kept versions in each list.
const VERSIONS_MAX: usize = 16;

/// The versions that were shared last, the latest first.
#[derive(Debug, Default)]
pub struct DefinitionVersions {
    committed: Mutex<VecDeque<Arc<RwLock<Catalog>>>>,
    /// Those of transaction blocks with DDL, which must not displace the version of all other sessions.
    staged: Mutex<VecDeque<Arc<RwLock<Catalog>>>>,
}

/// The version with which something was bound.
#[derive(Debug)]
pub(crate) struct BoundDefinitions(Weak<RwLock<Catalog>>);

impl BoundDefinitions {
    /// Returns true if a catalog has the same definitions. A new chunk, the run of a job and the health of a node change none.
    pub(crate) fn hold_in(&self, catalog: &Catalog) -> bool {
        self.0.upgrade().is_some_and(|version| follow_catalog(&version, catalog))
    }
}

/// Returns true if a version has the definitions of a catalog. It then shares its rows, so that the next test compares only pointers.
fn follow_catalog(version: &RwLock<Catalog>, catalog: &Catalog) -> bool {
    let known = version.read().unwrap_or_else(PoisonError::into_inner);
    if known.shares_definitions(catalog) {
        return true;
    }
    let is_equal = known.has_definitions_of(catalog);
    drop(known);
    if is_equal {
        *version.write().unwrap_or_else(PoisonError::into_inner) = catalog.only_definitions();
    }
    is_equal
}

impl Engine {
    /// Returns the definitions of a catalog. They live until [`VERSIONS_MAX`] other versions were shared.
    pub(super) fn share_definitions(&self, catalog: &Catalog) -> BoundDefinitions {
        let DefinitionVersions { committed, staged } = &*self.definition_versions;
        let versions = if self.staged.is_some() { staged } else { committed };
        let mut versions = versions.lock().unwrap_or_else(PoisonError::into_inner);
        let known = versions.iter().position(|own| follow_catalog(own, catalog));
        let version = known
            .and_then(|position| versions.remove(position))
            .unwrap_or_else(|| Arc::new(RwLock::new(catalog.only_definitions())));
        let shared = BoundDefinitions(Arc::downgrade(&version));
        versions.push_front(version);
        let evicted = versions.remove(VERSIONS_MAX);
        // Other threads need not wait while its rows are freed.
        drop(versions);
        drop(evicted);
        shared
    }
}
