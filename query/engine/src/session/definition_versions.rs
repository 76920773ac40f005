//! The versions of the catalog's definitions with which cached statements, routines and rules were bound.
//!
//! A version keeps alive all rows that have changed since. Outdated entries may stay in a cache for long, so they refer to their
//! version weakly, and only a few versions are kept. An entry whose version is gone is compiled again.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use hypertide_meta::catalog::Catalog;

use crate::Engine;

/// Number of kept versions in each list.
const VERSIONS_MAX: usize = 16;

/// The versions that were shared last, the latest first.
#[derive(Debug, Default)]
pub struct DefinitionVersions {
    committed: Mutex<VecDeque<Arc<Catalog>>>,
    /// Those of transaction blocks with DDL, which must not displace the version of all other sessions.
    staged: Mutex<VecDeque<Arc<Catalog>>>,
}

impl Engine {
    /// Returns the definitions of a catalog. They live until [`VERSIONS_MAX`] other versions were shared.
    pub(super) fn share_definitions(&self, catalog: &Catalog) -> Weak<Catalog> {
        let DefinitionVersions { committed, staged } = &*self.definition_versions;
        let versions = if self.staged.is_some() { staged } else { committed };
        let mut versions = versions.lock().unwrap_or_else(PoisonError::into_inner);
        let known = versions.iter().position(|own| own.shares_definitions(catalog));
        let version = known
            .and_then(|position| versions.remove(position))
            .unwrap_or_else(|| Arc::new(catalog.only_definitions()));
        let shared = Arc::downgrade(&version);
        versions.push_front(version);
        let evicted = versions.remove(VERSIONS_MAX);
        // Other threads need not wait while its rows are freed.
        drop(versions);
        drop(evicted);
        shared
    }
}
